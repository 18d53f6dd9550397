//! The schedule deletes the summaries of runs and the histories of removed stacks that no rollback can need any more.

use std::collections::BTreeSet;

use cdkd_aws::{Invocation, settings};
use cdkd_core::Result;
use cdkd_core::name::RecordKey;

use crate::{all_of, each};

pub(crate) async fn trim(invocation: &Invocation) -> Result<()> {
    // A stack that is created after the first listing has no history in it.
    let log = invocation.state.log().await?;
    let estate = invocation.estate.list().await?;
    let deployed: BTreeSet<&RecordKey> =
        estate.records.iter().chain(&estate.locks).map(|(key, _)| key).collect();
    let obsolete = log.obsolete(|key| deployed.contains(key), settings::now());
    all_of(each(&obsolete.histories, |key| forget(invocation, key)).await)?;
    let bucket = &invocation.settings.state_bucket;
    all_of(each(&obsolete.summaries, |place| invocation.aws.store.purge(bucket, place, false)).await)
}

async fn forget(invocation: &Invocation, key: &RecordKey) -> Result<()> {
    let revisions = invocation.state.revisions(key);
    let listed = revisions.list_all().await?;
    // Whatever a run has written before this look, it has written under a lock that is still there, or beside a record or a journal.
    let lock = key.lock(&invocation.settings.prefix);
    if invocation.aws.store.is_listed(&invocation.settings.state_bucket, &lock).await?
        || invocation.state.records().knows(key).await?
    {
        return Ok(());
    }
    revisions.delete(&listed).await
}
