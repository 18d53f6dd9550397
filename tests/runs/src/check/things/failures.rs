//! Checks that a *thing* (see the parent module) fails only for a good reason.
//!
//! A run without injected faults has to succeed, even after a failed run, unless CloudFormation would refuse the
//! template too. A typical good reason is a name that another resource already has.

use cdkd_core::resource_types::holds_data;
use cdkd_core::schema::is_custom;
use serde_json::{Value, json};

use super::ledger::{Entry, Ledger};
use super::template::{resources, wanted};
use super::{Report, is_setting};
use crate::app::things::PREFIX;
use crate::aws::cloud::text;
use crate::aws::types::{GROUP, INVALID, ROLE, identifier_in, schema_of, unique_name};
use crate::check::{Invariant, Violation, ensure};

impl Ledger {
    /// Returns whether the things of a stack explain its error. Fails if the error names a thing, and neither the
    /// things nor a fault explain it.
    pub(super) fn check_failure(&self, report: &Report) -> Result<bool, Violation> {
        let Some((error, logical_id)) = report.first_error() else { return Ok(false) };
        let is_explained = self.explains_failure(report);

        let is_needless = logical_id.starts_with(PREFIX) && !is_explained && !report.has_met_fault();
        ensure(!is_needless, (Invariant::NoNeedlessRefusal, "a thing fails"), || {
            format!("{error} {:?}", report.faults)
        })?;
        Ok(is_explained)
    }

    /// Whether the template or another stack explains the error of a stack.
    pub(super) fn explains_failure(&self, report: &Report) -> bool {
        let Some((error, logical_id)) = report.first_error() else { return false };
        let resource = &report.template["Resources"][logical_id];
        let is_named = ["TableName", "Path"].iter().any(|name| resource["Properties"].get(name).is_some());

        match (text(error, "code"), text(&error["details"], "awsCode")) {
            ("StackHasActiveImportsError", _) => !report.imported.is_empty(),
            ("CustomNamedResourceReplacement", _) | (_, "NotUpdatable") => is_named,
            ("DataLossRefused", _) => self.may_lose_data(report, logical_id),
            // CloudFormation cannot update a stack whose delete has failed, and only the user may give up its resource.
            (_, "ValidationError") => {
                text(error, "message").contains("DELETE_FAILED")
                    && text(error, "hint").contains(&format!("`--recreate {logical_id}`"))
            }
            (_, "InvalidRequest") => resource.to_string().contains(INVALID),
            (_, "AlreadyExists") if text(error, "message").contains("another stack is creating it") => {
                self.is_wanted_by_unfinished_stack(report, logical_id) || self.collides(report, logical_id)
            }
            (_, "AlreadyExists") => self.collides(report, logical_id),
            _ => false,
        }
    }

    /// Whether the stack has had a thing with data under this logical id, and the template removes or changes it.
    fn may_lose_data(&self, report: &Report, logical_id: &str) -> bool {
        self.entries.values().any(|entry| {
            let declared = &entry.origin["Resources"][logical_id];
            let is_of_stack = entry.owner.or(entry.former_owner) == Some(report.stack);
            let has_data = holds_data(&entry.type_name) || is_custom(&entry.type_name);
            is_of_stack && declared["Type"] == entry.type_name && has_data
        })
    }

    /// Returns the entries that have existed during the last run.
    fn recent_entries(&self) -> impl Iterator<Item = (&String, &Entry)> {
        self.entries.iter().chain(self.deleted.iter().map(|deleted| (&deleted.id, &deleted.entry)))
    }

    /// Returns the physical resources that a resource may stand for. The failed run has no outputs, so a reference may stand for any
    /// parent that the stack has.
    fn candidates<'r>(
        &self,
        report: &Report,
        logical_id: &str,
        resource: &'r Value,
    ) -> Vec<(&'r str, Value)> {
        let mut candidates = wanted(logical_id, resource, &|_| json!(""));
        for (id, entry) in self.recent_entries() {
            if [ROLE, GROUP].contains(&entry.type_name.as_str()) && entry.owner == Some(report.stack) {
                candidates.extend(wanted(logical_id, resource, &|_| json!(identifier_in(id))));
            }
        }
        candidates
    }

    /// Whether another stack, whose run has ended half way, wants a name that a resource has. Its create may still be open.
    fn is_wanted_by_unfinished_stack(&self, report: &Report, logical_id: &str) -> bool {
        let names = |logical_id: &str, resource: &Value| -> Vec<(String, String)> {
            let candidates = self.candidates(report, logical_id, resource).into_iter();
            candidates
                .filter_map(|(type_name, properties)| {
                    Some((type_name.to_owned(), unique_name(type_name, &properties)?))
                })
                .collect()
        };
        let own = names(logical_id, &report.template["Resources"][logical_id]);

        let unfinished =
            self.templates.iter().filter(|(stack, _)| **stack != report.stack && self.is_torn(**stack));
        let mut others = unfinished.flat_map(|(_, template)| resources(template));
        others.any(|(other, resource)| names(other, resource).iter().any(|name| own.contains(name)))
    }

    /// Whether a resource of the template asks for a name that belongs to a physical resource which it cannot take
    /// over.
    fn collides(&self, report: &Report, logical_id: &str) -> bool {
        let resource = &report.template["Resources"][logical_id];

        for (type_name, properties) in self.candidates(report, logical_id, resource) {
            let Some(name) = unique_name(type_name, &properties) else { continue };
            let has_name = |other_type: &str, other: &Value| {
                other_type == type_name && unique_name(type_name, other).as_ref() == Some(&name)
            };
            let is_wanted_by_another = |template: &Value| {
                let others = resources(template).filter(|(other, _)| *other != logical_id);
                let mut candidates =
                    others.flat_map(|(other, resource)| self.candidates(report, other, resource));
                candidates.any(|(other_type, other)| has_name(other_type, &other))
            };

            for (_, entry) in
                self.recent_entries().filter(|(_, entry)| has_name(&entry.type_name, &entry.properties))
            {
                let is_another = is_wanted_by_another(&entry.origin)
                    || is_wanted_by_another(&report.template)
                    || schema_of(type_name).may_replace(&entry.properties, &properties);

                if entry.owner != Some(report.stack) || entry.is_named || is_another && !is_setting(type_name)
                {
                    return true;
                }
            }
        }
        false
    }
}
