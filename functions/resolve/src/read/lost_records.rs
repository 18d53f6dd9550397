//! Refuses to plan with a [lost](cdkd_core::revision::lost) state record: one that somebody has deleted or replaced
//! outside cdkd. Planning from it would treat existing resources as new. The stack's history and stored templates (its
//! *traces*) reveal such a loss.

use cdkd_core::name::RecordKey;
use cdkd_core::run::plan::RunPlan;
use cdkd_core::run::steps::resolve::lost_sources::{
    listed_sources, refuse_lost_of_apps, regions_with_creates, source_apps,
};
use cdkd_core::{Error, Result};

use super::Reader;
use crate::each;

impl Reader {
    /// Fails if the record of one of these stacks, or of a stack that is nested in one, is lost.
    pub async fn refuse_lost_records(&self, keys: &[RecordKey]) -> Result<()> {
        let lost_records = self.invocation.state.lost_records();
        Error::collect(each(keys, |key| lost_records.refuse_if_lost(key)).await).map(drop)
    }

    /// Fails if a resource that the plan creates may really be moving from another stack, whose record is lost. Moves
    /// are found by comparing the templates with the records, so without that record a move looks like a create.
    pub(super) async fn refuse_lost_sources(&self, plan: &RunPlan<'_>) -> Result<()> {
        // A run that is not a deploy creates nothing.
        let Ok(task) = plan.config.deploy() else { return Ok(()) };
        let apps = source_apps(task);

        for region in regions_with_creates(plan) {
            self.refuse_lost_records(&listed_sources(plan, task, &self.settings().account, region)?).await?;

            if !apps.is_empty() {
                let catalog = self.invocation.catalog.list().await?;
                let missing = self.invocation.state.lost_records().missing_in(region, &catalog).await?;
                refuse_lost_of_apps(&missing, &apps)?;
            }
        }
        Ok(())
    }

    /// Whether the last deploy of any stack has failed. The action `check` must not end the run then, even if nothing
    /// has changed, because a successful deploy has to delete the marker of that failure.
    ///
    /// This also fails if a record is lost. `stored_stack` skips that comparison with the traces for `check`.
    pub async fn has_failure_in_history(&self, plan: &RunPlan<'_>) -> Result<bool> {
        let lost_records = self.invocation.state.lost_records();
        let answers = each(&plan.stacks, |stack| async move {
            let traces = lost_records.traces(stack.key()).await?;
            // A run that the record does not reflect may have changed nothing, so this is only a suspicion. `refuse_if_lost`
            // examines the S3 versions, and fails only if the record is really lost.
            if traces.contradict(Some(stack.record())) {
                lost_records.refuse_if_lost(stack.key()).await?;
            }
            Ok(traces.has_failure_marker())
        });
        Ok(Error::collect(answers.await)?.contains(&true))
    }
}
