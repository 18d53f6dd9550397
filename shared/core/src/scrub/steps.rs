//! The documents that the steps of a scrub, the search for leaked secrets, pass to each other. They are stored below
//! `runs/{name}/scrub/`.
//!
//! The first step writes a [`SearchPlan`], and divides the work into batches. A [`Batch`] has several *units*, each with the S3
//! objects of one stack or run. Its examination writes a [`BatchResult`], and the last step combines those into the report.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::clean::SecretVersions;
use super::inventory::Unit;
use super::report::Examined;
use crate::name::Region;
use crate::run::document;
use crate::timestamp::Timestamp;

/// What the search is to do, and what it has found unchanged.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SearchPlan {
    pub execution: String,
    pub dry_run: bool,
    /// Whether the execution fails if a secret is found.
    pub fail: bool,
    /// Whether all stacks are searched, and not only some that the input names.
    pub all: bool,
    /// When the search began. After a complete search, the last step stores it as `runs_until` of `CleanStacks`.
    pub began: Timestamp,
    /// The number of batches.
    pub batches: usize,
    /// How many stacks have not changed since they were clean.
    pub unchanged: usize,
    /// The regions whose index of exports may have values that are not on record. The last step rebuilds them.
    pub indexes: Vec<Region>,
}

/// The units that one invocation examines.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Batch {
    pub execution: String,
    pub units: Vec<Unit>,
}

/// What was found in a batch.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BatchResult {
    pub execution: String,
    /// The results of the first units of the batch, in its order and without gaps. The index is the position of the
    /// unit.
    pub examined: Vec<Examined>,
    /// The results of units that have finished before an earlier unit, by their positions in the batch. `add` moves
    /// them to `examined` as soon as the gap is closed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ahead: BTreeMap<usize, Examined>,
}

impl BatchResult {
    pub const fn new(execution: String) -> Self {
        Self { execution, examined: Vec::new(), ahead: BTreeMap::new() }
    }

    /// Whether the unit at this position of the batch has a result.
    pub fn has(&self, position: usize) -> bool {
        position < self.examined.len() || self.ahead.contains_key(&position)
    }

    /// Adds the result of the unit at a position.
    pub fn add(&mut self, position: usize, examined: Examined) {
        self.ahead.insert(position, examined);

        while let Some(next) = self.ahead.remove(&self.examined.len()) {
            self.examined.push(next);
        }
    }

    /// Returns all results by the positions of their units. A batch that has failed leaves gaps.
    pub fn by_position(self) -> BTreeMap<usize, Examined> {
        self.examined.into_iter().enumerate().chain(self.ahead).collect()
    }
}

/// What was found in one unit. It is written before anything is removed, so that the report has it even if the function
/// dies then.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BeforeRemoval {
    pub execution: String,
    pub examined: Examined,
}

/// How far the examination of the [backlog](super::backlog) of one unit has come. The backlog is passed twice: `read`
/// counts the pass that learns which secrets to look for, and `searched` the pass that removes them. The numbers are
/// positions in the backlog.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BacklogProgress {
    pub execution: String,
    /// The objects before this position have been read, to learn which secrets they refer to.
    pub read: usize,
    /// The objects that were the first to refer to some secret, or to some stack that they read values from. A later invocation
    /// reads only these again, instead of all objects before `read`.
    pub informative: Vec<usize>,
    /// The objects before this position have been searched and cleaned.
    pub searched: usize,
    /// The secrets for which the first slice (a part of the backlog that fits into memory) was searched. They are
    /// kept to compute `has_other_secrets`.
    pub secrets: Option<Vec<SecretVersions>>,
    /// Whether a later slice was searched for other secrets, or other values of them. The stack is then not remembered as clean.
    pub has_other_secrets: bool,
    /// What has been found so far.
    pub examined: Examined,
}

impl BacklogProgress {
    pub const fn new(execution: String, examined: Examined) -> Self {
        Self {
            execution,
            read: 0,
            informative: Vec::new(),
            searched: 0,
            secrets: None,
            has_other_secrets: false,
            examined,
        }
    }
}

// Each document is stored under this name in the folder of the run. Where a run has several, the name gets a suffix
// for the batch or unit. The field `execution` says which run has written a document.
document!(SearchPlan, "scrub/plan.json", execution);

document!(Batch, "scrub/batch", execution);

document!(BatchResult, "scrub/examined", execution);

document!(BeforeRemoval, "scrub/found", execution);

document!(BacklogProgress, "scrub/backlog", execution);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scrub::inventory::Owner;

    #[test]
    fn a_result_behind_an_unfinished_unit_waits_for_that() {
        let examined = |run: &str| Examined::new(Owner::Run { run: run.to_owned(), stacks: Vec::new() });
        let mut result = BatchResult::new(String::new());

        result.add(1, examined("second"));
        let mut result: BatchResult = serde_json::from_str(&serde_json::to_string(&result).unwrap()).unwrap();
        assert!(!result.has(0) && result.has(1) && result.examined.is_empty());
        assert_eq!(result.clone().by_position(), BTreeMap::from([(1, examined("second"))]));

        result.add(0, examined("first"));
        assert_eq!(result.examined, [examined("first"), examined("second")]);
    }
}
