//! Creates resources of a new stack [early](crate::run::early), to save time. A stack's *turn* comes when the stacks
//! that it depends on (its *producers*) are deployed. A resource that needs nothing more from them, such as a queue,
//! can be created before that.
//!
//! If an early create fails, the stack tries it again in its turn. A create may also still be running when the turn
//! begins, and fail only then. `Deploy::apply` recognizes that case with `has_early_call` and `can_try_again`.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::pin::pin;

use futures::FutureExt as _;
use futures::channel::oneshot;
use futures::future::{self, Shared};

use super::offers::Offers;
use crate::address::ResourceAddress;
use crate::error::{Code, Error, Result};
use crate::lifecycle::apply::Deploy;
use crate::lifecycle::engine::{Engine, return_if_unfinished};
use crate::lifecycle::phases::DeployOptions;
use crate::lifecycle::steps::StepEnd;
use crate::protocol::call::End;
use crate::run::steps::apply::{OtherSteps, ends_invocation};
use crate::stack_plan::{Plan, Step};
use crate::template::StackTree;

/// A signal that ends the work of an invocation before its time limit. It is given when a round of early creates is
/// over, but also elsewhere: after a cancellation, or if only slow creates still run after a failure.
pub(crate) struct Interrupt {
    /// Dropping the sender gives the signal, and wakes all waiting steps.
    sender: RefCell<Option<oneshot::Sender<()>>>,
    receiver: Shared<oneshot::Receiver<()>>,
}

impl Interrupt {
    pub fn new() -> Self {
        let (sender, receiver) = oneshot::channel();
        Self { sender: RefCell::new(Some(sender)), receiver: receiver.shared() }
    }

    pub(crate) fn has_come(&self) -> bool {
        self.sender.borrow().is_none()
    }

    /// Waits for the end of a pause or for the interrupt, whichever comes first. `has_come` then tells whether the
    /// interrupt was given.
    pub(crate) async fn cut_short(&self, pause: impl Future<Output = ()>) {
        future::select(self.receiver.clone(), pin!(pause)).await;
    }
}

impl Engine<'_> {
    /// Lets no further step start, and leaves the calls that AWS has accepted to the next invocation.
    pub fn interrupt(&self) {
        self.interrupt.sender.take();
    }

    /// Creates the resources that are `ready`. The function `provision` calls this before the stack's turn. A failed
    /// create is postponed to that turn, and the other creates continue.
    pub async fn create_early(
        &self,
        tree: &StackTree<'_>,
        plan: &Plan,
        ready: &BTreeSet<ResourceAddress>,
        options: &DeployOptions<'_>,
    ) -> Result<End> {
        let ready_steps = || plan.applies.iter().filter(|step| ready.contains(&step.id));
        self.log.set_planned_steps(ready_steps().map(|step| (step.id.clone(), step)));

        let deploy = Deploy::new(self, tree, plan, options)?;
        return_if_unfinished!(self.wait_for_imports(&plan.imports).await?);
        let offers = Offers::begin(&deploy).await?;

        let create =
            async |address: &ResourceAddress| deploy.create_or_postpone(plan.step(address)?, &offers).await;

        // Each step waits until all of its `needs` have ended. Nothing may use a resource that is still being created,
        // because its create may fail and be repeated.
        let schedule = ready_steps().map(|step| (step.id.clone(), step.needs.clone(), step.weight));
        let end = self.run_steps(OtherSteps::GoOn, schedule, create).await?;
        // Unless the time is up, the early phase is over, and the stack's turn does whatever is left.
        Ok(if self.is_out_of_time() { end } else { End::Done })
    }

    /// Warns that an early create has failed, and will be tried again.
    pub(crate) fn warn_of_early_failure(&self, address: &ResourceAddress, error: &Error) {
        let warning = format!(
            "to save time, cdkd tried to create `{address}` before the stacks that it depends on were \
             deployed. That failed, so cdkd tries again after those stacks. No action is needed. The error \
             was: {}",
            error.message()
        );
        self.log.warn(address, warning);
    }
}

impl Deploy<'_> {
    /// Creates one resource early. The step is postponed to the stack's turn if its values may still change, or if it fails.
    async fn create_or_postpone(&self, step: &Step, offers: &Offers<'_>) -> Result<StepEnd> {
        if !self.has_final_values(step).await {
            return Ok(StepEnd::Postponed);
        }

        match self.apply(step).await {
            Ok(end) => {
                offers.after_step(step, end).await?;
                Ok(end)
            }
            Err(error) if ends_invocation(&error) => Err(error),
            Err(error) => {
                self.engine.warn_of_early_failure(&step.id, &error);
                Ok(StepEnd::Postponed)
            }
        }
    }

    /// Whether the properties of a resource are known, and can no longer be changed by a producer. A producer could
    /// still write any SSM parameter, and any secret that this stack has not created. So a secret has to be named by
    /// the ARN of one of the step's own dependencies.
    async fn has_final_values(&self, step: &Step) -> bool {
        let Ok(properties) = self.evaluate(|sources| self.tree.properties(&step.address, sources)).await
        else {
            return false;
        };

        let dependencies: Vec<_> = step.needs.iter().filter_map(|id| self.engine.resource(id)).collect();
        let is_secret_of_this_stack = |token: &str| {
            let secret_id = token.trim_start_matches("{{resolve:secretsmanager:");
            secret_id.starts_with("arn:")
                && dependencies.iter().any(|state| secret_id.starts_with(state.id().as_str()))
        };

        // The test for SSM parameters covers all lookups of the stack so far, and not only those of this resource.
        properties.unknown().is_none()
            && properties.secrets().iter().all(|secret| is_secret_of_this_stack(&secret.token))
            && !self.tree.lookups().reads_writable_parameters()
    }

    /// Whether a call is open that was made before the turn of the stack.
    pub(crate) fn has_early_call(&self, address: &ResourceAddress) -> bool {
        let Some(turn_started_at) = self.plan.coordination.turn_started_at else { return false };
        let open_calls = self.engine.open_calls.borrow();
        open_calls.iter().any(|call| call.intent.address == address && call.intent.at < turn_started_at)
    }

    /// Whether a create has certainly failed, so that a second try cannot make a duplicate.
    pub(crate) fn can_try_again(&self, step: &Step, error: &Error) -> bool {
        error.code() == Code::ProvisioningFailed && !self.engine.has_open_call(&step.id)
    }
}
