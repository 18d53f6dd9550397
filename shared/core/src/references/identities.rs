//! Finds the resources that a text names, by their physical ids and attributes.
//!
//! Many resources repeat the id of their parent: a bucket policy has the name of its bucket as its physical id, and a deployment
//! has the id of its API as an attribute. Such a text names the parent, and stays valid when the child goes.

use serde_json::Value;

use crate::address::ResourceAddress;
use crate::name::ResourceType;
use crate::resource_types::holds_data;
use crate::schema;
use crate::state::tree::NESTED;
use crate::state::{Record, ResourceState};

/// The physical ids and ARNs of the resources that stay, each with its logical id.
#[derive(Debug, Default)]
pub(super) struct KeptResources(Vec<(ResourceAddress, String)>);

impl KeptResources {
    pub fn new(record: &Record, is_removed: impl Fn(&ResourceAddress) -> bool) -> Self {
        let mut ids = Vec::new();
        // A handler may respond with the id of any resource.
        for (id, state) in record
            .resource_states()
            .filter(|(id, state)| !is_removed(id) && !schema::is_custom(state.type_name()))
        {
            let arn = state.stored_attributes().and_then(|attributes| attributes["Arn"].as_str());
            let own = [state.id().as_str()].into_iter().chain(arn).filter(|text| !is_given_to(state, text));
            ids.extend(own.map(|text| (id.to_owned(), text.to_owned())));
        }
        Self(ids)
    }

    /// Returns the texts that identify a removed resource and no other: its physical id, the ids of its parts, and those
    /// attributes that are neither plain numbers nor words that many resources share (`ACTIVE`, `PAY_PER_REQUEST`).
    pub fn identities(&self, state: &ResourceState) -> Vec<String> {
        let owners = |text: &str| -> Vec<&ResourceAddress> {
            self.0.iter().filter(|(_, known)| known == text).map(|(id, _)| id).collect()
        };
        let mut found = vec![state.id().to_string()];
        found.extend(state.cloud_control_parts().into_iter().map(|(_, identifier)| identifier.into()));
        if holds_data(state.type_name())
            || schema::lookup(state.type_name()).is_some_and(|schema| schema.name.is_some())
        {
            // Such a resource has a name of its own, even if another one is called the same.
            found.retain(|text| text == state.id() || !is_given_to(state, text));
        } else {
            let is_of_parent = |text: &str| state.depends_on().any(|id| owners(text).contains(&id));
            found.retain(|text| !is_given_to(state, text) && !is_of_parent(text));
        }
        // The outputs of a nested stack name what is in it, or what it was given.
        if state.type_name() == NESTED {
            return found;
        }
        let is_distinctive = |text: &&str| {
            text.len() >= 8
                && text.chars().any(|c| c.is_ascii_alphabetic())
                && text.chars().any(|c| !c.is_ascii_alphabetic() && c != '_')
        };
        let attributes = state.attributes();
        let texts = attributes.values().filter_map(Value::as_str).filter(is_distinctive);
        found.extend(
            texts.filter(|text| !is_given_to(state, text) && owners(text).is_empty()).map(str::to_owned),
        );
        found
    }
}

/// Whether a resource has a text from a property that refers to something else, and not from one that names the resource itself.
fn is_given_to(state: &ResourceState, text: &str) -> bool {
    let properties = state.properties().as_object().into_iter().flatten();
    let mut with_text = properties.filter(|(_, value)| has_text(value, text)).peekable();
    with_text.peek().is_some() && with_text.all(|(property, _)| !is_own_name(state.type_name(), property))
}

fn has_text(value: &Value, text: &str) -> bool {
    match value {
        Value::Object(members) => members.values().any(|member| has_text(member, text)),
        Value::Array(items) => items.iter().any(|item| has_text(item, text)),
        other => other == text,
    }
}

/// Whether a property is called after the type that has it, as `Name`, `StageName` of a stage and `Domain` of a user pool domain are.
fn is_own_name(type_name: &ResourceType, property: &str) -> bool {
    let endings = ["Name", "Identifier", "Id", "Input"];
    type_name.ends_with(endings.iter().find_map(|ending| property.strip_suffix(ending)).unwrap_or(property))
}

/// Whether `text` contains `name`, but not as a part of a longer name: `jobs` is not in `jobs-dead`.
pub(crate) fn contains_name(text: &str, name: &str) -> bool {
    let inside = |c: char| c.is_alphanumeric() || c == '-' || c == '_';
    !name.is_empty()
        && text.match_indices(name).any(|(start, _)| {
            let before = text.get(..start).and_then(|head| head.chars().next_back());
            let after = text.get(start + name.len()..).and_then(|tail| tail.chars().next());
            !before.is_some_and(inside) && !after.is_some_and(inside)
        })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::references::testing::record;

    #[test]
    fn e24_a_child_that_has_the_id_of_its_parent_is_not_the_parent() {
        let function = "arn:aws:lambda:us-east-1:123456789012:function:work";
        let resource_state = |type_name: &str, id: &str, properties: Value, attributes: Value| json!({ "resourceType": type_name, "physicalId": id, "properties": properties, "attributes": attributes });
        let mut seed = resource_state("Custom::AWS", "files", json!({ "Create": "{}" }), json!({}));
        seed["dependencies"] = json!(["Files"]);
        let states = json!({
            "Files": resource_state("AWS::S3::Bucket", "files", json!({ "BucketName": "files" }), json!({})),
            "Work": resource_state("AWS::Lambda::Function", "work", json!({}), json!({ "Arn": function })),
            "Policy": resource_state("AWS::S3::BucketPolicy", "elsewhere", json!({ "Bucket": "elsewhere" }), json!({})),
            "Emptier": resource_state("Custom::S3AutoDeleteObjects", "files", json!({ "BucketName": "files" }), json!({})),
            "Seed": seed,
            "Deployment": resource_state("AWS::ApiGateway::Deployment", "d1|a1b2c3d4e5", json!({ "RestApiId": "a1b2c3d4e5" }),
                json!({ "RestApiId": "a1b2c3d4e5" })),
            "Url": resource_state("AWS::Lambda::Url", "u1", json!({ "TargetFunctionArn": "work" }),
                json!({ "FunctionArn": function, "FunctionUrl": "https://u1.example" })),
            "Domain": resource_state("AWS::Cognito::UserPoolDomain", "login", json!({ "Domain": "login" }), json!({})),
            "Table": resource_state("AWS::DynamoDB::Table", "files", json!({ "TableName": "files" }), json!({})),
        });
        let record = record("P", json!({ "resources": states }));
        let kept = KeptResources::new(&record, |id| !["Files", "Work"].contains(&id.as_str()));
        for (id, expected) in [
            ("Policy", ""),
            ("Emptier", ""),
            ("Seed", ""),
            ("Deployment", "d1|a1b2c3d4e5"),
            ("Url", "u1 https://u1.example"),
            ("Domain", "login"),
            ("Table", "files"),
        ] {
            let mut found = kept.identities(&record.resource(id).unwrap());
            found.dedup();
            assert_eq!(found.join(" "), expected, "{id}");
        }
    }
}
