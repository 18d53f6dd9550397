//! A leftover is a resource that an earlier deploy was to delete, and that is still on record. It must never block its stack.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::restoration::{Restoration, identity_of};
use super::{Operation, Step};
use crate::address::ResourceAddress;
use crate::name::RecordKey;
use crate::schedule::reachable;
use crate::state::{Record, ResourceState};
use crate::template::DeletionPolicy;
use crate::text::quoted;

/// The leftovers that a run does not try to delete, because it was asked for something else.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SparedLeftovers {
    /// These stay on record for the next deploy.
    postponed: BTreeSet<String>,
    /// These leave the record, and stay in AWS.
    given_up: BTreeSet<String>,
}

impl SparedLeftovers {
    /// Spares all leftovers among the deletes of a plan, and gives up those with one of the `names`.
    pub fn all(deletes: &[Step], record: &Record, names: &[String]) -> Self {
        let deploy = record.deploy().unwrap_or_default();
        let stuck = stuck(deletes);

        let mut spared = Self::default();
        for step in deletes.iter().filter(|step| !step.lets_go()) {
            let Some(state) = &step.before else { continue };
            if names.iter().any(|name| is_called(&step.address, state, name)) {
                spared.given_up.insert(key_of(step));
            } else if step.id != step.address || deploy.has_left_over(&step.id) || stuck.contains(&step.id) {
                spared.postponed.insert(key_of(step));
            }
        }
        spared
    }

    /// Spares only the deletes that are [`stuck`].
    pub fn only_stuck(deletes: &[Step]) -> Self {
        let stuck = stuck(deletes);
        let steps =
            deletes.iter().filter(|step| step.operation == Operation::Delete && stuck.contains(&step.id));
        Self { postponed: steps.map(key_of).collect(), ..Self::default() }
    }

    /// Spares the leftovers that are older than what a rollback undoes, and the deletes that wait for them.
    pub fn of_rollback(deletes: &[Step], restoration: &Restoration) -> Self {
        let older = with_waiting(deletes, |state| restoration.is_older_leftover(state));
        let steps = deletes.iter().filter(|step| step.removes() && older.contains(&step.id));
        Self { postponed: steps.map(key_of).collect(), ..Self::default() }
    }

    pub fn has(&self, address: &ResourceAddress, state: &ResourceState) -> bool {
        [&self.postponed, &self.given_up].iter().any(|keys| keys.contains(&key(address, state)))
    }

    pub fn apply(&self, deletes: &mut Vec<Step>) {
        if *self == Self::default() {
            return;
        }

        deletes.retain(|step| !self.postponed.contains(&key_of(step)));
        for step in deletes.iter_mut().filter(|step| self.given_up.contains(&key_of(step))) {
            step.operation = Operation::Retain;
            step.policy = Some(DeletionPolicy::Retain);
        }
    }
}

/// The id of a step cannot serve as a key, because pending deletes get other numbers while a run works.
fn key_of(step: &Step) -> String {
    step.before.as_ref().map(|state| key(&step.address, state)).unwrap_or_default()
}

fn key(address: &ResourceAddress, state: &ResourceState) -> String {
    format!("{address} {}", identity_of(state))
}

/// Whether a name is the physical id or the logical id of a resource.
pub fn is_called(address: &ResourceAddress, state: &ResourceState, name: &str) -> bool {
    name == state.id() || name == address.logical_id()
}

/// Returns the ids of the deletes that have failed before, and of those that wait for them.
pub fn stuck(deletes: &[Step]) -> BTreeSet<ResourceAddress> {
    with_waiting(deletes, |state| state.failed_delete().is_some())
}

/// Returns the ids of the deletes of some resources, and of those that wait for them.
fn with_waiting(deletes: &[Step], is_meant: impl Fn(&ResourceState) -> bool) -> BTreeSet<ResourceAddress> {
    let meant = deletes.iter().filter(|step| step.before.as_ref().is_some_and(&is_meant));
    let waiting_for = |address: &ResourceAddress| {
        deletes.iter().filter(|step| step.needs.contains(address)).map(|step| step.id.clone()).collect()
    };
    reachable(meant.map(|step| step.id.clone()), waiting_for).into_iter().collect()
}

/// Returns the command with which a stack gives up a leftover.
pub(crate) fn release_command(key: &RecordKey, state: &ResourceState) -> String {
    format!("cdkdctl release {} --region {} --resource {}", key.stack, key.region, quoted(state.id()))
}
