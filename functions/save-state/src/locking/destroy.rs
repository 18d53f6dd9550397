//! The first part of the action `begin` for a destroy. A destroy has no cloud assembly, so this finds the named stacks
//! in cdkd's state, orders them, and writes the run's configuration. Start with [`find_stacks_and_write_config`].
//!
//! It also refuses the destroy early, before anything is locked, if other stacks (*consumers*) still import from these
//! stacks. CloudFormation stacks can do so through a *proxy stack*, in which cdkd repeats a stack's exports. It
//! refuses as well if the input asks to retain a resource that none of the stacks has.

use super::begin::indirect_dependencies_among;
use crate::each;
use crate::locking::line::{holds_any_lock, lock_refusal, with_blocking_run};
use cdkd_aws::references::View;
use cdkd_aws::store::catalog::StackCatalog;
use cdkd_aws::{Invocation, system};
use cdkd_core::address::{ResourceAddress, StackPath};
use cdkd_core::assembly::input::DestroyInput;
use cdkd_core::error::Cause;
use cdkd_core::name::{LogicalId, RecordKey, Region, StackName};
use cdkd_core::protocol::handshake::StackIntent;
use cdkd_core::protocol::journal::Journal;
use cdkd_core::references::export_state::root_stack_of;
use cdkd_core::references::{proxy, scan};
use cdkd_core::run::documents::config::{DestroyTask, RunConfig, StackOfLevel, Task};
use cdkd_core::run::plan::{ExternalState, check_destroy, warning_of_destroy, warning_of_proxy_readers};
use cdkd_core::run::queue::order::{Needs, Uses};
use cdkd_core::run::stack::references::intent::destroy_intent;
use cdkd_core::run::{Run, RunOperation};
use cdkd_core::stack_plan::Retained;
use cdkd_core::state::{Change, Record};
use cdkd_core::{Code, Error, Kind, NextCommand, Result};
use std::collections::{BTreeMap, BTreeSet};

/// Finds the stacks that a destroy names, fails if outside consumers still use them (requirement E34), and writes the
/// run's configuration. Returns the run with the digest of that document, and the configuration.
///
/// A dry run does not check the consumers here. It checks the locks instead, and does not fail on them. A lock that a
/// real destroy would meet is stored as a refusal, or as a warning if the destroy may wait for it.
///
/// `awaited` are the stacks of the deploys that are queued before this run. The input may name such a stack although it
/// does not exist yet.
pub(super) async fn find_stacks_and_write_config(
    invocation: &Invocation,
    run: &Run,
    input: DestroyInput,
    awaited: &[RecordKey],
) -> Result<(Run, RunConfig)> {
    let documents = invocation.runs.documents(run);
    // This step may be a retry. If the first try holds locks, the run continues with the stacks that the first try
    // found. A run that waits in line holds no locks, so other runs may have created or destroyed stacks meanwhile.
    // Such a run looks its stacks up again.
    if let Ok(Some(earlier)) = documents.read_own::<RunConfig>().await
        && matches_input(&earlier, &input)
        && holds_any_lock(invocation, run, &earlier.stacks()).await?
    {
        // Writing the document again returns the run with its digest, which later steps need to accept it.
        return Ok((documents.write(&earlier).await?, earlier));
    }

    let catalog = invocation.catalog.list().await?;
    let FoundStacks { keys, notices } = find_stacks(invocation, &catalog, &input, awaited).await?;
    let records = read_records(invocation, &catalog, &keys).await;
    check_resources_to_retain(invocation, &keys, &records, &input.retain).await?;

    let mut refusals = Vec::new();
    let mut warnings = input.warnings.clone();
    let view = View::with_catalog(invocation, &catalog);
    // A dry run skips this, because the verdict on its plan reports the same refusals and readers.
    if !run.dry_run {
        warnings.extend(Box::pin(check_other_stacks(invocation, &view, &input, &keys, &records)).await?);
    }

    // A dry run takes no locks, so it reports the locks that a real destroy would meet.
    if run.dry_run {
        let lock_refusals = Error::collect(each(&keys, |key| lock_refusal(invocation, run, key)).await)?;
        for refusal in lock_refusals.into_iter().flatten() {
            let refusal = with_blocking_run(invocation, refusal).await;
            if input.lock_wait_seconds == 0 {
                refusals.push(Cause::from(&refusal));
            } else {
                warnings.push(format!(
                    "a real destroy would first wait for another cdkd command to finish: {}",
                    refusal.message()
                ));
            }
        }
    }

    // Order the stacks in levels, so that a stack is destroyed before those from which it imports.
    let readable = records.iter().filter_map(|(key, record)| Some((key, record.as_ref().ok()?)));
    let uses = Uses::on_record(keys.iter().cloned(), readable, RunOperation::Destroy);
    // Indirect imports count too: A imports from a stack that is not destroyed, and that stack imports from B.
    let uses = uses.with_edges(indirect_dependencies_among(&view, &keys).await);

    let describe_level = |level: Vec<Needs<'_>>| {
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
        levels: uses.levels().into_iter().map(describe_level).collect(),
        notices,
        warnings,
    };
    Ok((documents.write(&config).await?, config))
}

/// Whether a stored configuration has the options of the input, and only stacks that the input names (requirement U1).
/// Any other configuration cannot come from an earlier try, and must not decide what is destroyed.
fn matches_input(earlier: &RunConfig, input: &DestroyInput) -> bool {
    let is_named = |key: &RecordKey| {
        input.stacks.contains(&key.stack) && input.region.as_ref().is_none_or(|region| *region == key.region)
    };
    let has_same_options = |task: &DestroyTask| {
        task.retain == input.retain
            && task.retain_all == input.retain_all
            && task.hand_over == input.hand_over
            && task.conditions == input.conditions
    };
    earlier.stacks().iter().all(is_named) && earlier.destroy().is_ok_and(has_same_options)
}

struct FoundStacks {
    /// The stacks to destroy, each once.
    keys: Vec<RecordKey>,
    /// A notice for each named stack that an earlier destroy has removed.
    notices: Vec<String>,
}

/// Finds the stacks that a destroy names. For example, a destroy of A and B has removed A and failed in B. The same
/// input can be used again, because A is skipped with a notice. The error combines everything that is wrong with the
/// names.
async fn find_stacks(
    invocation: &Invocation,
    catalog: &StackCatalog,
    input: &DestroyInput,
    awaited: &[RecordKey],
) -> Result<FoundStacks> {
    let names: Vec<&StackName> = input.stacks.iter().collect::<BTreeSet<_>>().into_iter().collect();
    let search_results =
        each(&names, |name| find_stack(invocation, catalog, name, input.region.as_ref())).await;

    let mut keys = Vec::new();
    let mut not_found_errors = Vec::new();
    let mut errors = Vec::new();
    for (name, result) in names.into_iter().zip(search_results) {
        match result {
            Ok(key) => keys.push(key),
            Err(error) if error.code() == Code::StackNotFound => {
                match find_awaited(awaited, name, input.region.as_ref()) {
                    Some(key) => keys.push(key.clone()),
                    None => not_found_errors.push((name, error)),
                }
            }
            Err(error) => errors.push(error),
        }
    }

    let mut notices = Vec::new();
    for (name, error) in not_found_errors {
        // A destroyed stack is skipped only if at least one named stack still exists. If none exists, the user may have
        // given the wrong names, so each name is an error.
        if !keys.is_empty() && was_destroyed(invocation, name, input.region.as_ref()).await? {
            notices.push(format!(
                "stack `{name}` is no longer in the state, so it is skipped: an earlier command has \
                 already removed it from cdkd"
            ));
        } else {
            errors.push(error);
        }
    }

    // A retryable error comes first, so that the step is tried again instead of failing on an incomplete search.
    errors.sort_by_key(|error| error.kind() != Kind::Retryable);
    Error::all(errors)?;
    Ok(FoundStacks { keys, notices })
}

/// Whether a stack once had a record that is now deleted. The state bucket keeps the old S3 versions of a deleted
/// record, whereas a mistyped name never had a record.
async fn was_destroyed(
    invocation: &Invocation,
    name: &StackName,
    asked_region: Option<&Region>,
) -> Result<bool> {
    let settings = &invocation.settings;
    let key_prefix = match asked_region {
        Some(region) => RecordKey::new(name.clone(), region.clone()).state(&settings.prefix),
        None => format!("{}/{name}/", settings.prefix),
    };
    let deleted = invocation.aws.store.list_deleted(&settings.state_bucket, &key_prefix).await?;
    Ok(deleted.iter().any(|key| key.ends_with("/state.json")))
}

/// Finds the region in which a stack is on record. Fails if there is none, or if there are several and `asked_region`
/// does not choose one (requirement E34).
async fn find_stack(
    invocation: &Invocation,
    catalog: &StackCatalog,
    name: &StackName,
    asked_region: Option<&Region>,
) -> Result<RecordKey> {
    if let Some(parent) = name.parent() {
        return Err(Error::new(
            Code::InvalidInput,
            format!("`{name}` is a nested stack of `{parent}`, and cannot be destroyed alone"),
        )
        .hint(format!("destroy `{}`; its nested stacks are destroyed with it", name.root())));
    }

    let mut regions = regions_of_stack(invocation, catalog, name, asked_region).await?;
    if let Some(region) = asked_region {
        regions.retain(|known| known == region);
    }

    // If the record is lost (deleted or replaced outside cdkd), say so instead of reporting that there is no such stack.
    // *Traces* are the revisions and history entries that its deploys have left.
    if regions.is_empty() {
        let lost_records = invocation.state.lost_records();
        for region in lost_records.regions_with_traces(name).await? {
            if asked_region.is_none_or(|asked_region| *asked_region == region) {
                lost_records.refuse_if_lost(&RecordKey::new(name.clone(), region)).await?;
            }
        }
    }

    match regions.as_slice() {
        [region] => Ok(RecordKey::new(name.clone(), region.clone())),
        [] => Err(not_found(catalog, name, asked_region)),
        several => {
            let region_names: Vec<&str> = several.iter().map(Region::as_str).collect();
            Err(Error::new(
                Code::AmbiguousStack,
                format!("stack `{name}` is deployed in {}", region_names.join(" and ")),
            )
            .hint("specify the region with `--region`")
            .detail("regions", region_names))
        }
    }
}

/// Returns the regions of a stack, from the first of these sources that has any:
///
/// 1. The regions with a record, and also `asked_region` (by default the installation's) if it has a journal.
/// 2. All regions with a journal.
/// 3. All regions with a lock.
///
/// The result may have other regions than `asked_region`, so the caller has to filter it.
async fn regions_of_stack(
    invocation: &Invocation,
    catalog: &StackCatalog,
    name: &StackName,
    asked_region: Option<&Region>,
) -> Result<Vec<Region>> {
    let records_with_name = catalog.records.iter().filter(|(key, _)| key.stack == *name);
    let mut regions: Vec<Region> = records_with_name.map(|(key, _)| key.region.clone()).collect();
    // The catalog lacks a stack whose first deploy died before it saved a record. The resources that this deploy has
    // created are only in the journal.
    let likely_region = asked_region.unwrap_or(&invocation.settings.region);
    if !regions.contains(likely_region)
        && invocation
            .state
            .records()
            .has_record_or_journal(&RecordKey::new(name.clone(), likely_region.clone()))
            .await?
    {
        regions.push(likely_region.clone());
    }

    if regions.is_empty() {
        regions.extend(invocation.state.records().regions_with_journal(name).await?);
    }

    // A first deploy that was stopped before the turn of a stack has left only its lock.
    if regions.is_empty() {
        let locked = catalog.locks.iter().filter(|(key, _)| key.stack == *name);
        regions.extend(locked.map(|(key, _)| key.region.clone()));
    }
    Ok(regions)
}

/// Returns a stack that does not exist yet, if the destroy waits for a deploy that is going to create it.
fn find_awaited<'k>(
    awaited: &'k [RecordKey],
    name: &StackName,
    asked_region: Option<&Region>,
) -> Option<&'k RecordKey> {
    awaited.iter().find(|key| key.stack == *name && asked_region.is_none_or(|region| *region == key.region))
}

/// Returns the error for an unknown stack, with a hint at the region or the name that the user may have meant.
fn not_found(catalog: &StackCatalog, name: &StackName, region: Option<&Region>) -> Error {
    let place = region.map_or_else(String::new, |region| format!(" in {region}"));
    let error = Error::new(Code::StackNotFound, format!("cdkd manages no stack `{name}`{place}"));
    if let Some((elsewhere, _)) = catalog.records.iter().find(|(key, _)| key.stack == *name) {
        return error.hint(format!("it is deployed in {0}: add `--region {0}`", elsewhere.region));
    }
    let names = catalog.records.iter().map(|(key, _)| key.stack.as_str());
    error.hint(format!("{} lists the deployed stacks", NextCommand::status())).suggest(name.as_str(), names)
}

/// Reads the records of the run's stacks and nested stacks, including records at the keys of format version 1.
async fn read_records(
    invocation: &Invocation,
    catalog: &StackCatalog,
    keys: &[RecordKey],
) -> BTreeMap<RecordKey, Result<Record>> {
    let listed_keys =
        catalog.records.iter().map(|(key, _)| key).filter(|key| keys.contains(&root_stack_of(key))).cloned();
    let all_keys: BTreeSet<RecordKey> = listed_keys.chain(keys.iter().cloned()).collect();
    invocation.state.records().read_all(all_keys.into_iter().collect()).await.into_iter().collect()
}

/// Fails if stacks outside the run import from the stacks in `keys`. Returns warnings about the stacks that only read
/// their outputs with `Fn::GetStackOutput`. The check is repeated under the locks, but a failure here leaves everything
/// untouched.
async fn check_other_stacks(
    invocation: &Invocation,
    view: &View<'_>,
    input: &DestroyInput,
    keys: &[RecordKey],
    records: &BTreeMap<RecordKey, Result<Record>>,
) -> Result<Vec<String>> {
    let mut warnings = Vec::new();

    // With `hand_over`, CloudFormation has imported the stacks, so their consumers do not stop the destroy.
    if !input.hand_over {
        let retained = Retained { listed: &input.retain, all: input.retain_all };
        let producers = intents_of_producers(keys, records, &retained)?;
        let has_outputs = records.values().flatten().any(|record| !record.outputs().is_empty());

        // Other stacks are read only if the destroy can affect them. Their locks matter because another tool that holds
        // a lock may be about to record an import.
        let may_have_consumers = !producers.is_empty();
        let locks = if may_have_consumers { view.locks().await? } else { Vec::new() };
        // A stack that only reads an output cannot stop the destroy, but its record is needed for a warning.
        let extracts_by_region =
            if has_outputs || may_have_consumers { view.all_extracts().await? } else { Vec::new() };
        let external = ExternalState {
            records: extracts_by_region.iter().flat_map(|region| region.iter()).collect(),
            locks,
            now: system::now(),
            ..ExternalState::default()
        };
        check_destroy(&producers.iter().collect::<Vec<_>>(), keys, &external)?;
        warnings.extend(keys.iter().filter_map(|key| warning_of_destroy(key, keys, &external.records)));
    }

    // With `retain_all`, cdkd only forgets the stack, and leaves its proxy stack alone.
    if !input.retain_all {
        refuse_if_proxies_are_imported(invocation, keys, records).await?;
        for key in keys {
            if let Some(Ok(record)) = records.get(key) {
                warnings.extend(warning_of_proxy_readers(key, record));
            }
        }
    }
    Ok(warnings)
}

/// Returns the *intent* (the exports and resources that the destroy would remove) of each stack that other stacks may
/// use. Fails if the record of a top-level stack cannot be read.
fn intents_of_producers(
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
        let mut are_all_readable = true;
        for (record_key, record) in records.iter().filter(|(record_key, _)| root_stack_of(record_key) == *key)
        {
            match record {
                Ok(record) => {
                    let path = StackPath::below(key, record_key).unwrap_or_default().clone();
                    readable.insert(path, record.clone());
                }
                Err(_) => are_all_readable = false,
            }
        }

        let intent = destroy_intent(key, &readable, retained);
        // A nested record that cannot be read may have exports, so its stack counts as a producer.
        if !are_all_readable || intent.takes_from_others() {
            producers.push(intent);
        }
    }
    Ok(producers)
}

/// Fails if CloudFormation stacks outside the run import from the proxy stacks.
async fn refuse_if_proxies_are_imported(
    invocation: &Invocation,
    keys: &[RecordKey],
    records: &BTreeMap<RecordKey, Result<Record>>,
) -> Result<()> {
    let mut refusals = Vec::new();
    for key in keys {
        let records_with_nested = records
            .iter()
            .filter(|(record_key, _)| root_stack_of(record_key) == *key)
            .filter_map(|(_, record)| record.as_ref().ok());
        let importers =
            invocation.cloudformation.importers(key, proxy::exports_of(records_with_nested)).await?;
        let outside_importers = importers.without(|importer| keys.contains(&importer.key));
        if let Err(refusal) = proxy::refuse(key, &outside_importers) {
            refusals.push(refusal);
        }
    }
    scan::combine_errors(refusals)
}

/// Checks that the resources to retain exist. Otherwise a mistyped name would let the intended resource be deleted.
async fn check_resources_to_retain(
    invocation: &Invocation,
    keys: &[RecordKey],
    records: &BTreeMap<RecordKey, Result<Record>>,
    retain: &[LogicalId],
) -> Result<()> {
    if retain.is_empty() {
        return Ok(());
    }

    let mut known_ids = BTreeSet::new();
    for (key, record) in records {
        if let Ok(record) = record
            && keys.contains(&root_stack_of(key))
        {
            known_ids.extend(record.resource_states().map(|(id, _)| id.to_owned()));
            known_ids.extend(record.pending_deletes().into_iter().map(|pending| pending.address().clone()));
        }
    }

    // What a dead run has created may be only in its journal.
    for journal in each(keys, |key| cdkd_aws::store::journal::read_journal(invocation, key)).await {
        known_ids.extend(addresses_in_journal(&journal?));
    }

    let errors = retain.iter().filter(|id| !known_ids.contains(id.as_str())).map(|id| {
        let error = Error::new(
            Code::InvalidInput,
            format!("`{id}` cannot be retained, because none of the stacks to destroy has a resource with this logical id"),
        );
        error
            .hint("name the logical id of a resource in the stacks that are destroyed")
            .suggest(id.as_str(), known_ids.iter())
    });
    Error::all(errors.collect())
}

/// Returns the addresses of the resources that a journal mentions.
fn addresses_in_journal(journal: &Journal) -> Vec<ResourceAddress> {
    let open = journal.open.iter().map(|open| open.intent.address.clone());
    let changed = journal.changes.iter().map(|change| match change {
        Change::Put { address, .. }
        | Change::Remove { address }
        | Change::FailedUpdate { address, .. }
        | Change::UnansweredCreate { address } => address.clone(),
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
        let catalog = StackCatalog {
            records: vec![key("Frontend", "us-east-1"), key("Only", "eu-west-1")],
            ..StackCatalog::default()
        };
        let region: Region = "us-east-1".parse().unwrap();
        let table = [
            ("Frontendd", None, "did you mean `Frontend`?"),
            ("Only", Some(&region), "it is deployed in eu-west-1: add `--region eu-west-1`"),
            ("Zzz", None, "`cdkdctl status` lists the deployed stacks"),
        ];
        for (name, region, hint) in table {
            let error = not_found(&catalog, &name.parse().unwrap(), region);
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
            assert_eq!(matches_input(&earlier, &input), expected, "{stacks:?}");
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
        assert_eq!(addresses_in_journal(&journal), ["A", "B", "C", "D"]);
    }
}
