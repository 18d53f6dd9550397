//! Warns of changes that may keep `cdkdctl release` from returning an adopted stack to CloudFormation. The planner adds these
//! warnings to the plan.
//!
//! A release imports the resources into CloudFormation, but CloudFormation cannot import every type. So when cdkd takes a stack
//! over (an adoption), it leaves resources of such types in their CloudFormation stack. A release has to find them there under
//! the same logical ids.
//!
//! An [`Address`] is the CloudFormation stack and logical id under which such a resource was left. Other resources have none.

use crate::address::{ResourceAddress, StackPath};
use crate::provider::single_resource_stack::is_unadoptable;
use crate::references::unadopted::Address;
use crate::resource_types::facts;
use crate::stack_plan::{Operation, Step};
use crate::state::{Record, ResourceState};
use crate::template::StackTree;

/// Returns the warning about one step of a plan, if it needs one. `record` is the state record of the stack.
pub(crate) fn for_step(step: &Step, record: &Record) -> Option<String> {
    match &step.before {
        None => for_new_resource(step, record),
        Some(state) => for_existing_resource(step, state),
    }
}

/// Warns if a step adds a resource to an adopted stack that CloudFormation could not take back.
fn for_new_resource(step: &Step, record: &Record) -> Option<String> {
    if step.operation != Operation::Create || can_be_released(step) {
        return None;
    }

    // A resource is *imported* if cdkd has taken it over instead of creating it.
    let is_adopted_stack = record.resource_states().any(|(_, state)| state.is_imported());
    if !is_adopted_stack {
        return None;
    }

    Some(format!(
        "CloudFormation cannot import `{}` ({}), so you cannot return the stack to CloudFormation \
         while it has this resource; deploys are not affected",
        step.id, step.type_name
    ))
}

/// Whether CloudFormation can import the resource that a step creates, or create a second one beside it.
fn can_be_released(step: &Step) -> bool {
    // `is_unadoptable` says that CloudFormation cannot import a resource. It gets an empty physical id, because a new
    // resource has none yet.
    if !is_unadoptable(&step.type_name, &"".into(), &step.desired) {
        return true;
    }

    // Some types allow a second resource beside the first, unless the template sets a property that has to be unique.
    let Some(unique_property) = facts(&step.type_name).migration.coexists_without else { return false };
    step.desired.get(unique_property).is_none()
}

/// Warns if a step takes a resource out of the CloudFormation stack in which the adoption has left it.
fn for_existing_resource(step: &Step, state: &ResourceState) -> Option<String> {
    // Only a resource that was left in a CloudFormation stack has an `Address`.
    let Address { stack, .. } = Address::from_state(state)?;

    // The `ServiceToken` of a custom resource is the ARN of its handler.
    let changes_handler = state.properties()["ServiceToken"] != step.desired["ServiceToken"];
    let consequence = match step.operation {
        Operation::Replace => "its replacement will not be in that stack",
        Operation::Update if changes_handler => {
            "a change of its `ServiceToken` removes it from that \
         stack"
        }
        _ => return None,
    };

    Some(format!(
        "`{}` was left in the CloudFormation stack `{stack}` when cdkd took over, because \
         CloudFormation could not import it again. Now {consequence}, so returning the stack to \
         CloudFormation (a release) may be refused afterwards. Deploys are not affected; if you stay \
         with cdkd, no action is needed",
        step.id
    ))
}

/// Warns of resources that have just got another logical id or stack in the app, while CloudFormation still has the old one.
pub(crate) fn for_moves(tree: &StackTree<'_>, record: &Record) -> Vec<String> {
    record.arrived_resources().filter_map(|id| for_moved_resource(tree, record, id)).collect()
}

/// Returns the warning for one moved resource, if its place in the app differs from its place in CloudFormation.
fn for_moved_resource(tree: &StackTree<'_>, record: &Record, id: &ResourceAddress) -> Option<String> {
    let in_cloudformation = Address::from_state(record.view(id)?)?;

    let (path, logical_id) = id.parts();
    let in_app = Address { stack: stack_name(tree, &path)?, logical_id: &logical_id };
    if in_cloudformation == in_app {
        return None;
    }

    Some(format!(
        "`{id}` has moved in the app, but stays in the CloudFormation stack `{}` as `{}`; to return the \
         stack to CloudFormation, you would have to move it back first. Deploys are not affected, so \
         no action is needed now",
        in_cloudformation.stack, in_cloudformation.logical_id
    ))
}

/// Returns the name in the `AWS::StackId` of a stack, which has the form `arn:…:stack/NAME/UUID`.
fn stack_name<'t>(tree: &'t StackTree<'_>, path: &StackPath) -> Option<&'t str> {
    let stack = tree.stack(path).ok()?;
    stack.pseudo.stack_id.split('/').nth(1)
}
