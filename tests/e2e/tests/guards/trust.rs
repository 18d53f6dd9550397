//! Nothing that other people in the account write or invoke harms a run, and cdkd deletes nothing that belongs
//! to them.

use cdkd_e2e::{App, Handler, PARAMETER, PATIENCE, Stack, World, setting, success, world};
use cdkd_fault_proxy::{FaultRule, When};
use cdkd_test_support::ACCOUNT;
use serde_json::{Value, json};

fn parameter(stack: &str, value: &str) -> Stack {
    Stack::with(stack, &json!({ "P": setting(&json!(value)) }))
}

/// A run goes by its documents. Whoever could write them would tell cdkd what to destroy.
#[test]
fn u1_what_someone_plants_among_the_documents_of_runs_destroys_nothing() {
    let world = world();
    let api = world.aws.api();
    let runs = world.aws.runs_bucket();
    world.deploy(parameter("Prod", "1"));
    world.deploy(parameter("Pr7", "1"));
    let everything = json!({ "Version": "2012-10-17", "Statement": [
        { "Effect": "Allow", "Action": "s3:*", "Resource": "*" },
    ] });
    let someone = api.for_user("someone", &everything).unwrap();
    someone.put_object(world.aws.uploads_bucket(), "runs/drop-pr-7/run.json", b"{}").unwrap();
    let execution = format!("arn:aws:states:us-east-1:{ACCOUNT}:execution:cdkd-destroy:drop-pr-7");
    let run = json!({ "execution": execution, "name": "drop-pr-7", "operation": "destroy", "dryRun": false });
    let prod = json!({ "stack": "Prod", "region": "us-east-1", "needs": [] });
    let task = json!({ "destroy": { "retain": [] } });
    let planted = json!({ "run": run, "task": task, "levels": [[prod]], "notices": [], "warnings": [] });
    let planted = planted.to_string();
    let object_key = "runs/drop-pr-7/run.json";
    let refused = someone.put_object(runs, object_key, planted.as_bytes()).unwrap_err();
    assert_eq!(refused.code(), Some("AccessDenied"), "{refused}");

    // Even with a planted document, the input says which stacks are destroyed.
    api.put_object(runs, object_key, planted.as_bytes()).unwrap();
    let started =
        api.start_named_execution("cdkd-destroy", "drop-pr-7", &json!({ "stacks": ["Pr7"] })).unwrap();
    assert_eq!(started, execution);
    let outcome = api.wait(&started).unwrap();
    assert_eq!(outcome.status, "SUCCEEDED", "{outcome}");
    world.check_not_on_record("Pr7");
    assert_eq!(world.record("Prod")["resources"]["P"]["resourceType"], PARAMETER);
}

/// This bucket existed before cdkd used it.
#[test]
fn u2_a_bucket_that_cdkd_did_not_make_outlives_its_asset_storage() {
    let world = world();
    let far = world.aws.api().in_region("eu-south-2");
    let invoke = |payload: Value| world.aws.api().invoke("cdkd-bootstrap", &payload);
    for reserved in [world.aws.state_bucket(), world.aws.runs_bucket(), world.aws.uploads_bucket()] {
        let refused = invoke(json!({ "region": "eu-south-2", "assetBucket": reserved })).unwrap_err();
        assert_eq!(refused.code(), Some("InvalidInput"), "{refused}");
    }
    far.create_bucket("payroll-123").unwrap();
    far.put_object("payroll-123", "2026/november.csv", b"1,2").unwrap();
    let names =
        json!({ "region": "eu-south-2", "assetBucket": "payroll-123", "containerRepo": "ours/images" });
    invoke(names).unwrap();
    let gone = invoke(json!({ "action": "destroy", "region": "eu-south-2" })).unwrap();
    assert_eq!(gone["done"], true, "{gone}");
    let message = gone["message"].as_str().unwrap();
    assert!(
        message.contains("kept with all its contents, because cdkd did not create it")
            && message.contains("payroll-123"),
        "{gone}"
    );
    assert!(message.contains("ours/images"), "what cdkd made under another name goes: {gone}");
    assert_eq!(far.get_object("payroll-123", "2026/november.csv").unwrap().as_deref(), Some(&b"1,2"[..]));
    // If storage does not have the default name, cdkd knows by a tag that it has created it.
    invoke(json!({ "region": "eu-south-2", "assetBucket": "assets-of-ours" })).unwrap();
    invoke(json!({ "action": "destroy", "region": "eu-south-2" })).unwrap();
    assert!(!far.bucket_exists("assets-of-ours").unwrap());
}

/// The answer of a handler is nested more deeply than a record may be, or longer than the documentation
/// allows.
#[test]
fn u3_an_answer_that_no_record_can_hold_fails_its_resource_alone() {
    let world = world();
    let deep = (0..125).fold(json!(1), |inner, _| json!([inner]));
    for (stack, data, said) in [
        ("TooDeep", json!({ "A": deep }), "nested deeper than 64 levels"),
        ("TooLong", json!({ "A": "x".repeat(5000) }), "more than 4096 bytes"),
    ] {
        let handler = Handler::new(&world, stack, move |event| {
            let made = event["RequestType"] == "Create";
            Some(success(event, "made", &if made { json!({ "Data": data }) } else { json!({}) }))
        });
        let custom = json!({ "Type": "Custom::Thing", "Properties": { "ServiceToken": handler.token } });
        let run = world.try_deploy(Stack::with(stack, &json!({ "C": custom })));
        let cause = run.refused("ProvisioningFailed");
        assert!(cause["message"].as_str().unwrap().contains(said), "{cause}");
        // The record and the journal can still be read, so the next run of the stack works.
        world.deploy(parameter(stack, "1"));
        world.destroy(stack);
        world.check_not_on_record(stack);
    }
}

/// Starts a deploy, and calls `meddle` when the run has written a document. Returns the cause with which the
/// run fails.
#[track_caller]
fn meddled(world: &World, name: &str, assembly: &str, document: &str, meddle: impl FnOnce()) -> Value {
    let api = world.aws.api();
    let proxy = world.aws.fault_proxy();
    let written = FaultRule::on("s3", "PutObject").resource(&format!("runs/{name}/{document}"));
    let gate = proxy.hold(written, When::After);
    let execution = api.start_named_execution("cdkd-deploy", name, &json!({ "assembly": assembly })).unwrap();
    gate.wait_until_held(PATIENCE).unwrap();
    meddle();
    let rule = gate.rule();
    gate.resume();
    let outcome = api.wait(&execution).unwrap();
    proxy.remove_rule(rule);
    assert_eq!(outcome.error.as_deref(), Some("RunDocumentChanged"), "{outcome}");
    outcome.cause_json()
}

/// Between two steps of a run, someone with all permissions changes its plan, its template or the upload.
#[test]
fn u4_a_run_stops_at_what_was_changed_since_and_names_it() {
    let world = world();
    let api = world.aws.api();
    let runs = world.aws.runs_bucket();
    world.deploy(parameter("Swapped", "1"));
    let unharmed = || {
        assert_eq!(world.row("Swapped", "P")["properties"]["Value"], "1");
        world.check_put_down("Swapped");
    };

    let plan = "Swapped/us-east-1/plan.json";
    for (name, written, changed) in
        [("u4-plan", plan, plan), ("u4-template", "run.json", "templates/us-east-1/Swapped.json")]
    {
        let object_key = format!("runs/{name}/{changed}");
        let assembly = world.upload(&parameter("Swapped", "2").into());
        let cause = meddled(&world, name, &assembly, written, || {
            let body = String::from_utf8(api.get_object(runs, &object_key).unwrap().unwrap()).unwrap();
            assert!(body.contains("\"2\""), "{body}");
            api.put_object(runs, &object_key, body.replace("\"2\"", "\"3\"").as_bytes()).unwrap();
        });
        assert_eq!(cause["details"]["document"], object_key, "{cause}");
        unharmed();
    }

    // The run reads the upload a second time for its assets.
    api.create_bucket("swapped-assets").unwrap();
    let app = |content: &str| {
        let to = json!({ "d": { "bucketName": "swapped-assets", "objectKey": "asset.txt" } });
        let asset =
            json!({ "a": { "source": { "path": "asset.txt", "packaging": "file" }, "destinations": to } });
        App::from(parameter("Swapped", "2")).assets("Swapped", &asset).file("asset.txt", content.as_bytes())
    };
    let uploads = world.aws.uploads_bucket();
    let below = |prefix: &str, app: &App| {
        for (name, content) in app.files() {
            api.put_object(uploads, &format!("{prefix}{name}"), &content).unwrap();
        }
    };
    below("swapped/", &app("ours"));
    api.put_object(uploads, "swapped.zip", &app("ours").zip()).unwrap();
    let list = "Swapped/us-east-1/assets.json";
    let zip = format!("s3://{uploads}/swapped.zip");
    let cause = meddled(&world, "u4-zip", &zip, list, || {
        api.put_object(uploads, "swapped.zip", &app("theirs").zip()).unwrap();
    });
    assert_eq!(cause["details"]["document"], zip, "{cause}");
    let prefix = format!("s3://{uploads}/swapped/");
    let cause = meddled(&world, "u4-prefix", &prefix, list, || below("swapped/", &app("theirs")));
    assert_eq!(cause["details"]["document"], format!("{prefix}asset.txt"), "{cause}");
    assert_eq!(api.list_objects("swapped-assets", "").unwrap(), [""; 0]);
    unharmed();
    world.destroy("Swapped");
}

/// Whoever may invoke the function can claim anything about an execution.
#[test]
fn u6_a_sweep_of_an_execution_that_works_leaves_it_alone() {
    let world = world();
    world.deploy(parameter("Works", "1"));
    let update = FaultRule::on("cloudcontrol", "UpdateResource").resource("Works-").nth(1);
    let gate = world.aws.fault_proxy().hold(update, When::Before);
    let execution = world.start_deploy(parameter("Works", "2"), json!({}));
    gate.wait_until_held(PATIENCE).unwrap();
    let lock = world.aws.lock("Works").unwrap();
    let lie = json!({ "action": "sweep", "execution": execution, "status": "ABORTED" });
    world.aws.api().invoke("cdkd-save-state", &lie).unwrap_err();
    let swept = world
        .aws
        .api()
        .invoke("cdkd-save-state", &json!({ "action": "sweep", "execution": execution }))
        .unwrap();
    assert_eq!((&swept["swept"], &swept["status"]), (&json!(0), &json!("RUNNING")));
    assert_eq!(world.aws.lock("Works").unwrap(), lock);
    gate.resume();
    let outcome = world.aws.api().wait(&execution).unwrap();
    assert_eq!(outcome.status, "SUCCEEDED", "{outcome}");
}
