//! Reads which steps (resource operations) `provision` has carried out in a stack, for the result of the run. Each
//! invocation of `provision` writes its steps to a numbered `Done` document in the runs bucket, and this file
//! concatenates them.

use cdkd_aws::store::run::RunDocuments;
use cdkd_aws::tasks::try_concurrently;
use cdkd_core::Result;
use cdkd_core::name::RecordKey;
use cdkd_core::run::StackRef;
use cdkd_core::run::documents::done::{Done, DoneStep};
use cdkd_core::run::documents::result::StackReport;

use crate::AT_ONCE;

/// Returns all steps of a stack in which the run has succeeded.
pub(crate) async fn steps(documents: RunDocuments<'_>, stack: &StackRef) -> Result<Vec<DoneStep>> {
    let reads = (0..Done::count(stack)).map(|number| {
        let name = Done::name(number);
        async move { documents.read_named::<Done>(stack, &name).await }
    });
    let parts = try_concurrently(AT_ONCE, reads).await?;
    Ok(parts.into_iter().flat_map(|done| done.steps).collect())
}

/// Returns what was done in a stack that failed, to tell people about it. The last invocation could not
/// return the digest of its document, so the documents are read without digests.
pub(crate) async fn steps_to_report(documents: RunDocuments<'_>, key: &RecordKey) -> Result<StackReport> {
    let mut report = StackReport::default();
    for number in 0.. {
        let Some(done) = documents.read_own_named::<Done>(key, &Done::name(number)).await? else { break };
        report.steps.extend(done.steps);
        report.failed.extend(done.failed);
    }
    Ok(report)
}
