//! Runs the create and update steps of a plan, and checks alarms, imports, macros and outputs around them. Start with
//! [`Engine::apply_steps`].

use std::collections::BTreeSet;

use super::DeployOptions;
use crate::address::{ResourceAddress, StackPath};
use crate::error::Result;
use crate::input::options::Wait;
use crate::lifecycle::apply::Deploy;
use crate::lifecycle::between_stacks::offers::Offers;
use crate::lifecycle::engine::{Engine, return_if_unfinished};
use crate::lifecycle::steps::StepEnd;
use crate::protocol::call::End;
use crate::run::steps::apply::OtherSteps;
use crate::schedule::Needs;
use crate::stack_plan::{self, Plan};
use crate::template::macros::{Expansion, MacroCheck};
use crate::template::{StackTree, exported_resources};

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
    /// Creates and updates the resources of a plan, each as soon as its dependencies allow. After a failure, no further
    /// step begins.
    pub(in crate::lifecycle) async fn apply_steps(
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

        // A step may have begun to use as a secret what a handler has returned in an earlier deploy.
        Box::pin(self.repair_exposed_credentials()).await?;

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
