//! The entry points of a deploy: [`Engine::apply`] runs the create and update steps of a plan, and
//! [`Engine::roll_back`] undoes them after a failure. [`Engine::delete_all`] runs the deletes of a clean-up or a
//! destroy.
//!
//! A Lambda invocation may end before the work does. The result is then [`Worked::Unfinished`], and the next invocation
//! calls the same function again, which continues from the journal.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;

use super::adoption::record::Adoption;
use super::apply::Deploy;
use super::between_stacks::offers::Offers;
use super::engine::{Engine, return_if_unfinished};
use super::rollback::{Rollback, RollbackExtent, is_slow_create};
use super::steps::StepEnd;
use crate::address::{ResourceAddress, StackPath};
use crate::error::{Code, Error, Result};
use crate::input::options::Wait;
use crate::protocol::call::End;
use crate::protocol::journal::{Entry, RunInRollback};
use crate::resource_types::facts;
use crate::run::cancellation;
use crate::run::stack::references::intent::begin_nested;
use crate::run::steps::abort::UnfinishedState;
use crate::run::steps::apply::{AfterFailure, OtherSteps, after_failure, ends_invocation};
use crate::safeguard::Safeguard;
use crate::schedule::Needs;
use crate::stack_plan::rollback::resources::RollbackResources;
use crate::stack_plan::{self, Plan, Step};
use crate::state::tree::unfinished_resources;
use crate::template::macros::{Expansion, MacroCheck};
use crate::template::{StackTree, exported_resources};

/// How long after the beginning of a run its deletes are repeated while AWS has not freed a resource. Lambda
/// deletes network interfaces within 20 minutes (AWS knowledge center, "How do I delete a VPC that is attached to a Lambda function").
const DELETE_RETRY_TIMEOUT: Duration = Duration::from_mins(45);

/// How the work of an invocation ended. `deletes` is the number of steps of the clean-up, or 0 until it is known. The
/// state machine skips the clean-up of a stack without deletes.
#[derive(Debug)]
pub enum Worked {
    /// Work remains, and the next invocation has to continue it.
    Unfinished { deletes: usize },
    /// All steps have succeeded.
    Done { deletes: usize },
    /// A step has failed, and the stack was left in this state.
    Failed(Error, UnfinishedState),
    /// A step has failed. Later stacks have already created resources from this stack's outputs, and have to roll them
    /// back first.
    AwaitsConsumers(Error),
    /// An alarm has gone off, and the earlier resources are restored as far as possible. The deletes of the rollback
    /// wait until the other stacks are restored too.
    Restored(Error),
}

impl Worked {
    pub(super) fn from_end(end: End, deletes: usize) -> Self {
        match end {
            End::Done => Self::Done { deletes },
            End::Unfinished => Self::Unfinished { deletes },
        }
    }
}

/// The settings of the run that apply to the deploy of one stack.
pub struct DeployOptions<'a> {
    /// The Step Functions execution of the run.
    pub execution: &'a str,
    /// Whether a failed deploy is rolled back.
    pub rollback: bool,
    /// Whether the run waits until AWS has finished each resource, or only until others can use it.
    pub wait: Wait,
    /// Whether the stack reads values of other stacks of the run.
    pub reads_from_run: bool,
    /// Set if the run takes the stack over from CloudFormation.
    pub adoption: Option<Adoption<'a>>,
    /// What the stack goes back to, if the run is a rollback.
    pub rollback_resources: Option<&'a RollbackResources>,
    /// How the results of macros are checked once the real values of their parameters are known.
    pub macro_check: MacroCheck,
    /// The run whose rollback the journal has noted, with its cause. See [`crate::protocol::journal::Journal::run_in_rollback`].
    pub run_in_rollback: Option<&'a RunInRollback>,
}

impl DeployOptions<'_> {
    /// Returns the error for which an earlier invocation of this run has begun to roll the stack back.
    fn cause_of_rollback(&self) -> Option<&Value> {
        self.run_in_rollback.filter(|run| run.execution == self.execution).map(|run| &run.cause)
    }
}

impl Deploy<'_> {
    /// Fails if the macros of the template at a path give another result with the values that are known by now.
    async fn confirm_macros(
        &self,
        path: &StackPath,
        expansion: Option<&Expansion>,
        check: MacroCheck,
    ) -> Result<End> {
        let Some(expansion) = expansion else { return Ok(End::Done) };

        let confirmation = self
            .evaluate(|sources| {
                self.tree.scope(path, sources, |scope| Ok(expansion.confirmation(scope, check)))
            })
            .await?;
        match confirmation {
            Some(confirmation) => self.engine.host.confirm_macros(&confirmation).await,
            None => Ok(End::Done),
        }
    }
}

impl Engine<'_> {
    /// Carries out a plan up to the clean-up, and rolls it back if a step fails.
    pub async fn apply(
        &self,
        tree: &StackTree<'_>,
        plan: &Plan,
        options: &DeployOptions<'_>,
    ) -> Result<Worked> {
        let worked = Box::pin(self.apply_or_roll_back(tree, plan, options)).await?;
        let Worked::Failed(error, state) = worked else { return Ok(worked) };

        // The cause may be a resource that somebody has deleted by hand. Then the error says so.
        let error = Box::pin(self.with_hint_of_missing_resource(plan, error)).await;
        Ok(Worked::Failed(error, state))
    }

    /// Does the work of [`Self::apply`], apart from improving the error.
    async fn apply_or_roll_back(
        &self,
        tree: &StackTree<'_>,
        plan: &Plan,
        options: &DeployOptions<'_>,
    ) -> Result<Worked> {
        // An earlier stack of the run has changed IAM permissions, which take time to spread.
        if plan.coordination.follows_permissions {
            self.permissions_changed_at.set(self.host.now());
        }

        // An earlier invocation may have begun the rollback already.
        if let Some(cause) = options.cause_of_rollback() {
            return self.roll_back_or_wait(plan, options, Error::from_cause(cause)).await;
        }

        // Nested stacks are put on record before anything is created in them.
        let nested_stack_changes = begin_nested(plan, &self.record());
        self.change_record(nested_stack_changes).await?;

        // If a step fails, the rollback should restore the earlier version soon. So the slow creates are marked as
        // `unawaited_after_failure`, and `run_steps` then returns without waiting for them.
        let has_earlier_version = plan.applies.iter().any(|step| step.before.is_some());
        if options.rollback && has_earlier_version {
            let slow_creates = plan.applies.iter().filter(|step| is_slow_create(step));
            self.unawaited_after_failure.replace(slow_creates.map(|step| step.id.clone()).collect());
        }

        // `Engine::cancel` interrupts the work only while `is_applying` is set, so it never interrupts a rollback.
        self.giving_up.is_applying.set(true);
        let mut applied = self.apply_steps(tree, plan, options).await;
        self.giving_up.is_applying.set(false);
        self.unawaited_after_failure.take();

        // A cancellation during the steps makes the apply fail, whatever they have returned.
        if let Some(noticed_at) = self.giving_up.interrupted_at.get() {
            let error = applied.err().unwrap_or_else(cancellation::error);
            applied = Err(cancellation::with_time(error, noticed_at));
        }

        match applied {
            Ok(End::Done) => {
                Ok(Worked::Done { deletes: stack_plan::deletes_in(tree, &self.record())?.len() })
            }
            Ok(End::Unfinished) => Ok(Worked::Unfinished { deletes: 0 }),
            Err(error) => self.handle_failure(plan, options, error).await,
        }
    }

    /// Goes on after a step has failed: with a rollback, or by leaving the stack as it is.
    async fn handle_failure(&self, plan: &Plan, options: &DeployOptions<'_>, error: Error) -> Result<Worked> {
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
    async fn roll_back_or_wait(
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

    /// Creates and updates the resources of a plan, each as soon as its dependencies allow. After a failure, no further
    /// step begins.
    pub(super) async fn apply_steps(
        &self,
        tree: &StackTree<'_>,
        plan: &Plan,
        options: &DeployOptions<'_>,
    ) -> Result<End> {
        self.log.set_planned_steps(plan.applies.iter().map(|step| (step.id.clone(), step)));
        // For each step, the steps that it has to wait for, in the order of `plan.applies`.
        let needs_by_step = stack_plan::early_needs(&plan.applies, |address| tree.depends_on(address));

        let stabilize_later = resources_to_stabilize_later(tree, plan, options, &needs_by_step)?;
        let deploy = Deploy { stabilize_later, ..Deploy::new(self, tree, plan, options)? };

        self.host.check_alarms().await?;
        return_if_unfinished!(self.wait_for_imports(&plan.imports).await?);

        // Before any step, the record gets the attributes that were masked by coincidence, and the missing digests of snapshots.
        Box::pin(self.repair_masked_attributes(plan)).await?;
        deploy.record_missing_digests().await?;

        // Later stacks that start early get each output as soon as its resources exist.
        let offers = Offers::begin(&deploy).await?;
        // The requests to the macros, by the path of each stack whose template has used any.
        let expansions = Expansion::requests_stored_in(tree);
        let apply_step = async |address: &ResourceAddress| {
            self.host.check_alarms().await?;
            let step = plan.step(address)?;

            let (path, _) = step.address.parts();
            let confirmation =
                deploy.confirm_macros(&path, expansions.get(&path), options.macro_check).await?;
            if confirmation == End::Unfinished {
                return Ok(StepEnd::Unfinished);
            }

            let end = deploy.apply(step).await?;
            offers.after_step(step, end).await?;
            Ok(end)
        };
        let steps =
            plan.applies.iter().zip(needs_by_step).map(|(step, needs)| (step.id.clone(), needs, step.weight));
        return_if_unfinished!(self.run_steps(OtherSteps::Stop, steps, apply_step).await?);

        for (path, _) in tree.stacks() {
            // A template without steps was not checked above, and its macros may give another result with the real
            // values.
            return_if_unfinished!(
                deploy.confirm_macros(path, expansions.get(&path), options.macro_check).await?
            );

            // This checks that the outputs can be published, and reads attributes that only they use.
            deploy.evaluate(|sources| tree.outputs(path, sources)).await?;
        }
        Ok(End::Done)
    }

    /// Lets `delete` carry out the steps of a clean-up or a destroy, dependents first.
    pub(super) async fn delete_all(
        &self,
        deletes: Vec<Step>,
        delete: impl AsyncFn(&Step) -> Result<StepEnd>,
    ) -> Result<Worked> {
        let plan = Plan { deletes, ..Plan::new(self.key()) };
        self.retry_deletes_while_in_use(&plan.deletes).await?;
        // A step may need to know which other resources are about to be deleted.
        self.set_upcoming_deletes(&plan.deletes);
        self.log.set_planned_steps(plan.deletes.iter().map(|step| (step.id.clone(), step)));

        let steps = plan.deletes.iter().map(|step| (step.id.clone(), step.needs.clone(), step.weight));
        let end = self.run_steps(OtherSteps::GoOn, steps, async |id| delete(plan.step(id)?).await).await?;
        Ok(Worked::from_end(end, plan.deletes.len()))
    }

    /// If one of the steps has a type that AWS frees late, lets deletes be retried while their resources are still in
    /// use (requirement P27).
    pub(super) async fn retry_deletes_while_in_use(&self, steps: &[Step]) -> Result<()> {
        if steps.iter().any(|step| facts(&step.type_name).timing.is_freed_late) {
            self.in_use_until.set(self.host.locked_since().await? + DELETE_RETRY_TIMEOUT);
        }
        Ok(())
    }
}

/// Returns the new resources on which AWS may still work when the run ends.
fn resources_to_stabilize_later(
    tree: &StackTree<'_>,
    plan: &Plan,
    options: &DeployOptions<'_>,
    needs_by_step: &[Needs],
) -> Result<BTreeSet<ResourceAddress>> {
    if options.wait == Wait::Settled {
        return Ok(BTreeSet::new());
    }

    // An importing cdkd stack waits for a resource by itself. A CloudFormation stack cannot: it reads the exports from
    // a proxy stack. So with a proxy, this run waits for the exported resources.
    let root = tree.stack(&StackPath::ROOT)?;
    let awaited = if plan.proxy.is_some() {
        exported_resources(&root.template, &root.conditions)
    } else {
        BTreeSet::new()
    };
    Ok(stack_plan::unawaited_resources(&plan.applies, needs_by_step, &awaited))
}
