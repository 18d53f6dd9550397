//! The default values that AWS gives to some properties which a template leaves out.
//!
//! A plan warns if an update would overwrite a manual change. For a property that the template does not set, it needs
//! the default to tell a manual change from AWS's own value. Without a default here, the plan does not warn.

use serde_json::{Value, json};

use super::fixed_defaults;

/// Returns the default of `property` for a resource with these `properties`, if it is known. Null means that the
/// property is absent by default. A different value is also reported as drift only for the [`fixed_defaults`].
pub(crate) fn default_value(type_name: &str, property: &str, properties: &Value) -> Option<Value> {
    Some(match (type_name, property) {
        ("AWS::Events::Rule", "Description" | "EventPattern" | "RoleArn" | "ScheduleExpression")
        | ("AWS::IAM::Role", "Description" | "PermissionsBoundary")
        | ("AWS::Lambda::Alias", "Description" | "RoutingConfig")
        | ("AWS::Lambda::Function", "Description" | "ReservedConcurrentExecutions")
        | ("AWS::Logs::LogGroup", "RetentionInDays")
        | ("AWS::SQS::Queue", "RedrivePolicy") => Value::Null,
        ("AWS::Events::Rule", "State") => json!("ENABLED"),
        ("AWS::IAM::Role", "MaxSessionDuration") => json!(3600),
        ("AWS::Lambda::Function", "Environment") => json!({ "Variables": {} }),
        ("AWS::Lambda::Function", "Layers") => json!([]),
        ("AWS::SQS::Queue", "DelaySeconds" | "ReceiveMessageWaitTimeSeconds") => json!(0),
        ("AWS::SQS::Queue", "MessageRetentionPeriod") => json!(345_600),
        ("AWS::SQS::Queue", "VisibilityTimeout") => json!(30),
        _ => return fixed_defaults(type_name, properties).shift_remove(property),
    })
}
