//! Runs the planner and [`cdkd_core::lifecycle`] against a cloud in memory, on generated sequences of templates and faults. After
//! each run, the invariants of `docs/lifecycle.md` are checked against that cloud.

mod app;
mod clock;
mod cloud;
mod deploy;
mod host;
mod invariants;
mod providers;
mod scenario;
mod services;

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZero;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use cdkd_core::safeguard::{self, Safeguard};
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use crate::deploy::World;
pub use crate::invariants::Invariant;
use crate::invariants::Violation;
use crate::scenario::Run;

/// How many runs had each outcome.
pub type Outcomes = BTreeMap<&'static str, u64>;

/// A sequence that breaks an invariant.
pub struct Counterexample {
    pub seed: u64,
    without: Option<Safeguard>,
    pub invariant: Invariant,
}

/// Plays the sequence of each seed, on all processors.
pub fn search(seeds: Range<u64>, without: Option<Safeguard>) -> Result<Outcomes, Counterexample> {
    let next = AtomicU64::new(seeds.start);
    let work = || {
        let mut outcomes = Vec::new();
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return Ok(outcomes);
            }
            match play(&World::new(false), &sequence(seed).current(), without) {
                Ok(played) => outcomes.extend(played),
                Err(Violation(invariant, _)) => {
                    next.store(seeds.end, Ordering::Relaxed);
                    return Err(Counterexample { seed, without, invariant });
                }
            }
        }
    };
    let mut ends: Vec<_> = thread::scope(|scope| {
        let workers: Vec<_> =
            (0..thread::available_parallelism().map_or(1, NonZero::get)).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .map(|worker| worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    });
    // The lowest seed that fails is the same on every machine.
    ends.sort_by_key(|end| end.as_ref().err().map(|found| found.seed));
    let mut counts = Outcomes::new();
    for end in ends {
        for outcome in end? {
            *counts.entry(outcome).or_default() += 1;
        }
    }
    Ok(counts)
}

fn sequence(seed: u64) -> impl ValueTree<Value = Vec<Run>> {
    let random = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4));
    let tree = scenario::sequences().new_tree(&mut TestRunner::new_with_rng(Config::default(), random));
    tree.unwrap_or_else(|_| unreachable!("no strategy rejects a value"))
}

fn play(world: &World, runs: &[Run], without: Option<Safeguard>) -> Result<Vec<&'static str>, Violation> {
    let mut app = app::App::default();
    safeguard::without(without, || runs.iter().map(|run| world.play(&mut app, run)).collect())
}

/// Shrinks the sequence, and tells what happens in the smallest one that breaks the same invariant.
impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut tree = sequence(self.seed);
        let (mut smallest, mut has_next) = (tree.current(), tree.simplify());
        while has_next {
            let runs = tree.current();
            if play(&World::new(false), &runs, self.without).is_err_and(|found| found.0 == self.invariant) {
                smallest = runs;
                has_next = tree.simplify();
            } else {
                has_next = tree.complicate();
            }
        }
        let world = World::new(true);
        let why = play(&world, &smallest, self.without).err().map(|found| found.1).unwrap_or_default();
        write!(f, "seed {} breaks {:?}: {why}\n{}", self.seed, self.invariant, world.transcript())
    }
}
