//! A revert of drift has two runs: a drift check marks the drift in the record, and a redeploy acts on these marks. The
//! redeploy may be refused, fail, or never start. So the record also has what the marks have replaced, and every other
//! run puts that back first. Start at [`Record::withdraw_revert`].

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Change, Record, ResourceState};
use crate::address::ResourceAddress;

/// The marks that a drift check has made for one redeploy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PreparedRevert {
    /// The name of that check, which the redeploy has as `revertId`.
    pub id: String,
    resources: BTreeMap<ResourceAddress, MarkedResource>,
    /// The drifted properties of the resources that the revert does not name. It must not overwrite them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub other_drift: BTreeMap<ResourceAddress, Vec<String>>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct MarkedResource {
    found: ResourceState,
    /// A resource that was deleted by hand has left the record, and has no marked state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    marked: Option<ResourceState>,
}

impl PreparedRevert {
    /// Describes the `marks`, which `record` does not have yet.
    pub fn new(id: &str, record: &Record, marks: &[Change]) -> Self {
        let mut resources = BTreeMap::new();
        for mark in marks {
            let (address, marked) = match mark {
                Change::Put { address, state } => (address, Some(state.clone())),
                Change::Remove { address } => (address, None),
                _ => continue,
            };
            if let Some(found) = record.resource(address) {
                resources.insert(address.clone(), MarkedResource { found, marked });
            }
        }
        Self { id: id.to_owned(), resources, other_drift: BTreeMap::new() }
    }
}

impl MarkedResource {
    /// Returns the state without what is left of the marks, or `None` if the redeploy has dealt with them.
    fn without_marks(self, current: Option<&ResourceState>) -> Option<ResourceState> {
        let Some(current) = current else { return Some(self.found) };
        let marked = self.marked.filter(|marked| marked.is_same_resource(current))?;

        // The redeploy may have sent other values than the deployed ones, such as the id of a recreated resource.
        let deployed = self.found.properties();
        let has_other_values = current.properties() != marked.properties()
            || current.attempted().any(|(name, value)| deployed[name] != *value);
        if has_other_values {
            let mut state = current.clone();
            state.keep_changed_by_hand_of(&self.found);
            return Some(state);
        }

        let is_reverted = *current != marked && !current.may_deviate() && current.properties() == deployed;
        (!is_reverted).then_some(self.found)
    }
}

impl Record {
    /// Takes back the marks of a prepared revert that has not been carried out. Returns the changes that it has made to
    /// resources, or `None` if no revert is prepared.
    pub fn withdraw_revert(&mut self) -> Option<Vec<Change>> {
        let mut deploy = self.deploy()?;
        let mut changes = Vec::new();
        for (address, resource) in deploy.revert.take()?.resources {
            deploy.former_names.shift_remove(address.as_str());
            if let Some(state) = resource.without_marks(self.view(&address)) {
                self.put_resource(&address, state.clone());
                changes.push(Change::Put { address, state });
            }
        }
        self.set_deploy(&deploy);
        Some(changes)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::name::RecordKey;
    use crate::state::Deploy;

    fn role(id: &str, policies: &[&str]) -> ResourceState {
        let mut state = ResourceState::new("AWS::IAM::Role", id);
        state.set_properties(json!({ "ManagedPolicyArns": policies }));
        state
    }

    fn marked(mut state: ResourceState) -> ResourceState {
        state.add_changed_by_hand(["ManagedPolicyArns"]);
        state
    }

    #[test]
    fn a_withdrawn_revert_leaves_no_mark_and_keeps_what_its_deploy_has_done() {
        let found = role("r", &["own"]);
        let with_item = marked(role("r", &["own", "added"]));
        let mut failed = with_item.clone();
        failed.note_failed_update(&found, "call");

        // The mark, the state after the redeploy, and the state that is expected.
        let cases = [
            (None, None, &found),
            (None, Some(role("new", &["own"])), &role("new", &["own"])),
            (Some(with_item.clone()), Some(with_item.clone()), &found),
            (Some(with_item.clone()), Some(failed), &found),
            (Some(with_item.clone()), Some(role("r", &["own", "added"])), &found),
            (Some(with_item), Some(found.clone()), &found),
            (
                Some(marked(found.clone())),
                Some(marked(role("r", &["recreated"]))),
                &role("r", &["recreated"]),
            ),
        ];
        for (mark, after_deploy, expected) in cases {
            let address = ResourceAddress::from("Role");
            let change = |state: Option<ResourceState>| match state {
                Some(state) => Change::Put { address: address.clone(), state },
                None => Change::Remove { address: address.clone() },
            };
            let mut record = Record::new(&RecordKey::parse("Api", "eu-west-1").unwrap());
            record.put_resource(&address, found.clone());
            let revert = Some(PreparedRevert::new("check", &record, &[change(mark)]));
            record.set_deploy(&Deploy { revert, ..Deploy::default() });
            change(after_deploy).apply(&mut record);

            assert!(record.withdraw_revert().is_some());
            let state = record.view(&address).unwrap();
            assert_eq!((state.id(), state.properties()), (expected.id(), expected.properties()));
            assert!(!state.may_deviate() && record.withdraw_revert().is_none());
        }
    }
}
