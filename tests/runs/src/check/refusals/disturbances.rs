//! Decides whether an injected fault or an overlapping run explains the error of a run. Such an error is no needless
//! refusal, so the parent module asks here before it looks for a reason in the app.

use cdkd_core::arn::execution_name;

use super::Scene;
use crate::app::StackName;
use crate::aws::cloud::Operation;
use crate::aws::faults::{Incident, MESSAGE, Mishap, Target};
use crate::run::{Failure, Run};

impl Scene<'_> {
    /// Whether an injected fault explains an error. The error has to quote the fault. A transient fault in a request
    /// for a resource is no reason to fail, because cdkd has to retry it.
    pub(super) fn is_caused_by_fault(&self, run: &Run, failure: &Failure) -> bool {
        // If a person has invoked a function, no state machine invokes it again when its process dies.
        let has_died = self.faults.iter().any(|fault| matches!(fault.mishap, Mishap::Dies | Mishap::Killed));
        if run.execution.is_empty() && failure.code == "Runtime.ExitError" && has_died {
            return true;
        }

        if failure.code == "Cancelled" {
            return self.faults.iter().any(Incident::is_cancellation);
        }

        // A scrub that may not write down its result can only point to its log.
        let has_lost_result =
            |fault: &Incident| fault.is_lasting() && fault.request.contains("/scrub/examined-");
        if failure.code == "ScrubIncomplete" && self.faults.iter().any(has_lost_result) {
            return true;
        }

        let said = format!("{} {}", failure.message, run.result);
        let is_named = said.contains(MESSAGE) || said.contains("S3 denied access");

        // The simulated S3 replaces the SDK, so even its transient faults stand for those that outlast the SDK's
        // retries.
        is_named && self.faults.iter().any(|fault| fault.is_lasting() || fault.target != Target::Resource)
    }

    /// Whether the second run explains the error of the first. The checker cannot know in which state the first has found
    /// the stacks that the second changes. So it accepts the errors that depend on the state of these stacks, and no others.
    pub(super) fn is_caused_by_other_run(&self, failure: &Failure) -> bool {
        let [run, other] = self.runs else { return false };
        let stacks_of = |run: &Run| &self.checker.members(run) | &run.outcomes.keys().copied().collect();
        let (own, others) = (stacks_of(run), stacks_of(other));
        let shares_stack = !own.is_disjoint(&others);
        let names_its_stack = others.iter().any(|stack| failure.message.contains(&stack.to_string()));
        let has_been_at_work =
            other.is_stopped || other.outcomes.values().any(|outcome| outcome != "unchanged");

        match failure.code.as_str() {
            "StackLocked" | "Superseded" => {
                shares_stack || failure.message.contains(execution_name(&other.execution))
            }
            _ if !has_been_at_work => false,
            "StackNotFound" => own.iter().any(|stack| other.intent.removes(*stack)),
            "PlanOutdated"
            | "StackHasActiveImportsError"
            | "ExportNameTakenError"
            | "OutputNotFound"
            | "CannotMove" => shares_stack || names_its_stack,
            "ExportNotFound" => others.iter().any(|stack| self.has_changed_exports(*stack, other)),
            "ApprovalRequired"
            | "CannotRollBack"
            | "DataLossRefused"
            | "RefusedByRule"
            | "RevisionMismatch"
            | "TerminationProtected" => shares_stack,
            "ProvisioningFailed" => self.has_other_run_taken_name(failure),
            _ => false,
        }
    }

    /// Whether a stack has lacked an export for some time: it has lost or gained one, or a failed run has withdrawn it meanwhile.
    fn has_changed_exports(&self, stack: StackName, run: &Run) -> bool {
        let (before, after) = (&self.before.stack(stack).exports, &self.after.stack(stack).exports);
        before != after || !before.is_empty() && !run.has_succeeded()
    }

    /// Whether the second run has created the resource whose name the first has found taken, before it sent a request.
    fn has_other_run_taken_name(&self, failure: &Failure) -> bool {
        let [_, other] = self.runs else { return false };

        self.changes.iter().any(|change| {
            change.operation == Operation::Create
                && change.actor.execution.as_ref() == Some(&other.execution)
                && failure.message.contains(&format!("`{}` is taken", change.id))
        })
    }
}
