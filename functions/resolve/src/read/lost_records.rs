//! Looks for records that are [lost](cdkd_core::revision::lost), and fails if it finds one.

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

    /// Refuses moves out of a stack whose record is lost.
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

    /// Whether the last deploy of a stack has failed, so that this one has to note its success. Fails if a record is lost.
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
