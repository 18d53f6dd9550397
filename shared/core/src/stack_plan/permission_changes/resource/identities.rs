//! Finds the changes of managed policies, groups and permissions boundaries that widen an identity, and the roles that
//! a resource begins to use. Start at `widened_identity` and `newly_used_roles`.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Models, Widening, is_policy};
use crate::preview::unknowns;
use crate::stack_plan::permission_changes::PermissionChange;
use crate::stack_plan::permission_changes::statements::property_names;
use crate::value::Reason;

/// The lists of the managed policies of an identity or a permission set.
const MANAGED_POLICY_LISTS: [&str; 3] =
    ["ManagedPolicyArns", "ManagedPolicies", "CustomerManagedPolicyReferences"];

impl<'v> Models<'v> {
    /// Compares the managed policies and the permissions boundary of an identity. `denying_ids` has the physical ids of
    /// the resources with a `Deny` statement, and the names of the groups that hold such a policy.
    pub(super) fn widened_identity(&self, denying_ids: &BTreeSet<String>) -> Vec<Widening<'v>> {
        let mut widenings = Vec::new();

        for property in MANAGED_POLICY_LISTS {
            for policy in self.added(property) {
                widenings.push(Widening::new(PermissionChange::Attach, policy));
            }
            widenings.extend(self.detached_denials(property, denying_ids));
        }

        // A user who leaves a group loses its policies. The `Groups` of a policy are its holders instead.
        if !is_policy(self.type_name) {
            widenings.extend(self.detached_denials("Groups", denying_ids));
        }

        // A boundary that changes counts as removed too, because the new one may allow more.
        for boundary in self.removed("PermissionsBoundary") {
            widenings.push(Widening::new(PermissionChange::Unbind, boundary));
        }
        widenings
    }

    /// Finds the policies or groups that leave a list, if they may deny something. That is assumed if their id is in
    /// `denying_ids`, or if their name or ARN contains `Deny`, as `AWSDenyAll` does.
    fn detached_denials(&self, property: &str, denying_ids: &BTreeSet<String>) -> Vec<Widening<'v>> {
        let mut widenings = Vec::new();
        for detached in self.removed(property) {
            let is_known_to_deny = detached.as_str().is_some_and(|id| denying_ids.contains(id));
            if is_known_to_deny || detached.to_string().contains("Deny") {
                widenings.push(Widening::new(PermissionChange::Detach, detached));
            }
        }
        widenings
    }

    /// Finds the roles that a resource begins to use. A role that is still to be created, and whose address is in `new_roles`, is
    /// left out, because the plan shows its permissions with the role itself.
    pub(super) fn newly_used_roles(&self, new_roles: &[&str]) -> Vec<Widening<'v>> {
        let mut widenings = Vec::new();
        for property in property_names(self.after) {
            if !self.is_role_property(property) {
                continue;
            }

            for role in self.added(property) {
                if !is_still_to_be_created(role, new_roles) {
                    widenings.push(Widening::new(PermissionChange::UseRole, role));
                }
            }
        }
        widenings
    }

    /// Whether a property names a role with which the resource acts, such as the `Role` of a function or the `Roles` of
    /// an instance profile. The `Roles` of a policy are its holders instead.
    fn is_role_property(&self, property: &str) -> bool {
        let name = property.to_ascii_lowercase();
        if name == "roles" {
            return !is_policy(self.type_name);
        }
        ["role", "rolearn", "instanceprofile"].iter().any(|ending| name.ends_with(ending))
    }
}

/// Whether `role` is the unknown name or ARN of one of the `new_roles`, which are given by their addresses.
fn is_still_to_be_created(role: &Value, new_roles: &[&str]) -> bool {
    match unknowns(role).next() {
        Some(Reason::Pending { address, .. }) => new_roles.contains(&address.as_str()),
        _ => false,
    }
}
