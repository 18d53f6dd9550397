//! A revert does only what it is asked, and one that does not succeed hides nothing and arms nothing.

use cdkd_e2e::{QUEUE, Stack, World, world};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::Json;
use serde_json::{Value, json};

use crate::command_line::command::{command_in, run};

fn app(name: &str, release: &str) -> Stack {
    let at = |path: &str| json!({ "aws:cdk:path": format!("{}/{path}/Resource", name.replace('-', "/")) });
    let queue = |path: &str| json!({ "Type": QUEUE, "Properties": { "VisibilityTimeout": 30 }, "Metadata": at(path) });
    let marker =
        json!({ "Type": "AWS::SSM::Parameter", "Properties": { "Type": "String", "Value": release } });
    Stack::with(
        name,
        &json!({ "Jobs": queue("Jobs"), "Dead": queue("Jobs/Dead"), "Mails": queue("Mails"), "Slow": queue("Slow"), "P": marker }),
    )
}

fn set(world: &World, stack: &str, queue: &str, attributes: &Value) {
    let request = json!({ "QueueUrl": world.physical_id(stack, queue), "Attributes": attributes });
    world.aws.api().json(Json::Sqs, "SetQueueAttributes", &request).unwrap();
}

fn timeout(world: &World, stack: &str, queue: &str) -> Value {
    let request = json!({ "QueueUrl": world.physical_id(stack, queue), "AttributeNames": ["All"] });
    world.aws.api().json(Json::Sqs, "GetQueueAttributes", &request).unwrap()["Attributes"]["VisibilityTimeout"].take()
}

#[test]
fn a_revert_takes_single_resources_and_patterns_and_what_it_leaves_stays_in_the_report() {
    let world = world();
    let api = world.aws.api();
    let name = "Part-Api";
    world.deploy(app(name, "one"));
    run(api, &["drift", name]).shows("No drift");
    for queue in ["Jobs", "Dead", "Mails"] {
        set(&world, name, queue, &json!({ "VisibilityTimeout": "99" }));
    }
    set(&world, name, "Slow", &json!({ "DelaySeconds": "7" }));

    let reverted = run(api, &["drift", "Part/Api/Jobs", "--revert", "--yes"]).shows("1 updated");
    assert!(!reverted.contains("Mails"), "{reverted}");
    assert_eq!(["Jobs", "Dead", "Mails"].map(|queue| timeout(&world, name, queue)), ["30", "99", "99"]);
    let report = run(api, &["drift", name]).shows("Drift was found in 2 of 5");
    assert!(report.contains("DelaySeconds: 0 → 7"), "{report}");

    run(api, &["drift", "Part-Api.Nothing", "--revert", "--yes"]).refuses("");
    run(api, &["drift", "Part/Api/Job", "--revert", "--yes"]).refuses("no deployed stack matches");
    let misspelt =
        json!({ "stacks": [name], "resources": { name: ["Part/Api/Mail"] }, "prepareRevert": true });
    world.run("cdkd-drift", &misspelt).refused("DriftCheckIncomplete");

    run(api, &["drift", "Part-*", "--revert", "--yes"]).shows("2 updated");
    run(api, &["drift", name, "--fail"]).shows("DelaySeconds: 0 → 7");
}

#[test]
fn a_revert_that_fails_or_never_starts_leaves_the_drift_visible_and_the_hotfix_live() {
    let world = world();
    let api = world.aws.api();
    let name = "Armed";
    world.deploy(app(name, "one"));
    set(&world, name, "Jobs", &json!({ "VisibilityTimeout": "99" }));
    let deleted = world.physical_id(name, "Mails");
    api.json(Json::Sqs, "DeleteQueue", &json!({ "QueueUrl": deleted })).unwrap();
    let check_untouched = || {
        run(api, &["drift", name, "--fail"]).refuses("drift was found in 2 resources");
        assert!(timeout(&world, name, "Jobs") == "99" && !world.queue_lives(&deleted));
    };

    let prepared = world.run("cdkd-drift", &json!({ "stacks": [name], "prepareRevert": true })).output();
    check_untouched();
    let planned =
        world.run("cdkd-plan", &json!({ "assembly": world.upload(&app(name, "two").into()) })).output();
    let released = world.run("cdkd-deploy", &json!({ "planId": planned["planId"] })).output();
    assert_eq!(released["stacks"][0]["counts"], json!({ "update": 1, "unchanged": 4 }));
    check_untouched();
    let late = json!({ "redeploy": true, "stacks": [name], "revertId": prepared["revertId"] });
    world.run("cdkd-deploy", &late).refused("PlanOutdated");

    let refusals = [
        ("sqs", "CreateQueue"),
        ("sqs", "SetQueueAttributes"),
        ("cloudcontrolapi", "CreateResource"),
        ("cloudcontrolapi", "UpdateResource"),
    ]
    .map(|(service, operation)| {
        world.rule(FaultRule::on(service, operation).answer(400, "InvalidRequestException", "not now"))
    });
    run(api, &["drift", name, "--revert", "--yes"]).refuses("not now");
    drop(refusals);
    run(api, &["resources", name]).shows(&deleted);
    check_untouched();
    world.deploy(app(name, "three"));
    check_untouched();

    run(api, &["drift", name, "--revert", "--yes"]).shows("1 created, 1 updated");
    run(api, &["drift", name, "--fail"]).shows("No drift");
}

#[test]
fn a_leaked_secret_is_named_until_it_is_rotated_and_its_hint_reverts_nothing_else() {
    const LEAKED: &str = "Zq8-first-key-4711";
    let world = world();
    let api = world.aws.api();
    let fields = |key: &str, host: &str| json!({ "key": key, "host": host }).to_string();
    api.json(
        Json::SecretsManager,
        "CreateSecret",
        &json!({ "Name": "paying", "SecretString": fields(LEAKED, "a") }),
    )
    .unwrap();
    let rotate = |key: &str| {
        let request = json!({ "SecretId": "paying", "SecretString": fields(key, "b") });
        api.json(Json::SecretsManager, "PutSecretValue", &request).unwrap();
    };
    let reference = "{{resolve:secretsmanager:paying:SecretString:key::}}";
    world.deploy(app("Leaky", LEAKED));
    world.deploy([app("Leaky", reference), app("Tight", reference)]);
    set(&world, "Leaky", "Jobs", &json!({ "VisibilityTimeout": "99" }));

    let night = world.run("cdkd-scrub", &json!({}));
    assert_eq!(night.word(), "cleaned");
    run(api, &["runs"]).shows("secrets removed");
    run(api, &["logs", &night.name()[..8]]).shows(reference);
    assert!(run(api, &["doctor"]).result.contains(reference));
    // A new version with the same key is no rotation.
    rotate(LEAKED);
    assert!(run(api, &["doctor"]).result.contains(reference));
    let report = run(api, &["scrub", "--fail"]).shows(reference);
    assert!(run(api, &["doctor"]).result.contains(reference));

    rotate("Zq8-second-key-0815");
    assert!(!run(api, &["doctor"]).result.contains(reference));
    let hint = command_in(&report, "cdkdctl drift");
    assert_eq!(hint, ["drift", "Leaky.P", "Tight.P", "--region", "us-east-1", "--revert"]);
    run(api, &[hint, vec!["--yes"]].concat()).shows("deployed");
    assert_eq!([world.held("Leaky"), world.held("Tight")], ["Zq8-second-key-0815"; 2]);
    assert_eq!(timeout(&world, "Leaky", "Jobs"), "99");
    assert!(!run(api, &["scrub"]).shows("No secret").contains("paying"));

    let check = world.run("cdkd-drift", &json!({ "stacks": ["Leaky"] }));
    run(api, &["runs"]).shows("drift found");
    run(api, &["logs", check.name()]).shows("VisibilityTimeout: 30 → 99");
}
