//! Compares resources that were created in two ways, as AWS has them.

use std::collections::BTreeMap;

use aws_config::SdkConfig;
use aws_sdk_cloudcontrol::operation::get_resource::GetResourceError;
use cdkd_client::{Client, Error, Result};
use cdkd_core::name::RecordKey;
use cdkd_core::provider;
use cdkd_core::state::{Record, ResourceState};
use cdkd_core::{schema, services};
use serde_json::Value;

use crate::local;

/// The models of resources by logical id and type. The names that AWS or cdkd has made up are replaced by the logical
/// ids of their resources.
pub type Models = BTreeMap<(String, String), Value>;

/// Reads resources through Cloud Control, however they were created.
pub struct LiveResources {
    s3: aws_sdk_s3::Client,
    cloud: aws_sdk_cloudcontrol::Client,
}

impl LiveResources {
    pub fn new(config: &SdkConfig) -> Self {
        Self { s3: aws_sdk_s3::Client::new(config), cloud: aws_sdk_cloudcontrol::Client::new(config) }
    }

    /// Returns the models of the resources that the record of a stack names. The record is where it is unless the
    /// parameters of the installation say otherwise.
    pub async fn of_stack(&self, client: &Client, stack: &str) -> Result<Models> {
        let (bucket, key) =
            (format!("cdkd-state-{}", client.account), format!("cdkd/{stack}/{}/state.json", client.region));
        let object = self.s3.get_object().bucket(&bucket).key(&key).send().await;
        let object =
            object.map_err(|error| local(&error).hint(format!("`{key}` should be in `{bucket}`")))?;
        let body = object.body.collect().await.map_err(|error| local(&error))?.into_bytes();
        let key = RecordKey::parse(stack, client.region.as_str()).map_err(|error| local(&error))?;
        let record = Record::parse(&body, &key).map_err(|error| local(&error))?;
        let names: Vec<(String, String)> = record.resources().flat_map(|(id, row)| names(id, row)).collect();
        let mut models = Models::new();
        for (logical_id, row) in record.resources() {
            // All other types are created through Cloud Control in any case.
            let identifiers =
                provider::identifiers(row).into_iter().filter(|(name, _)| services::knows(name));
            for (type_name, identifier) in identifiers {
                let Some(mut model) = self.read(&type_name, &identifier).await? else { continue };
                simplify(&mut model, &names);
                let schema = schema::lookup(&type_name).unwrap_or_default();
                if let Some(properties) = model.as_object_mut() {
                    properties.retain(|name, _| schema.read_only.iter().all(|path| path.top() != name));
                }
                models.insert((logical_id.to_owned(), type_name), model);
            }
        }
        Ok(models)
    }

    /// Returns `None` if Cloud Control cannot read resources of this type.
    async fn read(&self, type_name: &str, identifier: &str) -> Result<Option<Value>> {
        let read = self.cloud.get_resource().type_name(type_name).identifier(identifier).send().await;
        match read {
            Ok(answer) => {
                let text = answer.resource_description.and_then(|it| it.properties).unwrap_or_default();
                serde_json::from_str(&text).map(Some).map_err(|error| local(&error))
            }
            Err(error)
                if error
                    .as_service_error()
                    .is_some_and(GetResourceError::is_unsupported_action_exception) =>
            {
                Ok(None)
            }
            Err(error) => {
                Err(Error::new("NotRead", format!("`{identifier}` of type {type_name}: {error:?}")))
            }
        }
    }
}

/// Returns the names in the physical id and the attributes of a resource, each with the text that replaces it.
fn names(logical_id: &str, row: &ResourceState) -> Vec<(String, String)> {
    let attributes = row.attributes();
    let texts = attributes.values().filter_map(Value::as_str).chain([row.physical_id()]);
    let last = texts.filter_map(|text| text.rsplit(['/', ':']).next()).filter(|name| name.len() > 8);
    last.map(|name| (name.to_owned(), format!("<{logical_id}>"))).collect()
}

/// Replaces names, leaves out the tags that tell who has created a resource, and sorts lists.
fn simplify(value: &mut Value, names: &[(String, String)]) {
    match value {
        Value::String(text) => {
            for (name, replacement) in names {
                *text = text.replace(name, replacement);
            }
        }
        Value::Array(items) => {
            items.retain(|item| !item["Key"].as_str().is_some_and(|key| key.starts_with("cdkd:")));
            for item in &mut *items {
                simplify(item, names);
            }
            items.sort_by_key(Value::to_string);
        }
        Value::Object(fields) => {
            fields.retain(|name, _| !name.starts_with("cdkd:"));
            for field in fields.values_mut() {
                simplify(field, names);
            }
        }
        _ => {}
    }
}

/// Returns a line for each property that differs.
pub fn differences(controlled: &Models, direct: &Models) -> Vec<String> {
    let mut lines = Vec::new();
    for (resource @ (logical_id, type_name), by_control) in controlled {
        let Some(by_service) = direct.get(resource) else {
            lines.push(format!("  `{logical_id}` ({type_name}) is missing"));
            continue;
        };
        let mut properties: Vec<&String> = [by_control, by_service]
            .into_iter()
            .filter_map(Value::as_object)
            .flat_map(|it| it.keys())
            .collect();
        properties.sort();
        properties.dedup();
        for property in
            properties.into_iter().filter(|property| by_control[*property] != by_service[*property])
        {
            lines.push(format!(
                "  `{logical_id}` ({type_name}): `{property}` is {} instead of {}",
                by_service[property], by_control[property]
            ));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_what_was_asked_for_counts() {
        let model = |name: &str, seconds: u32, actions: [&str; 2]| {
            let mut model = json!({
                "QueueName": name, "VisibilityTimeout": seconds, "Policy": { "Actions": actions },
                "Tags": [{ "Key": "cdkd:token", "Value": name }, { "Key": "team", "Value": "a" }],
            });
            simplify(&mut model, &[(name.to_owned(), "<Jobs>".to_owned())]);
            Models::from([(("Jobs".to_owned(), "AWS::SQS::Queue".to_owned()), model)])
        };
        let first = model("WebApp-Jobs-1", 30, ["a", "b"]);
        assert_eq!(differences(&first, &model("WebApp-Jobs-2", 30, ["b", "a"])), [""; 0]);
        assert_eq!(
            differences(&first, &model("WebApp-Jobs-2", 60, ["a", "b"])),
            ["  `Jobs` (AWS::SQS::Queue): `VisibilityTimeout` is 60 instead of 30"]
        );
        assert_eq!(differences(&first, &Models::new()), ["  `Jobs` (AWS::SQS::Queue) is missing"]);
    }
}
