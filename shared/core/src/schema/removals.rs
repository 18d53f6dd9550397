//! Says what real AWS does if a top-level property leaves a template. `removals.txt` has the measurements.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use super::loosely_equal;

/// The table, which describes its own format.
const TABLE: &str = include_str!("removals.txt");

/// What AWS does with an update that lacks a property.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum Removal {
    /// The property returns to its default.
    Resets,
    /// The update succeeds, and the value stays.
    Kept,
    /// The value stays under CloudFormation, and Cloud Control must not be sent the removal.
    Unsent,
    /// The update fails.
    Refused,
    /// Nobody has measured this case.
    Unknown,
}

/// The circumstances of a measurement. A key or an item is a JSON pointer into the properties.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Conditions {
    /// The update sets one of these.
    with: Vec<String>,
    /// The update sets none of these.
    without: Vec<String>,
    /// The update changes none of these.
    unchanged: Vec<String>,
    /// The update has one of the listed values.
    is: BTreeMap<String, Vec<Value>>,
    /// The resource had this value.
    was: BTreeMap<String, Value>,
}

impl Conditions {
    fn hold(&self, before: &Value, desired: &Value) -> bool {
        let is_set = |pointer: &String| desired.pointer(pointer).is_some();
        let has = |properties: &Value, pointer: &str, value: &Value| {
            properties.pointer(pointer).is_some_and(|actual| loosely_equal(actual, value))
        };

        (self.with.is_empty() || self.with.iter().any(is_set))
            && !self.without.iter().any(is_set)
            && self.unchanged.iter().all(|pointer| before.pointer(pointer) == desired.pointer(pointer))
            && self.is.iter().all(|(pointer, values)| values.iter().any(|value| has(desired, pointer, value)))
            && self.was.iter().all(|(pointer, value)| has(before, pointer, value))
    }
}

/// Returns what AWS does with a property in an update from `before`, which has it, to `desired`.
pub fn removal(type_name: &str, property: &str, before: &Value, desired: &Value) -> Removal {
    let start = format!("\n{type_name} {property} ");
    let Some((_, rest)) = TABLE.split_once(&start) else { return Removal::Unknown };
    let Some((verdict, conditions)) = rest.lines().next().and_then(parse) else { return Removal::Unknown };

    // Each removal was measured alone. A refusal need not hold beside another one, or if a property takes its place.
    if verdict == Removal::Refused && !is_only_difference(property, before, desired) {
        return Removal::Resets;
    }
    if conditions.hold(before, desired) { verdict } else { Removal::Unknown }
}

/// Parses what follows the type and the property in a line.
fn parse(rest: &str) -> Option<(Removal, Conditions)> {
    let (verdict, conditions) = rest.split_once(' ').unwrap_or((rest, "{}"));
    Some((verdict.parse().ok()?, serde_json::from_str(conditions).ok()?))
}

/// Whether both sides set the same properties, apart from one.
fn is_only_difference(property: &str, before: &Value, desired: &Value) -> bool {
    let mut names = [before, desired].into_iter().filter_map(Value::as_object).flat_map(|side| side.keys());
    names.all(|name| name == property || before.get(name).is_some() == desired.get(name).is_some())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_line_can_be_read() {
        for line in TABLE.lines().filter(|line| !line.starts_with('#')) {
            assert!(line.splitn(3, ' ').nth(2).and_then(parse).is_some(), "{line}");
        }
    }

    #[test]
    fn a_verdict_holds_only_as_it_was_measured() {
        let inline = json!({ "Code": { "ZipFile": "" } });
        for (type_name, property, desired, expected) in [
            ("AWS::ECS::Service", "EnableExecuteCommand", json!({}), Removal::Kept),
            ("AWS::SQS::Queue", "DelaySeconds", json!({}), Removal::Resets),
            ("AWS::S3::Bucket", "ObjectLockEnabled", json!({}), Removal::Unsent),
            ("AWS::Lambda::Function", "Runtime", inline, Removal::Refused),
            ("AWS::Lambda::Function", "Runtime", json!({ "Code": {} }), Removal::Unknown),
            ("AWS::Scheduler::Schedule", "Description", json!({}), Removal::Unknown),
        ] {
            let mut before = desired.clone();
            before[property] = json!("a");
            assert_eq!(removal(type_name, property, &before, &desired), expected, "{property} {desired}");
        }

        let before = json!({ "MetricName": "a" });
        let alarm = |desired| removal("AWS::CloudWatch::Alarm", "MetricName", &before, &desired);
        assert_eq!(alarm(json!({})), Removal::Refused);
        assert_eq!(alarm(json!({ "Metrics": [] })), Removal::Resets);
    }
}
