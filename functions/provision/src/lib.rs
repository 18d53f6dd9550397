//! `cdkd-provision` carries out a plan, undoes it when it fails, and deletes resources.
//!
//! | action | does |
//! |---|---|
//! | `recover` | finishes the calls that a dead run left open |
//! | `createEarly` | creates passive resources of a new stack before its producers have ended |
//! | `apply` | creates, updates and replaces resources; if one fails, undoes what this run did |
//! | `rollBack` | undoes early creates, or a failed apply that had to wait for those of later stacks |
//! | `restore` | makes the earlier version live again, because an alarm has gone off |
//! | `undo` | finishes that rollback, and deletes what this run has created |
//! | `publishProxy` | gives the proxy stack the new exports before a clean-up that may not take place |
//! | `cleanUp` | deletes resources that the template no longer has, and those that were replaced |
//!
//! Each invocation has a time budget. If work is left near its time limit, it answers `more` and is invoked
//! again. The journal always says what has been done, so an invocation may die at any time.
//! [`cdkd_core::lifecycle`] makes all decisions, and this function connects it to AWS.

mod context;
mod diagnosis;
mod early;
mod exports;
mod host;
mod macros;
mod offers;
mod owners;
mod progress;
mod providers;
mod proxy;
mod secrets;
mod watch;

use std::time::Duration;

use cdkd_aws::Invocation;
use cdkd_aws::edge::{CaughtError, parse_payload, respond};
use cdkd_aws::store::revisions::Fetched;
use cdkd_aws::store::stack::{Session, StackRecordStore};
use cdkd_core::lifecycle::{
    Adoption, DeployOptions, Engine, Host as _, Settings, StepLog, UndoScope, Worked,
};
use cdkd_core::protocol::call::TimeBudget;
use cdkd_core::run::documents::adoption::ProbedAttributes;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::early::EarlyPlan;
use cdkd_core::run::stack::PlannedStack;
use cdkd_core::run::stack_role;
use cdkd_core::run::steps::abort::UnfinishedState;
use cdkd_core::run::steps::apply::{Done, is_raised};
use cdkd_core::run::steps::begin::note_first_ownership;
use cdkd_core::run::steps::begin::{note_deploy, stack_id_of};
use cdkd_core::run::steps::clean_up;
use cdkd_core::run::steps::prepare::Prepared;
use cdkd_core::run::steps::resolve::PlanDocument;
use cdkd_core::run::steps::watch::{Interrupted, Undone, error_of_stack};
use cdkd_core::run::{Document as _, Run, RunOperation, StackRef};
use cdkd_core::{Error, Result, plan};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::context::Context;
use crate::host::AwsHost;
use crate::progress::Reporter;

#[derive(Deserialize)]
struct Payload {
    action: Action,
    run: Run,
    stack: StackRef,
    /// For `rollBack`: the error of the stack, if it has one of its own.
    error: Option<CaughtError>,
    /// For `rollBack` and `undo`: whether the resources have to stay for a later stack.
    #[serde(default, rename = "isNeeded")]
    is_needed: bool,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Action {
    Recover,
    CreateEarly,
    Apply,
    RollBack,
    Restore,
    Undo,
    PublishProxy,
    CleanUp,
}

/// What an invocation does under the lock of its stack.
enum Job<'j> {
    Recover,
    CreateEarly(&'j early::Round<'j>),
    Apply,
    RollBack(early::Rollback),
    Undo(UndoScope),
    PublishProxy,
    CleanUp,
}

#[derive(Serialize)]
struct Response {
    status: Status,
    /// How many resources are to be deleted. This is 0 until it is known.
    deletes: usize,
    /// The error with which the stack fails. With `done`, the stack is rolled back, and stays locked because the run watches alarms.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<CaughtError>,
    /// Whether the stack has an error, and is not rolled back yet because later stacks may have started early.
    #[serde(rename = "awaitsConsumers", skip_serializing_if = "std::ops::Not::not")]
    awaits_consumers: bool,
    stack: StackRef,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
enum Status {
    /// Work is left, so the function has to be invoked again.
    More,
    /// Further early creates have their values, so the next round has to be planned.
    Outdated,
    Done,
    Failed,
}

impl Response {
    const fn new(status: Status, stack: StackRef) -> Self {
        Self { status, deletes: 0, error: None, awaits_consumers: false, stack }
    }

    fn of(worked: Worked, stack: StackRef) -> Self {
        match worked {
            Worked::Unfinished { deletes } => Self { deletes, ..Self::new(Status::More, stack) },
            Worked::Done { deletes } => Self { deletes, ..Self::new(Status::Done, stack) },
            Worked::Failed(error, left) => {
                let error = error.detail("outcome", left.name());
                Self { error: Some(CaughtError::from(&error)), ..Self::new(Status::Failed, stack) }
            }
            Worked::Restored(error) => {
                Self { error: Some(CaughtError::from(&error)), ..Self::new(Status::Done, stack) }
            }
            Worked::AwaitsConsumers(error) => Self {
                error: Some(CaughtError::from(&error)),
                awaits_consumers: true,
                ..Self::new(Status::Done, stack)
            },
        }
    }
}

/// Returns `{status, deletes, error?, stack}` for `{action, run, stack}`. See `docs/contracts.md`.
pub async fn handle(payload: Value, invocation: Invocation) -> Result<Value> {
    let hint =
        "`action` is one of recover, createEarly, apply, rollBack, restore, undo, publishProxy, cleanUp";
    let Payload { action, run, stack, error, is_needed } =
        parse_payload(payload, "provision").map_err(|error| error.hint(hint))?;
    let job = match action {
        Action::CreateEarly => return respond(&Box::pin(early::create(&invocation, &run, stack)).await?),
        Action::Recover => Job::Recover,
        Action::Apply => Job::Apply,
        Action::RollBack => {
            Job::RollBack(early::Rollback::new(&stack, error.as_ref().map(CaughtError::explain), is_needed))
        }
        Action::Restore => Job::Undo(UndoScope::Restore),
        Action::Undo if is_needed => Job::Undo(UndoScope::WithoutDeletes),
        Action::Undo => Job::Undo(UndoScope::Whole),
        Action::PublishProxy => Job::PublishProxy,
        Action::CleanUp => Job::CleanUp,
    };
    let (worked, mut stack) = Box::pin(in_session(&invocation, &run, &stack, &job)).await?;

    let documents = invocation.runs.documents(&run);
    if matches!((&job, &worked), (Job::Apply, Worked::Restored(_))) {
        stack = documents.write_of(&stack, &Interrupted { execution: run.execution.clone() }).await?;
    }

    let mut response = Response::of(worked, stack);
    let is_rolled_back = |error: &Error| UnfinishedState::of_error(error) == UnfinishedState::RolledBack;
    // In a run that watches alarms, a rolled-back stack stays locked, so that moves can still be taken back.
    // Its commit reports the error.
    if let Some(error) = response.error.as_ref().map(CaughtError::explain).filter(is_rolled_back)
        && documents
            .read_if_written::<Prepared>()
            .await?
            .is_some_and(|prepared| prepared.watched_since.is_some())
    {
        let undone = Undone { execution: run.execution.clone(), error: error.cause() };
        response.stack = documents.write_of(&response.stack, &undone).await?;
        response.status = Status::Done;
    }
    respond(&response)
}

/// Returns the time that is kept free to save the records and to answer: a fifth, but 1.5 to 15 seconds.
fn margin_of(invocation: &Invocation) -> Duration {
    (invocation.left(Duration::ZERO) / 5).clamp(Duration::from_millis(1500), Duration::from_secs(15))
}

/// Does a job under the lock of the stack. Returns its end, and the stack as the next step needs it.
async fn in_session(
    invocation: &Invocation,
    run: &Run,
    stack: &StackRef,
    job: &Job<'_>,
) -> Result<(Worked, StackRef)> {
    let margin = margin_of(invocation);
    let documents = invocation.runs.documents(run);
    let worked = Session::work_on(invocation, run, stack, async |session| {
        let mut records = session.record().await?;
        if let Job::RollBack(rollback) = job
            && let Some(worked) = rollback.without_calls(session, records.record.is_empty())
        {
            // Leaving the session says that the journal is on record.
            if !session.found.changes.is_empty() {
                records.save().await?;
            }
            return Ok(Ok((worked, stack.clone())));
        }
        let config = documents.read::<RunConfig>().await?;
        if !matches!(job, Job::Apply) {
            documents.recall_locks_of_large_run().await;
        }
        let acting = Box::pin(assume_role(session, &config, job, &mut records)).await?;
        let context = Context::new(session, acting, records.record.clone(), margin);
        let host = AwsHost::new(&context, records, &config);
        let engine = Engine::new(&host, settings_of(&context, &config, job), &session.found);
        let continues = EarlyPlan::count(stack) > 0 || matches!(job, Job::RollBack(_));
        let reporter = Reporter::new(session, &engine.log, continues);
        let worked = reporter.follow(Box::pin(work(&engine, &host, &config, job, stack))).await;
        let waits_next = matches!(job, Job::CreateEarly(_) | Job::RollBack(_))
            || matches!(worked, Ok(Worked::AwaitsConsumers(_)));
        // The record has to say what is true, even after a failure.
        let mut records = host.exports.records.lock().await;
        records.record = context.record.borrow().clone();
        match reporter.end(waits_next, Box::pin(save(session, stack, &engine.log, &mut records))).await {
            Ok(stack) => Ok(worked.map(|worked| (worked, stack))),
            // If the work has failed too, its error came first and is the one to report.
            Err(error) => Err(worked.err().unwrap_or(error)),
        }
    });
    let worked = match job {
        Job::Recover => worked.await,
        _ => documents.while_reading_ahead(stack, |name| name == PlanDocument::NAME, Box::pin(worked)).await,
    };
    // The outer result is that of the session and the save, and the inner one that of the work.
    let (worked, journal) = worked?;
    let (worked, stack) = worked?;
    Ok((worked, stack.with_journal(journal)))
}

/// Returns the invocation with the role of this step. That role is on record before the first call, for whoever finishes the calls.
async fn assume_role(
    session: &Session,
    config: &RunConfig,
    job: &Job<'_>,
    records: &mut StackRecordStore,
) -> Result<Invocation> {
    let Session { invocation, key, run, found, .. } = session;
    if matches!(job, Job::Recover) {
        let role = stack_role::of_recovery(&records.record, !found.open.is_empty());
        return invocation.acting_as(role.as_ref()).await;
    }
    let role = if run.operation == RunOperation::Destroy {
        let revisions = invocation.state.revisions(key);
        let source =
            revisions.source(records.all_stored().iter().map(|(path, record)| (path.as_str(), record)));
        stack_role::of_destroy(&records.record, revisions.read_if_any(&source, Fetched::new()).await?)
    } else {
        config.deploy()?.stack(key)?.role.clone()
    };
    let acting = invocation.acting_as(role.as_ref()).await?;
    // The mark is stored before the first delete, so that it is there however the run ends.
    let begins_destroy = run.operation == RunOperation::Destroy
        && records.stored("").is_some_and(|record| !record.is_being_destroyed());
    if begins_destroy {
        records.record.set_being_destroyed(true);
    }
    let of_stack = config.deploy().and_then(|task| task.stack(key));
    let has_new_ownership =
        of_stack.is_ok_and(|config| note_first_ownership(records, config, &session.stack_id));
    if stack_role::note(records, role.as_ref(), &session.stack_id) || has_new_ownership || begins_destroy {
        records.save().await?;
    }
    Ok(acting)
}

/// Saves the records and writes down what the invocation did. Returns the stack with the digest of that
/// document, for later steps.
async fn save(
    session: &Session,
    stack: &StackRef,
    log: &StepLog,
    records: &mut StackRecordStore,
) -> Result<StackRef> {
    let (saved, written) = futures::join!(records.save(), write_done(session, stack, log));
    saved.and(written)
}

async fn write_done(session: &Session, stack: &StackRef, log: &StepLog) -> Result<StackRef> {
    let steps = log.done.take();
    let failed = log.failed.take();
    // An earlier try of this invocation may have done all of its work, and written that down.
    if steps.is_empty() && failed.is_empty() && session.found.intents == 0 {
        return Ok(stack.clone());
    }
    let done = Done { execution: session.run.execution.clone(), steps, failed };
    let documents = session.invocation.runs.documents(&session.run);
    let name = Done::name(Done::count(stack));
    // An earlier try of this invocation did a part of the work, but its response was lost.
    let both = |mut earlier: Done, now: Done| {
        earlier.steps.extend(now.steps);
        earlier.failed.extend(now.failed);
        (earlier, true)
    };
    Ok(documents.write_once(stack, &name, done, both).await?.1)
}

fn settings_of(context: &Context<'_>, config: &RunConfig, job: &Job<'_>) -> Settings {
    let Session { key, nonce, .. } = context.session;
    let invocation = &context.acting;
    let millis = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
    let role = invocation.settings.exec_role.as_deref().unwrap_or_default();
    Settings {
        budget: TimeBudget {
            key: key.clone(),
            nonce: nonce.clone(),
            ends: invocation.deadline.saturating_sub(millis(context.margin)),
            acting_role: role.rsplit('/').next().unwrap_or_default().to_owned(),
            in_use_until: 0,
        },
        // The options of this run say nothing about the calls of an earlier one.
        routing: invocation
            .settings
            .routing(key, if matches!(job, Job::Recover) { None } else { Some(config) }),
        permission_delay: millis(invocation.settings.permission_delay),
    }
}

async fn work(
    engine: &Engine<'_>,
    host: &AwsHost<'_>,
    config: &RunConfig,
    job: &Job<'_>,
    stack: &StackRef,
) -> Result<Worked> {
    let Session { run, key, .. } = host.exports.session;
    match job {
        // All stacks of a run are recovered in one state, so only the error can say which has failed.
        Job::Recover => engine
            .recover()
            .await
            .map_err(|error| error.detail("stack", key.stack.as_str()).detail("region", key.region.as_str())),
        Job::Apply => Box::pin(apply(engine, host, config, stack)).await,
        Job::CreateEarly(round) => Box::pin(round.work(engine, host, config)).await,
        Job::RollBack(rollback) => Box::pin(rollback.work(engine, host, config, stack)).await,
        Job::Undo(scope) => Box::pin(undo(engine, host, config, stack, error_of_stack(), *scope)).await,
        Job::CleanUp if run.operation == RunOperation::Destroy => {
            let task = config.destroy()?;
            let plan = plan::destroy(key, &host.record().borrow(), &task.retained())?;
            let has_proxy =
                host.record().borrow().proxy().has_any() || host.record().borrow().proxy_keeps_id();
            let delete = Box::pin(engine.destroy(plan.deletes));
            if has_proxy && !task.retain_all {
                Box::pin(host.exports.destroy_with_proxy(delete)).await
            } else {
                delete.await
            }
        }
        Job::PublishProxy => match Box::pin(publish_proxy(host, config, stack, job)).await {
            Ok(_) => Ok(Worked::Done { deletes: 0 }),
            Err(error) => Err(error.detail("outcome", UnfinishedState::DeletesPending.name())),
        },
        Job::CleanUp => Box::pin(delete_left_over(engine, host, config, stack))
            .await
            .or_else(|error| clean_up::after_failure(&error).map(|left| Worked::Failed(error, left))),
    }
}

async fn apply(
    engine: &Engine<'_>,
    host: &AwsHost<'_>,
    config: &RunConfig,
    stack: &StackRef,
) -> Result<Worked> {
    let exports = &host.exports;
    let Session { key, found, .. } = host.exports.session;
    let planned = planned(host, config, stack).await?;
    let deploy = config.deploy()?;
    let Session { invocation, run, .. } = exports.session;
    let probed = invocation.runs.documents(run).read_if_written::<ProbedAttributes>().await?;
    let adoption =
        deploy.stack(key)?.adopted.as_ref().map(|stack| Adoption { stack, probed: probed.as_deref() });
    let options = DeployOptions { adoption, ..options_of(exports.session, config)? };
    let tree = planned.tree()?;
    let plan = &planned.plan;
    if adoption.is_some_and(|adoption| adoption.stack.keeps_id) {
        exports.note_kept_id().await?;
    }
    let applied = Box::pin(engine.apply(&tree, plan, &options));
    let Some(proxy) = &plan.proxy else { return applied.await };
    if let Some(adopted) = &deploy.stack(key)?.adopted {
        // The stack of CloudFormation becomes the proxy stack at the end of the adoption.
        exports.note_proxy(proxy.settings).await?;
        exports.note_read_outputs(&adopted.read_outputs).await?;
        return applied.await;
    }
    let worked = match Box::pin(exports.open_proxy(plan, proxy)).await {
        Ok(()) => applied.await?,
        // Only an invocation that has made no call so far can say that everything is as before.
        Err(error) if is_raised(&error) || found.intents > 0 => return Err(error),
        Err(error) => Worked::Failed(error, UnfinishedState::RolledBack),
    };
    Ok(match worked {
        // At least one delete is reported so that the clean-up runs, because that gives the proxy stack the
        // new exports.
        Worked::Done { deletes } => Worked::Done { deletes: deletes.max(1) },
        Worked::Failed(_, UnfinishedState::RolledBack) => {
            Box::pin(exports.restore_proxy(stack, proxy)).await;
            worked
        }
        other => other,
    })
}

async fn undo(
    engine: &Engine<'_>,
    host: &AwsHost<'_>,
    config: &RunConfig,
    stack: &StackRef,
    error: Error,
    scope: UndoScope,
) -> Result<Worked> {
    let plan = planned(host, config, stack).await?.plan;
    let options = options_of(host.exports.session, config)?;
    let worked = Box::pin(engine.roll_back(&plan, &options, error, scope)).await?;
    if let (Some(proxy), Worked::Failed(_, UnfinishedState::RolledBack)) = (&plan.proxy, &worked) {
        Box::pin(host.exports.restore_proxy(stack, proxy)).await;
    }
    Ok(worked)
}

fn options_of<'a>(session: &'a Session, config: &'a RunConfig) -> Result<DeployOptions<'a>> {
    let Session { run, key, found, .. } = session;
    let deploy = config.deploy()?;
    Ok(DeployOptions {
        execution: &run.execution,
        rollback: deploy.options.rollback,
        wait: deploy.options.wait,
        reads_from_run: config.reads_from_run(key),
        adoption: None,
        macro_check: deploy.stack(key)?.macro_check(),
        restoration: deploy.stack(key)?.restoration.as_ref(),
        undo: found.undo.as_ref(),
    })
}

/// Gives the proxy stack, if there is one, what the stack has published. Returns the stack with its plan.
async fn publish_proxy(
    host: &AwsHost<'_>,
    config: &RunConfig,
    stack: &StackRef,
    job: &Job<'_>,
) -> Result<PlannedStack> {
    let mut planned = planned(host, config, stack).await?;
    // The stack of CloudFormation becomes the proxy stack only at the end of an adoption.
    if config.deploy()?.stack(&host.exports.session.key)?.adopted.is_some() {
        planned.plan.proxy = None;
    }
    if let Some(proxy) = &planned.plan.proxy {
        Box::pin(host.exports.publish_proxy(&planned.plan, proxy, matches!(job, Job::CleanUp))).await?;
    }
    Ok(planned)
}

/// Carries out the clean-up of a deploy.
async fn delete_left_over(
    engine: &Engine<'_>,
    host: &AwsHost<'_>,
    config: &RunConfig,
    stack: &StackRef,
) -> Result<Worked> {
    let exports = &host.exports;
    let planned = Box::pin(publish_proxy(host, config, stack, &Job::CleanUp)).await?;
    let plan = &planned.plan;
    let proxy = planned.plan.proxy.as_ref();
    exports.withdraw_held(stack, &plan.held).await?;
    let options = options_of(exports.session, config)?;
    let worked = Box::pin(engine.clean_up(&planned.tree()?, plan, &options)).await?;
    if let (Some(proxy), Worked::Done { .. }) = (proxy, &worked) {
        Box::pin(exports.close_proxy(plan, proxy)).await?;
    }
    Ok(worked)
}

/// Returns the stack with its plan, and puts its id on record.
async fn planned(host: &AwsHost<'_>, config: &RunConfig, stack: &StackRef) -> Result<PlannedStack> {
    let session = host.exports.session;
    let stack_id = note_stack_id(host).await;
    session.invocation.runs.documents(&session.run).planned(config, stack, &stack_id).await
}

/// Returns the `AWS::StackId`, which it puts on record.
async fn note_stack_id(host: &AwsHost<'_>) -> String {
    let session = host.exports.session;
    let is_stored = host.exports.records.lock().await.stored("").is_some();
    note_deploy(&mut host.record().borrow_mut(), is_stored, &session.stack_id);
    stack_id_of(&host.record().borrow(), &session.stack_id)
}
