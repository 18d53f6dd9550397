//! `cdkd-save-state` does the bookkeeping of a run: it locks the stacks, lets runs and stacks wait for each other,
//! saves the state records, and unlocks. The *line* is the queue of runs that wait for locks. A stack's *turn* comes
//! when the stacks that it depends on are done, and *early creates* are those that it makes before then.
//!
//! | action | does |
//! |---|---|
//! | `reservePlace` | gives a deploy its place in line before it reads its assembly |
//! | `joinLine` | adds to that place the stacks that the deploy will lock, before it publishes its assets |
//! | `begin` | locks the stacks and reads their records: all or none; or says how long the run has to wait |
//! | `move` | gives resources their new logical ids and stacks in the records |
//! | `wave` | returns the stacks of a large run that have their turn next |
//! | `wait` | lets a stack wait for those before it |
//! | `signal` | tells the stacks that wait for one how it has ended |
//! | `awaitConsumers` | lets a stack that has failed wait until later ones have rolled back their early creates |
//! | `signalProducers` | tells the stacks that wait in `awaitConsumers` whether anything is left of a later stack |
//! | `publish` | makes the outputs of a stack visible after its apply |
//! | `stage` | replaces `publish` in a run that watches alarms: only the stacks of that run see the outputs |
//! | `watch` | looks at the alarms of a deploy |
//! | `moveBack` | rolls the moves back after an alarm |
//! | `publishStaged` | makes the outputs of all staged stacks visible |
//! | `commit` | saves the record and the template of a stack, and unlocks it |
//! | `abort` | records the actual state of one stack or of all, unlocks, and returns the error of the execution |
//! | `release` | unlocks stacks that are unchanged or were not started |
//! | `finish` | writes the result, and returns the response of the execution |
//! | `convert` | takes stacks over from a newer version of the cdkd command line tool |
//! | `unlock` | breaks a lock, at a user's request |
//! | `restore` | brings back a record that somebody has deleted, damaged or replaced, at a user's request |
//! | `sweep` | unlocks the stacks of one execution, or of any, that ended without doing so |
//! | `notify` | tells topics that a run has ended |
//!
//! [`cdkd_core::run`] decides what each action does. This function carries it out. Start with `carry_out`, which
//! leads from each action to its module.

mod ending;
mod locking;
mod saving;
mod scheduled;

use cdkd_aws::Invocation;
use cdkd_aws::edge::large_runs::{next_wave, with_wave_queue};
use cdkd_aws::edge::{parse_payload, respond};
use cdkd_aws::tasks::concurrently;
use cdkd_core::input::{check_fields, forms};
use cdkd_core::run::queue::line::Position;
use cdkd_core::run::{Run, StackRef};
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, Error, Result};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::ending::{abort, finish, notify};
use crate::locking::line::Line;
use crate::locking::{begin, early, turn, unlock};
use crate::saving::{alarm_monitoring, commit, convert, moves, restore, stage};
use crate::scheduled::sweep;

/// How many stacks are worked on at once. Each reads and writes a few documents.
const AT_ONCE: usize = 40;
/// The hint for a payload that cannot be read.
const USAGE_HINT: &str = "start the state machine `cdkd-deploy`, which invokes this function. `action` is one of reservePlace, joinLine, \
    begin, move, wave, wait, signal, awaitConsumers, signalProducers, \
    publish, stage, watch, moveBack, publishStaged, commit, abort, release, finish, convert, unlock, restore, sweep, notify";

#[derive(Deserialize)]
#[serde(tag = "action", rename_all = "camelCase")]
enum Payload {
    ReservePlace(Position),
    JoinLine {
        run: Run,
        stacks: Vec<StackRef>,
        started: Timestamp,
    },
    Begin(begin::Payload),
    Move {
        run: Run,
        stacks: Vec<StackRef>,
    },
    Wait(turn::WaitPayload),
    Signal(turn::SignalPayload),
    AwaitConsumers(early::Payload),
    SignalProducers {
        run: Run,
        stack: StackRef,
    },
    Publish {
        run: Run,
        stack: StackRef,
    },
    Stage {
        run: Run,
        stack: StackRef,
    },
    Watch(alarm_monitoring::Payload),
    MoveBack {
        run: Run,
        stacks: Vec<StackRef>,
    },
    PublishStaged {
        run: Run,
        stacks: Vec<StackRef>,
    },
    Commit(commit::Payload),
    Abort(abort::Payload),
    #[serde(rename = "release")]
    UnlockUnused(abort::UnlockUnused),
    Finish(finish::Payload),
    Convert(convert::Payload),
    Unlock(StackRef),
    Restore(restore::Payload),
    Sweep(sweep::Payload),
    Notify(notify::Payload),
}

/// See `statemachine/contracts.md` for payloads and responses.
pub async fn handle(payload: Value, invocation: Invocation) -> Result<Value> {
    // A large run deploys a limited number of stacks at a time (a wave), and keeps its lists of stacks in S3, because payloads
    // are limited in size. For all other actions, `with_wave_queue` puts these lists into the payload.
    if payload["action"] == "wave" {
        return next_wave(payload, &invocation).await;
    }
    with_wave_queue(payload, invocation, |payload, invocation| Box::pin(step(payload, invocation))).await
}

/// Checks and parses the payload, and carries out its action.
async fn step(payload: Value, invocation: Invocation) -> Result<Value> {
    // People invoke these actions too, and may misspell a field. The state machines write the payloads of all others.
    // So a payload without an action comes from a person. It is checked like `unlock`, and cannot be parsed below.
    match payload["action"].as_str() {
        Some("unlock") | None => check_fields(&payload, &forms::UNLOCK)?,
        Some("restore") => check_fields(&payload, &forms::RESTORE)?,
        Some("sweep") => check_fields(&payload, &forms::SWEEP)?,
        Some("notify") => check_fields(&payload, &forms::NOTIFY)?,
        Some(_) => {}
    }

    let payload: Payload = parse_payload(payload, "save-state").map_err(|error| error.hint(USAGE_HINT))?;
    carry_out(payload, &invocation).await
}

async fn carry_out(payload: Payload, invocation: &Invocation) -> Result<Value> {
    match payload {
        // The run waits in line, and locks its stacks.
        Payload::ReservePlace(position) => {
            respond_empty(locking::line::reserve_position(invocation, position).await)
        }
        Payload::JoinLine { run, stacks, started } => {
            let line = Line::read(invocation, Position { started, execution: run.execution.clone() }).await?;
            let is_behind = line.join(invocation, &run, stacks.iter().map(StackRef::key).collect()).await?;
            Ok(json!({ "isBehind": is_behind }))
        }
        Payload::Begin(payload) => respond(&begin::begin(payload, invocation).await?),

        // Its stacks wait for each other.
        Payload::Wait(payload) => respond_empty(turn::wait(payload, invocation).await),
        Payload::Signal(payload) => respond_empty(turn::signal(&payload, invocation).await),
        Payload::AwaitConsumers(payload) => respond_empty(early::await_consumers(payload, invocation).await),
        Payload::SignalProducers { run, stack } => {
            respond_empty(early::signal_producers(invocation, &run, &stack).await)
        }

        // The run saves what it has done.
        Payload::Move { run, stacks } => {
            Box::pin(moves::make_moves(invocation, &run, &stacks)).await?;
            Ok(json!({ "run": run }))
        }
        Payload::Publish { run, stack } => {
            respond(&Box::pin(commit::publish(invocation, &run, stack)).await?)
        }
        Payload::Commit(payload) => respond(&Box::pin(commit::commit(payload, invocation)).await?),
        Payload::Convert(payload) => respond(&Box::pin(convert::convert(payload, invocation)).await?),

        // A run with rollback alarms publishes its outputs only after the monitoring time.
        Payload::Stage { run, stack } => {
            let stack = Box::pin(stage::stage(invocation, &run, &stack)).await?;
            respond(&commit::PublishResponse { stack })
        }
        Payload::Watch(payload) => respond(&Box::pin(alarm_monitoring::watch(payload, invocation)).await?),
        Payload::MoveBack { run, stacks } => {
            respond_empty(Box::pin(moves::move_back(invocation, &run, &stacks)).await)
        }
        Payload::PublishStaged { run, stacks } => {
            respond_empty(stage::publish_all(invocation, &run, &stacks).await)
        }

        // The run ends.
        Payload::Abort(payload) => respond(&abort::abort(payload, invocation).await?),
        Payload::UnlockUnused(payload) => respond_empty(abort::unlock_unused(&payload, invocation).await),
        Payload::Finish(payload) => respond(&finish::finish(payload, invocation).await?),

        // A person, an event or the schedule asks for these.
        Payload::Unlock(stack) => respond(&unlock::unlock(&stack, invocation).await?),
        Payload::Restore(payload) => respond(&Box::pin(restore::restore(payload, invocation)).await?),
        Payload::Sweep(payload) => respond(&sweep::sweep(payload, invocation).await?),
        Payload::Notify(payload) => respond(&notify::notify(payload, invocation).await?),
    }
}

/// Returns the response of an action that has nothing to report.
fn respond_empty(outcome: Result<()>) -> Result<Value> {
    outcome.map(|()| json!({}))
}

/// Does the same work for each item, several at a time. Returns the results in the order of the items. Each
/// is finished, even if another one fails.
async fn each<'a, T, F: Future>(items: &'a [T], work: impl FnMut(&'a T) -> F) -> Vec<F::Output> {
    concurrently(AT_ONCE, items.iter().map(work)).await
}

/// Succeeds if all results are `Ok`. Otherwise returns the first error, and prefers a retryable one, so that the whole
/// step is tried again.
fn all_of(outcomes: Vec<Result<()>>) -> Result<()> {
    Error::first(outcomes.into_iter().filter_map(Result::err).collect())
}

/// Takes the result of reading a run's document, and returns `None` if the document is missing, malformed or was
/// changed. A run that has failed can do without it.
fn ignore_if_changed<T>(read: Result<T>) -> Result<Option<T>> {
    match read {
        Err(error) if matches!(error.code(), Code::RunDocumentChanged | Code::InvalidState) => Ok(None),
        other => other.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads_are_read_as_the_state_machines_write_them() {
        let run = json!({
            "execution": "arn:e", "name": "e", "operation": "deploy", "dryRun": false, "documents": {"run.json": "ab"},
        });
        let stack =
            json!({"stack": "Web", "region": "us-east-1", "nonce": "n", "documents": {"ended.json": "cd"}});
        let caught = json!({"Error": "StackLocked", "Cause": "c"});
        let counts = json!({"create": 12, "unchanged": 84});
        let summary = json!({"stack": "Web", "region": "us-east-1", "outcome": "deployed", "counts": counts});
        let not_started = json!({"stack": "Db", "region": "us-east-1", "outcome": "notStarted"});
        let payloads = [
            json!({"action": "begin", "run": run, "stacks": [stack], "started": 7}),
            json!({"action": "begin", "execution": "arn:e", "name": "e", "input": {"stacks": ["Web"]}, "started": 7}),
            json!({"action": "wait", "run": run, "stack": stack, "phase": "cleanUp", "after": ["Db/us-east-1"], "token": "t"}),
            json!({"action": "signal", "run": run, "stack": stack, "succeeded": true, "turn": {"phase": "deploy", "followers": []}}),
            json!({"action": "publish", "run": run, "stack": stack}),
            json!({"action": "stage", "run": run, "stack": stack}),
            json!({"action": "watch", "run": run, "until": null, "error": caught}),
            json!({"action": "moveBack", "run": run, "stacks": [stack]}),
            json!({"action": "publishStaged", "run": run, "stacks": [stack]}),
            json!({"action": "commit", "run": run, "stack": stack}),
            json!({"action": "abort", "run": run, "stack": stack, "error": caught}),
            json!({"action": "abort", "run": run, "stacks": [], "error": {"Error": "States.Timeout"}}),
            json!({"action": "release", "run": run, "stacks": [stack]}),
            json!({"action": "finish", "run": run, "stacks": [stack], "rows": [summary, not_started], "error": null}),
            json!({"action": "unlock", "stack": "Web", "region": "us-east-1"}),
            json!({"action": "sweep"}),
            json!({"action": "notify", "execution": "arn:e"}),
        ];
        for payload in payloads {
            let read = serde_json::from_value::<Payload>(payload.clone());
            assert!(read.is_ok(), "{payload}: {:?}", read.err());
        }
        serde_json::from_value::<Payload>(json!({"action": "commit", "run": run})).map(drop).unwrap_err();
    }
}
