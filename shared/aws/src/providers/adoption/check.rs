//! Asks CloudFormation what the first step of an adoption would do, before any stack of the run is changed.

use cdkd_core::run::Run;
use cdkd_core::run::documents::config::StackTreeIds;
use cdkd_core::{Error, Kind, Result};

use super::update::Update;
use super::{IN_FLIGHT, describe};
use crate::references::cloudformation::CloudFormation;
use crate::tasks::concurrently;

impl CloudFormation {
    /// Returns an obstacle for each stack that could not retain its resources without changing them. The change sets that show this
    /// are deleted again. `texts` are those of the app with letters outside ASCII.
    ///
    /// # Errors
    /// Fails only with an error that may pass.
    pub async fn obstacles_to_retention(
        &self,
        run: &Run,
        trees: &[StackTreeIds],
        texts: &[String],
    ) -> Result<Vec<Error>> {
        // The other stacks are on record, and have retained their resources already.
        let trees = trees.iter().filter(|tree| tree.last_update.is_some());
        let stacks = trees.flat_map(|tree| tree.ids.iter().map(move |id| (tree, id)));
        let checks = stacks.map(|(tree, id)| async move {
            let client = &self.client(&tree.region);
            let Some(stack) = &describe(client, id).await? else { return Ok(()) };
            let update = Update { region: &tree.region, cloudformation: self, client, run, stack, texts };
            if tree.ids.first() == Some(id) {
                update.check_as_root().await
            } else {
                update.check_as_nested().await
            }
        });
        let errors = concurrently(IN_FLIGHT, checks).await.into_iter().filter_map(Result::err);
        errors.map(|error| if error.kind() == Kind::Retryable { Err(error) } else { Ok(error) }).collect()
    }
}
