//! Confirms the result of a CloudFormation macro during an apply. A macro first runs at planning time, when some values
//! are still unknown, so it runs again with the actual values before its resources change. All resources of a template
//! need the same confirmation, so its outcome is cached for the invocation.

use std::collections::BTreeMap;

use cdkd_aws::providers::macros;
use cdkd_aws::store::stack::Session;
use cdkd_core::protocol::call::End;
use cdkd_core::template::macros::Confirmation;
use cdkd_core::{Kind, Result};
use futures::lock::Mutex;

use crate::context::Context;

/// The outcome of each confirmation, by the digest of its request.
#[derive(Default)]
pub(crate) struct ConfirmedMacros(Mutex<BTreeMap<String, Result<End>>>);

impl ConfirmedMacros {
    /// Returns `End::Unfinished` if time ran out, so that the next invocation has to try again.
    pub async fn confirm(&self, context: &Context<'_>, confirmation: &Confirmation<'_>) -> Result<End> {
        let Session { invocation, run, key, .. } = context.session;
        let digest = confirmation.with_values.digest(&run.execution).to_string();
        // The other steps of the template wait here while the first one asks CloudFormation.
        let mut outcomes = self.0.lock().await;
        if let Some(outcome) = outcomes.get(&digest) {
            return outcome.clone();
        }

        let outcome = match macros::confirm(invocation, run, key, confirmation, context.margin).await {
            Ok(()) => Ok(End::Done),
            Err(error)
                if error.kind() == Kind::Retryable && invocation.time_left(context.margin).is_zero() =>
            {
                Ok(End::Unfinished)
            }
            Err(error) => Err(error),
        };
        outcomes.insert(digest, outcome.clone());
        outcome
    }
}
