//! `examine` searches what is stored for the stacks of a batch.
//!
//! A stack may have the secrets of stacks from which it imports. So these are known first, also if they belong to another
//! batch. Each version of an object is read once, unless a stack is so large that its objects do not fit into memory.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use cdkd_aws::Invocation;
use cdkd_aws::edge::batches::{BatchRef, BatchResponse};
use cdkd_aws::secrets::secret_values::{SearchedSecrets, SecretValues};
use cdkd_aws::tasks::concurrently;
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::references::export_state::lock_of;
use cdkd_core::revision::Revision;
use cdkd_core::run::{Document as _, Run};
use cdkd_core::scrub::clean::{CleanStack, SecretVersions};
use cdkd_core::scrub::cleaner::Finding;
use cdkd_core::scrub::evidence::Evidence;
use cdkd_core::scrub::inventory::{Kind, Owner, StoredObject, Unit, objects_of_earlier_deploys};
use cdkd_core::scrub::report::{Examined, Outcome};
use cdkd_core::scrub::steps::{Batch, BatchResult, BeforeRemoval};
use cdkd_core::scrub::template::{self, Wanted};
use cdkd_core::scrub::{document, record, revision};
use cdkd_core::state::Record;
use cdkd_core::state::tree::path_of;
use cdkd_core::template::Lookups;
use cdkd_core::value::Secret;
use cdkd_core::{Code, Error, Result, format};
use futures::{StreamExt as _, TryStreamExt as _};
use serde_json::{Map, Value};
use tokio::sync::{OnceCell, Semaphore};
use zeroize::Zeroizing;

use crate::matches::{Matches, find_matches};
use crate::remove::remove;

/// How many stacks are examined at the same time. Each mostly waits for S3.
const STACKS: usize = 256;
/// How many objects of one stack are read at the same time.
const OBJECTS: usize = 16;
/// How many kilobytes of objects are in memory at the same time.
const KILOBYTES: u32 = 32_000;
/// How long before its time limit an invocation begins no further stack.
const MARGIN: Duration = Duration::from_secs(15);

pub(crate) async fn examine(batch: BatchRef, invocation: &Invocation) -> Result<BatchResponse> {
    let documents = invocation.runs.documents(&batch.run);
    let part = batch.batch.to_string();
    let units = documents.read_part::<Batch>(&part, &batch.digest).await?.units;
    // An invocation that ran out of time has examined the first units.
    let earlier = documents.own_part::<BatchResult>(&part).await?;
    let mut examined = earlier.map(|earlier| earlier.examined).unwrap_or_default();

    let search = Examiner::new(invocation, &batch, &units).await?;
    let first = examined.len();
    // Each invocation examines at least one unit, so that the batch comes to its end also with a short time limit.
    let in_time = |number: usize| number == first || !invocation.left(MARGIN).is_zero();
    let mut all_examined = Ok(());
    // The documents of a run repeat what has leaked into its stacks, so the stacks come first.
    for are_stacks in [true, false] {
        let leaked =
            examined.iter().flat_map(|one| &one.secrets).map(|found| found.reference.clone()).collect();
        let rest = units.iter().enumerate().skip(examined.len());
        let due = rest.take_while(|(number, unit)| {
            in_time(*number) && (!are_stacks || matches!(unit.owner, Owner::Stack(_)))
        });

        // Each unit that was begun is brought to its end.
        let results =
            concurrently(STACKS, due.map(|(number, unit)| search.unit(number, unit, &leaked))).await;
        all_examined = results.into_iter().try_for_each(|result| result.map(|one| examined.push(one)));
        if all_examined.is_err() {
            break;
        }
    }
    let status = if examined.len() == units.len() { "done" } else { "more" };
    documents.write_part(&part, &BatchResult { execution: batch.run.execution.clone(), examined }).await?;
    all_examined.map(|()| BatchResponse { status, batch })
}

/// Examines the units of a batch.
pub(crate) struct Examiner<'e> {
    pub invocation: &'e Invocation,
    pub run: &'e Run,
    batch: usize,
    /// The units by their stacks.
    units: BTreeMap<&'e RecordKey, &'e Unit>,
    values: SecretValues,
    loads: RefCell<BTreeMap<RecordKey, Rc<OnceCell<Rc<Load>>>>>,
    memory: Semaphore,
    /// The keys of what earlier tries have found before they removed it.
    found_before: BTreeSet<String>,
}

/// An object with its content. An object that is too large to keep is read again when it is searched.
pub(crate) type Body = (StoredObject, Option<Vec<u8>>);

/// What was read of a stack or a run.
#[derive(Default)]
struct Load {
    bodies: RefCell<Vec<Body>>,
    says: Says,
    /// Whether the stack has any document.
    exists: bool,
}

/// What documents say about secrets.
#[derive(Clone, Default)]
pub(crate) struct Says {
    /// The references to secrets, each with the region in which it is read.
    secrets: BTreeSet<Secret>,
    /// The plaintexts of secrets that AWS has generated.
    generated: Vec<(Secret, Zeroizing<String>)>,
    /// The stacks from which secrets may come.
    reads: BTreeSet<RecordKey>,
}

impl Says {
    fn extend(&mut self, other: &Self) {
        self.secrets.extend(other.secrets.iter().cloned());
        other.generated.iter().cloned().for_each(|generated| self.add_generated(generated));
        self.reads.extend(other.reads.iter().cloned());
    }

    /// Adds a secret that AWS has generated. It mostly stands in many versions of a record.
    fn add_generated(&mut self, generated: (Secret, Zeroizing<String>)) {
        if !self.generated.contains(&generated) {
            self.generated.push(generated);
        }
    }
}

/// Everything that is needed to clean the documents of a unit.
pub(crate) struct Knowledge {
    pub secrets: SearchedSecrets,
    pub evidence: Evidence,
    /// What the templates say about each record.
    wanted: BTreeMap<RecordKey, Wanted>,
}

impl Knowledge {
    /// Finds the secrets in an object. Returns its new content, unless it is as it was.
    ///
    /// Fails with `InvalidState` if a record cannot be parsed.
    pub fn clean(
        &self,
        kind: &Kind,
        object: &StoredObject,
        body: &[u8],
    ) -> Result<(Vec<Finding>, Option<Vec<u8>>)> {
        let SearchedSecrets { redactor, lost, .. } = &self.secrets;
        match kind {
            Kind::Record(_) | Kind::OldRecord(_) => {
                let nothing = Wanted::default();
                let wanted = if let Kind::Record(key) = kind { self.wanted.get(key) } else { None };
                let fields = parsed(object, serde_json::from_slice(body))?;
                let (found, mut cleaned) =
                    record::clean(&fields, wanted.unwrap_or(&nothing), redactor, lost, &self.evidence);
                if let (Kind::Record(key), Some(cleaned)) = (kind, &mut cleaned) {
                    revision::renew_checksum(key, body, cleaned);
                }
                Ok((found, cleaned.map(|fields| serde_json::to_vec_pretty(&fields).unwrap_or_default())))
            }
            _ => Ok(document::clean(body, redactor, lost, &self.evidence)),
        }
    }
}

fn parsed(
    object: &StoredObject,
    record: serde_json::Result<Map<String, Value>>,
) -> Result<Map<String, Value>> {
    record.map_err(|error| {
        Error::new(Code::InvalidState, format!("`{}` is not a record: {error}", object.key))
            .hint("restore an earlier version of the object, or delete it if the stack is gone")
    })
}

impl<'e> Examiner<'e> {
    async fn new(invocation: &'e Invocation, batch: &'e BatchRef, units: &'e [Unit]) -> Result<Self> {
        let stack = |unit: &'e Unit| match &unit.owner {
            Owner::Stack(key) => Some((key, unit)),
            Owner::Run { .. } => None,
        };
        let found = batch.run.document(&format!("{}-{}-", BeforeRemoval::NAME, batch.batch));
        let found = invocation.aws.store.list(&invocation.settings.runs_bucket, &found).await?;
        Ok(Self {
            invocation,
            run: &batch.run,
            batch: batch.batch,
            units: units.iter().filter_map(stack).collect(),
            values: SecretValues::new(invocation),
            loads: RefCell::default(),
            memory: Semaphore::new(KILOBYTES as usize),
            found_before: found.into_iter().map(|object| object.key).collect(),
        })
    }

    /// Examines a unit. A failure is a part of the result, because the other units are examined all the same (requirement S12).
    ///
    /// Fails only with `EarlierInvocationAlive`. Then Step Functions repeats the call, and the unit is examined again.
    async fn unit(&self, number: usize, unit: &Unit, leaked: &BTreeSet<String>) -> Result<Examined> {
        let mut examined = Examined::new(unit.owner.clone());
        match Box::pin(self.search(number, unit, leaked, &mut examined)).await {
            Ok(()) => Ok(examined),
            Err(error) if error.code() == Code::EarlierInvocationAlive => Err(error),
            Err(error) => Ok(examined.failed(&error)),
        }
    }

    async fn search(
        &self,
        number: usize,
        unit: &Unit,
        leaked: &BTreeSet<String>,
        examined: &mut Examined,
    ) -> Result<()> {
        let size = unit.objects.iter().filter(|object| !object.known).map(kilobytes).sum::<u32>();
        let _memory = self.memory.acquire_many(size.clamp(1, KILOBYTES)).await;
        let region = match &unit.owner {
            Owner::Stack(key) => key.region.clone(),
            Owner::Run { .. } => self.invocation.settings.region.clone(),
        };
        let (mut bodies, mut says) = match &unit.owner {
            Owner::Stack(key) => {
                let load = self.load(key).await?;
                (load.bodies.take(), load.says.clone())
            }
            Owner::Run { stacks, .. } => {
                let mut says = Says { reads: stacks.iter().cloned().collect(), ..Says::default() };
                let objects = unit.objects.iter().filter(|object| !object.known);
                (self.read(objects, &mut says, &region).await?, says)
            }
        };
        for producer in &says.reads {
            // The name may contain a secret. That of a stack which exists is a key in the state bucket anyway.
            if self.load(producer).await.map_or(true, |load| load.exists) {
                examined.reads.push(producer.clone());
            }
        }
        self.add_passed_on(&mut says).await?;
        // A value that was no secret when the old versions were examined may be one now.
        let searched: BTreeSet<Secret> = unit.secrets.iter().map(SecretVersions::secret).collect();
        let known: Vec<&StoredObject> = unit.objects.iter().filter(|object| object.known).collect();
        if !known.is_empty()
            && !says.secrets.iter().all(|secret| searched.contains(&with_region(secret, &region)))
        {
            bodies.extend(self.read(known.into_iter(), &mut says, &region).await?);
            self.add_passed_on(&mut says).await?;
        }
        let mut knowledge = self.knowledge(&bodies, &says, &region, examined).await?;
        let mut stacks = says.reads;
        match &unit.owner {
            Owner::Stack(key) => drop(stacks.insert(key.clone())),
            Owner::Run { .. } => knowledge.evidence.leaked.clone_from(leaked),
        }
        let Matches { mut findings, with_secrets } =
            find_matches(self, &bodies, &stacks, &region, &mut knowledge).await?;
        examined.warnings.extend(findings.warning(&unit.owner));
        drop(bodies);
        // An earlier try may have removed secrets, and then died.
        let part = format!("{}-{number}", self.batch);
        let documents = self.invocation.runs.documents(self.run);
        if self.found_before.contains(&self.run.document(&format!("{}-{part}.json", BeforeRemoval::NAME)))
            && let Some(earlier) = documents.own_part::<BeforeRemoval>(&part).await?
        {
            findings.extend(earlier.examined.secrets);
        }
        examined.secrets = findings.secrets();
        if findings.is_empty() {
            if let Owner::Stack(_) = &unit.owner {
                examined.clean = Some(CleanStack::new(&unit.objects, knowledge.secrets.versions));
            }
            return Ok(());
        }
        if self.run.dry_run {
            examined.outcome = Outcome::Found;
            return Ok(());
        }
        examined.outcome = if findings.left { Outcome::Left } else { Outcome::Cleaned };
        let before = BeforeRemoval { execution: self.run.execution.clone(), examined: examined.clone() };
        documents.write_part(&part, &before).await?;
        remove(self, &with_secrets, &knowledge, examined).await
    }

    /// Adds the secrets that other stacks may have passed on, also through further stacks.
    async fn add_passed_on(&self, says: &mut Says) -> Result<()> {
        let mut seen = BTreeSet::new();
        while let Some(producer) = says.reads.iter().find(|key| !seen.contains(*key)).cloned() {
            let load = self.load(&producer).await.map_err(|error| {
                let message = format!(
                    "{producer} may have passed a secret on, and cannot be examined: {}",
                    error.message()
                );
                Error::new(error.code(), message)
            })?;
            let mut passed = load.says.clone();
            passed.secrets =
                passed.secrets.iter().map(|secret| with_region(secret, &producer.region)).collect();
            says.extend(&passed);
            seen.insert(producer);
        }
        Ok(())
    }

    /// Reads what is stored for a stack, and finds out what it says about secrets. Each stack is read once.
    async fn load(&self, key: &RecordKey) -> Result<Rc<Load>> {
        let cell = Rc::clone(self.loads.borrow_mut().entry(key.clone()).or_default());
        let load = cell.get_or_try_init(|| async {
            let mut says = Says::default();
            let (bodies, exists) = if let Some(unit) = self.units.get(key) {
                let objects = unit.objects.iter().filter(|object| !object.known);
                // What the known objects say was remembered.
                says.secrets.extend(unit.secrets.iter().map(SecretVersions::secret));
                (self.read(objects, &mut says, &key.region).await?, true)
            } else {
                (Vec::new(), self.read_current(key, &mut says).await?)
            };
            says.reads.remove(key);
            Ok::<_, Error>(Rc::new(Load { bodies: RefCell::new(bodies), says, exists }))
        });
        load.await.cloned()
    }

    /// Reads objects, and adds what they say to `says`.
    async fn read(
        &self,
        objects: impl Iterator<Item = &StoredObject>,
        says: &mut Says,
        region: &Region,
    ) -> Result<Vec<Body>> {
        let reads = objects.map(|object| async move { Ok::<_, Error>((object, self.body(object).await?)) });
        let mut reads = std::pin::pin!(futures::stream::iter(reads).buffered(OBJECTS));
        let mut bodies = Vec::new();
        let mut kept = 0;
        while let Some((object, body)) = reads.try_next().await? {
            let Some(body) = body else { continue };
            if let Some(kind) = Kind::of(&object.key, &self.invocation.settings.prefix) {
                listen(&kind, object, &body, says, region)?;
            }
            kept += kilobytes(object);
            bodies.push((object.clone(), (kept <= KILOBYTES).then_some(body)));
        }
        Ok(bodies)
    }

    /// Reads the records, revisions and templates of a stack that belongs to another batch, or was not selected. Returns
    /// whether there is any.
    async fn read_current(&self, key: &RecordKey, says: &mut Says) -> Result<bool> {
        let store = &self.invocation.aws.store;
        let settings = &self.invocation.settings;
        let mut keys = vec![key.clone()];
        let mut exists = false;
        keys.extend(self.invocation.state.records().nested(key).await?);
        for key in keys {
            let templates = store.list(&settings.state_bucket, &key.templates(&settings.prefix)).await?;
            let earlier = objects_of_earlier_deploys(
                templates.iter().map(|object| (object.key.as_str(), object.modified)),
            );
            let places =
                templates.into_iter().map(|object| object.key).filter(|place| !earlier.contains(place));
            for place in places.chain([key.state(&settings.prefix)]) {
                let Some(object) = store.get(&settings.state_bucket, &place).await? else { continue };
                let Some(kind) = Kind::of(&place, &settings.prefix) else { continue };
                let stored = StoredObject {
                    key: place,
                    version: object.version,
                    etag: object.etag,
                    size: 0,
                    modified: object.last_modified,
                    current: true,
                    known: false,
                };
                listen(&kind, &stored, &object.body, says, &key.region)?;
                exists = true;
            }
        }
        Ok(exists)
    }

    pub async fn body(&self, object: &StoredObject) -> Result<Option<Vec<u8>>> {
        let store = &self.invocation.aws.store;
        let settings = &self.invocation.settings;
        let found = match &object.version {
            Some(version) => store.get_listed(&settings.state_bucket, &object.key, version).await?,
            None => store.get(&settings.runs_bucket, &object.key).await?,
        };
        Ok(found.map(|object| object.body))
    }

    /// Reads the values of the secrets, and evaluates the templates.
    async fn knowledge(
        &self,
        bodies: &[Body],
        says: &Says,
        region: &Region,
        examined: &mut Examined,
    ) -> Result<Knowledge> {
        let mut secrets = says.secrets.clone();
        let mut wanted = BTreeMap::new();
        let records = self.current_records(bodies);
        let lookups = Lookups::default();
        // References that the templates put together are known after the first evaluation, and whether a reference to `ssm`
        // is a secret after its values were read.
        for _ in 0..3 {
            wanted.clear();
            for (key, (record, template)) in &records {
                let account = &self.invocation.settings.account;
                let evaluated = template::wanted(template, record, key, account, &lookups)?;
                secrets.extend(evaluated.secrets());
                wanted.insert(key.clone(), evaluated);
                // A deploy that failed may have sent secrets that the deployed template does not have.
                let attempted = key.attempted_template(&self.invocation.settings.prefix);
                let attempted = bodies.iter().find(|(object, _)| object.current && object.key == attempted);
                if let Some(body) = attempted.and_then(|(_, body)| body.as_deref())
                    && let Ok(evaluated) = template::wanted(body, record, key, account, &lookups)
                {
                    secrets.extend(evaluated.secrets());
                }
            }
            let asked = lookups.take_asked();
            let asked_for = asked.iter().filter_map(|lookup| match lookup {
                cdkd_core::template::Lookup::Token(token) => Some(Secret::own(token)),
                _ => None,
            });
            secrets.extend(asked_for);
            self.values.of(&secrets, region, &[]).await?;
            let found = self.values.looked_up(&asked, region);
            if found.is_empty() {
                break;
            }
            lookups.extend(found);
        }
        examined.warnings.extend(wanted.values().flat_map(|wanted| wanted.warnings.clone()));
        let secrets = self.values.of(&secrets, region, &says.generated).await?;
        Ok(Knowledge { secrets, evidence: Evidence::new(&self.invocation.settings.account, region), wanted })
    }

    /// Returns the current records whose templates may refer to secrets, each with its template.
    fn current_records(&self, bodies: &[Body]) -> BTreeMap<RecordKey, (Record, Vec<u8>)> {
        let prefix = &self.invocation.settings.prefix;
        let current = || {
            let current = bodies.iter().filter(|(object, _)| object.current);
            current
                .filter_map(|(object, body)| Some((object, Kind::of(&object.key, prefix)?, body.as_deref()?)))
        };
        if !current().any(|(_, _, body)| template::may_have_secrets(body)) {
            return BTreeMap::new();
        }
        // Records in plain text are those of other tools. So the newest revision counts also if the record no longer names it.
        let revisions = current().filter(|(_, kind, _)| matches!(kind, Kind::Revision(_)));
        let has_choice = revisions.clone().nth(1).is_some();
        let named = current().find_map(|(_, kind, body)| match kind {
            Kind::Record(key) if has_choice => {
                Some(key.revision(prefix, &Record::parse(body, &key).ok()?.deploy()?.revision?))
            }
            _ => None,
        });
        let newest =
            revisions.max_by_key(|(object, ..)| (Some(&object.key) == named.as_ref(), object.modified));
        let revision =
            newest.and_then(|(_, _, body)| format::read::<Revision>(body).ok()).unwrap_or_default();
        let mut records = BTreeMap::new();
        for (_, kind, body) in current() {
            let Kind::Record(key) = kind else { continue };
            let kept = current().find(|(object, ..)| object.key == key.kept_template(prefix));
            let of_revision = || revision.templates.get(path_of(&lock_of(&key), &key).unwrap_or_default());
            let template = kept.map(|(_, _, template)| template.to_vec());
            let Some(template) = template.or_else(|| Some(of_revision()?.to_string().into_bytes())) else {
                continue;
            };
            if !template::may_have_secrets(&template) && !template::may_have_secrets(body) {
                continue;
            }
            if let Ok(record) = Record::parse(body, &key) {
                records.insert(key, (record, template));
            }
        }
        records
    }
}

fn kilobytes(object: &StoredObject) -> u32 {
    u32::try_from(object.size / 1000 + 1).unwrap_or(u32::MAX)
}

/// Returns a secret with the region in which it is read.
fn with_region(secret: &Secret, region: &Region) -> Secret {
    secret.clone().of(None, region.as_str())
}

/// Adds what an object says about secrets.
///
/// Fails with `InvalidState` if a record cannot be parsed, because nobody knows which secrets it has.
fn listen(kind: &Kind, object: &StoredObject, body: &[u8], says: &mut Says, region: &Region) -> Result<()> {
    match kind {
        Kind::Record(_) | Kind::OldRecord(_) => {
            let fields = parsed(object, record::parse(body))?;
            says.secrets.extend(record::references(&fields));
            for generated in record::generated_secrets(&fields) {
                says.add_generated(generated);
            }
            says.reads.extend(record::producers(&fields, region).iter().map(lock_of));
        }
        _ if template::may_have_secrets(body) => says.secrets.extend(template::references(body)),
        _ => {}
    }
    Ok(())
}
