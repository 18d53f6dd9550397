//! Finds the permissions that a plan widens. A permission is who, what and on what, together, so it is also new if a policy
//! stays as it is and gets another holder.

mod right;
mod statements;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

pub use self::right::{Right, RightChange};
pub use self::statements::StatementChange;
pub(crate) use self::statements::changed_statements;
use self::statements::{denies, has_denials, in_property, list, properties, uncovered};
use super::{Operation, Plan, Step};
use crate::address::ResourceAddress;
use crate::json::scalar;
use crate::name::{PhysicalId, ResourceType};
use crate::preview::{has_unknown, unknowns};
use crate::resource_types::{Grant, facts, granting_properties, open_settings};
use crate::schema::is_custom;
use crate::services::{EGRESS, matches_no_traffic};
use crate::state::Record;
use crate::value::Reason;
use crate::value::strictly_equal;

/// The properties that name the identities to which a policy belongs.
const IDENTITIES: [&str; 6] = ["Roles", "Users", "Groups", "RoleName", "UserName", "GroupName"];
/// The properties that say nothing about who may do what.
const LABELS: [&str; 9] = [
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
const ATTACHMENTS: [&str; 3] = ["ManagedPolicyArns", "ManagedPolicies", "CustomerManagedPolicyReferences"];

/// Something to which a policy is attached: an identity, or a resource.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Holder<'v> {
    is_identity: bool,
    name: &'v Value,
}

/// A permission that a step widens.
struct Widening<'v> {
    change: RightChange,
    what: Value,
    /// The part of a statement that its holders did not have.
    part: Option<Value>,
    holders: Vec<Holder<'v>>,
}

impl Widening<'_> {
    fn of(change: RightChange, what: &Value) -> Self {
        Self { change, what: what.clone(), part: None, holders: Vec::new() }
    }

    fn right(&self, address: &ResourceAddress) -> Right {
        let names = |is_identity: bool| -> Vec<Value> {
            self.holders
                .iter()
                .filter(|holder| holder.is_identity == is_identity)
                .map(|holder| holder.name.clone())
                .collect()
        };
        Right {
            id: address.to_string(),
            change: self.change,
            who: names(true),
            what: self.what.clone(),
            gained: self.part.clone().filter(|part| *part != self.what),
            on: names(false),
            ..Right::default()
        }
    }
}

/// Returns each permission that the plan widens.
///
/// [`Around`](super::view::Around) explains the other arguments.
pub(crate) fn widened(
    plan: &Plan,
    denying: &BTreeSet<String>,
    at_worst: &BTreeMap<ResourceAddress, Value>,
) -> Vec<Right> {
    // A policy may have the physical id of its holder.
    let is_holder = |name: &str| !(is_policy(&name.into()) || facts(name).is_attachment || is_custom(name));
    let holders = |operation: Operation| {
        let is_removed = |step: &&Step| step.policy.is_none_or(|policy| !policy.retains());
        plan.steps()
            .filter(move |step| step.operation == operation && is_holder(&step.type_name))
            .filter(is_removed)
    };
    let ids = |operation| holders(operation).filter_map(|step| step.identifier.as_deref()).collect();
    let is_role = |step: &&Step| {
        ["AssumeRolePolicyDocument", "Roles"].iter().any(|name| step.desired.get(name).is_some())
    };
    let roles = plan.applies.iter().filter(is_role).map(|step| step.id.as_str()).collect();
    let others =
        Others { deleted: ids(Operation::Delete), replaced: ids(Operation::Replace), denying, roles };
    let models = |step| Models::for_step(step, at_worst);
    let of_deleted: Vec<&Value> =
        holders(Operation::Delete).flat_map(|step| list(&models(step).before["ManagedPolicyArns"])).collect();
    // Holders that stay are judged by themselves.
    let goes_with_holders = |step: &Step, models: &Models<'_>| {
        models.after.is_null()
            && models.holders(models.before).is_empty()
            && of_deleted.iter().any(|arn| arn.as_str() == step.identifier.as_ref().map(PhysicalId::as_str))
    };
    let policies = |operation| {
        plan.steps().filter(move |step| step.operation == operation && is_policy(&step.type_name))
    };
    let mut deleted: Vec<&Step> = policies(Operation::Delete).collect();
    // A policy that takes the place of another one is compared with it.
    let mut predecessors = BTreeMap::new();
    for new in policies(Operation::Create) {
        let at = deleted.iter().position(|old| models(new).succeeds(&models(old)));
        predecessors.extend(at.map(|at| (&new.id, deleted.remove(at))));
    }
    let succeeded: BTreeSet<&ResourceAddress> = predecessors.values().map(|old| &old.id).collect();
    let mut found = Vec::new();
    for step in plan.steps() {
        let mut compared = models(step);
        if matches!(step.operation, Operation::Adopt | Operation::Note | Operation::Retain)
            || succeeded.contains(&step.id)
            || goes_with_holders(step, &compared)
        {
            continue;
        }
        if let Some(old) = predecessors.get(&step.id) {
            compared.before = models(old).before;
        }
        found.extend(compared.widenings(&others).iter().map(|widening| widening.right(&step.address)));
    }
    found
}

/// Returns the physical ids of the resources on record that deny something, and the names of the groups that have such a policy.
pub(crate) fn denying(record: &Record) -> impl Iterator<Item = String> {
    let states =
        record.resource_states().map(|(_, state)| state).filter(|state| has_denials(state.properties()));
    states.flat_map(|state| {
        let groups = list(&state.properties()["Groups"]).into_iter().filter_map(Value::as_str);
        let groups = is_policy(state.type_name()).then_some(groups);
        groups.into_iter().flatten().chain([state.id().as_str()]).map(str::to_owned)
    })
}

/// What has to be known of the other resources of a stack.
struct Others<'p> {
    /// The physical ids of those that the plan deletes.
    deleted: BTreeSet<&'p str>,
    /// The physical ids of those that it deletes once they are replaced.
    replaced: BTreeSet<&'p str>,
    /// The physical ids of those that deny something.
    denying: &'p BTreeSet<String>,
    /// The ids of the roles and instance profiles that the plan shows.
    roles: Vec<&'p str>,
}

/// The properties of a resource before and after a step. They are null while it does not exist.
struct Models<'v> {
    type_name: &'v ResourceType,
    before: &'v Value,
    after: &'v Value,
}

impl<'v> Models<'v> {
    fn for_step(step: &'v Step, at_worst: &'v BTreeMap<ResourceAddress, Value>) -> Self {
        let before = step.before.as_ref().map_or(&Value::Null, |state| state.properties());
        let after = match step.operation {
            Operation::Delete => &Value::Null,
            _ => at_worst.get(&step.id).unwrap_or(&step.desired),
        };
        Self { type_name: &step.type_name, before, after }
    }

    /// Whether this new policy has exactly the holders of a deleted one.
    fn succeeds(&self, old: &Self) -> bool {
        let holders = self.holders(self.after);
        self.type_name == old.type_name && !holders.is_empty() && holders == old.holders(old.before)
    }

    fn widenings(&self, others: &Others<'_>) -> Vec<Widening<'v>> {
        let Others { denying, roles, .. } = others;
        let mut found = self.of_statements(others);
        if !self.after.is_null() {
            found.extend(self.of_identity(denying));
            found.extend(self.of_roles(roles));
            found.extend(self.of_grants());
            found.extend(self.of_settings());
            found.extend(self.of_type());
        }
        found
    }

    fn holders(&self, model: &'v Value) -> Vec<Holder<'v>> {
        if !is_policy(self.type_name) {
            return Vec::new();
        }
        let names_holders = |name: &&str| !LABELS.contains(name) && in_property(model, name).is_empty();
        let of_property = |name: &str| {
            let is_identity = IDENTITIES.contains(&name);
            list(&model[name]).into_iter().map(move |name| Holder { is_identity, name })
        };
        properties(model, model).into_iter().filter(names_holders).flat_map(of_property).collect()
    }

    /// Returns the items that a property gains.
    fn added(&self, property: &str) -> Vec<&'v Value> {
        only_in(&self.after[property], &self.before[property])
    }

    fn of_statements(&self, Others { deleted, replaced, .. }: &Others<'_>) -> Vec<Widening<'v>> {
        let old_holders = self.holders(self.before);
        let new_holders = self.holders(self.after);
        let stays = |holder: &&Holder<'_>| holder.name.as_str().is_none_or(|name| !deleted.contains(name));
        let staying: Vec<Holder<'v>> = old_holders.iter().filter(stays).copied().collect();
        // A denial does not matter any more once all that it protects is deleted.
        let is_gone = if is_policy(self.type_name) {
            staying.is_empty() && !old_holders.is_empty()
        } else {
            self.after.is_null()
        };
        let is_replaced =
            |holder: &Holder<'_>| holder.name.as_str().is_some_and(|name| replaced.contains(name));
        let has_successors =
            !staying.is_empty() && staying.iter().all(is_replaced) && new_holders.len() >= staying.len();
        let mut found = Vec::new();
        for property in properties(self.before, self.after) {
            let old = in_property(self.before, property);
            let new = in_property(self.after, property);
            let allows = new.iter().filter(|statement| !denies(statement));
            let allows =
                allows.map(|statement| (RightChange::Allow, statement, &old, &new_holders, &old_holders));
            let is_passed_on =
                |denial| has_successors && new.iter().any(|statement| is_for_successor(denial, statement));
            let denials =
                old.iter().filter(|statement| denies(statement) && !is_gone && !is_passed_on(*statement));
            let denials =
                denials.map(|statement| (RightChange::NoLongerDeny, statement, &new, &staying, &new_holders));
            for (change, statement, others, holders, other_holders) in allows.chain(denials) {
                let (kept, joined): (Vec<_>, Vec<_>) =
                    holders.iter().partition(|holder| other_holders.contains(holder));
                let widening = |holders, part| Widening { change, what: statement.clone(), part, holders };
                if !kept.is_empty() || joined.is_empty() {
                    found.extend(uncovered(statement, others).map(|part| widening(kept, Some(part))));
                }
                found.extend((!joined.is_empty()).then(|| widening(joined, None)));
            }
            if new.is_empty()
                && self.added(property).into_iter().any(|added| is_unreadable_policy(property, added))
            {
                found.push(Widening::of(RightChange::Grant, &json!({ property: self.after[property] })));
            }
        }
        found
    }

    /// Compares the managed policies and the permissions boundary of an identity.
    fn of_identity(&self, denying: &BTreeSet<String>) -> Vec<Widening<'v>> {
        let mut found = Vec::new();
        let has_denials = |policy: &&Value| {
            policy.as_str().is_some_and(|arn| denying.contains(arn)) || policy.to_string().contains("Deny")
        };
        for property in ATTACHMENTS {
            found.extend(
                self.added(property).into_iter().map(|policy| Widening::of(RightChange::Attach, policy)),
            );
            let detached = only_in(&self.before[property], &self.after[property]).into_iter();
            found
                .extend(detached.filter(has_denials).map(|policy| Widening::of(RightChange::Detach, policy)));
        }
        if !is_policy(self.type_name) {
            let left = only_in(&self.before["Groups"], &self.after["Groups"]).into_iter();
            found.extend(left.filter(has_denials).map(|group| Widening::of(RightChange::Detach, group)));
        }
        let boundaries = only_in(&self.before["PermissionsBoundary"], &self.after["PermissionsBoundary"]);
        found.extend(boundaries.into_iter().map(|boundary| Widening::of(RightChange::Unbind, boundary)));
        found
    }

    /// Finds the roles that a resource begins to use. What a new role may do is shown with that role.
    fn of_roles(&self, new_roles: &[&str]) -> Vec<Widening<'v>> {
        let names_roles = |name: &&str| {
            let name = name.to_ascii_lowercase();
            ["role", "rolearn", "instanceprofile"].iter().any(|end| name.ends_with(end))
                || name == "roles" && !is_policy(self.type_name)
        };
        let roles = properties(self.after, self.after)
            .into_iter()
            .filter(names_roles)
            .flat_map(|property| self.added(property));
        let is_new = |reason: Reason| matches!(reason, Reason::Pending { address, .. } if new_roles.contains(&address.as_str()));
        let existing = roles.filter(|role| !unknowns(role).next().is_some_and(is_new));
        existing.map(|role| Widening::of(RightChange::UseRole, role)).collect()
    }

    /// Compares the properties that give permissions without a policy document.
    fn of_grants(&self) -> Vec<Widening<'v>> {
        let Some(granting) = granting_properties(self.type_name) else { return Vec::new() };
        if !granting.is_empty() {
            let added =
                granting.iter().flat_map(|name| self.added(name).into_iter().map(move |item| (name, item)));
            let added = added.filter(|(_, item)| *item != "Private");
            return added
                .map(|(name, item)| Widening::of(RightChange::Grant, &json!({ *name: item })))
                .collect();
        }
        let mut names = properties(self.before, self.after);
        names.retain(|name| !LABELS.contains(name));
        // A property that is removed may have been a restriction.
        let widens = |name: &&str| !self.added(name).is_empty() || self.after[*name].is_null();
        if !names.iter().any(widens) {
            return Vec::new();
        }
        let what: Map<String, Value> = names
            .iter()
            .filter_map(|name| Some(((*name).to_owned(), self.after.get(name)?.clone())))
            .collect();
        vec![Widening::of(RightChange::Grant, &what.into())]
    }

    /// Finds the settings with which an existing resource is no longer closed to everybody.
    fn of_settings(&self) -> Vec<Widening<'v>> {
        let opened = open_settings(self.type_name).filter(|(pointer, open)| {
            let is_open = |model: &Value| model.pointer(pointer).and_then(scalar).map(|value| value == *open);
            let was_open = is_open(self.before);
            let will_be = is_open(self.after);
            !self.before.is_null()
                && was_open != Some(true)
                && will_be.unwrap_or(was_open.is_some() && *open != "true")
        });
        let setting =
            |(pointer, open): (&str, &str)| json!({ pointer.rsplit('/').next().unwrap_or(pointer): open });
        opened.map(|property| Widening::of(RightChange::Grant, &setting(property))).collect()
    }

    /// Compares the rules of security groups, and the resources that stand for a statement.
    fn of_type(&self) -> Vec<Widening<'v>> {
        let rules = |change: RightChange, before: &Value, after: &Value| {
            let old: Vec<Value> = list(before).into_iter().map(without_description).collect();
            let new = list(after)
                .into_iter()
                .filter(|rule| !matches_no_traffic(rule))
                .filter(|rule| !old.iter().any(|old| strictly_equal(old, &without_description(rule))));
            new.map(|rule| Widening::of(change, rule)).collect::<Vec<_>>()
        };
        let Self { before, after, .. } = *self;
        match facts(self.type_name).grant {
            Some(Grant::Rules) => {
                let mut found = rules(
                    RightChange::LetIn,
                    &before["SecurityGroupIngress"],
                    &after["SecurityGroupIngress"],
                );
                found.extend(rules(RightChange::LetOut, &before[EGRESS], &after[EGRESS]));
                found
            }
            Some(Grant::Ingress) => rules(RightChange::LetIn, before, after),
            Some(Grant::Egress) => rules(RightChange::LetOut, before, after),
            Some(Grant::Statement(statement)) if !strictly_equal(before, after) => {
                vec![Widening::of(RightChange::Allow, &statement(after))]
            }
            _ => Vec::new(),
        }
    }
}

/// Whether the resources of a type are policies that other resources hold.
fn is_policy(type_name: &ResourceType) -> bool {
    type_name.ends_with("Policy")
}

/// Returns the items of one list that another one lacks.
fn only_in<'v>(one: &'v Value, other: &Value) -> Vec<&'v Value> {
    let others = list(other);
    list(one).into_iter().filter(|item| !others.iter().any(|other| strictly_equal(other, item))).collect()
}

/// Whether a statement is another one again, for resources that do not exist yet.
fn is_for_successor(old: &Value, new: &Value) -> bool {
    let before = list(&old["Resource"]);
    let after = list(&new["Resource"]);
    let is_new = |value: &&Value| before.contains(value) || has_unknown(value);
    before.len() == after.len()
        && after.iter().all(is_new)
        && properties(old, new)
            .into_iter()
            .all(|name| name == "Resource" || strictly_equal(&old[name], &new[name]))
}

fn without_description(rule: &Value) -> Value {
    let mut rule = rule.clone();
    rule.as_object_mut().map(|fields| fields.shift_remove("Description"));
    rule
}

/// Whether a value is a policy whose statements are not known: it is no JSON, a secret, or known only during the deploy.
fn is_unreadable_policy(property: &str, value: &Value) -> bool {
    let is_policy = ["Policy", "PolicyDocument", "PolicyText"].iter().any(|end| property.ends_with(end));
    let is_hidden = |text: &str| {
        text.starts_with(['(', '*'])
            || text.starts_with("{{")
            || text.contains("Statement") && serde_json::from_str::<Value>(text).is_err()
    };
    is_policy && value.as_str().is_some_and(is_hidden)
}
