//! Runs whole executions of the real functions against AWS in memory, on generated histories of two apps. After each run, the cloud
//! is checked. `docs/contributing/testing.md` describes it.
//!
//! `generate` makes a history, `play` runs it, and `check` judges it. A resource type with a new trait needs a place in
//! `app/things.rs`, `synthesis/things.rs` and `aws/`.

mod app;
mod aws;
mod check;
mod generate;
mod history;
mod others;
mod play;
mod release;
mod rollback;
mod run;
mod runtime;
mod shrink;
mod synthesis;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZero;
use std::ops::Range;
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::{fmt, thread};

use cdkd_core::safeguard::{self, Safeguard};
use clap::ValueEnum;

pub use crate::check::{Invariant, Violation};
pub use crate::generate::Feature;
pub use crate::history::History;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// What histories have come across.
#[derive(Debug, Default)]
pub struct Coverage {
    pub histories: u64,
    /// How often each command has ended in each way.
    pub ends: BTreeMap<String, u64>,
    /// The fields that inputs have had, such as `deploy options.rollback`.
    pub fields: BTreeSet<String>,
}

impl Coverage {
    fn add(&mut self, other: Self) {
        self.histories += other.histories;
        self.fields.extend(other.fields);
        for (end, count) in other.ends {
            *self.ends.entry(end).or_default() += count;
        }
    }
}

impl History {
    /// Plays the history in a new account.
    pub fn play(&self) -> Result<Coverage, Violation> {
        self.play_in(&aws::Account::open(false), true)
    }

    #[must_use]
    pub fn with_all_safeguards(&self) -> Self {
        Self { switched_off: None, ..self.clone() }
    }

    /// Plays the history, and returns what has happened in it, with the records that it has left.
    pub fn transcript(&self) -> String {
        let account = aws::Account::open(true);
        let end = self
            .play_in(&account, true)
            .map_or_else(|violation| violation.to_string(), |_| "passed".to_owned());
        let lines = account.transcript.iter().flat_map(std::cell::RefCell::take);
        let s3 = account.s3.borrow();
        let records = s3.list(aws::STATE_BUCKET, "cdkd/").filter(|(key, _)| key.ends_with("/state.json"));
        let records = records.filter_map(|(key, object)| {
            Some(format!("{key}: {}", serde_json::from_slice::<serde_json::Value>(&object.body).ok()?))
        });
        lines.chain(records).chain([end]).collect::<Vec<_>>().join("\n")
    }

    fn play_in(&self, account: &aws::Account, finishes: bool) -> Result<Coverage, Violation> {
        account.lambda.stacks_per_wave.set(self.stacks_per_wave);
        account.reads_settings.set(self.reads_settings);
        account.abroad.set(self.abroad);
        account.cloud_control.borrow_mut().are_slow = self.has_slow_resources;
        let played =
            AssertUnwindSafe(|| runtime::run(self.seed, Box::pin(play::play(account, self, finishes))));
        safeguard::without(self.switched_off, || panic::catch_unwind(played)).unwrap_or_else(|panic| {
            let text =
                panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
            Err(Violation::new(Invariant::NoInternalError, "a panic", text.unwrap_or_default()))
        })
    }
}

/// A history that breaks an invariant.
#[derive(Clone, Debug)]
pub struct Counterexample {
    pub history: History,
    pub violation: Violation,
}

impl Counterexample {
    /// Returns a small history that fails in the same way.
    #[must_use]
    pub fn shrunk(&self) -> Self {
        let mut history = self.history.clone();
        history.steps.truncate(self.violation.step + 1);
        let finishes = self.violation.step >= self.history.steps.len();
        let fails = |history: &History| {
            history
                .play_in(&aws::Account::open(false), finishes)
                .is_err_and(|found| found.kind() == self.violation.kind())
                && (history.switched_off.is_none() || history.with_all_safeguards().play().is_ok())
        };
        let history = shrink::shrink(history, fails);
        Self { violation: history.play().err().unwrap_or_else(|| self.violation.clone()), history }
    }
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {}, {}\n{}", self.history.seed, self.violation, self.history)
    }
}

/// What histories are about.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Subject {
    /// Two apps, and all that people do with them
    #[default]
    Apps,
    /// Queues that only move between two stacks
    Moves,
    /// First deploys, in which stacks start early
    FirstDeploys,
    /// Resources of many types, whose requests fail in all ways
    Lifecycle,
}

/// How a search differs from the ordinary one.
#[derive(Clone, Debug, Default)]
pub struct Search {
    /// What the histories leave out.
    pub without: Vec<Feature>,
    pub switched_off: Option<Safeguard>,
    pub subject: Subject,
    /// Whether it plays all histories. Otherwise it ends soon after the first that fails.
    pub goes_on: bool,
}

impl Search {
    pub fn history(&self, seed: u64) -> History {
        let history = match self.subject {
            Subject::Apps => generate::history(seed, &self.without),
            Subject::Moves => generate::moves::history(seed),
            Subject::FirstDeploys => generate::first::history(seed),
            Subject::Lifecycle => generate::lifecycle::history(seed),
        };
        History { switched_off: self.switched_off, ..generate::incidents::add(history) }
    }
}

/// Plays the history of each seed, on all processors. Returns those that fail, by their seeds.
pub fn search(seeds: Range<u64>, how: &Search) -> (Coverage, Vec<Counterexample>) {
    let next = AtomicU64::new(seeds.start);
    let has_ended = AtomicBool::new(false);
    let work = || {
        let mut coverage = Coverage::default();
        let mut found = Vec::new();
        while !has_ended.load(Ordering::Relaxed) {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                break;
            }
            let history = how.history(seed);
            match history.play() {
                Ok(played) => coverage.add(played),
                // This history says nothing about the safeguard.
                Err(_) if how.switched_off.is_some() && history.with_all_safeguards().play().is_err() => {}
                Err(violation) => {
                    has_ended.store(!how.goes_on, Ordering::Relaxed);
                    found.push(Counterexample { history, violation });
                }
            }
        }
        (coverage, found)
    };
    let mut coverage = Coverage::default();
    let mut found = Vec::new();
    thread::scope(|scope| {
        let workers: Vec<_> =
            (0..thread::available_parallelism().map_or(1, NonZero::get)).map(|_| scope.spawn(work)).collect();
        for worker in workers {
            let (covered, failed) = worker.join().unwrap_or_else(|panic| panic::resume_unwind(panic));
            coverage.add(covered);
            found.extend(failed);
        }
    });
    found.sort_by_key(|failed| failed.history.seed);
    (coverage, found)
}
