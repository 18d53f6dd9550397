//! Keeps the stack lists of a large run out of the payloads of Step Functions, which are limited in size.
//!
//! A large run deploys its stacks in *waves*, a limited number at a time. A *pass* is one round over all stacks, such
//! as the deploy or the clean-up, and can take several waves. The full lists are in a [`WaveQueue`], a document in S3.
//!
//! [`with_wave_queue`] hides the queue from a handler: it adds the lists to the payload, and moves the lists of the
//! response back into the queue. See [`cdkd_core::run::queue::waves`].

use cdkd_core::Result;
use cdkd_core::digest::Digest;
use cdkd_core::lifecycle::Pending;
use cdkd_core::run::queue::waves::{Pass, StackEnd, WaveQueue};
use cdkd_core::run::{Document as _, Run};
use serde::Deserialize;
use serde_json::{Value, json};

use super::parse_payload;
use crate::Invocation;

/// Calls the handler of a step with the complete payload, and returns its response without the lists that belong in the queue.
pub async fn with_wave_queue(
    mut payload: Value,
    invocation: Invocation,
    handler: fn(Value, Invocation) -> Pending<'static, Result<Value>>,
) -> Result<Value> {
    // A step for a single stack has no lists.
    if payload.get("stack").is_some() {
        return handler(payload, invocation).await;
    }

    let run_of_payload = Run::deserialize(&payload["run"]).ok();
    let stored_queue = match &run_of_payload {
        // An abort must unlock the stacks even if the queue cannot be read. It can find its stacks without the queue.
        Some(run) if payload["action"] == "abort" => read_queue(&invocation, run).await.unwrap_or_default(),
        Some(run) => read_queue(&invocation, run).await?,
        None => None,
    };
    if let Some(queue) = &stored_queue {
        queue.fill_payload(&mut payload);
    }

    let mut response = handler(payload, invocation.clone()).await?;

    // A payload need not have a run. If the response has one, that run is the newer one.
    let run_of_response = Run::deserialize(&response["run"]).ok();
    if let Some(run) = run_of_response.or(run_of_payload) {
        move_lists_to_queue(&invocation, run, stored_queue.as_ref(), &mut response).await?;
    }
    Ok(response)
}

/// Moves the stack lists of a response into the queue, and stores the queue if it has changed.
///
/// The queue is created from the response that has the `levels` of the run, which give the order of its stacks. If the
/// stacks fit into one wave and into a payload, the run gets no queue, and its responses are not changed.
async fn move_lists_to_queue(
    invocation: &Invocation,
    run: Run,
    stored_queue: Option<&WaveQueue>,
    response: &mut Value,
) -> Result<()> {
    let queue = match stored_queue {
        Some(queue) => Some(queue.clone()),
        None => WaveQueue::from_response(&run.execution, response, invocation.settings.stacks_per_wave)?,
    };
    let Some(mut queue) = queue else { return Ok(()) };

    queue.take_lists_from(response)?;
    if stored_queue != Some(&queue) {
        response["run"] = json!(write_queue(invocation, run, &queue).await?);
    }
    Ok(())
}

/// The payload of the action `wave`.
#[derive(Deserialize)]
struct WavePayload {
    run: Run,
    /// The pass over the stacks to which the last wave belonged, such as the deploy or the clean-up.
    #[serde(rename = "phase")]
    pass: Pass,
    /// How the stacks of the last wave have ended.
    results: Vec<StackEnd>,
    /// Whether the run has rollback alarms, and has not begun to watch them yet. The alarms are watched after the
    /// deploy and before the clean-up.
    #[serde(default, rename = "watch")]
    must_watch_alarms: bool,
    /// Whether a run that monitors alarms has failed. It may then delete nothing, and its deletes wait for the next
    /// run.
    #[serde(default, rename = "holdsBack")]
    postpones_deletes: bool,
}

/// Handles the action `wave` of `save-state`: records how the last wave has ended, and chooses the next one.
///
/// The response is one of these:
///
/// - `{run, phase, items}`: `items` are the stacks of the next wave, and `phase` is the pass of that wave. `items` is
///   empty after the last wave.
/// - `{run, phase, items: [], watch: true}`: the pass has ended, and the state machine has to watch the alarms next.
pub async fn next_wave(payload: Value, invocation: &Invocation) -> Result<Value> {
    let WavePayload { run, pass, results, must_watch_alarms, postpones_deletes } =
        parse_payload(payload, "save-state")?;
    let mut queue: WaveQueue = invocation.runs.documents(&run).read_by_digest().await?;
    queue.record_wave_results(results)?;

    let stacks_per_wave = invocation.settings.stacks_per_wave;

    let (pass, mut items) = if must_watch_alarms {
        // `next_wave_of` stays in the pass, and returns an empty wave at its end. So the alarms can be watched after
        // the deploy, before anything is deleted.
        (pass, queue.next_wave_of(pass, stacks_per_wave))
    } else {
        // At the end of a pass, the queue goes on to the next pass, such as from the deploy to the clean-up.
        queue.next_wave(pass, stacks_per_wave)
    };

    if must_watch_alarms && items.is_empty() {
        let run = write_queue(invocation, run, &queue).await?;
        return Ok(json!({ "run": run, "phase": pass, "items": [], "watch": true }));
    }

    if postpones_deletes {
        for item in &mut items {
            // `cleaned` tells a stack in the clean-up whether it may delete resources.
            item.cleaned = false;
        }
    }
    let run = write_queue(invocation, run, &queue).await?;
    Ok(json!({ "run": run, "phase": pass, "items": items }))
}

/// Reads the queue of a run. A small run has none.
async fn read_queue(invocation: &Invocation, run: &Run) -> Result<Option<WaveQueue>> {
    if !run.documents.contains_key(WaveQueue::NAME) {
        return Ok(None);
    }
    invocation.runs.documents(run).read_by_digest().await.map(Some)
}

/// Stores a new version of the queue, and returns the run with the digest of that version. The caller has to pass that
/// run on, because the digest is part of the object's name, and `read_by_digest` takes it from the run.
async fn write_queue(invocation: &Invocation, run: Run, queue: &WaveQueue) -> Result<Run> {
    let part_name = Digest::compute(&queue.encode()).to_string();
    let digest = invocation.runs.documents(&run).write_part(&part_name, queue).await?;
    Ok(run.with_document(WaveQueue::NAME, digest))
}
