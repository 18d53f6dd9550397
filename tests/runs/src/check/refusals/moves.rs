//! Confirms that a `CannotMove` error is justified (`docs/guides/moves.md`).
//!
//! A move keeps a physical resource when it gets another logical id or stack. The user lists moves in a mapping file,
//! or asks for `auto`. This module finds the candidates by itself, and checks whether one of them is ambiguous, would
//! be replaced, or was left unfinished by an earlier run.

use super::PlannedStacks;
use crate::app::{Kind, Resource, Slot, StackName};
use crate::aws::cloud::{CUSTOM, named_by};
use crate::aws::region_of;

/// A resource of a template, with its stack and its slot, from which its logical id is made.
#[derive(Clone, Copy)]
struct Placed<'a> {
    stack: StackName,
    slot: Slot,
    resource: &'a Resource,
}

impl Placed<'_> {
    fn path(&self) -> String {
        self.resource.path(self.slot)
    }
}

/// A possible move: a resource that leaves its logical id, and a matching resource with a new logical id.
struct Candidate<'a> {
    from: Placed<'a>,
    to: Placed<'a>,
}

impl PlannedStacks<'_> {
    /// Whether the app and the input rule out a move, whatever earlier runs have left unfinished.
    pub(super) fn has_impossible_move(&self) -> bool {
        let candidates = self.candidates();
        let asked: Vec<_> = candidates
            .iter()
            .filter(|candidate| self.run.intent.is_auto || self.is_listed(candidate))
            .collect();
        let is_impossible = |candidate: &&Candidate<'_>| {
            self.is_ambiguous(candidate, &asked)
                || self.enters_expiring_stack(candidate)
                || self.is_replaced_on_its_way(candidate)
        };
        asked.iter().any(is_impossible) || self.leaves_something_unlisted() || self.lists_unselected_stack()
    }

    /// Whether a custom resource is deleted whose queue moves. Its handler may empty that.
    pub(super) fn deletes_custom_resource_of_moved_queue(&self) -> bool {
        let before = self.scene.before;
        let customs =
            self.going().map(|id| &before.resources[&id]).filter(|resource| resource.type_name == CUSTOM);
        let named: Vec<String> = customs.filter_map(|resource| named_by(resource.value())).collect();
        self.candidates().iter().any(|candidate| {
            let id = before.stack(candidate.from.stack).ids.get(&candidate.from.path());
            candidate.from.resource.kind == Kind::Queue
                && (self.run.intent.is_auto || self.is_listed(candidate))
                && id.is_some_and(|id| named.contains(id))
        })
    }

    /// Whether the mapping file names a stack that the app has, and that the run does not select.
    fn lists_unselected_stack(&self) -> bool {
        let intent = &self.run.intent;
        intent.listed.iter().any(|from| intent.unselected.iter().any(|stack| from.starts_with(*stack)))
    }

    /// Whether a run that has not come to its end has touched a resource that is to move.
    pub(super) fn moves_unfinished_resource(&self) -> bool {
        let is_unfinished = |stack: StackName| {
            !self.scene.checker.is_settled(stack) || self.scene.before.stack(stack).has_journal
        };
        self.run.intent.moves
            && self
                .candidates()
                .iter()
                .any(|candidate| is_unfinished(candidate.from.stack) || is_unfinished(candidate.to.stack))
    }

    /// Whether a resource has left its stack and has arrived nowhere, while the run has neither its old place nor its new one.
    pub(super) fn strands_resource(&self) -> bool {
        let before = self.scene.before;
        self.planned.keys().any(|name| {
            before.stack(*name).departures.iter().any(|departure| {
                let (target, path) = &departure.to;
                let has_arrived = before.stack(*target).has_resource(&departure.id);
                !has_arrived && !self.plans_path(*name, &departure.from) && !self.plans_path(*target, path)
            })
        })
    }

    fn candidates(&self) -> Vec<Candidate<'_>> {
        let mut leavers = Vec::<Placed<'_>>::new();
        let mut vacancies = Vec::new();
        for (name, planned) in &self.planned {
            let seen = self.scene.before.stack(*name);
            let place = |(slot, resource): (&Slot, _)| Placed { stack: *name, slot: *slot, resource };
            let wanted: Vec<_> = planned.resources.iter().map(place).collect();
            let earlier = self.scene.checker.traces(*name).flat_map(|traced| &traced.resources);
            for placed in earlier.map(place) {
                let is_same =
                    |other: &Placed<'_>| other.stack == placed.stack && other.path() == placed.path();
                let is_there = seen.has_journal || seen.is_moving || seen.ids.contains_key(&placed.path());
                if is_there && !wanted.iter().any(is_same) && !leavers.iter().any(is_same) {
                    leavers.push(placed);
                }
            }
            vacancies.extend(wanted.into_iter().filter(|placed| !seen.ids.contains_key(&placed.path())));
        }
        let mut candidates = Vec::new();
        for from in leavers {
            let alike = vacancies.iter().filter(|to| {
                to.resource.is_like(from.resource) && region_of(to.stack) == region_of(from.stack)
            });
            candidates.extend(alike.map(|to| Candidate { from, to: *to }));
        }
        candidates
    }

    /// Whether the mapping file lists a move. A rollback needs no file, because it reverses earlier moves by itself.
    fn is_listed(&self, candidate: &Candidate<'_>) -> bool {
        let from = format!("{}.{}", candidate.from.stack, candidate.from.path());
        self.run.intent.is_rollback() || self.run.intent.listed.contains(&from)
    }

    /// Whether another resource could take the same place, or this one another place. `auto` minds that only for data.
    fn is_ambiguous(&self, candidate: &Candidate<'_>, asked: &[&Candidate<'_>]) -> bool {
        let rivals = asked.iter().filter(|other| other.from.resource.is_like(candidate.from.resource));
        rivals.count() > 1 && (candidate.from.resource.kind == Kind::Queue || self.is_listed(candidate))
    }

    fn enters_expiring_stack(&self, candidate: &Candidate<'_>) -> bool {
        let from = self.scene.before.stack(candidate.from.stack);
        let to = self.scene.before.stack(candidate.to.stack);
        let begins_to_expire =
            !to.was_deployed && self.run.intent.settings.as_ref().is_some_and(|settings| settings.expires);
        candidate.from.stack != candidate.to.stack && !from.expires && (to.expires || begins_to_expire)
    }

    fn is_replaced_on_its_way(&self, candidate: &Candidate<'_>) -> bool {
        let Candidate { from, to } = candidate;
        let id = self.scene.before.stack(from.stack).ids.get(&from.path());
        from.stack != to.stack
            && self.is_listed(candidate)
            && id.is_none_or(|id| !self.fits(to.stack, to.slot, id))
    }

    /// Whether a stack that has left the app keeps a resource of which neither the mapping file nor `prune` says where it goes.
    fn leaves_something_unlisted(&self) -> bool {
        let intent = &self.run.intent;
        let has_unlisted = |stack: &StackName| {
            let seen = self.scene.before.stack(*stack);
            seen.ids.keys().any(|path| !intent.listed.contains(&format!("{stack}.{path}")))
        };
        !intent.is_rollback() && intent.former.iter().any(has_unlisted)
    }
}
