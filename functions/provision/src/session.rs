//! Runs a job of `provision` inside a *session*, the time in which one invocation may work on a locked stack. Before
//! the job, this checks the lock, loads the state record and assumes the stack's role. Afterwards it saves the record
//! and the list of finished steps, even if the job has failed.
//!
//! `session.found_journal` is the journal as earlier invocations have left it. Its `changes` are those to the record,
//! `open` has the AWS calls without an outcome, and `intents` counts the calls that were begun.

use std::time::Duration;

use cdkd_aws::Invocation;
use cdkd_aws::store::revisions::Fetched;
use cdkd_aws::store::stack::{Session, StackRecordStore};
use cdkd_core::Result;
use cdkd_core::address::StackPath;
use cdkd_core::lifecycle::{Engine, Settings, StepLog, Worked};
use cdkd_core::name::RoleArn;
use cdkd_core::protocol::call::TimeBudget;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::documents::done::Done;
use cdkd_core::run::documents::plan::PlanDocument;
use cdkd_core::run::early::EarlyPlan;
use cdkd_core::run::stack::role;
use cdkd_core::run::steps::begin::note_first_ownership;
use cdkd_core::run::{Document as _, Run, RunOperation, StackRef};
use cdkd_core::timestamp::Timestamp;

use crate::cancellation::run_cancellable;
use crate::context::Context;
use crate::host::AwsHost;
use crate::jobs::{Job, work};
use crate::progress::Reporter;

/// Returns the time that is kept free at the end of the invocation, to save the records and to answer. It is a fifth of
/// the remaining time, but at least 1.5 and at most 15 seconds.
pub(crate) fn time_margin(invocation: &Invocation) -> Duration {
    (invocation.time_left(Duration::ZERO) / 5).clamp(Duration::from_millis(1500), Duration::from_secs(15))
}

/// Runs a job under the stack's lock. Returns its outcome, and the stack reference to pass to the next step.
pub(crate) async fn in_session(
    invocation: &Invocation,
    run: &Run,
    stack: &StackRef,
    job: &Job<'_>,
) -> Result<(Worked, StackRef)> {
    let margin = time_margin(invocation);
    let documents = invocation.runs.documents(run);

    let session_future = Session::work_on(invocation, run, stack, async |session| {
        run_and_save(invocation, run, session, stack, job, margin).await
    });

    // While the session runs, the stack's plan is fetched ahead. A recovery needs no plan.
    let result_of_session = match job {
        Job::Recover => session_future.await,
        _ => {
            documents
                .while_reading_ahead(stack, |name| name == PlanDocument::NAME, Box::pin(session_future))
                .await
        }
    };

    let (SavedJob { result, stack }, journal_end) = result_of_session?;
    Ok((result?, stack.with_journal(journal_end)))
}

/// A job that has ended, and whose changes are saved.
struct SavedJob {
    /// The job's own result. Even if it is an error, the session ends normally, because the record is up to date.
    result: Result<Worked>,
    /// The stack reference to pass to the next step.
    stack: StackRef,
}

/// Runs the job, and saves the record afterwards. Fails if the job cannot be started, or the save fails.
async fn run_and_save(
    invocation: &Invocation,
    run: &Run,
    session: &Session,
    stack: &StackRef,
    job: &Job<'_>,
    margin: Duration,
) -> Result<SavedJob> {
    let documents = invocation.runs.documents(run);
    let mut records = session.read_records().await?;
    // A rollback with nothing to undo ends here, without the engine and without the stack's role, which may not exist.
    // For example, the producer that was to create the role has failed before this stack has created anything.
    if let Job::RollBack(rollback) = job
        && let Some(worked) = rollback.result_if_untouched(session, records.record.is_empty())
    {
        // Leaving the session declares that the journal's changes are in the record, so they must be saved.
        if !session.found_journal.changes.is_empty() {
            records.save().await?;
        }
        return Ok(SavedJob { result: Ok(worked), stack: stack.clone() });
    }

    let config = documents.read::<RunConfig>().await?;
    if !matches!(job, Job::Apply) {
        // Before a delete, cdkd scans other stacks for uses of the resource. `prepared.json` lists the locks that
        // `prepare` has read. They are loaded here, so that such a scan need not read each lock again.
        documents.recall_locks_of_large_run().await;
    }

    let with_stack_role = Box::pin(assume_and_record_role(session, &config, job, &mut records)).await?;

    // Set up the engine, and run the job while its progress is reported.
    let context = Context::new(session, with_stack_role, records.record.clone(), margin);
    let host = AwsHost::new(&context, records, &config);
    let engine = Engine::new(&host, engine_settings(&context, &config, job), &session.found_journal);

    // After early creates, and in a `rollBack`, the progress keeps listing the steps of the previous invocation.
    let continues_earlier_progress = EarlyPlan::count(stack) > 0 || matches!(job, Job::RollBack(_));
    let reporter = Reporter::new(session, &engine.log, continues_earlier_progress);
    let working = run_cancellable(session, &engine, job, Box::pin(work(&engine, &host, &config, job, stack)));
    let worked = reporter.report_during_work(Box::pin(working)).await;

    // The record is saved even if the job has failed, because the job may have created or deleted resources. The store
    // is the one that `AwsHost::new` has taken above. The engine has changed only the copy of the record in `context`,
    // so the store gets that copy first.
    let mut records = host.exports.record_store.lock().await;
    records.record = context.record.borrow().clone();

    // If the stack has to wait next, nothing else reports its steps for a while, so its progress must be written now.
    // It waits for its producers after early creates, for the rollbacks of other stacks in a failed run with early
    // creates, and for its consumers after `AwaitsConsumers`.
    let waits_for_other_stacks = matches!(job, Job::CreateEarly(_) | Job::RollBack(_))
        || matches!(worked, Ok(Worked::AwaitsConsumers(_)));
    let saving = Box::pin(save(session, stack, &engine.log, &mut records));
    let saved = reporter.report_during_save(waits_for_other_stacks, saving).await;
    match saved {
        Ok(stack) => Ok(SavedJob { result: worked, stack }),
        // If the work has failed too, its error came first and is the one to report.
        Err(error) => Err(worked.err().unwrap_or(error)),
    }
}

/// Returns the invocation with the IAM role for this job. A recovery uses the role on record, a destroy finds the role
/// in the record or the revision, and a deploy uses the role of its settings.
///
/// Except in a recovery, this also saves what the record has to say before the first call (`save_before_first_call`).
async fn assume_and_record_role(
    session: &Session,
    config: &RunConfig,
    job: &Job<'_>,
    records: &mut StackRecordStore,
) -> Result<Invocation> {
    let Session { invocation, key, run, found_journal, .. } = session;

    if matches!(job, Job::Recover) {
        let has_open_calls = !found_journal.open.is_empty();
        let role = role::for_recovery(&records.record, has_open_calls);
        return invocation.acting_as(role.as_ref()).await;
    }

    let role = if run.operation == RunOperation::Destroy {
        let revisions = invocation.state.revisions(key);
        let revision_source = revisions.source(records.all_stored());
        let nothing_fetched_yet = Fetched::new();
        let revision = revisions.read_if_any(&revision_source, nothing_fetched_yet).await?;
        role::for_destroy(&records.record, revision)
    } else {
        config.deploy()?.stack(key)?.role.clone()
    };
    let with_stack_role = invocation.acting_as(role.as_ref()).await?;
    save_before_first_call(session, config, role.as_ref(), records).await?;
    Ok(with_stack_role)
}

/// Saves what a later run has to know if this run dies: the role, the app and expiry of a new stack, and whether a
/// destroy has begun. Nothing is written if the record says all that already.
async fn save_before_first_call(
    session: &Session,
    config: &RunConfig,
    role: Option<&RoleArn>,
    records: &mut StackRecordStore,
) -> Result<()> {
    let Session { key, run, .. } = session;

    // The record is marked as being destroyed before the first delete, so that the mark is there however the run ends.
    let begins_destroy = run.operation == RunOperation::Destroy
        && records.stored(&StackPath::ROOT).is_some_and(|record| !record.is_being_destroyed());
    if begins_destroy {
        records.record.set_being_destroyed(true);
    }

    // A stack that was never deployed gets its app and its expiry now. If the first deploy fails, a prune or the expiry
    // can then still find the resources that it leaves behind.
    let has_new_ownership = match config.deploy().and_then(|task| task.stack(key)) {
        Ok(stack_config) => note_first_ownership(records, stack_config, &session.stack_id),
        // A destroy has no deploy settings to record.
        Err(_) => false,
    };
    // A later run finishes the open calls of this run with the same role.
    let has_new_role = role::record_role_of_run(records, role, &session.stack_id);
    if has_new_role || has_new_ownership || begins_destroy {
        records.save().await?;
    }
    Ok(())
}

/// Saves the records, and writes the `Done` document, which lists the steps of this invocation. Returns the stack with
/// the digest of that document, with which later states of the state machine read it.
async fn save(
    session: &Session,
    stack: &StackRef,
    log: &StepLog,
    records: &mut StackRecordStore,
) -> Result<StackRef> {
    let (saved, written) = futures::join!(records.save(), write_done(session, stack, log));
    saved.and(written)
}

/// Writes the steps that this invocation has finished or failed to a document of the run.
async fn write_done(session: &Session, stack: &StackRef, log: &StepLog) -> Result<StackRef> {
    let finished_steps = log.done.take();
    let failed_steps = log.failed.take();

    // An invocation without steps usually writes nothing. But an earlier try of this invocation may have done all the
    // work and written the document, and then lost its response. The digest of that document still has to be returned.
    let may_have_earlier_try = session.found_journal.intents > 0;
    if finished_steps.is_empty() && failed_steps.is_empty() && !may_have_earlier_try {
        return Ok(stack.clone());
    }

    let done = Done { execution: session.run.execution.clone(), steps: finished_steps, failed: failed_steps };
    let documents = session.invocation.runs.documents(&session.run);
    let name = Done::name(Done::count(stack));

    // `write_or_merge` calls `merge` only if the document exists. An earlier try of this invocation has then done a part of
    // the work, but its response was lost.
    let merge = |mut earlier: Done, current: Done| {
        earlier.steps.extend(current.steps);
        earlier.failed.extend(current.failed);
        let must_write = true;
        (earlier, must_write)
    };
    let (_, stack_with_digest) = documents.write_or_merge(stack, &name, done, merge).await?;
    Ok(stack_with_digest)
}

/// Returns the engine's time limit, and the facts that decide through which API it provisions resources.
fn engine_settings(context: &Context<'_>, config: &RunConfig, job: &Job<'_>) -> Settings {
    let Session { key, nonce, .. } = context.session;
    let invocation = &context.acting;
    // The engine looks for the name of this role in a refusal, to recognize that the role lacks a permission.
    let role_arn = invocation.settings.exec_role.as_deref().unwrap_or_default();
    let role_name = role_arn.rsplit('/').next().unwrap_or_default();
    // A recovery finishes the calls of an earlier run, about which the options of this run say nothing.
    let routing_config = if matches!(job, Job::Recover) { None } else { Some(config) };

    Settings {
        budget: TimeBudget {
            key: key.clone(),
            nonce: nonce.clone(),
            ends: invocation.deadline - context.margin,
            acting_role: role_name.to_owned(),
            // The engine replaces this with its own deadline for retrying the delete of a resource that is in use.
            in_use_until: Timestamp::EPOCH,
        },
        routing: invocation.settings.routing(key, routing_config),
        permission_delay: invocation.settings.permission_delay,
    }
}
