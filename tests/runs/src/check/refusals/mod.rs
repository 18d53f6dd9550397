//! Confirms the reason of each failure.
//!
//! No error is acceptable by its code alone:
//!
//! | the error | needs |
//! |---|---|
//! | `RefusedByRule` | a change of a stack under the rule, and either no saved plan or a refusal by the review function |
//! | `CannotRollBack` | one of the limits of a rollback in the runs that the stacks have had |
//! | `DataLossRefused` | a move that is at risk, or an option or a rule that refuses losses; then a queue has to go, or the run has to add one while it stops using a queue of another stack |
//! | `CannotMove` | a resource that is to move and has several equal matches, would be replaced, enters a stack that expires or was left unfinished; a move that is rolled back without its new stack in the run; or a former stack with a resource that no file lists |
//! | `StackHasActiveImportsError` | a stack that imports or holds what is removed; a read or a dependency counts only against an expiry |

mod disturbances;
mod lookups;
mod moves;
mod rollbacks;
mod rules;
mod successors;

use std::collections::{BTreeMap, BTreeSet};

use cdkd_core::input::options::{Approval, OnDataLoss, OnExportChange, OnExportRemoval};
use cdkd_core::protocol::journal::TOKEN_LIFE;
use cdkd_core::timestamp::millis;

use super::{COMPLETE, Invariant, Scene, Violation};
use crate::app::{Kind, OPTIONAL, Resource, STACKS, Slot, Source, Stack, StackName};
use crate::aws::cloud::{Change, Operation, PARAMETER, QUEUE, Refusal, named_by, text};
use crate::aws::{CDK_BUCKET, LEAKED, reference_to, settings};
use crate::history::Rule;
use crate::run::{Command, Preview, Run};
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
    pub(super) fn refuses_loss(run: &Run) -> bool {
        run.intent.options.on_data_loss == OnDataLoss::Refuse || run.intent.may_lose.is_some()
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
    /// What each stack of the run is to become. One that is to go has nothing.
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

    fn reason(&self, code: &str) -> Option<Reason> {
        let checker = self.scene.checker;
        let intent = &self.run.intent;
        let seen = |name: &StackName| self.scene.before.stack(*name);
        let any = |has: &dyn Fn(&StackName) -> bool| self.planned.keys().any(has);
        let is_unsettled = any(&|name| !checker.is_settled(*name) || seen(name).has_journal);
        let is_moving = self.scene.before.resources.values().any(|resource| {
            let listed = STACKS
                .iter()
                .filter(|stack| checker.owns(**stack, resource.serial) && !checker.is_settled(**stack));
            listed.count() > 1 && any(&|name| checker.owns(*name, resource.serial))
        }) && any(&|name| seen(name).is_moving);
        let refused = |why: Refusal| self.scene.changes.iter().any(|change| change.result == Err(why));
        let rule = checker.rule.filter(|(_, stack)| self.planned.contains_key(stack)).map(|(rule, _)| rule);
        let is_lasting = match code {
            "RefusedByRule" => self.breaks_rule(),
            "PlanNotFound" => intent.input.get("planId").is_some() && intent.approved.is_none(),
            "AlarmTriggered" => intent.has_alarm,
            "CannotAdopt" if intent.adopted.values().any(|name| seen(name).expires) => true,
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
            "StackHasActiveImportsError" => self.is_blocked() || self.is_needed_by_others(),
            "OutputNotFound" => self.lacks_output(),
            "InvalidTemplate" => {
                let app = intent.settings.as_ref().and_then(|settings| settings.app.as_ref());
                let is_pruned = |name: &StackName| {
                    intent.prunes && seen(name).app.as_ref().is_none_or(|own| Some(own) == app)
                };
                intent.empty.iter().any(|name| seen(name).exists() && !is_pruned(name))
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
            }
            "TerminationProtected" => {
                any(&|name| intent.removes(*name) && self.is_protected(*name))
                    || intent.unfinished.iter().any(|name| self.is_protected(*name))
            }
            "DeployedByCloudFormation" => any(&|name| seen(name).is_in_cloudformation),
            "UnsupportedStateVersion" => any(&|name| seen(name).is_of_newer_tool),
            "StackNotFound" | "RevisionMismatch" => {
                let is_switched_off = |name: &StackName| {
                    seen(name).ids.contains_key(OPTIONAL) && self.condition_may_be(*name, false)
                };
                intent.command == Command::Redeploy
                    && any(&|name| !checker.can_follow(*name) || is_switched_off(name))
            }
            // Finishing the calls of a run that died changes the records from which the plan was made.
            "PlanOutdated" => {
                let is_bound = intent.approved.is_some()
                    || self.scene.verdicts.iter().any(|verdict| verdict.is_allowed)
                    || intent.options.require_approval != Approval::Never
                    || Scene::refuses_loss(self.run)
                    || rule == Some(Rule::NamedDataLoss);
                intent.is_outdated.is_some_and(|is| is || is_unsettled) || is_bound && self.turns_switch()
            }
            "DataLossRefused" => {
                // A resource whose move is not finished is guarded without any option, unless it can go back.
                let may_be_moving = any(&|name| seen(name).is_moving || seen(name).has_journal);
                let mut queues = self.going().filter(|id| self.scene.before.resources[id].type_name == QUEUE);
                let is_guarded = Scene::refuses_loss(self.run) || rule == Some(Rule::NamedDataLoss);
                // A queue may come into being only now, when the calls of a run that died are finished.
                let is_recovered = |change: &Change| {
                    change.actor.recovers
                        && change.operation == Operation::Create
                        && change.type_name == QUEUE
                };
                queues.any(|id| is_guarded || may_be_moving && !self.is_wanted_back(&id))
                    || is_guarded && self.scene.changes.iter().any(is_recovered)
                    || is_guarded && self.gives_up_queue_of_other_stack() && self.creates_queue()
                    || is_guarded && self.has_retained_queue() && self.creates_queue()
                    || self.deletes_custom_resource_of_moved_queue()
            }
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
                any(&|name| seen(name).has_journal)
                    && runtime::now() - runtime::BEGINNING > millis(TOKEN_LIFE)
            }
            // A move may fill the place of a resource to take over.
            "CannotAdopt" => self.cannot_be_adopted() || intent.moves && !intent.adopted.is_empty(),
            // The resource to recreate may be gone after a run that died, or since the plan was saved.
            "InvalidInput" => intent
                .recreate
                .is_some_and(|(name, _)| seen(&name).has_journal || intent.is_outdated == Some(true)),
            // Macros run before a renamed stack takes over the values of its parameters.
            "MissingParameter" => {
                let has_other_word = |name: &StackName| seen(name).parameter != DEFAULT_WORD;
                intent.parameter.is_none()
                    && self.planned.values().any(|stack| stack.has_macro)
                    && intent.former.iter().any(has_other_word)
            }
            "CannotRelease" => self.cannot_be_released(),
            _ => false,
        };
        let is_unfinished = match code {
            "CannotMove" => is_moving || self.moves_unfinished_resource() || self.strands_resource(),
            "CannotRelease" => is_unsettled,
            "StackHasActiveImportsError" if intent.command == Command::Release => {
                STACKS.iter().any(|name| seen(name).is_moving)
            }
            // The old stack of a move may export the resource until its own clean-up, which comes after that of the new stack.
            "StackHasActiveImportsError" if self.drops_moving_resource() => true,
            // A follower, or a stack that forgets, would lose what a failed deploy has left.
            "InvalidInput"
            | "DataLossRefused"
            | "StateConflict"
            | "RevisionMismatch"
            | "StackHasActiveImportsError" => {
                let repeats = |name: &&StackName| {
                    intent.command != Command::Destroy
                        && !intent.versions.contains_key(name)
                        && !intent.former.contains(name)
                };
                self.planned.keys().filter(repeats).any(|name| {
                    !checker.is_settled(*name)
                        || seen(name).has_journal
                        || code != "StackHasActiveImportsError" && !checker.is_plain(*name)
                })
            }
            "ProducerBeingDestroyedError" | "ExportNotFound" => self
                .imports()
                .any(|(_, name)| STACKS.iter().any(|other| seen(other).withdrawn.contains(name))),
            _ => false,
        };
        // A stack outside of the run that is unfinished is mended by its own deploy.
        let is_of_others =
            ["InvalidInput", "ProducerBeingDestroyedError", "RevisionMismatch", "StackHasActiveImportsError"]
                .contains(&code);
        let follows = |name: &StackName| {
            intent.command == Command::Deploy
                && !intent.stacks.contains(name)
                && !intent.former.contains(name)
        };
        let is_of_others = is_of_others && !self.drops_moving_resource()
            || code == "ExportNotFound" && any(&|name| follows(name) && !seen(name).withdrawn.is_empty())
            || self.run.outcomes.iter().any(|(name, outcome)| {
                follows(name) && outcome != "notStarted" && !COMPLETE.contains(&outcome.as_str())
            });
        match (is_lasting, is_unfinished) {
            (false, false) => None,
            (false, true) if !is_of_others => Some(Reason::Unfinished),
            _ => Some(Reason::Lasting),
        }
    }

    /// Lambda publishes no second version of a function, also if a failed deploy had to leave the first in AWS.
    fn repeats_leftover_version(&self) -> bool {
        let failure = self.run.failure.as_ref();
        let number =
            failure.and_then(|failure| failure.message.split_once("has not changed since its version "));
        let Some((_, number)) = number else { return false };

        let before = self.scene.before;
        let is_version = |id: &&String| id.contains(":function:") && id.ends_with(&format!(":{number}"));
        let is_in_use =
            |id: &String| STACKS.iter().any(|name| before.stack(*name).ids.values().any(|own| own == id));
        before.resources.keys().filter(is_version).any(|id| !is_in_use(id))
    }

    fn is_protected(&self, name: StackName) -> bool {
        let checker = self.scene.checker;
        let seen = self.scene.before.stack(name);
        // A stack that has left the app and stays for a retired export has no version, and the tool may keep the setting.
        checker.traces(name).any(|stack| stack.is_protected)
            || (seen.version.is_none() || checker.known(name).is_of_tool) && seen.is_protected
    }

    /// Whether a move that is not finished rules the run out: the app has both of its places, the resource is to go and its old
    /// stack is not in the run, or it is to go back and its new stack is not in the run.
    fn is_kept_by_move(&self) -> bool {
        let has = |name: &StackName, path: &str| {
            self.planned.get(name).is_some_and(|stack| {
                stack.resources.iter().any(|(slot, resource)| resource.path(*slot) == path)
            })
        };
        let is_kept_outside = |target: StackName, id: &str| {
            !self.planned.contains_key(&target)
                && self.scene.before.stack(target).ids.values().any(|listed| listed == id)
        };
        STACKS.iter().any(|name| {
            self.scene.before.stack(*name).departures.iter().any(|departure| {
                has(name, &departure.from)
                    && (has(&departure.to.0, &departure.to.1)
                        || is_kept_outside(departure.to.0, &departure.id))
                    || !self.planned.contains_key(name) && self.going().any(|id| id == departure.id)
            })
        })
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
        self.planned.iter().any(|(name, stack)| {
            stack.resources.iter().filter(|(_, resource)| resource.kind.has_fixed_name()).any(
                |(slot, resource)| {
                    let is_twin = |(other, with): (&Slot, &Resource)| {
                        other != slot && (with.kind, with.mark) == (resource.kind, resource.mark)
                    };
                    self.staying(*name, *slot).is_none()
                        && (self
                            .scene
                            .before
                            .resources
                            .contains_key(&resource.kind.fixed_name(resource.mark))
                            || stack.resources.iter().any(is_twin))
                },
            )
        })
    }

    /// Whether the run has a queue at the place where its stack has published it.
    fn is_wanted_back(&self, id: &str) -> bool {
        let mark = &self.scene.before.resources[id].properties["DelaySeconds"];
        self.planned.iter().any(|(name, stack)| {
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

    /// Returns the exports that the stacks of the run take away, and those whose values change.
    fn touched_exports(&self) -> (BTreeSet<&'a str>, BTreeSet<&'a str>) {
        let mut removed = BTreeSet::new();
        let mut changed = BTreeSet::new();
        for (name, stack) in &self.planned {
            for (export, value) in &self.scene.before.stack(*name).exports {
                let mut earlier: Vec<_> = self
                    .scene
                    .checker
                    .traces(*name)
                    .filter_map(|traced| traced.exports.get(export))
                    .collect();
                // No template has a retired export any more.
                if self.scene.before.stack(*name).retired.contains(export) {
                    earlier.extend(
                        self.scene.checker.versions.iter().filter_map(|version| version.exports.get(export)),
                    );
                }
                match stack.exports.get(export) {
                    // An export that enters or leaves the nested stack changes stacks.
                    Some(now) if earlier.iter().all(|export| export.is_nested == now.is_nested) => {
                        let is_changed =
                            self.value(*name, &now.value) != *value || self.gets_earlier_queue(*name, export);
                        changed.extend(is_changed.then_some(export.as_str()));
                    }
                    _ => drop(removed.insert(export.as_str())),
                }
            }
        }
        (removed, changed)
    }

    /// Whether a stack keeps the run from changing or taking away something that it uses.
    fn is_blocked(&self) -> bool {
        let before = self.scene.before;
        let checker = self.scene.checker;
        let intent = &self.run.intent;
        if intent.command == Command::Release {
            let is_of_run = |export: &String| {
                before.export(export).is_some_and(|(from, _)| intent.stacks.contains(&from))
            };
            return STACKS.iter().any(|name| {
                !intent.stacks.contains(name) && checker.known(*name).imports.keys().any(is_of_run)
            });
        }
        let (removed, changed) = self.touched_exports();
        let stays_for_importers = |export: &&str| {
            let is_retired = STACKS.iter().any(|name| before.stack(*name).retired.contains(*export));
            // A stack that goes cannot keep anything, and neither can one whose export another takes.
            let can_stay = before.export(export).is_some_and(|(from, _)| {
                self.planned.get(&from).is_some_and(|source| !source.resources.is_empty())
            }) && self.exporter(export).is_none();
            // After a destroy that has failed, nobody knows whether what the export names still exists.
            let is_withdrawn = STACKS.iter().any(|name| before.stack(*name).withdrawn.contains(*export));
            (is_retired || intent.options.on_export_removal == OnExportRemoval::Retire)
                && can_stay
                && !is_withdrawn
        };
        let (retired, removed): (BTreeSet<&str>, BTreeSet<&str>) =
            removed.into_iter().partition(stays_for_importers);
        if self.forgets_what_is_held() || !retired.is_empty() && !intent.kept.is_empty() {
            return true;
        }
        // A resource that a retired export names stays, unless it is replaced or moves.
        let is_spared = |id: &String| {
            let has_slot = |(name, stack): (&StackName, &Stack)| {
                stack
                    .resources
                    .iter()
                    .any(|(slot, resource)| before.stack(*name).ids.get(&resource.path(*slot)) == Some(id))
            };
            let is_named = |export: &&str| {
                let imports = |name: &StackName| match self.planned.get(name) {
                    Some(stack) => stack.imports().contains(export),
                    // An earlier import stays only with resources, and not with a retired export that has passed it on.
                    None if !before.stack(*name).retired.is_empty() => {
                        checker.published(*name).is_some_and(|stack| stack.imports().contains(export))
                    }
                    None => checker.known(*name).imports.contains_key(*export),
                };
                let names = |name: &StackName| {
                    checker.owns(*name, before.resources[id].serial)
                        && checker.known(*name).origins.get(*export).is_some_and(|ids| ids.contains(id))
                };
                STACKS.iter().any(names)
                    && (STACKS.iter().any(imports) || !before.cloudformation.importers(export).is_empty())
            };
            // Without its template, only the text of an export says which resources of the tool's stack it comes from.
            let is_traced = !STACKS.iter().any(|name| {
                checker.known(*name).is_of_tool && checker.owns(*name, before.resources[id].serial)
            }) || before.resources[id].type_name != PARAMETER;
            let moves = intent.moves
                || STACKS
                    .iter()
                    .any(|name| before.stack(*name).departures.iter().any(|departure| departure.id == *id));
            retired.iter().any(is_named) && is_traced && !self.planned.iter().any(has_slot) && !moves
        };
        let going: BTreeSet<String> = self.going().filter(|id| !is_spared(id)).collect();
        let in_cloudformation = before.cloudformation.by_name.iter().any(|(name, stack)| {
            let is_outside =
                name.parse().ok().is_none_or(|name: StackName| !self.planned.contains_key(&name));
            let loses = |(export, value): (&String, &String)| {
                let Some((from, _)) =
                    before.export(export).filter(|(from, _)| self.planned.contains_key(from))
                else {
                    return false;
                };
                let origins = checker.known(from).origins.get(export).into_iter().flatten().cloned();
                removed.contains(export.as_str())
                    || changed.contains(export.as_str())
                    || self.planned[&from].proxy_exports == Some(false)
                    || origins.chain(named_by(value)).any(|id| going.contains(&id))
            };
            (is_outside || intent.command != Command::Destroy) && stack.imports.iter().any(loses)
        });
        let blocks = |name: &StackName| {
            let known = checker.known(*name);
            let seen = before.stack(*name);
            let planned = self.planned.get(name);
            if planned.is_some_and(|stack| {
                stack
                    .imports()
                    .iter()
                    .any(|import| removed.contains(import) && self.exporter(import).is_none())
            }) {
                return true;
            }
            // What a stack of the run keeps for a retired export may be built on its earlier imports.
            let keeps = planned.is_some_and(|stack| !stack.resources.is_empty())
                && seen.exports.keys().any(|export| retired.contains(export.as_str()));
            let refuses = intent.options.on_export_change == OnExportChange::Refuse;
            let is_held = |id: &String| {
                !checker.readers.contains(&before.resources[id].serial)
                    || keeps && self.going().any(|going| going == *id)
            };
            let own = checker
                .owned_by(*name)
                .filter(is_held)
                .filter_map(|id| named_by(before.resources[&id].value()));
            let is_foreign =
                |id: &String| going.contains(id) && !checker.owns(*name, before.resources[id].serial);
            // A value that stays the same may come from other resources by now, and an export may name a resource that has moved away.
            let current = known.imports.iter().filter_map(|(export, values)| {
                let (from, _) = before.export(export).filter(|(_, value)| values.contains(*value))?;
                checker.known(from).origins.get(export)
            });
            let is_lost = |id: &String| going.contains(id) && !seen.ids.values().any(|listed| listed == id);
            let names_lost = current.chain(known.origins.values()).flatten().any(is_lost);
            // A record of an earlier version of cdkd does not say what an old value names, so it may name anything.
            let is_old = |(export, values): (&String, &BTreeSet<String>)| {
                values.iter().any(|value| before.export(export).is_none_or(|export| export.1 != value))
            };
            let may_hold =
                checker.has_earlier_records && !going.is_empty() && known.imports.iter().any(is_old);
            (planned.is_none() || keeps)
                && (known.imports.keys().any(|import| {
                    removed.contains(import.as_str()) || refuses && changed.contains(import.as_str())
                }) || names_lost
                    || may_hold
                    || known.holds.iter().cloned().chain(own).any(|id| is_foreign(&id)))
        };
        // Stacks of the run that go on importing a retired export hold its resources too.
        let holds_retired = self.imports().any(|(_, import)| {
            let origins = STACKS.iter().filter_map(|name| checker.known(*name).origins.get(import)).flatten();
            self.exporter(import).is_none() && origins.into_iter().any(|id| going.contains(id))
        });
        in_cloudformation || holds_retired || STACKS.iter().any(blocks)
    }

    /// A stack that forgets a resource gives up the exports that name it.
    fn forgets_what_is_held(&self) -> bool {
        let intent = &self.run.intent;
        let mut held = STACKS.iter().flat_map(|name| &self.scene.checker.known(*name).holds);
        intent.command == Command::Redeploy && held.any(|id| intent.kept.contains(id))
    }

    fn lacks_import(&self) -> bool {
        let before = self.scene.before;
        let intent = &self.run.intent;
        let followers = self.planned.keys().filter(|name| self.follows_instead_of_leaving(**name));
        let of_followers = followers.flat_map(|name| {
            let imports = self.scene.checker.published(*name).map(Stack::imports).unwrap_or_default();
            imports.into_iter().map(|import| (*name, import))
        });
        self.imports().chain(of_followers).any(|(name, import)| {
            let dropped = if self.exporter(import).is_none() { before.export(import) } else { None };
            let Some((from, _)) = dropped else {
                // A deploy that fails between the writes of two records may lose an export that moves from one to the other.
                // Only the deploy of its app publishes that again.
                let has_lost_it = |from: StackName| {
                    before.export(import).is_none()
                        && !intent.stacks.contains(&from)
                        && !self.scene.checker.is_settled(from)
                };
                return self.exporter(import).is_none_or(has_lost_it);
            };
            let seen = before.stack(from);
            let has_it = self
                .scene
                .checker
                .published(name)
                .is_some_and(|published| published.imports().contains(import));
            let has_it = has_it && self.scene.checker.known(name).forgotten.is_empty();
            let is_retired = seen.retired.contains(import);
            let stays = (is_retired || intent.options.on_export_removal == OnExportRemoval::Retire) && has_it;
            match self.planned.get(&from) {
                Some(stack) => {
                    !stays
                        || !seen.has_record && !intent.options.cfn_fallback
                        || stack.resources.is_empty()
                        || seen.withdrawn.contains(import)
                }
                None => {
                    is_retired && !has_it
                        || seen.withdrawn.contains(import)
                        || !seen.has_record && !intent.options.cfn_fallback
                }
            }
        })
    }

    fn has_taken_name(&self) -> bool {
        let before = self.scene.before;
        let checker = self.scene.checker;
        self.planned
            .iter()
            .flat_map(|(name, stack)| stack.exports.keys().map(move |export| (name, export)))
            .any(|(name, export)| {
                STACKS.iter().filter(|other| *other != name).any(|other| {
                    let has_it = before.stack(*other).exports.contains_key(export)
                        || checker.traces(*other).any(|traced| traced.exports.contains_key(export));
                    let follows = self.follows_instead_of_leaving(*other);
                    let planned = if follows { None } else { self.planned.get(other) };
                    has_it
                        && planned.is_none_or(|stack| {
                            stack.exports.contains_key(export)
                                || before.stack(*other).retired.contains(export)
                        })
                })
            })
    }

    /// Whether a stack without resources in the app follows as it was deployed, because it is not selected or not the app's own, or
    /// because it is not pruned and no new stack has one of its logical ids (`docs/guides/previews.md`).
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
        let mut names = BTreeSet::new();
        let queues = self.planned.iter().flat_map(|(name, stack)| {
            stack.resources.iter().map(move |(slot, resource)| (*name, *slot, resource))
        });
        queues.filter(|(.., resource)| resource.name != Source::Nothing).any(|(name, slot, queue)| {
            let wanted = queue.queue_name(&self.value(name, &queue.name));
            let exists = self
                .scene
                .before
                .resources
                .values()
                .any(|resource| resource.properties["QueueName"] == wanted);
            self.staying(name, slot).is_none() && exists || !names.insert(wanted)
        })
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
                || is_shared
                || checker.known(*name).imports.iter().any(is_old)
                || !checker.can_follow(*name)
                || checker.known(*name).imports.keys().any(stays)
                || proxies_nested
                || is_retired
        })
    }
}
