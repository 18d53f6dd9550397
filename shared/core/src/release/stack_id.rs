//! Refuses a release in which a new `AWS::StackId` would reach a nested stack. Start at [`check_new_stack_id`].

use serde_json::Value;

use crate::address::StackPath;
use crate::error::{Code, Error, Result};
use crate::name::RecordKey;
use crate::revision::Revision;
use crate::state::tree::NESTED;

/// Refuses to give a stack a new `AWS::StackId` if the stack passes its id to a nested stack.
///
/// The new id may replace resources of the nested stack, and no change set could show that in advance. CloudFormation
/// nests the stack only in the second phase, when cdkd's record is already gone.
///
/// The caller skips this check if the stack keeps its id (`Observed::keeps_stack_id`).
pub fn check_new_stack_id(root: &RecordKey, revision: &Revision) -> Result<()> {
    let Some(template) = revision.templates.get(StackPath::root()) else { return Ok(()) };
    let Some(logical_id) = nested_stack_that_gets_stack_id(template) else { return Ok(()) };

    let message = format!(
        "{root} cannot go back to CloudFormation, because it would get another `AWS::StackId` there. It \
         passes that id to the nested stack `{logical_id}`, where the change may replace resources"
    );
    Err(Error::new(Code::CannotRelease, message)
        .hint("write the current stack id into the app as a string, deploy, and release again"))
}

/// Returns the logical id of the first nested stack whose parameters use `AWS::StackId`.
fn nested_stack_that_gets_stack_id(template: &Value) -> Option<&str> {
    for (logical_id, resource) in template["Resources"].as_object()? {
        let parameters = &resource["Properties"]["Parameters"];
        if resource["Type"] == NESTED && parameters.to_string().contains("AWS::StackId") {
            return Some(logical_id.as_str());
        }
    }
    None
}
