//! Reads the values that templates ask for: exports and outputs of other stacks, SSM parameters, and facts about the
//! account such as its Availability Zones. A `View` is a cached reader of other stacks' exports and imports.

use cdkd_aws::references::View;
use cdkd_aws::store::other_stacks::OtherStacks;
use cdkd_core::Result;
use cdkd_core::name::ExportName;
use cdkd_core::run::Run;
use cdkd_core::run::documents::config::DeployTask;
use cdkd_core::run::stack::references::retired_exports::Candidate;
use cdkd_core::run::stack::{BoundStack, StackInputs, UnplannedStack};
use cdkd_core::state::Record;
use cdkd_core::template::Lookups;

use super::Reader;

impl Reader {
    /// Returns a view of the other stacks that does not ask CloudFormation for exports. It serves to judge a plan that
    /// is already made.
    pub fn view_without_cloudformation(&self) -> View<'_> {
        View::new(&self.invocation)
    }

    /// Returns the view for planning one stack just before it is deployed. It asks CloudFormation for the exports that
    /// no record has, unless the options of the run forbid that.
    pub fn view_for_run<'v>(&'v self, run: &'v Run, task: &DeployTask) -> View<'v> {
        View::for_run(&self.invocation, run, task)
    }

    /// Returns the view for planning a whole run in advance. It differs from `view_for_run` only in a deploy to several
    /// accounts: the outputs of other accounts that are yet to change count as unknown.
    pub fn view_ahead_of_run<'v>(&'v self, run: &'v Run, task: &DeployTask) -> View<'v> {
        View::ahead_of_run(&self.invocation, run, task)
    }

    /// Gives the parameters of a stack their values. `previous` has those of the last deploy.
    pub async fn bind_parameters(
        &self,
        inputs: StackInputs,
        previous: &Record,
        stack_id: &str,
        lookups: Lookups,
    ) -> Result<BoundStack> {
        self.invocation.lookups.bind(inputs, previous, stack_id, lookups).await
    }

    /// Calls `evaluate` until the templates of the stack ask for nothing new. What they ask for is looked up in between.
    pub async fn with_lookups<T>(
        &self,
        stack: &UnplannedStack,
        evaluate: impl FnMut() -> Result<T>,
    ) -> Result<T> {
        self.invocation.lookups.evaluate(&stack.key().region, &stack.stack.lookups, evaluate).await
    }

    /// Returns a view of the resources that other stacks have on record.
    pub fn other_stacks(&self) -> OtherStacks<'_> {
        OtherStacks::new(&self.invocation)
    }

    /// Finds the stacks that import the exports `names` of a stack, so that the core can decide which of them have to
    /// stay. In the result, `consumers` are stacks of cdkd, and `cloudformation_importers` are the others.
    pub async fn importers(
        &self,
        view: &View<'_>,
        stack: &UnplannedStack,
        names: Vec<ExportName>,
    ) -> Result<Candidate> {
        let key = stack.key();
        let mut candidate = Candidate::from_stack(stack);
        if !names.is_empty() {
            candidate.consumers = view.consumers(key, Some(&names)).await?.consumers;
            // CloudFormation stacks can import only the exports that cdkd repeats in a proxy stack there.
            let in_proxy = if stack.record.proxy().exports { names } else { Vec::new() };
            candidate.cloudformation_importers =
                self.invocation.cloudformation.importers(key, in_proxy).await?.consumers;
        }
        Ok(candidate)
    }
}
