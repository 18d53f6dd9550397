//! With `onExportChange: follow`, the consumers of a run's stacks become stacks of the run too, with the templates that are kept
//! of them. So they are locked, ordered and planned like all others. Those that hold no old value are left alone.

use std::collections::{BTreeMap, BTreeSet};

use super::resolve::{Planned, UnplannedStack};
use crate::error::{Code, Error, Result};
use crate::name::RecordKey;
use crate::plan::Operation;
use crate::references::export_state::lock_of;
use crate::references::extract::RecordReferences;

/// For each stack, the other stacks from which it imports on record. A nested stack counts as its root.
#[derive(Clone, Debug, Default)]
pub struct Producers(pub BTreeMap<RecordKey, BTreeSet<RecordKey>>);

impl Producers {
    /// Records that cannot be read are ignored, because the scan for consumers refuses what they might forbid.
    pub fn add<'r>(
        &mut self,
        records: impl IntoIterator<Item = (&'r RecordKey, Result<&'r RecordReferences, &'r Error>)>,
    ) {
        for (key, record) in records {
            let imports = record.iter().flat_map(|record| &record.reads).flat_map(|reads| &reads.imports);
            let sources = imports.filter_map(|it| RecordKey::parse(&it.source_stack, &it.source_region).ok());
            let root = lock_of(key);
            let sources: Vec<RecordKey> = sources.map(|it| lock_of(&it)).filter(|it| *it != root).collect();
            self.0.entry(root).or_default().extend(sources);
        }
    }

    /// Returns the stacks that import from any of these.
    pub fn consumers_of<'p>(
        &'p self,
        stacks: &'p BTreeSet<RecordKey>,
    ) -> impl Iterator<Item = &'p RecordKey> {
        self.0.iter().filter(|(_, producers)| !producers.is_disjoint(stacks)).map(|(key, _)| key)
    }
}

impl UnplannedStack {
    pub fn follows(&self) -> bool {
        self.stack.inputs.config.follows
    }

    /// Whether the last deploy of the stack has used the values that the plan imports.
    pub fn holds_current_values(&self, planned: &Planned) -> bool {
        self.records().all(|(_, record)| {
            let before = record.deploy().unwrap_or_default().built_on;
            planned
                .plan
                .imports
                .built_on(record)
                .iter()
                .all(|(name, digest)| before.get(name) == Some(digest))
        })
    }

    /// Refuses the plan of a follower that would delete what a failed deploy has created. Its owners have to decide that.
    ///
    /// # Errors
    /// Returns `StackHasActiveImportsError`.
    pub fn check_follower(&self, planned: &Planned) -> Result<()> {
        let mut deletes = planned.plan.deletes.iter().filter(|step| step.operation == Operation::Delete);
        let Some(step) = deletes.find(|step| self.follows() && step.id == step.logical_id) else {
            return Ok(());
        };
        let message =
            format!("{} cannot follow, because its kept template does not have `{}`", self.key(), step.id);
        Err(Error::new(Code::StackHasActiveImportsError, message)
            .hint("deploy its app first, or in the same run"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::references::testing::{consumer, key};

    #[test]
    fn nested_stacks_count_as_their_roots() {
        let imports = [("Web~Api", ("X", "Net~Vpc")), ("Net", ("X", "Net~Vpc")), ("Far", ("Y", "Web"))];
        let records =
            imports.map(|(name, import)| (key(name), RecordReferences::of(&consumer(name, &[import]))));
        let mut producers = Producers::default();
        producers.add(records.iter().map(|(key, record)| (key, Ok(record))));
        assert_eq!(producers.consumers_of(&[key("Net")].into()).collect::<Vec<_>>(), [&key("Web")]);
    }
}
