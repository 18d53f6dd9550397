//! Nothing is deleted or replaced that the plan did not show as such, and results name what stays in AWS.

use cdkd_e2e::{Handler, QUEUE, Stack, World, consumer, success, world};
use cdkd_test_support::Query;
use serde_json::{Value, json};

use super::outside::get;
use super::resources::{resource, table, trust};
use super::runs::{document, plan, roll_back, steps};

const VPC: &str = "AWS::EC2::VPC";

/// Returns a stack that exports the physical id of its resource `It` under its own name.
fn exporter(name: &str, resource: &Value) -> Stack {
    let outputs = json!({ "It": { "Value": { "Ref": "It" }, "Export": { "Name": name } } });
    Stack::new(name, &json!({ "Resources": { "It": resource }, "Outputs": outputs }))
}

#[track_caller]
fn check_only_updates(world: &World, mark: u64) {
    let calls = world.mutations(mark);
    assert!(calls.iter().all(|call| call.starts_with("Update")), "{calls:#?}");
}

/// Returns a network. Its tenancy is conditionally create-only.
fn network(tenancy: &str) -> Value {
    resource(VPC, &json!({ "CidrBlock": "10.7.0.0/16", "InstanceTenancy": tenancy }))
}

fn tenancy(world: &World, id: &str) -> Option<String> {
    let found = world.aws.api().query(Query::Ec2, "DescribeVpcs", &[("VpcId.1", id)]).ok()?;
    found.get("vpcSet/item/instanceTenancy").map(str::to_owned)
}

#[test]
fn the_authentication_mode_of_a_cluster_changes_in_place() {
    let world = world();
    let name = "ClusterAccess";
    let app = |mode: &str| {
        let resources = json!({
            "Role": resource("AWS::IAM::Role", &json!({ "AssumeRolePolicyDocument": trust("eks") })),
            "Cluster": { "Type": "AWS::EKS::Cluster", "Properties": {
                "RoleArn": { "Fn::GetAtt": ["Role", "Arn"] },
                "ResourcesVpcConfig": { "SubnetIds": ["subnet-00000001", "subnet-00000002"] },
                "AccessConfig": { "BootstrapClusterCreatorAdminPermissions": true, "AuthenticationMode": mode },
            } },
        });
        Stack::with(name, &resources)
    };
    world.deploy(app("API_AND_CONFIG_MAP"));
    let path = format!("/clusters/{}", world.physical_id(name, "Cluster"));
    let mode = || get(&world, "eks", &path).unwrap()["cluster"]["accessConfig"]["authenticationMode"].take();
    assert_eq!(mode(), "API_AND_CONFIG_MAP");
    let mark = world.mark();
    world.deploy(app("API"));
    check_only_updates(&world, mark);
    assert_eq!(mode(), "API");
}

#[test]
fn an_update_that_does_not_stabilize_replaces_nothing() {
    const CHECK: &str = "AWS::Route53::HealthCheck";
    let world = world();
    let app = |path: &str| {
        let config =
            json!({ "Type": "HTTP", "FullyQualifiedDomainName": "example.com", "ResourcePath": path });
        Stack::with("Unstable", &json!({ "Check": resource(CHECK, &json!({ "HealthCheckConfig": config })) }))
    };
    world.deploy(app("/one"));
    world.fault(&json!({
        "type": CHECK, "operation": "UPDATE", "match": "/two", "mode": "event", "after": true, "times": null,
        "error": { "HandlerErrorCode": "NotStabilized", "StatusMessage": "not today" },
    }));
    let mark = world.mark();
    let run = world.try_deploy(app("/two"));
    check_only_updates(&world, mark);
    run.refused("ProvisioningFailed");
}

#[test]
fn the_plan_says_that_a_table_with_another_key_is_replaced() {
    let world = world();
    world.deploy(exporter("KeyPlanned", &table("id")));
    let run = plan(&world, exporter("KeyPlanned", &table("other")));
    let text = document(&world, &run, "plan.txt");
    assert!(!text.contains("may be replaced") && text.contains("lost"), "{text}");
    assert_eq!(world.result(&run)["shown"][0]["resources"][0]["operation"], "replace");
}

#[test]
fn a_new_key_deletes_the_old_table_after_the_consumer_in_the_run_has_moved() {
    let world = world();
    world.give_up_data();
    let name = "KeyMoved";
    let app = |key: &str| [exporter(name, &table(key)), consumer("KeyFollower", &[name])];
    world.deploy(app("id"));
    let old = world.held("KeyFollower");
    let mark = world.mark();
    let run = world.deploy(app("other"));
    let api = world.aws.api();
    let new = world.held("KeyFollower");
    assert_eq!(api.table(&new).unwrap().unwrap()["KeySchema"][0]["AttributeName"], "other");
    assert_eq!(api.table(&old).unwrap(), None);
    let calls = world.mutations(mark);
    let at = |start: &str| calls.iter().position(|call| call.starts_with(start)).unwrap();
    assert!(
        at("UpdateResource AWS::SSM::Parameter") < at("DeleteResource AWS::DynamoDB::Table"),
        "{calls:#?}"
    );
    assert_eq!(steps(&world, &run, "replace"), [new]);
}

#[test]
fn a_conditional_change_passes_while_others_import_only_if_aws_makes_it_in_place() {
    let world = world();
    let name = "Tenancy";
    let app = |tenancy: &str| exporter(name, &network(tenancy));
    world.deploy([app("dedicated"), consumer("Tenant", &[name])]);
    let old = world.held("Tenant");
    let mark = world.mark();
    world.deploy(app("default"));
    check_only_updates(&world, mark);

    world.fault(&json!({ "type": VPC, "operation": "UPDATE", "match": old, "mode": "conditionalCreateOnly", "times": null }));
    let run = plan(&world, app("dedicated"));
    assert!(document(&world, &run, "plan.txt").contains("may be replaced"));
    assert_eq!(world.result(&run)["shown"][0]["resources"][0]["mayReplace"], true);
    world.try_deploy(app("dedicated")).refused("StackHasActiveImportsError");
    assert_eq!(tenancy(&world, &old).as_deref(), Some("default"));

    let mark = world.mark();
    world.deploy([app("dedicated"), consumer("Tenant", &[name])]);
    assert_eq!(
        [&old, &world.held("Tenant")].map(|id| tenancy(&world, id)),
        [None, Some("dedicated".to_owned())]
    );
    let calls = world.mutations(mark);
    let at = |start: &str| calls.iter().position(|call| call.starts_with(start)).unwrap();
    assert!(at("UpdateResource AWS::SSM::Parameter") < at("Delete"), "{calls:#?}");
}

#[test]
fn e24_cloudformation_replaces_nothing_that_a_stack_outside_of_the_run_imports() {
    const CLUSTER: &str = "AWS::DocDB::DBCluster";
    let world = world();
    world.give_up_data();
    let name = "Unannounced";
    let cluster = |days: u32| {
        json!({ "Type": CLUSTER, "UpdateReplacePolicy": "Delete", "Properties": {
            "MasterUsername": "owner", "MasterUserPassword": "only-a-sample", "BackupRetentionPeriod": days,
        } })
    };
    let retention = |id: &str| {
        let all = world.aws.api().query(Query::Rds, "DescribeDBClusters", &[]).unwrap();
        let found = all
            .all("DBClusters/DBCluster")
            .into_iter()
            .find(|cluster| cluster.get("DBClusterIdentifier") == Some(id))?;
        found.get("BackupRetentionPeriod").map(str::to_owned)
    };
    let reader = || consumer("UnannouncedReader", &[name]);
    world.deploy([exporter(name, &cluster(1)), reader()]);
    let old = world.held("UnannouncedReader");
    world.deploy(exporter(name, &cluster(2)));

    world.fault(&json!({ "type": CLUSTER, "mode": "replace", "times": null }));
    let run = world.try_deploy(exporter(name, &cluster(3)));
    assert_eq!(retention(&old).as_deref(), Some("2"), "{}", run.outcome);
    run.refused("StackHasActiveImportsError");

    world.deploy([exporter(name, &cluster(3)), reader()]);
    assert_eq!(retention(&world.held("UnannouncedReader")).as_deref(), Some("3"));
    assert_eq!(retention(&old), None);
}

/// Returns a handler whose physical ids are the property `Name`.
fn handler(world: &World, name: &str) -> Handler {
    Handler::new(world, name, |event| {
        Some(success(event, event["ResourceProperties"]["Name"].as_str()?, &json!({})))
    })
}

#[test]
fn a_custom_resource_cannot_change_its_type() {
    let world = world();
    let name = "CustomRetyped";
    let handler = handler(&world, name);
    let app = |kind: &str| {
        exporter(name, &resource(kind, &json!({ "ServiceToken": handler.token, "Name": "same" })))
    };
    world.deploy(app("Custom::Old"));
    plan(&world, app("Custom::New")).refused("UnsupportedResourceType");
    world.try_deploy(app("Custom::New")).refused("UnsupportedResourceType");
    assert_eq!(handler.take(), ["Create"]);
}

#[test]
fn a_rollback_keeps_a_replacement_that_is_to_be_retained() {
    let world = world();
    world.give_up_data();
    let name = "KeptReplacement";
    let resources = |queue: &str| json!({ "Queue": { "Type": QUEUE, "Properties": { "QueueName": queue }, "UpdateReplacePolicy": "Retain" } });
    world.deploy(Stack::with(name, &resources("kept-original")));
    let run = roll_back(&world, name, resources("kept-replacement"));
    assert_eq!(["kept-original", "kept-replacement"].map(|queue| world.queue_lives(queue)), [true, true]);
    let retained = steps(&world, &run, "retain");
    assert!(retained.iter().any(|url| url.ends_with("/kept-replacement")), "{retained:?}");

    let run = world.deploy(Stack::with(name, &resources("kept-successor")));
    let retained = steps(&world, &run, "retain");
    for queue in ["/kept-original", "/kept-replacement"] {
        assert!(retained.iter().any(|url| url.ends_with(queue) && world.queue_lives(url)), "{retained:?}");
    }
}
