//! Splits stacks in several regions into runs of one region each, for `destroy`, `release` and `adopt`.
//!
//! The input of a run has stack names and at most one region. So one run cannot address `Api` in eu-west-1 and `Web` in us-east-1 if either
//! name also exists in another region.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_core::name::RecordKey;

/// Maps each stack to the stacks on which it depends.
pub type Dependencies = BTreeMap<RecordKey, BTreeSet<RecordKey>>;

/// The stacks of one run, as its input names them.
#[derive(Debug, PartialEq, Eq)]
pub struct NamedStacks {
    pub stacks: Vec<String>,
    /// Their region, or `None` if no single region is known for them.
    pub region: Option<String>,
}

impl NamedStacks {
    pub fn from_keys<'k>(keys: impl IntoIterator<Item = &'k RecordKey>) -> Self {
        let keys = Vec::from_iter(keys);
        let common = keys.first().filter(|first| keys.iter().all(|key| key.region == first.region));
        Self {
            stacks: keys.iter().map(|key| key.stack.to_string()).collect(),
            region: common.map(|key| key.region.to_string()),
        }
    }
}

/// Returns the runs in the order for a destroy: a stack is never in an earlier run than a stack that depends on it.
///
/// A region can get several runs. If `Web` in eu-west-1 depends on `Cert` in us-east-1, and that on `Dns` in eu-west-1,
/// the runs are `Web`, `Cert` and `Dns`.
pub fn split(mut remaining: Dependencies) -> Vec<NamedStacks> {
    let mut runs = Vec::new();
    while let Some(first) = remaining.keys().next() {
        // The next region is one with a stack that nothing depends on. CDK allows no cycles, but if there is one, any stack may go first.
        let region = remaining.keys().find(|key| !is_needed(key, &remaining)).unwrap_or(first).region.clone();
        let whole_region: BTreeSet<RecordKey> =
            remaining.keys().filter(|key| key.region == region).cloned().collect();
        let ready_stacks = without_stacks_that_wait(whole_region.clone(), &remaining);
        // Only a cycle makes all stacks of the region wait.
        let run = if ready_stacks.is_empty() { whole_region } else { ready_stacks };

        remaining.retain(|key, _| !run.contains(key));
        runs.push(NamedStacks::from_keys(&run));
    }
    runs
}

/// Removes the stacks that have to wait for a later run, because a stack outside of `run` still depends on them. A
/// removed stack is then outside of `run` itself, so its dependencies have to wait, too.
fn without_stacks_that_wait(mut run: BTreeSet<RecordKey>, all: &Dependencies) -> BTreeSet<RecordKey> {
    while let Some(key) = run.iter().find(|key| is_needed_outside_of(&run, key, all)).cloned() {
        run.remove(&key);
    }
    run
}

/// Whether a stack outside of `run` depends on this one.
fn is_needed_outside_of(run: &BTreeSet<RecordKey>, key: &RecordKey, all: &Dependencies) -> bool {
    all.iter().any(|(dependent, needs)| !run.contains(dependent) && needs.contains(key))
}

/// Whether any stack depends on this one.
fn is_needed(key: &RecordKey, all: &Dependencies) -> bool {
    all.values().any(|needs| needs.contains(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes stacks as `name@region`, each followed by those on which it depends.
    fn runs(stacks: &[&str]) -> Vec<String> {
        let key = |text: &str| {
            let (name, region) = text.split_once('@').unwrap();
            RecordKey::parse(name, &format!("{region}-west-1")).unwrap()
        };
        let with_needs = |line: &&str| {
            let mut keys = line.split(' ').map(key);
            (keys.next().unwrap(), keys.collect())
        };
        let runs = split(stacks.iter().map(with_needs).collect());
        runs.into_iter().map(|run| format!("{} {}", run.stacks.join(","), run.region.unwrap())).collect()
    }

    #[test]
    fn dependents_go_first() {
        assert_eq!(runs(&["App@eu", "Net@eu", "App@us"]), ["App,Net eu-west-1", "App us-west-1"]);
        assert_eq!(runs(&["App@eu", "App@us App@eu"]), ["App us-west-1", "App eu-west-1"]);
        assert_eq!(
            runs(&["Dns@eu", "App@us Dns@eu", "App@eu App@us"]),
            ["App eu-west-1", "App us-west-1", "Dns eu-west-1"]
        );
        assert_eq!(runs(&["App@eu App@us", "App@us App@eu"]).len(), 2);
    }
}
