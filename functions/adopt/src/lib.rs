//! `cdkd-adopt` takes the stacks that a run adopts away from CloudFormation.
//!
//! | payload | does |
//! |---|---|
//! | `{action: "retain", run, stacks}` | makes CloudFormation retain the resources of the stacks, and forbids it to update them; afterwards cdkd puts them on record |
//! | `{action: "delete", run, stacks}` | deletes the stacks of CloudFormation, which retains their resources; one whose outputs others use becomes a proxy stack |
//!
//! A run can die between any two requests. The next adoption of the stacks continues from there.

use std::collections::BTreeSet;
use std::time::Duration;

use cdkd_aws::edge::{parse_payload, respond};
use cdkd_aws::providers::adoption::StackProgress;
use cdkd_aws::{Invocation, system};
use cdkd_core::run::Run;
use cdkd_core::run::documents::config::StackTreeIds;
use cdkd_core::{Code, Error, Result};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The time between two polls of the stacks.
const INTERVAL: Duration = Duration::from_secs(2);
/// The time that is kept free at the end of an invocation.
const MARGIN: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
struct Payload {
    action: Action,
    run: Run,
    stacks: Vec<StackTreeIds>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Action {
    Retain,
    Delete,
}

#[derive(Serialize)]
struct Response {
    status: Status,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
enum Status {
    /// The function has to be invoked again.
    More,
    Done,
}

/// See `docs/contracts.md` for payload and response.
pub async fn handle(payload: Value, invocation: Invocation) -> Result<Value> {
    let Payload { action, run, mut stacks } = parse_payload(payload, "adopt")?;
    // The stacks that this invocation has updated.
    let mut updated = BTreeSet::new();
    let mut was_refused = false;
    while !stacks.is_empty() {
        let count = stacks.len();
        let (mut left, mut refusals) = (Vec::new(), Vec::new());
        for stack in stacks {
            let progress = match action {
                Action::Retain => {
                    invocation.cloudformation.retain_resources(&run, &stack, &mut updated).await?
                }
                Action::Delete => delete(&invocation, &run, &stack, &mut updated).await?,
            };
            match progress {
                StackProgress::Done => continue,
                StackProgress::UnderWay => {}
                StackProgress::Imported(refusal) => refusals.push(refusal),
            }
            left.push(stack);
        }
        stacks = left;
        // Stacks that import from each other are deleted in several rounds. If all are refused twice, others import from them.
        let is_refused = refusals.len() == count;
        if is_refused && was_refused {
            let message = format!(
                "CloudFormation cannot delete the adopted stacks, because others import from them: {}",
                refusals.join("; ")
            );
            return Err(Error::new(Code::CannotAdopt, message)
                .hint("cdkd manages the resources already; adopt the stacks that import from them, too"));
        }
        was_refused = is_refused;
        if !stacks.is_empty() {
            if invocation.left(MARGIN) < INTERVAL {
                return respond(&Response { status: Status::More });
            }
            system::sleep(INTERVAL).await;
        }
    }
    respond(&Response { status: Status::Done })
}

/// Deletes a stack and then its nested stacks, which it retains like its other resources.
async fn delete(
    invocation: &Invocation,
    run: &Run,
    stack: &StackTreeIds,
    updated: &mut BTreeSet<String>,
) -> Result<StackProgress> {
    let mut refusals = Vec::new();
    for (number, id) in stack.ids.iter().enumerate() {
        let kept_outputs = if number == 0 { stack.kept_outputs.as_slice() } else { &[] };
        match invocation
            .cloudformation
            .delete_retaining_stack(run, (&stack.region, id), kept_outputs, updated)
            .await?
        {
            StackProgress::Done => {}
            // Nested stacks may import from each other.
            StackProgress::Imported(refusal) if number > 0 => refusals.push(refusal),
            progress => return Ok(progress),
        }
    }
    Ok(if refusals.is_empty() { StackProgress::Done } else { StackProgress::Imported(refusals.join("; ")) })
}
