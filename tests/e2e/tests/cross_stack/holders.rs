//! Nothing goes that a live stack holds, however the value has come to it.

use cdkd_e2e::{App, Gate, QUEUE, Stack, World, consumer, import, says, setting, world};
use cdkd_fault_proxy::{FaultRule, When};
use serde_json::{Map, Value, json};

use crate::deploys::nested::nested;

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

fn following() -> Value {
    json!({ "options": { "onExportChange": "follow" } })
}

/// Whether the queue exists whose URL a consumer has in AWS.
fn is_served(world: &World, consumer: &str) -> bool {
    world.queue_lives(&world.held(consumer))
}

/// Makes the record of a stack one of a version of cdkd that knows no provenance.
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
    world.give_up_data();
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
    world.give_up_data();
    let app = |queue: &str| {
        let net = stack("RaceNet", &[queue], &[("race-net", url(queue))]);
        App::from([net, stack("RaceMid", &[], &[("race-mid", import("race-net"))])])
    };
    world.deploy(app("First"));
    let plan = FaultRule::on("s3", "PutObject").resource("*/RaceNet/us-east-1/plan.json");
    let gate = Gate::new(&world, plan, When::Before);
    let execution = world.start_deploy(app("Second"), json!({}));
    gate.wait();
    world.deploy(consumer("RaceFar", &["race-mid"]));
    drop(gate);
    let cause = world.aws.api().wait(&execution).unwrap().cause_json();
    says(&cause, &["RaceNet → RaceMid → RaceFar", "earlier value"]);
    assert!(is_served(&world, "RaceFar") && world.queues("RaceNet") == 2);
    world.deploy_with(app("Second"), following()).output();
    assert!(is_served(&world, "RaceFar") && world.queues("RaceNet") == 1);
}

#[test]
fn e48_an_earlier_value_protects_its_resource_and_no_other() {
    let world = world();
    world.give_up_data();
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
        world.deploy_with(jobs(&["Third"], "Third"), following()).output();
        assert!(is_served(&world, &user) && world.queues(name) == 1);
    }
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
