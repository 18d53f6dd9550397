//! Builds the update of an `AWS::Scheduler::Schedule` outside of the default group. Cloud Control does not find such a
//! schedule, so cdkd calls the service directly (requirement P23).
//!
//! `UpdateSchedule` resets whatever a request leaves out. So the patch is applied to what `GetSchedule` has returned, as Cloud
//! Control would do it.
//!
//! Source: EventBridge Scheduler API Reference, `UpdateSchedule` and `EcsParameters`.

use serde_json::{Map, Value, json};

use super::{lower_camel_case, patched, pick};
use crate::text::parse_time;

/// The parameters in the body of `UpdateSchedule`.
const PARAMETERS: &[&str] = &[
    "ActionAfterCompletion",
    "Description",
    "EndDate",
    "FlexibleTimeWindow",
    "GroupName",
    "KmsKeyArn",
    "ScheduleExpression",
    "ScheduleExpressionTimezone",
    "StartDate",
    "State",
    "Target",
];

/// Returns the body of the `UpdateSchedule` that applies a patch of properties to the response of `GetSchedule`.
pub fn update_request(live: &Value, patch: &Value) -> Value {
    let mut request = Value::Object(pick(&patched(live, patch), PARAMETERS));

    // The API takes seconds since the epoch. A text that is no time is sent unchanged, so that the API reports it.
    for name in ["StartDate", "EndDate"] {
        if let Some(time) = request[name].as_str().and_then(parse_time) {
            request[name] = json!(time.as_secs());
        }
    }

    if let Some(Value::Object(task)) = request.pointer_mut("/Target/EcsParameters") {
        use_names_of_ecs(task);
    }
    request
}

/// Some parameters of a task have the names of ECS, which begin with small letters.
fn use_names_of_ecs(task: &mut Map<String, Value>) {
    for name in ["CapacityProviderStrategy", "PlacementConstraints", "PlacementStrategy"] {
        let Some(Value::Array(items)) = task.get_mut(name) else { continue };
        for item in items {
            if let Value::Object(members) = item {
                *members = lower_camel_case(members);
            }
        }
    }

    if let Some(Value::Object(network)) = task.get_mut("NetworkConfiguration")
        && let Some(configuration) = network.shift_remove("AwsvpcConfiguration")
    {
        network.insert("awsvpcConfiguration".to_owned(), configuration);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p23_an_update_repeats_what_it_does_not_change() {
        let live = json!({
            "Arn": "arn:schedule", "Name": "nightly", "CreationDate": 1, "GroupName": "jobs", "State": "DISABLED",
            "Description": "old", "EndDate": 1_900_000_000, "KmsKeyArn": "arn:key", "Target": { "Arn": "arn:queue" },
        });
        let patch = json!([
            { "op": "add", "path": "/Description", "value": "new" },
            { "op": "remove", "path": "/KmsKeyArn" },
        ]);

        let expected = json!({
            "GroupName": "jobs", "State": "DISABLED", "Description": "new", "EndDate": 1_900_000_000,
            "Target": { "Arn": "arn:queue" },
        });
        assert_eq!(update_request(&live, &patch), expected);
    }

    #[test]
    fn p23_times_and_tasks_get_the_form_of_the_api() {
        let task = json!({
            "TaskDefinitionArn": "arn:task", "Tags": [{ "Team": "a" }],
            "CapacityProviderStrategy": [{ "CapacityProvider": "FARGATE", "Weight": 1 }],
            "PlacementStrategy": [{ "Type": "spread", "Field": "host" }],
            "NetworkConfiguration": { "AwsvpcConfiguration": { "Subnets": ["subnet-1"] } },
        });
        let patch = json!([
            { "op": "add", "path": "/StartDate", "value": "2030-01-01T00:00:00.000Z" },
            { "op": "add", "path": "/EndDate", "value": "2030-01-01T03:00:00+02:00" },
            { "op": "add", "path": "/Target", "value": { "EcsParameters": task } },
        ]);

        let task = json!({
            "TaskDefinitionArn": "arn:task", "Tags": [{ "Team": "a" }],
            "CapacityProviderStrategy": [{ "capacityProvider": "FARGATE", "weight": 1 }],
            "PlacementStrategy": [{ "type": "spread", "field": "host" }],
            "NetworkConfiguration": { "awsvpcConfiguration": { "Subnets": ["subnet-1"] } },
        });
        let expected = json!({ "StartDate": 1_893_456_000, "EndDate": 1_893_459_600, "Target": { "EcsParameters": task } });
        assert_eq!(update_request(&json!({}), &patch), expected);
    }
}
