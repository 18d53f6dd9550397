//! The documents that the steps of a run write to S3: for later steps, for users, and for the history of a stack.
//!
//! This folder defines their formats, and later modules decide their content. A document that only one feature needs
//! is defined with that feature. Start with [`config`], which says what a run has to do.

pub mod alarms;
pub mod assembly;
pub mod assets;
pub mod begun;
pub mod config;
pub mod constructs;
pub mod deploy_summary;
pub mod destroy_outlook;
pub mod done;
pub mod early_start;
pub mod history;
pub mod plan;
pub mod progress;
pub mod result;

/// The number of items of a list that a response may have. `result.json` has all of them (requirement F8).
const MAX_LISTED: usize = 20;

/// Returns the first items of a list, as many as a response may have.
pub fn first_items<T: Clone>(list: &[T]) -> Vec<T> {
    list.iter().take(MAX_LISTED).cloned().collect()
}
