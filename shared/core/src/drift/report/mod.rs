//! The result of a drift check: which resources differ from what was deployed, and what could not be compared.
//!
//! The check produces one [`CheckedStack`] per stack. Start with [`Report`], which counts their findings and presents
//! them as a JSON document. Its other two forms are in the parts:
//!
//! - `response` builds the short response of the Step Functions execution.
//! - `text` writes the text for people.

mod response;
mod text;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub use super::not_compared::NotCompared;
use crate::address::ResourceAddress;
use crate::error::{Cause, Error};
use crate::name::{PhysicalId, RecordKey, ResourceType};
use crate::stack_plan::live::compare::{Difference, Differences};

/// How many stacks the response of an execution lists. The report has all.
const MAX_LISTED_STACKS: usize = 20;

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
    /// Values that AWS keeps although the template no longer sets them. They are not counted as drift.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<Difference>,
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
    /// The other stacks whose custom resources had configured a deleted resource. This check has marked those too.
    pub configured_by: Vec<RecordKey>,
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
            configured_by: Vec::new(),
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
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Code;
    use crate::stack_plan::live::shown::HIDDEN;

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
            kept: Vec::new(),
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
