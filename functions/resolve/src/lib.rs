//! `cdkd-resolve` makes the plan of a stack: it resolves parameters, conditions and references, and compares
//! the result with the record.
//!
//! | payload | does |
//! |---|---|
//! | `{action: "check", run, stacks}` | finds out without locks whether the run has nothing to do |
//! | `{action: "prepare", run, stacks}` | plans the run, and refuses it at once if stacks outside of it or its review forbid it |
//! | `{action: "adopt", run, stacks}` | plans the adoption of stacks, so that one that cannot be taken over is refused before CloudFormation gives anything up |
//! | `{run, stack}` | plans one stack, and records how its exports and imports change before it looks at other stacks |
//! | `{run, stacks}` in a dry run | plans all stacks |
//!
//! `provision` reads the plan from `plan.json` in the runs bucket. It is in stored form, so it contains no
//! secret.

mod check;
mod dry_run;
mod gate;
mod intent;
mod moves;
mod names;
mod plans;
mod prepare;
mod read;
mod retire;

use std::collections::BTreeMap;

use cdkd_aws::Invocation;
use cdkd_aws::edge::large_runs::with_roster;
use cdkd_aws::edge::{parse_payload, respond};
use cdkd_aws::references::View;
use cdkd_aws::tasks::concurrently;
use cdkd_core::references::export_state::ReleasedExports;
use cdkd_core::references::planned_stacks::PlannedStacks;
use cdkd_core::run::documents::assets::UnpublishedAssets;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::documents::history::Entry;
use cdkd_core::run::planning::expiring;
use cdkd_core::run::steps::finish::ExecutionOutput;
use cdkd_core::run::steps::prepare::Prepared;
use cdkd_core::run::steps::resolve::{Changes, PlanDocument, Resolved};
use cdkd_core::run::{Document as _, Run, RunOperation, StackRef};
use cdkd_core::state::Record;
use cdkd_core::template::Lookups;
use cdkd_core::{Error, Result, plan};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::plans::RunPlans;
use crate::prepare::PrepareResponse;

/// How many stacks are worked on at once. Each reads and writes a few documents.
const AT_ONCE: usize = 40;

#[derive(Deserialize)]
#[serde(untagged)]
enum Payload {
    Prepare { action: Action, run: Run, stacks: Vec<StackRef> },
    One { run: Run, stack: StackRef },
    DryRun { run: Run, stacks: Vec<StackRef> },
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Action {
    Check,
    Prepare,
    Adopt,
}

#[derive(Serialize)]
struct DryRunResponse {
    /// The response of the execution.
    #[serde(rename = "answer")]
    response: ExecutionOutput,
}

/// See `docs/contracts.md` for payloads and responses.
pub async fn handle(payload: Value, invocation: Invocation) -> Result<Value> {
    with_roster(payload, invocation, |payload, invocation| Box::pin(step(payload, invocation))).await
}

async fn step(payload: Value, invocation: Invocation) -> Result<Value> {
    let payload: Payload = parse_payload(payload, "resolve").map_err(|error| {
        error.hint(
            "it has `run` and `stack` or `stacks`; `action`, if there is one, is check, prepare or adopt",
        )
    })?;
    match payload {
        Payload::Prepare { action: Action::Check, run, stacks } => {
            respond(&check::check(&invocation, &run, &stacks).await?)
        }
        Payload::Prepare { action: Action::Adopt, run, stacks } => {
            let config = invocation.runs.documents(&run).read::<RunConfig>().await?;
            // Nothing is locked yet, as in a dry run.
            let unlocked = Run { dry_run: true, ..run.clone() };
            let plans = Box::pin(RunPlans::new(&invocation, &unlocked, &config, &stacks)).await?;
            Error::all(gate::deploy(&invocation, &run, &config, &plans, &config.stacks()).await?.refusals)?;
            respond(&PrepareResponse::from(run))
        }
        Payload::Prepare { action: Action::Prepare, run, stacks }
            if run.operation == RunOperation::Destroy =>
        {
            respond(&PrepareResponse::from(prepare::destroy(&invocation, &run, &stacks).await?))
        }
        Payload::Prepare { action: Action::Prepare, run, stacks } => {
            respond(&Box::pin(prepare::deploy(&invocation, &run, &stacks)).await?)
        }
        Payload::One { run, stack } if run.operation == RunOperation::Destroy => {
            respond(&Box::pin(destroy(&invocation, &run, &stack)).await?)
        }
        Payload::One { run, stack } => respond(&Box::pin(deploy(&invocation, &run, &stack)).await?),
        Payload::DryRun { run, stacks } => {
            let of_execution = if run.operation == RunOperation::Destroy {
                Box::pin(dry_run::destroy(&invocation, &run, &stacks)).await?
            } else {
                match Box::pin(dry_run::deploy(&invocation, &run, &stacks)).await {
                    Ok(planned) => planned,
                    Err(error) => return Err(invocation.runs.documents(&run).locate(error).await),
                }
            };
            respond(&DryRunResponse { response: of_execution })
        }
    }
}

async fn destroy(invocation: &Invocation, run: &Run, stack: &StackRef) -> Result<Resolved> {
    let (documents, key) = (invocation.runs.documents(run), stack.key());
    let (config, prepared, found) = futures::try_join!(
        documents.read::<RunConfig>(),
        documents.read::<Prepared>(),
        Box::pin(read::records(invocation, run, &key, None)),
    )?;
    let record = found.root.unwrap_or_else(|| Record::new(&key));
    let mut plan = plan::destroy(&key, &record, &config.destroy()?.retained())?;
    plan::Exposure::of(found.nested.values().chain([&record])).mark(&mut plan.deletes);
    plan.warnings.extend(prepared.of(&key).warnings);
    plan.name_providers(&invocation.settings.routing(&key, Some(&config)));
    write(invocation, run, stack, PlanDocument::new(&run.execution, plan, None)).await
}

async fn deploy(invocation: &Invocation, run: &Run, stack: &StackRef) -> Result<Resolved> {
    let documents = invocation.runs.documents(run);
    if stack.documents.contains_key(UnpublishedAssets::NAME) {
        let unpublished = documents.read_of::<UnpublishedAssets>(stack).await?;
        return Err(Error::from_cause(&unpublished.error));
    }
    let (config, prepared) =
        futures::try_join!(documents.read::<RunConfig>(), documents.read_if_written::<Prepared>())?;
    // A run of one stack is not prepared, because it does not have to wait for other stacks. This step
    // refuses what `prepare` would refuse.
    let prepared = prepared
        .unwrap_or_else(|| Prepared::new(&run.execution, &ReleasedExports::new(), BTreeMap::new()).into());
    documents.recall_locks().await;
    let mut unplanned = read::stack(invocation, run, stack, &config, Lookups::default()).await?;
    let of_stack = prepared.of(unplanned.key());
    unplanned.recreate.clone_from(&of_stack.recreate);
    unplanned.retire.clone_from(&of_stack.retire);
    // The producers in this run have been deployed by now, so no planned values are needed.
    let view = View::of_run(invocation, run, config.deploy()?);
    let mut released = prepared.released();
    let imported =
        view.import(unplanned.key(), &unplanned.reads(), &PlannedStacks::default(), &released).await?;
    let mut planned = read::plan(invocation, &unplanned, &imported).await?;
    unplanned.check_repeat(&planned)?;
    Error::all(expiring::refusals(&[&unplanned], &[]))?;
    if let Some(bound) = &of_stack.bound {
        bound.check(&planned.plan)?;
    }
    if let Some(permissions) = &of_stack.permissions {
        permissions.check(&planned.plan, &unplanned.record)?;
    }
    planned.note_arriving_exports(&released);
    released.extend(planned.released());
    planned.hold(of_stack);
    let mut stack = stack.clone();
    if !unplanned.is_idle(&planned) {
        let mut stacks = config.stacks();
        if stacks.len() == 1 {
            intent::check_consumers_early(invocation, &planned).await?;
        }
        stacks.retain(|key| !prepared.of(key).unchanged);
        let result;
        (result, stack) =
            intent::run_handshake(invocation, run, &stack, &planned, (stacks, released)).await?;
        planned.plan.warnings.extend(result.warnings);
        planned.plan.replaced = result.replaced;
        if let Some(untraced) = result.untraced {
            planned.plan.untraced = untraced;
        }
    }
    if config.stacks().len() > 1 {
        // If a resource turns out to be replaced, the old one has to stay until the other stacks of the run are deployed.
        let at_risk = planned.plan.applies.iter().filter(|step| step.may_be_held());
        planned.plan.replaced.extend(at_risk.map(|step| step.id.clone()));
    }
    // The entry has to be there before the first change, so that a rollback finds a run that was stopped.
    let (entry, revisions) =
        (Entry::of(&config, &unplanned, &planned.plan)?, invocation.state.revisions(unplanned.key()));
    let noted = async {
        let Some((key, entry)) = &entry else { return Ok(()) };
        revisions.write_entry(key, entry).await
    };
    let (resolved, ()) =
        futures::try_join!(write(invocation, run, &stack, planned.document(&run.execution)), noted)?;
    // While alarms are watched, the stack stays locked and nothing is deleted.
    let is_watched = prepared.watched_since.is_some() && resolved.outcome == Changes::Changes;
    Ok(Resolved { held: resolved.held || is_watched, ..resolved })
}

/// Writes the plan, unless an earlier try of this step has done so. A later plan would start from what the
/// run has already changed, but a rollback needs the resource states from before the run.
async fn write(
    invocation: &Invocation,
    run: &Run,
    stack: &StackRef,
    document: PlanDocument,
) -> Result<Resolved> {
    let first = |earlier: PlanDocument, _| (earlier, false);
    let (document, stack) =
        invocation.runs.documents(run).write_once(stack, PlanDocument::NAME, document, first).await?;
    Ok(Resolved::new(&document.into_plan(), stack))
}

/// Does the same work for each item, several at a time. Returns the results in the order of the items.
async fn each<'i, T, F: Future>(items: &'i [T], work: impl FnMut(&'i T) -> F) -> Vec<F::Output> {
    concurrently(AT_ONCE, items.iter().map(work)).await
}
