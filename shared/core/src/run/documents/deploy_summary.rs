//! The summary of a run in the [log](crate::revision::log): which stacks it had, and what it was about to do
//! with each.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::config::{RunConfig, StackOfLevel};
use super::history::Entry;
use crate::assembly::input::Claims;
use crate::error::Result;
use crate::format;
use crate::format::Format;
use crate::input::options::is_default;
use crate::name::RecordKey;
use crate::references::edges::{Edge, EdgeKind};
use crate::references::imports::Reads;
use crate::revision::log::{LoggedRun, RollbackPoint};
use crate::run::id_in_run;
use crate::state::Record;

#[serde_with::apply(_ => #[serde(skip_serializing_if = "is_default")])]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DeploySummary {
    pub claims: Claims,
    /// The name of the app whose stacks the input has chosen.
    pub app: Option<String>,
    /// The stacks in their order, without followers.
    pub stacks: Vec<LoggedStack>,
    /// If the run is a rollback, the moment to which it goes back. It rolls back the later runs.
    pub returns_to: Option<RollbackPoint>,
    /// Whether the run writes a [marker](crate::revision::log::completion_marker) once it is complete. Earlier versions of cdkd do not.
    pub marks_completion: bool,
}

impl Format for DeploySummary {
    const VERSION: u64 = 1;
}

#[serde_with::apply(
    bool => #[serde(default, skip_serializing_if = "is_default")],
    Option => #[serde(default, skip_serializing_if = "is_default")],
    String => #[serde(default, skip_serializing_if = "is_default")],
)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent of each other")]
pub struct LoggedStack {
    #[serde(flatten)]
    pub place: StackOfLevel,
    /// The app that owns the stack.
    pub app: Option<String>,
    pub stage: String,
    /// Whether the stack is in the run only because another one needs it.
    pub is_dependency: bool,
    /// Whether the run creates the stack.
    pub is_new: bool,
    /// Whether the run prunes the stack, or moves all of its resources away.
    pub leaves: bool,
    /// Whether the plan of the run has any change for the stack.
    pub changes: bool,
    /// The stacks on which it has depended before the run without reading from them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub depended_on: BTreeSet<RecordKey>,
}

impl LoggedStack {
    pub fn key(&self) -> RecordKey {
        self.place.key()
    }
}

impl DeploySummary {
    /// Returns the summary of a deploy that has changed nothing. Only its stacks matter.
    pub fn unchanged(config: &RunConfig) -> Self {
        let mut summary = Self::default();

        for place in config.levels.iter().flatten() {
            summary.stacks.push(LoggedStack {
                place: StackOfLevel::new(&place.key(), []),
                app: None,
                stage: String::new(),
                is_dependency: false,
                is_new: false,
                leaves: false,
                changes: false,
                depended_on: BTreeSet::new(),
            });
        }
        summary
    }

    pub fn keys(&self) -> BTreeSet<RecordKey> {
        self.stacks.iter().map(LoggedStack::key).collect()
    }

    /// Whether a later run has the stacks that this one was to change. The app may no longer have one that was to be created or pruned.
    pub(crate) fn is_covered_by(&self, later: &Self) -> bool {
        let stacks = later.keys();
        let mut staying = self.stacks.iter().filter(|stack| stack.changes && !stack.is_new && !stack.leaves);

        staying.all(|stack| stacks.contains(&stack.key())) && !stacks.is_disjoint(&self.keys())
    }

    /// Parses the object at the [key](LoggedRun::object_key) of a run.
    ///
    /// # Errors
    /// Returns `InvalidState` or `UnsupportedStateVersion` for a document that this version of cdkd cannot read.
    pub fn read(run: &LoggedRun, body: &[u8]) -> Result<Self> {
        let read = match run.owner {
            Some(_) => format::read(body),
            None => format::read(body).map(|entry| Self::from_entry(run, entry)),
        };
        read.map_err(|why| why.into_error(&format!("`{}`", run.object_key), "roll back to another deploy"))
    }

    /// Puts the summary of a run together that is only in the histories.
    fn from_entry(run: &LoggedRun, entry: Entry) -> Self {
        let listed: BTreeSet<RecordKey> = entry.keys().collect();
        let unlisted = run.changed.difference(&listed).map(|key| StackOfLevel::new(key, []));
        let stack = |place: StackOfLevel| LoggedStack {
            changes: run.changed.contains(&place.key()),
            place,
            app: entry.app.clone(),
            stage: entry.stage.clone(),
            is_dependency: false,
            is_new: false,
            leaves: false,
            depended_on: BTreeSet::new(),
        };
        let stacks = entry.stacks.iter().cloned().chain(unlisted).map(stack).collect();
        Self { claims: entry.claims, app: entry.app, stacks, ..Self::default() }
    }

    pub fn stack(&self, key: &RecordKey) -> Option<&LoggedStack> {
        self.stacks.iter().find(|stack| stack.key() == *key)
    }

    /// Returns the stacks of the app itself.
    pub fn chosen(&self) -> impl Iterator<Item = &LoggedStack> {
        self.stacks.iter().filter(|stack| !stack.is_dependency)
    }

    /// Returns the stacks for which one of the run has waited directly. One that leaves waits for all others, whatever it needs.
    pub fn needs_of(&self, key: &RecordKey) -> Vec<RecordKey> {
        let Some(stack) = self.stack(key).filter(|stack| !stack.leaves) else { return Vec::new() };
        self.stacks
            .iter()
            .map(LoggedStack::key)
            .filter(|other| stack.place.needs.contains(&id_in_run(other)))
            .collect()
    }

    /// Returns for each stack those on which it has depended before the run.
    pub fn earlier_order(&self) -> BTreeMap<RecordKey, BTreeSet<RecordKey>> {
        self.stacks.iter().map(|stack| (stack.key(), stack.depended_on.clone())).collect()
    }

    /// Returns for each stack all stacks that it has waited for, or on which it had depended if it leaves.
    pub fn order(&self) -> BTreeMap<RecordKey, BTreeSet<RecordKey>> {
        let keys: BTreeMap<String, RecordKey> =
            self.stacks.iter().map(|stack| (id_in_run(&stack.key()), stack.key())).collect();
        let mut order = BTreeMap::<RecordKey, BTreeSet<RecordKey>>::new();
        for stack in self.stacks.iter().filter(|stack| !stack.leaves) {
            let direct = stack.place.needs.iter().filter_map(|need| keys.get(need));
            let all = direct
                .flat_map(|need| order.get(need).into_iter().flatten().chain([need]))
                .cloned()
                .collect();
            order.insert(stack.key(), all);
        }
        let leaving = self.stacks.iter().filter(|stack| stack.leaves);
        order.extend(leaving.map(|stack| (stack.key(), stack.depended_on.clone())));
        order
    }
}

/// Returns the stacks on which a record depends without reading from them.
pub fn dependencies(key: &RecordKey, record: &Record) -> BTreeSet<RecordKey> {
    let edges = Edge::from_reads(key, &Reads::from_record(record).unwrap_or_default());
    edges.into_iter().filter(|edge| edge.kind == EdgeKind::Order).map(|edge| edge.producer).collect()
}
