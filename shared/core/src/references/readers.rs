//! Finds the *readers* of a stack, which use its outputs through `Fn::GetStackOutput` (requirement G13).
//!
//! Unlike an import, a read does not keep the other stack (the *producer*) from changing the output. So cdkd finds the
//! readers in order to deploy them with the new values, and [`Downstream`] holds back the deletion of the producer's
//! old resources while a reader still has an old value.
//!
//! For example, `Api` reads the ARN of a table from `Data`, and a run replaces the table. The old table is then deleted
//! only after `Api` has been deployed with the new ARN.
//!
//! The functions get an `Extract` for each state record: its key, and its exports and imports or the error from reading
//! it.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde_json::{Map, Value};

use super::edges::{Edge, EdgeKind, Edges, Extract, reads_of_valid_records};
use super::export_state::{Producer, root_stack_of};
use super::extract::digest;
use super::imports::RecordedReads;
use super::read_values::Match;
use crate::error::{Code, Error, Result};
use crate::name::RecordKey;
use crate::state::lock::Lock;
use crate::state::{OutputRead, ReadValues};
use crate::text::abridged;

/// How many stacks a message names.
const MAX_NAMED_STACKS: usize = 20;

/// The current outputs of some stacks, from their state records. A stack without a record is left out.
pub type Outputs = BTreeMap<RecordKey, Map<String, Value>>;

/// One read of one output by the stack `key`. A stack that reads several outputs has a `Reader` for each.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Reader<'r> {
    #[serde(flatten)]
    pub key: &'r RecordKey,
    pub output: &'r str,
    /// The record that has the output. It may be that of a nested stack.
    #[serde(skip)]
    pub source: RecordKey,
    /// The stack to which the resource behind the value has moved, if it has. For example, `Api` has read the ARN of a
    /// table from `Data`, and the table has since moved to `Storage`. Then `source` is still `Data`, but `Storage` is
    /// the producer, because only `Storage` can delete the table.
    #[serde(skip)]
    pub new_owner: Option<RecordKey>,
    /// The entry for this output in the reader's record.
    #[serde(skip)]
    read: &'r OutputRead,
    /// All that the reader's record says about other stacks, including the digests of the values that it has read.
    #[serde(skip)]
    reads: &'r RecordedReads,
}

impl<'r> Reader<'r> {
    /// Returns one `Reader` for each output that the stack `key` reads from outside of its own tree of nested stacks.
    pub fn all_of(key: &'r RecordKey, reads: &'r RecordedReads) -> impl Iterator<Item = Self> {
        reads.output_reads.iter().filter_map(move |read| {
            let source = RecordKey::parse(&read.source_stack, &read.source_region).ok()?;
            if root_stack_of(&source) == root_stack_of(key) {
                return None;
            }
            Some(Self { key, output: &read.output_name, source, new_owner: None, read, reads })
        })
    }

    /// Returns the root stack that the reader depends on.
    pub fn producer(&self) -> RecordKey {
        self.new_owner.clone().unwrap_or_else(|| root_stack_of(&self.source))
    }

    /// Whether the reader may have one of these values.
    pub(crate) fn may_have(&self, values: &ReadValues) -> bool {
        self.reads.may_have(self.read, values)
    }

    /// Whether the reader is known to have this value.
    pub(crate) fn has_value(&self, value: &Value) -> bool {
        self.reads.read_values.get(&self.read.id()).is_some_and(|digests| digests.contains(&digest(value)))
    }

    /// Whether the reader has this value, or one that is not recorded.
    pub(crate) fn may_have_value(&self, value: &Value) -> bool {
        self.may_have(&ReadValues::from([(self.read.id(), [digest(value)].into())]))
    }

    /// Compares the values that the reader has with a value of the output, or with its absence.
    pub fn compare(&self, value: Option<&Value>) -> Match {
        self.reads.compare(self.read, value)
    }

    /// Returns the current value of the output, or `None` if the output or its stack is gone.
    pub(crate) fn value_in<'o>(&self, outputs: &'o Outputs) -> Option<&'o Value> {
        outputs.get(&self.source)?.get(self.output)
    }
}

/// Returns all reads of outputs. Records that cannot be read are passed over.
pub fn all_readers<'r>(records: &[Extract<'r>]) -> impl Iterator<Item = Reader<'r>> {
    reads_of_valid_records(records).flat_map(|(key, reads)| Reader::all_of(key, reads))
}

/// Returns the readers of values whose resources have since moved to another stack, each with `new_owner` set.
pub(crate) fn for_moved_resources<'r>(records: &[Extract<'r>]) -> Vec<Reader<'r>> {
    let mut readers = Vec::new();
    for (key, extract) in records {
        // A caller that must not miss a reader refuses unreadable records with `check_complete`.
        let Ok(extract) = extract else { continue };
        // If a resource has moved into this stack, `former_outputs` has the output values of its former stack that
        // referred to the resource.
        if extract.former_outputs.is_empty() {
            continue;
        }

        let new_root = root_stack_of(key);
        for reader in all_readers(records) {
            // The new stack does not depend on itself, and `all_readers` already has the reads of its own outputs.
            let is_between_other_stacks =
                root_stack_of(reader.key) != new_root && root_stack_of(&reader.source) != new_root;
            if is_between_other_stacks && reader.may_have(&extract.former_outputs) {
                readers.push(Reader { new_owner: Some(new_root.clone()), ..reader });
            }
        }
    }
    readers
}

/// Returns the readers of a stack, of its nested stacks and of the resources that have moved to it.
pub fn for_producer<'r>(producer: &RecordKey, records: &[Extract<'r>]) -> Vec<Reader<'r>> {
    all_readers(records)
        .chain(for_moved_resources(records))
        .filter(|reader| reader.producer() == *producer)
        .collect()
}

/// Fails if a record cannot be read, because it may be that of a reader.
///
/// # Errors
/// Returns `StrongReferenceScanIncomplete`.
pub(crate) fn check_complete(producer: &RecordKey, records: &[Extract<'_>]) -> Result<()> {
    for (key, record) in records {
        if let Err(error) = record.and_then(|record| record.reads.as_ref()) {
            return Err(super::scan::unreadable_error(producer, key, error));
        }
    }
    Ok(())
}

/// Refuses to read from a stack that a destroy has locked.
///
/// This matters for a stack with an expiry time, which cdkd destroys only if it has no readers. The destroy first takes
/// the lock, and then looks for readers. The reader's handshake first records the read, and then calls this function
/// and `recheck_source`. So either the destroy sees the reader, or the reader sees the lock (requirement G14).
///
/// # Errors
/// Returns `ProducerBeingDestroyedError`.
pub(crate) fn check_source_lock(source: &RecordKey, lock: Option<&Lock>) -> Result<()> {
    if lock.and_then(Lock::operation) == Some("destroy") { Err(being_destroyed(source)) } else { Ok(()) }
}

/// Refuses to read from a stack whose destroy has released the lock before `check_source_lock` could see it. If that
/// destroy has succeeded, the record is gone. If it has failed halfway, the record says that the stack is being
/// destroyed.
///
/// # Errors
/// Returns `ProducerBeingDestroyedError`.
pub(crate) fn recheck_source(source: &RecordKey, current: Producer<'_>) -> Result<()> {
    match current {
        Producer::Gone => Err(being_destroyed(source)),
        Producer::Now(record) if record.is_being_destroyed() => Err(being_destroyed(source)),
        Producer::Now(_) | Producer::NotModified => Ok(()),
    }
}

fn being_destroyed(source: &RecordKey) -> Error {
    let message = format!("the outputs of {source} cannot be read, because that stack is being destroyed");
    Error::new(Code::ProducerBeingDestroyedError, message)
        .hint("wait until the destroy has ended; then deploy that stack again, or remove the `Fn::GetStackOutput` references to it")
}

/// The stacks that may have got a value of a producer through a read, directly or through further stacks. For example,
/// `Api` reads the ARN of a table from `Data` and exports it, and `Web` imports it from `Api`. Both `Api` and `Web` are
/// downstream of `Data`.
///
/// The caller reads the outputs of [`Self::sources`], and passes them to [`Self::check`].
pub struct Downstream<'r> {
    producer: &'r RecordKey,
    records: &'r [Extract<'r>],
    /// The dependencies to check: each `Fn::GetStackOutput` that may carry a value of the producer, and each import
    /// after such a read. They are *unprotected*, because only an unbroken chain of imports keeps a resource from being
    /// deleted. An edge is left out if its consumer need not be current (see `new`).
    edges: BTreeSet<Edge>,
}

impl<'r> Downstream<'r> {
    /// `must_be_current` selects the stacks that have to have the current values before the producer may delete its old
    /// resources. An old value in any other stack does not hold the deletes back.
    pub fn new(
        producer: &'r RecordKey,
        records: &'r [Extract<'r>],
        must_be_current: impl Fn(&RecordKey) -> bool,
    ) -> Self {
        let graph = Edges::from_extracts(records);
        let edges = graph.unprotected(producer).into_iter().filter(|edge| must_be_current(&edge.consumer));
        Self { producer, records, edges: edges.cloned().collect() }
    }

    fn has_edge(&self, kind: EdgeKind, consumer: &RecordKey, source: &RecordKey) -> bool {
        self.edges.contains(&Edge {
            kind,
            consumer: root_stack_of(consumer),
            producer: root_stack_of(source),
        })
    }

    /// Returns the reads that belong to one of the `edges`.
    fn readers(&self) -> impl Iterator<Item = Reader<'r>> {
        let readers = all_readers(self.records).chain(for_moved_resources(self.records));
        readers.filter(|reader| self.has_edge(EdgeKind::Read, reader.key, &reader.producer()))
    }

    /// Returns the records whose outputs [`Self::check`] needs.
    pub fn sources(&self) -> BTreeSet<RecordKey> {
        self.readers().map(|reader| reader.source).collect()
    }

    /// Returns the stacks that come after a read, such as `Web` in the example above, and have imported a value that
    /// the export no longer has. An import for which the record lists no values does not count.
    fn outdated_importers(&self) -> BTreeSet<&'r RecordKey> {
        let extracts_by_key: BTreeMap<_, _> = self.records.iter().copied().collect();
        let mut importers = BTreeSet::new();
        for (key, reads) in reads_of_valid_records(self.records) {
            for import in &reads.imports {
                let Ok(source) = RecordKey::parse(&import.source_stack, &import.source_region) else {
                    continue;
                };
                if !self.has_edge(EdgeKind::Import, key, &source) {
                    continue;
                }

                // This is `None` if the export is gone, or if its record is missing or unreadable. Each value that the
                // importer has recorded with a digest then counts as outdated.
                let current_digest = match extracts_by_key.get(&source) {
                    Some(Ok(exporter)) => exporter.exports.get(import.export()).map(digest),
                    _ => None,
                };
                let mut held_values = reads.holds.get(import.export()).into_iter().flatten();
                if held_values.any(|held| held.value != current_digest) {
                    importers.insert(key);
                }
            }
        }
        importers
    }

    /// Returns the stacks that may have an old value. A reader is current too if it `has_next_value`, which the output
    /// gets before the deletes.
    pub(crate) fn outdated(
        &self,
        outputs: &Outputs,
        has_next_value: impl Fn(&Reader<'_>) -> bool,
    ) -> BTreeSet<&'r RecordKey> {
        let mut outdated = self.outdated_importers();
        for reader in self.readers() {
            // A reader is outdated if it has another value (`Different`), and also if its record does not say which
            // value it has (`Unknown`).
            if reader.compare(reader.value_in(outputs)) != Match::Same && !has_next_value(&reader) {
                outdated.insert(reader.key);
            }
        }
        outdated
    }

    /// Refuses the deletes of the producer while one of the stacks may have an old value.
    ///
    /// # Errors
    /// Returns `StackHasActiveImportsError`.
    pub fn check(&self, outputs: &Outputs) -> Result<()> {
        let outdated = self.outdated(outputs, |_| false);
        if outdated.is_empty() {
            return Ok(());
        }

        let names: Vec<String> = outdated.iter().map(ToString::to_string).collect();
        let message = format!(
            "the old resources of {} were not deleted. Its outputs have changed, and these stacks may still \
             use the old values: {}",
            self.producer,
            abridged(&names, MAX_NAMED_STACKS, ", ")
        );
        let hint = format!(
            "deploy these stacks. The next deploy of {} then deletes the old resources",
            self.producer
        );
        Err(Error::new(Code::StackHasActiveImportsError, message).hint(hint))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::json;

    use super::*;
    use crate::references::edges::tests::key;
    use crate::references::extract::RecordReferences;
    use crate::state::Record;

    /// Returns what a stack reads that has a value of the output `Name` of another one. Without a value, an
    /// earlier version of cdkd has read it.
    pub(crate) fn reading(source: &str, value: Option<&str>) -> RecordedReads {
        let read = OutputRead {
            source_stack: source.into(),
            source_region: "us-east-1".into(),
            output_name: "Name".into(),
        };
        let values = value.map(|value| (read.id(), [digest(&json!(value))].into()));
        RecordedReads {
            output_reads: [read].into(),
            read_values: values.into_iter().collect(),
            ..RecordedReads::default()
        }
    }

    pub(crate) fn extract(stack: &str, reads: RecordedReads) -> (RecordKey, RecordReferences) {
        (
            key(stack),
            RecordReferences { reads: Ok(reads), ..RecordReferences::from_record(&Record::new(&key(stack))) },
        )
    }

    fn check(far: Option<&str>, counts: impl Fn(&RecordKey) -> bool) -> Result<()> {
        let stored = [extract("Mid", reading("Store", Some("new"))), extract("Far", reading("Mid", far))];
        let records: Vec<Extract<'_>> = stored.iter().map(|(key, record)| (key, Ok(record))).collect();
        let store = key("Store");
        let downstream = Downstream::new(&store, &records, counts);
        let output = |source| (source, Map::from_iter([("Name".to_owned(), json!("new"))]));
        downstream.check(&downstream.sources().into_iter().map(output).collect())
    }

    #[test]
    fn g13_deletes_wait_for_a_stack_that_has_read_an_old_value_through_another() {
        assert!(check(Some("new"), |_| true).is_ok());
        for value in [Some("old"), None] {
            let error = check(value, |_| true).unwrap_err();
            assert!(error.message().ends_with("old values: Far (us-east-1)"), "{error}");
        }
        assert!(check(Some("old"), |stack| *stack != key("Far")).is_ok());
    }
}
