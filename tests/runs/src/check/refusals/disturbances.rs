//! Decides whether an injected fault or an overlapping run explains the error of a run. Such an error is no needless
//! refusal, so the parent module asks here before it looks for a reason in the app.

use super::Scene;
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

    /// Whether an overlapping run may have caused an error. The checker cannot know in which state the first run found
    /// the stacks.
    pub(super) fn is_caused_by_other_run(&self, failure: &Failure) -> bool {
        let is_from_aws =
            ["ProvisioningFailed", "AccessDenied", "ServiceUnavailable", "Throttled", "Unexpected"]
                .contains(&failure.code.as_str());
        let has_refusal = self.changes.iter().any(|change| change.result.is_err());

        self.runs.len() > 1 && (!is_from_aws || has_refusal || self.has_other_run_taken_name(failure))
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
