//! `cdkd-scrub` finds plaintext secrets in cdkd's own buckets (state records, templates, documents of runs), and
//! removes them. The state machine of the same name invokes it with three actions in order.
//!
//! | action | does |
//! |---|---|
//! | `list` | lists what is stored, leaves out what has not changed since it was clean, and divides the rest into batches |
//! | `examine` | examines the stacks of a batch, and removes the secrets that it finds |
//! | `finish` | corrects the indexes, remembers what is clean, and writes the report |
//!
//! [`cdkd_core::scrub`] decides what is a secret and what takes its place. This function reads and writes, and takes the lock
//! of a stack whose record it has to change.

mod documents;
mod examine;
mod finish;
mod knowledge;
mod leaks;
mod list;
mod matches;
mod remove;
mod repair;
mod unit;
mod uploads;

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
    Examine(BatchRef),
    Finish { run: Run },
}

/// See `statemachine/contracts.md` for payloads and responses.
pub async fn handle(payload: Value, invocation: Invocation) -> Result<Value> {
    let payload: Payload = parse_payload(payload, "scrub")
        .map_err(|error| error.hint("start the state machine `cdkd-scrub`, which invokes this function"))?;
    match payload {
        Payload::List(payload) => respond(&list::list(payload, &invocation).await?),
        Payload::Examine(batch) => respond(&examine::examine(batch, &invocation).await?),
        Payload::Finish { run } => finish::finish(&run, &invocation).await,
    }
}
