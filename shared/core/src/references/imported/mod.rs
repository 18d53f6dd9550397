//! Holds the values that a stack gets from other stacks through `Fn::ImportValue` and `Fn::GetStackOutput`.
//!
//! cdkd looks all of them up before it evaluates a template, and the evaluator then asks [`Imported`] for each value. A
//! value comes from the state record of the exporting stack (the *producer*), or from a stack that CloudFormation
//! manages (a *foreign* stack). It is still unknown if the same run has yet to deploy the producer.
//!
//! - `record_entries` computes what the consumer's state record says about these values.
//! - `document` is the form in which they are passed to later steps.

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use self::document::Document;
use super::resolve::FoundValue;
use crate::error::{Code, Error, Result};
use crate::name::{ExportName, RecordKey, Region};
use crate::template::{ChangeLikelihood, Imports, OutputRead};
use crate::value::{Node, Piece, Reason, Text};

mod document;
mod record_entries;

/// The exports and outputs that a stack reads from other stacks, with their values and producers.
///
/// The value is serialized for the steps that carry out the deploy. All imports are known by then, so only `exports`,
/// `outputs`, `foreign_exports` and `foreign_outputs` are stored. The other fields are empty after it is read back.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Document", into = "Document")]
pub struct Imported {
    /// The values of `Fn::ImportValue` that come from stacks of cdkd.
    pub exports: IndexMap<ExportName, FoundValue>,
    /// The values of `Fn::GetStackOutput` that come from stacks of cdkd.
    pub outputs: IndexMap<OutputRead, FoundValue>,
    /// Exports of stacks that CloudFormation manages. Nothing in them is a dynamic reference (requirement S15).
    pub foreign_exports: IndexMap<ExportName, Foreign>,
    /// The values of `Fn::GetStackOutput` that come from stacks that CloudFormation manages.
    pub foreign_outputs: IndexMap<OutputRead, String>,
    /// The `ETag` of each producer's record from which an export came. `producers_to_recheck` passes it on, so that a
    /// later change of that record is noticed.
    pub etags: BTreeMap<RecordKey, String>,
    /// The exports that are known only after the deploy of another stack of this run, each with that stack. An example
    /// is the ARN of a queue that the run has yet to create (requirement E37).
    pub later_exports: BTreeMap<ExportName, RecordKey>,
    /// The same as `later_exports`, for `Fn::GetStackOutput`.
    pub later_outputs: IndexMap<OutputRead, RecordKey>,
    /// The exports and outputs, by producer and name, that are planned with their current value, although the producer's deploy may
    /// change it.
    pub may_change: BTreeMap<(RecordKey, String), ChangeLikelihood>,
    /// The retired exports: they have left the producer's template, and only their existing importers may use them.
    pub retired: BTreeSet<ExportName>,
    /// The stacks whose outputs are read, and that cdkd will destroy at their expiry time. `producers_to_recheck`
    /// includes them, because that destroy may begin while the read is being recorded.
    pub expiring: BTreeSet<RecordKey>,
}

/// An export of a stack that CloudFormation manages.
#[derive(Clone, Debug, PartialEq)]
pub struct Foreign {
    pub region: Region,
    pub value: String,
}

impl Imports for Imported {
    fn import(&self, export: &ExportName) -> Result<Node> {
        if let Some(foreign) = self.foreign_exports.get(export) {
            return Ok(Node::text(foreign.value.as_str()));
        }
        if let Some(found) = self.exports.get(export) {
            // `to_node` turns the stored value into a value of the evaluator, with its secrets marked.
            return found.to_node(export);
        }
        if let Some(producer) = self.later_exports.get(export) {
            return Ok(value_after_deploy_of(producer, export));
        }
        Err(Error::new(
            Code::InternalError,
            format!("cdkd did not look up the export `{export}` before it needed the value"),
        ))
    }

    fn output(&self, read: &OutputRead) -> Result<Node> {
        if let Some(value) = self.foreign_outputs.get(read) {
            return Ok(Node::text(value.as_str()));
        }
        if let Some(found) = self.outputs.get(read) {
            return found.to_node(&read.output);
        }
        if let Some(producer) = self.later_outputs.get(read) {
            return Ok(value_after_deploy_of(producer, &read.output));
        }
        Err(Error::new(
            Code::InternalError,
            format!("cdkd did not look up the {read} before it needed the value"),
        ))
    }

    fn export_change_likelihood(&self, export: &ExportName) -> Option<ChangeLikelihood> {
        let found = self.exports.get(export)?;
        self.may_change.get(&(found.producer.clone(), export.to_string())).copied()
    }

    fn output_change_likelihood(&self, read: &OutputRead) -> Option<ChangeLikelihood> {
        self.may_change.get(&(read.source.clone(), read.output.clone())).copied()
    }
}

/// Returns a value that is known only after the deploy of `producer`. It is certain to be text, because
/// outputs are strings (requirements T10, E17).
fn value_after_deploy_of(producer: &RecordKey, name: &str) -> Node {
    let mut text = Text::default();
    text.push(Piece::Unknown(Reason::Other(reason_why_unknown(producer, name))));
    Node::Text(text)
}

/// Returns the reason why an export or output of another stack is not known yet.
pub(crate) fn reason_why_unknown(producer: &RecordKey, name: &str) -> String {
    format!("known after the deploy of {producer} as `{name}`")
}

impl Imported {
    pub fn is_empty(&self) -> bool {
        self.exports.is_empty()
            && self.outputs.is_empty()
            && self.foreign_exports.is_empty()
            && self.foreign_outputs.is_empty()
            && self.later_exports.is_empty()
            && self.later_outputs.is_empty()
    }

    /// Returns the producers that the handshake (`protocol::handshake`) checks again after it has recorded the imports.
    /// A producer may have begun to remove an export since the plan has read it. The result has the producers of
    /// `exports`, each with the values that were read from its record, and the `expiring` stacks.
    pub fn producers_to_recheck(&self) -> Vec<ImportSource> {
        let mut sources: BTreeMap<&RecordKey, ImportSource> = BTreeMap::new();
        for (name, found) in &self.exports {
            let key = &found.producer;
            let source = sources.entry(key).or_insert_with(|| ImportSource {
                key: key.clone(),
                etag: self.etags.get(key).cloned(),
                exports: Vec::new(),
            });
            source.exports.push((name.clone(), found.value.clone()));
        }
        // cdkd does not destroy an expired stack that has a reader, but the destroy may begin just while this stack
        // records its read. So this stack checks the expiring stack again afterwards. Either the destroy sees the read,
        // or this stack sees the destroy (requirement G14).
        for key in &self.expiring {
            sources.entry(key).or_insert_with(|| ImportSource {
                key: key.clone(),
                etag: None,
                exports: Vec::new(),
            });
        }
        sources.into_values().collect()
    }
}

/// A producer and the exports that are imported from it.
#[derive(Clone, Debug, PartialEq)]
pub struct ImportSource {
    pub key: RecordKey,
    /// The `ETag` of the record that the values came from. If it is `None`, the record is read again in any
    /// case.
    pub etag: Option<String>,
    /// The names of the exports, with the values that were read. There are none if only outputs of a stack that expires were read.
    pub exports: Vec<(ExportName, Value)>,
}

#[cfg(test)]
mod tests {
    use super::super::testing::key;
    use super::*;
    use crate::template;
    use serde_json::json;

    #[test]
    fn what_a_plan_keeps_of_imports_is_read_back() {
        let found = |value: Value, text: Option<Value>| FoundValue {
            producer: key("P"),
            value,
            secrets_note: text,
            provenance: None,
            needs_index_patch: false,
            may_be_stabilizing: false,
        };
        let read = |output: &str, role: Option<&str>| OutputRead {
            source: key("P"),
            output: output.into(),
            role: role.map(|role| role.parse().unwrap()),
        };
        let role = "arn:aws:iam::111122223333:role/reader";
        let imported = Imported {
            exports: [("X".into(), found(json!("x"), Some(json!({"$text": ["x"]}))))].into(),
            outputs: [
                (read("O", None), found(json!(1), None)),
                (read("O", Some(role)), found(json!("o"), None)),
            ]
            .into(),
            foreign_exports: [(
                "F".into(),
                Foreign { region: key("P").region, value: "{{resolve:ssm:/p}}".into() },
            )]
            .into(),
            foreign_outputs: [(read("G", None), "g".to_owned())].into(),
            ..Imported::default()
        };
        let document = json!(imported);
        assert_eq!(
            document["exports"]["X"],
            json!({"stack": "P", "region": "us-east-1", "value": "x", "text": {"$text": ["x"]}})
        );
        assert_eq!(
            document["cloudFormation"][1],
            json!({"stack": "P", "region": "us-east-1", "output": "G", "value": "g"})
        );
        assert_eq!(serde_json::from_value::<Imported>(document).unwrap(), imported);
        assert_eq!(json!(Imported::default()), json!({"exports": {}, "outputs": []}));
        // The error names a missing field.
        let error = serde_json::from_value::<Imported>(json!({"exports": {}})).unwrap_err();
        assert!(error.to_string().contains("missing field `outputs`"), "{error}");
    }

    #[test]
    fn what_the_record_is_to_say_is_what_the_template_reads() {
        let found = |stack: &str| FoundValue {
            producer: key(stack),
            value: json!("v"),
            secrets_note: None,
            provenance: None,
            needs_index_patch: false,
            may_be_stabilizing: false,
        };
        let imported = Imported {
            exports: [("X".into(), found("P")), ("Y".into(), found("P"))].into(),
            etags: [(key("P"), "e".to_owned())].into(),
            ..Imported::default()
        };
        let reads =
            template::TemplateReads { exports: [("X".into(), Vec::new())].into(), ..Default::default() };
        let of = imported.reads_to_record(&reads, "123456789012");
        assert_eq!(of.imports.iter().map(|import| import.export_name.as_str()).collect::<Vec<_>>(), ["X"]);
        let [source] = &imported.producers_to_recheck()[..] else { panic!("one producer") };
        assert_eq!((source.etag.as_deref(), source.exports.len()), (Some("e"), 2));
    }
}
