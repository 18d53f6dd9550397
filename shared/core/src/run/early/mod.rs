//! Lets a new stack create passive resources (which affect nothing else) while its *producers*, the stacks that it
//! depends on, are still deploying (requirement P37). The stack's *turn* comes when they have finished.
//!
//! `prepare` [chooses](choose) these resources. The stack then works in rounds. In each round, `resolve` writes an
//! [`EarlyPlan`] with the values that the producers [offer](EarlyValues) so far. `provision` carries it out until
//! further values exist, or the turn has come. The ordinary deploy follows, and continues the unfinished AWS calls.
//!
//! `docs/contributing/decisions/runs.md#new-stacks-start-early` says why this is safe.

mod choice;
mod round;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use self::choice::choose;
pub use self::round::{EarlyPlan, NextStep, ProducerStatus, Producers};
use crate::references::exports::Published;
use crate::run::document;

/// The document `early/values.json`: the outputs of a new stack whose resources already exist. Only this run sees
/// them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct EarlyValues {
    pub execution: String,
    pub values: Published,
}

document!(EarlyValues, "early/values.json", execution);

impl EarlyValues {
    /// Adds values, and returns whether any of them is new. No value is ever removed, because a consumer may have
    /// used it.
    pub fn add(&mut self, more: Published) -> bool {
        let count = self.values.outputs.len();
        self.values.outputs.extend(more.outputs);
        self.values.texts.extend(more.texts);
        self.values.origins.extend(more.origins);
        self.values.outputs.len() > count
    }

    /// Returns the fingerprints of the resources from which the offered exports come. The producer marks these
    /// resources as exposed in its record before it offers the values.
    pub fn source_fingerprints(&self) -> BTreeSet<String> {
        let origins = self.values.origins.values().flatten();
        origins.flat_map(|origin| origin.resources.keys().cloned()).collect()
    }
}
