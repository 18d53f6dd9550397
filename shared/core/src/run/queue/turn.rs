//! A stack takes its turn as soon as the stacks before it are through, whatever the other stacks of the run do.
//!
//! The iterations of a `Map` state cannot see each other. So one that has to wait stores its task token ([`Waiter`]), and one
//! that ends stores how ([`Signal`]). Each writes its own document before it reads those of the others, so at least one of them
//! sees that the wait is over, and hands the token back to Step Functions. No function runs in the meantime.

use serde::{Deserialize, Serialize};

use crate::run::{Document, document};

/// The pass over the stacks of a run in which they take turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Phase {
    Deploy,
    Restore,
    Undo,
    CleanUp,
    Destroy,
}

impl Phase {
    /// Returns the name of a stack's document for this phase.
    pub fn name<D: Document>(self) -> String {
        let phase = match self {
            Self::Deploy => "deploy",
            Self::Restore => "restore",
            Self::Undo => "undo",
            Self::CleanUp => "clean-up",
            Self::Destroy => "destroy",
        };
        format!("{phase}/{}", D::NAME)
    }
}

/// The document of a stack that waits for others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiter {
    pub execution: String,
    /// The task token of the state that waits.
    pub token: String,
    /// The ids of the stacks for which it waits.
    pub after: Vec<String>,
}

document!(Waiter, "waiter.json", execution);

/// The document of a stack that is through with a phase.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signal {
    pub execution: String,
    pub succeeded: bool,
}

document!(Signal, "signal.json", execution);

/// Returns whether a stack may go on, or `None` if it has to wait. `before` says for each stack before it whether that has
/// succeeded, if it is through.
pub fn may_go(before: &[Option<bool>]) -> Option<bool> {
    if before.contains(&Some(false)) { Some(false) } else { (!before.contains(&None)).then_some(true) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stack_goes_on_after_all_successes_and_gives_up_after_one_failure() {
        assert_eq!(may_go(&[Some(true), Some(true)]), Some(true));
        assert_eq!(may_go(&[Some(true), None]), None);
        assert_eq!(may_go(&[None, Some(false)]), Some(false));
        assert_eq!(may_go(&[Some(true), Some(false)]), Some(false));
    }
}
