//! The payloads and responses that `cdkd-drift` and `cdkd-scrub` share. Both list the stacks, examine them in
//! batches, and write a report.

use cdkd_core::digest::Digest;
use cdkd_core::run::Run;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Starts a run.
#[derive(Deserialize)]
pub struct ListPayload {
    pub execution: String,
    pub name: String,
    pub input: Value,
}

#[derive(Serialize)]
pub struct Listed {
    pub run: Run,
    pub batches: Vec<BatchRef>,
}

/// A batch of stacks, as the state machine passes it on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BatchRef {
    pub run: Run,
    pub batch: usize,
    pub digest: Digest,
}

#[derive(Serialize)]
pub struct BatchResponse {
    /// `more` if the batch is not done.
    pub status: &'static str,
    #[serde(flatten)]
    pub batch: BatchRef,
}
