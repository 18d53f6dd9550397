//! The action `begin` locks all stacks of a run or none, and reads their state records. It also writes a *fence* to
//! each stack's journal, an entry that shuts out any invocation of an earlier run that may still be alive.
//!
//! If other runs hold the locks, the response tells the state machine how long to wait before it tries again. The dry
//! run of a destroy only finds its stacks, and locks nothing.
//!
//! `begin` leads to `begin_deploy` or `begin_destroy`. Both call `lock_and_load_all`, which takes the locks and then
//! loads each stack. The *line* is the queue of runs that wait for locks. The file `line.rs` decides when it is a run's
//! turn.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::clients::quotas::unreserved_concurrency;
use cdkd_aws::references::View;
use cdkd_aws::store::stack::{Session, Taken};
use cdkd_aws::{Invocation, system};
use cdkd_core::assembly::input::DestroyInput;
use cdkd_core::input::options::LockTimeout;
use cdkd_core::lifecycle::needs_recovery;
use cdkd_core::name::RecordKey;
use cdkd_core::references::edges::{Edge, Edges, Extract};
use cdkd_core::run::documents::begun::Begun;
use cdkd_core::run::documents::config::{RunConfig, StackConfig, StackOfLevel};
use cdkd_core::run::queue::capacity::{may_exceed_quota, stacks_at_once};
use cdkd_core::run::queue::line::Position;
use cdkd_core::run::queue::order::Uses;
use cdkd_core::run::queue::waves::{MOST_STACKS, check_size};
use cdkd_core::run::{Run, RunOperation, StackRef, id_in_run};
use cdkd_core::state::Record;
use cdkd_core::state::stack_id::new_stack_id;
use cdkd_core::state::tree::NESTED;
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, Error, Result};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::destroy::find_stacks_and_write_config;
use crate::each;
use crate::locking::line::{Attempt, Line, unlock_all};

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
    let needs_preparing = task.needs_preparing() || locked.iter().any(LockedStack::concerns_other_stacks);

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

/// Locks all stacks if it is the run's turn, and then reads their records. Only a deploy has `configs`.
///
/// A failure unlocks the stacks. The exception is `EarlierInvocationAlive`: an earlier invocation may still work on a
/// stack, so the locks stay for a retry of `begin`.
async fn lock_and_load_all(
    invocation: &Invocation,
    run: &Run,
    mut keys: Vec<RecordKey>,
    configs: &BTreeMap<RecordKey, &StackConfig>,
    timeout: LockTimeout,
    line: &Line,
) -> Result<Attempt<Vec<LockedStack>>> {
    // All runs take their locks in the same order, so that two cannot block each other.
    keys.sort();
    keys.dedup();
    let taken_locks = match line.take_turn(invocation, run, keys, timeout).await? {
        Attempt::Locked(taken_locks) => taken_locks,
        Attempt::Waits { seconds } => return Ok(Attempt::Waits { seconds }),
        Attempt::SelectsAgain => return Ok(Attempt::SelectsAgain),
    };

    // Each load runs to its end, even if another load fails. A load that stopped halfway would leave its fence in the
    // journal, and the next invocation would have to wait until that fence expires.
    let begun_at = system::now();
    let loads = each(&taken_locks, |(key, taken)| {
        load_stack(invocation, run, key, taken, begun_at, configs.get(key).copied())
    })
    .await;

    let mut locked = Vec::new();
    let mut earlier_invocation_error = None;
    let mut first_other_error = None;
    for loaded in loads {
        match loaded {
            Ok(stack) => locked.push(stack),
            Err(error) if error.code() == Code::EarlierInvocationAlive => {
                earlier_invocation_error = earlier_invocation_error.or(Some(error));
            }
            Err(error) => first_other_error = first_other_error.or(Some(error)),
        }
    }

    if let Some(error) = first_other_error {
        // The run gives up all locks. `load_stack` has written the changes in the journals of the loaded stacks to
        // their records, so these journals are removed. A journal stays if its stack still needs recovery.
        let with_obsolete_journal: Vec<&LockedStack> =
            locked.iter().filter(|loaded| !loaded.recover).collect();
        let _cleared =
            each(&with_obsolete_journal, |loaded| remove_journal(invocation, loaded.stack.key())).await;
        unlock_all(invocation, run, &taken_locks).await;
        return Err(error);
    }

    if let Some(error) = earlier_invocation_error {
        // The locks stay. A retry of this `begin` finds them again.
        return Err(error);
    }

    line.leave(invocation).await?;
    Ok(Attempt::Locked(locked))
}

/// Removes a journal that nobody needs any more.
async fn remove_journal(invocation: &Invocation, key: RecordKey) -> Result<()> {
    let settings = &invocation.settings;
    let keep_current = false;
    invocation.aws.store.purge(&settings.state_bucket, &key.journal(&settings.prefix), keep_current).await
}

/// Stores a fence, reads the record under the lock (requirement L7), and applies the changes in the journal of an
/// earlier run.
///
/// `taken` is the lock that the run has just taken. `config` is `None` in a destroy. This also writes `Begun`, the
/// document in which later steps find the stack's state at the time `begun_at`.
async fn load_stack(
    invocation: &Invocation,
    run: &Run,
    key: &RecordKey,
    taken: &Taken,
    begun_at: Timestamp,
    config: Option<&StackConfig>,
) -> Result<LockedStack> {
    // The id is used only if the stack has none yet.
    let id_if_new = match config.and_then(|config| config.adopted.as_ref()) {
        Some(adopted) => adopted.stack_id.clone(),
        None => new_stack_id(&invocation.settings.account, key, system::random()?),
    };
    let (locked, journal) =
        Session::take_over(invocation, run, key, taken, &id_if_new, async |session, mut records| {
            // `session.found_journal` is the journal as this invocation found it, and `open` are its open calls.
            let recover = !session.found_journal.open.is_empty() || needs_recovery(&records.record);

            // A temporary stack has an *expiry*: the time after which it is destroyed. A deploy may extend the expiry,
            // which happens below, before anything else changes. `Begun` keeps the earlier expiry for a rollback. Both
            // values are `None` if the expiry is not extended.
            let new_expiry = config.and_then(|config| config.extended_expiry(&records.record));
            let earlier_expiry = match new_expiry {
                // The record already has the new expiry, so this may be a retry. The earlier expiry is then only in the
                // `Begun` that the first try has written.
                Some(_) if new_expiry == records.record.expiry() => {
                    let earlier_try = invocation.runs.documents(run).read_own_for_stack::<Begun>(key).await?;
                    earlier_try.and_then(|begun| begun.earlier_expiry)
                }
                Some(_) => records.record.expiry(),
                None => None,
            };

            let begun = Begun {
                recovers: recover,
                has_failed_deploy: records.has_failed_deploy,
                at: begun_at,
                earlier_expiry,
                ..Begun::new(&run.execution, &records, &session.stack_id)
            };

            // With this digest, later steps of a deploy can fetch the revision while they are still reading the record.
            let revision = if run.operation == RunOperation::Deploy { records.revision() } else { None };
            let stack = StackRef { nonce: Some(session.nonce.clone()), revision, ..StackRef::from(key) };
            let stack = invocation.runs.documents(run).write_of(&stack, &begun).await?;

            // Extend the expiry now: the stack is evidently still in use, even if the deploy fails before it reaches
            // this stack.
            if let Some(expires_at) = new_expiry {
                records.record.set_expiry(expires_at);
                records.save().await?;
            }
            Ok(LockedStack { stack, recover, record: records.into_record() })
        })
        .await?;
    Ok(LockedStack { stack: locked.stack.with_journal(journal), ..locked })
}

/// Finds out from the records, including nested ones, which stacks of the run import from each other. This only decides
/// the order of the clean-up. An unreadable nested record is ignored, because the scan before a delete refuses in that
/// case.
async fn imports_among_stacks(invocation: &Invocation, locked: &[LockedStack]) -> Uses {
    let keys: Vec<RecordKey> = locked.iter().map(|loaded| loaded.stack.key()).collect();
    if locked.len() < 2 {
        return Uses::on_record(keys, [], RunOperation::Deploy);
    }

    let mut parents: Vec<&RecordKey> = Vec::new();
    for (key, stack) in keys.iter().zip(locked) {
        let has_nested_stacks = stack.record.resource_states().any(|(_, state)| state.type_name() == NESTED);
        if has_nested_stacks {
            parents.push(key);
        }
    }

    // The first `flatten` drops the listings that have failed.
    let listings = each(&parents, |key| invocation.state.records().list_nested_keys(key)).await;
    let nested_keys = listings.into_iter().flatten().flatten();
    let nested_reads = invocation.state.records().read_all(nested_keys.collect()).await;

    let roots = keys.iter().zip(locked).map(|(key, stack)| (key, &stack.record));
    let nested = nested_reads.iter().filter_map(|(key, record)| Some((key, record.as_ref().ok()?)));
    Uses::on_record(keys.iter().cloned(), roots.chain(nested), RunOperation::Deploy)
}

/// Returns the indirect dependencies among the stacks that are being removed: A imports from a stack that stays, which
/// imports from B. Like [`imports_among_stacks`], it ignores unreadable records.
pub(super) async fn indirect_dependencies_among(view: &View<'_>, leaving: &[RecordKey]) -> Vec<Edge> {
    if leaving.len() < 2 {
        return Vec::new();
    }
    let extracts_by_region = Box::pin(view.all_extracts()).await.unwrap_or_default();
    let records: Vec<Extract<'_>> = extracts_by_region.iter().flat_map(|region| region.iter()).collect();
    Edges::from_extracts(&records).indirect_dependencies_among(leaving)
}
