//! Estimates how long a run takes, from what earlier runs took.

use std::collections::BTreeMap;
use std::time::Duration;

use cdkd_core::address::ResourceAddress;
use cdkd_core::render::result::ResultView;
use cdkd_core::run::documents::done::Work;
use cdkd_core::run::documents::progress::Progress;
use cdkd_core::stack_plan::typical_seconds;
use cdkd_core::timestamp::Timestamp;

/// How long steps took in earlier runs, by type and operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Estimates(BTreeMap<(String, &'static str), Duration>);

impl Estimates {
    /// Reads the documents `result.json` of earlier runs.
    pub fn from_results(results: &[ResultView]) -> Self {
        let mut seen: BTreeMap<(String, &'static str), Vec<Duration>> = BTreeMap::new();
        let stacks = results.iter().flat_map(|result| &result.stacks);
        for step in stacks.filter_map(|stack| stack.steps.as_ref()).flatten() {
            if let Some(type_name) = &step.type_name {
                seen.entry((type_name.clone(), kind(step.operation))).or_default().push(step.duration());
            }
        }
        let median = |mut times: Vec<Duration>| {
            times.sort_unstable();
            times.get(times.len() / 2).copied().unwrap_or_default()
        };
        Self(seen.into_iter().map(|(work, times)| (work, median(times))).collect())
    }

    /// Returns how long a step will take. If no earlier run had such a step, the typical time of its type counts.
    pub fn step(&self, type_name: Option<&str>, operation: Option<Work>) -> Duration {
        let type_name = type_name.unwrap_or_default();
        let known = self.0.get(&(type_name.to_owned(), operation.map_or("make", kind)));
        known.copied().unwrap_or_else(|| Duration::from_secs(typical_seconds(&type_name.into())))
    }

    /// Returns the time until the steps of a stack have ended: the longest chain of those that wait for each other.
    pub fn left(&self, progress: &Progress, now: Timestamp) -> Duration {
        let mut ends: BTreeMap<&str, Duration> = BTreeMap::new();
        for step in &progress.running {
            let takes = self.step(step.type_name.as_deref(), step.operation);
            ends.insert(&step.address, (step.started + takes).since(now));
        }
        // Every pass finds the end of at least one more step, unless they wait for something that is not listed.
        let mut waiting: Vec<_> = progress.waiting.iter().collect();
        while !waiting.is_empty() {
            let before = waiting.len();
            waiting.retain(|&step| {
                let is_open = |need: &ResourceAddress| {
                    !ends.contains_key(need.as_str())
                        && progress.waiting.iter().any(|other| other.address == *need)
                };
                if step.waits_for.iter().any(is_open) {
                    return true;
                }
                let begins = step.waits_for.iter().filter_map(|need| ends.get(need.as_str())).max();
                let end = begins.copied().unwrap_or_default() + self.step(step.type_name.as_deref(), None);
                ends.insert(&step.address, end);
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
        let estimates = Estimates::from_results(
            &[result, json!({})].map(|result| serde_json::from_value(result).unwrap()),
        );
        assert_eq!(estimates.step(Some("T::A::B"), Some(Work::Replace)).as_millis(), 4000);
        assert_eq!(estimates.step(Some("T::A::B"), Some(Work::Delete)).as_millis(), 500);
        assert_eq!(estimates.step(Some("AWS::RDS::DBInstance"), Some(Work::Create)).as_millis(), 339_000);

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
            assert_eq!(estimates.left(&progress, Timestamp::from_millis(now)).as_millis(), left, "{now}");
        }
    }
}
