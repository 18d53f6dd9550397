//! Decides which resources the stacks of a rollback [go back to](crate::stack_plan::rollback::resources).
//!
//! The first entry that is rolled back lists them. For an entry of an earlier version of cdkd, they follow from
//! the changes that the rolled-back runs have planned, as far as these leave no doubt.

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;

use super::{Returning, refusal};
use crate::address::ResourceAddress;
use crate::error::{Error, Result};
use crate::name::{PhysicalId, RecordKey, Region, StackName};
use crate::next_command::NextCommand;
use crate::references::unadopted::Address;
use crate::resource_types::{facts, holds_data, snapshot};
use crate::revision::log::{Log, RollbackPoint};
use crate::run::documents::history::{Change, Moved, Removal, StoredEntry};
use crate::stack_plan::rollback::resources::{
    ResourceIdentities, RollbackResources, identity_of, published_resources,
};
use crate::stack_plan::{Operation, replacement_policy};
use crate::state::tree::NESTED;
use crate::state::{Origin, ResourceLocation, ResourceState};

/// The physical ids that the input gives for resources, by their stacks and ids.
pub type Given = BTreeMap<RecordKey, IndexMap<ResourceAddress, PhysicalId>>;

/// Returns the rollback resources of each stack.
///
/// # Errors
/// Returns `CannotRollBack` for each resource whose move the rollback would reverse only in one of its two stacks, and for each that it
/// would replace by an empty one although an earlier one may still exist.
pub fn resources_by_stack(
    stacks: &BTreeMap<RecordKey, Returning>,
    point: &RollbackPoint,
    log: &Log,
    given: &Given,
) -> Result<BTreeMap<RecordKey, RollbackResources>> {
    let mut resources_by_stack = BTreeMap::new();
    let mut errors = Vec::new();

    // A stack that has only started early has no entry of that run, but its producer has one.
    let rolled_back = stacks.values().flat_map(|stack| &stack.rolled_back);
    let rolled_back_runs: BTreeSet<String> = rolled_back.map(|(key, _)| key.run.clone()).collect();

    // Resources move only within a region, so each region is traced by itself.
    for region in stacks.keys().map(|key| &key.region).collect::<BTreeSet<_>>() {
        let here = stacks.iter().filter(|(key, _)| key.region == *region);
        let past = Past::from_stacks(region, here.clone().map(|(key, stack)| (&key.stack, stack)).collect());
        let has_moves = past.has_moves();
        for (key, stack) in here {
            let resources = past.resources(&key.stack, stack);
            let mut rollback_resources = RollbackResources {
                point: point.clone(),
                retained: past.retained(&key.stack, &resources, log),
                rolled_back_runs: rolled_back_runs.clone(),
                created: past.created(&key.stack),
                has_moves,
                resources,
            };
            take_given(&mut rollback_resources, stack, given.get(key), &point.run);
            errors.extend(past.refusals_of_departures(&key.stack, &rollback_resources, log));
            errors.extend(past.refusals_of_unknown_predecessors(&key.stack, &rollback_resources));
            resources_by_stack.insert(key.clone(), rollback_resources);
        }
        errors.extend(past.refusals_of_arrivals(point, log));
    }
    Error::all(errors).map(|()| resources_by_stack)
}

/// Lets each resource that the input names with `--adopt` replace the one that the earlier deploy had.
fn take_given(
    rollback_resources: &mut RollbackResources,
    stack: &Returning,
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

impl Returning {
    /// Returns the type that a resource has in the earlier revision.
    pub fn earlier_type(&self, address: &ResourceAddress) -> Option<&str> {
        let (path, logical_id) = address.parts();
        self.revision.as_ref()?.templates.get(&path)?["Resources"][logical_id.as_str()]["Type"].as_str()
    }

    /// Returns the resources of the earlier deploy, if the history or the record lists them.
    fn listed(&self) -> Option<ResourceIdentities> {
        match self.rolled_back.first() {
            _ if self.revision.is_none() => Some(ResourceIdentities::new()),
            Some((_, first)) => first.found.clone(),
            None => published_resources(&self.record),
        }
    }
}

/// What the rolled-back runs have done to the resource that is now at some stack and logical id.
#[derive(Clone, Debug)]
struct Way {
    /// The place that its logical id had before the rolled-back runs.
    first: ResourceLocation,
    /// The last step of a rolled-back run that has given it a resource.
    last_step: Option<Operation>,
}

/// What the rolled-back runs have planned in the stacks of one region.
struct Past<'p> {
    region: &'p Region,
    stacks: BTreeMap<&'p StackName, &'p Returning>,
    /// The entries in the order of their runs.
    entries: Vec<(&'p StackName, &'p StoredEntry)>,
    /// The places with which a run has done anything, each with its way.
    ways: Vec<(ResourceLocation, Way)>,
    /// The places from which a resource has moved away, and which have got no other since.
    vacant: Vec<ResourceLocation>,
    /// The resources that were to stay in AWS, by the first places of their logical ids.
    left: Vec<(ResourceLocation, &'p Change)>,
    /// The identities of all resources that the stacks own.
    owned: BTreeSet<String>,
}

fn hint_of_earlier_move(run: &str) -> String {
    format!("the move began in an earlier deploy; to undo that too, run {}", super::before_run([], run))
}

fn location(stack: &StackName, address: &ResourceAddress) -> ResourceLocation {
    ResourceLocation::new(stack, address)
}

impl<'p> Past<'p> {
    fn from_stacks(region: &'p Region, stacks: BTreeMap<&'p StackName, &'p Returning>) -> Self {
        let mut entries = Vec::new();
        let mut owned = BTreeSet::new();
        for (name, stack) in &stacks {
            entries.extend(stack.rolled_back.iter().map(|(key, entry)| (key.at, *name, entry)));
            let states = stack.record.resource_states().chain(stack.record.pending_resources());
            owned.extend(
                states
                    .filter(|(_, state)| state.destination().is_none())
                    .map(|(_, state)| identity_of(state)),
            );
        }
        entries.sort_by_key(|(at, ..)| *at);
        let entries = entries.into_iter().map(|(_, name, entry)| (name, entry)).collect();
        let mut past =
            Self { region, stacks, entries, ways: Vec::new(), vacant: Vec::new(), left: Vec::new(), owned };
        for (name, stored) in past.entries.clone() {
            past.follow(name, stored);
        }
        past
    }

    fn way(&self, now: &ResourceLocation) -> Way {
        let found = self.ways.iter().find(|(location, _)| location == now);
        found.map_or_else(|| Way { first: now.clone(), last_step: None }, |(_, way)| way.clone())
    }

    fn set_way(&mut self, now: ResourceLocation, way: Way) {
        self.ways.retain(|(location, _)| *location != now);
        self.vacant.retain(|location| *location != now);
        self.ways.push((now, way));
    }

    fn follow(&mut self, stack: &StackName, stored: &'p StoredEntry) {
        for Moved { from, to } in &stored.entry.moves {
            // Each run lists a move until one has succeeded.
            if !self.vacant.contains(from) {
                self.vacant.push(from.clone());
                let way = self.way(from);
                self.ways.retain(|(location, _)| location != from);
                self.set_way(to.clone(), way);
            }
        }
        for change in &stored.entry.changes {
            let now = location(stack, ResourceAddress::borrowed(&change.logical_id));
            let way = self.way(&now);
            // After a rolled-back run has put another resource here, the retained one is no longer that of the
            // earlier deploy.
            if change.retained.is_some() && way.last_step.is_none() {
                self.left.push((way.first.clone(), change));
            }
            if matches!(change.operation, Operation::Create | Operation::Replace | Operation::Adopt) {
                self.set_way(now, Way { last_step: Some(change.operation), ..way });
            }
        }
    }

    fn has_moves(&self) -> bool {
        // A resource with a fixed name may have been deleted in one stack, and created in another. Only a move can free its name.
        let mut homes = BTreeMap::new();
        for (name, stack) in &self.stacks {
            homes.extend(stack.listed().into_iter().flatten().map(|(_, identity)| (identity, *name)));
        }
        let is_elsewhere = |(now, state, _): (ResourceLocation, &ResourceState, Way)| {
            homes.get(&identity_of(state)).is_some_and(|home| **home != now.stack)
        };
        self.current().any(is_elsewhere)
            || self.entries.iter().any(|(_, stored)| !stored.entry.moves.is_empty())
            || self.stacks.values().any(|stack| stack.record.has_unfinished_moves())
    }

    /// Returns the resources on record, each with its place and its way.
    fn current(&self) -> impl Iterator<Item = (ResourceLocation, &'p ResourceState, Way)> {
        let of = |(name, stack): (&&'p StackName, &&'p Returning)| {
            let states = stack.record.resource_states().filter(|(_, state)| state.type_name() != NESTED);
            states
                .map(|(id, state)| (location(name, id), state, self.way(&location(name, id))))
                .collect::<Vec<_>>()
        };
        self.stacks.iter().flat_map(of)
    }

    /// Returns the resources that a stack had in the earlier deploy.
    fn resources(&self, name: &StackName, stack: &Returning) -> ResourceIdentities {
        if let Some(listed) = stack.listed() {
            return listed;
        }
        // Without a list, only a resource that no rolled-back run has created, replaced or adopted is certain to
        // be the earlier one.
        let mut resources = ResourceIdentities::new();
        for (_, state, way) in
            self.current().filter(|(_, _, way)| way.first.stack == *name && way.last_step.is_none())
        {
            if stack.earlier_type(way.first.address()) == Some(state.type_name()) {
                resources.insert(way.first.address().clone(), identity_of(state));
            }
        }
        resources
    }

    /// Returns the last thing that a run has planned for a resource which leaves a stack. What became of it in its new stack counts
    /// more than its move.
    fn removal(&self, identity: &str) -> Option<&'p Removal> {
        let all = || self.entries.iter().rev().filter_map(|(_, stored)| stored.removed.get(identity));
        all().find(
            |removal| !matches!(removal, Removal::Moved { to, .. } if self.stacks.contains_key(&to.stack)),
        )
    }

    fn has_history(&self, name: &StackName, log: &Log) -> bool {
        log.histories.contains_key(&RecordKey::new(name.clone(), self.region.clone()))
    }

    /// Returns the resources of the earlier deploy that have left the records and stayed in AWS, by their ids.
    fn retained(
        &self,
        name: &StackName,
        resources: &ResourceIdentities,
        log: &Log,
    ) -> BTreeMap<ResourceAddress, ResourceState> {
        let mut retained = BTreeMap::new();
        for (id, identity) in resources.iter().filter(|(_, identity)| !self.owned.contains(*identity)) {
            let state = match self.removal(identity) {
                Some(Removal::Retained(state)) => state,
                // The destroy of its new stack has left no trace of what became of it, so the plan looks for it.
                Some(Removal::Moved { to, state: Some(state) }) if !self.has_history(&to.stack, log) => state,
                _ => continue,
            };
            let mut state = (**state).clone();
            // A resource that has remained in an adopted stack of CloudFormation leaves that stack when it is retained.
            if Address::from_state(&state).is_some() {
                state.leave_stack();
            }
            retained.insert(id.clone(), state);
        }
        // Old history entries list no resources. Their planned changes still give the physical ids of the
        // retained ones.
        let Some(stack) = self.stacks.get(name).filter(|stack| stack.listed().is_none()) else {
            return retained;
        };
        for (first, change) in self.left.iter().filter(|(first, _)| first.stack == *name) {
            let id = first.address();
            let is_missing = stack.earlier_type(id) == Some(&change.type_name) && !resources.contains_key(id);
            if let Some(physical_id) = change.retained.as_ref()
                && is_missing
            {
                retained
                    .entry(id.clone())
                    .or_insert_with(|| ResourceState::new(&change.type_name, physical_id));
            }
        }
        retained
    }

    /// Returns the identities of the resources of a stack that a rolled-back run has created, and whose states do not say so.
    fn created(&self, name: &StackName) -> BTreeSet<String> {
        let is_created = |way: &Way| matches!(way.last_step, Some(Operation::Create | Operation::Replace));
        let unknown = self.current().filter(|(now, state, _)| now.stack == *name && state.origin().is_none());
        unknown.filter(|(.., way)| is_created(way)).map(|(_, state, _)| identity_of(state)).collect()
    }

    /// Refuses the rollback for each resource that has moved to a stack outside of it, and would be created a
    /// second time.
    fn refusals_of_departures(
        &self,
        name: &StackName,
        rollback_resources: &RollbackResources,
        log: &Log,
    ) -> Vec<Error> {
        let mut errors = Vec::new();
        for (id, identity) in
            rollback_resources.resources.iter().filter(|(_, identity)| !self.owned.contains(*identity))
        {
            let Some(Removal::Moved { to, .. }) = self.removal(identity) else { continue };
            let is_attachment = |stack: &&Returning| {
                stack.earlier_type(id).is_some_and(|type_name| facts(type_name).identity.is_attachment)
            };
            if self.has_history(&to.stack, log)
                && !rollback_resources.retained.contains_key(id)
                && !self.stacks.get(name).is_some_and(is_attachment)
            {
                let message = format!(
                    "the rollback would have to move a resource back: `{}` has moved to `{to}`, and that stack is not part of the \
                     rollback",
                    location(name, id)
                );
                let hint = if let Some(run) = self.last_run_before(&to.stack, &rollback_resources.point, log)
                {
                    hint_of_earlier_move(run)
                } else {
                    let both =
                        [name, &to.stack].map(|stack| RecordKey::new(stack.clone(), self.region.clone()));
                    format!(
                        "roll back both stacks together: {}",
                        NextCommand::rollback_to(&both, &rollback_resources.point.name())
                    )
                };
                errors.push(refusal(message).hint(hint));
            }
        }
        errors
    }

    /// Returns the last run of a stack, if the rollback would have nothing to do in it.
    fn last_run_before<'l>(&self, name: &StackName, point: &RollbackPoint, log: &'l Log) -> Option<&'l str> {
        let key = RecordKey::new(name.clone(), self.region.clone());
        let history = log.histories.get(&key).filter(|history| !point.has_changed(&key, history))?;
        Some(&history.entries.last()?.run)
    }

    /// Returns the last run that has changed a stack and is not rolled back.
    fn last_kept_run<'l>(&self, name: &StackName, point: &RollbackPoint, log: &'l Log) -> Option<&'l str> {
        let key = RecordKey::new(name.clone(), self.region.clone());
        let history = log.histories.get(&key)?;
        Some(&history.entries.iter().rev().nth(point.rolled_back(&key, history).ok()?.len())?.run)
    }

    /// Refuses to remove each resource that has come from a stack which does not take it back. Either that stack is outside of the
    /// rollback, or it had already given the resource up, while the new one had not published it yet.
    fn refusals_of_arrivals(&self, point: &RollbackPoint, log: &Log) -> Vec<Error> {
        let mut errors = Vec::new();
        for (now, state, way) in self.current().filter(|(now, _, way)| way.first.stack != now.stack) {
            let source = self.stacks.get(&way.first.stack);
            let is_disposable = way.last_step.is_some() || snapshot(state.type_name()).is_some();
            if source.is_some_and(|source| is_disposable || source.listed().is_none()) {
                continue;
            }
            let has_place = |stack: &&Returning| stack.earlier_type(now.address()) == Some(state.type_name());
            let is_listed = |stack: &Returning| {
                stack
                    .listed()
                    .is_some_and(|listed| listed.values().any(|listed| *listed == identity_of(state)))
            };
            // What a rolled-back run has created here is no longer the resource that had come.
            let is_created_here = way.last_step == Some(Operation::Create);
            let keeps_place =
                |stack: &&Returning| has_place(stack) && (stack.listed().is_none() || is_created_here);
            let stays = self.stacks.values().copied().any(is_listed)
                || self.stacks.get(&now.stack).is_some_and(keeps_place);
            if stays {
                continue;
            }
            if source.is_some() {
                let message = format!(
                    "the rollback would return to a time when `{now}` was still being moved from `{}`. Afterwards, neither stack \
                     would have the resource",
                    way.first
                );
                let run = self.last_kept_run(&way.first.stack, point, log).unwrap_or("RUN");
                errors.push(refusal(message).hint(hint_of_earlier_move(run)));
            } else {
                let message = format!(
                    "the rollback would have to move a resource back: `{now}` was moved from `{}`, and that stack is not part of \
                     the rollback",
                    way.first
                );
                errors.push(refusal(message).hint(
                    "add that stack to the command, even if it has been renamed since; or deploy the earlier version \
                     of the app with `--moves`",
                ));
            }
        }
        errors
    }

    /// Refuses to replace a resource with data whose predecessor was retained, if the history does not say which one that is.
    fn refusals_of_unknown_predecessors(
        &self,
        name: &StackName,
        rollback_resources: &RollbackResources,
    ) -> Vec<Error> {
        let Some(stack) = self.stacks.get(name).filter(|stack| stack.listed().is_none()) else {
            return Vec::new();
        };
        let mut errors = Vec::new();
        for (_, state, way) in self.current().filter(|(.., way)| way.first.stack == *name) {
            let id = way.first.address();
            let type_name = state.type_name();
            let was_retained = way.last_step == Some(Operation::Replace)
                && holds_data(type_name)
                && replacement_policy(None, state, type_name).retains();
            let is_known = rollback_resources.retained.contains_key(id)
                || stack.record.pending_resources().any(|(other, _)| other == id);
            if was_retained && !is_known && stack.earlier_type(id) == Some(type_name) {
                let message = format!(
                    "`{}` was replaced and the earlier {type_name} was retained; the rollback needs the physical id of \
                     the retained one, which cdkd did not save",
                    way.first
                );
                let hint = format!(
                    "look up the physical id in AWS, and add `--adopt {name}:{id}=ID`; to keep the current resource, \
                     give the id of that resource"
                );
                errors.push(refusal(message).hint(hint));
            }
        }
        errors
    }
}
