//! Decides which resources *move* to another logical id or stack, instead of being deleted and created (requirement
//! P33). A move changes only the state records, not the resource in AWS.
//!
//! A [`Mover`] has copies of the records of a run, and makes each move in them as soon as it is decided. References
//! to the moved resource then resolve, so the resources that use it can be compared in the next round. Moves come
//! from a rollback, from an earlier run that was interrupted, from mapping files (`requested`), and from finding
//! equal resources (`equal`).
//!
//! The function `resolve` decides the moves, `save-state` writes them to the real records with [`changes`], and
//! `lifecycle::between_stacks::moves` protects the resources in between. `former` handles renamed stacks.
//!
//! The order of calls is: [`Mover::new`], [`Mover::take_input`], [`Mover::add_partner`] for each partner,
//! [`Mover::move_listed`], the rounds of `equal`, and at last [`Mover::account_for_entries`] and [`Mover::refusals`].
//!
//! Until a move between stacks is finished, the old record has a *departure* (a pending delete that names the
//! destination), and the state in the new record has an *arrival* (which names the origin).

pub mod changes;
mod equal;
pub mod expiring_stacks;
pub mod former;
pub mod mapping;
mod owners;
pub mod paths;
mod requested;
#[cfg(test)]
mod tests;
mod undone;
pub mod unfinished;
mod unmade;

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};

pub use self::equal::Ambiguity;
pub use self::equal::Newcomer;
use self::mapping::Mapping;
pub use self::undone::reversed_moves;
pub use self::unmade::UnmadeEntries;
use crate::address::{ResourceAddress, StackPath};
use crate::assembly::manifests::metadata::DO_NOT_REFACTOR;
use crate::error::{Code, Error, Result};
use crate::name::{PhysicalId, RecordKey, Region, ResourceType, StackName};
use crate::provider::single_resource_stack;
use crate::resource_types::holds_data;
use crate::run::StackReason;
use crate::run::rollback::moves::{Misplaced, RestoredStack, moves_back};
use crate::run::stack::UnplannedStack;
use crate::safeguard::Safeguard;
use crate::stack_plan::changes::snapshots::has_sources;
use crate::stack_plan::rollback::resources::ResourceIdentities;
use crate::stack_plan::{Operation, Plan, identity, is_wanted_in};
use crate::state::tree::NESTED;
use crate::state::{PendingDelete, Record, ResourceLocation, ResourceState};
use crate::template::Template;

/// The move of one deployed resource to another logical id or stack of its region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Move {
    pub region: Region,
    pub from: ResourceLocation,
    pub to: ResourceLocation,
    #[serde(rename = "type")]
    pub type_name: ResourceType,
    pub physical_id: PhysicalId,
    /// The `AWS::StackId` of each nested stack that encloses the destination, by its path.
    #[serde(default, skip_serializing_if = "IndexMap::is_empty")]
    pub nested: IndexMap<StackPath, String>,
    /// Whether a resource that is already at the destination has to make room. It then becomes a pending delete.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub displaces: bool,
}

impl Move {
    pub fn leaves(&self, key: &RecordKey) -> bool {
        self.region == key.region && self.from.stack == key.stack
    }

    pub fn enters(&self, key: &RecordKey) -> bool {
        self.region == key.region && self.to.stack == key.stack
    }

    /// Returns the move that reverses this one. It displaces any resource that the run has created at the old
    /// location and retained.
    #[must_use]
    pub fn reversed(&self) -> Self {
        Self {
            from: self.to.clone(),
            to: self.from.clone(),
            nested: IndexMap::new(),
            displaces: true,
            ..self.clone()
        }
    }

    /// Whether the resource moves to another stack.
    fn crosses(&self) -> bool {
        self.from.stack != self.to.stack
    }

    /// Whether both moves have the same source or the same destination.
    fn overlaps(&self, other: &Self) -> bool {
        self.region == other.region && (self.from == other.from || self.to == other.to)
    }

    /// Returns the move in the form in which plans show it.
    pub fn shown(&self) -> crate::stack_plan::view::MoveView {
        crate::stack_plan::view::MoveView {
            from: (&self.from).into(),
            to: (&self.to).into(),
            type_name: self.type_name.to_string(),
            physical_id: self.physical_id.to_string(),
        }
    }

    /// Refuses a move to another stack if the same deploy replaces the resource. Its former stack may still use it.
    ///
    /// A [snapshot](crate::stack_plan::changes::snapshots), such as a Lambda version, is exempt. It has to follow its
    /// source, which may change as it moves. The clean-up deletes the old snapshot once the former stack has given it
    /// up.
    pub fn check(&self, plan: &Plan) -> Result<()> {
        if !self.crosses() || !self.enters(&plan.key) || has_sources(&self.type_name) {
            return Ok(());
        }

        let Some(step) = plan.applies.iter().find(|step| step.id == self.to.address()) else {
            return Ok(());
        };
        let outcome = match (step.operation, &step.before) {
            (Operation::Replace, _) => "would",
            (Operation::Update, Some(before)) if is_bound_to_its_place(before, &step.desired) => "may",
            _ => return Ok(()),
        };

        let why =
            format!("the same deploy changes {}, which {outcome} replace the resource", step.why.join(", "));
        Err(refused(&self.from, &self.to, &why)
            .hint("move the resource unchanged first, and change it in the next deploy"))
    }
}

/// Whether a resource without data gets properties that may need a replacement, as an EventBridge rule does on
/// another event bus. Such a resource cannot move: it has to be deleted in its own stack, before its dependencies
/// there. For a resource with data, the update is worth a try.
fn is_bound_to_its_place(state: &ResourceState, desired: &serde_json::Value) -> bool {
    let type_name = state.type_name();
    !holds_data(type_name)
        && crate::schema::lookup(type_name)
            .is_some_and(|schema| schema.may_replace(state.properties(), desired))
}

fn refused(from: &ResourceLocation, to: &ResourceLocation, why: &str) -> Error {
    Error::new(Code::CannotMove, format!("`{from}` cannot move to `{to}`, because {why}"))
}

/// Returns the error for a resource that would be created again while its move to another stack is not finished.
pub(crate) fn old_id_in_use(from: &ResourceLocation, to: &ResourceLocation) -> Error {
    let message = format!(
        "`{from}` cannot be created yet: an earlier deploy began to move the resource with that logical id to `{to}`, \
         and the move is not finished"
    );
    let hint = format!(
        "deploy `{}` and `{}` together, with only one of the two resources in the app; add the other in a later deploy",
        from.stack, to.stack
    );
    Error::new(Code::CannotMove, message).hint(hint)
}

/// The outcome of planning the moves of a run.
#[derive(Debug, Default)]
pub struct Moves {
    /// The moves that the run makes.
    pub decided: Vec<Move>,
    /// Only in a dry run: the moves that `--moves auto` would add.
    pub offered: Vec<Move>,
    pub ambiguities: Vec<Ambiguity>,
    /// The errors that refuse the run, regardless of the plans of its stacks.
    pub refusals: Vec<Error>,
    pub unmade: UnmadeEntries,
}

impl Moves {
    /// Whether a resource leaves a stack or enters it.
    pub fn involve(&self, key: &RecordKey) -> bool {
        self.decided.iter().any(|moved| moved.leaves(key) || moved.enters(key))
    }

    /// Returns the notes to show with a stack about the entries of mapping files that the run skips.
    pub fn notes(&self, key: &RecordKey) -> Vec<String> {
        self.unmade.notes.get(key).cloned().unwrap_or_default()
    }

    /// Returns all refusals, once the stacks are planned.
    pub(crate) fn refusals_of<'p>(&self, plans: impl Iterator<Item = &'p Plan> + Clone) -> Vec<Error> {
        let replaced =
            plans.clone().flat_map(|plan| self.decided.iter().filter_map(|moved| moved.check(plan).err()));
        let doubtful = plans.flat_map(|plan| self.unmade.check(plan));
        replaced.chain(doubtful).chain(self.refusals.iter().cloned()).collect()
    }
}

/// A stack of the run, with a copy of its record in which the moves are made.
#[derive(Clone, Debug)]
struct MovingStack {
    key: RecordKey,
    reason: StackReason,
    /// The CDK stage of the stack. It is `None` if the stack is deployed with the template of its last deploy.
    stage: Option<String>,
    /// The new name of a stack that a mapping file renames as a whole.
    successor: Option<StackName>,
    /// The old and new ids of the resources that move only if a mapping file says so. They include the resources
    /// behind retired exports (exports that have left the template, but stay for their importers).
    pinned: BTreeSet<ResourceAddress>,
    record: Record,
    /// The types of the resources that the templates have, by their ids.
    wanted: IndexMap<ResourceAddress, ResourceType>,
    /// The `AWS::StackId` of each nested stack, by its path.
    nested: IndexMap<StackPath, String>,
    /// The resources whose move to another stack was interrupted before they arrived, by their old ids. The
    /// templates no longer have these ids.
    strays: Vec<(ResourceAddress, ResourceState)>,
    /// In a rollback, the resources that the stack had at the point to which it returns.
    earlier_resources: Option<ResourceIdentities>,
}

impl MovingStack {
    fn new(stack: &UnplannedStack) -> Result<Self> {
        let tree = stack.tree()?;
        let config = &stack.stack.inputs.config;

        let mut wanted = IndexMap::new();
        for id in tree.dependencies()?.into_keys().filter(|id| is_wanted_in(&tree, id)) {
            let type_name = tree.resource(&id).map(|(_, resource)| resource.type_name.clone());
            if let Some(type_name) = type_name {
                wanted.insert(id, type_name);
            }
        }

        let retired = if Safeguard::PinRetiredResources.is_on() {
            stack.record.retired_exports()
        } else {
            BTreeMap::new()
        };
        let new_templates = tree.stacks().map(|(path, stack)| (path, &*stack.template));
        let pinned_ids = new_templates
            .chain(stack.deployed.templates.iter())
            .flat_map(|(path, template)| pinned(path, template))
            .chain(config.do_not_refactor.iter().cloned())
            .chain(retired.into_values().flatten())
            .collect();

        // The assembly does not know the stage of a stack that has left the app.
        let stage = config.app.as_ref().map_or(&config.stage, |app| &app.stage);
        let nested = tree.stacks().map(|(path, stack)| (path.to_owned(), stack.pseudo.stack_id.clone()));

        Ok(Self {
            key: stack.key().clone(),
            reason: config.reason,
            stage: config.repeated_revision.is_none().then(|| stage.clone()),
            successor: None,
            pinned: pinned_ids,
            record: stack.record.clone(),
            wanted,
            nested: nested.collect(),
            strays: Vec::new(),
            earlier_resources: stack.rollback_resources().map(|rollback| rollback.resources.clone()),
        })
    }

    fn location(&self, address: &ResourceAddress) -> ResourceLocation {
        ResourceLocation::new(&self.key.stack, address)
    }

    /// Returns what a rollback has to know of the stack, if the run is one.
    fn in_rollback(&self) -> Option<RestoredStack<'_>> {
        let earlier_resources = self.earlier_resources.as_ref()?;
        Some(RestoredStack { key: &self.key, record: &self.record, wanted: &self.wanted, earlier_resources })
    }

    /// Returns the recorded resources that the templates no longer have. Each is deleted unless it moves.
    fn leavers(&self) -> impl Iterator<Item = (&ResourceAddress, ResourceState)> {
        let gone = self.record.addresses().filter(|id| !self.wanted.contains_key(*id));
        let strays = self.strays.iter().map(|(id, state)| (id, state.clone()));
        gone.filter_map(|id| Some((id, self.record.resource(id)?))).chain(strays)
    }

    /// Returns the type of the resource at `address`, if the templates have it and the record does not. Such a
    /// *vacancy* is filled by a create, unless a resource moves there.
    fn vacancy(&self, address: &ResourceAddress) -> Option<&ResourceType> {
        if self.record.view(address).is_some() { None } else { self.wanted.get(address) }
    }
}

/// The stacks of a run, with the moves that have been decided so far.
#[derive(Clone, Debug)]
pub struct Mover {
    stacks: Vec<MovingStack>,
    /// The records of stacks outside of the run that take part in unfinished or listed moves.
    partners: Vec<(RecordKey, Record)>,
    /// The entries of the mapping files, once for each region of the run.
    mappings: Vec<(Mapping, Region)>,
    /// Whether equal resources move although no mapping file lists them.
    pub is_auto: bool,
    /// The moves that have been made in the copies of the records so far.
    pub moves: Vec<Move>,
    /// The groups of equal resources for which the last round could not decide the moves.
    pub ambiguities: Vec<Ambiguity>,
    /// The moves of equal resources that something prevents, each with the reason.
    blocked: Vec<(Move, String)>,
    /// The moves of equal resources that can be decided only with the plans; see [owners].
    postponed: Vec<Move>,
    /// The errors about the resources with data that a rollback cannot move back.
    unrestored: Vec<Error>,
}

impl Mover {
    /// Creates a mover, and makes the moves of a rollback and those that earlier runs have not finished. An
    /// unfinished move is completed or reversed, depending on where the templates have the resource now.
    pub fn new(stacks: &[UnplannedStack]) -> Result<Self> {
        let stacks = stacks.iter().map(MovingStack::new).collect::<Result<_>>()?;
        let mut mover = Self {
            stacks,
            partners: Vec::new(),
            mappings: Vec::new(),
            is_auto: false,
            moves: Vec::new(),
            ambiguities: Vec::new(),
            blocked: Vec::new(),
            postponed: Vec::new(),
            unrestored: Vec::new(),
        };

        mover.move_back();
        if Safeguard::ResumeMoves.is_on() {
            mover.make(mover.moves_to_resume());
        }
        mover.update_strays();
        Ok(mover)
    }

    /// Makes the moves with which a rollback returns resources to their earlier locations.
    fn move_back(&mut self) {
        let stacks: Vec<_> = self.stacks.iter().map(MovingStack::in_rollback).collect();
        let mut moves = Vec::new();
        let mut errors = Vec::new();

        for back in moves_back(&stacks) {
            let source = &self.stacks[back.from.stack];
            let target = &self.stacks[back.to_stack];
            let Misplaced { address, state, .. } = back.from;

            if let Some(why) = back.obstacle().or_else(|| self.obstacle(source, address, state, target)) {
                errors.extend(back.refusal(&target.key, &why));
            } else {
                let described = describe(source, address, target, back.to_address, state);
                moves.push(Move { displaces: back.displaces, ..described });
            }
        }

        self.unrestored = errors;
        self.make(moves);
    }

    /// Returns the stacks outside of the run whose records are needed: the destinations of unfinished moves, the
    /// former stacks of resources that may move again, and the stacks that a mapping file names together with a stack
    /// of the run.
    pub fn partners(&self) -> Vec<RecordKey> {
        let partners_of = |stack: &MovingStack| {
            let names: Vec<_> = stack.leavers().filter_map(|(_, state)| state.former_stack()).collect();
            let region = stack.key.region.clone();
            names
                .into_iter()
                .chain(stack.record.departures().into_iter().map(|(_, to)| to.stack))
                .map(move |name| RecordKey::new(name, region.clone()))
        };

        let mut keys: BTreeSet<RecordKey> = self.stacks.iter().flat_map(partners_of).collect();
        for (mapping, region) in &self.mappings {
            for entry in mapping.own.iter().chain(mapping.foreign.iter().map(|(entry, _)| entry)) {
                let locations = [&entry.from, &entry.to];
                if locations.iter().any(|location| self.stack(region, location).is_some()) {
                    keys.extend(
                        locations.map(|location| RecordKey::new(location.stack.clone(), region.clone())),
                    );
                }
            }
        }
        keys.into_iter().filter(|key| self.stacks.iter().all(|stack| stack.key != *key)).collect()
    }

    /// Adds the record of one of the [partners](Self::partners).
    pub fn add_partner(&mut self, key: RecordKey, record: Record) {
        self.partners.push((key, record));
        self.update_strays();
    }

    /// Returns the record of a stack of the run, or of a partner.
    fn record_of(&self, stack: &StackName, region: &Region) -> Option<&Record> {
        let in_run = self.stacks.iter().map(|stack| (&stack.key, &stack.record));
        let mut records = in_run.chain(self.partners.iter().map(|(key, record)| (key, record)));
        records.find(|(key, _)| key.stack == *stack && key.region == *region).map(|(_, record)| record)
    }

    /// Updates the `strays` of all stacks.
    fn update_strays(&mut self) {
        let strays_of = |stack: &MovingStack| {
            let has_arrived = |state: &ResourceState, to: &ResourceLocation| {
                // The resource may have come back under another id, in a run that died before it could remove the
                // departure.
                stack.record.owns(state)
                    || self
                        .record_of(&to.stack, &stack.key.region)
                        .is_some_and(|destination| destination.owns(state))
            };

            let left = stack.record.departures().into_iter().filter(|(left, to)| {
                !stack.wanted.contains_key(left.address()) && !has_arrived(&left.state, to)
            });
            left.map(|(left, _)| (left.address().clone(), left.state)).collect()
        };
        let strays: Vec<_> = self.stacks.iter().map(strays_of).collect();

        for (stack, strays) in self.stacks.iter_mut().zip(strays) {
            stack.strays = strays;
        }
    }

    /// Returns an error for each resource with data that should move but cannot, because the deploy would delete it
    /// or leave it without an owner. `allowed` names the resources whose data may be lost.
    pub fn refusals(&self, allowed: &[String]) -> Vec<Error> {
        let is_guarded = |type_name: &ResourceType, from: &ResourceLocation| {
            holds_data(type_name) && !allowed.contains(&from.to_string())
        };
        let allow_loss_hint = |from: &ResourceLocation| {
            format!("or allow the loss of its data with `--allow-data-loss {from}`")
        };

        let mut errors: Vec<Error> =
            self.ambiguities.iter().filter_map(|ambiguity| ambiguity.refusal(allowed)).collect();
        for (Move { from, to, .. }, why) in
            self.blocked.iter().filter(|(moved, _)| is_guarded(&moved.type_name, &moved.from))
        {
            errors.push(
                refused(from, to, why)
                    .hint(format!("first deploy the app without this move, {}", allow_loss_hint(from))),
            );
        }

        for stack in &self.stacks {
            let strays =
                stack.strays.iter().filter(|(id, state)| is_guarded(state.type_name(), &stack.location(id)));
            errors.extend(strays.filter_map(|(id, state)| {
                let from = stack.location(id);
                let to = state.destination()?;
                let hint = format!(
                    "deploy the old and the new stack together, and list the move with `--moves FILE`, {}",
                    allow_loss_hint(&from)
                );
                let message =
                    format!("an earlier deploy began to move `{from}` to `{to}`, but did not finish. This deploy does not complete \
                         the move, and could lose the resource");
                Some(Error::new(Code::CannotMove, message).hint(hint))
            }));
        }

        errors.extend(self.unrestored.iter().cloned());
        errors.extend(self.refusals_of_former_stacks(allowed));
        errors.extend(self.stacks.iter().flat_map(|stack| self.refusals_of_old_ids(stack)));
        errors
    }

    /// Refuses a template that reuses the logical id of a resource whose move to another stack is not finished,
    /// unless that resource moves back.
    fn refusals_of_old_ids(&self, stack: &MovingStack) -> Vec<Error> {
        if stack.reason.leaves() || stack.stage.is_none() {
            return Vec::new();
        }
        let refusal = |(left, to): (PendingDelete, ResourceLocation)| {
            let has_arrived = self.record_of(&to.stack, &stack.key.region)?.owns(&left.state);
            let is_created = stack.vacancy(left.address()).is_some();
            let is_displaced =
                stack.in_rollback().is_some_and(|stack| stack.is_displaced(left.address(), &left.state));
            (has_arrived && is_created && !is_displaced)
                .then(|| old_id_in_use(&stack.location(left.address()), &to))
        };
        stack.record.departures().into_iter().filter_map(refusal).collect()
    }

    /// Returns the records after the moves, in the order of the stacks.
    pub fn records(&self) -> impl Iterator<Item = &Record> {
        self.stacks.iter().map(|stack| &stack.record)
    }

    /// Returns the moves that complete or reverse the interrupted moves of earlier runs.
    fn moves_to_resume(&self) -> Vec<Move> {
        let mut moves = Vec::new();
        for stack in &self.stacks {
            // The new stack may be deployed already. The move is unfinished as long as the old stack has the
            // departure.
            let origin_from_departure = |state: &ResourceState| {
                let former = state.former_stack()?;
                let departures = self.record_of(&former, &stack.key.region)?.departures();
                let (left, _) = departures.into_iter().find(|(left, _)| left.state.has_same_id(state))?;
                Some(ResourceLocation::new(&former, left.address()))
            };

            // An interrupted move can end in two ways. It is reversed if the templates no longer have the new id, and
            // it is completed if the resource has left but not arrived.
            let to_reverse = stack.leavers().filter_map(|(id, state)| {
                let from =
                    state.arrival().map(|arrival| arrival.from).or_else(|| origin_from_departure(&state))?;
                Some((id.to_owned(), from, state))
            });

            let to_complete = stack
                .record
                .departures()
                .into_iter()
                .map(|(left, to)| (left.address().clone(), to, left.state));
            for (id, to, state) in to_reverse.chain(to_complete) {
                let Some(target) = self.stack(&stack.key.region, &to) else { continue };

                // Only the states in `to_complete` have a destination. Such a move is completed only if the resource
                // has not arrived, and the old stack does not want it back.
                let is_unfinished = state.destination().is_none()
                    || !target.record.owns(&state) && !stack.wanted.contains_key(&id);
                let is_taken =
                    moves.iter().any(|moved: &Move| moved.to == to && moved.region == stack.key.region);
                if is_unfinished
                    && !is_taken
                    && target.vacancy(to.address()) == Some(state.type_name())
                    && is_confirmed(&state)
                {
                    moves.push(describe(stack, &id, target, to.address(), &state));
                }
            }
        }
        moves
    }

    /// Returns the stack of the run that a location is in, or `None` for a stack outside of the run.
    fn stack(&self, region: &Region, location: &ResourceLocation) -> Option<&MovingStack> {
        self.stacks.iter().find(|stack| stack.key.region == *region && stack.key.stack == location.stack)
    }

    /// Returns the reason why a resource cannot move from `source` to `target`, if there is one.
    fn obstacle(
        &self,
        source: &MovingStack,
        address: &ResourceAddress,
        state: &ResourceState,
        target: &MovingStack,
    ) -> Option<String> {
        if state.type_name() == NESTED {
            return Some("it is a nested stack, and only the resources in it can move".to_owned());
        }

        if single_resource_stack::known_name(state.type_name(), state.properties()).is_some() {
            return Some("its EC2 instances are configured with the name of its current stack".to_owned());
        }

        if !is_confirmed(state) {
            return Some("an earlier deploy stopped while it was changing the resource".to_owned());
        }

        // The remaining obstacles concern which stack owns the resource, and a rename within a stack does not
        // change that.
        if source.key == target.key {
            return None;
        }

        let identities = identity::identities(address, state);
        let is_same_physical_resource = |other: &ResourceAddress, state: &ResourceState| {
            other != address && !identity::identities(other, state).is_disjoint(&identities)
        };
        if let Some((other, _)) =
            source.record.resource_states().find(|(other, state)| is_same_physical_resource(other, state))
        {
            return Some(format!("`{other}` refers to the same physical resource"));
        }

        // A resource cannot move on to a third stack while its previous move is unfinished.
        let former = state.former_stack().filter(|former| *former != target.key.stack)?;
        let is_unfinished = self.record_of(&former, &source.key.region)?.has_departure_of(state);
        is_unfinished.then(|| {
            format!(
                "its earlier move from the stack `{former}` is not finished. That takes a deploy of both \
             stacks, without the new move"
            )
        })
    }

    /// Adds moves, and makes them in the copies of the records.
    fn make(&mut self, moves: Vec<Move>) {
        if moves.is_empty() {
            return;
        }

        self.moves.extend(moves);
        // Passing the earlier moves again does no harm, because a move that is made yields no change.
        for MovingStack { key, record, .. } in &mut self.stacks {
            for change in changes::departures(key, record, &self.moves) {
                change.apply(record);
            }
        }

        let in_transit: Vec<_> = self
            .stacks
            .iter()
            .flat_map(|moving| changes::in_transit(&moving.key, &moving.record, &self.moves))
            .collect();
        for MovingStack { key, record, .. } in &mut self.stacks {
            for change in changes::arrivals(key, record, &in_transit, &self.moves) {
                change.apply(record);
            }
        }
        self.update_strays();
    }
}

/// Returns the ids of the resources that the template at a path excludes from moves.
fn pinned(path: &StackPath, template: &Template) -> Vec<ResourceAddress> {
    let marked = template.resources.iter().filter(|(_, resource)| resource.metadata[DO_NOT_REFACTOR] == true);
    marked.map(|(logical_id, _)| path.join(logical_id)).collect()
}

/// Whether the resource is known to exist as its state describes it.
fn is_confirmed(state: &ResourceState) -> bool {
    !state.is_unfinished() && !state.is_doubtful()
}

/// Builds the move of a resource from `source` to `target`.
fn describe(
    source: &MovingStack,
    from: &ResourceAddress,
    target: &MovingStack,
    to: &ResourceAddress,
    state: &ResourceState,
) -> Move {
    Move {
        region: source.key.region.clone(),
        from: source.location(from),
        to: target.location(to),
        type_name: state.type_name().to_owned(),
        physical_id: state.id().to_owned(),
        nested: to
            .ancestors()
            .filter_map(|stack| {
                Some((stack.nested_stack(), target.nested.get(&stack.nested_stack())?.clone()))
            })
            .collect(),
        displaces: false,
    }
}
