//! Finds the *hotfixes* (manual changes in AWS) that the updates of a plan would overwrite, so that the plan can warn
//! about them. For example, somebody has raised a function's timeout in the console, and the deploy sends the old
//! value.
//!
//! `functions/resolve/src/read/hotfixes.rs` reads the resources of [`updates_to_read`], and passes each to
//! [`PlannedUpdate::add_hotfixes`]. This file chooses the updates, and finds the properties that each sends.
//!
//! - `overwrites` compares an update with what AWS has.
//! - `items` finds the items of a list that an update writes.

mod items;
mod overwrites;
#[cfg(test)]
mod tests;

use serde_json::Value;

use super::secrets::{StackSecrets, secrets_of};
use crate::direct_calls::update_scope::sent_together;
use crate::json::strings;
use crate::name::{Account, Region};
use crate::preview::Preview;
use crate::provider::single_resource_stack::without_resource_attributes;
use crate::provider::{self, ProviderKind};
use crate::resource_types::facts;
use crate::run::plan::{Deployment, UpdateReads};
use crate::schema::{self, ValueType};
use crate::secrets::dynamic_reference::HEAD as REFERENCE_PREFIX;
use crate::stack_plan::changes::kept_values::PropertyUpdate;
use crate::stack_plan::live::resource::{Resource, readable_resources};
use crate::stack_plan::view::assets::is_new_code;
use crate::stack_plan::view::differences::{Difference as PlannedChange, differences_as};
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
        // Any update also sends the properties with secrets.
        if reverts_drift
            || crate::json::strings(&self.desired)
                .any(|text| text.contains(crate::secrets::dynamic_reference::HEAD))
        {
            return true;
        }

        let type_name = &self.resource.type_name;
        let changes = differences_as(ValueType::for_resource(type_name), &self.before, &self.desired);
        changes.iter().any(|change| !changes_code(type_name, change) && !only_follows_other_resources(change))
    }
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
    let mut kept = kept_by_aws(&schema, before, desired);
    if let Some(state) = &step.before
        && resource.part.is_empty()
    {
        let update = PropertyUpdate { schema: &schema, state, desired, is_return: false, restored: None };
        kept.extend(update.values_that_stay().into_iter().map(|(name, _)| name));
    }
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

/// Returns the top-level property of a path: `Environment` for `Environment.Variables.A`.
fn top_level_property(path: &str) -> &str {
    path.split(['.', '[']).next().unwrap_or(path)
}

/// Whether a value in stored form has a dynamic reference or a mask.
fn has_secret(stored: &Value) -> bool {
    strings(stored).any(|text| text.contains(REFERENCE_PREFIX) || text.contains(MASK))
}
