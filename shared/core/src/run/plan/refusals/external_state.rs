//! The facts about the AWS account that are needed to check the plan of a run.
//!
//! The core cannot call AWS. So [`RunPlan::required_reads`] lists what has to be read, such as the records of other
//! stacks. The `resolve` function reads it, and passes the results to `judge` as [`ExternalState`].

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::error::{Error, Result};
use crate::name::{ExportName, RecordKey, Region};
use crate::references::edges::{Edge, EdgeKind, Extract};
use crate::references::export_state::root_stack_of;
use crate::references::imports::RecordedReads;
use crate::references::proxy;
use crate::references::scan::Scan;
use crate::run::Action;
use crate::run::guards::alarms::AlarmProblem;
use crate::run::moves::unfinished::{destinations, former_stacks};
use crate::run::plan::{
    Deployment, DoomedResource, Paths, RunPlan, SharedWithCloudFormation, StackPlan, Work,
};
use crate::stack_plan::view::hotfixes::StackHotfixes;
use crate::state::Record;
use crate::state::lock::Lock;
use crate::timestamp::Timestamp;

/// When a plan is checked, relative to the *handshake*: the step in which a stack records the exports that it claims
/// or removes, and then checks them against the other stacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timing {
    /// Other steps come between this check and the handshake, or the run is a dry run. The check predicts what the
    /// handshake would refuse, and so needs the records for new export names and the importers of destroyed stacks.
    Ahead,
    /// The handshake comes next. It checks new export names and the importers of destroyed stacks itself.
    BeforeHandshake,
}

/// What [`judge`](crate::run::plan::judge()) and [`RunPlan::views`] need.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequiredReads {
    /// Whether the records of all regions are needed.
    pub all_records: bool,
    /// The regions whose records are needed even without `all_records`, to check that new export names are free.
    pub regions: BTreeSet<Region>,
    /// Whether the locks of other tools are needed, because such a tool may be about to record an import. They have to
    /// be read before the records. This is set exactly if the run scans for consumers, and implies `all_records`.
    pub locks: bool,
    /// For each stack, the exports that the run removes from its proxy stack. CloudFormation is asked who imports them.
    pub proxy_exports_to_check: BTreeMap<RecordKey, Vec<ExportName>>,
    /// The stacks outside of the run that share an unfinished move with a stack of the run.
    pub partners: BTreeSet<RecordKey>,
    /// The stacks outside of the run whose resources may appear in the values that the plan shows.
    pub producers: BTreeSet<RecordKey>,
    /// For each stack, some resources that it deletes. CloudFormation is asked whether it manages them too.
    pub doomed: BTreeMap<RecordKey, Vec<DoomedResource>>,
    /// Whether to predict what AWS will probably refuse, such as a bucket name that is taken.
    pub predictions: bool,
    pub updates: UpdateReads,
    /// The stacks that are being released, and that CloudFormation must therefore have imported.
    pub handed_over: Vec<RecordKey>,
}

/// Which updated resources are read from AWS, to find the manual changes (*hotfixes*) that the plan overwrites.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UpdateReads {
    /// None are read, because nobody sees the plan, and a hotfix never refuses a run.
    #[default]
    Nothing,
    /// Only resources whose settings change are read, not those that only get new code. This keeps the most common
    /// interactive deploy fast.
    ChangedSettings,
    All,
}

/// What AWS will probably object to in one stack, such as a misspelt property or a name that is taken.
#[derive(Clone, Debug)]
pub struct Prediction {
    pub stack: RecordKey,
    pub errors: Vec<Error>,
    pub warnings: Vec<String>,
}

/// The results of the [`RequiredReads`]. What was not required is empty.
#[derive(Default)]
pub struct ExternalState<'s> {
    /// What each record says about exports and imports, or the error from reading it.
    pub records: Vec<Extract<'s>>,
    pub locks: Vec<(&'s RecordKey, Result<&'s Lock, &'s Error>)>,
    /// For each stack in `RequiredReads::proxy_exports_to_check`, the importers of its exports in CloudFormation.
    pub importers: BTreeMap<RecordKey, Result<Scan>>,
    /// The records of the stacks outside of the run that share an unfinished move with a stack of the run.
    pub partners: BTreeMap<RecordKey, Record>,
    /// The records of the producers that could be read, with their construct paths.
    pub producers: &'s [(Record, Paths)],
    /// For each stack in `RequiredReads::doomed`, a resource that it deletes and that CloudFormation manages too.
    pub in_cloudformation: BTreeMap<RecordKey, SharedWithCloudFormation>,
    pub predictions: &'s [Prediction],
    /// For each stack, the manual changes that its updates overwrite, among the resources that `UpdateReads` selects.
    pub hotfixes: BTreeMap<RecordKey, StackHotfixes>,
    /// The stacks that are to be handed over, and that CloudFormation has not imported.
    pub not_imported: &'s [RecordKey],
    /// The problem with the alarms of the run, or the error from reading them. It is `None` if the run has no alarms,
    /// or they have no problem.
    pub alarm: Option<Result<AlarmProblem>>,
    /// The response of the review function, or the reason why its call has failed. It is `None` until the function in
    /// [`Verdict::reviewer`](crate::run::plan::Verdict::reviewer) has been called.
    pub review: Option<Result<Value, String>>,
    /// Those of the [notes about commits](RunPlan::keys_of_commit_notes) that exist.
    pub commit_notes: super::commits::CommitNotes,
    /// The time at which the plan is checked.
    pub now: Timestamp,
}

impl ExternalState<'_> {
    pub(super) fn predicts_refusal(&self) -> bool {
        self.predictions.iter().any(|prediction| !prediction.errors.is_empty())
    }
}

impl RunPlan<'_> {
    /// Lists what has to be read before this plan can be checked and shown. Reading all records is costly, so it is
    /// asked for only if a check or a view uses them.
    pub fn required_reads(&self, timing: Timing) -> RequiredReads {
        // `stops_to_ask` says that the run stops for everything that `cdkdctl` would ask a user at a terminal to
        // confirm.
        let predictions = self.guards.stops_to_ask || self.is_dry_run();
        let mut required = RequiredReads { predictions, ..RequiredReads::default() };

        if self.is_dry_run() {
            required.updates = UpdateReads::All;
        } else if self.guards.stops_to_ask {
            required.updates = UpdateReads::ChangedSettings;
        }

        // A dry run of a release comes before the import into CloudFormation, so it cannot check that import.
        if !self.is_dry_run() && self.config.destroy().is_ok_and(|task| task.hand_over) {
            required.handed_over = self.config.stacks();
        }

        for stack in &self.stacks {
            let key = stack.key();
            required.doomed.insert(key.clone(), stack.sample_of_doomed_resources());
            if self.is_plan_shown() && stack.plan().has_steps() {
                required
                    .producers
                    .extend(stack.producers().into_iter().filter(|producer| !self.has_stack(producer)));
            }

            match &stack.work {
                Work::Deploy(deployment) => {
                    required.add_deployment(deployment, timing);
                    if stack.reason().leaves() {
                        let move_partners = destinations(key, stack.record()).into_iter();
                        required.partners.extend(move_partners.filter(|partner| !self.has_stack(partner)));
                    }
                    required.all_records |= self.deploy_needs_all_records(stack, deployment);
                }
                Work::Destroy(destruction) => {
                    let move_sources = former_stacks(key, stack.record()).into_iter();
                    let move_partners = move_sources.chain(destinations(key, stack.record()));
                    required.partners.extend(move_partners.filter(|partner| !self.has_stack(partner)));
                    required.all_records |= self.destroy_needs_all_records();
                    // If the handshake comes next, it checks the importers itself.
                    if timing == Timing::Ahead {
                        required.locks |= destruction.intent.takes_from_others();
                        required.proxy_exports_to_check.insert(key.clone(), stack.proxied_exports());
                    }
                }
            }
        }

        // The locks are read for a scan for consumers, and that scan needs all records.
        required.all_records |= required.locks;
        required.doomed.retain(|_, resources| !resources.is_empty());
        required.proxy_exports_to_check.retain(|_, exports| !exports.is_empty());
        required
    }

    /// Whether anyone may see the plan. A user sees that of a dry run, and the review function may see any.
    fn is_plan_shown(&self) -> bool {
        self.is_dry_run() || self.guards.rules.function.is_some()
    }

    /// Whether all records are needed to name the stacks that the deploy of `stack` affects. A plan that is shown names
    /// the consumers of its exports, and the readers that may lose a resource. Any run warns of the readers and
    /// dependent stacks that it may break.
    fn deploy_needs_all_records(&self, stack: &StackPlan, deployment: &Deployment) -> bool {
        let shows_consumers = self.is_plan_shown() && !deployment.shown_exports().is_empty();
        if shows_consumers {
            return true;
        }

        // A run that stops to ask needs the readers too, because a user has to confirm that they may lose a value.
        let shows_readers = self.is_plan_shown() || self.guards.stops_to_ask;
        if shows_readers && (stack.may_delete() || stack.reason().leaves()) {
            return true;
        }
        stack.may_affect_readers() || stack.may_strand_dependents()
    }

    /// Whether a destroy needs all records to find the readers of its stacks. A plan that is shown names the readers. A
    /// stack with readers is not destroyed at its expiry. The id of an approved plan is a digest that includes the
    /// readers.
    fn destroy_needs_all_records(&self) -> bool {
        self.is_plan_shown() || self.config.action() == Action::Expire || self.guards.approved.is_some()
    }
}

impl StackPlan {
    /// Returns the exports that the proxy stack provides to CloudFormation for this stack and its nested stacks.
    fn proxied_exports(&self) -> Vec<ExportName> {
        let records = self.records();
        proxy::exports_of(records.iter().map(|(_, record)| *record))
    }

    /// Returns the stacks whose values this stack uses, before or after the run.
    fn producers(&self) -> BTreeSet<RecordKey> {
        let imports = &self.plan().imports;
        let imported_values = imports.exports.values().chain(imports.outputs.values());
        let mut producers: BTreeSet<_> =
            imported_values.map(|imported| root_stack_of(&imported.producer)).collect();
        for (_, record) in self.records() {
            let Ok(reads) = RecordedReads::from_record(record) else { continue };
            let edges =
                Edge::from_reads(self.key(), &reads).into_iter().filter(|edge| edge.kind != EdgeKind::Order);
            producers.extend(edges.map(|edge| edge.producer));
        }
        producers
    }
}

impl RequiredReads {
    /// Adds the reads that the checks of a stack's exports need.
    fn add_deployment(&mut self, deployment: &Deployment, timing: Timing) {
        let Deployment { stack, planned } = deployment;
        // A removed export or a deleted resource needs a scan for consumers, which begins with the locks.
        self.locks |= deployment.takes_from_others();
        // A warning names the stacks outside of the run that read from a stack with recreated resources.
        self.all_records |= !stack.recreate.is_empty();
        let has_new_export_names = !planned.difference().claims.is_empty();
        if timing == Timing::Ahead && has_new_export_names {
            self.regions.insert(stack.key().region.clone());
        }
        if let Some(proxy) = &planned.plan.proxy {
            self.proxy_exports_to_check.insert(stack.key().clone(), proxy.leaving.clone());
        }
    }
}
