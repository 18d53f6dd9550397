//! Finds the *hotfixes* (manual changes in AWS) that the updates of a plan would overwrite, so that the plan can warn
//! about them. For example, somebody has raised a function's timeout in the console, and the deploy sends the old
//! value.
//!
//! `functions/resolve/src/read/hotfixes.rs` reads the resources of [`updates_to_read`], and passes each to
//! [`PlannedUpdate::add_hotfixes`]. A value is reported if it has drifted, the update sends its property, and the
//! template does not want the same value.

mod items;
#[cfg(test)]
mod tests;

use serde_json::{Value, json};

use super::secrets::{StackSecrets, secrets_of};
use crate::direct_calls;
use crate::direct_calls::update_scope::sent_together;
use crate::json::{edit_strings, strings};
use crate::name::{Account, Region};
use crate::preview::Preview;
use crate::provider::single_resource_stack::without_resource_attributes;
use crate::provider::{self, ProviderKind};
use crate::resource_types::{default_value, facts};
use crate::run::plan::{Deployment, UpdateReads};
use crate::schema::{self, TypeSchema, ValueType};
use crate::secrets::dynamic_reference::HEAD as REFERENCE_PREFIX;
use crate::stack_plan::live::compare::{Difference, Differences, compare, locations_with_secrets};
use crate::stack_plan::live::resource::{Resource, readable_resources};
use crate::stack_plan::live::shown::HIDDEN;
use crate::stack_plan::view::assets::is_new_code;
use crate::stack_plan::view::differences::{Difference as PlannedChange, differences_as};
use crate::stack_plan::view::hotfixes::{Hotfixes, Overwrite};
use crate::stack_plan::{Operation, Step, kept_by_aws, patch};
use crate::state::ResourceState;
use crate::text::several;
use crate::value::MASK;

/// The update of a resource, or of one of its *parts*. For example, an `AWS::IAM::Policy` has one part for each role to
/// which it is attached.
pub struct PlannedUpdate<'p> {
    pub step: &'p Step,
    /// The resource as it is on record before the step.
    pub state: &'p ResourceState,
    /// The physical resource to read.
    pub resource: Resource,
    /// The recorded properties, with references instead of secrets, which are compared with `desired`. The comparison
    /// with AWS uses `resource.deployed` instead, which has a mask for each text with a secret.
    before: Value,
    /// The properties that the template wants.
    desired: Value,
    /// The names of the properties that the update sets or removes.
    sent: Vec<String>,
}

/// Returns the updates of a stack whose resources have to be read.
pub fn updates_to_read(deployment: &Deployment, reads: UpdateReads) -> Vec<PlannedUpdate<'_>> {
    let Deployment { stack, planned } = deployment;
    let mut updates = Vec::new();

    for step in &planned.plan().applies {
        // An open call is one that another run has sent, and whose outcome is not recorded. Its changes could not be
        // told from hotfixes, so its resource is left out.
        let has_open_call = stack.open_calls.contains(&step.address);
        if !has_open_call {
            updates.extend(PlannedUpdate::for_step(step, &stack.routing.account, &stack.key().region));
        }
    }
    match reads {
        UpdateReads::Nothing => updates.clear(),
        UpdateReads::ChangedSettings => updates.retain(PlannedUpdate::changes_settings),
        UpdateReads::All => {}
    }
    updates
}

/// Returns the filter that hides possible secrets in the reported values. Returns `None` if the stack neither has nor
/// gets a secret.
pub fn secrets_to_hide(deployment: &Deployment) -> Option<StackSecrets> {
    let record = &deployment.stack.record;
    let gets_secrets = deployment.planned.plan().applies.iter().any(|step| has_secret(&step.desired));
    if !gets_secrets && secrets_of(record).is_empty() {
        return None;
    }

    // A plan may not read secrets. Without their plaintexts, the filter hides each text that could be a secret.
    let redactor = None;
    Some(StackSecrets::new(record, redactor))
}

/// Returns one notice about all `count` reads that have failed. `first` names the first resource, with the reason.
pub fn notice_of_failed_reads(count: usize, first: &str) -> String {
    let resources = several(count, "resource");
    format!(
        "the plan may miss manual changes, which the deploy would overwrite. cdkd could not read \
         {resources}, such as {first}. Check such resources for manual changes before you deploy"
    )
}

impl<'p> PlannedUpdate<'p> {
    /// Returns one update for the step's resource, or one for each part that changes. Returns nothing unless the step
    /// updates a resource that can be read.
    fn for_step(step: &'p Step, account: &Account, region: &Region) -> Vec<Self> {
        let mut updates = Vec::new();
        let Some(state) = &step.before else { return updates };
        if step.operation != Operation::Update {
            return updates;
        }

        // An error only says why the resource cannot be compared, for example because it is a custom resource.
        for mut resource in readable_resources(&step.address, state).unwrap_or_default() {
            // A part that the template removes is not updated, and so is skipped.
            let Some(before) = properties_of_part(step, &resource, state.properties()) else { continue };
            let Some(desired) = properties_of_part(step, &resource, &step.desired) else { continue };
            let sent = sent_properties(step, &resource, &before, &desired);

            // If a policy is only attached to one more role, it stays as it is in its other roles.
            let is_unchanged_part = !resource.part.is_empty() && sent.is_empty();
            if is_unchanged_part {
                continue;
            }

            resource.identifier = provider::with_account_and_region(&resource.identifier, account, region);
            updates.push(Self { step, state, resource, before, desired, sent });
        }
        updates
    }

    /// Whether the update changes a setting, such as a function's timeout. New code is no setting. Neither is a value
    /// that only follows from another resource, such as the new version to which an alias points.
    fn changes_settings(&self) -> bool {
        // A drift check has marked these properties in the record, so the update sends them even if the template is
        // unchanged.
        let reverts_drift = self.state.changed_by_hand().next().is_some();
        if reverts_drift {
            return true;
        }

        let type_name = &self.resource.type_name;
        let changes = differences_as(ValueType::for_resource(type_name), &self.before, &self.desired);
        changes.iter().any(|change| !changes_code(type_name, change) && !only_follows_other_resources(change))
    }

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

/// Whether a change counts as new code: an asset has another hash, or the property is listed in `sent_only_if_changed`. That
/// list has the write-only properties that an update sends only if they have changed, such as a function's `Code`.
fn changes_code(type_name: &str, change: &PlannedChange) -> bool {
    let property = top_level_property(&change.path);
    is_new_code(change) || facts(type_name).request.sent_only_if_changed.contains(&property)
}

/// Whether a text changes at most in the parts that are unknown until other resources are deployed. For example, the
/// `FunctionVersion` of an alias refers to a version that is yet to be created.
fn only_follows_other_resources(change: &PlannedChange) -> bool {
    match (&change.before, &change.after) {
        (Some(Value::String(before)), Some(Value::String(after))) => Preview::parse(after).may_become(before),
        _ => false,
    }
}

fn insert_if_absent(properties: &mut Value, name: &str, value: &Value) {
    if let Some(properties) = properties.as_object_mut() {
        properties.entry(name).or_insert_with(|| value.clone());
    }
}

/// Returns the properties of the part `resource`, given the `properties` of the step's whole resource. A resource
/// without parts keeps its properties. Returns `None` if the part is missing, as when a policy no longer lists the
/// role.
fn properties_of_part(step: &Step, resource: &Resource, properties: &Value) -> Option<Value> {
    let properties = without_resource_attributes(&step.type_name, properties.clone());
    let Some(parts) = schema::expand(&step.type_name, &properties) else { return Some(properties) };

    parts.into_iter().find(|part| part.key == resource.part).map(|part| part.desired)
}

/// Returns the names of the properties that the update sets or removes.
fn sent_properties(step: &Step, resource: &Resource, before: &Value, desired: &Value) -> Vec<String> {
    let schema = schema::lookup(&resource.type_name).unwrap_or_default();
    let compared = with_forced_differences(step, resource, before, desired);

    // The template no longer sets these properties, but an update cannot reset them, so AWS keeps their values.
    let kept = kept_by_aws(&schema, before, desired);
    let mut sent: Vec<String> =
        patch(&schema, &compared, desired).iter().filter_map(schema::patched_property).collect();
    sent.retain(|name| !kept.contains(name));

    // A direct call sends some properties only together. For example, a new `FunctionVersion` of a Lambda alias also
    // overwrites its `Description` and `RoutingConfig`.
    let group = sent_together(&resource.type_name);
    let sends_any_of_group = sent.iter().any(|name| group.contains(&name.as_str()));
    let is_direct_call = step.provider == Some(ProviderKind::Service);
    if sends_any_of_group && is_direct_call {
        sent.retain(|name| !group.contains(&name.as_str()));
        sent.extend(group.iter().map(|name| (*name).to_owned()));
    }
    sent
}

/// Returns a copy of `before` that differs from `desired` in the properties that the step is planned for (`step.why`).
/// A patch has only the properties that differ, so it would otherwise miss some that the update sends.
///
/// For example, a drift check has marked a function's `Timeout` for the next deploy to revert (`resource.accepted`).
/// The record still agrees with the template, but the update sends `Timeout`. If the template does not set `Timeout`,
/// the update removes it.
fn with_forced_differences(step: &Step, resource: &Resource, before: &Value, desired: &Value) -> Value {
    let mut compared = before.clone();
    if let Some(properties) = compared.as_object_mut() {
        for name in step.why.iter().map(|path| top_level_property(path)) {
            if desired.get(name).is_some() {
                // The patch then sets the property.
                properties.shift_remove(name);
            } else if resource.accepted.iter().any(|accepted| accepted == name) {
                // The patch then removes the property.
                properties.entry(name).or_insert(Value::Null);
            }
        }
    }
    compared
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

/// Returns the top-level property of a path: `Environment` for `Environment.Variables.A`.
fn top_level_property(path: &str) -> &str {
    path.split(['.', '[']).next().unwrap_or(path)
}

/// Whether a value in stored form has a dynamic reference or a mask.
fn has_secret(stored: &Value) -> bool {
    strings(stored).any(|text| text.contains(REFERENCE_PREFIX) || text.contains(MASK))
}
