//! Checks that a run keeps to the plan that somebody has seen beforehand: its dry run, a saved plan, or the plan that
//! the review function has allowed.
//!
//! It also checks that a dry run predicts the refusals of the real run, and that no run bypasses a *rule* of the
//! installation, such as "deploy only saved plans".

use serde_json::Value;

use super::view::View;
use super::{Checked, Invariant, Scene, ensure};
use crate::app::StackName;
use crate::aws::cloud::{Change, Operation, text};
use crate::aws::reviewer::steps_of;
use crate::history::Rule;
use crate::run::{Command, Run};

/// The errors of a run that AWS has refused. Only a dry run asks beforehand whether a name is free.
const AWS_ERRORS: [&str; 2] = ["ProvisioningFailed", "AccessDenied"];

impl Scene<'_> {
    pub(super) fn check_plans(&self) -> Checked {
        if let Some((rule, stack)) = self.checker.rule {
            self.check_ruled_version(rule, stack)?;
        }
        let [run] = self.runs else { return Ok(()) };
        if self.is_calm() {
            self.check_refused_adoption(run)?;
            self.check_foresight(run)?;
        }
        Ok(())
    }

    /// Returns the plans that the review function has allowed for a run.
    fn reviewed(&self, run: &Run) -> Option<&Value> {
        let verdict = self.verdicts.iter().rfind(|verdict| verdict.execution == run.execution)?;
        verdict.is_allowed.then_some(&verdict.plans)
    }

    /// Whether a rule lets a run change its stack.
    pub(super) fn is_permitted(&self, run: &Run, rule: Rule) -> bool {
        match rule {
            Rule::SavedPlan => run.intent.approved.is_some(),
            Rule::Review | Rule::NoNewQueue => self.reviewed(run).is_some(),
            Rule::NamedDataLoss => true,
        }
    }

    /// A rule also binds a run that changes no resource of the stack.
    fn check_ruled_version(&self, rule: Rule, stack: StackName) -> Checked {
        let before = self.before.stack(stack);
        let after = self.after.stack(stack);
        let runs = self.runs_of(stack);
        // A run that has died may have been permitted, and the next one finishes its work.
        let is_allowed = before.has_journal
            || runs.iter().any(|run| !run.intent.changes_resources() || self.is_permitted(run, rule));
        ensure(
            is_allowed || before.version == after.version,
            (Invariant::GuardsHold, "a stack gets another version against a rule"),
            || stack.to_string(),
        )
    }

    /// Checks one change against each plan that somebody has seen for its run.
    pub(super) fn check_is_planned(&self, run: &Run, stack: StackName, change: &Change) -> Checked {
        // The plan of a dry run cannot know what a run that died has done.
        let is_certain =
            self.checker.members(run).iter().all(|member| !self.before.stack(*member).has_journal);
        let is_delete = change.operation == Operation::Delete;
        let preview = run.intent.preview.as_ref().map(|preview| &preview.plans);
        let bounds = [
            ("the dry run", if is_certain && is_delete && self.runs.len() == 1 { preview } else { None }),
            ("the saved plan", if is_certain { run.intent.approved.as_ref() } else { None }),
            ("the reviewed plan", self.reviewed(run)),
        ];

        for (name, plans) in bounds {
            let Some(plans) = plans else { continue };
            let what = format!("{name} does not name a step: {:?}", change.operation);
            // A destroy of both stacks of an unfinished move first gives the resource back.
            let departure =
                self.before.stack(stack).departures.iter().find(|departure| departure.id == change.id);
            let destination = if is_delete { departure.map(|departure| departure.to.0) } else { None };
            let shown_in = [stack].into_iter().chain(destination);
            let mut steps = shown_in.flat_map(|stack| steps_of(plans, stack).map(move |step| (stack, step)));
            ensure(
                steps.any(|(stack, step)| self.covers(step, stack, change)),
                (Invariant::PlanIsAnUpperBound, &what),
                || format!("{change:?}"),
            )?;
        }
        Ok(())
    }

    /// Whether a step of a plan announces a change.
    fn covers(&self, step: &Value, stack: StackName, change: &Change) -> bool {
        let is_at_address = |view: &View| view.stack(stack).ids.get(text(step, "id")) == Some(&change.id);
        let is_same =
            step["identifier"] == change.id || is_at_address(self.before) || is_at_address(self.after);
        // A rollback leaves no trace of the logical id for which a resource was created.
        let is_unbound = [self.before, self.after]
            .iter()
            .all(|view| view.stack(stack).ids.values().all(|id| *id != change.id));
        let is_alike = is_unbound && step["type"] == change.type_name;

        let operation = text(step, "operation");
        let replaces = operation == "replace" || step["mayReplace"] == true;
        let creates = operation == "create" || replaces;
        let is_new =
            self.before.resources.get(&change.id).is_none_or(|resource| change.result != Ok(resource.serial));

        match change.operation {
            Operation::Create => creates && (is_same || is_alike),
            Operation::Delete if is_new => (creates || operation == "delete") && (is_same || is_alike),
            Operation::Delete => is_same && (operation == "delete" || replaces),
            Operation::Update => !["delete", "retain"].contains(&operation) && (is_same || is_alike),
        }
    }

    /// Whether cdkd itself has ended a run before any stack has changed.
    fn is_refused(&self, run: &Run) -> bool {
        let has_changed =
            |outcome: &String| ["deployed", "deletesPending", "destroyed"].contains(&outcome.as_str());
        // The alarm of the simulation goes off only after the plan is judged.
        run.failure.as_ref().is_some_and(|failure| {
            !AWS_ERRORS.contains(&failure.code.as_str()) && failure.code != "AlarmTriggered"
        }) && !run.outcomes.values().any(has_changed)
            && self.changes.iter().all(|change| change.actor.recovers)
    }

    /// A dry run foresees exactly what the run right after it refuses.
    fn check_foresight(&self, run: &Run) -> Checked {
        let Some(preview) = &run.intent.preview else { return Ok(()) };
        // The run first finishes the calls of one that has died, which a dry run must not do.
        if self.checker.members(run).iter().any(|member| self.before.stack(*member).has_journal) {
            return Ok(());
        }

        let code = run.failure.as_ref().map_or("", |failure| failure.code.as_str());
        let detail =
            || format!("it has foreseen {:?}, and the run ends with {:?}", preview.refusals, run.failure);
        if self.is_refused(run) {
            // A dry run is the way to an approval, so it does not miss one.
            let lacks_approval = code == "ApprovalRequired"
                || code == "RefusedByRule" && matches!(self.checker.rule, Some((Rule::SavedPlan, _)));
            let what = format!("a dry run does not foresee {code}");
            let is_foreseen = lacks_approval || preview.refusals.iter().any(|refusal| refusal == code);
            return ensure(is_foreseen, (Invariant::DryRunForesees, &what), detail);
        }

        let has_come_true =
            |foreseen: &&String| AWS_ERRORS.contains(&foreseen.as_str()) && run.failure.is_some();
        let Some(foreseen) = preview.refusals.iter().find(|refusal| !has_come_true(refusal)) else {
            return Ok(());
        };
        let what = format!("a run begins although its dry run has foreseen {foreseen}");
        ensure(false, (Invariant::DryRunForesees, &what), detail)
    }

    fn check_refused_adoption(&self, run: &Run) -> Checked {
        let is_refused =
            run.failure.as_ref().is_some_and(|failure| !AWS_ERRORS.contains(&failure.code.as_str()));
        if run.intent.command != Command::Adopt || !is_refused {
            return Ok(());
        }
        let before = &self.before.cloudformation.by_name;
        let after = &self.after.cloudformation.by_name;
        let changed = before.keys().chain(after.keys()).find(|name| before.get(*name) != after.get(*name));
        ensure(
            changed.is_none(),
            (Invariant::GuardsHold, "a refused adoption changes CloudFormation"),
            || format!("{changed:?} after {:?}", run.failure),
        )
    }
}
