//! Compares the unadopted resources with the state record before a release.
//! [`UnadoptedResources::clear_stale_addresses`] handles those that only the record has, and
//! [`UnadoptedResources::check_release`] those that only the stack has.

use super::{Address, OWNER_KEY, UnadoptedResources};
use crate::address::ResourceAddress;
use crate::error::{Code, Error, Result};
use crate::state::{Record, ResourceState};

impl UnadoptedResources {
    /// Removes the `Address` from each resource that the record places in the CloudFormation stack `stack_name`, but
    /// that is not among these resources. The resource itself stays in the record. `cdkdctl release` calls this before
    /// `check_release`, which handles the opposite mismatch.
    pub fn clear_stale_addresses(&self, stack_name: &str, record: &mut Record) {
        let mut stale: Vec<(ResourceAddress, ResourceState)> = Vec::new();
        for (id, state) in record.resource_states() {
            if let Some(address) = Address::in_stack(state, stack_name)
                && !self.has(address.logical_id)
            {
                stale.push((id.clone(), state.clone()));
            }
        }
        for (id, mut state) in stale {
            state.leave_stack();
            record.put_resource(&id, state);
        }
    }

    /// Refuses to release a stack to CloudFormation while the stack `name` has an unadopted resource that `record` no
    /// longer lists. For example, `Db` has moved to another stack of the app, but CloudFormation still has it in
    /// `Shop`. The release would deploy the app's template of `Shop`, which lacks `Db`. The new owner of `Db` could
    /// then no longer change it.
    ///
    /// # Errors
    /// Returns `CannotRelease`.
    pub fn check_release(&self, name: &str, record: &Record) -> Result<()> {
        let is_on_record = |logical_id: &str| {
            let address = Address { stack: name, logical_id };
            record.resource_states().any(|(_, state)| Address::from_state(state) == Some(address))
        };
        let mut unadopted_ids =
            self.resources.values().filter_map(|resource| resource["Metadata"][OWNER_KEY]["of"].as_str());
        let Some(unrecorded) = unadopted_ids.find(|logical_id| !is_on_record(logical_id)) else {
            return Ok(());
        };
        let message = format!(
            "the stack cannot go back to CloudFormation yet. `{unrecorded}` has stayed in the CloudFormation \
             stack `{name}` since the adoption, but is no longer part of that stack in the app"
        );
        let hint = "if you moved the resource to another stack, move it back. If you removed it, deploy the app \
             once more to delete it. Then release again";
        Err(Error::new(Code::CannotRelease, message).hint(hint))
    }
}
