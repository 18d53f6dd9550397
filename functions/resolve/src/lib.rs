//! `cdkd-resolve` makes the plan of a stack: it resolves parameters, conditions and references, and compares
//! the result with the record.
//!
//! | payload | does |
//! |---|---|
//! | `{action: "check", run, stacks}` | finds out without locks whether the run has nothing to do |
//! | `{action: "prepare", run, stacks}` | plans and judges the run, and notes what its stacks have to know |
//! | `{action: "survey", run, stacks}` | reads every resource of an adoption, and finds the attributes that only CloudFormation knows |
//! | `{action: "adopt", run, stacks}` | plans and judges an adoption, so that it is refused before CloudFormation gives anything up |
//! | `{action: "early", run, stack}` | plans what a new stack can create before its producers have ended |
//! | `{run, stack}` | plans one stack, and records how its exports and imports change before it looks at other stacks |
//! | `{run, stacks}` in a dry run | plans all stacks |
//!
//! `provision` reads the plan from `plan.json` in the runs bucket. It is in stored form, so it contains no
//! secret.

mod adoption;
mod check;
mod dry_run;
mod early;
mod existing;
mod hotfixes;
mod intent;
mod lost_sources;
mod moves;
mod outdated;
mod plans;
mod predictions;
mod prepare;
mod read;
mod repair;
mod retained;
mod retire;
mod survey;
mod turn;

use cdkd_aws::Invocation;
use cdkd_aws::edge::large_runs::with_wave_queue;
use cdkd_aws::edge::{parse_payload, respond};
use cdkd_aws::tasks::concurrently;
use cdkd_core::Result;
use cdkd_core::run::documents::result::ExecutionOutput;
use cdkd_core::run::{Run, RunOperation, StackRef};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// How many stacks are worked on at once. Each reads and writes a few documents.
const AT_ONCE: usize = 40;

#[derive(Deserialize)]
#[serde(untagged)]
enum Payload {
    AllStacks {
        action: Action,
        run: Run,
        stacks: Vec<StackRef>,
        /// Whether new stacks may start early. An execution that an earlier version of cdkd has begun has no steps for that.
        #[serde(default)]
        early: bool,
    },
    OneStack {
        action: Option<StackAction>,
        run: Run,
        stack: StackRef,
    },
    DryRun {
        run: Run,
        stacks: Vec<StackRef>,
    },
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Action {
    Check,
    Prepare,
    Survey,
    Adopt,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "camelCase")]
enum StackAction {
    Early,
}

#[derive(Serialize)]
struct DryRunResponse {
    /// The response of the execution.
    #[serde(rename = "answer")]
    response: ExecutionOutput,
}

/// See `statemachine/contracts.md` for payloads and responses.
pub async fn handle(payload: Value, invocation: Invocation) -> Result<Value> {
    let response = with_wave_queue(payload, invocation.clone(), |payload, invocation| {
        Box::pin(step(payload, invocation))
    })
    .await;

    match response {
        // An outdated plan is easier to understand with the run that has come in between.
        Err(error) => Err(Box::pin(outdated::with_last_run(&invocation, error)).await),
        response => response,
    }
}

async fn step(payload: Value, invocation: Invocation) -> Result<Value> {
    let payload: Payload = parse_payload(payload, "resolve").map_err(|error| {
        error.hint(
            "start the state machine `cdkd-deploy`, which invokes this function. The payload needs `run`, and `stack` or `stacks`; \
             the optional `action` is check, prepare, survey, adopt or early",
        )
    })?;

    match payload {
        Payload::AllStacks { action, run, stacks, early } => {
            plan_all_stacks(&invocation, action, &run, &stacks, early).await
        }
        Payload::OneStack { action, run, stack } => plan_one_stack(&invocation, action, &run, stack).await,
        Payload::DryRun { run, stacks } => plan_dry_run(&invocation, &run, &stacks).await,
    }
}

/// Carries out one of the actions that come before the turn of any stack.
async fn plan_all_stacks(
    invocation: &Invocation,
    action: Action,
    run: &Run,
    stacks: &[StackRef],
    may_start_early: bool,
) -> Result<Value> {
    match action {
        Action::Check => respond(&check::check(invocation, run, stacks).await?),
        Action::Survey => respond(&Box::pin(adoption::survey(invocation, run, stacks)).await?),
        Action::Adopt => respond(&Box::pin(adoption::judge(invocation, run, stacks)).await?),
        Action::Prepare if run.operation == RunOperation::Destroy => {
            respond(&Box::pin(prepare::destroy(invocation, run, stacks)).await?)
        }
        Action::Prepare => {
            respond(&Box::pin(prepare::deploy(invocation, run, stacks, may_start_early)).await?)
        }
    }
}

/// Plans a stack in its turn, or with the action `early` before that.
async fn plan_one_stack(
    invocation: &Invocation,
    action: Option<StackAction>,
    run: &Run,
    stack: StackRef,
) -> Result<Value> {
    match action {
        Some(StackAction::Early) => respond(&Box::pin(early::plan_round(invocation, run, stack)).await?),
        None if run.operation == RunOperation::Destroy => {
            respond(&Box::pin(turn::destroy(invocation, run, &stack)).await?)
        }
        None => respond(&Box::pin(turn::deploy(invocation, run, &stack)).await?),
    }
}

async fn plan_dry_run(invocation: &Invocation, run: &Run, stacks: &[StackRef]) -> Result<Value> {
    if run.operation == RunOperation::Destroy {
        let response = Box::pin(dry_run::destroy(invocation, run)).await?;
        return respond(&DryRunResponse { response });
    }

    match Box::pin(dry_run::deploy(invocation, run, stacks)).await {
        Ok(response) => respond(&DryRunResponse { response }),
        // The error gets the construct path of its resource.
        Err(error) => Err(invocation.runs.documents(run).locate(error).await),
    }
}

/// Does the same work for each item, several at a time. Returns the results in the order of the items.
async fn each<'i, T, F: Future>(items: &'i [T], work: impl FnMut(&'i T) -> F) -> Vec<F::Output> {
    concurrently(AT_ONCE, items.iter().map(work)).await
}
