//! Checks before every delete and replacement that no live stack holds the resource (requirement E48).
//!
//! A stack holds a resource if its own resources may have a value that comes from it, or if it exports such a value. It does not
//! matter through which stacks the value has come, whether the export has changed since, or where the resource has moved.
//!
//! Where records do not say what a value comes from, its text is searched. A value that nobody remembers may name anything.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::deleted::DeletedResources;
use super::export_state::lock_of;
use super::extract::{RecordReferences, digest};
use super::imports::Reads;
use super::scan::{self, Consumer, Scan};
use super::{abridged, origins};
use crate::address::{ResourceAddress, StackPath};
use crate::error::{Error, Result};
use crate::graph::reachable;
use crate::name::{ExportName, RecordKey};
use crate::safeguard::Safeguard;
use crate::state::Provenance;

#[cfg(test)]
mod tests;

/// A stack that holds a resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DependentStack {
    pub consumer: Consumer,
    pub how: How,
    /// The logical id of the resource in the stack that removes it.
    pub resource: ResourceAddress,
    /// The stacks through which the value has come, the nearest first.
    pub chain: Vec<String>,
}

/// How a stack holds a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum How {
    /// It has imported the value that the export has now.
    Imports,
    /// It has imported a value that the export has had before.
    ImportedEarlier,
    /// It has imported an earlier value, and no record says what that names.
    MayHold,
    /// It exports a value that comes from the resource, so others can begin to import it.
    Exports,
}

/// A value of an export that a consumer holds without knowing all that it names. The producer has to remember it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UntracedValue {
    pub export: ExportName,
    /// The digest of the value. Without it, all values of the export are meant.
    pub value: Option<String>,
}

impl UntracedValue {
    /// Whether this stands for a value of an export.
    pub fn is(&self, export: &ExportName, value: &Value) -> bool {
        self.export == export && self.value.as_ref().is_none_or(|known| *known == digest(value))
    }
}

/// The result of a search for dependent stacks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dependents {
    pub dependents: Vec<DependentStack>,
    pub untraced: BTreeSet<UntracedValue>,
}

/// Finds the stacks outside of the producer's tree that hold one of the resources which it removes.
///
/// # Errors
/// Returns `StrongReferenceScanIncomplete`, which names a record that cannot be read (requirement E21).
pub fn find<'r>(
    producer: &RecordKey,
    deleted: &DeletedResources,
    records: impl IntoIterator<Item = (&'r RecordKey, Result<&'r RecordReferences, &'r Error>)>,
) -> Result<Dependents> {
    let mut stacks = Vec::new();
    for (key, record) in records {
        let incomplete = |error: &Error| scan::incomplete(producer, key, error);
        let record = record.map_err(incomplete)?;
        stacks.push(Stack { key, record, reads: record.reads.as_ref().map_err(incomplete)? });
    }

    let search = Search::new(producer, deleted, &stacks);
    let mut found = Dependents::default();
    for stack in stacks.iter().filter(|stack| !search.is_own(stack)) {
        search.find_through_imports(stack, &mut found);
        found.dependents.extend(search.find_through_exports(stack));
    }

    if !Safeguard::ProtectEarlierValues.is_on() {
        found.dependents.retain(|dependent| dependent.how != How::ImportedEarlier);
    }

    // `How` sorts the most direct kind of use first, so that is the one reported for each consumer.
    found.dependents.sort();
    found.dependents.dedup_by(|one, other| one.consumer == other.consumer);
    Ok(found)
}

/// A record, as far as a search needs it.
struct Stack<'r> {
    key: &'r RecordKey,
    record: &'r RecordReferences,
    reads: &'r Reads,
}

impl Stack<'_> {
    /// Returns the exports of a region that the stack imports, each with the stack from which it has read it, if that is known.
    fn imports<'s>(&'s self, region: &'s str) -> impl Iterator<Item = (&'s ExportName, Option<&'s str>)> {
        let strong =
            self.reads.imports.iter().filter(|import| import.source_region.eq_ignore_ascii_case(region));
        let weak =
            self.reads.cfn_imports.iter().filter(|import| import.source_region.eq_ignore_ascii_case(region));
        let strong = strong.map(|import| (import.export(), Some(import.source_stack.as_str())));
        strong.chain(weak.map(|import| (import.export(), None)))
    }

    /// Returns the value that an export has now, or had until a run has withdrawn it.
    fn current(&self, export: &ExportName) -> Option<&Value> {
        self.record.exports.get(export).or_else(|| self.record.withdrawn.get(export))
    }

    /// Returns the earlier values of an export that the record remembers.
    fn earlier(&self, export: &ExportName) -> &[Value] {
        self.record.earlier.get(export).and_then(Value::as_array).map_or(&[], Vec::as_slice)
    }

    /// Returns the names of all exports that the stack has, is withdrawing, or remembers.
    fn names(&self) -> impl Iterator<Item = &ExportName> {
        self.record.exports.keys().chain(&self.record.withdrawing).chain(&self.record.superseded)
    }
}

/// The address of a removed resource, and the stacks through which a value has it.
type HeldResource = (ResourceAddress, Vec<String>);

/// One search for the stacks that hold what `producer` removes.
struct Search<'s> {
    producer: &'s RecordKey,
    deleted: &'s DeletedResources,
    /// The stacks of the region that have or had an export, by its name.
    exporters: BTreeMap<&'s ExportName, Vec<&'s Stack<'s>>>,
    /// The roots of the stacks whose exports may come from the resources. Of current values, only theirs are searched.
    downstream: BTreeSet<RecordKey>,
}

impl<'s> Search<'s> {
    fn new(producer: &'s RecordKey, deleted: &'s DeletedResources, stacks: &'s [Stack<'s>]) -> Self {
        let mut search = Self { producer, deleted, exporters: BTreeMap::new(), downstream: BTreeSet::new() };

        let here = || stacks.iter().filter(|stack| stack.key.region == producer.region);
        for stack in here() {
            for name in stack.names().collect::<BTreeSet<_>>() {
                search.exporters.entry(name).or_default().push(stack);
            }
        }

        // The roots of the stacks that import from each root.
        let mut importers: BTreeMap<RecordKey, Vec<RecordKey>> = BTreeMap::new();
        for stack in here() {
            for (export, source) in stack.imports(producer.region.as_str()) {
                for (_, exporter) in search.sources(export, source) {
                    importers.entry(lock_of(exporter.key)).or_default().push(lock_of(stack.key));
                }
            }
        }
        let downstream_of =
            |first: Vec<RecordKey>| reachable(first, |key| importers.get(key).cloned().unwrap_or_default());

        // The resources may have been exported by the producer, or by a stack from which they have moved to it.
        let mut origins = vec![producer.clone()];
        for name in &deleted.former_stacks {
            origins.push(RecordKey::new(name.clone(), producer.region.clone()));
        }

        // A retired export may pass on an import that its record no longer lists, so its stack counts as downstream. That is ruled out
        // if the producer itself imports from that stack.
        for stack in here().filter(|stack| !stack.record.retired.is_empty()) {
            let root = lock_of(stack.key);
            if !downstream_of(vec![root.clone()]).contains(producer) {
                origins.push(root);
            }
        }

        search.downstream = downstream_of(origins).into_iter().collect();
        search
    }

    /// Whether a record is that of the producer, or of a stack that is nested in it.
    fn is_own(&self, stack: &Stack<'_>) -> bool {
        lock_of(stack.key) == *self.producer
    }

    /// Returns the exports that an import stands for, with their stacks. `source` is the stack from which the consumer has read it. If
    /// another tool has masked a name, it may be any.
    fn sources(&self, export: &ExportName, source: Option<&str>) -> Vec<(&'s ExportName, &'s Stack<'s>)> {
        let is_source = |stack: &Stack<'_>| {
            source.is_none_or(|source| source == stack.key.stack.as_str() || scan::is_redacted(source))
        };
        let with_name = |(name, stacks): (&&'s ExportName, &Vec<&'s Stack<'s>>)| -> Vec<_> {
            stacks.iter().map(|stack| (*name, *stack)).collect()
        };

        if scan::is_redacted(export) {
            return self.exporters.iter().flat_map(with_name).filter(|(_, stack)| is_source(stack)).collect();
        }
        // The owner of a name counts even if the name has come to it from another stack. While a name changes stacks, both have it,
        // and only the stack that the consumer has read it from counts.
        let named: Vec<_> = self.exporters.get_key_value(export).into_iter().flat_map(with_name).collect();
        let is_with_source =
            named.iter().any(|(_, stack)| is_source(stack) && stack.record.exports.contains_key(export));
        named
            .into_iter()
            .filter(|(_, stack)| is_source(stack) || stack.record.says_exports && !is_with_source)
            .collect()
    }

    /// Adds to `found` the removed resources that a stack holds through its imports.
    fn find_through_imports(&self, stack: &Stack<'_>, found: &mut Dependents) {
        // If the record does not say which value was imported, it may be any that the export has had.
        let any = [Provenance::unknown(None)];
        for (imported, source) in stack.imports(self.producer.region.as_str()) {
            let sources = self.sources(imported, source);
            let dependent = |export: &ExportName, how, (resource, chain): HeldResource| DependentStack {
                consumer: Consumer { key: stack.key.clone(), export: export.to_owned() },
                how,
                resource,
                chain,
            };

            for held in stack.reads.holds.get(imported).map_or(&any[..], Vec::as_slice) {
                // The consumer's own record may say from which resources the value comes.
                let is_current = |(name, exporter): &(&ExportName, &Stack<'_>)| {
                    exporter.current(name).map(digest) == held.value
                };
                let how = if sources.iter().any(is_current) { How::Imports } else { How::ImportedEarlier };
                found
                    .dependents
                    .extend(self.deleted_in_provenance(held).map(|named| dependent(imported, how, named)));

                // The record of the exporter may know more.
                for &(export, exporter) in &sources {
                    if held.is_partial && self.is_own(exporter) {
                        let export = export.to_owned();
                        let value = held.value.clone();
                        found.untraced.insert(UntracedValue { export, value });
                    }
                    let Some((how, (resource, mut chain))) = self.held_through(exporter, export, held) else {
                        continue;
                    };
                    chain.insert(0, exporter.key.stack.to_string());
                    found.dependents.push(dependent(export, how, (resource, chain)));
                }
            }
        }
    }

    /// Returns what a consumer holds according to the record of the exporter.
    fn held_through(
        &self,
        exporter: &Stack<'_>,
        export: &ExportName,
        held: &Provenance,
    ) -> Option<(How, HeldResource)> {
        let is_held = |value: &&Value| held.value.as_ref().is_none_or(|known| *known == digest(value));
        let current = exporter.current(export);
        let earlier = exporter.earlier(export);

        // The same value may come from other resources by now.
        if let Some(named) =
            current.filter(is_held).and_then(|value| self.deleted_in_current_value(exporter, export, value))
        {
            return Some((How::Imports, named));
        }

        // A complete provenance lists all resources of the value, and the caller has checked those.
        if !held.is_partial {
            return None;
        }

        let is_listed = |names: &[ExportName]| names.iter().any(|name| name == export);
        // Extracts of earlier versions of cdkd have only the names of withdrawn and earlier values.
        let lacks_values = is_listed(&exporter.record.superseded) && earlier.is_empty()
            || is_listed(&exporter.record.withdrawing) && current.is_none();
        let mut is_unknown = match held.value {
            Some(_) => !current.into_iter().chain(earlier).any(|value| is_held(&value)),
            None => lacks_values,
        };

        for value in earlier.iter().filter(is_held) {
            if let Some(named) = self.deleted_in_value(exporter, export, value) {
                return Some((How::ImportedEarlier, named));
            }
            is_unknown |= origins::find(&exporter.record.origins, export, value).is_none();
        }

        if !is_unknown || !self.is_downstream(exporter) {
            return None;
        }
        // The value may name any of the removed resources. The refusal needs only one as an example.
        let any = self.deleted.logical_ids().next()?;
        Some((How::MayHold, (any.to_owned(), Vec::new())))
    }

    /// Returns the removed resources that the current exports of a stack name.
    fn find_through_exports(&self, stack: &Stack<'_>) -> Vec<DependentStack> {
        let mut dependents = Vec::new();
        if stack.key.region != self.producer.region || !stack.record.says_exports {
            return dependents;
        }

        for export in stack.names() {
            let Some(value) = stack.current(export) else { continue };
            let Some((resource, chain)) = self.deleted_in_value(stack, export, value) else { continue };

            let consumer = Consumer { key: stack.key.clone(), export: export.clone() };
            dependents.push(DependentStack { consumer, how: How::Exports, resource, chain });
        }
        dependents
    }

    fn is_downstream(&self, stack: &Stack<'_>) -> bool {
        self.downstream.contains(&lock_of(stack.key))
    }

    /// Returns a removed resource from which a value comes according to its provenance.
    fn deleted_in_provenance(&self, provenance: &Provenance) -> Option<HeldResource> {
        self.deleted.among(provenance).next().map(|(id, chain)| (id.to_owned(), chain.to_vec()))
    }

    /// Returns a removed resource that a value of an export names.
    fn deleted_in_value(
        &self,
        exporter: &Stack<'_>,
        export: &ExportName,
        value: &Value,
    ) -> Option<HeldResource> {
        let provenance = origins::find(&exporter.record.origins, export, value);
        if let Some(provenance) = provenance {
            let held = self.deleted_in_provenance(provenance);
            if held.is_some() || !provenance.is_partial {
                return held;
            }
        }

        // The record does not say all, so the text of the value is searched. An earlier value may have passed on an import that the
        // exporter no longer has.
        if !self.is_downstream(exporter) && !exporter.earlier(export).contains(value) {
            return None;
        }
        self.deleted.found_in(value).next().map(|address| (address.to_owned(), Vec::new()))
    }

    /// Does the same as [`Self::deleted_in_value`] for the current value, of which the producer's plan may know more
    /// than its record.
    fn deleted_in_current_value(
        &self,
        exporter: &Stack<'_>,
        export: &ExportName,
        value: &Value,
    ) -> Option<HeldResource> {
        if self.is_own(exporter)
            && let Some(address) = self.deleted.exports.get(export)
        {
            return Some((address.clone(), Vec::new()));
        }
        self.deleted_in_value(exporter, export, value)
    }
}

impl DependentStack {
    /// Returns the stacks from the producer to the dependent stack.
    fn stacks(&self, producer: &RecordKey) -> Vec<String> {
        let mut stacks: Vec<String> = self.chain.iter().rev().cloned().collect();
        if stacks.first().is_none_or(|first| StackPath::split_stack_name(first).0 != producer.stack.as_str())
        {
            stacks.insert(0, producer.stack.to_string());
        }
        stacks.push(self.consumer.key.stack.to_string());
        stacks
    }

    fn in_words(&self, producer: &RecordKey) -> String {
        let Self { consumer: Consumer { key, export }, resource, .. } = self;
        let relation = match self.how {
            How::Imports => format!("imports `{export}`, which refers to"),
            How::ImportedEarlier => {
                format!("was last deployed with an earlier value of `{export}` that refers to")
            }
            How::MayHold => {
                format!("was last deployed with an earlier, unknown value of `{export}` that may refer to")
            }
            How::Exports => format!("exports `{export}`, which refers to"),
        };
        let chain = self.stacks(producer).join(" → ");
        format!("{key} {relation} `{resource}`, which is replaced or deleted ({chain})")
    }
}

impl Dependents {
    /// Removes the dependent stacks for which `passes` is true, and returns them.
    pub fn take(&mut self, passes: impl Fn(&DependentStack) -> bool) -> Vec<DependentStack> {
        self.dependents.extract_if(.., |dependent| passes(dependent)).collect()
    }

    /// Refuses to remove the resources if any stack holds one.
    ///
    /// # Errors
    /// Returns `StackHasActiveImportsError`, which names each dependent stack with its chain of stacks.
    pub fn refuse(&self, producer: &RecordKey) -> Result<()> {
        if self.dependents.is_empty() {
            return Ok(());
        }

        let list: Vec<String> =
            self.dependents.iter().map(|dependent| dependent.in_words(producer)).collect();
        let message = format!(
            "{producer} cannot delete or replace resources that other stacks still use: {}",
            abridged(&list, 50, "; ")
        );

        let consumers = self.dependents.iter().map(|dependent| dependent.consumer.clone()).collect();
        let scan = Scan { consumers, ..Scan::default() };
        let chains: Vec<_> =
            self.dependents.iter().take(scan::NAMED).map(|dependent| dependent.stacks(producer)).collect();

        let hint = format!(
            "add `--update-consumers` to your deploy, which also gives these stacks the new values. If they \
             are no longer needed, destroy them: {}",
            scan::destroy_commands(self.dependents.iter().map(|dependent| &dependent.consumer.key))
        );
        Err(scan::refusal(producer, &scan, message).hint_to_destroy_consumers(hint).detail("chains", chains))
    }
}
