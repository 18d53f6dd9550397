//! Trims the history that rollbacks use, as part of the scheduled `sweep`. It deletes old run summaries from the log of
//! deploys, and the stored histories of stacks that no longer exist. The core decides which of them no rollback can
//! need any more.

use std::collections::BTreeSet;

use cdkd_aws::{Invocation, settings};
use cdkd_core::Result;
use cdkd_core::name::RecordKey;
use cdkd_core::revision::log::{self, Log};
use cdkd_core::scrub::inventory::StoredObject;

use crate::{all_of, each};

pub(crate) async fn trim(invocation: &Invocation) -> Result<()> {
    let store = &invocation.aws.store;
    let bucket = &invocation.settings.state_bucket;
    let prefix = &invocation.settings.prefix;

    // List the object versions, because with their ids one request deletes a thousand summaries.
    let mut versions = Vec::new();
    let add_version = |object: StoredObject| versions.push((object.key, object.version, object.current));
    store.all_versions(bucket, &log::listed_folder(prefix), add_version).await?;
    let current = versions.iter().filter(|(_, _, is_current)| *is_current);
    let log = Log::from_object_keys(current.map(|(object_key, ..)| object_key.as_str()), prefix);

    // The stacks are listed second. A stack that is created between the two listings has no history in the first one,
    // so none is deleted.
    let catalog = invocation.catalog.list().await?;
    let deployed: BTreeSet<&RecordKey> =
        catalog.records.iter().chain(&catalog.locks).map(|(key, _)| key).collect();
    let obsolete = log.obsolete(|key| deployed.contains(key), settings::now());
    all_of(each(&obsolete.histories, |key| forget(invocation, key)).await)?;

    let summaries: BTreeSet<&str> = obsolete.summaries.into_iter().collect();
    let mut to_delete = Vec::new();
    for (object_key, version, _) in versions {
        if summaries.contains(object_key.as_str()) {
            to_delete.extend(version.map(|version| (object_key, version)));
        }
    }
    store.remove_versions(bucket, &to_delete).await
}

/// Deletes the history and stored templates of a stack, unless the stack turns out to exist.
async fn forget(invocation: &Invocation, key: &RecordKey) -> Result<()> {
    let revisions = invocation.state.revisions(key);
    let listed = revisions.list_all().await?;
    // Check after the listing. Any run that wrote a listed object has left a lock, a record or a journal.
    let lock = key.lock(&invocation.settings.prefix);
    if invocation.aws.store.is_listed(&invocation.settings.state_bucket, &lock).await?
        || invocation.state.records().knows(key).await?
        // The history is the evidence that a record is lost.
        || !invocation.state.lost_records().in_stack(key).await?.is_empty()
    {
        return Ok(());
    }
    revisions.delete(&listed).await
}
