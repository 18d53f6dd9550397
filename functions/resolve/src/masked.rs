//! Lets a plan begin from the real values of attributes that earlier versions of cdkd have masked by chance.

use cdkd_aws::Invocation;
use cdkd_core::name::Region;
use cdkd_core::provider::{identifiers, located};
use cdkd_core::stack_plan::changes::masked::{readable_masked_attributes, unmask_attributes};
use cdkd_core::state::{Record, ResourceState};
use cdkd_core::{Error, Result};

use crate::each;

/// Heals the record in memory, and returns whether it has changed. The apply does the same for the stored one.
pub(crate) async fn heal_attributes(
    invocation: &Invocation,
    region: &Region,
    record: &mut Record,
) -> Result<bool> {
    let readable: Vec<_> =
        record.resource_states().filter(|(_, state)| !readable_masked_attributes(state).is_empty()).collect();
    let read = Error::collect(
        each(&readable, |(_, state)| with_attributes_from_aws(invocation, region, state)).await,
    )?;
    let from_aws = readable.iter().map(|(id, _)| *id).zip(read);

    let mut healed = Vec::new();
    for (id, state) in from_aws {
        if let Some(state) = state.filter(|state| record.view(id) != Some(state)) {
            healed.push((id.to_owned(), state));
        }
    }

    let has_changed = !healed.is_empty();
    for (id, state) in healed {
        record.put_resource(&id, state);
    }
    Ok(has_changed)
}

async fn with_attributes_from_aws(
    invocation: &Invocation,
    region: &Region,
    recorded: &ResourceState,
) -> Result<Option<ResourceState>> {
    let account = &invocation.settings.account;
    let Some((type_name, identifier)) = identifiers(recorded).pop() else { return Ok(None) };

    match invocation
        .aws
        .cloud_control
        .for_region(region)
        .read(&type_name, &located(&identifier, account, region))
        .await
    {
        Ok(Some(model)) => {
            let mut state = recorded.clone();
            unmask_attributes(&mut state, &model, account, region);
            Ok(Some(state))
        }
        Err(refused) if refused.may_pass() => Err(refused.error),
        // Only the role of the stack may be allowed to read it. Then the apply compares the values.
        _ => Ok(None),
    }
}
