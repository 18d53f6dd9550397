//! Refuses a destroy whose input asks to retain a resource that none of its stacks has. Start at
//! `check_resources_to_retain`.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::Invocation;
use cdkd_core::address::ResourceAddress;
use cdkd_core::name::{LogicalId, RecordKey};
use cdkd_core::protocol::journal::Journal;
use cdkd_core::references::export_state::root_stack_of;
use cdkd_core::state::{Change, Record};
use cdkd_core::{Code, Error, Result};

use crate::each;

/// Checks that the resources to retain exist. Otherwise a mistyped name would let the intended resource be deleted.
pub(super) async fn check_resources_to_retain(
    invocation: &Invocation,
    keys: &[RecordKey],
    records: &BTreeMap<RecordKey, Result<Record>>,
    retain: &[LogicalId],
) -> Result<()> {
    if retain.is_empty() {
        return Ok(());
    }

    let mut known_ids = BTreeSet::new();
    for (key, record) in records {
        if let Ok(record) = record
            && keys.contains(&root_stack_of(key))
        {
            known_ids.extend(record.resource_states().map(|(id, _)| id.to_owned()));
            known_ids.extend(record.pending_deletes().into_iter().map(|pending| pending.address().clone()));
        }
    }

    // What a dead run has created may be only in its journal.
    for journal in each(keys, |key| cdkd_aws::store::journal::read_journal(invocation, key)).await {
        known_ids.extend(addresses_in_journal(&journal?));
    }

    let errors = retain.iter().filter(|id| !known_ids.contains(id.as_str())).map(|id| {
        let error = Error::new(
            Code::InvalidInput,
            format!("`{id}` cannot be retained, because none of the stacks to destroy has a resource with this logical id"),
        );
        error.hint("name the logical id of a resource in the stacks that are destroyed")
    });
    Error::all(errors.collect())
}

/// Returns the addresses of the resources that a journal mentions.
fn addresses_in_journal(journal: &Journal) -> Vec<ResourceAddress> {
    let open = journal.open.iter().map(|open| open.intent.address.clone());
    let changed = journal.changes.iter().map(|change| match change {
        Change::Put { address, .. }
        | Change::Remove { address }
        | Change::FailedUpdate { address, .. }
        | Change::UnansweredCreate { address } => address.clone(),
        Change::Later(pending) | Change::Forget(pending) => pending.address().clone(),
    });
    open.chain(changed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_journal_speaks_of_what_a_dead_run_made() {
        let pending = |id: &str| cdkd_core::state::PendingDelete {
            logical_id: id.to_owned(),
            state: cdkd_core::state::ResourceState::new("T", "p"),
        };
        let journal = Journal {
            changes: vec![
                Change::Put { address: "A".into(), state: cdkd_core::state::ResourceState::new("T", "p") },
                Change::Remove { address: "B".into() },
                Change::Later(pending("C")),
                Change::Forget(pending("D")),
            ],
            ..Journal::default()
        };
        assert_eq!(addresses_in_journal(&journal), ["A", "B", "C", "D"]);
    }
}
