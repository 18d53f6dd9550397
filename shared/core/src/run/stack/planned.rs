//! The result of planning one stack: the steps for its resources, and their effects on imports and exports.
//!
//! The checks of a run use these effects to protect other stacks. A stack and its nested stacks form a *tree*, and
//! each of them has its own [`StackChanges`].

use std::collections::BTreeSet;

use indexmap::IndexMap;

use super::UnplannedStack;
use crate::address::StackPath;
use crate::references::deleted::DeletedResources;
use crate::references::export_state::DroppedExports;
use crate::references::exports::{Difference, OutputEntries, References, Why};
use crate::references::{exports, imports};
use crate::run::documents::plan::{PlanDocument, PlannedOutput};
use crate::stack_plan::Plan;
use crate::state::Record;

/// A plan, with its effects on the imports and exports of the stack and its nested stacks.
#[derive(Clone, Debug, PartialEq)]
pub struct Planned {
    pub(crate) plan: Plan,
    /// The effects by the path of the stack. Nested stacks that the template no longer has are included.
    pub parts: IndexMap<StackPath, StackChanges>,
    /// The resources that the plan deletes, and whose values other stacks may use.
    pub deleted: DeletedResources,
}

/// The effects of a plan on the imports and exports of one stack of the tree.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StackChanges {
    /// The outputs and exports that the stack will have.
    pub listing: OutputEntries,
    /// How its exports differ from the recorded ones.
    pub difference: Difference,
    /// What the stack reads from others, as its record will list it.
    pub reads: imports::RecordedReads,
    /// The names of the outputs and exports whose values no step can change or remove. `new` leaves the set empty, and
    /// `set_certain` fills it. `run/plan/certainty.rs` reads it, to tell whether the plan of a consumer may change.
    pub certain: BTreeSet<String>,
}

impl StackChanges {
    /// Compares the recorded exports with `listing`, the outputs that the stack will have.
    ///
    /// `before` is the record as [`super::with_withdrawn_exports_restored`] returns it. `references` are the resources to
    /// which the outputs refer, and `doomed` are the resources that the plan replaces or deletes.
    pub fn new(
        before: &Record,
        listing: OutputEntries,
        references: &References,
        doomed: &DeletedResources,
        reads: imports::RecordedReads,
    ) -> Self {
        let difference = exports::difference(before, &listing, references, doomed);
        Self { listing, difference, reads, certain: BTreeSet::new() }
    }

    /// Stores the outputs and exports whose values are `certain`, except those that the plan removes, changes or puts
    /// at risk.
    pub(super) fn set_certain(&mut self, certain: BTreeSet<String>, plan: &Plan) {
        self.certain = certain;
        let lost = self.difference.lost();
        // An export is at risk if it refers to a resource whose update may turn out to be a replacement.
        let at_risk = plan.applies.iter().flat_map(|step| &step.exports);
        // An added export may have moved here from another stack: its value is the same, but it may refer to other
        // resources.
        let changed_or_added = self.difference.changed.iter().chain(&self.difference.added);
        for name in lost.iter().map(|export| &export.name).chain(changed_or_added).chain(at_risk) {
            self.certain.remove(name);
        }
    }
}

impl Planned {
    /// Combines a plan with its effects. `record` is the state from which the plan was made.
    pub fn new(plan: Plan, parts: IndexMap<StackPath, StackChanges>, record: &Record) -> Self {
        let withdrawn: Vec<_> = parts.values().flat_map(|part| part.difference.withdrawn.clone()).collect();

        // Collect the deleted resources that an export has ever referred to (`exposed`), and relate them to the
        // withdrawn exports. `inferred` has the resources that recorded exports seem to come from, where the record
        // does not list them.
        let deleted = DeletedResources::exposed(plan.steps(), record)
            .with_withdrawn_exports(&withdrawn)
            .with_moved_exports(&withdrawn, &plan.inferred);
        Self { plan, parts, deleted }
    }

    pub const fn plan(&self) -> &Plan {
        &self.plan
    }

    pub fn into_plan(self) -> Plan {
        self.plan
    }

    /// Returns the changes to the exports of the whole tree.
    pub fn difference(&self) -> Difference {
        let mut difference_of_tree = Difference::default();
        for part in self.parts.values() {
            difference_of_tree.extend(&part.difference);
        }
        difference_of_tree
    }

    /// Returns the exports whose names stacks of the tree give up, so that other stacks of the tree may use them
    /// (requirement E29). An export that is withdrawn only because its resource is replaced or deleted keeps its name.
    pub fn dropped(&self) -> DroppedExports {
        let mut dropped = DroppedExports::new();
        for (path, part) in &self.parts {
            let key = path.record_key(&self.plan.key);
            for export in &part.difference.withdrawn {
                if matches!(export.why, Why::NotExported | Why::Moves) {
                    dropped.insert((key.clone(), export.name.clone()));
                }
            }
        }
        dropped
    }

    /// Whether the stack has an export on record, and goes on exporting it.
    pub fn keeps_export(&self, name: &str) -> bool {
        self.parts.values().any(|part| {
            let will_be_exported = part.listing.export_names().any(|export| export == name);
            let is_on_record = part.difference.added.iter().all(|added| added != name);
            will_be_exported && is_on_record
        })
    }

    /// Returns the plan as a document, with the outputs that the deploy will publish.
    pub fn document(&self, execution: &str) -> PlanDocument {
        let mut outputs = Vec::new();
        for (path, part) in &self.parts {
            for (key, entry) in &part.listing.entries {
                let value = entry.value.preview();
                let output = entry.output.clone();
                outputs
                    .push((path.join(key).into(), PlannedOutput { value, output, export: entry.is_export }));
            }
        }
        PlanDocument::new(execution, self.plan.clone(), Some(outputs.into_iter().collect()))
    }
}

impl PlanDocument {
    /// Adds the construct paths that the resources to delete had in the last deploy.
    #[must_use]
    pub fn with_deleted_paths(mut self, stack: &UnplannedStack) -> Self {
        let mut paths = stack.deployed_paths();
        self.deleted_paths =
            self.deletes.iter().filter_map(|step| paths.remove_entry(&step.address)).collect();
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::references::exports::Withdrawal;
    use crate::references::testing::key;
    use crate::run::plan::PreparedStack;
    use crate::timestamp::Timestamp;

    #[test]
    fn what_is_held_is_not_withdrawn() {
        let gone = |name: &str| Withdrawal { name: name.into(), why: Why::NotExported };
        let difference = Difference { withdrawn: vec![gone("Held"), gone("Gone")], ..Difference::default() };
        let changes = StackChanges { difference, ..StackChanges::default() };
        let planned =
            Planned::new(Plan::new(&key("P")), [(StackPath::ROOT, changes)].into(), &Record::new(&key("P")));
        assert_eq!(planned.dropped().len(), 2);
        let prepared = PreparedStack {
            held: vec!["Held".into()],
            warnings: vec!["w".into()],
            ..PreparedStack::default()
        };
        let planned = planned.at_turn(prepared, Timestamp::EPOCH);
        assert_eq!(planned.difference().withdrawn_names(), ["Gone"]);
        assert_eq!(
            (planned.plan.coordination.exports_kept_until_clean_up.len(), planned.plan.warnings.len()),
            (1, 1)
        );
    }
}
