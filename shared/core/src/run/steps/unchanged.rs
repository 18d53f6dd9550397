//! `prepare` finds the stacks that a deploy would leave exactly as they are. They skip all later steps.
//!
//! That takes two things: the plan of the stack holds whatever the other stacks of the run do ([`Certainty`]), and its commit
//! would write nothing ([`idle_commit`]).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::name::RecordKey;
use crate::references::export_state::lock_of;
use crate::run::document;
use crate::run::documents::config::StackOfLevel;
use crate::run::queue::order::id;
use crate::run::stack::{Planned, UnplannedStack};
use crate::run::steps::commit::{commit, warnings};
use crate::run::steps::finish::{Outcome, StackReport, StackSummary};
use crate::run::steps::publish::Evaluation;
use crate::safeguard::Safeguard;
use crate::state::stack_records::StackRecords;
use crate::state::tree::{extract, stabilizing_resources};
use crate::state::{CURRENT_VERSION, Provenance};

/// The document `unchanged.json`: the summaries and reports of the stacks that skip their steps.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct UnchangedStacks {
    pub execution: String,
    pub stacks: Vec<(StackSummary, StackReport)>,
}

document!(UnchangedStacks, "unchanged.json", execution);

impl UnchangedStacks {
    pub fn result_for(&self, key: &RecordKey) -> Option<&(StackSummary, StackReport)> {
        self.stacks.iter().find(|(summary, _)| summary.stack == key.stack && summary.region == key.region)
    }

    /// Takes the unchanged stacks out of the order of the run. Returns, for each changed stack that needs an unchanged one,
    /// the changed stacks that it has to wait for: those that it needs directly or through unchanged ones.
    pub fn bypass(&self, levels: &[Vec<StackOfLevel>]) -> BTreeMap<RecordKey, BTreeSet<String>> {
        let mut through = BTreeMap::<String, BTreeSet<String>>::new();
        let mut found = BTreeMap::new();
        // Producers come first, so `through` already has every unchanged stack that this one needs.
        for stack in levels.iter().flatten() {
            let key = RecordKey::new(stack.stack.clone(), stack.region.clone());
            let instead = |need: &String| through.get(need).cloned().unwrap_or_else(|| [need.clone()].into());
            let needs: BTreeSet<String> = stack.needs.iter().flat_map(instead).collect();
            if self.result_for(&key).is_some() {
                through.insert(id(&key), needs);
            } else if stack.needs.iter().any(|need| through.contains_key(need)) {
                found.insert(key, needs);
            }
        }
        found
    }
}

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

/// Returns the summary and the report of a stack if its plan has nothing to do, and its commit would write
/// neither a record nor a revision.
///
/// # Errors
/// Returns the errors of [`Evaluation::evaluate`].
pub fn idle_commit(stack: &UnplannedStack, planned: &Planned) -> Result<Option<(StackSummary, StackReport)>> {
    let plan = &planned.plan;
    let is_current = stack.records().all(|(_, record)| record.version() == CURRENT_VERSION);
    let is_stable = stabilizing_resources(&stack.record).is_empty();
    let has_work = plan.has_steps() || plan.publishes || plan.proxy.is_some() || stack.reason().leaves();
    if has_work || plan.stored_templates.is_empty() || !(is_current && is_stable && stack.is_idle(planned)) {
        return Ok(None);
    }
    let evaluation = Evaluation::evaluate(
        plan,
        &stack.stack,
        &stack.tree()?,
        &stack.record,
        &stack.stack.pseudo.stack_id,
    )?;
    // The real commit is tried on a copy of the records, so that this check cannot disagree with it.
    let stored =
        stack.records().map(|(path, own)| (path.to_owned(), extract(&stack.record, path, own.clone())));
    let mut records = StackRecords::new(stack.key(), stored.collect());
    if commit(&mut records, plan, &evaluation, true) || !records.writes(false).is_empty() {
        return Ok(None);
    }
    let counts = Some(plan.counts_after(&records.record, &[]));
    let report = StackReport {
        warnings: warnings(plan, &stack.stack, &evaluation, &records.record, &[]),
        outputs: Some(records.record.outputs_of_template()),
        ..StackReport::default()
    };
    Ok(Some((StackSummary { counts, ..StackSummary::new(stack.key(), Outcome::Unchanged) }, report)))
}

#[cfg(test)]
mod tests;
