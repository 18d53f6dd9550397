//! Lists the *passive* types, which run no code and do nothing until something uses them, such as a queue.
//!
//! A new stack may [create such resources early](crate::run::early), before the stacks that it depends on are deployed.
//! Nothing notices them, and they can be deleted again if the run fails.

use serde_json::Value;

// The lists of settings that several rows of `PASSIVE_TYPES` share.
const ACTIVATING_DATABASE_SETTINGS: &[&str] = &[
    "DeletionProtection",
    "DBClusterSnapshotIdentifier",
    "DBSnapshotIdentifier",
    "Domain",
    "DomainFqdn",
    "GlobalClusterIdentifier",
    "ReplicationSourceIdentifier",
    "SnapshotIdentifier",
    "SourceDBClusterIdentifier",
    "SourceDBInstanceAutomatedBackupsArn",
    "SourceDBInstanceIdentifier",
    "SourceDbClusterResourceId",
    "SourceDbiResourceId",
];
const ACTIVATING_CACHE_SETTINGS: &[&str] = &[
    "GlobalReplicationGroupId",
    "NotificationTopicArn",
    "PrimaryClusterId",
    "SnapshotArns",
    "SnapshotArnsToRestore",
    "SnapshotName",
];
const ACTIVATING_TABLE_SETTINGS: &[&str] =
    &["DeletionProtectionEnabled", "GlobalTableSourceArn", "ImportSourceSpecification"];
const ACTIVATING_POLICY_SETTINGS: &[&str] = &["Groups", "Users"];

/// Each passive type, with its *activating* settings. A resource that has such a setting, at any depth, is not passive:
///
/// - It may copy data that another stack still writes, as a database with `SourceDBInstanceIdentifier` does.
/// - It may contact other resources, as a topic with a `Subscription` does.
/// - It may refuse its delete, as a database with `DeletionProtection` does.
///
/// SSM parameters and DNS records are not listed, because others can read their values at once. KMS keys are not
/// listed, because their delete takes a week.
const PASSIVE_TYPES: &[(&str, &[&str])] = &[
    ("AWS::DocDB::DBCluster", ACTIVATING_DATABASE_SETTINGS),
    ("AWS::DocDB::DBClusterParameterGroup", &[]),
    ("AWS::DocDB::DBInstance", &[]),
    ("AWS::DocDB::DBSubnetGroup", &[]),
    ("AWS::DynamoDB::GlobalTable", ACTIVATING_TABLE_SETTINGS),
    ("AWS::DynamoDB::Table", ACTIVATING_TABLE_SETTINGS),
    ("AWS::EC2::SecurityGroup", &[]),
    ("AWS::ECR::Repository", &[]),
    ("AWS::ECS::Cluster", &["ServiceConnectDefaults"]),
    ("AWS::EFS::AccessPoint", &[]),
    ("AWS::EFS::FileSystem", &["ReplicationConfiguration"]),
    ("AWS::EFS::MountTarget", &[]),
    ("AWS::ElastiCache::CacheCluster", ACTIVATING_CACHE_SETTINGS),
    ("AWS::ElastiCache::ParameterGroup", &[]),
    ("AWS::ElastiCache::ReplicationGroup", ACTIVATING_CACHE_SETTINGS),
    ("AWS::ElastiCache::ServerlessCache", ACTIVATING_CACHE_SETTINGS),
    ("AWS::ElastiCache::SubnetGroup", &[]),
    (
        "AWS::ElasticLoadBalancingV2::LoadBalancer",
        &["access_logs.s3.enabled", "connection_logs.s3.enabled", "deletion_protection.enabled"],
    ),
    ("AWS::ElasticLoadBalancingV2::TargetGroup", &["Targets"]),
    ("AWS::IAM::Group", &[]),
    ("AWS::IAM::InstanceProfile", &[]),
    ("AWS::IAM::ManagedPolicy", ACTIVATING_POLICY_SETTINGS),
    ("AWS::IAM::Policy", ACTIVATING_POLICY_SETTINGS),
    ("AWS::IAM::Role", &[]),
    ("AWS::Kinesis::Stream", &[]),
    ("AWS::Logs::LogGroup", &["DeletionProtectionEnabled"]),
    ("AWS::OpenSearchService::Domain", &["CognitoOptions"]),
    ("AWS::RDS::DBCluster", ACTIVATING_DATABASE_SETTINGS),
    ("AWS::RDS::DBClusterParameterGroup", &[]),
    ("AWS::RDS::DBInstance", ACTIVATING_DATABASE_SETTINGS),
    ("AWS::RDS::DBParameterGroup", &[]),
    ("AWS::RDS::DBSubnetGroup", &[]),
    ("AWS::RDS::OptionGroup", &[]),
    ("AWS::S3::Bucket", &["LoggingConfiguration", "NotificationConfiguration", "ReplicationConfiguration"]),
    ("AWS::SNS::Topic", &["ArchivePolicy", "Subscription"]),
    ("AWS::SQS::Queue", &[]),
    ("AWS::SecretsManager::Secret", &["ReplicaRegions"]),
];

/// Whether a resource does nothing until others use it, and can be deleted again. A setting that is not known yet counts as on.
pub fn is_passive(type_name: &str, properties: &Value) -> bool {
    let row = PASSIVE_TYPES.iter().find(|(passive_type, _)| *passive_type == type_name);
    row.is_some_and(|(_, activating_settings)| !has_any_setting_on(properties, activating_settings))
}

/// Returns the roles to which a policy or an instance profile attaches itself, as the template writes them.
///
/// `is_passive` does not look at these roles, so its caller has to check that they are in the same stack. A policy on
/// a role outside of the stack would at once change what that role may do.
pub(crate) fn attached_roles(properties: &Value) -> &[Value] {
    match &properties["Roles"] {
        Value::Null => &[],
        Value::Array(roles) => roles,
        expression => std::slice::from_ref(expression),
    }
}

/// Whether any of these settings is switched on, at any depth of a value.
fn has_any_setting_on(value: &Value, settings: &[&str]) -> bool {
    match value {
        Value::Array(items) => items.iter().any(|item| has_any_setting_on(item, settings)),
        Value::Object(fields) => {
            // A load balancer has its settings in pairs such as `{"Key": "access_logs.s3.enabled", "Value": "true"}`.
            if let Some(key) = value["Key"].as_str()
                && is_listed_and_on(key, &value["Value"], settings)
            {
                return true;
            }
            fields.iter().any(|(name, field)| {
                is_listed_and_on(name, field, settings) || has_any_setting_on(field, settings)
            })
        }
        _ => false,
    }
}

fn is_listed_and_on(name: &str, value: &Value, settings: &[&str]) -> bool {
    settings.contains(&name) && is_on(value)
}

/// Every value counts as on, except for `false`, the text `"false"` and an empty list.
fn is_on(setting: &Value) -> bool {
    match setting {
        Value::Bool(flag) => *flag,
        Value::String(text) => text != "false",
        Value::Array(items) => !items.is_empty(),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn all_passive_types_exist() {
        for (type_name, _) in PASSIVE_TYPES {
            assert!(crate::schema::is_in_table(type_name), "{type_name}");
        }
    }

    #[test]
    fn a_resource_is_not_passive_if_it_acts_copies_or_cannot_be_deleted() {
        let balancer = "AWS::ElasticLoadBalancingV2::LoadBalancer";
        let protection = |value| json!({ "LoadBalancerAttributes": [{ "Key": "deletion_protection.enabled", "Value": value }] });
        let table = [
            ("AWS::SQS::Queue", Value::Null, true),
            ("AWS::Lambda::Function", json!({}), false),
            ("AWS::SSM::Parameter", json!({}), false),
            ("AWS::RDS::DBInstance", json!({ "DeletionProtection": false }), true),
            ("AWS::RDS::DBInstance", json!({ "DeletionProtection": "(known later)" }), false),
            ("AWS::RDS::DBInstance", json!({ "SourceDBInstanceIdentifier": "main" }), false),
            (
                "AWS::DynamoDB::GlobalTable",
                json!({ "Replicas": [{ "DeletionProtectionEnabled": true }] }),
                false,
            ),
            ("AWS::SNS::Topic", json!({ "Subscription": [] }), true),
            (balancer, protection("false"), true),
            (balancer, protection("true"), false),
        ];
        for (type_name, properties, expected) in table {
            assert_eq!(is_passive(type_name, &properties), expected, "{type_name} {properties}");
        }
    }
}
