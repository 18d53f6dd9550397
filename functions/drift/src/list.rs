//! `list` finds the stacks that have to be checked.

use std::collections::BTreeSet;

use cdkd_aws::Invocation;
use cdkd_aws::edge::batches::{BatchRef, ListPayload, Listed};
use cdkd_core::Result;
use cdkd_core::assembly::input::DriftInput;
use cdkd_core::drift::observations;
use cdkd_core::drift::steps::{Batch, CheckPlan, batches};
use cdkd_core::name::RecordKey;
use cdkd_core::run::{Run, RunOperation};

pub(crate) async fn list(payload: ListPayload, invocation: &Invocation) -> Result<Listed> {
    let DriftInput { selection, accept, fail, warnings } = DriftInput::parse(&payload.input)?;
    let run = Run::new(payload.execution, payload.name, RunOperation::Drift);
    let catalog = invocation.catalog.list().await?;
    // The resources of nested stacks are checked with those of their parents.
    let stacks: BTreeSet<RecordKey> =
        catalog.into_keys().filter(|key| key.stack.parent().is_none()).collect();
    selection.check_names(stacks.iter())?;
    forget_others(invocation, &stacks).await?;

    let documents = invocation.runs.documents(&run);
    let mut references = Vec::new();
    let selected = stacks.into_iter().filter(|key| selection.has_stack(key));
    for (number, batch) in batches(selected).into_iter().enumerate() {
        let document = Batch {
            execution: run.execution.clone(),
            accept,
            reads_per_second: batch.reads_per_second,
            stacks: batch.stacks,
        };
        let digest = documents.write_part(&number.to_string(), &document).await?;
        references.push(BatchRef { run: run.clone(), batch: number, digest });
    }
    let plan = CheckPlan { execution: run.execution.clone(), fail, batches: references.len(), warnings };
    Ok(Listed { run: documents.write(&plan).await?, batches: references })
}

/// Deletes what was remembered of stacks that do not exist any more.
async fn forget_others(invocation: &Invocation, stacks: &BTreeSet<RecordKey>) -> Result<()> {
    let settings = &invocation.settings;
    let folder = observations::folder(&settings.prefix);
    let known: BTreeSet<String> =
        stacks.iter().map(|key| observations::object_key(&settings.prefix, key)).collect();
    for object in invocation.aws.store.list(&settings.state_bucket, &folder).await? {
        if observations::is_place(&settings.prefix, &object.key) && !known.contains(&object.key) {
            invocation.aws.store.purge(&settings.state_bucket, &object.key, false).await?;
        }
    }
    Ok(())
}
