//! The checker of the simulation. It compares the simulated AWS account before and after each run with its own model of
//! what has to be true, and never relies on cdkd's decisions.
//!
//! The [`Checker`] keeps that model across runs. A `Scene` is one step of a history: one run, or two that overlap. A
//! *version* is a synthesized template of a stack, and a stack *publishes* it at the end of its deploy. A *serial*
//! identifies a physical resource even if its name is used again. A *follower* is a stack that is redeployed only to
//! get new values from others.
//!
//! | invariant | fails if |
//! |---|---|
//! | `NothingHeldGoes` | a resource has the id of one that is gone, an export is removed while it is imported, or an asset in use is deleted; a resource is deleted while a reader in the same run uses it, or by an expiry while any reader does; a stack is destroyed before one that depends on it, or expires while that exists |
//! | `NoSecretAtRest` | a secret reaches S3, the response of a function or CloudFormation, or a scrub leaves the tool's secret |
//! | `Ownership` | a stack changes what is not its own, or acts with another role; a dependency gets another owner, or an app prunes the stack of another |
//! | `SuccessMeansTheTemplate` | resources, outputs, exports or the proxy stack differ from the template, a function is still being updated, an alias names a version with old values, a stack gets another version without its app, the wrong consumers or readers follow, a prune leaves a stack, a queue is recreated although it could move, or a half-destroyed stack counts as deployed |
//! | `RolledBackMeansAsBefore` | a stack that is `rolledBack` or `notStarted` publishes other values, or a rollback changes something when it is repeated; after an alarm, the cloud or a stack differs in more than retained resources |
//! | `FailedDeployIsRolledBack`, `RollbackReturnsToCompleteDeploy` | the law does not hold, or a rollback deletes an imported queue |
//! | `GuardsHold` | a run gets around a rule, succeeds or deletes what it has not created although an alarm has gone off, or lets a lasting stack or resource expire; a refused adoption changes CloudFormation |
//! | `LostRecordIsNoticed` | a deploy or destroy of a stack whose record is lost, or a destroy of its producer, succeeds or changes anything; a restore brings back another record |
//! | `PlanIsAnUpperBound` | a resource is created, updated or deleted that the saved or the reviewed plan did not name, one is deleted that the dry run did not name, or an option that refuses a change is ignored |
//! | `DryRunForesees` | an undisturbed run is refused for another reason than the dry run right before it has given, or begins in spite of one |
//! | `NoNeedlessRefusal` | a run fails, and neither the model nor a fault that the error names explains that; a request for a resource that only has to be repeated is no reason |
//! | `NoDeadEnd` | there is no way on; at the end, unfinished work blocks both the last app and the one before, or the destroy of all stacks fails or leaves something |
//!
//! `past` remembers the picture that each run has left. A plain rollback has to go back to before the last deploy, and no further than
//! to the last complete one. With `RUN~1`, the picture has to be the one before that run. The incomplete run of an app with another name
//! counts as complete, because no app rolls back the runs of another. For named stacks, so does one that has failed neither in them nor
//! in their producers or consumers. A retained queue has to return.
//!
//! An update that AWS has reported as failed may have taken effect, and a later rollback may return to the values before it.
//! A second refusal excuses only the resource that it has hit, and a failed delete excuses no old resource. The rollback is not checked if
//! cdkd was denied a write to its own storage or to a proxy stack, unless the run reports `rolledBack`.
//!
//! `SameAppChangesNothing` is checked at the end of each history of the lifecycle whose published app deploys, and of each history of
//! apps whose last deploy succeeds without an import. If that deploy retires an export, the next one has work, so only the upkeep is
//! checked. `NoDeadEnd` is checked after 40% of the failed runs of an app that was at rest, and at the end of each history.
//!
//! The checker tolerates these cases:
//!
//! - After `UnknownOutcome`, the simulation does what the page of that error says.
//! - The properties of an imported resource are not compared with its template. If its first update is rolled back, properties with text
//!   values need not return, but then the outcome has to be `failed`.
//! - A dry run need not foresee a missing approval, because users approve its plan. A run that first finishes the calls of a dead run
//!   may do more than that plan shows.
//! - Termination protection may refuse the last destroy.
//! - A function that a person invokes, such as the garbage collection, may fail if its process dies.
//! - A stopped run has no result, so what its failed create leaves has to be named only in the documents of the run. Its stale lock
//!   may stay.

mod alarms;
mod changes;
mod early;
mod held;
mod leaving;
mod next_commands;
mod owners;
mod parts;
mod past;
mod plans;
mod reads;
mod refusals;
mod resource_owners;
mod rollbacks;
mod template;
mod things;
mod undo;
pub mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::json;

use self::past::Past;
pub use self::refusals::Reason;
use self::undo::FailedUpdate;
use self::view::View;

use crate::app::{STACKS, Source, Stack, StackName};
use crate::aws::cloud::{Change, named_by};
use crate::aws::faults::Incident;
use crate::aws::reviewer::Verdict;
use crate::aws::{Account, REGION, STATE_BUCKET, region_of};
use crate::history::Rule;
use crate::others::IMPORTER;
use crate::run::{Command, Run, Settings};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    /// Every resource, export and asset that a live stack has been given exists.
    NothingHeldGoes,
    NoSecretAtRest,
    Ownership,
    SuccessMeansTheTemplate,
    RolledBackMeansAsBefore,
    /// After a failed deploy, the picture of a stack is the one before, whatever the run says.
    FailedDeployIsRolledBack,
    /// After a rollback, the picture is one that a complete deploy has left.
    RollbackReturnsToCompleteDeploy,
    PlanIsAnUpperBound,
    /// A dry run foresees exactly what the run right after it refuses.
    DryRunForesees,
    /// No needless refusal: a refusal has a reason.
    NoNeedlessRefusal,
    NoDeadEnd,
    /// The same app changes nothing, whatever upkeep has run in between.
    SameAppChangesNothing,
    /// A rotation is drift, and its revert gives the resources the new value.
    RotationIsDelivered,
    NoInternalError,
    /// No run gets around a rule of the installation, deletes while an alarm is on, or lets a lasting stack expire.
    GuardsHold,
    /// No run acts on a record that somebody has deleted or overwritten, and a restore brings back the last one.
    LostRecordIsNoticed,
}

#[derive(Clone, Debug)]
pub struct Violation {
    pub invariant: Invariant,
    /// What is wrong, without the names of this history.
    pub what: String,
    detail: String,
    pub step: usize,
}

impl Violation {
    pub(crate) fn new(invariant: Invariant, what: &str, detail: &str) -> Self {
        Self { invariant, what: what.to_owned(), detail: detail.to_owned(), step: usize::MAX - 1 }
    }

    pub(crate) fn at(self, step: usize) -> Self {
        Self { step, ..self }
    }

    /// Returns what failures of the same kind have in common.
    pub fn kind(&self) -> (Invariant, &str) {
        (self.invariant, &self.what)
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}: {}", self.invariant, self.what, self.detail)
    }
}

type Checked = Result<(), Violation>;

/// Fails unless something is true.
fn ensure(is_true: bool, kind: (Invariant, &str), detail: impl FnOnce() -> String) -> Checked {
    let (invariant, what) = kind;
    if is_true { Ok(()) } else { Err(Violation::new(invariant, what, &detail())) }
}

/// What the checker knows of a stack.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent of each other")]
struct Known {
    /// The versions that may have left traces since the last deploy that came to its end. Without any, the stack is settled.
    attempts: Vec<usize>,
    /// The values of the parameter in these attempts.
    words: BTreeSet<String>,
    /// The exports that its resources may use, each with the values that they may have got.
    imports: BTreeMap<String, BTreeSet<String>>,
    /// Whether it may have imported a value that existed only briefly, between two overlapping runs.
    may_have_passing_value: bool,
    /// Whether its history may have the revision of an adoption after a release, which has no role.
    has_released_revision: bool,
    /// The physical ids of the resources from which these values come.
    holds: BTreeSet<String>,
    /// The physical ids of the resources from which each of its exports comes.
    origins: BTreeMap<String, BTreeSet<String>>,
    /// Where each import was exported when the last deploy came to its end.
    exporters: BTreeMap<String, Option<(StackName, bool)>>,
    /// Whether the cdkd command line tool has deployed it last, so that nobody has its template.
    is_of_tool: bool,
    /// Whether it has been with CloudFormation since its app was deployed last. CloudFormation does not get its role.
    was_released: bool,
    /// Whether its proxy stack is to have its exports, unless a failed deploy may have changed that.
    proxy_exports: Option<bool>,
    /// The physical ids of the resources that it has forgotten, by their paths.
    forgotten: BTreeMap<String, String>,
    /// What the last deploy of its app has set, if that is certain.
    settings: Option<Settings>,
    /// Whether its app has told cdkd the dependencies of the version that it has published.
    has_dependencies_on_record: bool,
}

#[derive(Default)]
pub struct Checker {
    /// How the stacks have ended that have started early.
    pub early_outcomes: Vec<String>,
    /// The account after the last run.
    pub view: View,
    pub things: things::Ledger,
    /// All stacks that were ever synthesized, by the number in their output.
    versions: Vec<Stack>,
    known: BTreeMap<StackName, Known>,
    past: Past,
    /// The stacks that may change each resource, by its serial. It has several while it moves.
    owners: BTreeMap<u64, BTreeSet<StackName>>,
    /// The stacks that have ever had each resource, by its serial.
    former_owners: BTreeMap<u64, BTreeSet<StackName>>,
    /// The serials of the resources that may stay in AWS without an owner.
    may_stay: BTreeSet<u64>,
    /// The serials of the resources that exist although their creates were reported as failed.
    left_by_failed_creates: BTreeSet<u64>,
    /// The serials of the queues that deploys have retained, by the stacks and paths that have had no resource since.
    retained: BTreeMap<(StackName, String), u64>,
    /// The serials of the resources that a destroy has retained, and that no stack has had since.
    retained_by_destroy: BTreeSet<u64>,
    failed_updates: Vec<FailedUpdate>,
    /// The serials of the resources that were taken over as they are.
    adopted: BTreeSet<u64>,
    /// The resources in `adopted` that have been updated since they were last taken over.
    updated_since_import: BTreeSet<u64>,
    /// The resources that a stack has certainly imported, or adopted from CloudFormation.
    imported: BTreeSet<u64>,
    /// The serials of the resources whose values may come from a read of an output.
    readers: BTreeSet<u64>,
    /// The stacks that cdkd has forgotten with their proxy stacks.
    forgotten: BTreeSet<String>,
    /// Whether an earlier version of cdkd has stored the stacks, so that records may lack their provenance.
    has_earlier_records: bool,
    /// Whether a deploy has left its assets in the bucket of CDK, so that a rollback may return there.
    has_used_cdk_storage: bool,
    /// The rule of the installation, with its stack.
    pub rule: Option<(Rule, StackName)>,
}

/// One run, or two that overlap, with the account before and after.
struct Scene<'a> {
    checker: &'a Checker,
    runs: &'a [Run],
    before: &'a View,
    after: &'a View,
    changes: &'a [Change],
    /// What the review function has answered.
    verdicts: &'a [Verdict],
    faults: &'a [Incident],
    /// Whether the things of a stack explain why the first run has failed.
    is_explained_by_things: bool,
}

const COMPLETE: [&str; 2] = ["deployed", "unchanged"];

impl Checker {
    pub fn version_of(&mut self, stack: &Stack) -> usize {
        self.versions.iter().position(|known| known == stack).unwrap_or_else(|| {
            self.versions.push(stack.clone());
            self.versions.len() - 1
        })
    }

    pub fn version(&self, number: usize) -> &Stack {
        &self.versions[number]
    }

    pub fn published(&self, stack: StackName) -> Option<&Stack> {
        self.versions.get(self.view.stack(stack).version?)
    }

    fn known(&self, stack: StackName) -> &Known {
        static ABSENT: std::sync::LazyLock<Known> = std::sync::LazyLock::new(Known::default);
        self.known.get(&stack).unwrap_or(&ABSENT)
    }

    /// Whether no failed or interrupted deploy has touched a stack since its last complete one.
    fn is_settled(&self, stack: StackName) -> bool {
        self.known(stack).attempts.is_empty()
    }

    /// Whether a stack has just what its template says.
    pub fn is_plain(&self, stack: StackName) -> bool {
        let seen = self.view.stack(stack);
        self.is_settled(stack)
            && !seen.has_journal
            && seen.retired.is_empty()
            && self.known(stack).forgotten.is_empty()
    }

    /// Whether CloudFormation and the cdkd command line tool could take a stack, as far as they are imitated.
    pub fn is_basic(&self, stack: StackName) -> bool {
        region_of(stack) == REGION && self.traces(stack).all(Stack::is_basic)
    }

    /// Whether cdkd has deployed all stacks to their end, and each has the values that its imports have now.
    pub fn is_at_rest(&self) -> bool {
        let is_current = |(export, values): (&String, &BTreeSet<String>)| {
            values.iter().all(|value| self.view.export(export).is_some_and(|(_, now)| now == value))
        };
        STACKS.into_iter().filter(|name| self.view.stack(*name).exists()).all(|name| {
            self.is_plain(name) && self.can_follow(name) && self.known(name).imports.iter().all(is_current)
        })
    }

    pub fn note_earlier_version(&mut self, account: &Account) {
        self.view = View::from_account(account);
        self.has_earlier_records = true;
        self.past.lose_revisions();
        for known in self.known.values_mut() {
            known.has_dependencies_on_record = false;
        }
    }

    /// Returns the version that a stack has published, and those that may have left traces.
    fn traces(&self, stack: StackName) -> impl Iterator<Item = &Stack> {
        self.published(stack)
            .into_iter()
            .chain(self.known(stack).attempts.iter().map(|attempt| &self.versions[*attempt]))
    }

    fn owns(&self, stack: StackName, serial: u64) -> bool {
        self.owners.get(&serial).is_some_and(|owners| owners.contains(&stack))
    }

    pub fn owned_by(&self, stack: StackName) -> impl Iterator<Item = String> {
        self.view
            .resources
            .iter()
            .filter(move |(_, resource)| self.owns(stack, resource.serial))
            .map(|(id, _)| id.clone())
    }

    /// Whether a stack has taken a resource over, instead of creating it.
    pub fn is_imported(&self, serial: u64) -> bool {
        self.imported.contains(&serial)
    }

    /// Whether a resource exists, and belongs to no stack.
    pub fn is_of_nobody(&self, id: &str) -> bool {
        self.view
            .resources
            .get(id)
            .is_some_and(|resource| self.owners.get(&resource.serial).is_some_and(BTreeSet::is_empty))
    }

    /// Whether a stack can be deployed again without its app.
    fn can_follow(&self, stack: StackName) -> bool {
        let seen = self.view.stack(stack);
        seen.has_record && seen.version.is_some() && !self.known(stack).is_of_tool
    }

    /// Returns the stacks that a run may change: those that it names, and those that may follow.
    fn members(&self, run: &Run) -> BTreeSet<StackName> {
        let mut members = &run.intent.stacks | &run.intent.former;
        if !run.intent.follows() {
            return members;
        }

        for stack in STACKS.into_iter().filter(|name| self.can_follow(*name)) {
            let mut imports = self.known(stack).imports.keys();
            let imports_from_member =
                imports.any(|export| members.iter().any(|member| self.may_export(*member, export)));
            if imports_from_member || !self.producers(stack).is_disjoint(&members) {
                members.insert(stack);
            }
        }
        members
    }

    fn may_export(&self, stack: StackName, export: &str) -> bool {
        self.view.stack(stack).exports.contains_key(export)
            || self.traces(stack).any(|traced| traced.exports.contains_key(export))
    }

    /// Checks the runs of a step. Returns the reason for which the first has failed, if nothing has disturbed it.
    pub fn check(&mut self, account: &Account, runs: &[Run]) -> Result<Option<Reason>, Violation> {
        let after = View::from_account(account);
        let changes = std::mem::take(&mut account.cloud.borrow_mut().changes);
        let faults = account.faults.borrow().happened.clone();
        self.note_forgotten(runs);
        self.note_owners(account, runs, &after, &changes);
        self.note_readers(runs, &after, &changes);
        let is_explained_by_things = self.check_things(account, runs, &after, &changes)?;
        let verdicts = std::mem::take(&mut account.reviewer.borrow_mut().verdicts);

        let scene = Scene {
            checker: self,
            runs,
            before: &self.view,
            after: &after,
            changes: &changes,
            verdicts: &verdicts,
            faults: &faults,
            is_explained_by_things,
        };

        runs.iter().try_for_each(next_commands::check)?;
        scene.check_secrets(account)?;
        scene.check_held(account)?;
        let early_outcomes = scene.check_early_creates()?;
        scene.check_changes()?;
        scene.check_reads()?;
        scene.check_leaving()?;
        scene.check_plans()?;
        scene.check_alarms()?;
        scene.check_automatic_rollback()?;
        scene.check_rollback()?;
        scene.check_owners()?;
        scene.check_templates()?;
        let reason = scene.check_refusals()?;

        let known = STACKS.map(|stack| (stack, scene.known_after(stack)));
        let failed_updates = scene.failed_updates();
        self.past = scene.past_after();
        self.failed_updates.extend(failed_updates);
        self.known = known.into();
        self.note_imported(runs, &after);
        self.note_updated_imports(runs, &after, &changes);
        self.note_retained(runs, &after);
        self.note_retained_by_destroy(runs, &after);
        self.has_used_cdk_storage |=
            runs.iter().any(|run| run.intent.options.use_cdk_bootstrap_assets == Some(true));
        self.early_outcomes.extend(early_outcomes);
        account.cloud.borrow_mut().checked_changes = changes;
        self.view = after;
        self.narrow_owners();
        Ok(reason)
    }

    /// Does what the page of `UnknownOutcome` says: deletes the journal of a stack, and the resources that its record lacks.
    pub fn discard_journal(&mut self, account: &Account, stack: StackName) {
        let is_listed = |id: &String| STACKS.iter().any(|name| self.view.stack(*name).lists(id));
        let lost: Vec<String> = self.owned_by(stack).filter(|id| !is_listed(id)).collect();
        account.cloud.borrow_mut().resources.retain(|id, _| !lost.contains(id));
        let mut s3 = account.s3.borrow_mut();
        let journal = format!("cdkd-journal/cdkd/{stack}/");
        let keys: Vec<String> = s3.list(STATE_BUCKET, &journal).map(|(key, _)| key.to_owned()).collect();
        for key in keys {
            s3.delete(STATE_BUCKET, &(key, None));
        }
        drop(s3);
        self.view = View::from_account(account);
    }

    /// Removes the stacks that CloudFormation manages, whoever imports from them.
    pub fn remove_stacks_of_cloudformation(&mut self, account: &Account) {
        // A request of a dead function may have arrived since the last check, which has not seen it.
        let unchecked = std::mem::take(&mut account.cloud.borrow_mut().changes);

        let mut stacks = account.cloudformation.borrow_mut();
        stacks.remove(IMPORTER, IMPORTER);
        let gone: Vec<_> =
            STACKS.into_iter().filter(|name| self.view.stack(*name).is_in_cloudformation).collect();
        for stack in &gone {
            stacks.remove(&stack.to_string(), &stack.to_string());
            self.may_stay
                .extend(self.owners.iter().filter(|(_, owners)| owners.contains(stack)).map(|entry| entry.0));
            self.known.remove(stack);
        }

        let exports: Vec<String> = stacks.exports().map(|(name, ..)| name.to_owned()).collect();
        for stack in stacks.by_name.values_mut() {
            stack.imports.retain(|name, _| exports.contains(name));
            if let Some(outputs) =
                stack.template.get_mut("Outputs").and_then(|outputs| outputs.as_object_mut())
            {
                outputs.retain(|_, output| {
                    output["Value"]["Fn::ImportValue"]
                        .as_str()
                        .is_none_or(|name| stack.imports.contains_key(name))
                });
            }
        }
        stacks.by_name.retain(|_, stack| stack.template["Outputs"] != json!({}));
        drop(stacks);

        account.cloud.borrow_mut().changes = unchecked;
        self.view = View::from_account(account);
    }

    pub fn check_nothing_is_left(&self, account: &Account) -> Checked {
        let left = self.view.resources.iter().find(|(_, resource)| !self.may_stay.contains(&resource.serial));
        ensure(left.is_none(), (Invariant::NoDeadEnd, "a resource is left at the end"), || {
            format!("{left:?}")
        })?;
        let left = self.view.cloudformation.by_name.keys().find(|name| !self.forgotten.contains(*name));
        ensure(left.is_none(), (Invariant::NoDeadEnd, "a proxy stack is left at the end"), || {
            format!("{left:?}")
        })?;

        let s3 = account.s3.borrow();
        // What a drift check has observed is a cache that outlives its stack (docs/reference/storage.md).
        // The notes of its retained resources are meant to.
        let is_of_stack = |key: &&str| {
            !key.starts_with("cdkd-drift/")
                && !key.starts_with("cdkd-retained/")
                && STACKS
                    .iter()
                    .any(|name| key.contains(&format!("/{name}/")) || key.contains(&format!("/{name}~")))
        };
        // The lock of a run that was stopped is free (requirement L5), and stays if nobody wants its stack again.
        let is_free_lock = |key: &str, body: &[u8]| {
            key.ends_with("/lock.json") && account.executions.borrow().names_stopped(body)
        };
        let documents = s3.list(STATE_BUCKET, "").filter(|(key, object)| !is_free_lock(key, &object.body));
        let left: Vec<_> = documents.map(|(key, _)| key).filter(is_of_stack).collect();
        ensure(left.is_empty(), (Invariant::NoDeadEnd, "a document of a stack is left at the end"), || {
            format!("{left:?}")
        })
    }
}

impl<'a> Scene<'a> {
    const fn has_faults(&self) -> bool {
        !self.faults.is_empty()
    }

    /// Whether nothing has disturbed the only run.
    const fn is_calm(&self) -> bool {
        self.runs.len() == 1 && !self.has_faults()
    }

    /// Returns the runs that may have changed a stack.
    fn runs_of(&self, stack: StackName) -> Vec<&'a Run> {
        let changes =
            |run: &&Run| !matches!(run.intent.command, Command::Plan | Command::Scrub | Command::Upkeep);
        // Beside another run, a stack may have become a follower meanwhile.
        let has = |run: &&Run| {
            self.checker.members(run).contains(&stack)
                || run.outcomes.contains_key(&stack)
                || self.runs.len() > 1 && run.intent.follows()
        };
        self.runs.iter().filter(changes).filter(has).collect()
    }

    fn published(&self, stack: StackName) -> Option<&'a Stack> {
        self.checker.versions.get(self.after.stack(stack).version?)
    }

    /// Returns the physical id of a resource of a stack.
    fn id_of(&self, stack: StackName, path: &str) -> Option<String> {
        if let Some(id) = self.after.stack(stack).ids.get(path) {
            return Some(id.clone());
        }

        // The stack may have forgotten the resource, in this scene or earlier.
        if let Some(id) = self.before.stack(stack).ids.get(path)
            && self.runs.iter().any(|run| run.intent.kept.contains(id))
        {
            return Some(id.clone());
        }
        self.checker.known(stack).forgotten.get(path).cloned()
    }

    /// Returns the physical ids of the resources from which a value of a stack comes after the runs.
    fn origins(&self, name: StackName, stack: &Stack, source: &Source) -> BTreeSet<String> {
        if let Source::Import(export) = source {
            return self.origins_of_export(export);
        }
        let Some(slot) = source.slot() else { return BTreeSet::new() };
        let resource = &stack.resources[&slot];
        let passed_on =
            matches!(source, Source::ValueOf(_)).then(|| self.origins(name, stack, &resource.value));
        passed_on.into_iter().flatten().chain(self.id_of(name, &resource.path(slot))).collect()
    }

    /// Returns the physical ids of the resources from which the value of an export comes after the runs.
    fn origins_of_export(&self, export: &str) -> BTreeSet<String> {
        let Some((exporter, value)) = self.after.export(export) else { return BTreeSet::new() };
        let is_unchanged =
            self.before.stack(exporter).exports.get(export).is_some_and(|exported| exported == value);
        let earlier = if is_unchanged { self.checker.known(exporter).origins.get(export) } else { None };

        let stack = if self.runs_of(exporter).is_empty() { None } else { self.published(exporter) };
        let now =
            stack.and_then(|stack| Some(self.origins(exporter, stack, &stack.exports.get(export)?.value)));
        // A deploy that has not come to its end may still publish what an earlier one has made.
        let is_complete = self.is_complete(exporter) && now.is_some();
        let earlier = if is_complete { None } else { earlier.cloned() };
        now.into_iter().chain(earlier).flatten().chain(named_by(value)).collect()
    }

    /// Returns the resources behind an export that a new stack may have used before its new producer has published it.
    fn origins_of_early_value(&self, consumer: StackName, export: &str) -> BTreeSet<String> {
        let mut origins = BTreeSet::new();
        if self.before.stack(consumer).has_record || self.after.export(export).is_some() {
            return origins;
        }
        for (name, version) in self.runs_of(consumer).into_iter().flat_map(|run| &run.intent.versions) {
            let stack = &self.checker.versions[*version];
            if let Some(declared) = stack.exports.get(export)
                && !self.before.stack(*name).has_record
            {
                origins.extend(self.origins(*name, stack, &declared.value));
                if let Source::Import(passed_on) = &declared.value {
                    origins.extend(self.origins_of_early_value(consumer, passed_on));
                }
            }
        }
        origins
    }

    /// Whether the only run of a stack has brought it to the end of a deploy.
    fn is_complete(&self, stack: StackName) -> bool {
        let &[run] = self.runs_of(stack).as_slice() else { return false };
        match run.intent.command {
            Command::Other => true,
            Command::Adopt => run.has_succeeded() && self.before.stack(stack).is_in_cloudformation,
            // A follower that holds no old value is left as it is.
            _ if !run.intent.stacks.contains(&stack) => run.outcome(stack) == "deployed",
            _ => COMPLETE.contains(&run.outcome(stack)),
        }
    }

    /// Whether a run may have left traces in a stack.
    fn has_touched(&self, run: &Run, stack: StackName) -> bool {
        let has_calls = self.changes.iter().any(|change| change.actor.stack.starts_with(stack));
        let has_other_ids = self.before.stack(stack).ids != self.after.stack(stack).ids;

        if !run.intent.changes_resources() {
            return false;
        }
        if self.has_faults() || run.intent.moves && has_other_ids {
            return true;
        }

        match run.outcome(stack) {
            "rolledBack" => has_other_ids || self.runs.len() > 1,
            "failed" => has_calls || run.intent.command == Command::Destroy || has_other_ids,
            outcome => !["", "notStarted", "unchanged"].contains(&outcome),
        }
    }

    /// Returns what the checker knows of a stack after the runs of this scene.
    fn known_after(&self, name: StackName) -> Known {
        let seen = self.after.stack(name);
        let runs = self.runs_of(name);
        let mut known = self.checker.known(name).clone();
        if !seen.exists() {
            return Known::default();
        }

        let mut deployed: Vec<usize> = Vec::new();
        if self.is_complete(name) {
            (known.attempts, known.words) = Default::default();
            // What stays for a retired export may be built on any earlier import.
            if seen.retired.is_empty() {
                (known.imports, known.holds, known.may_have_passing_value) = Default::default();
            }
            deployed.extend(seen.version);
            let imports = self.published(name).map_or_default(Stack::imports);
            known.exporters = imports
                .into_iter()
                .map(|import| (import.to_owned(), self.exporter(self.after, import)))
                .collect();
        }

        for run in runs.iter().filter(|run| !self.is_complete(name) && self.has_touched(run, name)) {
            let versions = [self.before.stack(name).version, run.intent.versions.get(&name).copied()];
            deployed.extend(versions.into_iter().flatten());
            known.words.extend(run.intent.parameter.iter().chain(run.intent.restored.get(&name)).cloned());
            known.attempts.extend(&deployed);
        }

        for import in deployed.iter().flat_map(|version| self.checker.versions[*version].imports()) {
            self.note_import(&mut known, name, import);
        }
        known.origins =
            seen.exports.keys().map(|export| (export.clone(), self.origins_of_export(export))).collect();
        known.proxy_exports = self.proxy_exports(name);
        known.has_released_revision |= known.was_released;

        for run in &runs {
            self.note_run(&mut known, name, run);
        }
        // A stack that a run includes only as a dependency keeps its app.
        known.settings.take_if(|settings| settings.app != seen.app);
        known
    }

    /// Notes the values that the stack `name` may have imported from an export, and the resources behind them.
    fn note_import(&self, known: &mut Known, name: StackName, import: &str) {
        let may_have_old_value = !self.is_complete(name) || self.runs.len() != 1;

        let values = known.imports.entry(import.to_owned()).or_default();
        values.extend(self.after.values_of(import).cloned());
        if may_have_old_value {
            values.extend(self.before.values_of(import).cloned());
        }
        known.may_have_passing_value |=
            self.after.export(import).is_some_and(|(from, _)| self.runs_of(from).len() > 1);

        known.holds.extend(self.origins_of_export(import));
        known.holds.extend(self.origins_of_early_value(name, import));
        if may_have_old_value
            && let Some((exporter, _)) = self.before.export(import)
            && let Some(origins) = self.checker.known(exporter).origins.get(import)
        {
            known.holds.extend(origins.iter().cloned());
        }
    }

    /// Notes what a run has changed about the stack `name`: its settings, who manages it, and what it has forgotten.
    fn note_run(&self, known: &mut Known, name: StackName, run: &Run) {
        let seen = self.after.stack(name);
        let is_published =
            run.intent.versions.get(&name).is_some_and(|version| seen.version == Some(*version));
        if !run.intent.changes_resources() || seen.version != self.before.stack(name).version {
            known.has_dependencies_on_record = false;
        }
        if is_published && run.intent.settings.is_some() && self.is_complete(name) {
            known.has_dependencies_on_record = true;
        }
        if run.intent.versions.contains_key(&name) && run.intent.settings != known.settings {
            known.settings = if self.is_complete(name) { run.intent.settings.clone() } else { None };
        }
        match run.intent.command {
            Command::Other => known.is_of_tool = seen.has_record,
            Command::Deploy if is_published && self.is_complete(name) => {
                (known.is_of_tool, known.was_released) = Default::default();
                known.forgotten.retain(|path, _| run.intent.is_rollback() && !seen.ids.contains_key(path));
            }
            Command::Deploy if is_published && seen.version != self.before.stack(name).version => {
                known.is_of_tool = false;
            }
            Command::Release if seen.is_in_cloudformation => {
                known.was_released = true;
                known.settings = None;
            }
            Command::Redeploy => {
                let kept = self.before.stack(name).ids.iter().filter(|(_, id)| run.intent.kept.contains(*id));
                if self.has_touched(run, name) {
                    known.forgotten.extend(kept.map(|(path, id)| (path.clone(), id.clone())));
                }
            }
            _ => {}
        }
    }
}
