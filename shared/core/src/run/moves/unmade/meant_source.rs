//! Guesses which resource an entry means if nothing is deployed at its source, for example because of a typing error.
//! Start with `probably_meant_source`.

use crate::address::ResourceAddress;
use crate::error::nearest;
use crate::name::{Region, ResourceType};
use crate::resource_types::snapshot;
use crate::run::moves::mapping::Entry;
use crate::run::moves::{Mover, MovingStack};
use crate::state::ResourceLocation;

impl Mover {
    /// Returns the resource that an entry probably means, if no resource is deployed at its source. That is a resource
    /// which the deploy would delete, and which has a similar id or else the type of the destination.
    pub(super) fn probably_meant_source(
        &self,
        region: &Region,
        Entry { from, to }: &Entry,
    ) -> Option<ResourceLocation> {
        // If the run creates nothing at the destination, the entry is stale: its resource was removed or renamed
        // since.
        if let Some(target) = self.stack_in_run(region, to)
            && !target.creates_similar_id(to.address())
        {
            return None;
        }

        let is_whole_stack = from.address().is_empty();
        if is_whole_stack {
            return None;
        }

        let deleted = self.candidates_for_source(region, from);
        let near = nearest(from.address(), deleted.iter().map(|(location, _)| location.address()));
        for (location, _) in &deleted {
            // Users also write the name of the construct, such as `Table` for the logical id `TableCD117FA1`.
            if near == Some(location.address()) || location.address().starts_with(from.address().as_str()) {
                return Some(location.clone());
            }
        }

        let destination_type = self.stack_in_run(region, to)?.type_to_create(to.address())?;
        let (location, _) = deleted.into_iter().find(|(_, type_name)| type_name == destination_type)?;
        Some(location)
    }

    /// Returns the resources other than snapshots that the deploy would delete from the stack of `from`, each with its
    /// type. If that stack is unknown, its name may be misspelled too, so all stacks of the region are searched.
    fn candidates_for_source(
        &self,
        region: &Region,
        from: &ResourceLocation,
    ) -> Vec<(ResourceLocation, ResourceType)> {
        let is_source_stack_known = self.record_of(&from.stack, region).is_some();
        let mut deleted = Vec::new();
        for stack in self.stacks.iter().filter(|stack| stack.key.region == *region) {
            if is_source_stack_known && stack.key.stack != from.stack {
                continue;
            }
            for (id, state) in stack.removed_resources() {
                if snapshot(state.type_name()).is_none() {
                    deleted.push((stack.location(id), state.type_name().clone()));
                }
            }
        }
        deleted
    }
}

impl MovingStack {
    /// Whether the run creates a resource whose id begins with `address`, or is spelled nearly like it.
    fn creates_similar_id(&self, address: &ResourceAddress) -> bool {
        let new_ids: Vec<&ResourceAddress> =
            self.template_types.keys().filter(|id| self.type_to_create(id).is_some()).collect();
        new_ids.iter().any(|id| id.starts_with(address.as_str())) || nearest(address, new_ids).is_some()
    }
}
