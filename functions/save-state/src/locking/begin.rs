//! `begin` locks all stacks of a run or none, stores a fence in each, and reads their records. If the run has to wait for
//! others, or is the dry run of a destroy, it does none of this.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::clients::quotas::unreserved_concurrency;
use cdkd_aws::references::View;
use cdkd_aws::store::estate::Estate;
use cdkd_aws::store::stack::{Session, Taken};
use cdkd_aws::{Invocation, settings};
use cdkd_core::address::{ResourceAddress, StackPath};
use cdkd_core::assembly::input::DestroyInput;
use cdkd_core::error::Cause;
use cdkd_core::input::options::LockTimeout;
use cdkd_core::lifecycle::needs_recovery;
use cdkd_core::name::{LogicalId, RecordKey, Region, StackName};
use cdkd_core::protocol::handshake::StackIntent;
use cdkd_core::protocol::journal::Journal;
use cdkd_core::references::edges::{Edge, Edges, Extract};
use cdkd_core::references::export_state::lock_of;
use cdkd_core::references::{proxy, scan};
use cdkd_core::run::documents::config::{DestroyTask, RunConfig, StackConfig, StackOfLevel, Task};
use cdkd_core::run::intent::destroy_intent;
use cdkd_core::run::plan::{ExternalState, check_destroy, warning_of_destroy, warning_of_proxy_readers};
use cdkd_core::run::queue::capacity::{may_exceed_quota, stacks_at_once};
use cdkd_core::run::queue::line::Position;
use cdkd_core::run::queue::order::{self, Needs, Uses};
use cdkd_core::run::queue::waves::{MOST_STACKS, check_size};
use cdkd_core::run::steps::begin::Begun;
use cdkd_core::run::{Run, RunOperation, StackRef};
use cdkd_core::stack_plan::Retained;
use cdkd_core::state::stack_id::new_stack_id;
use cdkd_core::state::tree::NESTED;
use cdkd_core::state::{Change, Record};
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, Error, Kind, Result};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::each;
use crate::locking::line::{Attempt, Line, give_back, holds_any, lock_refusal, with_person};

#[derive(Deserialize)]
#[serde(untagged)]
pub(crate) enum Payload {
    Deploy {
        run: Run,
        stacks: Vec<StackRef>,
        started: Timestamp,
        /// Whether other runs have had their turn since this one has selected its stacks.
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
    /// The levels of a destroy. For a deploy, `read-assembly` has returned them.
    #[serde(skip_serializing_if = "Option::is_none")]
    levels: Option<Vec<Vec<StackOfLevel>>>,
    /// Whether an earlier run left calls open in any of the stacks.
    recover: bool,
    /// Whether the stacks have to be planned together before the first one changes, even if there is only one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    reviews: bool,
    /// If this is not 0, no stack is locked, because the run has to wait for others. `begin` is invoked again after so many
    /// seconds.
    wait: u32,
    /// Whether the turn of the run has come, and it has to select its stacks again before it locks them.
    #[serde(rename = "selectsAgain", skip_serializing_if = "std::ops::Not::not")]
    selects_again: bool,
    /// How many stacks the account has room for at once, if that is a limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    capacity: Option<u64>,
}

#[derive(Serialize)]
struct StackResponse {
    r#ref: StackRef,
    /// For a deploy, the place of the stack in the order of the clean-up.
    #[serde(skip_serializing_if = "Option::is_none")]
    rank: Option<usize>,
    /// For a deploy, the ids of the stacks of this run whose records import from this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    users: Option<Vec<String>>,
}

pub(crate) async fn begin(payload: Payload, invocation: &Invocation) -> Result<BeginResponse> {
    let count = match &payload {
        Payload::Deploy { stacks, .. } => stacks.len(),
        Payload::Destroy { input, .. } => input["stacks"].as_array().map_or(0, Vec::len),
    };
    let quota =
        async { if may_exceed_quota(count) { unreserved_concurrency(invocation).await } else { None } };
    let (response, quota) = futures::join!(Box::pin(lock_stacks(payload, invocation)), quota);
    Ok(BeginResponse { capacity: quota.and_then(stacks_at_once), ..response? })
}

async fn lock_stacks(payload: Payload, invocation: &Invocation) -> Result<BeginResponse> {
    match payload {
        Payload::Deploy { run, stacks, started, has_waited } => {
            let documents = invocation.runs.documents(&run);
            let line = Line::read(invocation, Position { started, execution: run.execution.clone() });
            let (config, line) = futures::join!(documents.read::<RunConfig>(), line);
            let config = config?;
            let mut line = line?;
            line.has_stale_selection = has_waited;
            let timeout = config.deploy()?.options.lock_timeout;
            let configs = config.deploy()?.stacks.iter().map(|stack| (stack.key(), stack)).collect();
            let keys = stacks.iter().map(StackRef::key).collect::<Vec<RecordKey>>();
            let begun = match begin_all(invocation, &run, keys, &configs, timeout, &line).await? {
                Attempt::Locked(begun) => begun,
                Attempt::Waits { seconds } => return Ok(BeginResponse::unlocked(run, stacks, None, seconds)),
                Attempt::SelectsAgain => {
                    return Ok(BeginResponse {
                        selects_again: true,
                        ..BeginResponse::unlocked(run, stacks, None, 0)
                    });
                }
            };
            let order = uses(invocation, &begun).await.and(config.deploy()?.emptied_stacks(config.order()));
            let leaving = config.deploy()?.leaving_stacks();
            let order = order.and(shortcuts(&View::new(invocation), &leaving).await);
            let recover = begun.iter().any(|one| one.recover);
            let reviews = config.deploy()?.needs_preparing()
                || begun
                    .iter()
                    .any(|one| one.record.has_unfinished_moves() || !one.record.retired_exports().is_empty());
            // Publishing may have written documents about some of the stacks.
            let mut earlier: BTreeMap<RecordKey, _> =
                stacks.into_iter().map(|stack| (stack.key(), stack.documents)).collect();
            let stack = |mut one: LockedStack| {
                let key = one.stack.key();
                one.stack.documents.extend(earlier.remove(&key).unwrap_or_default());
                let (users, rank) = order.of(&key);
                let users = users.into_iter().map(order::id).collect();
                StackResponse { r#ref: one.stack, rank: Some(rank), users: Some(users) }
            };
            let stacks = begun.into_iter().map(stack).collect();
            Ok(BeginResponse {
                run,
                stacks,
                levels: None,
                recover,
                reviews,
                wait: 0,
                selects_again: false,
                capacity: None,
            })
        }
        Payload::Destroy { execution, name, input, started } => {
            let input = DestroyInput::parse(&input)?;
            check_size(input.stacks.iter().collect::<BTreeSet<_>>().len(), MOST_STACKS)?;
            if input.dry_run {
                let run = Run { dry_run: true, ..Run::new(execution, name, RunOperation::Destroy) };
                let (run, config) = Box::pin(write_run_documents(invocation, &run, input, &[])).await?;
                let stacks = config.stacks().iter().map(StackRef::from).collect();
                return Ok(BeginResponse::unlocked(run, stacks, Some(config.levels), 0));
            }
            let timeout = LockTimeout { lock_wait_seconds: input.lock_wait_seconds, supersede: false };
            let line = Line::read(invocation, Position { started, execution: execution.clone() }).await?;
            let awaited = if input.lock_wait_seconds > 0 { line.awaited_stacks() } else { Vec::new() };
            let run = Run::new(execution, name, RunOperation::Destroy);
            let (run, config) = Box::pin(write_run_documents(invocation, &run, input, &awaited)).await?;
            let stacks = config.stacks();
            let begun = match begin_all(invocation, &run, stacks.clone(), &BTreeMap::new(), timeout, &line)
                .await?
            {
                Attempt::Locked(begun) => begun,
                Attempt::Waits { seconds } => {
                    let stacks = stacks.iter().map(StackRef::from).collect();
                    return Ok(BeginResponse::unlocked(run, stacks, Some(config.levels), seconds));
                }
                Attempt::SelectsAgain => {
                    return Err(Error::new(Code::InternalError, "a destroy has just selected its stacks"));
                }
            };
            let recover = begun.iter().any(|one| one.recover);
            let stacks = begun.into_iter().map(|one| StackResponse::new(one.stack)).collect();
            Ok(BeginResponse {
                run,
                stacks,
                levels: Some(config.levels),
                recover,
                reviews: false,
                wait: 0,
                selects_again: false,
                capacity: None,
            })
        }
    }
}

impl BeginResponse {
    /// Creates the response for a run that holds no lock, because it has to wait or is a dry run.
    fn unlocked(run: Run, stacks: Vec<StackRef>, levels: Option<Vec<Vec<StackOfLevel>>>, wait: u32) -> Self {
        let stacks = stacks.into_iter().map(StackResponse::new).collect();
        Self {
            run,
            stacks,
            levels,
            recover: false,
            reviews: false,
            wait,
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

/// Locks all stacks if it is the run's turn, and then reads their records. Only a deploy has `configs`. A failure unlocks the stacks,
/// unless it only means that an earlier invocation is still alive.
async fn begin_all(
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
    let held = match line.take_turn(invocation, run, keys, timeout).await? {
        Attempt::Locked(held) => held,
        Attempt::Waits { seconds } => return Ok(Attempt::Waits { seconds }),
        Attempt::SelectsAgain => return Ok(Attempt::SelectsAgain),
    };
    // Each stack is loaded completely, even if another one fails. If one stopped half way, the next
    // invocation would have to wait for it.
    let at = settings::now();
    let loads =
        each(&held, |(key, taken)| load(invocation, run, key, taken, at, configs.get(key).copied())).await;
    let mut begun = Vec::new();
    let mut alive = None;
    let mut failed = None;
    for load in loads {
        match load {
            Ok(one) => begun.push(one),
            Err(error) if error.code() == Code::EarlierInvocationAlive => alive = alive.or(Some(error)),
            Err(error) => failed = failed.or(Some(error)),
        }
    }
    if let Some(error) = failed {
        // The changes in these journals are on record by now.
        let on_record: Vec<&LockedStack> = begun.iter().filter(|one| !one.recover).collect();
        let _cleared = each(&on_record, |one| clear(invocation, one.stack.key())).await;
        give_back(invocation, run, &held).await;
        return Err(error);
    }
    if let Some(error) = alive {
        // The locks stay, because a retry of this `begin` finds them again.
        return Err(error);
    }
    line.leave(invocation).await?;
    Ok(Attempt::Locked(begun))
}

/// Removes a journal that nobody needs any more.
async fn clear(invocation: &Invocation, key: RecordKey) -> Result<()> {
    let settings = &invocation.settings;
    invocation.aws.store.purge(&settings.state_bucket, &key.journal(&settings.prefix), false).await
}

/// Stores a fence, reads the record under the lock (requirement L7), and applies the changes in the journal of an
/// earlier run.
async fn load(
    invocation: &Invocation,
    run: &Run,
    key: &RecordKey,
    taken: &Taken,
    at: Timestamp,
    config: Option<&StackConfig>,
) -> Result<LockedStack> {
    let new_id = match config.and_then(|config| config.adopted.as_ref()) {
        Some(adopted) => adopted.stack_id.clone(),
        None => new_stack_id(&invocation.settings.account, key, settings::random()?),
    };
    let (locked, journal) =
        Session::take_over(invocation, run, key, taken, &new_id, async |session, mut records| {
            let recover = !session.found.open.is_empty() || needs_recovery(&records.record);
            let new_expiry = config.and_then(|config| config.extended_expiry(&records.record));
            let earlier_expiry = match new_expiry {
                // An earlier try of this step has extended it.
                Some(_) if new_expiry == records.record.expiry() => invocation
                    .runs
                    .documents(run)
                    .own_of::<Begun>(key)
                    .await?
                    .and_then(|begun| begun.earlier_expiry),
                Some(_) => records.record.expiry(),
                None => None,
            };

            let begun = Begun {
                recovers: recover,
                at,
                earlier_expiry,
                ..Begun::new(&run.execution, &records, &session.stack_id)
            };
            let revision = if run.operation == RunOperation::Deploy { records.revision() } else { None };
            let stack = StackRef { nonce: Some(session.nonce.clone()), revision, ..StackRef::from(key) };
            let stack = invocation.runs.documents(run).write_of(&stack, &begun).await?;

            // Somebody still works on this environment, also if the deploy fails before it reaches this stack.
            if let Some(expires_at) = new_expiry {
                records.record.set_expiry(expires_at);
                records.save().await?;
            }
            Ok(LockedStack { stack, recover, record: records.into_record() })
        })
        .await?;
    Ok(LockedStack { stack: locked.stack.with_journal(journal), ..locked })
}

/// Finds out from the records, also those of nested stacks, which stacks of the run use each other. This only
/// decides the order of the clean-up. A nested record that cannot be read is ignored, because the scan before
/// a delete refuses.
async fn uses(invocation: &Invocation, begun: &[LockedStack]) -> Uses {
    let keys: Vec<RecordKey> = begun.iter().map(|one| one.stack.key()).collect();
    if begun.len() < 2 {
        return Uses::on_record(keys, [], RunOperation::Deploy);
    }
    let has_nested =
        |one: &LockedStack| one.record.resource_states().any(|(_, state)| state.type_name() == NESTED);
    let parents: Vec<&RecordKey> =
        keys.iter().zip(begun).filter(|(_, one)| has_nested(one)).map(|(key, _)| key).collect();
    let nested =
        each(&parents, |key| invocation.state.records().nested(key)).await.into_iter().flatten().flatten();
    let nested = invocation.state.records().read_all(nested.collect()).await;
    let own = keys.iter().zip(begun).map(|(key, one)| (key, &one.record));
    let nested = nested.iter().filter_map(|(key, record)| Some((key, record.as_ref().ok()?)));
    Uses::on_record(keys.iter().cloned(), own.chain(nested), RunOperation::Deploy)
}

/// Returns how stacks that go together depend on each other through stacks that stay. Like [`uses`], it does without what cannot be read.
async fn shortcuts(view: &View<'_>, leaving: &[RecordKey]) -> Vec<Edge> {
    if leaving.len() < 2 {
        return Vec::new();
    }
    let regions = Box::pin(view.all_extracts()).await.unwrap_or_default();
    let records: Vec<Extract<'_>> = regions.iter().flat_map(|region| region.iter()).collect();
    Edges::on_record(&records).shortcuts(leaving)
}

/// Finds the stacks that a destroy names, refuses what consumers outside of it forbid (requirement E34), and writes
/// the document of the run. Nothing is locked or changed so far. A dry run notes the refusals and goes on.
async fn write_run_documents(
    invocation: &Invocation,
    run: &Run,
    input: DestroyInput,
    awaited: &[RecordKey],
) -> Result<(Run, RunConfig)> {
    let documents = invocation.runs.documents(run);
    // A retry continues with the stacks that the first try found, if that has taken their locks. This is so even if some of
    // them have been deleted in the meantime. While a run waits in line, it holds none, and others may change the stacks.
    if let Ok(Some(earlier)) = documents.own::<RunConfig>().await
        && is_asked_for(&earlier, &input)
        && holds_any(invocation, run, &earlier.stacks()).await?
    {
        return Ok((documents.write(&earlier).await?, earlier));
    }
    let estate = invocation.estate.list().await?;
    let (keys, notices) = find_all(invocation, &estate, &input, awaited).await?;
    let records = read_own(invocation, &estate, &keys).await;
    check_retain(invocation, &keys, &records, &input.retain).await?;
    let mut refusals = Vec::new();
    let mut warnings = input.warnings.clone();
    let view = View::over(invocation, &estate);
    // A dry run skips this, because the verdict on its plan reports the same refusals and readers.
    if !run.dry_run {
        warnings.extend(Box::pin(look_at_others(invocation, &view, &input, &keys, &records)).await?);
    }
    if run.dry_run {
        let locks = Error::collect(each(&keys, |key| lock_refusal(invocation, run, key)).await)?;
        for locked in locks.into_iter().flatten() {
            let locked = with_person(invocation, locked).await;
            if input.lock_wait_seconds == 0 {
                refusals.push(Cause::from(&locked));
            } else {
                warnings.push(format!("a destroy would wait in line: {}", locked.message()));
            }
        }
    }

    let readable = records.iter().filter_map(|(key, record)| Some((key, record.as_ref().ok()?)));
    let uses = Uses::on_record(keys.iter().cloned(), readable, RunOperation::Destroy);
    let uses = uses.and(shortcuts(&view, &keys).await);
    let level = |level: Vec<Needs<'_>>| {
        level.into_iter().map(|(key, needs)| StackOfLevel::new(key, needs)).collect::<Vec<_>>()
    };
    let config = RunConfig {
        run: run.clone(),
        task: Task::Destroy(DestroyTask {
            retain: input.retain,
            retain_all: input.retain_all,
            hand_over: input.hand_over,
            conditions: input.conditions,
            claims: input.claims,
            refusals,
        }),
        levels: uses.levels().into_iter().map(level).collect(),
        notices,
        warnings,
    };
    Ok((documents.write(&config).await?, config))
}

/// Whether the document of a destroy contains only what the input names (requirement U1). Only then does it come
/// from an earlier try.
fn is_asked_for(earlier: &RunConfig, input: &DestroyInput) -> bool {
    let named = |key: &RecordKey| {
        input.stacks.contains(&key.stack) && input.region.as_ref().is_none_or(|region| *region == key.region)
    };
    let stays = |task: &DestroyTask| {
        (&task.retain, task.retain_all, task.hand_over) == (&input.retain, input.retain_all, input.hand_over)
            && task.conditions == input.conditions
    };
    earlier.stacks().iter().all(named) && earlier.destroy().is_ok_and(stays)
}

/// Returns the stacks that a destroy names, each once, and notices about those that an earlier destroy has
/// removed. So a destroy that ended half way can be started again with the same input. The error combines
/// everything that is wrong with the names.
async fn find_all(
    invocation: &Invocation,
    estate: &Estate,
    input: &DestroyInput,
    awaited: &[RecordKey],
) -> Result<(Vec<RecordKey>, Vec<String>)> {
    let names: Vec<&StackName> = input.stacks.iter().collect::<BTreeSet<_>>().into_iter().collect();
    let found = each(&names, |name| find(invocation, estate, name, input.region.as_ref())).await;
    let mut keys = Vec::new();
    let mut missing = Vec::new();
    let mut errors = Vec::new();
    for (name, one) in names.into_iter().zip(found) {
        match one {
            Ok(key) => keys.push(key),
            Err(error) if error.code() == Code::StackNotFound => {
                match find_awaited(awaited, name, input.region.as_ref()) {
                    Some(key) => keys.push(key.clone()),
                    None => missing.push((name, error)),
                }
            }
            Err(error) => errors.push(error),
        }
    }
    let mut gone = Vec::new();
    for (name, error) in missing {
        // If none of the stacks is left, the names may be wrong, even if such stacks once existed.
        if !keys.is_empty() && was_destroyed(invocation, name, input.region.as_ref()).await? {
            gone.push(format!("stack `{name}` is no longer in the state: an earlier run has removed it"));
        } else {
            errors.push(error);
        }
    }
    // Errors that may pass by themselves come first.
    errors.sort_by_key(|error| error.kind() != Kind::Retryable);
    Error::all(errors)?;
    Ok((keys, gone))
}

/// Whether a stack was ever on record. The bucket keeps old versions of its record, whereas a mistyped name
/// never had one.
async fn was_destroyed(invocation: &Invocation, name: &StackName, asked: Option<&Region>) -> Result<bool> {
    let settings = &invocation.settings;
    let folder = match asked {
        Some(region) => RecordKey::new(name.clone(), region.clone()).state(&settings.prefix),
        None => format!("{}/{name}/", settings.prefix),
    };
    let deleted = invocation.aws.store.list_deleted(&settings.state_bucket, &folder).await?;
    Ok(deleted.iter().any(|key| key.ends_with("/state.json")))
}

/// Finds the region in which a stack is on record. Two regions are ambiguous (requirement E34).
async fn find(
    invocation: &Invocation,
    estate: &Estate,
    name: &StackName,
    asked: Option<&Region>,
) -> Result<RecordKey> {
    if let Some(parent) = name.parent() {
        return Err(Error::new(Code::InvalidInput, format!("`{name}` is a nested stack of `{parent}`"))
            .hint(format!("destroy `{}`; its nested stacks are destroyed with it", name.root())));
    }
    let of_name = estate.records.iter().filter(|(key, _)| key.stack == *name);
    let mut regions: Vec<Region> = of_name.map(|(key, _)| key.region.clone()).collect();
    // The list lacks stacks whose first deploy died before it saved a record. What such a deploy created is
    // in its journal.
    let own = asked.unwrap_or(&invocation.settings.region);
    if !regions.contains(own)
        && invocation.state.records().knows(&RecordKey::new(name.clone(), own.clone())).await?
    {
        regions.push(own.clone());
    }
    if regions.is_empty() {
        regions.extend(invocation.state.records().regions_with_journal(name).await?);
    }
    // A first deploy that was stopped before the turn of a stack has left only its lock.
    if regions.is_empty() {
        let locked = estate.locks.iter().filter(|(key, _)| key.stack == *name);
        regions.extend(locked.map(|(key, _)| key.region.clone()));
    }
    if let Some(region) = asked {
        regions.retain(|known| known == region);
    }
    match regions.as_slice() {
        [region] => Ok(RecordKey::new(name.clone(), region.clone())),
        [] => Err(not_found(estate, name, asked)),
        several => {
            let names: Vec<&str> = several.iter().map(Region::as_str).collect();
            Err(Error::new(
                Code::AmbiguousStack,
                format!("stack `{name}` is deployed in {}", names.join(" and ")),
            )
            .hint("specify the region")
            .detail("regions", names))
        }
    }
}

/// Returns a stack that does not exist yet, if the destroy waits for a deploy that is going to create it.
fn find_awaited<'k>(
    awaited: &'k [RecordKey],
    name: &StackName,
    asked: Option<&Region>,
) -> Option<&'k RecordKey> {
    awaited.iter().find(|key| key.stack == *name && asked.is_none_or(|region| *region == key.region))
}

fn not_found(estate: &Estate, name: &StackName, region: Option<&Region>) -> Error {
    let place = region.map_or_else(String::new, |region| format!(" in {region}"));
    let error = Error::new(Code::StackNotFound, format!("stack `{name}` is not on record{place}"));
    if let Some((elsewhere, _)) = estate.records.iter().find(|(key, _)| key.stack == *name) {
        return error.hint(format!("it is deployed in {}", elsewhere.region));
    }
    let names = estate.records.iter().map(|(key, _)| key.stack.as_str());
    error.hint("`cdkdctl status` lists the deployed stacks").suggest(name.as_str(), names)
}

/// Reads the records of the run's stacks and nested stacks, also those that are where version 1 stored them.
async fn read_own(
    invocation: &Invocation,
    estate: &Estate,
    keys: &[RecordKey],
) -> BTreeMap<RecordKey, Result<Record>> {
    let listed =
        estate.records.iter().map(|(key, _)| key).filter(|key| keys.contains(&lock_of(key))).cloned();
    let all: BTreeSet<RecordKey> = listed.chain(keys.iter().cloned()).collect();
    invocation.state.records().read_all(all.into_iter().collect()).await.into_iter().collect()
}

/// Refuses what consumers outside of the run forbid, and returns warnings about its readers. Consumers are looked for again under the
/// locks, but here nothing has been touched yet.
async fn look_at_others(
    invocation: &Invocation,
    view: &View<'_>,
    input: &DestroyInput,
    keys: &[RecordKey],
    records: &BTreeMap<RecordKey, Result<Record>>,
) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    if !input.hand_over {
        let retained = Retained { listed: &input.retain, all: input.retain_all };
        let producers = producers(keys, records, &retained)?;
        let has_outputs = records.values().flatten().any(|record| !record.outputs().is_empty());
        let locks = if producers.is_empty() { Vec::new() } else { view.locks().await? };
        let regions =
            if has_outputs || !producers.is_empty() { view.all_extracts().await? } else { Vec::new() };
        let external = ExternalState {
            records: regions.iter().flat_map(|region| region.iter()).collect(),
            locks,
            now: settings::now(),
            ..ExternalState::default()
        };
        check_destroy(&producers.iter().collect::<Vec<_>>(), keys, &external)?;
        warnings.extend(keys.iter().filter_map(|key| warning_of_destroy(key, keys, &external.records)));
    }
    // A stack that is only forgotten leaves its proxy stack as it is.
    if !input.retain_all {
        refuse_for_importers(invocation, keys, records).await?;
        let roots = keys.iter().filter_map(|key| Some((key, records.get(key)?.as_ref().ok()?)));
        warnings.extend(roots.filter_map(|(key, record)| warning_of_proxy_readers(key, record)));
    }
    Ok(warnings)
}

/// Returns the intents of the stacks from which others may have something.
fn producers(
    keys: &[RecordKey],
    records: &BTreeMap<RecordKey, Result<Record>>,
    retained: &Retained<'_>,
) -> Result<Vec<StackIntent>> {
    let mut producers = Vec::new();
    for key in keys {
        if let Some(Err(error)) = records.get(key) {
            return Err(error.clone());
        }
        let mut readable = BTreeMap::new();
        let mut is_whole = true;
        for (own, record) in records.iter().filter(|(own, _)| lock_of(own) == *key) {
            is_whole &= record.is_ok();
            let path = StackPath::below(key, own).unwrap_or_default().to_owned();
            readable.extend(record.iter().map(|record| (path.clone(), record.clone())));
        }
        let intent = destroy_intent(key, &readable, retained);
        // A nested record that cannot be read may have exports, so its stack counts as a producer.
        if !is_whole || intent.takes_from_others() {
            producers.push(intent);
        }
    }
    Ok(producers)
}

/// Refuses what stacks of CloudFormation forbid that import from the proxy stacks.
async fn refuse_for_importers(
    invocation: &Invocation,
    keys: &[RecordKey],
    records: &BTreeMap<RecordKey, Result<Record>>,
) -> Result<()> {
    let mut refusals = Vec::new();
    for key in keys {
        let tree = records
            .iter()
            .filter(|(one, _)| lock_of(one) == *key)
            .filter_map(|(_, record)| record.as_ref().ok());
        let importers = invocation.cloudformation.importers(key, proxy::exports_of(tree)).await?;
        refusals
            .extend(proxy::refuse(key, &importers.without(|importer| keys.contains(&importer.key))).err());
    }
    scan::together(refusals)
}

/// Checks that the resources to retain exist. Otherwise a mistyped name would lose the resource that it
/// stands for.
async fn check_retain(
    invocation: &Invocation,
    keys: &[RecordKey],
    records: &BTreeMap<RecordKey, Result<Record>>,
    retain: &[LogicalId],
) -> Result<()> {
    if retain.is_empty() {
        return Ok(());
    }
    let mut known = BTreeSet::new();
    for (key, record) in records {
        if let Ok(record) = record
            && keys.contains(&lock_of(key))
        {
            known.extend(record.resource_states().map(|(id, _)| id.to_owned()));
            known.extend(record.pending_deletes().into_iter().map(|pending| pending.address().clone()));
        }
    }
    // What a dead run has created may be only in its journal.
    for journal in each(keys, |key| cdkd_aws::store::journal::read_journal(invocation, key)).await {
        known.extend(logical_ids(&journal?));
    }
    let errors = retain.iter().filter(|id| !known.contains(id.as_str())).map(|id| {
        let error = Error::new(
            Code::InvalidInput,
            format!("`{id}` cannot be retained, because no stack of the run has it in its state"),
        );
        error
            .hint("name the logical id of a resource in the stacks that are destroyed")
            .suggest(id.as_str(), known.iter())
    });
    Error::all(errors.collect())
}

/// Returns the logical ids that a journal mentions.
fn logical_ids(journal: &Journal) -> Vec<ResourceAddress> {
    let open = journal.open.iter().map(|open| open.intent.address.clone());
    let changed = journal.changes.iter().map(|change| match change {
        Change::Put { address, .. } | Change::Remove { address } | Change::FailedUpdate { address, .. } => {
            address.clone()
        }
        Change::Later(pending) | Change::Forget(pending) => pending.address().clone(),
    });
    open.chain(changed).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_is_not_on_record_is_told_with_what_may_be_meant() {
        let key = |stack: &str, region: &str| (RecordKey::parse(stack, region).unwrap(), String::new());
        let estate = Estate {
            records: vec![key("Frontend", "us-east-1"), key("Only", "eu-west-1")],
            ..Estate::default()
        };
        let region: Region = "us-east-1".parse().unwrap();
        let table = [
            ("Frontendd", None, "did you mean `Frontend`?"),
            ("Only", Some(&region), "it is deployed in eu-west-1"),
            ("Zzz", None, "`cdkdctl status` lists the deployed stacks"),
        ];
        for (name, region, hint) in table {
            let error = not_found(&estate, &name.parse().unwrap(), region);
            assert_eq!((error.code(), error.hint_text()), (Code::StackNotFound, Some(hint)));
        }
    }

    #[test]
    fn u1_a_document_of_a_destroy_counts_only_for_what_the_input_names() {
        let key = |stack: &str, region: &str| RecordKey::parse(stack, region).unwrap();
        let input = json!({"stacks": ["Pr7", "Net"], "region": "us-east-1", "retain": ["Db"]});
        let input = DestroyInput::parse(&input).unwrap();
        let ours = key("Pr7", "us-east-1");
        let table = [
            (vec![ours.clone()], &["Db"][..], true),
            (vec![ours.clone(), key("Net", "us-east-1")], &["Db"], true),
            (vec![ours.clone(), key("WebApp", "us-east-1")], &["Db"], false),
            (vec![key("Pr7", "eu-west-1")], &["Db"], false),
            (vec![ours], &[], false),
        ];
        for (stacks, retain, expected) in table {
            let retain = retain.iter().map(|id| id.parse().unwrap()).collect();
            let earlier = RunConfig {
                run: Run::new("e".into(), "e".into(), RunOperation::Destroy),
                task: Task::Destroy(DestroyTask {
                    retain,
                    retain_all: false,
                    hand_over: false,
                    refusals: Vec::new(),
                    ..DestroyTask::default()
                }),
                levels: vec![stacks.iter().map(|key| StackOfLevel::new(key, [])).collect()],
                notices: Vec::new(),
                warnings: Vec::new(),
            };
            assert_eq!(is_asked_for(&earlier, &input), expected, "{stacks:?}");
        }
    }

    #[test]
    fn a_journal_speaks_of_what_a_dead_run_made() {
        let pending = |id: &str| cdkd_core::state::PendingDelete {
            logical_id: id.to_owned(),
            state: cdkd_core::state::ResourceState::new("T", "p"),
        };
        let journal = Journal {
            changes: vec![
                Change::Put { address: "A".into(), state: cdkd_core::state::ResourceState::new("T", "p") },
                Change::Remove { address: "B".into() },
                Change::Later(pending("C")),
                Change::Forget(pending("D")),
            ],
            ..Journal::default()
        };
        assert_eq!(logical_ids(&journal), ["A", "B", "C", "D"]);
    }
}
