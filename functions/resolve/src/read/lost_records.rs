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
    pub async fn refuse_lost_records(&self, keys: &[RecordKey]) -> Result<()> {
        let lost_records = self.invocation.state.lost_records();
        Error::collect(each(keys, |key| lost_records.refuse(key)).await).map(drop)
    }

    /// Fails if a resource that the plan creates may really be moving from another stack, whose record is lost.
    pub(super) async fn refuse_lost_sources(&self, plan: &RunPlan<'_>) -> Result<()> {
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

    /// Whether the last deploy of any stack has failed, so that this run has to record a success even without changes.
    /// Fails if a record is lost.
    pub async fn has_failure_in_history(&self, plan: &RunPlan<'_>) -> Result<bool> {
        let lost_records = self.invocation.state.lost_records();
        let answers = each(&plan.stacks, |stack| async move {
            let traces = lost_records.traces(stack.key()).await?;
            if traces.contradict(Some(stack.record())) {
                lost_records.refuse(stack.key()).await?;
            }
            Ok(traces.has_failure())
        });
        Ok(Error::collect(answers.await)?.contains(&true))
    }
}
