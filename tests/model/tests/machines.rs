//! Tests single machines, and two machines in every order of their requests.

use std::time::Duration;

use cdkd_core::protocol::fence::{Append, Close, Enter, FenceOff, JournalRemainder, Lease, TakeOver};
use cdkd_core::protocol::handshake::{ExportLoss, Handshake, StackIntent};
use cdkd_core::protocol::journal::Entry;
use cdkd_core::protocol::lock::{Acquire, ForceUnlock, Hold, Unlock};
use cdkd_core::protocol::step::Machine;
use cdkd_core::references::deleted::DeletedResources;
use cdkd_core::references::export_state::{DroppedExports, claim, publish, withdraw, withdraw_all};
use cdkd_core::references::exports::{Published, Why, Withdrawal};
use cdkd_core::references::imported::ImportSource;
use cdkd_core::references::imports::{RecordedReads, Save, record_imports};
use cdkd_core::state::lock::Lock;
use cdkd_core::state::{Import, Record};
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, Result};
use cdkd_model::worker::{Edit, Worker, holder, in_every_order, lease};
use cdkd_model::world::{Print, World, key};
use serde_json::{Map, Value, json};

const NOW: i64 = 1_796_070_352_000;

fn world() -> World {
    World { now: NOW, ..World::default() }
}

fn nothing(_: &mut Record) {}

/// Returns the record of a producer that exports each name with the value `value-of-{name}`.
fn producer(stack: &str, names: &[&str]) -> Record {
    let outputs: Map<String, Value> =
        names.iter().map(|name| ((*name).to_owned(), json!(format!("value-of-{name}")))).collect();
    let mut document: Value = serde_json::from_slice(&Record::new(&key(stack)).to_bytes()).unwrap();
    document["outputs"] = outputs.into();
    document["exportNames"] = json!(names);
    Record::parse(document.to_string().as_bytes(), &key(stack)).unwrap()
}

fn put_record(world: &mut World, stack: &str, record: Record) {
    world.records.insert(key(stack), Print::new(record));
}

fn put_lock(world: &mut World, stack: &str, execution: &str) {
    let lock = Lock::new(&holder(execution), Timestamp::from_millis(world.now));
    world.put_lock(&key(stack), lock);
}

fn record<'w>(world: &'w World, stack: &str) -> Option<&'w Record> {
    world.records.get(&key(stack)).map(|record| &**record)
}

/// Runs a machine alone to its end.
fn run<M: Machine + Clone>(world: &mut World, machine: M) -> Result<M::Output>
where
    M::Output: Clone,
{
    let mut worker = Worker::new("P", world, machine, nothing);
    while worker.end.is_none() {
        worker.act(world);
    }
    worker.end.unwrap()
}

fn acquire(execution: &str) -> Acquire {
    Acquire::new(key("P"), holder(execution))
}

fn hold(execution: &str) -> Hold {
    Hold::new(key("P"), execution.into(), holder(execution).nonce)
}

fn append(execution: &str, number: u64) -> Append {
    let entries = vec![Entry::End { invocation: format!("of {execution}") }];
    Append::new(&lease("P", execution, NOW + 60_000), number, entries)
}

#[test]
fn l3_of_two_that_reach_for_a_lock_one_has_it() {
    let dead = || {
        let mut world = world();
        put_lock(&mut world, "P", "dead");
        world.ended.insert("dead".into());
        world
    };
    for (world, over) in [(world(), false), (dead(), true)] {
        let one = Worker::new("P", &world, acquire("one"), nothing);
        let two = Worker::new("P", &world, acquire("two"), nothing);
        let orders = in_every_order(&world, &one, &two, &mut |world, one, two| {
            let lock = &world.locks[&key("P")];
            let ends = [("one", one.end.as_ref().unwrap()), ("two", two.end.as_ref().unwrap())];
            for (name, end) in ends {
                match end {
                    Ok(taken) => {
                        assert!(lock.is_held_by(name, &taken.nonce), "{lock:?}");
                        assert_eq!(taken.was_already_locked, over);
                    }
                    Err(error) => assert_eq!(error.code(), Code::StackLocked),
                }
            }
            assert_eq!(ends.iter().filter(|(_, end)| end.is_ok()).count(), 1);
        });
        assert!(orders >= 2, "{orders}");
    }
}

#[test]
fn l1_a_run_finds_its_own_lock_again_and_gives_back_no_other() {
    let mut world = world();
    assert!(!run(&mut world, acquire("one")).unwrap().was_already_locked);
    assert!(run(&mut world, acquire("one")).unwrap().was_already_locked);
    let unlock = |execution: &str| Unlock::new(key("P"), execution.into(), holder(execution).nonce);
    run(&mut world, unlock("two")).unwrap();
    assert_eq!(world.locks.len(), 1);
    run(&mut world, unlock("one")).unwrap();
    assert_eq!(world.locks.len(), 0);
    // The response of the first unlock was lost, so it is tried again.
    run(&mut world, unlock("one")).unwrap();
    assert_eq!(run(&mut world, hold("one")).unwrap_err().code(), Code::LockLostError);
}

#[test]
fn l4_a_lock_is_renewed_while_its_run_lives() {
    let mut world = world();
    run(&mut world, acquire("one")).unwrap();
    let expires = |world: &World| world.locks[&key("P")].expires_at();
    let first = expires(&world);
    world.now += 5 * 60_000;
    run(&mut world, hold("one")).unwrap();
    assert_eq!(expires(&world), first);
    world.now += 6 * 60_000;
    run(&mut world, hold("one")).unwrap();
    assert_eq!(expires(&world), first + Duration::from_mins(11));
}

#[test]
fn l15_a_run_renews_the_locks_of_its_stacks_that_wait() {
    let mut world = world();
    run(&mut world, acquire("one")).unwrap();
    let of_run = |execution: &str| Hold::for_other_stack(key("P"), execution.into());
    world.now += 11 * 60_000;
    assert_eq!(run(&mut world, of_run("one")), Ok(true));
    // One renewal is enough for all steps that begin at the same time.
    assert_eq!(run(&mut world, hold("one")), Ok(false));
    assert_eq!(run(&mut world, of_run("two")).unwrap_err().code(), Code::LockLostError);
}

#[test]
fn l4_whoever_lost_the_lock_stores_nothing_that_the_next_does_not_see() {
    // An invocation of `old` has stored its fence and continues to write while `new` takes over.
    let mut start = world();
    put_lock(&mut start, "P", "new");
    let fence = Entry::Fence {
        invocation: "of old".into(),
        execution: "old".into(),
        deadline: Timestamp::from_millis(NOW + 1000),
        stack_id: "id".into(),
    };
    start.journals.entry(key("P")).or_default().insert(0, Print::new(vec![fence]));
    let old = Worker::new("P", &start, append("old", 1), nothing);
    let new = Worker::new("P", &start, TakeOver::new(lease("P", "new", NOW + 60_000), true), nothing);
    let mut written = 0;
    in_every_order(&start, &old, &new, &mut |world, old, new| {
        let entered = new.end.as_ref().unwrap().as_ref().unwrap();
        match old.end.as_ref().unwrap() {
            Ok(()) => {
                written += 1;
                assert_eq!(entered.found.next_number, 2, "what was stored is read");
            }
            Err(error) => {
                assert_eq!(error.code(), Code::LockLostError);
                assert_eq!(entered.found.next_number, 1);
            }
        }
        // `old` may work until its deadline, so `new` reads nothing before.
        assert!(entered.found.fences.is_empty() || world.now >= NOW + 2000);
    });
    assert!(written > 0);
}

#[test]
fn l11_a_fence_that_came_too_late_is_taken_away() {
    // `old` looks at its lock. Then `new` takes over, ends, and clears the journal, before the fence of `old`
    // is stored.
    let mut world = world();
    put_lock(&mut world, "P", "old");
    let mut old = Worker::new("P", &world, Enter::new(lease("P", "old", NOW + 60_000)), nothing);
    old.act(&mut world); // reads the journal
    old.act(&mut world); // reads the lock
    put_lock(&mut world, "P", "new");
    while old.end.is_none() {
        old.act(&mut world);
    }
    assert_eq!(old.end.unwrap().unwrap_err().code(), Code::LockLostError);
    assert!(world.journals[&key("P")].is_empty());
}

#[test]
fn l11_a_fence_that_is_renewed_too_late_takes_away_no_entry_of_another_run() {
    let fence = |invocation: &str| {
        let execution = "one".into();
        let stack_id = "id".into();
        Print::new(vec![Entry::Fence {
            invocation: invocation.into(),
            execution,
            deadline: Timestamp::from_millis(NOW + 3000),
            stack_id,
        }])
    };
    let mut world = world();
    put_lock(&mut world, "P", "old");
    world.journals.entry(key("P")).or_default().insert(0, fence("earlier"));
    let mut old = Worker::new("P", &world, Enter::new(lease("P", "old", NOW + 60_000)), nothing);
    while world.journals[&key("P")].len() < 2 {
        old.act(&mut world);
    }
    // While `old` waits, the journal is removed, and `new` begins another one.
    put_lock(&mut world, "P", "new");
    world.journals.entry(key("P")).or_default().insert(1, fence("new"));
    while old.end.is_none() {
        old.act(&mut world);
    }
    assert_eq!(old.end.unwrap().unwrap_err().code(), Code::LockLostError);
    assert_eq!(world.journals[&key("P")].keys().collect::<Vec<_>>(), [&0, &1]);
}

#[test]
fn l11_nothing_is_read_before_an_earlier_invocation_must_be_over() {
    let earlier = |world: &mut World, deadline: i64| {
        let fence = Entry::Fence {
            invocation: "earlier".into(),
            execution: "one".into(),
            deadline: Timestamp::from_millis(deadline),
            stack_id: "id".into(),
        };
        world.journals.entry(key("P")).or_default().insert(0, Print::new(vec![fence]));
    };
    let mut patient = world();
    put_lock(&mut patient, "P", "one");
    earlier(&mut patient, NOW + 3000);
    let entered = run(&mut patient, Enter::new(lease("P", "one", NOW + 60_000))).unwrap();
    assert_eq!((patient.now, entered.next, entered.until.as_millis()), (NOW + 4000, 3, NOW + 10_000));
    // The wait would be longer than this invocation lasts. It ends its fence, so that the next try does not
    // wait for it.
    let mut busy = world();
    put_lock(&mut busy, "P", "one");
    earlier(&mut busy, NOW + 300_000);
    let error = run(&mut busy, Enter::new(lease("P", "one", NOW + 60_000))).unwrap_err();
    assert_eq!(error.code(), Code::EarlierInvocationAlive);
    assert_eq!(
        busy.journal(&key("P")).fences,
        [("earlier".to_owned(), Timestamp::from_millis(NOW + 300_000))]
    );
}

#[test]
fn l16_nobody_waits_longer_than_a_fence_lasts() {
    let mut world = world();
    put_lock(&mut world, "P", "one");
    let lease_of =
        |invocation: &str| Lease { invocation: invocation.into(), ..lease("P", "one", NOW + 300_000) };
    // The invocation has five minutes, but dies at once.
    let dead = run(&mut world, Enter::new(lease_of("dead"))).unwrap();
    assert_eq!(dead.until, Timestamp::from_millis(NOW + 6000));
    let next = run(&mut world, Enter::new(lease_of("next"))).unwrap();
    assert_eq!(world.now, NOW + 7000);
    // The time of the wait does not count, so the lease still lasts when the work begins.
    assert_eq!(next.until, Timestamp::from_millis(NOW + 13_000));
    // Whoever works on renews the fence in time, and is waited for.
    let table = [(NOW + 300_000, NOW + 13_000, NOW + 9000), (NOW + 13_000, NOW + 13_000, i64::MAX)];
    for (deadline, until, due) in table {
        assert_eq!(
            lease("P", "one", deadline).renewal_due(Timestamp::from_millis(until)),
            Timestamp::from_millis(due)
        );
    }
    let (renewal, until) = lease_of("next").renew(Timestamp::from_millis(NOW + 9000));
    assert_eq!(until, Timestamp::from_millis(NOW + 15_000));
    run(&mut world, Append::new(&lease_of("next"), next.next, vec![renewal])).unwrap();
    run(&mut world, Enter::new(lease_of("last"))).unwrap();
    assert_eq!(world.now, NOW + 16_000);
}

#[test]
fn a_run_leaves_no_journal_and_no_lock_but_what_is_open() {
    let mut world = world();
    put_lock(&mut world, "P", "one");
    let entered = run(&mut world, Enter::new(lease("P", "one", NOW + 60_000))).unwrap();
    let mut open = world.clone();
    run(&mut world, Close::new(lease("P", "one", NOW + 60_000), JournalRemainder::Nothing)).unwrap();
    assert!(world.locks.is_empty() && world.journals.is_empty());
    let entries = vec![Entry::End { invocation: lease("P", "one", 0).invocation }];
    let left = JournalRemainder::Open { number: entered.next, entries };
    run(&mut open, Close::new(lease("P", "one", NOW + 60_000), left)).unwrap();
    assert!(open.locks.is_empty());
    assert_eq!((open.journal(&key("P")).next_number, open.journal(&key("P")).fences.len()), (2, 0));
}

#[test]
fn a_lock_that_is_renewed_while_its_stack_is_closed_is_removed() {
    let mut start = world();
    run(&mut start, acquire("one")).unwrap();
    start.now += 11 * 60_000;
    let close = Close::new(lease("P", "one", start.now + 60_000), JournalRemainder::Nothing);
    let close = Worker::new("P", &start, close, nothing);
    let renewal = Worker::new("P", &start, Hold::for_other_stack(key("P"), "one".into()), nothing);
    let mut renewed = 0;
    in_every_order(&start, &close, &renewal, &mut |world, close, renewal| {
        renewed += usize::from(renewal.end == Some(Ok(true)));
        assert_eq!((&close.end, world.locks.len()), (&Some(Ok(())), 0));
    });
    assert!(renewed > 0);
}

#[test]
fn a_broken_lock_is_fenced_off_first() {
    let unlock = || ForceUnlock::new(key("P"), "breaker".into(), Timestamp::from_millis(NOW + 60_000));
    let mut world = world();
    assert_eq!(run(&mut world, unlock()).unwrap(), None);
    put_lock(&mut world, "P", "one");
    assert_eq!(run(&mut world, unlock()).unwrap_err().code(), Code::StackLocked);
    world.ended.insert("one".into());
    let writer = Worker::new("P", &world, append("one", 0), nothing);
    let breaker = Worker::new("P", &world, unlock(), nothing);
    in_every_order(&world, &writer, &breaker, &mut |world, writer, breaker| {
        let broken = breaker.end.as_ref().unwrap().as_ref().unwrap().clone().unwrap();
        assert_eq!(broken.owner.as_deref(), Some("one"));
        assert!(world.locks.is_empty());
        // A write that came before the fence of the breaker succeeded. A later one has lost.
        let stored = world.journals[&key("P")].len();
        assert_eq!(stored, if writer.end.as_ref().unwrap().is_ok() { 2 } else { 1 });
    });
    // Other tools write no journal, so none is created.
    run(&mut world, FenceOff::new(key("Q"), "b".into(), Timestamp::from_millis(NOW), false)).unwrap();
}

fn imports(record: &mut Record) {
    let import =
        Import { export_name: "X".into(), source_stack: "P".into(), source_region: "us-east-1".into() };
    let reads = RecordedReads { imports: [import].into(), ..RecordedReads::default() };
    record_imports(record, &reads, Save::Midway);
}

fn takes_x(record: &mut Record) {
    withdraw(record, [&"X".into()]);
}

fn goes(record: &mut Record) {
    withdraw_all(record);
}

fn part(stack: &str, takes: ExportLoss) -> StackIntent {
    StackIntent {
        key: key(stack),
        sources: Vec::new(),
        claims: Vec::new(),
        export_loss: takes,
        deleted: DeletedResources::default(),
    }
}

fn takes(lost: Vec<Withdrawal>) -> ExportLoss {
    ExportLoss::Some { lost, changed: Vec::new() }
}

/// Returns the handshake of a consumer that has read `X` from the current record of `P`.
fn consumer(world: &World) -> Handshake {
    let source = ImportSource {
        key: key("P"),
        etag: Some(world.records[&key("P")].etag()),
        exports: vec![("X".into(), json!("value-of-X"))],
    };
    let part = StackIntent { sources: vec![source], ..part("C", takes(Vec::new())) };
    Handshake::new(vec![part], [key("C")], DroppedExports::new())
}

#[test]
fn e22_in_no_order_of_their_requests_do_both_pass() {
    let mut start = world();
    put_record(&mut start, "P", producer("P", &["X"]));
    let gone = Withdrawal { name: "X".into(), why: Why::NotExported };
    let sides: [(ExportLoss, Edit); 2] = [(ExportLoss::All, goes), (takes(vec![gone]), takes_x)];
    for (what, intent) in sides {
        let handshake = Handshake::new(vec![part("P", what)], [key("P")], DroppedExports::new());
        let producing = Worker::new("P", &start, handshake, intent);
        let consuming = Worker::new("C", &start, consumer(&start), imports);
        let mut imported = 0;
        let mut taken = 0;
        let mut neither = 0;
        let orders = in_every_order(&start, &consuming, &producing, &mut |world, consuming, producing| {
            let ends = (consuming.end.as_ref().unwrap(), producing.end.as_ref().unwrap());
            match ends {
                (Ok(_), Ok(_)) => panic!("both passed"),
                (Ok(_), Err(error)) => {
                    imported += 1;
                    assert_eq!(error.code(), Code::StackHasActiveImportsError);
                    assert_eq!(record(world, "P"), record(&start, "P"), "as it was found");
                }
                (Err(error), Ok(_)) => {
                    taken += 1;
                    assert_eq!(error.code(), Code::ProducerBeingDestroyedError);
                    // Requirement E28: the record that the consumer had created is gone again.
                    assert_eq!(record(world, "C"), None);
                }
                (Err(_), Err(_)) => {
                    neither += 1;
                    assert_eq!((record(world, "C"), record(world, "P")), (None, record(&start, "P")));
                }
            }
        });
        assert!(imported > 0 && taken > 0 && neither > 0, "{orders}: {imported} {taken} {neither}");
    }
}

#[test]
fn e22_a_look_before_the_intent_would_let_both_pass() {
    // This consumer looks at the producer without having written its intent. Then both pass, so the test
    // above would notice a consumer that looks too early.
    let mut start = world();
    put_record(&mut start, "P", producer("P", &["X"]));
    let look_only = Worker::new("C", &start, consumer(&start), nothing);
    let handshake = Handshake::new(vec![part("P", ExportLoss::All)], [key("P")], DroppedExports::new());
    let producing = Worker::new("P", &start, handshake, goes);
    let mut both = 0;
    in_every_order(&start, &look_only, &producing, &mut |_, look_only, producing| {
        both += usize::from(matches!((&look_only.end, &producing.end), (Some(Ok(_)), Some(Ok(_)))));
    });
    assert!(both > 0);
}

#[test]
fn e25_a_producer_made_anew_between_the_two_looks_is_seen() {
    let mut world = world();
    put_record(&mut world, "P", producer("P", &["X"]));
    let mut consuming = Worker::new("C", &world, consumer(&world), imports);
    consuming.act(&mut world);
    let mut anew = producer("P", &["X"]);
    let outputs = json!({"X": "another"}).as_object().cloned().unwrap();
    publish(&mut anew, &Published { outputs, export_names: vec!["X".into()], ..Published::default() }, []);
    put_record(&mut world, "P", anew);
    while consuming.end.is_none() {
        consuming.act(&mut world);
    }
    assert_eq!(consuming.end.unwrap().unwrap_err().code(), Code::ProducerBeingDestroyedError);
    // If only the `ETag` is another one, the consumer passes.
    put_record(&mut world, "P", producer("P", &["X"]));
    let mut consuming = Worker::new("C", &world, consumer(&world), imports);
    let mut same = producer("P", &["X"]);
    same.touch(Timestamp::from_millis(NOW));
    put_record(&mut world, "P", same);
    while consuming.end.is_none() {
        consuming.act(&mut world);
    }
    assert!(consuming.end.unwrap().is_ok());
}

#[test]
fn e4_of_two_that_claim_a_name_at_most_one_has_it() {
    fn claims(record: &mut Record) {
        claim(record, [&"N".into()]);
    }
    let start = world();
    let claiming = |stack: &str| {
        let part =
            StackIntent { claims: vec![(key(stack), vec!["N".into()])], ..part(stack, takes(Vec::new())) };
        Worker::new(stack, &start, Handshake::new(vec![part], [key(stack)], DroppedExports::new()), claims)
    };
    let mut one = 0;
    let mut none = 0;
    in_every_order(&start, &claiming("A"), &claiming("B"), &mut |_, a, b| match [a, b]
        .iter()
        .filter(|worker| worker.end.as_ref().is_some_and(Result::is_ok))
        .count()
    {
        0 => none += 1,
        1 => one += 1,
        _ => panic!("both own it"),
    });
    assert!(one > 0 && none > 0);
}

#[test]
fn e27_consumers_that_go_with_their_producer_do_not_block() {
    let mut start = world();
    put_record(&mut start, "P", producer("P", &["X"]));
    let mut inside = Record::new(&key("C"));
    imports(&mut inside);
    put_record(&mut start, "C", inside);
    let handshake = |run: Vec<&str>| {
        Handshake::new(vec![part("P", ExportLoss::All)], run.into_iter().map(key), DroppedExports::new())
    };
    for (run, passes) in [(vec!["P"], false), (vec!["P", "C"], true)] {
        let mut world = start.clone();
        let mut worker = Worker::new("P", &world, handshake(run), goes);
        while worker.end.is_none() {
            worker.act(&mut world);
        }
        assert_eq!(worker.end.unwrap().is_ok(), passes);
    }
}
