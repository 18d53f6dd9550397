//! Of the commands that wait for a stack, the last to arrive is the last to deploy. These tests start the real `cdkdctl`.

use std::thread;
use std::time::{Duration, Instant};

use cdkd_e2e::{App, Gate, PATIENCE, QUEUE, Stack, World, producer, says, setting, world};
use cdkd_fault_proxy::{FaultRule, When};
use serde_json::json;

use crate::command_line::command::{Said, folder, run, text};
use crate::failures::locks::{in_line, lock, lock_key};
use crate::guards::approval::on_terminal;

/// The flags of the pipeline in the manual.
const GUARDED: &str = "--moves auto --refuse-data-loss";

fn commit(stack: &str, value: &str) -> App {
    Stack::with(stack, &json!({ "P": setting(&json!(value)) })).into()
}

fn wait_until_line_has(world: &World, count: usize) {
    let began = Instant::now();
    while in_line(world).len() < count {
        assert!(began.elapsed() < PATIENCE, "fewer than {count} runs are in line");
        thread::sleep(Duration::from_millis(100));
    }
}

/// Starts commands one after the other while another tool has a stack, and then unlocks it. Returns their results.
fn line_up<T: Send>(world: &World, stack: &str, count: usize, command: impl Fn(usize) -> T + Sync) -> Vec<T> {
    let command = &command;
    lock(world, stack, None, "");

    thread::scope(|scope| {
        let mut jobs = Vec::new();
        for position in 0..count {
            jobs.push(scope.spawn(move || command(position)));
            wait_until_line_has(world, position + 1);
        }
        world.aws.api().delete_object(world.aws.state_bucket(), &lock_key(stack)).unwrap();
        jobs.into_iter().map(|job| job.join().unwrap()).collect()
    })
}

fn deploy(world: &World, position: usize, app: &App, flags: &str) -> Said {
    let app = folder(world, &format!("in-line-{position}"), app);
    let mut arguments = vec!["deploy", text(&app), "--wait-in-line", "600"];
    arguments.extend(flags.split_whitespace());
    run(world.aws.api(), &arguments)
}

#[test]
fn l18_the_newest_of_four_merges_and_a_hotfix_is_live() {
    let world = &*world();
    world.deploy(commit("Merges", "before"));
    let flags = [GUARDED, GUARDED, "--require-approval broadening", GUARDED, ""];

    let jobs = line_up(world, "Merges", flags.len(), |position| {
        deploy(world, position, &commit("Merges", &position.to_string()), flags[position])
    });

    let hotfix = &jobs[4].progress;
    assert!(hotfix.contains("waiting in line: ") && hotfix.contains(", by root"), "{hotfix}");
    for job in jobs {
        job.shows("deployed");
    }
    assert_eq!(world.held("Merges"), "4");
}

#[test]
fn l18_a_command_prunes_and_is_judged_by_what_it_finds_in_its_turn() {
    let world = &*world();
    world.give_up_data();
    let with = |value: &str, stack: &str| commit("InTurn", value).stack(producer(stack, &[]));
    world.deploy_with(with("before", "InTurnOld"), json!({ "appName": "in-turn" })).output();
    let jobs = [
        (with("0", "InTurnNew"), ""),
        (commit("InTurn", "1"), "--allow-data-loss InTurnOld.Q"),
        (commit("InTurn", "2"), ""),
    ];

    let mut said = line_up(world, "InTurn", jobs.len(), |position| {
        let (app, flags) = &jobs[position];
        deploy(world, position, app, &format!("--app-name in-turn --prune --yes {flags}"))
    });

    said.remove(0).shows("InTurnOld us-east-1: destroyed");
    said.remove(0).refuses("`InTurnNew.Q`");
    said.remove(0).shows("InTurnNew us-east-1: destroyed");
    assert_eq!(world.held("InTurn"), "2");
    assert_eq!([world.queues("InTurnOld"), world.queues("InTurnNew")], [0, 0]);
}

#[test]
fn l18_a_terminal_keeps_its_place_unless_its_turn_brings_a_question() {
    let world = &*world();
    world.give_up_data();
    world.deploy(commit("Asking", "before"));
    let with_queue = Stack::with("Asking", &json!({ "P": setting(&json!("2")), "Q": { "Type": QUEUE } }));
    let apps = [commit("Asking", "0"), commit("Asking", "1"), with_queue.into(), commit("Asking", "3")];

    let screens = line_up(world, "Asking", apps.len(), |position| {
        let app = folder(world, &format!("in-line-{position}"), &apps[position]);
        on_terminal(world, &["deploy", text(&app), "--wait-in-line", "600"], "")
    });

    assert!(screens[..3].iter().all(|(is_deployed, _)| *is_deployed), "{screens:?}");
    assert!(screens[3].1.contains("may delete the data in"), "{screens:?}");
    assert_eq!((world.held("Asking").as_str(), world.queues("Asking")), ("2", 1));
}

#[test]
fn l18_a_run_that_still_publishes_its_assets_is_not_passed() {
    let world = world();
    let api = world.aws.api();
    let bucket = "cdk-hnb659fds-assets-123456789012-us-east-1";
    let _exists = api.create_bucket(bucket);
    let hash = "51".repeat(32);
    let files = json!({ &hash: {
        "source": { "path": "asset.slow.txt", "packaging": "file" },
        "destinations": { "here": { "bucketName": bucket, "objectKey": format!("{hash}.txt") } },
    } });
    let older = commit("Passed", "older").assets("Passed", &files).file("asset.slow.txt", b"slow");
    let input =
        json!({ "startedBy": "pipeline/merge", "commit": "4f1c0a9", "options": { "lockWaitSeconds": 600 } });

    let gate =
        Gate::new(&world, FaultRule::on("s3", "PutObject").resource(&format!("*{hash}*")), When::Before);
    let older = world.start_deploy(older, input.clone());
    gate.wait();
    says(
        &world.try_deploy(commit("Passed", "impatient")).refused("StackLocked"),
        &["by pipeline/merge, commit 4f1c0a9"],
    );
    let newer = world.start_deploy(commit("Passed", "newer"), input);
    wait_until_line_has(&world, 2);
    drop(gate);

    for execution in [older, newer] {
        assert_eq!(api.wait(&execution).unwrap().status, "SUCCEEDED");
    }
    assert_eq!(world.held("Passed"), "newer");
}

#[test]
fn l18_a_run_that_still_reads_its_assembly_is_not_passed() {
    let world = world();
    let input = json!({ "options": { "lockWaitSeconds": 600 } });
    let template = FaultRule::on("s3", "PutObject").resource("*/templates/*/SlowToRead.json");

    let gate = Gate::new(&world, template, When::Before);
    let older = world.start_deploy(commit("Read", "older").stack(producer("SlowToRead", &[])), input.clone());
    gate.wait();
    world.deploy(commit("ReadUnrelated", "impatient"));
    let newer = world.start_deploy(commit("Read", "newer"), input);
    wait_until_line_has(&world, 1);
    drop(gate);

    for execution in [older, newer] {
        assert_eq!(world.aws.api().wait(&execution).unwrap().status, "SUCCEEDED");
    }
    assert_eq!(world.held("Read"), "newer");
}

#[test]
fn l18_a_destroy_takes_the_stacks_that_the_deploy_before_it_adds() {
    let world = &*world();
    world.deploy(producer("ClosedOld", &[]));
    let app = App::from([producer("ClosedOld", &[]), producer("ClosedNew", &[])]);
    let assembly = folder(world, "closed", &app);

    let jobs = line_up(world, "ClosedOld", 2, |position| {
        let command = ["deploy", "destroy"][position];
        run(
            world.aws.api(),
            &[command, "--app", text(&assembly), "Closed*", "--yes", "--wait-in-line", "600"],
        )
    });

    for job in jobs {
        job.shows("ClosedNew");
    }
    assert_eq!([world.queues("ClosedOld"), world.queues("ClosedNew")], [0, 0]);
}
