//! One command deploys an app in three accounts, beside stacks of CloudFormation and of the command line tool.

use std::{fs, thread};

use cdkd_e2e::{App, Gate, PARAMETER, QUEUE, Stack, World, consumer, import, producer};
use cdkd_fault_proxy::{FaultRule, When};
use cdkd_test_support::{Api, Json, Options, Package};
use serde_json::{Value, json};

use crate::command_line::command::{Said, folder, run, text};
use crate::cross_stack::proxy_stacks::in_cloudformation;
use crate::deploys::turns::wait_until;
use crate::migration::adopt::adopt;
use crate::migration::tool::as_of_the_tool;

const WEB: &str = "111122223333";
const JOBS: &str = "444455556666";

fn install(api: &Api, more: &[&str]) {
    let package = Package::local().unwrap();
    let mut command = api.cdkdctl().unwrap();
    command.arg("install").arg(package.folder().unwrap()).args([
        "--yes",
        "--no-assets",
        "-p",
        "PermissionDelay=1",
    ]);
    Said::by_running(command.args(more)).shows("installed");
}

fn arn(rest: &str) -> Value {
    json!({ "Fn::Sub": format!("arn:${{AWS::Partition}}:{rest}") })
}

/// Returns a stack whose queue the other two accounts read, with a role like the one that CDK generates.
fn data(home: &str, queue: &str) -> Stack {
    let readers = [WEB, JOBS]
        .map(|account| arn(&format!("iam::{account}:role/cdk-hnb659fds-cfn-exec-role-{account}-us-east-1")));
    let trust = json!({ "Statement": [{ "Effect": "Allow", "Principal": { "AWS": readers }, "Action": "sts:AssumeRole" }] });
    let stack = arn(&format!("cloudformation:us-east-1:{home}:stack/Data/*"));
    let permissions = json!({ "Statement": [{ "Effect": "Allow", "Action": "cloudformation:DescribeStacks", "Resource": stack }] });
    let resources = json!({
        "Q": { "Type": QUEUE, "Properties": { "QueueName": queue, "Tags": [{ "Key": "net", "Value": import("estate-net") }] } },
        "PublishGetStackOutputRole": { "Type": "AWS::IAM::Role", "Properties": {
            "RoleName": "DataPublishGetStackOutputRole1", "AssumeRolePolicyDocument": trust } },
        "PublishGetStackOutputPolicy": { "Type": "AWS::IAM::Policy", "Properties": {
            "PolicyName": "read", "Roles": [{ "Ref": "PublishGetStackOutputRole" }], "PolicyDocument": permissions } },
    });
    let outputs = json!({ "PublishOutputQArn": { "Value": { "Fn::GetAtt": ["Q", "Arn"] } } });
    Stack::new("Data", &json!({ "Resources": resources, "Outputs": outputs }))
}

fn reader(name: &str, account: &str, home: &str) -> Stack {
    let role = format!("arn:aws:iam::{home}:role/DataPublishGetStackOutputRole1");
    let read = json!({ "Fn::GetStackOutput": { "StackName": "Data", "OutputName": "PublishOutputQArn", "RoleArn": role } });
    let properties =
        json!({ "Name": "/estate/queue", "Type": "String", "Value": read, "Description": { "Ref": "Note" } });
    let template = json!({
        "Parameters": { "Note": { "Type": "String", "Default": "none" } },
        "Resources": { "P": { "Type": PARAMETER, "Properties": properties } },
    });
    Stack::new(name, &template).environment(&format!("aws://{account}/us-east-1"))
}

/// Asks an account which queue it knows.
fn held(api: &Api) -> Option<String> {
    let found = api.json(Json::Ssm, "GetParameter", &json!({ "Name": "/estate/queue" })).ok()?;
    Some(found["Parameter"]["Value"].as_str()?.rsplit(':').next()?.to_owned())
}

fn is_deploying(api: &Api) -> bool {
    let running = json!({ "stateMachineArn": api.machine_arn("cdkd-deploy"), "statusFilter": "RUNNING" });
    api.json(Json::StepFunctions, "ListExecutions", &running).unwrap()["executions"] != json!([])
}

#[test]
fn g12_three_accounts_beside_cloudformation_and_the_tool() {
    let world = World::start(Options::default());
    world.give_up_data();
    world.expect_denials(&["s3:ListBucket", "s3:PutObject", "states:ListExecutions"]);
    let api = world.aws.api();
    let home = world.aws.api().account();
    let [web, jobs] = [WEB, JOBS].map(|account| api.for_account(account));
    let net = || producer("Net", &["estate-net"]);
    in_cloudformation(api, "Net", net());
    in_cloudformation(api, "Old", consumer("Old", &["estate-net"]));
    world.deploy(producer("Tool", &["estate-tool"]));
    as_of_the_tool(&world, "Tool", |_| ());
    adopt(&world, &["Net"]).output();

    let command = |api: &Api, verb: &str, queue: &str, more: &[&str]| {
        let app =
            App::from([net(), data(home, queue), reader("AppWeb", WEB, home), reader("AppJobs", JOBS, home)]);
        run(api, &[&[verb, text(&folder(&world, "estate", &app)), "App*"], more].concat())
    };
    let both = || [held(&web), held(&jobs)].map(Option::unwrap_or_default);
    // Without any trust, the own account is deployed alone, even if the stacks of others could not be.
    let broken = Stack::from_text("NetAbroad", "no template").environment(&format!("aws://{WEB}/us-east-1"));
    let alone = run(api, &["deploy", text(&folder(&world, "alone", &App::from([net(), broken]))), "Net*"]);
    assert!(alone.progress.contains("Stacks of other accounts are left out"), "{}", alone.progress);
    alone.shows("Net us-east-1: unchanged");

    install(&web, &["--trust", home]);
    let said = command(api, "deploy", "one", &[]).refuses(&format!("install --trust {home}"));
    assert!(said.contains(JOBS) && !said.contains(WEB), "{said}");
    install(&jobs, &["--trust", "999999999999"]);
    command(api, "deploy", "one", &[]).refuses(JOBS);
    assert!(api.queue("one").unwrap().is_none() && both() == ["", ""]);
    install(&jobs, &["--trust", home]);

    // Whoever may only assume the planners gets the whole plan, and cannot deploy it.
    let planners = json!({ "Statement": [
        { "Effect": "Allow", "Action": "sts:AssumeRole", "Resource": "arn:aws:iam::*:role/cdkd-planner-*" },
        { "Effect": "Allow", "Action": ["s3:*", "states:*"], "Resource": "*" },
    ] });
    let planner = api.for_user("planner", &planners).unwrap();
    let file = world.aws.folder().join("plan.id");
    let plan = command(&planner, "plan", "one", &["--id-file", text(&file), "-p", "AppWeb:Note=web"])
        .shows("3 of 3 stacks change");
    assert!(
        plan.contains(&format!("AppJobs ({JOBS}, us-east-1)")) && plan.contains("`Data` is included"),
        "{plan}"
    );
    let id = fs::read_to_string(&file).unwrap();
    assert!(plan.contains(&id), "{plan}");
    run(&planner, &["deploy", "--plan", id.trim()]).refuses("WrongAccount");
    command(api, "deploy", "one", &["--require-approval", "any-change"]).refuses("ApprovalRequired");
    command(api, "deploy", "one", &["--allow-data-loss", "Q"]).refuses("`STACK.Q`");
    assert!(api.queue("one").unwrap().is_none());

    run(api, &["deploy", "--plan", id.trim()]).shows(&format!("AppWeb {WEB} us-east-1: deployed"));
    assert_eq!(both(), ["one", "one"]);
    command(api, "plan", "one", &["--fail"]).shows("Nothing to change in 3 stacks");

    world.fail(QUEUE, "CREATE", "two");
    api.set_service_calls(false).unwrap();
    let said = command(api, "deploy", "two", &[]).refuses(&format!("account {home}: "));
    assert!(
        said.contains(&format!("account {WEB}: its stacks were not started")) && both() == ["one", "one"],
        "{said}"
    );
    let result: Value = thread::scope(|scope| {
        let updates = FaultRule::on("cloudcontrol", "UpdateResource").resource("/estate/queue");
        let gate = Gate::for_all(&world, updates, When::Before);
        let deploy = scope.spawn(|| command(api, "deploy", "two", &["--json"]));
        gate.wait();
        wait_until("both consumers work at the same time", || is_deploying(&web) && is_deploying(&jobs));
        drop(gate);
        deploy.join().unwrap().shows("").parse().unwrap()
    });
    assert_eq!((both(), &result["outcome"]), (["two", "two"].map(str::to_owned), &json!("deployed")));
    let time = |api: &Api, account: &str| {
        let execution = json!({ "executionArn": result["accounts"][account]["run"]["execution"] });
        let found = api.json(Json::StepFunctions, "DescribeExecution", &execution).unwrap();
        ["startDate", "stopDate"].map(|field| found[field].as_f64().unwrap())
    };
    let [_, first] = time(api, home);
    let [web_start, _] = time(&web, WEB);
    let [jobs_start, _] = time(&jobs, JOBS);
    assert!(first <= web_start.min(jobs_start), "consumers begin after their producer");

    world.try_destroy(&["Data", "Net"]).refused("StackHasActiveImportsError");
    assert_eq!(world.record("Tool")["version"], 16);
}
