//! Says whether deleting a resource loses data. [`holds_data`] lists the types that certainly hold some, such as
//! tables, and [`is_stateless`] the types that certainly hold none, such as roles. For any other type, cdkd does not
//! know.
//!
//! The protection against data loss, rollbacks and the retries of failed deletes depend on these answers.

use serde_json::Value;

use crate::json;

/// The types that hold data. The first part of the list has the types that `@aws-cdk/aws-service-spec` calls stateful. Nested stacks are
/// left out, because their resources are checked one by one.
const WITH_DATA: &[&str] = &[
    "AWS::Backup::BackupVault",
    "AWS::Cognito::UserPool",
    "AWS::DocDB::DBCluster",
    "AWS::DocDB::DBInstance",
    "AWS::DynamoDB::GlobalTable",
    "AWS::DynamoDB::Table",
    "AWS::EC2::Volume",
    "AWS::EFS::FileSystem",
    "AWS::EMR::Cluster",
    "AWS::ElastiCache::CacheCluster",
    "AWS::ElastiCache::ReplicationGroup",
    "AWS::Elasticsearch::Domain",
    "AWS::FSx::FileSystem",
    "AWS::KMS::Key",
    "AWS::Kinesis::Stream",
    "AWS::Logs::LogGroup",
    "AWS::Neptune::DBCluster",
    "AWS::Neptune::DBInstance",
    "AWS::OpenSearchService::Domain",
    "AWS::Organizations::Account",
    "AWS::QLDB::Ledger",
    "AWS::RDS::DBCluster",
    "AWS::RDS::DBInstance",
    "AWS::Redshift::Cluster",
    "AWS::S3::Bucket",
    "AWS::SDB::Domain",
    "AWS::SQS::Queue",
    "AWS::SecretsManager::Secret",
    // The specification does not name these.
    "AWS::AmazonMQ::Broker",
    "AWS::Cassandra::Table",
    "AWS::CodeArtifact::Repository",
    "AWS::CodeCommit::Repository",
    "AWS::Cognito::IdentityPool",
    "AWS::DSQL::Cluster",
    "AWS::DocDBElastic::Cluster",
    "AWS::ECR::Repository",
    "AWS::ElastiCache::ServerlessCache",
    "AWS::FSx::Volume",
    "AWS::MSK::Cluster",
    "AWS::MSK::ServerlessCluster",
    "AWS::MemoryDB::Cluster",
    "AWS::NeptuneGraph::Graph",
    "AWS::OpenSearchServerless::Collection",
    "AWS::RedshiftServerless::Namespace",
    "AWS::Route53::HostedZone",
    "AWS::S3Express::DirectoryBucket",
    "AWS::S3Tables::Table",
    "AWS::S3Vectors::Index",
    "AWS::Timestream::InfluxDBInstance",
    "AWS::Timestream::Table",
];

/// The services whose resources can be recreated completely from a template, except for the types in [`WITH_DATA`] and
/// [`NOT_FULLY_RECREATABLE`].
const STATELESS_SERVICES: &[&str] = &[
    "ApiGateway",
    "ApiGatewayV2",
    "ApplicationAutoScaling",
    "AutoScaling",
    "CertificateManager",
    "CloudFront",
    "CloudWatch",
    "CodeBuild",
    "CodeDeploy",
    "EC2",
    "ECS",
    "ElasticLoadBalancingV2",
    "Events",
    "IAM",
    "KMS",
    "Lambda",
    "Logs",
    "Route53",
    "S3",
    "SNS",
    "SQS",
    "SSM",
    "Scheduler",
    "StepFunctions",
    "WAFv2",
];

/// The types of those services with something that a new resource would lack, such as an address or a disk.
const NOT_FULLY_RECREATABLE: &[&str] = &[
    "AWS::CloudFront::KeyValueStore",
    "AWS::EC2::EIP",
    "AWS::EC2::Instance",
    "AWS::EC2::KeyPair",
    "AWS::Events::Archive",
    "AWS::KMS::ReplicaKey",
];

/// The suffixes of the types that only configure a database, in any service, such as `AWS::RDS::DBSubnetGroup`.
const DATABASE_SETTING_SUFFIXES: &[&str] = &["OptionGroup", "ParameterGroup", "SubnetGroup"];

/// The names under which images have their root volume (Amazon EC2 User Guide, "Device names for volumes on Amazon EC2 instances").
const ROOT_DEVICES: &[&str] = &["sda1", "xvda"];

/// Whether it is known that the delete of a resource loses nothing. That is never so for a custom resource, whose handler may
/// delete anything.
pub(crate) fn is_stateless(type_name: &str) -> bool {
    let Some((service, name)) = type_name.strip_prefix("AWS::").and_then(|rest| rest.split_once("::")) else {
        return false;
    };

    let is_of_stateless_family = STATELESS_SERVICES.contains(&service)
        || DATABASE_SETTING_SUFFIXES.iter().any(|ending| name.ends_with(ending));
    is_of_stateless_family && !holds_data(type_name) && !NOT_FULLY_RECREATABLE.contains(&type_name)
}

/// Whether a resource is an instance with a [data volume](maps_data_volume), by its own properties or by a launch template of its stack.
/// `stack_resources` has the type, the physical id and the properties of each resource there.
pub(crate) fn has_data_volume<'s>(
    type_name: &str,
    properties: &Value,
    stack_resources: impl Iterator<Item = (&'s str, &'s str, &'s Value)>,
) -> bool {
    if type_name != "AWS::EC2::Instance" {
        return false;
    }

    if maps_data_volume(properties) {
        return true;
    }

    for (other_type, physical_id, other_properties) in stack_resources {
        let is_its_launch_template = other_type == "AWS::EC2::LaunchTemplate"
            && names_launch_template(&properties["LaunchTemplate"], physical_id, other_properties);
        if is_its_launch_template && maps_data_volume(&other_properties["LaunchTemplateData"]) {
            return true;
        }
    }
    false
}

/// Whether the `reference` of an instance names a launch template, by its id or by its name.
fn names_launch_template(reference: &Value, physical_id: &str, launch_template: &Value) -> bool {
    reference["LaunchTemplateId"] == physical_id
        || launch_template.get("LaunchTemplateName") == Some(&reference["LaunchTemplateName"])
}

/// Whether the properties of an instance give it an EBS volume beside its root volume, which EC2 deletes together with it.
fn maps_data_volume(properties: &Value) -> bool {
    let Some(mappings) = properties["BlockDeviceMappings"].as_array() else { return false };
    mappings.iter().any(is_data_volume)
}

fn is_data_volume(mapping: &Value) -> bool {
    let volume = &mapping["Ebs"];
    if !volume.is_object() {
        return false;
    }

    let device = mapping["DeviceName"].as_str().unwrap_or_default().trim_start_matches("/dev/");
    let outlives_instance = json::scalar(&volume["DeleteOnTermination"]).is_some_and(|flag| flag == "false");
    !outlives_instance && !ROOT_DEVICES.contains(&device)
}

/// Whether a type is known to hold data. `false` does not mean that a delete loses nothing, which only `is_stateless`
/// tells.
pub fn holds_data(type_name: &str) -> bool {
    WITH_DATA.contains(&type_name)
}

/// Whether the app depends on the data in a resource. A log group is excluded: the app works as well with an empty one,
/// and it is often named after its writer, and so replaced with it.
pub(crate) fn holds_data_of_app(type_name: &str) -> bool {
    holds_data(type_name) && type_name != "AWS::Logs::LogGroup"
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{is_stateless, maps_data_volume};

    #[test]
    fn a_type_is_stateless_only_if_that_is_known() {
        for type_name in ["AWS::EC2::SecurityGroup", "AWS::IAM::Role", "AWS::RDS::DBSubnetGroup"] {
            assert!(is_stateless(type_name), "{type_name}");
        }

        let others = ["AWS::S3::Bucket", "AWS::EC2::EIP", "AWS::Glue::Table", "Acme::EC2::Thing"];
        for type_name in others.into_iter().chain(["Custom::AWS", "AWS::CloudFormation::CustomResource"]) {
            assert!(!is_stateless(type_name), "{type_name}");
        }
    }

    #[test]
    fn an_instance_has_data_on_a_further_volume_that_goes_with_it() {
        for (mapping, has_data) in [
            (json!({ "DeviceName": "/dev/sdf", "Ebs": { "VolumeSize": 100 } }), true),
            (json!({ "DeviceName": "xvdb", "Ebs": { "DeleteOnTermination": true } }), true),
            (json!({ "DeviceName": "/dev/sdf", "Ebs": { "DeleteOnTermination": false } }), false),
            (json!({ "DeviceName": "/dev/xvda", "Ebs": { "VolumeSize": 100 } }), false),
            (json!({ "DeviceName": "/dev/sdb", "VirtualName": "ephemeral0" }), false),
        ] {
            let instance = json!({ "BlockDeviceMappings": [mapping] });
            assert_eq!(maps_data_volume(&instance), has_data, "{instance}");
        }
    }

    /// Otherwise the rollback after a failure or an alarm would find its data gone.
    #[test]
    fn no_type_with_data_is_deleted_before_its_replacement() {
        let goes_first =
            |name: &&&str| crate::schema::lookup(name).is_some_and(|schema| schema.delete_then_create);
        assert_eq!(super::WITH_DATA.iter().find(goes_first), None);
    }

    #[test]
    fn all_types_exist() {
        let unknown: Vec<_> = super::WITH_DATA
            .iter()
            .chain(super::NOT_FULLY_RECREATABLE)
            .filter(|name| !crate::schema::is_in_table(name))
            .collect();
        assert!(unknown.is_empty(), "{unknown:?}");
    }
}
