//! Adds the `deploy` section to a state record, which marks the stack as one that cdkd deploys.
//!
//! A record without that section is new, or was written by another tool with the same state format. Every step that
//! may be the first to write a record calls [`note_deploy`].

use crate::state::{Deploy, Record};

/// Adds the `deploy` section, unless the record has one.
///
/// `stored` says whether the record existed before this run. If it did and has resources, another tool has deployed
/// the stack, and the record is kept even if this run fails (requirement E28).
pub fn note_deploy(record: &mut Record, stored: bool, stack_id: &str) {
    if record.deploy().is_none() {
        let deployed = stored && !record.is_empty();
        record.set_deploy(&Deploy {
            stack_id: stack_id.to_owned(),
            deployed,
            is_taken_over: deployed,
            ..Deploy::default()
        });
    }
}
