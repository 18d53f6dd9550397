//! `cdkd-read-assembly` opens the assembly, checks it, selects the stacks and orders them.
//!
//! It reports everything that can be known to be wrong with the input, before anything is touched. The next step reads
//! `assembly.json` and the templates, which are in the runs bucket under `runs/{name}/`.

mod adopt;
mod check;
mod configs;
mod followers;
mod former;
mod in_turn;
mod leaving;
mod macros;
mod members;
mod origin;
mod owners;
mod prune;
mod redeploy;
mod rollback;
mod saved_plan;
mod source;
mod tool;

use std::collections::BTreeMap;

use cdkd_aws::Invocation;
use cdkd_aws::edge::large_runs::with_wave_queue;
use cdkd_aws::edge::{parse_payload, respond};
use cdkd_aws::tasks::try_concurrently;
use cdkd_core::assembly::input::{AssemblySource, DeployInput, Location, StackValues};
use cdkd_core::assembly::{Request, SelectedStack, Selection};
use cdkd_core::error::Cause;
use cdkd_core::input::expiry::Expiry;
use cdkd_core::input::options::{OnExportChange, Options};
use cdkd_core::input::triggers::RollbackTriggers;
use cdkd_core::revision::history::RunKind;
use cdkd_core::run::documents::assembly::AssemblyDocument;
use cdkd_core::run::documents::config::{
    DeployTask, ResourceRequests, RunConfig, StackOfLevel, StackTreeIds, Task,
};
use cdkd_core::run::documents::saved_plan::SavedPlan;
use cdkd_core::run::plan::{ApprovedPlan, Guards};
use cdkd_core::run::queue::order::id;
use cdkd_core::run::queue::waves::{MOST_STACKS, check_size};
use cdkd_core::run::reports::constructs::Constructs;
use cdkd_core::run::rollback::PREVIOUS;
use cdkd_core::run::steps::finish::first_items;
use cdkd_core::run::steps::rules::Rules;
use cdkd_core::run::{Run, RunOperation, StackRef};
use cdkd_core::state::Record;
use cdkd_core::{Code, Error, Result};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::adopt::Adoption;
use crate::configs::Sources;
use crate::in_turn::EarlierSelection;
use crate::origin::{Found, Origin};
use crate::source::StoredAssembly;

/// How many requests are under way at once.
const IN_FLIGHT: usize = 32;

#[derive(Deserialize)]
struct Payload {
    execution: String,
    name: String,
    input: Value,
    /// The run, if it has waited in line since it has first selected its stacks.
    waited: Option<Run>,
}

/// See `docs/contracts.md` for payload and response.
pub async fn handle(payload: Value, invocation: Invocation) -> Result<Value> {
    with_wave_queue(payload, invocation, |payload, invocation| Box::pin(step(payload, invocation))).await
}

async fn step(payload: Value, invocation: Invocation) -> Result<Value> {
    let payload: Payload = parse_payload(payload, "read-assembly")?;

    // An execution of `cdkd-plan` is a dry run, whatever its input says.
    let run_of_plan_machine = Run::of_execution(&payload.execution).filter(|run| run.dry_run);
    let (mut given, approved) =
        saved_plan::complete(&invocation, payload.input, run_of_plan_machine.is_some()).await?;
    let mut input = DeployInput::parse(&given)?;
    let run = run_of_plan_machine.unwrap_or(Run {
        dry_run: input.options.dry_run,
        ..Run::new(payload.execution, payload.name, RunOperation::Deploy)
    });

    // A run that has waited in line keeps its first selection, unless the runs before it may have changed that.
    let earlier = match payload.waited {
        Some(waited) => Some(EarlierSelection::read(&invocation, waited).await?),
        None => None,
    };
    if let Some(earlier) = &earlier
        && earlier.is_final(&invocation, &input).await?
    {
        return respond(&Response::without_stacks(earlier.run.clone(), Vec::new(), Vec::new()));
    }

    let undoes_last_deploy =
        matches!(&input.source, AssemblySource::History(rollback_to) if rollback_to == PREVIOUS);
    let origin = match Box::pin(origin::read(&invocation, &run, &mut input)).await? {
        Found::Templates(origin) => *origin,
        Found::NoTemplates(response) => return respond(&response),
    };

    // `previous` means another run after the next deploy, so a saved plan names the run and its stacks.
    if let Some(rollback) = &origin.rollback {
        if undoes_last_deploy {
            given["stacks"] = rollback.names.clone().into();
            if let Some(earlier) = earlier {
                earlier.check_last_deploy(&rollback.point)?;
            }
        }
        given["rollbackTo"] = rollback.point.name().into();
    }

    Box::pin(write_run_documents(&invocation, &run, &given, &input, approved, origin)).await
}

/// Selects and checks the stacks, and writes the documents of the run. `given` is the input as a saved plan keeps it.
async fn write_run_documents(
    invocation: &Invocation,
    run: &Run,
    given: &Value,
    input: &DeployInput,
    approved: Option<SavedPlan>,
    Origin { location, region, mut members, adoption, rollback }: Origin,
) -> Result<Value> {
    let allowed_roles = &invocation.settings.stack_roles;
    let rules = &invocation.settings.rules;
    let will_deploy = !input.options.publish_only;
    let deploys_app = will_deploy && matches!(input.source, AssemblySource::Upload(_));

    // The stacks of the assembly are selected. A rollback may have none to deploy, for example if it only destroys newer ones.
    let request = Request {
        stacks: input.stacks.clone(),
        exclusively: input.options.exclusively,
        region,
        account: invocation.settings.account.clone(),
        parameters: input.parameters.clone(),
        publish_only: input.options.publish_only,
    };
    let source = StoredAssembly::open(invocation, &location).await?;
    let has_no_templates = rollback.is_some() && members.is_empty();
    let mut selection = if has_no_templates { Selection::default() } else { source.select(request).await? };
    check_size(selection.stacks.len(), MOST_STACKS)?;
    let constructs = Constructs::new(&run.execution, &selection);

    // The deploy of a saved plan has to get the expansions of macros that the plan has had.
    let expanded_by =
        approved.as_ref().and_then(|plan| plan.expanded_by.clone()).unwrap_or_else(|| run.execution.clone());
    let expanded = Box::pin(macros::expand(invocation, run, &expanded_by, &mut selection, input)).await?;

    // The input and the templates are checked.
    input.parameters.check(&selection, Code::UnknownParameter, "parameters")?;
    input.existing.check(&selection, Code::InvalidInput, "existing resources")?;
    let emptied =
        if will_deploy { check::leave_out_empty(invocation, &mut selection).await? } else { Vec::new() };
    let checked = check::check(invocation, &mut selection, input).await;
    let assets_to_publish = checked.map_err(|error| adoption.with_obstacles(constructs.locate(error)))?;

    // Nobody else may own the stacks or their resources. A rollback has checked that in `rollback::read_stacks`.
    let records = if deploys_app { owners::records(invocation, &selection).await? } else { Vec::new() };
    let mut task = task(invocation, &records, input, &adoption).await?;
    if rollback.is_none() {
        owners::check_owners(invocation, &selection, input).await?;
    }
    selection.notices.extend(lasting_stacks(input, &records, rules));

    let (upload, warnings_of_missing_assets) = source.upload(&assets_to_publish).await?;
    if run.dry_run {
        selection.warnings.extend(warnings_of_missing_assets);
    }

    // Stacks join the run that its assembly does not have: those that resources move from, those that leave, and consumers that follow.
    let inherited = former::add(invocation, &mut selection, &records, input, &mut members).await?;
    expanded.check_inherited(&selection, &inherited)?;
    if let Some(rollback) = rollback {
        rollback.complete(invocation, &mut selection, &mut members)?;
    } else if deploys_app {
        Box::pin(prune::add(invocation, &mut selection, input, &mut members)).await?;
    }
    leaving::add_emptied(invocation, &mut selection, input, &mut members, &emptied).await?;
    let consumers_follow = input.options.on_export_change == OnExportChange::Follow;
    if consumers_follow && will_deploy && input.source != AssemblySource::CloudFormation {
        followers::add(invocation, &mut selection, &mut members).await?;
    }

    // Each stack gets its configuration.
    if will_deploy {
        for stack in &selection.stacks {
            selection.warnings.extend(stack.role_warning(allowed_roles));
        }
    }
    let sources = Sources {
        input,
        allowed_roles,
        adoption: &adoption,
        members: &members,
        records: &records,
        inherited: &inherited,
    };
    let templates;
    (task.stacks, templates) = sources.configs(run, &selection.stacks);
    if input.keep_owners && !run.dry_run && approved.is_none() {
        owners::check_apps_stay(&task.stacks, &records)?;
    }

    let keys: Vec<_> = selection.stacks.iter().map(SelectedStack::key).collect();
    if rules.concern(&keys) {
        task.guards.rules = rules.clone();
    }

    // A dry run saves its plan under an id. One of an adoption or a redeploy does so only if a rule demands such a plan.
    let saves_plan = !matches!(input.source, AssemblySource::CloudFormation | AssemblySource::Records)
        || keys.iter().any(|key| rules.needs_saved_plan(key));
    if let Some(approved) = approved {
        approved.check_upload(&upload.version)?;
        task.guards.approved = Some(ApprovedPlan::Deploy(approved.stacks));
    } else if run.dry_run && saves_plan {
        let plan = task.to_save.insert(SavedPlan::new(given, upload.version.clone())?);
        plan.expanded_by = expanded.may_differ().then_some(expanded_by);
    }

    let config = RunConfig {
        run: run.clone(),
        task: Task::Deploy(task),
        levels: levels(&selection),
        notices: selection.notices.clone(),
        warnings: [&input.warnings[..], &selection.warnings[..], &adoption.warnings[..]].concat(),
    };
    let document = AssemblyDocument {
        publish_only: input.options.publish_only,
        use_cdk_bootstrap_assets: source.stays_with_cdk_bootstrap(input, &selection).await?,
        upload,
        assets: selection.stacks.iter().map(|stack| (id(&stack.key()), stack.into())).collect(),
        config,
    };
    let run = Box::pin(write(invocation, run, &document, &constructs, templates)).await?;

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

/// Returns a notice for each stack that the input wants to expire, and that cannot.
fn lasting_stacks(input: &DeployInput, records: &owners::Records, rules: &Rules) -> Vec<String> {
    if !matches!(input.expiry(), Some(Expiry::After(_))) {
        return Vec::new();
    }
    let lasts = |record: &Record| {
        !record.is_new() && record.deploy().is_none_or(|deploy| deploy.expires_at.is_none())
    };

    let mut notices = Vec::new();
    for (key, record) in records {
        if record.as_ref().is_some_and(lasts) {
            notices.push(format!(
                "{key} does not expire: only the deploy that creates a stack can make it do so"
            ));
        } else if rules.needs_saved_plan(key) || rules.guards_data(key) {
            notices
                .push(format!("a rule of the installation may refuse the destroy of {key} when it expires"));
        }
    }
    notices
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

/// Returns what the input asks of the run as a whole. Refuses stacks that CloudFormation has deployed.
async fn task(
    invocation: &Invocation,
    records: &owners::Records,
    input: &DeployInput,
    adoption: &Adoption,
) -> Result<DeployTask> {
    let refusals = owners::stacks_of_cloudformation(invocation, records).await?;
    let causes = refusals.iter().chain(&adoption.obstacles).map(Cause::from).collect();
    // A plan may be the first thing that somebody tries, so a dry run notes these and goes on.
    if !input.options.dry_run {
        Error::all(refusals)?;
    }

    // Unless the input names alarms, each stack brings those of its last deploy.
    let triggers = |(_, record): &(_, Option<Record>)| {
        input.rollback_triggers.clone().or_else(|| record.as_ref()?.deploy()?.rollback_triggers)
    };
    let triggers = RollbackTriggers::together(records.iter().filter_map(triggers));

    Ok(DeployTask {
        // The rollback of a deploy deletes what it has created. An adoption has created nothing.
        options: Options { rollback: input.options.rollback && adoption.stacks.is_empty(), ..input.options },
        guards: Guards { triggers, ..Guards::of_input(input) },
        requests: ResourceRequests::of(input),
        kind: match input.source {
            // New parameters make a new revision, so such a run counts as a deploy that a rollback can undo.
            AssemblySource::Records if input.parameters == StackValues::default() => RunKind::Redeploy,
            AssemblySource::Upload(_) | AssemblySource::Records => RunKind::Deploy,
            AssemblySource::CloudFormation => RunKind::Adopt,
            AssemblySource::History(_) => RunKind::Rollback,
        },
        claims: input.claims.clone(),
        pending_outputs: input.pending_outputs.clone(),
        refusals: causes,
        ..DeployTask::default()
    })
}

/// Writes the documents of this step. Returns the run with their digests.
async fn write(
    invocation: &Invocation,
    run: &Run,
    document: &AssemblyDocument,
    constructs: &Constructs,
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
    let writes = files.iter().map(|(name, content)| {
        let key = format!("{prefix}{name}");
        let text = String::from_utf8_lossy(content).into_owned();
        async move { invocation.runs.write_text(&key, text).await }
    });
    try_concurrently(IN_FLIGHT, writes).await?;
    Ok(Location::Prefix { bucket: invocation.settings.runs_bucket.clone(), prefix })
}

/// The levels of the run, producers first.
fn levels(selection: &Selection) -> Vec<Vec<StackOfLevel>> {
    let stack = |stack: &&SelectedStack| StackOfLevel::new(&stack.key(), &stack.dependencies);
    selection.levels().iter().map(|level| level.iter().map(stack).collect()).collect()
}
