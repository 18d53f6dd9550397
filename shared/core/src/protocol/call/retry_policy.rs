//! Limits for how long a failed call is retried, and sets the pauses between its tries. Start at `Call::pause_before_retry`.
//! [`is_final`] applies the same limits to a recovered call.

use std::time::Duration;

use serde_json::Value;

use super::verdict::{FailedCall, RetryReason, retry_reason};
use super::{Call, MAX_TRIES};
use crate::direct_calls::Operation;
use crate::error::Error;
use crate::provider::Intent;
use crate::schedule::backoff;
use crate::stack_plan::changes::update_route::falls_back;
use crate::timestamp::Timestamp;

/// For how long a failed call is repeated, and how long the pauses between its tries are at most.
pub(super) struct RetryPolicy {
    timeout: Duration,
    pub(super) interval: Duration,
}

impl RetryPolicy {
    const fn in_seconds(timeout: u64, interval: u64) -> Self {
        Self { timeout: Duration::from_secs(timeout), interval: Duration::from_secs(interval) }
    }
}

/// AWS throttles the call (requirement P7).
const THROTTLING: RetryPolicy = RetryPolicy::in_seconds(600, 2);
/// A role or policy of this run is not visible everywhere yet (requirement P9).
pub(super) const IAM_PROPAGATION: RetryPolicy = RetryPolicy::in_seconds(120, 1);
/// Most roles are visible within this time. Until then, the pause is that of `permission_interval`, which is shorter if
/// only a few calls are waiting.
const USUAL_IAM_PROPAGATION: Duration = Duration::from_secs(15);
/// A role or policy from outside this run is not visible yet. The timeout is short, because the call may simply be wrong.
const FOREIGN_IAM_PROPAGATION: RetryPolicy = RetryPolicy::in_seconds(15, 1);
/// Not all services know a new resource yet (requirement P29).
const RESOURCE_PROPAGATION: RetryPolicy = RetryPolicy::in_seconds(60, 1);
/// Others change the same function or API (requirement P17).
const CONFLICT: RetryPolicy = RetryPolicy::in_seconds(240, 5);
/// The longest pause between tries while the service may still be working on a request that cdkd stopped waiting for
/// (`Request::busy_until`). That may take hours, and each try adds to the journal, so the pause is long.
const GIVEN_UP_REQUEST_INTERVAL: Duration = Duration::from_secs(20);
/// Lambda is reactivating the handler of a custom resource. The timeout restarts with each invocation of cdkd, so it must be shorter
/// than an invocation.
const REACTIVATION: RetryPolicy = RetryPolicy::in_seconds(180, 5);
/// The pause before a delete is repeated whose resource is still in use.
const IN_USE_INTERVAL: Duration = Duration::from_secs(10);

/// Returns the pause between tries when `waiting_calls` calls of one resource type are waiting for new permissions to
/// propagate.
///
/// One call waits 200 ms, and five or more wait a second. Up to five calls thus make five tries a second together, far
/// below the 15 changes a second that Lambda accepts.
pub(crate) fn permission_interval(waiting_calls: usize) -> Duration {
    const FOR_EACH_CALL: Duration = Duration::from_millis(200);
    let waiting_calls = u32::try_from(waiting_calls).unwrap_or(u32::MAX).max(1);
    (FOR_EACH_CALL * waiting_calls).min(IAM_PROPAGATION.interval)
}

impl Call {
    /// Returns how long to wait before the next try, or `None` if the failure is final. Each reason for a retry has its own limit.
    pub(super) fn pause_before_retry(&self, now: Timestamp, error: &Error) -> Option<Duration> {
        // `NotFound` may mean that a new dependency is not visible yet, which is worth a wait. But if the message names
        // the updated resource itself, that resource is gone, and waiting does not help.
        let is_gone = self.is_updated_resource_gone(error);
        let call = FailedCall {
            is_delete: self.request.operation == Operation::Delete,
            has_new_permissions: self.request.has_new_permissions,
            has_new_dependencies: self.request.has_new_dependencies && !is_gone,
            acting_role: &self.budget.acting_role,
        };

        let elapsed = now.since(self.began.unwrap_or(now));
        let pause = match retry_reason(aws_code(error), error.message(), call) {
            RetryReason::Throttled if elapsed < THROTTLING.timeout => {
                backoff(self.failed_tries).min(THROTTLING.interval)
            }
            RetryReason::Busy if self.failed_tries < MAX_TRIES => backoff(self.failed_tries),
            RetryReason::Conflict if self.request.busy_until.is_some_and(|until| now < until) => {
                backoff(self.failed_tries - 1).min(GIVEN_UP_REQUEST_INTERVAL)
            }
            // Most conflicts are over in a moment. So the backoff begins one step earlier, and its pauses are halved.
            RetryReason::Conflict if elapsed < CONFLICT.timeout => {
                backoff(self.failed_tries - 1).min(CONFLICT.interval) / 2
            }
            RetryReason::IamPropagation if elapsed < USUAL_IAM_PROPAGATION => {
                self.request.permission_interval
            }
            RetryReason::IamPropagation if elapsed < IAM_PROPAGATION.timeout => IAM_PROPAGATION.interval,
            RetryReason::ForeignIamPropagation if elapsed < FOREIGN_IAM_PROPAGATION.timeout => {
                FOREIGN_IAM_PROPAGATION.interval
            }
            RetryReason::InactiveFunction if elapsed < REACTIVATION.timeout => {
                backoff(self.failed_tries).min(REACTIVATION.interval)
            }
            RetryReason::ResourcePropagation if elapsed < RESOURCE_PROPAGATION.timeout => {
                RESOURCE_PROPAGATION.interval
            }
            RetryReason::InUse if now < self.budget.in_use_until => IN_USE_INTERVAL,
            _ => return None,
        };
        Some(pause)
    }

    /// Whether an update has failed with `NotFound`, and the message names the ARN of the updated resource itself.
    fn is_updated_resource_gone(&self, error: &Error) -> bool {
        if self.request.operation != Operation::Update || aws_code(error) != "NotFound" {
            return false;
        }
        let Some(identifier) = &self.request.identifier else { return false };
        identifier.starts_with("arn:") && error.message().contains(identifier.as_str())
    }
}

/// Returns the AWS error code that [`failed_call`](super::failed_call) has stored in an error.
pub(super) fn aws_code(error: &Error) -> &str {
    error.details().get("awsCode").and_then(Value::as_str).unwrap_or_default()
}

/// Whether the failure of a recovered call that was sent `elapsed` ago is final. Otherwise the step makes another call.
/// `may_wait_for_users` says that a delete may still wait until nothing uses its resource.
///
/// This is the counterpart of `Call::pause_before_retry`, but it has only the intent and not the `Request`. An intent
/// does not say whether permissions or dependencies are new, or how many tries have failed. So the time that IAM may
/// need to propagate stands in for these facts. Within that time, permissions and dependencies count as new, and a
/// conflict or an internal failure of AWS is not final.
pub(super) fn is_final(
    error: &Error,
    intent: &Intent,
    elapsed: Duration,
    may_wait_for_users: bool,
    acting_role: &str,
) -> bool {
    let operation = intent.operation;
    let code = aws_code(error);
    let may_be_propagating = elapsed < IAM_PROPAGATION.timeout;
    let call = FailedCall {
        is_delete: operation == Operation::Delete,
        has_new_permissions: may_be_propagating,
        has_new_dependencies: may_be_propagating,
        acting_role,
    };

    // The step sends such an update again, through a temporary CloudFormation stack.
    if falls_back(intent, code, error.message()) {
        return false;
    }

    match retry_reason(code, error.message(), call) {
        RetryReason::No => true,
        RetryReason::InUse => !may_wait_for_users,
        RetryReason::Throttled => elapsed >= THROTTLING.timeout,
        RetryReason::InactiveFunction => elapsed >= REACTIVATION.timeout,
        _ => !may_be_propagating,
    }
}
