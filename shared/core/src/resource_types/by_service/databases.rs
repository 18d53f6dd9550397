//! Facts that the schemas do not give about the resource types of DynamoDB, of caches and of ledgers. Other modules
//! look them up with [`facts`](crate::resource_types::facts).
//!
//! Each entry sets only the fields in which its type differs from the defaults (`ORDINARY`). [`TypeFacts`] explains the
//! fields.

use serde_json::Value;

use crate::resource_types::Service;
use crate::resource_types::indexes::ONE_INDEX_AT_A_TIME;
use crate::resource_types::{
    AttributeFacts, CloudFormationFacts, DeleteAction, DeleteFacts, DriftFacts, IdentityFacts, NameFacts,
    Naming, ORDINARY, ServiceDelete, TimingFacts, TypeFacts, UpdateFacts,
};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::DynamoDB::GlobalTable",
        identity: IdentityFacts { same_as: Some("AWS::DynamoDB::Table"), ..IdentityFacts::ORDINARY },
        names: NameFacts { naming: Naming::AnyCase("TableName", 255), ..NameFacts::ORDINARY },
        update: UpdateFacts {
            replaced_because: Some(changed_key),
            intermediate_state: Some(ONE_INDEX_AT_A_TIME),
            only_grows: &["WarmThroughput"],
            ..UpdateFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::DynamoDB::Table",
        names: NameFacts { naming: Naming::AnyCase("TableName", 255), ..NameFacts::ORDINARY },
        timing: TimingFacts {
            typical_seconds: 14,
            // A function only gets the name of the table in its environment, so it need not wait until the table is
            // active. A stream or auto scaling needs the table itself.
            usable_early_by: Some(&["AWS::Lambda::Function"]),
            ..TimingFacts::ORDINARY
        },
        update: UpdateFacts {
            replaced_because: Some(changed_key),
            intermediate_state: Some(ONE_INDEX_AT_A_TIME),
            only_grows: &["WarmThroughput"],
            ..UpdateFacts::ORDINARY
        },
        drift: DriftFacts { changed_by_aws: &["ProvisionedThroughput"], ..DriftFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ElastiCache::CacheCluster",
        names: NameFacts { naming: Naming::LowerCase("ClusterName", 50), ..NameFacts::ORDINARY },
        delete: DeleteFacts {
            service_delete: Some(ServiceDelete::Action(&DELETE_CACHE_CLUSTER)),
            ..DeleteFacts::ORDINARY
        },
        drift: DriftFacts { changed_by_aws: &["EngineVersion"], ..DriftFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ElastiCache::ReplicationGroup",
        names: NameFacts { naming: Naming::LowerCase("ReplicationGroupId", 40), ..NameFacts::ORDINARY },
        delete: DeleteFacts {
            service_delete: Some(ServiceDelete::Action(&DeleteAction {
                action: "DeleteReplicationGroup",
                identifier: &["ReplicationGroupId"],
                describe: Some([
                    "DescribeReplicationGroups",
                    "ReplicationGroupId",
                    "/ReplicationGroups/ReplicationGroup/Status",
                ]),
                ..DELETE_CACHE_CLUSTER
            })),
            ..DeleteFacts::ORDINARY
        },
        drift: DriftFacts { changed_by_aws: &["EngineVersion"], ..DriftFacts::ORDINARY },
        cloudformation: CloudFormationFacts {
            update_policies: &["UseOnlineResharding"],
            ..CloudFormationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ElastiCache::SubnetGroup",
        names: NameFacts { naming: Naming::LowerCase("CacheSubnetGroupName", 255), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ManagedBlockchain::Accessor",
        attributes: AttributeFacts { minted_secrets: &["BillingToken"], ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
];

/// Whether an attribute is the ARN of a table's stream. That ARN can change in an update, because the table gets a new
/// stream if the view type changes.
pub(crate) fn is_table_stream(type_name: &str, attribute: &str) -> bool {
    attribute == "StreamArn" && type_name.starts_with("AWS::DynamoDB::")
}

/// Whether a change of this property of a table may give it another stream.
pub(crate) fn decides_stream(property: &str) -> bool {
    property == "StreamSpecification"
}

/// Returns the property whose change gives a table another primary key, or another type for a key attribute. DynamoDB
/// can change neither, so the table is replaced (AWS CloudFormation Template Reference, `AWS::DynamoDB::Table`).
/// Returns `None` if the key stays the same.
fn changed_key(before: &Value, desired: &Value) -> Option<&'static str> {
    for key_type in ["HASH", "RANGE"] {
        let name = key_attribute(before, key_type);
        if name != key_attribute(desired, key_type) {
            return Some("KeySchema");
        }

        if let Some(old_type) = attribute_type(before, name)
            && let Some(new_type) = attribute_type(desired, name)
            && old_type != new_type
        {
            return Some("AttributeDefinitions");
        }
    }
    None
}

/// Returns the name of the attribute that is the `HASH` or `RANGE` key of a table, or `null` if the table has no such key.
fn key_attribute<'t>(table: &'t Value, key_type: &str) -> &'t Value {
    let Some(keys) = table["KeySchema"].as_array() else { return &Value::Null };
    let Some(key) = keys.iter().find(|key| key["KeyType"] == key_type) else { return &Value::Null };
    &key["AttributeName"]
}

/// Returns the type that a table declares for an attribute, such as `S` for a string.
fn attribute_type<'t>(table: &'t Value, name: &Value) -> Option<&'t str> {
    let definitions = table["AttributeDefinitions"].as_array()?;
    let definition = definitions.iter().find(|definition| definition["AttributeName"] == *name)?;
    definition["AttributeType"].as_str()
}

const DELETE_CACHE_CLUSTER: DeleteAction = DeleteAction {
    service: Service::ElastiCache,
    action: "DeleteCacheCluster",
    identifier: &["CacheClusterId"],
    snapshot: Some("FinalSnapshotIdentifier"),
    skip_snapshot_parameter: None,
    describe: Some([
        "DescribeCacheClusters",
        "CacheClusterId",
        "/CacheClusters/CacheCluster/CacheClusterStatus",
    ]),
};
