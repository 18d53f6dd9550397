//! Finds out why CloudFormation's pre-deployment validation has refused a template.
//!
//! The status reason of the stack or change set only says to call `DescribeEvents`. [`explain`] does that, so that cdkd's error message
//! can name the actual problems.
//!
//! Source: AWS CloudFormation User Guide, "Validate stack deployments".

use aws_config::SdkConfig;
use cdkd_core::name::Region;
use serde_json::Value;

/// How many errors a message names.
const MAX_ERRORS: usize = 10;

/// An operation that has failed.
#[derive(Clone, Copy)]
pub struct FailedOperation<'a> {
    pub region: &'a Region,
    /// The name of the stack, or its id if the stack may have been deleted.
    pub stack: &'a str,
    pub change_set: Option<&'a str>,
}

/// Returns the validation errors if `reason` refers to `DescribeEvents`. Returns `reason` itself if it does not, or if
/// the events have no such error. If the call fails, that failure is appended to `reason`.
pub async fn explain(config: &SdkConfig, operation: FailedOperation<'_>, reason: String) -> String {
    if !reason.contains("DescribeEvents") {
        return reason;
    }

    let form = form_urlencoded::Serializer::new(String::new())
        .append_pair("Action", "DescribeEvents")
        .append_pair("Version", "2010-05-15")
        .append_pair("StackName", operation.stack)
        .append_pair("Filters.FailedEvents", "true")
        .extend_pairs(operation.change_set.map(|name| ("ChangeSetName", name)))
        .finish();

    let response = crate::form(config, operation.region, "cloudformation", form).await;
    match response.and_then(|response| response.xml()) {
        Ok(response) => {
            describe_latest_errors(&response["DescribeEventsResult"]["OperationEvents"]).unwrap_or(reason)
        }
        Err(failure) => {
            format!(
                "{reason} (`cloudformation:DescribeEvents` has failed: {} {})",
                failure.code, failure.message
            )
        }
    }
}

/// Describes the errors of the latest operation that has any. Findings in the mode `WARN` are ignored, because they refuse nothing.
fn describe_latest_errors(events: &Value) -> Option<String> {
    let is_error =
        |event: &&Value| event["EventType"] == "VALIDATION_ERROR" && event["ValidationFailureMode"] != "WARN";
    let errors: Vec<&Value> = events.as_array()?.iter().filter(is_error).collect();

    let latest = errors.iter().max_by_key(|event| event["Timestamp"].as_str())?;
    let latest_errors = errors.iter().filter(|event| event["OperationId"] == latest["OperationId"]);
    let lines: Vec<String> = latest_errors.take(MAX_ERRORS).map(|event| describe_error(event)).collect();
    Some(format!("{}: {}", cdkd_core::protocol::stack_status::VALIDATION_FAILED, lines.join("; ")))
}

fn describe_error(event: &Value) -> String {
    let location =
        event["ValidationPath"].as_str().or(event["LogicalResourceId"].as_str()).unwrap_or_default();
    format!("{} (at {location})", event["ValidationStatusReason"].as_str().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_errors_of_the_latest_operation_count() {
        let event = |operation: &str, mode: &str, reason: &str| {
            json!({
                "EventType": "VALIDATION_ERROR", "OperationId": operation, "Timestamp": operation,
                "ValidationFailureMode": mode, "ValidationStatusReason": reason, "ValidationPath": "/Resources/A",
            })
        };
        let events =
            json!([event("2", "FAIL", "taken"), event("2", "WARN", "not empty"), event("1", "FAIL", "old")]);
        assert_eq!(
            describe_latest_errors(&events).unwrap(),
            "the validation has failed: taken (at /Resources/A)"
        );
        assert_eq!(describe_latest_errors(&json!([{ "EventType": "PROVISIONING_ERROR" }])), None);
    }
}
