//! Finds out from the records which stacks of a run use each other, which decides the order of their deletes. Start at
//! `imports_among_stacks`.

use cdkd_aws::Invocation;
use cdkd_aws::references::View;
use cdkd_core::name::RecordKey;
use cdkd_core::references::edges::{Edge, Edges, Extract};
use cdkd_core::run::RunOperation;
use cdkd_core::run::queue::order::Uses;
use cdkd_core::state::tree::NESTED;

use super::LockedStack;
use crate::each;

/// Finds out from the records, including nested ones, which stacks of the run import from each other. This only decides
/// the order of the clean-up. An unreadable nested record is ignored, because the scan before a delete refuses in that
/// case.
pub(super) async fn imports_among_stacks(invocation: &Invocation, locked: &[LockedStack]) -> Uses {
    let keys: Vec<RecordKey> = locked.iter().map(|loaded| loaded.stack.key()).collect();
    if locked.len() < 2 {
        return Uses::on_record(keys, [], RunOperation::Deploy);
    }

    let mut parents: Vec<&RecordKey> = Vec::new();
    for (key, stack) in keys.iter().zip(locked) {
        let has_nested_stacks = stack.record.resource_states().any(|(_, state)| state.type_name() == NESTED);
        if has_nested_stacks {
            parents.push(key);
        }
    }

    // The first `flatten` drops the listings that have failed.
    let listings = each(&parents, |key| invocation.state.records().list_nested_keys(key)).await;
    let nested_keys = listings.into_iter().flatten().flatten();
    let nested_reads = invocation.state.records().read_all(nested_keys.collect()).await;

    let roots = keys.iter().zip(locked).map(|(key, stack)| (key, &stack.record));
    let nested = nested_reads.iter().filter_map(|(key, record)| Some((key, record.as_ref().ok()?)));
    Uses::on_record(keys.iter().cloned(), roots.chain(nested), RunOperation::Deploy)
}

/// Returns the indirect dependencies among the stacks that are being removed: A imports from a stack that stays, which
/// imports from B. Like [`imports_among_stacks`], it ignores unreadable records.
pub(in crate::locking) async fn indirect_dependencies_among(
    view: &View<'_>,
    leaving: &[RecordKey],
) -> Vec<Edge> {
    if leaving.len() < 2 {
        return Vec::new();
    }
    let extracts_by_region = Box::pin(view.all_extracts()).await.unwrap_or_default();
    let records: Vec<Extract<'_>> = extracts_by_region.iter().flat_map(|region| region.iter()).collect();
    Edges::from_extracts(&records).indirect_dependencies_among(leaving)
}
