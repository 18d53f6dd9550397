//! Nested stacks: each has a record of its own, and is deployed and destroyed with its parent.

use std::time::{Duration, Instant};

use cdkd_e2e::{
    App, PATIENCE, QUEUE, Run, Stack, World, consumer, import, producer, setting, world,
    world_of_cloud_control,
};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::Json;
use serde_json::{Value, json};

use crate::command_line::command::run;
use crate::guards::approval::on_terminal;

/// Returns a world with a short time limit, because a run that takes over waits that long.
const CHILD: &str = "ChildNestedStackChildNestedStackResourceC40294CA";
const GRANDCHILD: &str = "GrandchildNestedStackGrandchildNestedStackResource53009DE2";

/// Returns a nested stack whose template is in the assembly.
pub(crate) fn nested(file: &str, parameters: &Value) -> Value {
    json!({
        "Type": "AWS::CloudFormation::Stack",
        "Properties": { "TemplateURL": "https://never-fetched", "Parameters": parameters },
        "Metadata": { "aws:asset:path": file },
    })
}

/// Returns a parent and a child. The child exports the ARN of a queue, and a parameter of the parent reads
/// its output.
pub(crate) fn family(name: &str, export: &str, timeout: u32) -> App {
    let child = json!({
        "Parameters": { "Given": { "Type": "String" } },
        "Resources": {
            "Q": { "Type": QUEUE, "Properties": { "VisibilityTimeout": timeout } },
            "P": setting(&json!({ "Ref": "Given" })),
        },
        "Outputs": {
            "Name": { "Value": { "Fn::GetAtt": ["Q", "QueueName"] } },
            "Arn": { "Value": { "Fn::GetAtt": ["Q", "Arn"] }, "Export": { "Name": export } },
        },
    });
    let resources = json!({
        "Top": { "Type": QUEUE, "Properties": {} },
        "Child": nested("child.json", &json!({ "Given": { "Fn::GetAtt": ["Top", "QueueName"] } })),
        "P": setting(&json!({ "Fn::GetAtt": ["Child", "Outputs.Name"] })),
    });
    App::from(Stack::with(name, &resources)).file("child.json", child.to_string().as_bytes())
}

/// Returns the number of queues of a stack and of those nested in it.
fn queues(world: &World, stack: &str) -> usize {
    let request = json!({ "QueueNamePrefix": stack });
    let answer = world.aws.api().json(Json::Sqs, "ListQueues", &request).unwrap();
    answer["QueueUrls"].as_array().map_or(0, Vec::len)
}

#[track_caller]
fn check_gone(world: &World, stacks: &[&str]) {
    for stack in stacks {
        world.check_not_on_record(stack);
    }
    assert_eq!(queues(world, stacks[0]), 0);
}

fn sample(world: &World, folder: &str) -> Run {
    let assembly = world.aws.upload_assembly_zip(format!("tests/apps/nested/{folder}")).unwrap();
    let run = world.run("cdkd-deploy", &json!({ "assembly": assembly }));
    assert_eq!(run.outcome.status, "SUCCEEDED", "{}", run.outcome);
    run
}

#[test]
fn the_sample_app_from_nothing_to_nothing() {
    let world = world();
    world.give_up_data();
    let api = world.aws.api();
    let child = format!("Nested~{CHILD}");
    let grandchild = format!("{child}~{GRANDCHILD}");

    assert_eq!(sample(&world, "cdk.out").word(), "deployed");
    let record = world.record(&child);
    assert_eq!((&record["parentStack"], &record["parentLogicalId"]), (&json!("Nested"), &json!(CHILD)));
    assert_eq!(record["exportNames"], json!(["nested-jobs-arn"]));
    assert_eq!(world.record(&grandchild)["parentStack"], json!(child));
    let url = world.physical_id(&child, "JobsDF1CC2D4");
    let queue = api.queue(&url).unwrap().unwrap();
    let topic = world.physical_id("Nested", "EventsD32975C2");
    assert!(queue["Policy"].as_str().unwrap().contains(&topic), "{queue:?}");
    let place = world.physical_id(&grandchild, "Place7A6A35E8");
    let value = |name: &str| api.parameter(name).unwrap().unwrap()["Value"].as_str().unwrap().to_owned();
    assert!(value(&place).ends_with(&format!(" to {}", url.rsplit('/').next().unwrap())));
    let summary = world.physical_id("Nested", "Summary68521F81");
    assert_eq!(value(&summary), format!("jobs in {url}, their place in {place}"));
    // T12: the resources of nested stacks get the tags of the stack too.
    let tags = api.json(Json::Sqs, "ListQueueTags", &json!({ "QueueUrl": url })).unwrap()["Tags"].clone();
    assert_eq!(tags["application"], "nested", "{tags}");
    assert_eq!(tags["cdkd:logical-id"], format!("{CHILD}/JobsDF1CC2D4"), "{tags}");
    assert!(world.indexed("nested-jobs-arn").unwrap().starts_with(&child));

    // A second deploy makes no call and writes no record.
    let (run, mark) = world.run_without_retry(|| sample(&world, "cdk.out"));
    assert_eq!(run.word(), "unchanged");
    assert_eq!(world.cloud_control(mark), 0);
    assert_eq!(world.writes(mark, "state.json"), [""; 0]);
    world.check_as_deployed(&["Nested"]);

    // Only the nested stack changes.
    let mark = world.mark();
    assert_eq!(sample(&world, "cdk.out.changed").word(), "deployed");
    assert_eq!(world.mutations(mark), [format!("SetQueueAttributes {url}")]);
    assert_eq!(api.queue(&url).unwrap().unwrap()["VisibilityTimeout"], "60");

    // Without the nested stack, its resources, records and row are deleted.
    assert_eq!(sample(&world, "cdk.out.without").word(), "deployed");
    assert!(world.record("Nested")["resources"].get(CHILD).is_none());
    assert_eq!((api.queue(&url).unwrap(), api.parameter(&place).unwrap()), (None, None));
    for stack in [&child, &grandchild] {
        world.check_not_on_record(stack);
    }
    assert_eq!(world.indexed("nested-jobs-arn"), None);

    assert_eq!(sample(&world, "cdk.out").word(), "deployed");
    world.destroy("Nested");
    check_gone(&world, &["Nested", &child, &grandchild]);
}

#[test]
fn e8_a_nested_stack_goes_with_its_parent_and_keeps_it_when_it_fails() {
    let world = world_of_cloud_control();
    world.deploy(family("KeptParent", "kept-arn", 30));
    let alone = world.try_destroy(&["KeptParent~Child"]).refused("InvalidInput");
    assert!(alone["message"].as_str().unwrap().contains("`KeptParent`"), "{alone}");
    let alone = world
        .deploy_with(family("KeptParent", "kept-arn", 30), json!({ "stacks": ["KeptParent~Child"] }))
        .refused("InvalidInput");
    assert!(alone["message"].as_str().unwrap().contains("`KeptParent`"), "{alone}");

    world.fault(&json!({
        "type": QUEUE, "operation": "DELETE", "match": "KeptParent-Child-Q", "mode": "event", "times": 1,
        "error": { "HandlerErrorCode": "GeneralServiceException", "StatusMessage": "not now" },
    }));
    let cause = world.try_destroy(&["KeptParent"]).refused("ProvisioningFailed");
    assert!(cause["message"].as_str().unwrap().contains("KeptParent~Child"), "{cause}");
    assert!(world.row("KeptParent", "Child").is_object());
    assert!(world.row("KeptParent~Child", "Q").is_object());
    world.destroy("KeptParent");
    check_gone(&world, &["KeptParent", "KeptParent~Child"]);
}

#[test]
fn e27_imports_of_a_nested_stack_stand_on_its_own_record() {
    let world = world();
    world.deploy(family("SourceParent", "source-arn", 30));
    let child = json!({ "Resources": { "P": setting(&import("source-arn")) } });
    let user = App::from(Stack::with("UserParent", &json!({ "Child": nested("c.json", &json!({})) })))
        .file("c.json", child.to_string().as_bytes());
    world.deploy(user);
    assert_eq!(world.imports("UserParent~Child"), ["source-arn<SourceParent~Child"]);
    let cause = world.try_destroy(&["SourceParent"]).refused("StackHasActiveImportsError");
    assert!(cause["message"].as_str().unwrap().contains("UserParent~Child"), "{cause}");
    world.destroy_all(&["SourceParent", "UserParent"]);
    check_gone(&world, &["SourceParent", "SourceParent~Child"]);
    check_gone(&world, &["UserParent", "UserParent~Child"]);
}

#[test]
fn a_failing_nested_stack_is_rolled_back_with_its_parent() {
    let world = world_of_cloud_control();
    let broken = |name: &str| {
        let child = json!({ "Resources": {
            "Q": { "Type": QUEUE, "Properties": {} },
            "Bad": { "Type": QUEUE, "Properties": { "VisibilityTimeout": 30 }, "DependsOn": "Q" },
        } });
        let resources = json!({
            "Top": { "Type": QUEUE, "Properties": {} }, "Child": nested("c.json", &json!({})),
        });
        App::from(Stack::with(name, &resources)).file("c.json", child.to_string().as_bytes())
    };
    for name in ["BackParent", "BackAgain"] {
        if name == "BackAgain" {
            world.deploy(Stack::with(name, &json!({ "Top": { "Type": QUEUE, "Properties": {} } })));
        }
        world.fault(&json!({
            "type": QUEUE, "operation": "CREATE", "match": format!("{name}-Child-Bad"), "mode": "event", "times": 1,
            "error": { "HandlerErrorCode": "GeneralServiceException", "StatusMessage": "no" },
        }));
        let cause = world.try_deploy(broken(name)).refused("ProvisioningFailed");
        assert_eq!(cause["details"]["nestedStack"], format!("{name}~Child"), "{cause}");
        assert_eq!(cause["details"]["outcome"], "rolledBack", "{cause}");
        if name == "BackAgain" {
            assert!(world.record(name)["resources"].get("Child").is_none());
            world.check_not_on_record("BackAgain~Child");
            world.destroy(name);
        }
        check_gone(&world, &[name, &format!("{name}~Child")]);
    }
}

#[test]
fn a_run_that_dies_in_a_nested_stack_leaves_nothing_twice() {
    let world = world();
    // These run at the same time, because each waits for the time limit of a function.
    std::thread::scope(|scope| {
        for (name, place, before) in [
            ("DeadIntent", "DeadIntent~Child/us-east-1/state.json", false),
            ("DeadParent", "cdkd/DeadParent/us-east-1/state.json", true),
            ("DeadJournal", "cdkd-journal/cdkd/DeadJournal/us-east-1/0000000004", false),
        ] {
            let put = FaultRule::on("s3", "PutObject").resource(place).nth(1);
            let kill = if before { put.kill_before() } else { put.kill_after() };
            let world = &world;
            scope.spawn(move || dies(world, name, kill));
        }
    });
}

/// Starts a deploy of a parent and its child, kills and stops it, and deploys the same again.
fn dies(world: &World, name: &str, kill: FaultRule) {
    let app = || family(name, &format!("{name}-arn"), 30);
    let kill = world.rule(kill);
    let execution = world.start_deploy(app(), json!({}));
    let began = Instant::now();
    while kill.fired() == 0 {
        assert!(began.elapsed() < PATIENCE, "{name}");
        std::thread::sleep(Duration::from_millis(50));
    }
    world.aws.api().stop_execution(&execution).unwrap();
    drop(kill);
    world.deploy(app());
    assert_eq!(queues(world, name), 2, "{name}");
    assert_eq!(world.record(&format!("{name}~Child"))["resources"].as_object().unwrap().len(), 2);
    world.destroy(name);
    check_gone(world, &[name, &format!("{name}~Child")]);
}

/// One nested stack imports what another one of the same parent exports. No record has the export before the
/// first deploy. Later the export is renamed, with its import.
#[test]
fn e40_nested_stacks_of_one_parent_import_from_each_other() {
    let world = world();
    let app = |export: &str| {
        let exports = json!({
            "Resources": { "Q": { "Type": QUEUE, "Properties": {} } },
            "Outputs": { "Arn": { "Value": { "Fn::GetAtt": ["Q", "Arn"] }, "Export": { "Name": export } } },
        });
        let imports = json!({ "Resources": { "P": setting(&import(export)) } });
        // The template names the consumer first.
        let resources = json!({
            "Consumer": nested("consumer.json", &json!({})), "Producer": nested("producer.json", &json!({})),
        });
        App::from(Stack::with("Siblings", &resources))
            .file("consumer.json", imports.to_string().as_bytes())
            .file("producer.json", exports.to_string().as_bytes())
    };
    for export in ["e40-arn", "e40-renamed"] {
        world.deploy(app(export));
        let arn = world.exported("Siblings~Producer", export);
        assert!(arn.contains("Siblings-Producer"), "{arn}");
        assert_eq!(world.held("Siblings~Consumer"), arn);
    }
    assert_eq!(world.deploy(app("e40-renamed")).word(), "unchanged");
    world.destroy("Siblings");
    check_gone(&world, &["Siblings", "Siblings~Producer", "Siblings~Consumer"]);
}

/// The GraphQL construct of Amplify names the exports of its nested stacks after the id of the API.
#[test]
fn a_nested_stack_names_an_export_after_a_resource_of_its_parent() {
    let world = world();
    world.give_up_data();
    let app = |api: &str, others: Vec<Stack>| {
        let parameters = json!({ "Api": { "Type": "String" } });
        let name = json!({ "Fn::Join": [":", [{ "Ref": "Api" }, "GetAtt", "Queue"]] });
        let model = json!({
            "Parameters": parameters, "Resources": { "Q": { "Type": QUEUE } },
            "Outputs": { "Arn": { "Value": { "Fn::GetAtt": ["Q", "Arn"] }, "Export": { "Name": name } } },
        });
        let links = json!({ "Parameters": parameters, "Resources": { "P": setting(&json!({ "Fn::ImportValue": name })) } });

        let passed = json!({ "Api": { "Fn::GetAtt": ["Api", "QueueName"] } });
        let resources = json!({
            "Links": nested("links.json", &passed), "Model": nested("model.json", &passed),
            "Api": { "Type": QUEUE, "Properties": { "QueueName": api } },
        });
        std::iter::once(Stack::with("LateNames", &resources))
            .chain(others)
            .collect::<App>()
            .file("links.json", links.to_string().as_bytes())
            .file("model.json", model.to_string().as_bytes())
    };
    let reader = || vec![consumer("AmplifyReader", &["amplify-one:GetAtt:Queue"])];

    world.deploy(app("amplify-one", Vec::new()));
    let arn = world.exported("LateNames~Model", "amplify-one:GetAtt:Queue");
    assert_eq!(world.held("LateNames~Links"), arn);
    assert_eq!(world.deploy(app("amplify-one", Vec::new())).word(), "unchanged");

    world.deploy(app("amplify-one", reader()));
    assert_eq!(world.held("AmplifyReader"), arn);

    // The name goes with the resource, so its consumer prevents the replacement.
    world.try_deploy(app("amplify-two", Vec::new())).refused("StackHasActiveImportsError");
    world.destroy("AmplifyReader");
    world.deploy(app("amplify-two", Vec::new()));
    assert_eq!(world.exported("LateNames~Model", "amplify-two:GetAtt:Queue"), arn);

    world.destroy("LateNames");
    check_gone(&world, &["LateNames", "LateNames~Model", "LateNames~Links"]);
}

#[test]
fn an_export_that_is_named_after_a_new_resource_cannot_take_the_name_of_another_stack() {
    let world = world();
    world.deploy(producer("LateOwner", &["late-taken"]));
    let arn = world.exported("LateOwner", "late-taken");

    let model = json!({
        "Parameters": { "Api": { "Type": "String" } }, "Resources": { "Q": { "Type": QUEUE } },
        "Outputs": { "Url": { "Value": { "Ref": "Q" }, "Export": { "Name": { "Ref": "Api" } } } },
    });
    let resources = json!({
        "Model": nested("model.json", &json!({ "Api": { "Fn::GetAtt": ["Api", "QueueName"] } })),
        "Api": { "Type": QUEUE, "Properties": { "QueueName": "late-taken" } },
    });
    let app = App::from(Stack::with("LateSecond", &resources));
    world.try_deploy(app.file("model.json", model.to_string().as_bytes())).refused("ExportNameTakenError");

    world.deploy(consumer("AmplifyUser", &["late-taken"]));
    assert_eq!(world.held("AmplifyUser"), arn);
}

#[test]
fn the_command_destroys_a_consumer_whose_nested_stack_imports() {
    let world = world();
    let command = |line: &str| run(world.aws.api(), &line.split(' ').collect::<Vec<_>>());
    let child = json!({ "Resources": { "P": setting(&import("inner-p")) } });
    let middle = json!({
        "Resources": { "Child": nested("inner.json", &json!({})), "Q": { "Type": QUEUE } },
        "Outputs": { "O": { "Value": "v", "Export": { "Name": "inner-c" } } },
    });
    let stacks =
        [producer("InnerP", &["inner-p"]), Stack::new("InnerC", &middle), consumer("InnerD", &["inner-c"])];
    world.deploy(App::from(stacks).file("inner.json", child.to_string().as_bytes()));

    // Each hint names roots only, and also the stacks that import from these.
    let all = "`cdkdctl destroy InnerC InnerD InnerP`";
    let (succeeded, screen) = on_terminal(&world, &["destroy", "InnerP"], "y\n");
    assert!(!succeeded && screen.contains(all), "{screen}");
    command("destroy InnerP --dry-run").refuses(all);
    command("destroy InnerP --yes").refuses(all);
    command("destroy InnerP --dry-run --retain-all").refuses("InnerP --retain-all`");
    command("destroy InnerC~Child").refuses("destroy `InnerC`");
    command("destroy InnerD --yes").shows("destroyed");
    command("destroy InnerP --yes").refuses("`cdkdctl destroy InnerC --region us-east-1`");

    // A stack that has gone before is no obstacle, as with `--yes`.
    let (succeeded, screen) = on_terminal(&world, &["destroy", "InnerC", "InnerD", "InnerP"], "y\n");
    assert!(succeeded, "{screen}");
    check_gone(&world, &["InnerC", "InnerC~Child"]);
    check_gone(&world, &["InnerP"]);
}

#[test]
fn a_rollback_keeps_a_new_nested_stack_that_is_retained() {
    let world = world_of_cloud_control();
    let mut last = setting(&json!("after the kept child"));
    last["DependsOn"] = json!("Child");
    let resources =
        json!({ "Child": crate::rollbacks::restored::retained(nested("child.json", &json!({}))), "P": last });
    let child = json!({ "Resources": { "Q": { "Type": QUEUE } } }).to_string();
    let app = || App::from(Stack::with("KeptChild", &resources)).file("child.json", child.as_bytes());
    world.fail(cdkd_e2e::PARAMETER, "CREATE", "after the kept child");
    world.try_deploy(app()).refused("ProvisioningFailed");
    assert_eq!(queues(&world, "KeptChild"), 1);
    world.deploy(app());
    assert_eq!(queues(&world, "KeptChild"), 1);
}
