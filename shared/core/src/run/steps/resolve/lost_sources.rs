//! Finds the stacks outside of a run from which resources may move into it, so that `resolve` can check that their
//! state records exist.
//!
//! If such a record is [lost](crate::revision::lost), its stack does not join the run, and the resources would be
//! created a second time instead of being moved. The run is refused then.
//!
//! `refuse_lost_sources` in `resolve` checks each of the `regions_with_creates` in two ways. A mapping file names its
//! source stacks (`listed_sources`). `--moves auto` names none, so any lost record of the same app counts
//! (`source_apps`, `refuse_lost_of_apps`).

use std::collections::BTreeSet;

use crate::error::Result;
use crate::name::{Account, RecordKey, Region};
use crate::revision::lost::LostRecord;
use crate::run::documents::config::DeployTask;
use crate::run::moves::mapping::Mapping;
use crate::run::plan::RunPlan;
use crate::stack_plan::Operation;

/// Returns the regions in which a plan creates resources.
pub fn regions_with_creates<'p>(plan: &'p RunPlan<'_>) -> BTreeSet<&'p Region> {
    let mut regions = BTreeSet::new();
    for stack in &plan.stacks {
        if stack.plan().applies.iter().any(|step| step.operation == Operation::Create) {
            regions.insert(&stack.key().region);
        }
    }
    regions
}

/// Returns the stacks outside of the run from which a mapping file moves resources into the run.
pub fn listed_sources(
    plan: &RunPlan<'_>,
    task: &DeployTask,
    account: &Account,
    region: &Region,
) -> Result<Vec<RecordKey>> {
    let is_in_run = |key: &RecordKey| plan.stacks.iter().any(|stack| stack.key() == key);

    let mut sources = BTreeSet::new();
    // `own` has the entries of the mapping files that are for this account and region.
    for entry in Mapping::new(&task.requests.moves, account, region)?.own {
        let source = RecordKey::new(entry.from.stack, region.clone());
        let target = RecordKey::new(entry.to.stack, region.clone());
        if is_in_run(&target) && !is_in_run(&source) {
            sources.insert(source);
        }
    }
    Ok(Vec::from_iter(sources))
}

/// Returns the apps from whose stacks `--moves auto` may move resources.
pub fn source_apps(task: &DeployTask) -> BTreeSet<&str> {
    if !task.requests.moves.auto {
        return BTreeSet::new();
    }
    task.stacks.iter().filter_map(|stack| Some(stack.app.as_ref()?.name.as_str())).collect()
}

/// Fails with the first lost record that belongs to one of these apps.
pub fn refuse_lost_of_apps(lost_records: &[LostRecord], apps: &BTreeSet<&str>) -> Result<()> {
    for lost in lost_records {
        // The record itself is lost, so only its noncurrent version in S3 can name the app.
        let app = lost.restorable_version.as_ref().and_then(|record| record.deploy()?.app);
        if app.is_some_and(|app| apps.contains(app.name.as_str())) {
            return Err(lost.to_error());
        }
    }
    Ok(())
}
