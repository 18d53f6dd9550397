//! Locks: who holds them, when they are free, and what happens to them when their holder is gone.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use cdkd_e2e::{App, Gate, PATIENCE, Run, Stack, World, WorldLease, producer, says, world_with_time_limit};
use cdkd_fault_proxy::{FaultRule, LogEntry, RuleBuilder, When};
use cdkd_test_support::Json;
use serde_json::{Value, json};

use crate::deploys::turns::wait_until;

/// The time limit of functions in seconds.
const TIME_LIMIT: u32 = 8;
/// How far ahead a function may reserve its stack in the journal.
const FENCE: Duration = Duration::from_secs(6);
const HALF_AN_HOUR: u64 = 1_800_000;

fn world() -> WorldLease {
    world_with_time_limit(TIME_LIMIT)
}

fn parameter(name: &str, value: &str) -> Stack {
    let properties = json!({ "Type": "String", "Value": value });
    Stack::with(name, &json!({ "P": { "Type": "AWS::SSM::Parameter", "Properties": properties } }))
}

pub(crate) fn lock_key(stack: &str) -> String {
    format!("cdkd/{stack}/us-east-1/lock.json")
}

/// Locks a stack for half an hour, for an execution or for another tool. Returns the lock.
pub(crate) fn lock(world: &World, stack: &str, execution: Option<&str>, nonce: &str) -> Vec<u8> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    let now = u64::try_from(now).unwrap();
    let mut lock = json!({
        "owner": "someone", "timestamp": now, "expiresAt": now + HALF_AN_HOUR, "operation": "deploy",
    });
    if let Some(execution) = execution {
        lock["execution"] = json!(execution);
        lock["nonce"] = json!(nonce);
    }
    let body = lock.to_string().into_bytes();
    world.aws.api().put_object(world.aws.state_bucket(), &lock_key(stack), &body).unwrap();
    body
}

/// Returns an execution that has failed.
fn ended(world: &World) -> String {
    world.run("cdkd-deploy", &json!({ "assembly": "s3://cdkd-there-is-no-such-bucket/a.zip" })).execution
}

/// Returns the executions that wait for their stacks, in their order.
pub(crate) fn in_line(world: &World) -> Vec<String> {
    let object_keys = world.aws.api().list_objects(world.aws.state_bucket(), "cdkd-line/cdkd/").unwrap();
    let execution =
        |object_key: &String| object_key.rsplit('/').next()?.strip_suffix(".json").map(str::to_owned);
    let knows_its_stacks = |object_key: &&String| {
        let body = world.aws.api().get_object(world.aws.state_bucket(), object_key).unwrap();
        body.is_some_and(|body| serde_json::from_slice::<Value>(&body).unwrap()["stacks"] != json!([]))
    };
    object_keys.iter().filter(knows_its_stacks).map(|object_key| execution(object_key).unwrap()).collect()
}

/// Waits until these executions stand in line, and nobody else.
pub(crate) fn wait_for_line(world: &World, expected: &[&String]) {
    let began = Instant::now();
    loop {
        let found = in_line(world);
        if found.iter().eq(expected.iter().copied()) {
            return;
        }
        assert!(began.elapsed() < PATIENCE, "in line: {found:#?}, expected: {expected:#?}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Checks that no document of a waiting run is left, nor an old version of one.
fn check_line_is_gone(world: &World) {
    let left = world.aws.api().list_versions(world.aws.state_bucket(), "cdkd-line/").unwrap();
    assert!(left.is_empty(), "{left:?}");
}

/// Two deploys and a destroy want a stack that another tool has locked. They wait between invocations, so no time limit
/// of a function ends their wait.
#[test]
fn l18_runs_get_their_stack_in_the_order_in_which_they_were_started() {
    let world = cdkd_e2e::world();
    let api = world.aws.api();
    world.deploy(parameter("Wanted", "0"));
    lock(&world, "Wanted", None, "");
    let mark = world.mark();
    let deploy = |value: &str| {
        world.start_deploy(parameter("Wanted", value), json!({ "options": { "lockWaitSeconds": 300 } }))
    };
    let destroy = json!({ "stacks": ["Wanted"], "lockWaitSeconds": 300 });
    let runs = [deploy("1"), deploy("2"), api.start_execution("cdkd-destroy", &destroy).unwrap()];
    wait_for_line(&world, &runs.iter().collect::<Vec<_>>());

    // Who does not want to wait is refused, unless it wants another stack.
    let cause = world.try_deploy(parameter("Wanted", "3")).refused("StackLocked");
    says(&cause, &[&runs[0], "has waited for the same stacks", "`--wait-in-line SECONDS`"]);
    world.deploy(parameter("Unwanted", "1"));
    for run in &runs {
        wait_until("a run has asked for its turn again", || {
            api.states_entered(run).unwrap().iter().filter(|state| *state == "Wait in line").count() >= 2
        });
    }
    wait_for_line(&world, &runs.iter().collect::<Vec<_>>());
    assert_eq!(held_in(&world, "Wanted").as_deref(), Some("0"));

    api.delete_object(world.aws.state_bucket(), &lock_key("Wanted")).unwrap();
    for run in &runs {
        let outcome = api.wait(run).unwrap();
        assert!(outcome.succeeded(), "{outcome}");
    }
    // A run plans while it has the lock. It writes its result afterwards, when the next one may overtake it.
    let log = world.since(mark);
    let plans = log.iter().filter(|request| {
        request.operation == "PutObject" && request.resource.ends_with("/Wanted/us-east-1/plan.json")
    });
    let mut planned: Vec<&str> = plans.filter_map(|request| request.resource.split('/').nth(2)).collect();
    planned.dedup();
    let order: Vec<&str> = runs.iter().filter_map(|run| run.rsplit(':').next()).collect();
    assert_eq!(planned, order);
    check_line_is_gone(&world);
    world.check_not_on_record("Wanted");
    world.destroy("Unwanted");
}

/// Puts an execution into the line for a stack, before all others.
fn put_first_in_line(world: &World, stack: &str, execution: &str) {
    let document = json!({
        "started": 7, "execution": execution, "operation": "deploy", "supersede": false,
        "stacks": [{ "stack": stack, "region": "us-east-1" }], "since": 7, "until": now() + HALF_AN_HOUR,
    });
    let key = format!("cdkd-line/cdkd/{:015}/{execution}.json", 7);
    world.aws.api().put_object(world.aws.state_bucket(), &key, document.to_string().as_bytes()).unwrap();
}

#[test]
fn l18_an_execution_that_has_ended_holds_nobody_up() {
    let world = world();
    put_first_in_line(&world, "NobodyFirst", &ended(&world));
    world.deploy(parameter("NobodyFirst", "1"));
    check_line_is_gone(&world);
    world.destroy("NobodyFirst");
}

#[test]
fn l18_a_newer_run_replaces_one_that_waits() {
    let world = world();
    let api = world.aws.api();
    lock(&world, "Replaced", None, "");
    let start = |app: App, supersede: bool| {
        let options = json!({ "lockWaitSeconds": 300, "supersede": supersede });
        world.start_deploy(app, json!({ "options": options }))
    };
    let older = start(parameter("Replaced", "1").into(), false);
    let stopped = start(parameter("Replaced", "2").into(), false);
    wait_for_line(&world, &[&older, &stopped]);
    // An execution that is stopped leaves the line.
    api.stop_execution(&stopped).unwrap();
    wait_for_line(&world, &[&older]);

    let newer = start(App::from([parameter("Replaced", "3"), parameter("Replacing", "3")]), true);
    let outcome = api.wait(&older).unwrap();
    assert_eq!(outcome.error.as_deref(), Some("Superseded"), "{outcome}");
    says(&outcome.cause_json(), &[&newer, "nothing was changed"]);
    wait_for_line(&world, &[&newer]);
    api.delete_object(world.aws.state_bucket(), &lock_key("Replaced")).unwrap();
    let outcome = api.wait(&newer).unwrap();
    assert!(outcome.succeeded(), "{outcome}");
    assert_eq!(held_in(&world, "Replaced").as_deref(), Some("3"));
    check_line_is_gone(&world);
    world.destroy_all(&["Replaced", "Replacing"]);
}

#[test]
fn l10_old_versions_of_locks_journals_and_the_index_do_not_pile_up() {
    let world = world();
    for value in ["1", "2", "3"] {
        let mut template =
            json!({ "Outputs": { "O": { "Value": value, "Export": { "Name": "piled-up" } } } });
        let properties = json!({ "Type": "String", "Value": value });
        template["Resources"] = json!({ "P": { "Type": "AWS::SSM::Parameter", "Properties": properties } });
        world.deploy(Stack::new("PiledUp", &template));
        world.check_put_down("PiledUp");
    }
    world.destroy("PiledUp");
    world.check_put_down("PiledUp");
    let index = "cdkd/_index/us-east-1/exports.json";
    let api = world.aws.api();
    let began = Instant::now();
    loop {
        // Events of earlier tests may still change the index.
        let versions = api.list_versions(world.aws.state_bucket(), index).unwrap();
        if versions.len() == 1 && versions.iter().all(|version| version.latest && !version.deleted) {
            break;
        }
        assert!(began.elapsed() < PATIENCE, "{versions:?}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

fn now() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    u64::try_from(now).unwrap()
}

/// Returns the latest deadline in the journal of a stack.
fn deadline(world: &World, stack: &str) -> u64 {
    let api = world.aws.api();
    let bucket = world.aws.state_bucket();
    let bodies = api.list_objects(bucket, &format!("cdkd-journal/cdkd/{stack}/")).unwrap();
    let bodies = bodies.iter().filter_map(|key| api.get_object(bucket, key).unwrap());
    let deadlines = bodies.flat_map(|body| {
        let document: Value = serde_json::from_slice(&body).unwrap();
        let entries = document["entries"].as_array().cloned().unwrap_or_default();
        entries.into_iter().filter_map(|entry| entry["deadline"].as_u64())
    });
    deadlines.max().unwrap()
}

fn held_in(world: &World, stack: &str) -> Option<String> {
    let name = world.physical_id(stack, "P");
    let value = world.aws.api().parameter(&name).unwrap();
    value.and_then(|parameter| parameter["Value"].as_str().map(str::to_owned))
}

/// Waits until the request with this number is answered, and returns it.
fn answered(world: &World, seq: u64) -> LogEntry {
    let began = Instant::now();
    loop {
        let entry = world.aws.fault_proxy().entry(seq).unwrap();
        if entry.took_us.is_some() {
            return entry;
        }
        assert!(began.elapsed() < PATIENCE, "{entry:?}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Functions may work for five minutes, but nobody waits that long for one that is dead or belongs to a stopped
/// execution.
#[test]
fn l16_the_next_run_does_not_wait_for_the_time_limit_of_a_dead_function() {
    let world = cdkd_e2e::world();
    let api = world.aws.api();
    world.deploy(parameter("Left", "one"));
    let update = || FaultRule::on("cloudcontrol", "UpdateResource").resource("Left-").nth(1);
    // A function on a busy machine may be late with its own lease. That error has the same code, but another message.
    let gave_up_waiting = |run: &Run| run.says("Lambda function may still be working");

    // The execution is stopped while its function waits for an answer of Cloud Control.
    let gate = world.aws.fault_proxy().hold(update(), When::Before);
    let stopped = world.start_deploy(parameter("Left", "two"), json!({}));
    gate.wait_until_held(PATIENCE).unwrap();
    let fence = Duration::from_millis(deadline(&world, "Left").saturating_sub(now()));
    assert!(fence <= FENCE, "the next run would wait for {fence:?}");
    api.stop_execution(&stopped).unwrap();
    let next = world.deploy(parameter("Left", "three"));
    assert!(!gave_up_waiting(&next), "it waits, and does not fail and start again");
    assert_eq!(held_in(&world, "Left").as_deref(), Some("three"));
    let rule = gate.rule();
    gate.resume();
    world.aws.fault_proxy().remove_rule(rule);

    // The function dies, and the state machine invokes it again.
    let death = world.rule(update().kill_after());
    let repeated = world.deploy(parameter("Left", "four"));
    assert_eq!(death.fired(), 1);
    assert!(!gave_up_waiting(&repeated));
    assert_eq!(held_in(&world, "Left").as_deref(), Some("four"));
    world.check_put_down("Left");
    world.destroy("Left");
    world.check_not_on_record("Left");
}

/// The function of a stopped execution may still be at work. A run that takes over waits until that function must
/// have stopped, and reads the record only then.
#[test]
fn l11_nothing_is_read_before_the_lease_of_a_stopped_ones_function_has_ended() {
    let world = world();
    let _quiet = world.quiet();
    let api = world.aws.api();
    world.deploy(parameter("Outlived", "one"));
    let update = FaultRule::on("cloudcontrol", "UpdateResource").resource("Outlived-").nth(1);
    let gate = world.aws.fault_proxy().hold(update, When::Before);
    let started = now();
    let first = world.start_deploy(parameter("Outlived", "two"), json!({}));
    let seq = gate.wait_until_held(PATIENCE).unwrap().seq;
    // The request came no later than now. This relates the clock of the fault proxy to ours.
    let by_then = now();
    let held = world.aws.fault_proxy().entry(seq).unwrap();
    let deadline = deadline(&world, "Outlived");
    assert!(started < deadline, "started at {started}, deadline {deadline}");
    api.stop_execution(&first).unwrap();
    let second = world.start_deploy(parameter("Outlived", "three"), json!({}));
    // The request stays held, and nothing waits for it.
    let outcome = api.wait(&second).unwrap();
    assert!(outcome.succeeded(), "{outcome}");
    assert_eq!(held_in(&world, "Outlived").as_deref(), Some("three"));
    let log = world.since(seq);
    let looks: Vec<&LogEntry> = log
        .iter()
        .filter(|request| request.function.as_deref() != Some("cdkd-read-assembly"))
        .filter(|request| {
            request.resource.ends_with("/cdkd/Outlived/us-east-1/state.json")
                || request.resource.contains("Outlived-P-")
        })
        .collect();
    assert!(looks.len() > 3, "{looks:#?}");
    for look in looks {
        let at = by_then + (look.at_us - held.at_us) / 1000;
        assert!(at >= deadline, "{} ms before the deadline: {look:#?}", deadline - at);
    }
    // The request comes even later. Cloud Control knows its token, so it has no effect.
    gate.resume();
    answered(&world, seq);
    world.aws.fault_proxy().remove_rule(gate.rule());
    assert_eq!(held_in(&world, "Outlived").as_deref(), Some("three"));
    world.check_put_down("Outlived");
    world.destroy("Outlived");
    world.check_not_on_record("Outlived");
}

/// After another run has taken over, nothing that the function of a stopped execution still writes or calls
/// has an effect.
#[test]
fn l11_what_a_stopped_ones_function_does_late_has_no_effect() {
    let world = cdkd_e2e::world();
    // A sweep would begin a new journal. The late writes would meet other numbers there, and get other
    // answers.
    let _quiet = world.quiet();
    let object = |operation: &str, object_key: &str, function: &str| {
        FaultRule::on("s3", operation).resource(object_key).function(function)
    };
    let journal =
        |stack: &str| object("PutObject", &format!("/cdkd-journal/cdkd/{stack}/"), "cdkd-provision");
    let document = |operation: &str, stack: &str, name: &str, function: &str| {
        object(operation, &format!("/cdkd/{stack}/us-east-1/{name}"), function)
    };
    // Each row has a stack, its late request, and the status of the answer. Cloud Control answers a late call
    // as it did the first time.
    let table: Vec<(&str, RuleBuilder, u16)> = vec![
        ("LateFence", journal("LateFence").nth(1), 412),
        ("LateIntent", journal("LateIntent").nth(2), 412),
        ("LateOutcome", journal("LateOutcome").nth(4), 412),
        ("LateCall", FaultRule::on("cloudcontrol", "UpdateResource").resource("LateCall-").nth(1), 200),
        ("LateSlice", document("PutObject", "LateSlice", "state.json", "cdkd-provision").nth(1), 412),
        ("LateCommit", document("PutObject", "LateCommit", "state.json", "cdkd-save-state").nth(1), 412),
        ("LateUnlock", document("DeleteObject", "LateUnlock", "lock.json", "cdkd-save-state").nth(1), 412),
    ];
    std::thread::scope(|scope| {
        for (stack, requests, status) in table {
            let world = &world;
            scope.spawn(move || late(world, stack, requests, status));
        }
    });
}

/// A function has found its run in the lock and has read the journal. Then others take over and finish, which
/// removes the journal. The function can still store its fence, but finds that it is too late.
#[test]
fn l11_a_fence_in_a_journal_that_is_over_lets_nothing_through() {
    let world = world();
    let _quiet = world.quiet();
    let api = world.aws.api();
    let bucket = world.aws.state_bucket();
    let stack = "Overdue";
    let journal = format!("cdkd-journal/cdkd/{stack}/");
    let other = ended(&world);
    world.deploy(parameter(stack, "one"));
    let fence =
        FaultRule::on("s3", "PutObject").resource(&format!("/{journal}")).function("cdkd-provision").nth(1);
    let gate = world.aws.fault_proxy().hold(fence, When::Before);
    let first = world.start_deploy(parameter(stack, "two"), json!({}));
    let seq = gate.wait_until_held(PATIENCE).unwrap().seq;
    let began = Instant::now();
    api.stop_execution(&first).unwrap();
    for version in api.list_versions(bucket, &journal).unwrap() {
        api.delete_object_version(bucket, &version.key, &version.version).unwrap();
    }
    let foreign = lock(&world, stack, Some(&other), "n");
    let before = world.record(stack);
    let mark = world.mark();
    gate.resume();
    assert_eq!(answered(&world, seq).status, Some(200));
    let alive = began.elapsed() < Duration::from_secs(u64::from(TIME_LIMIT) / 2);
    // The function removes its fence, unless Lambda has ended it before.
    while alive && !api.list_versions(bucket, &journal).unwrap().is_empty() {
        assert!(began.elapsed() < PATIENCE, "{:#?}", world.since(seq));
        std::thread::sleep(Duration::from_millis(100));
    }
    while began.elapsed() < Duration::from_secs(u64::from(TIME_LIMIT) + 1) {
        std::thread::sleep(Duration::from_millis(100));
    }
    world.aws.fault_proxy().remove_rule(gate.rule());
    assert_eq!(world.mutations(mark), [""; 0]);
    assert_eq!(world.record(stack), before);
    assert_eq!(api.get_object(bucket, &lock_key(stack)).unwrap(), Some(foreign));
    world.deploy(parameter(stack, "three"));
    assert_eq!(held_in(&world, stack).as_deref(), Some("three"));
    world.check_put_down(stack);
    world.destroy(stack);
    world.check_not_on_record(stack);
}

/// Waits until a function has logged a text, and repeats a check until then.
fn wait_for_log(world: &World, function: &str, text: &str, check: impl Fn()) {
    let began = Instant::now();
    let group = format!("/aws/lambda/{function}");
    loop {
        let is_logged = world.aws.api().log_lines(&group).unwrap().iter().any(|line| line.contains(text));
        check();
        if is_logged {
            return;
        }
        assert!(began.elapsed() < PATIENCE, "{function} has not logged `{text}`");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// A function has stored its fence, and the response that confirms its lock is slow. Meanwhile another run keeps the resource that
/// the function is about to delete, and leaves no journal that would refuse a write.
#[test]
fn l16_a_function_whose_lease_ended_while_it_entered_deletes_nothing() {
    let world = cdkd_e2e::world();
    let _quiet = world.quiet();
    let api = world.aws.api();
    let stack = "Revenant";
    let setting =
        json!({ "Type": "AWS::SSM::Parameter", "Properties": { "Type": "String", "Value": "kept" } });
    let both = || Stack::with(stack, &json!({ "P": setting, "Other": setting }));
    world.deploy(both());
    let look = FaultRule::on("s3", "GetObject").resource(&lock_key(stack)).function("cdkd-provision");
    let second_look = Gate::at(&world, look, 2, When::After);
    let first = world.start_deploy(Stack::with(stack, &json!({ "Other": setting })), json!({}));
    second_look.wait();
    api.stop_execution(&first).unwrap();
    world.deploy(both());
    let mark = world.mark();
    drop(second_look);
    wait_for_log(&world, "cdkd-provision", &format!("cdkd stopped working on {stack}"), || {
        assert_eq!(world.mutations(mark), [""; 0]);
    });
    assert_eq!(held_in(&world, stack).as_deref(), Some("kept"));
    world.check_put_down(stack);
    world.destroy(stack);
}

/// A destroy enters all of its stacks before it works, so it renews a lease that has ended. It then has to look at the lock again.
#[test]
fn l16_a_destroy_whose_lease_ended_while_it_entered_withdraws_nothing() {
    let world = cdkd_e2e::world();
    let _quiet = world.quiet();
    let api = world.aws.api();
    let stack = "Spared";
    world.deploy(producer(stack, &["spared"]));
    let look = FaultRule::on("s3", "GetObject").resource(&lock_key(stack)).function("cdkd-resolve");
    let second_look = Gate::at(&world, look, 2, When::After);
    let destroy = api.start_execution("cdkd-destroy", &json!({ "stacks": [stack] })).unwrap();
    second_look.wait();
    api.stop_execution(&destroy).unwrap();
    world.deploy(producer(stack, &["spared"]));
    let before = world.record(stack);
    drop(second_look);
    wait_for_log(&world, "cdkd-resolve", &format!("no longer holds the lock of {stack}"), || {
        assert_eq!(world.record(stack), before);
    });
    world.destroy(stack);
}

/// Whether an object of a journal says only that a run is still at work. Functions write one from time to time.
fn is_renewal(world: &World, key: &str) -> bool {
    let entries = world.aws.api().get_object(world.aws.state_bucket(), key).unwrap().unwrap_or_default();
    String::from_utf8_lossy(&entries).contains("\"renewal\"")
}

fn late(world: &World, stack: &str, requests: RuleBuilder, status: u16) {
    let api = world.aws.api();
    let proxy = world.aws.fault_proxy();
    let app = |value: &str| {
        let properties = json!({ "Type": "String", "Value": value });
        let resources = json!({ "P": { "Type": "AWS::SSM::Parameter", "Properties": properties } });
        Stack::new(stack, &json!({ "Resources": resources, "Outputs": { "Out": { "Value": value } } }))
    };
    world.deploy(app("one"));
    let late = proxy.hold(requests, When::Before);
    let first = world.start_deploy(app("two"), json!({}));
    let seq = late.wait_until_held(PATIENCE).unwrap().seq;
    api.stop_execution(&first).unwrap();
    let update =
        FaultRule::on("cloudcontrol", "UpdateResource").resource(&format!("{stack}-")).body("three").nth(1);
    let next = proxy.hold(update, When::Before);
    let second = world.start_deploy(app("three"), json!({}));
    // The second run has taken over, has finished the recovery, and is about to continue.
    next.wait_until_held(PATIENCE).unwrap();
    let bucket = world.aws.state_bucket();
    let picture = || {
        let mut journal = api.list_objects(bucket, &format!("cdkd-journal/cdkd/{stack}/")).unwrap();
        journal.retain(|key| !is_renewal(world, key));
        let record = api.get_object(bucket, &format!("cdkd/{stack}/us-east-1/state.json")).unwrap();
        // The second run also renews its lock.
        let lock = world.aws.lock(stack).unwrap().unwrap();
        (journal, record, lock["execution"].clone(), lock["nonce"].clone(), held_in(world, stack))
    };
    let before = picture();
    let calls = FaultRule::on("cloudcontrol", "UpdateResource").resource(&format!("{stack}-")).body("two");
    let calls = world.rule(calls.delay_before(Duration::ZERO));
    late.resume();
    let entry = answered(world, seq);
    assert_eq!(entry.status, Some(status), "{stack}: {entry:#?}");
    assert_eq!(picture(), before, "{stack}");
    next.resume();
    let outcome = api.wait(&second).unwrap();
    assert!(outcome.succeeded(), "{stack}: {outcome}");
    proxy.remove_rule(late.rule());
    proxy.remove_rule(next.rule());
    assert_eq!(calls.fired(), 0, "{stack}: what was late has gone on");
    assert_eq!(held_in(world, stack).as_deref(), Some("three"), "{stack}");
    world.check_put_down(stack);
    world.destroy(stack);
    world.check_not_on_record(stack);
}

/// The lock now belongs to another run, or to this one after it was redriven. No step of the old run changes
/// anything any more.
#[test]
fn l14_a_step_that_finds_the_lock_not_its_own_stops_before_any_call() {
    let world = world();
    let _quiet = world.quiet();
    let api = world.aws.api();
    world.deploy(parameter("Overtaken", "1"));
    let other = ended(&world);

    // The run is stopped in the middle, and Lambda ends its function. So all later requests come from the steps below.
    let update = FaultRule::on("cloudcontrol", "UpdateResource").resource("Overtaken");
    let gate = Gate::for_all(&world, update, When::Before);
    let mine = world.start_deploy(parameter("Overtaken", "2"), json!({}));
    gate.wait();
    api.stop_execution(&mine).unwrap();
    std::thread::sleep(Duration::from_secs(u64::from(TIME_LIMIT) + 1));

    let own_lock = world.aws.lock("Overtaken").unwrap().unwrap();
    let run = json!({
        "execution": mine, "name": mine.rsplit(':').next().unwrap(), "operation": "deploy", "dryRun": false,
    });
    let stack = json!({ "stack": "Overtaken", "region": "us-east-1", "nonce": own_lock["nonce"] });
    let steps = [
        ("cdkd-save-state", "publish"),
        ("cdkd-save-state", "commit"),
        ("cdkd-provision", "recover"),
        ("cdkd-provision", "apply"),
        ("cdkd-provision", "cleanUp"),
    ];
    let before = world.record("Overtaken");
    for (execution, nonce) in [(mine.as_str(), "n2"), (other.as_str(), "n")] {
        lock(&world, "Overtaken", Some(execution), nonce);
        for (function, action) in steps {
            let payload = json!({ "action": action, "run": run, "stack": stack });
            let mark = world.mark();
            let error = api.invoke(function, &payload).unwrap_err();
            assert_eq!(error.code(), Some("LockLostError"), "{function} {action}: {error}");
            assert_eq!(world.cloud_control(mark), 0, "{function} {action}: {:#?}", world.since(mark));
            assert_eq!(world.writes(mark, "Overtaken"), [""; 0], "{function} {action}");
        }
    }
    assert_eq!(world.record("Overtaken"), before);

    // Only the lock has kept the steps from working.
    drop(gate);
    lock(&world, "Overtaken", Some(&mine), own_lock["nonce"].as_str().unwrap());
    let recover = json!({ "action": "recover", "run": run, "stack": stack });
    let mark = world.mark();
    let response = api.invoke("cdkd-provision", &recover);
    assert_ne!(world.writes(mark, "Overtaken"), [""; 0], "{response:?}");

    world.deploy(parameter("Overtaken", "3"));
    world.destroy("Overtaken");
    world.check_not_on_record("Overtaken");
}

/// Another run gets the lock while a function is at work. The old run fails, and leaves that lock alone.
#[test]
fn l14_a_run_that_loses_its_lock_stops_at_its_next_step() {
    let world = world();
    let _quiet = world.quiet();
    let api = world.aws.api();
    world.deploy(parameter("Outrun", "1"));
    let other = ended(&world);

    let update = FaultRule::on("cloudcontrol", "UpdateResource").resource("Outrun");
    let gate = Gate::for_all(&world, update, When::Before);
    let mine = world.start_deploy(parameter("Outrun", "2"), json!({}));
    gate.wait();
    let foreign = lock(&world, "Outrun", Some(&other), "n");
    drop(gate);

    let outcome = api.wait(&mine).unwrap();
    assert_eq!(outcome.error.as_deref(), Some("LockLostError"), "{outcome}");
    assert_eq!(api.get_object(world.aws.state_bucket(), &lock_key("Outrun")).unwrap(), Some(foreign));

    world.deploy(parameter("Outrun", "3"));
    world.destroy("Outrun");
    world.check_not_on_record("Outrun");
}

#[test]
fn f3_the_same_deploy_event_twice_starts_one_run_and_a_later_redo_is_another() {
    let world = world();
    let api = world.aws.api();
    let gate = world
        .aws
        .fault_proxy()
        .hold(FaultRule::on("cloudcontrol", "CreateResource").body("Twice"), When::Before);
    let input = json!({ "assembly": world.upload(&parameter("Twice", "1").into()) });
    let first = api.start_named_execution("cdkd-deploy", "build-17", &input).unwrap();
    gate.wait_until_held(PATIENCE).unwrap();
    assert_eq!(api.start_named_execution("cdkd-deploy", "build-17", &input).unwrap(), first);
    let rule = gate.rule();
    gate.resume();
    assert!(api.wait(&first).unwrap().succeeded());
    world.aws.fault_proxy().remove_rule(rule);
    // The event comes again after the execution has ended.
    let late = api.start_named_execution("cdkd-deploy", "build-17", &input).unwrap_err();
    assert_eq!(late.code(), Some("ExecutionAlreadyExists"), "{late}");
    let redo = api.start_named_execution("cdkd-deploy", "build-17-again", &input).unwrap();
    let redo = api.wait(&redo).unwrap();
    assert_eq!(redo.output.as_ref().unwrap()["outcome"], "unchanged", "{redo}");
}

/// The event at the end of an execution is lost. The scheduled sweep finds what the execution has left.
#[test]
fn f7_what_no_catch_saw_leaves_no_lock_beyond_the_next_sweep() {
    let world = world();
    let api = world.aws.api();
    let rule = json!({ "Name": "cdkd-sweep-schedule" });
    let found = api.json(Json::Events, "DescribeRule", &rule).unwrap();
    assert_eq!(
        (&found["ScheduleExpression"], &found["State"]),
        (&json!("rate(15 minutes)"), &json!("ENABLED"))
    );
    let targets =
        api.json(Json::Events, "ListTargetsByRule", &json!({ "Rule": "cdkd-sweep-schedule" })).unwrap();
    let sweep: Value = serde_json::from_str(targets["Targets"][0]["Input"].as_str().unwrap()).unwrap();
    let told = |enabled: bool| {
        let operation = if enabled { "EnableRule" } else { "DisableRule" };
        api.json(Json::Events, operation, &json!({ "Name": "cdkd-sweep" })).unwrap();
    };

    // A run is stopped in the middle of its work, and no event tells of it.
    told(false);
    let gate = world
        .aws
        .fault_proxy()
        .hold(FaultRule::on("cloudcontrol", "CreateResource").body("Swept"), When::After);
    let input = json!({ "assembly": world.upload(&parameter("Swept", "1").into()) });
    let stopped = api.start_execution("cdkd-deploy", &input).unwrap();
    gate.wait_until_held(PATIENCE).unwrap();
    // The sweep leaves the lock of a running execution alone.
    let untouched = api.invoke("cdkd-save-state", &sweep).unwrap();
    assert_eq!(untouched["swept"], 0, "{untouched}");
    api.stop_execution(&stopped).unwrap();
    assert_eq!(api.wait(&stopped).unwrap().status, "ABORTED");
    let rule = gate.rule();
    gate.resume();
    world.aws.fault_proxy().remove_rule(rule);
    // It also leaves alone the locks of another tool and of another state machine.
    let tool = lock(&world, "OfATool", None, "");
    let strange = "arn:aws:states:us-east-1:123456789012:execution:another-machine:e";
    let others = lock(&world, "OfAnother", Some(strange), "n");
    // This lock belongs to a run whose documents are gone.
    lock(&world, "OfLongAgo", Some(&ended(&world)), "n");
    // A run has ended while it was waiting in line.
    put_first_in_line(&world, "OfLongAgo", &ended(&world));
    // A lock that cannot be read does not keep the sweep from removing others.
    api.put_object(world.aws.state_bucket(), &lock_key("Broken"), b"{").unwrap();

    let began = Instant::now();
    let swept = loop {
        match api.invoke("cdkd-save-state", &sweep) {
            Ok(swept) => break swept,
            // The schedule invokes the sweep again later.
            Err(error) => {
                assert_eq!(error.code(), Some("EarlierInvocationAlive"), "{error}");
                assert!(began.elapsed() < PATIENCE, "{error}");
            }
        }
    };
    told(true);
    assert!(swept["swept"].as_u64().is_some_and(|swept| swept >= 1), "{swept}");
    let left = |stack: &str| api.get_object(world.aws.state_bucket(), &lock_key(stack)).unwrap();
    assert_eq!((left("Swept"), left("OfLongAgo")), (None, None));
    check_line_is_gone(&world);
    assert_eq!((left("OfATool"), left("OfAnother")), (Some(tool), Some(others)));
    assert_eq!(left("Broken").as_deref(), Some(b"{".as_slice()));
    for stack in ["OfATool", "OfAnother", "Broken"] {
        api.delete_object(world.aws.state_bucket(), &lock_key(stack)).unwrap();
    }

    // What the stopped run has created is not lost, and not created twice.
    world.deploy(parameter("Swept", "1"));
    world.destroy("Swept");
    world.check_not_on_record("Swept");
}
