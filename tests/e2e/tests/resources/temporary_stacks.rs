//! Updates that Cloud Control cannot make, and that CloudFormation makes in a temporary stack.

use std::time::Duration;

use cdkd_e2e::{Stack, World, world};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::Json;
use serde_json::{Value, json};

use crate::migration::adopt_production::{attribute, role};
use crate::migration::unadopted::give_back;
use crate::resources::lifecycle::resources::{resource, table};
use crate::resources::lifecycle::runs::{check_rolled_back, document, plan, roll_back};
use crate::resources::single_resource_stacks::single_resource_stacks;

const ALARM: &str = "AWS::CloudWatch::Alarm";

/// Returns what AWS shows of a resource on record.
fn model(world: &World, stack: &str, logical_id: &str) -> Value {
    let row = world.row(stack, logical_id);
    let request = json!({ "TypeName": row["resourceType"], "Identifier": row["physicalId"] });
    let found = world.aws.api().json(Json::CloudControl, "GetResource", &request).unwrap();
    found["ResourceDescription"]["Properties"].as_str().unwrap().parse().unwrap()
}

fn alarm(description: &str) -> Value {
    let properties = json!({
        "AlarmDescription": description, "Namespace": "Shop", "MetricName": "Errors", "Statistic": "Sum", "Period": 60,
        "EvaluationPeriods": 1, "Threshold": 1, "ComparisonOperator": "GreaterThanThreshold",
    });
    json!({ "Alarm": resource(ALARM, &properties) })
}

/// Deploys an alarm that Cloud Control cannot update. Returns the check that it has a description, and that no stack is left.
fn deploy_alarm<'w>(world: &'w World, stack: &'w str) -> impl Fn(&str) + 'w {
    world.change_settings(&json!({ "unpatchable_types": ALARM }));
    world.deploy(Stack::with(stack, &alarm("first")));
    let name = world.physical_id(stack, "Alarm");

    move |description| {
        assert_eq!(world.physical_id(stack, "Alarm"), name);
        assert_eq!(model(world, stack, "Alarm")["AlarmDescription"], description);
        assert_eq!(single_resource_stacks(world, stack), [""; 0]);
    }
}

fn known_to_fail(number: u32) -> Value {
    let text = format!("version {number}");
    let mut orders = table("id");
    orders["Properties"]["StreamSpecification"] = json!({ "StreamViewType": "NEW_IMAGE" });

    json!({
        "Role": role("pipes"), "Orders": orders, "Jobs": { "Type": "AWS::SQS::Queue" },
        "Pipe": resource("AWS::Pipes::Pipe", &json!({
            "Description": text, "RoleArn": attribute("Role", "Arn"),
            "Source": attribute("Orders", "StreamArn"), "Target": attribute("Jobs", "Arn"),
            "SourceParameters": { "DynamoDBStreamParameters": { "StartingPosition": "LATEST", "BatchSize": number } },
        })),
        "Canary": resource("AWS::Synthetics::Canary", &json!({
            "Name": "known", "Code": { "Handler": "index.handler", "Script": "//" }, "ArtifactS3Location": "s3://results",
            "ExecutionRoleArn": attribute("Role", "Arn"), "Schedule": { "Expression": "rate(1 hour)" }, "RuntimeVersion": text,
        })),
        "Api": resource("AWS::ApiGatewayV2::Api", &json!({
            "Description": text, "Body": { "openapi": "3.0.1", "info": { "title": "known", "version": text }, "paths": {} },
        })),
        "Batch": resource("AWS::Batch::ComputeEnvironment", &json!({
            "Type": "managed", "Context": text, "UpdatePolicy": {}, "ReplaceComputeEnvironment": false,
            "ComputeResources": { "Type": "FARGATE", "MaxvCpus": 4, "Subnets": ["subnet-1"] },
        })),
    })
}

#[test]
fn p21_updates_that_are_known_to_fail_go_to_cloudformation_at_once() {
    let world = world();
    let name = "KnownToFail";
    let app = |number| Stack::with(name, &known_to_fail(number));
    let ids = ["Pipe", "Canary", "Api", "Batch"];
    world.deploy(app(1));
    let before = ids.map(|id| world.physical_id(name, id));

    let told = document(&world, &plan(&world, app(2)), "result.json");
    let mark = world.mark();
    world.deploy(app(2));

    assert!(!world.mutations(mark).iter().any(|call| call.contains("UpdateResource")));
    for id in ids {
        assert!(told.contains(&format!("updates `{id}` in a temporary stack")), "{told}");
        assert!(model(&world, name, id).to_string().contains("version 2"), "{id}");
    }
    assert_eq!(ids.map(|id| world.physical_id(name, id)), before);
    assert_eq!(single_resource_stacks(&world, name), [""; 0]);
    assert_eq!(world.deploy(app(2)).word(), "unchanged");
    world.destroy(name);
}

#[test]
fn a_refused_update_gets_one_try_and_can_be_rolled_back_and_released() {
    let world = world();
    let name = "OneTry";
    let check = deploy_alarm(&world, name);

    world.deploy(Stack::with(name, &alarm("second")));
    check("second");
    roll_back(&world, name, alarm("third"));
    check("second");

    let error = json!({ "StatusMessage": "a typing error" });
    world.fault(
        &json!({ "type": ALARM, "match": "mistyped", "mode": "stack", "times": null, "error": error }),
    );
    check_rolled_back(&world.try_deploy(Stack::with(name, &alarm("mistyped"))), name);
    assert_eq!(world.hits("mistyped"), 1);
    check("second");

    world.fault(&json!({ "type": ALARM, "match": "replacing", "mode": "replace", "times": null }));
    check_rolled_back(&world.try_deploy(Stack::with(name, &alarm("replacing"))), name);
    check("second");

    world.check_as_deployed(&[name]);
    give_back(&world, name);
}

#[test]
fn a_function_can_die_after_each_request_for_a_temporary_stack() {
    let world = world();
    let name = "DiesInStack";
    let check = deploy_alarm(&world, name);

    for action in ["CreateChangeSet", "ExecuteChangeSet", "UpdateStack", "DeleteStack"] {
        let kill = world.rule(FaultRule::on("cloudformation", action).nth(1).kill_after());
        world.deploy(Stack::with(name, &alarm(action)));
        assert_eq!(kill.fired(), 1);
        check(action);
    }
}

#[test]
fn a_temporary_stack_gets_a_secret_as_a_reference() {
    let world = world();
    let name = "SecretInStack";
    let plaintext = "kept0out0of0templates";
    let secret = json!({ "Name": "secret-in-stack", "SecretString": plaintext });
    world.aws.api().json(Json::SecretsManager, "CreateSecret", &secret).unwrap();
    let check = deploy_alarm(&world, name);
    let app = |end: &str| {
        Stack::with(name, &alarm(&format!("{{{{resolve:secretsmanager:secret-in-stack}}}}{end}")))
    };
    let leaks = ["CreateChangeSet", "UpdateStack"].map(|action| {
        world.rule(FaultRule::on("cloudformation", action).body(plaintext).delay_before(Duration::ZERO))
    });

    world.deploy(app(""));
    check(plaintext);
    let error = json!({ "StatusMessage": format!("`{plaintext}` is too long") });
    world.fault(&json!({ "type": ALARM, "match": "and more", "mode": "stack", "error": error }));
    world.try_deploy(app(" and more")).refused("ProvisioningFailed");

    check(plaintext);
    assert_eq!(leaks.map(|rule| rule.fired()), [0, 0]);
    assert_eq!(world.find(plaintext), [""; 0]);
}

#[test]
fn a_write_only_property_is_removed_also_by_a_rollback() {
    let world = world();
    let name = "WriteOnlyUndone";
    let api = |properties: Value| json!({ "Api": resource("AWS::ApiGateway::RestApi", &properties) });
    let strict = || api(json!({ "Name": "write-only", "FailOnWarnings": true }));
    let plain = || Stack::with(name, &api(json!({ "Name": "write-only" })));
    world.deploy(Stack::with(name, &strict()));
    let imports = FaultRule::on("cloudformation", "CreateChangeSet").body("FailOnWarnings");
    let imports = world.rule(imports.delay_before(Duration::ZERO));

    world.deploy(plain());
    roll_back(&world, name, strict());

    assert_eq!(imports.fired(), 2);
    assert_eq!(world.deploy(plain()).word(), "unchanged");
}

#[test]
fn a_small_database_keeps_its_quick_way_and_the_targets_of_its_proxy_can_go() {
    let world = world();
    let name = "SmallDatabase";
    let app = |class: &str| {
        let mut database = resource(
            "AWS::RDS::DBInstance",
            &json!({
                "Engine": "postgres", "DBInstanceClass": class, "StorageType": "gp3", "AllocatedStorage": "20",
            }),
        );
        database["DeletionPolicy"] = json!("Delete");
        let targets = json!({ "DBProxyName": "small", "TargetGroupName": "default", "DBInstanceIdentifiers": [{ "Ref": "Database" }] });
        Stack::with(
            name,
            &json!({ "Database": database, "Targets": resource("AWS::RDS::DBProxyTargetGroup", &targets) }),
        )
    };
    world.deploy(app("db.t3.micro"));

    let imports = world.rule(FaultRule::on("cloudformation", "CreateChangeSet").delay_before(Duration::ZERO));
    world.deploy(app("db.t3.small"));
    assert_eq!(model(&world, name, "Database")["DBInstanceClass"], "db.t3.small");
    assert_eq!(imports.fired(), 0);

    world.destroy(name);
    assert_eq!(single_resource_stacks(&world, name), [""; 0]);
}

#[test]
fn p21_a_measured_type_fails_at_once_only_if_its_patch_is_wrong() {
    let world = world();
    let name = "MeasuredType";
    let check = deploy_alarm(&world, name);
    let imports = world.rule(FaultRule::on("cloudformation", "CreateChangeSet").delay_before(Duration::ZERO));

    // Cloud Control blames a property that the patch does not touch.
    world.deploy(Stack::with(name, &alarm("second")));
    check("second");

    world.change_settings(&json!({ "unpatchable_types": "" }));
    let error = json!({ "name": "ValidationException", "StatusMessage": "that is no description" });
    world.fault(&json!({ "operation": "UPDATE", "match": "ill-formed", "mode": "call", "error": error }));
    check_rolled_back(&world.try_deploy(Stack::with(name, &alarm("ill-formed"))), name);
    assert_eq!(imports.fired(), 1);
}

/// Changes a property of the alarm outside of the app.
fn change_by_hand(world: &World, stack: &str, property: &str, value: &Value) {
    let patch = json!([{ "op": "add", "path": format!("/{property}"), "value": value }]);
    let request = json!({ "TypeName": ALARM, "Identifier": world.physical_id(stack, "Alarm"), "PatchDocument": patch.to_string() });
    world.change_settings(&json!({ "unpatchable_types": "" }));
    world.aws.api().json(Json::CloudControl, "UpdateResource", &request).unwrap();
    world.change_settings(&json!({ "unpatchable_types": ALARM }));
}

#[test]
fn a_temporary_stack_imports_what_is_live_or_is_not_used() {
    let world = world();
    let name = "RevertInStack";
    let check = deploy_alarm(&world, name);
    let revert =
        || world.aws.api().cdkdctl().unwrap().args(["drift", name, "--revert", "--yes"]).output().unwrap();

    // An update of another property leaves a hotfix alone, as a patch does.
    change_by_hand(&world, name, "EvaluationPeriods", &json!(3));
    world.deploy(Stack::with(name, &alarm("second")));
    check("second");
    assert_eq!(model(&world, name, "Alarm")["EvaluationPeriods"], 3);

    let output = revert();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(model(&world, name, "Alarm")["EvaluationPeriods"], 1);

    // A text that somebody has typed may be a secret, so no template can have it.
    change_by_hand(&world, name, "AlarmDescription", &json!("typed0by0hand"));
    let imports = world.rule(FaultRule::on("cloudformation", "CreateChangeSet").delay_before(Duration::ZERO));
    let output = revert();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains("AlarmDescription"), "{said}");
    assert_eq!(imports.fired(), 0);
    check("typed0by0hand");
}
