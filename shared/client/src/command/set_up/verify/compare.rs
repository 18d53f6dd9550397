//! Compares resources that were created in two ways, as AWS has them.

use std::collections::BTreeMap;

use cdkd_client::{Client, Error, Result};
use cdkd_core::Code;
use cdkd_core::name::RecordKey;
use cdkd_core::state::ResourceState;
use cdkd_core::{provider, schema, services};
use cdkd_http::Failure;
use serde_json::{Value, json};

/// The models of resources by logical id and type. The names that AWS or cdkd has made up are replaced by the logical
/// ids of their resources.
pub type Models = BTreeMap<(String, String), Value>;

/// Reads the resources of a stack through Cloud Control, however they were created.
pub async fn models(client: &Client, stack: &str) -> Result<Models> {
    let record = client.record(&RecordKey::parse(stack, client.region.as_str())?).await?;
    let names: Vec<(String, String)> =
        record.resource_states().flat_map(|(id, row)| names(id, row)).collect();
    let mut models = Models::new();
    for (logical_id, row) in record.resource_states() {
        // All other types are created through Cloud Control in any case.
        let identifiers = provider::identifiers(row).into_iter().filter(|(name, _)| services::knows(name));
        for (type_name, identifier) in identifiers {
            let Some(mut model) = read(client, &type_name, &identifier).await? else { continue };
            simplify(&mut model, &names);
            let schema = schema::lookup(&type_name).unwrap_or_default();
            if let Some(properties) = model.as_object_mut() {
                properties.retain(|name, _| schema.read_only.iter().all(|path| path.top() != name));
            }
            models.insert((logical_id.to_string(), type_name.into()), model);
        }
    }
    Ok(models)
}

/// Returns the response of Cloud Control.
pub async fn get_resource(
    client: &Client,
    type_name: &str,
    identifier: &str,
) -> std::result::Result<Value, Failure> {
    let input = json!({ "TypeName": type_name, "Identifier": identifier });
    let action = "CloudApiService.GetResource";
    cdkd_http::json(client.config(), &client.region, "cloudcontrolapi", action, &input).await
}

/// Returns `None` if Cloud Control cannot read resources of this type.
pub async fn read(client: &Client, type_name: &str, identifier: &str) -> Result<Option<Value>> {
    let not_read = |why: &str| {
        Error::with_code(
            Code::NotRead,
            format!("could not read `{identifier}` of type {type_name} from Cloud Control: {why}"),
        )
    };
    match get_resource(client, type_name, identifier).await {
        Ok(found) => {
            let text = found["ResourceDescription"]["Properties"].as_str().unwrap_or_default();
            text.parse().map(Some).map_err(|_| not_read("the response has no properties"))
        }
        Err(failure) if failure.code == "UnsupportedActionException" => Ok(None),
        Err(failure) => Err(not_read(&failure.message)),
    }
}

/// Returns the names in the physical id and the attributes of a resource, each with the text that replaces it.
fn names(logical_id: &str, row: &ResourceState) -> Vec<(String, String)> {
    let attributes = row.attributes();
    let texts = attributes.values().filter_map(Value::as_str).chain([row.id().as_str()]);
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
            .flat_map(|fields| fields.keys())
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
