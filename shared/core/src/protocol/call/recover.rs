//! Continues a call that a dead invocation has left open, and decides whether its failure is passed on. Start at [`Recover`].

use super::carry::{Carried, Carry};
use super::retry_policy::{aws_code, is_final};
use super::verdict::is_denied_to;
use super::{End, TimeBudget};
use crate::error::Error;
use crate::protocol::step::{Machine, Next, Reply};
use crate::provider::{Open, ProviderKind};
use crate::timestamp::Timestamp;

/// The machine that finds out the outcome of a call that an earlier invocation or run left open (requirements P1, P10).
///
/// With `new`, the machine succeeds even if the call has failed. That is for a call of an earlier run, or of another
/// step, whose failure must not fail the current step. With `within_same_run`, a final failure is passed on.
///
/// Fails with `UnknownOutcome` if the outcome can no longer be found out.
#[derive(Clone, Debug, PartialEq)]
pub struct Recover {
    budget: TimeBudget,
    open: Open,
    /// This is `None` until the first step, which knows the time.
    carry: Option<Box<Carry>>,
    /// Whether an earlier invocation of this run has sent the call.
    is_same_run: bool,
}

impl Recover {
    pub fn new(budget: TimeBudget, open: Open) -> Self {
        Self { budget, open, carry: None, is_same_run: false }
    }

    /// Continues a call of the same run, and fails if that call has failed permanently. For example, a create may take
    /// longer than an invocation, and always fail in the end. Only a recovery ever sees that failure. If the recovery
    /// ignored it, the create would be repeated forever.
    pub(crate) fn within_same_run(budget: TimeBudget, open: Open) -> Self {
        Self { is_same_run: true, ..Self::new(budget, open) }
    }

    /// Whether the failure of the open call is passed on. Otherwise the step makes another call.
    fn reports_failure(&self, now: Timestamp, error: &Error) -> bool {
        if !self.is_same_run || self.is_denied_directly(error) {
            return false;
        }
        let elapsed = now.since(self.open.intent.at);
        let may_wait_for_users = now < self.budget.in_use_until;
        is_final(error, &self.open.intent, elapsed, may_wait_for_users, &self.budget.acting_role)
    }

    /// Whether cdkd has called the service's own API, and its role was denied before the service accepted the call.
    /// Such a failure is not final, because the next try may go through Cloud Control. If it cannot, the next try is
    /// denied at once, and `Call` reports that.
    fn is_denied_directly(&self, error: &Error) -> bool {
        let code = aws_code(error);
        self.open.intent.provider == Some(ProviderKind::Service)
            && self.open.request_token.is_none()
            && is_denied_to(&self.budget.acting_role, code, error.message())
    }
}

impl Machine for Recover {
    type Output = End;

    fn step(mut self, now: Timestamp, replies: Vec<Reply>) -> Next<Self> {
        let carry = match self.carry.take() {
            Some(running) => *running,
            None => Carry::resume(self.budget.clone(), &self.open, now),
        };

        match carry.step(now, replies) {
            Next::Go(carry, effects) => Next::Go(Self { carry: Some(Box::new(carry)), ..self }, effects),
            Next::End(Ok(Carried::Unfinished)) => Next::End(Ok(End::Unfinished)),
            Next::End(Ok(Carried::Failed(error) | Carried::FailedOnRecord(error)))
                if self.reports_failure(now, &error) =>
            {
                Next::failed(error)
            }
            // The call has succeeded, was not sent, or has a failure that is not passed on. It is no longer open.
            Next::End(Ok(_)) => Next::End(Ok(End::Done)),
            Next::End(Err(error)) => Next::failed(error),
        }
    }
}
