//! Holds the values that a stack gets from other stacks through `Fn::ImportValue` and `Fn::GetStackOutput`.
//!
//! cdkd looks all of them up before it evaluates a template, and the evaluator then asks [`Imported`] for each value. A
//! value comes from the state record of the exporting stack (the *producer*), or from a stack that CloudFormation
//! manages (a *foreign* stack). It is still unknown if the same run has yet to deploy the producer.

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::export_state::root_stack_of;
use super::extract::digest;
use super::imports::RecordedReads;
use super::resolve::FoundValue;
use crate::address::split_parent;
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::name::{ExportName, RecordKey, Region, RoleArn, StackName};
use crate::state::{CfnImport, CfnOutputRead, Dependency, Import, Provenance, Record};
use crate::template::{self, ChangeLikelihood, Imports, OutputRead};
use crate::value::{Node, Piece, Reason, Text};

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

    /// Returns the imports and reads to store in the record of one stack or nested stack. `self` may have the values
    /// for a root stack and all its nested stacks, and `template_reads` says which of these values the one template
    /// uses. Reads of outputs in accounts other than `account` are not recorded (requirement G7).
    pub fn reads_to_record(&self, template_reads: &template::TemplateReads, account: &str) -> RecordedReads {
        let mut reads = RecordedReads::default();
        self.add_used_imports(&mut reads, template_reads);

        for (output, found) in &self.outputs {
            if let Some(entry) = entry_to_record(output, template_reads, account) {
                add_output_read(&mut reads, entry, &found.value);
            }
        }
        for (output, value) in &self.foreign_outputs {
            if let Some(entry) = entry_to_record(output, template_reads, account) {
                // `output_reads` gets all reads, and `cfn_output_reads` marks those that came from CloudFormation.
                reads.cfn_output_reads.insert(CfnOutputRead(entry.clone()));
                add_output_read(&mut reads, entry, &Value::from(value.as_str()));
            }
        }
        reads
    }

    /// Adds to `reads` the imports that a template uses.
    fn add_used_imports(&self, reads: &mut RecordedReads, template_reads: &template::TemplateReads) {
        for (name, found) in &self.exports {
            if template_reads.exports.contains_key(name) {
                reads.imports.insert(found.import(name));
            }
        }
        for (name, foreign) in &self.foreign_exports {
            if template_reads.exports.contains_key(name) {
                let source_region = foreign.region.to_string();
                reads.cfn_imports.insert(CfnImport { export_name: name.to_string(), source_region });
            }
        }

        // `holds` says for each import where its value comes from, and which resources use it.
        for (name, locations) in &template_reads.exports {
            if let Some(provenance) = self.provenance(name) {
                let held_value = Provenance { users: resources_using(locations), ..provenance };
                reads.holds.insert(name.to_string(), vec![held_value]);
            }
        }
    }

    /// Returns the `dependencies` from which this stack reads no value, as after CDK's `addDependency`. The record of the root stack
    /// lists them separately, because no import or read shows them.
    pub fn order_only_dependencies(&self, dependencies: &BTreeSet<RecordKey>) -> BTreeSet<Dependency> {
        let known_producers = self.exports.values().chain(self.outputs.values()).map(|found| &found.producer);
        let later_producers = self.later_exports.values().chain(self.later_outputs.values());
        let producers: BTreeSet<RecordKey> =
            known_producers.chain(later_producers).map(root_stack_of).collect();
        let to_dependency = |key: &RecordKey| Dependency {
            source_stack: key.stack.to_string(),
            source_region: key.region.to_string(),
        };
        dependencies.difference(&producers).map(to_dependency).collect()
    }

    /// Returns the digest of an imported value, and the resources from which the value was computed. Returns `None` if
    /// the value is not known yet, or the stack does not import it.
    pub fn provenance(&self, export: &ExportName) -> Option<Provenance> {
        if let Some(found) = self.exports.get(export) {
            return Some(found.provenance_for_consumer());
        }

        // CloudFormation does not say which resources a value comes from.
        let foreign = self.foreign_exports.get(export)?;
        Some(Provenance::unknown(Some(digest(&foreign.value.as_str().into()))))
    }

    /// Computes the record's field `builtOn`. It has the digest of the imported value for each export that the record's
    /// stack imports from a stack of cdkd.
    pub fn built_on(&self, record: &Record) -> Map<String, Value> {
        let imports = record.reads::<Import>().unwrap_or_default();
        let holds = record.holds();

        let mut digests = Map::new();
        for import in imports {
            // The import gets no digest if this deploy has not got its value from a stack of cdkd.
            let Some(found) = self.exports.get(import.export()) else { continue };
            let new_digest = digest(&found.value);

            // `self` has the values for all nested stacks, so this stack may never have got the new value. For example,
            // the import has moved from this nested stack to another one. This record still lists the import, because
            // an old function with the earlier value waits for its delete. So the new digest is stored only if the
            // stack may hold the new value. In `holds`, a missing entry or digest stands for any value.
            let may_be_new_value =
                |held: &Provenance| held.value.as_ref().is_none_or(|held_digest| *held_digest == new_digest);
            let may_hold_new_value = match holds.get(&import.export_name) {
                Some(held_values) => held_values.iter().any(may_be_new_value),
                None => true,
            };
            if may_hold_new_value {
                digests.insert(import.export_name, new_digest.into());
            }
        }
        digests
    }
}

/// Returns a read in the form that a record stores, which has no role. Returns `None` if the read is not recorded,
/// because the template does not use it, or the output is in another account.
fn entry_to_record(
    output: &OutputRead,
    template_reads: &template::TemplateReads,
    account: &str,
) -> Option<crate::state::OutputRead> {
    if !template_reads.outputs.contains_key(output) || output.other_account(account).is_some() {
        return None;
    }
    Some(crate::state::OutputRead {
        source_stack: output.source.stack.to_string(),
        source_region: output.source.region.to_string(),
        output_name: output.output.clone(),
    })
}

/// Adds the read of an output, with the digest of its value.
fn add_output_read(reads: &mut RecordedReads, entry: crate::state::OutputRead, value: &Value) {
    reads.read_values.insert(entry.id(), BTreeSet::from([digest(value)]));
    reads.output_reads.insert(entry);
}

/// Returns the logical ids of the resources that use a value at these locations of the templates. Returns `None`, for
/// unknown users, if an output of a nested stack has the value. The parent stack can pass that output to any resource.
fn resources_using(locations: &[TemplateLocation]) -> Option<BTreeSet<String>> {
    if locations.iter().any(is_output_of_nested_stack) {
        return None;
    }
    Some(locations.iter().filter_map(|location| location.logical_id.clone()).collect())
}

/// Whether a location is in a nested stack, and outside of its resources.
fn is_output_of_nested_stack(location: &TemplateLocation) -> bool {
    let Some(stack) = &location.stack else { return false };
    location.logical_id.is_none() && split_parent(stack).is_some()
}

/// The serialized form of `Imported`. Its values have dynamic references instead of secrets. For example:
///
/// ```text
/// {"exports": {"VpcId": {"stack": "Network", "region": "us-east-1", "value": "vpc-1", "text": null}},
///  "outputs": [],
///  "cloudFormation": [{"export": "ZoneId", "region": "us-east-1", "value": "Z1"}]}
/// ```
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document {
    exports: IndexMap<ExportName, FoundEntry>,
    outputs: Vec<OutputEntry>,
    /// It is omitted if no value came from CloudFormation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    cloud_formation: Vec<ForeignEntry>,
}

#[derive(Serialize, Deserialize)]
struct FoundEntry {
    stack: StackName,
    region: Region,
    value: Value,
    /// The record's note that says which pieces of `value` are secrets. It is null if the value alone shows them.
    text: Option<Value>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    provenance: Option<Provenance>,
    #[serde(default, rename = "settling", skip_serializing_if = "std::ops::Not::not")]
    may_be_stabilizing: bool,
}

#[derive(Serialize, Deserialize)]
struct OutputEntry {
    output: String,
    /// The role with which the output was read. It is null if cdkd used its own permissions.
    role: Option<RoleArn>,
    found: FoundEntry,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum ForeignEntry {
    Export {
        export: ExportName,
        region: Region,
        value: String,
    },
    Output {
        stack: StackName,
        region: Region,
        output: String,
        value: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        role: Option<RoleArn>,
    },
}

impl From<FoundValue> for FoundEntry {
    fn from(found: FoundValue) -> Self {
        let RecordKey { stack, region } = found.producer;
        Self {
            stack,
            region,
            value: found.value,
            text: found.secrets_note,
            provenance: found.provenance,
            may_be_stabilizing: found.may_be_stabilizing,
        }
    }
}

impl From<FoundEntry> for FoundValue {
    fn from(entry: FoundEntry) -> Self {
        let producer = RecordKey::new(entry.stack, entry.region);
        Self {
            producer,
            value: entry.value,
            secrets_note: entry.text,
            provenance: entry.provenance,
            needs_index_patch: false,
            may_be_stabilizing: entry.may_be_stabilizing,
        }
    }
}

impl From<Imported> for Document {
    fn from(imported: Imported) -> Self {
        let outputs = imported.outputs.into_iter().map(|(read, found)| OutputEntry {
            output: read.output,
            role: read.role,
            found: found.into(),
        });
        let foreign_exports = imported.foreign_exports.into_iter().map(|(name, foreign)| {
            ForeignEntry::Export { export: name, region: foreign.region, value: foreign.value }
        });
        let foreign_outputs = imported.foreign_outputs.into_iter().map(|(read, value)| {
            let RecordKey { stack, region } = read.source;
            ForeignEntry::Output { stack, region, output: read.output, value, role: read.role }
        });
        Self {
            exports: imported.exports.into_iter().map(|(name, found)| (name, found.into())).collect(),
            outputs: outputs.collect(),
            cloud_formation: foreign_exports.chain(foreign_outputs).collect(),
        }
    }
}

impl From<Document> for Imported {
    fn from(document: Document) -> Self {
        let mut imported = Self {
            exports: document.exports.into_iter().map(|(name, entry)| (name, entry.into())).collect(),
            ..Self::default()
        };
        for entry in document.outputs {
            let found: FoundValue = entry.found.into();
            let read = OutputRead { source: found.producer.clone(), output: entry.output, role: entry.role };
            imported.outputs.insert(read, found);
        }
        for entry in document.cloud_formation {
            match entry {
                ForeignEntry::Export { export, region, value } => {
                    imported.foreign_exports.insert(export, Foreign { region, value });
                }
                ForeignEntry::Output { stack, region, output, value, role } => {
                    let read = OutputRead { source: RecordKey::new(stack, region), output, role };
                    imported.foreign_outputs.insert(read, value);
                }
            }
        }
        imported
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
