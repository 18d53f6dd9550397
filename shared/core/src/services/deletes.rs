//! Deletes that Cloud Control cannot carry out.
//!
//! - With `DeletionPolicy: Snapshot`, a last snapshot of the data stays. The services of databases and caches take it with the
//!   request that deletes, so it has everything that was ever written. EC2 does not: there the volume is deleted once its
//!   snapshot is complete.
//! - The command line tool creates some resources that Cloud Control does not support. cdkd makes each such resource in a
//!   [single-resource stack](crate::plan::single_resource_stack), but those of the tool have none.
//!
//! Source: AWS CloudFormation Template Reference, "`DeletionPolicy` attribute", which lists the types with snapshots.

use serde_json::{Map, Value, json};

use super::ec2_security_group::permission;
use super::{Service, ServiceAnswer, ServiceRequest};

/// How a service deletes resources of a type.
struct DeletedType {
    name: &'static str,
    service: Service,
    action: &'static str,
    /// The parameters for the parts of the identifier. One whose name ends with `s` has a list.
    identifier: &'static [&'static str],
    /// The parameter with the name of the last snapshot.
    snapshot: Option<&'static str>,
    /// The parameter that declines a snapshot, if the service requires it. Cloud Control knows it for its types.
    no_snapshot: Option<&'static str>,
    /// The action that describes the resource until it is gone, its parameter, and where the status stands in the answer.
    describe: Option<[&'static str; 3]>,
}

const VOLUME: &str = "AWS::EC2::Volume";

const CLUSTER: DeletedType = DeletedType {
    name: "AWS::RDS::DBCluster",
    service: Service::Rds,
    action: "DeleteDBCluster",
    identifier: &["DBClusterIdentifier"],
    snapshot: Some("FinalDBSnapshotIdentifier"),
    no_snapshot: Some("SkipFinalSnapshot"),
    describe: Some(["DescribeDBClusters", "DBClusterIdentifier", "/DBClusters/DBCluster/Status"]),
};

const INSTANCE: DeletedType = DeletedType {
    name: "AWS::RDS::DBInstance",
    action: "DeleteDBInstance",
    identifier: &["DBInstanceIdentifier"],
    no_snapshot: None,
    describe: Some([
        "DescribeDBInstances",
        "DBInstanceIdentifier",
        "/DBInstances/DBInstance/DBInstanceStatus",
    ]),
    ..CLUSTER
};

const CACHE: DeletedType = DeletedType {
    name: "AWS::ElastiCache::CacheCluster",
    service: Service::ElastiCache,
    action: "DeleteCacheCluster",
    identifier: &["CacheClusterId"],
    snapshot: Some("FinalSnapshotIdentifier"),
    no_snapshot: None,
    describe: Some([
        "DescribeCacheClusters",
        "CacheClusterId",
        "/CacheClusters/CacheCluster/CacheClusterStatus",
    ]),
};

const TYPES: [DeletedType; 13] = [
    // DocumentDB and Neptune have the API of RDS.
    DeletedType { name: "AWS::DocDB::DBCluster", ..CLUSTER },
    DeletedType { name: "AWS::DocDB::DBInstance", snapshot: None, ..INSTANCE },
    DeletedType {
        name: REPOSITORY,
        service: Service::Ecr,
        action: "DeleteRepository",
        identifier: &["repositoryName"],
        snapshot: None,
        no_snapshot: None,
        describe: None,
    },
    CACHE,
    DeletedType {
        name: "AWS::ElastiCache::ReplicationGroup",
        action: "DeleteReplicationGroup",
        identifier: &["ReplicationGroupId"],
        describe: Some([
            "DescribeReplicationGroups",
            "ReplicationGroupId",
            "/ReplicationGroups/ReplicationGroup/Status",
        ]),
        ..CACHE
    },
    DeletedType {
        name: "AWS::EMR::Cluster",
        service: Service::Emr,
        action: "TerminateJobFlows",
        identifier: &["JobFlowIds"],
        snapshot: None,
        no_snapshot: None,
        describe: Some(["DescribeCluster", "ClusterId", "/Cluster/Status/State"]),
    },
    DeletedType {
        name: "AWS::FSx::FileSystem",
        service: Service::Fsx,
        action: "DeleteFileSystem",
        identifier: &["FileSystemId"],
        snapshot: None,
        no_snapshot: None,
        describe: Some(["DescribeFileSystems", "FileSystemIds", "/FileSystems/0/Lifecycle"]),
    },
    DeletedType {
        name: ACCESS_KEY,
        service: Service::Iam,
        action: "DeleteAccessKey",
        identifier: &["UserName", "AccessKeyId"],
        snapshot: None,
        no_snapshot: None,
        describe: None,
    },
    DeletedType {
        name: MEMBERSHIP,
        service: Service::Iam,
        action: "RemoveUserFromGroup",
        identifier: &["GroupName", "UserName"],
        snapshot: None,
        no_snapshot: None,
        describe: None,
    },
    DeletedType { name: "AWS::Neptune::DBCluster", ..CLUSTER },
    CLUSTER,
    INSTANCE,
    DeletedType {
        name: "AWS::Redshift::Cluster",
        service: Service::Redshift,
        action: "DeleteCluster",
        identifier: &["ClusterIdentifier"],
        snapshot: Some("FinalClusterSnapshotIdentifier"),
        no_snapshot: None,
        describe: Some(["DescribeClusters", "ClusterIdentifier", "/Clusters/Cluster/ClusterStatus"]),
    },
];

const REPOSITORY: &str = "AWS::ECR::Repository";

/// Returns parameters of a delete that Cloud Control does not know, because they are write-only: it could not delete a repository with
/// images (cloudformation-coverage-roadmap issue 2046), and would delete the backups of a database. Returns `null` if there are none.
pub fn options(type_name: &str, properties: &Value, takes_snapshot: bool) -> Value {
    match type_name {
        REPOSITORY if properties["EmptyOnDelete"] == true => json!({ "force": true }),
        "AWS::RDS::DBCluster" | "AWS::RDS::DBInstance" if properties["DeleteAutomatedBackups"] == false => {
            let mut options = json!({ "DeleteAutomatedBackups": false });
            if !takes_snapshot {
                options["SkipFinalSnapshot"] = json!(true);
            }
            options
        }
        _ => Value::Null,
    }
}

/// Returns the update that a cluster needs before its service can delete it: RDS deletes no member of a global database. Cloud Control
/// removes the cluster from it if the identifier is empty (AWS CloudFormation Template Reference, `AWS::RDS::DBCluster`).
pub fn preparation(type_name: &str, properties: &Value) -> Option<Value> {
    let is_member =
        properties["GlobalClusterIdentifier"].as_str().is_some_and(|database| !database.is_empty());
    // RDS refuses to delete a protected cluster, which then has to stay in its database.
    let is_deleted = properties["DeletionProtection"] != true;
    (type_name == CLUSTER.name && is_member && is_deleted)
        .then(|| json!([{ "op": "add", "path": "/GlobalClusterIdentifier", "value": "" }]))
}

const ACCESS_KEY: &str = "AWS::IAM::AccessKey";
const MEMBERSHIP: &str = "AWS::IAM::UserToGroupAddition";

/// A rule of a security group. Early versions of the command line tool have not recorded its id.
const RULE: &str = "AWS::EC2::SecurityGroupIngress";

/// Returns the group and the permission of a rule without an id, as [`begin`] needs them.
pub fn rule(type_name: &str, physical_id: &str, properties: &Value) -> Option<String> {
    if type_name != RULE || !physical_id.starts_with("sg-") {
        return None;
    }
    let mut rule = properties.clone();
    let group = rule.as_object_mut()?.shift_remove("GroupId")?;
    let owner = rule.as_object_mut()?.shift_remove("SourceSecurityGroupOwnerId");
    let mut permission = permission(&rule).ok()?;
    if let Some(owner) = owner {
        permission["UserIdGroupPairs"][0]["UserId"] = owner;
    }
    Some(format!("{}|{permission}", group.as_str()?))
}

/// Whether an identifier is one of [`rule`].
pub fn is_rule(type_name: &str, identifier: &str) -> bool {
    type_name == RULE && identifier.contains("|{")
}

/// Types of which nothing is left to delete: a schema belongs to its API, and a handle is a URL.
const NOTHING: [&str; 2] = ["AWS::AppSync::GraphQLSchema", "AWS::CloudFormation::WaitConditionHandle"];

fn find(type_name: &str) -> Option<&'static DeletedType> {
    TYPES.iter().find(|known| known.name == type_name)
}

/// Whether the service goes on with a delete after it has answered.
pub fn takes_time(type_name: &str) -> bool {
    find(type_name).is_some_and(|known| known.describe.is_some())
}

/// Whether a last snapshot can be taken of resources of this type.
pub fn takes_snapshot(type_name: &str) -> bool {
    type_name == VOLUME || find(type_name).is_some_and(|known| known.snapshot.is_some())
}

/// Returns the identifiers of what has to be deleted of a resource without a single-resource stack. Returns `None` if cdkd cannot
/// delete resources of this type.
pub fn identifiers(type_name: &str, physical_id: &str, properties: &Value) -> Option<Vec<String>> {
    if NOTHING.contains(&type_name) {
        return Some(Vec::new());
    }
    find(type_name)?;
    if type_name == ACCESS_KEY {
        return Some(vec![format!("{}|{physical_id}", properties["UserName"].as_str()?)]);
    }
    if type_name != MEMBERSHIP {
        return Some(vec![physical_id.to_owned()]);
    }
    let group = properties["GroupName"].as_str()?;
    let users = properties["Users"].as_array()?.iter().filter_map(Value::as_str);
    Some(users.map(|user| format!("{group}|{user}")).collect())
}

/// Returns a name for the last snapshot of a resource. All of these services accept it.
pub fn snapshot_name(stack: &str, logical_id: &str, mark: &str) -> String {
    let part = |text: &str, length: usize| -> String {
        text.chars().filter(char::is_ascii_alphanumeric).take(length).collect()
    };
    format!("{}-{}-{mark}", part(stack, 16), part(logical_id, 16)).to_lowercase()
}

fn parameter(name: &str, value: &str) -> (String, Value) {
    (name.to_owned(), if name.ends_with('s') { json!([value]) } else { json!(value) })
}

/// Returns the request that begins to delete a resource, or the snapshot of a volume. `snapshot` is the name of the last one, and
/// `options` are those of [`options`].
pub fn begin(type_name: &str, identifier: &str, snapshot: Option<&str>, options: &Value) -> ServiceRequest {
    if type_name == RULE {
        let (group, permission) = identifier.split_once('|').unwrap_or_default();
        let permission: Value = serde_json::from_str(permission).unwrap_or_default();
        let input = json!({ "GroupId": group, "IpPermissions": [permission] });
        return ServiceRequest { service: Service::Ec2, action: "RevokeSecurityGroupIngress", input };
    }
    let Some(known) = find(type_name) else {
        let tags = json!([{ "ResourceType": "snapshot", "Tags": [{ "Key": "Name", "Value": snapshot }] }]);
        let input = json!({ "VolumeId": identifier, "TagSpecifications": tags });
        return ServiceRequest { service: Service::Ec2, action: "CreateSnapshot", input };
    };
    let parts = known.identifier.iter().zip(identifier.split('|'));
    let mut input: Map<String, Value> = parts.map(|(name, part)| parameter(name, part)).collect();
    match (snapshot, known.snapshot, known.no_snapshot) {
        (Some(name), Some(parameter), _) => drop(input.insert(parameter.to_owned(), json!(name))),
        (None, _, Some(parameter)) => drop(input.insert(parameter.to_owned(), json!(true))),
        _ => {}
    }
    input.extend(options.as_object().cloned().unwrap_or_default());
    ServiceRequest { service: known.service, action: known.action, input: Value::Object(input) }
}

/// Returns the request that tells how far the delete is, unless [`begin`] was all. `snapshot` is that of a volume.
pub fn look(type_name: &str, identifier: &str, snapshot: &str) -> Option<ServiceRequest> {
    if type_name == RULE {
        return None;
    }
    let Some(known) = find(type_name) else {
        let input = json!({ "SnapshotIds": [snapshot] });
        return Some(ServiceRequest { service: Service::Ec2, action: "DescribeSnapshots", input });
    };
    let [action, name, _] = known.describe?;
    let input = Value::Object([parameter(name, identifier)].into_iter().collect());
    Some(ServiceRequest { service: known.service, action, input })
}

/// Returns the request that deletes a volume after its snapshot.
pub fn end(type_name: &str, identifier: &str) -> Option<ServiceRequest> {
    let input = json!({ "VolumeId": identifier });
    (type_name == VOLUME).then_some(ServiceRequest { service: Service::Ec2, action: "DeleteVolume", input })
}

/// Whether a service refuses a request because the resource does not exist.
pub fn is_missing(code: &str) -> bool {
    code.contains("NotFound") || code == "NoSuchEntity"
}

/// What the answer to [`look`] says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// The resource does not exist any more, or the snapshot of a volume is complete.
    Done,
    /// The service is deleting the resource, or takes the snapshot of a volume.
    UnderWay,
    /// Anything else, with the status. A service may show it for a while after it has accepted the request.
    Other(String),
}

/// Reads the answer to [`look`].
pub fn state(type_name: &str, answer: &ServiceAnswer) -> State {
    let answer = match answer {
        Ok(answer) => answer,
        // A missing snapshot does not mean that its volume may be deleted.
        Err(refusal) if is_missing(&refusal.code) && type_name != VOLUME => return State::Done,
        Err(refusal) => return State::Other(refusal.message.clone()),
    };
    let place =
        find(type_name).and_then(|known| known.describe).map_or("/snapshotSet/0/status", |[.., place]| place);
    match answer.pointer(place).and_then(Value::as_str).unwrap_or("not known") {
        "completed" | "TERMINATED" | "TERMINATED_WITH_ERRORS" => State::Done,
        "deleting" | "DELETING" | "TERMINATING" | "final-snapshot" | "pending" | "snapshotting" => {
            State::UnderWay
        }
        state => State::Other(state.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::single_resource_stack::is_made_by_cloudformation;
    use crate::services::Refusal;

    const DATABASE: &str = "AWS::RDS::DBInstance";

    /// The local AWS checks the requests against the models of the services.
    #[test]
    fn the_requests_that_delete() {
        let asked =
            |request: ServiceRequest| format!("{:?} {} {}\n", request.service, request.action, request.input);
        let told = TYPES.iter().map(|known| known.name).chain([VOLUME]).flat_map(|name| {
            let has_parts = find(name).is_some_and(|known| known.identifier.len() > 1);
            let identifier = if has_parts { "user|id0123456789abcdef" } else { "fs-0123456789" };
            let plain = is_made_by_cloudformation(name).then(|| begin(name, identifier, None, &Value::Null));
            let last = takes_snapshot(name).then(|| begin(name, identifier, Some("name"), &Value::Null));
            let requests = [plain, last, look(name, identifier, "name"), end(name, identifier)];
            let head = format!("\n# delete {name}\n");
            [head].into_iter().chain(requests.into_iter().flatten().map(asked))
        });
        let permission = json!({ "IpProtocol": "tcp", "FromPort": 443, "ToPort": 443, "IpRanges": [{ "CidrIp": "10.0.0.0/8" }] });
        let rule = asked(begin(RULE, &format!("sg-1|{permission}"), None, &Value::Null));
        let with_options = [
            (REPOSITORY, json!({"EmptyOnDelete": true})),
            (DATABASE, json!({"DeleteAutomatedBackups": false})),
        ];
        let with_options = with_options.map(|(name, properties)| {
            let request = begin(name, "one", None, &options(name, &properties, false));
            format!("\n# delete {name} with options\n{}", asked(request))
        });
        insta::assert_snapshot!(
            told.chain([format!("\n# delete {RULE}\n{rule}")]).chain(with_options).collect::<String>()
        );
    }

    #[test]
    fn a_cluster_leaves_its_global_database_before_it_is_deleted() {
        let member = json!({ "GlobalClusterIdentifier": "world" });
        let guarded = json!({ "GlobalClusterIdentifier": "world", "DeletionProtection": true });
        for (type_name, properties, expected) in [
            (CLUSTER.name, &member, true),
            (CLUSTER.name, &guarded, false),
            (CLUSTER.name, &json!({ "GlobalClusterIdentifier": "" }), false),
            (CLUSTER.name, &json!({}), false),
            (DATABASE, &member, false),
        ] {
            assert_eq!(preparation(type_name, properties).is_some(), expected, "{type_name} {properties}");
        }
    }

    #[test]
    fn what_is_deleted_of_a_resource_that_has_no_stack() {
        let of = |type_name: &str, properties: Value| identifiers(type_name, "id", &properties);
        assert_eq!(of("AWS::DocDB::DBCluster", json!({})), Some(vec!["id".to_owned()]));
        assert_eq!(of("AWS::AppSync::GraphQLSchema", json!({})), Some(Vec::new()));
        let members = json!({"GroupName": "g", "Users": ["a", "b"]});
        assert_eq!(of(MEMBERSHIP, members), Some(vec!["g|a".to_owned(), "g|b".to_owned()]));
        assert_eq!(of(ACCESS_KEY, json!({"UserName": "u"})), Some(vec!["u|id".to_owned()]));
        assert_eq!(of("AWS::Glue::Classifier", json!({})), None);
    }

    #[test]
    fn p12_a_service_tells_when_the_resource_is_gone_and_its_snapshot_complete() {
        assert!(takes_snapshot(DATABASE) && takes_snapshot(VOLUME) && !takes_snapshot("AWS::EMR::Cluster"));
        assert_eq!(snapshot_name("My-Shop", "Db", "0a1b"), "myshop-db-0a1b");

        let refused = |code: &str| Err(Refusal { code: code.to_owned(), message: "no".to_owned() });
        let other = |state: &str| State::Other(state.to_owned());
        let of_database =
            |state: &str| Ok(json!({"DBInstances": {"DBInstance": {"DBInstanceStatus": state}}}));
        let of_volume = |state: &str| Ok(json!({"snapshotSet": [{"status": state}]}));
        for (type_name, answer, expected) in [
            (DATABASE, refused("DBInstanceNotFound"), State::Done),
            (DATABASE, refused("AccessDenied"), other("no")),
            (DATABASE, of_database("deleting"), State::UnderWay),
            (DATABASE, of_database("available"), other("available")),
            (DATABASE, Ok(json!({})), other("not known")),
            (VOLUME, of_volume("pending"), State::UnderWay),
            (VOLUME, of_volume("completed"), State::Done),
            (VOLUME, refused("InvalidSnapshot.NotFound"), other("no")),
            (VOLUME, Ok(json!({"snapshotSet": ""})), other("not known")),
        ] {
            assert_eq!(state(type_name, &answer), expected, "{type_name} {answer:?}");
        }
    }
}
