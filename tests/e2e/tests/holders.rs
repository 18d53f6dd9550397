//! Nothing goes that a live stack holds, however the value has come to it.

#![allow(clippy::unwrap_used, reason = "what goes wrong in a test's own helpers fails the test")]

use cdkd_e2e::{App, Gate, QUEUE, Stack, World, consumer, import, says, setting, world};
use cdkd_fault_proxy::{Rule, When};
use serde_json::{Map, Value, json};

use crate::adopt::adopt;
use crate::nested::nested;
use crate::proxy_stacks::in_cloudformation;

const IN_USE: &str = "StackHasActiveImportsError";

/// Returns a template with equal queues, and with these exports.
fn template(queues: &[&str], exports: &[(&str, Value)]) -> Value {
    let queue = |id: &&str| ((*id).to_owned(), json!({ "Type": QUEUE }));
    let mut resources: Map<String, Value> = queues.iter().map(queue).collect();
    resources.insert("Stays".into(), setting(&json!({ "Ref": "AWS::StackName" })));
    let output = |(number, (name, value)): (usize, &(&str, Value))| {
        (format!("Out{number}"), json!({ "Value": value, "Export": { "Name": name } }))
    };
    json!({ "Resources": resources, "Outputs": exports.iter().enumerate().map(output).collect::<Map<_, _>>() })
}

fn stack(name: &str, queues: &[&str], exports: &[(&str, Value)]) -> Stack {
    Stack::new(name, &template(queues, exports))
}

fn url(id: &str) -> Value {
    json!({ "Ref": id })
}

fn options(options: &Value) -> Value {
    json!({ "options": options })
}

fn following() -> Value {
    options(&json!({ "onExportChange": "follow" }))
}

/// Whether the queue exists whose URL a consumer has in AWS.
fn is_served(world: &World, consumer: &str) -> bool {
    world.queue_lives(&world.held(consumer))
}

/// Makes the record of a stack one of a release that knows no provenance.
fn without_provenance(world: &World, stack: &str) {
    let mut record = world.record(stack);
    record
        .as_object_mut()
        .unwrap()
        .retain(|field, _| !["origins", "holds", "exposed"].contains(&field.as_str()));
    let key = format!("cdkd/{stack}/us-east-1/state.json");
    world.aws.api().put_object(world.aws.state_bucket(), &key, record.to_string().as_bytes()).unwrap();
}

#[test]
fn e48_a_value_that_is_passed_on_protects_its_resource() {
    let world = world();
    let net = |queue: &str| stack("PassNet", &[queue], &[("pass-net", url(queue))]);
    // The value passes a nested stack, beside one that it does not come from, and then a parameter.
    let inner = json!({
        "Parameters": { "In": { "Type": "String" }, "Other": { "Type": "String" } },
        "Resources": { "P": setting(&url("In")), "Q": setting(&url("Other")) },
        "Outputs": { "Out": { "Value": { "Fn::GetAtt": ["P", "Value"] }, "Export": { "Name": "pass-mid" } } },
    });
    let app = |queue: &str, own: &str| {
        let mut mid = template(&[own], &[]);
        mid["Resources"]["Inner"] =
            nested("inner.json", &json!({ "In": import("pass-net"), "Other": url(own) }));
        App::from([net(queue), Stack::new("PassMid", &mid)]).file("inner.json", inner.to_string().as_bytes())
    };
    world.deploy(app("First", "Own"));
    world.deploy(consumer("PassFar", &["pass-mid"]));
    let first = world.held("PassFar");
    says(&world.try_deploy(app("Second", "Own")).refused(IN_USE), &["PassNet → PassMid~Inner → PassFar"]);
    assert!(world.queue_lives(&first) && world.queues("PassNet") == 1);
    world.deploy(app("First", "Renamed"));

    assert_eq!(world.deploy_with(app("Second", "Renamed"), following()).word(), "deployed");
    assert!(is_served(&world, "PassFar") && !world.queue_lives(&first));
    for name in ["PassNet", "PassMid", "PassMid~Inner", "PassFar"] {
        without_provenance(&world, name);
    }
    says(&world.try_deploy(app("Third", "Renamed")).refused(IN_USE), &["PassFar"]);
    assert_eq!(world.deploy_with(app("Third", "Renamed"), following()).word(), "deployed");
    assert!(is_served(&world, "PassFar") && world.queues("PassNet") == 1);
    world.destroy_all(&["PassNet", "PassMid", "PassFar"]);
}

#[test]
fn e48_the_scan_before_the_clean_up_sees_a_consumer_that_has_come_during_the_run() {
    let world = world();
    let app = |queue: &str| {
        let net = stack("RaceNet", &[queue], &[("race-net", url(queue))]);
        App::from([net, stack("RaceMid", &[], &[("race-mid", import("race-net"))])])
    };
    world.deploy(app("First"));
    let plan = Rule::on("s3", "PutObject").resource("*/RaceNet/us-east-1/plan.json");
    let gate = Gate::new(&world, plan, When::Before);
    let execution = world.start_deploy(app("Second"), json!({}));
    gate.wait();
    world.deploy(consumer("RaceFar", &["race-mid"]));
    drop(gate);
    let cause = world.aws.api().wait(&execution).unwrap().cause_json();
    says(&cause, &["RaceNet → RaceMid → RaceFar", "earlier value"]);
    assert!(is_served(&world, "RaceFar") && world.queues("RaceNet") == 2);
    world.deploy_with(app("Second"), following()).answer();
    assert!(is_served(&world, "RaceFar") && world.queues("RaceNet") == 1);
}

#[test]
fn e48_an_earlier_value_protects_its_resource_and_no_other() {
    let world = world();
    for (name, is_traced) in [("Early", true), ("Untraced", false)] {
        let user = format!("{name}User");
        let jobs = |queues: &[&str], exported: &str| stack(name, queues, &[(name, url(exported))]);
        world.deploy([jobs(&["First", "Apart", "Aside"], "First"), consumer(&user, &[name])]);
        if !is_traced {
            without_provenance(&world, name);
            without_provenance(&world, &user);
        }
        world.deploy(jobs(&["First", "Second", "Aside"], "Second"));
        says(&world.try_deploy(jobs(&["Second", "Aside"], "Second")).refused(IN_USE), &[&user, "`First`"]);
        world.deploy(jobs(&["First", "Third"], "Third"));
        assert!(is_served(&world, &user) && world.queues(name) == 2);
        world.deploy_with(jobs(&["Third"], "Third"), following()).answer();
        assert!(is_served(&world, &user) && world.queues(name) == 1);
    }
}

#[test]
fn e48_a_resource_that_has_moved_stays_for_the_importers_of_a_retired_export() {
    let world = world();
    let reader = || consumer("MovedReader", &["moved-x"]);
    world.deploy([stack("MovedSource", &["Queue"], &[("moved-x", url("Queue"))]), reader()]);
    let app =
        |queues: &[&str]| App::from([stack("MovedSource", &[], &[]), stack("MovedTarget", queues, &[])]);
    let moving = json!({ "moveResources": "auto", "options": { "onExportRemoval": "retire" } });
    world.deploy_with(app(&["Queue"]), moving.clone()).answer();
    assert_eq!(world.physical_id("MovedTarget", "Queue"), world.held("MovedReader"));
    says(&world.try_destroy(&["MovedTarget"]).refused(IN_USE), &["MovedTarget → MovedSource → MovedReader"]);
    world.try_deploy(app(&[]).stack(reader())).refused(IN_USE);
    // The queue moves again, in a run that imports the retired export.
    world.deploy_with(app(&["Renamed"]).stack(reader()), moving).answer();
    assert_eq!(world.physical_id("MovedTarget", "Renamed"), world.held("MovedReader"));
    let (queue, all) = (world.held("MovedReader"), ["MovedTarget", "MovedSource", "MovedReader"]);
    world.fail(cdkd_e2e::PARAMETER, "DELETE", &world.physical_id("MovedReader", "P"));
    world.try_destroy(&all).refused("ProvisioningFailed");
    assert!(is_served(&world, "MovedReader"));
    world.destroy_all(&all);
    assert!(!world.queue_lives(&queue));
}

#[test]
fn e48_a_retirement_and_a_follow_forbid_no_other_delete_and_lend_no_queue() {
    let world = world();
    let (old, new) = (("mix-old", url("Old")), |queue: &str| ("mix-new", url(queue)));
    world.deploy([
        stack("Mix", &["Old", "First", "Apart"], &[old, new("First")]),
        consumer("MixOld", &["mix-old"]),
        consumer("MixNew", &["mix-new"]),
    ]);
    let both = options(&json!({ "onExportRemoval": "retire", "onExportChange": "follow" }));
    world.deploy_with(stack("Mix", &["Second", "Apart"], &[new("Second")]), both).answer();
    world.deploy(stack("Mix", &["Second"], &[new("Second")]));
    assert_eq!(world.queues("Mix"), 2);
    let more = stack("Mix", &["Second", "Equal"], &[new("Second")]);
    world.deploy_with(more, json!({ "moveResources": "auto" })).answer();
    assert_ne!(world.physical_id("Mix", "Equal"), world.held("MixOld"));
    assert!(is_served(&world, "MixOld") && is_served(&world, "MixNew"));
}

#[test]
fn e44_consumers_follow_an_adopted_producer_and_an_export_that_changes_stacks() {
    let world = world();
    let exporting = |name: &str, queue: &str| {
        let mut template = template(&[queue], &[("taken-x", url(queue))]);
        template["Resources"].as_object_mut().unwrap().remove("Stays");
        Stack::new(name, &template)
    };
    in_cloudformation(world.aws.api(), "Taken", exporting("Taken", "First"));
    world.deploy(consumer("TakenUser", &["taken-x"]));
    let first = world.held("TakenUser");
    adopt(&world, &["Taken"]).answer();
    world.try_deploy(exporting("Taken", "Second")).refused(IN_USE);
    world.deploy_with(exporting("Taken", "Second"), following()).answer();
    assert!(is_served(&world, "TakenUser") && !world.queue_lives(&first));

    // The new producer waits for another stack, so the follower has to wait for both.
    let app = [stack("Taken", &[], &[]), exporting("TakenNext", "Third").after(&["Taken"])];
    world.deploy_with(app, following()).answer();
    assert_eq!(world.held("TakenUser"), world.physical_id("TakenNext", "Third"));
    assert_eq!(world.queues("Taken"), 0);

    // A move changes no value, so the consumer is left alone.
    let mut moving = following();
    moving["moveResources"] = json!("auto");
    let mark = world.mark();
    let moved = world.deploy_with(exporting("TakenNext", "Fourth"), moving);
    assert_eq!(moved.outcomes(), ["TakenNext deployed", "TakenUser unchanged"]);
    assert_eq!(world.writes(mark, "TakenUser/us-east-1/plan.json"), [""; 0]);
}

#[test]
fn e48_stacks_that_only_gain_their_provenance_are_unchanged() {
    let world = world();
    let app = || {
        App::from([stack("Gain", &["Queue"], &[("gain-x", url("Queue"))]), consumer("GainUser", &["gain-x"])])
    };
    world.deploy(app());
    without_provenance(&world, "Gain");
    without_provenance(&world, "GainUser");
    assert_eq!(world.deploy(app()).outcomes(), ["Gain unchanged", "GainUser unchanged"]);
    assert!(world.record("Gain")["origins"]["gain-x"].is_array());
}

#[test]
fn e29_an_export_moves_into_a_nested_stack_and_out_again() {
    let world = world();
    let user = || consumer("SinkUser", &["sink-x"]);
    let flat = || App::from([stack("Sink", &["Outer"], &[("sink-x", url("Outer"))]), user()]);
    let mut parent = template(&[], &[]);
    parent["Resources"]["Inner"] = nested("inner.json", &json!({}));
    let inner = template(&["Deep"], &[("sink-x", url("Deep"))]).to_string();
    world.deploy(flat());
    world.deploy(App::from([Stack::new("Sink", &parent), user()]).file("inner.json", inner.as_bytes()));
    assert!(is_served(&world, "SinkUser") && world.imports("SinkUser") == ["sink-x<Sink~Inner"]);
    world.deploy(flat());
    assert!(is_served(&world, "SinkUser") && world.queues("Sink") == 1);
}
