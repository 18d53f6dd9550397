//! Adds moved resources to the record of their new stack, with their dependencies there. Start with [`arrivals`].

use std::collections::BTreeSet;

use indexmap::{IndexMap, IndexSet};

use super::matcher_for;
use crate::address::ResourceAddress;
use crate::graph::reachable;
use crate::json::strings;
use crate::name::RecordKey;
use crate::references::identities::contains_name;
use crate::run::moves::Move;
use crate::state::{Change, PendingDelete, Record, ResourceLocation, ResourceState};

/// Returns the changes that add those resources [in transit](super::in_transit) whose destination is the stack `key`.
pub fn arrivals(
    key: &RecordKey,
    record: &Record,
    in_transit: &[(Move, ResourceState)],
    moves: &[Move],
) -> Vec<Change> {
    let mut changes = Vec::new();
    let mut new_dependencies = NewDependencies::default();
    for (moved, state) in in_transit {
        // An earlier call may have added the resource already.
        let is_destination_occupied = record.view(moved.to.address()).is_some();
        if !moved.enters(key) || is_destination_occupied {
            continue;
        }

        // If the resource returns to this stack, the record may still have its departure.
        let earlier_departures: Vec<PendingDelete> = record
            .departures()
            .into_iter()
            .map(|(departure, _)| departure)
            .filter(|departure| departure.state.has_same_id(state))
            .collect();
        // Its earlier dependencies in this stack apply again, as far as they still exist.
        let mut dependencies: Vec<ResourceAddress> =
            earlier_departures.iter().flat_map(|departure| departure.state.dependency_list()).collect();
        dependencies.retain(|address| record.view(address).is_some());
        changes.extend(earlier_departures.into_iter().map(Change::Forget));

        // Of its dependencies in the old stack, only the ones remain that move to this stack too. They get their new
        // addresses.
        let mut state = state.clone().into_arrival(&moved.from, &moved.to);
        for dependency in state.dependency_list() {
            let old_location = ResourceLocation::new(&moved.from.stack, &dependency);
            if let Some(moved_along) =
                moves.iter().find(|other| other.enters(key) && other.from == old_location)
            {
                dependencies.push(moved_along.to.address().clone());
            }
        }
        state.set_dependencies(&dependencies);

        if moved.crosses_stacks() {
            for user in users_of(record, moved.to.address(), &state) {
                new_dependencies.add(record, user, moved.to.address());
            }
        }
        changes.push(Change::Put { address: moved.to.address().clone(), state });
    }

    changes.extend(new_dependencies.into_changes(record));
    changes
}

/// The dependencies that make a stack delete the [users](users_of) of arriving resources before those resources.
#[derive(Default)]
struct NewDependencies {
    by_dependent: IndexMap<ResourceAddress, Vec<ResourceAddress>>,
}

impl NewDependencies {
    fn add(&mut self, record: &Record, user: &ResourceAddress, arriving: &ResourceAddress) {
        // A record stores only the dependencies within its own stack. So as in a template, a nested stack stands for
        // the resources in it.
        let Some((dependent, dependency)) = user.siblings_with(arriving) else { return };

        let dependencies_of = |address: &ResourceAddress| {
            let mut all = record.view(address).map_or_default(ResourceState::dependency_list);
            all.extend(self.by_dependent.get(address).into_iter().flatten().cloned());
            all
        };
        let closes_cycle = reachable([dependency.clone()], dependencies_of).contains(&dependent);
        if !closes_cycle {
            self.by_dependent.entry(dependent).or_default().push(dependency);
        }
    }

    fn into_changes(self, record: &Record) -> Vec<Change> {
        let mut changes = Vec::new();
        for (address, added) in self.by_dependent {
            let Some(mut state) = record.resource(&address) else { continue };
            let dependencies: IndexSet<ResourceAddress> =
                state.dependency_list().into_iter().chain(added).collect();
            state.set_dependencies(&Vec::from_iter(dependencies));
            changes.push(Change::Put { address, state });
        }
        changes
    }
}

/// Returns the resources of a stack that refer to an arriving resource. For example, a function has imported the URL of
/// a queue, and the queue now moves into the function's stack. No recorded dependency says yet that the function has to
/// be deleted before the queue.
pub(in crate::run::moves) fn users_of<'r>(
    record: &'r Record,
    address: &ResourceAddress,
    arriving: &ResourceState,
) -> Vec<&'r ResourceAddress> {
    // An arrival takes no resource out of this record.
    let vacated_addresses = BTreeSet::new();
    let resource_matcher = matcher_for(record, vacated_addresses, address, arriving);
    let names_arriving_resource =
        |text: &str| resource_matcher.identities().any(|name| contains_name(text, name));
    let dependencies_of =
        |address: &ResourceAddress| record.view(address).map_or_default(ResourceState::dependency_list);
    // What the arriving resource depends on cannot also be its user, or the dependencies would form a cycle.
    let dependencies_of_arriving = reachable(arriving.dependency_list(), dependencies_of);

    let mut users = Vec::new();
    for (user, state) in record.resource_states() {
        if !dependencies_of_arriving.contains(user)
            && strings(state.properties()).any(names_arriving_resource)
        {
            users.push(user);
        }
    }
    users
}
