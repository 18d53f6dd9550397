//! `release` returns stacks to CloudFormation, or with `--resource` stops managing single resources.
//!
//! A release first collects all *obstacles*, the problems that prevent it. If there are none, it has three steps:
//!
//! 1. CloudFormation imports the resources.
//! 2. A destroy that retains everything makes cdkd *forget* the stacks, which deletes only their state records.
//! 3. Each CloudFormation stack gets the app's template.
//!
//! The same command continues a release that was interrupted. Start reading at `release_stacks`.

mod finish;
mod summary;

use std::collections::{BTreeMap, BTreeSet};

use cdkd_client::DeployedResource;
use cdkd_client::{Client, Consumer, Error, InCloudFormation, Machine, Result};
use cdkd_core::address::StackPath;
use cdkd_core::input::execution::{StartDeploy, StartDestroy};
use cdkd_core::input::options::Options;
use cdkd_core::name::RecordKey;
use cdkd_core::references::export_state::root_stack_of;
use cdkd_core::release::{ACCEPTED_BY, Deployed as DeployedMetadata, HandBack};
use cdkd_core::run::guards::rules::saved_plan_rule_in_words;
use cdkd_core::state::Record;
use cdkd_core::{Code, NextCommand};
use clap::Args;
use serde_json::json;

use self::finish::finish_all;
use self::summary::Summary;
use crate::account::connect;
use crate::config::Config;
use crate::deploy::region_runs::{Dependencies, NamedStacks};
use crate::deploy::saved_plans;
use crate::deployed::{Deployed, Existing, resources_of};
use crate::migrate::adopt::{Confirmation, plan_and_run};
use crate::screen::follow::follow;
use crate::screen::show;
use crate::screen::terminal::Terminal;

#[derive(Args)]
pub struct Release {
    /// The names or the construct paths of the stacks. Stacks that import from each other must be released together
    #[arg(required = true)]
    pub stacks: Vec<String>,
    /// Stops managing only this resource, which stays in AWS and is not returned to CloudFormation. For an old resource that is
    /// waiting to be deleted, give its physical id
    #[arg(long = "resource", value_name = "PATH | LOGICAL_ID | ID")]
    resources: Vec<String>,
    /// Releases the stacks even if other cdkd stacks import from them. Those stacks then import from CloudFormation
    #[arg(long, conflicts_with = "resources")]
    alone: bool,
    /// Accepts a side effect of the release on this resource: a custom resource gets a second `Create` request, and EC2
    /// instances get new user data, which may replace them
    #[arg(long, value_name = "PATH | LOGICAL_ID", conflicts_with = "resources")]
    recreate: Vec<String>,
    /// Shows only what would change
    #[arg(long)]
    dry_run: bool,
    /// The plan id that `--dry-run` printed. Needed for stacks that are listed in the installation's `SavedPlanStacks`
    #[arg(long, value_name = "ID", conflicts_with = "resources")]
    plan: Option<String>,
    /// Skips the confirmation prompt
    #[arg(long, short)]
    yes: bool,
    /// The region of the stacks, once they are found, if they have one in common.
    #[arg(skip)]
    region: Option<String>,
}

/// The state records of a stack and of its nested stacks.
type Records = BTreeMap<StackPath, Record>;

/// What a release would do, before it has changed anything.
struct Draft {
    /// One plan for each stack and nested stack, which says how CloudFormation imports its resources.
    plans: Vec<HandBack>,
    /// The state records on which the plans are based. They are kept so that a deploy in the meantime is noticed.
    planned_records: BTreeMap<RecordKey, Records>,
    /// The stacks that cdkd still has to forget, each with the stacks that it depends on. A stack that an earlier
    /// attempt has already forgotten is left out.
    stacks_to_forget: Dependencies,
    /// The obstacles that were found while the plans were made.
    obstacles: Vec<Error>,
}

impl Release {
    pub async fn run(mut self, config: &Config, terminal: &Terminal) -> Result<()> {
        if config.print && self.resources.is_empty() {
            let message = "`--print` does not work with `release`, which needs too many commands";
            return Err(Error::with_code(Code::InvalidInput, message)
                .hint("use `--dry-run` to see what the release would do"));
        }
        let client = connect(config, terminal).await?;
        // The arguments may be construct paths or patterns. Both cases below replace `self.stacks` by the names in AWS,
        // and set `self.region`.
        let stack_finder = Deployed { client: &client, config, terminal };
        if !self.resources.is_empty() {
            NamedStacks { stacks: self.stacks, region: self.region } = stack_finder.find().await?;
            return Box::pin(self.forget_resources(client, config, terminal)).await;
        }

        let stacks = Box::pin(stack_finder.to_release()).await?;
        NamedStacks { stacks: self.stacks, region: self.region } = NamedStacks::from_keys(stacks.keys());
        let terminal = &terminal.for_text_results(config);
        Box::pin(self.release_stacks(&client, stacks, terminal)).await
    }

    /// Checks and carries out the release of whole stacks.
    async fn release_stacks(&self, client: &Client, stacks: Dependencies, terminal: &Terminal) -> Result<()> {
        let keys: Vec<RecordKey> = stacks.keys().cloned().collect();
        refuse_lost_records_and_copies(client, &keys).await?;

        let Draft { plans, planned_records, stacks_to_forget, mut obstacles } =
            Box::pin(self.draft(client, stacks, terminal)).await?;

        let mut summaries = Vec::new();
        for plan in &plans {
            let summary = Summary::new(client, plan).await?;
            terminal.print(&summary.text());
            summaries.push(summary);
        }

        // Collect all obstacles, so that one error lists them all.
        let plans: Vec<&HandBack> = plans.iter().collect();
        let consumers = remaining_consumers(client, stacks_to_forget.keys(), &keys).await?;
        obstacles.extend(refuse_or_warn_of_consumers(&consumers, self.alone, terminal).err());
        obstacles.extend(refuse_remaining_producers(client, plans.iter().copied(), &keys).await.err());
        obstacles.extend(client.obstacles_of_release(&plans, &self.recreate).await?);
        summary::refuse(obstacles)?;

        // The destroys of step 2 are checked now. If a rule of the installation refused them only after step 1, both
        // cdkd and CloudFormation would have the resources.
        let destroy_input = StartDestroy {
            retain_all: true,
            // With `--alone`, stacks that stay with cdkd still import from the released stacks. This flag keeps these
            // imports from refusing the destroy.
            hand_over: !consumers.is_empty(),
            plan_id: self.plan.clone(),
            started_by: show::caller_name(&client.caller).to_owned(),
            ..StartDestroy::default()
        };
        let destroy_runs =
            Box::pin(self.prepare_destroys(client, &stacks_to_forget, &destroy_input, terminal)).await?;
        if self.dry_run {
            return Box::pin(check_imports_in_cloudformation(client, &plans, terminal)).await;
        }
        if !self.yes && !terminal.confirm(&summary::question(&self.stacks.join(", "), &summaries))? {
            return Ok(());
        }

        // Step 1: CloudFormation imports the resources.
        let show_status = |plan: &HandBack| terminal.status(&format!("CloudFormation imports {}", plan.key));
        client.import_stacks_recreating(&plans, &self.recreate, show_status).await?;
        Box::pin(refuse_if_deployed_meanwhile(client, &planned_records)).await?;

        // Step 2: cdkd forgets the stacks. An attribute store is a secret in which cdkd keeps sensitive attributes.
        // Only the state records name the stores, so they are looked up before the records are deleted.
        let mut attribute_stores = Vec::new();
        for key in stacks_to_forget.keys() {
            attribute_stores
                .extend(client.attribute_stores(key).await?.into_iter().map(|store| (store, &key.region)));
        }
        for run in destroy_runs {
            let execution = client.start(Machine::Destroy, &json!(run)).await?;
            follow(client, &execution, terminal).await?.succeeded()?;
        }

        // Step 3: the CloudFormation stacks get the app's templates.
        Box::pin(finish_all(client, keys, terminal)).await?;

        // The attribute stores are deleted last, because CloudFormation may read them until it has the app's template.
        for (store, region) in attribute_stores {
            if let Err(error) = client.delete_attribute_store(&store, region).await {
                terminal.print(&format!("warning: {error}"));
            }
        }
        Ok(())
    }

    /// Plans the import of each stack, and tells the user about stacks that need none.
    async fn draft(&self, client: &Client, stacks: Dependencies, terminal: &Terminal) -> Result<Draft> {
        let mut plans = Vec::new();
        let mut planned_records = BTreeMap::new();
        let mut stacks_to_forget = Dependencies::new();
        let mut obstacles = Vec::new();

        for (key, dependencies) in stacks {
            let records = client.records(&key).await?;
            let stack_plans = Box::pin(client.draft_release(&key, &mut obstacles)).await?;
            // A stack has no plans if an earlier attempt has emptied or deleted its state record, or if its adoption is
            // unfinished. cdkd still has to forget such a stack if any of its state records is left.
            if !stack_plans.is_empty() || !records.is_empty() {
                stacks_to_forget.insert(key.clone(), dependencies);
            }
            if !stack_plans.is_empty() {
                plans.extend(stack_plans);
                planned_records.insert(key, records);
            } else if client.in_cloudformation(&key).await? == InCloudFormation::BeingAdopted {
                terminal.print(&format!(
                    "{key}: its move from CloudFormation to cdkd (`adopt`) was not finished. The release \
                 undoes that move, and restores the original template and stack policy in \
                 CloudFormation"
                ));
            } else if self.dry_run && obstacles.is_empty() {
                terminal.print(&format!(
                    "CloudFormation already manages the resources of {key}. Run the command without \
                 `--dry-run` to finish any remaining steps of the release."
                ));
            }
        }
        Ok(Draft { plans, planned_records, stacks_to_forget, obstacles })
    }

    /// Returns the inputs of the destroys that make cdkd forget the stacks, and fails if the installation's rules
    /// forbid one. There is more than one destroy only if a stack name exists in several regions.
    async fn prepare_destroys(
        &self,
        client: &Client,
        stacks: &Dependencies,
        destroy_input: &StartDestroy,
        terminal: &Terminal,
    ) -> Result<Vec<StartDestroy>> {
        // The stacks are split into runs as `destroy` splits them: by region, if one of their names is also deployed in
        // another region. Stacks of one region form one run anyway, so the list of all stacks is not needed for them.
        let mut all_recorded_stacks = BTreeSet::new();
        if self.region.is_none() {
            all_recorded_stacks.extend(client.stacks().await?.into_iter().map(|stack| stack.key));
        }
        let stacks_per_run =
            Existing::Found { stacks: stacks.clone(), missing: Vec::new(), on_record: all_recorded_stacks }
                .into_destroy_runs();
        if stacks_per_run.len() > 1 && self.plan.is_some() {
            let message = "`--plan` works in one region at a time, and these stacks are in several regions";
            return Err(Error::with_code(Code::AmbiguousStack, message)
                .hint("add `--region`, and run the command once for each region"));
        }

        let mut runs = Vec::new();
        for NamedStacks { stacks, region } in stacks_per_run {
            let mut run = StartDestroy { stacks, region, ..destroy_input.clone() };
            if let Some(id) = Box::pin(check_rules(client, &run, terminal)).await? {
                self.check_saved_plan(&run, &id, terminal)?;
                run.plan_id = Some(id);
            }
            runs.push(run);
        }
        Ok(runs)
    }

    /// Handles a destroy that the installation allows only through the saved plan `id`.
    ///
    /// A dry run prints the id. A real release goes on only if a person can be asked, as `release_stacks` does next.
    /// Otherwise it fails, and the hint is the command with `--plan`.
    fn check_saved_plan(&self, run: &StartDestroy, id: &str, terminal: &Terminal) -> Result<()> {
        let message = saved_plan_rule_in_words(&run.stacks);
        if self.dry_run {
            terminal.print(&format!("{message}: add `--plan {id}` to the command"));
        } else if !saved_plans::can_be_confirmed(self.yes, terminal) {
            let mut command =
                NextCommand::release_named(self.stacks.iter().map(String::as_str), run.region.as_deref());
            if self.alone {
                command = command.alone();
            }
            for name in &self.recreate {
                command = command.recreating(name);
            }
            return Err(saved_plans::refusal(&message, command.without_question(), Some(id)));
        }
        Ok(())
    }

    /// Stops managing single resources, which stay in AWS. The rest of their stacks is deployed again unchanged.
    async fn forget_resources(self, client: Client, config: &Config, terminal: &Terminal) -> Result<()> {
        let has_paths = self.resources.iter().any(|name| name.contains('/'));
        let deployed_resources = if has_paths {
            resources_of(&client, &self.stacks, self.region.as_deref()).await
        } else {
            Vec::new()
        };
        refuse_shared_logical_ids(&self.resources, &deployed_resources)?;

        // A name that is no construct path is passed on as it is, because a physical id may contain slashes too.
        let id_for_name = |name: &String| {
            let found = deployed_resources.iter().find(|resource| resource.path.as_ref() == Some(name));
            found.map_or(name.clone(), |resource| resource.address().logical_id().into())
        };
        let input = StartDeploy {
            redeploy: true,
            stacks: self.stacks.clone(),
            region: self.region.clone(),
            forget: self.resources.iter().map(id_for_name).collect(),
            options: Options { dry_run: self.dry_run, ..Options::default() },
            started_by: show::caller_name(&client.caller).to_owned(),
            ..StartDeploy::default()
        };
        let question = format!("Leave {} in AWS, no longer managed by cdkd?", self.resources.join(", "));
        let confirmation =
            Confirmation { question: &question, has_yes_flag: self.yes, confirmed_drift: None };
        let outcome = Box::pin(plan_and_run(&client, &input.into(), confirmation, config, terminal)).await;
        outcome.map_err(|error| {
            // The run is a deploy, and its hint names the flags of `cdkdctl deploy`.
            if error.is(Code::StackHasActiveImportsError) {
                error.hint(
                    "remove the `Fn::ImportValue` from the importing stacks and deploy them, or destroy \
                    them; then run this again",
                )
            } else {
                error
            }
        })
    }
}

/// Fails if a stack's state records have changed since the plans were made, because CloudFormation has then imported an outdated stack.
async fn refuse_if_deployed_meanwhile(
    client: &Client,
    planned_records: &BTreeMap<RecordKey, Records>,
) -> Result<()> {
    for (key, records_when_planned) in planned_records {
        let current_records = client.records(key).await?;
        // A stack without records has been forgotten in the meantime, and not deployed.
        if !current_records.is_empty() && current_records != *records_when_planned {
            let message = format!(
                "the release is not finished: somebody deployed {key} with cdkd while CloudFormation was importing its resources"
            );
            return Err(Error::with_code(Code::CannotRelease, message).hint("run the same command again"));
        }
    }
    Ok(())
}

/// Fails if a resource in `named_paths` shares its logical id with a resource that is not named. For example, the
/// stacks `Api` and `Web` both have a bucket `Files`, and the user names only `Api/Files`. The run gets only the
/// logical id, and applies it to all its stacks, so it would forget both buckets.
fn refuse_shared_logical_ids(named_paths: &[String], deployed_resources: &[DeployedResource]) -> Result<()> {
    let is_named =
        |resource: &DeployedResource| resource.path.as_ref().is_some_and(|path| named_paths.contains(path));

    for named_resource in deployed_resources.iter().filter(|resource| is_named(resource)) {
        let logical_id = named_resource.address().logical_id();
        for other in deployed_resources {
            if other.address().logical_id() == logical_id && !is_named(other) {
                let message = format!(
                    "`{}` cannot be released alone, because `{}` has the same logical id",
                    named_resource.name(),
                    other.name()
                );
                return Err(Error::with_code(Code::InvalidInput, message)
                    .hint("release both, with one `--resource` for each; or first change the logical id of one of them, and deploy"));
            }
        }
    }
    Ok(())
}

/// Ends a dry run with the checks that CloudFormation makes before an import.
async fn check_imports_in_cloudformation(
    client: &Client,
    plans: &[&HandBack],
    terminal: &Terminal,
) -> Result<()> {
    let mut obstacles = Vec::new();
    for plan in plans {
        match client.rehearse_import(plan).await {
            // A caller with read-only permissions still gets the rest of the dry run.
            Err(error) if error.is(Code::AccessDenied) => {
                terminal.warn(&format!(
                    "this dry run could not ask CloudFormation whether it can import {}, so the real release may still fail: {}",
                    plan.key, error.message
                ));
            }
            checked => obstacles.extend(checked.err()),
        }
    }
    summary::refuse(obstacles)
}

/// Refuses a stack whose state record is lost, or of which CloudFormation already has a separate copy.
async fn refuse_lost_records_and_copies(client: &Client, keys: &[RecordKey]) -> Result<()> {
    // An older version of cdkd cannot report lost records, so a failure is ignored here. The destroy that makes cdkd
    // forget the stacks checks again.
    let lost = client.lost_records().await.unwrap_or_default();
    if let Some(lost) = lost.iter().find(|lost| keys.contains(&root_stack_of(&lost.key))) {
        return Err(
            Error::with_code(Code::StateRecordLost, lost.problem.describe(&lost.key)).hint(lost.hint())
        );
    }

    // A twin is a CloudFormation stack of the same name. It is a separate copy if it has no physical resource in common with cdkd's stack.
    let twins = client.twins(keys).await?;
    match twins.into_iter().find(|twin| twin.shared.is_empty()) {
        Some(copy) => Err(Error::with_code(Code::CannotRelease, copy.message()).hint(copy.hint())),
        None => Ok(()),
    }
}

/// Checks the installation's rules with a dry run of the destroy, and fails if they forbid it. Returns the id of a
/// saved plan if the rules require one. The dry run is skipped if the installation has no such rules.
async fn check_rules(
    client: &Client,
    destroy_input: &StartDestroy,
    terminal: &Terminal,
) -> Result<Option<String>> {
    let parameters =
        client.installation().await?.map(|installation| installation.parameters).unwrap_or_default();
    let is_set = |name: &str| parameters.get(name).is_some_and(|value| !value.is_empty());
    let has_rules = is_set("SavedPlanStacks") || is_set("ReviewFunction");
    if destroy_input.stacks.is_empty() || !has_rules {
        return Ok(None);
    }
    let execution = client
        .start(Machine::Destroy, &json!(StartDestroy { dry_run: true, ..destroy_input.clone() }))
        .await?;
    let planned = follow(client, &execution, &terminal.for_tentative_run()).await?.succeeded()?;

    // Only two refusals count here: that of a rule, and that of an id in `--plan` that no longer matches. All others
    // are ignored.
    for refusal in &planned.view.destroy.refusals {
        if refusal.code == Code::RefusedByRule.name() || refusal.code == Code::PlanOutdated.name() {
            return Err(refusal.clone().into());
        }
    }
    Ok(planned.plan_id().map(str::to_owned))
}

/// Returns the stacks that import from the released stacks, and that stay with cdkd. `all_released` are the stacks of the release, and
/// `not_yet_forgotten` those among them that cdkd has not forgotten yet.
async fn remaining_consumers(
    client: &Client,
    not_yet_forgotten: impl Iterator<Item = &RecordKey>,
    all_released: &[RecordKey],
) -> Result<Vec<String>> {
    let mut remaining_consumers = BTreeSet::new();
    for key in not_yet_forgotten {
        let (consumers, _) = client.consumers(key).await?;
        for Consumer { stack, region, .. } in consumers {
            // A consumer without a state record belongs to CloudFormation, and keeps importing as before.
            let record = client.record(&RecordKey::parse(&stack, &region)?).await;
            let is_managed_by_cdkd = !record.is_err_and(|error| error.is(Code::StackNotFound));

            // A nested stack, such as `Api~Network`, is released with its root stack.
            let (root_stack, _) = StackPath::split_stack_name(&stack);
            let is_released_too = all_released
                .iter()
                .any(|key| key.stack.as_str() == root_stack && key.region.as_str() == region);
            if is_managed_by_cdkd && !is_released_too {
                remaining_consumers.insert(root_stack.to_owned());
            }
        }
    }
    Ok(remaining_consumers.into_iter().collect())
}

/// Refuses a release while `remaining_consumers` import from the released stacks. With `--alone`, it only warns.
fn refuse_or_warn_of_consumers(
    remaining_consumers: &[String],
    alone: bool,
    terminal: &Terminal,
) -> Result<()> {
    if remaining_consumers.is_empty() {
        return Ok(());
    }
    let message = format!(
        "these stacks import from the stacks that you are releasing: {}",
        remaining_consumers.join(", ")
    );
    if alone {
        terminal.announce(&format!(
            "{message}. They stay with cdkd. CloudFormation will not know of their imports, so it will \
             not stop you from changing or deleting the exports that they use. To have it refuse that, \
             deploy each importing stack with `stack.addMetadata('cdkd:proxy-stack', {{ imports: true \
             }})`."
        ));
        return Ok(());
    }
    let hint = format!(
        "release them together: add {} to the command. Or add `--alone`, so that they stay with cdkd \
         and import from CloudFormation",
        remaining_consumers.join(" ")
    );
    Err(cdkd_core::Error::new(Code::StackHasActiveImportsError, message)
        .hint(hint)
        .detail(ACCEPTED_BY, "--alone")
        .into())
}

/// Refuses to release stacks that import from others that stay with cdkd, because CloudFormation would not find the exports.
async fn refuse_remaining_producers(
    client: &Client,
    plans: impl Iterator<Item = &HandBack>,
    all_released: &[RecordKey],
) -> Result<()> {
    // The metadata of an import template lists the stacks from which the stack imports values (`needs`).
    let metadata = plans.filter_map(|plan| DeployedMetadata::from_template(&plan.template));
    let producers: BTreeSet<RecordKey> = metadata.flat_map(|metadata| metadata.needs).collect();
    for producer in producers.iter().filter(|producer| !all_released.contains(producer)) {
        match client.record(producer).await {
            // The producer is already a CloudFormation stack.
            Err(error) if error.is(Code::StackNotFound) => {}
            Err(error) => return Err(error),
            Ok(_) => {
                let message = format!(
                    "the stacks that you are releasing import from {producer}, which would stay with cdkd, so CloudFormation \
                     would not find its exports"
                );
                let hint = if all_released.iter().any(|key| key.region == producer.region) {
                    format!("release them together: add {} to the command", producer.stack)
                } else {
                    format!("release it first: {}", NextCommand::release([producer]))
                };
                return Err(Error::with_code(Code::CannotRelease, message).hint(hint));
            }
        }
    }
    Ok(())
}
