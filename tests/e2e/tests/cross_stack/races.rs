//! Runs of a consumer and of its producer at the same time. The fault proxy puts their requests in order
//! (requirements E22, E25, E26, E28).

use std::time::{Duration, Instant};

use cdkd_e2e::{App, Gate, PATIENCE, World, consumer, destroy_refused, producer, says, world};
use cdkd_fault_proxy::{FaultRule, RuleBuilder, When};
use serde_json::json;

/// One of two runs that race with each other.
struct Racer<'a> {
    world: &'a World,
    execution: String,
}

impl<'a> Racer<'a> {
    fn deploy(world: &'a World, app: impl Into<App>) -> Self {
        let input = json!({ "assembly": world.upload(&app.into()) });
        Self { world, execution: world.aws.api().start_execution("cdkd-deploy", &input).unwrap() }
    }

    fn destroy(world: &'a World, stack: &str) -> Self {
        let input = json!({ "stacks": [stack] });
        Self { world, execution: world.aws.api().start_execution("cdkd-destroy", &input).unwrap() }
    }

    /// Waits for the end of the run, and returns its error, if it failed.
    fn end(&self) -> Option<String> {
        let outcome = self.world.aws.api().wait(&self.execution).unwrap();
        if outcome.succeeded() {
            return None;
        }
        assert_eq!(outcome.status, "FAILED", "{outcome}");
        Some(outcome.error.clone().unwrap_or_default())
    }
}

/// Checks that the producer exists if the consumer does, and destroys both.
#[track_caller]
fn check_race(world: &World, producer: &str, url: &str, consumer: &str) {
    let alive = world.aws.record(consumer).unwrap().is_some();
    let source = world.aws.record(producer).unwrap().is_some();
    assert_eq!(source, world.queue_lives(url), "{producer}: record and queue");
    assert!(!alive || source, "{consumer} lives on a producer that is gone");
    for stack in [producer, consumer] {
        world.check_put_down(stack);
    }
    if source {
        let record = world.record(producer);
        assert!(record.get("withdrawing").is_none(), "{record:#}");
        assert!(!record["exportNames"].as_array().unwrap().is_empty(), "{record:#}");
    }
    if alive {
        let cause = world.try_destroy(&[producer]).refused("StackHasActiveImportsError");
        says(&cause, &[consumer]);
        world.destroy(consumer);
    } else {
        world.check_not_on_record(consumer);
    }
    if source {
        world.destroy(producer);
    }
    world.check_not_on_record(producer);
}

fn record_write(stack: &str) -> RuleBuilder {
    FaultRule::on("s3", "PutObject").resource(&format!("*/cdkd/{stack}/us-east-1/state.json"))
}

/// Matches the list of all records, in which a producer looks for consumers before it gives up exports.
fn scan() -> RuleBuilder {
    FaultRule::on("s3", "ListObjectsV2").resource("*/cdkd/").function("cdkd-resolve")
}

#[test]
fn e22_a_producer_that_goes_between_the_two_looks_of_a_consumer() {
    let world = world();
    // The consumer has read the value, but records its import only when the producer is gone.
    world.deploy(producer("RaceA", &["race-a"]));
    let url = world.physical_id("RaceA", "Q");
    let gate = Gate::new(&world, record_write("RaceAUser"), When::Before);
    let racer = Racer::deploy(&world, consumer("RaceAUser", &["race-a"]));
    gate.wait();
    world.destroy("RaceA");
    drop(gate);
    assert_eq!(racer.end().as_deref(), Some("ProducerBeingDestroyedError"));
    check_race(&world, "RaceA", &url, "RaceAUser");
}

#[test]
fn e22_a_consumer_that_is_on_record_before_the_scan() {
    let world = world();
    world.deploy(producer("RaceB", &["race-b"]));
    let url = world.physical_id("RaceB", "Q");
    let gate = Gate::new(&world, record_write("RaceBUser"), When::After);
    let racer = Racer::deploy(&world, consumer("RaceBUser", &["race-b"]));
    gate.wait();
    let cause = destroy_refused(&world, "RaceB", &["race-b"], "StackHasActiveImportsError");
    says(&cause, &["RaceBUser (us-east-1)"]);
    drop(gate);
    // The consumer sees the producer as it was, or as the refused destroy has restored it, so it succeeds.
    assert_eq!(racer.end(), None);
    check_race(&world, "RaceB", &url, "RaceBUser");
}

#[test]
fn e22_a_consumer_that_comes_while_a_producer_scans() {
    let world = world();
    world.deploy(producer("RaceC", &["race-c"]));
    let url = world.physical_id("RaceC", "Q");
    let gate = Gate::new(&world, scan(), When::Before);
    let racer = Racer::destroy(&world, "RaceC");
    gate.wait();
    let record = world.record("RaceC");
    assert!(record["withdrawing"]["race-c"].is_string(), "{record:#}");
    assert_eq!(world.indexed("race-c"), None, "nobody is sent to a value that goes");
    let cause = world.try_deploy(consumer("RaceCUser", &["race-c"])).outcome.cause_json();
    says(&cause, &["race-c"]);
    world.check_not_on_record("RaceCUser");
    drop(gate);
    assert_eq!(racer.end(), None);
    check_race(&world, "RaceC", &url, "RaceCUser");
}

/// Both runs have written their intent before either of them looks, so each sees that of the other. Both are
/// refused and leave the records as they were, and the consumer succeeds when it is started again (requirement E28).
#[test]
fn e28_where_both_are_refused_one_that_is_started_again_gets_through() {
    let world = world();
    let stack = "RaceBoth";
    let user = "RaceBothUser";
    let export = "race-both";
    world.deploy(producer(stack, &[export]));
    let before = world.record(stack);
    let url = world.physical_id(stack, "Q");
    let withdrawn = Gate::new(&world, record_write(stack), When::Before);
    let source_run = Racer::destroy(&world, stack);
    withdrawn.wait();
    let written = Gate::new(&world, record_write(user), When::After);
    let user_run = Racer::deploy(&world, consumer(user, &[export]));
    written.wait();
    let scanned = Gate::new(&world, scan(), When::Before);
    drop(withdrawn);
    scanned.wait();
    // The consumer has seen that the export is withdrawn. Before it removes its imports from its record, the
    // producer sees them.
    let rollback =
        FaultRule::on("s3", "DeleteObject").resource(&format!("*/cdkd/{user}/us-east-1/state.json"));
    let rolled_back = Gate::new(&world, rollback, When::Before);
    drop(written);
    rolled_back.wait();
    drop(scanned);
    assert_eq!(source_run.end().as_deref(), Some("StackHasActiveImportsError"));
    drop(rolled_back);
    assert_eq!(user_run.end().as_deref(), Some("ProducerBeingDestroyedError"));
    world.check_not_on_record(user);
    let after = world.record(stack);
    for field in ["outputs", "exportNames", "resources"] {
        assert_eq!(after[field], before[field], "{field}");
    }
    world.deploy(consumer(user, &[export]));
    assert!(world.aws.record(user).unwrap().is_some());
    check_race(&world, stack, &url, user);
}

#[test]
fn e26_a_deploy_publishes_anew_what_a_stopped_destroy_withdrew() {
    let world = world();
    world.deploy(producer("Stopped", &["stopped-x"]));
    let before = world.indexed("stopped-x");
    let gate = Gate::new(&world, scan(), When::Before);
    let racer = Racer::destroy(&world, "Stopped");
    gate.wait();
    world.aws.api().stop_execution(&racer.execution).unwrap();
    drop(gate);
    let began = Instant::now();
    while world.aws.lock("Stopped").unwrap().is_some() {
        assert!(began.elapsed() < PATIENCE, "the lock of a stopped run stays");
        std::thread::sleep(Duration::from_millis(100));
    }
    assert!(world.record("Stopped")["withdrawing"]["stopped-x"].is_string());
    let run = world.try_deploy(consumer("StoppedUser", &["stopped-x"]));
    assert_eq!(run.outcome.status, "FAILED", "{}", run.outcome);
    world.check_not_on_record("StoppedUser");
    let mark = world.mark();
    world.deploy(producer("Stopped", &["stopped-x"]));
    assert_eq!(world.mutations(mark), [""; 0]);
    assert!(world.record("Stopped").get("withdrawing").is_none());
    assert_eq!(world.indexed("stopped-x"), before);
    world.deploy(consumer("StoppedUser", &["stopped-x"]));
    world.destroy("StoppedUser");
    world.destroy("Stopped");
    world.check_not_on_record("Stopped");
}

#[test]
fn l16_a_step_that_ends_during_a_renewal_of_its_lease_is_not_repeated() {
    let world = world();
    world.deploy(producer("Renewing", &["renewing"]));
    let work = Gate::new(&world, record_write("RenewingUser"), When::After);
    let racer = Racer::deploy(&world, consumer("RenewingUser", &["renewing"]));
    work.wait();
    let journal = FaultRule::on("s3", "PutObject").resource("*/cdkd-journal/cdkd/RenewingUser/*");
    let renewal = Gate::new(&world, journal, When::After);
    renewal.wait();
    drop(work);
    // No request shows that the step waits. This is time for its last reads, and far less than the lease has left.
    std::thread::sleep(Duration::from_millis(500));
    drop(renewal);
    assert_eq!(racer.end(), None);
    let history = world.aws.api().history(&racer.execution).unwrap();
    assert_eq!(history.iter().find(|event| event["type"] == "TaskFailed"), None);
}
