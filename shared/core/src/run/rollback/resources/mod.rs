//! Decides which physical resources the stacks of a rollback [go back to](crate::stack_plan::rollback::resources).
//!
//! The earlier template alone is not enough. If a deploy has replaced a table and retained the old one, the rollback
//! has to reuse that table instead of creating an empty one.
//!
//! The oldest history entry that is rolled back has a *list* of the earlier resources, with their *identities*: the
//! values that identify a physical resource. An entry of an earlier version of cdkd has no such list. The resources are
//! then *traced*: `Replay` goes through the moves and changes of the rolled-back runs, to see which of the present
//! resources these runs have left in place.
//!
//! Moves between stacks are always traced, whether or not a stack has a list.
//!
//! Start at [`resources_by_stack`]. The parts of this module are:
//!
//! - `retained` finds the earlier resources that have stayed in AWS.
//! - `refusals` refuses a rollback that would lose a resource, or create it a second time.

mod refusals;
mod retained;

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;

use super::StackToRestore;
use crate::address::ResourceAddress;
use crate::error::{Error, Result};
use crate::name::{PhysicalId, RecordKey, Region, StackName};
use crate::revision::log::{Log, RollbackPoint};
use crate::run::documents::history::{Change, Moved, Removal, StoredEntry};
use crate::stack_plan::Operation;
use crate::stack_plan::rollback::resources::{
    ResourceIdentities, RollbackResources, identity_of, published_resources,
};
use crate::state::tree::NESTED;
use crate::state::{Origin, ResourceLocation, ResourceState};

/// The physical ids that `--adopt` gives for resources, by stack and address.
pub type GivenPhysicalIds = BTreeMap<RecordKey, IndexMap<ResourceAddress, PhysicalId>>;

/// Returns the resources to which each stack goes back.
///
/// # Errors
/// Returns `CannotRollBack` for each resource whose move would be reversed in only one of its two stacks, and for
/// each resource that would be replaced by an empty one although its predecessor may still exist.
pub fn resources_by_stack(
    stacks: &BTreeMap<RecordKey, StackToRestore>,
    point: &RollbackPoint,
    log: &Log,
    given: &GivenPhysicalIds,
) -> Result<BTreeMap<RecordKey, RollbackResources>> {
    let mut resources_by_stack = BTreeMap::new();
    let mut errors = Vec::new();

    // `rolled_back_runs` has the runs of all stacks, and not only of one. A new stack may have created resources while
    // it waited for another stack, and then only that other stack has a history entry of the run.
    let rolled_back = stacks.values().flat_map(|stack| &stack.entries_to_undo);
    let rolled_back_runs: BTreeSet<String> = rolled_back.map(|(key, _)| key.run.clone()).collect();

    // Resources move only within a region, so each region is traced by itself.
    let regions: BTreeSet<&Region> = stacks.keys().map(|key| &key.region).collect();
    for region in regions {
        let in_region = stacks.iter().filter(|(key, _)| key.region == *region);
        let stacks_by_name = in_region.clone().map(|(key, stack)| (&key.stack, stack)).collect();
        let replay = Replay::from_stacks(region, stacks_by_name);
        let has_moves = replay.has_moves();

        for (key, stack) in in_region {
            let resources = replay.earlier_resources(&key.stack, stack);
            let mut rollback_resources = RollbackResources {
                point: point.clone(),
                retained: replay.retained_resources(&key.stack, &resources, log),
                rolled_back_runs: rolled_back_runs.clone(),
                created: replay.created_without_origin(&key.stack),
                has_moves,
                resources,
            };

            use_given_ids(&mut rollback_resources, stack, given.get(key), &point.run);
            errors.extend(replay.refusals_of_departures(&key.stack, &rollback_resources, log));
            errors.extend(replay.refusals_of_unknown_predecessors(&key.stack, &rollback_resources));
            resources_by_stack.insert(key.clone(), rollback_resources);
        }
        errors.extend(replay.refusals_of_arrivals(point, log));
    }
    Error::all(errors)?;
    Ok(resources_by_stack)
}

/// Lets each resource that the input names with `--adopt` replace the one that the earlier deploy had. It is listed as
/// retained, so that the plan reuses it instead of creating one. An id that the earlier revision lacks is skipped here,
/// because the rollback needs no resource for it.
fn use_given_ids(
    rollback_resources: &mut RollbackResources,
    stack: &StackToRestore,
    given: Option<&IndexMap<ResourceAddress, PhysicalId>>,
    run: &str,
) {
    for (id, physical_id) in given.into_iter().flatten() {
        let Some(type_name) = stack.earlier_type(id) else { continue };
        let mut state = ResourceState::new(type_name, physical_id);
        state.set_origin(Some(Origin::Import { run: run.to_owned() }));
        rollback_resources.resources.insert(id.clone(), identity_of(&state));
        rollback_resources.retained.insert(id.clone(), state);
    }
}

impl StackToRestore {
    /// Returns the type that a resource has in the earlier revision.
    pub fn earlier_type(&self, address: &ResourceAddress) -> Option<&str> {
        let (path, logical_id) = address.parts();
        self.revision.as_ref()?.templates.get(&path)?["Resources"][logical_id.as_str()]["Type"].as_str()
    }

    /// Returns the resources of the earlier deploy, or `None` if neither the history nor the record lists them.
    fn listed_earlier_resources(&self) -> Option<ResourceIdentities> {
        // A stack without a revision did not exist at the rollback point.
        if self.revision.is_none() {
            return Some(ResourceIdentities::new());
        }
        // The oldest run to undo has `found` the earlier resources. If no run has changed the stack since the point,
        // they are those of its last successful deploy.
        match self.entries_to_undo.first() {
            Some((_, first)) => first.found.clone(),
            None => published_resources(&self.record),
        }
    }

    /// Whether the earlier resources are listed, so that they need not be traced.
    fn has_resource_list(&self) -> bool {
        self.listed_earlier_resources().is_some()
    }

    /// Whether the list of the earlier resources has this physical resource.
    fn lists_resource(&self, state: &ResourceState) -> bool {
        let Some(listed) = self.listed_earlier_resources() else { return false };
        let identity = identity_of(state);
        listed.values().any(|listed_identity| *listed_identity == identity)
    }
}

/// What the rolled-back runs have done to the resource that is now at one location (a stack and a logical id).
#[derive(Clone, Debug)]
struct Trace {
    /// The location before the moves of the rolled-back runs.
    original: ResourceLocation,
    /// The last create, replacement or adoption by a rolled-back run, if there was one.
    last_step: Option<Operation>,
}

/// A resource that a stack of the rollback has on record.
struct RecordedResource<'p> {
    present_location: ResourceLocation,
    state: &'p ResourceState,
    trace: Trace,
}

/// A replay of the history entries of the rolled-back runs, for the stacks of one region.
struct Replay<'p> {
    region: &'p Region,
    stacks: BTreeMap<&'p StackName, &'p StackToRestore>,
    /// The entries in the order of their runs.
    entries: Vec<(&'p StackName, &'p StoredEntry)>,
    /// The trace of each location that a run has changed.
    traces: Vec<(ResourceLocation, Trace)>,
    /// The locations from which a resource has moved away, and that have stayed empty since.
    vacant: Vec<ResourceLocation>,
    /// The changes that have retained a resource, each with the original location of that resource.
    retaining_changes: Vec<(ResourceLocation, &'p Change)>,
    /// The identities of all resources that the stacks have on record now, except those that have moved away. An
    /// earlier resource that is not among them has left the stacks, and `last_removal` says how.
    owned_identities: BTreeSet<String>,
}

impl<'p> Replay<'p> {
    fn from_stacks(region: &'p Region, stacks: BTreeMap<&'p StackName, &'p StackToRestore>) -> Self {
        let mut entries = Vec::new();
        let mut owned_identities = BTreeSet::new();
        for (name, stack) in &stacks {
            entries.extend(stack.entries_to_undo.iter().map(|(key, entry)| (key.at, *name, entry)));
            let states = stack.record.resource_states().chain(stack.record.pending_resources());
            for (_, state) in states {
                // A resource with a destination is on its way to another stack.
                if state.destination().is_none() {
                    owned_identities.insert(identity_of(state));
                }
            }
        }

        entries.sort_by_key(|(at, ..)| *at);
        let entries = entries.into_iter().map(|(_, name, entry)| (name, entry)).collect();
        let mut replay = Self {
            region,
            stacks,
            entries,
            traces: Vec::new(),
            vacant: Vec::new(),
            retaining_changes: Vec::new(),
            owned_identities,
        };

        for (name, stored) in replay.entries.clone() {
            replay.apply_entry(name, stored);
        }
        replay
    }

    /// Returns the trace of the resource that is now at a location. If no rolled-back run has touched the location, the
    /// trace has that same location and no step.
    fn trace(&self, present_location: &ResourceLocation) -> Trace {
        match self.traces.iter().find(|(location, _)| location == present_location) {
            Some((_, trace)) => trace.clone(),
            None => Trace { original: present_location.clone(), last_step: None },
        }
    }

    fn set_trace(&mut self, present_location: ResourceLocation, trace: Trace) {
        self.traces.retain(|(location, _)| *location != present_location);
        self.vacant.retain(|location| *location != present_location);
        self.traces.push((present_location, trace));
    }

    /// Replays the moves and the changes of one history entry.
    fn apply_entry(&mut self, stack: &StackName, stored: &'p StoredEntry) {
        for Moved { from, to } in &stored.entry.moves {
            // If a deploy with a move fails, each retry lists the move again. The old location is vacant by then, and
            // the repeated move is skipped.
            if !self.vacant.contains(from) {
                self.vacant.push(from.clone());
                let trace = self.trace(from);
                self.traces.retain(|(location, _)| location != from);
                self.set_trace(to.clone(), trace);
            }
        }

        for change in &stored.entry.changes {
            let present_location =
                ResourceLocation::new(stack, ResourceAddress::borrowed(&change.logical_id));
            let trace = self.trace(&present_location);

            // For example, two rolled-back runs have each replaced a table and retained the old one. Only the table
            // that the first run retained is the table of the earlier deploy.
            if change.retained.is_some() && trace.last_step.is_none() {
                self.retaining_changes.push((trace.original.clone(), change));
            }

            if matches!(change.operation, Operation::Create | Operation::Replace | Operation::Adopt) {
                self.set_trace(present_location, Trace { last_step: Some(change.operation), ..trace });
            }
        }
    }

    /// Whether the rollback may have to move resources.
    fn has_moves(&self) -> bool {
        self.has_resource_in_other_stack()
            || self.entries.iter().any(|(_, stored)| !stored.entry.moves.is_empty())
            || self.stacks.values().any(|stack| stack.record.has_unfinished_moves())
    }

    /// Whether a resource is in another stack than in the earlier deploy. That can happen without a move: a resource
    /// with a fixed name may have been deleted in one stack, and created in another. Only a move brings it back
    /// without a conflict of names.
    fn has_resource_in_other_stack(&self) -> bool {
        let mut earlier_stacks: BTreeMap<String, &StackName> = BTreeMap::new();
        for (&name, stack) in &self.stacks {
            for identity in stack.listed_earlier_resources().unwrap_or_default().into_values() {
                earlier_stacks.insert(identity, name);
            }
        }

        for RecordedResource { present_location, state, .. } in self.recorded_resources() {
            if let Some(&earlier_stack) = earlier_stacks.get(&identity_of(state))
                && *earlier_stack != present_location.stack
            {
                return true;
            }
        }
        false
    }

    /// Returns the resources that the stacks have on record, except the nested stacks themselves.
    fn recorded_resources(&self) -> Vec<RecordedResource<'p>> {
        let mut resources = Vec::new();
        for (&name, &stack) in &self.stacks {
            for (id, state) in stack.record.resource_states().filter(|(_, state)| state.type_name() != NESTED)
            {
                let present_location = ResourceLocation::new(name, id);
                let trace = self.trace(&present_location);
                resources.push(RecordedResource { present_location, state, trace });
            }
        }
        resources
    }

    /// Returns a stack of the rollback if its earlier resources are not listed, and so have to be traced.
    fn stack_without_list(&self, stack_name: &StackName) -> Option<&'p StackToRestore> {
        let stack = *self.stacks.get(stack_name)?;
        if stack.has_resource_list() { None } else { Some(stack) }
    }

    fn record_key(&self, stack_name: &StackName) -> RecordKey {
        RecordKey::new(stack_name.clone(), self.region.clone())
    }

    /// Returns the resources that a stack had in the earlier deploy.
    fn earlier_resources(&self, stack_name: &StackName, stack: &StackToRestore) -> ResourceIdentities {
        if let Some(listed) = stack.listed_earlier_resources() {
            return listed;
        }
        // Without a list, only a resource that no rolled-back run has created, replaced or adopted is certain to
        // be the earlier one.
        let mut resources = ResourceIdentities::new();
        for RecordedResource { state, trace, .. } in self.recorded_resources() {
            if trace.original.stack != *stack_name || trace.last_step.is_some() {
                continue;
            }
            if stack.earlier_type(trace.original.address()) == Some(state.type_name()) {
                resources.insert(trace.original.address().clone(), identity_of(state));
            }
        }
        resources
    }

    /// Returns what became of a resource when it last left a stack: it was deleted, retained or moved. Moves between
    /// stacks of the rollback are skipped, because what happened in the new stack matters.
    fn last_removal(&self, identity: &str) -> Option<&'p Removal> {
        for (_, stored) in self.entries.iter().rev() {
            let Some(removal) = stored.removed.get(identity) else { continue };
            let is_move_within_rollback =
                matches!(removal, Removal::Moved { to, .. } if self.stacks.contains_key(&to.stack));
            if !is_move_within_rollback {
                return Some(removal);
            }
        }
        None
    }

    /// Whether the log has a history for a stack of this region. A destroy deletes the history.
    fn has_history(&self, stack_name: &StackName, log: &Log) -> bool {
        log.histories.contains_key(&self.record_key(stack_name))
    }

    /// Returns the identities of the resources of a stack that a rolled-back run has created. A resource with an
    /// `origin` is left out, because its recorded state already says which run has brought it.
    fn created_without_origin(&self, stack_name: &StackName) -> BTreeSet<String> {
        let mut identities = BTreeSet::new();
        for RecordedResource { present_location, state, trace } in self.recorded_resources() {
            let is_created = matches!(trace.last_step, Some(Operation::Create | Operation::Replace));
            if is_created && present_location.stack == *stack_name && state.origin().is_none() {
                identities.insert(identity_of(state));
            }
        }
        identities
    }
}
