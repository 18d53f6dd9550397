//! Lists the changes for which CloudFormation replaces a resource although its schema does not say so.
//!
//! Source: the measurements of go-to-k/cdkd at ee196ac4, in `src/analyzer/replacement-rules`.

use serde_json::Value;

use self::ReplacedBy::{AddingOrRemoving, AnyChange, Removing};
use super::facts;
use crate::json::scalar;

#[derive(Clone, Copy)]
enum ReplacedBy {
    AnyChange,
    AddingOrRemoving,
    Removing,
}

/// Each entry has a type, the paths of its properties, and what has to happen to one of them.
const REPLACEMENTS: &[(&str, &str, ReplacedBy)] = &[
    ("AWS::AppConfig::ConfigurationProfile", "Type", AnyChange),
    ("AWS::AppSync::GraphQLApi", "ApiType Visibility", AnyChange),
    ("AWS::Batch::ComputeEnvironment", "EksConfiguration", AnyChange),
    ("AWS::BedrockAgentCore::Runtime", "WorkloadIdentityTemplateArn", AddingOrRemoving),
    ("AWS::CertificateManager::Certificate", "ValidationMethod", AnyChange),
    ("AWS::CloudFront::KeyValueStore", "ImportSource", AnyChange),
    ("AWS::DataZone::Project", "ProjectProfileId", AnyChange),
    ("AWS::DynamoDB::GlobalTable", "LocalSecondaryIndexes", Removing),
    ("AWS::DynamoDB::Table", "LocalSecondaryIndexes", Removing),
    ("AWS::Elasticsearch::Domain", "EncryptionAtRestOptions/KmsKeyId", AnyChange),
    (
        "AWS::FSx::FileSystem",
        "LustreConfiguration/DeploymentType LustreConfiguration/DriveCacheType LustreConfiguration/ExportPath \
         LustreConfiguration/ImportPath OntapConfiguration/DeploymentType OntapConfiguration/PreferredSubnetId \
         OpenZFSConfiguration/DeploymentType OpenZFSConfiguration/PreferredSubnetId WindowsConfiguration/ActiveDirectoryId \
         WindowsConfiguration/DeploymentType WindowsConfiguration/PreferredSubnetId",
        AnyChange,
    ),
    ("AWS::IoT::ThingGroup", "QueryString", AddingOrRemoving),
    ("AWS::Lambda::Function", "DurableConfig", AddingOrRemoving),
    ("AWS::Logs::LogGroup", "LogGroupClass", AnyChange),
    ("AWS::RDS::DBProxyEndpoint", "TargetRole", AnyChange),
    ("AWS::Route53Resolver::ResolverRule", "DomainName", AnyChange),
    ("AWS::SageMaker::Domain", "VpcId", AnyChange),
    ("AWS::WAFv2::RuleGroup", "Capacity", AnyChange),
];

/// The defaults of properties that no update can change. A template may add or remove such a value without effect.
const FIXED_DEFAULTS: &[(&str, &str, &str)] = &[
    ("AWS::AppConfig::ConfigurationProfile", "Type", "AWS.Freeform"),
    ("AWS::AppSync::GraphQLApi", "ApiType", "GRAPHQL"),
    ("AWS::AppSync::GraphQLApi", "Visibility", "GLOBAL"),
    ("AWS::CertificateManager::Certificate", "ValidationMethod", "EMAIL"),
    ("AWS::Events::Rule", "EventBusName", "default"),
    ("AWS::IAM::ManagedPolicy", "Path", "/"),
    ("AWS::IAM::Role", "Path", "/"),
    ("AWS::Logs::LogGroup", "LogGroupClass", "STANDARD"),
    ("AWS::RDS::DBProxyEndpoint", "TargetRole", "READ_WRITE"),
];

/// Returns the properties of a type that no update can change, each with the value that it has unless a template sets it.
pub(crate) fn create_time_defaults(type_name: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    FIXED_DEFAULTS
        .iter()
        .filter(move |(name, ..)| *name == type_name)
        .map(|(_, property, value)| (*property, *value))
}

/// Returns the path of a property whose change needs a new resource, beyond the create-only properties of the schema.
pub(crate) fn replacing_property(type_name: &str, before: &Value, desired: &Value) -> Option<&'static str> {
    let value_at = |properties: &Value, path: &str| {
        let value = properties
            .pointer(&format!("/{path}"))
            .filter(|value| value.as_array().is_none_or(|items| !items.is_empty()));
        let default = create_time_defaults(type_name).find(|(property, _)| *property == path);
        value.cloned().or_else(|| default.map(|(_, value)| value.into()))
    };
    let replaces = |path: &str, cause| match (value_at(before, path), value_at(desired, path), cause) {
        (Some(old), Some(new), AnyChange) => {
            old != new && (scalar(&old).is_none() || scalar(&old) != scalar(&new))
        }
        (Some(_), None, _) | (None, Some(_), AnyChange | AddingOrRemoving) => true,
        _ => false,
    };

    let mut entries = REPLACEMENTS.iter().filter(|(name, ..)| *name == type_name);
    let listed = entries.find_map(|(_, paths, cause)| paths.split(' ').find(|path| replaces(path, *cause)));
    listed.or_else(|| facts(type_name).update.replaced_because?(before, desired))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_change_of_the_value_in_effect_replaces() {
        let class = |class: &str| json!({ "LogGroupClass": class });
        let indexes = |count: usize| json!({ "LocalSecondaryIndexes": vec![json!({}); count] });
        let durable = |timeout: u32| json!({ "DurableConfig": { "ExecutionTimeout": timeout } });
        let table = [
            ("AWS::Logs::LogGroup", json!({}), class("INFREQUENT_ACCESS"), true),
            ("AWS::Logs::LogGroup", class("INFREQUENT_ACCESS"), json!({}), true),
            ("AWS::Logs::LogGroup", class("INFREQUENT_ACCESS"), class("STANDARD"), true),
            ("AWS::Logs::LogGroup", json!({}), class("STANDARD"), false),
            ("AWS::Logs::LogGroup", class("STANDARD"), json!({}), false),
            ("AWS::DynamoDB::Table", indexes(1), indexes(0), true),
            ("AWS::DynamoDB::Table", indexes(0), indexes(1), false),
            ("AWS::Lambda::Function", json!({}), durable(60), true),
            ("AWS::Lambda::Function", durable(60), durable(90), false),
            ("AWS::WAFv2::RuleGroup", json!({ "Capacity": 10 }), json!({ "Capacity": "10" }), false),
        ];
        for (type_name, before, desired, is_replaced) in table {
            assert_eq!(
                replacing_property(type_name, &before, &desired).is_some(),
                is_replaced,
                "{before} {desired}"
            );
        }
    }

    #[test]
    fn no_listed_type_is_deleted_before_its_replacement() {
        for (type_name, ..) in REPLACEMENTS {
            assert!(
                crate::schema::lookup(type_name).is_some_and(|schema| !schema.delete_then_create),
                "{type_name}"
            );
        }
    }
}
