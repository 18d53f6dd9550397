//! The action `begin` locks all stacks of a run or none, and reads their state records. It also writes a *fence* to
//! each stack's journal, an entry that shuts out any invocation of an earlier run that may still be alive.
//!
//! If other runs hold the locks, the response tells the state machine how long to wait before it tries again. The dry
//! run of a destroy only finds its stacks, and locks nothing.
//!
//! `begin` leads to `begin_deploy` or `begin_destroy`. The *line* is the queue of runs that wait for locks. The module
//! `line` decides when it is a run's turn.
//!
//! - `load` takes the locks, and then loads each stack.
//! - `dependencies` finds out from the records which stacks use each other.

mod dependencies;
mod load;

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::Invocation;
use cdkd_aws::clients::quotas::unreserved_concurrency;
use cdkd_aws::references::View;
use cdkd_core::assembly::input::DestroyInput;
use cdkd_core::input::options::LockTimeout;
use cdkd_core::name::RecordKey;
use cdkd_core::run::documents::config::{RunConfig, StackOfLevel};
use cdkd_core::run::documents::result::Outcome;
use cdkd_core::run::plan::leftovers_that_need_consent;
use cdkd_core::run::queue::capacity::{may_exceed_quota, stacks_at_once};
use cdkd_core::run::queue::line::Position;
use cdkd_core::run::queue::waves::{MOST_STACKS, check_size};
use cdkd_core::run::{Run, RunOperation, StackRef, id_in_run};
use cdkd_core::state::Record;
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, Error, Result};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::dependencies::imports_among_stacks;
pub(super) use self::dependencies::indirect_dependencies_among;
use self::load::lock_and_load_all;
use super::destroy::find_stacks_and_write_config;
use crate::locking::line::{Attempt, Line};

#[derive(Deserialize)]
#[serde(untagged)]
pub(crate) enum Payload {
    Deploy {
        run: Run,
        stacks: Vec<StackRef>,
        started: Timestamp,
        /// Whether the run has waited behind other runs since it selected its stacks. Those runs may have changed which
        /// stacks this run needs. So when its turn comes, `begin` answers `selectsAgain` instead of locking.
        #[serde(default, rename = "hasWaited")]
        has_waited: bool,
    },
    Destroy {
        execution: String,
        name: String,
        input: Value,
        started: Timestamp,
    },
}

#[derive(Serialize)]
pub(crate) struct BeginResponse {
    run: Run,
    /// The stacks, in any order.
    stacks: Vec<StackResponse>,
    /// For a destroy, the stacks grouped in the order of their dependencies. For a deploy, `read-assembly` has returned
    /// this.
    #[serde(skip_serializing_if = "Option::is_none")]
    levels: Option<Vec<Vec<StackOfLevel>>>,
    /// Whether an earlier run has left calls without an outcome, or unfinished resources, in any of the stacks.
    recover: bool,
    /// Whether the run needs the step `prepare` even if it has only one stack. That step plans all stacks before the
    /// first one changes. Despite the name, the review function is only one of the reasons for it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    reviews: bool,
    /// The seconds after which the state machine invokes `begin` again, because the run has to wait for others. No
    /// stack is locked then. The value 0 means that the run need not wait.
    wait: u32,
    /// Whether the turn of the run has come, and it has to select its stacks again before it locks them.
    #[serde(rename = "selectsAgain", skip_serializing_if = "std::ops::Not::not")]
    selects_again: bool,
    /// How many stacks can be worked on at once, if the account's Lambda concurrency quota limits that. Only
    /// `begin` itself fills this in, after `lock_stacks` has returned.
    #[serde(skip_serializing_if = "Option::is_none")]
    capacity: Option<u64>,
    /// The output of the execution, if a destroy finds all of its stacks destroyed already.
    #[serde(skip_serializing_if = "Option::is_none")]
    answer: Option<Value>,
}

#[derive(Serialize)]
struct StackResponse {
    r#ref: StackRef,
    /// For a deploy, the place of the stack in the order of the clean-up. It is 0 if no stack uses this one, and
    /// otherwise one more than the highest rank of its users. Stacks of a lower rank delete first.
    #[serde(skip_serializing_if = "Option::is_none")]
    rank: Option<usize>,
    /// For a deploy, the ids of the stacks of this run that have to clean up before this one, mostly because their
    /// records import from it.
    #[serde(skip_serializing_if = "Option::is_none")]
    users: Option<Vec<String>>,
}

/// Locks the stacks of a run, and meanwhile reads the account's Lambda concurrency quota if it may matter.
pub(crate) async fn begin(payload: Payload, invocation: &Invocation) -> Result<BeginResponse> {
    let stack_count = match &payload {
        Payload::Deploy { stacks, .. } => stacks.len(),
        Payload::Destroy { input, .. } => input["stacks"].as_array().map_or(0, Vec::len),
    };
    let read_quota =
        async { if may_exceed_quota(stack_count) { unreserved_concurrency(invocation).await } else { None } };
    let (response, quota) = futures::join!(Box::pin(lock_stacks(payload, invocation)), read_quota);
    Ok(BeginResponse { capacity: quota.and_then(stacks_at_once), ..response? })
}

/// Begins the deploy or the destroy that the payload describes.
async fn lock_stacks(payload: Payload, invocation: &Invocation) -> Result<BeginResponse> {
    match payload {
        Payload::Deploy { run, stacks, started, has_waited } => {
            begin_deploy(invocation, run, stacks, started, has_waited).await
        }
        Payload::Destroy { execution, name, input, started } => {
            let run = Run::new(execution, name, RunOperation::Destroy);
            begin_destroy(invocation, run, DestroyInput::parse(&input)?, started).await
        }
    }
}

/// Locks the stacks of a deploy, and works out the order of their clean-up (the deletes after the apply).
async fn begin_deploy(
    invocation: &Invocation,
    run: Run,
    stacks: Vec<StackRef>,
    started: Timestamp,
    has_waited: bool,
) -> Result<BeginResponse> {
    let documents = invocation.runs.documents(&run);
    let line = Line::read(invocation, Position { started, execution: run.execution.clone() });
    let (config, line) = futures::join!(documents.read::<RunConfig>(), line);
    let config = config?;
    let mut line = line?;
    line.has_stale_selection = has_waited;

    let task = config.deploy()?;
    let configs = task.stacks.iter().map(|stack| (stack.key(), stack)).collect();
    let keys = stacks.iter().map(StackRef::key).collect();
    let locked =
        match lock_and_load_all(invocation, &run, keys, &configs, task.options.lock_timeout, &line).await? {
            Attempt::Locked(locked) => locked,
            Attempt::Waits { seconds } => {
                return Ok(BeginResponse { wait: seconds, ..BeginResponse::unlocked(run, stacks) });
            }
            Attempt::SelectsAgain => {
                return Ok(BeginResponse { selects_again: true, ..BeginResponse::unlocked(run, stacks) });
            }
        };

    // Stack A cleans up before stack B if A uses B. Three kinds of dependencies count:
    // - A imports from B.
    // - A leaves the app, and may move resources to B. A has to give them up before B may delete any.
    // - A and B both leave the app. A imports from a stack that stays, and that stack imports from B.
    let imports = imports_among_stacks(invocation, &locked).await;
    let move_dependencies = task.edges_of_leaving_stacks(config.order_edges());
    let indirect_dependencies =
        indirect_dependencies_among(&View::new(invocation), &task.leaving_stacks()).await;
    let clean_up_order = imports.with_edges(move_dependencies).with_edges(indirect_dependencies);

    let recover = locked.iter().any(|stack| stack.recover);
    // Only `prepare` finds out which leftovers `--allow-data-loss` names.
    let has_leftover = |stack: &LockedStack| leftovers_that_need_consent(&stack.record).next().is_some();
    let may_delete_leftovers = !task.guards.data.allowed.is_empty() && locked.iter().any(has_leftover);
    let needs_preparing = task.needs_preparing()
        || may_delete_leftovers
        || locked.iter().any(LockedStack::concerns_other_stacks);

    // `publish-assets` may have written documents about some of the stacks. The response has to pass their digests on.
    let mut earlier_documents: BTreeMap<RecordKey, _> =
        stacks.into_iter().map(|stack| (stack.key(), stack.documents)).collect();

    let mut stacks = Vec::new();
    for LockedStack { mut stack, .. } in locked {
        let key = stack.key();
        stack.documents.extend(earlier_documents.remove(&key).unwrap_or_default());

        let (users, rank) = clean_up_order.users_and_rank(&key);
        let users = users.into_iter().map(id_in_run).collect();
        stacks.push(StackResponse { r#ref: stack, rank: Some(rank), users: Some(users) });
    }
    Ok(BeginResponse {
        run,
        stacks,
        levels: None,
        recover,
        reviews: needs_preparing,
        wait: 0,
        selects_again: false,
        capacity: None,
        answer: None,
    })
}

/// Locks the stacks of a destroy. A destroy has no `read-assembly`, so this also finds its stacks and writes
/// `run.json`.
async fn begin_destroy(
    invocation: &Invocation,
    run: Run,
    input: DestroyInput,
    started: Timestamp,
) -> Result<BeginResponse> {
    check_size(input.stacks.iter().collect::<BTreeSet<_>>().len(), MOST_STACKS)?;

    if input.dry_run {
        let run = Run { dry_run: true, ..run };
        // A dry run does not wait in line, so it cannot wait for a stack to be created.
        let no_awaited_stacks = &[];
        let (run, config) =
            Box::pin(find_stacks_and_write_config(invocation, &run, input, no_awaited_stacks)).await?;
        let stacks = config.stacks().iter().map(StackRef::from).collect();
        return Ok(BeginResponse { levels: Some(config.levels), ..BeginResponse::unlocked(run, stacks) });
    }

    let timeout = LockTimeout { lock_wait_seconds: input.lock_wait_seconds, supersede: false };
    let line = Line::read(invocation, Position { started, execution: run.execution.clone() }).await?;
    // A destroy may name a stack that does not exist yet, because a deploy ahead of it in line is going to create that
    // stack. That is accepted only if the destroy may wait.
    let awaited_stacks =
        if input.lock_wait_seconds > 0 { line.stacks_of_earlier_deploys() } else { Vec::new() };
    let (run, config) =
        Box::pin(find_stacks_and_write_config(invocation, &run, input, &awaited_stacks)).await?;

    let keys = config.stacks();
    if keys.is_empty() {
        line.leave(invocation).await?;
        let answer = json!({
            "outcome": Outcome::Destroyed, "stacks": [], "notices": config.notices, "warnings": [], "result": null,
            "cdkdVersion": cdkd_version::RELEASE,
        });
        return Ok(BeginResponse {
            levels: Some(Vec::new()),
            answer: Some(answer),
            ..BeginResponse::unlocked(run, Vec::new())
        });
    }
    let no_deploy_configs = BTreeMap::new();
    let locked =
        match lock_and_load_all(invocation, &run, keys.clone(), &no_deploy_configs, timeout, &line).await? {
            Attempt::Locked(locked) => locked,
            Attempt::Waits { seconds } => {
                let stacks = keys.iter().map(StackRef::from).collect();
                return Ok(BeginResponse {
                    levels: Some(config.levels),
                    wait: seconds,
                    ..BeginResponse::unlocked(run, stacks)
                });
            }
            // This cannot happen, because only a deploy sets `has_stale_selection`.
            Attempt::SelectsAgain => {
                return Err(Error::new(
                    Code::InternalError,
                    "cdkd tried to select the stacks of this destroy a second time",
                ));
            }
        };

    let recover = locked.iter().any(|stack| stack.recover);
    let stacks = locked.into_iter().map(|locked| StackResponse::new(locked.stack)).collect();
    let levels = Some(config.levels);
    Ok(BeginResponse {
        run,
        stacks,
        levels,
        recover,
        reviews: false,
        wait: 0,
        selects_again: false,
        capacity: None,
        answer: None,
    })
}

impl BeginResponse {
    /// Creates the response for a run that holds no lock, because it has to wait, selects its stacks again, or is a dry
    /// run.
    fn unlocked(run: Run, stacks: Vec<StackRef>) -> Self {
        let stacks = stacks.into_iter().map(StackResponse::new).collect();
        Self {
            run,
            stacks,
            levels: None,
            recover: false,
            reviews: false,
            wait: 0,
            selects_again: false,
            capacity: None,
            answer: None,
        }
    }
}

impl StackResponse {
    fn new(stack: StackRef) -> Self {
        Self { r#ref: stack, rank: None, users: None }
    }
}

/// A stack that is locked, with its record.
struct LockedStack {
    stack: StackRef,
    /// Whether an earlier run left calls without an outcome, or resources that it had not finished.
    recover: bool,
    record: Record,
}

impl LockedStack {
    /// Whether the stack has unfinished moves, or *retired* exports, which have left its template but stay for the stacks
    /// that import them.
    fn concerns_other_stacks(&self) -> bool {
        self.record.has_unfinished_moves() || !self.record.retired_exports().is_empty()
    }
}
