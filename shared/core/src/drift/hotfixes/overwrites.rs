//! Compares a planned update with the resource in AWS. A value is reported if it has drifted, the update sends its
//! property, and the template does not want the same value. Start with [`PlannedUpdate::add_hotfixes`].

use serde_json::{Value, json};

use super::{PlannedUpdate, has_secret, top_level_property};
use crate::direct_calls;
use crate::drift::secrets::StackSecrets;
use crate::json::edit_strings;
use crate::resource_types::default_value;
use crate::schema::{self, TypeSchema};
use crate::stack_plan::live::compare::{Difference, Differences, compare, locations_with_secrets};
use crate::stack_plan::live::shown::HIDDEN;
use crate::stack_plan::view::hotfixes::{Hotfixes, Overwrite};

impl PlannedUpdate<'_> {
    /// Adds what the update overwrites in the `live` model. There is no model if the resource does not exist.
    pub fn add_hotfixes(&self, live: Option<Value>, secrets: Option<&StackSecrets>, hotfixes: &mut Hotfixes) {
        let Some(live) = live else {
            hotfixes.is_deleted = true;
            return;
        };
        // The read of a type that Cloud Control does not support only tells whether the resource exists.
        if direct_calls::lacks_cloud_control(&self.resource.type_name) {
            return;
        }

        let schema = schema::lookup(&self.resource.type_name).unwrap_or_default();
        let sides = self.comparable_sides(&schema, live);
        self.add_overwrites(&schema, &sides, secrets, hotfixes);

        // A plan may not read secrets, so it cannot compare the values that contain one. It lists their paths instead.
        for name in self.sent.iter().filter(|name| sides.live.get(name.as_str()).is_some()) {
            hotfixes.not_compared.extend(locations_with_secrets(&schema, &sides.deployed, name));
        }
    }

    /// Adds the values that somebody has changed since the deploy, and that the update would change again.
    fn add_overwrites(
        &self,
        schema: &TypeSchema,
        sides: &Sides,
        secrets: Option<&StackSecrets>,
        hotfixes: &mut Hotfixes,
    ) {
        // In each difference, `before` is the deployed or desired value, and `now` is the one in AWS.
        // For example, `Timeout` was deployed as 3 and is 30 in AWS. That is drift. It is overwritten if the update
        // sends 10, but not if it sends 30, because `changes_by_update` then lacks it.
        let drift = all_differences(schema, &sides.deployed, &sides.live);
        let changes_by_update = all_differences(schema, &sides.desired, &sides.live);

        for drifted in drift {
            let property = top_level_property(&drifted.property);
            let is_sent = self.sent.iter().any(|name| name == property);
            if !is_sent || self.is_from_failed_update(schema, property, &sides.live) {
                continue;
            }
            let Some(change) = changes_by_update.iter().find(|change| overwrites(change, &drifted)) else {
                continue;
            };

            // The update removes a value that neither the deployed nor the new template has.
            let removes = drifted.before.is_none() && change.before.is_none();
            let overwrite = Overwrite { removes, ..self.without_secrets(drifted, secrets) };
            // The parts of a policy may have drifted in the same way.
            if !hotfixes.overwrites.contains(&overwrite) {
                hotfixes.overwrites.push(overwrite);
            }
        }
    }

    /// Returns the three states of the resource in a form in which they can be compared.
    fn comparable_sides(&self, schema: &TypeSchema, live: Value) -> Sides {
        let mut sides =
            Sides { deployed: self.resource.deployed.clone(), desired: self.desired.clone(), live };

        for name in &self.sent {
            // Of a list such as `Tags`, only the items that the update writes are compared (see `items.rs`).
            if let Some(written) = self.written_items(schema, name) {
                for properties in [&mut sides.deployed, &mut sides.desired, &mut sides.live] {
                    written.remove_unwritten_items(properties);
                }
            }

            // For example, the update removes `State` from an EventBridge rule, which sets the rule to `ENABLED`. So a
            // side that lacks a sent property is compared as if it had the default.
            if sides.live.get(name).is_some()
                && let Some(default) = default_value(&schema.type_name, name, &self.desired)
            {
                insert_if_absent(&mut sides.deployed, name, &default);
                insert_if_absent(&mut sides.desired, name, &default);
            }
        }

        put_back_removed_members(&mut sides.desired, &sides.deployed, &sides.live);
        sides
    }

    /// Whether a failed update of cdkd explains the drift of a property: AWS has the value that the update has tried to
    /// set, or the update has tried to remove the property.
    fn is_from_failed_update(&self, schema: &TypeSchema, property: &str, live: &Value) -> bool {
        let Some((_, attempted)) = self.state.attempted().find(|(name, _)| *name == property) else {
            return false;
        };
        let tried_to_remove = attempted.is_null();
        tried_to_remove || all_differences(schema, &json!({ property: attempted }), live).is_empty()
    }

    /// Converts a drifted value to the entry for the plan, and hides what may be a secret. The caller sets `removes`.
    fn without_secrets(&self, drifted: Difference, secrets: Option<&StackSecrets>) -> Overwrite {
        // For example, somebody has typed a password into a variable in the console, and the template now refers to a
        // secret with that password. So the live value is hidden if the property gets a secret.
        let gets_secret = has_secret(&self.desired[top_level_property(&drifted.property)]);

        // `hide_in_differences` takes a `Differences`, so the single difference is wrapped in one.
        let mut differences = Differences { deployed: vec![drifted], ..Differences::default() };
        if let Some(secrets) = secrets {
            secrets.hide_in_differences(&mut differences);
        }
        let mut hidden = differences.deployed.remove(0);
        if gets_secret && let Some(live) = &mut hidden.now {
            edit_strings(live, &mut |text| HIDDEN.clone_into(text));
        }
        Overwrite { path: hidden.property, live: hidden.now, removes: false }
    }
}

/// The properties of a resource as they were deployed, as the template wants them, and as AWS has them.
struct Sides {
    deployed: Value,
    desired: Value,
    live: Value,
}

fn insert_if_absent(properties: &mut Value, name: &str, value: &Value) {
    if let Some(properties) = properties.as_object_mut() {
        properties.entry(name).or_insert_with(|| value.clone());
    }
}

/// Compares like a drift check, but includes the values that AWS may change by itself, such as the size of a service
/// that scales. The update overwrites these too.
fn all_differences(schema: &TypeSchema, expected: &Value, live: &Value) -> Vec<Difference> {
    let differences = compare(schema, expected, None, live);
    // An entry of `others` without `before` is an addition, such as a policy that another resource has attached to a
    // role. Additions are left out.
    let changed_by_aws = differences.others.into_iter().filter(|other| other.before.is_some());

    differences.deployed.into_iter().chain(changed_by_aws).collect()
}

/// Copies the deployed members into `desired` that the template removes and AWS still has.
///
/// For example, a variable was deployed as `1`, somebody has set it to `2`, and the new template drops it. The update
/// overwrites the `2`, but a comparison ignores members that `desired` lacks. With the `1` put back, it finds the `2`.
fn put_back_removed_members(desired: &mut Value, deployed: &Value, live: &Value) {
    let Some(desired) = desired.as_object_mut() else { return };

    for (name, value) in deployed.as_object().into_iter().flatten() {
        let Some(live) = live.get(name) else { continue };
        let member = desired.entry(name).or_insert_with(|| value.clone());
        put_back_removed_members(member, value, live);
    }
}

/// Whether `change`, a difference between the template and AWS, is about the same value as `drifted`, a difference
/// between the deployed properties and AWS.
fn overwrites(change: &Difference, drifted: &Difference) -> bool {
    // One path may lie within the other, as `Environment.Variables.A` lies within `Environment`.
    if change.property != drifted.property {
        return is_within(&change.property, &drifted.property)
            || is_within(&drifted.property, &change.property);
    }

    // List items without keys all have the same path, so only their values tell them apart.
    if change.now != drifted.now {
        return false;
    }
    // A missing item has no value in AWS, so only its expected value tells it from other missing items.
    if is_missing_item_without_key(drifted) {
        return change.before == drifted.before;
    }
    true
}

/// Whether AWS lacks a deployed list item whose path does not end with a key, as `Tags[team]` does.
fn is_missing_item_without_key(drifted: &Difference) -> bool {
    let is_missing_object = drifted.now.is_none() && drifted.before.as_ref().is_some_and(Value::is_object);
    is_missing_object && !drifted.property.ends_with(']')
}

fn is_within(inner: &str, outer: &str) -> bool {
    inner.strip_prefix(outer).is_some_and(|rest| rest.starts_with(['.', '[']))
}
