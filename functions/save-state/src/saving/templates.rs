//! Stores the templates of a failed deploy in the state bucket, when `abort` ends it. They are never deployed.
//! `cdkd-scrub`, which searches the state for leaked secrets, reads them to learn which secrets the failed deploy may
//! have sent.

use cdkd_aws::Invocation;
use cdkd_aws::store::Condition;
use cdkd_aws::tasks::{UNLIMITED, try_concurrently};
use cdkd_core::Result;
use cdkd_core::run::stack::StackInputs;
use cdkd_core::state::stack_records::StackRecords;

/// Writes the template of the stack and of each nested stack that has a state record, and deletes earlier versions of
/// these objects.
pub(crate) async fn keep_attempted(
    invocation: &Invocation,
    records: &StackRecords,
    inputs: &StackInputs,
) -> Result<()> {
    let store = &invocation.aws.store;
    let settings = &invocation.settings;
    let on_record = inputs.documents().filter(|(path, _)| records.stored(path).is_some());
    let writes = on_record.map(|(path, template)| async move {
        let object_key = records.key_of(path).attempted_template(&settings.prefix);
        store.put(&settings.state_bucket, &object_key, template.to_vec(), Condition::Always).await?;
        let keep_current = true;
        store.purge(&settings.state_bucket, &object_key, keep_current).await
    });
    try_concurrently(UNLIMITED, writes).await.map(drop)
}
