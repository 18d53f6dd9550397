//! Custom resources that remain with CloudFormation after an adoption, and the values that they have returned.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cdkd_e2e::{Handler, Stack, World, says, setting, success, world, world_of_cloud_control};
use cdkd_test_support::Query;
use serde_json::{Value, json};

use crate::command_line::command::{folder, run, text};
use crate::migration::adopt_production::{attribute, create, lookup, role, value};
use crate::migration::unadopted::{give_back, take_over};

/// Returns the token of a function that passes requests on to a handler. The emulator's CloudFormation calls only functions.
fn relay(world: &World, stack: &str, handler: &Handler) -> String {
    let code = format!(
        "import boto3, json\ndef handler(event, context):\n    boto3.client('sns').publish(TopicArn='{}', Message=json.dumps(event))\n",
        handler.token
    );
    let policy = json!({ "Statement": [{ "Effect": "Allow", "Action": "sns:Publish", "Resource": "*" }] });
    let mut resources = lookup();
    resources.as_object_mut().unwrap().remove("Lookup");
    resources["Role"]["Properties"]["Policies"] =
        json!([{ "PolicyName": "relay", "PolicyDocument": policy }]);
    resources["Handler"]["Properties"]["Code"]["ZipFile"] = json!(code);

    let name = format!("{stack}Relay");
    world.deploy(Stack::with(&name, &resources));
    world.row(&name, "Handler")["attributes"]["Arn"].as_str().unwrap().to_owned()
}

#[test]
fn an_unadopted_resource_is_updated_rolled_back_replaced_and_deleted_with_one_create() {
    let world = world_of_cloud_control();
    world.give_up_data();
    let name = "RemainsAlive";
    let handler = Handler::new(&world, "remains-alive", |event| {
        let properties = &event["ResourceProperties"];
        let status = if properties["Size"] == "bad" { "FAILED" } else { "SUCCESS" };
        let more = json!({ "Status": status, "Reason": "too large", "Data": { "Size": properties["Size"] } });
        Some(success(event, properties["Name"].as_str().unwrap(), &more))
    });
    let token = relay(&world, name, &handler);
    let template = |id: &str, size: &str| {
        let properties = json!({ "ServiceToken": token, "Name": id, "Size": size });
        let used = setting(&json!({ "Fn::Sub": "${Thing}/${Thing.Size}" }));
        json!({ "Resources": { "Thing": { "Type": "Custom::Thing", "Properties": properties }, "Used": used } })
    };
    let deploy = |id: &str, size: &str| world.try_deploy(Stack::new(name, &template(id, size)));
    create(&world, name, &template("one", "1"));
    take_over(&world, name);
    assert_eq!(handler.take(), ["Create"]);

    deploy("one", "bad").refused("ProvisioningFailed");
    assert_eq!(handler.seen().last().unwrap()["ResourceProperties"]["Size"], "1");
    handler.take();

    deploy("two", "3").output();
    assert_eq!(value(&world, name, "Used"), "two/3");
    assert_eq!(handler.take(), ["Update one", "Delete one"]);

    give_back(&world, name);
    take_over(&world, name);
    assert_eq!(handler.take(), [""; 0]);

    world.fail("AWS::SSM::Parameter", "UPDATE", "undone/2");
    deploy("undone", "2").refused("ProvisioningFailed");
    assert_eq!(value(&world, name, "Used"), "two/3");
    assert_eq!(handler.take(), ["Update two", "Delete undone"]);

    world.destroy(name);
    assert_eq!(handler.take(), ["Delete two"]);
}

#[test]
fn an_unadopted_resource_is_updated_after_its_handler_has_also_failed_in_the_rollback() {
    let world = world();
    let name = "RemainsBroken";
    let is_broken = Arc::new(AtomicBool::new(false));
    let fails = Arc::clone(&is_broken);
    let handler = Handler::new(&world, "remains-broken", move |event| {
        let status = if fails.load(Ordering::Relaxed) { "FAILED" } else { "SUCCESS" };
        let data = json!({ "Size": event["ResourceProperties"]["Size"] });
        Some(success(event, "thing", &json!({ "Status": status, "Reason": "broken", "Data": data })))
    });
    let token = relay(&world, name, &handler);
    let template = |size: &str| {
        let thing = json!({ "Type": "Custom::Thing", "Properties": { "ServiceToken": token, "Size": size } });
        json!({ "Resources": { "Thing": thing, "Used": setting(&attribute("Thing", "Size")) } })
    };
    create(&world, name, &template("1"));
    take_over(&world, name);

    is_broken.store(true, Ordering::Relaxed);
    let run = world.try_deploy(Stack::new(name, &template("2")));
    says(&run.refused("ProvisioningFailed"), &["broken"]);
    assert_eq!(run.outcomes(), [format!("{name} failed")]);

    is_broken.store(false, Ordering::Relaxed);
    world.deploy(Stack::new(name, &template("2")));
    assert_eq!(value(&world, name, "Used"), "2");
}

#[test]
fn what_an_adoption_has_hidden_works_in_a_key_in_a_rule_and_in_the_file_of_outputs() {
    let world = world();
    let api = world.aws.api();
    let name = "RemainsUsed";
    let issuer = "issuer/7Fq2Lm9Xw4";
    let handler = Handler::new(&world, "remains-used", move |event| {
        let parsed = event["ResourceProperties"]["Value"].as_str().map(|text| text.parse::<Value>().unwrap());
        let data = json!({ "Issuer": issuer, "Range": "192.0.2.7/32", "Value": parsed });
        Some(success(event, "used", &json!({ "Data": data })))
    });
    let token = relay(&world, name, &handler);
    let condition = json!({ "Fn::Sub": r#"{"${Lookup.Issuer}:sub":"pod"}"# });
    let mut template = json!({ "Resources": {
        "Lookup": { "Type": "Custom::Lookup", "Properties": { "ServiceToken": token } },
        "Json": { "Type": "Custom::AWSCDKCfnJson", "Properties": { "ServiceToken": token, "Value": condition } },
        "Pod": role("lambda"),
        "Group": { "Type": "AWS::EC2::SecurityGroup", "Properties": { "GroupDescription": "office" } },
        "Rule": { "Type": "AWS::EC2::SecurityGroupIngress", "Properties": {
            "GroupId": attribute("Group", "GroupId"), "IpProtocol": "-1", "CidrIp": attribute("Lookup", "Range"),
        } },
    } });
    let statement = "/Resources/Pod/Properties/AssumeRolePolicyDocument/Statement/0";
    template.pointer_mut(statement).unwrap()["Condition"] =
        json!({ "StringEquals": attribute("Json", "Value") });
    create(&world, name, &template);
    take_over(&world, name);

    template.pointer_mut(statement).unwrap()["Sid"] = json!("Edited");
    template["Outputs"]["Issuer"]["Value"] = attribute("Lookup", "Issuer");
    let app = folder(&world, name, &Stack::new(name, &template).into());
    let file = world.aws.folder().join("remains-used.json");
    run(api, &["deploy", text(&app), "--yes", "--outputs-file", text(&file)]).shows("deployed");
    assert_eq!(fs::read_to_string(file).unwrap().parse::<Value>().unwrap()[name]["Issuer"], issuer);

    let found = api.query(Query::Iam, "GetRole", &[("RoleName", &world.physical_id(name, "Pod"))]).unwrap();
    let trust = found.get("Role/AssumeRolePolicyDocument").unwrap();
    assert!(trust.contains("Edited") && trust.contains("7Fq2Lm9Xw4"), "{trust}");
    give_back(&world, name);
}

#[test]
fn an_address_that_gets_a_password_in_an_update_is_hidden() {
    let world = world();
    let name = "RemainsGetsPassword";
    let password = "Zq8vLw3nRt5x";
    let handler = Handler::new(&world, "remains-gets-password", move |event| {
        let login = if event["RequestType"] == "Create" { String::new() } else { format!("app:{password}@") };
        let data = json!({ "Url": format!("postgres://{login}db.example.com/shop") });
        Some(success(event, "database", &json!({ "NoEcho": true, "Data": data })))
    });
    let token = relay(&world, name, &handler);
    let mut resources = json!({
        "Database": { "Type": "Custom::Database", "Properties": { "ServiceToken": token } },
        "Used": setting(&attribute("Database", "Url")),
    });
    create(&world, name, &json!({ "Resources": resources }));
    take_over(&world, name);

    resources["Database"]["Properties"]["User"] = json!("app");
    world.deploy(Stack::with(name, &resources));
    assert_eq!(value(&world, name, "Used"), format!("postgres://app:{password}@db.example.com/shop"));
    assert_eq!(world.find(password), [""; 0]);
}

#[test]
fn a_deploy_that_leaves_remaining_resources_alone_does_not_wait_for_cloudformation() {
    let world = world();
    let name = "RemainsIdle";
    let handler = Handler::new(&world, "remains-idle", |event| Some(success(event, "thing", &json!({}))));
    let token = relay(&world, name, &handler);
    let template = |text: &str| {
        let thing = json!({ "Type": "Custom::Thing", "Properties": { "ServiceToken": token } });
        json!({ "Resources": { "Thing": thing, "Other": setting(&json!(text)) } })
    };
    create(&world, name, &template("one"));
    take_over(&world, name);
    world.deploy(Stack::new(name, &template("two")));

    let proxy = world.aws.fault_proxy();
    let mark = proxy.last();
    world.deploy(Stack::new(name, &template("three")));

    assert_eq!(value(&world, name, "Other"), "three");
    let of_provision =
        proxy.log(mark).into_iter().filter(|request| request.function.as_deref() == Some("cdkd-provision"));
    let operations: Vec<String> = of_provision.map(|request| request.operation).collect();
    assert!(
        !operations.is_empty() && operations.iter().all(|operation| !operation.contains("Stack")),
        "{operations:?}"
    );
}

#[test]
fn a_change_passes_through_a_chain_of_remaining_resources() {
    let world = world();
    let name = "RemainsChained";
    let mut resources = lookup();
    resources["Next"] = resources["Lookup"].clone();
    resources["Next"]["Properties"]["Input"] = attribute("Lookup", "Host");
    resources["Used"] = setting(&attribute("Next", "Host"));
    create(&world, name, &json!({ "Resources": resources }));
    take_over(&world, name);
    let first = value(&world, name, "Used");

    resources["Lookup"]["Properties"]["Round"] = json!("2");
    world.deploy(Stack::with(name, &resources));
    let second = value(&world, name, "Used");
    assert_ne!(second, first);

    give_back(&world, name);
    take_over(&world, name);
    assert_eq!(value(&world, name, "Used"), second);
}
