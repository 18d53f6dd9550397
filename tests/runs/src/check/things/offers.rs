//! Decides which unowned *things* (see the parent module) a stack may take over in a run.
//!
//! The ledger calls such a permission an *offer*. A stack gets one if the user imports the resource, or if its template
//! asks again for a resource that it has retained. Without an offer, a change of an unowned thing is a violation.

use std::collections::BTreeMap;

use cdkd_core::stack_plan::Operation;
use serde_json::{Value, json};

use super::Report;
use super::ledger::Ledger;
use super::template::{is_as, resources, wanted};
use crate::aws::cloud::text;
use crate::aws::types::{GROUP, KEY_ALIAS, ROLE, ROLE_POLICY, TABLE, id_of, identifier_in};
use crate::run::Run;

impl Ledger {
    /// Returns the things that a user could import, by logical id: those that have no owner and match the template.
    pub fn adoptable(&self, template: &Value) -> BTreeMap<String, String> {
        let mut adoptable = BTreeMap::new();
        for (logical_id, resource) in resources(template) {
            let type_name = text(resource, "Type");
            let properties = &resource["Properties"];
            let Some(id) = self.namesake(type_name, properties) else { continue };

            let entry = &self.entries[&id];
            let is_free = entry.owner.is_none() && adoptable.values().all(|taken| *taken != id);
            if [TABLE, KEY_ALIAS, ROLE_POLICY].contains(&type_name) && is_free && is_as(entry, properties) {
                adoptable.insert(logical_id.clone(), id);
            }
        }
        adoptable
    }

    /// Offers a stack what its user tells it to adopt, and what may return to it.
    pub(super) fn make_offers(&mut self, run: &Run, report: &Report) {
        let adopted = run.intent.adopted_things.iter().filter(|(_, stack)| **stack == report.stack);

        let mut offered: Vec<String> = adopted.map(|(id, _)| id.clone()).collect();
        offered.extend(self.returning(report));
        if run.intent.is_rollback() {
            // A rollback reuses what the stack has had, also under a generated name.
            let left = self.entries.iter().filter(|(_, entry)| entry.former_owner == Some(report.stack));
            offered.extend(left.map(|(id, _)| id.clone()));
        }
        if !report.faults.is_empty() {
            offered.extend(self.twins(report));
        }
        self.offered.extend(offered.into_iter().map(|id| (report.stack, id)));
    }

    /// Returns the retained things that equal what the template would create. After a create whose response was lost,
    /// cdkd cannot tell them from its own new resource.
    fn twins(&self, report: &Report) -> Vec<String> {
        let mut twins = Vec::new();
        for (logical_id, resource) in resources(&report.template) {
            for (type_name, properties) in wanted(logical_id, resource, &|_| Value::Null) {
                let Some(id) = self.namesake(type_name, &properties) else { continue };

                let entry = &self.entries[&id];
                if entry.owner.is_none() && entry.is_named && is_as(entry, &properties) {
                    twins.push(id);
                }
            }
        }
        twins
    }

    /// Returns the things that a stack has left in AWS, and whose names its template gives to retained resources again. Their parts
    /// come back with them.
    fn returning(&self, report: &Report) -> Vec<String> {
        // The run has no outputs yet, so a reference may stand for any role or log group that the stack has.
        let is_parent = |id: &&String| [ROLE, GROUP].contains(&self.entries[*id].type_name.as_str());
        let parents = self.owned_by(report.stack).into_iter().filter(is_parent);
        let references: Vec<Value> =
            parents.map(|id| json!(identifier_in(id))).chain([Value::Null]).collect();

        let mut wanted_again = Vec::new();
        let retained =
            resources(&report.template).filter(|(_, resource)| resource["DeletionPolicy"] == "Retain");
        for (logical_id, resource) in retained {
            for reference in &references {
                for (type_name, properties) in wanted(logical_id, resource, &|_| reference.clone()) {
                    wanted_again.extend(self.namesake(type_name, &properties));
                }
            }
        }

        let mut returning = Vec::new();
        for (id, entry) in self.entries.iter().filter(|(_, entry)| entry.former_owner == Some(report.stack)) {
            let is_part = entry.parent().is_some_and(|parent| wanted_again.contains(&parent));
            if is_part || wanted_again.contains(id) {
                returning.push(id.clone());
            }
        }
        returning
    }

    /// Makes the stack the owner of what its plan imports. These things may stay in AWS if the run fails earlier.
    pub(super) fn settle_offers(&mut self, run: &Run, report: &Report) {
        for step in report.plan.steps().filter(|step| step.operation == Operation::Adopt) {
            let id = id_of(&step.type_name, step.identifier.as_deref().unwrap_or_default());
            self.take_offer(report.stack, &id);
            self.entries.entry(id).and_modify(|entry| entry.is_named = true);
        }
        self.offered.retain(|(_, id)| !run.intent.adopted_things.contains_key(id));
    }
}
