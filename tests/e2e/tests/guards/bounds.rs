//! What was approved is all that may happen, and a run that is refused has changed nothing (requirement P34).

use cdkd_e2e::{App, Gate, PARAMETER, QUEUE, Stack, World, producer, read, setting, world};
use cdkd_fault_proxy::{FaultRule, When};
use cdkd_test_support::{Json, Options, Query};
use serde_json::{Value, json};

use crate::cross_stack::followers::lives;
use crate::migration::adopt::{deploy_with_cloudformation, status};
use crate::resources::lifecycle::resources::{resource, trust};

/// Returns a stack that has an IAM user while the SSM parameter `/switch` is `on`.
fn switched() -> Stack {
    let template = json!({
        "Parameters": { "Switch": { "Type": "AWS::SSM::Parameter::Value<String>", "Default": "/switch" } },
        "Conditions": { "IsOn": { "Fn::Equals": [{ "Ref": "Switch" }, "on"] } },
        "Resources": {
            "P": setting(&json!("always")),
            "User": { "Type": "AWS::IAM::User", "Condition": "IsOn", "Properties": { "UserName": "switched" } },
        },
    });
    Stack::new("Prod", &template)
}

fn switch(value: &str, other: &str) -> Stack {
    let switch = resource(PARAMETER, &json!({ "Name": "/switch", "Type": "String", "Value": value }));
    Stack::with("Switch", &json!({ "It": switch, "Other": setting(&json!(other)) }))
}

#[test]
fn p34_a_parameter_that_changes_during_the_run_creates_nothing_that_was_not_reviewed() {
    let function = format!("arn:aws:lambda:us-east-1:{}:function:review", cdkd_test_support::ACCOUNT);
    let world = World::start(
        Options::default().parameter("ReviewFunction", &function).parameter("ReviewedStacks", "Prod*"),
    );
    let api = world.aws.api();
    let reviewer = json!({
        "FunctionName": "review", "Runtime": "python3.13", "Handler": "index.handler",
        "Code": { "ZipFile": include_str!("../../../../docs/examples/review.py") }, "Role": { "Fn::GetAtt": ["Role", "Arn"] },
    });
    let role = resource("AWS::IAM::Role", &json!({ "AssumeRolePolicyDocument": trust("lambda") }));
    let resources = json!({ "Role": role, "It": resource("AWS::Lambda::Function", &reviewer) });
    world.deploy([Stack::with("Reviewer", &resources), switch("off", "one")]);
    let app = |value: &str, other: &str| App::from([switch(value, other), switched().after(&["Switch"])]);
    let has_user = || api.query(Query::Iam, "GetUser", &[("UserName", "switched")]).is_ok();
    world.deploy(app("off", "one"));

    // The plan foresees what an earlier stack writes.
    let refusal = world.try_deploy(app("on", "one")).refused("RefusedByRule");
    cdkd_e2e::says(&refusal, &["Prod.User is an IAM user"]);

    // It cannot foresee what somebody else writes.
    let execution = {
        let writes = FaultRule::on("s3", "PutObject").resource("cdkd/Switch/us-east-1/state.json");
        let gate = Gate::new(&world, writes, When::Before);
        let execution = world.start_deploy(app("off", "two"), json!({}));
        gate.wait();
        let by_hand = json!({ "Name": "/switch", "Value": "on", "Type": "String", "Overwrite": true });
        api.json(Json::Ssm, "PutParameter", &by_hand).unwrap();
        execution
    };
    let outcome = api.wait(&execution).unwrap();
    assert_eq!(outcome.error.as_deref(), Some("PlanOutdated"), "{outcome}");
    assert!(!has_user());
}

#[test]
fn a_condition_may_use_a_parameter_that_the_same_run_creates() {
    let world = World::start(Options::default());
    let api = world.aws.api();
    let has_user = || api.query(Query::Iam, "GetUser", &[("UserName", "switched")]).is_ok();
    let app = |writer: Stack| App::from([writer, switched().after(&["Switch"])]);
    let plan = |app: &App| {
        world.run("cdkd-deploy", &json!({ "assembly": world.upload(app), "options": { "dryRun": true } }))
    };
    let deploy_plan = |app: &App| {
        let planned = plan(app);
        let shown = world.result(&planned)["shown"].to_string();
        world.run("cdkd-deploy", &json!({ "planId": planned.output()["planId"] })).output();
        shown
    };
    deploy_plan(&app(switch("on", "one")));
    assert!(has_user());

    // Only the deploy tells the id of a new resource.
    let unknown =
        resource(PARAMETER, &json!({ "Name": "/switch", "Type": "String", "Value": { "Ref": "New" } }));
    let shown = deploy_plan(&app(Stack::with(
        "Switch",
        &json!({ "It": unknown, "New": { "Type": "AWS::SNS::Topic" } }),
    )));
    assert!(shown.contains("a condition uses the SSM parameter `/switch`"), "{shown}");
    assert!(!has_user());

    let without = app(Stack::with("Switch", &json!({ "Other": setting(&json!("one")) })));
    assert_eq!(plan(&without).output()["refusals"][0]["code"], "ParameterNotFound");
    world.try_deploy(without).refused("ParameterNotFound");
    api.json(Json::Ssm, "GetParameter", &json!({ "Name": "/switch" })).unwrap();
}

#[test]
fn p34_the_plan_of_a_destroy_serves_no_later_stack_and_no_other_readers() {
    let world = World::start(Options::default().parameter("SavedPlanStacks", "Prod"));
    let deploy = || {
        let queue = resource(QUEUE, &json!({ "QueueName": "destroy-bound" }));
        let template =
            json!({ "Resources": { "Q": queue }, "Outputs": { "Url": { "Value": { "Ref": "Q" } } } });
        let planned =
            world.deploy_with(Stack::new("Prod", &template), json!({ "options": { "dryRun": true } }));
        world.run("cdkd-deploy", &json!({ "planId": planned.output()["planId"] })).output();
    };
    let plan = || {
        world.run("cdkd-destroy", &json!({ "stacks": ["Prod"], "dryRun": true })).output()["planId"].clone()
    };
    let destroy = |id: &Value| world.run("cdkd-destroy", &json!({ "stacks": ["Prod"], "planId": id }));
    deploy();
    let without_reader = plan();
    world.deploy(Stack::with("Late", &json!({ "P": setting(&read("Prod", "Url", None)) })));
    destroy(&without_reader).refused("PlanOutdated");

    let with_reader = plan();
    destroy(&with_reader).output();
    deploy();
    destroy(&with_reader).refused("PlanOutdated");
    assert!(lives(&world, "destroy-bound"));
}

#[test]
fn p34_an_update_that_may_need_a_new_database_is_tried_and_never_replaces_it() {
    const DATABASE: &str = "AWS::RDS::DBInstance";
    let world = cdkd_e2e::world_of_cloud_control();
    let app = |days: u32| {
        let properties = json!({
            "Engine": "postgres", "DBInstanceClass": "db.t3.micro", "AllocatedStorage": "20", "MasterUsername": "owner",
            "ManageMasterUserPassword": true, "BackupRetentionPeriod": days,
        });
        Stack::with("Retention", &json!({ "Db": resource(DATABASE, &properties) }))
    };
    world.deploy(app(7));
    let id = world.physical_id("Retention", "Db");
    let days = || {
        let found =
            world.aws.api().query(Query::Rds, "DescribeDBInstances", &[("DBInstanceIdentifier", &id)]);
        found.unwrap().get("DBInstances/DBInstance/BackupRetentionPeriod").unwrap().to_owned()
    };
    let careful = || json!({ "options": { "onDataLoss": "refuse" } });

    let planned =
        world.deploy_with(app(14), json!({ "options": { "onDataLoss": "refuse", "dryRun": true } }));
    assert_eq!(planned.output().get("refusals"), None);
    assert_eq!(world.result(&planned)["shown"][0]["resources"][0]["refusesReplacement"], true);
    world.deploy_with(app(14), careful()).output();
    assert_eq!(days(), "14");

    world.fault(&json!({ "type": DATABASE, "operation": "UPDATE", "match": id, "mode": "conditionalCreateOnly", "times": null }));
    let mark = world.mark();
    world.deploy_with(app(21), careful()).refused("DataLossRefused");
    let calls = world.mutations(mark);
    assert!(calls.iter().all(|call| call.starts_with("Update")), "{calls:#?}");
    assert_eq!(days(), "14");
}

#[test]
fn a_refused_adoption_changes_nothing_in_cloudformation() {
    let world = world();
    let api = world.aws.api();
    let check_refused = |name: &str, options: Value, code: &str| {
        world
            .run("cdkd-deploy", &json!({ "adopt": true, "stacks": [name], "options": options }))
            .refused(code);
        let policy = api.query(Query::CloudFormation, "GetStackPolicy", &[("StackName", name)]).unwrap();
        assert_eq!(policy.get("StackPolicyBody"), None);
        assert_eq!(status(api, name).unwrap(), "CREATE_COMPLETE");
    };
    world.deploy(producer("NameOwner", &["name-taken"]));
    let app = App::from([producer("NameWanter", &["name-taken"]), producer("Unapproved", &[])]);
    let stacks = [("NameWanter", "NameWanter.template.json"), ("Unapproved", "Unapproved.template.json")];
    deploy_with_cloudformation(api, &app, &stacks);

    check_refused("NameWanter", json!({}), "ExportNameTakenError");
    check_refused("Unapproved", json!({ "requireApproval": "any-change" }), "ApprovalRequired");
}
