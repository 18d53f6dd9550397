//! Builds the graph of the references between deployed stacks, so that people can see who uses a stack before they change it.
//!
//! [`from_records`] makes a [`Picture`] from the state records of all stacks. It can be rendered as JSON, as DOT for Graphviz, as
//! Mermaid, or as a self-contained HTML page. The last three share a `Drawing` of boxes and lines.
//!
//! `functions/strong-ref-scan/src/graph.rs` completes the picture before it renders it: `mark_stale_output_reads` needs the
//! current outputs, and `retired_in_proxies` the importers that only CloudFormation knows.

mod layout;
mod page;
mod routes;
mod text;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::address::{ResourceAddress, StackPath};
use crate::error::{Code, Error, Result};
use crate::name::{ExportName, RecordKey};
use crate::references::edges::Extract;
use crate::references::export_state::root_stack_of;
use crate::references::extract::{RecordReferences, digest};
use crate::references::imports::RecordedReads;
use crate::references::read_values::Match;
use crate::references::readers::{self, Outputs};
use crate::references::scan::repair_hint;
use crate::references::scan::unknown_imports_warning;
use crate::state::{CfnImport, Import, OutputRead};

/// The form in which a picture is returned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase", const_into_str)]
pub enum Format {
    #[default]
    Json,
    Dot,
    Mermaid,
    Html,
}

impl Format {
    pub const ALL: [Self; 4] = [Self::Json, Self::Dot, Self::Mermaid, Self::Html];

    /// Returns the name that inputs use for the format. It is also the extension of such files.
    pub const fn name(self) -> &'static str {
        self.into_str()
    }

    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|format| format.name() == name)
    }
}

/// The references between all stacks.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Picture {
    /// The stacks in the order of their keys.
    stacks: Vec<StackNode>,
    warnings: Vec<String>,
}

/// One stack or nested stack, with what it exports and what it reads from others.
#[derive(Clone, Debug, PartialEq)]
struct StackNode {
    key: RecordKey,
    /// The exports that other stacks can import now.
    exports: Vec<ExportName>,
    /// The withdrawn exports: a run is removing them, or was removing them when it died.
    withdrawing: Vec<ExportName>,
    retired: Vec<Retired>,
    reads: Vec<Read>,
}

/// A retired export: the template no longer has it, but it stays until its importers are gone. The `resources` behind
/// its value stay as long.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Retired {
    pub export: ExportName,
    pub resources: BTreeSet<ResourceAddress>,
    pub importers: BTreeSet<RecordKey>,
    /// Whether its root stack has a proxy stack, through which stacks of CloudFormation may import it.
    #[serde(skip)]
    is_in_proxy: bool,
}

/// The part of [`Picture::to_json`] that `cdkdctl status` reads to show the retired exports.
#[derive(Debug, Default, Deserialize)]
pub struct PictureView {
    stacks: Vec<StackView>,
}

#[derive(Debug, Deserialize)]
struct StackView {
    #[serde(flatten)]
    key: RecordKey,
    #[serde(default)]
    retired: Vec<Retired>,
}

impl PictureView {
    /// Returns the retired exports of a stack and of its nested stacks.
    pub fn retired(&self, root: &RecordKey) -> Vec<&Retired> {
        let tree = self.stacks.iter().filter(|stack| root_stack_of(&stack.key) == *root);
        tree.flat_map(|stack| &stack.retired).collect()
    }
}

/// An export or output that a stack reads from another one.
#[derive(Clone, Debug, PartialEq)]
struct Read {
    kind: Kind,
    /// The name of the export or output.
    name: String,
    source: ReadSource,
    /// Whether the stack was deployed with an earlier value of the export or output.
    stale: bool,
    /// Whether the source has no record, or lacks this export or output. An export that is being withdrawn is not
    /// missing.
    missing: bool,
    /// Whether the export is retired: it has left the producer's template, and stays only for the stacks that import
    /// it.
    retired: bool,
}

/// The stack from which a value is read.
#[derive(Clone, Debug, PartialEq)]
enum ReadSource {
    Stack(RecordKey),
    /// A stack that CloudFormation manages in this region.
    CloudFormation(String),
    /// The stack and region as the record spells them, if they are not valid names.
    InvalidName(String, String),
}

/// How a stack reads a value from another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    /// An `Fn::ImportValue`. It protects the producer.
    Import,
    /// An `Fn::GetStackOutput`. It does not protect the producer.
    OutputRead,
    /// An `Fn::ImportValue` whose value came from CloudFormation.
    CfnImport,
}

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

impl Picture {
    /// Marks each `Fn::GetStackOutput` as `missing` if its output is gone, and as `stale` if the output has another
    /// value by now. `from_records` marks only imports in that way, because it gets the values of exports, but not of
    /// other outputs. A read from a stack that `outputs` lacks is left as it is.
    pub fn mark_stale_output_reads(&mut self, records: &[Extract<'_>], outputs: &Outputs) {
        for reader in readers::all_readers(records).filter(|reader| outputs.contains_key(&reader.source)) {
            let Ok(position) = self.stacks.binary_search_by(|stack| stack.key.cmp(reader.key)) else {
                continue;
            };
            let value = reader.value_in(outputs);
            let source = ReadSource::Stack(reader.source.clone());
            for read in &mut self.stacks[position].reads {
                if read.kind == Kind::OutputRead && read.name == reader.output && read.source == source {
                    read.missing = value.is_none();
                    read.stale = value.is_some() && reader.compare(value) == Match::Different;
                }
            }
        }
    }

    /// Returns the retired exports that CloudFormation stacks may import through a proxy stack, each with its stack and its set
    /// of importers. The caller adds the importers that CloudFormation knows to that set.
    pub fn retired_in_proxies(&mut self) -> Vec<(RecordKey, ExportName, &mut BTreeSet<RecordKey>)> {
        let mut in_proxies = Vec::new();
        for StackNode { key, retired, .. } in &mut self.stacks {
            for retired in retired.iter_mut().filter(|retired| retired.is_in_proxy) {
                in_proxies.push((key.clone(), retired.export.clone(), &mut retired.importers));
            }
        }
        in_proxies
    }

    /// Returns the document of [`Self::to_json`] for [`Format::Json`], and text for the other formats.
    pub fn render(&self, format: Format) -> Value {
        match format {
            Format::Json => self.to_json(),
            Format::Dot => text::dot(self).into(),
            Format::Mermaid => text::mermaid(self).into(),
            Format::Html => page::html(self).into(),
        }
    }

    /// Returns a document of this form. A field with `?` is left out if it is false or empty.
    ///
    /// ```text
    /// {stacks: [{stack, region,
    ///            imports: [{export, stack, region, stale?, missing?, retired?}],
    ///            outputReads: [{output, stack, region, stale?, missing?}],
    ///            cfnImports: [{export, region}],
    ///            exports: [name],
    ///            withdrawing: [name],
    ///            retired?: [{export, resources, importers}]}],
    ///  warnings: [text]}
    /// ```
    ///
    /// Only `imports` protect their producers. `stale` means that the stack was deployed with an earlier value, and
    /// `missing` that the source is not there or lacks the export. `exports` are the names that others can import now.
    pub fn to_json(&self) -> Value {
        let stacks: Vec<Value> = self.stacks.iter().map(StackNode::to_json).collect();
        json!({ "stacks": stacks, "warnings": self.warnings })
    }
}

impl StackNode {
    fn to_json(&self) -> Value {
        let reads_of_kind = |kind: Kind| -> Vec<Value> {
            let reads = self.reads.iter().filter(|read| read.kind == kind);
            reads.map(Read::to_json).collect()
        };
        let mut document = json!({
            "stack": self.key.stack.as_str(),
            "region": self.key.region.as_str(),
            "imports": reads_of_kind(Kind::Import),
            "outputReads": reads_of_kind(Kind::OutputRead),
            "cfnImports": reads_of_kind(Kind::CfnImport),
            "exports": self.exports,
            "withdrawing": self.withdrawing,
        });
        if !self.retired.is_empty() {
            document["retired"] = json!(self.retired);
        }
        document
    }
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

    fn to_json(&self) -> Value {
        let name_field = if self.kind == Kind::OutputRead { "output" } else { "export" };
        let mut document = match &self.source {
            ReadSource::Stack(key) => {
                json!({ name_field: self.name, "stack": key.stack.as_str(), "region": key.region.as_str() })
            }
            ReadSource::CloudFormation(region) => json!({ name_field: self.name, "region": region }),
            ReadSource::InvalidName(stack, region) => {
                json!({ name_field: self.name, "stack": stack, "region": region })
            }
        };
        for (field, is_set) in [("stale", self.stale), ("missing", self.missing), ("retired", self.retired)] {
            if is_set {
                document[field] = json!(true);
            }
        }
        document
    }

    /// Returns a short text that says what is wrong with the reference, if anything is. The summary in `page.rs` counts
    /// the problems by these exact texts.
    fn problem(&self) -> Option<&'static str> {
        if self.missing {
            Some("missing")
        } else if self.stale {
            Some("old value")
        } else if self.retired {
            Some("retired")
        } else {
            None
        }
    }
}

/// Returns `Queues` for the logical id `QueuesNestedStackQueuesNestedStackResource1A2B3C4D`, and any other id as it is.
fn without_nested_stack_suffix(logical_id: &str) -> &str {
    match logical_id.split_once("NestedStack") {
        Some((construct_name, rest))
            if !construct_name.is_empty() && rest.contains("NestedStackResource") =>
        {
            construct_name
        }
        _ => logical_id,
    }
}

/// A box of the drawing: a stack with a record, or a source that only the record of another stack names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Vertex {
    name: String,
    region: String,
}

impl Vertex {
    fn new(key: &RecordKey) -> Self {
        Self { name: key.stack.to_string(), region: key.region.to_string() }
    }

    /// Returns the name with short ids for nested stacks, such as `Web~Queues`. See `without_nested_stack_suffix`.
    fn short_name(&self) -> String {
        let (root, nested) = StackPath::split_stack_name(&self.name);

        let mut short = StackPath::ROOT.child(without_nested_stack_suffix(root));
        for logical_id in nested.segments() {
            short = short.child(without_nested_stack_suffix(&logical_id));
        }
        short.to_string()
    }

    /// Returns the box for the stack from which a value is read. All CloudFormation stacks of a region share one box.
    fn for_source(source: &ReadSource) -> Self {
        match source {
            ReadSource::Stack(key) => Self::new(key),
            ReadSource::CloudFormation(region) => {
                Self { name: "CloudFormation".to_owned(), region: region.clone() }
            }
            ReadSource::InvalidName(stack, region) => Self { name: stack.clone(), region: region.clone() },
        }
    }
}

/// A line of the drawing. It stands for all values that a stack reads from another one with the same kind and the same
/// problem. For example, three imports share a line, and a fourth with an old value gets its own.
struct Line<'p> {
    kind: Kind,
    problem: Option<&'static str>,
    names: Vec<&'p str>,
}

/// What all reads of one [`Line`] have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct LineKey {
    /// The index of the box that reads.
    from: usize,
    /// The index of the box that it reads from.
    to: usize,
    kind: Kind,
    problem: Option<&'static str>,
}

/// The boxes, and the lines between them.
struct Drawing<'p> {
    /// Each box, with its stack if that has a state record.
    vertices: Vec<(Vertex, Option<&'p StackNode>)>,
    lines: BTreeMap<LineKey, Line<'p>>,
}

impl<'p> Drawing<'p> {
    fn new(picture: &'p Picture) -> Self {
        let mut vertices: BTreeMap<Vertex, Option<&StackNode>> = BTreeMap::new();
        for stack in &picture.stacks {
            vertices.insert(Vertex::new(&stack.key), Some(stack));
            for read in &stack.reads {
                vertices.entry(Vertex::for_source(&read.source)).or_default();
            }
        }

        // Each stack and each source has a box by now, so the lookups in `positions` always succeed.
        let positions: BTreeMap<Vertex, usize> = vertices.keys().cloned().zip(0..).collect();
        let mut lines: BTreeMap<_, Line<'_>> = BTreeMap::new();
        for stack in &picture.stacks {
            let from = positions.get(&Vertex::new(&stack.key)).copied().unwrap_or_default();
            for read in &stack.reads {
                let to = positions.get(&Vertex::for_source(&read.source)).copied().unwrap_or_default();
                let problem = read.problem();
                let key = LineKey { from, to, kind: read.kind, problem };
                let empty_line = Line { kind: read.kind, problem, names: Vec::new() };
                lines.entry(key).or_insert(empty_line).names.push(&read.name);
            }
        }
        Self { vertices: vertices.into_iter().collect(), lines }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::references::testing::{consumer, key, producer, record, record_of};
    use crate::state::Record;

    pub(super) fn picture(records: &[(RecordKey, Record)]) -> Result<Picture> {
        let extracts: Vec<_> =
            records.iter().map(|(key, record)| (key, RecordReferences::from_record(record))).collect();
        from_records(extracts.iter().map(|(key, extract)| (*key, Ok(extract))))
    }

    /// Creates a picture in which two stacks import from `Net`, one of them with an old value. It also has a read of
    /// an output, an import from CloudFormation, a missing export, one that is being withdrawn, and markup in a name.
    pub(super) fn sample() -> Picture {
        let built = |stack: &str, imports: &[(&str, &str)], value: &str| {
            let mut record = consumer(stack, imports);
            let built_on = json!({"Net:VpcId": digest(&json!(value))});
            record.set_deploy(&crate::state::Deploy {
                stack_id: "id".into(),
                built_on: built_on.as_object().cloned().unwrap(),
                ..Default::default()
            });
            record
        };
        let weak = json!({
            "outputReads": [{"sourceStack": "Net", "sourceRegion": "us-east-1", "outputName": "Cidr"}],
            "cfnImports": [{"exportName": "Old<b>\"", "sourceRegion": "us-east-1"}],
            "imports": [{"exportName": "Gone", "sourceStack": "Lost", "sourceRegion": "us-east-1"}],
        });
        let going = record("Going", json!({"withdrawing": {"Going:X": "v"}}));
        picture(&[
            (key("Net"), producer("Net", &["Net:VpcId", "Net:Subnet"])),
            (key("Web"), built("Web", &[("Net:VpcId", "Net"), ("Net:Subnet", "Net")], "value-of-Net:VpcId")),
            (key("Jobs"), built("Jobs", &[("Net:VpcId", "Net"), ("Going:X", "Going")], "as it was")),
            (key("Report"), record("Report", weak)),
            (key("Going"), going),
            (key("Alone"), producer("Alone", &[])),
        ])
        .unwrap()
    }

    #[test]
    fn imports_reads_and_exports_of_every_stack() {
        let reader = record(
            "R",
            json!({ "outputReads": [{"sourceStack": "P", "sourceRegion": "eu-west-1", "outputName": "O"}] }),
        );
        let records = [
            (key("C"), consumer("C", &[("X", "P")])),
            (key("P"), producer("P", &["X", "Y"])),
            (key("R"), reader),
        ];
        let expected = json!({
            "stacks": [
                {"stack": "C", "region": "us-east-1", "imports": [{"export": "X", "stack": "P", "region": "us-east-1"}],
                 "outputReads": [], "cfnImports": [], "exports": [], "withdrawing": []},
                {"stack": "P", "region": "us-east-1", "imports": [], "outputReads": [], "cfnImports": [],
                 "exports": ["X", "Y"], "withdrawing": []},
                {"stack": "R", "region": "us-east-1", "imports": [],
                 "outputReads": [{"output": "O", "stack": "P", "region": "eu-west-1", "missing": true}],
                 "cfnImports": [], "exports": [], "withdrawing": []},
            ],
            "warnings": [],
        });
        assert_eq!(picture(&records).unwrap().to_json(), expected);
    }

    #[test]
    fn e18_who_holds_an_old_value_and_who_names_what_is_not_there() {
        let picture = sample().to_json();
        let of = |stack: &str| {
            picture["stacks"]
                .as_array()
                .unwrap()
                .iter()
                .find(|entry| entry["stack"] == stack)
                .unwrap()
                .clone()
        };
        assert_eq!(
            of("Jobs")["imports"],
            json!([
                {"export": "Going:X", "stack": "Going", "region": "us-east-1"},
                {"export": "Net:VpcId", "stack": "Net", "region": "us-east-1", "stale": true},
            ])
        );
        assert!(of("Web")["imports"].as_array().unwrap().iter().all(|import| import.get("stale").is_none()));
        assert_eq!(of("Report")["imports"][0]["missing"], true);
        assert_eq!(of("Report")["cfnImports"], json!([{"export": "Old<b>\"", "region": "us-east-1"}]));
        assert_eq!(of("Going")["withdrawing"], json!(["Going:X"]));
        // If the consumer did not record the value, the earlier values in the producer's record decide.
        let fields = |superseded: Value| json!({"outputs": {"X": "new", "Y": "y"}, "exportNames": ["X", "Y"], "superseded": superseded});
        for (superseded, stale) in
            [(json!({"X": ["old"]}), true), (json!({"Y": ["old"]}), false), (json!({}), false)]
        {
            let records =
                [(key("P"), record("P", fields(superseded))), (key("C"), consumer("C", &[("X", "P")]))];
            let picture = super::tests::picture(&records).unwrap().to_json();
            assert_eq!(picture["stacks"][0]["imports"][0].get("stale").is_some(), stale, "{picture}");
        }
    }

    #[test]
    fn formats_have_names() {
        for format in Format::ALL {
            assert_eq!(Format::parse(format.name()), Some(format));
        }
        assert_eq!(Format::parse("svg"), None);
    }

    #[test]
    fn e21_a_record_that_cannot_be_read_makes_no_picture() {
        let broken = Record::parse(b"{", &key("C")).unwrap_err();
        let error = from_records([(&key("C"), Err(&broken))]).unwrap_err();
        assert_eq!(error.code(), Code::StrongReferenceScanIncomplete);
        assert!(error.message().contains("C (us-east-1)"), "{error}");
        let odd = record("C", json!({ "outputReads": [{}] }));
        let error = from_records([(&key("C"), Ok(&RecordReferences::from_record(&odd)))]).unwrap_err();
        assert_eq!(error.code(), Code::StrongReferenceScanIncomplete);
    }

    #[test]
    fn e35_records_that_cannot_say_are_named() {
        let old = record_of(3, "Old", json!({}));
        let picture =
            from_records([(&key("Old"), Ok(&RecordReferences::from_record(&old)))]).unwrap().to_json();
        assert!(picture["warnings"][0].as_str().unwrap().contains(": Old (us-east-1)."), "{picture}");
    }
}
