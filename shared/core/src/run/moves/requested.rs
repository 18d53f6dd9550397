//! Makes the moves that mapping files list.

use std::collections::BTreeSet;

use super::mapping::{Entry, Mapping};
use super::{Move, Mover, MovingStack, describe, refused};
use crate::error::{Result, nearest};
use crate::input::moves::MoveResources;
use crate::name::{Account, Region};
use crate::plan::snapshots::has_hashed_id;
use crate::resource_types::snapshot;
use crate::state::tree::{NESTED, is_inside, parts};
use crate::state::{ResourceLocation, ResourceState};

impl Mover {
    /// Takes what an input asks for. The [partners](Self::partners) then include the stacks that its mapping files name.
    ///
    /// # Errors
    /// Returns `InvalidInput` for an entry that names no place.
    pub fn take_input(&mut self, wanted: &MoveResources, account: &Account) -> Result<()> {
        self.is_auto = wanted.auto;
        let regions: BTreeSet<Region> = self.stacks.iter().map(|stack| stack.key.region.clone()).collect();
        for region in regions {
            self.mappings.push((Mapping::new(wanted, account, &region)?, region));
        }
        Ok(())
    }

    /// Moves the listed resources that the templates no longer have. [`Self::account_for_entries`] looks after the other entries.
    ///
    /// # Errors
    /// Returns `CannotMove` for a move that cannot be made. The deploy would otherwise delete the resource.
    pub fn move_listed(&mut self) -> Result<()> {
        let (mut moves, mut successors): (Vec<Move>, _) = Default::default();
        for (mapping, region) in &self.mappings {
            for entry in &mapping.own {
                let to = self.destination(mapping, region, entry);
                let Some(source) = self.stack(region, &entry.from) else { continue };
                if entry.renames_stack() {
                    let is_rename = source.reason.leaves() && self.stack(region, &to).is_some();
                    Vec::extend(&mut successors, is_rename.then(|| (source.key.clone(), to.stack)));
                    continue;
                }
                let is_listed = |id: &str| mapping.own.iter().any(|entry| entry.from == source.place(id));
                for new in self.listed(source, &entry.from.logical_id, &to, is_listed)? {
                    if moves.iter().any(|moved| moved.overlaps(&new) && *moved != new) {
                        return Err(refused(&new.from, &new.to, "another move has one of these places")
                            .hint("name each place once"));
                    }
                    moves.extend((!moves.contains(&new)).then_some(new));
                }
            }
        }
        for (key, name) in successors {
            for stack in self.stacks.iter_mut().filter(|stack| stack.key == key) {
                stack.successor = Some(name.clone());
            }
        }
        self.make(moves);
        Ok(())
    }

    pub(super) fn destination(&self, mapping: &Mapping, region: &Region, entry: &Entry) -> ResourceLocation {
        mapping.destination(entry, |place| {
            self.stack(region, place).is_some_and(|moving| {
                moving.wanted.contains_key(&place.logical_id)
                    || place.logical_id.is_empty() && !moving.wanted.is_empty()
            })
        })
    }

    /// Returns the moves for one entry. A nested stack stands for the resources in it that the new one has too, unless they
    /// are listed themselves.
    fn listed(
        &self,
        source: &MovingStack,
        id: &str,
        to: &ResourceLocation,
        is_listed: impl Fn(&str) -> bool,
    ) -> Result<Vec<Move>> {
        let Some((_, state)) = source.leavers().find(|(leaver, _)| *leaver == id) else {
            return Ok(Vec::new());
        };
        if needs_plan(id, &state, to) {
            return Ok(Vec::new());
        }
        if state.resource_type() != NESTED {
            return Ok(vec![self.checked(source, id, &state, to)?]);
        }
        let Some(target) =
            self.stack(&source.key.region, to).filter(|moving| moving.nested.contains_key(&to.logical_id))
        else {
            return Err(refused(&source.place(id), to, "no template of the run has such a nested stack")
                .hint("write the new logical id, or move the resources in it"));
        };
        let inside =
            source.leavers().filter(|(inner, state)| is_inside(inner, id) && state.resource_type() != NESTED);
        let pairs = inside.filter(|(inner, _)| !is_listed(inner)).filter_map(|(inner, state)| {
            let new = format!("{}{}", to.logical_id, inner.strip_prefix(id)?);
            target.wanted.contains_key(&new).then(|| (inner, state, target.place(&new)))
        });
        pairs
            .filter(|(inner, state, new)| !needs_plan(inner, state, new))
            .map(|(inner, state, new)| self.checked(source, inner, &state, &new))
            .collect()
    }

    fn checked(
        &self,
        source: &MovingStack,
        id: &str,
        state: &ResourceState,
        to: &ResourceLocation,
    ) -> Result<Move> {
        let from = source.place(id);
        let region = &source.key.region;
        let Some(target) = self.stack(region, to) else {
            return Err(not_in_run(&from, to, to, region));
        };
        let why = match target.vacancy(&to.logical_id) {
            Some(type_name) if type_name == state.resource_type() => self.obstacle(source, id, state, target),
            Some(type_name) => Some(format!("it is a {}, and not a {type_name}", state.resource_type())),
            None if target.wanted.contains_key(&to.logical_id) => {
                Some("another resource is deployed there".to_owned())
            }
            None => {
                let near = nearest(&to.logical_id, target.wanted.keys().map(String::as_str));
                let hint = near.map_or_else(
                    || "write the new logical id".to_owned(),
                    |near| format!("did you mean `{near}`?"),
                );
                return Err(refused(&from, to, "the template has no such resource").hint(hint));
            }
        };
        match why {
            Some(why) => Err(refused(&from, to, &why).hint("correct the move, or leave it out")),
            None => Ok(describe(source, id, target, &to.logical_id, state)),
        }
    }
}

/// Whether a listed resource is a snapshot that may move only if the plan shows it to be up to date.
fn needs_plan(id: &str, state: &ResourceState, to: &ResourceLocation) -> bool {
    let type_name = state.resource_type();
    has_hashed_id(id, type_name) || snapshot(type_name).is_some() && parts(id).1 != parts(&to.logical_id).1
}

pub(super) fn not_in_run(
    from: &ResourceLocation,
    to: &ResourceLocation,
    missing: &ResourceLocation,
    region: &Region,
) -> crate::Error {
    refused(from, to, &format!("the run has no stack `{}` in {region}", missing.stack))
        .hint(format!("deploy `{}` and `{}` in one run", from.stack, to.stack))
}
