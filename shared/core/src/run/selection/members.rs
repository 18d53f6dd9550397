//! What the run has to know of the stacks that do not come from an uploaded app.

use std::collections::{BTreeMap, BTreeSet};

use crate::assets::table::AssetRedirections;
use crate::digest::Digest;
use crate::input::triggers::RollbackTriggers;
use crate::name::RecordKey;
use crate::revision::Revision;
use crate::run::StackReason;
use crate::run::documents::deploy_summary::dependencies;
use crate::stack_plan::rollback::resources::RollbackResources;
use crate::state::{AppMembership, Record};
use crate::timestamp::Timestamp;
use serde_json::{Map, Value};

pub type Members = BTreeMap<RecordKey, Member>;

/// A stack that is deployed from a revision, or that leaves.
#[derive(Clone)]
pub struct Member {
    pub reason: StackReason,
    /// The app in which it stays.
    pub app: Option<AppMembership>,
    pub depends_on: BTreeSet<RecordKey>,
    pub assets: AssetRedirections,
    /// The names of the leftovers that it gives up.
    pub given_up: Vec<String>,
    /// The digest of its revision, if the run repeats the one that is deployed.
    pub repeated_revision: Option<Digest>,
    /// The revision that its record has named, if no other run may deploy it before this one.
    pub expected_revision: Option<String>,
    /// In a rollback, the values of the parameters.
    pub restored_parameters: Option<Map<String, Value>>,
    /// In a rollback, the resources to which it goes back.
    pub rollback_resources: Option<RollbackResources>,
    /// The alarms and the expiry of a stack that a rollback brings back.
    pub rollback_triggers: Option<RollbackTriggers>,
    pub expires_at: Option<Timestamp>,
}

impl Member {
    /// Creates a member that keeps the app and the dependencies which it has on record.
    pub fn new(reason: StackReason, key: &RecordKey, record: &Record) -> Self {
        Self {
            reason,
            app: record.deploy().and_then(|deploy| deploy.app),
            depends_on: dependencies(key, record),
            assets: AssetRedirections::default(),
            given_up: Vec::new(),
            repeated_revision: None,
            expected_revision: None,
            restored_parameters: None,
            rollback_resources: None,
            rollback_triggers: None,
            expires_at: None,
        }
    }

    /// Creates a member that is deployed again as it is.
    pub(crate) fn repeating(key: &RecordKey, record: &Record, revision: &Revision) -> Self {
        Self {
            app: revision.app.clone(),
            assets: revision.assets.clone(),
            repeated_revision: Some(revision.clone().encode().digest),
            ..Self::new(StackReason::Chosen, key, record)
        }
    }
}
