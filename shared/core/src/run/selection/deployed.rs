//! The facts about deployed stacks that are needed to decide which of them join a run.
//!
//! A stack may join although the app does not select it: it *leaves* (is pruned or renamed), or it *follows* (is
//! redeployed to get new values). `read-assembly` reads these facts from the state bucket, and passes them to
//! `select_stacks`. A *revision* is the stored templates and settings of a stack's last deploy.

use std::collections::BTreeMap;

use serde_json::Value;

use super::Member;
use crate::address::ResourceAddress;
use crate::assembly::description::StackDescription;
use crate::assembly::templates::forget::Forgotten;
use crate::error::Result;
use crate::name::{LogicalId, RecordKey};
use crate::references::edges::Extract;
use crate::revision::Revision;
use crate::run::stack::references::followers::resource_deleted_by_failed_run;
use crate::stack_plan::Recorded;
use crate::stack_plan::removal::leftovers::has_logical_or_physical_id;
use crate::state::{Record, ResourceLocation};

/// What was read from the state bucket. A field that the selection has not asked for is empty.
#[derive(Default)]
pub struct DeployedStacks<'d> {
    /// What all stacks of all regions export and read.
    pub references: Vec<Extract<'d>>,
    /// The records of the stacks that may leave, with the resource states of their nested stacks.
    pub records: BTreeMap<RecordKey, Record>,
    /// The revisions of the stacks that may follow, or why they could not be read.
    pub revisions: BTreeMap<RecordKey, Result<DeployedRevision>>,
}

/// A stack as it was deployed last.
#[derive(Clone)]
pub struct DeployedRevision {
    pub stack: StackDescription,
    /// How the stack takes part in the run if it is redeployed from this revision.
    pub member: Member,
    /// The names of the resources that cdkd stops managing: those removed from the templates, and the abandoned
    /// leftovers.
    pub forgotten: Vec<String>,
    /// A resource of the revision that a failed run has deleted. A redeploy would create it again, so the stack cannot
    /// follow.
    pub(super) deleted_by_failed_run: Option<ResourceAddress>,
    /// The destinations of the unfinished moves out of the stack. The stack cannot follow if a selected stack has a
    /// resource at one of them, because the revision would claim that resource again (`obstacle_to_following`).
    pub(super) move_destinations: Vec<ResourceLocation>,
}

impl DeployedRevision {
    /// Describes a stack by its revision. `forget` names the resources that cdkd is to stop managing. A live one is
    /// removed from the templates. A leftover is in no template, so it goes into `given_up` instead.
    pub fn new(key: &RecordKey, record: &Record, mut revision: Revision, forget: &[String]) -> Result<Self> {
        let mut member = Member::repeating(key, record, &revision);
        member.given_up =
            forget.iter().filter(|name| is_leftover(name, record, &revision)).cloned().collect();

        // A name may also be a physical id. One that is not a valid logical id cannot be in a template.
        let ids: Vec<LogicalId> = forget.iter().filter_map(|name| name.parse().ok()).collect();
        let mut forgotten = member.given_up.clone();

        for (path, template) in &mut revision.templates {
            let removed_names =
                Forgotten { ids: &ids, recorded: &Recorded(record), path }.remove_from(template)?;
            forgotten.extend(removed_names);
        }

        Ok(Self {
            stack: revision.description(),
            member,
            forgotten,
            deleted_by_failed_run: resource_deleted_by_failed_run(record, &revision),
            move_destinations: record.departures().into_iter().map(|(_, to)| to).collect(),
        })
    }
}

/// Whether a name refers to a *leftover*, a resource that waits for its delete. A logical id that the revision has
/// refers to the live resource instead.
fn is_leftover(name: &str, record: &Record, revision: &Revision) -> bool {
    if revision.templates.values().any(|template| has_resource(template, name)) {
        return false;
    }

    // A leftover may still have its address in the record: the revision lacks it, or its delete has failed.
    for (address, state) in record.resource_states() {
        let (path, logical_id) = address.parts();
        let is_in_revision =
            revision.templates.get(&path).is_some_and(|template| has_resource(template, &logical_id));
        let awaits_delete = !is_in_revision || state.failed_delete().is_some();
        if awaits_delete && has_logical_or_physical_id(address, state, name) {
            return true;
        }
    }

    // Otherwise it is a pending delete, such as the old resource of a replacement.
    record.pending_resources().any(|(address, state)| has_logical_or_physical_id(address, state, name))
}

fn has_resource(template: &Value, logical_id: &str) -> bool {
    template["Resources"].get(logical_id).is_some()
}
