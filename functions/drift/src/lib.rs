//! `cdkd-drift` finds out what has changed in AWS since it was deployed.
//!
//! | action | does |
//! |---|---|
//! | `list` | finds the stacks, and divides them into batches |
//! | `check` | reads the resources of a batch, and compares them with their records |
//! | `finish` | finds the stacks that import from changed ones, and writes the report |
//!
//! [`cdkd_core::drift`] decides what counts as a change. This function only reads resources. It changes a record only if it is
//! asked to accept what AWS has, and takes the lock of the stack for that.

mod accept;
mod check;
mod code;
mod findings;
mod finish;
mod list;
mod reading;
mod rotation;
mod versions;

use cdkd_aws::Invocation;
use cdkd_aws::edge::batches::{BatchRef, ListPayload};
use cdkd_aws::edge::{parse_payload, respond};
use cdkd_core::Result;
use cdkd_core::run::Run;
use serde::Deserialize;
use serde_json::Value;

#[derive(Deserialize)]
#[serde(tag = "action", rename_all = "camelCase")]
enum Payload {
    List(ListPayload),
    Check(BatchRef),
    Finish { run: Run },
}

/// See `statemachine/contracts.md` for payloads and responses.
pub async fn handle(payload: Value, invocation: Invocation) -> Result<Value> {
    let payload: Payload = parse_payload(payload, "drift")
        .map_err(|error| error.hint("start the state machine `cdkd-drift`, which invokes this function"))?;
    match payload {
        Payload::List(payload) => respond(&list::list(payload, &invocation).await?),
        Payload::Check(batch) => respond(&check::check(batch, &invocation).await?),
        Payload::Finish { run } => finish::finish(&run, &invocation).await,
    }
}
