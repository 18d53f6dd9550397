//! What the plans of consumers know of values that an update of their producer may change.

use cdkd_e2e::{App, Gate, Handler, QUEUE, Stack, World, import, setting, success, world};
use cdkd_fault_proxy::{FaultRule, When};
use serde_json::{Value, json};

use crate::cross_stack::proxy_stacks::in_cloudformation;

const IN_USE: &str = "StackHasActiveImportsError";

/// Returns a template that exports an attribute of its resource `P`.
fn exporting(name: &str, resource: &Value, attribute: &str) -> Value {
    let output = json!({ "Value": { "Fn::GetAtt": ["P", attribute] }, "Export": { "Name": name } });
    json!({ "Resources": { "P": resource }, "Outputs": { "Out": output } })
}

fn named_queue(stack: &str, export: &str) -> Stack {
    Stack::with(stack, &json!({ "Queue": { "Type": QUEUE, "Properties": { "QueueName": import(export) } } }))
}

/// Returns what the plan shows of the last stack.
fn last_plan(world: &World, app: App) -> Value {
    let planned = world.deploy_with(app, json!({ "options": { "dryRun": true } }));
    world.result(&planned)["shown"].as_array().unwrap().last().unwrap().clone()
}

fn refusing_changes(stack: &str) -> Value {
    json!({ "stacks": [stack], "options": { "onExportChange": "refuse" } })
}

#[test]
fn e47_a_consumer_is_planned_with_the_new_value_of_a_parameter() {
    let world = world();
    let app = |value: &str, description: &str| {
        let mut parameter = setting(&json!(value));
        parameter["Properties"]["Description"] = json!(description);
        App::from([
            Stack::new("Names", &exporting("inbox", &parameter, "Value")),
            named_queue("Named", "inbox"),
        ])
    };
    world.deploy(app("inbox-1", "first"));
    assert_eq!(last_plan(&world, app("inbox-1", "second"))["resources"], json!([]));
    assert_eq!(world.deploy_with(app("inbox-1", "second"), refusing_changes("Names")).word(), "deployed");

    let queue = &last_plan(&world, app("inbox-2", "second"))["resources"][0];
    assert_eq!(
        (&queue["operation"], &queue["properties"][0]["after"]),
        (&json!("replace"), &json!("inbox-2"))
    );
    world.deploy_with(app("inbox-2", "second"), refusing_changes("Names")).refused(IN_USE);
    world
        .deploy_with(app("inbox-2", "second"), json!({ "options": { "onDataLoss": "refuse" } }))
        .refused("DataLossRefused");
    let parameter = world.aws.api().parameter(&world.physical_id("Names", "P")).unwrap().unwrap();
    assert!(parameter["Value"] == "inbox-1" && world.aws.api().queue("inbox-1").unwrap().is_some());
}

#[test]
fn e47_the_answer_of_a_handler_may_change_for_all_that_it_reaches() {
    let world = world();
    world.give_up_data();
    let handler = Handler::new(&world, "foresight", |event| {
        Some(success(event, "same", &json!({ "Data": { "Name": event["ResourceProperties"]["Name"] } })))
    });
    let producer = |name: &str, step: u32| {
        let properties = json!({ "ServiceToken": handler.token, "Name": name, "Step": step });
        let mut template =
            exporting("answer", &json!({ "Type": "Custom::Namer", "Properties": properties }), "Name");
        template["Metadata"] = json!({ "cdkd:proxy-stack": { "exports": true } });
        Stack::new("Namer", &template)
    };
    let app = |name: &str, step: u32| {
        let between = Stack::new("Between", &exporting("passed", &setting(&import("answer")), "Value"));
        App::from([producer(name, step), between, named_queue("Far", "passed")])
    };
    world.deploy(app("answer-1", 1));
    let queue = &last_plan(&world, app("answer-1", 2))["resources"][0];
    assert_eq!((&queue["operation"], &queue["mayReplace"]), (&json!("check"), &json!(true)));
    assert_eq!(
        world.deploy(app("answer-1", 2)).outcomes(),
        ["Namer deployed", "Between unchanged", "Far unchanged"]
    );
    world.deploy_with(app("answer-2", 3), refusing_changes("Namer")).refused(IN_USE);

    let importer = Stack::with("OfAnswer", &json!({ "P": setting(&import("answer")) }));
    in_cloudformation(world.aws.api(), "OfAnswer", importer);
    handler.take();
    world.try_deploy(app("answer-2", 3)).refused(IN_USE);
    assert!(handler.take().is_empty() && world.aws.api().queue("answer-1").unwrap().is_some());
}

#[test]
fn a_plan_knows_what_a_stopped_run_has_done() {
    let world = world();
    let queue = |policy: &str| json!({ "Type": QUEUE, "DeletionPolicy": policy });
    world.deploy(Stack::with("CutShort", &json!({ "Queue": queue("Retain") })));
    let mut last = setting(&json!("cut-short"));
    last["DependsOn"] = json!("Queue");
    let gate =
        Gate::new(&world, FaultRule::on("cloudcontrol", "CreateResource").body("cut-short"), When::Before);
    let execution = world
        .start_deploy(Stack::with("CutShort", &json!({ "Queue": queue("Delete"), "Last": last })), json!({}));
    gate.wait();
    world.aws.api().stop_execution(&execution).unwrap();
    let without_queue = Stack::with("CutShort", &json!({ "Other": setting(&json!("other")) }));
    let planned = world.deploy_with(without_queue, json!({ "options": { "dryRun": true } }));
    let deletes = world.result(&planned)["plans"][0]["deletes"].take();
    assert_eq!((&deletes[0]["logicalId"], &deletes[0]["operation"]), (&json!("Queue"), &json!("delete")));
    drop(gate);
}
