//! An empty store in the place of a full one is a loss of data, also if the full one stays in AWS.

use cdkd_e2e::{App, Stack, World, import, setting, world};
use cdkd_test_support::Json;
use cdkd_test_support::failures::{add_failing_end, refuse_failing_ends};
use serde_json::{Value, json};

use crate::command_line::command::{Said, folder, run, text};
use crate::guards::approval::on_terminal;
use crate::resources::lifecycle::resources::{resource, table};
use crate::resources::lifecycle::runs::roll_back;
use crate::rollbacks::restored::retained;

/// Returns a table, and a parameter that tells the app its name.
fn resources(id: &str, table: &Value) -> Value {
    json!({ id: table, "P": setting(&json!({ "Ref": id })) })
}

fn command(world: &World, stack: &str, resources: &Value, line: &str) -> Said {
    let app = folder(world, stack, &Stack::with(stack, resources).into());
    let mut arguments: Vec<&str> = line.split(' ').collect();
    arguments.insert(1, text(&app));
    run(world.aws.api(), &arguments)
}

/// Deploys a table as `Orders`, and puts an order into it.
fn deploy_full_table(world: &World, stack: &str, table: &Value) {
    world.deploy(Stack::with(stack, &resources("Orders", table)));
    add_order(world, stack);
}

fn add_order(world: &World, stack: &str) {
    let order = json!({ "TableName": world.held(stack), "Item": { "id": { "S": "1" } } });
    world.aws.api().json(Json::DynamoDb, "PutItem", &order).unwrap();
}

fn app_sees_order(world: &World, stack: &str) -> bool {
    let scan = json!({ "TableName": world.held(stack) });
    world.aws.api().json(Json::DynamoDb, "Scan", &scan).unwrap()["Count"] == 1
}

#[test]
fn a_retained_table_gets_a_new_key_only_if_the_loss_is_allowed() {
    let world = world();
    world.give_up_data();
    deploy_full_table(&world, "NewKey", &retained(table("id")));
    let changed = resources("Orders", &retained(table("other")));

    command(&world, "NewKey", &changed, "plan").shows("! data loss");
    command(&world, "NewKey", &changed, "deploy --refuse-data-loss")
        .refuses("--allow-data-loss NewKey.Orders");
    let (is_deployed, said) =
        on_terminal(&world, &["deploy", text(&world.aws.folder().join("NewKey"))], "n\n");
    assert!(!is_deployed && said.contains("empty stateful resource"), "{said}");
    assert!(app_sees_order(&world, "NewKey"));

    command(&world, "NewKey", &changed, "deploy --allow-data-loss NewKey.Orders").shows("deployed");
    assert!(!app_sees_order(&world, "NewKey"));
    run(world.aws.api(), &["rollback", "NewKey", "--yes", "--refuse-data-loss"]).shows("deployed");
    assert!(app_sees_order(&world, "NewKey"));
}

#[test]
fn a_retained_table_that_is_renamed_and_changed_is_a_loss_and_one_that_only_leaves_is_none() {
    let world = world();
    world.give_up_data();
    deploy_full_table(&world, "Lookalike", &retained(table("id")));
    let mut changed = retained(table("id"));
    changed["Properties"]["StreamSpecification"] = json!({ "StreamViewType": "KEYS_ONLY" });
    let renamed = resources("Purchases", &changed);
    let guarded = "deploy --moves auto --refuse-data-loss";

    let said = command(&world, "Lookalike", &renamed, guarded).refuses("`--moves FILE`");
    assert!(!said.contains("only renamed or moved, keep it"), "{said}");

    // A failed deploy has retained the empty table, so the next plan creates none.
    roll_back(&world, "Lookalike", renamed.clone());
    command(&world, "Lookalike", &renamed, guarded).refuses("DataLossRefused");
    assert!(app_sees_order(&world, "Lookalike"));

    command(&world, "Lookalike", &json!({ "P": setting(&json!("none")) }), guarded).shows("deployed");
}

/// Returns a stack that exports the name of a table under its own name.
fn data_stack(name: &str, table: &Value) -> Stack {
    let outputs = json!({ "Name": { "Value": { "Ref": "Orders" }, "Export": { "Name": name } } });
    Stack::new(name, &json!({ "Resources": { "Orders": table }, "Outputs": outputs }))
}

fn user_stack(name: &str, data: &str) -> Stack {
    Stack::with(name, &json!({ "P": setting(&import(data)) }))
}

#[test]
fn a_table_that_goes_to_another_stack_is_a_loss_in_whichever_run_its_user_follows() {
    let world = world();
    world.give_up_data();
    let table = retained(table("id"));
    let guarded = json!({ "options": { "onDataLoss": "refuse" } });
    let apart = |data: &str| App::from([data_stack(data, &table), user_stack("ApartApi", data)]);
    deploy_full_table(&world, "ApartApi", &table);

    world.deploy_with(data_stack("ApartData", &table), guarded.clone()).output();
    world.deploy_with(apart("ApartData"), guarded.clone()).refused("DataLossRefused");
    assert!(app_sees_order(&world, "ApartApi"));

    world.deploy(apart("ApartData"));
    add_order(&world, "ApartApi");
    world.deploy_with(apart("ApartRenamed"), guarded).refused("DataLossRefused");
    let merged = resources("Purchases", &table);
    command(&world, "ApartApi", &merged, "plan").shows("switches from a resource in another stack");
    command(&world, "ApartApi", &merged, "deploy --refuse-data-loss").refuses("--allow-data-loss ApartApi.P");
    assert!(app_sees_order(&world, "ApartApi"));

    command(&world, "ApartApi", &merged, "deploy --allow-data-loss ApartApi.P").shows("deployed");
}

#[test]
fn a_table_that_changes_its_type_is_kept_by_the_flag_in_the_hint() {
    let world = world();
    let api = world.aws.api();
    refuse_failing_ends(&world.aws).unwrap();
    deploy_full_table(&world, "Retyped", &table("id"));
    let mut global = table("id");
    global["Type"] = json!("AWS::DynamoDB::GlobalTable");
    global["Properties"]["Replicas"] = json!([{ "Region": "us-east-1" }]);
    let changed = resources("Orders", &global);

    let said = command(&world, "Retyped", &changed, "deploy --yes").refuses("changes its type");
    let flag = said.split('`').find(|part| part.starts_with("--adopt")).unwrap();
    let adopting = format!("deploy --refuse-data-loss {flag}");

    let mut failing = json!({ "Resources": changed });
    add_failing_end(&mut failing);
    command(&world, "Retyped", &failing["Resources"], &adopting).refuses("ProvisioningFailed");
    command(&world, "Retyped", &resources("Orders", &table("id")), "deploy").shows("2 unchanged");
    assert!(app_sees_order(&world, "Retyped"));

    command(&world, "Retyped", &changed, &adopting).shows("deployed");
    run(api, &["rollback", "Retyped", "--yes"]).refuses("changes its type");
    command(&world, "Retyped", &changed, "deploy --refuse-data-loss").shows("Retyped");
    assert!(app_sees_order(&world, "Retyped"));
}

#[test]
fn a_reverted_removal_of_a_retained_table_is_a_loss() {
    let world = world();
    world.give_up_data();
    let orders = retained(table("id"));
    deploy_full_table(&world, "Reverted", &orders);
    let flag = format!("--adopt Reverted:Orders={}", world.held("Reverted"));
    world.deploy(Stack::with("Reverted", &json!({ "P": setting(&json!("none")) })));

    let reverted = resources("Orders", &orders);
    command(&world, "Reverted", &reverted, "plan").shows("! data loss");
    command(&world, "Reverted", &reverted, "deploy --refuse-data-loss").refuses(&flag);

    command(&world, "Reverted", &reverted, &format!("deploy --refuse-data-loss {flag}")).shows("deployed");
    assert!(app_sees_order(&world, "Reverted"));
}

#[test]
fn the_empty_table_of_a_failed_revert_is_a_loss_too() {
    let world = world();
    world.give_up_data();
    let orders = retained(table("id"));
    deploy_full_table(&world, "RevertedTwice", &orders);
    let flag = format!("--adopt RevertedTwice:Orders={}", world.held("RevertedTwice"));
    world.deploy(Stack::with("RevertedTwice", &json!({ "P": setting(&json!("none")) })));

    let reverted = resources("Orders", &orders);
    roll_back(&world, "RevertedTwice", reverted.clone());
    command(&world, "RevertedTwice", &reverted, "plan").shows("! data loss");
    command(&world, "RevertedTwice", &reverted, "deploy --refuse-data-loss").refuses(&flag);

    world.deploy(Stack::with("RevertedTwice", &json!({ "P": setting(&json!("none")) })));
    command(&world, "RevertedTwice", &reverted, &format!("deploy --refuse-data-loss {flag}"))
        .shows("deployed");
    assert!(app_sees_order(&world, "RevertedTwice"));
}

#[test]
fn an_edited_value_of_a_secret_is_a_loss() {
    let world = world();
    let app = |fields: &str, description: &str| {
        let properties = json!({ "SecretString": fields, "Description": description });
        json!({ "Keys": resource("AWS::SecretsManager::Secret", &properties) })
    };
    world.deploy(Stack::with("Placeholders", &app(r#"{"key":"fill in"}"#, "first")));

    let described = app(r#"{"key":"fill in"}"#, "second");
    command(&world, "Placeholders", &described, "deploy --refuse-data-loss").shows("deployed");

    let edited = app(r#"{"key":"fill in","other":"fill in"}"#, "second");
    command(&world, "Placeholders", &edited, "deploy --refuse-data-loss")
        .refuses("--allow-data-loss Placeholders.Keys");
}

#[test]
fn another_template_for_a_generated_secret_is_a_loss() {
    let world = world();
    world.give_up_data();
    let app = |fields: &str| {
        let generator = json!({ "SecretStringTemplate": fields, "GenerateStringKey": "password" });
        json!({ "Login": resource("AWS::SecretsManager::Secret", &json!({ "GenerateSecretString": generator })) })
    };
    world.deploy(Stack::with("FilledIn", &app(r#"{"key":""}"#)));
    let secret = world.physical_id("FilledIn", "Login");
    let by_hand = json!({ "SecretId": secret, "SecretString": r#"{"key":"by hand"}"# });
    world.aws.api().json(Json::SecretsManager, "PutSecretValue", &by_hand).unwrap();

    let edited = app(r#"{"key":"","host":""}"#);
    command(&world, "FilledIn", &edited, "plan").shows("! data loss");
    command(&world, "FilledIn", &edited, "deploy --refuse-data-loss")
        .refuses("--allow-data-loss FilledIn.Login");

    let value =
        world.aws.api().json(Json::SecretsManager, "GetSecretValue", &json!({ "SecretId": secret })).unwrap();
    assert_eq!(value["SecretString"], by_hand["SecretString"]);
    command(&world, "FilledIn", &edited, "deploy --allow-data-loss FilledIn.Login").shows("deployed");
}

#[test]
fn a_new_image_for_an_instance_with_a_data_volume_is_a_loss() {
    let world = world();
    world.give_up_data();
    let volumes =
        json!({ "BlockDeviceMappings": [{ "DeviceName": "/dev/sdf", "Ebs": { "VolumeSize": 100 } }] });
    let by_template =
        json!({ "LaunchTemplate": { "LaunchTemplateId": { "Ref": "Launch" }, "Version": "1" } });

    for (stack, properties) in [("WithVolume", &volumes), ("WithTemplate", &by_template)] {
        let app = |image: &str| {
            let mut host = resource("AWS::EC2::Instance", properties);
            host["Properties"]["ImageId"] = json!(image);
            host["Properties"]["InstanceType"] = json!("t3.micro");
            let launch = resource("AWS::EC2::LaunchTemplate", &json!({ "LaunchTemplateData": volumes }));
            json!({ "Host": host, "Launch": launch })
        };
        world.deploy(Stack::with(stack, &app("ami-11111111")));
        let mark = world.mark();

        command(&world, stack, &app("ami-22222222"), "plan").shows("! data loss");
        command(&world, stack, &app("ami-22222222"), "deploy --refuse-data-loss")
            .refuses(&format!("--allow-data-loss {stack}.Host"));
        assert_eq!(world.mutations(mark), [""; 0]);
    }
}
