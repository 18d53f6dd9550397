//! Finds the permissions that one resource widens, by comparing its properties before and after its step.
//!
//! [`Models::widenings`] is the entry point. It covers policy statements, managed policies, roles that a resource begins to use,
//! public settings and security group rules. The *holders* of a policy are the identities or resources to which it is attached.
//!
//! [`Others`] says which holders the same plan deletes or replaces. A *model* is the JSON object with the properties of
//! a resource. `mod.rs` builds the `Models` of each step, and collects their widenings.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::statements::{
    denies, list_items, property_names, property_names_of_either, statements_in, uncovered_part,
};
use super::{Others, PermissionChange, WidenedPermission};
use crate::address::ResourceAddress;
use crate::direct_calls::{EGRESS, matches_no_traffic};
use crate::json::scalar;
use crate::name::ResourceType;
use crate::preview::{has_unknown, unknowns};
use crate::resource_types::{Grant, facts, granting_properties, open_settings};
use crate::stack_plan::{Operation, Step};
use crate::value::{Reason, strictly_equal};

/// The properties that name the identities to which a policy belongs.
const IDENTITY_PROPERTIES: [&str; 6] = ["Roles", "Users", "Groups", "RoleName", "UserName", "GroupName"];
/// The properties that say nothing about who may do what.
const LABEL_PROPERTIES: [&str; 9] = [
    "BlockPublicPolicy",
    "Description",
    "ManagedPolicyName",
    "Name",
    "Path",
    "PolicyName",
    "StatementId",
    "Tags",
    "Type",
];
/// The lists of the managed policies of an identity or a permission set.
const MANAGED_POLICY_LISTS: [&str; 3] =
    ["ManagedPolicyArns", "ManagedPolicies", "CustomerManagedPolicyReferences"];

/// Something to which a policy is attached: an identity, or a resource.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Holder<'v> {
    is_identity: bool,
    pub name: &'v Value,
}

impl Holder<'_> {
    fn is_among(&self, physical_ids: &BTreeSet<&str>) -> bool {
        self.name.as_str().is_some_and(|name| physical_ids.contains(name))
    }
}

/// A policy document before or after a step, with what it is attached to.
struct Policy<'p, 'v> {
    statements: Vec<Value>,
    holders: &'p [Holder<'v>],
}

impl<'v> Policy<'_, 'v> {
    /// Returns the parts of `statement` that this policy does not state for `holders`. It serves both directions: a new
    /// `Allow` that the old policy lacks is gained, and an old `Deny` that the new policy lacks is lost.
    ///
    /// For example, a policy allows `s3:GetObject` to role A, and is changed to allow `s3:GetObject` and `s3:PutObject`
    /// to A and B. The old policy returns two widenings: A gains only `s3:PutObject`, and B, which did not hold the
    /// policy, gains the whole statement.
    fn not_covered(
        &self,
        statement: &Value,
        holders: &[Holder<'v>],
        change: PermissionChange,
    ) -> Vec<Widening<'v>> {
        let (with_policy, without_policy): (Vec<Holder<'v>>, Vec<Holder<'v>>) =
            holders.iter().partition(|holder| self.holders.contains(holder));
        let mut widenings = Vec::new();

        // A document inside a resource, such as the trust policy of a role, names no holders. It always applies to that
        // resource, so its statements are compared too.
        let policy_applies = holders.is_empty() || !with_policy.is_empty();
        if policy_applies && let Some(part) = uncovered_part(statement, &self.statements) {
            widenings.push(Widening {
                change,
                what: statement.clone(),
                part: Some(part),
                holders: with_policy,
            });
        }

        if !without_policy.is_empty() {
            widenings.push(Widening { change, what: statement.clone(), part: None, holders: without_policy });
        }
        widenings
    }

    /// Whether this policy has `old_statement` again, except that it may name resources that do not exist yet.
    fn repeats_for_new_resources(&self, old_statement: &Value) -> bool {
        self.statements.iter().any(|statement| is_same_but_for_new_resources(old_statement, statement))
    }
}

/// A permission that a step widens.
pub(super) struct Widening<'v> {
    pub change: PermissionChange,
    /// The whole statement or rule, or the ARN of a policy or a role.
    pub what: Value,
    /// The part of the statement in `what` that its holders gain or lose. `None` stands for all of `what`.
    part: Option<Value>,
    pub holders: Vec<Holder<'v>>,
}

impl Widening<'_> {
    fn new(change: PermissionChange, what: &Value) -> Self {
        Self { change, what: what.clone(), part: None, holders: Vec::new() }
    }

    /// Converts the widening to the form that the view of a plan has.
    pub fn permission(&self, address: &ResourceAddress) -> WidenedPermission {
        let mut permission = WidenedPermission {
            id: address.to_string(),
            change: self.change,
            what: self.what.clone(),
            gained: self.part.clone().filter(|part| *part != self.what),
            ..WidenedPermission::default()
        };

        for holder in &self.holders {
            // `who` lists the identities that have the policy, and `on` the resources to which it is attached.
            let names = if holder.is_identity { &mut permission.who } else { &mut permission.on };
            names.push(holder.name.clone());
        }
        permission
    }
}

/// The properties of a resource before and after a step. They are null while it does not exist.
pub(super) struct Models<'v> {
    pub type_name: &'v ResourceType,
    pub before: &'v Value,
    pub after: &'v Value,
}

impl<'v> Models<'v> {
    /// Returns the properties before and after a step.
    ///
    /// A value may still change during the deploy, such as the response of a custom resource that a policy uses.
    /// `at_worst` has the properties of such resources, with these values as unknown. They take precedence over the
    /// desired properties of the step.
    pub fn for_step(step: &'v Step, at_worst: &'v BTreeMap<ResourceAddress, Value>) -> Self {
        let before = step.before.as_ref().map_or(&Value::Null, |state| state.properties());
        let after = match step.operation {
            Operation::Delete => &Value::Null,
            _ => at_worst.get(&step.id).unwrap_or(&step.desired),
        };
        Self { type_name: &step.type_name, before, after }
    }

    /// Whether this new policy is the successor of the deleted policy `old`, as after the renaming of a construct: it has the same
    /// type and exactly the same holders.
    pub fn succeeds(&self, old: &Self) -> bool {
        let holders = self.holders(self.after);
        self.type_name == old.type_name && !holders.is_empty() && holders == old.holders(old.before)
    }

    /// Returns all permissions that the step widens. A delete can only widen one by removing a `Deny`.
    pub fn widenings(&self, others: &Others<'_>) -> Vec<Widening<'v>> {
        let mut widenings = self.widened_statements(others);
        if !self.after.is_null() {
            widenings.extend(self.widened_identity(others.denying));
            widenings.extend(self.newly_used_roles(&others.roles));
            widenings.extend(self.widened_grants());
            widenings.extend(self.widened_settings());
            widenings.extend(self.widened_by_type());
        }
        widenings
    }

    /// Returns the holders of a policy, such as the `Roles` of an IAM policy or the `Bucket` of a bucket policy. They
    /// are the values of all properties except the [`LABEL_PROPERTIES`] and the policy documents. A resource that is no
    /// policy has no holders.
    pub fn holders(&self, model: &'v Value) -> Vec<Holder<'v>> {
        if !is_policy(self.type_name) {
            return Vec::new();
        }

        let mut holders = Vec::new();
        for property in property_names(model) {
            if LABEL_PROPERTIES.contains(&property) || !statements_in(model, property).is_empty() {
                continue;
            }

            let is_identity = IDENTITY_PROPERTIES.contains(&property);
            holders.extend(list_items(&model[property]).into_iter().map(|name| Holder { is_identity, name }));
        }
        holders
    }

    /// Returns the items that a property loses. A value that is no list counts as a single item.
    fn removed(&self, property: &str) -> Vec<&'v Value> {
        only_in(&self.before[property], &self.after[property])
    }

    /// Returns the items that a property gains.
    fn added(&self, property: &str) -> Vec<&'v Value> {
        only_in(&self.after[property], &self.before[property])
    }

    /// Finds the `Allow` statements that a holder gains, and the `Deny` statements that it loses.
    pub fn widened_statements(&self, others: &Others<'_>) -> Vec<Widening<'v>> {
        let old_holders = self.holders(self.before);
        let new_holders = self.holders(self.after);
        // A holder that the plan deletes cannot lose a `Deny`. A *surviving* holder is any other old holder, even one
        // that the plan replaces, or that no longer holds this policy.
        let mut surviving_holders = old_holders.clone();
        surviving_holders.retain(|holder| !holder.is_among(&others.deleted));

        let protects_nothing = self.protects_nothing_afterwards(&old_holders, &surviving_holders);
        let are_holders_replaced = all_have_successors(&surviving_holders, &new_holders, others);

        let mut widenings = Vec::new();
        for property in property_names_of_either(self.before, self.after) {
            let old_policy =
                Policy { statements: statements_in(self.before, property), holders: &old_holders };
            let new_policy =
                Policy { statements: statements_in(self.after, property), holders: &new_holders };

            for allow in new_policy.statements.iter().filter(|statement| !denies(statement)) {
                widenings.extend(old_policy.not_covered(allow, &new_holders, PermissionChange::Allow));
            }

            for deny in old_policy.statements.iter().filter(|statement| denies(statement)) {
                // A `Deny` is not lost if it passes on to a replacement. For example, a bucket is replaced, and its
                // policy has the same `Deny` with the ARN of the new bucket, which is not known yet.
                let is_passed_on = are_holders_replaced && new_policy.repeats_for_new_resources(deny);
                if protects_nothing || is_passed_on {
                    continue;
                }
                let lost = new_policy.not_covered(deny, &surviving_holders, PermissionChange::NoLongerDeny);
                widenings.extend(lost);
            }

            // The statements of a policy may be unknown, as when the whole document is a secret. The plan cannot tell
            // what such a policy allows, so the policy is reported as a whole.
            if new_policy.statements.is_empty() && self.gains_unreadable_policy(property) {
                let unreadable_policy = json!({ property: self.after[property] });
                widenings.push(Widening::new(PermissionChange::Grant, &unreadable_policy));
            }
        }
        widenings
    }

    /// Whether the plan deletes everything that the resource's `Deny` statements protect, so that they no longer matter.
    fn protects_nothing_afterwards(
        &self,
        old_holders: &[Holder<'_>],
        surviving_holders: &[Holder<'_>],
    ) -> bool {
        if is_policy(self.type_name) {
            surviving_holders.is_empty() && !old_holders.is_empty()
        } else {
            // The statements are inside of the resource that they protect.
            self.after.is_null()
        }
    }

    fn gains_unreadable_policy(&self, property: &str) -> bool {
        self.added(property).into_iter().any(|added| is_unreadable_policy(property, added))
    }

    /// Compares the managed policies and the permissions boundary of an identity. `denying_ids` has the physical ids of
    /// the resources with a `Deny` statement, and the names of the groups that hold such a policy.
    fn widened_identity(&self, denying_ids: &BTreeSet<String>) -> Vec<Widening<'v>> {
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
    fn newly_used_roles(&self, new_roles: &[&str]) -> Vec<Widening<'v>> {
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

    /// Compares the properties that give permissions without a policy document, such as the `Groups` of a user.
    fn widened_grants(&self) -> Vec<Widening<'v>> {
        let Some(granting) = granting_properties(self.type_name) else { return Vec::new() };

        // An empty list means that all properties together describe the permission.
        if granting.is_empty() {
            return Vec::from_iter(self.widened_whole_resource());
        }

        let mut widenings = Vec::new();
        for name in granting {
            for item in self.added(name) {
                // The access control `Private` grants nothing.
                if item != "Private" {
                    widenings.push(Widening::new(PermissionChange::Grant, &json!({ *name: item })));
                }
            }
        }
        widenings
    }

    /// Compares a resource whose properties together describe one permission, such as an `AWS::EKS::AccessEntry`.
    fn widened_whole_resource(&self) -> Option<Widening<'v>> {
        let mut names = property_names_of_either(self.before, self.after);
        names.retain(|name| !LABEL_PROPERTIES.contains(name));

        let widens = names.iter().any(|name| self.gains_items_or_is_removed(name));
        if !widens {
            return None;
        }

        let mut permission = Map::new();
        for name in names {
            if let Some(value) = self.after.get(name) {
                permission.insert(name.to_owned(), value.clone());
            }
        }
        Some(Widening::new(PermissionChange::Grant, &permission.into()))
    }

    /// Whether a property gains items or is removed. A removal counts because the property may have been a restriction.
    fn gains_items_or_is_removed(&self, property: &str) -> bool {
        !self.added(property).is_empty() || self.after[property].is_null()
    }

    /// Finds the settings that open an existing resource to the public, such as `AuthType: NONE` of a function URL.
    fn widened_settings(&self) -> Vec<Widening<'v>> {
        if self.before.is_null() {
            return Vec::new();
        }

        let mut widenings = Vec::new();
        for (pointer, open_value) in open_settings(self.type_name) {
            let old_value = self.before.pointer(pointer).and_then(scalar);
            let new_value = self.after.pointer(pointer).and_then(scalar);

            let was_open = old_value.as_deref() == Some(open_value);
            let will_be_open = match new_value {
                Some(value) => value == open_value,
                // A removed setting counts as open, as when a bucket loses `BlockPublicAcls`. The exception is a
                // setting that opens the resource only when it is `true`, such as `PubliclyAccessible`.
                None => old_value.is_some() && open_value != "true",
            };

            if will_be_open && !was_open {
                let name = pointer.rsplit('/').next().unwrap_or(pointer);
                widenings.push(Widening::new(PermissionChange::Grant, &json!({ name: open_value })));
            }
        }
        widenings
    }

    /// Compares the rules of security groups, whether inline or separate resources, and the resources whose properties amount to
    /// one policy statement. `Grant::Statement` has the function that builds that statement.
    fn widened_by_type(&self) -> Vec<Widening<'v>> {
        let Self { before, after, .. } = *self;
        match facts(self.type_name).plan.grant {
            Some(Grant::Rules) => {
                let mut widenings = added_rules(
                    PermissionChange::LetIn,
                    &before["SecurityGroupIngress"],
                    &after["SecurityGroupIngress"],
                );
                widenings.extend(added_rules(PermissionChange::LetOut, &before[EGRESS], &after[EGRESS]));
                widenings
            }
            Some(Grant::Ingress) => added_rules(PermissionChange::LetIn, before, after),
            Some(Grant::Egress) => added_rules(PermissionChange::LetOut, before, after),
            Some(Grant::Statement(build_statement)) if !strictly_equal(before, after) => {
                vec![Widening::new(PermissionChange::Allow, &build_statement(after))]
            }
            _ => Vec::new(),
        }
    }
}

/// Whether the resources of a type are policies that other resources hold.
pub(super) fn is_policy(type_name: &ResourceType) -> bool {
    type_name.ends_with("Policy")
}

/// Whether the plan replaces all `surviving_holders` of a policy, and the policy gets at least as many holders again.
fn all_have_successors(
    surviving_holders: &[Holder<'_>],
    new_holders: &[Holder<'_>],
    others: &Others<'_>,
) -> bool {
    if surviving_holders.is_empty() || new_holders.len() < surviving_holders.len() {
        return false;
    }
    surviving_holders.iter().all(|holder| holder.is_among(&others.replaced))
}

/// Whether `role` is the unknown name or ARN of one of the `new_roles`, which are given by their addresses.
fn is_still_to_be_created(role: &Value, new_roles: &[&str]) -> bool {
    match unknowns(role).next() {
        Some(Reason::Pending { address, .. }) => new_roles.contains(&address.as_str()),
        _ => false,
    }
}

/// Returns the items of one list that another one lacks.
fn only_in<'v>(first_list: &'v Value, other: &Value) -> Vec<&'v Value> {
    let other_items = list_items(other);
    list_items(first_list)
        .into_iter()
        .filter(|item| !other_items.iter().any(|other| strictly_equal(other, item)))
        .collect()
}

/// Whether `new` is the statement `old` again, except that it may name resources that do not exist yet.
fn is_same_but_for_new_resources(old: &Value, new: &Value) -> bool {
    let old_resources = list_items(&old["Resource"]);
    let new_resources = list_items(&new["Resource"]);
    if old_resources.len() != new_resources.len() {
        return false;
    }

    let are_kept_or_unknown =
        new_resources.iter().all(|resource| old_resources.contains(resource) || has_unknown(resource));
    if !are_kept_or_unknown {
        return false;
    }

    let mut other_fields = property_names_of_either(old, new).into_iter().filter(|name| *name != "Resource");
    other_fields.all(|name| strictly_equal(&old[name], &new[name]))
}

/// Returns the new rules of a security group. Another description does not make a rule new.
fn added_rules<'v>(change: PermissionChange, before: &Value, after: &Value) -> Vec<Widening<'v>> {
    let old_rules: Vec<Value> = list_items(before).into_iter().map(without_description).collect();

    let mut widenings = Vec::new();
    for rule in list_items(after) {
        let comparable_rule = without_description(rule);
        let existed = old_rules.iter().any(|old_rule| strictly_equal(old_rule, &comparable_rule));
        if !existed && !matches_no_traffic(rule) {
            widenings.push(Widening::new(change, rule));
        }
    }
    widenings
}

fn without_description(rule: &Value) -> Value {
    let mut rule = rule.clone();
    if let Some(fields) = rule.as_object_mut() {
        fields.shift_remove("Description");
    }
    rule
}

/// Whether a value is a policy whose statements are not known: it is no JSON, a secret, or known only during the deploy.
fn is_unreadable_policy(property: &str, value: &Value) -> bool {
    let is_policy_property =
        ["Policy", "PolicyDocument", "PolicyText"].iter().any(|end| property.ends_with(end));
    if !is_policy_property {
        return false;
    }
    let Some(text) = value.as_str() else { return false };

    // An unknown value begins with `(`, a mask with `*`, and a dynamic reference with `{{`.
    if text.starts_with(['(', '*']) || text.starts_with("{{") {
        return true;
    }
    text.contains("Statement") && serde_json::from_str::<Value>(text).is_err()
}
