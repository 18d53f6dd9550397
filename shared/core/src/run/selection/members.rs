//! The settings of the stacks of a run that do not come from an uploaded app.
//!
//! Such a [`Member`] is either deployed from a stored *revision* (the templates and settings of an earlier deploy),
//! as in a redeploy or a rollback, or it leaves the app and gets an empty template. The assembly says nothing about
//! it, so its settings are collected here, and later copied into its `StackConfig`.

use std::collections::{BTreeMap, BTreeSet};

use crate::assets::table::AssetRedirections;
use crate::digest::Digest;
use crate::input::commit::Commit;
use crate::input::triggers::RollbackTriggers;
use crate::name::RecordKey;
use crate::revision::Revision;
use crate::run::StackReason;
use crate::run::documents::deploy_summary::order_only_dependencies;
use crate::stack_plan::rollback::resources::RollbackResources;
use crate::state::{AppMembership, Record};
use crate::timestamp::Timestamp;
use serde_json::{Map, Value};

pub type Members = BTreeMap<RecordKey, Member>;

/// A stack that is deployed from a revision, or that leaves.
#[derive(Clone)]
pub struct Member {
    pub reason: StackReason,
    /// The app that owns the stack.
    pub app: Option<AppMembership>,
    pub depends_on: BTreeSet<RecordKey>,
    /// The table that redirects the references to assets in its templates.
    pub assets: AssetRedirections,
    /// The names of the leftovers (resources that an earlier run failed to delete) that the stack stops trying to
    /// delete.
    pub given_up: Vec<String>,
    /// In a redeploy, the digest of the revision that is deployed again. It is compared with the revision that is
    /// stored once the stack is locked.
    pub repeated_revision: Option<Digest>,
    /// In a rollback or a prune, the revision that the record named at the selection. The run fails if the record names
    /// another one once the stack is locked. An empty string expects a record without a revision, and `None` expects
    /// nothing.
    pub expected_revision: Option<String>,
    /// In a rollback, the values of the parameters.
    pub restored_parameters: Option<Map<String, Value>>,
    /// In a rollback, the resources to which it goes back.
    pub rollback_resources: Option<RollbackResources>,
    /// The alarms and the expiry of a stack that a rollback brings back.
    pub rollback_triggers: Option<RollbackTriggers>,
    pub expires_at: Option<Timestamp>,
    /// In a rollback, the commit of the revision.
    pub commit: Option<Commit>,
}

impl Member {
    /// Creates a member that keeps the app and the dependencies which it has on record.
    pub fn new(reason: StackReason, key: &RecordKey, record: &Record) -> Self {
        Self {
            reason,
            app: record.deploy().and_then(|deploy| deploy.app),
            depends_on: order_only_dependencies(key, record),
            assets: AssetRedirections::default(),
            given_up: Vec::new(),
            repeated_revision: None,
            expected_revision: None,
            restored_parameters: None,
            rollback_resources: None,
            rollback_triggers: None,
            expires_at: None,
            commit: None,
        }
    }

    /// Creates a member that is redeployed from its current revision.
    pub(crate) fn repeating(key: &RecordKey, record: &Record, revision: &Revision) -> Self {
        Self {
            app: revision.app.clone(),
            assets: revision.assets.clone(),
            repeated_revision: Some(revision.clone().encode().digest),
            ..Self::new(StackReason::Chosen, key, record)
        }
    }
}
