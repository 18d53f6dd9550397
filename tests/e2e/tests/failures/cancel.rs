//! `cdkdctl cancel` ends a deploy that hangs, and no restore waits for the call that hangs.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use cdkd_e2e::{App, Handler, PATIENCE, Stack, World, setting, success, world};
use serde_json::{Value, json};

use crate::command_line::command::{command_in, folder, run, run_hinted, text};
use crate::failures::locks::{in_line, lock, lock_key};
use crate::guards::approval::on_terminal;

#[track_caller]
pub(crate) fn wait_until(what: &str, is_true: impl Fn() -> bool) {
    let began = Instant::now();
    while !is_true() {
        assert!(began.elapsed() < PATIENCE, "it has not happened that {what}");
        thread::sleep(Duration::from_millis(100));
    }
}

/// Returns a handler that never answers a request with the property `Release: bad`.
pub(crate) fn crashing_handler(world: &World, name: &str) -> Handler {
    Handler::new(world, name, |event| {
        (event["ResourceProperties"]["Release"] != "bad").then(|| success(event, "seeded", &json!({})))
    })
}

fn seed(handler: &Handler, release: &str) -> Value {
    json!({ "Type": "Custom::Seed", "DependsOn": "P", "Properties": { "ServiceToken": handler.token, "Release": release } })
}

/// Returns a stack `Api` that is deployed at once, and a stack `Data` whose custom resource comes after its setting.
pub(crate) fn release(name: &str, handler: &Handler, release: &str) -> App {
    App::from([
        Stack::with(&format!("{name}Api"), &json!({ "P": setting(&json!(release)) })),
        Stack::with(
            &format!("{name}Data"),
            &json!({ "P": setting(&json!(release)), "Seed": seed(handler, release) }),
        ),
    ])
}

pub(crate) fn live(world: &World, name: &str) -> [String; 2] {
    ["Api", "Data"].map(|stack| world.held(&format!("{name}{stack}")))
}

/// Deploys a good release, and starts a bad one. Returns its execution once it hangs, and its other stack is through.
pub(crate) fn hang(world: &World, name: &str, handler: &Handler) -> String {
    world.deploy(release(name, handler, "good"));
    let execution = world.start_deploy(release(name, handler, "bad"), json!({}));

    handler.wait(2);
    wait_until("the other stack is through", || {
        world.held(&format!("{name}Api")) == "bad" && has_ended(world, &execution, &format!("{name}Api"))
    });
    execution
}

fn has_ended(world: &World, execution: &str, stack: &str) -> bool {
    let key = format!("runs/{}/{stack}/us-east-1/ended.json", execution.rsplit(':').next().unwrap());
    world.aws.api().get_object(world.aws.runs_bucket(), &key).unwrap().is_some()
}

/// Starts a command, and returns once its progress has had a line with each of these texts.
pub(crate) fn start_until(world: &World, arguments: &[&str], parts: &[&str]) -> Child {
    let mut command = world.aws.api().cdkdctl().unwrap();
    let mut child = command
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();

    let mut missing = parts.to_vec();
    let mut lines = BufReader::new(child.stderr.as_mut().unwrap()).lines();
    while !missing.is_empty() {
        let line = lines.next().unwrap_or_else(|| panic!("the command has not said {missing:?}")).unwrap();
        missing.retain(|part| !line.contains(part));
    }
    child
}

fn signal(mut child: Child, signal: &str) {
    assert!(Command::new("kill").args([signal, &child.id().to_string()]).status().unwrap().success());
    assert!(!child.wait().unwrap().success());
}

#[test]
fn a_silent_handler_is_given_up_and_the_printed_rollback_rolls_back_the_rest() {
    let world = world();
    let api = world.aws.api();
    let handler = crashing_handler(&world, "cancel-silent");
    let execution = hang(&world, "Silent", &handler);

    // An onlooker that is ended leaves the run alone.
    let onlooker = start_until(
        &world,
        &["logs"],
        &["SilentApi  is live", "waits for its handler to respond, at most until"],
    );
    signal(onlooker, "-TERM");

    let said = run(api, &["cancel", "SilentData"]).shows("SilentData us-east-1: rolled back");
    assert_eq!(api.wait(&execution).unwrap().cause_json()["code"], "Cancelled");
    assert_eq!(live(&world, "Silent"), ["bad", "good"]);
    let releases: Vec<Value> =
        handler.seen().iter().map(|event| event["ResourceProperties"]["Release"].clone()).collect();
    assert_eq!(releases, ["good", "bad", "good"]);

    handler.take();
    run(api, &command_in(&said, "cdkdctl rollback")).shows("SilentApi us-east-1: deployed");
    assert_eq!(live(&world, "Silent"), ["good", "good"]);

    // Late work may have overwritten the rollback of the cancelled run, also if no answer says so.
    assert_eq!(handler.seen()[0]["OldResourceProperties"]["Release"], "bad");
    assert_eq!(handler.take(), ["Update seeded"]);
    assert_eq!(world.deploy(release("Silent", &handler, "good")).word(), "unchanged");
    run(api, &["cancel"]).refuses("no deploy or destroy is in progress");
}

#[test]
fn a_cancel_after_an_incomplete_deploy_names_the_way_to_the_last_complete_one() {
    let world = world();
    let api = world.aws.api();
    let name = "Twice";
    let handler = crashing_handler(&world, "cancel-twice");
    hang(&world, name, &handler);
    run(api, &["cancel", "TwiceData"]).shows("rolled back");
    assert_eq!(live(&world, name), ["bad", "good"]);

    let second = App::from([
        Stack::with("TwiceApi", &json!({ "P": setting(&json!("worse")) })),
        Stack::with("TwiceData", &json!({ "P": setting(&json!("worse")), "Seed": seed(&handler, "bad") })),
    ]);
    let execution = world.start_deploy(second, json!({}));
    handler.wait(4);
    wait_until("the other stack is through", || has_ended(&world, &execution, "TwiceApi"));

    let said = run(api, &["cancel", "TwiceData"]).shows("to return to the last complete deploy");
    run(api, &command_in(&said, "cdkdctl rollback")).shows("TwiceApi us-east-1: deployed");
    assert_eq!(live(&world, name), ["good", "good"]);
}

#[test]
fn a_cancelled_first_deploy_names_the_destroy() {
    let world = world();
    let api = world.aws.api();
    // The handler answers the delete of what it has not created.
    let handler = Handler::new(&world, "cancel-first", |event| {
        (event["RequestType"] == "Delete").then(|| success(event, "seeded", &json!({})))
    });
    let execution = world.start_deploy(release("Maiden", &handler, "bad"), json!({}));
    handler.wait(1);
    wait_until("the other stack has finished", || has_ended(&world, &execution, "MaidenApi"));

    let locked = run(api, &["destroy", "MaidenData", "--yes"]).refuses("StackLocked");
    let said = run(api, &command_in(&locked, "cdkdctl cancel")).shows("the first deploy");
    run_hinted(api, &said, "cdkdctl destroy").shows("destroyed");
    assert_eq!(world.parameters("MaidenApi"), [""; 0]);
}

#[test]
fn a_terminal_offers_the_rollback() {
    let world = world();
    let handler = crashing_handler(&world, "cancel-offer");
    let execution = hang(&world, "Offered", &handler);

    let (has_succeeded, screen) = on_terminal(&world, &["cancel", &execution], "y\n");
    assert!(has_succeeded, "{screen}");
    assert_eq!(live(&world, "Offered"), ["good", "good"]);
}

#[test]
fn a_rollback_after_a_stop_does_not_wait_for_the_dead_call() {
    let world = world();
    let handler = crashing_handler(&world, "cancel-stopped");
    let execution = hang(&world, "Stopped", &handler);

    world.aws.api().stop_execution(&execution).unwrap();
    run(world.aws.api(), &["rollback", "Stopped*", "--yes", "--wait-in-line", "60"]).shows("deployed");
    assert_eq!(live(&world, "Stopped"), ["good", "good"]);
    assert_eq!(handler.seen().last().unwrap()["ResourceProperties"]["Release"], "good");

    handler.take();
    for _ in 0..2 {
        world.deploy(release("Stopped", &handler, "good"));
    }
    assert_eq!(handler.take(), ["Update seeded"]);
}

#[test]
fn the_next_deploy_names_a_create_that_was_given_up() {
    let world = world();
    let handler = crashing_handler(&world, "cancel-late");
    let with = |release| {
        Stack::with("CancelLate", &json!({ "P": setting(&json!(release)), "Seed": seed(&handler, release) }))
    };

    world.start_deploy(with("bad"), json!({}));
    handler.wait(1);
    run(world.aws.api(), &["cancel"]).shows("the handler of `Seed` has not responded");
    assert_eq!(world.parameters("CancelLate"), [""; 0]);

    let warning = "the handler of `Seed` had not responded to a Create request";
    let mended = folder(&world, "cancel-late", &with("mended").into());
    run(world.aws.api(), &["plan", text(&mended)]).shows(warning);
    assert!(world.deploy(with("mended")).says(warning));
    assert!(!world.deploy(with("mended")).says(warning));
}

#[test]
fn an_unchanged_deploy_and_a_destroy_name_a_create_that_was_given_up() {
    let world = world();
    let name = "CancelAdded";
    let handler = crashing_handler(&world, "cancel-added");
    let warning = "the handler of `Seed` had not responded to a Create request";
    let old = || Stack::with(name, &json!({ "P": setting(&json!("good")) }));
    let cancel_create = || {
        let new = Stack::with(name, &json!({ "P": setting(&json!("good")), "Seed": seed(&handler, "bad") }));
        handler.take();
        world.start_deploy(new, json!({}));
        handler.wait(1);
        run(world.aws.api(), &["cancel", name]).shows("rolled back");
    };
    world.deploy(old());

    cancel_create();
    assert!(world.deploy(old()).says(warning));
    assert!(!world.deploy(old()).says(warning));

    cancel_create();
    assert!(world.destroy(name).says(warning));
}

#[test]
fn a_run_that_is_cancelled_in_line_leaves_it() {
    let world = world();
    let api = world.aws.api();
    let app = |value: &str| App::from(Stack::with("CancelLine", &json!({ "P": setting(&json!(value)) })));
    world.deploy(app("before"));
    lock(&world, "CancelLine", None, "");

    let waiting = folder(&world, "cancelled-in-line", &app("nobody wants this"));
    let job =
        || start_until(&world, &["deploy", text(&waiting), "--wait-in-line", "600"], &["waiting in line"]);
    for by_runner in ["-INT", "-TERM"] {
        signal(job(), by_runner);
        wait_until("the line is empty", || in_line(&world).is_empty());
    }

    let mut job = job();
    run(api, &["cancel", "CancelLine"]).shows("changed nothing");
    assert!(!job.wait().unwrap().success());

    api.delete_object(world.aws.state_bucket(), &lock_key("CancelLine")).unwrap();
    wait_until("the line is empty", || in_line(&world).is_empty());
    assert_eq!(world.deploy(app("before")).word(), "unchanged");
}

#[test]
fn a_rollback_sends_a_given_up_update_again() {
    let world = world();
    let api = world.aws.api();
    let handler = crashing_handler(&world, "cancel-again");
    hang(&world, "Again", &handler);
    run(api, &["cancel", "AgainData"]).shows("rolled back");

    handler.take();
    run(api, &["rollback", "AgainData", "--yes"]).shows("AgainData us-east-1: deployed");
    assert_eq!(handler.seen()[0]["ResourceProperties"]["Release"], "good");
    assert_eq!(handler.take(), ["Update seeded"]);
}
