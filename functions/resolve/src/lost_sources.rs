//! Refuses moves out of a stack whose record is [lost](cdkd_core::revision::lost). Such a stack does not join the run, so its resources
//! would be created anew.

use std::collections::BTreeSet;

use cdkd_aws::Invocation;
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::revision::lost::LostRecord;
use cdkd_core::run::moves::mapping::Mapping;
use cdkd_core::run::plan::{RunPlan, StackPlan};
use cdkd_core::stack_plan::Operation;
use cdkd_core::{Error, Result};

use crate::each;

pub(crate) async fn refuse(invocation: &Invocation, plan: &RunPlan<'_>) -> Result<()> {
    let Ok(task) = plan.config.deploy() else { return Ok(()) };
    let wanted = &task.requests.moves;
    let lost_records = invocation.state.lost_records();
    let in_run: BTreeSet<&RecordKey> = plan.stacks.iter().map(StackPlan::key).collect();

    let creating = plan
        .stacks
        .iter()
        .filter(|stack| stack.plan().applies.iter().any(|step| step.operation == Operation::Create));
    for region in creating.map(|stack| &stack.key().region).collect::<BTreeSet<&Region>>() {
        let mapping = Mapping::new(wanted, &invocation.settings.account, region)?;
        let key = |stack| RecordKey::new(stack, region.clone());
        let listed: BTreeSet<RecordKey> = mapping
            .own
            .into_iter()
            .filter(|entry| in_run.contains(&key(entry.to.stack.clone())))
            .map(|entry| key(entry.from.stack))
            .collect();
        let sources: Vec<RecordKey> = listed.into_iter().filter(|source| !in_run.contains(source)).collect();
        Error::collect(each(&sources, |source| lost_records.refuse(source)).await)?;

        // Without a list, the resources may come from any stack that the app has had.
        let apps: BTreeSet<&str> =
            task.stacks.iter().filter_map(|stack| Some(stack.app.as_ref()?.name.as_str())).collect();
        if wanted.auto && !apps.is_empty() {
            let is_of_app = |lost: &&LostRecord| {
                let app = lost.last_written.as_ref().and_then(|record| record.deploy()?.app);
                app.is_some_and(|app| apps.contains(app.name.as_str()))
            };
            let missing = lost_records.missing_in(region, &invocation.catalog.list().await?).await?;
            missing.iter().find(is_of_app).map_or(Ok(()), |lost| Err(lost.to_error()))?;
        }
    }
    Ok(())
}
