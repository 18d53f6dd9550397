//! The dry run of a destroy says what a real one would delete and retain, and why it would be refused (requirement F9).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::address::ResourceAddress;
use crate::error::{Cause, Code, Error};
use crate::name::{RecordKey, Region, ResourceType, StackName};
use crate::run::steps::finish::first_items;
use crate::stack_plan::{Operation, Plan};
use crate::state::{Record, ResourceState};
use crate::text::wrap;

/// What a destroy would do.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DestroyOutlook {
    pub deletes: Vec<Resource>,
    pub retains: Vec<Resource>,
    /// The errors in the order in which a destroy would meet them. It would fail with the first, and delete nothing.
    pub refusals: Vec<Cause>,
}

/// A resource that would leave the record of its stack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Resource {
    pub stack: StackName,
    pub region: Region,
    #[serde(rename = "logicalId")]
    pub address: ResourceAddress,
    #[serde(rename = "type")]
    pub type_name: ResourceType,
}

/// Returns the stacks from which resources have come in moves that are not finished.
pub(crate) fn former_stacks(key: &RecordKey, record: &Record) -> BTreeSet<RecordKey> {
    let names = record.arrived_resources().filter_map(|id| record.view(id)?.former_stack());
    names.map(|name| RecordKey::new(name, key.region.clone())).collect()
}

/// Returns the destination stacks of the unfinished moves out of a stack.
pub fn destinations(key: &RecordKey, record: &Record) -> BTreeSet<RecordKey> {
    record.departures().into_iter().map(|(_, to)| RecordKey::new(to.stack, key.region.clone())).collect()
}

/// Refuses to destroy a stack with a resource that its former stack, which stays, has not let go of and may still use.
pub(crate) fn unfinished_move(
    key: &RecordKey,
    record: &Record,
    former: &RecordKey,
    there: &Record,
) -> Option<Error> {
    let is_held = |address: &&ResourceAddress| {
        record.resource(address).is_some_and(|state| there.has_departure_of(&state))
    };
    if former.region != key.region {
        return None;
    }
    let address = record.arrived_resources().find(is_held)?;
    Some(move_not_finished(key, &format!("`{address}` from {former}")))
}

/// Refuses to destroy the source stack of a move until the destination has been deployed. Until then, the moved resource may depend
/// on resources of the source.
pub(crate) fn unfinished_departure(
    key: &RecordKey,
    record: &Record,
    new: &RecordKey,
    there: &Record,
) -> Option<Error> {
    let is_waiting = |state: &ResourceState| {
        record.has_departure_of(state) && state.arrival().is_some_and(|arrival| !arrival.published)
    };
    if new.region != key.region {
        return None;
    }
    let (id, _) = there.resource_states().find(|(_, state)| is_waiting(state))?;
    Some(move_not_finished(key, &format!("`{id}` to {new}")))
}

fn move_not_finished(key: &RecordKey, moved: &str) -> Error {
    let message = format!(
        "{key} cannot be destroyed, because the move of {moved} is not finished: an earlier deploy stopped partway, so \
         two stacks share the resource"
    );
    Error::new(Code::CannotMove, message).hint(
        "destroy both stacks together, or first deploy the app, with the resource in only one of the two",
    )
}

impl DestroyOutlook {
    /// Lists what the plans of the stacks delete and retain.
    pub fn new<'p>(plans: impl IntoIterator<Item = &'p Plan>, refusals: Vec<Cause>) -> Self {
        let mut outlook = Self { deletes: Vec::new(), retains: Vec::new(), refusals };
        for plan in plans {
            for step in plan.steps() {
                let list = match step.operation {
                    Operation::Delete => &mut outlook.deletes,
                    // The other stack of a move has the resource now.
                    Operation::Retain if !step.lets_go() => &mut outlook.retains,
                    _ => continue,
                };
                let RecordKey { stack, region } = plan.key.clone();
                let logical_id = step.address.clone();
                let type_name = step.type_name.clone();
                list.push(Resource { stack, region, address: logical_id, type_name });
            }
        }
        outlook
    }

    /// Returns a warning for each refusal.
    pub fn warnings(&self) -> Vec<String> {
        self.refusals
            .iter()
            .map(|refusal| format!("a destroy would be refused: {}", refusal.message))
            .collect()
    }

    /// Returns the lines below the plans: the warnings about the whole run, and the refusals.
    pub fn text(&self, warnings: &[String]) -> String {
        let mut text = String::new();
        for warning in warnings.iter().chain(&self.warnings()) {
            wrap(&mut text, 2, &format!("! {warning}"));
        }
        text
    }

    /// Returns as much as the response of an execution may have (requirement F8).
    #[must_use]
    pub fn abridged(&self) -> Self {
        let refusals = first_items(&self.refusals).into_iter().map(Cause::abridged);
        Self {
            deletes: first_items(&self.deletes),
            retains: first_items(&self.retains),
            refusals: refusals.collect(),
        }
    }
}
