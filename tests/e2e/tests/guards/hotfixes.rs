//! A plan shows the changes by hand that its updates overwrite.

use std::collections::BTreeSet;

use cdkd_e2e::{App, QUEUE, Stack, world};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::Json;
use http::Method;
use serde_json::{Value, json};

use crate::command_line::command::{command_in, folder, run, text};
use crate::guards::approval::on_terminal;
use crate::resources::lifecycle::resources::{resource, trust};

const TYPED_SECRET: &str = "Typed-At-Night-42";

/// Returns a function, with its role.
fn function(code: u32, level: &str) -> Value {
    let function = json!({
        "Code": { "ZipFile": format!("def handler(event, context):\n    return {code}\n") }, "Handler": "index.handler",
        "Runtime": "python3.13", "Role": { "Fn::GetAtt": ["Role", "Arn"] }, "Environment": { "Variables": { "LEVEL": level } },
    });
    json!({
        "Role": resource("AWS::IAM::Role", &json!({ "AssumeRolePolicyDocument": trust("lambda") })),
        "Worker": resource("AWS::Lambda::Function", &function),
    })
}

#[test]
fn a_plan_shows_exactly_the_hotfixes_that_its_deploy_overwrites() {
    let world = world();
    let api = world.aws.api();
    let app = |timeout: u32, level: &str| {
        let mut resources = function(1, level);
        resources["Jobs"] = resource(QUEUE, &json!({ "VisibilityTimeout": timeout, "DelaySeconds": 1 }));
        resources["Idle"] = resource(QUEUE, &json!({}));
        App::from(Stack::with("Hotfixed", &resources))
    };
    world.deploy(app(30, "info"));
    let next = folder(&world, "hotfixed", &app(60, "warn"));
    let next = text(&next);
    let earlier_plan = run(api, &["plan", next]).shows("VisibilityTimeout: 30 → 60");
    assert!(!earlier_plan.contains("in AWS"), "{earlier_plan}");

    let url = world.physical_id("Hotfixed", "Jobs");
    let attributes = json!({ "VisibilityTimeout": "300", "DelaySeconds": "9" });
    api.json(Json::Sqs, "SetQueueAttributes", &json!({ "QueueUrl": url, "Attributes": attributes })).unwrap();
    let path = format!("/2015-03-31/functions/{}/configuration", world.physical_id("Hotfixed", "Worker"));
    let settings =
        json!({ "Timeout": 99, "Environment": { "Variables": { "LEVEL": "info", "KEY": TYPED_SECRET } } });
    api.rest_ok("lambda", Method::PUT, &path, &[], settings.to_string().as_bytes()).unwrap();

    let mark = world.mark();
    let shown =
        run(api, &["plan", next]).shows("30 → 60\n      ! is 300 in AWS; this deploy overwrites that\n");
    assert!(
        shown.contains("! Environment.Variables.KEY is (not shown) in AWS; this deploy removes that"),
        "{shown}"
    );
    assert_eq!(shown.matches("in AWS").count(), 4, "each is in the details and in the summary: {shown}");
    let reads = world.since(mark).into_iter().filter(|request| request.operation == "GetResource");
    assert_eq!(reads.map(|request| request.resource).collect::<BTreeSet<_>>().len(), 2);

    let (is_deployed, screen) = on_terminal(&world, &["deploy", next], "n\n");
    assert!(!is_deployed && screen.contains("because it overwrites manual changes in"), "{screen}");
    assert_eq!(world.find(TYPED_SECRET), [""; 0]);

    // The plan from before the hotfix is not outdated. What the later one has not named stays.
    run(api, &command_in(&earlier_plan, "cdkdctl deploy --plan")).shows("deployed");
    let queue = api.queue(&url).unwrap().unwrap();
    assert_eq!([&queue["VisibilityTimeout"], &queue["DelaySeconds"]], ["60", "9"]);
    let worker = api.rest_ok("lambda", Method::GET, &path, &[], &[]).unwrap();
    let worker: Value = serde_json::from_slice(&worker.body).unwrap();
    assert_eq!(
        json!([worker["Timeout"], worker["Environment"]["Variables"]]),
        json!([99, { "LEVEL": "warn" }])
    );

    api.json(Json::Sqs, "DeleteQueue", &json!({ "QueueUrl": url })).unwrap();
    let last = folder(&world, "hotfixed", &app(90, "error"));
    run(api, &["plan", text(&last)]).shows("Jobs: it was deleted outside of cdkd");

    let reads = FaultRule::on("cloudcontrol", "GetResource").function("cdkd-resolve");
    let _denied = world.rule(reads.answer(400, "AccessDeniedException", "no reads"));
    let shown = run(api, &["plan", text(&last)]).shows("could not read 2 resources");
    assert_eq!(shown.matches("Note:").count(), 1, "{shown}");
}

#[test]
fn a_deploy_of_new_code_reads_no_resource_even_on_a_terminal() {
    let world = world();
    let app = |code: u32| {
        let version = format!("Version{code}");
        let alias = json!({
            "Name": "live", "FunctionName": { "Ref": "Worker" }, "FunctionVersion": { "Fn::GetAtt": [version, "Version"] },
        });
        let mut resources = function(code, "info");
        resources[&version] =
            resource("AWS::Lambda::Version", &json!({ "FunctionName": { "Ref": "Worker" } }));
        resources["Live"] = resource("AWS::Lambda::Alias", &alias);
        Stack::with("OnlyCode", &resources)
    };
    world.deploy(app(1));

    let of_terminal = json!({ "stopToAsk": true, "options": { "requireApproval": "broadening" } });
    for (code, input) in [(2, json!({})), (3, of_terminal)] {
        let mark = world.mark();
        assert_eq!(world.deploy_with(app(code), input).word(), "deployed");

        let mut requests = world.since(mark);
        requests.retain(|request| request.function.as_deref() == Some("cdkd-resolve"));
        let services: BTreeSet<&str> = requests.iter().map(|request| request.service.as_str()).collect();
        assert_eq!(
            Vec::from_iter(services),
            ["s3"],
            "planning needs only the state and the documents of the run"
        );
    }
}
