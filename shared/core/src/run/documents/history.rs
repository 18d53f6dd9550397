//! An entry in the [history](crate::revision::history) of a stack. It is in the state bucket, and outlives the run.

use serde::{Deserialize, Serialize};

use super::config::{RunConfig, StackOfLevel};
use crate::assembly::input::Claims;
use crate::digest::Digest;
use crate::error::Result;
use crate::format::Format;
use crate::input::options::is_default;
use crate::name::RecordKey;
use crate::plan::{Operation, Plan, Step, deleted_with_parent};
use crate::revision::history::{Before, EntryKey, Occasion};
use crate::run::plan::StackReason;
use crate::run::queue::roster::STACKS_PER_WAVE;
use crate::run::steps::resolve::UnplannedStack;
use crate::state::ResourceLocation;

/// What a run was about to do to a stack. It has no values of properties.
#[serde_with::apply(_ => #[serde(skip_serializing_if = "is_default")])]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Entry {
    pub execution: String,
    pub claims: Claims,
    /// The revision that the run was to publish.
    pub revision: Option<Digest>,
    pub app: Option<String>,
    pub stage: String,
    /// The stacks of the run in their order, without followers. Those of a large run are left out.
    pub stacks: Vec<StackOfLevel>,
    pub changes: Vec<Change>,
    /// The resources that have moved into the stack or within it.
    pub moves: Vec<Moved>,
    /// The ids of the existing resources that have become part of the stack.
    pub imported: Vec<String>,
}

impl Format for Entry {
    const VERSION: u64 = 1;
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Change {
    pub operation: Operation,
    pub logical_id: String,
    #[serde(rename = "type")]
    pub type_name: String,
    /// The physical id of a resource that leaves the stack and stays in AWS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retained: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moved {
    pub from: ResourceLocation,
    pub to: ResourceLocation,
}

impl Entry {
    /// Returns the entry for the plan of a stack, unless the stack keeps its revision and its resources.
    pub fn of(config: &RunConfig, stack: &UnplannedStack, plan: &Plan) -> Result<Option<(EntryKey, Self)>> {
        let (task, own, record) = (config.deploy()?, &stack.stack.inputs.config, &stack.record);
        let proxy = plan.proxy.as_ref().map(|proxy| proxy.settings).unwrap_or_default();
        let revision = stack.stack.revision(proxy)?.encode().digest;
        let before = match record.deploy().and_then(|deploy| deploy.revision) {
            Some(digest) if stack.deployed.is_stored => Before::Revision(digest),
            None if record.is_new() && own.adopted.is_none() => Before::New,
            _ => Before::Other,
        };
        let steps = plan.steps().filter(|step| !matches!(step.operation, Operation::Check | Operation::Note));
        let lost = deleted_with_parent(plan.steps());
        let stays =
            |step: &Step| step.operation == Operation::Retain && lost.iter().all(|(it, _)| it.id != step.id);
        let changes: Vec<Change> = steps
            .map(|step| Change {
                operation: step.operation,
                logical_id: step.logical_id.clone(),
                type_name: step.type_name.clone(),
                retained: step.identifier.clone().filter(|_| stays(step)),
            })
            .collect();
        if changes.is_empty()
            && before == Before::Revision(revision.clone())
            && !record.has_unfinished_moves()
        {
            return Ok(None);
        }
        let moved = |id: &str| {
            let to = ResourceLocation { stack: own.stack.clone(), logical_id: id.to_owned() };
            Some(Moved { from: record.view(id)?.arrival()?.from, to })
        };
        let is_own =
            |it: &&StackOfLevel| task.stack(&it.key()).is_ok_and(|it| it.reason != StackReason::Follower);
        let is_small = task.stacks.len() <= STACKS_PER_WAVE;
        let entry = Self {
            execution: config.run.execution.clone(),
            claims: task.claims.clone(),
            revision: Some(revision),
            app: own.app.as_ref().map(|app| app.name.clone()),
            stage: own.stage.clone(),
            stacks: config.levels.iter().flatten().filter(|it| is_small && is_own(it)).cloned().collect(),
            changes,
            moves: record.arrivals().filter_map(moved).collect(),
            imported: own.existing.keys().filter(|id| record.view(id).is_none()).cloned().collect(),
        };
        let occasion = if own.reason == StackReason::Follower { Occasion::Follow } else { task.occasion };
        Ok(Some((EntryKey { at: stack.begun_at, occasion, before, run: config.run.name.clone() }, entry)))
    }

    /// Returns the stacks of the run, as far as the entry has them.
    pub fn keys(&self) -> impl Iterator<Item = RecordKey> {
        self.stacks.iter().map(StackOfLevel::key)
    }
}
