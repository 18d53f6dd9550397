//! The documents that say how far the rollback after an alarm has come in a stack.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::run::document;

/// The document `interrupted.json` of a stack whose apply an alarm has ended. Its rollback is finished with those of the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interrupted {
    pub execution: String,
}

document!(Interrupted, "interrupted.json", execution);

/// The document `undone.json` of a stack that is rolled back, and stays locked while the run may have to roll back others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolledBackStack {
    pub execution: String,
    /// The cause with which the stack ends.
    pub error: Value,
}

document!(RolledBackStack, "undone.json", execution);
