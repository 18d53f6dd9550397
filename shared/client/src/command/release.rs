//! `release`.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_client::DeployedResource;
use cdkd_client::{Client, Consumer, Error, InCloudFormation, Machine, Result};
use cdkd_core::Code;
use cdkd_core::address::StackPath;
use cdkd_core::input::execution::{StartDeploy, StartDestroy};
use cdkd_core::input::options::Options;
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::references::export_state::lock_of;
use cdkd_core::release::RecreatedCustomResource;
use cdkd_core::release::{Deployed, HandBack};
use cdkd_core::resource_types::{SecondCreate, second_create};
use cdkd_core::revision::restore::LossReport;
use cdkd_core::schema::{is_custom, is_expanded};
use cdkd_core::text::several;
use clap::Args;
use serde_json::json;

use crate::account::connect;
use crate::adopt::{Confirmation, plan_and_run};
use crate::config::Config;
use crate::deployed::{self, resources_of};
use crate::follow::follow;
use crate::terminal::Terminal;
use crate::{saved_plans, show};

#[derive(Args)]
pub struct Release {
    /// The names or the construct paths of the stacks. Stacks that import from each other must be released together
    #[arg(required = true)]
    pub stacks: Vec<String>,
    /// Stops managing only this resource, which stays in AWS, and returns nothing to CloudFormation. A physical id gives up
    /// a resource that waits for its delete
    #[arg(long = "resource", value_name = "PATH | LOGICAL_ID | ID")]
    resources: Vec<String>,
    /// Releases the stacks even if other cdkd stacks import from them. Those import from CloudFormation afterwards
    #[arg(long, conflicts_with = "resources")]
    alone: bool,
    /// Accepts that CloudFormation sends a second `Create` to the handler of this custom resource
    #[arg(long, value_name = "PATH | LOGICAL_ID", conflicts_with = "resources")]
    recreate: Vec<String>,
    /// Shows only what would change
    #[arg(long)]
    dry_run: bool,
    /// The id that `--dry-run` has printed, if the installation changes these stacks only by a saved plan
    #[arg(long, value_name = "ID", conflicts_with = "resources")]
    plan: Option<String>,
    /// Skips the confirmation prompt
    #[arg(long, short)]
    yes: bool,
    /// The region of the stacks, once they are found.
    #[arg(skip)]
    region: Option<String>,
}

impl Release {
    pub async fn run(mut self, config: &Config, terminal: &Terminal) -> Result<()> {
        if config.print && self.resources.is_empty() {
            let message = "`--print` does not work with `release`, which needs too many commands";
            return Err(Error::of(Code::InvalidInput, message)
                .hint("`--dry-run` shows what it would do, and docs/guides/release.md describes its steps"));
        }
        let client = connect(config, terminal).await?;
        let found = deployed::Deployed { client: &client, config, terminal }.find().await?;
        self.stacks = found.stacks;
        self.region = found.region;
        if !self.resources.is_empty() {
            return Box::pin(self.forget(client, config, terminal)).await;
        }
        let region: Region = self.region.as_deref().unwrap_or(client.region.as_str()).parse()?;
        let keys = self.stacks.iter().map(|stack| Ok(RecordKey::new(stack.parse()?, region.clone())));
        let keys: Vec<RecordKey> = keys.collect::<Result<_>>()?;
        check_records(&client, &keys).await?;

        let mut plans: BTreeMap<&RecordKey, Vec<HandBack>> = BTreeMap::new();
        let mut on_record = Vec::new();
        let mut obstacles = Vec::new();
        let mut at_risk = Vec::new();
        for key in &keys {
            let plan = client.draft_release(key, &mut obstacles).await?;
            for plan in &plan {
                let risky = risky_handlers(&client, plan).await?;
                terminal.print(&described(plan, &risky));
                at_risk.extend(risky.into_iter().map(|resource| resource.name));
            }
            // An earlier try may have come so far that cdkd has forgotten the stack.
            if !plan.is_empty() || client.record(key).await.is_ok() {
                on_record.push(key);
            }
            if !plan.is_empty() {
                plans.insert(key, plan);
            } else if client.in_cloudformation(key).await? == InCloudFormation::BeingAdopted {
                terminal.print(&format!("{key}: the adoption is undone, and CloudFormation gets its template and its stack policy back"));
            } else if self.dry_run && obstacles.is_empty() {
                terminal.print(&format!("CloudFormation has the resources of {key} already. A release finishes what is left to do."));
            }
        }
        let consumers = consumers(&client, on_record.iter().copied(), &keys).await?;
        let all: Vec<&HandBack> = plans.values().flatten().collect();
        obstacles.extend(check_consumers(&consumers, self.alone, terminal).err());
        obstacles.extend(refuse_producers(&client, plans.values().flatten(), &keys).await.err());
        obstacles.extend(client.obstacles_of_release(&all, &self.recreate).await?);
        cdkd_client::refuse_release(obstacles)?;

        let mut question = format!("Give {} back to CloudFormation?", self.stacks.join(", "));
        if !at_risk.is_empty() {
            question = format!("The second create of {} may lose data. {question}", at_risk.join(", "));
        }
        let mut forget = StartDestroy {
            stacks: on_record.iter().map(|key| key.stack.to_string()).collect(),
            region: Some(region.to_string()),
            retain_all: true,
            hand_over: !consumers.is_empty(),
            plan_id: self.plan.clone(),
            started_by: show::person(&client.caller).to_owned(),
            ..StartDestroy::default()
        };
        if let Some(id) = Box::pin(check_rules(&client, &forget, terminal)).await? {
            let message =
                format!("this installation changes {} only by a saved plan", self.stacks.join(", "));
            if self.dry_run {
                terminal.print(&format!("{message}: add `--plan {id}` to the command"));
            } else if !saved_plans::can_be_confirmed(self.yes, terminal) {
                let mut flags = vec![format!("--region {region}")];
                flags.extend(self.alone.then(|| "--alone".to_owned()));
                flags.extend(
                    self.recreate.iter().map(|name| format!("--recreate {}", crate::print::quoted(name))),
                );
                let command = format!("cdkdctl release {} {} --yes", self.stacks.join(" "), flags.join(" "));
                return Err(saved_plans::refusal(&message, &command, Some(&id)));
            }
            forget.plan_id = Some(id);
        }
        if self.dry_run {
            return Ok(());
        }
        if !self.yes && !terminal.confirm(&question)? {
            return Ok(());
        }
        let begin = |plan: &HandBack| terminal.status(&format!("CloudFormation imports {}", plan.key));
        client.import_stacks_recreating(&all, &self.recreate, begin).await?;
        for (key, plan) in &plans {
            let now = client.plan_release(key).await?;
            if !now.is_empty() && now != *plan {
                let message = format!("{key} was deployed while CloudFormation has imported its resources");
                return Err(Error::of(Code::CannotRelease, message).hint("run the same command again"));
            }
        }
        let mut attribute_stores = Vec::new();
        for key in &on_record {
            attribute_stores.extend(client.attribute_stores(key).await?);
        }
        if !on_record.is_empty() {
            let execution = client.start(Machine::Destroy, &json!(forget)).await?;
            follow(&client, &execution, terminal).await?.succeeded()?;
        }
        finish_all(&client, keys, terminal).await?;

        // CloudFormation may read them until it has the template of the app.
        for store in attribute_stores {
            if let Err(error) = client.delete_attribute_store(&store, &region).await {
                terminal.print(&format!("warning: {error}"));
            }
        }
        Ok(())
    }

    /// Leaves single resources in AWS, and deploys the rest of their stacks as before.
    async fn forget(self, client: Client, config: &Config, terminal: &Terminal) -> Result<()> {
        let has_paths = self.resources.iter().any(|name| name.contains('/'));
        let deployed = if has_paths {
            resources_of(&client, &self.stacks, self.region.as_deref()).await
        } else {
            Vec::new()
        };
        // The run forgets by logical id, in all of its stacks.
        let is_named = |resource: &&DeployedResource| {
            resource.path.as_ref().is_some_and(|path| self.resources.contains(path))
        };
        for named in deployed.iter().filter(is_named) {
            let has_same_id = |resource: &&DeployedResource| {
                resource.address().logical_id() == named.address().logical_id()
            };
            if let Some(other) = deployed.iter().filter(has_same_id).find(|resource| !is_named(resource)) {
                let message = format!(
                    "`{}` cannot be released alone, because `{}` has the same logical id",
                    named.name(),
                    other.name()
                );
                return Err(Error::of(Code::InvalidInput, message)
                    .hint("name both, or give one of them another id first"));
            }
        }
        // A physical id may have slashes too.
        let id_of = |name: &String| {
            let found = deployed.iter().find(|resource| resource.path.as_ref() == Some(name));
            found.map_or(name.clone(), |resource| resource.address().logical_id().into())
        };
        let input = StartDeploy {
            redeploy: true,
            stacks: self.stacks.clone(),
            region: self.region.clone(),
            forget: self.resources.iter().map(id_of).collect(),
            options: Options { dry_run: self.dry_run, ..Options::default() },
            started_by: show::person(&client.caller).to_owned(),
            ..StartDeploy::default()
        };
        let question = format!("Forget {}?", self.resources.join(", "));
        let confirmation = Confirmation { question: &question, is_agreed: self.yes };
        let ran = Box::pin(plan_and_run(&client, &input.into(), confirmation, config, terminal)).await;
        ran.map_err(|error| {
            // The run is a deploy, and its hint names the flags of `cdkdctl deploy`.
            if error.is(Code::StackHasActiveImportsError) {
                error.hint("remove the `Fn::ImportValue` from these stacks and deploy them, or destroy them; then run this again")
            } else {
                error
            }
        })
    }
}

/// Refuses a stack whose record is lost, or of which CloudFormation has a copy already.
async fn check_records(client: &Client, keys: &[RecordKey]) -> Result<()> {
    // An earlier installation cannot tell. The run that forgets the stacks looks again.
    let lost = client.lost_records().await.unwrap_or_default();
    if let Some(LossReport { key, problem }) = lost.iter().find(|lost| keys.contains(&lock_of(&lost.key))) {
        return Err(Error::of(Code::StateRecordLost, problem.describe(key)).hint(problem.hint(key)));
    }

    let twin = client.twins(keys).await?.into_iter().find(|twin| twin.shared.is_empty());
    twin.map_or(Ok(()), |twin| Err(Error::of(Code::CannotRelease, twin.message()).hint(twin.hint())))
}

/// Refuses what the rules of the installation forbid, before CloudFormation imports anything. Returns the id of the plan if they
/// ask for one.
async fn check_rules(client: &Client, forget: &StartDestroy, terminal: &Terminal) -> Result<Option<String>> {
    let parameters =
        client.installation().await?.map(|installation| installation.parameters).unwrap_or_default();
    let is_set = |name: &&str| parameters.get(*name).is_some_and(|value| !value.is_empty());
    if forget.stacks.is_empty() || !["SavedPlanStacks", "ReviewFunction"].iter().any(is_set) {
        return Ok(None);
    }
    let execution =
        client.start(Machine::Destroy, &json!(StartDestroy { dry_run: true, ..forget.clone() })).await?;
    let planned = follow(client, &execution, terminal).await?.succeeded()?;
    match planned.view.destroy.refusals.iter().find(|refusal| {
        [Code::RefusedByRule, Code::PlanOutdated].iter().any(|code| refusal.code == code.name())
    }) {
        Some(refusal) => Err(refusal.clone().into()),
        None => Ok(planned.plan_id().map(str::to_owned)),
    }
}

/// Returns the stacks that import from those to release, and stay with cdkd.
async fn consumers(
    client: &Client,
    released: impl Iterator<Item = &RecordKey>,
    all: &[RecordKey],
) -> Result<Vec<String>> {
    let mut others = BTreeSet::new();
    for key in released {
        let (consumers, _) = client.consumers(key).await?;
        for Consumer { stack, region, .. } in consumers {
            // A stack without a record is one of CloudFormation, and goes on importing as before.
            let record = client.record(&RecordKey::parse(&stack, &region)?).await;
            // Nested stacks are released with their parents.
            let (stack, _) = StackPath::split_stack_name(&stack);
            let is_it = |key: &RecordKey| key.stack.as_str() == stack && key.region.as_str() == region;
            let is_of_cdkd = !record.is_err_and(|error| error.is(Code::StackNotFound));
            if is_of_cdkd && !all.iter().any(is_it) {
                others.insert(stack.to_owned());
            }
        }
    }
    Ok(others.into_iter().collect())
}

/// Refuses to release stacks that have such consumers, unless they are to go `alone`.
fn check_consumers(others: &[String], alone: bool, terminal: &Terminal) -> Result<()> {
    if others.is_empty() {
        return Ok(());
    }
    let message = format!("these stacks import from those to release: {}", others.join(", "));
    if alone {
        terminal.announce(&format!(
            "{message}. Their imports protect the producers again once they are deployed with `imports: true` for their proxy stacks."
        ));
        return Ok(());
    }
    let hint = format!(
        "release them together: add {}; or let them import from CloudFormation: add `--alone`",
        others.join(" ")
    );
    Err(Error::of(Code::StackHasActiveImportsError, message).hint(hint))
}

/// Refuses to release stacks that import from others that stay with cdkd, because CloudFormation would not find the exports.
async fn refuse_producers(
    client: &Client,
    plans: impl Iterator<Item = &HandBack>,
    all: &[RecordKey],
) -> Result<()> {
    let deployed = plans.filter_map(|plan| Deployed::of_template(&plan.template));
    let needs: BTreeSet<RecordKey> = deployed.flat_map(|deployed| deployed.needs).collect();
    for need in needs.iter().filter(|need| !all.contains(need)) {
        match client.record(need).await {
            // CloudFormation has it.
            Err(error) if error.is(Code::StackNotFound) => {}
            Err(error) => return Err(error),
            Ok(_) => {
                let message = format!("the stacks import from {need}, which would stay with cdkd");
                let hint = if all.iter().any(|key| key.region == need.region) {
                    format!("release them together: add {}", need.stack)
                } else {
                    format!("release it first: `cdkdctl release {} --region {}`", need.stack, need.region)
                };
                return Err(Error::of(Code::CannotRelease, message).hint(hint));
            }
        }
    }
    Ok(())
}

fn described(plan: &HandBack, risky: &[RecreatedCustomResource]) -> String {
    let moved = Deployed::of_template(&plan.template).map_or(0, |deployed| deployed.moved.len());
    let count = plan.imported.len() + moved;
    let mut lines =
        vec![format!("{}: CloudFormation imports {} without changes", plan.key, several(count, "resource"))];
    if !plan.anew.is_empty() {
        lines.push("  and creates these again:".to_owned());
    }
    lines.extend(plan.anew.iter().map(|(id, type_name)| {
        let risky = risky.iter().find(|resource| resource.logical_id == *id);
        let effect = if risky.is_some() {
            "its handler runs again, and may return other values  ! may lose data"
        } else if is_expanded(type_name) {
            // The new policy has the same name, and takes the place of the old one.
            "replaces the old one without an interruption"
        } else if is_custom(type_name) {
            "its handler runs again, which is known to do no harm"
        } else {
            "the old one stays in AWS"
        };
        let name = cdkd_core::text::one_line(risky.map_or(id, |resource| &resource.name));
        format!("  + {name}  {type_name}  {effect}")
    }));
    lines.join("\n")
}

/// Returns the custom resources whose second create is not known to be harmless.
async fn risky_handlers(client: &Client, plan: &HandBack) -> Result<Vec<RecreatedCustomResource>> {
    let mut resources = plan.recreated_custom_resources();
    if !resources.is_empty() {
        let record = client.record(&plan.key).await?;
        resources.retain(|resource| {
            let state = record.view(&resource.logical_id);
            state.is_none_or(|state| {
                second_create(state.type_name(), state.properties()) != SecondCreate::Harmless
            })
        });
    }
    Ok(resources)
}

/// Gives each stack the template of its app, producers first.
async fn finish_all(client: &Client, keys: Vec<RecordKey>, terminal: &Terminal) -> Result<()> {
    let mut waiting = keys;
    while !waiting.is_empty() {
        let mut left = Vec::new();
        for key in &waiting {
            terminal.status(&format!("CloudFormation gets the template of {key}"));
            let others: Vec<RecordKey> = waiting.iter().filter(|other| *other != key).cloned().collect();
            if client.finish_release(key, &others).await?.is_empty() {
                terminal.clear();
                terminal.print(&format!("{key} belongs to CloudFormation"));
            } else {
                left.push(key.clone());
            }
        }
        if left.len() == waiting.len() {
            let names: Vec<&str> = left.iter().map(|key| key.stack.as_str()).collect();
            let message = format!(
                "CloudFormation has the resources of {}, but cannot finish these stacks, because they import from each other in a cycle",
                names.join(", ")
            );
            return Err(Error::of(Code::CannotRelease, message)
                .hint("remove one of the imports from the app, and run `cdk deploy`"));
        }
        waiting = left;
    }
    Ok(())
}
