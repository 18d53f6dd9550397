//! Finds out whether the plan of a stack stays the same, whatever the other stacks of the run do.

use std::collections::{BTreeMap, BTreeSet};

use crate::name::RecordKey;
use crate::references::export_state::lock_of;
use crate::run::stack::{Planned, UnplannedStack};
use crate::safeguard::Safeguard;
use crate::state::Provenance;

/// What is certain of the stacks of a deploy before any is deployed. They are added in the order of the run.
pub struct Certainty {
    stacks: Vec<RecordKey>,
    /// The outputs and exports that will have the values of the plan, by their records.
    values: BTreeMap<RecordKey, BTreeSet<String>>,
    has_changes: bool,
}

impl Certainty {
    pub fn new(stacks: &[RecordKey]) -> Self {
        Self { stacks: stacks.to_vec(), values: BTreeMap::new(), has_changes: false }
    }

    /// Adds the next stack. `is_idle` says whether its commit would write nothing. Returns whether it is unchanged.
    pub fn add(&mut self, stack: &UnplannedStack, planned: &Planned, is_idle: bool) -> bool {
        let holds = self.holds(stack, planned);
        let is_certain = holds && !waits(planned);
        if holds {
            let rerouted = rerouted_exports(stack);
            for (path, part) in &planned.parts {
                self.values.insert(path.record_key(stack.key()), &part.certain - &rerouted);
            }
        }
        self.has_changes |= !(is_certain && is_idle);
        is_certain && is_idle
    }

    /// Whether a stack is certain to hold no old value of another one.
    pub fn is_current(&self, stack: &UnplannedStack, planned: &Planned) -> bool {
        Safeguard::SpareCurrentConsumers.is_on()
            && !waits(planned)
            && self.keeps_imports(planned)
            && stack.holds_current_values(planned)
    }

    /// Takes a [follower](crate::run::stack::references::followers) out of the run, so that its values stay as they are.
    pub fn leave_out(&mut self, key: &RecordKey) {
        self.stacks.retain(|other| other != key);
    }

    /// Whether what a plan knows is still true when the stacks before it are deployed.
    fn holds(&self, stack: &UnplannedStack, planned: &Planned) -> bool {
        let lookups = &stack.stack.lookups;
        // Any stack may write a parameter of SSM.
        let may_read_news = lookups.lacks_parameters() || self.has_changes && lookups.reads_resources();
        !may_read_news && self.keeps_imports(planned)
    }

    /// Whether the values that a plan reads from other stacks will be the same when the turn of its stack
    /// comes.
    fn keeps_imports(&self, planned: &Planned) -> bool {
        let imports = &planned.plan.imports;
        let exports = imports.exports.iter().map(|(name, found)| (&found.producer, name.as_str()));
        let outputs = imports.outputs.iter().map(|(read, found)| (&found.producer, read.output.as_str()));
        let stays = |(producer, name): (&RecordKey, &str)| {
            !self.stacks.contains(&lock_of(producer))
                || self.values.get(producer).is_some_and(|names| names.contains(name))
        };
        exports.chain(outputs).all(stays)
    }
}

/// Returns the exports that may have passed on an import which the stack gives up. Even with the same value, they then name other
/// resources, which their importers have to note.
fn rerouted_exports(stack: &UnplannedStack) -> BTreeSet<String> {
    if !stack.has_left_over_imports() {
        return BTreeSet::new();
    }
    let is_passed_on = |origin: &Provenance| origin.resources.values().any(|through| !through.is_empty());
    let origins = stack.records().flat_map(|(_, record)| record.origins());
    origins.filter(|(_, values)| values.iter().any(is_passed_on)).map(|(name, _)| name.clone()).collect()
}

/// Whether a plan lacks values that other stacks have yet to publish.
fn waits(planned: &Planned) -> bool {
    let imports = &planned.plan.imports;
    !imports.later_exports.is_empty() || !imports.later_outputs.is_empty()
}
