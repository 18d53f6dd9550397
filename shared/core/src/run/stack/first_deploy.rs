//! Marks a record as that of a stack which cdkd deploys.

use crate::state::{Deploy, Record};

/// Notes on the record that cdkd deploys the stack, unless the record says so already. `stored` says whether
/// the record existed before this run. If it did and has resources, another tool has deployed the stack, and
/// the record is kept even if this run fails (requirement E28).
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
