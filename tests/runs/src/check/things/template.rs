//! Works out which physical resources the *things* of a template (see the parent module) stand for. A policy on two
//! roles, for example, is two physical resources.
//!
//! After a successful run, a stack has to own exactly these resources, with the properties of the template. Any other
//! resource that it had must be deleted, or reported as left in AWS.

use std::collections::BTreeSet;

use cdkd_core::direct_calls::MARK;
use cdkd_core::run::documents::done::{DoneStep, Work};
use serde_json::{Value, json};

use super::Report;
use super::ledger::{Entry, Ledger};
use crate::aws::cloud::text;
use crate::aws::settings;
use crate::aws::types::{
    KEYED, POLICY, ROLE_POLICY, TABLE, TOPIC_PART, TOPIC_POLICY, identifier_in, parent, schema_of, tags,
};
use crate::check::{Checked, Invariant, Violation, ensure};

/// Returns the resources whose condition is true.
pub fn resources(template: &Value) -> impl Iterator<Item = (&String, &Value)> {
    let all = template["Resources"].as_object().into_iter().flatten();
    all.filter(|(_, resource)| resource.get("Condition").is_none())
}

/// Returns properties without the tags and marks that no template has set, and without a default that an update has restored.
pub fn plain(properties: &Value) -> Value {
    let mut own_tags = tags(properties);
    own_tags.retain(|key, _| key == "team");

    let mut plain = properties.clone();
    plain["Tags"] = json!(own_tags);
    if let Some((own, _)) = text(properties, "Description").split_once(MARK) {
        plain["Description"] = json!(own.trim_end());
    }
    if let Some(members) = plain.as_object_mut() {
        members.retain(|name, value| name != "Description" || value != "");
        members.retain(|name, value| name != "FilterPolicyScope" || value != "MessageAttributes");
    }
    plain
}

/// Whether an entry has the wanted properties. If they have no name, it may have any.
pub fn is_as(entry: &Entry, wanted: &Value) -> bool {
    let mut wanted = plain(wanted);
    if let Some(naming) = &schema_of(&entry.type_name).name
        && wanted.get(&naming.property).is_none()
    {
        wanted[&naming.property] = entry.properties[&naming.property].clone();
    }
    plain(&entry.properties) == wanted
}

/// Replaces references and imports by what `look_up` returns for their names.
fn resolved(value: &Value, look_up: &impl Fn(&str) -> Value) -> Value {
    if let Some(name) = value["Ref"].as_str().or(value["Fn::ImportValue"].as_str()) {
        return look_up(name);
    }

    match value {
        Value::Object(members) => {
            members.iter().map(|(name, member)| (name.clone(), resolved(member, look_up))).collect()
        }
        Value::Array(items) => items.iter().map(|item| resolved(item, look_up)).collect(),
        Value::String(text) if text.contains(settings::LATE_NAME) => json!(settings::late_values()),
        other => other.clone(),
    }
}

/// Returns the physical resources that a first deploy makes of a resource, as their types and properties.
pub fn wanted<'r>(
    logical_id: &str,
    resource: &'r Value,
    look_up: &impl Fn(&str) -> Value,
) -> Vec<(&'r str, Value)> {
    let mut properties = resolved(&resource["Properties"], look_up);
    let mut list = |name: &str| {
        let removed = properties.as_object_mut().and_then(|fields| fields.shift_remove(name));
        removed.and_then(|list| list.as_array().cloned()).unwrap_or_default().into_iter()
    };
    let with = |mut properties: Value, name: &str, value: Value| {
        properties[name] = value;
        properties
    };

    match text(resource, "Type") {
        POLICY => {
            list("Roles").map(|role| (ROLE_POLICY, with(properties.clone(), "RoleName", role))).collect()
        }
        TOPIC_POLICY => {
            list("Topics").map(|topic| (TOPIC_PART, with(properties.clone(), "TopicArn", topic))).collect()
        }
        type_name => list("Policies")
            .map(|policy| (ROLE_POLICY, with(policy, "RoleName", look_up(logical_id))))
            .chain([(type_name, properties)])
            .collect(),
    }
}

fn success(what: &str) -> (Invariant, &str) {
    (Invariant::SuccessMeansTheTemplate, what)
}

/// Whether a thing may differ from its template after a failed update that could not be undone. cdkd can read neither a
/// custom resource nor a write-only property, and the result warns of that.
fn may_differ(report: &Report, logical_id: &str, type_name: &str) -> bool {
    let own_steps = report.steps.iter().filter(|step| step.logical_id == logical_id);
    let is_warned = own_steps
        .filter_map(|step| step.warning.as_ref())
        .any(|warning| warning.contains("could not be undone"));

    is_warned && (type_name == KEYED || !schema_of(type_name).write_only.is_empty() && type_name != TABLE)
}

/// An import leaves a policy on the roles that have it, and warns that the next deploy writes it.
fn is_imported_policy(report: &Report, logical_id: &str, resource: &Value) -> bool {
    let is_import = |step: &DoneStep| step.logical_id == logical_id && step.operation == Work::Adopt;
    text(resource, "Type") == POLICY && report.steps.iter().any(is_import)
}

impl Ledger {
    pub(super) fn check_template(&mut self, report: &Report) -> Checked {
        let look_up = |name: &str| json!(report.values.get(name));

        let mut needed = BTreeSet::new();
        let mut matched = BTreeSet::new();
        for (logical_id, resource) in resources(&report.template) {
            for (type_name, properties) in wanted(logical_id, resource, &look_up) {
                let Some(id) = self.claim(report, logical_id, type_name, &properties) else {
                    if is_imported_policy(report, logical_id, resource) {
                        continue;
                    }
                    let (invariant, what) = success("a thing of the template is missing");
                    return Err(Violation::new(invariant, what, &format!("{logical_id} lacks {properties}")));
                };

                if is_as(&self.entries[&id], &properties) || may_differ(report, logical_id, type_name) {
                    matched.insert(id.clone());
                }
                needed.insert(id);
            }
        }

        // If several things write the same resource, it may match any one of them.
        for id in &needed {
            ensure(matched.contains(id), success("a thing has other properties than its template"), || {
                format!("{id} has {}", self.entries[id].properties)
            })?;
        }
        self.release_unneeded(report, &needed)
    }

    /// Returns the id of the resource that a stack has for one that its template wants.
    fn claim(
        &mut self,
        report: &Report,
        logical_id: &str,
        type_name: &str,
        properties: &Value,
    ) -> Option<String> {
        let reference = report.values.get(logical_id).map(String::as_str);
        let is_output = |(id, entry): &(&String, &Entry)| {
            entry.type_name == type_name
                && identifier_in(id).rsplit('|').next() == reference
                && entry.parent() == parent(type_name, properties)
        };

        let by_output = self.entries.iter().find(is_output).map(|(id, _)| id.clone());
        let id = self.namesake(type_name, properties).or(by_output)?;

        self.take_offer(report.stack, &id);
        (self.entries[&id].owner == Some(report.stack)).then_some(id)
    }

    /// Ends the stack's ownership of the things that it no longer needs. A result must have reported each of them as
    /// left in AWS. While deletes are pending, the stack keeps them.
    fn release_unneeded(&mut self, report: &Report, needed: &BTreeSet<String>) -> Checked {
        for (id, entry) in self.entries.iter_mut().filter(|(_, entry)| entry.owner == Some(report.stack)) {
            if needed.contains(id) {
                entry.is_named = false;
                continue;
            }
            if report.has_leftovers && report.outcome == "deployed" {
                continue;
            }

            ensure(entry.is_named, success("a thing is left, and no result has named it"), || id.clone())?;
            entry.former_owner = entry.owner.take();
        }

        self.offered.retain(|(stack, _)| *stack != report.stack);
        Ok(())
    }
}
