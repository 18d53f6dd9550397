//! Checks that cdkd never fails or refuses a run without a reason (`NoNeedlessRefusal`).
//!
//! For each failed run, `PlannedStacks` predicts from the templates and the simulated AWS what the run would have done,
//! and looks for a fact that justifies the error code. The submodules have the facts for single topics.
//!
//! No error is acceptable by its code alone:
//!
//! | the error | needs |
//! |---|---|
//! | `RefusedByRule` | a change of a stack under the rule, and either no saved plan or a refusal by the review function |
//! | `CannotRollBack` | one of the limits of a rollback in the runs that the stacks have had |
//! | `DataLossRefused` | a move that is at risk, or a stack whose data is not given up; then a queue or a custom resource has to go, or the run has to add one while it stops using a queue of another stack |
//! | `CannotMove` | a resource that is to move and has several equal matches, would be replaced, enters a stack that expires or was left unfinished; a move that is rolled back without its new stack in the run; or a former stack with a resource that no file lists |
//! | `StackHasActiveImportsError` | a stack that imports or holds what is removed; a read or a dependency counts only against an expiry |

mod blockers;
mod disturbances;
mod lookups;
mod moves;
mod rollbacks;
mod rules;
mod successors;

use std::collections::{BTreeMap, BTreeSet};

use cdkd_core::input::options::{Approval, OnExportRemoval};
use cdkd_core::protocol::journal::TOKEN_LIFE;
use cdkd_core::schema::is_custom;
use cdkd_core::timestamp::millis;

use super::view::Seen;
use super::{COMPLETE, Invariant, Scene, Violation};
use crate::app::{INNER, Kind, OPTIONAL, Resource, STACKS, Slot, Source, Stack, StackName};
use crate::aws::cloud::{Operation, QUEUE, Refusal, text};
use crate::aws::{CDK_BUCKET, LEAKED, reference_to, settings};
use crate::history::Rule;
use crate::run::{Command, EVERYTHING, Preview, Run};
use crate::runtime;
use crate::synthesis::{DEFAULT_WORD, NOTHING, asset_of};

/// Why a run has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The app, the input or another stack rules it out.
    Lasting,
    /// An earlier run has left something unfinished.
    Unfinished,
}

/// The value of a reference to a resource that does not exist yet.
const NEW: &str = "(new)";

impl Scene<'_> {
    /// Whether a run needs consent to lose data in a stack. A destroy is a consent, and so is an expiry.
    pub(super) fn guards_data(&self, run: &Run, stack: StackName) -> bool {
        let intent = &run.intent;
        let has_rule = self.checker.rule == Some((Rule::NamedDataLoss, stack));
        if intent.command == Command::Destroy {
            return has_rule || intent.may_lose.is_some();
        }

        // A stack that gets another owner, or its first one, stops expiring.
        let seen = self.before.stack(stack);
        let gets_owner = seen.was_deployed
            && intent.chosen().contains(&stack)
            && !intent.removes(stack)
            && intent.settings.as_ref().is_some_and(|settings| settings.app != seen.app);
        let keeps_expiring = seen.expires && intent.input["expireIn"] != "never" && !gets_owner;
        let has_pattern = intent.consents().iter().any(|name| name == EVERYTHING);
        has_rule || !has_pattern && (intent.is_strict() || !keeps_expiring)
    }

    pub(super) fn check_refusals(&self) -> Result<Option<Reason>, Violation> {
        for failure in self.runs.iter().filter_map(|run| run.failure.as_ref()) {
            if failure.code.starts_with("States.")
                || ["InternalError", "RunDocumentChanged"].contains(&failure.code.as_str())
            {
                return Err(Violation::new(Invariant::NoInternalError, &failure.code, &failure.message));
            }
        }
        let Some((run, failure)) = self.runs.first().and_then(|run| Some((run, run.failure.as_ref()?)))
        else {
            return Ok(None);
        };
        if self.is_caused_by_fault(run, failure) || self.is_caused_by_other_run(failure) {
            return Ok(None);
        }

        if self.is_explained_by_things {
            return Ok(Some(Reason::Lasting));
        }

        let what = format!("{:?} fails with {}", run.intent.command, failure.code);
        // A dry run has the reasons of the run that it stands for.
        let mut run = run.clone();
        run.intent.command = run.intent.previews.unwrap_or(run.intent.command);
        let mut stacks = PlannedStacks::new(self, &run);
        let mut reason = stacks.reason(&failure.code);
        if reason.is_none() && failure.code == "StackHasActiveImportsError" {
            stacks.leave_out_stranded_readers();
            reason = stacks.reason(&failure.code);
        }

        let detail = || format!("{} {:?}", failure.message, self.faults);
        reason.map(Some).ok_or_else(|| Violation::new(Invariant::NoNeedlessRefusal, &what, &detail()))
    }
}

/// What a run would have done, as far as the checker can tell from the apps and the cloud.
struct PlannedStacks<'a> {
    scene: &'a Scene<'a>,
    run: &'a Run,
    /// The new template of each stack of the run. It is empty for a stack that is removed.
    planned: BTreeMap<StackName, Stack>,
}

impl<'a> PlannedStacks<'a> {
    fn new(scene: &'a Scene<'a>, run: &'a Run) -> Self {
        let checker = scene.checker;
        let intent = &run.intent;
        let mut members = checker.members(run);
        members.extend(run.outcomes.keys());
        let planned = members.into_iter().map(|name| {
            let goes = intent.command == Command::Destroy || intent.former.contains(&name);
            let stack = intent.versions.get(&name).map(|version| &checker.versions[*version]).or(if goes {
                None
            } else {
                checker.published(name)
            });
            (name, stack.cloned().unwrap_or_default())
        });
        Self { scene, run, planned: planned.collect() }
    }

    /// Returns the reason that justifies an error code, or `None` if the refusal is needless.
    fn reason(&self, code: &str) -> Option<Reason> {
        if self.has_lasting_reason(code) {
            return Some(Reason::Lasting);
        }
        if !self.has_unfinished_work(code) {
            return None;
        }
        // Only its own deploy repairs an unfinished stack outside of the run, so repeating this run does not help.
        Some(if self.is_about_other_stack(code) { Reason::Lasting } else { Reason::Unfinished })
    }

    /// Returns a stack as it was before the run.
    fn seen(&self, name: StackName) -> &'a Seen {
        self.scene.before.stack(name)
    }

    fn any_stack(&self, predicate: impl Fn(StackName) -> bool) -> bool {
        self.planned.keys().copied().any(predicate)
    }

    /// Whether an earlier run has left a stack of this run unfinished.
    fn has_unsettled_stack(&self) -> bool {
        self.any_stack(|name| !self.scene.checker.is_settled(name) || self.seen(name).has_journal)
    }

    /// Whether the new template of a stack has a resource at this path.
    fn plans_path(&self, name: StackName, path: &str) -> bool {
        let Some(stack) = self.planned.get(&name) else { return false };
        stack.resources.iter().any(|(slot, resource)| resource.path(*slot) == path)
    }

    /// Whether the run needs consent to lose data. A stack that changes its owner stops expiring.
    fn guards_data(&self) -> bool {
        self.any_stack(|name| self.scene.guards_data(self.run, name)) || self.changes_owner()
    }

    /// Whether the run would lose data that is guarded.
    fn loses_guarded_data(&self) -> bool {
        // A resource whose move is not finished is guarded without any option, unless it can go back.
        let may_be_moving = self.any_stack(|name| self.seen(name).is_moving || self.seen(name).has_journal);
        let mut queues = self.going().filter(|id| self.scene.before.resources[id].type_name == QUEUE);
        let is_guarded = self.guards_data();
        // A queue may come into being only now, when the calls of a run that died are finished.
        let has_recovered_queue = self.scene.changes.iter().any(|change| {
            change.actor.recovers && change.operation == Operation::Create && change.type_name == QUEUE
        });

        let is_moving = self.any_stack(|name| self.seen(name).is_moving);
        let is_at_risk = |id: &str| {
            if self.is_wanted_back(id) { is_guarded && !is_moving } else { is_guarded || may_be_moving }
        };

        queues.any(|id| is_at_risk(&id))
            || is_guarded && has_recovered_queue
            || is_guarded && self.deletes_custom_resource()
            || is_guarded && self.gives_up_queue_of_other_stack() && self.creates_queue()
            || is_guarded && self.has_retained_queue() && self.creates_queue()
            || self.deletes_custom_resource_of_moved_queue()
    }

    /// cdkd does not know the handler of the simulation, so its delete may lose data.
    fn deletes_custom_resource(&self) -> bool {
        self.going().any(|id| is_custom(&self.scene.before.resources[&id].type_name))
    }

    /// Whether the app, the input or another stack justifies an error code.
    fn has_lasting_reason(&self, code: &str) -> bool {
        let checker = self.scene.checker;
        let intent = &self.run.intent;
        let is_unsettled = self.has_unsettled_stack();
        let refused = |why: Refusal| self.scene.changes.iter().any(|change| change.result == Err(why));

        match code {
            "RefusedByRule" => self.breaks_rule(),
            "PlanNotFound" => intent.input.get("planId").is_some() && intent.approved.is_none(),
            "AlarmTriggered" => intent.has_alarm,
            "CannotAdopt" if intent.adopted.values().any(|name| self.seen(*name).expires) => true,
            "CannotAdopt" | "DeployedByCloudFormation" | "ParameterNotFound"
                if intent.is_rollback() && self.refuses_rollback(code) =>
            {
                true
            }
            "CannotRollBack" | "StackNotFound" | "TerminationProtected" | "UnsupportedStateVersion"
                if intent.is_rollback() =>
            {
                self.refuses_rollback(code)
            }
            "StackHasActiveImportsError" => {
                self.is_blocked() || self.is_needed_by_others() || self.would_follower_lose_optional()
            }
            "OutputNotFound" => self.lacks_output(),
            "InvalidTemplate" => {
                let app = intent.settings.as_ref().and_then(|settings| settings.app.as_ref());
                let is_pruned = |name: &StackName| {
                    intent.prunes && self.seen(*name).app.as_ref().is_none_or(|own| Some(own) == app)
                };
                intent.empty.iter().any(|name| self.seen(*name).exists() && !is_pruned(name))
            }
            "ParameterNotFound" => self.lacks_switch(),
            "ExportNotFound" => {
                // An earlier version of cdkd has kept a template that does not show what the tool has deployed since.
                let repeats_tool =
                    intent.follows() && STACKS.iter().any(|name| checker.known(*name).is_of_tool);
                self.lacks_import()
                    || self.forgets_what_is_held()
                    || repeats_tool && checker.has_earlier_records && self.is_blocked()
            }
            "ExportNameTakenError" => self.has_taken_name(),
            "ProvisioningFailed" | "AccessDenied" => {
                [Refusal::AccessDenied, Refusal::InvalidRequest, Refusal::AlreadyExists, Refusal::NoHandler]
                    .into_iter()
                    .any(refused)
                    || self.repeats_leftover_version()
                    || self.wants_taken_queue()
                    || self.wants_taken_fixed_name()
                    || self.wants_taken_proxy_export()
                    || self.cannot_restore_imported_code()
            }
            "TerminationProtected" => {
                self.any_stack(|name| intent.removes(name) && self.is_protected(name))
                    || intent.unfinished.iter().any(|name| self.is_protected(*name))
            }
            "DeployedByCloudFormation" => self.any_stack(|name| self.seen(name).is_in_cloudformation),
            "UnsupportedStateVersion" => self.any_stack(|name| self.seen(name).is_of_newer_tool),
            "StackNotFound" | "RevisionMismatch" => {
                let is_switched_off = |name: &StackName| {
                    self.seen(*name).ids.contains_key(OPTIONAL) && self.condition_may_be(*name, false)
                };
                // An earlier version of cdkd has kept the template of a nested stack only beside its record.
                let lacks_nested_template = |name: StackName| {
                    let seen = self.seen(name);
                    let is_nested_stack_destroyed = seen.is_being_destroyed
                        && checker.published(name).is_some_and(Stack::has_nested)
                        && !seen.ids.keys().any(|path| path.starts_with(INNER));
                    is_nested_stack_destroyed && !checker.past.has_revision(name)
                };
                intent.command == Command::Redeploy
                    && self.any_stack(|name| {
                        !checker.can_follow(name) || is_switched_off(&name) || lacks_nested_template(name)
                    })
            }
            // Finishing the calls of a run that died changes the records from which the plan was made.
            "PlanOutdated" => {
                let is_bound = intent.approved.is_some()
                    || self.scene.verdicts.iter().any(|verdict| verdict.is_allowed)
                    || intent.options.require_approval != Approval::Never
                    || self.guards_data();
                intent.is_outdated.is_some_and(|is| is || is_unsettled) || is_bound && self.turns_switch()
            }
            "DataLossRefused" => self.loses_guarded_data(),
            "ApprovalRequired" if intent.command == Command::Adopt => {
                intent.options.require_approval == Approval::AnyChange
            }
            // A run stops to ask only about what its plan has shown, or what finishing a dead run has brought up.
            "ApprovalRequired" if intent.input["stopToAsk"] == true => {
                let has_question =
                    |preview: &Preview| preview.refusals.iter().any(|code| code == "ApprovalRequired");
                intent.preview.as_ref().is_none_or(has_question) || is_unsettled
            }
            "ApprovalRequired" => {
                intent.options.require_approval != Approval::Never
                    && (self.going().next().is_some()
                        || self.changes_owner()
                        || self.drops_nested()
                        || self.updates_custom_resource())
            }
            "CannotMove" => self.is_kept_by_move() || self.has_impossible_move(),
            "UnknownOutcome" => {
                self.any_stack(|name| self.seen(name).has_journal)
                    && runtime::now() - runtime::BEGINNING > millis(TOKEN_LIFE)
            }
            // A move may fill the place of a resource to take over.
            "CannotAdopt" => self.cannot_be_adopted() || intent.moves && !intent.adopted.is_empty(),
            // The resource to recreate may be gone after a run that died, or since the plan was saved.
            "InvalidInput" => intent
                .recreate
                .is_some_and(|(name, _)| self.seen(name).has_journal || intent.is_outdated == Some(true)),
            // Macros run before a renamed stack takes over the values of its parameters.
            "MissingParameter" => {
                let has_other_word = |name: &StackName| self.seen(*name).parameter != DEFAULT_WORD;
                intent.parameter.is_none()
                    && self.planned.values().any(|stack| stack.has_macro)
                    && intent.former.iter().any(has_other_word)
            }
            "CannotRelease" => self.cannot_be_released(),
            _ => false,
        }
    }

    /// Whether work that an earlier run has left unfinished justifies an error code.
    fn has_unfinished_work(&self, code: &str) -> bool {
        match code {
            "CannotMove" => {
                self.has_unfinished_move() || self.moves_unfinished_resource() || self.strands_resource()
            }
            "CannotRelease" => self.has_unsettled_stack(),
            "StackHasActiveImportsError" if self.run.intent.command == Command::Release => {
                STACKS.iter().any(|name| self.seen(*name).is_moving)
            }
            // The old stack of a move may export the resource until its own clean-up, which comes after that of the new stack.
            "StackHasActiveImportsError" if self.drops_moving_resource() => true,
            // A stack that is deployed again without its app would lose what a failed deploy has left.
            "InvalidInput"
            | "DataLossRefused"
            | "StateConflict"
            | "RevisionMismatch"
            | "StackHasActiveImportsError" => {
                self.any_stack(|name| self.is_redeployed_unfinished(name, code))
            }
            "ProducerBeingDestroyedError" | "ExportNotFound" => self
                .imports()
                .any(|(_, export)| STACKS.iter().any(|other| self.seen(*other).withdrawn.contains(export))),
            _ => false,
        }
    }

    /// Whether a stack is deployed again from its stored template, although it does not match that template.
    fn is_redeployed_unfinished(&self, name: StackName, code: &str) -> bool {
        let checker = self.scene.checker;
        let intent = &self.run.intent;
        if intent.command == Command::Destroy
            || intent.versions.contains_key(&name)
            || intent.former.contains(&name)
        {
            return false;
        }

        !checker.is_settled(name)
            || self.seen(name).has_journal
            || code != "StackHasActiveImportsError" && !checker.is_plain(name)
    }

    /// Whether a stack of the run is in the middle of a move, and shares a resource with another unfinished stack.
    fn has_unfinished_move(&self) -> bool {
        let checker = self.scene.checker;
        if !self.any_stack(|name| self.seen(name).is_moving) {
            return false;
        }

        for resource in self.scene.before.resources.values() {
            let unsettled_owners = STACKS
                .iter()
                .filter(|stack| checker.owns(**stack, resource.serial) && !checker.is_settled(**stack));
            if unsettled_owners.count() > 1 && self.any_stack(|name| checker.owns(name, resource.serial)) {
                return true;
            }
        }
        false
    }

    /// Whether the unfinished work behind an error belongs to a stack that the user has not selected.
    fn is_about_other_stack(&self, code: &str) -> bool {
        let intent = &self.run.intent;
        let follows = |name: StackName| {
            intent.command == Command::Deploy
                && !intent.stacks.contains(&name)
                && !intent.former.contains(&name)
        };

        let blames_other_stack =
            ["InvalidInput", "ProducerBeingDestroyedError", "RevisionMismatch", "StackHasActiveImportsError"]
                .contains(&code);
        let has_failed_follower = self.run.outcomes.iter().any(|(name, outcome)| {
            follows(*name) && outcome != "notStarted" && !COMPLETE.contains(&outcome.as_str())
        });

        blames_other_stack && !self.drops_moving_resource()
            || code == "ExportNotFound"
                && self.any_stack(|name| follows(name) && !self.seen(name).withdrawn.is_empty())
            || has_failed_follower
    }

    /// Lambda publishes no second version of an unchanged function, even if a failed deploy had to leave the first in AWS.
    fn repeats_leftover_version(&self) -> bool {
        let failure = self.run.failure.as_ref();
        let number =
            failure.and_then(|failure| failure.message.split_once("has not changed since its version "));
        let Some((_, number)) = number else { return false };

        let before = self.scene.before;
        let is_version = |id: &&String| id.contains(":function:") && id.ends_with(&format!(":{number}"));
        before.resources.keys().filter(is_version).any(|id| !before.has_resource(id))
    }

    fn is_protected(&self, name: StackName) -> bool {
        let checker = self.scene.checker;
        let seen = self.scene.before.stack(name);
        // A stack that has left the app and stays for a retired export has no version, and the tool may keep the setting.
        checker.traces(name).any(|stack| stack.is_protected)
            || (seen.version.is_none() || checker.known(name).is_of_tool) && seen.is_protected
    }

    /// Whether an unfinished move rules the run out. That is so if the app has the resource at both its old and its new
    /// address, if the resource is to move back and its new stack is not in the run, or if it is to be deleted and its
    /// old stack is not in the run.
    fn is_kept_by_move(&self) -> bool {
        for name in STACKS {
            for departure in &self.seen(name).departures {
                let (target, new_path) = &departure.to;
                let is_kept_outside =
                    !self.planned.contains_key(target) && self.seen(*target).has_resource(&departure.id);
                if self.plans_path(name, &departure.from)
                    && (self.plans_path(*target, new_path) || is_kept_outside)
                {
                    return true;
                }
                if !self.planned.contains_key(&name) && self.going().any(|id| id == departure.id) {
                    return true;
                }
            }
        }
        false
    }

    /// Whether the clean-up has not deleted a resource whose move between two stacks of the run is not finished.
    fn drops_moving_resource(&self) -> bool {
        let mut departures = self.planned.keys().flat_map(|name| &self.scene.before.stack(*name).departures);
        departures.any(|departure| {
            self.run.outcome(departure.to.0) == "deletesPending" && self.going().any(|id| id == departure.id)
        })
    }

    /// Whether a proxy stack is to get an export that a stack of CloudFormation has.
    fn wants_taken_proxy_export(&self) -> bool {
        self.scene.before.cloudformation.exports().any(|(export, owner, _)| {
            let owner = owner.chars().next().filter(|name| !self.planned.contains_key(name));
            owner.is_some()
                && self
                    .exporter(export)
                    .is_some_and(|exporter| self.run.outcome(exporter) == "deletesPending")
        })
    }

    fn imports(&self) -> impl Iterator<Item = (StackName, &str)> {
        self.planned
            .iter()
            .flat_map(|(name, stack)| stack.imports().into_iter().map(|import| (*name, import)))
    }

    fn exporter(&self, export: &str) -> Option<StackName> {
        self.planned.iter().find(|(_, stack)| stack.exports.contains_key(export)).map(|(name, _)| *name)
    }

    /// Returns the value that a source will have.
    fn value(&self, name: StackName, source: &Source) -> String {
        let stack = &self.planned[&name];
        let intent = &self.run.intent;
        match source {
            Source::Nothing => NOTHING.to_owned(),
            Source::Word(number) => format!("w{number}"),
            Source::Secret => settings::references(),
            Source::Leaked => reference_to(LEAKED),
            Source::Parameter => match intent.restored.get(&name).or(intent.parameter.as_ref()) {
                Some(word) if intent.versions.contains_key(&name) => word.clone(),
                None if intent.versions.contains_key(&name)
                    && (!intent.options.previous_parameters || self.scene.checker.known(name).is_of_tool) =>
                {
                    DEFAULT_WORD.to_owned()
                }
                _ => self.scene.before.stack(name).parameter.clone(),
            },
            Source::ValueOf(slot) => self.value(name, &stack.resources[slot].value),
            Source::Ref(slot) => self.staying(name, *slot).cloned().unwrap_or_else(|| NEW.to_owned()),
            Source::Arn(slot) => {
                let arn = self
                    .staying(name, *slot)
                    .map(|id| self.scene.before.resources[id].attribute(&id.as_str().into(), "Arn"));
                arn.as_ref().and_then(|arn| arn.as_str()).unwrap_or(NEW).to_owned()
            }
            Source::Read(producer, number) => {
                self.output(*producer, *number).unwrap_or_else(|| NEW.to_owned())
            }
            Source::Import(export) => match self.exporter(export) {
                Some(exporter) => self.value(exporter, &self.planned[&exporter].exports[export].value),
                None => self.scene.before.export(export).map_or(NEW, |(_, value)| value).to_owned(),
            },
        }
    }

    /// Returns the physical id of a resource, unless it is new or replaced.
    fn staying(&self, name: StackName, slot: Slot) -> Option<&'a String> {
        let resource = &self.planned[&name].resources[&slot];
        let intent = &self.run.intent;
        let id = self.scene.before.stack(name).ids.get(&resource.path(slot))?;
        let stays =
            self.fits(name, slot, id) && intent.recreate != Some((name, slot)) && !intent.kept.contains(id);
        stays.then_some(id)
    }

    /// Whether a resource can become the one in a slot without a replacement.
    fn fits(&self, name: StackName, slot: Slot, id: &str) -> bool {
        let resource = &self.planned[&name].resources[&slot];
        let intent = &self.run.intent;
        let Some(live) = self.scene.before.resources.get(id).map(|resource| &resource.properties) else {
            return false;
        };
        match (resource.kind, &resource.name) {
            (Kind::Param | Kind::Function | Kind::Custom, _) => true,
            (Kind::Handler | Kind::Switch, _) => id == resource.kind.fixed_name(resource.mark),
            (Kind::Layer, _) => {
                let is_with_cdk = text(&live["Content"], "S3Bucket") == CDK_BUCKET;
                let has_place = is_with_cdk == (intent.options.use_cdk_bootstrap_assets == Some(true));
                let may_move = intent.is_rollback() && self.scene.checker.has_used_cdk_storage;
                text(&live["Content"], "S3Key") == asset_of(resource) && has_place && !may_move
            }
            (Kind::Queue, Source::Nothing) => !text(live, "QueueName").starts_with("fixed-"),
            (Kind::Queue, word) => live["QueueName"] == resource.queue_name(&self.value(name, word)),
        }
    }

    /// Returns the physical ids of the resources that leave the stacks of the run, or are replaced.
    fn going(&self) -> impl Iterator<Item = String> {
        self.planned.iter().flat_map(|(name, stack)| {
            let mut staying: Vec<_> =
                stack.resources.keys().filter_map(|slot| self.staying(*name, *slot)).collect();
            let ids = &self.scene.before.stack(*name).ids;
            for (slot, function) in
                stack.resources.iter().filter(|(_, resource)| resource.kind == Kind::Function)
            {
                staying.extend(ids.get(&function.alias_path(*slot)));
                if self.keeps_value(*name, *slot, function) && self.scene.checker.is_settled(*name) {
                    staying.extend(ids.get(&function.version_path(*slot)));
                }
            }
            if !self.condition_may_be(*name, false) {
                staying.extend(ids.get(OPTIONAL));
            }
            self.scene.checker.owned_by(*name).filter(move |id| !staying.contains(&id))
        })
    }

    /// Whether a resource stays, and has its mark and its value already.
    fn keeps_value(&self, name: StackName, slot: Slot, resource: &Resource) -> bool {
        let live = self.staying(name, slot).map(|id| &self.scene.before.resources[id]);
        live.is_some_and(|found| {
            found.mark() == Some(resource.mark) && found.value() == self.value(name, &resource.value)
        })
    }

    /// Only its handler knows whether an update replaces a custom resource.
    fn updates_custom_resource(&self) -> bool {
        self.planned.iter().any(|(name, stack)| {
            let mut customs = stack.resources.iter().filter(|(_, resource)| resource.kind == Kind::Custom);
            customs.any(|(slot, resource)| {
                self.staying(*name, *slot).is_some() && !self.keeps_value(*name, *slot, resource)
            })
        })
    }

    /// Whether a new handler or switch is to get a name that another one has.
    fn wants_taken_fixed_name(&self) -> bool {
        for (name, stack) in &self.planned {
            for (slot, resource) in &stack.resources {
                if !resource.kind.has_fixed_name() || self.staying(*name, *slot).is_some() {
                    continue;
                }

                let exists =
                    self.scene.before.resources.contains_key(&resource.kind.fixed_name(resource.mark));
                let has_twin = stack.resources.iter().any(|(other_slot, other)| {
                    other_slot != slot && other.kind == resource.kind && other.mark == resource.mark
                });
                if exists || has_twin {
                    return true;
                }
            }
        }
        false
    }

    /// Whether the run has a queue at the place where its stack has published it.
    fn is_wanted_back(&self, id: &str) -> bool {
        let queue = &self.scene.before.resources[id];
        let mark = &queue.properties["DelaySeconds"];
        // Another stack may have an equal queue.
        let mut owners =
            self.planned.iter().filter(|(name, _)| self.scene.checker.owns(**name, queue.serial));
        owners.any(|(name, stack)| {
            let published =
                self.scene.checker.published(*name).into_iter().flat_map(|published| &published.resources);
            let mut places =
                published.filter(|(_, resource)| resource.kind == Kind::Queue && *mark == resource.mark);
            places.any(|(slot, resource)| stack.resources.get(slot) == Some(resource))
        })
    }

    fn changes_owner(&self) -> bool {
        let intent = &self.run.intent;
        let owners =
            intent.chosen().into_iter().filter_map(|stack| self.scene.before.stack(stack).app.as_deref());
        intent
            .settings
            .as_ref()
            .is_some_and(|settings| owners.into_iter().any(|app| settings.app.as_deref() != Some(app)))
    }

    fn drops_nested(&self) -> bool {
        self.planned.iter().any(|(name, stack)| {
            !stack.has_nested() && self.scene.checker.traces(*name).any(Stack::has_nested)
        })
    }

    /// A stack that forgets a resource gives up the exports that name it.
    fn forgets_what_is_held(&self) -> bool {
        let intent = &self.run.intent;
        let mut held = STACKS.iter().flat_map(|name| &self.scene.checker.known(*name).holds);
        intent.command == Command::Redeploy && held.any(|id| intent.kept.contains(id))
    }

    /// Whether a stack of the run imports an export that will not be available to it.
    fn lacks_import(&self) -> bool {
        if self.imports().any(|(name, import)| self.is_unavailable(name, import)) {
            return true;
        }

        for name in self.planned.keys().copied() {
            if self.follows_instead_of_leaving(name)
                && let Some(published) = self.scene.checker.published(name)
                && published.imports().into_iter().any(|import| self.is_unavailable(name, import))
            {
                return true;
            }
        }
        false
    }

    /// Whether `consumer` will not be able to import an export.
    fn is_unavailable(&self, consumer: StackName, export: &str) -> bool {
        let checker = self.scene.checker;
        let intent = &self.run.intent;
        let current = self.scene.before.export(export);

        if let Some(exporter) = self.exporter(export) {
            // A deploy that fails between the writes of two records may lose an export that moves from one to the other.
            // Only the deploy of its app publishes that export again.
            return current.is_none() && !intent.stacks.contains(&exporter) && !checker.is_settled(exporter);
        }
        let Some((exporter, _)) = current else { return true };

        let seen = self.seen(exporter);
        if seen.withdrawn.contains(export) || !seen.has_record && !intent.options.cfn_fallback {
            return true;
        }

        // A retired export is available only to the stacks that import it already.
        let imports_already =
            checker.published(consumer).is_some_and(|stack| stack.imports().contains(export))
                && checker.known(consumer).forgotten.is_empty();
        let is_retired = seen.retired.contains(export);
        let Some(planned) = self.planned.get(&exporter) else { return is_retired && !imports_already };

        let stays =
            (is_retired || intent.options.on_export_removal == OnExportRemoval::Retire) && imports_already;
        !stays || planned.resources.is_empty()
    }

    /// Whether a stack of the run is to get an export name that another stack keeps.
    fn has_taken_name(&self) -> bool {
        for (name, stack) in &self.planned {
            for export in stack.exports.keys() {
                if STACKS.iter().any(|other| other != name && self.keeps_export(*other, export)) {
                    return true;
                }
            }
        }
        false
    }

    /// Whether a stack may have an export now, and does not give it up in this run.
    fn keeps_export(&self, name: StackName, export: &str) -> bool {
        let seen = self.seen(name);
        let has_export = seen.exports.contains_key(export)
            || self.scene.checker.traces(name).any(|traced| traced.exports.contains_key(export));

        let planned = if self.follows_instead_of_leaving(name) { None } else { self.planned.get(&name) };
        has_export
            && planned.is_none_or(|stack| stack.exports.contains_key(export) || seen.retired.contains(export))
    }

    /// Whether a stack that has left the app, or is empty in it, is redeployed as it was instead of being removed
    /// (`docs/guides/previews.md`). That happens if it is not selected, if it belongs to another app, or if it is
    /// neither pruned nor renamed to a new stack.
    fn follows_instead_of_leaving(&self, stack: StackName) -> bool {
        let intent = &self.run.intent;
        let app = intent.settings.as_ref().and_then(|settings| settings.app.as_ref());
        let is_foreign = intent.absent.contains(&stack) && self.scene.before.stack(stack).app.as_ref() != app;
        let is_like = |old: &Stack, new: &Stack| {
            old.resources
                .iter()
                .any(|(slot, resource)| new.resources.get(slot).is_some_and(|new| new.kind == resource.kind))
        };
        let mut new = self.planned.iter().filter(|(name, _)| !self.scene.before.stack(**name).has_record);
        let is_renamed =
            self.scene.checker.published(stack).is_some_and(|old| new.any(|(_, new)| is_like(old, new)));
        let stays = intent.unfinished.contains(&stack) && !intent.prunes && !is_renamed;
        intent.follows() && (is_foreign || stays || intent.unselected.contains(&stack))
    }

    /// Whether a new queue is to get a name that another one has.
    fn wants_taken_queue(&self) -> bool {
        let mut wanted_names = BTreeSet::new();
        for (name, stack) in &self.planned {
            for (slot, queue) in &stack.resources {
                if queue.name == Source::Nothing {
                    continue;
                }

                let wanted = queue.queue_name(&self.value(*name, &queue.name));
                let exists = self
                    .scene
                    .before
                    .resources
                    .values()
                    .any(|resource| resource.properties["QueueName"] == wanted);
                if self.staying(*name, *slot).is_none() && exists || !wanted_names.insert(wanted) {
                    return true;
                }
            }
        }
        false
    }

    fn cannot_be_adopted(&self) -> bool {
        let before = self.scene.before;
        let stacks = &self.run.intent.stacks;
        let are_mixed = stacks.iter().any(|name| before.stack(*name).is_of_newer_tool)
            && stacks.iter().any(|name| before.stack(*name).is_in_cloudformation);
        // Exports of nested stacks, and secrets, cannot stay in a proxy stack.
        let is_needed = |(name, export): (&String, &crate::app::Export)| {
            let is_outside = |importer: &&str| !stacks.iter().any(|name| importer.starts_with(*name));
            (export.is_nested || !name.starts_with(['W', 'X']))
                && before.cloudformation.importers(name).iter().any(is_outside)
        };
        are_mixed || self.planned.values().flat_map(|stack| &stack.exports).any(is_needed)
    }

    fn cannot_be_released(&self) -> bool {
        let before = self.scene.before;
        let checker = self.scene.checker;
        let stacks = &self.run.intent.stacks;
        self.planned.iter().any(|(name, stack)| {
            let stays = |import: &String| {
                before
                    .export(import)
                    .is_some_and(|(from, _)| !stacks.contains(&from) && before.stack(from).has_record)
            };
            let proxies_nested = stack.exports.iter().any(|(export, definition)| {
                definition.is_nested && before.proxied(*name).contains_key(export.as_str())
            });
            let is_retired = !before.stack(*name).retired.is_empty();
            let is_taken = before
                .cloudformation
                .exports()
                .any(|(export, owner, _)| stack.exports.contains_key(export) && owner.parse() != Ok(*name));
            let is_shared = stacks.iter().any(|other| {
                other != name
                    && before.stack(*other).exports.keys().any(|export| stack.exports.contains_key(export))
            });
            let is_old = |(export, values): (&String, &BTreeSet<String>)| {
                values.iter().any(|value| before.values_of(export).any(|now| now != value))
            };
            is_taken
                || self.has_emptied_template(*name, stack)
                || is_shared
                || checker.known(*name).imports.iter().any(is_old)
                || !checker.can_follow(*name)
                || checker.known(*name).imports.keys().any(stays)
                || proxies_nested
                || is_retired
                || self.has_queue_with_imported_secret(*name, stack)
        })
    }

    /// Whether a stack or its nested stack has no resource left, because the user has released the last one.
    fn has_emptied_template(&self, name: StackName, stack: &Stack) -> bool {
        let paths = &self.seen(name).ids;
        let has_nested_resource = paths.keys().any(|path| path.starts_with(INNER));

        paths.is_empty() || stack.has_nested() && !has_nested_resource
    }

    /// The import into CloudFormation writes the properties of a queue, and nothing shows that CloudFormation resolves a dynamic
    /// reference which comes from an export. A release must not risk writing the reference in place of the secret.
    fn has_queue_with_imported_secret(&self, name: StackName, stack: &Stack) -> bool {
        let before = self.scene.before;
        for (slot, resource) in &stack.resources {
            let Source::Import(export) = &resource.value else { continue };
            let is_live = before.stack(name).ids.contains_key(&resource.path(*slot));
            let is_secret = before.values_of(export).any(|value| value.contains("{{resolve:"));
            if resource.kind == Kind::Queue && is_live && is_secret {
                return true;
            }
        }
        false
    }
}
