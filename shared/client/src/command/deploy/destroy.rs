//! `destroy` deletes stacks by starting the state machine `cdkd-destroy`.
//!
//! The command finds the stacks, lists what will be deleted and which other stacks depend on them, asks, and starts the
//! *run* (the execution). If a stack's name is deployed in several regions, each region gets a run of its own. Each run
//! is a copy of [`Destroy`] with the stacks and the region of that run.
//!
//! A *consumer* is a stack that imports an export of a destroyed stack, and blocks the destroy. A *reader* uses
//! `Fn::GetStackOutput`, and only causes a warning.
//!
//! The user is asked in one of two ways. Usually `confirm` lists the resources from the state records. If the
//! installation's parameter `SavedPlanStacks` covers a stack, a person has to confirm the saved plan of a dry run
//! instead, in `ask_to_confirm_plan`. That happens before the run (`confirm_plan_before_run`), or after the run was
//! refused for lack of a plan (`confirm_plan_after_refusal`).

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZero;

use cdkd_client::{Client, Consumer, DeployedResource, Error, InCloudFormation, Machine, Result};
use cdkd_core::address::ResourceAddress;
use cdkd_core::assembly::manifests::constructs::Construct;
use cdkd_core::input::execution::StartDestroy;
use cdkd_core::name::{RecordKey, StackName};
use cdkd_core::references::export_state::root_stack_of;
use cdkd_core::render::plan::security;
use cdkd_core::resource_types::holds_data;
use cdkd_core::run::documents::constructs::Constructs;
use cdkd_core::run::id_in_run;
use cdkd_core::stack_plan::removal::losses::is_emptying_companion;
use cdkd_core::stack_plan::view::{ViewContext, view};
use cdkd_core::stack_plan::{self, Retained};
use cdkd_core::state::Record;
use cdkd_core::template::DeletionPolicy;
use cdkd_core::text::{one_line, several};
use cdkd_core::{Code, NextCommand};
use clap::Args;
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::account::connect;
use crate::config::Config;
use crate::deploy::region_runs::NamedStacks;
use crate::deploy::saved_plans;
use crate::deployed::{Deployed, Existing, StacksToSearch, logical_ids, resources_of};
use crate::inspect::readers::OutputReads;
use crate::screen::follow::{Ended, follow, follow_with_construct_paths};
use crate::screen::terminal::{Color, Terminal};
use crate::screen::{print, show};

/// How many stateless resources of a stack are listed before the question.
const MAX_LISTED_RESOURCES: usize = 20;

/// A name that no resource can have, for `allowDataLoss`. If that list is empty, a destroy may delete any data. If it
/// has entries, the destroy may delete only the data of these resources. So a list with only this name refuses every
/// loss of data, and an older installation understands it too.
const NO_RESOURCE: &str = "(none)";

#[derive(Args, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "each is a switch of the command line")]
pub struct Destroy {
    /// The stacks to destroy: names, construct paths or patterns. Optional if the app has only one stack
    pub stacks: Vec<String>,
    /// Selects all stacks of the app that are not in a stage
    #[arg(long)]
    pub all: bool,
    /// Destroys only the named stacks, as cdkd always does
    #[arg(long, short)]
    exclusively: bool,
    /// How many stacks are destroyed at the same time; the default and the maximum is 40
    #[arg(long, visible_alias = "concurrency", value_name = "NUMBER", value_parser = crate::at_least_one)]
    stack_concurrency: Option<NonZero<u32>>,
    /// Leaves this resource in AWS. This also applies to resources with the same logical id in the other destroyed stacks
    #[arg(long, value_name = "PATH | LOGICAL_ID")]
    retain: Vec<String>,
    /// Retains all resources, and only removes the stacks from cdkd's state
    #[arg(long, conflicts_with = "retain")]
    retain_all: bool,
    /// Waits up to this many seconds, or a time such as `10m`, for other deploys or destroys of the same stacks to finish
    #[arg(long, value_name = "SECONDS", value_parser = crate::seconds_to_wait)]
    wait_in_line: Option<u32>,
    /// Shows only what would be deleted and what would be retained, and fails if a destroy would be refused
    #[arg(long)]
    dry_run: bool,
    /// Allows data loss for this resource, and refuses it for all others
    #[arg(long, value_name = "PATH | LOGICAL_ID")]
    allow_data_loss: Vec<String>,
    /// The plan id that `--dry-run` printed. Needed for stacks that are listed in the installation's `SavedPlanStacks`
    #[arg(long, value_name = "ID")]
    plan: Option<String>,
    /// Skips the confirmation prompt
    #[arg(long, short, visible_alias = "force", visible_short_alias = 'f')]
    yes: bool,
    /// The region of the stacks of one run, if they have one in common.
    #[arg(skip)]
    region: Option<String>,
    // Whether the run must not delete data, because `warn_if_stack_may_be_wrong` has doubts and `--yes` is given.
    #[arg(skip)]
    refuses_data_loss: bool,
}

impl Destroy {
    pub async fn run(mut self, config: &Config, terminal: &Terminal) -> Result<()> {
        let client = connect(config, terminal).await?;
        let waits_for_queued_deploys =
            self.yes && !self.dry_run && self.wait_in_line.is_some_and(|seconds| seconds > 0);
        // For example, a pull request is closed while the first deploy of its preview stack is still queued. The
        // stack has no record yet, but it will exist when the turn of this destroy comes.
        let stacks_to_search =
            if waits_for_queued_deploys { StacksToSearch::AlsoAwaited } else { StacksToSearch::OnRecord };
        let deployed = Deployed { client: &client, config, terminal };
        let existing = Box::pin(deployed.existing(self.all, stacks_to_search)).await?;
        if self.yes && self.plan.is_none() {
            self.refuses_data_loss = warn_if_stack_may_be_wrong(&existing, deployed).await;
        }

        let are_found_in_app = matches!(existing, Existing::Found { .. });
        if let Existing::Found { missing, .. } = &existing {
            Box::pin(check_not_in_cloudformation(&client, missing, terminal)).await?;
        }

        // There is more than one run only if a selected name is deployed in several regions.
        let stacks_per_run = existing.into_destroy_runs();
        if stacks_per_run.is_empty() {
            print_nothing_to_destroy(config, terminal);
            return Ok(());
        }
        if stacks_per_run.len() > 1 {
            self.check_flags_for_several_regions()?;
        }
        let mut runs = Vec::new();
        for NamedStacks { stacks, region } in stacks_per_run {
            runs.push(Self { stacks, region, ..self.clone() }.with_resources(&client, config).await?);
        }

        if config.print {
            for (run, _) in &runs {
                run.print_aws_command(&client, config, terminal).await?;
            }
            return Ok(());
        }
        let all_runs: Vec<&Self> = runs.iter().map(|(run, _)| run).collect();
        if self.dry_run {
            for run in &all_runs {
                Box::pin(run.run_dry(&client, config, terminal)).await?;
            }
            return Ok(());
        }
        // A saved plan covers one run. With several runs, a run asks for its plan only after it was refused.
        if let [(run, resources)] = runs.as_slice()
            && let Some(plan_id) = Box::pin(run.confirm_plan_before_run(&client, terminal)).await?
        {
            let confirmed = Self { plan: Some(plan_id), ..run.clone() };
            return Box::pin(confirmed.run_and_report(&client, resources, config, terminal)).await;
        }

        if self.yes {
            Box::pin(warn_of_readers(&client, &all_runs, terminal)).await;
        } else if !Box::pin(confirm(&client, &all_runs, terminal)).await? {
            return Err(Error::with_code(
                Code::NotConfirmed,
                "the destroy was not approved, and nothing was changed",
            ));
        }

        for (run, resources) in &runs {
            // A stack that cdkdctl has selected, for example by a pattern, may be missing by now. Perhaps it had only
            // the lock of a stopped run, or its queued first deploy has never created it. That is no error. But a name
            // that was passed on as the user has typed it may be a typo, so `StackNotFound` is then reported.
            let are_selected_by_cdkdctl = are_found_in_app || run.stacks != self.stacks;
            match Box::pin(run.run_and_report(&client, resources, config, terminal)).await {
                Err(error) if error.is(Code::StackNotFound) && are_selected_by_cdkdctl => {
                    run.destroy_existing_stacks(&client, resources, config, terminal).await?;
                }
                ended => ended?,
            }
        }
        Ok(())
    }

    fn check_flags_for_several_regions(&self) -> Result<()> {
        if self.plan.is_some() || !self.retain.is_empty() || !self.allow_data_loss.is_empty() {
            let message = "`--plan`, `--retain` and `--allow-data-loss` work in one region at a time, and these stacks are in several regions";
            return Err(Error::with_code(Code::AmbiguousStack, message)
                .hint("add `--region`, and run the command once for each region"));
        }
        Ok(())
    }

    /// Destroys only those of the stacks that still exist.
    async fn destroy_existing_stacks(
        &self,
        client: &Client,
        resources: &[DeployedResource],
        config: &Config,
        terminal: &Terminal,
    ) -> Result<()> {
        let deployed = client.stacks().await?;
        let mut remaining_destroy = self.clone();
        remaining_destroy.stacks.retain(|name| deployed.iter().any(|stack| stack.key.stack.as_str() == name));
        if remaining_destroy.stacks.is_empty() {
            print_nothing_to_destroy(config, terminal);
            return Ok(());
        }
        Box::pin(remaining_destroy.run_and_report(client, resources, config, terminal)).await
    }

    /// Replaces the construct paths in `--retain`, such as `Api/Table`, by logical ids. Returns the changed destroy
    /// together with the deployed resources.
    ///
    /// The resources are needed only for such paths, and for the names in the progress. If neither needs them, they are
    /// not read, and the list is empty.
    async fn with_resources(
        mut self,
        client: &Client,
        config: &Config,
    ) -> Result<(Self, Vec<DeployedResource>)> {
        let shows_progress = !config.print && !config.quiet && !config.json;
        let retains_by_path = self.retain.iter().any(|name| name.contains('/'));
        let needs_names = shows_progress || retains_by_path;
        let resources = if needs_names {
            resources_of(client, &self.stacks, self.region.as_deref()).await
        } else {
            Vec::new()
        };
        self.retain = logical_ids(&self.retain, &resources)?;
        Ok((self, resources))
    }

    fn stack_names(&self) -> String {
        self.stacks.join(", ")
    }

    fn stack_names_with_region(&self) -> String {
        match &self.region {
            Some(region) => format!("{} ({region})", self.stack_names()),
            None => self.stack_names(),
        }
    }

    fn input(&self, client: &Client) -> StartDestroy {
        let mut allow_data_loss = self.allow_data_loss.clone();
        if self.refuses_data_loss && allow_data_loss.is_empty() {
            allow_data_loss.push(NO_RESOURCE.to_owned());
        }

        StartDestroy {
            stacks: self.stacks.clone(),
            region: self.region.clone(),
            retain: self.retain.clone(),
            retain_all: self.retain_all,
            hand_over: false,
            plan_id: self.plan.clone(),
            allow_data_loss,
            only_if_expired: false,
            lock_wait_seconds: self.wait_in_line.unwrap_or(0),
            stack_concurrency: self.stack_concurrency,
            dry_run: self.dry_run,
            started_by: show::caller_name(&client.caller).to_owned(),
        }
    }

    async fn print_aws_command(&self, client: &Client, config: &Config, terminal: &Terminal) -> Result<()> {
        // `plans_destroys` says whether the installation supports `dryRun` for a destroy.
        if self.dry_run && client.plans_destroys().await == Ok(false) {
            let message = "the installed version of cdkd has no dry run for a destroy, so the printed command would really destroy the stacks";
            return Err(Error::with_code(Code::InvalidInput, message).hint(format!(
                "upgrade cdkd with {}; or keep `--dry-run` and leave out `--print`: then cdkdctl lists \
                 the resources itself without destroying any",
                NextCommand::upgrade()
            )));
        }
        print::start(config, terminal, client, Machine::Destroy, &json!(self.input(client)));
        Ok(())
    }

    /// Carries out `--dry-run`. If the installation has no dry run for a destroy, only lists the stacks.
    async fn run_dry(&self, client: &Client, config: &Config, terminal: &Terminal) -> Result<()> {
        let Some(execution) = start_dry_run(client, &json!(self.input(client)), terminal).await? else {
            return list_deletions_and_check_imports(client, &[self], terminal).await;
        };
        let ended = follow(client, &execution, terminal).await?.succeeded()?;
        self.show_dry_run(client, &ended, config, terminal).await
    }

    /// Starts the run, follows it, and prints its result. If the installation refuses it for lack of a saved plan,
    /// this gets a plan confirmed and starts a second run.
    async fn run_and_report(
        &self,
        client: &Client,
        resources: &[DeployedResource],
        config: &Config,
        terminal: &Terminal,
    ) -> Result<()> {
        let start_and_follow = async |input: StartDestroy| {
            let execution = client.start(Machine::Destroy, &json!(input)).await?;
            follow_with_construct_paths(client, &execution, constructs_of(resources), terminal).await
        };
        let mut ended = Box::pin(start_and_follow(self.input(client))).await?;
        if let Some(refusal) = ended.error.clone().filter(saved_plans::is_demanded_by) {
            let plan_id = Box::pin(self.confirm_plan_after_refusal(client, refusal, terminal)).await?;
            ended = Box::pin(start_and_follow(StartDestroy { plan_id: Some(plan_id), ..self.input(client) }))
                .await?;
        }
        if let Some(error) = ended.error {
            return Err(self.with_indirect_consumers(client, error).await);
        }
        terminal.print(&show::result(&ended, config.json, terminal));
        Ok(())
    }

    /// If the installation's rule `SavedPlanStacks` requires a saved plan, asks about that plan right away, so that
    /// the user is not asked twice. Returns the id of the confirmed plan, and fails if the user declines. `None`
    /// means that nothing was asked, so the caller goes on with the usual question.
    async fn confirm_plan_before_run(&self, client: &Client, terminal: &Terminal) -> Result<Option<String>> {
        if self.plan.is_some() || !saved_plans::can_be_confirmed(self.yes, terminal) {
            return Ok(None);
        }
        let Ok(Some(installation)) = client.installation().await else { return Ok(None) };
        if installation.parameters.get("SavedPlanStacks").is_none_or(String::is_empty) {
            return Ok(None);
        }

        let planned = self.plan_for_question(client, terminal).await?;
        let Some(notice) = saved_plans::reason(&planned) else { return Ok(None) };
        // The text may end with the advice to add `--plan`. The user is asked right here, so that advice is cut off.
        let reason = notice.split(": add `--plan").next().unwrap_or_default();
        self.ask_to_confirm_plan(&planned, Error::with_code(Code::RefusedByRule, reason), terminal).map(Some)
    }

    /// Prints the plan of a destroy that was refused without one. Returns its id if a person confirms it.
    async fn confirm_plan_after_refusal(
        &self,
        client: &Client,
        refusal: Error,
        terminal: &Terminal,
    ) -> Result<String> {
        let planned = self.plan_for_question(client, terminal).await?;
        self.ask_to_confirm_plan(&planned, refusal, terminal)
    }

    /// Makes the dry run whose plan the user will be asked about.
    async fn plan_for_question(&self, client: &Client, terminal: &Terminal) -> Result<Ended> {
        let dry_run = StartDestroy { dry_run: true, ..self.input(client) };
        let execution = client.start(Machine::Destroy, &json!(dry_run)).await?;
        follow(client, &execution, &terminal.for_tentative_run()).await?.succeeded()
    }

    /// Shows the saved plan of a destroy, and returns its id if the user confirms it.
    ///
    /// `refusal` says why a plan is needed. It becomes the error if the dry run has no plan to show, or has not saved
    /// the plan. If nobody can be asked, as in CI, the error has the command that executes the plan.
    fn ask_to_confirm_plan(&self, planned: &Ended, refusal: Error, terminal: &Terminal) -> Result<String> {
        if planned.destroy_text(terminal).is_none() {
            return Err(refusal);
        }
        terminal.announce_plan(&planned.plan_to_approve(terminal));
        // No confirmation helps if the destroy would be refused anyway, for example because of a consumer.
        if let Some(other_refusal) = planned.view.destroy.refusals.first() {
            return Err(other_refusal.clone().into());
        }
        let Some(plan_id) = planned.plan_id() else { return Err(refusal) };
        if !saved_plans::can_be_confirmed(self.yes, terminal) {
            return Err(saved_plans::refusal(&refusal.message, self.command(), Some(plan_id)));
        }

        terminal.announce(&format!("This destroy needs your approval, because {}.", refusal.message));
        if terminal.confirm(&format!("Destroy {}?", self.stack_names()))? {
            Ok(plan_id.to_owned())
        } else {
            Err(Error::with_code(Code::NotConfirmed, "the plan of the destroy was not approved"))
        }
    }

    /// Returns the command that destroys the same stacks in the same way, without a question.
    fn command(&self) -> NextCommand {
        let stacks = self.stacks.iter().map(String::as_str);
        let mut command = self.with_retain_flags(NextCommand::destroy_named(stacks, self.region.as_deref()));
        for name in &self.allow_data_loss {
            command = command.allowing_data_loss(name);
        }
        command.without_question()
    }

    /// Adds `--retain` and `--retain-all` to a command in a hint, so that it does not delete what the user has
    /// retained.
    fn with_retain_flags(&self, mut command: NextCommand) -> NextCommand {
        for id in &self.retain {
            command = command.retaining(id);
        }
        if self.retain_all { command.retaining_all() } else { command }
    }

    /// Returns the named stacks that cdkd has a state record for. As in the run, a missing stack causes only a note,
    /// unless all stacks are missing. A nested stack is an error.
    async fn deployed_keys(&self, client: &Client, terminal: &Terminal) -> Result<Vec<RecordKey>> {
        let mut keys = Vec::new();
        let mut not_found_errors = Vec::new();
        for stack in &self.stacks {
            let root = stack.parse::<StackName>()?.root();
            if root.as_str() != stack {
                let message = format!("`{stack}` is a nested stack of `{root}`");
                return Err(Error::with_code(Code::InvalidInput, message)
                    .hint(format!("destroy `{root}`; its nested stacks are destroyed with it")));
            }
            let found = match client.find_stack(stack, self.region.as_deref()).await {
                Ok(key) => client.record(&key).await.map(|_| key),
                Err(error) => Err(error),
            };
            match found {
                Err(error) if error.is(Code::StackNotFound) => not_found_errors.push(error),
                found => keys.push(found?),
            }
        }
        for error in not_found_errors {
            if keys.is_empty() {
                return Err(error);
            }
            terminal.note(&error.message);
        }
        Ok(keys)
    }

    /// Prints what a destroy would do. If a real destroy would be refused, this fails with the first reason.
    async fn show_dry_run(
        &self,
        client: &Client,
        ended: &Ended,
        config: &Config,
        terminal: &Terminal,
    ) -> Result<()> {
        terminal.print(&match &ended.destroy_text(terminal) {
            Some(plan) if !config.json => show::colored_plan(plan, terminal),
            // The usual summary, such as "3 deleted", would read as if something had been deleted.
            _ => format!("{:#}", ended.result),
        });
        let Some(refusal) = ended.view.destroy.refusals.first().cloned() else { return Ok(()) };
        let consumers = refusal.details.get("consumers").map(consumers_in).unwrap_or_default();
        Err(if consumers.is_empty() {
            refusal.into()
        } else {
            self.consumers_error(client, &consumers).await
        })
    }

    /// Explains that the consumers have to go before or together with the stacks that were named.
    async fn consumers_error(&self, client: &Client, consumers: &BTreeSet<RecordKey>) -> Error {
        let consumer_names: Vec<&str> = consumers.iter().map(|key| key.stack.as_str()).collect();
        let destroyed_names = self.stacks.join(" ");
        let consumer_names = consumer_names.join(" ");
        let message = format!(
            "{destroyed_names} cannot be destroyed while other stacks import from it: {consumer_names}"
        );
        let hint = match Blockers::find(client, consumers).await {
            Ok(blockers) => self.hint_to_destroy_together(client, &blockers).await,
            Err(error) => {
                format!(
                    "destroy the importing stacks first. Further stacks may import from those, which cdkd could not check: {}",
                    error.message
                )
            }
        };
        Error::with_code(Code::StackHasActiveImportsError, message).hint(hint)
    }

    /// Extends the hint of an error about consumers. For example, `Web` imports from `Api`, which imports from `Data`.
    /// The run that refuses to destroy `Data` names only `Api`, but `Web` has to be destroyed too.
    async fn with_indirect_consumers(&self, client: &Client, error: Error) -> Error {
        let consumers = error.details.get("consumers").map(consumers_in).unwrap_or_default();
        match Blockers::find(client, &consumers).await {
            Ok(blockers) if blockers.stacks.len() > consumers.len() => {
                error.hint(self.hint_to_destroy_together(client, &blockers).await)
            }
            _ => error,
        }
    }

    /// Returns a hint with the command that destroys the named stacks together with all that are in their way.
    async fn hint_to_destroy_together(&self, client: &Client, blockers: &Blockers) -> String {
        if let Some(foreign_stack) = blockers.in_cloudformation_only.first() {
            return format!(
                "{foreign_stack} is a CloudFormation stack: remove its `Fn::ImportValue` and deploy it, or delete it in CloudFormation"
            );
        }
        let further_stacks = blockers.stacks.iter().map(|key| key.stack.as_str());
        let further_stacks = further_stacks.filter(|name| !self.stacks.iter().any(|named| named == name));
        let names: Vec<&str> = further_stacks.chain(self.stacks.iter().map(String::as_str)).collect();
        let mut region = self.region.as_deref();
        for key in &blockers.stacks {
            // Without a region, `find_stack` fails if the name is deployed in several regions. The command in the
            // hint would fail in the same way, so it gets `--region`.
            if region.is_none() && client.find_stack(key.stack.as_str(), None).await.is_err() {
                region = Some(key.region.as_str());
            }
        }
        format!(
            "destroy them together: {}",
            self.with_retain_flags(NextCommand::destroy_named(names, region))
        )
    }

    /// Returns lines about the `Deny` statements that are deleted with a stack, while the resources that they restrict
    /// stay. For example, a bucket is retained, but its policy that denies requests without TLS is deleted.
    fn lifted_denials(&self, key: &RecordKey, resources: &[DeployedResource]) -> Vec<String> {
        // The destroy is planned locally, from a record that is rebuilt from the resources. The permissions that this
        // plan widens are the lifted denials.
        let mut record = Record::new(key);
        for resource in resources.iter().filter(|resource| !resource.is_pending_delete) {
            record.put_resource(ResourceAddress::borrowed(&resource.logical_id), resource.state.clone());
        }
        let retained_addresses: Vec<_> = self.retain.iter().filter_map(|id| id.parse().ok()).collect();
        let Ok(plan) = stack_plan::destroy(
            key,
            &record,
            &Retained { listed: &retained_addresses, all: self.retain_all },
        ) else {
            return Vec::new();
        };
        let paths = resources
            .iter()
            .filter_map(|resource| Some((resource.address().clone(), resource.path.clone()?)))
            .collect();
        let stack_view = view(&plan, &ViewContext { paths, ..ViewContext::default() });
        if stack_view.permissions.is_empty() {
            return Vec::new();
        }
        security(&[stack_view]).trim_end().lines().map(|line| format!("  {line}")).collect()
    }

    /// Returns a line for each stateful resource, and for the first few stateless ones.
    fn resource_lines(&self, resources: &[DeployedResource], terminal: &Terminal) -> Vec<String> {
        let line_for_resource =
            |resource: &DeployedResource| self.resource_line(resource, resources, terminal);
        let (with_data, without_data): (Vec<_>, Vec<_>) =
            resources.iter().partition(|resource| has_data(resource));
        let unlisted_count = without_data.len().saturating_sub(MAX_LISTED_RESOURCES);

        let mut lines: Vec<String> =
            without_data.into_iter().take(MAX_LISTED_RESOURCES).map(line_for_resource).collect();
        if unlisted_count > 0 {
            lines.push(format!("  and {unlisted_count} more without data"));
        }
        lines.extend(with_data.into_iter().map(line_for_resource));
        lines
    }

    fn resource_line(
        &self,
        resource: &DeployedResource,
        all_resources: &[DeployedResource],
        terminal: &Terminal,
    ) -> String {
        let type_name = resource.state.type_name();
        let name = one_line(resource.name());
        if self.stays_in_aws(resource, all_resources) {
            return format!("  = {name}  {type_name}  stays in AWS");
        }
        let warning = if has_data(resource) { "  ! holds data" } else { "" };
        terminal.paint_result(Color::Red, &format!("  - {name}  {type_name}{warning}"))
    }

    /// Whether a flag or a deletion policy retains the resource itself, or a nested stack that contains it.
    fn stays_in_aws(&self, resource: &DeployedResource, all_resources: &[DeployedResource]) -> bool {
        if self.retain_all {
            return true;
        }
        // An earlier deploy has replaced or removed this resource, and has left it for the next run to delete.
        if resource.is_pending_delete {
            return false;
        }
        for address in resource.address().ancestors().chain([resource.address().clone()]) {
            let is_retained_by_flag =
                self.retain.iter().any(|retained| *retained == address || *retained == address.logical_id());
            let is_retained_by_policy = |candidate: &DeployedResource| {
                candidate.logical_id == address
                    && candidate.state.deletion_policy().is_some_and(DeletionPolicy::retains)
            };
            if is_retained_by_flag || all_resources.iter().any(is_retained_by_policy) {
                return true;
            }
        }
        false
    }

    /// Describes what is deleted with a stack, and who imports from it. Also returns the consumers that are not among
    /// the stacks that are `destroyed_together`.
    async fn describe(
        &self,
        client: &Client,
        key: &RecordKey,
        destroyed_together: &[RecordKey],
        terminal: &Terminal,
    ) -> Result<(String, BTreeSet<RecordKey>)> {
        let resources = client.resources(key).await?;
        let (consumers, warnings) = client.consumers(key).await?;
        let mut lines = vec![format!("{key}: {}", several(resources.len(), "resource"))];
        lines.extend(self.resource_lines(&resources, terminal));
        lines.extend(
            self.lifted_denials(key, &resources)
                .iter()
                .map(|line| terminal.paint_result(Color::Yellow, line)),
        );

        let mut imports_by_consumer: BTreeMap<RecordKey, BTreeSet<&str>> = BTreeMap::new();
        for consumer in &consumers {
            imports_by_consumer
                .entry(root_stack_of_consumer(consumer)?)
                .or_default()
                .insert(&consumer.export);
        }
        imports_by_consumer.retain(|consumer, _| !destroyed_together.contains(consumer));
        for (consumer, exports) in &imports_by_consumer {
            let count = exports.len();
            let exports = if count == 1 { "an export".to_owned() } else { format!("{count} exports") };
            lines.push(terminal.paint_result(Color::Yellow, &format!("  ! {consumer} imports {exports}")));
        }

        lines.extend(warnings.iter().map(|warning| terminal.fit_result(&format!("  {warning}"))));
        Ok((lines.join("\n"), imports_by_consumer.into_keys().collect()))
    }
}

/// Warns if an argument may have found the wrong stack, which nobody would notice with `--yes`. Returns whether it has
/// warned.
async fn warn_if_stack_may_be_wrong(existing: &Existing, deployed: Deployed<'_>) -> bool {
    // `Guessed` means that the app could not resolve the arguments, so they were taken as names in AWS. For example,
    // `destroy Api` then finds the stack `Api`, although the user means the preview `Api-pr7`, whose path is `Api`.
    if !matches!(existing, Existing::Guessed(_)) {
        return false;
    }
    let Some(name) = Box::pin(deployed.possible_construct_path()).await else { return false };
    deployed.terminal.warn(&format!(
        "cdkdctl looked for `{name}` among the names of the deployed stacks, without using the \
         app. If you meant a construct path, it may have found the wrong stack. To be safe, \
         this destroy continues only if it deletes no data. If it is refused, run it without \
         `--yes` to see the stack and confirm it"
    ));
    true
}

/// Checks the selected stacks that cdkd does not have. Fails if CloudFormation has such a stack. `cdk destroy` would
/// delete that stack, so a success without deleting it would mislead the user.
async fn check_not_in_cloudformation(
    client: &Client,
    missing: &[RecordKey],
    terminal: &Terminal,
) -> Result<()> {
    for key in missing {
        match client.in_cloudformation(key).await {
            Ok(InCloudFormation::Nothing) => terminal.note(&format!("{key} is not deployed")),
            Ok(_) => {
                return Err(Error::with_code(
                    Code::StackNotFound,
                    format!("{key} is managed by CloudFormation, not by cdkd"),
                )
                .hint(format!(
                    "destroy it with `cdk destroy`; or move it to cdkd with {}, and then run this command again",
                    NextCommand::adopt([key])
                )));
            }
            Err(error) if error.is(Code::AccessDenied) => {
                terminal.warn(&format!(
                    "cdkd does not manage {key}, and could not check whether CloudFormation does: {}. If the stack is in \
                     CloudFormation, delete it with `cdk destroy`",
                    error.message
                ));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn print_nothing_to_destroy(config: &Config, terminal: &Terminal) {
    if !config.print {
        terminal.print(if config.json { show::NO_STACKS } else { "there is nothing to destroy" });
    }
}

/// Prints what the runs delete, and who uses their stacks. Fails if others import from them.
async fn list_deletions_and_check_imports(
    client: &Client,
    runs: &[&Destroy],
    terminal: &Terminal,
) -> Result<()> {
    let mut keys_of_runs = Vec::new();
    for run in runs {
        keys_of_runs.push(run.deployed_keys(client, terminal).await?);
    }
    let destroyed_together = keys_of_runs.concat();
    let reads = output_reads(client, terminal).await;
    for (run, keys) in runs.iter().zip(&keys_of_runs) {
        let mut consumers = BTreeSet::new();
        for key in keys {
            let (description, outside_consumers) =
                run.describe(client, key, &destroyed_together, terminal).await?;
            terminal.print_prose(&description);
            for reader in remaining_readers(&reads, key, &destroyed_together) {
                terminal.print(
                    &terminal.paint_result(Color::Yellow, &terminal.fit_result(&format!("  ! {reader}"))),
                );
            }
            consumers.extend(outside_consumers);
        }
        if !consumers.is_empty() {
            return Err(run.consumers_error(client, &consumers).await);
        }
    }
    Ok(())
}

/// Lists the stacks, and asks whether to destroy them. Asks again if a deploy has added resources in the meantime.
async fn confirm(client: &Client, runs: &[&Destroy], terminal: &Terminal) -> Result<bool> {
    let names: Vec<String> = match runs {
        [only_run] => vec![only_run.stack_names()],
        _ => runs.iter().map(|run| run.stack_names_with_region()).collect(),
    };
    let question = format!("Destroy {} in account {}?", names.join(", "), client.account);

    let mut listed_resources = resources_to_delete(client, runs).await;
    loop {
        list_deletions_and_check_imports(client, runs, terminal).await?;
        if !terminal.confirm(&question)? {
            return Ok(false);
        }

        let latest_resources = resources_to_delete(client, runs).await;
        if latest_resources.is_subset(&listed_resources) {
            return Ok(true);
        }
        terminal.note("somebody deployed after the list above was made, so here is the current list");
        listed_resources = latest_resources;
    }
}

/// Returns the types and the physical ids of the resources that no policy retains.
async fn resources_to_delete(client: &Client, runs: &[&Destroy]) -> BTreeSet<(String, String)> {
    let mut deleted = BTreeSet::new();
    for run in runs {
        for DeployedResource { state, .. } in resources_of(client, &run.stacks, run.region.as_deref()).await {
            if !state.deletion_policy().is_some_and(DeletionPolicy::retains) {
                deleted.insert((state.type_name().to_string(), state.id().to_string()));
            }
        }
    }
    deleted
}

/// Warns about readers when `--yes` has skipped the listing. A failure here never prevents the destroy.
async fn warn_of_readers(client: &Client, runs: &[&Destroy], terminal: &Terminal) {
    let reads = output_reads(client, terminal).await;
    if reads.is_empty() {
        return;
    }
    let mut keys = Vec::new();
    for run in runs {
        for stack in &run.stacks {
            keys.extend(client.find_stack(stack, run.region.as_deref()).await.ok());
        }
    }
    for reader in keys.iter().flat_map(|key| remaining_readers(&reads, key, &keys)) {
        terminal.warn(&reader);
    }
}

/// Returns the `Fn::GetStackOutput` references between all stacks. They never block a destroy, so a failure to load
/// them is only a note.
async fn output_reads(client: &Client, terminal: &Terminal) -> OutputReads {
    let reads = OutputReads::load(client).await.inspect_err(|error| {
        terminal.note(&format!(
            "stacks that read outputs of these stacks with `Fn::GetStackOutput` are not shown, because cdkdctl \
             could not check for them: {}",
            error.message
        ));
    });
    reads.unwrap_or_default()
}

/// Returns a sentence for each stack that reads an output of the stack `key`, unless the reader is destroyed too.
fn remaining_readers(reads: &OutputReads, key: &RecordKey, destroyed_together: &[RecordKey]) -> Vec<String> {
    let mut output_count_by_reader: BTreeMap<RecordKey, usize> = BTreeMap::new();
    for (reader, _) in reads.for_producer(key) {
        *output_count_by_reader.entry(root_stack_of(reader)).or_default() += 1;
    }
    output_count_by_reader.retain(|reader, _| !destroyed_together.contains(reader));
    let sentence = |(reader, count)| {
        format!(
            "{reader} reads {} of {key}, and cannot be deployed after that stack is destroyed until you remove the reference",
            several(count, "output")
        )
    };
    output_count_by_reader.into_iter().map(sentence).collect()
}

/// Returns the names for the progress of a destroy, which has no app to take them from.
fn constructs_of(resources: &[DeployedResource]) -> Constructs {
    let mut constructs = Constructs::default();
    for resource in resources {
        let Some(path) = resource.path.clone() else { continue };
        let constructs_of_stack = constructs.stacks.entry(id_in_run(&resource.stack)).or_default();
        constructs_of_stack.insert(resource.address().clone(), Construct { path, source: None });
    }
    constructs
}

/// Whether a resource holds data, or is a custom resource that may delete the data of another one.
fn has_data(resource: &DeployedResource) -> bool {
    holds_data(resource.state.type_name()) || is_emptying_companion(&resource.state)
}

/// The stacks that block a destroy: the consumers of the destroyed stacks, the consumers of those consumers, and so on.
#[derive(Default)]
struct Blockers {
    stacks: BTreeSet<RecordKey>,
    /// The consumers that are CloudFormation stacks, which cdkd cannot destroy.
    in_cloudformation_only: BTreeSet<RecordKey>,
}

impl Blockers {
    async fn find(client: &Client, consumers: &BTreeSet<RecordKey>) -> Result<Self> {
        let mut found = Self::default();
        let mut to_visit = consumers.clone();
        while let Some(key) = to_visit.pop_first() {
            if !found.stacks.insert(key.clone()) {
                continue;
            }
            if client.record(&key).await.is_err_and(|error| error.is(Code::StackNotFound)) {
                found.in_cloudformation_only.insert(key);
                continue;
            }
            let (next_consumers, _warnings) = client.consumers(&key).await?;
            for consumer in next_consumers {
                to_visit.insert(root_stack_of_consumer(&consumer)?);
            }
        }
        Ok(found)
    }
}

/// Returns the root stack of a consumer, because a nested stack can only be destroyed with its root.
fn root_stack_of_consumer(consumer: &Consumer) -> Result<RecordKey> {
    Ok(RecordKey::new(consumer.stack.parse::<StackName>()?.root(), consumer.region.parse()?))
}

/// Reads the list of consumers in the details of a refusal.
fn consumers_in(list: &Value) -> BTreeSet<RecordKey> {
    show::items(list)
        .filter_map(|consumer| root_stack_of_consumer(&Consumer::deserialize(consumer).ok()?).ok())
        .collect()
}

/// Starts the dry run of a destroy. Returns `None` if the installation has none, or if the caller may not start it.
async fn start_dry_run(client: &Client, input: &Value, terminal: &Terminal) -> Result<Option<String>> {
    let started = match client.plans_destroys().await {
        Ok(true) => client.start(Machine::Destroy, input).await.map(Some),
        Ok(false) => Ok(None),
        Err(error) => Err(error),
    };
    let reason_without_dry_run = match started {
        Ok(None) => format!(
            "the installed version of cdkd has no dry run for a destroy; upgrade it with {}",
            NextCommand::upgrade()
        ),
        Err(error) if error.is(Code::AccessDenied) => error.message.clone(),
        other => return other,
    };
    terminal.note(&format!(
        "this dry run only lists the resources and checks the imports, so the real destroy may still be refused: {reason_without_dry_run}"
    ));
    Ok(None)
}
