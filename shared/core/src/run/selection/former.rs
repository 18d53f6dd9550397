//! Adds the *former stacks* to a run: deployed stacks that the app no longer has, and from which resources move.
//!
//! If `Old` is renamed to `New`, the assembly has only `New`, but the run also has to take the resources out of the
//! record of `Old`. So `Old` joins the run with an empty template. See `docs/guides/moves.md`.
//!
//! A former stack joins with one of two reasons. It is `Leaving` if `--prune` destroys the resources that do not move,
//! and otherwise a `MoveSource`.

use std::collections::{BTreeMap, BTreeSet};

use super::leaving::LeavingStack;
use super::{DeployedStacks, InheritedParameters, Records, RunStacks};
use crate::assembly::Selection;
use crate::assembly::input::DeployInput;
use crate::error::Result;
use crate::name::{Account, RecordKey, Region, StackName};
use crate::run::StackReason;
use crate::run::moves::former::is_needed;
use crate::run::moves::mapping::Mapping;
use crate::state::Record;

impl RunStacks {
    /// Adds the former stacks that a mapping file names, or whose moves are not finished. Each former stack comes after
    /// its *targets*, the stacks that get its resources. So nothing in it is deleted unless the targets are deployed.
    pub(super) fn add_former(
        &mut self,
        input: &DeployInput,
        account: &Account,
        deployed: &DeployedStacks<'_>,
    ) -> Result<()> {
        let mut move_sources = Vec::new();
        let mut pruned = Vec::new();

        for region in regions(&self.records) {
            let moves = MovesOfRegion::new(region, &self.records, input, account)?;

            for (key, targets) in moves.sources(&self.selection) {
                // A source without a record has no resources to move.
                let Some(record) = deployed.records.get(&key) else { continue };
                if !moves.needs_stack(&key.stack, record, &self.selection) {
                    continue;
                }

                let is_pruned = moves.is_pruned(&key.stack, record, input);
                let outcome = if is_pruned { "destroyed" } else { "removed" };
                self.selection.notices.push(format!(
                    "stack `{}` is included in this deploy: the app no longer has it, and it is \
                     {outcome} once its resources have moved to other stacks. The resources that move \
                     are not deleted",
                    key.stack
                ));
                moves.pass_parameters_on(record, &targets, &mut self.inherited);

                let stack = LeavingStack { key, record: record.clone(), after: targets };
                if is_pruned {
                    pruned.push(stack);
                } else {
                    move_sources.push(stack);
                }
            }
        }

        self.add_leaving(account, StackReason::MoveSource, move_sources)?;
        self.add_leaving(account, StackReason::Leaving, pruned)
    }
}

/// Returns the regions of the selected stacks.
pub(super) fn regions(records: &Records) -> BTreeSet<&Region> {
    records.iter().map(|(key, _)| &key.region).collect()
}

/// The moves that concern the selected stacks of one region. No resource moves to another region.
pub(super) struct MovesOfRegion<'m> {
    region: &'m Region,
    /// The moves that the user's mapping files ask for.
    mapping: Mapping,
    /// The selected stacks of the region, in the order of the selection. Each has its record, unless it is new.
    selected: Vec<(&'m RecordKey, Option<&'m Record>)>,
}

impl<'m> MovesOfRegion<'m> {
    pub fn new(
        region: &'m Region,
        records: &'m Records,
        input: &DeployInput,
        account: &Account,
    ) -> Result<Self> {
        let in_region = records.iter().filter(|(key, _)| key.region == *region);
        Ok(Self {
            region,
            mapping: Mapping::new(&input.moves, account, region)?,
            selected: in_region.map(|(key, record)| (key, record.as_ref())).collect(),
        })
    }

    fn selected_names(&self) -> BTreeSet<&'m StackName> {
        self.selected.iter().map(|(key, _)| &key.stack).collect()
    }

    /// Returns the stacks outside of the app from which resources may move, each with its targets among the selected
    /// stacks. A source is either named in a mapping file, or shares an unfinished move with a selected stack.
    pub fn sources(&self, selection: &Selection) -> BTreeMap<RecordKey, BTreeSet<RecordKey>> {
        let mut source_target_pairs = self.mapping.unselected_sources(&self.selected_names());
        for (key, record) in &self.selected {
            let unfinished_move_partners = record.map_or_default(Record::move_partners);
            source_target_pairs
                .extend(unfinished_move_partners.into_iter().map(|partner| (partner, key.stack.clone())));
        }

        let mut sources: BTreeMap<RecordKey, BTreeSet<RecordKey>> = BTreeMap::new();
        for (from, to) in source_target_pairs {
            let source = RecordKey::new(from, self.region.clone());
            // A source that the app still has is no former stack, even if it is not selected.
            if !selection.stacks_of_app.contains(&source) {
                sources.entry(source).or_default().insert(RecordKey::new(to, self.region.clone()));
            }
        }
        sources
    }

    /// Whether a former stack has to join the run. For example, a mapping file may still list a move that has finished
    /// long ago, and another app may use the stack's name by now. That stack stays out.
    fn needs_stack(&self, former_name: &StackName, former_record: &Record, selection: &Selection) -> bool {
        // The mapping has yet to move a resource out of the stack, or an earlier run has begun to empty the stack.
        if self.mapping.has_work_in_former_stack(former_name, former_record) {
            return true;
        }

        // Otherwise the stack is needed only to finish or reverse a move with a selected stack. Both lists are in the
        // order of the selection, so `zip` pairs each stack with its record.
        let stacks_in_region = selection.stacks.iter().filter(|stack| stack.region == *self.region);
        for (stack, (_, selected_record)) in stacks_in_region.zip(&self.selected) {
            let Some(selected_record) = *selected_record else { continue };
            let has_unfinished_move = is_needed(former_name, former_record, stack, selected_record);
            if has_unfinished_move {
                return true;
            }
        }
        false
    }

    /// Whether `--prune` deletes the resources that no move takes out of a former stack.
    fn is_pruned(&self, former_name: &StackName, former_record: &Record, input: &DeployInput) -> bool {
        let deploy = former_record.deploy().unwrap_or_default();
        let is_of_this_app = deploy.app.map(|app| app.name) == input.app_name;
        if !input.prune || !is_of_this_app {
            return false;
        }
        // A stack that joins the run only for an unfinished move is pruned like any other that has left the app.
        if !self.mapping.has_work_in_former_stack(former_name, former_record) {
            return true;
        }

        // For example, the mapping moves a table out of `Old`, and a queue remains. The queue is pruned only if the
        // mapping moves single resources, and all of them to selected stacks. If the mapping renames `Old` as a whole,
        // `refusals_of_former_stacks` in `run/moves/former.rs` decides about the queue. A stack with termination
        // protection may only be emptied by moves.
        self.mapping.moves_only_single_resources(former_name, &self.selected_names())
            && !deploy.termination_protection
    }

    /// Gives the parameter values of a former stack to each of its `targets` that was never deployed. For example,
    /// after `Old` is renamed to `New`, the user does not have to pass the parameters of `Old` again.
    fn pass_parameters_on(
        &self,
        former_record: &Record,
        targets: &BTreeSet<RecordKey>,
        inherited: &mut InheritedParameters,
    ) {
        for (key, record) in &self.selected {
            if targets.contains(key) && !record.is_some_and(Record::was_deployed) {
                let parameters = former_record.deploy().unwrap_or_default().parameters;
                inherited.entry((*key).clone()).or_default().extend(parameters);
            }
        }
    }
}
