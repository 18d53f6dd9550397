//! AWS goes on with an update that nobody wants any more. Its rollback waits for that, and no other restore does.

use cdkd_e2e::{QUEUE, Stack, World, setting, world};
use cdkd_test_support::failures::end_delays;
use cdkd_test_support::{Json, Query};
use serde_json::{Value, json};

use crate::command_line::command::{folder, run, text};
use crate::failures::cancel::{start_until, wait_until};
use crate::resources::lifecycle::resources::resource;

const DATABASE: &str = "AWS::RDS::DBInstance";
const SERVICE: &str = "AWS::ECS::Service";
const SMALL: &str = "db.t3.micro";
const LARGE: &str = "db.r6g.large";
const WAITING: &str = "waits for AWS to finish a change";

/// Returns a setting with the class of a database, that database, and a queue. They are deployed in this order.
fn resources(class: &str) -> Value {
    let database = json!({
        "Engine": "postgres", "DBInstanceClass": class, "AllocatedStorage": "20", "MasterUsername": "owner",
        "ManageMasterUserPassword": true,
    });
    json!({
        "P": setting(&json!(class)),
        "Db": { "Type": DATABASE, "DependsOn": "P", "Properties": database },
        "Later": { "Type": QUEUE, "DependsOn": "Db", "Properties": { "VisibilityTimeout": class.len() } },
    })
}

/// Returns the class that RDS shows, and the one that is pending.
fn classes(world: &World, stack: &str) -> [Option<String>; 2] {
    let id = world.physical_id(stack, "Db");
    let found = world.aws.api().query(Query::Rds, "DescribeDBInstances", &[("DBInstanceIdentifier", &id)]);
    let found = found.unwrap();

    ["DBInstanceClass", "PendingModifiedValues/DBInstanceClass"]
        .map(|path| found.get(&format!("DBInstances/DBInstance/{path}")).map(str::to_owned))
}

/// Lets the next update of a resource last until [`end_delays`]. Returns the physical id.
fn delay_update(world: &World, stack: &str, logical_id: &str) -> String {
    let id = world.physical_id(stack, logical_id);
    world.fault(&json!({ "operation": "UPDATE", "match": id, "mode": "delay", "delay": 3000, "times": 1 }));
    id
}

/// Deploys a small database, and starts to resize it. Returns that execution.
fn start_resize(world: &World, stack: &str, input: Value) -> String {
    world.deploy(Stack::with(stack, &resources(SMALL)));
    let id = delay_update(world, stack, "Db");

    let execution = world.start_deploy(Stack::with(stack, &resources(LARGE)), input);
    wait_until("the resize has begun", || world.hits(&id) > 0);
    execution
}

#[track_caller]
fn check_is_small(world: &World, stack: &str) {
    end_delays(world.aws.api()).unwrap();
    assert_eq!(classes(world, stack), [Some(SMALL.to_owned()), None]);
    assert_eq!(world.deploy(Stack::with(stack, &resources(SMALL))).word(), "unchanged");
}

#[test]
fn a_cancelled_resize_is_rolled_back_after_its_end() {
    let world = world();
    let name = "CancelResize";
    let execution = start_resize(&world, name, json!({ "options": { "rollback": false } }));
    let mark = world.mark();

    let cancel = start_until(&world, &["cancel", name], &[WAITING]);
    wait_until("the setting is restored", || world.held(name) == SMALL);
    end_delays(world.aws.api()).unwrap();

    assert!(cancel.wait_with_output().unwrap().status.success());
    assert_eq!(world.aws.api().wait(&execution).unwrap().cause_json()["code"], "Cancelled");
    assert!(!world.mutations(mark).iter().any(|call| call.contains("Later")), "nothing more is started");
    check_is_small(&world, name);
}

#[test]
fn a_rollback_after_a_stop_restores_the_rest_before_a_resize_has_ended() {
    let world = world();
    let name = "StoppedResize";
    let execution = start_resize(&world, name, json!({}));
    world.aws.api().stop_execution(&execution).unwrap();

    let rollback = start_until(&world, &["rollback", name, "--yes", "--wait-in-line", "60"], &[WAITING]);
    wait_until("the setting is restored", || world.held(name) == SMALL);
    end_delays(world.aws.api()).unwrap();

    assert!(rollback.wait_with_output().unwrap().status.success());
    check_is_small(&world, name);
}

#[test]
fn a_deploy_waits_for_a_resize_whose_request_somebody_has_cancelled() {
    let world = world();
    let api = world.aws.api();
    let name = "ForeignCancel";
    let execution = start_resize(&world, name, json!({}));
    api.stop_execution(&execution).unwrap();

    let filter = json!({ "ResourceRequestStatusFilter": { "Operations": ["UPDATE"], "OperationStatuses": ["IN_PROGRESS"] } });
    let listed = api.json(Json::CloudControl, "ListResourceRequests", &filter).unwrap();
    let token = &listed["ResourceRequestStatusSummaries"][0]["RequestToken"];
    api.json(Json::CloudControl, "CancelResourceRequest", &json!({ "RequestToken": token })).unwrap();

    let small = folder(&world, "foreign-cancel", &Stack::with(name, &resources(SMALL)).into());
    let deploy = start_until(&world, &["deploy", text(&small), "--wait-in-line", "60"], &[WAITING]);
    end_delays(api).unwrap();

    assert!(deploy.wait_with_output().unwrap().status.success());
    check_is_small(&world, name);
}

#[test]
fn a_resize_that_waits_for_the_maintenance_window_is_not_called_rolled_back() {
    let world = world();
    let name = "PendingResize";
    let patient = |class| {
        let mut resources = resources(class);
        resources["Db"]["Properties"]["ApplyImmediately"] = json!(false);
        resources
    };
    world.deploy(Stack::with(name, &patient(SMALL)));

    let mut broken = patient(LARGE);
    broken["Later"]["Properties"]["DelaySeconds"] = json!(100_000);
    let cause = world.try_deploy(Stack::with(name, &broken)).refused("ProvisioningFailed");

    let pending = format!("DBInstanceClass {LARGE}");
    assert!(cause.to_string().contains(&pending), "{cause}");
    assert_eq!(classes(&world, name), [Some(SMALL.to_owned()), Some(LARGE.to_owned())]);
    assert_eq!(world.held(name), SMALL);
    assert!(world.deploy(Stack::with(name, &patient(SMALL))).says(&pending));
}

#[test]
fn a_service_of_ecs_that_never_becomes_stable_is_rolled_back_at_once() {
    let world = world();
    let api = world.aws.api();
    let name = "CancelService";
    let app = |percent: u32| {
        let containers =
            json!({ "ContainerDefinitions": [{ "Name": "web", "Image": "web", "Memory": 128 }] });
        let service = json!({
            "Cluster": { "Ref": "Cluster" }, "TaskDefinition": { "Ref": "Task" }, "DesiredCount": 0,
            "DeploymentConfiguration": { "MaximumPercent": percent },
        });
        let resources = json!({
            "Cluster": { "Type": "AWS::ECS::Cluster" },
            "Task": resource("AWS::ECS::TaskDefinition", &containers),
            "Service": resource(SERVICE, &service),
        });
        Stack::with(name, &resources)
    };
    world.deploy(app(200));
    let id = delay_update(&world, name, "Service");

    world.start_deploy(app(150), json!({}));
    wait_until("the update has begun", || world.hits(&id) > 0);
    run(api, &["cancel", name]).shows("rolled back");

    let request =
        json!({ "cluster": world.physical_id(name, "Cluster"), "services": [id.split('|').next()] });
    let found = api.json(Json::Ecs, "DescribeServices", &request).unwrap();
    assert_eq!(found["services"][0]["deploymentConfiguration"]["maximumPercent"], 200, "{found}");
}
