//! Carries out [early creates](cdkd_core::run::early), and rolls them back after a failure.
//!
//! A stack normally waits for its *turn*, which comes when the stacks that it depends on (its *producers*) are
//! deployed. A new stack may create some resources before that, as soon as the values that they need exist. This
//! happens in *rounds*: `resolve` plans a round, and `provision` carries it out here while it polls the producers'
//! progress.
//!
//! For example, the new stack `App` has one resource that needs the VPC id of `Network`, and one that needs a subnet
//! id. The first round creates the former as soon as the VPC exists. The round is over when the subnet id appears, and
//! the second round creates the latter.
//!
//! `create` serves the action `createEarly`, and calls `Round::work` through the job `CreateEarly`. `Rollback` serves
//! the action `rollBack`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use cdkd_aws::store::stack::Session;
use cdkd_aws::{Invocation, system};
use cdkd_core::lifecycle::{Engine, RollbackExtent, Worked};
use cdkd_core::name::RecordKey;
use cdkd_core::protocol::call::End;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::documents::plan::PlanDocument;
use cdkd_core::run::early::{EarlyPlan, NextStep, Producers};
use cdkd_core::run::stack::PlannedStack;
use cdkd_core::run::steps::abort::UnfinishedState;
use cdkd_core::run::{Document as _, Run, StackRef};
use cdkd_core::{Code, Error, Result};
use futures::future::{self, Either};

use crate::host::AwsHost;
use crate::jobs::{Job, deploy_options, ensure_stack_id, roll_back};
use crate::response::{Response, Status};
use crate::session::{in_session, time_margin};

/// The limits of the pause between two polls of the producers. Within them, the pause is a fiftieth of the time waited
/// so far.
const SHORTEST_PAUSE: Duration = Duration::from_millis(200);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

/// One round of early creates for a stack.
pub(crate) struct Round<'r> {
    invocation: &'r Invocation,
    run: &'r Run,
    plan: EarlyPlan,
    /// The progress of the producers, as it was last read.
    producers: RefCell<Producers>,
    /// What follows this round. This is `None` until the round is over.
    next_step: Cell<Option<NextStep>>,
}

/// Creates the resources that are ready. Returns when further resources are ready, the stack's turn has come, or time
/// runs out.
pub(crate) async fn create(invocation: &Invocation, run: &Run, mut stack: StackRef) -> Result<Response> {
    let documents = invocation.runs.documents(run);
    let margin = time_margin(invocation);
    let (config, plan) = futures::try_join!(documents.read::<RunConfig>(), documents.early_plan(&stack))?;
    let round = Round { invocation, run, plan, producers: RefCell::default(), next_step: Cell::new(None) };
    // This becomes false only if the creates are unfinished. The invocation then does not wait for the producers.
    let mut are_creates_done = true;
    if !round.plan.ready.is_empty() {
        // If any earlier stack of the run has already failed, it rolls back without waiting for this stack. This stack
        // must then create nothing. So the first poll covers all earlier stacks, and not only the producers.
        let earlier_stacks: BTreeSet<RecordKey> = config.stacks_before(&stack.key()).into_iter().collect();
        round.poll_producers(&earlier_stacks).await?;
        // `Turn` means that all producers are deployed, or that a stack has failed, so that the turn never comes.
        let are_early_creates_over = round.next_step.get() == Some(NextStep::Turn);
        if !are_early_creates_over {
            let (worked, updated_stack) =
                Box::pin(in_session(invocation, run, &stack, &Job::CreateEarly(&round))).await?;
            stack = updated_stack;
            are_creates_done = matches!(worked, Worked::Done { .. });
        }
    }

    if are_creates_done {
        round.wait_for_next_step(margin).await;
    }

    // `Outdated` makes the state machine plan another round, and `More` makes it invoke this function again.
    let status = match round.next_step.get() {
        Some(NextStep::Turn) => Status::Done,
        Some(NextStep::Round) => Status::Outdated,
        None => Status::More,
    };
    Ok(Response::new(status, stack))
}

impl Round<'_> {
    /// After the creates of the round, waits until it is known what follows, or until only `margin` is left.
    async fn wait_for_next_step(&self, margin: Duration) {
        if self.plan.is_last() {
            // Only the stack's turn can follow the last round.
            self.next_step.set(Some(NextStep::Turn));
        } else if self.next_step.get().is_none() {
            // After a timeout, `next_step` is still `None`, and the function is invoked again.
            let _in_time = system::timeout(self.invocation.time_left(margin), self.poll_until_over()).await;
        }
    }

    /// Reads the progress of the given stacks, and decides from it whether the round is over.
    async fn poll_producers(&self, keys: &BTreeSet<RecordKey>) -> Result<()> {
        let mut producers = self.producers.borrow().clone();
        self.invocation
            .runs
            .documents(self.run)
            .update_producers(&mut producers, keys, &self.plan.start)
            .await?;
        self.next_step.set(self.plan.next_step(&producers));
        self.producers.replace(producers);
        Ok(())
    }

    /// Polls the producers until the round is over. A failed read ends the early creates, and the stack then waits for
    /// its turn.
    async fn poll_until_over(&self) {
        // `start` says what the stack may create early, and whose progress that depends on.
        let watched_stacks = self.plan.start.stacks_to_poll();
        let polling_since = system::now();
        loop {
            let waited = system::since(polling_since);
            system::sleep((waited / 50).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)).await;
            if let Err(error) = self.poll_producers(&watched_stacks).await {
                tracing::warn!(
                    error = error.message(),
                    "the progress of the stack's dependencies could not be read, so the stack \
                    waits until they have finished; nothing has to be done"
                );
                self.next_step.set(Some(NextStep::Turn));
            }

            if self.next_step.get().is_some() {
                return;
            }
        }
    }

    /// Creates the resources that are ready, and meanwhile polls the producers. If the poll ends the round first, the
    /// creates are interrupted, and a later round or the regular apply continues them.
    pub async fn work(&self, engine: &Engine<'_>, host: &AwsHost<'_>, config: &RunConfig) -> Result<Worked> {
        let session = host.exports.session;
        let inputs = self.invocation.runs.documents(self.run).read_inputs(config, &session.key).await?;
        let stack_id = ensure_stack_id(host).await;
        let plan = plan_of_round(&self.plan)?.into_plan();
        let planned = PlannedStack::new(plan, inputs, &self.invocation.settings.account, &stack_id)?;
        let tree = planned.tree()?;
        let options = deploy_options(session, config)?;
        let creating = Box::pin(engine.create_early(&tree, &planned.plan, &self.plan.ready, &options));
        let end = match future::select(creating, pin!(self.poll_until_over())).await {
            Either::Left((end, _)) => end?,
            // The round is over while creates are still under way.
            Either::Right(((), creating)) => {
                engine.interrupt();
                creating.await?
            }
        };
        Ok(if end == End::Done { Worked::Done { deletes: 0 } } else { Worked::Unfinished { deletes: 0 } })
    }
}

fn plan_of_round(early_plan: &EarlyPlan) -> Result<PlanDocument> {
    early_plan.plan.clone().ok_or_else(|| {
        Error::new(
            Code::InternalError,
            "cdkd has no plan for the resources that it creates while the \
        stack's dependencies are still deploying",
        )
    })
}

/// The rollback of a stack in a run with early creates. It starts after later stacks have rolled back their early
/// creates.
pub(crate) struct Rollback {
    /// The error with which the stack ends.
    error: Error,
    /// The state in which the stack ends if the rollback succeeds:
    ///
    /// - `NotStarted`: a producer has failed, so the stack's turn has not come.
    /// - `RolledBack`: the stack's turn has come, and it has failed after its regular apply was planned.
    /// - `Failed`: the stack has failed before its regular apply was planned.
    ///
    /// `has_had_turn` also reads this field, to tell which plan has to be rolled back.
    state_on_success: UnfinishedState,
    /// Whether a later stack could not be rolled back, and so may still need this stack's resources. For example, `App`
    /// could not delete a security group that it has created early in the VPC of this stack.
    is_needed_by_later_stack: bool,
}

impl Rollback {
    /// `error` is the stack's own failure. It is `None` if only another stack has failed.
    pub fn new(stack: &StackRef, error: Option<Error>, is_needed_by_later_stack: bool) -> Self {
        let is_apply_planned = stack.documents.contains_key(PlanDocument::NAME);
        let state_on_success = match error {
            None => UnfinishedState::NotStarted,
            Some(_) if is_apply_planned => UnfinishedState::RolledBack,
            Some(_) => UnfinishedState::Failed,
        };

        let error = error.unwrap_or_else(|| {
            let message = format!(
                "{} had already started to create resources when a stack that it depends on failed",
                stack.key()
            );
            Error::new(Code::ProvisioningFailed, message)
                .hint("correct the error of the stack that failed, and deploy again")
        });
        Self { error, state_on_success, is_needed_by_later_stack }
    }

    /// Returns the result of the rollback if the stack has nothing to roll back, and `None` if `work` has to run. With
    /// nothing to roll back, the caller does not assume the stack's role. For example, a producer was to create that
    /// role, and has failed before it did.
    pub fn result_if_untouched(&self, session: &Session, is_record_empty: bool) -> Option<Worked> {
        let is_untouched = is_record_empty && session.found_journal.open.is_empty() && !self.has_had_turn();
        is_untouched.then(|| Worked::Failed(self.error.clone(), self.state_on_success))
    }

    /// Whether the stack's regular apply had been planned, and not only early creates.
    pub fn has_had_turn(&self) -> bool {
        self.state_on_success == UnfinishedState::RolledBack
    }

    /// Rolls the stack back, unless the deploy has switched rollbacks off or a later stack still needs it. The
    /// result is `Worked::Failed` even if the rollback succeeds, because the deploy has failed.
    pub async fn work(
        &self,
        engine: &Engine<'_>,
        host: &AwsHost<'_>,
        config: &RunConfig,
        stack: &StackRef,
    ) -> Result<Worked> {
        let session = host.exports.session;
        let error = self.error.clone();
        // A cancelled deploy is rolled back even if it has switched rollbacks off.
        let must_roll_back = config.deploy()?.options.rollback
            || session.invocation.runs.cancelled_at(&session.run).await.is_some();
        if !must_roll_back {
            return Ok(Worked::Failed(error, UnfinishedState::Failed));
        }

        if self.is_needed_by_later_stack {
            let reason = still_needed_error(stack);
            return Ok(Worked::Failed(error.detail("rollback", reason.cause()), UnfinishedState::Failed));
        }

        if self.has_had_turn() {
            return Box::pin(roll_back(engine, host, config, stack, error, RollbackExtent::Whole)).await;
        }

        // The stack has made only early creates, so the plan of their last round says what to roll back.
        let early_plan = session.invocation.runs.documents(&session.run).early_plan(stack).await?;
        // A round has no plan as long as no resource is ready, so nothing was created. The record has only the entries
        // that the failed step has added for nested stacks.
        let Some(plan) = early_plan.plan.clone().map(PlanDocument::into_plan) else {
            return Ok(Worked::Failed(error, UnfinishedState::Failed));
        };

        let options = deploy_options(session, config)?;
        let worked = Box::pin(engine.roll_back(&plan, &options, error, RollbackExtent::Whole)).await?;
        match worked {
            // The engine reports each successful rollback as `RolledBack`, but this stack has not had its turn.
            Worked::Failed(error, UnfinishedState::RolledBack) => {
                Ok(Worked::Failed(error, self.state_on_success))
            }
            worked => Ok(worked),
        }
    }
}

fn still_needed_error(stack: &StackRef) -> Error {
    let message = format!(
        "{} was not rolled back after the deploy failed, because its resources may still be in \
         use: a stack that depends on them could not delete its own new resources",
        stack.key()
    );
    Error::new(Code::StackHasActiveImportsError, message)
        .hint("fix the failure, and deploy again. To give up instead, destroy both stacks")
}
