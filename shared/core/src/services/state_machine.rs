//! A new definition for an `AWS::StepFunctions::StateMachine`. Every other call goes through Cloud Control.
//!
//! Source: AWS Step Functions API Reference.

use serde_json::{Map, Value, json};

use super::{Calls, Change, NOT_FOUND, NOT_STABILIZED, Step, Stop, TRIES, refused};
use crate::resource_types::Service::StepFunctions;

pub(super) const NAME: &str = "AWS::StepFunctions::StateMachine";

pub(super) fn update(calls: &mut Calls<'_>, change: &Change<'_>) -> Step<Map<String, Value>> {
    change.must_only_be_of((NAME, "StateMachineName"), &["DefinitionString"])?;
    let definition = &change.desired["DefinitionString"];
    if !definition.is_string() || change.desired.get("DefinitionSubstitutions").is_some() {
        return Err(Stop::ByCloudControl);
    }
    let input = json!({ "stateMachineArn": change.identifier, "definition": definition });
    let updated = calls.attempt(StepFunctions.idempotent("UpdateStateMachine"), input)?;
    let updated = updated.map_err(|refusal| match refusal.code.as_str() {
        "StateMachineDoesNotExist" => refused(NOT_FOUND, &refusal.message),
        _ => Stop::Refused(refusal),
    })?;
    // Executions get the old definition for a moment.
    let revision = calls.repeat(TRIES, |calls| {
        let input = json!({ "stateMachineArn": change.identifier });
        let found = calls.call(StepFunctions.idempotent("DescribeStateMachine"), input)?;
        Ok((found["revisionId"] == updated["revisionId"]).then(|| found["revisionId"].clone()))
    })?;
    let revision =
        revision.ok_or_else(|| refused(NOT_STABILIZED, "Step Functions has another definition"))?;
    Ok(Map::from_iter([("StateMachineRevisionId".to_owned(), revision)]))
}
