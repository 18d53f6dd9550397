//! Finds the earlier resources that have left the records and stayed in AWS, so that the rollback can reuse them. Start
//! at [`Replay::retained_resources`].

use std::collections::BTreeMap;

use super::Replay;
use crate::address::ResourceAddress;
use crate::name::StackName;
use crate::references::unadopted::Address;
use crate::revision::log::Log;
use crate::run::documents::history::Removal;
use crate::stack_plan::rollback::resources::ResourceIdentities;
use crate::state::ResourceState;

impl Replay<'_> {
    /// Returns the resources of the earlier deploy that have left the records and stayed in AWS, by their addresses.
    pub(super) fn retained_resources(
        &self,
        stack_name: &StackName,
        resources: &ResourceIdentities,
        log: &Log,
    ) -> BTreeMap<ResourceAddress, ResourceState> {
        let mut retained = BTreeMap::new();
        for (id, identity) in resources {
            if self.owned_identities.contains(identity) {
                continue;
            }
            let state = match self.last_removal(identity) {
                Some(Removal::Retained(state)) => state,
                // The resource has moved to a stack that was destroyed since, together with its history. Nothing says
                // whether the destroy has retained the resource, so the plan looks for it in AWS.
                Some(Removal::Moved { to, state: Some(state) }) if !self.has_history(&to.stack, log) => state,
                _ => continue,
            };

            let mut state = (**state).clone();
            // A state has an `Address` if an adoption had left the resource in the CloudFormation stack. Retaining the
            // resource has taken it out of that stack, so its state must not name the stack any more.
            if Address::from_state(&state).is_some() {
                state.leave_stack();
            }
            retained.insert(id.clone(), state);
        }

        self.add_retained_without_list(stack_name, resources, &mut retained);
        retained
    }

    /// Adds the retained resources of a stack whose history entries list no resources. The planned changes in these
    /// entries still give the physical ids.
    fn add_retained_without_list(
        &self,
        stack_name: &StackName,
        resources: &ResourceIdentities,
        retained: &mut BTreeMap<ResourceAddress, ResourceState>,
    ) {
        let Some(stack) = self.stack_without_list(stack_name) else { return };

        for (original, change) in &self.retaining_changes {
            if original.stack != *stack_name {
                continue;
            }
            let Some(physical_id) = change.retained.as_ref() else { continue };

            let id = original.address();
            let is_missing = stack.earlier_type(id) == Some(&change.type_name) && !resources.contains_key(id);
            if is_missing {
                retained
                    .entry(id.clone())
                    .or_insert_with(|| ResourceState::new(&change.type_name, physical_id));
            }
        }
    }
}
