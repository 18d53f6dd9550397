//! Estimates the remaining time of a deploy, for the progress display in `follow`.
//!
//! A *step* is one operation on one resource. Its estimate is the median time that the same kind of operation on the same resource type
//! took in recent runs.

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
pub struct Estimates(BTreeMap<(String, OperationKind), Duration>);

/// A group of operations that take about the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum OperationKind {
    Create,
    Update,
    Delete,
    /// The operation changes only the state record.
    Record,
}

impl Estimates {
    /// Reads the documents `result.json` of earlier runs.
    pub fn from_results(results: &[ResultView]) -> Self {
        let mut durations: BTreeMap<(String, OperationKind), Vec<Duration>> = BTreeMap::new();
        let stacks = results.iter().flat_map(|result| &result.stacks);
        for step in stacks.filter_map(|stack| stack.steps.as_ref()).flatten() {
            if let Some(type_name) = &step.type_name {
                durations.entry((type_name.clone(), kind(step.operation))).or_default().push(step.duration());
            }
        }
        Self(durations.into_iter().map(|(work, times)| (work, median(times))).collect())
    }

    /// Returns how long a step is expected to take. An unknown operation (`None`) counts as a create. If no earlier run
    /// had such a step, the built-in typical time of the resource type is used.
    pub fn expected_duration(&self, type_name: Option<&str>, operation: Option<Work>) -> Duration {
        let type_name = type_name.unwrap_or_default();
        let known = self.0.get(&(type_name.to_owned(), operation.map_or(OperationKind::Create, kind)));
        known.copied().unwrap_or_else(|| Duration::from_secs(typical_seconds(&type_name.into())))
    }

    /// Returns the time until all steps of a stack have ended, which is the longest chain of steps that wait for each other.
    pub fn time_left(&self, progress: &Progress, now: Timestamp) -> Duration {
        // This maps the address of each step to the time from now until its end.
        let mut ends: BTreeMap<&str, Duration> = BTreeMap::new();
        for step in &progress.running {
            let expected = self.expected_duration(step.type_name.as_deref(), step.operation);
            ends.insert(&step.address, (step.started + expected).since(now));
        }

        // Each pass computes the end of the steps whose dependencies have a known end. It stops early if a pass makes no progress.
        let mut waiting: Vec<_> = progress.waiting.iter().collect();
        while !waiting.is_empty() {
            let mut still_waiting = Vec::new();
            for &step in &waiting {
                let has_unknown_end = |dependency: &ResourceAddress| {
                    !ends.contains_key(dependency.as_str())
                        && progress.waiting.iter().any(|other| other.address == *dependency)
                };
                if step.waits_for.iter().any(has_unknown_end) {
                    still_waiting.push(step);
                    continue;
                }

                let dependency_ends =
                    step.waits_for.iter().filter_map(|dependency| ends.get(dependency.as_str()));
                let start = dependency_ends.max().copied().unwrap_or_default();
                // `progress.json` does not say which operation a waiting step will perform.
                ends.insert(&step.address, start + self.expected_duration(step.type_name.as_deref(), None));
            }
            if still_waiting.len() == waiting.len() {
                break;
            }
            waiting = still_waiting;
        }
        ends.into_values().max().unwrap_or_default()
    }
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times.get(times.len() / 2).copied().unwrap_or_default()
}

const fn kind(operation: Work) -> OperationKind {
    match operation {
        Work::Create | Work::Replace | Work::Recover => OperationKind::Create,
        Work::Update | Work::Restore => OperationKind::Update,
        Work::Delete => OperationKind::Delete,
        Work::Adopt | Work::Note | Work::Retain => OperationKind::Record,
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
        assert_eq!(estimates.expected_duration(Some("T::A::B"), Some(Work::Replace)).as_millis(), 4000);
        assert_eq!(estimates.expected_duration(Some("T::A::B"), Some(Work::Delete)).as_millis(), 500);
        assert_eq!(
            estimates.expected_duration(Some("AWS::RDS::DBInstance"), Some(Work::Create)).as_millis(),
            339_000
        );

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
            assert_eq!(
                estimates.time_left(&progress, Timestamp::from_millis(now)).as_millis(),
                left,
                "{now}"
            );
        }
    }
}
