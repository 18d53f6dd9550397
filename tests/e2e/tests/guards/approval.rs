//! A plan says what a deploy will meet, and exactly the approved plan is deployed.

use std::io::Write as _;
use std::process::{Child, Command, Stdio};

use cdkd_e2e::{
    App, Gate, PARAMETER, QUEUE, Stack, World, consumer, producer, producer_of, says, setting, world,
    world_of_cloud_control,
};
use cdkd_fault_proxy::{FaultRule, When};
use cdkd_test_support::{Json, Options, Query};
use serde_json::{Value, json};

use crate::command_line::command::{folder, run, text};

fn plan(world: &World, app: impl Into<App>, mut input: Value) -> Value {
    input["assembly"] = json!(world.upload(&app.into()));
    world.run("cdkd-plan", &input).output()
}

#[test]
fn u8_a_plan_is_deployed_as_it_was_made_or_not_at_all() {
    let world = world();
    world.give_up_data();
    let stack = || {
        Stack::new(
            "Approved",
            &json!({ "Parameters": { "V": { "Type": "String" } }, "Resources": { "P": setting(&json!({ "Ref": "V" })) } }),
        )
    };
    let id = |value: &str| {
        plan(&world, stack(), json!({ "parameters": { "*:V": value }, "options": { "dryRun": false } }))["planId"].clone()
    };
    let deploy =
        |id: &Value| world.run("cdkd-deploy", &json!({ "planId": id, "startedBy": "pipeline/prod" }));
    let mark = world.mark();
    let first = id("first");
    let second = id("second");
    assert_eq!((world.mutations(mark), world.writes(mark, "cdkd-state-")), (vec![], vec![]));
    let deployed = deploy(&first);
    assert_eq!(deployed.word(), "deployed");
    assert_eq!(world.held("Approved"), "first");
    says(
        &deploy(&second).refused("PlanOutdated"),
        &["the state of the stack has changed", deployed.name(), "by pipeline/prod"],
    );
    deploy(&json!("0".repeat(40))).refused("PlanNotFound");
    assert_eq!(world.held("Approved"), "first");
    world.check_put_down("Approved");

    world.deploy(producer("ApprovedP", &["approved-x"]));
    let importing = plan(&world, consumer("ApprovedC", &["approved-x"]), json!({}))["planId"].clone();
    world.deploy(producer_of(
        "ApprovedP",
        &["approved-x"],
        &json!({ "QueueName": "approved-other" }),
        &json!({}),
    ));
    assert!(
        deploy(&importing).refused("PlanOutdated")["message"]
            .as_str()
            .unwrap()
            .contains("a value that it imports")
    );
    world.check_not_on_record("ApprovedC");
}

#[test]
fn u8_the_role_for_pull_requests_plans_and_cannot_deploy() {
    let world = world();
    let api = world.aws.api();
    let account = world.aws.account();
    crate::setup::pipelines::create_roles(&world);
    let app = folder(&world, "proposed", &producer("Proposed", &[]).into());
    let role = format!("arn:aws:iam::{account}:role/planner");
    let said = run(api, &["diff", text(&app), "--role-arn", &role, "-v"]);
    assert!(said.progress.contains("/plans/"), "{}", said.progress);
    let shown = said.shows("+ Q  AWS::SQS::Queue");
    let id = shown.split("--plan ").nth(1).unwrap().lines().next().unwrap();
    run(api, &["deploy", "--plan", id, "--role-arn", &role]).refuses("AccessDenied");
    assert_eq!(world.queues("Proposed"), 0);
    run(api, &["deploy", "--plan", id]).shows("Proposed us-east-1: deployed");
}

/// Returns Python with a script and its arguments, after which the path of the command stands.
pub(crate) fn in_python(world: &World, script: &[&str]) -> Command {
    let cdkdctl = world.aws.api().cdkdctl().unwrap();
    let mut command = Command::new(cdkd_test_support::workspace::python().unwrap());
    for (name, value) in cdkdctl.get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    command
        .env_remove("CDK_REQUIRE_APPROVAL")
        .env("TERM", "xterm")
        .arg("-c")
        .args(script)
        .arg(cdkdctl.get_program());
    command
}

pub(crate) fn words(screen: &[u8]) -> String {
    String::from_utf8_lossy(screen).split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Starts the command on a terminal whose keyboard and screen are the pipes of the process.
pub(crate) fn start_on_terminal(world: &World, arguments: &[&str]) -> Child {
    const TERMINAL: &str =
        "import os, pty, sys; sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))";
    let mut command = in_python(world, &[TERMINAL]);
    command.args(arguments).arg("--no-color");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
}

/// Runs the command on a terminal on which somebody types these answers. Returns whether it has succeeded, and the screen.
pub(crate) fn on_terminal(world: &World, arguments: &[&str], answers: &str) -> (bool, String) {
    let mut child = start_on_terminal(world, arguments);
    // A question that nobody expects is answered with no.
    child.stdin.as_ref().unwrap().write_all(format!("{answers}n\nn\n").as_bytes()).unwrap();
    let _open = child.stdin.take();
    let output = child.wait_with_output().unwrap();
    (output.status.success(), words(&output.stdout))
}

#[test]
fn p34_a_terminal_asks_and_a_pipeline_is_refused() {
    let world = world();
    let api = world.aws.api();
    let app = |id: &str, action: &str| {
        let trust = json!({ "Statement": [{ "Effect": "Allow", "Action": "sts:AssumeRole", "Principal": { "Service": "lambda.amazonaws.com" } }] });
        let policy = json!({ "Version": "2012-10-17", "Statement": [{ "Effect": "Allow", "Action": action, "Resource": "*" }] });
        let role = json!({ "AssumeRolePolicyDocument": trust, "Policies": [{ "PolicyName": "own", "PolicyDocument": policy }] });
        let queue =
            json!({ "Type": QUEUE, "Metadata": { "aws:cdk:path": format!("Asked/Reports/{id}/Resource") } });
        App::from(Stack::with(
            "Asked",
            &json!({ id: queue, "Role": { "Type": "AWS::IAM::Role", "Properties": role } }),
        ))
    };
    let first = folder(&world, "first", &app("Old", "s3:GetObject"));
    let said = run(api, &["deploy", text(&first)]);
    assert!(
        said.progress.contains("Asked/Reports/Old  AWS::SQS::Queue"),
        "without a terminal nothing is asked: {}",
        said.progress
    );
    let url = world.physical_id("Asked", "Old");

    let wider = folder(&world, "wider", &app("Old", "s3:*"));
    world
        .deploy_with(app("Old", "s3:*"), json!({ "options": { "requireApproval": "broadening" } }))
        .refused("ApprovalRequired");
    let said =
        run(api, &["deploy", text(&wider), "--require-approval", "broadening"]).refuses("ApprovalRequired");
    assert!(said.contains("- Allow s3:GetObject on *") && said.contains("+ Allow s3:* on *"), "{said}");
    run(api, &["diff", text(&wider), "--security-only", "--fail"]).refuses("widens permissions in Asked");
    let (is_deployed, screen) = on_terminal(&world, &["deploy", text(&wider)], "y\n");
    assert!(is_deployed && screen.contains("needs your approval, because it widens permissions"), "{screen}");

    let renamed = folder(&world, "renamed", &app("New", "s3:*"));
    run(api, &["deploy", text(&renamed), "--refuse-data-loss"]).refuses("--allow-data-loss Asked.Old");
    let (is_deployed, screen) = on_terminal(&world, &["deploy", text(&renamed)], "n\n");
    assert!(
        !is_deployed && screen.contains("- Asked/Reports/Old AWS::SQS::Queue ! its data is lost"),
        "{screen}"
    );
    let (is_deployed, screen) = on_terminal(&world, &["deploy", text(&renamed)], "\n");
    assert!(
        is_deployed && screen.contains("1 moved") && world.queue_lives(&url) && world.queues("Asked") == 1,
        "{screen}"
    );

    let last = folder(&world, "last", &app("Last", "s3:*"));
    run(api, &["deploy", text(&last), "--allow-data-loss", "Asked/Reports/New"]).shows("1 deleted");
    assert!(!world.queue_lives(&url));

    let (succeeded, screen) = on_terminal(&world, &["destroy", "Asked"], "n\n");
    assert!(screen.contains("AWS::SQS::Queue ! holds data") && screen.contains("Cancelled."), "{screen}");
    assert!(!succeeded && world.queues("Asked") == 1, "{screen}");
}

fn count_executions(world: &World, machine: &str) -> usize {
    let api = world.aws.api();
    let listed = api.json(
        Json::StepFunctions,
        "ListExecutions",
        &json!({ "stateMachineArn": api.machine_arn(machine) }),
    );

    listed.unwrap()["executions"].as_array().unwrap().len()
}

#[test]
fn a_terminal_makes_a_plan_only_if_there_is_something_to_ask() {
    let world = World::start(Options::default());
    let deploy = |name: &str, resources: &Value, answers: &str| {
        let app = folder(&world, name, &Stack::with("Typed", resources).into());
        let plans = count_executions(&world, "cdkd-plan");
        let (is_deployed, screen) = on_terminal(&world, &["deploy", text(&app)], answers);
        (is_deployed, count_executions(&world, "cdkd-plan") - plans, screen)
    };
    let with = |id: &str, value: &str| json!({ "P": setting(&json!(value)), id: setting(&json!("moves")) });

    for value in ["first", "second"] {
        let (is_deployed, plans, screen) = deploy(value, &with("Old", value), "");
        assert!(is_deployed && plans == 0 && world.held("Typed") == value, "{screen}");
    }

    // A parameter holds no data, so the offer of a move is the only question.
    let id = world.physical_id("Typed", "Old");
    let (is_deployed, _, screen) = deploy("moved", &with("New", "third"), "y\n");
    assert!(is_deployed && screen.contains("Move the identical resources"), "{screen}");
    assert!(world.parameters("Typed").contains(&id), "{screen}");
    let (is_deployed, plans, screen) = deploy("not-moved", &with("Last", "fourth"), "r\n");
    assert!(is_deployed && plans == 2 && world.held("Typed") == "fourth", "{screen}");
    assert!(!world.parameters("Typed").contains(&id), "{screen}");

    let mut misspelt = with("Last", "fifth");
    misspelt["Q"] = json!({ "Type": QUEUE, "Properties": { "VisibiltyTimeout": 5 } });
    let (is_deployed, _, screen) = deploy("misspelt", &misspelt, "n\n");
    assert!(!is_deployed && screen.contains("AWS will probably refuse it"), "{screen}");
    assert_eq!((world.held("Typed").as_str(), world.queues("Typed")), ("fourth", 0));
    assert!(!run(world.aws.api(), &["status"]).shows("Typed").contains("failed"));
}

#[test]
fn a_role_that_only_a_value_of_the_run_switches_on_needs_an_approval() {
    let world = world();
    let app = |prefix: &str| {
        let name = format!("/{prefix}/scheme");
        let scheme = json!({ "Fn::Select": [0, { "Fn::Split": [":", { "Fn::GetAtt": ["Q", "Arn"] }] }] });
        let written =
            json!({ "Type": PARAMETER, "Properties": { "Type": "String", "Name": name, "Value": scheme } });
        let trust = json!({ "Statement": [{ "Effect": "Allow", "Action": "sts:AssumeRole", "Principal": { "Service": "lambda.amazonaws.com" } }] });
        let role = json!({ "RoleName": prefix, "AssumeRolePolicyDocument": trust });
        let reader = json!({
            "Parameters": { "Scheme": { "Type": "AWS::SSM::Parameter::Value<String>", "Default": name } },
            "Conditions": { "IsOn": { "Fn::Equals": [{ "Ref": "Scheme" }, "arn"] } },
            "Resources": { "P": setting(&json!("x")), "Role": { "Type": "AWS::IAM::Role", "Condition": "IsOn", "Properties": role } },
        });
        let writer = format!("{prefix}Writer");
        let stacks = [
            Stack::with(&writer, &json!({ "Q": { "Type": QUEUE }, "P": written })),
            Stack::new(&format!("{prefix}Reader"), &reader).after(&[&writer]),
        ];
        folder(&world, prefix, &stacks.into())
    };
    let has_role = |name: &str| world.aws.api().query(Query::Iam, "GetRole", &[("RoleName", name)]).is_ok();

    run(world.aws.api(), &["deploy", text(&app("LatePiped")), "--require-approval", "broadening"])
        .refuses("widens permissions");
    assert!(!has_role("LatePiped"));

    let typed = app("LateTyped");
    let (is_deployed, screen) = on_terminal(&world, &["deploy", text(&typed)], "n\n");
    assert!(
        !is_deployed && screen.contains("because it widens permissions") && !has_role("LateTyped"),
        "{screen}"
    );
    let (is_deployed, screen) = on_terminal(&world, &["deploy", text(&typed)], "y\n");
    assert!(is_deployed && has_role("LateTyped"), "{screen}");
}

#[test]
fn a_change_for_which_aws_may_need_a_new_database_is_tried_without_a_question() {
    let world = world();
    let app = |days: u8| {
        let properties =
            json!({ "Engine": "postgres", "DBInstanceClass": "db.t3.micro", "BackupRetentionPeriod": days });
        let resources = json!({ "P": setting(&json!(days.to_string())), "Db": { "Type": "AWS::RDS::DBInstance", "Properties": properties } });
        folder(&world, &format!("days-{days}"), &Stack::with("Uncertain", &resources).into())
    };
    run(world.aws.api(), &["deploy", text(&app(1))]).shows("deployed");
    let database = world.physical_id("Uncertain", "Db");

    let (is_deployed, screen) = on_terminal(&world, &["deploy", text(&app(2))], "");
    assert!(is_deployed && !screen.contains("[y/N]"), "{screen}");
    assert_eq!((world.held("Uncertain").as_str(), world.physical_id("Uncertain", "Db")), ("2", database));
}

#[test]
fn a_secret_among_the_parameters_of_a_kept_plan_is_scrubbed() {
    let world = world();
    let secret = json!({ "Name": "planned/secret", "SecretString": "plain-of-a-kept-plan" });
    world.aws.api().json(Json::SecretsManager, "CreateSecret", &secret).unwrap();
    let resources = json!({ "P": setting(&json!("{{resolve:secretsmanager:planned/secret}}")) });
    let stack = || {
        Stack::new(
            "KeptPlan",
            &json!({ "Parameters": { "V": { "Type": "String", "Default": "-" } }, "Resources": resources }),
        )
    };
    world.deploy(stack());
    plan(&world, stack(), json!({ "parameters": { "KeptPlan:V": "plain-of-a-kept-plan" } }));
    assert!(world.find("plain-of-a-kept-plan").iter().any(|key| key.contains("runs/~")));
    world.run("cdkd-scrub", &json!({})).output();
    assert_eq!(world.find("plain-of-a-kept-plan"), [""; 0]);
}

#[test]
fn a_plan_tells_what_the_deploy_will_meet() {
    let world = world();
    let named = json!({ "Type": QUEUE, "Properties": { "QueueName": "met-taken" } });
    world.deploy(Stack::with("MetOwner", &json!({ "Q": named })));
    let typo = json!({ "Type": QUEUE, "Properties": { "VisibiltyTimeout": 5 }, "Metadata": { "aws:cdk:path": "Met/Jobs/Resource" } });
    let resources = json!({ "Typo": typo, "Taken": named, "Bare": { "Type": PARAMETER, "Properties": { "Type": "String" } } });
    let place = json!({ "d": { "bucketName": "swapped-assets", "objectKey": "gone.zip" } });
    let app = App::from([Stack::with("Met", &resources), producer("MetFar", &[]).environment("aws://444455556666/us-east-1")])
        .assets("Met", &json!({ "gone": { "source": { "path": "asset.gone", "packaging": "zip" }, "destinations": place } }))
        .manifest(|manifest| {
            let entries = json!([{ "type": "aws:cdk:warning", "data": "old \u{1b}[2Jruntime" }, { "type": "aws:cdk:creationStack", "data": ["new Met (lib/met.ts:7:5)"] }]);
            manifest["artifacts"]["Met"]["metadata"] = json!({ "/Met/Jobs": entries });
        });
    let said = run(world.aws.api(), &["plan", text(&folder(&world, "met", &app))]);
    let shown = said.result.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in [
        "did you mean `VisibilityTimeout`?",
        "[Met/Jobs, at lib/met.ts:7:5]",
        "needs the property `Value`",
        "the name `met-taken` is taken",
        "lacks the asset `asset.gone`",
        "[2Jruntime",
        "`MetFar` is left out",
        "refused for 3 reasons",
    ] {
        assert!(shown.contains(part) && !shown.contains('\u{1b}'), "{part}: {shown}\n{}", said.progress);
    }
    said.refuses("InvalidTemplate");
    assert_eq!(run(world.aws.api(), &["plan", text(&folder(&world, "met", &app)), "Nope"]).result, "");
}

/// Types keys on a terminal of 100 columns when their texts appear. Its arguments are the pairs as JSON, and then the command.
pub(crate) const TYPIST: &str = r"
import json, os, pty, signal, sys, termios
pid, terminal = pty.fork()
if not pid:
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    termios.tcsetwinsize(0, (50, 100))
    os.execv(sys.argv[2], sys.argv[2:])
signal.alarm(120)
steps, screen = json.loads(sys.argv[1]), b''
try:
    while piece := os.read(terminal, 4096):
        screen += piece
        if steps and steps[0][0].encode() in screen:
            os.write(terminal, steps.pop(0)[1].encode())
except OSError:
    pass
sys.stdout.buffer.write(screen)
sys.exit(abs(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])))
";

#[test]
fn ctrl_c_ends_a_question_and_a_stopped_run_says_what_remains() {
    let world = world_of_cloud_control();
    let app = App::from(Stack::with("Interrupted", &json!({ "Q": { "Type": QUEUE } })));
    let app = folder(&world, "interrupted", &app);
    let typed = |flag: &str, keys: Value| {
        let mut python = in_python(&world, &[TYPIST, &keys.to_string()]);
        let output = python.args(["deploy", text(&app), flag, "--no-color"]).output().unwrap();
        (output.status.code(), words(&output.stdout))
    };
    let (code, screen) = typed("--require-approval=any-change", json!([["Deploy it?", "\u{3}"]]));
    assert_eq!((code, world.queues("Interrupted")), (Some(2), 0), "the signal has ended it: {screen}");

    world.fault(&json!({ "type": QUEUE, "operation": "CREATE", "mode": "delay", "delay": 8 }));
    let (code, screen) = typed("--yes", json!([["creating", "\u{3}"], ["Stop the run", "s\n"]]));
    assert!(code == Some(1) && screen.contains("the run was stopped by arn:"), "{screen}");
    run(world.aws.api(), &["deploy", text(&app)]).shows("Interrupted us-east-1: deployed");
    assert_eq!(world.queues("Interrupted"), 1);
}

#[test]
fn u8_a_plan_that_is_made_after_a_stop_during_a_call_is_deployed() {
    let world = world_of_cloud_control();
    let api = world.aws.api();
    let app = |value: &str| {
        let queue = json!({ "Type": QUEUE, "DependsOn": "P" });
        Stack::with("Cancelled", &json!({ "P": setting(&json!(value)), "Q": queue }))
    };

    // The last plan rolls back what the stopped run has sent.
    for (call, stopped, planned) in
        [("CreateResource", "1", "1"), ("UpdateResource", "2", "3"), ("UpdateResource", "4", "3")]
    {
        let gate = Gate::new(&world, FaultRule::on("cloudcontrol", call), When::After);
        let execution = world.start_deploy(app(stopped), json!({}));
        gate.wait();
        api.stop_execution(&execution).unwrap();
        let id = plan(&world, app(planned), json!({}))["planId"].clone();
        drop(gate);

        world.run("cdkd-deploy", &json!({ "planId": id })).output();
        assert_eq!((world.held("Cancelled").as_str(), world.queues("Cancelled")), (planned, 1));
    }
}
