//! This module keeps templates beside the records. The next plan compares with them, and people can read
//! them.

use cdkd_aws::edge::Invocation;
use cdkd_aws::store::Condition;
use cdkd_aws::tasks::{UNLIMITED, try_concurrently};
use cdkd_core::Result;
use cdkd_core::name::RecordKey;
use cdkd_core::run::stack::StackInputs;
use cdkd_core::state::stack_records::StackRecords;

/// Writes the templates of a stack and of its nested stacks as they are, without evaluating them. `already`
/// contains the paths of those that are kept already. `place` returns the key of a template beside its
/// record. Returns the keys, whose earlier versions have to be [purged](purge).
pub(crate) async fn write(
    invocation: &Invocation,
    records: &StackRecords,
    inputs: &StackInputs,
    already: &[String],
    place: impl Fn(&RecordKey, &str) -> String,
) -> Result<Vec<String>> {
    let settings = &invocation.settings;
    let left = records.own().filter(|(path, _)| !already.iter().any(|kept| kept == path));
    let left = left.filter_map(|(path, _)| {
        Some((place(&records.key_of(path), &settings.prefix), inputs.kept_template(path)?.to_vec()))
    });
    let writes = left.map(|(place, body)| async move {
        invocation.aws.store.put(&settings.state_bucket, &place, body, Condition::Always).await?;
        Ok(place)
    });
    try_concurrently(UNLIMITED, writes).await
}

/// Deletes the earlier versions of templates.
pub(crate) async fn purge(invocation: &Invocation, keys: &[String]) -> Result<()> {
    let purges =
        keys.iter().map(|key| invocation.aws.store.purge(&invocation.settings.state_bucket, key, true));
    try_concurrently(UNLIMITED, purges).await.map(drop)
}

/// Removes the templates of a stack that no longer exists.
pub(crate) async fn forget(invocation: &Invocation, key: &RecordKey) -> Result<()> {
    let settings = &invocation.settings;
    invocation.aws.store.purge(&settings.state_bucket, &key.templates(&settings.prefix), false).await
}
