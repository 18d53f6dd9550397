//! The first step of a scrub, the search for leaked secrets: decides which S3 objects have to be examined.
//!
//! [`Inventory`] takes the listing of cdkd's buckets, and groups the object versions into a [`Unit`] for each stack and each run.
//! It leaves out the units that have not changed since an earlier scrub found them clean. [`batches`] then divides the units
//! among invocations.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::clean::{CleanStacks, SecretVersions};
use crate::input::selection::Selection;
use crate::name::{RecordKey, Region, StackName};
use crate::references::export_state::root_stack_of;
use crate::run::Document as _;
use crate::run::documents::progress::Progress;
use crate::run::steps::finish::TIMELINE;
use crate::timestamp::Timestamp;

/// How many unsearched versions of objects one batch has at most, unless a single stack has more.
const MAX_UNSEARCHED_PER_BATCH: usize = 10_000;
/// How many bytes the objects of one batch have at most, unless a single stack has more.
const MAX_BYTES_PER_BATCH: u64 = 500_000_000;
/// How many versions one batch lists at most, with those that need not be read, unless a single stack has more.
const MAX_LISTED_PER_BATCH: usize = 50_000;

/// One version of an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredObject {
    pub key: String,
    /// The id of the version in the state bucket. It is `None` for the documents of runs, whose bucket has no versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    pub etag: String,
    /// The size in bytes.
    pub size: u64,
    /// The time of the write.
    pub modified: Timestamp,
    /// Whether this is what a read of the object returns.
    pub current: bool,
    /// Whether an earlier scrub has found this version clean. In a unit that has changed, this is false for all
    /// documents of the current deploy, so that they are read again.
    #[serde(default)]
    pub known: bool,
}

impl StoredObject {
    /// Returns the id of this version, or its `ETag` if it has no id.
    pub fn version_or_etag(&self) -> &str {
        // All versions from before versioning was switched on are called `null`.
        self.version.as_deref().filter(|version| *version != "null").unwrap_or(&self.etag)
    }
}

/// What an object is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    Record(RecordKey),
    /// A record of format version 1, whose key `{prefix}/{stack}/state.json` does not contain the region.
    OldRecord(StackName),
    /// The template of a deploy that failed, or one that an earlier version of cdkd has kept. All other objects in
    /// `cdkd-templates` but the revisions count as this too, such as the entries of the history.
    Template(RecordKey),
    Revision(RecordKey),
    /// An object of the journal of a run.
    Journal(RecordKey),
    /// The properties that AWS had when `cdkd-drift` checked a stack.
    Observed(RecordKey),
    /// A document of a run about one stack.
    StackOfRun {
        run: String,
        stack: RecordKey,
    },
    /// A document about a whole run.
    Run(String),
    /// A document that is derived from the records of a region, such as the index of exports.
    Index(Region),
}

impl Kind {
    /// Tells what an object is by its key. Returns `None` for locks and anything else that is not examined.
    ///
    /// ```text
    /// {prefix}/Web/eu-west-1/state.json                              Record
    /// {prefix}/_index/eu-west-1/exports.json                         Index
    /// cdkd-templates/{prefix}/Web/eu-west-1/template.json            Template
    /// cdkd-templates/{prefix}/Web/eu-west-1/revisions/{digest}.json  Revision
    /// cdkd-journal/{prefix}/Web/eu-west-1/0000000001                 Journal
    /// cdkd-drift/{prefix}/Web/eu-west-1/observed.json                Observed
    /// runs/{run}/Web/eu-west-1/plan.json                             StackOfRun
    /// runs/{run}/result.json                                         Run
    /// ```
    pub fn classify(key: &str, prefix: &str) -> Option<Self> {
        if let Some(rest) = key.strip_prefix("runs/") {
            return Self::classify_in_run(rest);
        }
        match key.split_once('/') {
            Some(("cdkd-templates", rest)) => return Self::classify_in_folder(rest, prefix, Self::Template),
            Some(("cdkd-journal", rest)) => return Self::classify_in_folder(rest, prefix, Self::Journal),
            Some(("cdkd-drift", rest)) => return Self::classify_in_folder(rest, prefix, Self::Observed),
            _ => {}
        }

        // Indexes and state records are directly below the prefix.
        let rest = strip_folder(key, prefix)?;
        if let Some(index) = rest.strip_prefix("_index/") {
            return index.split('/').next()?.parse().ok().map(Self::Index);
        }
        let folder = rest.strip_suffix("/state.json")?;
        let has_region = folder.contains('/');
        if has_region {
            parse_record_key(rest).map(Self::Record)
        } else {
            folder.parse().ok().map(Self::OldRecord)
        }
    }

    /// Classifies a key in a top-level folder such as `cdkd-journal`. `path` is the rest of the key, and has the form
    /// `{prefix}/{stack}/{region}/…`. An object in the subfolder `revisions` is a revision, and any other object is of
    /// the `usual_kind`.
    fn classify_in_folder(path: &str, prefix: &str, usual_kind: fn(RecordKey) -> Self) -> Option<Self> {
        let rest = strip_folder(path, prefix)?;
        let stack = parse_record_key(rest)?;
        let is_revision = rest.split('/').nth(2) == Some("revisions");
        Some(if is_revision { Self::Revision(stack) } else { usual_kind(stack) })
    }

    /// Classifies a key in the runs bucket. `rest` follows `runs/`, and begins with the name of the run.
    fn classify_in_run(rest: &str) -> Option<Self> {
        let parts: Vec<&str> = rest.split('/').collect();
        let run = (*parts.first()?).to_owned();
        match parts.as_slice() {
            // The scrub's own documents are skipped. So are the timeline and the progress, which have only names, types
            // and times.
            [_, "scrub", ..] | [_, TIMELINE] | [_, _, _, Progress::NAME] => None,
            // For example, `{run}/templates/eu-west-1/Api.json`. Here the region comes before the stack.
            [_, "templates" | "rewritten", region, template] => {
                let stack = RecordKey::parse(template.strip_suffix(".json")?, region).ok()?;
                Some(Self::StackOfRun { run, stack })
            }
            // For example, `{run}/Api/eu-west-1/plan.json`.
            [_, stack, region, _, ..] => {
                RecordKey::parse(stack, region).ok().map(|stack| Self::StackOfRun { run, stack })
            }
            // For example, `{run}/result.json` or `{run}/drift/report.json`.
            [_, _] | [_, "adopted" | "deployed" | "drift", _] => Some(Self::Run(run)),
            _ => None,
        }
    }
}

/// Returns the keys of the objects that describe only earlier deploys of a stack: the history, and all revisions but the newest.
/// Each item of `objects` is a key with the time of its write.
pub fn objects_of_earlier_deploys<'k>(
    objects: impl Iterator<Item = (&'k str, Timestamp)> + Clone,
) -> BTreeSet<String> {
    let revisions = objects.clone().filter(|(key, _)| is_in_template_folder(key, "revisions"));
    let time_of_newest_revision = revisions.map(|(_, time)| time).max();

    let mut keys = BTreeSet::new();
    for (key, time) in objects {
        let is_older_revision =
            is_in_template_folder(key, "revisions") && Some(time) < time_of_newest_revision;
        if is_older_revision || is_in_template_folder(key, "history") {
            keys.insert(key.to_owned());
        }
    }
    keys
}

/// Whether a key has the form `cdkd-templates/…/{folder}/{file}`.
fn is_in_template_folder(key: &str, folder: &str) -> bool {
    key.starts_with("cdkd-templates/") && key.rsplit('/').nth(1) == Some(folder)
}

fn strip_folder<'k>(key: &'k str, prefix: &str) -> Option<&'k str> {
    key.strip_prefix(prefix)?.strip_prefix('/')
}

/// Reads the key of a record from `{stack}/{region}/…`.
fn parse_record_key(rest: &str) -> Option<RecordKey> {
    let mut parts = rest.split('/');
    RecordKey::parse(parts.next()?, parts.next()?).ok()
}

/// What objects belong to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Owner {
    /// A stack with its nested stacks.
    Stack(RecordKey),
    /// A run, whose documents may have the secrets of all of its stacks.
    Run { run: String, stacks: Vec<RecordKey> },
}

/// The objects that are examined together.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Unit {
    pub owner: Owner,
    /// The versions of each object, newest first.
    pub objects: Vec<StoredObject>,
    /// The secrets for which an earlier scrub has searched the versions that are marked as `known`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<SecretVersions>,
    /// Whether one of these secrets has a new value. The known versions then have to be searched for it too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rotated: bool,
}

impl Unit {
    /// Returns the objects that are new since the last scrub, or all objects if a secret has been rotated.
    pub(crate) fn unsearched(&self) -> impl Iterator<Item = &StoredObject> {
        self.objects.iter().filter(|object| self.rotated || !object.known)
    }
}

/// The stacks of a run, and the documents about the run as a whole.
#[derive(Clone, Debug, Default)]
struct RunObjects {
    stacks: BTreeSet<RecordKey>,
    objects: Vec<StoredObject>,
}

/// The objects of a listing, by what they belong to.
#[derive(Clone, Debug, Default)]
pub struct Inventory {
    stacks: BTreeMap<RecordKey, Vec<StoredObject>>,
    runs: BTreeMap<String, RunObjects>,
    indexes: BTreeMap<Region, Vec<StoredObject>>,
}

impl Inventory {
    /// Adds a version of an object. The caller has to add the versions of one object one after the other, the newest
    /// first, as S3 lists them. `home` is the region of cdkd's functions. A `Kind::OldRecord` names no region in its
    /// key, and counts as being in `home`.
    pub fn add(&mut self, object: StoredObject, prefix: &str, home: &Region) {
        // The objects of a nested stack belong to its root stack, which `root_stack_of` returns.
        let root = match Kind::classify(&object.key, prefix) {
            None => return,
            Some(
                Kind::Record(key)
                | Kind::Template(key)
                | Kind::Revision(key)
                | Kind::Journal(key)
                | Kind::Observed(key),
            ) => root_stack_of(&key),
            Some(Kind::OldRecord(stack)) => root_stack_of(&RecordKey::new(stack, home.clone())),
            Some(Kind::StackOfRun { run, stack }) => {
                // The document is examined with its stack. The run only notes that the stack took part.
                let root = root_stack_of(&stack);
                self.runs.entry(run).or_default().stacks.insert(root.clone());
                root
            }
            Some(Kind::Index(region)) => {
                self.indexes.entry(region).or_default().push(object);
                return;
            }
            Some(Kind::Run(run)) => {
                self.runs.entry(run).or_default().objects.push(object);
                return;
            }
        };
        self.stacks.entry(root).or_default().push(object);
    }

    /// Returns the root stacks for which anything is stored.
    pub fn stacks(&self) -> impl Iterator<Item = &RecordKey> {
        self.stacks.keys()
    }

    /// Returns the regions for which anything is stored.
    pub fn regions(&self) -> BTreeSet<Region> {
        self.stacks.keys().map(|key| key.region.clone()).chain(self.indexes.keys().cloned()).collect()
    }

    /// Returns the selected regions whose index has changed since an earlier scrub has corrected it.
    pub fn changed_indexes(
        &self,
        selection: &Selection,
        clean: &BTreeMap<Region, CleanStacks>,
    ) -> Vec<Region> {
        let mut changed = Vec::new();
        for (region, objects) in &self.indexes {
            let is_selected = selection.region.as_ref().is_none_or(|selected| selected == region);
            let corrected_versions = clean.get(region).map(|clean| &clean.index);
            let versions: BTreeSet<String> =
                objects.iter().map(|object| object.version_or_etag().to_owned()).collect();

            if is_selected && corrected_versions != Some(&versions) {
                changed.push(region.clone());
            }
        }
        changed
    }

    /// Returns the units that have to be examined, and the number of stacks that are skipped as unchanged.
    ///
    /// `clean` has the stacks that earlier scrubs have found clean, by region. `is_rotated` says whether a secret has
    /// got a new value since. The old objects of a stack are then searched again, for that new value.
    pub fn into_changed_units(
        self,
        selection: &Selection,
        clean: &BTreeMap<Region, CleanStacks>,
        is_rotated: impl Fn(&SecretVersions) -> bool,
    ) -> (Vec<Unit>, usize) {
        let runs = self.runs.into_iter().map(|(run, RunObjects { stacks, objects })| {
            (Owner::Run { run, stacks: stacks.into_iter().collect() }, objects)
        });
        let objects_by_owner =
            self.stacks.into_iter().map(|(key, objects)| (Owner::Stack(key), objects)).chain(runs);

        let mut units = Vec::new();
        let mut unchanged_stacks = 0;
        for (owner, mut objects) in objects_by_owner.filter(|(owner, _)| selection.has(owner)) {
            let secrets = mark_known_objects(&owner, &mut objects, clean);
            let rotated = secrets.iter().any(&is_rotated);

            let has_changed = rotated || objects.iter().any(|object| !object.known);
            if has_changed {
                unmark_current_deploy(&mut objects);
                units.push(Unit { owner, objects, secrets, rotated });
            } else if matches!(owner, Owner::Stack(_)) {
                unchanged_stacks += 1;
            }
        }
        (units, unchanged_stacks)
    }
}

/// Sets `known` on the objects that an earlier scrub has found clean. Returns the secrets for which it has searched
/// them. That list is empty for a run, and for a stack that is not remembered as clean.
fn mark_known_objects(
    owner: &Owner,
    objects: &mut [StoredObject],
    clean: &BTreeMap<Region, CleanStacks>,
) -> Vec<SecretVersions> {
    let Owner::Stack(key) = owner else {
        mark_known_documents_of_runs(objects, clean);
        return Vec::new();
    };
    let Some(clean_stack) = clean.get(&key.region).and_then(|in_region| in_region.stacks.get(&key.stack))
    else {
        return Vec::new();
    };

    // `mark_known` clears `known` on the documents of runs, so it has to come first.
    clean_stack.mark_known(objects);
    mark_known_documents_of_runs(objects, clean);
    clean_stack.secrets.clone()
}

/// Sets `known` on the documents of runs that an earlier scrub has examined. These documents are the objects without a
/// version. They never change, so the time of their write tells whether they were examined.
fn mark_known_documents_of_runs(objects: &mut [StoredObject], clean: &BTreeMap<Region, CleanStacks>) {
    // Only the document of the installation's own region has `runs_until`, and the maximum finds it there.
    let examined_until = clean.values().map(|in_region| in_region.runs_until).max().unwrap_or_default();
    for object in objects.iter_mut().filter(|object| object.version.is_none()) {
        object.known = object.modified < examined_until;
    }
}

/// Clears `known` on the documents of the current deploy, so that they are read again. A record can only be examined together with
/// its template.
fn unmark_current_deploy(objects: &mut [StoredObject]) {
    let current = objects.iter().filter(|object| object.current);
    let keys_of_earlier_deploys =
        objects_of_earlier_deploys(current.map(|object| (object.key.as_str(), object.modified)));

    // The objects without a version are documents of runs, and keep their mark.
    for object in objects.iter_mut().filter(|object| object.current && object.version.is_some()) {
        if !keys_of_earlier_deploys.contains(&object.key) {
            object.known = false;
        }
    }
}

/// Divides units into batches, each for one invocation. The units keep their order, and a unit is never split.
pub fn batches(units: Vec<Unit>) -> Vec<Vec<Unit>> {
    let mut batches: Vec<Vec<Unit>> = Vec::new();
    let mut load_of_last_batch = Load::default();
    for unit in units {
        let load_of_unit = Load::of(&unit);
        let combined = load_of_last_batch.plus(load_of_unit);
        if combined.fits_in_batch()
            && let Some(batch) = batches.last_mut()
        {
            batch.push(unit);
            load_of_last_batch = combined;
        } else {
            batches.push(vec![unit]);
            load_of_last_batch = load_of_unit;
        }
    }
    batches
}

/// How much work a unit or a batch is.
#[derive(Clone, Copy, Default)]
struct Load {
    /// How many versions have to be searched.
    unsearched: usize,
    /// The size of these versions.
    bytes: u64,
    /// How many versions there are in all.
    listed: usize,
}

impl Load {
    fn of(unit: &Unit) -> Self {
        Self {
            unsearched: unit.unsearched().count(),
            bytes: unit.unsearched().map(|object| object.size).sum(),
            listed: unit.objects.len(),
        }
    }

    const fn plus(self, other: Self) -> Self {
        Self {
            unsearched: self.unsearched + other.unsearched,
            bytes: self.bytes + other.bytes,
            listed: self.listed + other.listed,
        }
    }

    const fn fits_in_batch(self) -> bool {
        self.unsearched <= MAX_UNSEARCHED_PER_BATCH
            && self.bytes <= MAX_BYTES_PER_BATCH
            && self.listed <= MAX_LISTED_PER_BATCH
    }
}

impl Selection {
    /// Whether the input of the scrub selects a stack, or any stack of a run.
    fn has(&self, owner: &Owner) -> bool {
        match owner {
            Owner::Stack(key) => self.has_stack(key),
            Owner::Run { stacks, .. } => stacks.iter().any(|key| self.has_stack(key)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scrub::clean::CleanStack;

    fn object(key: &str, version: &str, modified: Timestamp) -> StoredObject {
        StoredObject {
            key: key.to_owned(),
            version: (!key.starts_with("runs/")).then(|| version.to_owned()),
            etag: format!("etag of {version}"),
            size: 10,
            modified,
            current: true,
            known: false,
        }
    }

    fn region() -> Region {
        "eu-west-1".parse().unwrap()
    }

    #[test]
    fn objects_are_told_by_their_keys() {
        let key = |stack: &str| RecordKey::parse(stack, "eu-west-1").unwrap();
        let of_run = |stack: &str| Kind::StackOfRun { run: "n".into(), stack: key(stack) };
        let table = [
            ("a/b/Web/eu-west-1/state.json", Some(Kind::Record(key("Web")))),
            ("a/b/Web~Db/eu-west-1/state.json", Some(Kind::Record(key("Web~Db")))),
            ("a/b/Web/state.json", Some(Kind::OldRecord("Web".parse().unwrap()))),
            ("a/b/Web/eu-west-1/lock.json", None),
            ("cdkd-settling/a/b/eu-west-1/Web.json", None),
            ("cdkd-line/a/b/000000000000007/arn:aws:states:eu-west-1:1:execution:cdkd-deploy:e.json", None),
            ("a/b/_index/eu-west-1/exports.json", Some(Kind::Index(region()))),
            ("cdkd-templates/a/b/Web/eu-west-1/template.json", Some(Kind::Template(key("Web")))),
            ("cdkd-templates/a/b/Web/eu-west-1/revisions/ab.json", Some(Kind::Revision(key("Web")))),
            ("cdkd-journal/a/b/Web/eu-west-1/00000001", Some(Kind::Journal(key("Web")))),
            ("cdkd-drift/a/b/Web/eu-west-1/observed.json", Some(Kind::Observed(key("Web")))),
            ("cdkd-journal/other/Web/eu-west-1/00000001", None),
            ("runs/n/Web/eu-west-1/plan.json", Some(of_run("Web"))),
            ("runs/n/Web/eu-west-1/done/1.json", Some(of_run("Web"))),
            ("runs/n/templates/eu-west-1/Web~Db.json", Some(of_run("Web~Db"))),
            ("runs/n/Web/eu-west-1/progress.json", None),
            ("runs/n/result.json", Some(Kind::Run("n".into()))),
            ("runs/n/timeline.html", None),
            ("runs/n/scrub/report.json", None),
            ("a/b2/Web/eu-west-1/state.json", None),
        ];
        for (object_key, kind) in table {
            assert_eq!(Kind::classify(object_key, "a/b"), kind, "{object_key}");
        }
    }

    /// Returns the inventory of a bucket with two stacks, one of which is nested, and a run.
    fn inventory(web: &[&str]) -> Inventory {
        let mut inventory = Inventory::default();
        let home = region();
        for (number, version) in web.iter().enumerate() {
            let record = object("cdkd/Web/eu-west-1/state.json", version, Timestamp::from_millis(5));
            inventory.add(StoredObject { current: number == 0, ..record }, "cdkd", &home);
        }
        for (key, version) in [
            ("cdkd/Web~Db/eu-west-1/state.json", "d1"),
            ("cdkd/Api/eu-west-1/state.json", "a1"),
            ("runs/n/Api/eu-west-1/plan.json", ""),
            ("runs/n/result.json", ""),
        ] {
            inventory.add(object(key, version, Timestamp::from_millis(5)), "cdkd", &home);
        }
        inventory
    }

    fn owners(units: &[Unit]) -> Vec<String> {
        let name = |unit: &Unit| match &unit.owner {
            Owner::Stack(key) => {
                format!("{key} {}", unit.unsearched().count())
            }
            Owner::Run { run, stacks } => format!("run {run} of {}", stacks.len()),
        };
        units.iter().map(name).collect()
    }

    #[test]
    fn what_was_clean_is_examined_again_only_if_it_has_changed() {
        let all = Selection::default();
        let secret = SecretVersions {
            reference: "{{resolve:secretsmanager:s}}".into(),
            account: None,
            region: "eu-west-1".into(),
            versions: Some(vec!["v1".into()]),
        };
        let (units, unchanged) = inventory(&["w1"]).into_changed_units(&all, &BTreeMap::new(), |_| false);
        assert_eq!(owners(&units), ["Api (eu-west-1) 2", "Web (eu-west-1) 2", "run n of 1"]);
        assert_eq!(unchanged, 0);

        // All were clean.
        let mut clean = CleanStacks { runs_until: Timestamp::from_millis(6), ..CleanStacks::default() };
        for unit in &units {
            if let Owner::Stack(key) = &unit.owner {
                let stack = CleanStack::new(&unit.objects, vec![secret.clone()]);
                clean.stacks.insert(key.stack.clone(), stack);
            }
        }
        let body = clean.to_bytes(&region());
        assert_eq!(CleanStacks::parse(&body, &region()), Some(clean.clone()));
        assert_eq!(CleanStacks::parse(&body, &"us-east-1".parse().unwrap()), None);
        let clean = BTreeMap::from([(region(), clean)]);
        let (units, unchanged) = inventory(&["w1"]).into_changed_units(&all, &clean, |_| false);
        assert_eq!((owners(&units).len(), unchanged), (0, 2));
        // Of a record that was written twice since then, two versions are new. That of the nested stack is read again
        // with them. The secrets are known.
        let (units, unchanged) = inventory(&["w3", "w2", "w1"]).into_changed_units(&all, &clean, |_| false);
        assert_eq!((owners(&units), unchanged), (vec!["Web (eu-west-1) 3".to_owned()], 1));
        assert_eq!(units[0].secrets, [secret]);
        // The version that was remembered is gone, so nobody knows which are older.
        let (units, _) = inventory(&["w3", "w0"]).into_changed_units(&all, &clean, |_| false);
        assert_eq!(owners(&units), ["Web (eu-west-1) 3"]);
        // A secret has a new value, which may stand anywhere.
        let (units, _) = inventory(&["w1"]).into_changed_units(&all, &clean, |_| true);
        assert_eq!(owners(&units), ["Api (eu-west-1) 2", "Web (eu-west-1) 2"]);
    }

    #[test]
    fn stacks_can_be_selected() {
        let select = |region: Option<&str>, stacks: &[&str]| {
            let stacks = stacks.iter().map(|stack| stack.parse().unwrap()).collect();
            let selection = Selection { region: region.map(|region| region.parse().unwrap()), stacks };
            owners(&inventory(&["w1"]).into_changed_units(&selection, &BTreeMap::new(), |_| false).0)
        };
        assert_eq!(select(None, &["Web"]), ["Web (eu-west-1) 2"]);
        assert_eq!(select(Some("eu-west-1"), &["Api"]), ["Api (eu-west-1) 2", "run n of 1"]);
        assert_eq!(select(Some("us-east-1"), &[]), [""; 0]);
    }

    #[test]
    fn batches_have_limits_and_a_large_stack_is_one() {
        let unit = |objects: usize, size: u64| Unit {
            owner: Owner::Stack(RecordKey::parse("S", "eu-west-1").unwrap()),
            objects: vec![StoredObject { size, ..object("k", "v", Timestamp::from_millis(0)) }; objects],
            secrets: Vec::new(),
            rotated: false,
        };
        let sizes = |units: Vec<Unit>| batches(units).iter().map(Vec::len).collect::<Vec<_>>();
        let half = MAX_UNSEARCHED_PER_BATCH / 2;
        assert_eq!(sizes(vec![unit(half, 1), unit(half, 1), unit(1, 1)]), [2, 1]);
        assert_eq!(sizes(vec![unit(1, 1), unit(3 * half, 1), unit(1, 1)]), [1, 1, 1]);
        assert_eq!(sizes(vec![unit(1, MAX_BYTES_PER_BATCH), unit(1, 1)]), [1, 1]);
        assert_eq!(sizes(Vec::new()), [0; 0]);
    }
}
