//! The fields of a state record that connect its stack to other stacks: what the stack imports or reads, and what it exports.
//! cdkd has no central service that tracks exports, so these fields are what keeps a run from deleting something that is in use.
//!
//! The *producer* is the stack that exports a value, and a *consumer* is a stack that imports it. A *root* is a stack that is not
//! nested. `docs/contributing/state-documents.md` describes the fields.
//!
//! A record has five *lists of reads*, which name what its stack needs from other stacks: `imports`, `cfnImports`,
//! `outputReads`, `cfnOutputReads` and `dependsOn`. The trait `Entry` lets one function work on any of these lists.
//!
//! The value of an export is in `outputs`, under the name of the export. If `App` imports `VpcId` from `Network`, their
//! records have these fields:
//!
//! ```text
//! Network: "exportNames": ["VpcId"], "outputs": {"VpcId": "vpc-0a1b2c3d", ...}
//! App:     "imports": [{"exportName": "VpcId", "sourceStack": "Network", "sourceRegion": "us-east-1"}]
//! ```
//!
//! An export passes through several states:
//!
//! - *claimed*: a run has reserved the name, and has not published a value yet.
//! - *published*: other stacks can import it. If its value changes, the earlier value is *superseded*.
//! - *retired*: it has left the template, and stays published only for its existing consumers.
//! - *withdrawn*: a run has begun to remove it, and nobody can import it any more.
//!
//! Only [`crate::references::imports`] writes the lists of reads, and only [`crate::references::export_state`] writes
//! what is exported. A test searches the sources for other callers.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::Record;
use super::field::{Field, List, Object, Verbatim, convert};
use crate::address::ResourceAddress;
use crate::error::{Code, Error, Result};
use crate::name::ExportName;
use crate::secrets::{dynamic_reference, placeholders};
use crate::value::MASK;

/// The first version of the record format that lists imports.
const FIRST_VERSION_WITH_IMPORTS: u64 = 4;

/// The first version of the record format that lists which outputs are exports.
const FIRST_VERSION_WITH_EXPORTS: u64 = 9;

/// An entry in one of the *lists of reads*, in which a record names what its stack uses from other stacks.
pub trait Entry: Clone + Ord + Serialize + DeserializeOwned {
    /// The field of the record that has the list.
    const FIELD: &'static str;

    fn list(record: &Record) -> &List<Verbatim<Self>>;

    fn list_mut(record: &mut Record) -> &mut List<Verbatim<Self>>;

    /// Reads an element of the list. Returns `None` if it does not have the documented form.
    fn from_value(value: &Value) -> Option<Self> {
        if value.is_object() { convert(value) } else { None }
    }

    fn to_value(&self) -> Value {
        json!(self)
    }
}

/// An export that the stack uses through `Fn::ImportValue`. The reference is strong: the producer cannot remove the export.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Import {
    pub export_name: String,
    pub source_stack: String,
    pub source_region: String,
}

impl Import {
    pub fn export(&self) -> &ExportName {
        ExportName::borrowed(&self.export_name)
    }
}

/// An output that the stack uses through `Fn::GetStackOutput`. The reference is weak: it does not block a run that a user has
/// requested.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OutputRead {
    pub source_stack: String,
    pub source_region: String,
    pub output_name: String,
}

impl OutputRead {
    /// Returns the key under which [`ReadValues`] has the values of this read.
    pub fn id(&self) -> String {
        format!("{}/{}/{}", self.source_stack, self.source_region, self.output_name)
    }
}

/// An output that was read from a CloudFormation stack. It becomes an ordinary [`OutputRead`] once cdkd has adopted that stack.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct CfnOutputRead(pub OutputRead);

/// The digests of the values that a stack may have got from outputs, by the [ids](OutputRead::id) of its reads.
pub type ReadValues = BTreeMap<String, BTreeSet<String>>;

/// A stack on which this one depends without reading from it, as after `addDependency`. It decides only the order of deletes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Dependency {
    pub source_stack: String,
    pub source_region: String,
}

/// An export that the stack imports from a CloudFormation stack. The reference is weak at first. It becomes strong when
/// a record of that region exports the name, as after cdkd has adopted the producer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CfnImport {
    pub export_name: String,
    pub source_region: String,
}

impl CfnImport {
    pub fn export(&self) -> &ExportName {
        ExportName::borrowed(&self.export_name)
    }
}

/// The exports that have left the template but stay for their consumers, each with the resources that it refers to.
pub type RetiredExports = BTreeMap<ExportName, BTreeSet<ResourceAddress>>;

/// The purposes of a *proxy stack*: a CloudFormation stack that represents a cdkd stack to CloudFormation. If all flags are false,
/// there is no proxy stack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProxySettings {
    /// CloudFormation stacks can import the exports.
    pub exports: bool,
    /// CloudFormation knows the stack's imports, and so protects their producers.
    pub imports: bool,
    /// Other accounts can read the outputs that CDK has generated for them.
    pub outputs: bool,
}

impl ProxySettings {
    pub const fn has_any(self) -> bool {
        self.exports || self.imports || self.outputs
    }

    /// Returns the purposes that either side has.
    #[must_use]
    pub const fn or(self, other: Self) -> Self {
        Self {
            exports: self.exports || other.exports,
            imports: self.imports || other.imports,
            outputs: self.outputs || other.outputs,
        }
    }

    /// Returns the purposes that `other` does not have.
    #[must_use]
    pub const fn without(self, other: Self) -> Self {
        Self {
            exports: self.exports && !other.exports,
            imports: self.imports && !other.imports,
            outputs: self.outputs && !other.outputs,
        }
    }
}

impl Entry for Import {
    const FIELD: &'static str = "imports";

    fn list(record: &Record) -> &List<Verbatim<Self>> {
        &record.imports
    }

    fn list_mut(record: &mut Record) -> &mut List<Verbatim<Self>> {
        &mut record.imports
    }
}

impl Entry for OutputRead {
    const FIELD: &'static str = "outputReads";

    fn list(record: &Record) -> &List<Verbatim<Self>> {
        &record.output_reads
    }

    fn list_mut(record: &mut Record) -> &mut List<Verbatim<Self>> {
        &mut record.output_reads
    }
}

impl Entry for CfnOutputRead {
    const FIELD: &'static str = "cfnOutputReads";

    fn list(record: &Record) -> &List<Verbatim<Self>> {
        &record.cfn_output_reads
    }

    fn list_mut(record: &mut Record) -> &mut List<Verbatim<Self>> {
        &mut record.cfn_output_reads
    }
}

impl Entry for Dependency {
    const FIELD: &'static str = "dependsOn";

    fn list(record: &Record) -> &List<Verbatim<Self>> {
        &record.depends_on
    }

    fn list_mut(record: &mut Record) -> &mut List<Verbatim<Self>> {
        &mut record.depends_on
    }
}

impl Entry for CfnImport {
    const FIELD: &'static str = "cfnImports";

    fn list(record: &Record) -> &List<Verbatim<Self>> {
        &record.cfn_imports
    }

    fn list_mut(record: &mut Record) -> &mut List<Verbatim<Self>> {
        &mut record.cfn_imports
    }
}

impl Record {
    /// Returns the entries of a list of reads. Null elements are dropped (requirement E20).
    ///
    /// # Errors
    /// Returns `InvalidState` for an element of another form, because nobody can tell what it would protect.
    pub fn reads<E: Entry>(&self) -> Result<Vec<E>> {
        let mut elements = E::list(self).get().into_iter().flatten();
        if elements.any(Field::is_unreadable) {
            let stack = self.stack_name.as_str().unwrap_or("a stack");
            let message = format!(
                "the state file of {stack} is damaged: an element of `{}` lacks required fields",
                E::FIELD
            );
            return Err(Error::new(Code::InvalidState, message).hint(
                "restore an earlier version of the stack's `state.json` in cdkd's versioned state bucket",
            ));
        }
        Ok(E::list(self).items().map(|entry| E::clone(entry)).collect())
    }

    /// Returns the elements of a list of reads as JSON, so that unknown fields are kept. Null elements are dropped.
    pub(crate) fn raw_reads<E: Entry>(&self) -> Vec<Value> {
        let entries = E::list(self).get().into_iter().flatten();
        entries.map(|entry| json!(entry)).filter(|entry| !entry.is_null()).collect()
    }

    /// Writes a list of reads, and keeps elements of another form as they are. Only [`crate::references::imports`] may
    /// call this, because it decides which entries stay.
    pub(crate) fn set_raw_reads<E: Entry>(&mut self, list: Vec<Value>) {
        let mut entries: Vec<Field<Verbatim<E>>> = Vec::new();
        for raw in list {
            entries.push(match convert(&raw) {
                Some(entry) => Field::Known(entry),
                None => Field::Other(Box::new(raw)),
            });
        }
        E::list_mut(self).set((!entries.is_empty()).then_some(entries));
    }

    /// Returns the digests of the values that the stack has read from outputs.
    pub(crate) fn read_values(&self) -> ReadValues {
        self.read_values.cloned().unwrap_or_default()
    }

    /// Only [`crate::references::read_values`] may call this.
    pub(crate) fn set_read_values(&mut self, values: ReadValues) {
        self.read_values.set((!values.is_empty()).then(|| values.into()));
    }

    /// Whether the record lists the imports of its stack. Records below version 4 do not (requirement E35).
    pub fn lists_imports(&self) -> bool {
        self.version() >= FIRST_VERSION_WITH_IMPORTS || self.imports.get().is_some()
    }

    /// Whether the record tells which of its outputs are exports. A record below version 9 never does. In version 9, a
    /// missing `exportNames` means that the stack has no exports. In versions above 9, which only the npm tool `cdkd`
    /// writes, a missing list means that the exports are unknown.
    pub fn lists_exports(&self) -> bool {
        if self.version() > FIRST_VERSION_WITH_EXPORTS {
            return self.export_names.get().is_some();
        }
        self.version() == FIRST_VERSION_WITH_EXPORTS
    }

    /// Returns the keys of `outputs` that are exports.
    pub fn exported_names(&self) -> Vec<ExportName> {
        self.export_names.items().cloned().collect()
    }

    /// Only [`crate::references::export_state`] may call this.
    pub(crate) fn set_export_names(&mut self, names: &[ExportName]) {
        self.export_names.set_items(names.iter().cloned());
    }

    /// Sets the field `outputs`, in which other stacks also find the values of the exports. Only
    /// [`crate::references::export_state`] may call this.
    pub(crate) fn set_published(&mut self, outputs: Map<String, Value>) {
        self.outputs.set(Some(Object(outputs)));
    }

    /// Returns the withdrawn exports, which a run has begun to remove, with their values. They cannot be imported.
    pub fn withdrawing(&self) -> Map<String, Value> {
        self.withdrawing.to_map()
    }

    /// Sets the withdrawn exports. Only [`crate::references::export_state`] may call this.
    pub(crate) fn set_withdrawing(&mut self, exports: Map<String, Value>) {
        self.withdrawing.set_map(exports);
    }

    /// Returns, by output, the notes that mark secrets which cannot be recognized from the stored text alone
    /// ([`crate::secrets::placeholders`]).
    pub fn output_texts(&self) -> Map<String, Value> {
        self.output_texts.to_map()
    }

    /// Sets the notes about the secrets in the outputs.
    pub(crate) fn set_output_texts(&mut self, texts: Map<String, Value>) {
        self.output_texts.set_map(texts);
    }

    /// Returns the earlier values of each export, oldest first. They cannot be imported any more.
    ///
    /// For example, a table was replaced, and the export now has the name of the new table. A consumer that has not
    /// been deployed since still uses the old name. So cdkd scans for consumers before it deletes the old table.
    pub fn superseded(&self) -> Map<String, Value> {
        self.superseded.to_map()
    }

    /// Sets the earlier values of the exports. Only [`crate::references::export_state`] may call this.
    pub(crate) fn set_superseded(&mut self, values: Map<String, Value>) {
        self.superseded.set_map(values);
    }

    /// Returns the export names that a run of this stack has reserved, because it is about to export them.
    pub fn claimed_names(&self) -> Vec<ExportName> {
        self.claims.items().cloned().collect()
    }

    /// Only [`crate::references::export_state`] may call this.
    pub(crate) fn set_claims(&mut self, names: &[ExportName]) {
        self.claims.set_items(names.iter().cloned());
    }

    /// Returns the retired exports, which have left the template and stay for their existing consumers. The record of a
    /// root includes the retired exports of its nested stacks.
    pub fn retired_exports(&self) -> RetiredExports {
        self.retired.cloned().unwrap_or_default()
    }

    pub(crate) fn set_retired(&mut self, exports: &RetiredExports) {
        self.retired.set((!exports.is_empty()).then(|| exports.clone().into()));
    }

    /// Returns the purposes for which this stack may have a proxy stack. Only the record of a root has them.
    pub fn proxy(&self) -> ProxySettings {
        self.proxy_stack.cloned().unwrap_or_default()
    }

    /// Sets the purposes of the proxy stack. If these do not include the exports, it also removes the `proxy_outputs`.
    pub fn set_proxy(&mut self, settings: ProxySettings) {
        self.proxy_stack.set(settings.has_any().then(|| settings.into()));
        if !settings.exports {
            self.proxy_outputs.set(None);
        }
    }

    /// Returns the outputs that CloudFormation stacks may read. The proxy stack has these outputs for as long as it
    /// mirrors the exports.
    pub fn proxy_outputs(&self) -> BTreeSet<String> {
        self.proxy_outputs.items().cloned().collect()
    }

    pub fn set_proxy_outputs(&mut self, names: BTreeSet<String>) {
        self.proxy_outputs.set_items(names);
    }

    /// Whether a proxy stack exists only to preserve the stack's `AWS::StackId`. Deploys do not update such a proxy stack.
    pub fn proxy_keeps_id(&self) -> bool {
        self.proxy_keeps_id.get() == Some(&true)
    }

    pub fn note_proxy_keeps_id(&mut self) {
        self.proxy_keeps_id.set(Some(true));
    }

    /// Whether the value of an output contains a secret, such as a dynamic reference, or the mask `***` instead of one.
    pub fn is_secret_output(&self, name: &str) -> bool {
        let Some(value) = self.outputs.get().and_then(|outputs| outputs.get(name)) else { return false };

        // `lift` parses the secrets in a stored value. It takes the notes of `output_texts` by JSON pointer, and the
        // empty pointer stands for the whole value.
        let notes = self.output_texts.get().and_then(|texts| texts.get(name)).map(|note| json!({ "": note }));
        if !placeholders::lift(value, notes.as_ref()).secrets().is_empty() {
            return true;
        }
        // A note says exactly which parts are secrets. So with a note, a `***` that is left is ordinary text.
        if notes.is_some() {
            return false;
        }

        let text = value.as_str().unwrap_or_default();
        text.contains(MASK) || !dynamic_reference::find_all(text).is_empty()
    }

    /// Returns what other stacks can import from this stack, with the stored values. These are the outputs in
    /// `exportNames`. If the record does not list its exports (see `lists_exports`), all of its outputs can be
    /// imported. Withdrawn exports are always left out.
    pub fn importable(&self) -> Map<String, Value> {
        let mut outputs = self.outputs();
        if self.lists_exports() {
            let names = self.exported_names();
            outputs.retain(|name, _| names.contains(ExportName::borrowed(name)));
        }
        let withdrawing = self.withdrawing();
        outputs.retain(|name, _| !withdrawing.contains_key(name));
        outputs
    }

    /// Returns the value of an export, which may also be `false` or `""` (requirement E31).
    pub fn export(&self, name: &str) -> Option<Value> {
        self.importable().shift_remove(name)
    }

    /// Returns the names that no other stack in the region may export: the exports, the claimed names, and the
    /// withdrawn exports. A withdrawn export keeps its name, because cdkd publishes the export again if the run is
    /// refused.
    ///
    /// A record that does not list its exports (see `lists_exports`) reserves only its claimed names.
    pub fn reserved_names(&self) -> Vec<ExportName> {
        if !self.lists_exports() {
            return self.claimed_names();
        }
        let mut names = self.exported_names();
        names.extend(self.withdrawing().into_iter().map(|(name, _)| ExportName::from(name)));
        names.extend(self.claimed_names());
        names.sort_unstable();
        names.dedup();
        names
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::RecordKey;

    fn record(document: &Value) -> Record {
        let key = RecordKey::parse("P", "us-east-1").unwrap();
        let mut document = document.clone();
        document["resources"] = json!({});
        Record::parse(document.to_string().as_bytes(), &key).unwrap()
    }

    #[test]
    fn e20_a_null_element_is_dropped_and_another_form_is_told() {
        let import = json!({"exportName": "Vpc", "sourceStack": "Net", "sourceRegion": "us-east-1", "x": 1});
        let good = record(&json!({"version": 9, "imports": [null, import], "outputReads": null}));
        let [import] = &good.reads::<Import>().unwrap()[..] else { panic!("one import") };
        assert_eq!(import.source_stack, "Net");
        assert!(good.reads::<OutputRead>().unwrap().is_empty());
        for element in [
            json!(1),
            json!(1.5),
            json!(["a", "b", "c"]),
            json!({"exportName": "Vpc"}),
            json!({"exportName": 1}),
        ] {
            let bad = record(&json!({"version": 9, "imports": [element]}));
            assert_eq!(bad.reads::<Import>().unwrap_err().code(), Code::InvalidState);
        }
    }

    #[test]
    fn e35_which_records_say_what_they_import() {
        assert!(!record(&json!({"version": 3})).lists_imports());
        assert!(record(&json!({"version": 3, "imports": []})).lists_imports());
        assert!(record(&json!({"version": 4})).lists_imports());
    }

    #[test]
    fn e1_what_can_be_imported() {
        let outputs = json!({"A": "a", "B": "b", "C": 0});
        let table = [
            (json!({"version": 8, "outputs": outputs}), "A B C", ""),
            (json!({"version": 8, "outputs": outputs, "withdrawing": {"A": 1}}), "B C", ""),
            (json!({"version": 9, "outputs": outputs}), "", ""),
            (json!({"version": 9, "outputs": outputs, "exportNames": ["C", "Gone", null]}), "C", "C Gone"),
            (
                json!({"version": 9, "outputs": outputs, "exportNames": ["A"], "withdrawing": {"A": 1, "D": 1}}),
                "",
                "A D",
            ),
            (json!({"version": 9, "claims": ["Z"]}), "", "Z"),
        ];
        for (document, importable, owned) in table {
            let record = record(&document);
            assert_eq!(record.importable().keys().cloned().collect::<Vec<_>>().join(" "), importable);
            assert_eq!(record.owned_names().join(" "), owned, "{document}");
        }
    }
}
