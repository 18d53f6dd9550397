//! A delete obeys the template, although Cloud Control gives a handler only the identifier.

#![allow(clippy::unwrap_used, reason = "what goes wrong in a test's own helpers fails the test")]

use cdkd_e2e::{Stack, World, says, world, world_of_cloud_control, world_with_time_limit};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::{Json, Query};
use serde_json::json;

use crate::lifecycle::resources::resource;
use crate::single_resource_stacks::single_resource_stacks;

const NAMESPACE: &str = "AWS::RedshiftServerless::Namespace";

/// Deploys a namespace that asks for a last snapshot. Returns the question whether it exists.
fn deploy_namespace<'w>(world: &'w World, stack: &str) -> impl Fn() -> bool + 'w {
    let name = stack.to_lowercase();
    let properties = json!({ "NamespaceName": name, "FinalSnapshotName": "last" });
    world.deploy(Stack::with(stack, &json!({ "Data": resource(NAMESPACE, &properties) })));

    let request = json!({ "TypeName": NAMESPACE, "Identifier": name });
    move || world.aws.api().json(Json::CloudControl, "GetResource", &request).is_ok()
}

#[test]
fn a_write_only_option_reaches_the_service() {
    let world = world_of_cloud_control();
    let name = "DeleteWindow";
    world.deploy(Stack::with(
        name,
        &json!({ "Key": resource("AWS::KMS::Key", &json!({ "PendingWindowInDays": 7 })) }),
    ));
    let request = json!({ "KeyId": world.physical_id(name, "Key") });
    world.destroy(name);

    let key = world.aws.api().json(Json::Kms, "DescribeKey", &request).unwrap()["KeyMetadata"].take();
    let days = (key["DeletionDate"].as_f64().unwrap() - key["CreationDate"].as_f64().unwrap()) / 86_400.0;
    assert!((6.0..8.0).contains(&days), "{key}");
    assert_eq!(single_resource_stacks(&world, name), [""; 0]);
}

#[test]
fn a_resource_stays_if_its_last_snapshot_cannot_be_asked_for() {
    let world = world();
    let name = "DeleteKeeps";
    let exists = deploy_namespace(&world, name);

    let refusal = world.rule(FaultRule::on("cloudformation", "CreateChangeSet").answer(
        400,
        "ValidationError",
        "not now",
    ));
    says(&world.try_destroy(&[name]).refused("ProvisioningFailed"), &["FinalSnapshotName", "not now"]);
    assert!(exists());

    drop(refusal);
    world.destroy(name);
    assert!(!exists());
}

#[test]
fn a_delete_through_a_stack_goes_on_after_a_death() {
    let world = world_with_time_limit(15);
    for action in ["ExecuteChangeSet", "DeleteStack"] {
        let name = format!("Dies{action}");
        let exists = deploy_namespace(&world, &name);

        let death = world.rule(FaultRule::on("cloudformation", action).times(1).kill_after());
        world.destroy(&name);
        assert!(death.fired() == 1 && !exists());
        assert_eq!(single_resource_stacks(&world, &name), [""; 0]);
    }
}

#[test]
fn a_database_that_is_to_be_destroyed_leaves_no_snapshot() {
    let world = world();
    let name = "DeleteDatabases";
    let instance =
        json!({ "Engine": "postgres", "DBInstanceClass": "db.t3.micro", "AllocatedStorage": "20" });
    let mut resources = json!({
        "Instance": resource("AWS::RDS::DBInstance", &instance),
        "Cluster": resource("AWS::RDS::DBCluster", &json!({ "Engine": "aurora-postgresql" })),
    });
    for id in ["Instance", "Cluster"] {
        resources[id]["DeletionPolicy"] = json!("Delete");
    }
    let count = |kind: &str| {
        let found = world.aws.api().query(Query::Rds, &format!("Describe{kind}s"), &[]).unwrap();
        found.all(&format!("{kind}s/{kind}")).len()
    };
    let kinds = ["DBSnapshot", "DBClusterSnapshot", "DBInstance", "DBCluster"];
    let before = kinds.map(count);

    world.deploy(Stack::with(name, &resources));
    world.destroy(name);
    assert_eq!(kinds.map(count), before);
}
