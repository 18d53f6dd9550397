//! `cdkd-read-assembly` is the first step of a deploy. It opens the cloud assembly (the output of `cdk synth`), checks
//! it, selects the stacks and orders them. For an adoption, a redeploy or a rollback, the templates come from
//! CloudFormation or from cdkd's state instead.
//!
//! It reports everything that can be known to be wrong with the input, before anything is touched. The next step reads
//! `assembly.json` and the templates, which are in the runs bucket under `runs/{name}/`.
//!
//! A run passes through four modules: `origin` finds the templates, `checked` selects and checks the stacks, `deployed`
//! adds the deployed stacks that have to join, and `documents` writes the result.

mod adoption;
mod check;
mod checked;
mod deployed;
mod documents;
mod in_turn;
mod macros;
mod moves;
mod origin;
mod owners;
mod redeploy;
mod rollback;
mod saved_plan;
mod source;
mod templates;
mod tool;

use cdkd_aws::Invocation;
use cdkd_aws::edge::large_runs::with_wave_queue;
use cdkd_aws::edge::{parse_payload, respond};
use cdkd_core::Result;
use cdkd_core::assembly::input::{AssemblySource, DeployInput};
use cdkd_core::run::documents::config::{StackOfLevel, StackTreeIds};
use cdkd_core::run::rollback::PREVIOUS;
use cdkd_core::run::{Run, RunOperation, StackRef};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::documents::RunRequest;
use crate::in_turn::EarlierSelection;
use crate::origin::Found;

/// How many requests are under way at once.
const IN_FLIGHT: usize = 32;

#[derive(Deserialize)]
struct Payload {
    execution: String,
    name: String,
    input: Value,
    /// The run, if this is the second call because it had to queue for its locks.
    waited: Option<Run>,
}

/// See `statemachine/contracts.md` for payload and response.
pub async fn handle(payload: Value, invocation: Invocation) -> Result<Value> {
    // A large run keeps its lists of stacks in a document. `with_wave_queue` completes the payload from that document,
    // and moves the lists out of the response.
    with_wave_queue(payload, invocation, |payload, invocation| Box::pin(read_assembly(payload, invocation)))
        .await
}

async fn read_assembly(payload: Value, invocation: Invocation) -> Result<Value> {
    let payload: Payload = parse_payload(payload, "read-assembly")?;

    // An execution of `cdkd-plan` is a dry run, whatever its input says.
    let run_of_plan_machine = Run::from_execution(&payload.execution).filter(|run| run.dry_run);
    let forces_dry_run = run_of_plan_machine.is_some();

    // If the input names a saved plan, the input that was stored with that plan is merged in.
    let (mut input_json, approved_plan) =
        saved_plan::complete_input(&invocation, payload.input, forces_dry_run).await?;
    let mut input = DeployInput::parse(&input_json)?;
    let run = run_of_plan_machine.unwrap_or(Run {
        dry_run: input.options.dry_run,
        ..Run::new(payload.execution, payload.name, RunOperation::Deploy)
    });

    // A run that had to wait for its locks calls this step a second time, and normally selects its stacks again. If it
    // has to keep its first selection, the response has no stacks, and names the documents of the first call.
    let earlier_selection = match payload.waited {
        Some(queued_run) => Some(EarlierSelection::read(&invocation, queued_run).await?),
        None => None,
    };

    if let Some(earlier_selection) = &earlier_selection
        && earlier_selection.must_be_kept(&invocation, &input).await?
    {
        // The `assembly.json` of the first call has the notices and warnings.
        let no_notices = Vec::new();
        return respond(&Response::without_stacks(earlier_selection.run.clone(), no_notices));
    }

    let rolls_back_last_deploy =
        matches!(&input.source, AssemblySource::History(rollback_to) if rollback_to == PREVIOUS);
    let origin = match Box::pin(origin::read(&invocation, &run, &mut input)).await? {
        Found::Templates(origin) => *origin,
        Found::NoTemplates(response) => return respond(&response),
    };

    // A saved plan stores `input_json`, and may be deployed much later. By then, a rollback to `previous` could mean
    // another run. So the stored input names the rollback point and its stacks explicitly.
    if let Some(rollback) = &origin.rollback {
        if rolls_back_last_deploy {
            input_json["stacks"] = rollback.changed_stack_names.clone().into();
            if let Some(earlier_selection) = earlier_selection {
                earlier_selection.check_last_deploy(&rollback.point)?;
            }
        }
        input_json["rollbackTo"] = rollback.point.name().into();
    }

    let selection = Box::pin(checked::select(&invocation, &run, &input, &origin)).await?;
    // The input may name moved resources by their construct paths, which become logical ids here.
    Box::pin(moves::resolve_paths(&invocation, &mut input.moves, &selection)).await?;

    // Check the selected stacks, add the deployed stacks that have to join them, and write the documents of the run.
    let (source_stacks, findings) = Box::pin(checked::expand_and_check(
        &invocation,
        &run,
        &input,
        approved_plan.as_ref(),
        origin,
        selection,
    ))
    .await?;
    let stacks = Box::pin(deployed::read_and_select(&invocation, source_stacks))
        .await
        .map_err(|error| findings.with_refusals(error))?;
    // A renamed stack inherits parameter values from its old name. This fails if its macros have run without them.
    findings.macros.check_inherited(&stacks.selection, &stacks.inherited)?;

    let request = RunRequest { run: &run, input_json: &input_json, input: &input, approved: approved_plan };
    respond(&Box::pin(documents::write(&invocation, request, stacks, findings)).await?)
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    run: Run,
    /// The stacks in the order of their deploy, each with the stacks that it has to wait for.
    levels: Vec<Vec<StackOfLevel>>,
    publish_only: bool,
    /// The CloudFormation stacks that an adoption deletes, or turns into proxy stacks, at its end.
    #[serde(rename = "cloudFormationStacks")]
    cloudformation_stacks: Vec<StackTreeIds>,
    /// The stacks that the run takes over from the separate `cdkd` command line tool (npm).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tool_stacks: Vec<StackRef>,
    notices: Vec<String>,
    warnings: Vec<String>,
}

impl Response {
    /// Creates the response of a run that deploys no template, or that keeps the stacks of its first call.
    const fn without_stacks(run: Run, notices: Vec<String>) -> Self {
        Self {
            run,
            levels: Vec::new(),
            publish_only: false,
            cloudformation_stacks: Vec::new(),
            tool_stacks: Vec::new(),
            notices,
            warnings: Vec::new(),
        }
    }
}
