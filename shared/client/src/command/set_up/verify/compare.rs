//! Reads and compares the live properties of resources, for `verify`.
//!
//! cdkd creates some resource types with direct service calls instead of Cloud Control, which is slower. The scenario `compared` deploys
//! one app in both ways, and expects equal results. A *model* is the JSON of a resource's properties, as Cloud Control returns it.

use std::collections::BTreeMap;

use cdkd_client::{Client, Error, Result};
use cdkd_core::Code;
use cdkd_core::name::RecordKey;
use cdkd_core::state::ResourceState;
use cdkd_core::{direct_calls, provider, schema};
use cdkd_http::Failure;
use serde_json::{Value, json};

/// The models of resources, by logical id and resource type.
pub type Models = BTreeMap<(String, String), Value>;

/// A generated name, and the text that stands for it in a model, such as `<Jobs>`.
struct Replacement {
    name: String,
    placeholder: String,
}

/// Reads the resources of a stack through Cloud Control, however they were created. So that two deploys can be
/// compared, generated names are replaced by logical ids, and read-only properties are left out.
pub async fn models(client: &Client, stack: &str) -> Result<Models> {
    let record = client.record(&RecordKey::parse(stack, client.region.as_str())?).await?;
    let replacements: Vec<Replacement> =
        record.resource_states().flat_map(|(id, state)| name_replacements(id, state)).collect();

    let mut models = Models::new();
    for (logical_id, state) in record.resource_states() {
        // One resource of a template can be several in AWS: an `AWS::IAM::Policy` has one identifier per role. Only
        // types with direct service calls are compared, because all others are created through Cloud Control in both
        // deploys.
        let identifiers =
            provider::identifiers(state).into_iter().filter(|(name, _)| direct_calls::supports_type(name));
        for (type_name, identifier) in identifiers {
            let Some(mut model) = read(client, &type_name, &identifier).await? else { continue };
            normalize(&mut model, &replacements);
            let schema = schema::lookup(&type_name).unwrap_or_default();
            if let Some(properties) = model.as_object_mut() {
                properties.retain(|name, _| schema.read_only.iter().all(|path| path.top() != name));
            }
            models.insert((logical_id.to_string(), type_name.into()), model);
        }
    }
    Ok(models)
}

/// Calls `GetResource` of Cloud Control, and returns its response or failure unchanged. `read` returns only the
/// properties.
pub async fn get_resource(
    client: &Client,
    type_name: &str,
    identifier: &str,
) -> std::result::Result<Value, Failure> {
    let input = json!({ "TypeName": type_name, "Identifier": identifier });
    let action = "CloudApiService.GetResource";
    cdkd_http::json(client.config(), &client.region, "cloudcontrolapi", action, &input).await
}

/// Returns the model of a resource, or `None` if Cloud Control cannot read resources of this type.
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
fn name_replacements(logical_id: &str, state: &ResourceState) -> Vec<Replacement> {
    let attributes = state.attributes();
    let texts = attributes.values().filter_map(Value::as_str).chain([state.id().as_str()]);
    // The last segment of an ARN or id is the name. Short ones could also occur by chance.
    let last_segments = texts.filter_map(|text| text.rsplit(['/', ':']).next()).filter(|name| name.len() > 8);
    last_segments
        .map(|name| Replacement { name: name.to_owned(), placeholder: format!("<{logical_id}>") })
        .collect()
}

/// Normalizes a model for the comparison: replaces generated names, removes cdkd's own tags, and sorts lists.
fn normalize(value: &mut Value, replacements: &[Replacement]) {
    match value {
        Value::String(text) => {
            for Replacement { name, placeholder } in replacements {
                *text = text.replace(name, placeholder);
            }
        }
        Value::Array(items) => {
            items.retain(|item| !item["Key"].as_str().is_some_and(|key| key.starts_with("cdkd:")));
            for item in &mut *items {
                normalize(item, replacements);
            }
            items.sort_by_key(Value::to_string);
        }
        Value::Object(fields) => {
            fields.retain(|name, _| !name.starts_with("cdkd:"));
            for field in fields.values_mut() {
                normalize(field, replacements);
            }
        }
        _ => {}
    }
}

/// Returns a line for each expected resource that is missing, and for each property that differs. A resource that only
/// `actual_models` has is ignored.
pub fn differences(expected_models: &Models, actual_models: &Models) -> Vec<String> {
    let mut lines = Vec::new();
    for (resource @ (logical_id, type_name), expected) in expected_models {
        let Some(actual) = actual_models.get(resource) else {
            lines.push(format!("  `{logical_id}` ({type_name}) is missing"));
            continue;
        };
        for property in differing_properties(expected, actual) {
            lines.push(format!(
                "  `{logical_id}` ({type_name}): `{property}` is {} instead of {}",
                actual[property], expected[property]
            ));
        }
    }
    lines
}

/// Returns the sorted names of the properties that differ between two models, or that only one of them has.
fn differing_properties<'m>(expected: &'m Value, actual: &'m Value) -> Vec<&'m String> {
    let mut names: Vec<&String> = Vec::new();
    for model in [expected, actual] {
        if let Some(properties) = model.as_object() {
            names.extend(properties.keys());
        }
    }
    names.sort();
    names.dedup();
    names.retain(|name| expected[name.as_str()] != actual[name.as_str()]);
    names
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
            normalize(&mut model, &[Replacement { name: name.to_owned(), placeholder: "<Jobs>".to_owned() }]);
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
