//! The documents that track the rollback after a CloudWatch alarm has stopped a deploy.
//!
//! An alarm rolls back all stacks of the run, over several steps. These documents in the runs bucket tell the later
//! steps how far each stack has come.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::run::document;

/// The document `interrupted.json`: an alarm has stopped the apply of this stack. The stack is rolled back later,
/// together with the other stacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interrupted {
    pub execution: String,
}

document!(Interrupted, "interrupted.json", execution);

/// The document `undone.json`: this stack is rolled back, and stays locked while the run rolls back other stacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolledBackStack {
    pub execution: String,
    /// The error with which the stack ends.
    pub error: Value,
}

document!(RolledBackStack, "undone.json", execution);
