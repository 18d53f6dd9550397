//! An entry in the [history](crate::revision::history) of a stack: what one run was about to do to the stack.
//!
//! A run writes the entry into the state bucket before it changes the stack, so the entry outlives the run. `cdkdctl`
//! shows the entries, and a rollback uses them to find the resources that the stack had earlier.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::config::StackOfLevel;
use crate::address::ResourceAddress;
use crate::assembly::input::Claims;
use crate::digest::Digest;
use crate::format::Format;
use crate::input::commit::Commit;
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
    /// Who has started the run, and from which commit, as the caller says.
    pub claims: Claims,
    /// The revision (templates and settings) that the run was to deploy. A stack that leaves the app has none.
    pub revision: Option<Digest>,
    pub app: Option<String>,
    pub stage: String,
    /// The stacks of the run in deploy order, without followers (stacks that are only redeployed to get new values).
    /// The list is empty for a large run.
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

/// What a run was about to do to one resource.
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
    /// The resources that the run *found* in the stack, which are those of its last successful deploy. This maps each
    /// address to the identity of the physical resource. It is `None` if the record did not show them reliably.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found: Option<ResourceIdentities>,
    /// What is to become of the resources that leave the stack. Each key is the identity of a resource, as in `found`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub removed: BTreeMap<String, Removal>,
    /// Whether the run has rolled the stack back itself, after a failure or an alarm.
    #[serde(default, rename = "isUndone", skip_serializing_if = "std::ops::Not::not")]
    pub is_rolled_back: bool,
    /// The alarms of a stack that leaves the app. A rollback restores them from here, because no revision has them.
    #[serde(default, rename = "rollbackTriggers", skip_serializing_if = "Option::is_none")]
    pub rollback_triggers: Option<RollbackTriggers>,
    /// The expiry of a stack that leaves the app, in milliseconds since 1970.
    #[serde(default, rename = "expiresAt", skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<i64>,
    /// The commit that was live before the run. A rollback of the run makes it live again.
    #[serde(default, rename = "foundCommit", skip_serializing_if = "Option::is_none")]
    pub found_commit: Option<Commit>,
}

impl Format for StoredEntry {
    const VERSION: u64 = Entry::VERSION;
}

/// What becomes of a resource that leaves the stack.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Removal {
    Deleted,
    /// The resource stays in AWS. This was its last recorded state.
    Retained(Box<ResourceState>),
    Moved {
        #[serde(flatten)]
        to: ResourceLocation,
        /// The state of the resource, if it has data. A later destroy of its new stack may leave the resource in AWS,
        /// and a rollback then needs this state. It is also `None` if the resource could not be recognized after such a
        /// destroy (`may_outlive_stack` in `run/history/changes.rs`).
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
    /// Returns the resources that were to leave the stack and stay in AWS. `kind` is the kind of the entry's run.
    ///
    /// A resource that the user has told a redeploy to forget is left out, because it no longer belongs to any stack. A
    /// later deploy must not take it for a resource that the stack has retained.
    pub fn retained(&self, kind: RunKind) -> impl Iterator<Item = Retained<'_>> {
        self.removed.iter().filter_map(move |(identity, removal)| {
            let Removal::Retained(state) = removal else { return None };
            let address_before_run = self.address_before_run(identity);

            // A redeploy has the same templates as the last deploy. So a resource of that deploy leaves the stack only
            // if the user has asked for it. `found` lists the resources of that deploy. If `found` is `None`, any
            // resource may be one of them.
            let may_be_of_last_deploy = address_before_run.is_some() || self.found.is_none();
            if kind == RunKind::Redeploy && may_be_of_last_deploy {
                return None;
            }

            // `found` may lack the resource, as it does the old resource of an earlier replacement.
            let id = address_before_run.or_else(|| self.address_in_changes(state));
            Some(Retained { id, state })
        })
    }

    /// Returns the address that the resource with this identity had in the stack before the run.
    fn address_before_run(&self, identity: &str) -> Option<&ResourceAddress> {
        let resources = self.found.as_ref()?;
        let (address, _) =
            resources.iter().find(|(_, found_identity)| found_identity.as_str() == identity)?;
        Some(address)
    }

    /// Returns the address of the change that retains this resource.
    fn address_in_changes(&self, state: &ResourceState) -> Option<&ResourceAddress> {
        let change =
            self.entry.changes.iter().find(|change| change.retained.as_deref() == Some(state.id()))?;
        Some(ResourceAddress::borrowed(&change.logical_id))
    }
}
