//! Gives an `AWS::StepFunctions::StateMachine` a new definition by a direct call, and waits until it is live. Many
//! deploys make this update, and Cloud Control is slower. Every other call for a state machine goes through Cloud
//! Control.
//!
//! Source: AWS Step Functions API Reference.

use serde_json::{Map, Value, json};

use super::{Calls, Change, NOT_FOUND, OrStop, Stop, Timeout, refused, text};
use crate::resource_types::Service::StepFunctions;

pub(super) const NAME: &str = "AWS::StepFunctions::StateMachine";

/// The old definition is gone after seconds. If another one stays, somebody else has changed the state machine meanwhile.
const UPDATE_TIMEOUT: Timeout = Timeout {
    minutes: 2,
    message: "Step Functions still reports another definition 2 minutes after the update; check that \
     nobody else is changing the state machine",
};

/// Updates the `DefinitionString`, and hands any other change to Cloud Control. Returns the attribute that has changed.
pub(super) fn update(calls: &mut Calls<'_>, change: &Change<'_>) -> OrStop<Map<String, Value>> {
    change.must_only_change(NAME, "StateMachineName", &["DefinitionString"])?;
    let definition = &change.desired["DefinitionString"];
    if !definition.is_string() || change.desired.get("DefinitionSubstitutions").is_some() {
        return Err(Stop::ByCloudControl);
    }

    // Executions get the old definition for a moment, so the update waits until the new revision is reported.
    let arn = change.identifier;
    let revision = calls.begin_and_wait(
        UPDATE_TIMEOUT,
        |calls| send_definition(calls, arn, definition),
        |calls, revision| is_revision_live(calls, arn, revision),
    )?;
    Ok(Map::from_iter([("StateMachineRevisionId".to_owned(), json!(revision))]))
}

/// Returns the id of the new revision.
fn send_definition(calls: &mut Calls<'_>, arn: &str, definition: &Value) -> OrStop<String> {
    let input = json!({ "stateMachineArn": arn, "definition": definition });
    match calls.call_or_refusal(StepFunctions.idempotent("UpdateStateMachine"), input)? {
        Ok(updated) => Ok(text(&updated, "revisionId").to_owned()),
        Err(refusal) if refusal.code == "StateMachineDoesNotExist" => {
            Err(refused(NOT_FOUND, &refusal.message))
        }
        Err(refusal) => Err(Stop::Refused(refusal)),
    }
}

fn is_revision_live(calls: &mut Calls<'_>, arn: &str, revision: &str) -> OrStop<bool> {
    let input = json!({ "stateMachineArn": arn });
    let found = calls.call(StepFunctions.idempotent("DescribeStateMachine"), input)?;
    Ok(text(&found, "revisionId") == revision)
}
