//! The resource types of the account, and how each of them names its resources.

use std::borrow::Cow;
use std::collections::BTreeMap;

use cdkd_core::schema::{self, TypeSchema};
use serde_json::{Value, json};

use super::cloud::{ALIAS, CUSTOM, FUNCTION, LAYER, PARAMETER, QUEUE, VERSION, text};
use super::{ACCOUNT, REGION};

// Each of these types has a trait that the lifecycle has to cope with.

/// A conditional replacement, a name that a failed create echoes, and use before the create has ended.
pub const TABLE: &str = "AWS::DynamoDB::Table";
/// Creates, updates and deletes of several calls, and a list that other resources extend.
pub const ROLE: &str = "AWS::IAM::Role";
/// Parts whose creates overwrite.
pub const POLICY: &str = "AWS::IAM::Policy";
pub const ROLE_POLICY: &str = "AWS::IAM::RolePolicy";
pub const KEY_ALIAS: &str = "AWS::KMS::Alias";
/// A create that returns what exists, under a generated id.
pub const SUBSCRIPTION: &str = "AWS::SNS::Subscription";
/// Parts that go through Cloud Control.
pub const TOPIC_POLICY: &str = "AWS::SNS::TopicPolicy";
pub const TOPIC_PART: &str = "AWS::SNS::TopicInlinePolicy";
/// A parent whose delete takes its children along.
pub const GROUP: &str = "AWS::Logs::LogGroup";
/// A replacement that deletes first.
pub const FILTER: &str = "AWS::Logs::MetricFilter";
/// A name that is scoped by a parent.
pub const STREAM: &str = "AWS::Logs::LogStream";
/// A generated id without marks.
pub const CHECK: &str = "AWS::Route53::HealthCheck";
/// A delete that needs its template.
pub const NAMESPACE: &str = "AWS::RedshiftServerless::Namespace";
/// The write-only property by which a namespace asks for a snapshot before its delete.
pub const LAST_SNAPSHOT: &str = "FinalSnapshotName";
/// A direct create that chooses the id, which a handler would generate.
pub const PERMISSION: &str = "AWS::Lambda::Permission";
/// A generated id, and a mark that is removed again.
pub const INTEGRATION: &str = "AWS::ApiGatewayV2::Integration";
/// A generated id without marks, in a place that only one can have.
pub const ROUTE: &str = "AWS::ApiGatewayV2::Route";
/// A single-resource stack.
pub const IN_STACK: &str = "AWS::WAF::IPSet";
/// A handler that replaces its resource when `Key` changes.
pub const KEYED: &str = "Custom::Keyed";

/// The types whose identifiers differ from those of all other types.
pub const WITH_DISTINCT_IDS: [&str; 7] = [QUEUE, PARAMETER, LAYER, FUNCTION, VERSION, ALIAS, CUSTOM];

/// A value that AWS refuses.
pub const INVALID: &str = "invalid";

pub fn topic_arn(name: &str) -> String {
    format!("arn:aws:sns:{REGION}:{ACCOUNT}:{name}")
}

pub fn schema_of(type_name: &str) -> Cow<'static, TypeSchema> {
    schema::lookup(type_name).unwrap_or_default()
}

/// Returns the id of a resource in the cloud. A table and a role may have the same identifier, so theirs have the type too.
pub fn id_of(type_name: &str, identifier: &str) -> String {
    if WITH_DISTINCT_IDS.contains(&type_name) {
        return identifier.to_owned();
    }
    format!("{type_name} {identifier}")
}

/// Returns the identifier that AWS shows for an id.
pub fn identifier_in(id: &str) -> &str {
    id.split_once(' ').map_or(id, |(_, identifier)| identifier)
}

/// Returns the id of the resource that takes one with these properties along when it is deleted.
pub fn parent(type_name: &str, properties: &Value) -> Option<String> {
    match type_name {
        ROLE_POLICY => Some(id_of(ROLE, text(properties, "RoleName"))),
        FILTER | STREAM => Some(id_of(GROUP, text(properties, "LogGroupName"))),
        VERSION | ALIAS => Some(text(properties, "FunctionName").to_owned()),
        _ => None,
    }
}

/// Returns the API or the function with which the identifier of a resource begins. These are outside of the apps, and always exist.
pub fn scope<'p>(type_name: &str, properties: &'p Value) -> Option<&'p str> {
    match type_name {
        PERMISSION => Some(text(properties, "FunctionName")),
        INTEGRATION | ROUTE => Some(text(properties, "ApiId")),
        _ => None,
    }
}

/// Returns what no two resources of a type can share, if the properties have it.
pub fn unique_name(type_name: &str, properties: &Value) -> Option<String> {
    match type_name {
        SUBSCRIPTION => Some(text(properties, "Endpoint").to_owned()),
        ROUTE => Some(text(properties, "RouteKey").to_owned()),
        _ => schema::identifier(&schema_of(type_name), properties),
    }
}

/// Returns the tags of a model, whether it has them as a list or as an object.
pub fn tags(properties: &Value) -> BTreeMap<String, Value> {
    let tags = &properties["Tags"];
    let listed = tags.as_array().into_iter().flatten();
    let listed = listed.map(|tag| (text(tag, "Key").to_owned(), tag["Value"].clone()));

    listed.chain(tags.as_object().cloned().unwrap_or_default()).collect()
}

pub fn set_tags(type_name: &str, properties: &mut Value, tags: BTreeMap<String, Value>) {
    properties["Tags"] = match type_name {
        PARAMETER => json!(tags),
        _ => tags.into_iter().map(|(key, value)| json!({ "Key": key, "Value": value })).collect(),
    };
}
