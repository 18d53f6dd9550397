//! Trims the history that rollbacks use, as part of the scheduled `sweep`. It deletes old run summaries from the log of
//! deploys, and the stored histories of stacks that no longer exist. The core decides which of them no rollback can
//! need any more.

use std::collections::BTreeSet;

use cdkd_aws::{Invocation, system};
use cdkd_core::Result;
use cdkd_core::name::RecordKey;
use cdkd_core::revision::log::{self, Log};
use cdkd_core::scrub::inventory::StoredObject;

use crate::{all_of, each};

/// One S3 version of an object of the log.
struct ObjectVersion {
    key: String,
    id: Option<String>,
    is_current: bool,
}

/// Deletes the histories and the summaries that no rollback can need any more.
pub(crate) async fn trim(invocation: &Invocation) -> Result<()> {
    let store = &invocation.aws.store;
    let bucket = &invocation.settings.state_bucket;
    let prefix = &invocation.settings.prefix;

    // One folder has the summaries and all histories. Its object versions are listed, because with their ids one
    // request deletes a thousand summaries.
    let mut versions = Vec::new();
    let add_version = |object: StoredObject| {
        versions.push(ObjectVersion { key: object.key, id: object.version, is_current: object.current });
    };
    store.all_versions(bucket, &log::listed_folder(prefix), add_version).await?;
    let current_versions = versions.iter().filter(|version| version.is_current);
    let log = Log::from_object_keys(current_versions.map(|version| version.key.as_str()), prefix);

    // The stacks are listed second. A stack that is created between the two listings has no history in the first one,
    // so none is deleted.
    let catalog = invocation.catalog.list().await?;
    let recorded_or_locked: BTreeSet<&RecordKey> =
        catalog.records.iter().chain(&catalog.locks).map(|(key, _)| key).collect();
    let obsolete = log.obsolete(|key| recorded_or_locked.contains(key), system::now());
    all_of(each(&obsolete.histories, |key| delete_history(invocation, key)).await)?;

    let summaries: BTreeSet<&str> = obsolete.log_object_keys.into_iter().collect();
    let mut to_delete = Vec::new();
    for version in versions {
        if summaries.contains(version.key.as_str())
            && let Some(id) = version.id
        {
            to_delete.push((version.key, id));
        }
    }
    store.remove_versions(bucket, &to_delete).await
}

/// Deletes the history and stored templates of a stack, unless the stack turns out to exist.
async fn delete_history(invocation: &Invocation, key: &RecordKey) -> Result<()> {
    let revisions = invocation.state.revisions(key);
    let listed = revisions.list_all().await?;
    // A run may create the stack at any time, so this check comes after the listing, and only listed objects are
    // deleted. Any run that wrote a listed object has left a lock, a record or a journal by then.
    if stack_may_exist(invocation, key).await? {
        return Ok(());
    }
    invocation.state.lost_records().unmark_deployed(key).await?;
    revisions.delete(&listed).await
}

/// Whether a stack has a lock, a record or a journal, or has lost its record.
async fn stack_may_exist(invocation: &Invocation, key: &RecordKey) -> Result<bool> {
    let lock = key.lock(&invocation.settings.prefix);
    if invocation.aws.store.is_listed(&invocation.settings.state_bucket, &lock).await? {
        return Ok(true);
    }

    let has_record_or_journal = invocation.state.records().has_record_or_journal(key).await?;
    if has_record_or_journal {
        return Ok(true);
    }

    // If the stack has lost its record, the history is the evidence of that loss and has to stay.
    let lost_records = invocation.state.lost_records().in_stack(key).await?;
    Ok(!lost_records.is_empty())
}
