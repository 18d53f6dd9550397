//! `cdkd-provision` carries out a plan in slices, undoes it when it fails, and deletes resources.
//!
//! | action | does |
//! |---|---|
//! | `recover` | settles the calls that a dead run left open |
//! | `apply` | creates, updates and replaces resources; if one fails, undoes what this run did |
//! | `cleanUp` | deletes resources that the template no longer has, and those that were replaced |
//!
//! Each invocation is a slice. If work is left near its time limit, it answers `more` and is invoked again.
//! The journal always says what has been done, so a slice may die at any time.

mod apply;
mod in_use;
mod provisioner;
mod release;
mod settling;
mod slice;
mod step_log;
mod undo;

use std::collections::BTreeSet;
use std::time::Duration;

use cdkd_aws::edge::{CaughtError, Invocation, answer};
use cdkd_aws::settings;
use cdkd_aws::stack::{Session, StackRecordStore, Then};
use cdkd_core::assembly::input::Wait;
use cdkd_core::plan::{self, Step};
use cdkd_core::protocol::journal::{Entry, Open};
use cdkd_core::run::abort::UnfinishedState;
use cdkd_core::run::apply::{AfterFailure, Done, OtherSteps, PlannedStep, Work, after_failure};
use cdkd_core::run::begin::{note_deploy, stack_id_of};
use cdkd_core::run::clean_up;
use cdkd_core::run::config::RunConfig;
use cdkd_core::run::intent::begin_nested;
use cdkd_core::run::stack::PlannedStack;
use cdkd_core::run::{Run, RunOperation, StackRef};
use cdkd_core::state::Record;
use cdkd_core::state::tree::{settling_resources, unfinished_resources};
use cdkd_core::template::{Imports, StackTree, exported_resources};
use cdkd_core::{Code, Error, Result};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::apply::Deploy;
use crate::in_use::allow_late_release;
use crate::provisioner::{End, StackProvisioner};
use crate::release::Exports;
use crate::slice::{EndOfCalls as _, Slice, StepEnd};

#[derive(Deserialize)]
struct Payload {
    action: Action,
    run: Run,
    stack: StackRef,
}

#[derive(Clone, Copy, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
enum Action {
    Recover,
    Apply,
    CleanUp,
}

#[derive(Serialize)]
struct Answer {
    status: Status,
    /// How many resources are to be deleted. This is 0 until it is known.
    deletes: usize,
    /// The error with which the stack fails.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<CaughtError>,
    stack: StackRef,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
enum Status {
    /// Work is left, so the function has to be invoked again.
    More,
    Done,
    Failed,
}

/// How a slice ended.
enum Worked {
    More { deletes: usize },
    Done { deletes: usize },
    Failed(Error, UnfinishedState),
}

impl Worked {
    fn by(end: End, deletes: usize) -> Self {
        match end {
            End::Done => Self::Done { deletes },
            End::Later => Self::More { deletes },
        }
    }

    fn answer(self, stack: StackRef) -> Answer {
        match self {
            Self::More { deletes } => Answer { status: Status::More, deletes, error: None, stack },
            Self::Done { deletes } => Answer { status: Status::Done, deletes, error: None, stack },
            Self::Failed(error, left) => {
                let error = error.detail("outcome", left.name());
                Answer { status: Status::Failed, deletes: 0, error: Some(CaughtError::from(&error)), stack }
            }
        }
    }
}

/// Returns `{status: "more" | "done" | "failed", deletes, error?, stack}` for `{action, run, stack}`.
pub async fn handle(payload: Value, invocation: Invocation) -> Result<Value> {
    let Payload { action, run, stack } = serde_json::from_value(payload).map_err(|error| {
        Error::new(Code::InvalidInput, format!("the payload of provision: {error}"))
            .hint("`action` is one of recover, apply, cleanUp")
    })?;
    // A fifth of the time, but 1.5 to 15 seconds, is kept free to save the records and to answer.
    let limit = Duration::from_millis(u64::try_from(invocation.deadline - settings::now()).unwrap_or(0));
    let margin = (limit / 5).clamp(Duration::from_millis(1500), Duration::from_secs(15));
    let worked = Session::work_on(&invocation, &run, &stack, Then::Leave, async |session| {
        let mut records = session.record().await?;
        let provisioner = StackProvisioner::new(session, records.record.clone(), margin);
        let slice = Slice::default();
        let work = async {
            let worked = work(&provisioner, &slice, action, &stack, &mut records).await;
            slice.log.ended.notify_one();
            // The record has to say what is true, even after a failure.
            records.record = provisioner.record.borrow().clone();
            match save(session, &stack, &slice, &mut records).await {
                Ok(stack) => Ok(worked.map(|worked| worked.answer(stack))),
                Err(error) => Err(worked.err().unwrap_or(error)),
            }
        };
        slice.log.follow(session, &stack, Box::pin(work)).await
    });
    let worked = match action {
        Action::Recover => worked.await,
        _ => invocation.documents(&run).while_reading_ahead(&stack, Box::pin(worked)).await,
    };
    answer(&worked??)
}

/// Saves the records and writes down what the slice did. Returns the stack with the digest of that document,
/// for later steps.
async fn save(
    session: &Session,
    stack: &StackRef,
    slice: &Slice,
    records: &mut StackRecordStore,
) -> Result<StackRef> {
    records.save().await?;
    let (steps, failed) = (slice.log.done.take(), slice.log.failed.take());
    // An earlier try of this slice may have done all of its work, and written that down.
    if steps.is_empty() && failed.is_empty() && session.found.intents == 0 {
        return Ok(stack.clone());
    }
    let done = Done { execution: session.run.execution.clone(), steps, failed };
    let (documents, name) = (session.invocation.documents(&session.run), Done::name(Done::count(stack)));
    // An earlier try of this slice did a part of the work, but its answer was lost.
    let both = |mut earlier: Done, now: Done| {
        earlier.steps.extend(now.steps);
        earlier.failed.extend(now.failed);
        (earlier, true)
    };
    Ok(documents.write_once(stack, &name, done, both).await?.1)
}

async fn work(
    provisioner: &StackProvisioner<'_>,
    slice: &Slice,
    action: Action,
    stack: &StackRef,
    records: &mut StackRecordStore,
) -> Result<Worked> {
    match action {
        Action::Recover => recover(provisioner, slice).await,
        Action::Apply => apply(provisioner, slice, stack, records).await,
        Action::CleanUp if provisioner.session.run.operation == RunOperation::Destroy => {
            destroy(provisioner, slice).await
        }
        Action::CleanUp => match clean_up(provisioner, slice, stack, records).await {
            Err(error) => clean_up::after_failure(&error).map(|left| Worked::Failed(error, left)),
            done => done,
        },
    }
}

async fn recover(provisioner: &StackProvisioner<'_>, slice: &Slice) -> Result<Worked> {
    let mut ids: BTreeSet<String> =
        provisioner.open.borrow().iter().map(|open| open.intent.logical_id.clone()).collect();
    ids.extend(unfinished_resources(&provisioner.record.borrow()));
    ids.extend(settling_resources(&provisioner.record.borrow()));
    slice.log.plan(provisioner.open.borrow().iter().map(|Open { intent, .. }| {
        let type_name = intent.type_name.clone();
        (intent.logical_id.clone(), PlannedStep { type_name, operation: Work::Settle })
    }));
    let steps = ids.into_iter().map(|id| (id, Vec::new(), 1));
    let end = slice
        .run(provisioner, OtherSteps::Stop, steps, |id| async move {
            let has_calls = provisioner.open.borrow().iter().any(|open| open.intent.logical_id == id);
            if provisioner.finish_open_calls(&id).await? == End::Later {
                return Ok(StepEnd::Later);
            }
            provisioner.record_settled(&id).await?;
            let row = provisioner.record.borrow().row(&id);
            if !has_calls && row.is_some_and(|row| !row.is_unfinished()) {
                return Ok(StepEnd::Unchanged);
            }
            Ok(undo::discard_unfinished(provisioner, &id).await?.did(Work::Settle))
        })
        .await?;
    Ok(Worked::by(end, 0))
}

/// Carries out the plan up to the clean-up, and undoes it if a step fails. `stored` says whether the stack is
/// on record.
async fn apply(
    provisioner: &StackProvisioner<'_>,
    slice: &Slice,
    stack: &StackRef,
    records: &mut StackRecordStore,
) -> Result<Worked> {
    let session = provisioner.session;
    let stored = records.stored("").is_some();
    let exports = Exports { session, record: &provisioner.record, records: records.into() };
    let config = session.invocation.documents(&session.run).read::<RunConfig>().await?;
    let planned = planned(provisioner, &config, stack, stored).await?;
    let (plan, tree) = (&planned.plan, planned.tree()?);
    let undone = session.found.undo.as_ref().filter(|(execution, _)| *execution == session.run.execution);
    let error = if let Some((_, cause)) = undone {
        Error::from_cause(cause)
    } else {
        // Nested stacks are put on record before anything is created in them.
        let nested = begin_nested(plan, &provisioner.record.borrow());
        provisioner.change(nested).await?;
        if !config.deploy()?.service_calls {
            provisioner.service_calls.set(false);
        }
        slice.log.plan(plan.applies.iter().map(|step| (step.logical_id.clone(), step)));
        let early_needs = plan::early_needs(&plan.applies, |id| tree.depends_on(id));
        let settle_later = if config.deploy()?.wait == Wait::Settled {
            BTreeSet::new()
        } else {
            let root = tree.stack("")?;
            let exported = exported_resources(&root.template, &root.conditions);
            plan::settle_later(&plan.applies, &early_needs, &exported)
        };
        let needs = tree.dependencies()?;
        let reads_from_run = config.reads_from_run(&session.key);
        let deploy = &Deploy {
            tree: &tree,
            steps: &plan.applies,
            exports: &exports,
            nested: &plan.nested,
            imports: &plan.imports,
            new_permissions: plan::with_new_permissions(&plan.applies, &needs, reads_from_run),
            new_dependencies: plan::with_new_dependencies(&plan.applies, &needs, reads_from_run),
            settle_later,
            needs,
            existing: &config.deploy()?.stack(&session.key)?.existing,
            adopted: plan
                .applies
                .iter()
                .filter(|step| step.operation == plan::Operation::Adopt)
                .filter_map(|step| Some((step.logical_id.clone(), step.identifier.clone()?)))
                .collect(),
        };
        let steps = plan.applies.iter().zip(early_needs);
        let steps = steps.map(|(step, needs)| (step.logical_id.clone(), needs, step.weight));
        let error =
            match slice
                .run(provisioner, OtherSteps::Stop, steps, |id| async move {
                    deploy.apply(provisioner, &id).await
                })
                .await
            {
                Ok(End::Done) => match check_outputs(provisioner, &tree, &plan.imports).await {
                    Ok(()) => {
                        let record = provisioner.record.borrow();
                        return Ok(Worked::Done { deletes: plan::deletes_in(&tree, &record)?.len() });
                    }
                    Err(error) => error,
                },
                Ok(End::Later) => return Ok(Worked::More { deletes: 0 }),
                Err(error) => error,
            };
        match after_failure(&error, config.deploy()?.rollback) {
            AfterFailure::Raise => return Err(error),
            AfterFailure::Fail => {
                let unfinished = unfinished_resources(&provisioner.record.borrow());
                for logical_id in unfinished {
                    undo::discard_unfinished(provisioner, &logical_id).await?;
                }
                return Ok(Worked::Failed(error, UnfinishedState::Failed));
            }
            AfterFailure::RollBack => {}
        }
        let entry = Entry::Undo { execution: session.run.execution.clone(), cause: error.cause() };
        session.journal.append(vec![entry]).await?;
        error
    };
    match undo::undo(provisioner, slice, plan, undone.is_some()).await {
        Ok(End::Done) => Ok(Worked::Failed(error, UnfinishedState::RolledBack)),
        Ok(End::Later) => Ok(Worked::More { deletes: 0 }),
        Err(second) if after_failure(&second, false) == AfterFailure::Raise => Err(second),
        // The first error is the one reported. What could not be undone is on record as it is.
        Err(second) => Ok(Worked::Failed(error.detail("rollback", second.cause()), UnfinishedState::Failed)),
    }
}

/// Checks that the outputs can be published, and reads attributes that only they use.
async fn check_outputs(
    provisioner: &StackProvisioner<'_>,
    tree: &StackTree<'_>,
    imports: &dyn Imports,
) -> Result<()> {
    for (path, _) in tree.stacks() {
        provisioner.evaluate(imports, |known| tree.outputs(path, known)).await?;
    }
    Ok(())
}

/// Returns the stack with its plan, and puts its id on record. `stored` says whether it was on record.
async fn planned(
    provisioner: &StackProvisioner<'_>,
    config: &RunConfig,
    stack: &StackRef,
    stored: bool,
) -> Result<PlannedStack> {
    let session = provisioner.session;
    note_deploy(&mut provisioner.record.borrow_mut(), stored, &session.stack_id);
    let stack_id = stack_id_of(&provisioner.record.borrow(), &session.stack_id);
    session.invocation.documents(&session.run).planned(config, stack, &stack_id).await
}

async fn destroy(provisioner: &StackProvisioner<'_>, slice: &Slice) -> Result<Worked> {
    let session = provisioner.session;
    let record: Record = provisioner.record.borrow().clone();
    let config = session.invocation.documents(&session.run).read::<RunConfig>().await?;
    let plan = plan::destroy(&session.key, &record, &config.destroy()?.retained())?;
    delete_all(provisioner, slice, &plan.deletes).await
}

async fn clean_up(
    provisioner: &StackProvisioner<'_>,
    slice: &Slice,
    stack: &StackRef,
    records: &mut StackRecordStore,
) -> Result<Worked> {
    let session = provisioner.session;
    let config = session.invocation.documents(&session.run).read::<RunConfig>().await?;
    let planned = planned(provisioner, &config, stack, records.stored("").is_some()).await?;
    let exports = Exports { session, record: &provisioner.record, records: records.into() };
    exports.withdraw_held(stack, &planned.plan.held).await?;
    let tree = planned.tree()?;
    let record: Record = provisioner.record.borrow().clone();
    let deletes = plan::deletes_in(&tree, &record)?;
    delete_all(provisioner, slice, &deletes).await
}

async fn delete_all(provisioner: &StackProvisioner<'_>, slice: &Slice, deletes: &[Step]) -> Result<Worked> {
    allow_late_release(provisioner, deletes.iter().map(|step| step.type_name.as_str())).await?;
    slice.log.plan(deletes.iter().map(|step| (step.id.clone(), step)));
    let steps = deletes.iter().map(|step| (step.id.clone(), step.needs.clone(), step.weight));
    let end = slice
        .run(provisioner, OtherSteps::GoOn, steps, |id| async move {
            match deletes.iter().find(|step| step.id == id) {
                Some(step) => undo::delete(provisioner, step).await,
                None => Ok(StepEnd::Unchanged),
            }
        })
        .await?;
    Ok(Worked::by(end, deletes.len()))
}
