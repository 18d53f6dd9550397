//! Lets a stack start (take its *turn*) as soon as the stacks that it depends on have finished, whatever the other
//! stacks of the run do.
//!
//! Each stack is one iteration of a Step Functions `Map` state, and iterations cannot see each other. So a stack that
//! has to wait stores its task token ([`Waiter`]), and a stack that ends stores its outcome ([`Signal`]). Each writes
//! its own document before it reads those of the others. So at least one of them sees that the wait is over, and
//! returns the token to Step Functions. No function runs in the meantime.

use serde::{Deserialize, Serialize};

use crate::run::{Document, document};

/// The pass over the stacks of a run in which they take turns. After an alarm, `Restore` reverts the updates, and
/// `Undo` then deletes what the run has created. `waves::Pass` has the same passes for a large run, and also `Recover`.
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

/// The document of a stack that has finished a phase.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signal {
    pub execution: String,
    pub succeeded: bool,
}

document!(Signal, "signal.json", execution);

/// Returns `Some(true)` if a stack may start, `Some(false)` if it never will because a predecessor has failed, and
/// `None` if it has to wait. `before` has the outcome of each predecessor: whether it succeeded, or `None` if it has
/// not finished.
pub fn may_go(before: &[Option<bool>]) -> Option<bool> {
    if before.contains(&Some(false)) {
        return Some(false);
    }
    if before.contains(&None) {
        return None;
    }
    Some(true)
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
