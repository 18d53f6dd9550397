//! Converts [`Imported`] to and from the JSON that the steps of a deploy get. Start at [`Document`].

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Foreign, Imported};
use crate::name::{ExportName, RecordKey, Region, RoleArn, StackName};
use crate::references::resolve::FoundValue;
use crate::state::Provenance;
use crate::template::OutputRead;

/// The serialized form of `Imported`. Its values have dynamic references instead of secrets. For example:
///
/// ```text
/// {"exports": {"VpcId": {"stack": "Network", "region": "us-east-1", "value": "vpc-1", "text": null}},
///  "outputs": [],
///  "cloudFormation": [{"export": "ZoneId", "region": "us-east-1", "value": "Z1"}]}
/// ```
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Document {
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
