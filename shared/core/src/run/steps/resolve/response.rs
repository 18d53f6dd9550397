//! The response of the `resolve` function after it has planned one stack.
//!
//! The state machine cannot read the plan, so it chooses the next steps of the stack by these counts and flags.

use serde::Serialize;

use crate::run::StackRef;
use crate::safeguard::Safeguard;
use crate::stack_plan::Plan;

/// The response of `resolve` for one stack. The next steps depend on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[expect(clippy::struct_excessive_bools, reason = "each is a field of the response")]
pub struct Resolved {
    pub outcome: Changes,
    /// The number of steps before outputs and exports are published. It is at least 1 if `provision` has to run for
    /// another reason.
    pub applies: usize,
    /// The number of steps in the clean-up.
    pub deletes: usize,
    /// Whether the clean-up has to wait until the other stacks of the run are deployed. They may still use what this
    /// stack removes, have export names that its proxy stack takes over, or be part of a move with it.
    pub held: bool,
    /// Whether the clean-up may delete a resource whose value other stacks use, so that `strong-ref-scan` has to run
    /// first.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub scan: bool,
    /// Whether the stack has a proxy stack, which provides its exports to CloudFormation. It must get the new exports
    /// without waiting for the deletes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub proxy: bool,
    /// Whether the run watches alarms, so that the stack is [staged](crate::run::steps::stage) instead of published.
    /// `new` leaves it false for the caller to set.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub watched: bool,
    pub stack: StackRef,
}

/// Whether the plan of a stack has steps, or outputs or exports to publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Changes {
    Changes,
    Unchanged,
}

impl Resolved {
    pub fn new(plan: &Plan, stack: StackRef) -> Self {
        let has_changes = plan.has_steps() || plan.publishes;
        // Even without steps, `provision` may have to run: it reads attributes that only outputs use, and updates the
        // proxy stack.
        let least_applies = usize::from(plan.publishes || plan.proxy.is_some());
        let deletes_moved_resource =
            plan.deletes.iter().any(|step| step.has_moved_away() || step.has_moved_here());

        Self {
            outcome: if has_changes { Changes::Changes } else { Changes::Unchanged },
            applies: plan.applies.len().max(least_applies),
            deletes: plan.deletes.len(),
            held: plan.coordination.delays_deletes() || plan.proxy_awaits_exports() || deletes_moved_resource,
            scan: plan.steps().any(|step| step.is_exposed),
            proxy: plan.proxy.is_some() && Safeguard::PublishProxyStackEarly.is_on(),
            watched: false,
            // The digest of the deployed revision was a hint for the reads of this step. Later steps do not get it.
            stack: StackRef { revision: None, ..stack },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::references::testing::key;
    use crate::stack_plan::Coordination;

    fn respond(plan: &Plan) -> (Changes, bool) {
        let resolved = Resolved::new(plan, StackRef::from(&plan.key));
        (resolved.outcome, resolved.held)
    }

    #[test]
    fn what_the_next_steps_go_by() {
        let plan = || Plan::new(&key("P"));
        let names = || vec!["X".into()];
        assert_eq!(respond(&plan()), (Changes::Unchanged, false));
        assert_eq!(respond(&Plan { publishes: true, ..plan() }), (Changes::Changes, false));
        // Deletes wait if stacks of the run still import a removed export, or hold the old value of a changed
        // one.
        let kept = Coordination { exports_kept_until_clean_up: names(), ..Coordination::default() };
        assert_eq!(respond(&Plan { coordination: kept, ..plan() }), (Changes::Unchanged, true));
        let replaced = Coordination { exports_of_replaced: names(), ..Coordination::default() };
        assert_eq!(respond(&Plan { coordination: replaced, ..plan() }), (Changes::Unchanged, true));
    }
}
