//! Keeps the stack lists of a large run out of the payloads of Step Functions, which are limited in size.
//!
//! A large run deploys its stacks in *waves*, a limited number at a time. The full lists are in a [`WaveQueue`], a document in S3.
//! [`with_wave_queue`] wraps a handler so that it need not know this: it adds the lists to the payload, and moves them from the response
//! back into the queue. See [`cdkd_core::run::queue::waves`].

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

    let run_of_response = Run::deserialize(&response["run"]).ok();
    if let Some(run) = run_of_response.or(run_of_payload) {
        move_lists_to_queue(&invocation, run, stored_queue.as_ref(), &mut response).await?;
    }
    Ok(response)
}

/// Moves the stack lists of a response into the queue, and stores the queue if it has changed. The first response that is too large
/// creates the queue. A small run has none, and its response stays as it is.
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
    phase: Pass,
    /// How the stacks of the last wave have ended.
    results: Vec<StackEnd>,
    /// Whether the run monitors alarms and has not begun the monitoring time yet, which comes before the first
    /// clean-up.
    #[serde(default)]
    watch: bool,
    /// Whether a run that monitors alarms has failed. It may then delete nothing, and its deletes wait for the next
    /// run.
    #[serde(default, rename = "holdsBack")]
    postpones_deletes: bool,
}

/// Handles the action `wave` of `save-state`: records how the last wave has ended, and chooses the next one.
///
/// It returns `{run, phase, items}`, where `items` are the stacks of the next wave, and `phase` is the pass over the
/// stacks to which it belongs, such as the deploy or the clean-up. `items` is empty after the last wave. It is also
/// empty if the alarms have to be watched before the next pass, and `watch` is then true.
pub async fn next_wave(payload: Value, invocation: &Invocation) -> Result<Value> {
    let WavePayload { run, phase, results, watch, postpones_deletes } = parse_payload(payload, "save-state")?;
    let mut queue: WaveQueue = invocation.runs.documents(&run).read_by_digest().await?;
    queue.record_wave_results(results)?;

    let stacks_per_wave = invocation.settings.stacks_per_wave;

    // When a pass is finished, `next_wave` goes on to the one that follows, such as from the deploy to the clean-up.
    // `next_wave_of` returns an empty wave instead, so that the alarms can be watched in between.
    let (phase, mut items) = if watch {
        (phase, queue.next_wave_of(phase, stacks_per_wave))
    } else {
        queue.next_wave(phase, stacks_per_wave)
    };

    if watch && items.is_empty() {
        let run = write_queue(invocation, run, &queue).await?;
        return Ok(json!({ "run": run, "phase": phase, "items": [], "watch": true }));
    }

    if postpones_deletes {
        // Despite its name, `cleaned` says whether the stack may delete resources in the clean-up.
        for item in &mut items {
            item.cleaned = false;
        }
    }
    let run = write_queue(invocation, run, &queue).await?;
    Ok(json!({ "run": run, "phase": phase, "items": items }))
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
