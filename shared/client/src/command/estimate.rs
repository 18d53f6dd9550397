//! Estimates how long a run takes, from what earlier runs took.

use std::collections::BTreeMap;

use cdkd_core::plan::typical_seconds;
use cdkd_core::run::reports::progress::Progress;
use cdkd_core::run::reports::result::ResultView;
use cdkd_core::run::steps::apply::Work;

/// How many milliseconds steps took in earlier runs, by type and operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Estimates(BTreeMap<(String, &'static str), i64>);

impl Estimates {
    /// Reads the documents `result.json` of earlier runs.
    pub fn of(results: &[ResultView]) -> Self {
        let mut seen: BTreeMap<(String, &'static str), Vec<i64>> = BTreeMap::new();
        let stacks = results.iter().flat_map(|result| &result.stacks);
        for step in stacks.filter_map(|stack| stack.steps.as_ref()).flatten() {
            if let Some(type_name) = &step.type_name {
                seen.entry((type_name.clone(), kind(step.operation))).or_default().push(step.milliseconds);
            }
        }
        let median = |mut times: Vec<i64>| {
            times.sort_unstable();
            times.get(times.len() / 2).copied().unwrap_or_default()
        };
        Self(seen.into_iter().map(|(of, times)| (of, median(times))).collect())
    }

    /// Returns the milliseconds that a step will take. If no earlier run had such a step, others' medians count.
    pub fn step(&self, type_name: Option<&str>, operation: Option<Work>) -> i64 {
        let type_name = type_name.unwrap_or_default();
        let known = self.0.get(&(type_name.to_owned(), operation.map_or("make", kind)));
        known.copied().unwrap_or_else(|| i64::try_from(typical_seconds(type_name)).unwrap_or_default() * 1000)
    }

    /// Returns the milliseconds until the steps of a stack have ended: the longest chain of those that wait for each
    /// other. `now` is in milliseconds since 1970.
    pub fn left(&self, progress: &Progress, now: i64) -> i64 {
        let mut ends: BTreeMap<&str, i64> = BTreeMap::new();
        for step in &progress.running {
            let takes = self.step(step.type_name.as_deref(), step.operation);
            ends.insert(&step.logical_id, (takes - (now - step.started)).max(0));
        }
        // Every pass finds the end of at least one more step, unless they wait for something that is not listed.
        let mut waiting: Vec<_> = progress.waiting.iter().collect();
        while !waiting.is_empty() {
            let before = waiting.len();
            waiting.retain(|&step| {
                let is_open = |need: &String| {
                    !ends.contains_key(need.as_str())
                        && progress.waiting.iter().any(|other| other.logical_id == *need)
                };
                if step.waits_for.iter().any(is_open) {
                    return true;
                }
                let begins = step.waits_for.iter().filter_map(|need| ends.get(need.as_str())).max();
                let end = begins.copied().unwrap_or_default() + self.step(step.type_name.as_deref(), None);
                ends.insert(&step.logical_id, end);
                false
            });
            if waiting.len() == before {
                break;
            }
        }
        ends.into_values().max().unwrap_or_default()
    }
}

/// Tells apart the operations that take different times.
const fn kind(operation: Work) -> &'static str {
    match operation {
        Work::Create | Work::Replace | Work::Recover => "make",
        Work::Update | Work::Restore => "change",
        Work::Delete => "delete",
        Work::Adopt | Work::Note | Work::Retain => "record",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn earlier_runs_tell_how_long_a_chain_takes() {
        let step = |type_name: &str, operation: &str, milliseconds: i64| json!({ "logicalId": "A", "operation": operation, "type": type_name, "physicalId": null, "started": 0, "milliseconds": milliseconds });
        let result = json!({ "stacks": [{ "stack": "A", "region": "eu-west-1", "outcome": "deployed", "steps": [
            step("T::A::B", "create", 9000), step("T::A::B", "create", 3000), step("T::A::B", "create", 4000),
            step("T::A::B", "delete", 500),
        ] }, { "outcome": "failed" }] });
        let estimates =
            Estimates::of(&[result, json!({})].map(|result| serde_json::from_value(result).unwrap()));
        assert_eq!(estimates.step(Some("T::A::B"), Some(Work::Replace)), 4000);
        assert_eq!(estimates.step(Some("T::A::B"), Some(Work::Delete)), 500);
        assert_eq!(estimates.step(Some("AWS::RDS::DBInstance"), Some(Work::Create)), 339_000);

        let progress = json!({
            "execution": "e", "done": 0, "left": 4,
            "running": [{ "logicalId": "First", "type": "T::A::B", "operation": "create", "since": "", "started": 1000 }],
            "waiting": [
                { "logicalId": "Third", "type": "T::A::B", "waitsFor": ["Second", "First"] },
                { "logicalId": "Second", "type": "T::A::B", "waitsFor": ["First", "NotListed"] },
                { "logicalId": "Circle", "type": "T::A::B", "waitsFor": ["Circle"] },
            ],
        });
        let progress: Progress = serde_json::from_value(progress).unwrap();
        let table = [(1000, 12_000), (4000, 9000), (60_000, 8000)];
        for (now, left) in table {
            assert_eq!(estimates.left(&progress, now), left, "{now}");
        }
    }
}
