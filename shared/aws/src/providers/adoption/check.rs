//! Checks whether CloudFormation stacks can be adopted, before any of them is changed.
//!
//! An adoption first updates each stack to retain its resources. That update can have side effects, for example if a parameter from
//! Parameter Store has a new value. This module previews the update with a change set, for each stack and nested stack.

use cdkd_core::run::Run;
use cdkd_core::run::documents::config::StackTreeIds;
use cdkd_core::{Error, Kind, Result};

use super::update::Update;
use super::{IN_FLIGHT, describe};
use crate::references::cloudformation::CloudFormation;
use crate::tasks::concurrently;

impl CloudFormation {
    /// Returns an error for each stack that could not be updated to retain its resources without changing them. The change sets are
    /// deleted again. `texts` are the app's strings with non-ASCII characters, which CloudFormation does not return correctly.
    ///
    /// # Errors
    /// Fails only with a retryable error.
    pub async fn obstacles_to_retention(
        &self,
        run: &Run,
        trees: &[StackTreeIds],
        texts: &[String],
    ) -> Result<Vec<Error>> {
        // A tree is a stack with its nested stacks. It has no `last_update` if an interrupted adoption has written its
        // state record already. That adoption has also made the stacks retain their resources, so they are skipped.
        let trees = trees.iter().filter(|tree| tree.last_update.is_some());
        let stacks = trees.flat_map(|tree| tree.ids.iter().map(move |id| (tree, id)));
        let checks = stacks.map(|(tree, stack_id)| self.check_retention(run, tree, stack_id, texts));

        let mut obstacles = Vec::new();
        for result in concurrently(IN_FLIGHT, checks).await {
            match result {
                Ok(()) => {}
                Err(error) if error.kind() == Kind::Retryable => return Err(error),
                Err(obstacle) => obstacles.push(obstacle),
            }
        }
        Ok(obstacles)
    }

    /// Previews the update of one stack of `tree`, and fails if it would change a resource.
    async fn check_retention(
        &self,
        run: &Run,
        tree: &StackTreeIds,
        stack_id: &str,
        texts: &[String],
    ) -> Result<()> {
        let client = &self.client(&tree.region);
        let Some(stack) = &describe(client, stack_id).await? else { return Ok(()) };
        let update = Update { region: &tree.region, cloudformation: self, client, run, stack, texts };
        let is_root = tree.ids.first().is_some_and(|root_id| root_id == stack_id);
        if is_root { update.check_as_root().await } else { update.check_as_nested().await }
    }
}
