//! A guard that the user has set in CDK or in CloudFormation holds in cdkd too.

use std::fs;

use cdkd_e2e::{App, QUEUE, Stack, World, setting, world};
use cdkd_test_support::{Options, Package, Query};
use serde_json::{Value, json};

use crate::command_line::command::{Said, command_in, folder, run, text};
use crate::migration::adopt_production::{ask, create};
use crate::migration::unadopted::{give_back, take_over};

const READ_ONLY: &str = "arn:aws:iam::aws:policy/ReadOnlyAccess";

/// Returns an app with a role that may do `action`, and a queue.
fn app(stack: &str, action: &str, queue: &str) -> App {
    let trust = json!({ "Statement": [{ "Effect": "Allow", "Action": "sts:AssumeRole", "Principal": { "Service": "lambda.amazonaws.com" } }] });
    let policy = json!({ "Version": "2012-10-17", "Statement": [{ "Effect": "Allow", "Action": action, "Resource": "*" }] });
    let role = json!({ "RoleName": stack, "AssumeRolePolicyDocument": trust, "Policies": [{ "PolicyName": "own", "PolicyDocument": policy }] });
    let path = |name: &str| json!({ "aws:cdk:path": format!("{stack}/{name}/Resource") });
    let resources = json!({
        "Role": { "Type": "AWS::IAM::Role", "Properties": role, "Metadata": path("Worker/Role") },
        "Jobs": { "Type": QUEUE, "Properties": { "QueueName": format!("{stack}-{queue}") }, "Metadata": path("Jobs") },
    });
    Stack::with(stack, &resources).into()
}

/// Runs a command without a terminal, and without an approval level in its environment.
fn unattended(world: &World, command: &str, app: &App, flags: &[&str]) -> Said {
    let assembly = folder(world, &format!("unattended-{}", world.mark()), app);
    let mut cdkdctl = world.aws.api().cdkdctl().unwrap();
    Said::by_running(cdkdctl.env_remove("CDK_REQUIRE_APPROVAL").args([command, text(&assembly)]).args(flags))
}

fn policy_of(world: &World, role: &str) -> Option<String> {
    let found =
        world.aws.api().query(Query::Iam, "GetRolePolicy", &[("RoleName", role), ("PolicyName", "own")]);
    found.ok().map(|found| found.get("PolicyDocument").unwrap().to_owned())
}

#[test]
fn without_a_terminal_wider_permissions_need_an_approval_and_narrower_ones_do_not() {
    let world = world();
    let deploy =
        |action: &str, flags: &[&str]| unattended(&world, "deploy", &app("Unattended", action, "a"), flags);

    deploy("s3:*", &[]).refuses("ApprovalRequired");
    assert_eq!(policy_of(&world, "Unattended"), None);
    deploy("s3:*", &["--yes"]).shows("deployed");
    deploy("s3:GetObject", &[]).shows("deployed");
    deploy("s3:Get*", &[]).refuses("it widens permissions");
    assert!(policy_of(&world, "Unattended").unwrap().contains("GetObject"));
}

#[test]
fn an_allowed_change_needs_no_approval_and_gives_up_no_data() {
    let world = world();
    let with = |command: &str, action: &str, queue: &str, flags: &[&str]| {
        unattended(&world, command, &app("Expected", action, queue), flags)
    };

    with("deploy", "s3:GetObject", "a", &["--allow-change", "destructive=Expected/Worker/**"])
        .refuses("ApprovalRequired");
    with("deploy", "s3:GetObject", "a", &["--allow-change", "Expected/Worker/**"]).shows("deployed");
    with("deploy", "s3:*", "a", &["--allow-change", "broadning=**"]).refuses("has a check other than");

    with("plan", "s3:*", "a", &["--fail", "--allow-change", "AWS::IAM::Role#Description"])
        .refuses("PlanHasChanges");
    with("plan", "s3:*", "a", &["--fail", "--allow-change", "AWS::IAM::Role#Policies"]).shows("s3:*");
    with("deploy", "s3:GetObject", "b", &["--allow-change", "**"]).refuses("DataLossRefused");
    assert!(world.aws.api().queue("Expected-a").unwrap().is_some());

    // The command line replaces the values of `cdk.json`.
    let project = folder(&world, "expecting", &app("Expected", "s3:*", "a"));
    fs::write(
        project.join("cdk.json"),
        json!({ "app": ".", "allowChange": ["broadening=AWS::IAM::*"] }).to_string(),
    )
    .unwrap();
    let deploy = |flags: &[&str]| {
        let mut cdkdctl = world.aws.api().cdkdctl().unwrap();
        Said::by_running(
            cdkdctl.env_remove("CDK_REQUIRE_APPROVAL").current_dir(&project).arg("deploy").args(flags),
        )
    };
    deploy(&["--allow-change", "AWS::SQS::Queue"]).refuses("ApprovalRequired");
    deploy(&[]).shows("deployed");
    assert!(!policy_of(&world, "Expected").unwrap().contains("GetObject"));
}

#[test]
fn an_adopted_stack_policy_still_denies_updates_also_after_a_release() {
    let world = world();
    let api = world.aws.api();
    let resources = |timeout: u32, value: &str| json!({ "Frozen": { "Type": QUEUE, "Properties": { "QueueName": "frozen", "VisibilityTimeout": timeout } }, "P": setting(&json!(value)) });
    create(&world, "Frozen", &json!({ "Resources": resources(10, "one") }));
    let policy = json!({ "Statement": [
        { "Effect": "Allow", "Action": "Update:*", "Principal": "*", "Resource": "*" },
        { "Effect": "Deny", "Action": "Update:Modify", "Principal": "*", "Resource": "LogicalResourceId/Frozen" },
    ] });
    api.query(
        Query::CloudFormation,
        "SetStackPolicy",
        &[("StackName", "Frozen"), ("StackPolicyBody", &policy.to_string())],
    )
    .unwrap();
    take_over(&world, "Frozen");
    let timeout = || api.queue("frozen").unwrap().unwrap()["VisibilityTimeout"].clone();

    world.deploy(Stack::with("Frozen", &resources(10, "two")));
    world.try_deploy(Stack::with("Frozen", &resources(20, "two"))).refused("DataLossRefused");
    assert_eq!(timeout(), "10");
    world
        .deploy_with(
            Stack::with("Frozen", &resources(20, "two")),
            json!({ "allowDataLoss": ["Frozen.Frozen"] }),
        )
        .output();
    world.try_deploy(Stack::with("Frozen", &resources(30, "two"))).refused("DataLossRefused");
    assert_eq!(timeout(), "20");

    give_back(&world, "Frozen");
    let released: Value = ask(&world, "GetStackPolicy", "Frozen", "StackPolicyBody").parse().unwrap();
    assert_eq!(released["Statement"][1]["Action"], json!(["Update:Modify"]), "{released}");
}

#[test]
fn no_administrator_is_installed_beside_a_restricted_bootstrap_role() {
    let world = World::start(Options { bare: true, ..Options::default() });
    let api = world.aws.api();
    let package = Package::local().unwrap().folder().unwrap();
    let install =
        |flags: &[&str]| run(api, &[&["install", text(&package), "--yes", "--now"], flags].concat());
    let bootstrap = |policies: &str| {
        let parameters = json!({ "CloudFormationExecutionPolicies": { "Type": "CommaDelimitedList" } });
        let template =
            json!({ "Parameters": parameters, "Resources": { "P": setting(&json!("30")) } }).to_string();
        let request = [
            ("StackName", "PlatformToolkit"),
            ("TemplateBody", &template),
            ("Parameters.member.1.ParameterKey", "CloudFormationExecutionPolicies"),
            ("Parameters.member.1.ParameterValue", policies),
        ];
        api.query(Query::CloudFormation, "CreateStack", &request).unwrap();
    };
    let policies = || {
        let attached =
            api.query(Query::Iam, "ListAttachedRolePolicies", &[("RoleName", "cdkd-exec")]).ok()?;
        attached.get("AttachedPolicies/member/PolicyArn").map(str::to_owned)
    };

    bootstrap(READ_ONLY);
    let refusal = install(&[]).refuses("`PlatformToolkit` of `cdk bootstrap` restricts");
    assert_eq!(policies(), None);

    let hinted = command_in(&refusal, "cdkdctl install");
    install(&hinted[1..]).shows("is installed");
    assert_eq!(policies().as_deref(), Some(READ_ONLY));
    assert!(!run(api, &["doctor"]).result.contains("restricts"));

    install(&["-p", "ExecPolicies="]).shows("is installed");
    assert!(run(api, &["doctor"]).result.contains("but cdkd deploys as an administrator"));
}
