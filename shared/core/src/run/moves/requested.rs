//! Makes the moves that the user has listed in the mapping files of `--moves`.
//!
//! An entry such as `"Old.Table": "New.Table"` gives a deployed resource another logical id or stack in the state
//! records, so that the deploy does not delete and create it. Each entry is checked against the records and the
//! templates.

use std::collections::BTreeSet;

use super::mapping::{Entry, Mapping};
use super::{Move, Mover, MovingStack, build_move, refused};
use crate::address::ResourceAddress;
use crate::error::{Result, nearest};
use crate::input::moves::MoveResources;
use crate::name::{Account, Region};
use crate::resource_types::snapshot;
use crate::stack_plan::changes::snapshots::has_hashed_id;
use crate::state::tree::NESTED;
use crate::state::{ResourceLocation, ResourceState};

impl Mover {
    /// Reads the requested moves from the input. The [partners](Self::partners) then include the stacks that the
    /// mapping files name.
    ///
    /// # Errors
    /// Returns `InvalidInput` for a malformed entry.
    pub fn take_input(&mut self, requested_moves: &MoveResources, account: &Account) -> Result<()> {
        self.is_auto = requested_moves.auto;
        let regions: BTreeSet<Region> = self.stacks.iter().map(|stack| stack.key.region.clone()).collect();
        for region in regions {
            self.mappings.push((Mapping::new(requested_moves, account, &region)?, region));
        }
        Ok(())
    }

    /// Moves the listed resources whose old ids the templates no longer have. [`Self::check_unmade_entries`] checks
    /// the other entries.
    ///
    /// # Errors
    /// Returns `CannotMove` for a move that cannot be made. The deploy would otherwise delete the resource.
    pub fn move_listed(&mut self) -> Result<()> {
        let mut moves: Vec<Move> = Vec::new();
        let mut renamed_stacks = Vec::new();
        for (mapping, region) in &self.mappings {
            for entry in &mapping.own {
                let to = self.destination(mapping, region, entry);
                // A stack outside of the run cannot give up a resource. `check_unmade_entries` deals with its entries.
                let Some(source) = self.stack_in_run(region, &entry.from) else { continue };
                if entry.renames_stack() {
                    // The rename of a stack makes no move here. `move_equal` later pairs the resources of the two
                    // stacks, once `renamed_to` is set.
                    if source.reason.leaves() && self.stack_in_run(region, &to).is_some() {
                        renamed_stacks.push((source.key.clone(), to.stack));
                    }
                    continue;
                }

                let is_listed = |address: &ResourceAddress| {
                    mapping.own.iter().any(|entry| entry.from == source.location(address))
                };
                for new_move in self.moves_for_entry(source, entry.from.address(), &to, is_listed)? {
                    add_unless_conflicting(&mut moves, new_move)?;
                }
            }
        }

        for (key, new_name) in renamed_stacks {
            for stack in self.stacks.iter_mut().filter(|stack| stack.key == key) {
                stack.renamed_to = Some(new_name.clone());
            }
        }
        self.make_moves(moves);
        Ok(())
    }

    /// Returns where an entry leads: the first location in its chain of moves that the templates of the run have.
    pub(super) fn destination(&self, mapping: &Mapping, region: &Region, entry: &Entry) -> ResourceLocation {
        mapping.destination(entry, |location| self.is_in_templates(region, location))
    }

    /// Whether the templates of the run have a location. For the location of a whole stack, any resource will do.
    fn is_in_templates(&self, region: &Region, location: &ResourceLocation) -> bool {
        let Some(stack) = self.stack_in_run(region, location) else { return false };
        if stack.template_types.contains_key(location.address()) {
            return true;
        }
        let is_whole_stack = location.address().is_empty();
        is_whole_stack && !stack.template_types.is_empty()
    }

    /// Returns the moves for the entry from `address` to `to`. There are none if the resource is not deployed, if the
    /// templates still have its old id, or if only the plans can decide. `is_listed` says whether a resource has an
    /// entry of its own.
    fn moves_for_entry(
        &self,
        source: &MovingStack,
        address: &ResourceAddress,
        to: &ResourceLocation,
        is_listed: impl Fn(&ResourceAddress) -> bool,
    ) -> Result<Vec<Move>> {
        let Some((_, state)) = source.removed_resources().find(|(removed, _)| *removed == address) else {
            return Ok(Vec::new());
        };
        if is_decided_after_plans(address, &state, to) {
            return Ok(Vec::new());
        }

        if state.type_name() == NESTED {
            return self.moves_for_nested_stack(source, address, to, is_listed);
        }
        Ok(vec![self.checked_move(source, address, &state, to)?])
    }

    /// Returns a move for each resource of the nested stack at `address` that the nested stack at `to` also has, except
    /// for those that have an entry of their own.
    fn moves_for_nested_stack(
        &self,
        source: &MovingStack,
        address: &ResourceAddress,
        to: &ResourceLocation,
        is_listed: impl Fn(&ResourceAddress) -> bool,
    ) -> Result<Vec<Move>> {
        let Some(target) = self
            .stack_in_run(&source.key.region, to)
            .filter(|stack| stack.nested_stack_ids.contains_key(to.address().as_str()))
        else {
            return Err(refused(
                &source.location(address),
                to,
                "the selected stacks have no nested stack with the new logical id",
            )
            .hint("correct the new logical id in the mapping file, or list the resources of the nested stack one by one"));
        };

        let mut moves = Vec::new();
        for (old_address, state) in source.removed_resources() {
            // A stack that is nested further down gets no move itself, but the resources inside it do.
            if !old_address.is_inside(address) || state.type_name() == NESTED || is_listed(old_address) {
                continue;
            }

            // The resource keeps its relative address below the new nested stack.
            let Some(relative_address) = old_address.strip_prefix(address.as_str()) else { continue };
            let new_address = ResourceAddress::from(format!("{}{relative_address}", to.address()));
            let new_location = target.location(&new_address);
            if target.template_types.contains_key(&new_address)
                && !is_decided_after_plans(old_address, &state, &new_location)
            {
                moves.push(self.checked_move(source, old_address, &state, &new_location)?);
            }
        }
        Ok(moves)
    }

    /// Returns the move of one resource, or the reason why the entry cannot be followed.
    fn checked_move(
        &self,
        source: &MovingStack,
        address: &ResourceAddress,
        state: &ResourceState,
        to: &ResourceLocation,
    ) -> Result<Move> {
        let from = source.location(address);
        let region = &source.key.region;
        let Some(target) = self.stack_in_run(region, to) else {
            let end_outside_run = to;
            return Err(not_in_run(&from, to, end_outside_run, region));
        };
        // The destination has to be a resource of the same type that the deploy would otherwise create.
        let obstacle = match target.type_to_create(to.address()) {
            Some(type_name) if type_name == state.type_name() => {
                self.obstacle(source, address, state, target)
            }
            Some(type_name) => {
                Some(format!("its type would change from {} to {type_name}", state.type_name()))
            }
            None if target.template_types.contains_key(to.address()) => {
                Some("another resource is already deployed with the new logical id".to_owned())
            }
            None => {
                let hint = match nearest(to.address(), target.template_types.keys()) {
                    Some(near) => format!("did you mean `{near}`?"),
                    None => "correct the new logical id in the mapping file".to_owned(),
                };
                return Err(
                    refused(&from, to, "the template has no resource with the new logical id").hint(hint)
                );
            }
        };

        match obstacle {
            Some(obstacle) => Err(refused(&from, to, &obstacle)
                .hint("correct this move in the mapping file, or remove it from the file")),
            None => Ok(build_move(source, address, target, to.address(), state)),
        }
    }
}

/// Adds a move to `moves`, unless it is there already. Fails if another move has its source or its destination.
fn add_unless_conflicting(moves: &mut Vec<Move>, new_move: Move) -> Result<()> {
    if moves.iter().any(|moved| moved.overlaps(&new_move) && *moved != new_move) {
        let why = "another move has the same source or destination";
        return Err(refused(&new_move.from, &new_move.to, why)
            .hint("list each source and each destination only once in the mapping file"));
    }
    if !moves.contains(&new_move) {
        moves.push(new_move);
    }
    Ok(())
}

/// Whether a listed resource is a snapshot (such as a Lambda version) whose logical id changes or ends with a hash of
/// CDK or SAM. Its entry alone does not move it: `move_after_plans` does so if the plans show that it still matches its
/// sources.
fn is_decided_after_plans(address: &ResourceAddress, state: &ResourceState, to: &ResourceLocation) -> bool {
    let type_name = state.type_name();
    let changes_logical_id = address.logical_id() != to.address().logical_id();
    has_hashed_id(address, type_name) || (snapshot(type_name).is_some() && changes_logical_id)
}

/// Returns the error for a move of which one end, `end_outside_run`, is in a stack that the run does not have.
pub(super) fn not_in_run(
    from: &ResourceLocation,
    to: &ResourceLocation,
    end_outside_run: &ResourceLocation,
    region: &Region,
) -> crate::Error {
    refused(
        from,
        to,
        &format!("the stack `{}` in {region} is not part of this deploy", end_outside_run.stack),
    )
    .hint(format!("deploy `{}` and `{}` together", from.stack, to.stack))
}
