//! Whatever repeats a deploy uses the revision that belongs to the record of the stack, or none.

use cdkd_e2e::{App, Gate, PARAMETER, QUEUE, Run, Stack, World, import, says, setting, world};
use cdkd_fault_proxy::{FaultRule, When};
use cdkd_test_support::Json;
use serde_json::{Value, json};

use crate::cross_stack::followers::{follow, lives, queue};
use crate::deploys::nested::nested;
use crate::migration::adopt::{adopt, status};
use crate::migration::release::release;

fn redeploy(world: &World, stack: &str) -> Run {
    world.run("cdkd-deploy", &json!({ "redeploy": true, "stacks": [stack] }))
}

fn named(queue: &str) -> Value {
    json!({ "Type": QUEUE, "Properties": { "QueueName": queue } })
}

fn put(world: &World, key: &str, document: &Value) {
    world.aws.api().put_object(world.aws.state_bucket(), key, document.to_string().as_bytes()).unwrap();
}

/// Changes a record as another tool does that keeps the fields which it does not know.
fn overwrite(world: &World, stack: &str, change: impl FnOnce(&mut Value)) {
    let mut record = world.record(stack);
    change(&mut record);
    put(world, &format!("cdkd/{stack}/us-east-1/state.json"), &record);
}

/// Returns the keys of all versions of the revisions and templates whose stacks begin with a name, without the history
/// and the revisions that only it names.
fn stored(world: &World, stack: &str) -> Vec<String> {
    let versions =
        world.aws.api().list_versions(world.aws.state_bucket(), &format!("cdkd-templates/cdkd/{stack}"));
    let keys: Vec<String> =
        versions.unwrap().into_iter().filter(|version| !version.deleted).map(|version| version.key).collect();
    let is_named = |key: &str, entry: &String| {
        entry.split('~').nth(2).is_some_and(|before| key.ends_with(&format!("/{before}.json")))
    };
    let is_past = |key: &String| {
        let current = || revision_key(world, key.split('/').nth(2).unwrap());
        key.contains("/history/") || keys.iter().any(|entry| is_named(key, entry)) && *key != current()
    };
    keys.iter().filter(|key| !is_past(key)).cloned().collect()
}

fn revision_key(world: &World, stack: &str) -> String {
    let digest = world.record(stack)["deploy"]["revision"].take();
    format!("cdkd-templates/cdkd/{stack}/us-east-1/revisions/{}.json", digest.as_str().unwrap())
}

/// Stores a stack as versions of cdkd without revisions have: with a template beside each record.
fn as_of_an_earlier_version(world: &World, stack: &str, templates: &[(&str, &Value)]) {
    world.aws.api().delete_object(world.aws.state_bucket(), &revision_key(world, stack)).unwrap();
    for (name, template) in templates {
        put(world, &format!("cdkd-templates/cdkd/{name}/us-east-1/template.json"), template);
        overwrite(world, name, |record| {
            record.as_object_mut().unwrap().remove("checksum");
            record["deploy"].as_object_mut().unwrap().remove("revision");
        });
    }
}

#[test]
fn e50_no_revision_rolls_back_what_the_command_line_tool_has_deployed() {
    let world = world();
    world.give_up_data();
    let template = json!({ "Resources": { "P": setting(&import("Under-arn")) } });
    world.deploy([queue("Under", "under-one"), Stack::new("Over", &template)]);
    let created =
        world.aws.api().json(Json::Sqs, "CreateQueue", &json!({ "QueueName": "over-tool" })).unwrap();
    let row = json!({ "resourceType": QUEUE, "physicalId": created["QueueUrl"], "properties": { "QueueName": "over-tool" } });
    let check = |code: &str| {
        redeploy(&world, "Over").refused(code);
        says(&follow(&world, queue("Under", "under-two")).refused("StackHasActiveImportsError"), &["Over"]);
        let (succeeded, said) = release(&world, &["Under", "Over", "--dry-run"]);
        assert!(!succeeded && said.contains("CannotRelease"), "{said}");
        assert!(lives(&world, "over-tool") && lives(&world, "under-one"));
    };
    overwrite(&world, "Over", |record| record["resources"]["Tool"] = row.clone());
    check("RevisionMismatch");
    as_of_an_earlier_version(&world, "Over", &[("Over", &template)]);
    check("RevisionMismatch");
    overwrite(&world, "Over", |record| record["version"] = json!(16));
    adopt(&world, &["Over"]).output();
    check("StackNotFound");

    world.deploy(Stack::with(
        "Over",
        &json!({ "P": setting(&import("Under-arn")), "Tool": named("over-tool") }),
    ));
    follow(&world, queue("Under", "under-two")).output();
    assert!(lives(&world, "over-tool") && world.held("Over").ends_with("under-two"));
}

#[test]
fn e50_a_deploy_that_is_stopped_after_it_has_published_is_the_one_that_follows() {
    let world = world();
    world.give_up_data();
    let user = |label: &str, mut resources: Value| {
        let topics = json!({ "Fn::Join": [",", { "Ref": "AWS::NotificationARNs" }] });
        resources["P"] = setting(&json!({ "Fn::Join": ["|", [label, topics, import("Ahead-arn")]] }));
        Stack::with("Halted", &resources)
            .property("notificationArns", json!(["arn:aws:sns:us-east-1:123456789012:told"]))
    };
    world.deploy([queue("Ahead", "ahead-one"), user("first", json!({ "Old": named("halted-old") }))]);
    let api = world.aws.api();
    // This write publishes the stack, and comes before its deletes.
    let gate = Gate::new(
        &world,
        FaultRule::on("s3", "PutObject").resource("*/Halted/us-east-1/state.json").body("leftOver"),
        When::After,
    );
    let execution = world.start_deploy(user("second", json!({ "New": named("halted-new") })), json!({}));
    gate.wait();
    api.stop_execution(&execution).unwrap();
    drop(gate);
    assert!(lives(&world, "halted-old"));

    follow(&world, queue("Ahead", "ahead-two")).output();
    let arn = world.exported("Ahead", "Ahead-arn");
    assert_eq!(world.held("Halted"), format!("second|arn:aws:sns:us-east-1:123456789012:told|{arn}"));
    assert!(lives(&world, "halted-new") && !lives(&world, "halted-old") && !lives(&world, "ahead-one"));
    assert_eq!(stored(&world, "Ahead"), [revision_key(&world, "Ahead")]);
    assert_eq!(
        stored(&world, "Halted").into_iter().filter(|key| key.contains("/revisions/")).collect::<Vec<_>>(),
        [revision_key(&world, "Halted")]
    );

    // A deploy writes a revision again that is lost.
    api.delete_object(world.aws.state_bucket(), &revision_key(&world, "Ahead")).unwrap();
    redeploy(&world, "Ahead").refused("RevisionMismatch");
    assert_eq!(world.deploy(queue("Ahead", "ahead-two")).word(), "unchanged");
    assert_eq!(redeploy(&world, "Ahead").word(), "unchanged");
}

#[test]
fn stacks_of_an_earlier_version_follow_and_are_redeployed_and_released() {
    let world = world();
    world.give_up_data();
    let child = json!({ "Resources": { "P": setting(&import("Base-arn")) } });
    let root = json!({ "Resources": { "Child": nested("child.json", &json!({})) } });
    let app = App::from([queue("Base", "base-one"), Stack::new("Elder", &root).after(&["Base"])]);
    world.deploy(app.file("child.json", child.to_string().as_bytes()));
    let revision = revision_key(&world, "Elder");
    let downgrade =
        || as_of_an_earlier_version(&world, "Elder", &[("Elder", &root), ("Elder~Child", &child)]);

    downgrade();
    follow(&world, queue("Base", "base-two")).output();
    assert!(world.held("Elder~Child").ends_with("base-two") && !lives(&world, "base-one"));
    downgrade();
    redeploy(&world, "Elder").output();
    let mut current =
        world.aws.api().list_objects(world.aws.state_bucket(), "cdkd-templates/cdkd/Elder").unwrap();
    current.retain(|key| !key.contains("/history/"));
    assert_eq!(current, [revision], "the revision is the one of the app, and the kept templates are gone");
    downgrade();
    // The first try empties the record of `Base`, and cannot delete it.
    let denied = FaultRule::on("s3", "DeleteObjects").body("cdkd-templates/cdkd/Base").answer(
        403,
        "AccessDenied",
        "not now",
    );
    let denied = world.rule(denied);
    assert!(!release(&world, &["Base", "Elder", "--yes"]).0);
    drop(denied);
    assert_eq!(world.record("Base")["resources"], json!({}));
    let (succeeded, said) = release(&world, &["Base", "Elder", "--yes"]);
    assert!(succeeded, "{said}");
    assert_eq!(status(world.aws.api(), "Elder").unwrap(), "UPDATE_COMPLETE");
    world.check_not_on_record("Base");
    assert!(lives(&world, "base-two"));
    assert_eq!((stored(&world, "Base"), stored(&world, "Elder")), (Vec::new(), Vec::new()));
}

#[test]
fn e51_a_stack_with_a_retired_export_or_an_unfinished_move_is_not_released() {
    let world = world();
    world.give_up_data();
    let refused = |arguments: &[&str], why: &str| {
        let (succeeded, said) = release(&world, arguments);
        assert!(!succeeded && said.contains("CannotRelease") && said.contains(why), "{said}");
        assert_eq!(status(world.aws.api(), arguments[0]), None);
    };
    world.deploy([queue("Giver", "giver-one"), cdkd_e2e::consumer("Taker", &["Giver-arn"])]);
    let giver = |resources: Value| Stack::with("Giver", &resources);
    let retiring = json!({ "options": { "onExportRemoval": "retire" } });
    world.deploy_with(giver(json!({ "Jobs": { "Type": QUEUE } })), retiring).output();
    refused(&["Giver", "--alone", "--yes"], "`Giver-arn` is retired");

    world.destroy("Taker");
    world.deploy(giver(json!({ "Jobs": { "Type": QUEUE } })));
    world.fail(PARAMETER, "CREATE", "getter-bad");
    let getter =
        Stack::with("Getter", &json!({ "Jobs": { "Type": QUEUE }, "Bad": setting(&json!("getter-bad")) }));
    let rest = giver(json!({ "P": setting(&json!("rest")) })).after(&["Getter"]);
    world.deploy_with([getter, rest], json!({ "moveResources": "auto" })).refused("ProvisioningFailed");
    refused(&["Giver", "--yes"], "has not finished moving `Jobs`");
    assert_eq!(world.queues("Giver"), 1);
}

#[test]
fn s11_s26_a_secret_that_the_app_spells_out_is_reported_until_the_app_refers_to_it() {
    let world = world();
    let plain = "typed~7Zq%revision";
    let reference = "{{resolve:secretsmanager:revisions/typed}}";
    let secret = json!({ "Name": "revisions/typed", "SecretString": plain });
    world.aws.api().json(Json::SecretsManager, "CreateSecret", &secret).unwrap();
    world.deploy(Stack::with(
        "Typed",
        &json!({ "P": setting(&json!(plain)), "R": setting(&json!(reference)) }),
    ));
    assert_eq!(world.run("cdkd-scrub", &json!({})).word(), "left");

    // With a reference in its revision, the stack would now get another value.
    let rotated = json!({ "SecretId": "revisions/typed", "SecretString": "rotated~7Zq%revision" });
    world.aws.api().json(Json::SecretsManager, "PutSecretValue", &rotated).unwrap();
    assert_eq!(redeploy(&world, "Typed").word(), "unchanged");
    assert_eq!(world.held("Typed"), plain);

    world.deploy(Stack::with("Typed", &json!({ "P": setting(&json!(reference)) })));
    assert_eq!(world.held("Typed"), rotated["SecretString"]);
    assert_eq!(world.run("cdkd-scrub", &json!({})).word(), "cleaned");
    assert_eq!(world.find(plain), [""; 0]);
}
