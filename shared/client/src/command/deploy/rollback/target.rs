//! Decides to which deploy a rollback returns if the user has named no stacks. Start at
//! `Rollback::select_deploy_without_stack_names`.
//!
//! Two types are called `NamedStacks` here. The one of `region_runs` fills the input of a run. The one of the core
//! selects stacks in a search of the log of deploys.

use std::path::Path;

use cdkd_client::{Error, Result};
use cdkd_core::Code;
use cdkd_core::input::execution::StartDeploy;
use cdkd_core::run::rollback::target::NamedStacks;

use super::Rollback;
use crate::app::folder::is_app;
use crate::deploy::region_runs;
use crate::deployed::Deployed;

impl Rollback {
    /// Decides which deploy is meant if the user has named no stacks. There are two ways to find the deploy:
    ///
    /// - Usually the run finds it, by the app name in the input. Without a name, it takes the caller's own last deploy.
    /// - If there is an app, but no name that identifies its deploys, this command searches the log of deploys for the
    ///   app's stacks. It puts the result into `rollbackTo`.
    pub(super) async fn select_deploy_without_stack_names(
        &self,
        input: &mut StartDeploy,
        deployed: Deployed<'_>,
    ) -> Result<()> {
        let config = deployed.config;
        let is_app_in_this_folder = self.app_name.is_none() && is_app(Path::new("."));
        let is_app_or_context_chosen = config.names_app();
        let has_app = is_app_in_this_folder || is_app_or_context_chosen;

        // One app name may cover several deploys, such as those with `-c stage=dev` and `-c stage=prod`. So if the user
        // has chosen the app or its context, only a synthesis shows which stacks are meant.
        //
        // The same holds for a region from a variable or a setting. The app may still have stacks in other regions, and
        // only `--region` on the command line is meant to exclude them.
        let has_region_from_settings = config.region.is_some() && config.region_on_command_line().is_none();
        let is_app_name_insufficient =
            input.app_name.is_none() || has_region_from_settings || is_app_or_context_chosen;
        if has_app && is_app_name_insufficient {
            input.rollback_to = Some(self.rollback_target_of_app(deployed).await?);
            return Ok(());
        }

        input.region.clone_from(&config.region);
        // The run is going to choose the last deploy by the app name alone, so check that choice against the app.
        if let Some(name) = &input.app_name
            && has_app
            && self.to.is_none()
        {
            Box::pin(check_last_deploy_is_of_app(name, deployed)).await?;
        }
        Ok(())
    }

    /// Returns the value of `rollbackTo`, which it finds through the app's stacks instead of the app's name.
    ///
    /// Without `--to`, that is the state before the last deploy of these stacks. With `--to`, a commit is replaced by
    /// its run, and the run has to include one of these stacks.
    async fn rollback_target_of_app(&self, deployed: Deployed<'_>) -> Result<String> {
        let Deployed { client, config, terminal } = deployed;
        let assembly = match deployed.app()? {
            Ok((_, assembly)) => assembly,
            Err(error) => {
                let last_assembly = config.app()?.all_stacks().map_err(|_| error)?;
                terminal.warn(
                    "the app failed to synthesize, so the rollback continues with the list of stacks from \
                 the app's last synthesis; no action is needed unless you have added or renamed stacks \
                 since",
                );
                last_assembly
            }
        };

        let keys = deployed.keys_with_dependencies(&assembly, &(0..assembly.stacks.len()).collect());
        if keys.is_empty() {
            return Err(Error::with_code(
                Code::StackNotFound,
                "the app has no stacks in this account and region",
            )
            .hint("use the credentials and the region with which the app was deployed"));
        }
        let named = region_runs::NamedStacks::from_keys(keys.keys());
        let stacks = NamedStacks {
            patterns: named.stacks,
            region: named.region.as_deref().map(str::parse).transpose()?,
        };

        let Some(given_target) = &self.to else { return client.before_last_deploy(stacks).await };
        let rollback_to = client.resolve_commit(given_target, &stacks).await?;
        if client.stacks_of_deploy(&rollback_to).await?.iter().any(|key| stacks.includes(key)) {
            return Ok(rollback_to);
        }

        let message = format!("`{given_target}` is not a deploy of the app in this folder");
        Err(Error::with_code(Code::CannotRollBack, message).hint(
            "run the command in the folder of the app that this deploy belongs to, or name the stacks \
             to roll back",
        ))
    }
}

/// Fails if the last deploy under an app name includes no stack of the app in this folder. For example, an environment variable may have
/// given the stacks the names of a preview.
async fn check_last_deploy_is_of_app(app_name: &str, deployed: Deployed<'_>) -> Result<()> {
    let Deployed { client, config, .. } = deployed;
    // The inner error means that the app is missing or cannot be synthesized. The check is then skipped, because a
    // rollback has to work without the source code.
    let Ok((_, assembly)) = deployed.app()? else { return Ok(()) };
    let app_stacks = deployed.keys_with_dependencies(&assembly, &(0..assembly.stacks.len()).collect());

    let region = config.region.as_deref().map(str::parse).transpose()?;
    let all_stacks_in_region = NamedStacks { patterns: Vec::new(), region };
    let before_last_deploy = client.before_last_deploy_of_app(app_name, all_stacks_in_region).await?;
    if client.stacks_of_deploy(&before_last_deploy).await?.iter().any(|key| app_stacks.contains_key(key)) {
        return Ok(());
    }

    let message = format!(
        "nothing was rolled back. The last deploy under the app name `{app_name}` includes no stack of the app in this folder"
    );
    Err(Error::with_code(Code::CannotRollBack, message).hint(format!(
        "name the stacks to roll back, or add `--app-name {app_name}` to undo that deploy anyway"
    )))
}
