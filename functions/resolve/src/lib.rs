//! `cdkd-resolve` makes the plan of a stack: it resolves parameters, conditions and references, and compares the result
//! with the stack's state record. To *judge* a plan is to run all checks that can refuse it. A stack's *producers* are
//! the stacks that it depends on.
//!
//! | payload | does |
//! |---|---|
//! | `{action: "check", run, stacks}` | finds out without locks whether the run has nothing to do |
//! | `{action: "prepare", run, stacks}` | plans and judges the run, and writes `prepared.json` for the turns of its stacks |
//! | `{action: "survey", run, stacks}` | reads every resource of an adoption, and finds the attributes that only CloudFormation knows |
//! | `{action: "adopt", run, stacks}` | plans and judges an adoption, so that it is refused before CloudFormation gives anything up |
//! | `{action: "early", run, stack}` | plans what a new stack can create before its producers have ended |
//! | `{run, stack}` | plans one stack, and records how its exports and imports change before it looks at other stacks |
//! | `{run, stacks}` in a dry run | plans all stacks |
//!
//! `provision` reads the plan from `plan.json` in the runs bucket. The plan has only dynamic references to secrets,
//! never their values.
//!
//! Each module in `actions` reads, decides and writes. Only `read` and `write` send requests, and the decisions are
//! pure functions of the core. `rounds` has the loops in which a decision leads to further reads.

mod actions;
mod read;
mod rounds;
mod write;

use cdkd_aws::Invocation;
use cdkd_aws::edge::large_runs::with_wave_queue;
use cdkd_aws::edge::{parse_payload, respond};
use cdkd_aws::tasks::concurrently;
use cdkd_core::run::documents::result::ExecutionOutput;
use cdkd_core::run::guards::saved_plan::changed_stack;
use cdkd_core::run::steps::resolve::outdated::with_last_run;
use cdkd_core::run::{Run, RunOperation, StackRef};
use cdkd_core::{Error, Result};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::actions::{adoption, check, dry_run, early, prepare, turn};
use crate::read::Reader;
use crate::write::Writer;

/// How many items, such as stacks, `each` works on at once. A stack reads and writes a few documents.
const MAX_CONCURRENT_ITEMS: usize = 40;

#[derive(Deserialize)]
#[serde(untagged)]
enum Payload {
    /// An action for the whole run. Serde takes the first variant that fits, so this has to come before `DryRun`, which
    /// differs only in having no `action`.
    AllStacks {
        action: Action,
        run: Run,
        stacks: Vec<StackRef>,
        /// Whether new stacks may create resources before their producers are done. An execution that an older version
        /// of cdkd started has no states for that.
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
    // The stack lists of a large run do not fit into a payload of Step Functions, so they are in S3. `with_wave_queue`
    // adds them to the payload, and takes them out of the response.
    let response = with_wave_queue(payload, invocation.clone(), |payload, invocation| {
        Box::pin(dispatch_payload(payload, invocation))
    })
    .await;

    match response {
        Err(error) => Err(Box::pin(explain_outdated(&Reader::new(invocation), error)).await),
        response => response,
    }
}

/// If a saved plan is outdated, adds to the error which run has changed the stack since. Returns other errors
/// unchanged.
async fn explain_outdated(reader: &Reader, error: Error) -> Error {
    let Some(stack) = changed_stack(&error) else { return error };

    match reader.last_history_entry(&stack).await {
        Some((entry_key, history_entry)) => with_last_run(error, &stack, entry_key, history_entry),
        None => error,
    }
}

async fn dispatch_payload(payload: Value, invocation: Invocation) -> Result<Value> {
    let payload: Payload = parse_payload(payload, "resolve").map_err(|error| {
        error.hint(
            "start the state machine `cdkd-deploy`, which invokes this function. The payload needs `run`, and `stack` or `stacks`; \
             the optional `action` is check, prepare, survey, adopt or early",
        )
    })?;

    let reader = Reader::new(invocation.clone());
    let writer = Writer::new(invocation);

    match payload {
        Payload::AllStacks { action, run, stacks, early } => {
            plan_all_stacks(&reader, &writer, action, &run, &stacks, early).await
        }
        Payload::OneStack { action, run, stack } => {
            plan_one_stack(&reader, &writer, action, &run, stack).await
        }
        Payload::DryRun { run, stacks } => plan_dry_run(&reader, &writer, &run, &stacks).await,
    }
}

/// Carries out one of the actions that come before the turn of any stack.
async fn plan_all_stacks(
    reader: &Reader,
    writer: &Writer,
    action: Action,
    run: &Run,
    stacks: &[StackRef],
    may_start_early: bool,
) -> Result<Value> {
    match action {
        Action::Check => respond(&check::check(reader, writer, run, stacks).await),
        Action::Survey => respond(&Box::pin(adoption::survey(reader, writer, run, stacks)).await?),
        Action::Adopt => respond(&Box::pin(adoption::judge(reader, run, stacks)).await?),
        Action::Prepare if run.operation == RunOperation::Destroy => {
            respond(&Box::pin(prepare::destroy(reader, writer, run, stacks)).await?)
        }
        Action::Prepare => {
            respond(&Box::pin(prepare::deploy(reader, writer, run, stacks, may_start_early)).await?)
        }
    }
}

/// Plans a stack in its *turn*, which comes when its producers are done, or with the action `early` before that.
async fn plan_one_stack(
    reader: &Reader,
    writer: &Writer,
    action: Option<StackAction>,
    run: &Run,
    stack: StackRef,
) -> Result<Value> {
    match action {
        Some(StackAction::Early) => respond(&Box::pin(early::plan_round(reader, writer, run, stack)).await?),
        None if run.operation == RunOperation::Destroy => {
            respond(&Box::pin(turn::destroy(reader, writer, run, &stack)).await?)
        }
        None => respond(&Box::pin(turn::deploy(reader, writer, run, &stack)).await?),
    }
}

async fn plan_dry_run(reader: &Reader, writer: &Writer, run: &Run, stacks: &[StackRef]) -> Result<Value> {
    if run.operation == RunOperation::Destroy {
        let response = Box::pin(dry_run::destroy(reader, writer, run)).await?;
        return respond(&DryRunResponse { response });
    }

    match Box::pin(dry_run::deploy(reader, writer, run, stacks)).await {
        Ok(response) => respond(&DryRunResponse { response }),
        // The error gets the construct path of its resource.
        Err(error) => Err(reader.locate(run, error).await),
    }
}

/// Does the same work for each item, several at a time. Returns the results in the order of the items.
async fn each<'i, T, F: Future>(items: &'i [T], work: impl FnMut(&'i T) -> F) -> Vec<F::Output> {
    concurrently(MAX_CONCURRENT_ITEMS, items.iter().map(work)).await
}
