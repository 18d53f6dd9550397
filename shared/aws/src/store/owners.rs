//! Checks that an existing resource belongs to no other stack, before a run imports or reuses it.

use cdkd_core::address::ResourceAddress;
use cdkd_core::name::{PhysicalId, RecordKey, ResourceType};
use cdkd_core::schema::is_expanded;
use cdkd_core::stack_plan::Recorded;
use cdkd_core::stack_plan::identity::kind_of;
use cdkd_core::state::ResourceState;
use cdkd_core::template::{DeletionPolicy, Resources as _};

use cdkd_core::{Code, Error, NextCommand, Result};
use futures::stream::{self, StreamExt, TryStreamExt};

use crate::Invocation;

/// How many records are read at the same time.
const IN_FLIGHT: usize = 32;

/// A resource that a run shall take over.
pub struct Wanted {
    pub key: RecordKey,
    pub address: ResourceAddress,
    pub type_name: ResourceType,
    pub physical_id: PhysicalId,
}

impl Wanted {
    /// Returns the wish to give a resource that has left the records to a logical id again.
    pub fn retained(key: &RecordKey, address: &ResourceAddress, state: &ResourceState) -> Self {
        Self {
            key: key.clone(),
            address: address.clone(),
            type_name: state.type_name().to_owned(),
            physical_id: state.id().to_owned(),
        }
    }
}

/// Refuses those of some resources that belong to another stack, of cdkd or of CloudFormation.
///
/// # Errors
/// Returns `CannotAdopt` with the owner, or the error of a read.
pub async fn check_unowned(invocation: &Invocation, wanted: &[Wanted]) -> Result<()> {
    if wanted.is_empty() {
        return Ok(());
    }
    check_not_in_cloudformation(invocation, wanted).await?;

    let regions: Vec<_> = wanted.iter().map(|one| &one.key.region).collect();
    let keys = invocation.catalog.list().await?.into_keys();
    let reads = keys.filter(|key| regions.contains(&&key.region)).map(|key| async {
        let record = invocation.state.other_records().read(&key).await?;
        Ok::<_, Error>((key, record))
    });
    let mut reads = stream::iter(reads).buffer_unordered(IN_FLIGHT);
    while let Some((key, loaded)) = reads.try_next().await? {
        let Some(loaded) = loaded else { continue };
        for (logical_id, state) in loaded.record.resource_states() {
            let is_it = |one: &&Wanted| {
                // An earlier run may have taken it over.
                let is_own = key == one.key && logical_id == one.address;
                let reference = || Recorded(&loaded.record).reference(logical_id);
                // The name of a policy is unique only within its role. The apply looks for the owners of its parts.
                !is_own
                    && !is_expanded(&one.type_name)
                    && key.region == one.key.region
                    && kind_of(state.type_name()) == kind_of(&one.type_name)
                    && reference().as_plain() == Some(&one.physical_id)
            };
            if let Some(one) = wanted.iter().find(is_it) {
                let hint = format!(
                    "release it from that stack first: {}",
                    NextCommand::release_resource(&key, &logical_id.logical_id())
                );
                return Err(belongs(one, &format!("{key}, as `{logical_id}`"), &hint));
            }
        }

        // The other stack still has to delete these.
        for (logical_id, state) in
            loaded.record.pending_resources().filter(|(_, state)| is_to_be_deleted(state))
        {
            let is_it = |one: &&Wanted| {
                key.stack.root() != one.key.stack.root()
                    && key.region == one.key.region
                    && !is_expanded(&one.type_name)
                    && kind_of(state.type_name()) == kind_of(&one.type_name)
                    && *state.id() == one.physical_id
            };
            if let Some(one) = wanted.iter().find(is_it) {
                let hint = format!(
                    "release it from that stack first: {}",
                    NextCommand::release_resource(&key, state.id())
                );
                return Err(belongs(
                    one,
                    &format!("{key}, as an old resource of `{logical_id}` that is waiting to be deleted"),
                    &hint,
                ));
            }
        }
    }
    Ok(())
}

/// Refuses those of some resources that belong to a stack of CloudFormation.
///
/// # Errors
/// Returns `CannotAdopt` with the owner, or the error of a read.
pub async fn check_not_in_cloudformation(invocation: &Invocation, wanted: &[Wanted]) -> Result<()> {
    for one in wanted {
        let owner =
            invocation.cloudformation.owner(&one.key.region, &one.type_name, &one.physical_id).await?;
        if let Some(owner) = owner {
            let hint = format!(
                "adopt the whole stack with {}",
                NextCommand::adopt_named([owner.as_str()], one.key.region.as_str())
            );
            return Err(belongs(one, &format!("the CloudFormation stack `{owner}`"), &hint));
        }
    }
    Ok(())
}

fn is_to_be_deleted(pending: &ResourceState) -> bool {
    pending.destination().is_none() && pending.deletion_policy() != Some(DeletionPolicy::Retain)
}

fn belongs(wanted: &Wanted, owner: &str, hint: &str) -> Error {
    let Wanted { address: logical_id, physical_id, .. } = wanted;
    let message =
        format!("`{physical_id}` cannot be adopted as `{logical_id}`, because it belongs to {owner}");
    Error::new(Code::CannotAdopt, message).hint(hint)
}
