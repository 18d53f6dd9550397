//! Decides what a new stack creates in each round of its early start, and when a round is over.
//!
//! The stack's *turn* comes when its *producers*, the stacks that it depends on, are deployed. Until then, the
//! producers *offer* each output as soon as it exists. In each round, `resolve` plans the resources whose values are
//! available, and `provision` creates them. *Barriers* are the stacks that have to finish before the first round.
//!
//! For example, the new stack `Api` imports the id of a VPC from `Network`. Round 0 creates the IAM role of `Api`. When
//! `Network` offers the id, round 1 creates the security group. When `Network` is deployed, the turn creates the rest.
//!
//! The step `prepare` has made one [`EarlyStart`] for `Api`. Its `creates` map the role to no output, and the group to
//! the VPC id. Its `needs` are the direct producers, and its `sources` are the changing stacks whose values the
//! templates use, which may also be nested stacks or indirect producers. Here, both have only `Network`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::address::ResourceAddress;
use crate::name::RecordKey;
use crate::references::export_state::root_stack_of;
use crate::references::exports::{Difference, Published};
use crate::references::imported::Imported;
use crate::references::planned_stacks::PlannedStacks;
use crate::run::documents::early_start::{EarlyStart, OutputKey};
use crate::run::documents::plan::PlanDocument;
use crate::run::plan::Deployment;
use crate::run::{Document as _, StackRef, document};

/// The limit of rounds. Each round adds events to the execution history, which has to fit a hundred stacks.
const MAX_ROUNDS: usize = 6;

/// The progress of a producer.
#[derive(Clone, Debug, PartialEq)]
pub enum ProducerStatus {
    /// The producer is still deploying, and offers these values.
    Pending(Box<Published>),
    Succeeded,
    Failed,
}

/// The statuses of the producers of one stack, as far as they were read.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Producers(pub BTreeMap<RecordKey, ProducerStatus>);

impl Producers {
    pub fn has_succeeded(&self, key: &RecordKey) -> bool {
        self.0.get(key) == Some(&ProducerStatus::Succeeded)
    }

    fn offered(&self, key: &RecordKey) -> Option<&Published> {
        match self.0.get(key)? {
            ProducerStatus::Pending(values) => Some(values),
            ProducerStatus::Succeeded | ProducerStatus::Failed => None,
        }
    }

    /// Whether an output can be used: its stack has been deployed, or offers it already.
    fn has_value(&self, output: &OutputKey) -> bool {
        if self.has_succeeded(&root_stack_of(&output.producer)) {
            return true;
        }
        self.offered(&output.producer).is_some_and(|offered| offered.outputs.contains_key(&output.name))
    }

    fn have_all_succeeded(&self, keys: &BTreeSet<RecordKey>) -> bool {
        keys.iter().all(|key| self.has_succeeded(key))
    }

    fn has_any_failed(&self) -> bool {
        self.0.values().any(|status| *status == ProducerStatus::Failed)
    }
}

/// What follows a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextStep {
    /// Another round follows, because the values of more resources are available.
    Round,
    /// No further round follows, and the stack waits for its turn. The turn comes once all producers have succeeded,
    /// and never comes if one has failed.
    Turn,
}

impl EarlyStart {
    /// Returns the stacks whose status has to be polled, because their progress lets this stack do more.
    pub fn stacks_to_poll(&self) -> BTreeSet<RecordKey> {
        let mut stacks: BTreeSet<RecordKey> = self.sources.iter().map(root_stack_of).collect();
        stacks.extend(self.needs.iter().cloned());
        stacks.extend(self.barriers.iter().cloned());
        stacks
    }

    /// Whether the early creates need a value of the stack `key`.
    pub fn needs_values_of(&self, key: &RecordKey) -> bool {
        self.creates.values().flatten().any(|output| output.producer == *key)
    }

    /// Whether the early start is over: all producers have succeeded, or one has failed.
    pub fn is_over(&self, producers: &Producers) -> bool {
        if producers.has_any_failed() {
            return true;
        }
        producers.have_all_succeeded(&self.needs) && producers.have_all_succeeded(&self.barriers)
    }

    /// Returns the early creates whose values are all available. There are none until all barriers have succeeded.
    pub fn ready(&self, producers: &Producers) -> BTreeSet<ResourceAddress> {
        if !producers.have_all_succeeded(&self.barriers) {
            return BTreeSet::new();
        }

        let mut ready = BTreeSet::new();
        for (id, needed_outputs) in &self.creates {
            if needed_outputs.iter().all(|output| producers.has_value(output)) {
                ready.insert(id.clone());
            }
        }
        ready
    }

    /// Returns the offered values of the unfinished producers. The values of finished producers are in their state
    /// records.
    pub fn offered_values(&self, producers: &Producers) -> PlannedStacks {
        let mut stacks = PlannedStacks::default();
        for key in self.sources.iter().filter(|key| !producers.has_succeeded(&root_stack_of(key))) {
            let exports = self.exports.iter().filter(|export| export.producer == *key);
            let export_names = exports.map(|export| export.name.as_str().into()).collect();
            let offered = producers.offered(key).cloned().unwrap_or_default();
            stacks.add_pending(key.clone(), export_names, offered);
        }
        stacks
    }

    /// Reduces the plan of a stack to its early creates. Exports and nested stacks wait for the turn.
    pub fn keep_only_early_creates(&self, deployment: &mut Deployment) {
        let Deployment { stack, planned } = deployment;
        let plan = &mut planned.plan;
        plan.applies.retain(|step| self.creates.contains_key(&step.id));
        plan.nested.clear();

        // Only the root stack, which has the empty path, remains. It changes no export yet.
        planned.parts.retain(|path, _| path.is_empty());
        for part in planned.parts.values_mut() {
            part.difference = Difference::default();
            // The record gets all dependencies of the stack, so that a destroy knows the order if the run dies.
            // Normally it lists only those that no import shows, but some imports are not recorded yet.
            let no_imports = Imported::default();
            part.reads.depends_on = no_imports.order_only_dependencies(&stack.stack.inputs.config.depends_on);
        }
    }
}

/// One of the documents `early/NUMBER.json` of a stack: the plan of a round.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct EarlyPlan {
    pub execution: String,
    /// The number of the round, from 0.
    pub round: usize,
    pub start: EarlyStart,
    /// The ids of the resources that this round creates, unless an earlier one has.
    pub ready: BTreeSet<ResourceAddress>,
    /// The steps of all early creates. There is no plan as long as none of them is ready.
    pub plan: Option<PlanDocument>,
}

document!(EarlyPlan, "early", execution);

impl EarlyPlan {
    pub fn name(round: usize) -> String {
        format!("{}/{round}.json", Self::NAME)
    }

    /// Returns how many rounds have been planned for a stack.
    pub fn count(stack: &StackRef) -> usize {
        (0..MAX_ROUNDS).take_while(|round| stack.documents.contains_key(&Self::name(*round))).count()
    }

    /// Whether no round follows this one, because the limit is reached or all early creates are ready.
    pub fn is_last(&self) -> bool {
        self.round + 1 >= MAX_ROUNDS || self.ready.len() == self.start.creates.len()
    }

    /// Returns what follows this round, or `None` if the round goes on. `provision` calls this at each poll of the
    /// producers. After the creates of the last round, it chooses `Turn` itself.
    pub fn next_step(&self, producers: &Producers) -> Option<NextStep> {
        if self.start.is_over(producers) {
            return Some(NextStep::Turn);
        }
        if self.is_last() {
            return None;
        }

        let has_newly_ready_resources = !self.start.ready(producers).is_subset(&self.ready);
        has_newly_ready_resources.then_some(NextStep::Round)
    }
}

#[cfg(test)]
mod tests {
    use super::ProducerStatus::{Failed, Succeeded};
    use super::*;
    use crate::references::testing::key;

    fn pending(names: &[&str]) -> ProducerStatus {
        let outputs = names.iter().map(|name| ((*name).to_owned(), "value".into())).collect();
        ProducerStatus::Pending(Box::new(Published { outputs, ..Published::default() }))
    }

    #[test]
    fn p37_a_round_ends_when_more_can_start_or_the_producers_have_ended() {
        let values = |names: &[&str]| {
            names
                .iter()
                .map(|name| OutputKey { producer: key("Network"), name: (*name).to_owned() })
                .collect()
        };
        let start = EarlyStart {
            creates: [("Role".into(), values(&[])), ("Group".into(), values(&["A", "B"]))].into(),
            barriers: [key("Setup")].into(),
            needs: [key("Network")].into(),
            ..EarlyStart::default()
        };
        let table = [
            (pending(&[]), pending(&["A", "B"]), 0, 0, None),
            (Succeeded, pending(&["A"]), 0, 1, None),
            (Succeeded, pending(&["A", "B"]), 0, 2, Some(NextStep::Round)),
            (Succeeded, pending(&["A", "B"]), MAX_ROUNDS - 1, 2, None),
            (Succeeded, Succeeded, 0, 2, Some(NextStep::Turn)),
            (Failed, pending(&[]), 0, 0, Some(NextStep::Turn)),
        ];
        for (setup, network, round, ready, next) in table {
            let producers = Producers([(key("Setup"), setup), (key("Network"), network)].into());
            let plan = EarlyPlan {
                execution: String::new(),
                round,
                start: start.clone(),
                ready: ["Role".into()].into(),
                plan: None,
            };
            assert_eq!(start.ready(&producers).len(), ready, "{producers:?}");
            assert_eq!(plan.next_step(&producers), next, "{producers:?}");
        }
    }
}
