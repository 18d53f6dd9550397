//! A stack that is pruned, renamed, emptied or rolled back to nothing joins a deploy with an empty template. Moves take what they can,
//! and the rest is deleted in the order of a destroy.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::Invocation;
use cdkd_core::assembly::description::StackDescription;
use cdkd_core::assembly::input::DeployInput;
use cdkd_core::assembly::{SelectedStack, Selection};
use cdkd_core::name::RecordKey;
use cdkd_core::run::plan::StackReason;
use cdkd_core::run::redeploy::named_revision;
use cdkd_core::state::Record;
use cdkd_core::{Code, Error, Result};
use serde_json::json;

use crate::members::{Member, Members};
use crate::redeploy::as_selected;

pub(crate) struct LeavingStack {
    pub key: RecordKey,
    pub record: Record,
    /// The stacks that have to be deployed before anything of it is deleted.
    pub after: BTreeSet<RecordKey>,
}

pub(crate) fn add(
    invocation: &Invocation,
    selection: &mut Selection,
    members: &mut Members,
    reason: StackReason,
    stacks: Vec<LeavingStack>,
) -> Result<()> {
    let mut added = Vec::new();
    let mut order = BTreeMap::new();
    for LeavingStack { key, record, after } in stacks {
        added.extend(as_selected(invocation, &key, without_resources(&record))?);
        // What the source of a move loses is decided under its lock.
        let expected_revision = (reason == StackReason::Leaving).then(|| named_revision(Some(&record)));
        members.insert(key.clone(), Member { expected_revision, ..Member::new(reason, &key, &record) });
        order.insert(key, after);
    }
    if added.is_empty() { Ok(()) } else { selection.add(added, &order) }
}

/// Looks after the deployed stacks that are empty in the app, and that are not in the run yet. They are pruned, or with `auto` their
/// resources may move within their stage. Otherwise the run is refused (requirement T16).
pub(crate) async fn add_emptied(
    invocation: &Invocation,
    selection: &mut Selection,
    input: &DeployInput,
    members: &mut Members,
    emptied: &[SelectedStack],
) -> Result<()> {
    for stack in emptied {
        let key = stack.key();
        if members.contains_key(&key) {
            continue;
        }
        let of_stage = selection.stacks.iter().filter(|other| other.stage == stack.stage);
        let after: BTreeSet<_> =
            of_stage.map(SelectedStack::key).filter(|key| !members.contains_key(key)).collect();
        let Some(record) = invocation.state.records().tree(&key, &[]).await?.merged() else { continue };
        // The app names the stack itself, so a prune needs no name on its record.
        let is_pruned = input.prune && record.deploy().is_none_or(|deploy| deploy.app.is_none());
        if after.is_empty() || !(is_pruned || input.moves.auto) {
            return Err(emptied_stack(stack));
        }
        let (reason, outcome) = if is_pruned {
            (StackReason::Leaving, "is destroyed")
        } else {
            (StackReason::MoveSource, "is removed once its resources have moved")
        };
        selection.notices.push(format!("stack `{}` is empty, and {outcome}", key.stack));
        let leaving = LeavingStack { key: key.clone(), record, after };
        add(invocation, selection, members, reason, vec![leaving])?;
        for added in selection.stacks.iter_mut().filter(|added| added.key() == key) {
            added.stage.clone_from(&stack.stage);
        }
    }
    Ok(())
}

pub(crate) fn emptied_stack(stack: &SelectedStack) -> Error {
    let name = &stack.name;
    let message = format!("the template of stack `{name}` has no resources, but the stack is deployed");
    Error::new(Code::InvalidTemplate, message).hint(format!(
        "to remove it, run `cdkdctl destroy {name}`; if its resources are in other stacks now, keep them with `--moves auto`"
    ))
}

/// Returns a stack with its settings, and without its resources.
fn without_resources(record: &Record) -> StackDescription {
    let deploy = record.deploy().unwrap_or_default();
    StackDescription {
        template: json!({ "Resources": {} }),
        tags: deploy.tags,
        termination_protection: deploy.termination_protection,
        role: deploy.role.map(|role| role.to_string()),
        ..StackDescription::default()
    }
}
