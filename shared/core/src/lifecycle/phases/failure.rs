//! Goes on after a step of a deploy has failed: it rolls the stack back, waits for later stacks, or leaves the stack as
//! it is. Start with [`Engine::handle_failure`].

use super::{DeployOptions, Worked};
use crate::error::{Code, Error, Result};
use crate::lifecycle::engine::Engine;
use crate::lifecycle::rollback::{Rollback, RollbackExtent};
use crate::protocol::call::End;
use crate::protocol::journal::Entry;
use crate::run::cancellation;
use crate::run::steps::abort::UnfinishedState;
use crate::run::steps::apply::{AfterFailure, after_failure, ends_invocation};
use crate::safeguard::Safeguard;
use crate::stack_plan::Plan;
use crate::state::tree::unfinished_resources;

impl Engine<'_> {
    /// Goes on after a step has failed: with a rollback, or by leaving the stack as it is.
    pub(super) async fn handle_failure(
        &self,
        plan: &Plan,
        options: &DeployOptions<'_>,
        error: Error,
    ) -> Result<Worked> {
        match after_failure(&error, options.rollback) {
            // The invocation itself fails, and Step Functions may try it again.
            AfterFailure::Raise => Err(error),
            AfterFailure::RollBack => self.roll_back_or_wait(plan, options, error).await,
            AfterFailure::Fail => {
                // Even without a rollback, a resource is deleted if it was recorded early and its create has failed.
                let unfinished = unfinished_resources(&self.record());
                for logical_id in unfinished {
                    self.discard_unfinished(&logical_id).await?;
                }
                Ok(Worked::Failed(error, UnfinishedState::Failed))
            }
        }
    }

    /// Rolls the stack back, unless later stacks may have built on it already. These have to roll back their early creates first.
    pub(super) async fn roll_back_or_wait(
        &self,
        plan: &Plan,
        options: &DeployOptions<'_>,
        error: Error,
    ) -> Result<Worked> {
        // A stack has `offers` if it passes outputs to later stacks before its own deploy has ended.
        let has_early_consumers =
            plan.coordination.offers.is_some() && Safeguard::UndoEarlyCreatesFirst.is_on();
        if has_early_consumers && cancellation::is_cause_of(&error) {
            // The later stacks use only new resources of this one, so the earlier version can be restored at once.
            return Ok(match self.roll_back(plan, options, error, RollbackExtent::Restore).await? {
                Worked::Restored(error) => Worked::AwaitsConsumers(error),
                worked => worked,
            });
        }
        if has_early_consumers {
            // After any other failure, nothing is rolled back yet. The journal keeps the decision for later.
            self.record_rollback_decision(options, &error).await?;
            return Ok(Worked::AwaitsConsumers(error));
        }

        // After an alarm, all stacks are restored before any of them deletes its new resources.
        let extent = if error.code() == Code::AlarmTriggered {
            RollbackExtent::Restore
        } else {
            RollbackExtent::Whole
        };
        self.roll_back(plan, options, error, extent).await
    }

    /// Stores the decision for a rollback, so that a later invocation goes on with it and does not apply the plan again.
    async fn record_rollback_decision(&self, options: &DeployOptions<'_>, error: &Error) -> Result<()> {
        if options.cause_of_rollback().is_some() {
            return Ok(());
        }
        self.append(vec![Entry::Rollback { execution: options.execution.to_owned(), cause: error.cause() }])
            .await
    }

    /// Rolls back what the run has applied of a plan, because of an error. It goes on where an earlier invocation has
    /// stopped.
    ///
    /// A rollback first restores the earlier resources, and then deletes the new ones. With `RollbackExtent::Restore`
    /// it ends after the restores, and a later call with another extent finishes it.
    pub async fn roll_back(
        &self,
        plan: &Plan,
        options: &DeployOptions<'_>,
        error: Error,
        extent: RollbackExtent,
    ) -> Result<Worked> {
        let is_resumed = options.cause_of_rollback().is_some();
        self.record_rollback_decision(options, &error).await?;
        // After a cancellation, the calls that were made before it are given up at their next poll.
        if let Some(noticed_at) = cancellation::time_of(&error) {
            self.give_up_calls_made_until(noticed_at);
        }

        // The run may have *respelled* a value, that is, changed only its stored form, as from `***` to a dynamic
        // reference (see `masked`). The rollback cannot send a mask, so it works with the reference. At its end,
        // `restore_stored_forms` puts the earlier form back.
        Box::pin(self.restore_plain_texts(plan)).await?;
        let respelled_plan = self.with_respelled_values(plan);
        let rollback = Rollback::new(self, &respelled_plan, options.rollback_resources, extent);
        let rollback_error = match Box::pin(rollback.run(is_resumed)).await {
            Ok(End::Unfinished) => return Ok(Worked::Unfinished { deletes: 0 }),
            Err(rollback_error) if ends_invocation(&rollback_error) => return Err(rollback_error),
            // A failed restore is not reported here. The later call that finishes the rollback tries it again, and
            // reports it if it still fails.
            _ if extent == RollbackExtent::Restore => return Ok(Worked::Restored(error)),
            Ok(End::Done) => None,
            Err(rollback_error) => Some(rollback_error),
        };
        Box::pin(self.restore_stored_forms(plan)).await?;

        match rollback_error {
            None => Ok(Worked::Failed(error, UnfinishedState::RolledBack)),
            // The first error is the one reported. What could not be rolled back is on record as it is.
            Some(rollback_error) => {
                Ok(Worked::Failed(error.detail("rollback", rollback_error.cause()), UnfinishedState::Failed))
            }
        }
    }
}
