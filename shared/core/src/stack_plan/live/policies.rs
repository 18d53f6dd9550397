//! What AWS changes in a resource policy by itself. Source: observations of go-to-k/cdk-real-drift in a real account.

use serde_json::{Map, Value};

use crate::json::items_or_single;
use crate::resource_types::facts;
use crate::schema::patched_property;
use crate::state::ResourceState;

/// What a policy without a version gets.
pub(super) const DEFAULT_VERSION: &str = "2008-10-17";

/// All that the delivery of logs grants itself.
const DELIVERY_ACTIONS: [&str; 6] = [
    "firehose:PutRecord",
    "firehose:PutRecordBatch",
    "logs:CreateLogStream",
    "logs:PutLogEvents",
    "s3:GetBucketAcl",
    "s3:PutObject",
];

/// Whether a statement is one that AWS adds when it begins to deliver logs, such as the flow logs of a VPC.
pub(super) fn is_for_log_delivery(statement: &Value) -> bool {
    let principals = statement["Principal"].as_object().map_or(0, Map::len);
    let is_for_service = principals == 1
        && items_or_single(&statement["Principal"]["Service"]) == ["delivery.logs.amazonaws.com"];
    let only_writes_logs = statement.get("NotAction").is_none()
        && items_or_single(&statement["Action"])
            .iter()
            .all(|action| DELIVERY_ACTIONS.iter().any(|known| action == known));

    statement["Sid"].as_str().is_some_and(|sid| sid.starts_with("AWSLogDelivery"))
        && statement["Effect"] == "Allow"
        && is_for_service
        && only_writes_logs
        && statement["Condition"].to_string().to_lowercase().contains("aws:source")
}

/// Returns a live principal with the canonical users of the `deployed` one in the place of origin access identities.
/// S3 turns the former into the latter. Returns `None` unless there are as many of both.
pub(super) fn with_canonical_users(deployed: &Value, live: &Value) -> Option<Value> {
    let users = deployed.get("CanonicalUser").filter(|_| live.get("CanonicalUser").is_none())?;
    let is_identity =
        |principal: &Value| principal.as_str().is_some_and(|arn| arn.contains(":iam::cloudfront:user/"));
    let (identities, others): (Vec<Value>, Vec<Value>) =
        items_or_single(live.get("AWS")?).iter().cloned().partition(is_identity);
    if identities.len() != items_or_single(users).len() {
        return None;
    }

    let mut principal = live.clone();
    principal["AWS"] = others.into();
    principal["CanonicalUser"] = users.clone();
    Some(principal)
}

/// Whether a patch writes a policy to which AWS may have added statements for logs.
pub(crate) fn writes_bucket_policy(type_name: &str, patch: &[Value]) -> bool {
    facts(type_name).update.keeps_log_delivery && patch.iter().any(is_for_document)
}

fn is_for_document(operation: &Value) -> bool {
    patched_property(operation).is_some_and(|name| name == "PolicyDocument")
}

/// Adds to the policy in a patch the statements by which AWS delivers logs, unless a template has set them.
pub(crate) fn keep_log_delivery(state: &ResourceState, live: &Value, patch: &mut [Value]) {
    let deployed = items_or_single(&state.properties()["PolicyDocument"]["Statement"]);

    for operation in patch.iter_mut().filter(|operation| is_for_document(operation)) {
        let Some(Value::Array(statements)) = operation.pointer_mut("/value/Statement") else { continue };
        let mut added = items_or_single(&live["PolicyDocument"]["Statement"]).to_vec();
        added.retain(|statement| {
            let is_of_template =
                deployed.iter().chain(statements.iter()).any(|own| own["Sid"] == statement["Sid"]);
            is_for_log_delivery(statement) && !is_of_template
        });
        statements.extend(added);
    }
}
