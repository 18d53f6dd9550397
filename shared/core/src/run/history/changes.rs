//! Describes the steps of a plan for a history entry: what each step changes (`describe_change`), and what becomes of a
//! resource that leaves the stack (`describe_removal`).

use crate::resource_types::holds_data;
use crate::run::documents::history::{Change, Removal};
use crate::stack_plan::ownership::has_generated_id;
use crate::stack_plan::rollback::resources::{Earlier, identity_of};
use crate::stack_plan::{Operation, Step, is_deleted_by_policy};
use crate::state::ResourceState;

/// The facts that decide whether the resource of a step stays in AWS, besides the step itself.
#[derive(Clone, Copy)]
pub(super) struct StepContext {
    /// Whether AWS deletes the resource together with its parent, even if the step retains it. For example, Lambda
    /// deletes a retained version with its function.
    pub(super) is_deleted_with_parent: bool,
    /// Whether the stack is gone after the run.
    pub(super) stack_leaves: bool,
}

/// Describes a step for the history.
pub(super) fn describe_change(step: &Step, context: StepContext) -> Change {
    let is_retained = step.operation == Operation::Retain && !context.is_deleted_with_parent;
    Change {
        operation: step.operation,
        logical_id: step.address.to_string(),
        type_name: step.type_name.to_string(),
        retained: if is_retained { step.identifier.clone().map(String::from) } else { None },
    }
}

/// Returns the identity of the resource that a step takes out of the stack, if any, and what becomes of that resource.
pub(super) fn describe_removal(step: &Step, context: StepContext) -> Option<(String, Removal)> {
    if !step.may_remove_resource() && !step.has_moved_away() {
        return None;
    }

    let state = step.before.as_ref()?;
    // Unlike in `describe_change`, a replacement counts too if its policy retains the old resource. A rollback looks
    // here for the state of each resource that it may reuse.
    let is_retained = step.operation == Operation::Retain || step.retains();

    // `destination` is set if the resource has moved to another stack.
    let removal = if let Some(to) = state.destination() {
        // The new stack may be destroyed later, and may leave the resource in AWS. A rollback then needs its state.
        let kept_state = may_outlive_stack(state).then(|| Box::new(state.clone()));
        Removal::Moved { to, state: kept_state }
    } else if is_retained && !context.is_deleted_with_parent {
        Removal::Retained(Box::new(state.clone()))
    } else if context.stack_leaves && may_be_abandoned_with_data(state) {
        let mut state = state.clone();
        state.set_failed_delete(None);
        Removal::Retained(Box::new(state))
    } else {
        Removal::Deleted
    };
    Some((identity_of(state), removal))
}

/// Whether a resource with data may stay in AWS although its stack leaves the app. For example, the delete of a bucket
/// has failed once, and the pruned stack abandons the bucket if the delete fails again.
///
/// The entry is written before that second try. So it lists the bucket as retained, and a rollback checks whether the
/// bucket still exists.
fn may_be_abandoned_with_data(state: &ResourceState) -> bool {
    state.failed_delete().is_some() && holds_data(state.type_name()) && Earlier::Retained(state).can_return()
}

/// Whether a resource has data, and can be recognized in AWS after its stack is gone. That is so if its deletion policy
/// retains it, or if its id was generated. Otherwise, a table with the fixed name `orders` may have been deleted, and
/// the `orders` in AWS may be a later table.
fn may_outlive_stack(state: &ResourceState) -> bool {
    holds_data(state.type_name()) && (!is_deleted_by_policy(state) || has_generated_id(state))
}
