//! The work of one invocation: to apply a plan and undo it if it fails, or to delete.

use std::collections::BTreeSet;

use serde_json::Value;

use super::adopt::Adoption;
use super::apply::Deploy;
use super::engine::Engine;
use super::offers::Offers;
use super::steps::StepEnd;
use super::undo::{Rollback, UndoScope, is_slow_create};
use crate::error::{Code, Error, Result};
use crate::input::options::Wait;
use crate::plan::restoration::Restoration;
use crate::plan::{self, Plan, Step};
use crate::protocol::call::End;
use crate::protocol::journal::{Entry, UndoneRun};
use crate::resource_types::facts;
use crate::run::intent::begin_nested;
use crate::run::steps::abort::UnfinishedState;
use crate::run::steps::apply::{AfterFailure, OtherSteps, after_failure, is_raised};
use crate::safeguard::Safeguard;
use crate::state::tree::{parts, unfinished_resources};
use crate::template::macros::{Expansion, MacroCheck};
use crate::template::{StackTree, exported_resources};

/// How long after the beginning of a run its deletes are repeated while AWS has not freed a resource, in milliseconds. Lambda
/// deletes network interfaces within 20 minutes (AWS knowledge center, "How do I delete a VPC that is attached to a Lambda function").
const DELETE_RETRY_TIMEOUT: i64 = 45 * 60 * 1000;

/// How an invocation ended. `deletes` is the number of steps of the clean-up, or 0 until it is known.
#[derive(Debug)]
pub enum Worked {
    More {
        deletes: usize,
    },
    Done {
        deletes: usize,
    },
    Failed(Error, UnfinishedState),
    /// A step has failed, and the rollback has to wait until later stacks have undone their early creates.
    AwaitsConsumers(Error),
    /// After this alarm, the earlier resources are restored as far as possible. The rest of the rollback waits for the other stacks.
    Restored(Error),
}

impl Worked {
    pub(super) fn by(end: End, deletes: usize) -> Self {
        match end {
            End::Done => Self::Done { deletes },
            End::Later => Self::More { deletes },
        }
    }
}

/// What the run says about the deploy of a stack.
pub struct DeployOptions<'a> {
    pub execution: &'a str,
    pub rollback: bool,
    pub wait: Wait,
    /// Whether the stack reads values of other stacks of the run.
    pub reads_from_run: bool,
    /// It is there if the stack comes from CloudFormation.
    pub adoption: Option<Adoption<'a>>,
    /// What the stack goes back to, if the run is a rollback.
    pub restoration: Option<&'a Restoration>,
    pub macro_check: MacroCheck,
    /// See [`crate::protocol::journal::Journal::undo`].
    pub undo: Option<&'a UndoneRun>,
}

impl DeployOptions<'_> {
    /// Returns the error for which an earlier invocation of this run has begun to roll the stack back.
    fn cause_of_rollback(&self) -> Option<&Value> {
        self.undo.filter(|undone| undone.execution == self.execution).map(|undone| &undone.cause)
    }
}

impl Deploy<'_> {
    /// Fails if the macros of the template at a path give another result with the values that are known by now.
    async fn confirm_macros(
        &self,
        path: &str,
        expansion: Option<&Expansion>,
        check: MacroCheck,
    ) -> Result<End> {
        let Some(expansion) = expansion else { return Ok(End::Done) };
        let evaluated = self
            .evaluate(|known| self.tree.scope(path, known, |scope| Ok(expansion.confirmation(scope, check))));
        match evaluated.await? {
            Some(confirmation) => self.engine.host.confirm_macros(&confirmation).await,
            None => Ok(End::Done),
        }
    }
}

impl Engine<'_> {
    /// Carries out a plan up to the clean-up, and undoes it if a step fails.
    pub async fn apply(
        &self,
        tree: &StackTree<'_>,
        plan: &Plan,
        options: &DeployOptions<'_>,
    ) -> Result<Worked> {
        Ok(match Box::pin(self.apply_or_undo(tree, plan, options)).await? {
            Worked::Failed(error, left) => {
                Worked::Failed(Box::pin(self.with_missing_resource(plan, error)).await, left)
            }
            worked => worked,
        })
    }

    async fn apply_or_undo(
        &self,
        tree: &StackTree<'_>,
        plan: &Plan,
        options: &DeployOptions<'_>,
    ) -> Result<Worked> {
        if plan.follows_permissions {
            self.permissions_changed.set(self.host.now());
        }
        if let Some(cause) = options.cause_of_rollback() {
            return self.undo_or_wait(plan, options, Error::from_cause(cause)).await;
        }
        // Nested stacks are put on record before anything is created in them.
        let nested = begin_nested(plan, &self.record());
        self.change(nested).await?;

        if options.rollback && plan.applies.iter().any(|step| step.before.is_some()) {
            let slow = plan.applies.iter().filter(|step| is_slow_create(step));
            self.dispensable.replace(slow.map(|step| step.id.clone()).collect());
        }
        let applied = self.apply_steps(tree, plan, options).await;
        self.dispensable.take();

        let error = match applied {
            Ok(End::Done) => {
                return Ok(Worked::Done { deletes: plan::deletes_in(tree, &self.record())?.len() });
            }
            Ok(End::Later) => return Ok(Worked::More { deletes: 0 }),
            Err(error) => error,
        };
        match after_failure(&error, options.rollback) {
            AfterFailure::Raise => Err(error),
            AfterFailure::Fail => {
                let unfinished = unfinished_resources(&self.record());
                for logical_id in unfinished {
                    self.discard_unfinished(&logical_id).await?;
                }
                Ok(Worked::Failed(error, UnfinishedState::Failed))
            }
            AfterFailure::RollBack => self.undo_or_wait(plan, options, error).await,
        }
    }

    /// Rolls the stack back, unless later stacks may have built on it already.
    async fn undo_or_wait(&self, plan: &Plan, options: &DeployOptions<'_>, error: Error) -> Result<Worked> {
        if plan.offers.is_none() || !Safeguard::UndoEarlyCreatesFirst.is_on() {
            let scope =
                if error.code() == Code::AlarmTriggered { UndoScope::Restore } else { UndoScope::Whole };
            return self.roll_back(plan, options, error, scope).await;
        }
        self.note_rollback(options, &error).await?;
        Ok(Worked::AwaitsConsumers(error))
    }

    /// Stores the decision for a rollback, so that a later invocation goes on with it and does not apply the plan again.
    async fn note_rollback(&self, options: &DeployOptions<'_>, error: &Error) -> Result<()> {
        if options.cause_of_rollback().is_some() {
            return Ok(());
        }
        self.append(vec![Entry::Undo { execution: options.execution.to_owned(), cause: error.cause() }]).await
    }

    /// Undoes what the run has applied of a plan, because of an error. It goes on where an earlier invocation has stopped.
    pub async fn roll_back(
        &self,
        plan: &Plan,
        options: &DeployOptions<'_>,
        error: Error,
        scope: UndoScope,
    ) -> Result<Worked> {
        let goes_on = options.cause_of_rollback().is_some();
        self.note_rollback(options, &error).await?;

        let plan = self.with_respelled_values(plan);
        match Box::pin(Rollback::new(self, &plan, options.restoration, scope).run(goes_on)).await {
            Ok(End::Later) => Ok(Worked::More { deletes: 0 }),
            Err(second) if is_raised(&second) => Err(second),
            // The rest of the rollback tries again what has failed, and reports it.
            _ if scope == UndoScope::Restore => Ok(Worked::Restored(error)),
            Ok(End::Done) => Ok(Worked::Failed(error, UnfinishedState::RolledBack)),
            // The first error is the one reported. What could not be undone is on record as it is.
            Err(second) => {
                Ok(Worked::Failed(error.detail("rollback", second.cause()), UnfinishedState::Failed))
            }
        }
    }

    pub(super) async fn apply_steps(
        &self,
        tree: &StackTree<'_>,
        plan: &Plan,
        options: &DeployOptions<'_>,
    ) -> Result<End> {
        self.log.plan(plan.applies.iter().map(|step| (step.id.clone(), step)));
        let early_needs = plan::early_needs(&plan.applies, |id| tree.depends_on(id));
        let stabilize_later = if options.wait == Wait::Settled {
            BTreeSet::new()
        } else {
            // An importer waits by itself, unless it is a stack of CloudFormation.
            let root = tree.stack("")?;
            let awaited = if plan.proxy.is_some() {
                exported_resources(&root.template, &root.conditions)
            } else {
                BTreeSet::new()
            };
            plan::stabilize_later(&plan.applies, &early_needs, &awaited)
        };
        let deploy = Deploy { stabilize_later, ..Deploy::new(self, tree, plan, options)? };
        self.host.check_alarms().await?;
        if self.wait_for_imports(&plan.imports).await? == End::Later {
            return Ok(End::Later);
        }
        Box::pin(self.heal_attributes(plan)).await?;
        deploy.complete_snapshots().await?;
        let offers = Offers::begin(&deploy).await?;
        let steps =
            plan.applies.iter().zip(early_needs).map(|(step, needs)| (step.id.clone(), needs, step.weight));
        let expansions = Expansion::kept_in(tree);
        let apply = async |id: &str| {
            self.host.check_alarms().await?;
            let step = plan.step(id)?;
            let (path, _) = parts(&step.logical_id);
            if deploy.confirm_macros(path, expansions.get(path), options.macro_check).await? == End::Later {
                return Ok(StepEnd::Later);
            }
            let end = deploy.apply(step).await?;
            offers.after(step, end).await?;
            Ok(end)
        };
        let end = self.run(OtherSteps::Stop, steps, apply).await?;
        // This checks that the outputs can be published, and reads attributes that only they use.
        if end == End::Done {
            for (path, _) in tree.stacks() {
                // A template without steps may have had some if its macros had known the values.
                if deploy.confirm_macros(path, expansions.get(path), options.macro_check).await? == End::Later
                {
                    return Ok(End::Later);
                }
                deploy.evaluate(|known| tree.outputs(path, known)).await?;
            }
        }
        Ok(end)
    }

    /// Carries out the steps of a destroy.
    pub async fn destroy(&self, deletes: Vec<Step>) -> Result<Worked> {
        self.delete_all(deletes, async |step| self.delete_or_give_up(step).await).await
    }

    /// Lets `delete` carry out the steps of a clean-up or a destroy, dependents first.
    pub(super) async fn delete_all(
        &self,
        deletes: Vec<Step>,
        delete: impl AsyncFn(&Step) -> Result<StepEnd>,
    ) -> Result<Worked> {
        let plan = Plan { deletes, ..Plan::new(self.key()) };
        self.retry_deletes_while_in_use(&plan.deletes).await?;
        self.expect_deletes(&plan.deletes);
        self.log.plan(plan.deletes.iter().map(|step| (step.id.clone(), step)));
        let steps = plan.deletes.iter().map(|step| (step.id.clone(), step.needs.clone(), step.weight));
        let end = self.run(OtherSteps::GoOn, steps, async |id| delete(plan.step(id)?).await).await?;
        Ok(Worked::by(end, plan.deletes.len()))
    }

    /// Lets deletes be repeated while something still uses their resources, if AWS frees one of these late (requirement P27).
    pub(super) async fn retry_deletes_while_in_use(&self, steps: &[Step]) -> Result<()> {
        if steps.iter().any(|step| facts(&step.type_name).is_freed_late) {
            self.in_use_until.set(self.host.locked_since().await? + DELETE_RETRY_TIMEOUT);
        }
        Ok(())
    }
}
