//! Runs that are refused. The error has the right code and names what is wrong, and nothing is changed.

mod in_memory;

use cdkd_e2e::{
    App, PATIENCE, Stack, World, has_secret, producer, refused_before_any_write, refused_with_hint, world,
};
use cdkd_fault_proxy::{FaultRule, When};
use cdkd_test_support::{ACCOUNT, Archive, FUNCTIONS, REGION};
use serde_json::{Value, json};

use crate::command_line::command::{hint_of, run_as_printed, run_hinted};

fn parameter() -> Value {
    json!({ "P": { "Type": "AWS::SSM::Parameter", "Properties": { "Type": "String", "Value": "v" } } })
}

#[track_caller]
fn deploy(world: &World, app: impl Into<App>, mut more: Value, code: &str, says: &[&str]) -> Value {
    more["assembly"] = json!(world.upload(&app.into()));
    refused_before_any_write(world, "cdkd-deploy", &more, code, says)
}

#[test]
fn a_wrong_address_is_named() {
    let world = world();
    let uploads = world.aws.uploads_bucket();
    for address in [
        format!("s3://{uploads}/none.zip"),
        format!("s3://{uploads}/none/"),
        "s3://cdkd-there-is-no-such-bucket/a.zip".to_owned(),
        "s3://cdkd-there-is-no-such-bucket/a/".to_owned(),
    ] {
        let input = json!({ "assembly": address });
        refused_before_any_write(&world, "cdkd-deploy", &input, "AssemblyNotFound", &[&address]);
    }
}

#[test]
fn what_is_no_assembly_is_told_what_it_lacks() {
    let world = world();
    let zip =
        |archive: Archive| json!({ "assembly": world.aws.upload_zip(&archive.zip(6).unwrap()).unwrap() });
    let none = zip(Archive::default().file("readme.txt", b"hello".to_vec()));
    refused_before_any_write(&world, "cdkd-deploy", &none, "InvalidAssembly", &["manifest.json"]);
    let bad = zip(Archive::default().file("manifest.json", b"{ no".to_vec()));
    refused_before_any_write(&world, "cdkd-deploy", &bad, "InvalidAssembly", &["manifest.json"]);
    let no_zip =
        json!({ "assembly": world.aws.upload_zip(b"this is no zip, whatever its name says").unwrap() });
    refused_before_any_write(&world, "cdkd-deploy", &no_zip, "InvalidAssembly", &["zip"]);
    world.aws.api().put_object(world.aws.uploads_bucket(), "bare/readme.txt", b"hello").unwrap();
    let prefix = json!({ "assembly": format!("s3://{}/bare/", world.aws.uploads_bucket()) });
    refused_before_any_write(&world, "cdkd-deploy", &prefix, "InvalidAssembly", &["manifest.json"]);

    let future = App::from(Stack::with("Future", &parameter())).manifest(|manifest| {
        manifest["version"] = json!("999.0.0");
        manifest["artifacts"]["Future"]["properties"]["stackPolicy"] = json!({});
    });
    deploy(&world, future, json!({}), "UnsupportedAssemblyVersion", &["999.0.0", "properties.stackPolicy"]);
    let no_template = App::from(Stack::with("NoTemplate", &parameter())).manifest(|manifest| {
        manifest["artifacts"]["NoTemplate"]["properties"]["templateFile"] = json!("other.json");
    });
    deploy(&world, no_template, json!({}), "InvalidAssembly", &["other.json"]);
}

#[test]
fn a_zip_bomb_is_refused_before_it_is_inflated() {
    let world = world();
    let mut template = vec![b' '; 11 << 20];
    template.extend_from_slice(json!({ "Resources": parameter() }).to_string().as_bytes());
    let text = String::from_utf8(template).unwrap();
    deploy(&world, Stack::from_text("Bomb", &text), json!({}), "AssemblyTooLarge", &["Bomb.template.json"]);
}

#[test]
fn one_wrong_stack_refuses_the_run_and_all_that_is_wrong_is_told() {
    let world = world();
    let wrong = |name: &str, target: &str| {
        let mut resources = parameter();
        resources["P"]["Properties"]["Value"] = json!({ "Ref": target });
        Stack::with(name, &resources)
    };
    let app = App::default()
        .stack(Stack::with("Right", &parameter()))
        .stack(wrong("Wrong", "Topicc"))
        .stack(wrong("Abroad", "Queuee").environment(&format!("aws://{}/eu-west-1", world.aws.account())));
    let cause = deploy(&world, app, json!({}), "UnresolvedReference", &["Topicc", "1 more"]);
    assert!(cause.to_string().contains("Queuee"), "{cause}");
}

#[test]
fn an_unknown_type_is_refused_by_name() {
    let world = world();
    let mut resources = parameter();
    resources["Other"] = json!({ "Type": "AWS::SQS::Quue", "Properties": {} });
    let stack = Stack::with("Types", &resources);
    let words = ["AWS::SQS::Quue", "Types", "Other"];
    let cause = deploy(&world, stack, json!({}), "UnsupportedResourceType", &words);
    assert_eq!(cause["details"]["type"], "AWS::SQS::Quue");
}

#[test]
fn s17_s21_a_secret_in_plain_text_is_refused_and_rests_nowhere() {
    let world = world();
    let template = |default: Value| {
        let mut declaration = json!({ "Type": "String", "NoEcho": true });
        if !default.is_null() {
            declaration["Default"] = default;
        }
        json!({ "Parameters": { "Password": declaration }, "Resources": {
            "P": { "Type": "AWS::SSM::Parameter", "Properties": { "Type": "String", "Value": { "Ref": "Password" } } },
        } })
    };
    let secret = "h4rdToGuess";
    let in_template = Stack::new("Secretive", &template(json!(secret)));
    deploy(&world, in_template, json!({}), "PlaintextSecretError", &["Password", "rotate"]);
    assert_eq!(world.find(secret), [""; 0]);
    let input = json!({ "parameters": { "Secretive": { "Password": secret } } });
    let cause = deploy(
        &world,
        Stack::new("Secretive", &template(Value::Null)),
        input,
        "PlaintextSecretError",
        &["Password", "rotate"],
    );
    assert!(!has_secret(cause.to_string(), secret));
    assert_eq!(world.find(secret), [""; 0]);
    // Requirement S21: a run that only publishes assets needs no parameters, and refuses this one all the same.
    let input = json!({
        "parameters": { "Secretive": { "Password": secret } }, "options": { "publishOnly": true },
    });
    let only_published = Stack::new("Secretive", &template(Value::Null));
    deploy(&world, only_published, input, "PlaintextSecretError", &["Password", "rotate"]);
    assert_eq!(world.find(secret), [""; 0]);
    for function in FUNCTIONS {
        let lines = world.aws.api().log_lines(&format!("/aws/lambda/cdkd-{function}")).unwrap();
        assert!(!lines.iter().any(|line| has_secret(line, secret)), "S11: in the log of {function}");
    }
}

#[test]
fn p11_a_replacement_under_a_fixed_name_is_refused_at_plan() {
    let world = world();
    let stack = |path: &str| {
        Stack::with(
            "FixedName",
            &json!({ "Role": { "Type": "AWS::IAM::Role", "Properties": {
            "RoleName": "p11-role", "Path": path,
            "AssumeRolePolicyDocument": { "Version": "2012-10-17", "Statement": [
                { "Effect": "Allow", "Principal": { "Service": "ec2.amazonaws.com" }, "Action": "sts:AssumeRole" }
            ] },
        } } }),
        )
    };
    world.deploy(stack("/one/"));
    let mark = world.mark();
    let before = world.record("FixedName");
    let run = world.try_deploy(stack("/two/"));
    refused_with_hint(&run, "CustomNamedResourceReplacement", &["Path", "RoleName", "Role"]);
    assert_eq!(world.cloud_control(mark), 0);
    assert_eq!(world.record("FixedName"), before);
    world.check_put_down("FixedName");
}

#[test]
fn p13_termination_protection_refuses_a_destroy() {
    let world = world();
    let stack = |protected: bool| {
        Stack::with("Protected", &parameter()).property("terminationProtection", json!(protected))
    };
    world.deploy(stack(true));
    let mark = world.mark();
    let before = world.record("Protected");
    let run = world.run("cdkd-destroy", &json!({ "stacks": ["Protected"] }));
    refused_with_hint(&run, "TerminationProtected", &["Protected", "terminationProtection"]);
    assert_eq!(world.cloud_control(mark), 0);
    assert_eq!(world.record("Protected"), before);
    world.check_put_down("Protected");
    world.deploy(stack(false));
    world.destroy("Protected");
}

#[test]
fn a_destroy_needs_a_stack_on_record() {
    let world = world();
    world.deploy(Stack::with("Deployed", &parameter()));
    let input = |stacks: &[&str]| json!({ "stacks": stacks });
    refused_before_any_write(
        &world,
        "cdkd-destroy",
        &input(&["Deployd"]),
        "StackNotFound",
        &["Deployd", "cdkdctl status"],
    );
    refused_before_any_write(&world, "cdkd-destroy", &json!({}), "InvalidInput", &["stacks"]);
    refused_before_any_write(&world, "cdkd-destroy", &input(&[]), "InvalidInput", &["stacks"]);
    refused_before_any_write(
        &world,
        "cdkd-destroy",
        &input(&["Deployed", "Other"]),
        "StackNotFound",
        &["`Other`"],
    );
    refused_before_any_write(&world, "cdkd-destroy", &input(&["Parent~Child"]), "InvalidInput", &["Parent"]);
    let abroad = json!({ "stacks": ["Deployed"], "region": "eu-west-1" });
    refused_before_any_write(&world, "cdkd-destroy", &abroad, "StackNotFound", &["Deployed", "eu-west-1"]);
    world.destroy("Deployed");
    assert_eq!(world.run("cdkd-destroy", &input(&["Deployed"])).word(), "destroyed");
    // A destroy of two stacks that ended half way can be started again. A stack that never existed is still
    // refused.
    world.deploy(Stack::with("Undeployed", &parameter()));
    let three = input(&["Deployed", "Undeployed", "Other"]);
    refused_before_any_write(&world, "cdkd-destroy", &three, "StackNotFound", &["`Other`"]);
    let run = world.run("cdkd-destroy", &input(&["Deployed", "Undeployed"]));
    assert_eq!(run.outcomes(), ["Undeployed destroyed"], "{}", run.outcome);
    let notices = run.output()["notices"].to_string();
    assert!(notices.contains("`Deployed`"), "{notices}");
}

#[test]
fn a12_assets_that_are_not_published_are_refused() {
    let world = world();
    let stack = || Stack::with("Assets", &parameter());
    let made = json!({"source": {"executable": ["make", "it"]}, "destinations": {"d": {"bucketName": "b", "objectKey": "k"}}});
    let image = |source: Value| {
        let image =
            json!({"source": source, "destinations": {"d": {"repositoryName": "r", "imageTag": "t"}}});
        App::from(stack())
            .asset_manifest("Assets", &json!({"version": "36.0.0", "dockerImages": {"xyz": image}}))
    };
    let files = App::from(stack()).assets("Assets", &json!({ "abc": made }));
    deploy(&world, files, json!({}), "UnsupportedAsset", &["Assets", "abc"]);
    let made = image(json!({"executable": ["make", "it"]}));
    deploy(&world, made, json!({}), "UnsupportedAsset", &["Assets", "the image `xyz`"]);
    let own = image(json!({"directory": "i"}));
    deploy(&world, own, json!({}), "AssetStorageNotAllowed", &["Assets", "repository `r`", "AssetStorage"]);
    let mut template = json!({"Resources": parameter()});
    template["Parameters"]["AssetParameters12S3Bucket34"] = json!({"Type": "String"});
    let legacy = App::from(Stack::new("Assets", &template));
    deploy(&world, legacy, json!({}), "UnsupportedAsset", &["legacy synthesizer", "DefaultStackSynthesizer"]);
}

#[test]
fn a_stack_whose_asset_cannot_be_published_does_not_stop_the_others() {
    let world = world();
    let asset = |path: &str, bucket: &str| json!({"source": {"path": path}, "destinations": {"d": {"bucketName": bucket, "objectKey": path}}});
    let bucket = format!("cdk-partly-assets-{ACCOUNT}-{REGION}");
    world.aws.api().create_bucket(&bucket).unwrap();
    let stack = |name: &str| Stack::with(name, &parameter());
    let app = App::from(stack("Fine"))
        .stack(stack("Lacking"))
        .stack(stack("Elsewhere"))
        .assets("Fine", &json!({ "a": asset("data", &bucket) }))
        .assets("Lacking", &json!({ "b": asset("no-such-file", &bucket) }))
        .assets("Elsewhere", &json!({ "c": asset("data", "payroll") }))
        .file("data", b"data");
    let run = world.try_deploy(app);
    let result = world.result(&run);
    let told = result["stacks"].as_array().unwrap().iter().map(|stack| {
        format!("{} {} {}", stack["stack"], stack["outcome"], stack["error"]["code"]).replace('"', "")
    });
    let expected =
        ["Fine deployed null", "Lacking failed InvalidAssembly", "Elsewhere failed AssetStorageNotAllowed"];
    assert_eq!(told.collect::<Vec<_>>(), expected, "{}", run.outcome);
    world.destroy("Fine");
}

#[test]
fn t16_a_stack_without_resources_is_skipped_or_refused() {
    let world = world();
    let empty = || Stack::with("Empty", &json!({}));
    let mark = world.mark();
    let run = world.deploy(empty());
    assert!(run.output()["notices"].to_string().contains("Empty"), "{}", run.outcome);
    assert_eq!(world.writes(mark, world.aws.state_bucket()), [""; 0]);
    world.deploy(Stack::with("Empty", &parameter()));
    let destroy = "`cdkdctl destroy Empty --region us-east-1`";
    deploy(&world, empty(), json!({}), "InvalidTemplate", &[destroy]);

    run_hinted(world.aws.api(), destroy, "cdkdctl").shows("destroyed");
    world.deploy(empty());
}

#[test]
fn a_dry_run_plans_and_writes_nothing_but_its_own_documents() {
    let world = world();
    let plan = |stack: Stack| {
        let mark = world.mark();
        let run = world.deploy_with(stack, json!({ "options": { "dryRun": true } }));
        assert_eq!(run.word(), "planned", "{}", run.outcome);
        assert_eq!(world.writes(mark, world.aws.state_bucket()), [""; 0], "no lock, nothing recorded");
        assert_eq!(world.cloud_control(mark), 0);
        let folder = format!("{}/runs/{}/", world.aws.runs_bucket(), run.name());
        let other: Vec<String> =
            world.writes(mark, "").into_iter().filter(|write| !write.contains(&folder)).collect();
        let saved = format!(
            "{}/runs/~{}/plan.json",
            world.aws.runs_bucket(),
            run.output()["planId"].as_str().unwrap()
        );
        assert_eq!(other, [format!("PutObject {saved}")]);
        (run.output()["stacks"][0].clone(), world.result(&run))
    };
    let (row, result) = plan(Stack::with("Planned", &parameter()));
    assert_eq!((&row["outcome"], &row["counts"]["create"]), (&json!("planned"), &json!(1)));
    assert_eq!(result["plans"][0]["applies"][0]["logicalId"], "P");
    assert_eq!(world.aws.record("Planned").unwrap(), None);

    world.deploy(Stack::with("Planned", &parameter()));
    let before = world.record("Planned");
    let (row, _) = plan(Stack::with("Planned", &json!({ "Q": { "Type": "AWS::SQS::Queue" } })));
    assert_eq!((&row["counts"]["create"], &row["counts"]["delete"]), (&json!(1), &json!(1)));
    assert_eq!(world.record("Planned"), before);
    let (row, _) = plan(Stack::with("Planned", &parameter()));
    assert_eq!(row["counts"], json!({ "unchanged": 1 }));
}

#[test]
fn l6_a_lock_of_another_tool_refuses_and_tells_how_to_free_it() {
    let world = world();
    world.give_up_data();
    let api = world.aws.api();
    let key = "cdkd/ToolLock/us-east-1/lock.json";
    let now = u64::try_from(
        std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis(),
    )
    .unwrap();
    let lock = json!({ "owner": "alice@laptop:4711", "timestamp": now, "expiresAt": now + 1_800_000, "operation": "deploy" });
    api.put_object(world.aws.state_bucket(), key, lock.to_string().as_bytes()).unwrap();
    let cause = deploy(
        &world,
        Stack::with("ToolLock", &parameter()),
        json!({}),
        "StackLocked",
        &["alice@laptop:4711", "deploy", "since 20", "until 20", "UTC", "unlock", "ToolLock"],
    );
    assert_eq!(
        (&cause["details"]["holder"], &cause["details"]["until"]),
        (&json!("alice@laptop:4711"), &json!(now + 1_800_000))
    );
    assert_eq!(
        api.get_object(world.aws.state_bucket(), key).unwrap().unwrap(),
        lock.to_string().into_bytes()
    );
    // L9: clocks differ, so a lock that has just expired still holds; one that expired long ago does not.
    let mut just = lock.clone();
    just["expiresAt"] = json!(now - 5_000);
    api.put_object(world.aws.state_bucket(), key, just.to_string().as_bytes()).unwrap();
    deploy(&world, Stack::with("ToolLock", &parameter()), json!({}), "StackLocked", &["alice@laptop:4711"]);
    run_as_printed(api, hint_of(&cause), "cdkdctl unlock")
        .shows("is unlocked; alice@laptop:4711 held the lock");
    world.deploy(producer("ToolLock", &[]));

    api.put_object(world.aws.state_bucket(), key, b"cut off").unwrap();
    let cause = world.try_deploy(Stack::with("ToolLock", &parameter())).refused("InvalidState");
    run_as_printed(api, hint_of(&cause), "cdkdctl unlock").shows("is unlocked");
    assert_eq!(api.get_object(world.aws.state_bucket(), key).unwrap(), None);

    just["expiresAt"] = json!(now - 600_000);
    api.put_object(world.aws.state_bucket(), key, just.to_string().as_bytes()).unwrap();
    world.deploy(Stack::with("ToolLock", &parameter()));
    world.destroy("ToolLock");
    world.check_not_on_record("ToolLock");
}

#[test]
fn l6_a_running_execution_keeps_its_stack() {
    let world = world();
    let api = world.aws.api();
    let gate = world
        .aws
        .fault_proxy()
        .hold(FaultRule::on("cloudcontrol", "CreateResource").body("RunningLock"), When::Before);
    let assembly = world.upload(&Stack::with("RunningLock", &parameter()).into());
    let first = api.start_execution("cdkd-deploy", &json!({ "assembly": assembly })).unwrap();
    gate.wait_until_held(PATIENCE).unwrap();
    let refused = |machine: &str, input: &Value| {
        let cause = refused_before_any_write(
            &world,
            machine,
            input,
            "StackLocked",
            &[&first, "deploy", "since 20", "until 20", "stop it"],
        );
        assert_eq!(cause["details"]["holder"], first.as_str());
    };
    refused("cdkd-deploy", &json!({ "assembly": assembly }));
    let unlock = json!({ "action": "unlock", "stack": "RunningLock", "region": "us-east-1" });
    let error = api.invoke("cdkd-save-state", &unlock).unwrap_err();
    assert_eq!(error.code(), Some("StackLocked"), "a person does not break the lock of what runs");
    gate.resume();
    let rule = gate.rule();
    assert!(api.wait(&first).unwrap().succeeded());
    world.aws.fault_proxy().remove_rule(rule);
}

#[test]
fn one_run_waits_for_anothers_lock_as_long_as_it_is_told_to() {
    let world = world();
    let api = world.aws.api();
    let gate = world
        .aws
        .fault_proxy()
        .hold(FaultRule::on("cloudcontrol", "CreateResource").body("Patient"), When::Before);
    let assembly = world.upload(&Stack::with("Patient", &parameter()).into());
    let first = api.start_execution("cdkd-deploy", &json!({ "assembly": assembly })).unwrap();
    gate.wait_until_held(PATIENCE).unwrap();
    let waits = json!({ "assembly": assembly, "options": { "lockWaitSeconds": 300 } });
    let second = api.start_execution("cdkd-deploy", &waits).unwrap();
    crate::failures::locks::wait_for_line(&world, &[&second]);
    assert_eq!(api.describe_execution(&second).unwrap().status, "RUNNING");
    gate.resume();
    let rule = gate.rule();
    assert!(api.wait(&first).unwrap().succeeded());
    let outcome = api.wait(&second).unwrap();
    assert_eq!(
        outcome.output.as_ref().map(|output| output["outcome"].clone()),
        Some(json!("unchanged")),
        "{outcome}"
    );
    world.aws.fault_proxy().remove_rule(rule);
}
