//! Adds the stacks that the app no longer has, and out of which resources move. See `docs/guides/moves.md`.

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
    /// Adds the former stacks that a mapping file names, or whose moves are not finished. Each comes after the stacks that get its
    /// resources, so that nothing of it is deleted unless those are deployed.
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
                let Some(record) = deployed.records.get(&key) else { continue };
                if !moves.need(&key.stack, record, &self.selection) {
                    continue;
                }

                let is_pruned = moves.let_prune(&key.stack, record, input);
                let outcome = if is_pruned { "destroyed" } else { "removed" };
                self.selection.notices.push(format!(
                    "stack `{}` is included in this deploy: the app no longer has it, and it is {outcome} once its \
                     resources have moved",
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

pub(super) fn regions(records: &Records) -> BTreeSet<&Region> {
    records.iter().map(|(key, _)| &key.region).collect()
}

/// The moves that concern the selected stacks of one region. No resource moves to another region.
pub(super) struct MovesOfRegion<'m> {
    region: &'m Region,
    mapping: Mapping,
    /// The selected stacks of the region, with their records.
    stacks: Vec<(&'m RecordKey, Option<&'m Record>)>,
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
            stacks: in_region.map(|(key, record)| (key, record.as_ref())).collect(),
        })
    }

    fn selected_names(&self) -> BTreeSet<&'m StackName> {
        self.stacks.iter().map(|(key, _)| &key.stack).collect()
    }

    /// Returns the stacks outside of the app from which resources may move, each with the selected stacks that would get them.
    pub fn sources(&self, selection: &Selection) -> BTreeMap<RecordKey, BTreeSet<RecordKey>> {
        let mut pairs = self.mapping.sources(&self.selected_names());
        for (key, record) in &self.stacks {
            let unfinished = record.map(Record::move_partners).unwrap_or_default();
            pairs.extend(unfinished.into_iter().map(|partner| (partner, key.stack.clone())));
        }

        let mut sources: BTreeMap<RecordKey, BTreeSet<RecordKey>> = BTreeMap::new();
        for (from, to) in pairs {
            let source = RecordKey::new(from, self.region.clone());
            if !selection.app.contains(&source) {
                sources.entry(source).or_default().insert(RecordKey::new(to, self.region.clone()));
            }
        }
        sources
    }

    /// Whether the mapping takes resources out of a former stack, or one of its moves with a selected stack is not finished.
    fn need(&self, former: &StackName, record: &Record, selection: &Selection) -> bool {
        if self.mapping.concerns(former, record) {
            return true;
        }

        // The records are in the order of the selection.
        let selected = selection.stacks.iter().filter(|stack| stack.region == *self.region);
        selected
            .zip(&self.stacks)
            .any(|(stack, (_, own))| own.is_some_and(|own| is_needed(former, record, stack, own)))
    }

    /// Whether `--prune` deletes the resources that no move takes out of a former stack.
    fn let_prune(&self, former: &StackName, record: &Record, input: &DeployInput) -> bool {
        let deploy = record.deploy().unwrap_or_default();
        if !input.prune || deploy.app.map(|app| app.name) != input.app_name {
            return false;
        }
        if !self.mapping.concerns(former, record) {
            return true;
        }

        // A renamed stack has rules of its own for what is left, and a protected one may only be emptied.
        self.mapping.only_takes_parts(former, &self.selected_names()) && !deploy.termination_protection
    }

    /// Gives the parameter values of a former stack to those of its `targets` that were never deployed.
    fn pass_parameters_on(
        &self,
        former: &Record,
        targets: &BTreeSet<RecordKey>,
        inherited: &mut InheritedParameters,
    ) {
        for (key, record) in &self.stacks {
            if targets.contains(key) && !record.is_some_and(Record::was_deployed) {
                let parameters = former.deploy().unwrap_or_default().parameters;
                inherited.entry((*key).clone()).or_default().extend(parameters);
            }
        }
    }
}
