//! The JSON payloads that the state machines `cdkd-drift` and `cdkd-scrub` exchange with their Lambda functions.
//!
//! Both first list the stacks and divide them into batches. Then they examine each batch, in several invocations if necessary, and
//! write a report. The batches themselves are stored in S3, and the payloads only refer to them.

use cdkd_core::digest::Digest;
use cdkd_core::run::Run;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The payload of the first step, which lists the stacks.
#[derive(Deserialize)]
pub struct ListPayload {
    /// The ARN of the execution.
    pub execution: String,
    pub name: String,
    pub input: Value,
}

/// The response of the first step.
#[derive(Serialize)]
pub struct Listed {
    pub run: Run,
    pub batches: Vec<BatchRef>,
}

/// A reference to a batch of stacks, as the state machine passes it on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BatchRef {
    pub run: Run,
    /// The number of the batch.
    pub batch: usize,
    pub digest: Digest,
}

/// The response of a step that has examined stacks of a batch.
#[derive(Serialize)]
pub struct BatchResponse {
    /// `more` if the batch is not done.
    pub status: &'static str,
    #[serde(flatten)]
    pub batch: BatchRef,
}
