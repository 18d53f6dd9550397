//! Reads the revisions of stacks, and writes them as a cloud assembly, so that a run can deploy them again. Resources that the run
//! shall forget are left out.

use std::collections::BTreeMap;

use cdkd_aws::Invocation;
use cdkd_aws::store::revisions::Fetched;
use cdkd_aws::tasks::{UNLIMITED, try_concurrently};
use cdkd_core::address::ResourceAddress;
use cdkd_core::assembly::description::{StackDescription, assembly};
use cdkd_core::assembly::forget::Forgotten;
use cdkd_core::assembly::input::{DeployInput, Location, StackValues};
use cdkd_core::assembly::{AssemblyReader, Request, SelectedStack};
use cdkd_core::name::{LogicalId, RecordKey, Region};
use cdkd_core::plan::Recorded;
use cdkd_core::plan::leftovers::is_called;
use cdkd_core::revision::{Revision, is_lacking};
use cdkd_core::run::Run;
use cdkd_core::run::followers::deleted_resource;
use cdkd_core::state::{Record, ResourceLocation, ResourceState};
use cdkd_core::{Code, Error, Result};
use serde_json::Value;

use crate::members::{Member, Members};
use crate::write_assembly;

/// A stack as it was deployed last.
pub(crate) struct Kept {
    pub stack: StackDescription,
    pub member: Member,
    /// A resource of the revision that a failed run has deleted.
    pub deleted: Option<ResourceAddress>,
    /// Where the resources are whose moves out of the stack are not finished.
    pub departed: Vec<ResourceLocation>,
    /// The names of the resources that were left out, or are given up.
    forgotten: Vec<String>,
}

/// Writes the stacks of the input as they were deployed last. Returns the place of the assembly.
pub(crate) async fn read_stacks(
    invocation: &Invocation,
    run: &Run,
    input: &DeployInput,
    region: &Region,
) -> Result<(Location, Members)> {
    let read = input.stacks.iter().map(|name| async {
        let key = RecordKey::new(name.parse()?, region.clone());
        Ok::<_, Error>((read_stack(invocation, &key, &input.forget).await?, key))
    });
    let mut stacks = BTreeMap::new();
    let mut repeated = Members::new();
    let mut forgotten = Vec::new();
    for (kept, key) in try_concurrently(UNLIMITED, read).await? {
        forgotten.extend(kept.forgotten);
        repeated.insert(key.clone(), kept.member);
        stacks.insert(key, kept.stack);
    }
    check_found(&input.forget, &forgotten, &stacks)?;
    let files = assembly(&invocation.settings.account, &stacks);
    Ok((write_assembly(invocation, run, "deployed/", files).await?, repeated))
}

/// Returns a stack that the app does not have in the form of those that it has.
pub(crate) fn as_selected(
    invocation: &Invocation,
    key: &RecordKey,
    stack: StackDescription,
) -> Result<Vec<SelectedStack>> {
    let account = invocation.settings.account.clone();
    let files = assembly(&account, &BTreeMap::from([(key.clone(), stack)]));
    let request = Request {
        stacks: Vec::new(),
        exclusively: true,
        region: key.region.clone(),
        account,
        parameters: StackValues::default(),
        publish_only: false,
    };
    Ok(AssemblyReader::read(request, |path| files.get(path).cloned())?.stacks)
}

/// Refuses to forget what no template has. Otherwise a mistyped name would have no effect.
fn check_found(
    wanted: &[String],
    found: &[String],
    stacks: &BTreeMap<RecordKey, StackDescription>,
) -> Result<()> {
    let known = stacks.values().filter_map(|stack| stack.template["Resources"].as_object());
    let known: Vec<&str> = known.flat_map(|resources| resources.keys()).map(String::as_str).collect();
    let errors = wanted.iter().filter(|id| !found.contains(id)).map(|id| {
        let message =
            format!("`{id}` cannot be forgotten, because no template of the stacks has this logical id, and no pending delete this id");
        let error = Error::new(Code::InvalidInput, message);
        error
            .hint("`cdkdctl resources STACK -v` lists the construct paths and the logical ids")
            .suggest(id.as_str(), known.iter().copied())
    });
    Error::all(errors.collect())
}

/// Reads the revision of a stack, without the resources to `forget`.
pub(crate) async fn read_stack(invocation: &Invocation, key: &RecordKey, forget: &[String]) -> Result<Kept> {
    let (record, mut revision) = match read_revision(invocation, key).await {
        // The stack is not locked yet, so a deploy may have replaced the revision after the record was read.
        Err(error) if is_lacking(&error) => read_revision(invocation, key).await?,
        read => read?,
    };
    let mut member = Member::repeating(key, &record, &revision);
    member.given_up = leftovers_among(forget, &record, &revision);

    let ids: Vec<LogicalId> = forget.iter().filter_map(|name| name.parse().ok()).collect();
    let known = &Recorded(&record);
    let mut forgotten = member.given_up.clone();
    for (path, template) in &mut revision.templates {
        forgotten.extend(Forgotten { ids: &ids, known, path }.remove_from(template)?);
    }
    Ok(Kept {
        stack: revision.description(),
        member,
        deleted: deleted_resource(&record, &revision),
        departed: record.departures().into_iter().map(|(_, to)| to).collect(),
        forgotten,
    })
}

/// Returns the names that mean a resource which waits for its delete. A logical id of the revision means the live one.
fn leftovers_among(names: &[String], record: &Record, revision: &Revision) -> Vec<String> {
    let has = |template: &Value, logical_id: &str| template["Resources"].get(logical_id).is_some();
    let is_unwanted = |(id, state): &(&ResourceAddress, &ResourceState)| {
        let (path, logical_id) = id.parts();
        state.failed_delete().is_some()
            || !revision.templates.get(&path).is_some_and(|template| has(template, &logical_id))
    };
    let is_leftover = |name: &&String| {
        let mut leftovers = record.resource_states().filter(is_unwanted).chain(record.pending_resources());
        leftovers.any(|(id, state)| is_called(id, state, name))
            && !revision.templates.values().any(|template| has(template, name))
    };

    names.iter().filter(is_leftover).cloned().collect()
}

/// Returns the record with the resource states of nested stacks, and the revision that belongs to it.
async fn read_revision(invocation: &Invocation, key: &RecordKey) -> Result<(Record, Revision)> {
    let tree = invocation.state.records().tree(key, &[]).await?;
    let revisions = invocation.state.revisions(key);
    let revision = revisions.read(&revisions.source(tree.all()), Fetched::new()).await?;
    Ok((tree.merged().unwrap_or_else(|| Record::new(key)), revision))
}
