//! This module reads what a plan is made from: templates, records, and facts about the account.

use std::collections::BTreeMap;

use cdkd_aws::edge::Invocation;
use cdkd_aws::store::journal::{read_journal, read_journal_with_hint};
use cdkd_aws::tasks::{UNLIMITED, try_concurrently};
use cdkd_core::digest::Digest;
use cdkd_core::name::RecordKey;
use cdkd_core::protocol::journal::Change;
use cdkd_core::references::imported::Imported;
use cdkd_core::run::begin::Begun;
use cdkd_core::run::config::{RunConfig, StackConfig};
use cdkd_core::run::resolve::{DeployedTemplates, FoundRecords, Planned, UnplannedStack};
use cdkd_core::run::stack::{StackInputs, placeholder_stack_id};
use cdkd_core::run::{Run, StackRef};
use cdkd_core::state::Record;
use cdkd_core::state::tree::{key_of, path_of};
use cdkd_core::template::{Lookups, Template};
use cdkd_core::{Code, Error, Result};

/// Reads everything that the plan of a stack is made from, except the values of other stacks. SSM parameters that do
/// not exist are an error, unless `lookups` allow them.
pub(crate) async fn stack(
    invocation: &Invocation,
    run: &Run,
    stack: &StackRef,
    config: &RunConfig,
    lookups: Lookups,
) -> Result<UnplannedStack> {
    let (documents, key, account) = (invocation.documents(run), stack.key(), &invocation.settings.account);
    // A dry run has not begun with the stack.
    let begun =
        async { if run.dry_run { Ok(None) } else { documents.read_of::<Begun>(stack).await.map(Some) } };
    let (inputs, found, begun, kept) = futures::try_join!(
        Box::pin(documents.inputs(config, &key)),
        Box::pin(records(invocation, run, &key, stack.journal)),
        begun,
        kept_template(invocation, &key),
    )?;
    let deployed = match found.root {
        Some(_) => deployed_templates(invocation, (&key, kept), &found.nested, &inputs).await?,
        None => DeployedTemplates::default(),
    };
    let stack_id = match (found.root.as_ref().and_then(Record::deploy), begun) {
        (Some(deploy), _) => deploy.stack_id,
        (None, Some(begun)) => begun.stack_id,
        // A dry run creates no id for a new stack, because the deploy would create another one.
        (None, None) => placeholder_stack_id(account, &key),
    };
    let new = Record::new(&key);
    let bound = invocation.bind(inputs, found.root.as_ref().unwrap_or(&new), &stack_id, lookups).await?;
    let mut stack = UnplannedStack::new(bound, found, deployed, (account, &run.execution));
    stack.routing = invocation.routing(&key, Some(config));
    stack.on_export_change = config.deploy()?.on_export_change;
    let of_run = config.deploy()?.stack(&key)?;
    check_repeated(invocation, &stack, of_run).await?;
    stack.adopted.clone_from(&of_run.adopted);
    stack.existing.clone_from(&of_run.existing);
    // The rules of a template may ask for resources of the account.
    stack.own_reads = invocation.evaluate(&key.region, &stack.stack.lookups, || stack.check()).await?;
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
    invocation.evaluate(&stack.key().region, &stack.stack.lookups, || stack.plan(imported)).await
}

/// Reads the records as the next steps will find them, with the changes in the journal of an earlier run.
/// `hint` is where the journal ended after the step before ([`StackRef::journal`]).
pub(crate) async fn records(
    invocation: &Invocation,
    run: &Run,
    key: &RecordKey,
    hint: Option<u64>,
) -> Result<FoundRecords> {
    let stored = || Box::pin(records_with(invocation, key, Vec::new()));
    if run.dry_run {
        return stored().await;
    }
    let journal = if hint.is_some() {
        let (journal, stored) = futures::join!(read_journal_with_hint(invocation, key, hint), stored());
        match journal? {
            // Nobody has entered the stack since that step, so it does not matter which of the two was read first.
            journal if hint == Some(journal.next) && journal.changes.is_empty() => return stored,
            journal => journal,
        }
    } else {
        read_journal(invocation, key).await?
    };
    records_with(invocation, key, journal.changes).await
}

/// Reads the records, and applies these changes of a journal to them.
pub(crate) async fn records_with(
    invocation: &Invocation,
    key: &RecordKey,
    changes: Vec<Change>,
) -> Result<FoundRecords> {
    let documents = invocation.records().tree(key, &changes).await?;
    let mut root = documents.merged();
    for change in changes {
        change.apply(root.get_or_insert_with(|| Record::new(key)));
    }
    let nested = documents.nested().map(|(path, record)| (path.to_owned(), record.clone())).collect();
    Ok(FoundRecords { root, nested })
}

/// Refuses a new nested stack if a retained one of the same name is still on record, with its resources.
async fn not_retained(invocation: &Invocation, key: &RecordKey, new: &[&str]) -> Result<()> {
    if new.is_empty() {
        return Ok(());
    }
    let there = invocation.records().nested(key).await?;
    let taken = there.iter().filter(|record| path_of(key, record).is_some_and(|path| new.contains(&path)));
    let errors = taken.map(|record| {
        Error::new(
            Code::InvalidTemplate,
            format!("the record of {record} is there, of a nested stack of that name that was retained"),
        )
        .hint("give the nested stack another logical id; what was retained stays as it is")
        .detail("stack", key.stack.as_str())
    });
    Error::all(errors.collect())
}

/// Refuses to repeat a deploy that is no longer the last one. Its templates were read before the stack was locked, and would undo
/// the newer deploy.
async fn check_repeated(invocation: &Invocation, stack: &UnplannedStack, config: &StackConfig) -> Result<()> {
    let deploy = stack.record.deploy().unwrap_or_default();
    let has_same_settings =
        deploy.tags == config.tags && deploy.termination_protection == config.termination_protection;
    let mut is_last = !config.follows || has_same_settings;
    for (path, digest) in &config.repeats {
        let kept = kept_template(invocation, &key_of(stack.key(), path)).await?;
        is_last &= kept.is_some_and(|kept| Digest::of(&kept) == *digest);
    }
    if is_last {
        return Ok(());
    }
    let message = format!("another run has changed {} since its template was read", stack.key());
    Err(Error::new(Code::PlanOutdated, message).hint("start the run again"))
}

/// Reads the template of the last deploy, which is kept beside the record.
async fn kept_template(invocation: &Invocation, key: &RecordKey) -> Result<Option<Vec<u8>>> {
    let settings = &invocation.settings;
    let place = key.deployed_template(&settings.prefix);
    let object = invocation.aws.store.get(&settings.state_bucket, &place).await?;
    Ok(object.map(|object| object.body))
}

/// Returns the templates of the last deploy. `root` is that of the stack itself.
async fn deployed_templates(
    invocation: &Invocation,
    (key, root): (&RecordKey, Option<Vec<u8>>),
    nested: &BTreeMap<String, Record>,
    inputs: &StackInputs,
) -> Result<DeployedTemplates> {
    let reads = nested.keys().map(|path| async move {
        Ok::<_, Error>((path.as_str(), kept_template(invocation, &key_of(key, path)).await?))
    });
    let mut deployed = DeployedTemplates::default();
    for (path, body) in std::iter::once(("", root)).chain(try_concurrently(UNLIMITED, reads).await?) {
        let Some(body) = body else { continue };
        deployed.same.extend((inputs.kept_template(path) == Some(&body)).then(|| path.to_owned()));
        // A template that cannot be parsed any more is ignored. The record still has ids and attributes.
        let template = Template::parse(&body, key_of(key, path).stack.as_str()).ok();
        deployed.templates.extend(template.map(|template| (path.to_owned(), template)));
    }
    Ok(deployed)
}
