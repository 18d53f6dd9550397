//! Finds the permissions that a resource gives without a policy document: by granting properties, public settings and
//! security group rules. Start at `widened_grants`, `widened_settings` and `widened_by_type`.

use serde_json::{Map, Value, json};

use super::{LABEL_PROPERTIES, Models, Widening};
use crate::direct_calls::{EGRESS, matches_no_traffic};
use crate::json::scalar;
use crate::resource_types::{Grant, facts, granting_properties, open_settings};
use crate::stack_plan::permission_changes::PermissionChange;
use crate::stack_plan::permission_changes::statements::{list_items, property_names_of_either};
use crate::value::strictly_equal;

impl<'v> Models<'v> {
    /// Compares the properties that give permissions without a policy document, such as the `Groups` of a user.
    pub(super) fn widened_grants(&self) -> Vec<Widening<'v>> {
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
    pub(super) fn widened_settings(&self) -> Vec<Widening<'v>> {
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
    pub(super) fn widened_by_type(&self) -> Vec<Widening<'v>> {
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
