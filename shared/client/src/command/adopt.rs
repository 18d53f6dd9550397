//! `adopt` takes over stacks from CloudFormation or the cdkd command line tool, and `import` takes over single resources.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::path::PathBuf;

use cdkd_client::{Client, Error, InCloudFormation, Machine, Result};
use cdkd_core::Code;
use cdkd_core::assembly::input::StackValues;
use cdkd_core::assembly::select::Exporters;
use cdkd_core::assembly::{self, SelectedStack};
use cdkd_core::input::execution::{Adoption, DeployRequest, StartDeploy};
use cdkd_core::input::options::{Approval, Options};
use cdkd_core::name::RecordKey;
use cdkd_core::run::documents::adoption::{UNFINISHED_STACKS, how_to_undo};
use cdkd_core::schema;
use cdkd_core::stack_plan::Operation;
use cdkd_core::template::for_cloudformation::texts::outside_ascii;
use clap::Args;
use serde_json::{Map, Value, json};

use crate::account::connect;
use crate::app::{App, AppOptions};
use crate::approve::{Approver, deploy};
use crate::follow::{Ended, follow};
use crate::region_runs::NamedStacks;
use crate::request::{PlanArguments, Request, by_name, parameter};
use crate::settings::{read_json, unusable};
use crate::terminal::Terminal;
use crate::{Output, print, saved_plans, select, show};

/// How many bytes of texts an input may have. Step Functions takes 256 KB for all of it.
const MOST_TEXT: usize = 200_000;

#[derive(Args)]
pub struct Adopt {
    /// The names of the stacks. In the folder of an app, also construct paths and patterns; without any, all of its stacks
    stacks: Vec<String>,
    /// The region of the stacks; defaults to that in the app, or to the region of the installation
    #[arg(long)]
    region: Option<String>,
    /// A value for a `NoEcho` parameter, which CloudFormation masks
    #[arg(long = "parameter", visible_alias = "parameters", short, value_name = "STACK:NAME=VALUE", value_parser = parameter)]
    parameters: Vec<(String, String)>,
    /// Shows only what would be taken over, or all that prevents it
    #[arg(long)]
    dry_run: bool,
    /// Skips the confirmation prompt
    #[arg(long, short)]
    yes: bool,
}

impl Adopt {
    pub async fn run(self, output: &Output, terminal: &Terminal) -> Result<()> {
        let client = connect(output, terminal).await?;
        let wanted = select::Deployed {
            names: &self.stacks,
            region: self.region.as_deref(),
            all: false,
            options: &AppOptions::default(),
        };
        let (runs, app) = wanted.in_cloudformation(&client, output, terminal).await?;
        let all: Vec<String> = runs.iter().flat_map(|run| run.stacks.clone()).collect();
        let mut obstacles = Vec::new();
        for stacks in runs {
            let texts = app.as_ref().map(|app| texts_of(app, &stacks, &client)).unwrap_or_default();
            let input = self.input(&client, &stacks, &all, texts);
            let question = format!(
                "Take over {}? None of their resources changes, and only cdkd may deploy them afterwards.",
                stacks.stacks.join(", ")
            );
            let confirmation = Confirmation { question: &question, is_agreed: self.yes };
            match Box::pin(plan_and_run(&client, &input, confirmation, output, terminal)).await {
                Ok(()) => {}
                // A dry run lists the obstacles of all regions.
                Err(error) if self.dry_run => obstacles.push(error),
                Err(error) => return Err(add_undo_hint(error, &client, &stacks).await),
            }
        }
        let last = obstacles.pop();
        for error in obstacles {
            terminal.announce(&error.to_string());
        }
        last.map_or(Ok(()), Err)
    }

    /// Returns the input of the run for some of `all` stacks.
    fn input(
        &self,
        client: &Client,
        stacks: &NamedStacks,
        all: &[String],
        texts: Vec<String>,
    ) -> DeployRequest {
        let is_of_other_run = |name: &str| {
            let stack = name.split(':').next().unwrap_or_default().to_owned();
            all.contains(&stack) && !stacks.stacks.contains(&stack)
        };
        let mut parameters = self.parameters.clone();
        parameters.retain(|(name, _)| !is_of_other_run(name));
        let start = StartDeploy {
            adopt: Some(Adoption::Stacks(true)),
            stacks: stacks.stacks.clone(),
            region: stacks.region.clone(),
            parameters: by_name(&parameters),
            options: Options { dry_run: self.dry_run, ..Options::default() },
            started_by: show::person(&client.caller).to_owned(),
            ..StartDeploy::default()
        };
        DeployRequest { texts, ..start.into() }
    }
}

/// Returns the texts that CloudFormation does not return as the templates of the app have them. The run does without them if it can.
fn texts_of(app: &App, stacks: &NamedStacks, client: &Client) -> Vec<String> {
    let (Ok(account), Ok(region)) =
        (client.account.parse(), stacks.region.as_deref().unwrap_or(client.region.as_str()).parse())
    else {
        return Vec::new();
    };
    let request = assembly::Request {
        stacks: stacks.stacks.clone(),
        exclusively: true,
        region,
        account,
        parameters: StackValues::default(),
        publish_only: false,
        exporters: Exporters::NONE,
    };
    let selected = app.select(request).map(|selection| selection.stacks).unwrap_or_default();
    let templates = selected.iter().flat_map(SelectedStack::all_templates);
    let texts = templates.filter_map(|template| serde_json::from_slice(template).ok());
    let texts: BTreeSet<String> = texts.flat_map(|template| outside_ascii(&template)).collect();
    let mut size = 0;
    let fits = |text: &String| {
        size += text.len();
        size <= MOST_TEXT
    };
    texts.into_iter().take_while(fits).collect()
}

/// Adds to an error how to undo the adoption, if it has begun to change any of the stacks.
async fn add_undo_hint(error: Error, client: &Client, stacks: &NamedStacks) -> Error {
    if error.details.contains_key(UNFINISHED_STACKS) {
        return error;
    }

    let region = stacks.region.as_deref().unwrap_or(client.region.as_str());
    let mut unfinished = Vec::new();
    for key in stacks.stacks.iter().filter_map(|name| RecordKey::parse(name, region).ok()) {
        if client.in_cloudformation(&key).await == Ok(InCloudFormation::BeingAdopted) {
            unfinished.push(key.stack.to_string());
        }
    }
    if unfinished.is_empty() {
        return error;
    }

    let retry_hint = error.hint.clone().unwrap_or_else(|| "run the same command again".to_owned());
    error.hint(format!("{retry_hint}; {}", how_to_undo(&unfinished.join(" "), region)))
}

/// Who agrees to a run without an app.
#[derive(Clone, Copy)]
pub struct Confirmation<'q> {
    pub question: &'q str,
    /// Whether `--yes` has answered the question.
    pub is_agreed: bool,
}

/// Shows what a run without an app would do, and starts it once somebody has agreed. A dry run fails if the real one
/// would be refused.
pub async fn plan_and_run(
    client: &Client,
    input: &DeployRequest,
    confirmation: Confirmation<'_>,
    output: &Output,
    terminal: &Terminal,
) -> Result<()> {
    if output.print {
        print::start(output, terminal, client, Machine::Deploy, &json!(input));
        return Ok(());
    }
    if confirmation.is_agreed && !input.start.options.dry_run {
        match run(client, input, output, terminal).await {
            Err(error) if saved_plans::is_demanded_by(&error) => {}
            ended => return ended,
        }
    }
    Box::pin(run_after_plan(client, input, confirmation, output, terminal)).await
}

/// Prints the plan of a run without an app, and deploys it if it may be.
pub async fn run_after_plan(
    client: &Client,
    input: &DeployRequest,
    confirmation: Confirmation<'_>,
    output: &Output,
    terminal: &Terminal,
) -> Result<()> {
    let mut planned = dry_run(client, input, terminal).await?;
    loop {
        terminal.print(&show::colored_plan(&planned.plan_text(terminal), terminal));
        let refusal = planned.refusals().into_iter().next();
        if input.start.options.dry_run {
            return refusal.map_or(Ok(()), |refusal| Err(refusal.into()));
        }
        if let Some(rule) = saved_plans::reason(&planned)
            && !saved_plans::can_be_confirmed(confirmation.is_agreed, terminal)
        {
            let unconfirmed = || saved_plans::refusal(&rule, "cdkdctl deploy", planned.plan_id());
            return Err(refusal.map_or_else(unconfirmed, Error::from));
        }
        if confirmation.is_agreed {
            return run(client, input, output, terminal).await;
        }
        if !terminal.confirm(confirmation.question)? {
            return Ok(());
        }

        // Such a plan is saved only if the installation has a rule that asks for one.
        if let Some(id) = planned.plan_id() {
            let of_plan = StartDeploy {
                plan_id: Some(id.to_owned()),
                started_by: input.start.started_by.clone(),
                ..StartDeploy::default()
            };
            return run(client, &of_plan.into(), output, terminal).await;
        }

        // Somebody else may have deployed while the question was open.
        let latest = dry_run(client, input, terminal).await?;
        if latest.shown() == planned.shown() {
            return run(client, input, output, terminal).await;
        }
        terminal.note("something has changed since the plan was made, so it is shown again");
        planned = latest;
    }
}

async fn dry_run(client: &Client, input: &DeployRequest, terminal: &Terminal) -> Result<Ended> {
    let mut input = input.clone();
    input.start.options.dry_run = true;

    let execution = client.start(Machine::Deploy, &json!(input)).await?;
    follow(client, &execution, terminal).await?.succeeded()
}

/// Starts a deploy, and prints its result.
pub async fn run(client: &Client, input: &DeployRequest, output: &Output, terminal: &Terminal) -> Result<()> {
    let execution = client.start(Machine::Deploy, &json!(input)).await?;
    let ended = follow(client, &execution, terminal).await?.succeeded()?;
    terminal.print(&show::result(&ended, output.json, terminal));
    Ok(())
}

#[derive(Args)]
pub struct Import {
    #[command(flatten)]
    pub planning: PlanArguments,
    /// The ids of the resources, as `cdk import --record-resource-mapping` writes them. Without it, you are prompted for them
    #[arg(long, short = 'm', value_name = "FILE")]
    resource_mapping: Option<PathBuf>,
    /// Skips the confirmation prompt
    #[arg(long, short, visible_alias = "force", visible_short_alias = 'f')]
    yes: bool,
}

impl Import {
    pub async fn run(self, output: &Output, terminal: &Terminal) -> Result<()> {
        let mut request = Box::pin(self.planning.request(output, terminal)).await?;
        let mut ids = match request.input.adopt.take() {
            Some(Adoption::Resources(ids)) => ids,
            _ => Map::new(),
        };
        if let Some(file) = &self.resource_mapping {
            let stack = only_stack(&request)?;
            let mapping = read_json(file)?;
            let types = request.resource_types(&stack)?;
            let listed = listed_ids(&mapping, &types).map_err(|why| unusable(file, &why))?;
            ids.extend(
                listed.into_iter().map(|(logical_id, id)| (format!("{stack}:{logical_id}"), json!(id))),
            );
        } else if ids.is_empty() && terminal.can_ask() && !output.print {
            ids = Box::pin(ask_for_ids(&mut request, terminal)).await?;
        }
        if ids.is_empty() {
            return Err(Error::of(Code::InvalidInput, "no resource is named that could be imported")
                .hint("add `--resource-mapping FILE`, or `--adopt STACK:LOGICAL_ID=ID`"));
        }
        request.input.adopt = Some(Adoption::Resources(ids));
        if output.print {
            request.print(output, terminal);
            return Ok(());
        }
        // Unlike `cdk import`, this also deploys the other changes of the app.
        let approver = Approver {
            approval: Some(Approval::AnyChange),
            is_agreed: self.yes,
            is_installation_proven: false,
        };
        let ended = Box::pin(deploy(&mut request, approver, terminal)).await?.succeeded()?;
        terminal.print(&show::result(&ended, output.json, terminal));
        Ok(())
    }
}

/// Returns the stack to which a mapping file belongs.
fn only_stack(request: &Request) -> Result<String> {
    let mut stacks = request.input.stacks.clone();
    if let Some(app) = request.app.as_ref()
        && stacks.is_empty()
    {
        stacks.extend(app.all_stacks()?.stacks.into_iter().map(|stack| stack.artifact.name));
    }
    let error = || Error::of(Code::InvalidInput, "a mapping file is about one stack").hint("name that stack");
    <[String; 1]>::try_from(stacks).map(|[stack]| stack).map_err(|_| error())
}

/// Returns the ids by the logical ids, or what is wrong with the mapping. `types` are by the logical ids too.
fn listed_ids<'m>(
    mapping: &'m Value,
    types: &BTreeMap<String, String>,
) -> std::result::Result<Vec<(&'m String, String)>, String> {
    const FORM: &str = r#"it must have the form {"LogicalId": {"BucketName": "files"}}"#;

    let mut ids = Vec::new();
    for (logical_id, parts) in mapping.as_object().ok_or(FORM)? {
        let parts = parts.as_object().filter(|parts| parts.values().all(Value::is_string)).ok_or(FORM)?;

        // The parts of an identifier have the order of the schema, whichever the file has.
        let mut names: Vec<String> = parts.keys().cloned().collect();
        if parts.len() > 1
            && let Some(schema) = types.get(logical_id).and_then(|type_name| schema::lookup(type_name))
        {
            names = schema.primary_identifier.iter().map(ToString::to_string).collect();
        }

        let values: Option<Vec<&str>> = names.iter().map(|name| parts.get(name)?.as_str()).collect();
        let values =
            values.ok_or_else(|| format!("`{logical_id}` is identified by {}", names.join(" and ")))?;
        ids.push((logical_id, values.join("|")));
    }
    Ok(ids)
}

/// Asks for the id of each resource that a deploy would create.
async fn ask_for_ids(request: &mut Request, terminal: &Terminal) -> Result<Map<String, Value>> {
    let planned = request.plan(terminal).await?.succeeded()?;
    let mut ids = Map::new();
    for plan in planned.shown() {
        for resource in plan.resources.iter().filter(|resource| resource.is(Operation::Create)) {
            let name = format!("{}:{}", plan.stack, resource.id);
            let id = terminal
                .ask(&format!("The id of {name} ({}), or leave empty to create it: ", resource.type_name))?;
            ids.extend((!id.is_empty()).then(|| (name, json!(id))));
        }
    }
    Ok(ids)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_of_the_keys_in_a_mapping_does_not_matter() {
        let types = [("Stage".to_owned(), "AWS::ApiGateway::Stage".to_owned())].into();
        let id = |parts: Value| listed_ids(&json!({ "Stage": parts }), &types).map(|mut ids| ids.remove(0).1);

        assert_eq!(id(json!({ "RestApiId": "a1", "StageName": "prod" })).unwrap(), "a1|prod");
        assert_eq!(id(json!({ "StageName": "prod", "RestApiId": "a1" })).unwrap(), "a1|prod");
        assert!(
            id(json!({ "Name": "prod", "RestApiId": "a1" })).unwrap_err().contains("RestApiId and StageName")
        );
    }
}
