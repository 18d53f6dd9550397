//! `restore` brings back the [lost records](cdkd_core::revision::lost) of a stack, or declares that the present ones are meant.

use cdkd_aws::store::stack::{take_lock, unlock_stack};
use cdkd_aws::{Invocation, settings};
use cdkd_core::name::{RecordKey, Region, StackName};
use cdkd_core::references::export_state::lock_of;
use cdkd_core::revision::lost::LostRecord;
use cdkd_core::revision::restore::{RestoreReport, RestoredRecord};
use cdkd_core::state::lock::LockOwner;
use cdkd_core::state::{Record, ResourceState, is_same};
use cdkd_core::{Code, Error, NextCommand, Result, schema};
use serde::{Deserialize, Serialize};

/// How many records of other stacks are in memory at once.
const IN_MEMORY: usize = 128;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Payload {
    stack: StackName,
    region: Option<Region>,
    #[serde(default)]
    accept: bool,
    #[serde(default)]
    dry_run: bool,
}

#[derive(Serialize)]
pub(crate) struct Restored {
    #[serde(flatten)]
    key: RecordKey,
    /// This is empty if nothing was lost.
    records: Vec<RestoreReport>,
}

pub(crate) async fn restore(payload: Payload, invocation: &Invocation) -> Result<Restored> {
    let key = find(invocation, &payload.stack.root(), payload.region).await?;
    if payload.dry_run {
        let planned = plan(invocation, &key, payload.accept).await?;
        return Ok(Restored { key, records: planned.into_iter().map(|(_, new)| new.report).collect() });
    }

    // A journal of an earlier run stays as it is. The next run applies it to the restored records.
    let execution = format!("restore-{}", invocation.request_id);
    let owner = LockOwner { execution, operation: "restore".to_owned(), nonce: settings::nonce()? };
    let taken = take_lock(invocation, &key, &owner).await?;
    let written = Box::pin(write(invocation, &key, payload.accept)).await;
    unlock_stack(invocation, &key, &owner.execution, &taken.nonce).await?;
    Ok(Restored { key, records: written? })
}

/// Finds the region of a stack, which may have no record.
async fn find(invocation: &Invocation, name: &StackName, asked: Option<Region>) -> Result<RecordKey> {
    let (mut regions, catalog) = futures::try_join!(
        invocation.state.lost_records().regions_with_traces(name),
        invocation.catalog.list()
    )?;
    regions.extend(catalog.into_keys().filter(|key| key.stack == *name).map(|key| key.region));
    regions.retain(|region| asked.as_ref().is_none_or(|asked| asked == region));

    match Vec::from_iter(regions).as_slice() {
        [region] => Ok(RecordKey::new(name.clone(), region.clone())),
        [] => {
            let place = asked.map(|region| format!(" in {region}")).unwrap_or_default();
            let message =
                format!("there is no state to restore, because cdkd knows no stack `{name}`{place}");
            Err(Error::new(Code::StackNotFound, message).hint(format!(
                "check the name: {} lists the stacks whose state is lost; a destroyed stack cannot be restored",
                NextCommand::status()
            )))
        }
        several => {
            let names: Vec<&str> = several.iter().map(Region::as_str).collect();
            let message = format!("stack `{name}` exists in {}", names.join(" and "));
            Err(Error::new(Code::AmbiguousStack, message)
                .hint("specify the region with `--region`")
                .detail("regions", names))
        }
    }
}

/// Returns each lost record with the one that takes its place, after those of its parents.
async fn plan(
    invocation: &Invocation,
    root: &RecordKey,
    accept: bool,
) -> Result<Vec<(LostRecord, RestoredRecord)>> {
    let lost = invocation.state.lost_records().in_stack(root).await?;
    let meant = lost
        .iter()
        .filter_map(|lost| if accept { lost.current_record() } else { lost.last_written.as_ref() });
    let of_others = in_other_stacks(invocation, root, meant.collect(), accept).await?;
    let is_in_other_stack = |state: &ResourceState| of_others.iter().any(|other| is_same(other, state));

    let mut planned = Vec::new();
    for lost in lost {
        let restored_record = if accept {
            RestoredRecord::from_present(&lost, is_in_other_stack)
        } else {
            RestoredRecord::from_last_version(&lost, is_in_other_stack)
        };
        planned.push((lost, restored_record?));
    }
    Ok(planned)
}

/// Returns those resources of these records that another stack of the region has too. Without `counts_lost`, records are left out
/// that are lost themselves, because several may be, and each has to be restorable.
async fn in_other_stacks(
    invocation: &Invocation,
    root: &RecordKey,
    records: Vec<&Record>,
    counts_lost: bool,
) -> Result<Vec<ResourceState>> {
    let states = |record| Record::resource_states(record).chain(Record::pending_resources(record));
    // Handlers may give the custom resources of several stacks the same physical id.
    let own: Vec<&ResourceState> = records
        .into_iter()
        .flat_map(states)
        .map(|(_, state)| state)
        .filter(|state| !schema::is_custom(state.type_name()))
        .collect();
    if own.is_empty() {
        return Ok(Vec::new());
    }

    let catalog = invocation.catalog.list().await?;
    let others: Vec<RecordKey> =
        catalog.into_keys().filter(|key| key.region == root.region && lock_of(key) != *root).collect();

    let mut shared = Vec::new();
    for keys in others.chunks(IN_MEMORY) {
        for (key, record) in invocation.state.other_records().read_all(keys.to_vec()).await {
            let record = match record {
                Err(error)
                    if !counts_lost
                        && [Code::InvalidState, Code::UnsupportedStateVersion].contains(&error.code()) =>
                {
                    continue;
                }
                record => record?,
            };
            let has_any =
                |state: &&ResourceState| record.resource_states().any(|(_, other)| is_same(other, state));
            if !own.iter().any(has_any) || !counts_lost && is_lost(invocation, &key).await? {
                continue;
            }

            shared.extend(own.iter().copied().filter(has_any).cloned());
        }
    }
    Ok(shared)
}

async fn is_lost(invocation: &Invocation, key: &RecordKey) -> Result<bool> {
    Ok(invocation.state.lost_records().in_stack(&lock_of(key)).await?.iter().any(|lost| lost.key == *key))
}

/// Writes the records, those of nested stacks first.
async fn write(invocation: &Invocation, root: &RecordKey, accept: bool) -> Result<Vec<RestoreReport>> {
    let mut reports = Vec::new();

    // An accepted record may name other nested stacks than the one that cdkd has written last.
    loop {
        let planned = plan(invocation, root, accept).await?;
        let is_new = |(lost, _): &(LostRecord, RestoredRecord)| {
            reports.iter().all(|report: &RestoreReport| report.loss.key != lost.key)
        };
        let planned: Vec<_> = planned.into_iter().filter(is_new).collect();
        if planned.is_empty() {
            return Ok(reports);
        }

        for (lost, restored_record) in planned.iter().rev() {
            invocation.state.lost_records().replace(lost, restored_record).await?;
        }
        reports.extend(planned.into_iter().map(|(_, restored_record)| restored_record.report));
    }
}
