//! Finds the stacks on which each selected stack depends, by the manifests and by the links of the templates. Start
//! with `StackSelector::dependencies`.

use std::collections::{BTreeMap, BTreeSet};

use super::{StackSelector, foreign_account};
use crate::assembly::manifests::tree::AssemblyStack;
use crate::assembly::stacks::order::{Dependencies, add_without_cycles};
use crate::name::RecordKey;

impl StackSelector {
    /// Returns the dependencies from the manifests for every stack, and those from the templates for the selected
    /// stacks.
    ///
    /// Unselected stacks are included, because they can link selected ones. If `Web` depends on `Api`, and `Api` on
    /// `Data`, then `Web` comes after `Data` even in a run without `Api`.
    pub(super) fn dependencies(&self) -> Dependencies {
        let mut dependencies = Dependencies::new();
        for (index, stack) in self.assembly.stacks.iter().enumerate() {
            dependencies.insert(index, stack.dependencies.iter().copied().collect());
        }

        let keys = self.selected_keys();
        let index_by_key: BTreeMap<&RecordKey, usize> =
            keys.iter().map(|(index, key)| (key, *index)).collect();
        let exporters = self.index_by_name(&keys, |links| &links.exports);
        for (index, key) in &keys {
            let Some(links) = self.links.get(index) else { continue };

            let mut producers: BTreeSet<usize> = BTreeSet::new();
            for name in &links.imports {
                producers.extend(exporters.get(&(&key.region, name.as_str())).into_iter().flatten());
            }
            // `links.output_producers` has the stacks whose outputs this one reads with `Fn::GetStackOutput`.
            for read_stack in &links.output_producers {
                producers.extend(index_by_key.get(read_stack));
            }
            // A stack that imports from itself is refused elsewhere.
            producers.remove(index);
            dependencies.entry(*index).or_default().extend(producers);
        }

        // Two stacks may each read an SSM parameter of the other. Unlike a cycle of imports, that is not refused: the
        // read that would close the cycle does not affect the order.
        add_without_cycles(&mut dependencies, self.parameter_reads(&keys));
        dependencies
    }

    /// Returns pairs of selected stacks in which the first reads an SSM parameter that the second creates.
    fn parameter_reads(&self, keys: &BTreeMap<usize, RecordKey>) -> Vec<(usize, usize)> {
        let creators_by_name = self.index_by_name(keys, |links| &links.created_parameters);
        let mut reads = Vec::new();
        for (index, key) in keys {
            let Some(links) = self.links.get(index) else { continue };
            for name in &links.read_parameters {
                let Some(creators) = creators_by_name.get(&(&key.region, name.as_str())) else { continue };
                reads.extend(creators.iter().map(|creator| (*index, *creator)));
            }
        }
        reads
    }

    /// Returns the stacks of other accounts on which a stack depends, or whose outputs it reads.
    pub(super) fn producers_in_other_accounts(&self, index: usize, stack: &AssemblyStack) -> Vec<usize> {
        let mut producers = Vec::new();
        for producer in 0..self.assembly.stacks.len() {
            let Some(account) = foreign_account(&self.assembly, &self.request, producer) else { continue };
            if stack.dependencies.contains(&producer) || self.reads_outputs_of(index, producer, account) {
                producers.push(producer);
            }
        }
        producers
    }

    /// Whether the stack `reader` reads an output of `producer`, a stack of another account.
    fn reads_outputs_of(&self, reader: usize, producer: usize, producer_account: &str) -> bool {
        let Some(links) = self.links.get(&reader) else { return false };
        links.output_producers_in_other_accounts.iter().any(|(account, key)| {
            account.as_str() == producer_account && self.key(producer).as_ref() == Some(key)
        })
    }
}
