//! Without a flag, data goes only if it is named, and everyday changes need no flag.

#![cfg(unix)]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use cdkd_core::resource_types::is_undecided;
use cdkd_e2e::{App, QUEUE, Stack, World, world};
use cdkd_test_support::{Json, node, workspace};
use serde_json::{Value, json};

use crate::command_line::cdk_users::install_cdk;
use crate::command_line::command::{Said, folder, run, run_as_printed, text};
use crate::guards::approval::on_terminal;

fn table(key: &str, policy: &str) -> Value {
    let properties = json!({
        "KeySchema": [{ "AttributeName": key, "KeyType": "HASH" }],
        "AttributeDefinitions": [{ "AttributeName": key, "AttributeType": "S" }],
        "BillingMode": "PAY_PER_REQUEST",
    });
    json!({ "Type": "AWS::DynamoDB::Table", "Properties": properties, "DeletionPolicy": policy, "UpdateReplacePolicy": policy })
}

fn has_table(world: &World, name: &str) -> bool {
    world.aws.api().table(name).unwrap().is_some()
}

fn topic() -> Value {
    json!({ "Type": "AWS::SNS::Topic" })
}

/// Writes the folder of an app whose synthesis is this assembly.
pub(crate) fn app_folder(world: &World, name: &str, settings: &Value, app: impl Into<App>) -> PathBuf {
    let home = folder(world, &format!("{name}/synthesized"), &app.into()).parent().unwrap().to_owned();
    let mut settings = settings.clone();
    settings["app"] = json!("synthesized");
    fs::write(home.join("cdk.json"), settings.to_string()).unwrap();
    install_cdk(&home);
    home
}

pub(super) fn run_in(world: &World, folder: &Path, line: &str) -> Said {
    Said::by_running(world.aws.api().cdkdctl().unwrap().current_dir(folder).args(line.split(' ')))
}

#[test]
fn everyday_changes_need_no_flag() {
    let world = world();
    let api = world.aws.api();
    let deploy = |stack: &str, resources: Value, flags: &[&str]| {
        let app = folder(&world, "everyday", &Stack::with(stack, &resources).into());
        run(api, &[&["deploy", text(&app)], flags].concat())
    };
    let trust = json!({ "Statement": [{ "Effect": "Allow", "Action": "sts:AssumeRole", "Principal": { "Service": "lambda.amazonaws.com" } }] });
    let role = json!({ "Type": "AWS::IAM::Role", "Properties": { "AssumeRolePolicyDocument": trust } });
    let function = |code: &str| {
        let properties = json!({ "Role": { "Fn::GetAtt": ["Role", "Arn"] }, "Runtime": "python3.13", "Handler": "index.handler",
            "Code": { "ZipFile": format!("def handler(event, context): return '{code}'") } });
        json!({ "Type": "AWS::Lambda::Function", "Properties": properties })
    };
    let logs = json!({ "Type": "AWS::Logs::LogGroup" });
    let (orders, carts) = (table("id", "Retain"), table("id", "Delete"));

    let mut resources = json!({ "Role": role, "Fn": function("one"), "FnLogs": logs, "News": topic(), "Orders": orders, "Carts": carts });
    deploy("Everyday", resources.clone(), &[]).shows("6 created");
    let (orders, carts) = (world.physical_id("Everyday", "Orders"), world.physical_id("Everyday", "Carts"));

    resources["Fn"] = function("two");
    deploy("Everyday", resources.clone(), &[]).shows("1 updated");
    assert_eq!(api.invoke(&world.physical_id("Everyday", "Fn"), &json!({})).unwrap(), "two");

    for (old, new) in [("Fn", "Renamed"), ("FnLogs", "RenamedLogs")] {
        resources[new] = resources.as_object_mut().unwrap().remove(old).unwrap();
    }
    deploy("Everyday", resources.clone(), &[]).shows("2 deleted");
    for (removed, outcome) in [("News", "1 deleted"), ("Orders", "1 retained")] {
        resources.as_object_mut().unwrap().remove(removed);
        deploy("Everyday", resources.clone(), &[]).shows(outcome);
    }
    run(api, &["destroy", "-f", "Everyday"]).shows("destroyed");
    assert!(has_table(&world, &orders) && !has_table(&world, &carts));

    let preview = ["--app-name", "pr-7", "--expire-in", "7d"];
    deploy("EverydayPr", json!({ "Carts": table("id", "Delete") }), &preview).shows("1 created");
    let strict = [&preview[..], &["--refuse-data-loss"]].concat();
    deploy("EverydayPr", json!({ "Carts": table("key", "Delete") }), &strict).refuses("DataLossRefused");
    deploy("EverydayPr", json!({ "Carts": table("key", "Delete") }), &preview).shows("1 replaced");
}

#[test]
fn a_renamed_table_stays_until_it_is_moved_or_given_up() {
    let world = world();
    let api = world.aws.api();
    let app = |id: &str| App::from(Stack::with("Unnamed", &json!({ id: table("id", "Delete") })));
    world.deploy(app("Orders"));
    let orders = world.physical_id("Unnamed", "Orders");

    let renamed = folder(&world, "renamed table", &app("Purchases"));
    world.try_deploy(app("Purchases")).refused("DataLossRefused");
    for flags in [&["--yes"][..], &["--require-approval", "never"]] {
        run(api, &[&["deploy", text(&renamed)], flags].concat()).refuses("DataLossRefused");
    }
    let refusal = run(api, &["deploy", text(&renamed)]).refuses("--allow-data-loss Unnamed.Orders`");
    let (_, hint) = refusal.rsplit_once("hint: ").unwrap();
    run_as_printed(api, hint, "cdkdctl deploy").shows("1 moved");
    assert_eq!(world.physical_id("Unnamed", "Purchases"), orders);

    let back = folder(&world, "renamed back", &app("Orders"));
    let (is_deployed, screen) = on_terminal(&world, &["deploy", text(&back)], "n\n");
    assert!(
        !is_deployed && screen.contains("- Purchases AWS::DynamoDB::Table ! its data is lost"),
        "{screen}"
    );
    assert!(has_table(&world, &orders));

    let refusal = run(api, &["deploy", text(&back)]).refuses("DataLossRefused");
    let (_, last_command) = refusal.rsplit_once("otherwise").unwrap();
    run_as_printed(api, last_command, "cdkdctl deploy").shows("1 deleted");
    assert!(!has_table(&world, &orders));
}

#[test]
fn only_an_answer_to_a_prompt_that_names_it_switches_the_app_to_an_empty_table() {
    let world = world();
    let app = |key: &str| App::from(Stack::with("Rekeyed", &json!({ "Orders": table(key, "Retain") })));
    world.deploy(app("id"));
    let orders = world.physical_id("Rekeyed", "Orders");

    let rekeyed = folder(&world, "rekeyed", &app("key"));
    run(world.aws.api(), &["deploy", text(&rekeyed), "--yes"]).refuses("DataLossRefused");
    let (is_deployed, screen) = on_terminal(&world, &["deploy", text(&rekeyed), "--refuse-data-loss"], "y\n");
    assert!(!is_deployed && !screen.contains("[y/N]"), "{screen}");
    assert_eq!(world.physical_id("Rekeyed", "Orders"), orders);

    let (is_deployed, screen) = on_terminal(&world, &["deploy", text(&rekeyed)], "y\n");
    assert!(is_deployed && screen.contains("in the place of Rekeyed.Orders"), "{screen}");
    assert!(world.physical_id("Rekeyed", "Orders") != orders && has_table(&world, &orders));
}

#[test]
fn a_rollback_keeps_the_table_that_the_bad_release_has_added() {
    let world = world();
    let api = world.aws.api();
    world.deploy(Stack::with("BadRelease", &json!({ "News": topic() })));
    world.deploy(Stack::with("BadRelease", &json!({ "News": topic(), "Orders": table("id", "Delete") })));
    let orders = world.physical_id("BadRelease", "Orders");

    let refusal = run(api, &["rollback", "BadRelease", "--yes"]).refuses("DataLossRefused");
    assert!(has_table(&world, &orders));
    run_as_printed(api, &refusal, "cdkdctl rollback").shows("1 deleted");
    assert!(!has_table(&world, &orders));
}

#[test]
fn the_consent_in_the_settings_of_an_app_covers_only_what_it_names() {
    let world = world();
    let queue = |path: &str| json!({ "Type": QUEUE, "Metadata": { "aws:cdk:path": format!("Agreed/{path}/Resource") } });
    let deploy = |allowed: Value, resources: Value| {
        let home = app_folder(
            &world,
            "agreed",
            &json!({ "allowDataLoss": allowed }),
            Stack::with("Agreed", &resources),
        );
        run_in(&world, &home, "deploy")
    };
    deploy(
        json!([]),
        json!({ "News": topic(), "A": queue("Scratch/A"), "B": queue("Scratch/B"), "Jobs": queue("Jobs") }),
    )
    .shows("4 created");

    let only_topic = || json!({ "News": topic() });
    deploy(json!("Agreed/**"), only_topic()).refuses("`allowDataLoss` has to be a list");
    deploy(json!(["Agreed/Scratch/**", "Other/Gone"]), only_topic()).refuses("may delete `Agreed.Jobs`");
    assert_eq!(world.queues("Agreed"), 3);
    deploy(json!(["Agreed/Scratch/**", "Agreed/Jobs"]), only_topic()).shows("3 deleted");
    assert_eq!(world.queues("Agreed"), 0);
}

#[test]
fn an_address_and_an_archive_are_data_too() {
    let world = world();
    let api = world.aws.api();
    let bus = json!({ "Type": "AWS::Events::EventBus", "Properties": { "Name": "archived" } });
    let archive = json!({ "Type": "AWS::Events::Archive", "Properties": { "SourceArn": { "Fn::GetAtt": ["Bus", "Arn"] } } });
    world.deploy(Stack::with(
        "Archived",
        &json!({ "Bus": bus, "Archive": archive, "Address": { "Type": "AWS::EC2::EIP" } }),
    ));

    let cause = world.try_deploy(Stack::with("Archived", &json!({ "Bus": bus }))).refused("DataLossRefused");
    cdkd_e2e::says(&cause, &["--allow-data-loss Archived.Archive", "--allow-data-loss Archived.Address"]);
    let request =
        json!({ "TypeName": "AWS::Events::Archive", "Identifier": world.physical_id("Archived", "Archive") });
    api.json(Json::CloudControl, "GetResource", &request).unwrap();
}

#[test]
fn a_server_keeps_its_disk_when_its_image_parameter_changes() {
    let world = world();
    let set_image = |image: &str| {
        let parameter =
            json!({ "Name": "/images/latest", "Type": "String", "Value": image, "Overwrite": true });
        world.aws.api().json(Json::Ssm, "PutParameter", &parameter).unwrap();
    };
    let app = || {
        let server = json!({ "Type": "AWS::EC2::Instance", "Properties": { "ImageId": { "Ref": "Image" } } });
        let image = json!({ "Type": "AWS::SSM::Parameter::Value<String>", "Default": "/images/latest" });
        Stack::new("Imaged", &json!({ "Parameters": { "Image": image }, "Resources": { "Server": server } }))
    };
    set_image("ami-1");
    world.deploy(app());
    let server = world.physical_id("Imaged", "Server");

    set_image("ami-2");
    cdkd_e2e::says(&world.try_deploy(app()).refused("DataLossRefused"), &["ImageId", "Imaged.Server"]);
    assert_eq!(world.physical_id("Imaged", "Server"), server);
}

#[test]
fn each_type_that_a_construct_above_l1_writes_is_decided() {
    let mut script = Command::new(node::program().unwrap());
    script
        .arg(workspace::root().join("tests/e2e/cdk/written-types.js"))
        .env("NODE_PATH", workspace::npm_packages().unwrap());
    let types = Said::by_running(&mut script).shows("AWS::S3::Bucket");
    assert!(types.lines().count() > 250, "{types}");
    assert_eq!(
        Vec::from_iter(types.lines().filter(|name| is_undecided(name))),
        [""; 0],
        "decide them in `data.txt`"
    );
}
