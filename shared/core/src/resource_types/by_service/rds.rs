//! Facts that the schemas do not give about the resource types of RDS, and of the databases that have its API. Other
//! modules look them up with [`facts`](crate::resource_types::facts).
//!
//! Each entry sets only the fields in which its type differs from the defaults (`ORDINARY`). [`TypeFacts`] explains the
//! fields.

use serde_json::{Value, json};

use crate::json::strings;
use crate::resource_types::Service;
use crate::resource_types::{
    AttributeFacts, CloudFormationFacts, DeleteAction, DeleteFacts, DriftFacts, NameFacts, Naming, ORDINARY,
    RequestFacts, ServiceDelete, TimingFacts, TypeFacts, UpdateFacts, echoes,
};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::DocDB::DBCluster",
        attributes: AttributeFacts { more_attributes: &["Port"], ..AttributeFacts::ORDINARY },
        delete: DeleteFacts {
            // DocumentDB has the API of RDS.
            service_delete: Some(ServiceDelete::Action(&DELETE_CLUSTER)),
            ..DeleteFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::DocDB::DBClusterParameterGroup",
        names: NameFacts { naming: Naming::LowerCase("Name", 255), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::DocDB::DBInstance",
        delete: DeleteFacts {
            // DocumentDB has the API of RDS.
            service_delete: Some(ServiceDelete::Action(&DeleteAction { snapshot: None, ..DELETE_INSTANCE })),
            ..DeleteFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::DocDB::DBSubnetGroup",
        names: NameFacts { naming: Naming::LowerCase("DBSubnetGroupName", 255), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Neptune::DBCluster",
        names: NameFacts { naming: Naming::LowerCase("DBClusterIdentifier", 63), ..NameFacts::ORDINARY },
        delete: DeleteFacts {
            // Neptune has the API of RDS.
            service_delete: Some(ServiceDelete::Action(&DELETE_CLUSTER)),
            delete_options: Some(options_of_neptune_cluster),
            // Neptune's API refuses to delete a member of a global database.
            deleted_by_handler_with: Some("GlobalClusterIdentifier"),
            ..DeleteFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Neptune::DBClusterParameterGroup",
        names: NameFacts { naming: Naming::LowerCase("Name", 255), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Neptune::DBInstance",
        names: NameFacts { naming: Naming::LowerCase("DBInstanceIdentifier", 63), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Neptune::DBParameterGroup",
        names: NameFacts { naming: Naming::LowerCase("Name", 255), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Neptune::DBSubnetGroup",
        names: NameFacts { naming: Naming::LowerCase("DBSubnetGroupName", 255), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::RDS::DBCluster",
        names: NameFacts { naming: Naming::LowerCase("DBClusterIdentifier", 63), ..NameFacts::ORDINARY },
        timing: TimingFacts { typical_seconds: 300, update_minutes: 2160, ..TimingFacts::ORDINARY },
        update: UpdateFacts { only_grows: ONLY_GROWS, ..UpdateFacts::ORDINARY },
        delete: DeleteFacts {
            // Without a deletion policy, every cluster leaves a final snapshot.
            leaves_snapshot: Some(|_| true),
            service_delete: Some(ServiceDelete::Action(&DELETE_CLUSTER)),
            delete_options: Some(options_of_database),
            before_delete: Some(patch_to_leave_global_database),
            ..DeleteFacts::ORDINARY
        },
        drift: DriftFacts { changed_by_aws: &["EngineVersion"], ..DriftFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::RDS::DBClusterParameterGroup",
        drift: DriftFacts { respelled_switches: Some("Parameters"), ..DriftFacts::ORDINARY },
        names: NameFacts {
            naming: Naming::LowerCase("DBClusterParameterGroupName", 255),
            ..NameFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::RDS::DBInstance",
        names: NameFacts { naming: Naming::LowerCase("DBInstanceIdentifier", 63), ..NameFacts::ORDINARY },
        request: RequestFacts {
            drop_refused_echoes: Some(echoes::trim_db_instance),
            ..RequestFacts::ORDINARY
        },
        timing: TimingFacts { typical_seconds: 339, update_minutes: 2160, ..TimingFacts::ORDINARY },
        update: UpdateFacts { only_grows: ONLY_GROWS, ..UpdateFacts::ORDINARY },
        delete: DeleteFacts {
            // Only a stand-alone instance leaves a final snapshot by default.
            leaves_snapshot: Some(|properties| properties["DBClusterIdentifier"].is_null()),
            // RDS takes no final snapshot of a member of a cluster or of a read replica, and neither does
            // CloudFormation.
            no_snapshot_with: &[
                "DBClusterIdentifier",
                "SourceDBClusterIdentifier",
                "SourceDBInstanceIdentifier",
            ],
            service_delete: Some(ServiceDelete::Action(&DELETE_INSTANCE)),
            delete_options: Some(options_of_instance),
            ..DeleteFacts::ORDINARY
        },
        drift: DriftFacts { changed_by_aws: &["AllocatedStorage", "EngineVersion"], ..DriftFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::RDS::DBParameterGroup",
        drift: DriftFacts { respelled_switches: Some("Parameters"), ..DriftFacts::ORDINARY },
        names: NameFacts { naming: Naming::LowerCase("DBParameterGroupName", 255), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::RDS::DBProxyTargetGroup",
        delete: DeleteFacts {
            service_delete: Some(ServiceDelete::Action(&DEREGISTER_PROXY_TARGETS)),
            deleted_identifiers: Some(proxy_targets),
            ..DeleteFacts::ORDINARY
        },
        cloudformation: CloudFormationFacts {
            // The read and the delete of a target group need the name of its proxy, which Cloud Control does not pass
            // on (cloudformation-coverage-roadmap issue 2132).
            needs_template: true,
            ..CloudFormationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::RDS::DBSubnetGroup",
        names: NameFacts { naming: Naming::LowerCase("DBSubnetGroupName", 255), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::RDS::EventSubscription",
        names: NameFacts { naming: Naming::LowerCase("SubscriptionName", 255), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::RDS::GlobalCluster",
        names: NameFacts { naming: Naming::LowerCase("GlobalClusterIdentifier", 63), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::RDS::OptionGroup",
        names: NameFacts { naming: Naming::LowerCase("OptionGroupName", 255), ..NameFacts::ORDINARY },
        drift: DriftFacts { filled_by_aws: &["OptionConfigurations"], ..DriftFacts::ORDINARY },
        ..ORDINARY
    },
];

/// The properties that cannot be lowered. AWS's handlers also leave them alone in a rollback
/// (aws-cloudformation-resource-providers-rds, `Translator`).
const ONLY_GROWS: &[&str] = &["AllocatedStorage", "EngineVersion"];

const DEREGISTER_PROXY_TARGETS: DeleteAction = DeleteAction {
    service: Service::Rds,
    action: "DeregisterDBProxyTargets",
    identifier: &["DBProxyName", "DBClusterIdentifiers", "DBInstanceIdentifiers"],
    snapshot: None,
    skip_snapshot_parameter: None,
    describe: None,
};

/// Returns an identifier for each target to deregister: `PROXY|CLUSTER|` for a cluster, and `PROXY||INSTANCE` for an
/// instance. The target group itself needs no delete, because AWS deletes it with its proxy.
fn proxy_targets(_physical_id: &str, properties: &Value) -> Option<Vec<String>> {
    let proxy = properties["DBProxyName"].as_str()?;
    let clusters = strings(&properties["DBClusterIdentifiers"]).map(|cluster| format!("{proxy}|{cluster}|"));
    let instances =
        strings(&properties["DBInstanceIdentifiers"]).map(|instance| format!("{proxy}||{instance}"));
    Some(clusters.chain(instances).collect())
}

const DELETE_CLUSTER: DeleteAction = DeleteAction {
    service: Service::Rds,
    action: "DeleteDBCluster",
    identifier: &["DBClusterIdentifier"],
    snapshot: Some("FinalDBSnapshotIdentifier"),
    skip_snapshot_parameter: Some("SkipFinalSnapshot"),
    describe: Some(["DescribeDBClusters", "DBClusterIdentifier", "/DBClusters/DBCluster/Status"]),
};

const DELETE_INSTANCE: DeleteAction = DeleteAction {
    action: "DeleteDBInstance",
    identifier: &["DBInstanceIdentifier"],
    // `options_of_instance` sets `SkipFinalSnapshot` instead, and only for an instance outside of a cluster.
    skip_snapshot_parameter: None,
    describe: Some([
        "DescribeDBInstances",
        "DBInstanceIdentifier",
        "/DBInstances/DBInstance/DBInstanceStatus",
    ]),
    ..DELETE_CLUSTER
};

/// Returns the parameters with which cdkd calls the delete of RDS itself, or `None` if no parameter is needed.
///
/// Cloud Control always deletes the automated backups, and takes a final snapshot whatever the deletion policy says
/// (`decideSnapshotIdentifier` in `DeleteHandler.java` of aws-cloudformation-resource-providers-rds). So parameters are
/// needed to keep the backups, or to skip the snapshot.
fn options_of_database(properties: &Value, takes_snapshot: bool) -> Option<Value> {
    let mut options = serde_json::Map::new();
    if properties["DeleteAutomatedBackups"] == false {
        options.insert("DeleteAutomatedBackups".to_owned(), json!(false));
    }
    if !takes_snapshot {
        options.insert("SkipFinalSnapshot".to_owned(), json!(true));
    }
    if options.is_empty() { None } else { Some(options.into()) }
}

/// Like `options_of_database`, but returns `None` for a member of a cluster, which has neither backups nor snapshots of
/// its own.
fn options_of_instance(properties: &Value, takes_snapshot: bool) -> Option<Value> {
    let is_in_cluster = !properties["DBClusterIdentifier"].is_null();
    if is_in_cluster {
        return None;
    }
    options_of_database(properties, takes_snapshot)
}

/// Like `options_of_database`, but returns `None` for a member of a global database, so that cdkd does not call
/// Neptune's API itself.
///
/// Neptune refuses to delete a member, and no update can take a cluster out of its global database. Only the delete
/// handler can take it out (`rds:RemoveFromGlobalCluster` in the handler's permissions).
fn options_of_neptune_cluster(properties: &Value, takes_snapshot: bool) -> Option<Value> {
    if is_in_global_database(properties) {
        return None;
    }
    options_of_database(properties, takes_snapshot)
}

/// Returns the patch that takes a cluster out of its global database, because RDS refuses to delete a member. An empty
/// `GlobalClusterIdentifier` has that effect (AWS CloudFormation Template Reference, `AWS::RDS::DBCluster`).
fn patch_to_leave_global_database(properties: &Value) -> Option<Value> {
    // The delete of a protected cluster will fail, so it must not be taken out of its global database first.
    let is_protected = properties["DeletionProtection"] == true;
    if is_protected || !is_in_global_database(properties) {
        return None;
    }
    Some(json!([{ "op": "add", "path": "/GlobalClusterIdentifier", "value": "" }]))
}

fn is_in_global_database(cluster: &Value) -> bool {
    cluster["GlobalClusterIdentifier"].as_str().is_some_and(|database| !database.is_empty())
}
