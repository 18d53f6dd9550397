//! The schedule deletes the summaries of runs and the histories of removed stacks that no rollback can need any more.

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

    // With the ids of the versions, one request deletes a thousand summaries.
    let mut versions = Vec::new();
    let keep = |object: StoredObject| versions.push((object.key, object.version, object.current));
    store.all_versions(bucket, &log::listed_folder(prefix), keep).await?;
    let current = versions.iter().filter(|(_, _, is_current)| *is_current);
    let log = Log::from_object_keys(current.map(|(object_key, ..)| object_key.as_str()), prefix);

    // A stack that is created after the first listing has no history in it.
    let catalog = invocation.catalog.list().await?;
    let deployed: BTreeSet<&RecordKey> =
        catalog.records.iter().chain(&catalog.locks).map(|(key, _)| key).collect();
    let obsolete = log.obsolete(|key| deployed.contains(key), settings::now());
    all_of(each(&obsolete.histories, |key| forget(invocation, key)).await)?;

    let summaries: BTreeSet<&str> = obsolete.summaries.into_iter().collect();
    let mut doomed = Vec::new();
    for (object_key, version, _) in versions {
        if summaries.contains(object_key.as_str()) {
            doomed.extend(version.map(|version| (object_key, version)));
        }
    }
    store.remove_versions(bucket, &doomed).await
}

async fn forget(invocation: &Invocation, key: &RecordKey) -> Result<()> {
    let revisions = invocation.state.revisions(key);
    let listed = revisions.list_all().await?;
    // Whatever a run has written before this look, it has written under a lock that is still there, or beside a record or a journal.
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
