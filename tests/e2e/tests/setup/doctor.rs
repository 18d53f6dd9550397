//! `doctor` and other commands report what has gone wrong around cdkd.

use cdkd_e2e::{QUEUE, Stack, World, producer, world};
use cdkd_test_support::{Options, Query};
use http::Method;
use serde_json::{Value, json};

use crate::command_line::command::{run, run_hinted};
use crate::failures::cancel::wait_until;

#[test]
fn a_twin_in_cloudformation_is_noticed_until_it_is_deleted() {
    let world = world();
    let api = world.aws.api();
    world.deploy(producer("Twinned", &[]));
    let own = world.physical_id("Twinned", "Q");

    let template = json!({ "Resources": { "Q": { "Type": QUEUE } } }).to_string();
    api.query(Query::CloudFormation, "CreateStack", &[("StackName", "Twinned"), ("TemplateBody", &template)])
        .unwrap();
    let hint = "aws cloudformation delete-stack --stack-name Twinned --region us-east-1";
    assert!(run(api, &["doctor"]).result.contains(hint));
    assert!(run(api, &["drift", "Twinned"]).progress.contains(hint));
    run(api, &["release", "Twinned", "--dry-run"]).refuses(hint);

    api.query(Query::CloudFormation, "DeleteStack", &[("StackName", "Twinned")]).unwrap();
    wait_until("the twin is gone", || !run(api, &["doctor"]).result.contains(hint));
    run(api, &["release", "Twinned", "--dry-run"]).shows("imports 1 resource");
    assert!(world.queue_lives(&own));
}

#[test]
fn upkeep_that_cannot_work_and_a_rule_without_effect_are_problems() {
    let world = World::start(Options::default().parameter("NamedDataLossStacks", "Prod/*"));
    let api = world.aws.api();
    let findings = run(api, &["doctor"]).result;
    assert!(
        findings.contains("!!  `Prod/*` in the installation's parameter NamedDataLossStacks"),
        "{findings}"
    );
    run_hinted(api, &findings, "cdkdctl install").shows("is installed");
    let installation = api.query(Query::CloudFormation, "DescribeStacks", &[("StackName", "cdkd")]).unwrap();
    assert!(format!("{installation:?}").contains("Prod-*"));
    assert!(!run(api, &["doctor"]).result.contains("NamedDataLossStacks"));

    let lambda = |method, path: &str, body: &[u8]| api.rest_ok("lambda", method, path, &[], body).unwrap();

    let listed =
        lambda(Method::GET, "/2015-03-31/event-source-mappings/?FunctionName=cdkd-rebuild-index", &[]);
    let listed: Value = serde_json::from_slice(&listed.body).unwrap();
    let mapping = listed["EventSourceMappings"][0]["UUID"].as_str().unwrap();
    lambda(Method::PUT, &format!("/2015-03-31/event-source-mappings/{mapping}"), br#"{"Enabled": false}"#);
    lambda(Method::DELETE, "/2015-03-31/functions/cdkd-scrub", &[]);
    run(api, &["scrub"]).refuses("");

    let findings = run(api, &["doctor"]).result;
    for problem in ["the secret scan (scrub) of ", "nothing reads cdkd's queue `cdkd-index-events`"] {
        assert!(findings.contains(&format!("!!  {problem}")), "{findings}");
    }
}

#[test]
fn a_handler_that_has_timed_out_shows_its_log() {
    let world = world();
    let trust = json!({ "Statement": [{ "Effect": "Allow", "Action": "sts:AssumeRole", "Principal": { "Service": "lambda.amazonaws.com" } }] });
    let code = "import time\ndef handle(event, context):\n    if event['RequestType'] == 'Delete':\n        raise SystemExit\n    \
        print('connecting to the database', flush=True)\n    time.sleep(30)";
    let resources = json!({
        "Role": { "Type": "AWS::IAM::Role", "Properties": { "AssumeRolePolicyDocument": trust } },
        "Function": { "Type": "AWS::Lambda::Function", "Properties": {
            "Role": { "Fn::GetAtt": ["Role", "Arn"] }, "Runtime": "python3.12", "Handler": "index.handle", "Timeout": 1,
            "Code": { "ZipFile": code },
        } },
        "Seed": { "Type": "Custom::Seed", "Properties": { "ServiceToken": { "Fn::GetAtt": ["Function", "Arn"] }, "ServiceTimeout": 10 } },
    });

    let failed =
        world.deploy_with(Stack::with("TimedOut", &resources), json!({ "options": { "rollback": false } }));
    failed.refused("ProvisioningFailed");
    run(world.aws.api(), &["logs", failed.name()]).shows("  | connecting to the database");
}

#[test]
fn the_command_the_functions_and_a_run_name_one_version_and_commit() {
    let world = world();
    let api = world.aws.api();
    let shown = run(api, &["--version"]).result;
    let release = shown.trim().strip_prefix("cdkdctl ").unwrap();
    assert!(release.starts_with(concat!(env!("CARGO_PKG_VERSION"), " (")), "{shown}");

    let findings = run(api, &["doctor"]).result;
    assert!(
        findings.contains(&format!("Lambda functions have version {release}, like cdkdctl")),
        "{findings}"
    );

    let deployed =
        world.deploy(Stack::with("NamesItsVersion", &json!({ "Q": { "Type": "AWS::SQS::Queue" } })));
    assert_eq!(deployed.output()["cdkdVersion"], release);
    assert_eq!(world.result(&deployed)["cdkdVersion"], release);
}
