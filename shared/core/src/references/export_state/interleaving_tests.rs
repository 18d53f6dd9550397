//! Tries all orders in which the steps of a producer and of its consumers can happen.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::tests::published;
use super::{DroppedExports, Producer, publish, recheck_export, republish, withdraw, withdraw_all};
use crate::references::extract::RecordReferences;
use crate::references::imports::{self, RecordedReads, Save};
use crate::references::testing::{consumer, key, producer, record};
use crate::references::{resolve, scan};
use crate::state::Record;

/// A producer and a consumer, each at a step of its run.
#[derive(Clone)]
struct World {
    producer: Option<Record>,
    consumer: Record,
    /// The values whose resource exists.
    alive: BTreeSet<String>,
    /// The value with which the consumer was deployed.
    uses: Option<String>,
    producer_at: usize,
    consumer_at: usize,
    /// The value that the consumer has read, and the record from which it came.
    read: Option<(Value, Record)>,
}

const END: usize = usize::MAX;

impl World {
    /// Does the next step of a destroy: withdraw the export, scan, delete the resource, delete the
    /// record. If `again` is true, a deploy follows that exports the same name with another value.
    fn producer_steps(&mut self, again: bool) {
        let p = key("P");
        self.producer_at = match (self.producer_at, self.producer.as_mut()) {
            (0, Some(record)) => {
                withdraw_all(record);
                1
            }
            (1, Some(record)) => {
                let c = key("C");
                let own = RecordReferences::from_record(record);
                let other = RecordReferences::from_record(&self.consumer);
                let scan = scan::consumers(&p, None, [(&c, Ok(&other)), (&p, Ok(&own))]).unwrap();
                if scan::refuse(&p, &scan, scan::Intent::Destroy).is_err() {
                    republish(record);
                    END
                } else {
                    2
                }
            }
            (2, _) => {
                self.alive.remove("v1");
                3
            }
            (3, _) => {
                self.producer = None;
                if again { 4 } else { END }
            }
            (4, _) => {
                let mut record = Record::new(&p);
                self.alive.insert("v2".into());
                publish(&mut record, &published(json!({"X": "v2"}), &["X"]), []);
                self.producer = Some(record);
                END
            }
            _ => END,
        };
    }

    /// Does the next step of a deploy: read the value, record the import, look again, use the value.
    fn consumer_steps(&mut self) {
        let p = key("P");
        let c = key("C");
        self.consumer_at = match (self.consumer_at, self.read.clone()) {
            (0, _) => {
                let mut resolver = resolve::Resolver::new(&c, [&"X".into()], None, DroppedExports::new());
                let extract = self.producer.as_ref().map(RecordReferences::from_record);
                resolver.scan(extract.iter().map(|record| (&p, Ok(record)))).unwrap();
                self.read = resolver
                    .found(&"X".into())
                    .and_then(|found| Some((found.value.clone(), self.producer.clone()?)));
                if self.read.is_some() { 1 } else { END }
            }
            (1, Some(_)) => {
                let import = crate::state::Import {
                    export_name: "X".into(),
                    source_stack: "P".into(),
                    source_region: "us-east-1".into(),
                };
                let now = RecordedReads { imports: [import].into(), ..RecordedReads::default() };
                imports::record_imports(&mut self.consumer, &now, Save::Midway);
                2
            }
            (2, Some((value, from))) => {
                let producer = match &self.producer {
                    Some(now) if *now == from => Producer::NotModified,
                    Some(now) => Producer::Now(now),
                    None => Producer::Gone,
                };
                if recheck_export(&p, &"X".into(), &value, producer).is_ok() { 3 } else { END }
            }
            (3, Some((value, _))) => {
                self.uses = value.as_str().map(str::to_owned);
                END
            }
            _ => END,
        };
    }
}

/// Tries all orders of the steps. Each of the `ends` says whether the producer was destroyed, and the
/// consumer deployed.
fn explore(world: &World, again: bool, ends: &mut BTreeSet<(bool, bool)>) {
    if let Some(value) = &world.uses {
        assert!(world.alive.contains(value), "a live consumer lost {value}");
    }
    if world.producer_at == END && world.consumer_at == END {
        ends.insert((!world.alive.contains("v1"), world.uses.is_some()));
        return;
    }
    if world.producer_at != END {
        let mut next = world.clone();
        next.producer_steps(again);
        explore(&next, again, ends);
    }
    if world.consumer_at != END {
        let mut next = world.clone();
        next.consumer_steps();
        explore(&next, again, ends);
    }
}

#[test]
fn e22_in_no_order_of_steps_does_a_consumer_lose_its_producer() {
    for again in [false, true] {
        let world = World {
            producer: Some(record("P", json!({"outputs": {"X": "v1"}, "exportNames": ["X"]}))),
            consumer: consumer("C", &[]),
            alive: ["v1".to_owned()].into(),
            uses: None,
            producer_at: 0,
            consumer_at: 0,
            read: None,
        };
        let mut ends = BTreeSet::new();
        explore(&world, again, &mut ends);
        // At most one of the two gets through. Only if the producer is deployed again can both succeed.
        assert_eq!(ends.contains(&(true, true)), again, "{ends:?}");
        for end in [(true, false), (false, true), (false, false)] {
            assert!(ends.contains(&end), "{end:?} {ends:?}");
        }
    }
}

/// One run deploys a producer that gives up an export, and the consumer that stops importing it.
/// Meanwhile another run deploys a second consumer.
#[derive(Clone)]
struct Embrace {
    producer: Record,
    within: Record,
    outside: Record,
    alive: bool,
    /// Whether the consumer of the run and the one outside use the value.
    uses: [bool; 2],
    run_at: usize,
    outside_at: usize,
    read: Option<Record>,
}

impl Embrace {
    /// Does the next step of the run: publish but hold the export, deploy the consumer unless that
    /// `fails`, withdraw the export, scan, delete the resource.
    fn run_steps(&mut self, fails: bool) {
        let p = key("P");
        let i = key("I");
        let o = key("O");
        self.run_at = match self.run_at {
            0 => {
                publish(&mut self.producer, &published(json!({}), &[]), [&"X".into()]);
                1
            }
            1 => {
                if !fails {
                    self.uses[0] = false;
                    let wanted = BTreeSet::new();
                    imports::record_imports(
                        &mut self.within,
                        &RecordedReads::default(),
                        Save::Success { wanted: &wanted },
                    );
                }
                2
            }
            2 => {
                withdraw(&mut self.producer, [&"X".into()]);
                3
            }
            3 => {
                let all = [(&i, &self.within), (&o, &self.outside), (&p, &self.producer)];
                let all = all.map(|(key, record)| (key, RecordReferences::from_record(record)));
                let records = all.iter().map(|(key, record)| (*key, Ok(record)));
                let found = scan::consumers(&p, Some(&["X".into()]), records).unwrap();
                if scan::refuse(&p, &found, scan::Intent::Withdraw(&[])).is_err() {
                    republish(&mut self.producer);
                    END
                } else {
                    4
                }
            }
            4 => {
                self.alive = false;
                publish(&mut self.producer, &published(json!({}), &[]), []);
                END
            }
            _ => END,
        };
    }

    /// Does the next step of the other run: read the value, record the import, look again, use the value.
    fn outside_steps(&mut self) {
        let p = key("P");
        self.outside_at = match (self.outside_at, self.read.clone()) {
            (0, _) if self.producer.export("X").is_some() => {
                self.read = Some(self.producer.clone());
                1
            }
            (1, _) => {
                let import = crate::state::Import {
                    export_name: "X".into(),
                    source_stack: "P".into(),
                    source_region: "us-east-1".into(),
                };
                let now = RecordedReads { imports: [import].into(), ..RecordedReads::default() };
                imports::record_imports(&mut self.outside, &now, Save::Midway);
                2
            }
            (2, Some(from)) => {
                let producer =
                    if self.producer == from { Producer::NotModified } else { Producer::Now(&self.producer) };
                if recheck_export(&p, &"X".into(), &json!("value-of-X"), producer).is_ok() { 3 } else { END }
            }
            (3, _) => {
                self.uses[1] = true;
                END
            }
            _ => END,
        };
    }

    /// Tries all orders of the steps. Each of the `ends` says whether the value is gone, and the other
    /// consumer deployed.
    fn explore(&self, fails: bool, ends: &mut BTreeSet<(bool, bool)>) {
        assert!(self.alive || self.uses == [false, false], "a live consumer lost its value");
        if self.run_at == END && self.outside_at == END {
            // If the scan refuses, the export is there as before.
            assert_eq!(self.producer.export("X").is_some(), self.alive);
            ends.insert((!self.alive, self.uses[1]));
            return;
        }
        if self.run_at != END {
            let mut next = self.clone();
            next.run_steps(fails);
            next.explore(fails, ends);
        }
        if self.outside_at != END {
            let mut next = self.clone();
            next.outside_steps();
            next.explore(fails, ends);
        }
    }
}

#[test]
fn e15_e22_in_no_order_of_steps_does_what_is_held_go_under_a_consumer() {
    for fails in [false, true] {
        let world = Embrace {
            producer: producer("P", &["X"]),
            within: consumer("I", &[("X", "P")]),
            outside: consumer("O", &[]),
            alive: true,
            uses: [true, false],
            run_at: 0,
            outside_at: 0,
            read: None,
        };
        let mut ends = BTreeSet::new();
        world.explore(fails, &mut ends);
        // The value never goes while the other consumer uses it, or if the deploy of the run's consumer fails.
        let expected: BTreeSet<_> = [(true, false), (false, true), (false, false)]
            .into_iter()
            .filter(|(gone, _)| !(*gone && fails))
            .collect();
        assert_eq!(ends, expected, "{fails}");
    }
}
