//! This module reads what a plan is made from: templates, records, and facts about the account.

use std::collections::BTreeMap;

use cdkd_aws::Invocation;
use cdkd_aws::store::journal::{read_journal, read_journal_with_hint};
use cdkd_aws::store::other_stacks::OtherStacks;
use cdkd_aws::store::records::RecordTree;
use cdkd_core::assembly::description::AdoptedStack;
use cdkd_core::name::RecordKey;
use cdkd_core::plan::live::owners::{leave_to_others, removes_accepted_items};
use cdkd_core::protocol::journal::Journal;
use cdkd_core::references::imported::Imported;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::redeploy::{check_is_deployed, check_is_expected};
use cdkd_core::run::rewritten_parameters;
use cdkd_core::run::steps::begin::{Begun, note_deploy};
use cdkd_core::run::steps::resolve::{DeployedTemplates, FoundRecords, Planned, UnplannedStack};
use cdkd_core::run::{Run, StackRef};
use cdkd_core::state::stack_id::placeholder_stack_id;
use cdkd_core::state::tree::path_of;
use cdkd_core::state::{Change, Record};
use cdkd_core::template::Lookups;
use cdkd_core::{Code, Error, Result};

use crate::{masked, retained};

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
    // A dry run has not begun with the stack.
    let begun =
        async { if run.dry_run { Ok(None) } else { documents.read_of::<Begun>(stack).await.map(Some) } };
    let revisions = invocation.state.revisions(&key);
    let (mut inputs, (stored, journal), begun, fetched) = futures::try_join!(
        Box::pin(documents.inputs(config, &key)),
        Box::pin(stored_records(invocation, run, &key, stack.journal)),
        begun,
        revisions.read_ahead(stack.revision.as_ref()),
    )?;
    let source = revisions.source(stored.all());
    let mut found = with_changes(&key, &stored, journal.changes);
    let revision = revisions.read_if_any(&source, fetched).await?;
    check_is_deployed(&key, &inputs.config, revision.as_ref())?;
    check_is_expected(&key, &inputs.config, found.root.as_ref())?;
    let healed = match (&found.root, &revision) {
        (Some(record), Some(revision)) => rewritten_parameters::heal(record, revision, &inputs)?,
        _ => None,
    };
    let deployed = revision
        .map(|revision| DeployedTemplates::new(&inputs, &revision, source.is_stored()))
        .unwrap_or_default();
    let begun_at = begun.as_ref().map_or(0, |begun| begun.at);
    let earlier_expiry = begun.as_ref().and_then(|begun| begun.earlier_expiry);
    if let Some((root, expires_at)) = found.root.as_mut().zip(earlier_expiry) {
        root.set_expiry(expires_at);
    }
    let stack_id = match (found.root.as_ref().and_then(Record::deploy), begun) {
        (Some(deploy), _) => deploy.stack_id,
        (None, Some(begun)) => begun.stack_id,
        // A dry run creates no id for a new stack, because the deploy would create another one.
        (None, None) => placeholder_stack_id(account, &key),
    };
    if let Some(root) = found.root.as_mut().filter(|_| stored.all().all(|(path, _)| !path.is_empty())) {
        // Only the journal has this stack. Without the note, it would count as deployed by another tool.
        note_deploy(root, false, &stack_id);
    }
    let new = Record::new(&key);
    if let Some(restoration) = &mut inputs.config.restoration {
        Box::pin(retained::forget_deleted(invocation, &key, restoration)).await;
    }
    lookups.extend(config.deploy()?.stack(&key)?.adopted.iter().flat_map(AdoptedStack::lookups));
    let with_parameters = healed.as_ref().or(found.root.as_ref()).unwrap_or(&new);
    let bound = invocation.lookups.bind(inputs, with_parameters, &stack_id, lookups).await?;
    let mut stack = UnplannedStack::new(bound, found, deployed, account, &run.execution);
    stack.has_healed_attributes =
        Box::pin(masked::heal_attributes(invocation, &key.region, &mut stack.record)).await?;
    stack.restore_responses();
    stack.begun_at = begun_at;
    stack.has_extended_expiry = earlier_expiry.is_some();
    if run.dry_run {
        stack.open_calls = journal.open.into_iter().map(|open| open.intent.logical_id).collect();
    }
    stack.routing = invocation.settings.routing(&key, Some(config));
    stack.on_export_change = config.deploy()?.options.on_export_change;
    stack.only_forgets = config.deploy()?.requests.only_forgets;
    let of_run = config.deploy()?.stack(&key)?;
    stack.adopted.clone_from(&of_run.adopted);
    stack.existing.clone_from(&of_run.existing);
    // The section `Rules` of a template may ask for resources of the account.
    stack.own_reads =
        invocation.lookups.evaluate(&key.region, &stack.stack.lookups, || stack.check()).await?;
    let new: Vec<&str> = stack.new_nested().collect();
    not_retained(invocation, &key, &new).await?;
    Ok(stack)
}

/// Plans a stack. What the template asks about the account is looked up.
pub(crate) async fn plan(
    invocation: &Invocation,
    stack: &UnplannedStack,
    imported: &Imported,
) -> Result<Planned> {
    let mut planned = invocation
        .lookups
        .evaluate(&stack.key().region, &stack.stack.lookups, || stack.plan(imported))
        .await?;
    let others = OtherStacks::new(invocation);
    for step in planned.plan.applies.iter_mut().filter(|step| removes_accepted_items(step)) {
        leave_to_others(step, others.listed().await?);
    }
    Box::pin(retained::take_back(invocation, stack, &mut planned.plan)).await?;
    Ok(planned)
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
    let stored = || invocation.state.records().tree(key, &[]);
    if run.dry_run && hint == Some(NO_JOURNAL) {
        return Ok((stored().await?, Journal::default()));
    }
    let journal = if hint.is_some() || run.dry_run {
        let (journal, stored) = futures::join!(read_journal_with_hint(invocation, key, hint), stored());
        match journal? {
            // Nobody has entered the stack since that step, so it does not matter which of the two was read first. A dry run holds no
            // lock, so no order of the two reads would be safer.
            journal if (run.dry_run || hint == Some(journal.next)) && journal.changes.is_empty() => {
                return Ok((stored?, journal));
            }
            journal => journal,
        }
    } else {
        read_journal(invocation, key).await?
    };
    Ok((invocation.state.records().tree(key, &journal.changes).await?, journal))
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
async fn not_retained(invocation: &Invocation, key: &RecordKey, new: &[&str]) -> Result<()> {
    if new.is_empty() {
        return Ok(());
    }
    let there = invocation.state.records().nested(key).await?;
    let taken = there.iter().filter(|record| path_of(key, record).is_some_and(|path| new.contains(&path)));
    let errors = taken.map(|record| {
        Error::new(
            Code::InvalidTemplate,
            format!("the record of {record} already exists, from a retained nested stack of that name"),
        )
        .hint(format!(
            "give the nested stack another logical id, or delete `{}` from the state bucket; what was retained stays in AWS",
            record.state(&invocation.settings.prefix)
        ))
        .detail("stack", key.stack.as_str())
    });
    Error::all(errors.collect())
}

/// Does the same as [`records_with`], and also returns the construct paths of the last deploy.
pub(crate) async fn records_and_paths(
    invocation: &Invocation,
    key: &RecordKey,
    changes: Vec<Change>,
) -> Result<(FoundRecords, BTreeMap<String, String>)> {
    let stored = invocation.state.records().tree(key, &changes).await?;
    let revisions = invocation.state.revisions(key);
    let paths = revisions.construct_paths(&revisions.source(stored.all())).await;
    Ok((with_changes(key, &stored, changes), paths))
}
