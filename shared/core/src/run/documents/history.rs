//! An entry in the [history](crate::revision::history) of a stack. It is in the state bucket, and outlives the run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::config::StackOfLevel;
use crate::address::ResourceAddress;
use crate::assembly::input::Claims;
use crate::digest::Digest;
use crate::format::Format;
use crate::input::options::is_default;
use crate::input::triggers::RollbackTriggers;
use crate::name::RecordKey;
use crate::revision::history::RunKind;
use crate::stack_plan::Operation;
use crate::stack_plan::rollback::resources::ResourceIdentities;
use crate::stack_plan::rollback::retained::Retained;
use crate::state::{ResourceLocation, ResourceState};

/// What a run was about to do to a stack. It has no values of properties.
#[serde_with::apply(_ => #[serde(skip_serializing_if = "is_default")])]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Entry {
    pub execution: String,
    pub claims: Claims,
    /// The revision that the run was to publish. A stack that leaves gets none.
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

/// An entry as it is stored. It also says which resources the stack had, and which of them the run gives up.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StoredEntry {
    #[serde(flatten)]
    pub entry: Entry,
    /// The resources of the revision that the run has found, unless the record did not tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found: Option<ResourceIdentities>,
    /// What is to become of the resources that leave the stack, by their identities.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub removed: BTreeMap<String, Removal>,
    /// Whether the run has rolled the stack back itself, after a failure or an alarm.
    #[serde(default, rename = "isUndone", skip_serializing_if = "std::ops::Not::not")]
    pub is_rolled_back: bool,
    /// If the stack leaves, the alarms and the expiry with which it comes back. No revision has them.
    #[serde(default, rename = "rollbackTriggers", skip_serializing_if = "Option::is_none")]
    pub rollback_triggers: Option<RollbackTriggers>,
    #[serde(default, rename = "expiresAt", skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<i64>,
}

impl Format for StoredEntry {
    const VERSION: u64 = Entry::VERSION;
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Removal {
    Deleted,
    /// It stays in AWS, with this resource state.
    Retained(Box<ResourceState>),
    Moved {
        #[serde(flatten)]
        to: ResourceLocation,
        /// Its resource state, if it has data that a destroy of its new stack may leave in AWS.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        state: Option<Box<ResourceState>>,
    },
}

impl Entry {
    /// Returns the stacks of the run, as far as the entry has them.
    pub fn keys(&self) -> impl Iterator<Item = RecordKey> {
        self.stacks.iter().map(StackOfLevel::key)
    }
}

impl StoredEntry {
    /// Returns the resources that were to leave the stack and stay in AWS. What a redeploy has released belongs to nobody.
    pub fn retained(&self, kind: RunKind) -> impl Iterator<Item = Retained<'_>> {
        self.removed.iter().filter_map(move |(identity, removal)| {
            let Removal::Retained(state) = removal else { return None };
            let published =
                self.found.iter().flatten().find(|(_, other)| *other == identity).map(|(id, _)| id);
            if kind == RunKind::Redeploy && (published.is_some() || self.found.is_none()) {
                return None;
            }

            let change =
                self.entry.changes.iter().find(|change| change.retained.as_deref() == Some(state.id()));
            Some(Retained {
                id: published.or(change.map(|change| ResourceAddress::borrowed(&change.logical_id))),
                state,
            })
        })
    }
}
