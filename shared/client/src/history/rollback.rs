//! Finds the run to which a rollback returns, and its stacks. Start with `before_last_deploy`.
//!
//! `rollbackTo` is the field of a deploy's input that names the run to return to, such as `4f2a91c7~1` for the state
//! just before that run.

use cdkd_core::name::RecordKey;
use cdkd_core::run::documents::deploy_summary::LoggedStack;
use cdkd_core::run::rollback::commits::CommitSearch;
use cdkd_core::run::rollback::request::{Target, WiderRollback};
use cdkd_core::run::rollback::target::{Deployer, LastDeploy, NamedStacks};
use cdkd_core::run::rollback::way_back::WayBack;

use super::stored_log::StoredLog;
use crate::Client;
use crate::error::Result;

impl Client {
    /// Returns the value of `rollbackTo` that undoes the last deploy of any of these stacks. If deploys directly before
    /// it have finished only some of their stacks, they are undone too. `stacks` has names in AWS or globs. An empty
    /// list means all stacks.
    ///
    /// This is for an app without a name, which only its stacks identify. An app with a name uses
    /// `before_last_deploy_of_app`.
    ///
    /// # Errors
    /// Returns `CannotRollBack` if the log has no such deploy, or if the stacks have gone back further already.
    pub async fn before_last_deploy(&self, stacks: NamedStacks) -> Result<String> {
        self.rollback_to_before_last_deploy(LastDeploy { deployer: Deployer::AppOfStacks, stacks }).await
    }

    /// Like [`Client::before_last_deploy`], but only among the deploys of the app with this name.
    ///
    /// # Errors
    /// Fails as [`Client::before_last_deploy`].
    pub async fn before_last_deploy_of_app(&self, name: &str, stacks: NamedStacks) -> Result<String> {
        self.rollback_to_before_last_deploy(LastDeploy { deployer: Deployer::App(name.to_owned()), stacks })
            .await
    }

    async fn rollback_to_before_last_deploy(&self, search: LastDeploy) -> Result<String> {
        let storage = &self.state_storage().await?;
        let log = self.read_log(storage).await?;
        let attempts = Box::pin(search.find(&log, &StoredLog { client: self, storage })).await?;

        // The attempts are the last deploy and the incomplete runs directly before it. The rollback goes to just before the earliest.
        let is_before_run = true;
        Ok(attempts.first_run().point(is_before_run).name())
    }

    /// Returns a rollback that covers `stacks` and the other stacks of the deploy that `rollback_to` names. For
    /// example, a deploy has changed `Db` and `Api`, and the user rolls back only `Db`. The result then adds `Api`.
    /// Returns `None` if none of the other stacks has changed since the point to which the rollback goes.
    ///
    /// # Errors
    /// Fails with `CannotRollBack` if the history has no such deploy.
    pub async fn wider_rollback(
        &self,
        rollback_to: &str,
        stacks: NamedStacks,
    ) -> Result<Option<WiderRollback>> {
        let storage = &self.state_storage().await?;
        let log = self.read_log(storage).await?;
        let reader = StoredLog { client: self, storage };

        let search = LastDeploy { deployer: Deployer::Anybody, stacks };
        let app_of_caller = None;
        let target = Box::pin(Target::find(rollback_to, &search, app_of_caller, &log, &reader)).await?;
        Ok(target.with_other_stacks(&search.stacks, &log))
    }

    /// Finds how to undo the deploy with this name. Returns `None` if it has changed nothing.
    ///
    /// # Errors
    /// Fails if the installation or the state bucket cannot be read.
    pub async fn way_back_from(&self, run: &str) -> Result<Option<WayBack>> {
        let storage = &self.state_storage().await?;
        let log = self.read_log(storage).await?;
        let Some(run) = log.runs.iter().find(|logged| logged.name == run) else { return Ok(None) };

        let reader = StoredLog { client: self, storage };
        let all_stacks = NamedStacks::default();
        Box::pin(WayBack::from_run(run, &all_stacks, &log, &reader)).await
    }

    /// Replaces a commit in a value of `rollbackTo` by the run that has deployed it to any of these stacks.
    ///
    /// # Errors
    /// Returns `CannotRollBack` if the log has no such run, or several with other stacks.
    pub async fn resolve_commit(&self, rollback_to: &str, stacks: &NamedStacks) -> Result<String> {
        let storage = &self.state_storage().await?;
        let log = self.read_log(storage).await?;
        CommitSearch { app: None, stacks }
            .resolve(rollback_to, &log, &StoredLog { client: self, storage })
            .await
    }

    /// Returns the stacks that the input of a run has selected, without those that were only added as dependencies.
    /// `rollback_to` names the run as `rollbackTo` does.
    ///
    /// # Errors
    /// Returns `CannotRollBack` if the log has no such run.
    pub async fn stacks_of_deploy(&self, rollback_to: &str) -> Result<Vec<RecordKey>> {
        let storage = &self.state_storage().await?;
        let log = self.read_log(storage).await?;
        let (run, _) = log.find(rollback_to)?;
        Ok(self.read_run_summary(storage, run).await?.chosen().map(LoggedStack::key).collect())
    }
}
