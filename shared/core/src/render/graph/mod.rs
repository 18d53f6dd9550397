//! Builds the graph of the references between deployed stacks, so that people can see who uses a stack before they change it.
//!
//! [`from_records`] makes a [`Picture`] from the state records of all stacks. It can be rendered as JSON, as DOT for Graphviz, as
//! Mermaid, or as a self-contained HTML page. The last three share a `Drawing` of boxes and lines.
//!
//! `functions/strong-ref-scan/src/graph.rs` completes the picture before it renders it: `mark_stale_output_reads` needs the
//! current outputs, and `retired_in_proxies` the importers that only CloudFormation knows.
//!
//! - `records` builds the picture.
//! - `document` writes it as JSON.
//! - `drawing` turns it into boxes and lines.
//! - `text` writes DOT and Mermaid, and `page` writes HTML with the help of `layout` and `routes`.

mod document;
mod drawing;
mod layout;
mod page;
mod records;
mod routes;
mod text;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::document::PictureView;
use self::drawing::{Drawing, Line, LineKey};
pub use self::records::from_records;
use crate::address::ResourceAddress;
use crate::name::{ExportName, RecordKey};
use crate::references::edges::Extract;
use crate::references::read_values::Match;
use crate::references::readers::{self, Outputs};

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
}

#[cfg(test)]
use self::drawing::Vertex;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::error::{Code, Result};
    use crate::references::extract::{RecordReferences, digest};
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
