//! Finds out to whom stacks and existing resources belong before a run deploys them or takes them over. Nothing may have two
//! owners, and nothing is created twice.

use cdkd_aws::Invocation;
use cdkd_aws::tasks::try_concurrently;
use cdkd_core::address::ResourceAddress;
use cdkd_core::assembly::input::DeployInput;
use cdkd_core::assembly::{SelectedStack, Selection};
use cdkd_core::error::Kind;
use cdkd_core::name::{PhysicalId, RecordKey, ResourceType};
use cdkd_core::run::documents::adoption::how_to_undo;
use cdkd_core::run::selection::Records;
use cdkd_core::schema::is_expanded;
use cdkd_core::stack_plan::Recorded;
use cdkd_core::stack_plan::identity::kind_of;
use cdkd_core::state::Record;
use cdkd_core::template::Resources as _;
use cdkd_core::{Code, Error, Result};
use futures::stream::{self, StreamExt, TryStreamExt};
use serde_json::Value;

use crate::IN_FLIGHT;

/// A resource that a run shall take over.
pub(crate) struct Wanted {
    pub key: RecordKey,
    pub address: ResourceAddress,
    pub type_name: ResourceType,
    pub physical_id: PhysicalId,
}

/// Reads the records of the selected stacks, with the resource states of their nested stacks.
pub(crate) async fn records(invocation: &Invocation, selection: &Selection) -> Result<Records> {
    let reads = selection.stacks.iter().map(SelectedStack::key).map(|key| async {
        let record = invocation.state.records().tree(&key, &[]).await?.merged();
        Ok((key, record))
    });
    try_concurrently(IN_FLIGHT, reads).await
}

/// Returns an error for each stack that CloudFormation has deployed and cdkd has not. Its resources would be created a second time,
/// next to those in use.
pub(crate) async fn stacks_of_cloudformation(
    invocation: &Invocation,
    records: &Records,
) -> Result<Vec<Error>> {
    // CloudFormation may still have a stack that cdkd has taken over, because an adoption deletes it there last.
    let new = records.iter().filter(|(_, record)| !record.as_ref().is_some_and(Record::was_deployed));
    let checks = new.map(|(key, _)| async move {
        match invocation.cloudformation.has_resources(&key.region, key.stack.as_str()).await {
            Ok(has_other) => Ok(has_other.then_some(key)),
            Err(error) if error.kind() == Kind::Retryable => Err(error),
            // Without the permission to ask, cdkd deploys as if there were no CloudFormation.
            Err(_) => Ok(None),
        }
    });
    let found = try_concurrently(IN_FLIGHT, checks).await?;
    let errors = found.into_iter().flatten().map(|key| {
        let name = &key.stack;
        let message = format!("CloudFormation has deployed {key}, so a deploy by cdkd would create all of its resources a second time");
        let hint = format!(
            "to leave the stack out, name the others and add `--exclusively`; {}; otherwise adopt it: `cdkdctl adopt {name} --region {}`",
            how_to_undo(name.as_str(), key.region.as_str()),
            key.region
        );
        Error::new(Code::DeployedByCloudFormation, message).hint(hint).detail("stack", name.as_str())
    });
    Ok(errors.collect())
}

/// Refuses existing resources that belong to another stack, of cdkd or of CloudFormation.
pub(crate) async fn check_owners(
    invocation: &Invocation,
    selection: &Selection,
    input: &DeployInput,
) -> Result<()> {
    let mut wanted = Vec::new();
    for stack in &selection.stacks {
        let existing = input.existing.resources_for(stack.names());
        if existing.is_empty() {
            continue;
        }
        let template: Value = serde_json::from_slice(&stack.template).unwrap_or_default();
        wanted.extend(existing.into_iter().map(|(logical_id, physical_id)| Wanted {
            key: stack.key(),
            type_name: template["Resources"][logical_id.as_str()]["Type"].as_str().unwrap_or_default().into(),
            address: logical_id,
            physical_id,
        }));
    }
    check_unowned(invocation, &wanted).await
}

/// Refuses those of some resources that belong to another stack.
pub(crate) async fn check_unowned(invocation: &Invocation, wanted: &[Wanted]) -> Result<()> {
    if wanted.is_empty() {
        return Ok(());
    }
    for one in wanted {
        let region = &one.key.region;
        let id = &one.physical_id;
        if let Some(owner) = invocation.cloudformation.owner(region, &one.type_name, id).await? {
            let hint = format!("take over the whole stack with `cdkdctl adopt {owner}`");
            return Err(belongs(one, &format!("the stack `{owner}` of CloudFormation"), &hint));
        }
    }
    let regions: Vec<_> = wanted.iter().map(|one| &one.key.region).collect();
    let keys = invocation.estate.list().await?.into_keys();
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
                    "let cdkd forget it first: `cdkdctl release {} --resource {logical_id}`",
                    key.stack.root()
                );
                return Err(belongs(one, &format!("{key}, as `{logical_id}`"), &hint));
            }
        }
    }
    Ok(())
}

fn belongs(wanted: &Wanted, owner: &str, hint: &str) -> Error {
    let Wanted { address: logical_id, physical_id, .. } = wanted;
    let message = format!("`{physical_id}` cannot become `{logical_id}`, because it belongs to {owner}");
    Error::new(Code::CannotAdopt, message).hint(hint)
}
