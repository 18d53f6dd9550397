//! `rollback` returns stacks to an earlier deploy.
//!
//! cdkd keeps the templates of earlier deploys, so a rollback is a deploy with `rollbackTo` in its input, and needs no source code. This
//! file decides which deploy the user means, gets the rollback approved, and improves the hint if other stacks are in the way.
//!
//! `rollbackTo` is `previous`, which undoes the last deploy, or a run id or a commit. The suffix `~1` means the state
//! just before that run.
//!
//! Two types are called `NamedStacks` here. The one of `region_runs` fills the input of a run. The one of the core
//! selects stacks in a search of the log of deploys.

use std::path::Path;

use cdkd_client::{Client, Error, Result};
use cdkd_core::error::Cause;
use cdkd_core::input::execution::{Adoption, StartDeploy};
use cdkd_core::input::options::{Approval, OnDataLoss, OnExportChange, OnExportRemoval};
use cdkd_core::name::RecordKey;
use cdkd_core::references::abridged;
use cdkd_core::revision::log::BEFORE;
use cdkd_core::run::rollback::PREVIOUS;
use cdkd_core::run::rollback::request::WiderRollback;
use cdkd_core::run::rollback::target::NamedStacks;
use cdkd_core::{Code, NextCommand};
use clap::Args;
use serde_json::json;

use crate::account::connect;
use crate::app::folder::is_app;
use crate::app::settings::Settings;
use crate::config::Config;
use crate::deploy::approve::{Approver, deploy, parse_level};
use crate::deploy::no_echo::GivenParameters;
use crate::deploy::request::{Request, by_name, parameter, parse_stack_value};
use crate::deploy::{moves, region_runs};
use crate::deployed::Deployed;
use crate::screen::show;
use crate::screen::terminal::Terminal;

#[derive(Args, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a switch of the command line")]
pub struct Rollback {
    /// The names or construct paths of stacks, or patterns; defaults to all stacks of the deploy
    pub stacks: Vec<String>,
    /// The run id or the commit of the deploy to return to, as `history` lists them; append `~1` for the state just before it.
    /// By default, the last deploy is rolled
    /// back
    #[arg(long, value_name = "RUN | COMMIT")]
    to: Option<String>,
    /// The app whose last deploy is rolled back; defaults to `appName` in `cdk.json`, then to the app in this folder. Without an
    /// app, your own last deploy is rolled back
    #[arg(long, value_name = "NAME")]
    app_name: Option<String>,
    /// A value for a parameter, overriding the value of the earlier deploy
    #[arg(long = "parameter", visible_alias = "parameters", short, value_name = "[STACK:]NAME=VALUE", value_parser = parameter)]
    parameters: Vec<(String, String)>,
    /// Imports a resource that was removed from its stack but retained in AWS. The id is what `Ref` returns
    #[arg(long = "adopt", value_name = "STACK:LOGICAL_ID=ID", value_parser = parse_stack_value)]
    existing: Vec<(String, String)>,
    /// Moves further resources instead of replacing them, besides reversing earlier moves: `auto` for all identical resources, or
    /// a mapping file
    #[arg(long, value_name = "auto | FILE")]
    moves: Vec<String>,
    /// Shows only what would change
    #[arg(long)]
    dry_run: bool,
    /// The changes that need an approval: never, any-change, broadening or destructive; defaults to any-change at a terminal, and
    /// to destructive without one
    #[arg(long, value_name = "LEVEL", value_parser = parse_level)]
    require_approval: Option<Approval>,
    /// Approves all changes
    #[arg(long, short)]
    yes: bool,
    /// Refuses to delete stateful resources, or to replace them with empty ones
    #[arg(long)]
    refuse_data_loss: bool,
    /// Allows data loss for this resource, and refuses it for all others
    #[arg(long, value_name = "PATH | LOGICAL_ID")]
    allow_data_loss: Vec<String>,
    /// Also deploys the stacks that import or read a changed value, even stacks of other apps
    #[arg(long)]
    update_consumers: bool,
    /// Keeps exports that the earlier deploy did not have, and their resources, as long as other stacks import them
    #[arg(long)]
    retire_exports: bool,
    /// Waits up to this many seconds, or a time such as `10m`, for other deploys or destroys of the same stacks to finish
    #[arg(long, value_name = "SECONDS", value_parser = crate::seconds_to_wait)]
    wait_in_line: Option<u32>,
    /// The CDK command line tool takes this for all stacks of the app, which is the default here.
    #[arg(long, hide = true)]
    all: bool,
}

impl Rollback {
    pub async fn run(self, config: &Config, terminal: &Terminal) -> Result<()> {
        let client = connect(config, terminal).await?;
        let deployed = Deployed { client: &client, config, terminal };

        let mut input = self.input(deployed.names().await?)?;
        if self.stacks.is_empty() {
            self.select_deploy_without_stack_names(&mut input, deployed).await?;
        }

        GivenParameters(&self.parameters).check_deployed(&client, &input.stacks).await?;
        let request = Request::new(client.clone(), input.clone());
        match Box::pin(self.execute(request, config, terminal)).await {
            Err(error) => Err(Box::pin(self.with_rollback_hint(error, &client, &input, terminal)).await),
            done => done,
        }
    }

    /// Rolls these stacks back to their state before a run, for `cancel`. Only destructive changes need an approval.
    pub async fn before_run(
        client: &Client,
        stacks: &[RecordKey],
        run: &str,
        config: &Config,
        terminal: &Terminal,
    ) -> Result<()> {
        let rollback = Self {
            to: Some(format!("{run}{BEFORE}")),
            require_approval: Some(Approval::Destructive),
            ..Self::default()
        };
        let input = rollback.input(region_runs::NamedStacks::from_keys(stacks))?;
        Box::pin(rollback.execute(Request::new(client.clone(), input), config, terminal)).await
    }

    /// Returns the input of the run, from the flags and the named stacks.
    fn input(&self, named: region_runs::NamedStacks) -> Result<StartDeploy> {
        let app_name = match &self.app_name {
            Some(name) => Some(name.clone()),
            None => Settings::read_folder(Path::new("."))?.app_name()?,
        };
        let mut input = StartDeploy {
            rollback_to: Some(self.to.clone().unwrap_or_else(|| PREVIOUS.to_owned())),
            app_name,
            stacks: named.stacks,
            region: named.region,
            parameters: by_name(&self.parameters),
            adopt: (!self.existing.is_empty()).then(|| Adoption::Resources(by_name(&self.existing))),
            move_resources: moves::read(&self.moves)?,
            allow_data_loss: self.allow_data_loss.clone(),
            ..StartDeploy::default()
        };
        let options = &mut input.options;
        options.dry_run = self.dry_run;
        options.lock_timeout.lock_wait_seconds = self.wait_in_line.unwrap_or(0);
        if self.refuse_data_loss {
            options.on_data_loss = OnDataLoss::Refuse;
        }
        if self.update_consumers {
            options.on_export_change = OnExportChange::Follow;
        }
        if self.retire_exports {
            options.on_export_removal = OnExportRemoval::Retire;
        }
        Ok(input)
    }

    /// Decides which deploy is meant if the user has named no stacks. There are two ways to find the deploy:
    ///
    /// - Usually the run finds it, by the app name in the input. Without a name, it takes the caller's own last deploy.
    /// - If there is an app, but no name that identifies its deploys, this command searches the log of deploys for the
    ///   app's stacks. It puts the result into `rollbackTo`.
    async fn select_deploy_without_stack_names(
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

    /// Gets the rollback approved, runs it, and prints its result. `--print` and `--dry-run` only show it.
    async fn execute(&self, mut request: Request, config: &Config, terminal: &Terminal) -> Result<()> {
        let default_approval = if terminal.can_ask() { Approval::AnyChange } else { Approval::Destructive };
        let approver = Approver {
            approval: self.require_approval.or(Some(default_approval)),
            has_yes_flag: self.yes,
            is_installation_proven: false,
        };
        if config.print {
            request.input.options.require_approval = approver.level_without_question();
            request.print(config, terminal);
            return Ok(());
        }
        if self.dry_run {
            return show_dry_run(&mut request, config, terminal).await;
        }
        let mut ended = Box::pin(deploy(&mut request, approver, terminal)).await?;
        if let Some(error) = ended.error {
            // The notices describe what the rollback would do, and it has failed to do that.
            ended.view.notices.clear();
            terminal.note(show::summary(&ended.view, terminal).trim_end());
            return Err(error);
        }
        terminal.print(&show::result(&ended, config.json, terminal));
        Ok(())
    }
}

/// Prints the plan of the rollback, and fails if the rollback would be refused.
async fn show_dry_run(request: &mut Request, config: &Config, terminal: &Terminal) -> Result<()> {
    let planned = Box::pin(request.plan(terminal)).await?.succeeded()?;
    let text = if config.json {
        format!("{:#}", planned.result)
    } else {
        show::colored_plan(&planned.plan_text(terminal), terminal)
    };
    terminal.print(&text);
    match planned.refusals().into_iter().next() {
        Some(refusal) => Err(refusal.into()),
        None => Ok(()),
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

impl Rollback {
    /// Improves the hint of a rollback that failed because the earlier version of a stack does not fit the other
    /// stacks. The usual hints of these errors advise changing the app, which does not help here.
    ///
    /// For example, the last deploy added an export to `Db`, and an import of it to `Api`. A rollback of `Db` alone
    /// would remove an export that is in use. The new hint is a command that rolls back both stacks.
    async fn with_rollback_hint(
        &self,
        error: Error,
        client: &Client,
        input: &StartDeploy,
        terminal: &Terminal,
    ) -> Error {
        // The most stacks that a message lists.
        const MAX_NAMED_STACKS: usize = 5;

        // The earlier template reads a value that is gone, or exports a name that another stack has taken since.
        let is_template_outdated =
            [Code::OutputNotFound, Code::ExportNotFound, Code::ExportNameTakenError, Code::ParameterNotFound]
                .into_iter()
                .any(|code| error.is(code));
        let is_blocked_by_consumers = error.is(Code::StackHasActiveImportsError);
        if !is_blocked_by_consumers && !is_template_outdated {
            return error;
        }

        // Suggest the rollback of more stacks only if it includes every stack that the error blames.
        if let Some(wider) = wider_rollback(client, input).await
            && blamed_stacks(&error).all(|name| wider.added.iter().any(|key| key.stack.as_str() == name))
        {
            let added: Vec<String> = wider.added.iter().map(|key| key.stack.to_string()).collect();
            let added = abridged(&added, MAX_NAMED_STACKS, ", ");
            let parameter_reminder =
                if self.parameters.is_empty() { "" } else { ", and add the same `--parameter`" };
            let hint_to_roll_back_together = format!(
                "to roll the stacks back together, run {}{parameter_reminder}",
                self.with_same_flags(wider.command)
            );

            // If the error names no other stack, it is only a guess that the left-out stacks are the cause.
            if blamed_stacks(&error).next().is_none() {
                return error.hint(format!(
                    "a possible cause is that this rollback leaves out {added}, which changed too; \
                     {hint_to_roll_back_together}"
                ));
            }
            terminal.detail(&error.message);
            let message = format!(
                "{} cannot be rolled back without {added}, because the references between these stacks have changed",
                abridged(&input.stacks, MAX_NAMED_STACKS, ", ")
            );
            return Error::from(Cause { message, ..Cause::clone(&error) }).hint(hint_to_roll_back_together);
        }
        // An error about stacks that still import a value keeps its own hint.
        if is_blocked_by_consumers {
            return error;
        }
        error.hint(format!(
            "to roll back to another deploy, find its run id with {}, and pass that id to `--to`",
            NextCommand::history([])
        ))
    }

    /// Adds this command's flags to the suggested rollback of more stacks. `--yes` is left out, because it approved only the named stacks.
    fn with_same_flags(&self, mut command: NextCommand) -> NextCommand {
        for (is_given, flag) in [
            (self.dry_run, "--dry-run"),
            (self.refuse_data_loss, "--refuse-data-loss"),
            (self.update_consumers, "--update-consumers"),
            (self.retire_exports, "--retire-exports"),
        ] {
            if is_given {
                command = command.with_switch(flag);
            }
        }

        for resource in &self.allow_data_loss {
            command = command.with_option("--allow-data-loss", resource);
        }
        for mapping in &self.moves {
            command = command.with_option("--moves", mapping);
        }
        for (resource, id) in &self.existing {
            command = command.with_option("--adopt", &format!("{resource}={id}"));
        }
        if let Some(name) = &self.app_name {
            command = command.with_option("--app-name", name);
        }
        if let Some(approval) = self.require_approval {
            command = command.with_option("--require-approval", &show::plain(&json!(approval)));
        }
        if let Some(seconds) = self.wait_in_line {
            command = command.with_option("--wait-in-line", &seconds.to_string());
        }
        command
    }
}

/// Returns a rollback to the same deploy with more stacks. Its field `added` lists the stacks that the user has not
/// named, but that have changed too.
///
/// Returns `None` if the user has named no stacks, if there is no such rollback, or if the search fails.
async fn wider_rollback(client: &Client, input: &StartDeploy) -> Option<WiderRollback> {
    if input.stacks.is_empty() {
        return None;
    }
    let region = input.region.as_deref().and_then(|region| region.parse().ok());
    let named = NamedStacks { patterns: input.stacks.clone(), region };

    // The error of the rollback matters more than a failure to improve its hint.
    client.wider_rollback(input.rollback_to.as_deref()?, named).await.ok()?
}

/// Returns the root stacks that an error blames: a producer that lacks an output which the earlier template reads, or
/// the consumers of an export that the rollback would remove.
fn blamed_stacks(error: &Error) -> impl Iterator<Item = &str> {
    let details = &error.details;
    let producer = if details.contains_key("output") { details.get("stack") } else { None };
    let consumers =
        details.get("consumers").into_iter().flat_map(show::items).map(|consumer| &consumer["stack"]);

    // A nested stack has a name such as `Root~Nested`.
    producer.into_iter().chain(consumers).filter_map(|name| name.as_str()?.split('~').next())
}
