//! The JSON form of a picture. [`Picture::to_json`] writes it, and [`PictureView`] reads a part of it.

use serde::Deserialize;
use serde_json::{Value, json};

use super::{Kind, Picture, Read, ReadSource, Retired, StackNode};
use crate::name::RecordKey;
use crate::references::export_state::root_stack_of;

impl Picture {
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

impl Read {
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
