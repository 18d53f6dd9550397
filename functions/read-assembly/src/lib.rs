//! `cdkd-read-assembly` opens the assembly, checks it, selects the stacks and orders them.
//!
//! It reports everything that can be known to be wrong with the input, before anything is touched. The next step reads
//! `assembly.json` and the templates, which are in the runs bucket under `runs/{name}/`.

mod adopt;
mod followers;
mod former;
mod macros;
mod owners;
mod redeploy;
mod saved_plan;
mod source;
mod tool;

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::Invocation;
use cdkd_aws::edge::large_runs::with_roster;
use cdkd_aws::edge::{parse_payload, respond};
use cdkd_aws::tasks::concurrently;
use cdkd_core::assembly::input::{AssemblySource, DeployInput, Location};
use cdkd_core::assembly::{Request, SelectedStack, Selection};
use cdkd_core::assets::collect::collect;
use cdkd_core::assets::images::collect_images;
use cdkd_core::assets::table::{AssetRedirections, DeployTarget, Keys};
use cdkd_core::error::Cause;
use cdkd_core::input::options::{OnExportChange, Options};
use cdkd_core::name::Region;
use cdkd_core::run::documents::assembly::AssemblyDocument;
use cdkd_core::run::documents::assets::Assets;
use cdkd_core::run::documents::config::{
    DeployTask, GivenParameters, RunConfig, StackConfig, StackOfLevel, StackTreeIds, Task, Templates,
};
use cdkd_core::run::documents::saved_plan::SavedPlan;
use cdkd_core::run::queue::order::id;
use cdkd_core::run::queue::roster::{MOST_ADOPTED, MOST_STACKS, check_size};
use cdkd_core::run::reports::constructs::Constructs;
use cdkd_core::run::steps::finish::first_items;
use cdkd_core::run::steps::review::Review;
use cdkd_core::run::{Run, RunOperation, StackRef};
use cdkd_core::template::{self, Lookups, ParameterSources, RootStack, StackTree, Template, ValueSources};
use cdkd_core::{Code, Error, Result, TemplateLocation, plan, provider};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::adopt::Adoption;
use crate::redeploy::Repeated;
use crate::source::StoredAssembly;

/// How many requests are under way at once.
const IN_FLIGHT: usize = 32;

#[derive(Deserialize)]
struct Payload {
    execution: String,
    name: String,
    input: Value,
}

/// See `docs/contracts.md` for payload and response.
pub async fn handle(payload: Value, invocation: Invocation) -> Result<Value> {
    with_roster(payload, invocation, |payload, invocation| Box::pin(step(payload, invocation))).await
}

async fn step(payload: Value, invocation: Invocation) -> Result<Value> {
    let payload: Payload = parse_payload(payload, "read-assembly")?;
    let only_plans = Run::of_execution(&payload.execution).filter(|run| run.dry_run);
    let (given, approved) = saved_plan::complete(&invocation, payload.input, only_plans.is_some()).await?;
    let mut input = DeployInput::parse(&given)?;
    let region = input.region.clone().unwrap_or_else(|| invocation.settings.region.clone());
    let dry_run = input.options.dry_run;
    let run = only_plans
        .unwrap_or(Run { dry_run, ..Run::new(payload.execution, payload.name, RunOperation::Deploy) });
    let mut repeated = Repeated::new();
    let (location, adoption) = match &input.source {
        AssemblySource::Upload(location) => (location.clone(), Adoption::default()),
        AssemblySource::CloudFormation => {
            check_size(input.stacks.len(), MOST_ADOPTED)?;
            let tool_stacks = tool::to_convert(&invocation, &input.stacks, &region).await?;
            if !tool_stacks.is_empty() {
                let notices = tool_stacks.iter().map(tool::notice).collect();
                return respond(&Response {
                    tool_stacks,
                    ..Response::without_stacks(run, notices, input.warnings)
                });
            }
            adopt::read_stacks(&invocation, &run, &input, &region).await?
        }
        AssemblySource::Records => {
            let location;
            (location, repeated) = redeploy::read_stacks(&invocation, &run, &input, &region).await?;
            (location, Adoption::default())
        }
    };
    if adoption.stacks.is_empty() && !adoption.cloudformation_stacks.is_empty() {
        // An earlier run has put all stacks on record.
        let on_record = Response::without_stacks(
            run,
            vec!["the stacks are already in the state".to_owned()],
            input.warnings,
        );
        return respond(&Response { cloudformation_stacks: adoption.cloudformation_stacks, ..on_record });
    }
    if input.source == AssemblySource::CloudFormation {
        // The assembly lacks the stacks that an earlier run has put on record.
        input.retain_stacks(|name| adoption.stacks.keys().any(|key| key.stack.as_str() == name));
    }
    let request = Request {
        stacks: input.stacks.clone(),
        exclusively: input.options.exclusively,
        region,
        account: invocation.settings.account.clone(),
        parameters: input.parameters.clone(),
        publish_only: input.options.publish_only,
    };
    let source = StoredAssembly::open(&invocation, &location).await?;
    let mut selection = source.select(request).await?;
    check_size(selection.stacks.len(), MOST_STACKS)?;
    let constructs = Constructs::new(&run.execution, &selection);
    let first =
        approved.as_ref().and_then(|plan| plan.expanded_by.clone()).unwrap_or_else(|| run.execution.clone());
    let expanded = Box::pin(macros::expand(&invocation, (&run, &first), &mut selection, &input)).await?;
    let published =
        check(&invocation, &mut selection, &input).await.map_err(|error| constructs.locate(error))?;
    let deploys_app = !input.options.publish_only && matches!(input.source, AssemblySource::Upload(_));
    let records = if deploys_app { owners::records(&invocation, &selection).await? } else { Vec::new() };
    let mut review = review(&invocation, (&selection, &records), &input).await?;
    let (upload, missing) = source.upload(&published).await?;
    if dry_run {
        selection.warnings.extend(missing);
    }
    if let Some(approved) = approved {
        approved.check_upload(&upload.version)?;
        review.approved = Some(approved.stacks);
    } else if dry_run && matches!(input.source, AssemblySource::Upload(_)) {
        let plan = review.to_save.insert(SavedPlan::new(&given, upload.version.clone())?);
        plan.expanded_by = expanded.has_own_macros().then_some(first);
    }
    let former = former::add(&invocation, &mut selection, &records, &input.moves).await?;
    expanded.check_inherited(&selection, &former)?;
    let has_followers = input.options.on_export_change == OnExportChange::Follow
        && !input.options.publish_only
        && input.source != AssemblySource::CloudFormation;
    let followers =
        if has_followers { followers::add(&invocation, &mut selection).await? } else { Repeated::new() };
    let roles = &invocation.settings.stack_roles;
    let ignored = selection.stacks.iter().filter_map(|stack| stack.role_warning(roles));
    selection.warnings.extend(ignored.filter(|_| !input.options.publish_only));
    let (stacks, templates) =
        stack_configs((&run, roles), &input, (&selection, &adoption), (&repeated, &followers, &former));
    let document = AssemblyDocument {
        publish_only: input.options.publish_only,
        use_cdk_bootstrap_assets: source.stays_with_cdk_bootstrap(&input, &selection).await?,
        upload,
        assets: selection.stacks.iter().map(|stack| (id(&stack.key()), stack.into())).collect(),
        config: config(&run, &input, (&selection, &adoption), review, stacks),
    };
    let run = Box::pin(write(&invocation, &run, (&document, &constructs), templates)).await?;
    respond(&Response {
        run,
        publish_only: document.publish_only,
        cloudformation_stacks: adoption.cloudformation_stacks,
        notices: first_items(&document.config.notices),
        warnings: first_items(&document.config.warnings),
        levels: document.config.levels,
        tool_stacks: Vec::new(),
    })
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    run: Run,
    levels: Vec<Vec<StackOfLevel>>,
    publish_only: bool,
    /// The stacks that CloudFormation has to delete, because the run takes them over.
    #[serde(rename = "cloudFormationStacks")]
    cloudformation_stacks: Vec<StackTreeIds>,
    /// The stacks that the run takes over from the command line tool.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tool_stacks: Vec<StackRef>,
    notices: Vec<String>,
    warnings: Vec<String>,
}

impl Response {
    /// Creates the response of a run that deploys no template.
    const fn without_stacks(run: Run, notices: Vec<String>, warnings: Vec<String>) -> Self {
        Self {
            run,
            levels: Vec::new(),
            publish_only: false,
            cloudformation_stacks: Vec::new(),
            tool_stacks: Vec::new(),
            notices,
            warnings,
        }
    }
}

/// Returns what has to be decided about all stacks together. Refuses stacks and resources that have another owner.
async fn review(
    invocation: &Invocation,
    (selection, records): (&Selection, &owners::Records),
    input: &DeployInput,
) -> Result<Review> {
    let refusals = owners::stacks_of_cloudformation(invocation, records).await?;
    let mut review = Review::of(input);
    if input.options.dry_run {
        // A plan may be the first thing that somebody tries, so it is shown all the same.
        review.refusals = refusals.iter().map(Cause::from).collect();
        let stages = selection
            .stacks
            .iter()
            .filter_map(|stack| Some((id(&stack.key()), stack.unnamed_stage.clone()?)));
        review.unnamed_stages = stages.collect();
    } else {
        Error::all(refusals)?;
    }
    owners::check_owners(invocation, selection, input).await?;
    Ok(review)
}

/// Returns what the run has to do.
fn config(
    run: &Run,
    input: &DeployInput,
    (selection, adoption): (&Selection, &Adoption),
    review: Review,
    stacks: Vec<StackConfig>,
) -> RunConfig {
    RunConfig {
        run: run.clone(),
        task: Task::Deploy(DeployTask {
            // The rollback of a deploy deletes what it has created. This run has created nothing.
            options: Options {
                rollback: input.options.rollback && adoption.stacks.is_empty(),
                ..input.options
            },
            review,
            pending_outputs: input.pending_outputs.clone(),
            stacks,
        }),
        levels: levels(selection),
        notices: selection.notices.clone(),
        warnings: [&input.warnings[..], &selection.warnings[..], &adoption.warnings[..]].concat(),
    }
}

/// Writes the documents of this step. Returns the run with their digests.
async fn write(
    invocation: &Invocation,
    run: &Run,
    (document, constructs): (&AssemblyDocument, &Constructs),
    templates: Vec<(String, Vec<u8>)>,
) -> Result<Run> {
    let documents = invocation.runs.documents(run);
    let named = async {
        if constructs.stacks.is_empty() { Ok(run.clone()) } else { documents.write(constructs).await }
    };
    let (mut run, named, ()) =
        futures::try_join!(documents.write(document), named, documents.write_templates(templates))?;
    run.documents.extend(named.documents);
    Ok(run)
}

/// Writes the files of an assembly below the documents of the run. Returns their place.
async fn write_assembly(
    invocation: &Invocation,
    run: &Run,
    folder: &str,
    files: BTreeMap<String, Vec<u8>>,
) -> Result<Location> {
    let prefix = run.document(folder);
    for (name, content) in files {
        let text = String::from_utf8_lossy(&content).into_owned();
        invocation.runs.write_text(&format!("{prefix}{name}"), text).await?;
    }
    Ok(Location::Prefix { bucket: invocation.settings.runs_bucket.clone(), prefix })
}

/// The levels of the run, producers first.
fn levels(selection: &Selection) -> Vec<Vec<StackOfLevel>> {
    let stack = |stack: &&SelectedStack| StackOfLevel::new(&stack.key(), &stack.dependencies);
    selection.levels().iter().map(|level| level.iter().map(stack).collect()).collect()
}

/// Returns what the run's document says about each stack, and the templates to write, byte for byte as they are in the assembly.
fn stack_configs(
    (run, allowed_roles): (&Run, &[String]),
    input: &DeployInput,
    (selection, adoption): (&Selection, &Adoption),
    (repeated, followers, former): (&Repeated, &Repeated, &former::FormerStacks),
) -> (Vec<StackConfig>, Vec<(String, Vec<u8>)>) {
    let mut to_write = Vec::new();
    let configs = selection.stacks.iter().map(|stack| {
        let (key, follows) = (stack.key(), followers.contains_key(&stack.key()));
        let (is_former, repeat) =
            (former.keys.contains(&key), repeated.get(&key).or_else(|| followers.get(&key)));
        let given = GivenParameters {
            run: input.parameters.of(stack.names()),
            manifest: stack.parameters.clone(),
            inherited: former.parameters.get(&key).cloned().unwrap_or_default(),
            ignores_previous: !input.options.previous_parameters,
        };
        let mut config = StackConfig {
            stack: stack.name.clone(),
            region: stack.region.clone(),
            parameters: if input.options.publish_only || follows || is_former {
                GivenParameters::default()
            } else {
                given
            },
            tags: stack.tags.iter().map(|(name, value)| (name.clone(), value.as_str().into())).collect(),
            termination_protection: stack.termination_protection,
            notification_arns: stack.notification_arns.clone(),
            role: stack.role(allowed_roles),
            templates: Templates {
                assets: repeat.map(|it| it.assets.clone()).unwrap_or_default(),
                ..Templates::default()
            },
            adopted: adoption.stacks.get(&key).cloned(),
            existing: input
                .existing
                .of(stack.names())
                .into_iter()
                .filter(|_| !follows && !is_former)
                .collect(),
            repeated_revision: repeat.map(|it| it.digest.clone()),
            follows,
            is_former,
            stage: stack.stage.clone(),
            do_not_refactor: stack.do_not_refactor.clone(),
        };
        if !input.options.publish_only {
            let nested = stack.nested.iter().map(|(path, nested)| (path.clone(), nested.template.clone()));
            let templates = std::iter::once((String::new(), stack.template.clone())).chain(nested);
            to_write.extend(config.set_templates(run, templates));
        }
        config
    });
    (configs.collect(), to_write)
}

/// Leaves out stacks without resources (rule T16). If one is on record, the run is refused with a hint how to
/// destroy it.
async fn skip_empty(invocation: &Invocation, selection: &mut Selection) -> Result<()> {
    for stack in &selection.stacks {
        let Some(notice) = stack.skipped() else { continue };
        if invocation.state.records().read(&stack.key()).await?.is_some() {
            return Err(Error::new(
                Code::InvalidTemplate,
                format!("the template of stack `{}` has no resources, but the stack is deployed", stack.name),
            )
            .hint(format!("to remove it, run `cdkdctl destroy {}`", stack.name)));
        }
        selection.notices.push(notice);
    }
    selection.leave_out(|stack| stack.skipped().is_some())
}

/// Checks all stacks before anything is written. Returns the paths of the assets that they publish.
async fn check(
    invocation: &Invocation,
    selection: &mut Selection,
    input: &DeployInput,
) -> Result<BTreeSet<String>> {
    input.parameters.check(selection, (Code::UnknownParameter, "parameters"))?;
    input.existing.check(selection, (Code::InvalidInput, "existing resources"))?;
    if !input.options.publish_only {
        skip_empty(invocation, selection).await?;
    }
    for stack in &mut selection.stacks {
        stack.take_settings(input);
        // An adoption or a repeated deploy must not change the roles.
        if matches!(input.source, AssemblySource::Upload(_)) {
            stack.admit_readers();
        }
    }
    let changes_registry = selection.stacks.iter().any(SelectedStack::changes_registry);
    let checks = selection.stacks.iter().map(|stack| check_stack(invocation, stack, input, changes_registry));
    let assets = Error::collect(concurrently(1, checks).await)?;
    Ok(assets.iter().flat_map(Assets::paths).map(str::to_owned).collect())
}

/// `changes_registry` says whether a stack of the run does so.
async fn check_stack(
    invocation: &Invocation,
    stack: &SelectedStack,
    input: &DeployInput,
    changes_registry: bool,
) -> Result<Assets> {
    stack.check_synthesizer()?;
    let target = DeployTarget { account: &stack.account, region: &stack.region };
    let declared = AssetRedirections::new(&stack.asset_manifests, &Keys::default(), target, None);
    let address = |bucket: &str, key: &str, region: Option<&str>| declared.address(bucket, key, region);
    let files = collect(stack.name.as_str(), &stack.asset_manifests, &stack.template_paths(), address)?;
    let images = collect_images(&stack.key(), &stack.asset_manifests, &declared)?;
    let sources = stack.sources(&input.parameters);
    let template = Template::parse(&stack.template, stack.name.as_str());
    if input.options.publish_only {
        // Publishing needs no parameters, but a secret in plain text was given away all the same (rule S21). Assets can
        // also be published for a template that cdkd cannot deploy.
        if let Ok(template) = template {
            template::bind(&template, &sources).map(drop).or_else(ignore_missing)?;
        }
    } else {
        let template = template?;
        let lookups =
            if stack.dependencies.is_empty() { Lookups::default() } else { Lookups::before_others() };
        let check = || check_template(stack, &template, &sources, &lookups);
        let mut unlisted = invocation.lookups.evaluate(&stack.region, &lookups, check).await?;
        if changes_registry {
            // The run may add all but those of AWS.
            unlisted.retain(|type_name, _| type_name.starts_with("AWS::"));
        }
        check_registry(invocation, &stack.region, unlisted).await?;
    }
    Ok(Assets { files, images })
}

/// Refuses types that the registry of the account does not have either.
async fn check_registry(invocation: &Invocation, region: &Region, types: UnlistedTypes) -> Result<()> {
    let ask = |(type_name, place): (String, TemplateLocation)| async move {
        let registered = invocation.cloudformation.registered_type(region, &type_name).await;
        match registered.map_err(|refused| refused.error)? {
            Some(_) => Ok(()),
            None => Err(provider::unknown_type(&type_name).place(&place)),
        }
    };
    Error::collect(concurrently(IN_FLIGHT, types.into_iter().map(ask)).await).map(drop)
}

/// Types that only the registry of the account may know, each with the place of a resource.
type UnlistedTypes = BTreeMap<String, TemplateLocation>;

/// Checks what can be checked without the record. A secret in plain text is refused before it is written anywhere (rule
/// S17).
fn check_template(
    stack: &SelectedStack,
    template: &Template,
    sources: &ParameterSources,
    lookups: &Lookups,
) -> Result<UnlistedTypes> {
    let nested = stack.nested_templates()?;
    let mut parameters = match template::bind(template, sources) {
        Ok(parameters) => parameters,
        // The record may have the missing value.
        Err(error) => {
            ignore_missing(error)?;
            // Without all parameters, no condition can be evaluated. So only resources without a condition are checked.
            let conditions = std::iter::empty().collect();
            return plan::check_types(&stack.key(), template, &conditions);
        }
    };
    parameters.fill(template, lookups)?;
    let pseudo = stack.pseudo();
    let template = &*template.expand(&parameters, &pseudo)?;
    let conditions = template::conditions(template, &parameters, &pseudo)?;
    let root = RootStack {
        key: &stack.key(),
        template,
        nested: &nested,
        pseudo: &pseudo,
        parameters: &parameters,
        conditions: &conditions,
        tags: &Map::new(),
        assets: &AssetRedirections::default(),
        lookups,
    };
    let tree = StackTree::unread(root, |path| {
        let nested = format!("/{}-{}/", stack.name, path.replace('~', "-"));
        pseudo.stack_id.replace(&format!("/{}/", stack.name), &nested)
    })?;
    tree.check(ValueSources::nothing())?;
    let types = tree.stacks().map(|(_, it)| plan::check_types(&it.key, &it.template, &it.conditions));
    Ok(Error::collect(types)?.into_iter().flatten().collect())
}

/// Returns the error unless it only says that parameters have no value.
fn ignore_missing(error: Error) -> Result<()> {
    let missing = Code::MissingParameter.name();
    let all = error.details().get("errors").and_then(Value::as_array);
    let only_missing = error.code() == Code::MissingParameter
        && all.is_none_or(|all| all.iter().all(|one| one["code"] == missing));
    if only_missing { Ok(()) } else { Err(error) }
}
