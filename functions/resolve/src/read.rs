//! This module reads what a plan is made from: templates, records, and facts about the account.

use cdkd_aws::Invocation;
use cdkd_aws::store::journal::{read_journal, read_journal_with_hint};
use cdkd_aws::store::other_stacks::OtherStacks;
use cdkd_aws::store::records::RecordTree;
use cdkd_core::address::StackPath;
use cdkd_core::assembly::description::AdoptedStack;
use cdkd_core::name::RecordKey;
use cdkd_core::protocol::journal::Journal;
use cdkd_core::references::imported::Imported;
use cdkd_core::repair::repair_attributes;
use cdkd_core::repair::rewritten_parameters::with_original_parameters;
use cdkd_core::run::documents::begun::Begun;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::plan::Paths;
use cdkd_core::run::stack::redeploy::{check_is_deployed, check_is_expected};
use cdkd_core::run::stack::{DeployedTemplates, FoundRecords, Planned, UnplannedStack, note_deploy};
use cdkd_core::run::steps::turn::AccountFacts;
use cdkd_core::run::{Run, StackRef};
use cdkd_core::state::stack_id::placeholder_stack_id;
use cdkd_core::state::{Change, Record};
use cdkd_core::template::Lookups;
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, Error, Result};

use crate::{repair, retained};

/// The hint that `check` passes when its own listing has shown that a stack has no journal.
pub(crate) const NO_JOURNAL: u64 = 0;

/// Reads everything that the plan of a stack is made from, except the values of other stacks. SSM parameters that do
/// not exist are an error, unless `lookups` allow them.
pub(crate) async fn stack(
    invocation: &Invocation,
    run: &Run,
    stack: &StackRef,
    config: &RunConfig,
    lookups: Lookups,
) -> Result<UnplannedStack> {
    let documents = invocation.runs.documents(run);
    let key = stack.key();
    let account = &invocation.settings.account;
    let revisions = invocation.state.revisions(&key);

    // A dry run skips the step `begin`, and so has no document of it.
    let read_begun =
        async { if run.dry_run { Ok(None) } else { documents.read_of::<Begun>(stack).await.map(Some) } };
    // `begin` has compared the records with the history, and `check` does so at its end.
    let lost_records = invocation.state.lost_records();
    let lists_history = run.dry_run && stack.journal != Some(NO_JOURNAL);
    let read_traces =
        async { if lists_history { lost_records.traces(&key).await.map(Some) } else { Ok(None) } };
    let (mut inputs, (stored, journal), begun, fetched, traces) = futures::try_join!(
        Box::pin(documents.inputs(config, &key)),
        Box::pin(stored_records(invocation, run, &key, stack.journal)),
        read_begun,
        revisions.read_ahead(stack.revision.as_ref()),
        read_traces,
    )?;

    if begun.as_ref().is_some_and(|begun| begun.revision.is_some()) && stored.root().is_none() {
        lost_records.refuse(&key).await?;
    }
    lost_records.check(&key, &stored, traces.as_ref()).await?;
    let mut found = with_changes(&key, &stored, journal.changes);

    // The revision says what the stack was last deployed from.
    let source = revisions.source(stored.all());
    let revision = revisions.read_if_any(&source, fetched).await?;
    check_is_deployed(&key, &inputs.config, revision.as_ref())?;
    check_is_expected(&key, &inputs.config, found.root.as_ref())?;
    let with_healed_parameters = match (&found.root, &revision) {
        (Some(record), Some(revision)) => with_original_parameters(record, revision, &inputs)?,
        _ => None,
    };
    let deployed = match revision {
        Some(revision) => DeployedTemplates::new(&inputs, &revision, source.is_stored()),
        None => DeployedTemplates::default(),
    };

    // `begin` may have extended the expiry in the record. The plan has to compare with the one before.
    let begun_at = begun.as_ref().map_or(Timestamp::EPOCH, |begun| begun.at);
    let has_failed_deploy = begun.as_ref().is_some_and(|begun| begun.has_failed_deploy);
    let earlier_expiry = begun.as_ref().and_then(|begun| begun.earlier_expiry);
    if let (Some(root), Some(expires_at)) = (&mut found.root, earlier_expiry) {
        root.set_expiry(expires_at);
    }

    let stack_id = match (found.root.as_ref().and_then(Record::deploy), begun) {
        (Some(deploy), _) => deploy.stack_id,
        (None, Some(begun)) => begun.stack_id,
        // A dry run creates no id for a new stack, because the deploy would create another one.
        (None, None) => placeholder_stack_id(account, &key),
    };
    let has_stored_root = stored.all().any(|(path, _)| path.is_root());
    if !has_stored_root && let Some(root) = &mut found.root {
        // Only the journal has this stack. Without the note, it would count as deployed by another tool.
        note_deploy(root, false, &stack_id);
    }

    // A rollback cannot reuse a retained resource that somebody has deleted since.
    if let Some(rollback_resources) = &mut inputs.config.rollback_resources {
        Box::pin(retained::forget_deleted(invocation, &key, rollback_resources)).await;
    }

    // The parameters get their values. The record has those of the last deploy.
    let task = config.deploy()?;
    let stack_config = task.stack(&key)?;
    lookups.extend(stack_config.adopted.iter().flat_map(AdoptedStack::lookups));
    let empty = Record::new(&key);
    let previous = with_healed_parameters.as_ref().or(found.root.as_ref()).unwrap_or(&empty);
    let bound = invocation.lookups.bind(inputs, previous, &stack_id, lookups).await?;

    let mut stack = UnplannedStack::new(bound, found, deployed, account, &run.execution);
    let models = Box::pin(repair::models_of_masked(invocation, &key.region, &stack.record)).await?;
    repair_attributes(&mut stack, &models);

    stack.begun_at = begun_at;
    stack.has_failed_deploy = has_failed_deploy;
    stack.has_extended_expiry = earlier_expiry.is_some();
    stack.routing = invocation.settings.routing(&key, Some(config));
    stack.on_export_change = task.options.on_export_change;
    stack.only_forgets = task.requests.only_forgets;
    stack.adopted.clone_from(&stack_config.adopted);
    stack.existing.clone_from(&stack_config.existing);
    if run.dry_run {
        stack.open_calls = journal.open.into_iter().map(|open| open.intent.address).collect();
    }

    // The section `Rules` of a template may ask for resources of the account.
    stack.own_reads =
        invocation.lookups.evaluate(&key.region, &stack.stack.lookups, || stack.check()).await?;
    let new_nested: Vec<&StackPath> = stack.new_nested().collect();
    check_nested_names_are_free(invocation, &key, &new_nested).await?;
    Ok(stack)
}

/// Plans a stack. What the template asks about the account is looked up.
pub(crate) async fn plan(
    invocation: &Invocation,
    stack: &UnplannedStack,
    imported: &Imported,
) -> Result<Planned> {
    let planned = invocation
        .lookups
        .evaluate(&stack.key().region, &stack.stack.lookups, || stack.plan(imported))
        .await?;

    let others = OtherStacks::new(invocation);
    let mut facts = AccountFacts::default();
    if planned.needs_resources_of_others() {
        facts.resources_of_others = others.listed().await?;
    }
    facts.retained = Box::pin(retained::find(invocation, stack, planned.plan())).await?;

    Ok(planned.with_facts(facts))
}

/// Reads the records as the next steps will find them, with the changes in the journal of an earlier run.
/// `hint` is where the journal ended after the step before ([`StackRef::journal`]).
pub(crate) async fn records(
    invocation: &Invocation,
    run: &Run,
    key: &RecordKey,
    hint: Option<u64>,
) -> Result<FoundRecords> {
    let (stored, journal) = Box::pin(stored_records(invocation, run, key, hint)).await?;
    Ok(with_changes(key, &stored, journal.changes))
}

/// Reads the records as they are stored, and the journal.
async fn stored_records(
    invocation: &Invocation,
    run: &Run,
    key: &RecordKey,
    hint: Option<u64>,
) -> Result<(RecordTree, Journal)> {
    let records = invocation.state.records();
    if run.dry_run && hint == Some(NO_JOURNAL) {
        return Ok((records.tree(key, &[]).await?, Journal::default()));
    }

    // Without a hint, the journal is read first. A run that ends in between moves its changes from there into the records.
    if hint.is_none() && !run.dry_run {
        let journal = read_journal(invocation, key).await?;
        return Ok((records.tree(key, &journal.changes).await?, journal));
    }

    // If the journal still ends at the hint, nobody has entered the stack since, and the order of the two reads does not matter. A dry
    // run holds no lock, so no order would be safer.
    let (journal, stored) =
        futures::join!(read_journal_with_hint(invocation, key, hint), records.tree(key, &[]));
    let journal = journal?;
    let is_undisturbed = run.dry_run || hint == Some(journal.next);
    if is_undisturbed && journal.changes.is_empty() {
        return Ok((stored?, journal));
    }

    Ok((records.tree(key, &journal.changes).await?, journal))
}

/// Reads the records, and applies these changes of a journal to them.
pub(crate) async fn records_with(
    invocation: &Invocation,
    key: &RecordKey,
    changes: Vec<Change>,
) -> Result<FoundRecords> {
    let stored = invocation.state.records().tree(key, &changes).await?;
    Ok(with_changes(key, &stored, changes))
}

fn with_changes(key: &RecordKey, stored: &RecordTree, changes: Vec<Change>) -> FoundRecords {
    let mut root = stored.merged();
    for change in changes {
        change.apply(root.get_or_insert_with(|| Record::new(key)));
    }
    let nested = stored.nested().map(|(path, record)| (path.to_owned(), record.clone())).collect();
    FoundRecords { root, nested }
}

/// Refuses a new nested stack if one of the same name is still on record. Earlier versions of cdkd leave the record of a retained one.
async fn check_nested_names_are_free(
    invocation: &Invocation,
    key: &RecordKey,
    new_nested: &[&StackPath],
) -> Result<()> {
    if new_nested.is_empty() {
        return Ok(());
    }

    let mut errors = Vec::new();
    for nested in invocation.state.records().nested(key).await? {
        if !StackPath::below(key, &nested).is_some_and(|path| new_nested.contains(&&path)) {
            continue;
        }

        let message = format!(
            "the nested stack {nested} cannot be created: an earlier nested stack of that name was retained, and its state already exists"
        );
        let hint = format!(
            "give the new nested stack another logical id. To reuse the id, delete s3://{}/{}; the retained resources stay in AWS",
            invocation.settings.state_bucket,
            nested.state(&invocation.settings.prefix)
        );
        errors
            .push(Error::new(Code::InvalidTemplate, message).hint(hint).detail("stack", key.stack.as_str()));
    }
    Error::all(errors)
}

/// Does the same as [`records_with`], and also returns the construct paths of the last deploy.
pub(crate) async fn records_and_paths(
    invocation: &Invocation,
    key: &RecordKey,
    changes: Vec<Change>,
) -> Result<(FoundRecords, Paths)> {
    let stored = invocation.state.records().tree(key, &changes).await?;
    let revisions = invocation.state.revisions(key);
    let paths = revisions.construct_paths(&revisions.source(stored.all())).await;
    Ok((with_changes(key, &stored, changes), paths))
}
