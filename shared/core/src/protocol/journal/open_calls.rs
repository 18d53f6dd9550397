//! Decides how to recover a call without an outcome, and makes the client tokens under which a call can be repeated.
//! Start with [`next_recovery_step`].
//!
//! If a function dies right after it has sent the create of a queue, for example, the next invocation finds an intent
//! without an outcome, and `next_recovery_step` tells it to send the same request again.

use std::time::Duration;

use crate::address::ResourceAddress;
use crate::digest::Digest;
use crate::direct_calls::Operation;
use crate::provider::{Intent, Open};
use crate::schema;
use crate::timestamp::Timestamp;

/// How long a call may be repeated with the same client token. Cloud Control forgets the token after
/// 36 hours, and one hour is a margin for clock skew.
pub const TOKEN_LIFE: Duration = Duration::from_hours(35);

/// What to do about a call without an outcome.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum RecoveryStep {
    /// The provider has accepted the call, so it is asked for the status.
    Poll { request_token: String },
    /// The call may or may not have arrived. It is sent again: the same body under the same token takes effect only
    /// once. For a provider without client tokens, see `is_create_by_name`.
    SendAgain,
    /// A delete may or may not have arrived. It is not sent again, because the next plan may want to keep the resource.
    /// But if the delete has arrived, cdkd has to know its outcome. So cdkd looks for the delete among the requests of
    /// Cloud Control.
    FindRequest,
    /// The client token may have expired (see `TOKEN_LIFE`), so a repeated create could make a second resource. Only
    /// the resource itself can tell what became of the call.
    Inspect,
}

/// Decides how to recover an open call (requirements P1, P10).
pub(crate) fn next_recovery_step(open: &Open, now: Timestamp) -> RecoveryStep {
    match &open.request_token {
        Some(request_token) => RecoveryStep::Poll { request_token: request_token.clone() },
        // In the remaining cases, the journal does not say whether the call has arrived.
        //
        // For a custom resource, only the handler knows the outcome, even of a delete. So the request is sent again
        // under the same id, unless the handler has answered by now.
        None if schema::is_custom(&open.intent.type_name) => RecoveryStep::SendAgain,
        None if open.intent.operation == Operation::Delete => RecoveryStep::FindRequest,
        None if now.since(open.intent.at) < TOKEN_LIFE => RecoveryStep::SendAgain,
        None if is_create_by_name(&open.intent) => RecoveryStep::SendAgain,
        None => RecoveryStep::Inspect,
    }
}

/// Whether the call is a create that can be repeated at any age. This holds if it goes to the service's own API, and
/// the resource has a name. For example, SQS takes no client token, but a second `CreateQueue` with the same name makes
/// no second queue.
fn is_create_by_name(intent: &Intent) -> bool {
    if intent.operation != Operation::Create {
        return false;
    }
    let takes_no_token = intent.provider.is_some_and(|provider| !provider.has_client_tokens());
    takes_no_token && schema::lookup(&intent.type_name).is_some_and(|schema| schema.name.is_some())
}

/// Returns a client token: 64 characters of `[0-9a-f]`, made from the nonce of the run's lock, the stack, the
/// logical id, the operation and the attempt. Another run never makes the same token, and another attempt,
/// which may have another body, gets another one (requirement P3).
pub fn client_token(
    nonce: &str,
    stack: &str,
    address: &ResourceAddress,
    operation: Operation,
    attempt: u64,
) -> String {
    let parts = format!("{nonce}\0{stack}\0{address}\0{}\0{attempt}\0", operation.name());
    Digest::compute(parts.as_bytes()).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p3_another_attempt_or_body_is_another_token() {
        let token = |nonce, attempt| client_token(nonce, "Web", &"Queue".into(), Operation::Create, attempt);
        assert_eq!(token("n", 1), token("n", 1));
        assert_ne!(token("n", 1), token("n", 2));
        assert_ne!(token("n", 1), token("m", 1));
        assert_eq!(token("n", 1).len(), 64);
    }
}
