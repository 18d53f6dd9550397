//! Deletes the responses that custom resource handlers have uploaded to S3, because they may contain secrets.
//! `provision` normally deletes each one after use. `finish`, `abort` and `sweep` call [`tidy`] for the rest.

use std::collections::BTreeSet;

use cdkd_aws::Invocation;
use cdkd_aws::providers::custom::Handlers;
use cdkd_aws::store::journal::read_journal;
use cdkd_core::name::RecordKey;
use cdkd_core::run::Run;
use cdkd_core::{Kind, Result};

use crate::each;

/// Deletes the responses that nobody waits for (requirement S20). The response to a call without a recorded outcome
/// stays, for a day at most, because the next run needs it to recover that call.
///
/// Fails only with retryable errors. After any other error, the remaining responses are left to expire.
pub(crate) async fn tidy(invocation: &Invocation, run: &Run, keys: &[RecordKey]) -> Result<()> {
    match delete_unawaited_responses(invocation, run, keys).await {
        Err(error) if error.kind() != Kind::Retryable => {
            tracing::warn!(
                error = error.message(),
                "the responses of custom resources could not be deleted from S3; they expire, so \
                nothing has to be done"
            );
            Ok(())
        }
        outcome => outcome,
    }
}

async fn delete_unawaited_responses(invocation: &Invocation, run: &Run, keys: &[RecordKey]) -> Result<()> {
    let handlers = Handlers::new(invocation);
    let responses = handlers.list_response_keys(run, keys.iter().map(|key| &key.region).collect()).await?;
    if responses.is_empty() {
        return Ok(());
    }

    // A stack's journal is its write-ahead log of AWS calls. A call is *open* while the journal has no outcome for it.
    let journals = each(keys, |key| read_journal(invocation, key)).await;
    let journals = journals.into_iter().collect::<Result<Vec<_>>>()?;
    let open_tokens: BTreeSet<&str> = journals
        .iter()
        .flat_map(|journal| &journal.open)
        .map(|call| call.intent.client_token.as_str())
        .collect();

    let mut obsolete: Vec<&String> = Vec::new();
    for object_key in &responses {
        // The key of a response ends with the client token of its call.
        let client_token = object_key.rsplit('/').next().unwrap_or_default();
        if !open_tokens.contains(client_token) {
            obsolete.push(object_key);
        }
    }
    each(&obsolete, |key| handlers.delete_response(key)).await.into_iter().collect()
}
