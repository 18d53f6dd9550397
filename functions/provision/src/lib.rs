//! `cdkd-provision` carries out a plan, rolls it back when it fails, and deletes resources.
//!
//! | action | does |
//! |---|---|
//! | `recover` | finishes the calls that a dead run left open |
//! | `createEarly` | creates passive resources of a new stack before its producers have ended |
//! | `apply` | creates, updates and replaces resources; if one fails, rolls back what this run did |
//! | `rollBack` | rolls back early creates, or a failed apply that had to wait for those of later stacks |
//! | `restore` | makes the earlier version live again, because an alarm has gone off |
//! | `undo` | finishes that rollback, and deletes what this run has created |
//! | `publishProxy` | gives the proxy stack the new exports before a clean-up that may not take place |
//! | `cleanUp` | deletes resources that the template no longer has, and those that were replaced |
//!
//! Each invocation has a time budget. If work is left near its time limit, it answers `more` and is invoked
//! again. The journal always says what has been done, so an invocation may die at any time.
//! [`cdkd_core::lifecycle`] makes all decisions, and this function connects it to AWS.
//!
//! The *journal* is the stack's write-ahead log of AWS calls. If the stack `App` imports a value from `Network`, then
//! `Network` is a *producer* of `App`. A new `App` need not wait for all of `Network`: it may already create its
//! *passive* resources, which do nothing until others use them, and can be deleted again (see `early`).
//!
//! A *proxy stack* is a small CloudFormation stack that offers the stack's exports to stacks that CloudFormation
//! manages (see `proxy`).
//!
//! `handle` turns the action into a `Job`. The module `session` sets up the engine under the stack's lock, and `jobs` runs it. The
//! engine reaches AWS through `host`, which passes each call to one of the `providers`.

mod alarm_monitoring;
mod cancellation;
mod context;
mod diagnosis;
mod early;
mod exports;
mod host;
mod jobs;
mod macros;
mod offers;
mod owners;
mod progress;
mod providers;
mod proxy;
mod response;
mod secrets;
mod session;

use cdkd_aws::Invocation;
use cdkd_aws::edge::{CaughtError, parse_payload, respond};
use cdkd_core::Result;
use cdkd_core::lifecycle::{RollbackExtent, Worked};
use cdkd_core::run::documents::alarms::{Interrupted, RolledBackStack};
use cdkd_core::run::steps::abort::UnfinishedState;
use cdkd_core::run::steps::prepare::Prepared;
use cdkd_core::run::{Run, StackRef};
use serde::Deserialize;
use serde_json::Value;

use crate::jobs::Job;
use crate::response::{Response, Status};
use crate::session::in_session;

#[derive(Deserialize)]
struct Payload {
    action: Action,
    run: Run,
    stack: StackRef,
    /// For `rollBack`: the error of the stack, if it has one of its own.
    error: Option<CaughtError>,
    /// For `rollBack` and `undo`: whether the resources must stay, because a later stack could not be rolled back and
    /// may use them.
    #[serde(default, rename = "isNeeded")]
    is_needed_by_later_stack: bool,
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

/// Returns `{status, deletes, error?, stack}` for `{action, run, stack}`. See `statemachine/contracts.md`.
pub async fn handle(payload: Value, invocation: Invocation) -> Result<Value> {
    let hint = "start the state machine `cdkd-deploy`, which invokes this function. `action` is one of recover, createEarly, apply, \
         rollBack, restore, undo, publishProxy, cleanUp";
    let Payload { action, run, stack, error, is_needed_by_later_stack } =
        parse_payload(payload, "provision").map_err(|error| error.hint(hint))?;

    let job = match action {
        Action::CreateEarly => return respond(&Box::pin(early::create(&invocation, &run, stack)).await?),
        Action::Recover => Job::Recover,
        Action::Apply => Job::Apply,
        Action::RollBack => Job::RollBack(early::Rollback::new(
            &stack,
            error.as_ref().map(CaughtError::to_error),
            is_needed_by_later_stack,
        )),
        // After an alarm, the rollback has two phases. `restore` carries out only the first, because the other stacks
        // have to restore too before `undo` deletes anything.
        Action::Restore => Job::FinishRollback(RollbackExtent::Restore),
        Action::Undo if is_needed_by_later_stack => Job::FinishRollback(RollbackExtent::WithoutDeletes),
        Action::Undo => Job::FinishRollback(RollbackExtent::Whole),
        Action::PublishProxy => Job::PublishProxy,
        Action::CleanUp => Job::CleanUp,
    };
    let (work_outcome, mut stack) = Box::pin(in_session(&invocation, &run, &stack, &job)).await?;

    let documents = invocation.runs.documents(&run);
    // An apply ends with `Restored` if an alarm has stopped it. The earlier version is then live again as far as
    // possible, but the new resources still exist. `Interrupted` tells later steps that the rollback has yet to be
    // finished, together with that of the other stacks.
    if matches!((&job, &work_outcome), (Job::Apply, Worked::Restored(_))) {
        stack = documents.write_of(&stack, &Interrupted { execution: run.execution.clone() }).await?;
    }

    let mut response = Response::from_work(work_outcome, stack);
    // In a run that watches alarms, a rolled-back stack stays locked, so that *moves* (resources that got another
    // logical id or stack) can still be rolled back. So the status becomes `Done`, and the error is stored in
    // `RolledBackStack`, for the stack's commit to report.
    if let Some(error) = response.error.as_ref().map(CaughtError::to_error)
        && UnfinishedState::from_error(&error) == UnfinishedState::RolledBack
        && watches_alarms(&invocation, &run).await?
    {
        let rolled_back = RolledBackStack { execution: run.execution.clone(), error: error.cause() };
        response.stack = documents.write_of(&response.stack, &rolled_back).await?;
        response.status = Status::Done;
    }
    respond(&response)
}

async fn watches_alarms(invocation: &Invocation, run: &Run) -> Result<bool> {
    let prepared = invocation.runs.documents(run).read_if_written::<Prepared>().await?;
    Ok(prepared.is_some_and(|prepared| prepared.watched_since.is_some()))
}
