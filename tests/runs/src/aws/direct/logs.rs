//! Log groups.
//!
//! Source: Amazon CloudWatch Logs API Reference.

use serde_json::{Value, json};

use crate::aws::cloud::{Actor, Cloud, Refusal, text};
use crate::aws::services::unknown;
use crate::aws::types::{GROUP, id_of, set_tags, tags};

pub const fn code(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::AlreadyExists => "ResourceAlreadyExistsException",
        _ => "ResourceNotFoundException",
    }
}

pub fn answer(cloud: &mut Cloud, actor: &Actor, action: &str, mut input: Value) -> Result<Value, Refusal> {
    let group = id_of(GROUP, text(&input, "logGroupName"));

    match action {
        "CreateLogGroup" => {
            let mut properties = json!({ "LogGroupName": input["logGroupName"] });
            set_tags(GROUP, &mut properties, tags(&json!({ "Tags": input["tags"] })));
            cloud.create(actor, GROUP, properties)?;
        }
        "ListTagsForResource" => {
            let name = text(&input, "resourceArn").rsplit(':').next().unwrap_or_default();
            let model = cloud.model(&id_of(GROUP, name)).ok_or(Refusal::NotFound)?;
            return Ok(json!({ "tags": tags(&model) }));
        }
        "PutRetentionPolicy" | "DeleteRetentionPolicy" => {
            cloud
                .update(actor, &group, |group| group["RetentionInDays"] = input["retentionInDays"].take())?;
        }
        "DeleteLogGroup" => cloud.delete(actor, &group)?,
        // The handlers of custom resources write no logs.
        "FilterLogEvents" => return Err(Refusal::NotFound),
        _ => unknown(action),
    }
    Ok(json!({}))
}
