//! A run with more stacks than one execution has room for. The simulation of whole runs checks the order of its waves.

use cdkd_e2e::{App, PARAMETER, Stack, World, consumer, producer, setting, world};
use cdkd_test_support::Options;
use serde_json::{Value, json};

fn plain(number: usize) -> Stack {
    Stack::with(&format!("Wave{number}"), &json!({ "P": setting(&json!(format!("of {number}."))) }))
}

#[test]
fn f1_a_run_in_waves_fails_in_one_stack_goes_on_and_is_destroyed() {
    // So many executions would slow down the next test.
    let world = World::start(Options::default());
    let app = || {
        let ends = App::from([producer("WaveFirst", &["wave"]), consumer("WaveLast", &["wave"])]);
        (0..99).map(plain).fold(ends, App::stack).stack(plain(99).after(&["Wave7"]))
    };
    // The fault lasts, because an invocation that a busy emulator lets time out is repeated, and with it the call.
    world.fault(&json!({
        "type": PARAMETER, "operation": "CREATE", "match": "of 7.", "mode": "event", "times": null,
        "error": { "HandlerErrorCode": "InvalidRequest", "StatusMessage": "not today" },
    }));
    let run = world.try_deploy(app());
    run.refused("ProvisioningFailed");
    let result = world.result(&run);
    let others = result["stacks"].as_array().unwrap().iter().filter(|stack| stack["outcome"] != "deployed");
    let others: Value = others.map(|stack| json!([stack["stack"], stack["outcome"]])).collect();
    assert_eq!(others, json!([["Wave7", "rolledBack"], ["Wave99", "notStarted"]]));
    assert_eq!(world.held("WaveLast"), world.exported("WaveFirst", "wave"));
    assert_eq!(world.aws.lock("Wave99").unwrap(), None);

    assert!(world.aws.api().plain(http::Method::DELETE, "/_local/faults", &[]).unwrap().status.is_success());
    let run = world.deploy(app());
    assert_eq!(run.outcomes().iter().filter(|outcome| outcome.ends_with(" deployed")).count(), 2);
    assert_eq!(world.parameters("Wave").len(), 101);

    let names = (0..100).map(|number| format!("Wave{number}")).chain(["WaveFirst".into(), "WaveLast".into()]);
    let run = world.run("cdkd-destroy", &json!({ "stacks": names.collect::<Value>() }));
    assert_eq!((run.outcomes().len(), world.parameters("Wave").len()), (102, 0), "{}", run.outcome);
}

#[test]
fn f1_a_run_with_too_many_stacks_is_refused_before_any_change() {
    let world = world();
    let mark = world.mark();
    let cause =
        world.try_deploy((0..1001).map(plain).fold(App::default(), App::stack)).refused("InvalidInput");
    assert_eq!(cause["message"], "1001 stacks are selected, but cdkd takes at most 1000 at a time");
    world.check_nothing_changed(mark);
}
