//! Finds out which resources that have left the records a plan can take back.

use cdkd_aws::Invocation;
use cdkd_core::Result;
use cdkd_core::name::RecordKey;
use cdkd_core::provider::identifiers;
use cdkd_core::run::steps::resolve::UnplannedStack;
use cdkd_core::stack_plan::Plan;
use cdkd_core::stack_plan::restoration::{Earlier, Restoration};
use cdkd_core::stack_plan::retained::{RetainedResources, is_on_record, retained_under};
use cdkd_core::state::ResourceState;

use crate::each;

/// Takes the retained resources out of a restoration that have been deleted since. If a read fails, the apply finds out.
pub(crate) async fn forget_deleted(invocation: &Invocation, key: &RecordKey, restoration: &mut Restoration) {
    let retained: Vec<&ResourceState> = restoration.retained.values().collect();
    let mut gone = each(&retained, |state| is_gone(invocation, key, state)).await.into_iter();
    restoration.retained.retain(|_, _| gone.next() != Some(true));
}

async fn is_gone(invocation: &Invocation, key: &RecordKey, state: &ResourceState) -> bool {
    let earlier = Earlier::Retained(state);
    if !earlier.has_properties() || !earlier.can_be_read() {
        return false;
    }
    let Some((type_name, identifier)) = identifiers(state).pop() else { return false };
    matches!(invocation.aws.cloud_control.of(&key.region).read(&type_name, &identifier).await, Ok(None))
}

/// Returns what a stack has retained under the names that its plan needs, as far as it still exists. The history is read only if
/// the plan needs such a name.
pub(crate) async fn to_take_back(
    invocation: &Invocation,
    stack: &UnplannedStack,
    plan: &Plan,
) -> Result<RetainedResources> {
    let mut existing = RetainedResources::new();
    let names = plan.retained_names(&stack.record);
    if names.is_empty() {
        return Ok(existing);
    }

    let entries = invocation.state.revisions(stack.key()).read_entries().await?;
    let retained: Vec<_> = entries.iter().flat_map(|(key, entry)| entry.retained(key.occasion)).collect();

    for (address, state) in retained_under(&names, &retained) {
        if !is_on_record(&stack.record, &state) && !is_gone(invocation, stack.key(), &state).await {
            existing.insert(address, state);
        }
    }
    Ok(existing)
}
