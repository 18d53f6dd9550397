//! The result of a drift check: which resources differ from what was deployed, and what could not be compared.
//!
//! The check produces one [`CheckedStack`] per stack. [`Report`] presents them in three forms: a JSON document, a text
//! for people, and the short response of the Step Functions execution, which also decides whether the execution fails.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub use super::not_compared::NotCompared;
use super::not_compared::summary;
use super::rotation::references_in;
use crate::address::ResourceAddress;
use crate::error::{Cause, Code, Error, Result};
use crate::input::with_warnings;
use crate::name::{PhysicalId, RecordKey, ResourceType};
use crate::next_command::NextCommand;
use crate::references::abridged;
use crate::run::documents::first_items;
use crate::stack_plan::live::compare::{Difference, Differences};
use crate::stack_plan::live::shown::HIDDEN;
use crate::text::{one_line, several};
use crate::value::MASK;

/// How many stacks the response of an execution lists. The report has all.
const MAX_LISTED_STACKS: usize = 20;
/// How many resources and properties the text lists as not compared.
const MAX_NOT_COMPARED_LINES: usize = 50;

/// A resource that is not as it was deployed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ChangedResource {
    /// The logical id. In a nested stack, the ids of the nested stacks come first, as in `Child~Queue`.
    pub resource: String,
    /// The construct path, if the template has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    pub r#type: ResourceType,
    pub identifier: PhysicalId,
    /// Whether the resource does not exist any more.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
    /// `deployed` has the drift: properties whose value in AWS is not the template's. `others` has the changes that do not count
    /// as drift, such as those of properties that no template sets.
    #[serde(flatten)]
    pub differences: Differences,
    /// Create-only properties that lack the current values of their secrets. A revert could not update them, so they
    /// are not counted as drift.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undeliverable: Vec<Difference>,
}

impl ChangedResource {
    /// Whether AWS has something else than the template says.
    pub fn has_drifted(&self) -> bool {
        self.deleted || !self.differences.deployed.is_empty()
    }
}

/// What was found in a stack and its nested stacks.
#[serde_with::apply(
    Vec => #[serde(default, skip_serializing_if = "Vec::is_empty")],
    bool => #[serde(default, skip_serializing_if = "std::ops::Not::not")],
    Option => #[serde(default, skip_serializing_if = "Option::is_none")],
)]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CheckedStack {
    #[serde(flatten)]
    pub key: RecordKey,
    /// How many resources were compared.
    pub compared: usize,
    pub changed: Vec<ChangedResource>,
    pub not_compared: Vec<NotCompared>,
    /// Whether this check has marked the changes in the record, so that the next deploy reverts them. To *accept* drift means to
    /// record it, not to keep it.
    pub accepted: bool,
    /// Whether an earlier check has already marked changes in the record, which the next deploy reverts.
    pub accepted_earlier: bool,
    /// The stacks that import from this one, if anything has changed.
    pub consumers: Vec<RecordKey>,
    /// Whether a deploy or destroy was in progress, so that the stack was not compared.
    pub busy: bool,
    /// Why the stack could not be checked.
    pub error: Option<Cause>,
}

impl CheckedStack {
    pub fn new(key: RecordKey) -> Self {
        Self {
            key,
            compared: 0,
            changed: Vec::new(),
            not_compared: Vec::new(),
            accepted: false,
            accepted_earlier: false,
            consumers: Vec::new(),
            busy: false,
            error: None,
        }
    }

    /// Adds their construct paths to the resources that the report names. `paths` has the path for each logical id.
    pub fn name_constructs(&mut self, paths: &BTreeMap<ResourceAddress, String>) {
        for changed in &mut self.changed {
            changed.path = construct_path(&changed.resource, paths);
        }
        for entry in &mut self.not_compared {
            entry.path = construct_path(&entry.resource, paths);
        }
    }

    pub fn failed(key: RecordKey, error: &Error) -> Self {
        Self { error: Some(Cause::from(error)), ..Self::new(key) }
    }

    /// Whether AWS has something else than the template says.
    pub fn has_drifted(&self) -> bool {
        self.changed.iter().any(ChangedResource::has_drifted)
    }

    /// Whether the result says more than how many resources were compared.
    fn has_findings(&self) -> bool {
        let without_findings = Self { compared: self.compared, ..Self::new(self.key.clone()) };
        *self != without_findings
    }
}

/// Returns the construct path for the name of a resource in the report.
fn construct_path(resource: &str, paths: &BTreeMap<ResourceAddress, String>) -> Option<String> {
    // For a part of a resource, such as one inline policy, a space and the name of the part follow the logical id.
    let end_of_id = resource.find(' ').unwrap_or(resource.len());
    let (id, part) = resource.split_at(end_of_id);
    paths.get(id).map(|path| format!("{path}{part}"))
}

/// The whole result of a check.
#[derive(Clone, Debug, PartialEq)]
pub struct Report {
    pub stacks: Vec<CheckedStack>,
    pub warnings: Vec<String>,
}

impl Report {
    /// Returns the resources with any difference, including those whose differences do not count as drift.
    fn changed(&self) -> impl Iterator<Item = &ChangedResource> {
        self.stacks.iter().flat_map(|stack| &stack.changed)
    }

    /// Returns how many resources are not as the template says.
    pub fn drifted(&self) -> usize {
        self.changed().filter(|resource| resource.has_drifted()).count()
    }

    fn drifted_stacks(&self) -> Vec<&CheckedStack> {
        self.stacks.iter().filter(|stack| stack.has_drifted()).collect()
    }

    fn compared(&self) -> usize {
        self.stacks.iter().map(|stack| stack.compared).sum()
    }

    fn not_compared(&self) -> impl Iterator<Item = (&RecordKey, &NotCompared)> {
        self.stacks.iter().flat_map(|stack| stack.not_compared.iter().map(|entry| (&stack.key, entry)))
    }

    /// Returns how many resources were not compared at all.
    fn resources_not_compared(&self) -> usize {
        self.not_compared().filter(|(_, entry)| entry.property.is_none()).count()
    }

    fn properties_not_compared(&self) -> usize {
        self.not_compared().count() - self.resources_not_compared()
    }

    fn counts(&self) -> Value {
        let deleted = self.changed().filter(|resource| resource.deleted).count();
        // Here `changed` counts only the drifted resources that still exist, and `others` the changed ones without
        // drift.
        json!({
            "stacks": self.stacks.len(),
            "compared": self.compared(),
            "changed": self.drifted() - deleted,
            "deleted": deleted,
            "others": self.changed().filter(|resource| !resource.has_drifted()).count(),
            "notCompared": self.resources_not_compared(),
            "propertiesNotCompared": self.properties_not_compared(),
        })
    }

    /// Returns the report in full, as it is stored. Stacks about which there is nothing to say are left out.
    pub fn document(&self, execution: &str) -> Value {
        let stacks: Vec<&CheckedStack> = self.stacks.iter().filter(|stack| stack.has_findings()).collect();
        json!({ "execution": execution, "counts": self.counts(), "stacks": stacks, "warnings": self.warnings })
    }

    /// Returns the response of the execution. `report_key` and `text_key` are the keys of the documents in the runs
    /// bucket. If the execution has to fail, the error carries the response in its detail `answer`.
    ///
    /// # Errors
    /// Returns `DriftCheckIncomplete` if a stack could not be checked, and `DriftFound` if anything has drifted and `fail_on_drift` is
    /// true. With `fail_on_drift`, a busy stack or a resource that could not be read makes the check incomplete, too.
    pub fn respond(&self, fail_on_drift: bool, report_key: &str, text_key: &str) -> Result<Value> {
        let response = self.build_response(report_key, text_key);
        match self.check_outcome(fail_on_drift) {
            Ok(()) => Ok(response),
            Err(error) => Err(error.detail("answer", response)),
        }
    }

    fn build_response(&self, report_key: &str, text_key: &str) -> Value {
        let drifted_stacks = self.drifted_stacks();
        let mut listed_stacks = Vec::new();
        for stack in drifted_stacks.iter().take(MAX_LISTED_STACKS) {
            let count = stack.changed.iter().filter(|change| change.has_drifted()).count();
            listed_stacks.push(json!({
                "stack": stack.key.stack,
                "region": stack.key.region,
                "resources": count,
                "accepted": stack.accepted,
            }));
        }

        let outcome = if drifted_stacks.is_empty() { "same" } else { "changed" };
        let response = json!({
            "outcome": outcome,
            "counts": self.counts(),
            "stacks": listed_stacks,
            "report": report_key,
            "text": text_key,
        });
        with_warnings(response, &first_items(&self.warnings))
    }

    /// Fails with the first reason for which the execution has to fail.
    fn check_outcome(&self, fail_on_drift: bool) -> Result<()> {
        self.require_no_failed_stack()?;
        if fail_on_drift {
            self.require_no_drift()?;
            self.require_no_unreadable_resource()?;
            self.require_no_busy_stack()?;
        }
        Ok(())
    }

    fn require_no_failed_stack(&self) -> Result<()> {
        let mut stack_errors = Vec::new();
        for stack in &self.stacks {
            if let Some(error) = &stack.error {
                stack_errors.push(format!("{}: {}", stack.key, error.message));
            }
        }
        if stack_errors.is_empty() {
            return Ok(());
        }

        let stacks = several(stack_errors.len(), "stack");
        let message = format!("{stacks} could not be checked: {}", abridged(&stack_errors, 5, "; "));
        Err(Error::new(Code::DriftCheckIncomplete, message)
            .hint("all other stacks were checked; resolve the cause, and run the check again"))
    }

    fn require_no_drift(&self) -> Result<()> {
        let drifted_stacks = self.drifted_stacks();
        if drifted_stacks.is_empty() {
            return Ok(());
        }

        let names: Vec<String> = drifted_stacks.iter().map(|stack| stack.key.to_string()).collect();
        let resources = several(self.drifted(), "resource");
        let message = format!("drift was found in {resources} of {}", abridged(&names, 5, ", "));
        let drift_command =
            NextCommand::drift(drifted_stacks.iter().take(MAX_LISTED_STACKS).map(|stack| &stack.key));
        let hint = format!("{drift_command} shows the changes; add `--revert` to undo them");
        Err(Error::new(Code::DriftFound, message).hint(hint))
    }

    fn require_no_unreadable_resource(&self) -> Result<()> {
        let unreadable: Vec<String> = self
            .not_compared()
            .filter(|(_, entry)| entry.unreadable)
            .map(|(key, entry)| format!("`{}` of {key}: {}", entry.resource, entry.reason))
            .collect();
        if unreadable.is_empty() {
            return Ok(());
        }

        let resources = several(unreadable.len(), "resource");
        let message = format!(
            "{resources} could not be read, and may have drifted: {}",
            abridged(&unreadable, 3, "; ")
        );
        Err(Error::new(Code::DriftCheckIncomplete, message).hint(
            "if access was denied, give the role in the error permission to read these resources; then run the \
             check again",
        ))
    }

    fn require_no_busy_stack(&self) -> Result<()> {
        let busy: Vec<String> =
            self.stacks.iter().filter(|stack| stack.busy).map(|stack| stack.key.to_string()).collect();
        if busy.is_empty() {
            return Ok(());
        }

        let message = format!(
            "{} could not be checked for drift, because a deploy or destroy was in progress",
            abridged(&busy, 5, ", ")
        );
        Err(Error::new(Code::DriftCheckIncomplete, message)
            .hint("run the check again when that has finished"))
    }

    /// Returns the report as a text for people.
    pub fn text(&self) -> String {
        let mut out = String::new();
        let compared = several(self.compared(), "resource");
        let headline = match self.drifted() {
            0 => format!("No drift was found in {compared}."),
            drifted => format!("Drift was found in {drifted} of {compared}."),
        };
        write_line(&mut out, 0, &headline);

        // "No drift" always comes with the limits of the check.
        let has_omissions = self.not_compared().next().is_some();
        if self.drifted() == 0 || has_omissions {
            self.write_not_compared(&mut out);
        }

        for stack in &self.stacks {
            stack.write_text(&mut out);
        }
        for warning in &self.warnings {
            write_line(&mut out, 0, &format!("Warning: {warning}"));
        }

        if out.contains(HIDDEN) {
            write_paragraph(&mut out, &format!("{HIDDEN} stands for values that may be secrets."));
        }
        out
    }

    fn write_not_compared(&self, out: &mut String) {
        write_line(out, 0, &summary(self.resources_not_compared(), self.properties_not_compared()));

        // A failed read comes first, because somebody can do something about it.
        let mut entries: Vec<_> = self.not_compared().collect();
        entries.sort_by_key(|(_, entry)| !entry.unreadable);
        for (key, entry) in entries.iter().take(MAX_NOT_COMPARED_LINES) {
            write_line(out, 2, &entry.describe(key));
        }
        if entries.len() > MAX_NOT_COMPARED_LINES {
            let unlisted = entries.len() - MAX_NOT_COMPARED_LINES;
            write_line(out, 2, &format!("and {unlisted} more, which `--json` lists"));
        }
    }
}

impl CheckedStack {
    fn write_text(&self, out: &mut String) {
        self.write_status(out);

        if !self.changed.is_empty() {
            self.write_heading_of_changes(out);
        }
        for resource in &self.changed {
            resource.write_text(out);
        }

        if !self.consumers.is_empty() {
            let names: Vec<String> = self.consumers.iter().map(ToString::to_string).collect();
            let names = abridged(&names, MAX_LISTED_STACKS, ", ");
            write_line(out, 2, &format!("Stacks that import from this one: {names}"));
        }
    }

    /// Writes why the stack was not checked, or that the next deploy reverts what an earlier check has found.
    fn write_status(&self, out: &mut String) {
        if let Some(error) = &self.error {
            write_paragraph(out, &format!("{} could not be checked: {}", self.key, error.message));
        }
        if self.busy {
            write_paragraph(
                out,
                &format!(
                    "{} was not compared, because a deploy or destroy was in progress; check it again afterwards",
                    self.key
                ),
            );
        }
        if self.accepted_earlier && !self.accepted {
            let note = "an earlier drift check found manual changes and saved them in cdkd's state, so the next \
             deploy undoes them; to keep one, write it into the app first";
            write_paragraph(out, &format!("{}: {note}", self.key));
        }
    }

    fn write_heading_of_changes(&self, out: &mut String) {
        let will_be_undone = self.accepted && self.has_drifted();
        let note = if will_be_undone {
            ": the drift is now saved in cdkd's state, so the next deploy undoes these changes; to keep \
             one, write it into the app first"
        } else {
            ""
        };
        write_paragraph(out, &format!("{}{note}", self.key));
    }
}

impl ChangedResource {
    fn write_text(&self, out: &mut String) {
        let name = self.path.as_ref().unwrap_or(&self.resource);
        let deleted = if self.deleted { " does not exist any more" } else { "" };
        write_line(out, 2, &format!("{name} ({}){deleted}", self.r#type));
        write_differences(out, 4, &self.differences.deployed);

        if !self.undeliverable.is_empty() {
            write_line(out, 4, "Undoing this would replace the resource, so `--revert` leaves it:");
            write_differences(out, 6, &self.undeliverable);
        }
        if !self.differences.others.is_empty() {
            write_line(out, 4, "AWS or other resources may have changed this, so `--revert` leaves it:");
            write_differences(out, 6, &self.differences.others);
        }
    }
}

fn write_differences(out: &mut String, indent: usize, differences: &[Difference]) {
    for difference in differences {
        write_line(out, indent, &describe(difference));
    }
}

/// Writes a text without breaking it, so that a log can be searched.
fn write_line(out: &mut String, indent: usize, text: &str) {
    out.extend([" ".repeat(indent).as_str(), one_line(text).trim_end(), "\n"]);
}

/// Writes a text after an empty line.
fn write_paragraph(out: &mut String, text: &str) {
    write_line(out, 0, "");
    write_line(out, 0, text);
}

/// Returns the line of the report for one difference.
fn describe(difference: &Difference) -> String {
    let property = &difference.property;
    // The secret behind a dynamic reference has a new value, which the resource has not got (see `rotation.rs`).
    if let Some(references) = references_in(difference) {
        return format!("{property}: does not have the current value of {references}");
    }

    match (&difference.before, &difference.now) {
        // Neither side can be shown. `MASK` stands for a deployed secret, and `HIDDEN` for a live text that may be one.
        (Some(before), Some(now)) if before == MASK && now == HIDDEN => {
            format!("{property}: differs {HIDDEN}")
        }
        (Some(before), Some(now)) => format!("{property}: {} → {}", unquoted(before), unquoted(now)),
        (Some(before), None) => format!("{property}: {} is gone", unquoted(before)),
        (None, now) => format!("{property}: {} is new", unquoted(now.as_ref().unwrap_or(&Value::Null))),
    }
}

/// Returns a string as it is, and any other value as JSON.
fn unquoted(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        _ => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stack(name: &str) -> CheckedStack {
        CheckedStack { compared: 3, ..CheckedStack::new(RecordKey::parse(name, "eu-west-1").unwrap()) }
    }

    fn changed() -> CheckedStack {
        let difference = |property: &str, before: Value, now: Value| Difference {
            property: property.into(),
            before: Some(before).filter(|value| !value.is_null()),
            now: Some(now).filter(|value| !value.is_null()),
        };
        let resource = |name: &str, deployed, others| ChangedResource {
            path: None,
            resource: name.into(),
            r#type: "AWS::SQS::Queue".into(),
            identifier: "q".into(),
            deleted: name == "Gone",
            differences: Differences { deployed, others },
            undeliverable: Vec::new(),
        };
        CheckedStack {
            changed: vec![
                resource("Gone", vec![], vec![]),
                resource(
                    "Queue",
                    vec![
                        difference("DelaySeconds", json!(0), json!(5)),
                        difference("Tags[pw]", json!(null), json!(HIDDEN)),
                    ],
                    vec![difference("KmsMasterKeyId", json!("alias/a"), json!(null))],
                ),
            ],
            consumers: vec![RecordKey::parse("Web", "eu-west-1").unwrap()],
            ..stack("Net")
        }
    }

    #[test]
    fn the_report_says_what_has_changed_and_whom_it_concerns() {
        let report = Report { stacks: vec![stack("A"), changed()], warnings: vec![] };
        assert_eq!(
            report.text(),
            "Drift was found in 2 of 6 resources.\n\nNet (eu-west-1)\n  Gone (AWS::SQS::Queue) does not exist any more\n  \
             Queue (AWS::SQS::Queue)\n    DelaySeconds: 0 → 5\n    Tags[pw]: (not shown) is new\n    \
             AWS or other resources may have changed this, so `--revert` leaves it:\n      KmsMasterKeyId: alias/a is gone\n  \
             Stacks that import from this one: Web (eu-west-1)\n\n(not shown) stands for values that may be secrets.\n"
        );
        assert_eq!(report.document("e")["stacks"].as_array().unwrap().len(), 1);
    }

    #[test]
    fn no_drift_says_what_was_not_compared() {
        const ALWAYS: &str = "No drift was found in 3 resources.\nNot compared: most properties that no template sets, and those \
                              that AWS does not return";

        let mut report = Report { stacks: vec![stack("A")], warnings: vec![] };
        assert_eq!(report.text(), format!("{ALWAYS}.\n"));

        let seed = NotCompared::new("Seed".into(), "Custom::Seed".into(), "it is a custom resource");
        let database = NotCompared::new("Db".into(), "AWS::RDS::DBInstance".into(), "AWS does not return it");
        let password = NotCompared { property: Some("MasterUserPassword".into()), ..database };
        report.stacks[0].not_compared = vec![seed, password];
        report.stacks[0].name_constructs(&[("Db".into(), "Prod/A/Db".to_owned())].into());
        assert_eq!(
            report.text(),
            format!(
                "{ALWAYS}; also 1 resource and 1 value:\n  A.Seed, because it is a custom resource\n  \
                 MasterUserPassword of Prod/A/Db, because AWS does not return it\n"
            )
        );
        assert_eq!(report.respond(true, "", "").unwrap()["counts"]["notCompared"], 1);
    }

    #[test]
    fn a_check_fails_if_it_shall_or_if_it_is_incomplete() {
        let report = Report { stacks: vec![changed()], warnings: vec![] };
        let response = report.respond(false, "r", "t").unwrap();
        assert_eq!((&response["outcome"], &response["counts"]["deleted"]), (&json!("changed"), &json!(1)));
        assert_eq!(
            response["stacks"],
            json!([{"stack": "Net", "region": "eu-west-1", "resources": 2, "accepted": false}])
        );
        let error = report.respond(true, "r", "t").unwrap_err();
        assert_eq!(
            (error.code(), error.message()),
            (Code::DriftFound, "drift was found in 2 resources of Net (eu-west-1)")
        );
        let key = RecordKey::parse("X", "eu-west-1").unwrap();
        let failed = CheckedStack::failed(key, &Error::new(Code::InvalidState, "no record"));
        let report = Report { stacks: vec![changed(), failed], warnings: vec![] };
        assert_eq!(report.respond(false, "r", "t").unwrap_err().code(), Code::DriftCheckIncomplete);
    }

    #[test]
    fn a_busy_stack_does_not_pass_a_check_that_is_to_fail() {
        let report =
            Report { stacks: vec![stack("A"), CheckedStack { busy: true, ..stack("B") }], warnings: vec![] };
        assert!(report.respond(false, "", "").is_ok());
        assert_eq!(report.respond(true, "", "").unwrap_err().code(), Code::DriftCheckIncomplete);
    }
}
