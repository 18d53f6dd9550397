//! Builds a [`Picture`] from the state records of all stacks, and marks the imports that are stale, missing or retired.
//! Start at [`from_records`].

use std::collections::{BTreeMap, BTreeSet};

use super::{Kind, Picture, Read, ReadSource, Retired, StackNode};
use crate::error::{Code, Error, Result};
use crate::name::{ExportName, RecordKey};
use crate::references::export_state::root_stack_of;
use crate::references::extract::{RecordReferences, digest};
use crate::references::imports::RecordedReads;
use crate::references::scan::{repair_hint, unknown_imports_warning};
use crate::state::{CfnImport, Import, OutputRead};

/// The references of one stack, from a record that could be read in full.
struct StackReferences<'r> {
    record: &'r RecordReferences,
    reads: &'r RecordedReads,
}

type ReferencesByStack<'r> = BTreeMap<&'r RecordKey, StackReferences<'r>>;

/// Creates a picture from the records of all stacks.
///
/// # Errors
/// Returns [`Code::StrongReferenceScanIncomplete`], which names a record that cannot be read. A picture
/// without it would look complete.
pub fn from_records<'r>(
    records: impl IntoIterator<Item = (&'r RecordKey, Result<&'r RecordReferences, &'r Error>)>,
) -> Result<Picture> {
    let mut all_stacks = ReferencesByStack::new();
    for (key, record) in records {
        let record = record.map_err(|error| unreadable(key, error))?;
        let reads = record.reads.as_ref().map_err(|error| unreadable(key, error))?;
        all_stacks.insert(key, StackReferences { record, reads });
    }

    let mut stacks = Vec::new();
    let mut with_unknown_imports = Vec::new();
    for (&key, stack) in &all_stacks {
        // Records before version 4 do not say what their stack imports.
        if !stack.record.says_imports {
            with_unknown_imports.push(key.clone());
        }
        stacks.push(StackNode {
            key: key.clone(),
            exports: stack.record.exports.keys().cloned().collect(),
            withdrawing: stack.record.withdrawing.clone(),
            retired: retired_exports(key, stack.record, &all_stacks),
            reads: reads_of_stack(stack, &all_stacks),
        });
    }

    let warnings =
        unknown_imports_warning("what these stacks import", &with_unknown_imports).into_iter().collect();
    Ok(Picture { stacks, warnings })
}

/// Returns the exports and outputs that a stack reads from other stacks.
fn reads_of_stack(stack: &StackReferences<'_>, all_stacks: &ReferencesByStack<'_>) -> Vec<Read> {
    let mut reads = Vec::new();
    for Import { export_name, source_stack, source_region } in &stack.reads.imports {
        let source = ReadSource::parse(source_stack, source_region);
        let producer = record_of_source(&source, all_stacks);
        reads.push(Read::for_import(ExportName::borrowed(export_name), source, stack.record, producer));
    }

    for read in &stack.reads.output_reads {
        let OutputRead { source_stack, source_region, output_name } = read;
        let source = ReadSource::parse(source_stack, source_region);
        let missing = record_of_source(&source, all_stacks).is_none();
        // If the value came from a stack of CloudFormation, no record is to be expected. Such a read is not shown.
        if missing && stack.reads.is_from_cloudformation(read) {
            continue;
        }
        reads.push(Read { missing, ..Read::new(Kind::OutputRead, output_name, source) });
    }

    for CfnImport { export_name, source_region } in &stack.reads.cfn_imports {
        let source = ReadSource::CloudFormation(source_region.clone());
        reads.push(Read::new(Kind::CfnImport, export_name, source));
    }
    reads
}

fn record_of_source<'r>(
    source: &ReadSource,
    all_stacks: &ReferencesByStack<'r>,
) -> Option<&'r RecordReferences> {
    let ReadSource::Stack(key) = source else { return None };
    all_stacks.get(key).map(|stack| stack.record)
}

/// Returns the retired exports of the stack `key`, each with the stacks that still import it.
fn retired_exports(
    key: &RecordKey,
    record: &RecordReferences,
    all_stacks: &ReferencesByStack<'_>,
) -> Vec<Retired> {
    let mut retired = Vec::new();
    for (export, resources) in &record.retired {
        retired.push(Retired {
            export: export.clone(),
            resources: resources.clone(),
            importers: importers_of(export, key.region.as_str(), all_stacks),
            is_in_proxy: all_stacks.get(&root_stack_of(key)).is_some_and(|root| root.record.has_proxy),
        });
    }
    retired
}

fn importers_of(
    export: &ExportName,
    region: &str,
    all_stacks: &ReferencesByStack<'_>,
) -> BTreeSet<RecordKey> {
    let mut importers = BTreeSet::new();
    for (&key, stack) in all_stacks {
        let imports = &stack.reads.imports;
        if imports.iter().any(|import| import.export_name == *export && region == import.source_region) {
            importers.insert(key.clone());
        }
    }
    importers
}

fn unreadable(key: &RecordKey, error: &Error) -> Error {
    Error::new(
        Code::StrongReferenceScanIncomplete,
        format!("the references of {key} to other stacks cannot be determined: {}", error.message()),
    )
    .hint(repair_hint(key, error))
    .detail("stack", key.stack.as_str())
    .detail("region", key.region.as_str())
}

impl ReadSource {
    fn parse(stack: &str, region: &str) -> Self {
        match RecordKey::parse(stack, region) {
            Ok(key) => Self::Stack(key),
            Err(_) => Self::InvalidName(stack.to_owned(), region.to_owned()),
        }
    }
}

impl Read {
    /// Describes an import of the stack `consumer`. `producer` is the record of the exporting stack, if it has one.
    fn for_import(
        export_name: &ExportName,
        source: ReadSource,
        consumer: &RecordReferences,
        producer: Option<&RecordReferences>,
    ) -> Self {
        let read = Self::new(Kind::Import, export_name.as_str(), source);
        let Some(producer) = producer else { return Self { missing: true, ..read } };

        let value = producer.exports.get(export_name.as_str());
        let digest_at_last_deploy = consumer.built_on.get(export_name.as_str());
        let stale = match (value, digest_at_last_deploy) {
            // The export is missing or withdrawn, so there is no current value to compare with.
            (None, _) => false,
            (Some(value), Some(used_digest)) => digest(value) != *used_digest,
            // The consumer has not recorded which value it uses. The import then counts as stale if the producer lists
            // the export as `superseded`: its value has changed, and some consumer may still have the old one.
            (Some(_), None) => producer.superseded.contains(export_name),
        };

        let is_withdrawn = producer.withdrawing.contains(export_name);
        Self {
            stale,
            missing: value.is_none() && !is_withdrawn,
            retired: producer.retired.contains_key(export_name),
            ..read
        }
    }

    fn new(kind: Kind, name: &str, source: ReadSource) -> Self {
        Self { kind, name: name.to_owned(), source, stale: false, missing: false, retired: false }
    }
}
