//! A hint works as it is printed. These are the hints whose errors no test of another subject provokes.

use std::fs;
use std::process::Command;

use cdkd_e2e::{App, PARAMETER, QUEUE, Stack, consumer, producer, setting, world};

use cdkd_test_support::{ACCOUNT, Json};
use serde_json::{Value, json};

use crate::command_line::command::{Said, folder, hint_of, run, run_as_printed, run_hinted, text};
use crate::migration::adopt::{adopt, deploy_with_cloudformation, status};
use crate::migration::adopt_production::create;
use crate::ownership::new_owners::import_into_cloudformation;

fn holding(name: &str, value: &str) -> Stack {
    Stack::with(name, &json!({ "P": setting(&json!(value)) }))
}

#[test]
fn a_printed_command_finds_the_account_and_the_installation_in_a_shell_that_has_neither() {
    let world = world();
    let api = world.aws.api();
    let profiles = world.aws.folder().join("profiles-of-hints");
    fs::write(
        &profiles,
        format!("[profile my-team]\naws_access_key_id = {ACCOUNT}\naws_secret_access_key = test\n"),
    )
    .unwrap();

    let program = api.cdkdctl().unwrap().get_program().to_owned();
    let in_shell = |line: &str| {
        let script = format!("cdkdctl() {{ AWS_REGION=\"$AWS_REGION\" \"$0\" \"$@\"; }}; {line}");
        let mut shell: Command = api.cdkdctl_at("/bin/sh".as_ref());
        shell.args(["-c", &script]).arg(&program).env("AWS_CONFIG_FILE", &profiles);
        Said::by_running(shell.env_remove("AWS_REGION").env_remove("AWS_ACCESS_KEY_ID"))
    };

    let app = folder(&world, "far-away", &holding("FarAway", "planned").into());
    let plan =
        in_shell(&format!("cdkdctl plan '{}' --profile my-team --region us-east-1", text(&app))).shows("");
    let deploy = plan.lines().find_map(|line| line.strip_prefix("Deploy it: ")).unwrap();
    in_shell(deploy).shows("deployed");
    assert_eq!(world.held("FarAway"), "planned");

    let refusal =
        in_shell("cdkdctl outputs FarAwy --profile my-team --region us-east-1").refuses("StackNotFound");
    let list = refusal.split('`').find(|code| code.ends_with(" status")).unwrap();
    in_shell(list).shows("FarAway");
}

#[test]
fn the_commands_that_list_what_was_misspelled_do_so() {
    let world = world();
    let api = world.aws.api();
    let deployed = world.deploy(holding("Listed", "one"));

    let table: [(&[&str], &str, &str); 5] = [
        (&["destroy", "Nowhere", "--yes"], "cdkdctl status", "Listed"),
        (&["rollback", "Nowhere", "--yes"], "cdkdctl history", "Listed"),
        (
            &["release", "Listed", "--resource", "Listed/None", "--yes"],
            "cdkdctl resources",
            "AWS::SSM::Parameter",
        ),
        (&["cancel", "Listed"], "cdkdctl runs", &deployed.name()[..8]),
        (&["orphan"], "cdkdctl release", "--resource"),
    ];
    for (arguments, command, listed) in table {
        let refusal = run(api, arguments).refuses(command);
        run_as_printed(api, &refusal, command).shows(listed);
    }
}

#[test]
fn the_commands_that_need_the_app_keep_it() {
    let world = world();
    let api = world.aws.api();
    let app = App::from([holding("NeverInCfn", "one"), holding("NeverMeant", "two")]);
    let app = folder(&world, "never-in-cloudformation", &app);

    let refusal = run(api, &["destroy", "--app", text(&app), "--yes"]).refuses("does not say which of them");
    run_as_printed(api, &refusal, "cdkdctl list").shows("NeverMeant");

    let refusal = run(api, &["adopt", text(&app), "*InCfn", "--yes"]).refuses("CannotAdopt");
    run_as_printed(api, &refusal, "cdkdctl deploy").shows("deployed");
    assert_eq!(world.held("NeverInCfn"), "one");
    assert_eq!(world.parameters("NeverMeant"), [""; 0]);
}

#[test]
fn the_destroy_after_a_failed_delete_retains_what_the_first_was_told_to_retain() {
    let world = world();
    let api = world.aws.api();
    let bucket =
        json!({ "Type": "AWS::S3::Bucket", "Properties": { "BucketName": "holds-up" }, "DependsOn": "Q" });
    world.deploy(Stack::with("HeldUp", &json!({ "Q": { "Type": QUEUE }, "Files": bucket })));
    api.put_object("holds-up", "order", b"kept").unwrap();

    let refusal = run(api, &["destroy", "HeldUp", "--retain", "Q", "--yes"]).refuses("--retain Files");
    run_hinted(api, &refusal, "cdkdctl destroy").shows("destroyed");
    assert_eq!(world.queues("HeldUp"), 1);
    assert_eq!(api.list_objects("holds-up", "").unwrap(), ["order"]);
}

#[test]
fn a_destroy_gets_past_a_full_bucket_and_past_a_stack_of_cloudformation() {
    let world = world();
    let api = world.aws.api();
    let bucket = json!({ "Type": "AWS::S3::Bucket", "Properties": { "BucketName": "in-the-way" } });
    world.deploy(Stack::with("InTheWay", &json!({ "Files": bucket })));
    api.put_object("in-the-way", "order", b"kept").unwrap();

    let refusal = run(api, &["destroy", "InTheWay", "--yes"]).refuses("--retain Files");
    run_hinted(api, &refusal, "cdkdctl destroy").shows("destroyed");
    assert_eq!(api.list_objects("in-the-way", "").unwrap(), ["order"]);

    let template = json!({ "Resources": { "Q": { "Type": QUEUE } } });
    create(&world, "StillTheirs", &template);
    let app = folder(&world, "still-theirs", &Stack::new("StillTheirs", &template).into());
    let destroy = || run(api, &["destroy", text(&app), "StillTheirs", "--yes"]);

    let refusal = destroy().refuses("is managed by CloudFormation");
    run_hinted(api, &refusal, "cdkdctl adopt").shows("deployed");
    destroy().shows("destroyed");
    assert_eq!((status(api, "StillTheirs"), world.queues("StillTheirs")), (None, 0));
}

#[test]
fn a_name_that_is_taken_is_adopted_with_the_flag_of_the_plan() {
    let world = world();
    let api = world.aws.api();
    api.json(Json::Sqs, "CreateQueue", &json!({ "QueueName": "taken-by-hand" })).unwrap();
    let queue = json!({ "Type": QUEUE, "Properties": { "QueueName": "taken-by-hand" } });
    let app = folder(&world, "name-taken", &Stack::with("NameTaken", &json!({ "Jobs": queue })).into());

    let planned = run(api, &["plan", text(&app)]);
    let said = [planned.result, planned.progress].concat();
    let adopted =
        said.split('`').find_map(|code| code.strip_prefix("--adopt ")).unwrap_or_else(|| panic!("{said}"));

    run(api, &["deploy", text(&app), "--adopt", adopted, "--yes"]).shows("deployed");
    world.destroy("NameTaken");
    assert!(api.queue("taken-by-hand").unwrap().is_none(), "the stack has owned the queue");
}

#[test]
fn a_stack_whose_first_deploy_failed_is_destroyed_to_change_a_named_resource() {
    let world = world();
    let api = world.aws.api();
    let app = |path: &str, last: Value| {
        let trust = json!({ "Statement": [{ "Effect": "Allow", "Principal": { "Service": "ec2.amazonaws.com" }, "Action": "sts:AssumeRole" }] });
        let properties = json!({ "RoleName": "begun-anew", "Path": path, "AssumeRolePolicyDocument": trust });
        let mut last = setting(&last);
        last["DependsOn"] = json!("Role");
        Stack::with(
            "BegunAnew",
            &json!({ "Role": { "Type": "AWS::IAM::Role", "Properties": properties }, "P": last }),
        )
    };
    world.fail(PARAMETER, "CREATE", "begun-badly");
    let without_rollback = json!({ "options": { "rollback": false } });
    world.deploy_with(app("/one/", json!("begun-badly")), without_rollback).refused("ProvisioningFailed");

    let cause = world.try_deploy(app("/two/", json!("good"))).refused("CustomNamedResourceReplacement");
    run_hinted(api, hint_of(&cause), "cdkdctl destroy").shows("destroyed");
    world.deploy(app("/two/", json!("good")));
    assert_eq!(world.held("BegunAnew"), "good");
}

#[test]
fn a_rollback_that_a_protection_has_refused_is_repeated_for_the_same_stacks() {
    let world = world();
    world.give_up_data();
    let api = world.aws.api();
    let new =
        |is_protected: bool| producer("GuardNew", &[]).property("terminationProtection", json!(is_protected));
    world.deploy([holding("GuardOld", "one"), holding("GuardOther", "one")]);
    world.deploy([holding("GuardOld", "two"), holding("GuardOther", "two"), new(true)]);

    let refusal = run(api, &["rollback", "GuardOld", "GuardNew", "--yes"]).refuses("TerminationProtected");
    world.deploy(new(false));
    run_hinted(api, &refusal, "cdkdctl rollback").shows("deployed");

    assert_eq!([world.held("GuardOld"), world.held("GuardOther")], ["one", "two"]);
    assert_eq!(world.queues("GuardNew"), 0);
}

#[test]
fn a_consumer_in_cloudformation_is_adopted_so_that_its_producer_can_go() {
    let world = world();
    let api = world.aws.api();
    let app = App::from([producer("TheirP", &["their-x"]), consumer("TheirC", &["their-x"])]);
    deploy_with_cloudformation(
        api,
        &app,
        &[("TheirP", "TheirP.template.json"), ("TheirC", "TheirC.template.json")],
    );
    adopt(&world, &["TheirP"]).output();
    let destroy = || run(api, &["destroy", "TheirP", "--yes"]);

    let refusal = destroy().refuses("StackHasActiveImportsError");
    run_hinted(api, &refusal, "cdkdctl adopt").shows("deployed");
    let refusal = destroy().refuses("StackHasActiveImportsError");
    run_hinted(api, &refusal, "cdkdctl destroy").shows("destroyed");
    destroy().shows("destroyed");

    assert_eq!((status(api, "TheirC"), world.queues("TheirP")), (None, 0));
}

#[test]
fn resources_that_have_two_owners_are_left_to_one() {
    let world = world();
    let api = world.aws.api();
    let bucket = json!({ "Type": "AWS::S3::Bucket", "Properties": { "BucketName": "handed-on" } });
    let with_bucket =
        |stack: &str| Stack::with(stack, &json!({ "Files": bucket, "P": setting(&json!("one")) }));
    world.deploy(with_bucket("HandsOn"));

    let adopting = json!({ "adopt": { "TakesOver": { "Files": "handed-on" } } });
    let take_over = || world.deploy_with(with_bucket("TakesOver"), adopting.clone());
    run_hinted(api, hint_of(&take_over().refused("CannotAdopt")), "cdkdctl release").shows("HandsOn");
    take_over().output();
    world.destroy("HandsOn");

    import_into_cloudformation(&world, "TakesOver", bucket.clone(), "BucketName");
    let warning = run(api, &["drift", "TakesOver"]).progress;
    run_hinted(api, &warning, "cdkdctl destroy").shows("kept in AWS");
    world.check_not_on_record("TakesOver");
    assert!(api.bucket_exists("handed-on").unwrap() && status(api, "TakesOver").is_some());
}

#[test]
fn a_pruned_stack_with_a_full_bucket_is_destroyed() {
    let world = world();
    world.give_up_data();
    let api = world.aws.api();
    let bucket = json!({ "Type": "AWS::S3::Bucket", "Properties": { "BucketName": "pruned-but-full" } });
    let input = json!({ "appName": "pruned-but-full", "prune": true });
    let full = Stack::with("FullGoes", &json!({ "Files": bucket }));
    world.deploy_with([holding("FullStays", "one"), full], input.clone()).output();
    api.put_object("pruned-but-full", "order", b"kept").unwrap();
    let prune = || world.deploy_with(holding("FullStays", "one"), input.clone());

    run_hinted(api, hint_of(&prune().refused("ProvisioningFailed")), "cdkdctl destroy").shows("destroyed");
    assert_eq!(prune().word(), "unchanged");
    assert_eq!(api.list_objects("pruned-but-full", "").unwrap(), ["order"]);
}

#[test]
fn asset_storage_gets_another_name_after_its_destroy() {
    let world = world();
    let api = world.aws.api();
    run(api, &["bootstrap", "mx-central-1"]).shows("");
    let rename = || run(api, &["bootstrap", "mx-central-1", "--asset-bucket", "renamed-assets"]);

    run_hinted(api, &rename().refuses("InvalidInput"), "cdkdctl bootstrap").shows("");
    rename().shows("");
    assert!(api.in_region("mx-central-1").bucket_exists("renamed-assets").unwrap());
}
