//! Stacks of CloudFormation import from cdkd through proxy stacks, and imports in the other direction become strong.

use cdkd_e2e::{App, Gate, PARAMETER, QUEUE, Stack, World, consumer, import, producer, says, setting, world};
use cdkd_fault_proxy::{FaultRule, When};
use cdkd_test_support::{Api, Query};
use serde_json::{Value, json};

use crate::command_line::command::{hint_of, run_hinted};
use crate::migration::adopt::{adopt, deploy_with_cloudformation, settled, status};
use crate::migration::release::release;

const IN_USE: &str = "StackHasActiveImportsError";

/// Returns a stack with a queue `Q` of this name, these outputs, and a request for a proxy stack.
fn proxied(name: &str, queue: &str, outputs: &Value, request: &Value) -> Stack {
    let resources = json!({ "Q": { "Type": QUEUE, "Properties": { "QueueName": queue } } });
    Stack::new(
        name,
        &json!({ "Metadata": { "cdkd:proxy-stack": request }, "Resources": resources, "Outputs": outputs }),
    )
}

fn export(name: &str, value: &Value) -> Value {
    json!({ "Value": value, "Export": { "Name": name } })
}

fn arn() -> Value {
    json!({ "Fn::GetAtt": ["Q", "Arn"] })
}

pub(crate) fn in_cloudformation(api: &Api, name: &str, stack: Stack) {
    deploy_with_cloudformation(api, &App::from(stack), &[(name, &format!("{name}.template.json"))]);
}

/// Asks CloudFormation to delete a stack, and returns whether it is gone.
pub(crate) fn delete(api: &Api, name: &str) -> bool {
    api.query(Query::CloudFormation, "DeleteStack", &[("StackName", name)]).unwrap();
    settled(api, name).is_none()
}

/// Returns the value of an export in CloudFormation.
fn exported(world: &World, name: &str) -> Option<String> {
    let mut token = String::new();
    loop {
        let request = [("NextToken", token.as_str())];
        let found = world
            .aws
            .api()
            .query(Query::CloudFormation, "ListExports", if token.is_empty() { &[] } else { &request })
            .unwrap();
        if let Some(export) =
            found.all("Exports/member").iter().find(|export| export.get("Name") == Some(name))
        {
            return export.get("Value").map(str::to_owned);
        }
        found.get("NextToken").filter(|next| !next.is_empty())?.clone_into(&mut token);
    }
}

fn lives(world: &World, queue: &str) -> bool {
    world.aws.api().queue(queue).unwrap().is_some()
}

#[test]
fn e42_what_cloudformation_imports_can_neither_change_nor_go() {
    let world = world();
    world.give_up_data();
    let api = world.aws.api();
    let on = json!({ "exports": true });
    let outputs = |text: &str| {
        let secret = export("proxy-secret", &json!("{{resolve:secretsmanager:proxy}}"));
        json!({ "Arn": export("proxy-arn", &arn()), "Text": export("proxy-text", &json!(text)), "Secret": secret })
    };
    let run = world.deploy(proxied("ProxyP", "proxy-one", &outputs("one"), &on));
    assert!(run.output()["warnings"].to_string().contains("cannot import `proxy-secret`"), "{}", run.outcome);
    assert_eq!(exported(&world, "proxy-secret"), None);
    world.deploy(proxied("ProxyP", "proxy-one", &outputs("two"), &json!({})));
    assert_eq!(
        exported(&world, "proxy-text").unwrap(),
        "two",
        "the setting stays, and nobody used the value"
    );
    in_cloudformation(api, "ProxyUser", consumer("ProxyUser", &["proxy-arn", "proxy-text"]));

    let plan = world.deploy_with(
        proxied("ProxyP", "proxy-one", &outputs("three"), &on),
        json!({ "options": { "dryRun": true } }),
    );
    assert_eq!(plan.output()["refusals"][0]["code"], IN_USE);
    assert_eq!(
        world.result(&plan)["shown"][0]["exports"][0]["consumers"],
        json!(["ProxyUser (us-east-1) in CloudFormation"])
    );
    for refused in [
        proxied("ProxyP", "proxy-one", &outputs("three"), &on),
        proxied("ProxyP", "proxy-two", &outputs("two"), &on),
        proxied("ProxyP", "proxy-one", &json!({}), &on),
        proxied("ProxyP", "proxy-one", &outputs("two"), &json!({ "exports": false })),
    ] {
        assert_eq!(
            world.try_deploy(refused).refused(IN_USE)["details"]["consumers"][0]["stack"],
            "ProxyUser"
        );
    }
    says(&world.try_destroy(&["ProxyP"]).refused(IN_USE), &["ProxyUser", "`proxy-arn`"]);
    let uses = api.invoke("cdkd-strong-ref-scan", &json!({ "stack": "ProxyP", "region": "us-east-1" }));
    assert_eq!(uses.unwrap_err().code(), Some(IN_USE));
    assert!(lives(&world, "proxy-one") && !lives(&world, "proxy-two"));

    assert!(delete(api, "ProxyUser"));
    world.fail(QUEUE, "CREATE", "proxy-two");
    let by_cloud_control = json!({ "options": { "serviceCalls": false } });
    world
        .deploy_with(proxied("ProxyP", "proxy-two", &outputs("two"), &on), by_cloud_control)
        .refused("ProvisioningFailed");
    assert!(exported(&world, "proxy-arn").unwrap().ends_with("proxy-one"), "a rollback puts the export back");
    world.deploy(proxied("ProxyP", "proxy-three", &outputs("two"), &on));
    assert!(exported(&world, "proxy-arn").unwrap().ends_with("proxy-three") && !lives(&world, "proxy-one"));
    world.destroy("ProxyP");
    assert_eq!((status(api, "ProxyP"), exported(&world, "proxy-arn")), (None, None));
}

#[test]
fn e42_cloudformation_decides_the_race_with_a_new_importer() {
    let world = world();
    world.give_up_data();
    let api = world.aws.api();
    let stack = |queue: &str| {
        proxied("RaceP", queue, &json!({ "Arn": export("race-arn", &arn()) }), &json!({ "exports": true }))
    };
    world.deploy(stack("race-one"));
    let deploy = || world.start_deploy(stack("race-two"), json!({}));
    let destroy = || api.start_execution("cdkd-destroy", &json!({ "stacks": ["RaceP"] })).unwrap();
    for start in [&deploy as &dyn Fn() -> String, &destroy] {
        let gate = Gate::new(&world, FaultRule::on("cloudformation", "DeleteStack"), When::Before);
        let execution = start();
        gate.wait();
        in_cloudformation(api, "RaceUser", consumer("RaceUser", &["race-arn"]));
        drop(gate);
        let cause = api.wait(&execution).unwrap().cause_json();
        assert_eq!(cause["code"], IN_USE, "{cause}");
        assert!(lives(&world, "race-one") && !lives(&world, "race-two"));
        assert_eq!(Some(world.exported("RaceP", "race-arn")), exported(&world, "race-arn"));
        assert!(delete(api, "RaceUser"));
    }

    // The record no longer has the export, and the proxy stack still does.
    let mut record = world.record("RaceP");
    record["exportNames"] = json!([]);
    api.put_object(
        world.aws.state_bucket(),
        "cdkd/RaceP/us-east-1/state.json",
        record.to_string().as_bytes(),
    )
    .unwrap();
    world.try_deploy(consumer("RaceLate", &["race-arn"])).refused("ExportNotFound");
}

#[test]
fn s11_the_proxy_stack_has_the_exports_of_the_deployed_revision() {
    let world = world();
    world.give_up_data();
    let api = world.aws.api();
    let on = json!({ "exports": true });
    let outputs = json!({ "Arn": export("kept-arn", &arn()), "Secret": export("kept-secret", &json!("{{resolve:secretsmanager:kept}}")) });
    let stack = |queue: &str, request: &Value| proxied("KeptP", queue, &outputs, request);
    world.deploy(stack("kept-one", &json!({})));
    // The command line tool has stored the secret in plain text.
    let mut record = world.record("KeptP");
    record["outputs"]["kept-secret"] = json!("plain-text");
    record
        .as_object_mut()
        .unwrap()
        .retain(|name, _| !["deploy", "checksum", "outputTexts"].contains(&name.as_str()));
    api.put_object(
        world.aws.state_bucket(),
        "cdkd/KeptP/us-east-1/state.json",
        record.to_string().as_bytes(),
    )
    .unwrap();
    world.fail(QUEUE, "CREATE", "kept-two");
    let by_cloud_control = json!({ "options": { "serviceCalls": false } });
    world.deploy_with(stack("kept-two", &on), by_cloud_control).refused("ProvisioningFailed");
    assert_eq!((status(api, "KeptP"), exported(&world, "kept-secret")), (None, None));
    world.deploy([stack("kept-one", &json!({})), consumer("KeptC", &["kept-arn"])]);
    assert_eq!(status(api, "KeptP"), None, "the setting was rolled back too");

    world.deploy(stack("kept-one", &on));
    world.fail(PARAMETER, "UPDATE", "kept-three");
    world
        .try_deploy([stack("kept-three", &on), consumer("KeptC", &["kept-arn"])])
        .refused("ProvisioningFailed");
    assert!(exported(&world, "kept-arn").unwrap().ends_with("kept-three") && lives(&world, "kept-one"));
}

#[test]
fn imports_from_cloudformation_are_strong_only_on_request() {
    let world = world();
    let api = world.aws.api();
    for name in ["StrongA", "StrongB", "StrongC"] {
        in_cloudformation(api, name, producer(name, &[name]));
    }
    let user = |name: &str, request: Value| {
        let resources = json!({ "P": setting(&import(name)) });
        Stack::new(
            "StrongUser",
            &json!({ "Metadata": { "cdkd:proxy-stack": request }, "Resources": resources }),
        )
    };
    world.deploy(user("StrongA", json!({})));
    assert!(status(api, "StrongUser").is_none() && delete(api, "StrongA"));
    world.deploy(user("StrongB", json!({ "imports": true })));
    assert!(!delete(api, "StrongB"));
    world.deploy(user("StrongC", json!({})));
    assert!(delete(api, "StrongB") && !delete(api, "StrongC"));
    world.destroy("StrongUser");
    assert!(status(api, "StrongUser").is_none() && delete(api, "StrongC"));
}

#[test]
fn e43_a_producer_is_adopted_and_released_while_others_import_from_it() {
    let world = world();
    let api = world.aws.api();
    let net = || producer("SharedNet", &["shared-used", "shared-unused"]);
    in_cloudformation(api, "SharedNet", net());
    in_cloudformation(api, "SharedUser", consumer("SharedUser", &["shared-used"]));
    let value = exported(&world, "shared-used");
    let template = || {
        let found = api.query(Query::CloudFormation, "GetTemplate", &[("StackName", "SharedNet")]).unwrap();
        found.get("TemplateBody").unwrap().parse::<Value>().unwrap()
    };
    let before = template();
    world.change_settings(&json!({ "literal_exports": false }));
    says(&adopt(&world, &["SharedNet"]).refused("CannotAdopt"), &["literal values"]);
    world.change_settings(&json!({ "literal_exports": true }));
    world.check_not_on_record("SharedNet");
    assert_eq!((template(), world.queues("SharedNet")), (before, 1));

    let refusal =
        world.rule(FaultRule::on("cloudformation", "UpdateStack").answer(403, "AccessDenied", "not now"));
    adopt(&world, &["SharedNet"]).refused("AccessDenied");
    drop(refusal);
    let cause = world.try_deploy(net()).refused("DeployedByCloudFormation");
    run_hinted(api, hint_of(&cause), "cdkdctl adopt").shows("");
    assert!(template()["Resources"].get("Q").is_none() && world.queues("SharedNet") == 1);
    assert_eq!((exported(&world, "shared-used"), exported(&world, "shared-unused")), (value.clone(), None));
    assert_eq!(world.deploy(net()).word(), "unchanged");
    assert_eq!(exported(&world, "shared-unused"), value);
    says(&world.try_destroy(&["SharedNet"]).refused(IN_USE), &["SharedUser"]);

    let own = || consumer("SharedOwn", &["shared-unused"]);
    world.deploy(own());
    let by_hand = json!({ "stacks": ["SharedNet"], "retainAll": true, "handOver": true });
    world.run("cdkd-destroy", &by_hand).refused("CannotRelease");
    let (succeeded, said) = release(&world, &["SharedNet", "--yes"]);
    assert!(!succeeded && said.contains("--alone") && !said.contains("SharedUser"), "{said}");
    let (succeeded, said) = release(&world, &["SharedNet", "--yes", "--alone"]);
    assert!(succeeded, "{said}");
    world.check_not_on_record("SharedNet");
    assert_eq!(template()["Resources"].as_object().unwrap().keys().collect::<Vec<_>>(), ["Q"]);
    assert_eq!((exported(&world, "shared-used"), world.queues("SharedNet")), (value.clone(), 1));
    world.deploy(own());
    assert_eq!((Some(world.held("SharedOwn")), world.imports("SharedOwn")), (value, Vec::new()));
}

#[test]
fn s11_an_adoption_that_would_publish_a_secret_is_refused() {
    let world = world();
    let api = world.aws.api();
    let template = json!({
        "Parameters": { "Token": { "Type": "String", "NoEcho": true, "Default": "" } },
        "Resources": { "Q": { "Type": QUEUE } },
        "Outputs": { "Out": export("hidden-x", &json!({ "Fn::Sub": "x${Token}" })) },
    });
    in_cloudformation(api, "HiddenP", Stack::new("HiddenP", &template));
    in_cloudformation(api, "HiddenUser", consumer("HiddenUser", &["hidden-x"]));
    let parameters = json!({ "HiddenP:Token": "{{resolve:secretsmanager:hidden}}" });
    let run =
        world.run("cdkd-deploy", &json!({ "adopt": true, "stacks": ["HiddenP"], "parameters": parameters }));
    says(&run.refused("CannotAdopt"), &["`Out`", "secret"]);
    assert_eq!(status(api, "HiddenP").unwrap(), "CREATE_COMPLETE");
}
