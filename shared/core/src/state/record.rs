//! Reads and writes the *record* of a stack: the object `state.json` in S3, which lists what is deployed. Every plan compares a
//! template with this record. The format is shared with the separate npm tool `cdkd` (`docs/contributing/state-documents.md`).
//!
//! A small record looks like this:
//!
//! ```text
//! {
//!   "version": 9, "stackName": "Shop", "region": "eu-west-1",
//!   "resources": { "Table": { "physicalId": "orders", "resourceType": "AWS::DynamoDB::Table", ... } },
//!   "outputs": { "TableName": "orders", "Shop-Table": "orders" },
//!   "exportNames": ["Shop-Table"],
//!   "deploy": { "stackId": "arn:...", "deployed": true, ... }
//! }
//! ```
//!
//! A *root* is a stack that is not nested. A *revision* is the saved templates and settings of a deploy, and a deploy *publishes*
//! when it makes its revision and outputs visible. A value in *stored form* has references instead of its secrets.
//!
//! A [`Record`] keeps the fields that it does not know, so that other tools can work on the same stacks. It is written
//! back with the content that was read; only the order of fields may differ. Three types of [`super::field`] serve that
//! purpose:
//!
//! - A `Field` is like an `Option`, but writes back a value that it cannot read. With `Field::strict`, such a value is
//!   an error instead.
//! - A `List` is a `Field` with a list, whose elements are `Field`s too.
//! - `Verbatim` writes an object back as it was read.
//!
//! The fields about other stacks are explained with their accessors: imports, exports and proxy stacks in `references.rs`, and
//! `origins`, `exposed` and `holds` in `provenance.rs`.

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::field::{Field, List, Object, Verbatim, convert, or_default};
use super::provenance::Provenances;
use super::references::{CfnImport, CfnOutputRead, Import, OutputRead, ProxySettings, RetiredExports};
use super::references::{Dependency, ReadValues};
use super::resource_state::ResourceState;
use crate::address::ResourceAddress;
use crate::digest::Digest;
use crate::error::{Code, Error, Result};
use crate::input::triggers::RollbackTriggers;
use crate::name::{ExportName, RecordKey, Region, RoleArn};
use crate::next_command::NextCommand;
use crate::schema;
use crate::timestamp::Timestamp;
use crate::value::strictly_equal;

/// The version of the records that cdkd writes.
pub(crate) const CURRENT_VERSION: u64 = 9;

/// The newest record version of the npm tool in which resource states, outputs, exports and imports are
/// known to mean what they mean in [`CURRENT_VERSION`]. `docs/reference/cdkd-cli.md` lists what each version adds.
const NEWEST_KNOWN_VERSION: u64 = 16;

/// The record of a stack.
#[serde_with::apply(
    Field => #[serde(default, skip_serializing_if = "Field::is_absent")],
    List => #[serde(default, skip_serializing_if = "Field::is_absent")],
)]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    version: u64,
    pub(super) stack_name: Field<String>,
    region: Field<String>,
    /// The resource states by logical id. Those of nested stacks are in their own records.
    #[serde(deserialize_with = "Field::strict")]
    pub(super) resources: Field<IndexMap<ResourceAddress, ResourceState>>,
    #[serde(deserialize_with = "Field::strict")]
    pub(super) outputs: Field<Object>,
    /// By output, which parts are secrets, where the text alone does not say so.
    pub(super) output_texts: Field<Object>,
    #[serde(deserialize_with = "Field::strict")]
    pub(super) imports: List<Verbatim<Import>>,
    /// In a nested stack, these three fields name the parent.
    pub(super) parent_stack: Field<String>,
    pub(super) parent_logical_id: Field<String>,
    pub(super) parent_region: Field<String>,
    #[serde(deserialize_with = "Field::strict")]
    pub(super) output_reads: List<Verbatim<OutputRead>>,
    #[serde(deserialize_with = "Field::strict")]
    pub(super) cfn_imports: List<Verbatim<CfnImport>>,
    /// The keys of `outputs` that are exports.
    #[serde(deserialize_with = "Field::strict")]
    pub(super) export_names: List<ExportName>,
    /// The withdrawn exports, which a run has begun to remove, with their values. They cannot be imported.
    #[serde(deserialize_with = "Field::strict")]
    pub(super) withdrawing: Field<Object>,
    /// By export, the earlier values that a consumer may still use, if the record of that consumer does not say which
    /// resources are behind its imports. For example, the export had the name of a table that has since been replaced.
    pub(super) superseded: Field<Object>,
    /// The names that a run of this stack is about to export.
    #[serde(deserialize_with = "Field::strict")]
    pub(super) claims: List<ExportName>,
    /// The retired exports, which have left the template and stay for their existing consumers. Each has the addresses
    /// of the resources that it refers to.
    pub(super) retired: Field<Verbatim<RetiredExports>>,
    /// By export, the resources from which its current and earlier values come.
    pub(super) origins: Field<Verbatim<Provenances>>,
    /// In a root, the fingerprints (digests of the identities) of the resources that an export has ever referred to.
    pub(super) exposed: List<String>,
    /// By export, the resources behind the imported values that this stack may be using.
    pub(super) holds: Field<Verbatim<Provenances>>,
    /// The outputs that were read from CloudFormation stacks. They act as `outputReads` once cdkd has adopted those stacks.
    pub(super) cfn_output_reads: List<Verbatim<CfnOutputRead>>,
    /// For each of `outputReads` and `cfnOutputReads`, by `Stack/region/Output`, the digests of the values that resources of the stack may have.
    pub(super) read_values: Field<Verbatim<ReadValues>>,
    /// In a root, the stacks that this stack depends on in the app without reading any value from them.
    pub(super) depends_on: List<Verbatim<Dependency>>,
    /// The purposes of the *proxy stack*, if there is one. That is a CloudFormation stack which represents this stack to
    /// CloudFormation, for example so that CloudFormation stacks can import its exports.
    pub(super) proxy_stack: Field<Verbatim<ProxySettings>>,
    /// In a root, the outputs that the proxy stack has beside its exports, because stacks of CloudFormation may read them.
    pub(super) proxy_outputs: List<String>,
    /// In a root, whether an adoption has left a proxy stack, so that a release brings back the same `AWS::StackId`.
    pub(super) proxy_keeps_id: Field<bool>,
    #[serde(deserialize_with = "Field::strict")]
    pending_deletes: List<StoredDelete>,
    deploy: Field<Verbatim<Deploy>>,
    /// In a root, whether a destroy has begun to delete, and no deploy has published since.
    destroying: Field<bool>,
    /// The digest of the resources, outputs and settings as cdkd has written them.
    pub(super) checksum: Field<Digest>,
    #[serde(flatten)]
    unknown: Object,
    /// The npm tool writes this field last.
    last_modified: Field<Timestamp>,
}

/// A pending delete as the record stores it, with the fields of the resource state beside the address.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredDelete {
    #[serde(rename = "logicalId")]
    address: ResourceAddress,
    #[serde(flatten)]
    state: ResourceState,
}

/// A physical resource that a replacement left behind, or that AWS refused to delete. A later clean-up
/// deletes it.
///
/// The journal stores this form, with the state in the field `row`. The record stores a `StoredDelete` instead.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PendingDelete {
    /// See [`Self::address`].
    pub logical_id: String,
    #[serde(rename = "row")]
    pub state: ResourceState,
}

/// What cdkd remembers of a stack between deploys (the field `deploy`).
#[serde_with::apply(
    Option => #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Option::is_none")],
    Map => #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Map::is_empty")],
    Vec => #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")],
    bool => #[serde(default, deserialize_with = "or_default", skip_serializing_if = "std::ops::Not::not")],
)]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent of each other")]
pub struct Deploy {
    /// The `AWS::StackId`, which the step `begin` of the first run creates (requirement T11).
    pub stack_id: String,
    /// Whether a deploy has ever succeeded. Until then, a run that is rolled back to nothing leaves no
    /// record.
    #[serde_with(skip_apply)]
    #[serde(default, deserialize_with = "or_default")]
    pub deployed: bool,
    /// The digest of the revision that was published last. Only the record of a root has it. The parameters, the tags, the
    /// termination protection, the topics and the role are copied from the revision.
    pub revision: Option<Digest>,
    /// The parameter values, in stored form.
    pub parameters: Map<String, Value>,
    pub tags: Map<String, Value>,
    pub termination_protection: bool,
    /// The topics that are notified of deploys.
    pub notification_arns: Vec<String>,
    /// The role of the stack, if it is not that of cdkd (requirement U9).
    pub role: Option<RoleArn>,
    /// The role of a run that has not published, if it differs from `role`. If that run dies, its open calls are
    /// recovered with the role that has sent them.
    pub attempt: Option<Attempt>,
    /// By address, a digest of the physical resource at the time when the revision was published. A rollback returns to these resources.
    pub resources: Map<String, Value>,
    /// Whether a deploy has applied its changes, but ended while it was watching alarms, and so did not publish them.
    pub is_staged: bool,
    /// The addresses of the resources that the revision does not have, and that its deploy has yet to delete. An address followed by
    /// `#`, such as `Queue#`, stands for the pending deletes of that address.
    pub left_over: Vec<String>,
    /// The held exports, which the revision no longer has, and which stay until their consumers are deployed. Another
    /// stack may own their names by now.
    pub held_exports: Vec<String>,
    /// Whether another tool has deployed the stack, and cdkd has published no revision since.
    #[serde(rename = "takenOver")]
    pub is_taken_over: bool,
    /// By export, the digest of the value that the last successful deploy imported. The graph of stacks marks an
    /// import as stale by it. Records of earlier versions have only this field, and no `holds`.
    pub built_on: Map<String, Value>,
    /// Whether drift was accepted into the record since the last successful deploy. The next deploy then sets the
    /// values of the template again.
    #[serde(rename = "acceptedChanges")]
    pub has_accepted_changes: bool,
    /// The generated names of resources that were deleted by hand, as `{logical id: {type: name}}`. The next deploy reuses them.
    /// A name from the template has the key `given` instead of the type.
    pub former_names: Map<String, Value>,
    /// By address, `create` if the handler of a custom resource had not answered a create when cdkd stopped waiting. Plans warn of
    /// these calls until a deploy succeeds. Earlier versions stored the token of the create or update instead.
    pub unanswered_calls: Map<String, Value>,
    /// Whether the resources have moved to other stacks, so that the record is deleted once it is empty.
    #[serde(rename = "dissolving")]
    pub is_dissolving: bool,
    /// The app to which the stack belongs according to its revision or, until there is a revision, according to its first deploy.
    pub app: Option<AppMembership>,
    /// The alarms that deploys of the stack watch.
    pub rollback_triggers: Option<RollbackTriggers>,
    /// When the stack expires, in milliseconds since 1970.
    pub expires_at: Option<i64>,
    /// The fields of later versions of cdkd.
    #[serde(flatten)]
    pub unknown: Object,
}

impl Deploy {
    /// Returns when the stack expires.
    pub fn expiry(&self) -> Option<Timestamp> {
        self.expires_at.map(Timestamp::from_millis)
    }

    /// Whether the published revision no longer has the resource at this address, and its deploy has yet to delete it.
    /// The entries of [`Self::left_over`] for pending deletes, such as `Queue#`, do not match `Queue`.
    pub fn has_left_over(&self, address: &ResourceAddress) -> bool {
        self.left_over.iter().any(|left_over| left_over == address.as_str())
    }
}

/// The named app and the stage to which a stack belongs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppMembership {
    pub name: String,
    /// The folder of the stage in the assembly. It is empty outside of stages.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub stage: String,
}

/// A run that has called AWS with a role other than the stack's recorded role, and has not published.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// `None` stands for cdkd's own role.
    pub role: Option<RoleArn>,
}

impl Record {
    /// Whether a deploy has applied its changes, but ended while it was watching alarms, and so did not publish them.
    pub fn is_staged(&self) -> bool {
        self.deploy().is_some_and(|deploy| deploy.is_staged)
    }

    /// Returns when the stack expires.
    pub fn expiry(&self) -> Option<Timestamp> {
        self.deploy.get()?.expiry()
    }

    /// Sets when the stack expires. It does nothing if the record has no field `deploy`.
    pub fn set_expiry(&mut self, expires_at: Timestamp) {
        if let Some(deploy) = self.deploy() {
            self.set_deploy(&Deploy { expires_at: Some(expires_at.as_millis()), ..deploy });
        }
    }

    pub fn set_staged(&mut self, is_staged: bool) {
        if let Some(deploy) = self.deploy()
            && deploy.is_staged != is_staged
        {
            self.set_deploy(&Deploy { is_staged, ..deploy });
        }
    }

    /// Creates the record of a stack that was never deployed.
    pub fn new(key: &RecordKey) -> Self {
        Self {
            version: CURRENT_VERSION,
            stack_name: Field::Known(key.stack.to_string()),
            region: Field::Known(key.region.to_string()),
            resources: Field::Known(IndexMap::new()),
            outputs: Field::Known(Object::default()),
            output_texts: Field::Absent,
            imports: Field::Absent,
            parent_stack: Field::Absent,
            parent_logical_id: Field::Absent,
            parent_region: Field::Absent,
            output_reads: Field::Absent,
            cfn_imports: Field::Absent,
            export_names: Field::Absent,
            withdrawing: Field::Absent,
            superseded: Field::Absent,
            claims: Field::Absent,
            retired: Field::Absent,
            origins: Field::Absent,
            exposed: Field::Absent,
            holds: Field::Absent,
            read_values: Field::Absent,
            cfn_output_reads: Field::Absent,
            depends_on: Field::Absent,
            proxy_stack: Field::Absent,
            proxy_outputs: Field::Absent,
            proxy_keeps_id: Field::Absent,
            pending_deletes: Field::Absent,
            deploy: Field::Absent,
            destroying: Field::Absent,
            checksum: Field::Absent,
            unknown: Object::default(),
            last_modified: Field::Absent,
        }
    }

    /// Reads a record.
    ///
    /// # Errors
    /// Returns `UnsupportedStateVersion` for a version above `CURRENT_VERSION`, so that such a record is
    /// never overwritten, and `InvalidState` for anything that is not a record.
    pub fn parse(body: &[u8], key: &RecordKey) -> Result<Self> {
        Self::parse_up_to(CURRENT_VERSION, body, key)
    }

    /// Reads the record of a stack that the run does not work on, to learn what it owns, exports and imports. The
    /// result must never be stored, because cdkd does not maintain the fields of the newer versions.
    ///
    /// # Errors
    /// Fails as [`Self::parse`] does, but accepts the known versions of the npm tool.
    pub fn parse_read_only(body: &[u8], key: &RecordKey) -> Result<Self> {
        Self::parse_up_to(NEWEST_KNOWN_VERSION, body, key)
    }

    fn parse_up_to(newest_version: u64, body: &[u8], key: &RecordKey) -> Result<Self> {
        // Almost every record is valid, and needs only this one pass.
        if let Ok(record) = serde_json::from_slice::<Self>(body)
            && record.is_usable(newest_version)
        {
            return Ok(record);
        }

        // Otherwise the checks below find out what is wrong. The version comes first, because a newer record may have
        // another form.
        let document = parse_object(body, key)?;
        check_version(&document, newest_version, key)?;
        check_field_types(&document, key)?;
        check_resources(&document, key)?;

        // The checks have found nothing. Perhaps a field occurs twice in the JSON, which serde refuses for a struct.
        // `document` has only the last of the two values, so converting it may succeed.
        convert(&Value::Object(document)).ok_or_else(|| damaged_error(key, "has a field of the wrong type"))
    }

    fn is_usable(&self, newest_version: u64) -> bool {
        let has_supported_version = (1..=newest_version).contains(&self.version);
        let has_resources_field = self.resources.get().is_some();
        has_supported_version && has_resources_field && !self.deploy.is_unreadable()
    }

    /// Extracts only the resource states from a record that a newer tool has written, whatever its version is. It
    /// returns `None` if they no longer have the known form. The result shows what that stack owns, and must never be
    /// stored.
    pub fn resources_of_newer(body: &[u8], key: &RecordKey) -> Option<Self> {
        let newer_document: Value = serde_json::from_slice(body).ok()?;
        let reduced_document =
            json!({ "version": CURRENT_VERSION, "resources": newer_document["resources"].as_object()? });
        Self::parse(reduced_document.to_string().as_bytes(), key).ok()
    }

    /// Returns the document as it is stored: JSON that is indented by two spaces.
    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec_pretty(self).unwrap_or_default()
    }

    pub const fn version(&self) -> u64 {
        self.version
    }

    /// Returns the region that the document names. A record of version 1 may name none.
    pub fn region(&self) -> Option<Region> {
        self.region.as_str()?.parse().ok()
    }

    /// Whether the stack and region in the record, as far as it has them, match this key.
    pub fn belongs_to(&self, key: &RecordKey) -> bool {
        self.stack_name.as_str().is_none_or(|name| name == key.stack.as_str())
            && self.region().is_none_or(|region| region == key.region)
    }

    /// Sets the stack name and the region.
    pub fn assign_to(&mut self, key: &RecordKey) {
        self.stack_name.set(Some(key.stack.to_string()));
        self.region.set(Some(key.region.to_string()));
    }

    /// Raises the version to the current one. Returns the old version if it was lower.
    pub fn migrate(&mut self, key: &RecordKey) -> Option<u64> {
        let old_version = self.version();
        if old_version == CURRENT_VERSION {
            return None;
        }
        self.version = CURRENT_VERSION;
        self.add_missing_region(key);
        Some(old_version)
    }

    /// Adds the region to a record of version 1 that does not name it. Its key did not contain the region
    /// either.
    pub fn add_missing_region(&mut self, key: &RecordKey) {
        if self.region.get().is_none() {
            self.region.set(Some(key.region.to_string()));
        }
    }

    /// Returns the resource states in the order of the record.
    pub fn resource_states(&self) -> impl Iterator<Item = (&ResourceAddress, &ResourceState)> {
        self.resources.get().into_iter().flatten()
    }

    /// Returns the addresses of the resource states in the order of the record.
    pub fn addresses(&self) -> impl Iterator<Item = &ResourceAddress> {
        self.resource_states().map(|(address, _)| address)
    }

    /// Returns how many resources are on record. Unlike `is_empty`, this ignores the pending deletes.
    pub fn len(&self) -> usize {
        self.resources.get().map_or(0, IndexMap::len)
    }

    /// Whether the record has neither resource states nor pending deletes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0 && self.pending_resources().next().is_none()
    }

    /// Returns a copy of a resource state. [`Self::view`] avoids the copy.
    pub fn resource(&self, logical_id: &str) -> Option<ResourceState> {
        self.view(logical_id).cloned()
    }

    /// Returns a resource state without copying it.
    pub fn view(&self, logical_id: &str) -> Option<&ResourceState> {
        self.resources.get()?.get(logical_id)
    }

    /// Replaces the resource state without changing the order, or adds it at the end.
    pub fn put_resource(&mut self, address: &ResourceAddress, state: ResourceState) {
        self.resources.change(|states| drop(states.insert(address.to_owned(), state)));
    }

    pub fn remove_resource(&mut self, address: &ResourceAddress) -> Option<ResourceState> {
        self.resources.get_mut()?.shift_remove(address)
    }

    /// Returns the outputs in stored form, under their names and, if exported, also under their export names.
    pub fn outputs(&self) -> Map<String, Value> {
        self.outputs.to_map()
    }

    /// Returns the outputs in stored form, without their duplicates under export names.
    ///
    /// For example, the output `Url` is exported as `Shop-Url`, and the record has the value under both keys. But an
    /// output may also be exported under its own name, and then has only one key. The record does not say which case
    /// applies. So a key that is an export is left out only if it cannot be the name of an output (`Shop-Url` has a
    /// hyphen), or if a key that is no export has the same value.
    pub fn outputs_of_template(&self) -> Map<String, Value> {
        let outputs_and_exports = self.outputs();
        let exports = self.exported_names();
        let is_export = |name: &str| exports.iter().any(|export| export == name);

        let mut outputs = Map::new();
        for (name, value) in &outputs_and_exports {
            if is_export(name) {
                let may_be_output_name = name.chars().all(|letter| letter.is_ascii_alphanumeric());
                let is_duplicate = outputs_and_exports
                    .iter()
                    .any(|(other, other_value)| !is_export(other) && strictly_equal(other_value, value));
                if !may_be_output_name || is_duplicate {
                    continue;
                }
            }
            outputs.insert(name.clone(), value.clone());
        }
        outputs
    }

    pub fn pending_deletes(&self) -> Vec<PendingDelete> {
        self.pending_resources().map(|(id, state)| PendingDelete::new(id, state.clone())).collect()
    }

    /// Returns the addresses and resource states of the pending deletes without copying them.
    pub fn pending_resources(&self) -> impl Iterator<Item = (&ResourceAddress, &ResourceState)> {
        self.pending_deletes.items().map(|pending| (&pending.address, &pending.state))
    }

    /// Adds a physical resource that is to be deleted later, unless it is listed already.
    pub fn add_pending_delete(&mut self, pending: &PendingDelete) {
        if !self.pending_deletes.items().any(|stored| stored.is_same_resource(pending)) {
            self.pending_deletes.change(|list| list.push(Field::Known(pending.into())));
        }
    }

    /// Removes a pending delete, because it is done or the resource is in use again.
    pub fn remove_pending_delete(&mut self, done: &PendingDelete) {
        let Some(list) = self.pending_deletes.get_mut() else { return };
        list.retain(|stored| stored.get().is_some_and(|stored| !stored.is_same_resource(done)));
        if list.is_empty() {
            self.pending_deletes.set(None);
        }
    }

    pub(super) fn set_pending_deletes(&mut self, list: &[PendingDelete]) {
        self.pending_deletes.set_items(list.iter().map(StoredDelete::from));
    }

    /// Returns a copy of what cdkd remembers between deploys. A record that another tool has written has none.
    pub fn deploy(&self) -> Option<Deploy> {
        self.deploy.cloned()
    }

    /// Sets the field `deploy`. Unknown fields in it are kept.
    pub fn set_deploy(&mut self, deploy: &Deploy) {
        let mut deploy = deploy.clone();
        if let Some(before) = self.deploy.get() {
            deploy.unknown.clone_from(&before.unknown);
        }
        self.deploy.set(Some(deploy.into()));
    }

    /// Whether a deploy has ever succeeded. A record without `deploy` counts as deployed, because another tool has
    /// written it. Use `is_new` if the record may come from `Record::new`, which has no `deploy` either.
    pub fn was_deployed(&self) -> bool {
        self.deploy.get().is_none_or(|deploy| deploy.deployed)
    }

    /// Whether no tool has deployed the stack yet. This is usually the opposite of [`Self::was_deployed`]. The
    /// exception is an empty record without `deploy`, such as the result of `Record::new`, for which both methods
    /// return true.
    pub fn is_new(&self) -> bool {
        match self.deploy.get() {
            Some(deploy) => !deploy.deployed,
            None => self.is_empty(),
        }
    }

    /// Sets the time of the last write.
    pub fn touch(&mut self, now: Timestamp) {
        self.last_modified.set(Some(now));
    }

    /// Returns the time of the last write.
    pub fn written_at(&self) -> Option<Timestamp> {
        self.last_modified.get().copied()
    }

    /// Whether a destroy has begun to delete, and no deploy has published since.
    pub fn is_being_destroyed(&self) -> bool {
        self.destroying.get() == Some(&true)
    }

    pub fn set_being_destroyed(&mut self, is_being_destroyed: bool) {
        self.destroying.set(is_being_destroyed.then_some(true));
    }

    /// Whether both records have the same content, apart from the order of keys and the last write (requirement E6).
    pub fn has_same_content(&self, other: &Record) -> bool {
        // Most records are equal or differ in a resource. Both cases are detected without serializing the whole record.
        if self == other {
            return true;
        }
        if self.len() != other.len()
            || !self.resource_states().all(|(id, state)| other.has_equal_resource(id, state))
        {
            return false;
        }
        strictly_equal(&self.content(), &other.content())
    }

    fn has_equal_resource(&self, address: &ResourceAddress, state: &ResourceState) -> bool {
        let Some(own_state) = self.view(address) else { return false };
        own_state == state || strictly_equal(&own_state.to_value(), &state.to_value())
    }

    /// Returns the document without the time of the last write.
    pub fn content(&self) -> Value {
        let mut document = json!(self);
        if let Some(fields) = document.as_object_mut() {
            fields.shift_remove("lastModified");
        }
        document
    }
}

fn parse_object(body: &[u8], key: &RecordKey) -> Result<Map<String, Value>> {
    match serde_json::from_slice::<Value>(body) {
        Ok(Value::Object(document)) => Ok(document),
        Ok(_) => Err(damaged_error(key, "is not a JSON object")),
        Err(error) => Err(damaged_error(
            key,
            &format!("is not JSON (line {}, column {})", error.line(), error.column()),
        )),
    }
}

fn check_version(document: &Map<String, Value>, newest_version: u64, key: &RecordKey) -> Result<()> {
    let Some(version) = document.get("version") else {
        return Err(damaged_error(key, "has no `version`"));
    };
    match version.as_u64() {
        None => Err(damaged_error(key, "has a `version` that is not a number")),
        Some(0) => Err(damaged_error(key, "has version 0, which never existed")),
        Some(version) if version > newest_version => Err(too_new_error(key, version, newest_version)),
        Some(_) => Ok(()),
    }
}

/// Names a field of the wrong type. The lists have the fields with `Field::strict`, and `deploy`, which `is_usable`
/// requires to be readable.
fn check_field_types(document: &Map<String, Value>, key: &RecordKey) -> Result<()> {
    for field in ["resources", "outputs", "withdrawing", "deploy"] {
        if !matches!(document.get(field), None | Some(Value::Null | Value::Object(_))) {
            return Err(damaged_error(key, &format!("has a `{field}` that is no object")));
        }
    }
    for field in ["imports", "outputReads", "cfnImports", "exportNames", "claims", "pendingDeletes"] {
        if !matches!(document.get(field), None | Some(Value::Null | Value::Array(_))) {
            return Err(damaged_error(key, &format!("has a `{field}` that is not a list")));
        }
    }
    Ok(())
}

fn check_resources(document: &Map<String, Value>, key: &RecordKey) -> Result<()> {
    // Every tool writes this field, even for an empty stack. Without it, a deploy would create a twin of each resource.
    let Some(Value::Object(resources)) = document.get("resources") else {
        return Err(damaged_error(key, "has no `resources`"));
    };
    for (logical_id, state) in resources {
        if !state["physicalId"].is_string() || !state["resourceType"].is_string() {
            return Err(damaged_error(
                key,
                &format!("has a resource `{logical_id}` without physical id or type"),
            ));
        }
    }
    Ok(())
}

fn damaged_error(key: &RecordKey, problem: &str) -> Error {
    Error::new(Code::InvalidState, format!("the state file of {key} is damaged: it {problem}"))
        .hint(format!(
            "{} restores the last version that cdkd wrote, if the state bucket still has it",
            NextCommand::restore_state(key)
        ))
        .detail("stack", key.stack.as_str())
        .detail("region", key.region.as_str())
}

fn too_new_error(key: &RecordKey, version: u64, newest_version: u64) -> Error {
    // Only the npm tool writes the versions after `CURRENT_VERSION`, up to `NEWEST_KNOWN_VERSION`.
    let hint = if version > NEWEST_KNOWN_VERSION {
        format!(
            "a newer tool has deployed this stack; upgrade cdkd with {}, and try again",
            NextCommand::upgrade()
        )
    } else {
        format!(
            "the npm package `cdkd` (a different tool from `cdkdctl`) has deployed this stack; \
             to manage it with `cdkdctl` instead, adopt it with {}",
            NextCommand::adopt([key])
        )
    };
    let message = format!(
        "the state file of {key} has version {version}, and this installation reads only up to \
         {newest_version}; nothing was changed"
    );
    Error::new(Code::UnsupportedStateVersion, message)
        .hint(hint)
        .detail("stack", key.stack.as_str())
        .detail("region", key.region.as_str())
        .detail("version", version)
}

impl StoredDelete {
    fn is_same_resource(&self, pending: &PendingDelete) -> bool {
        self.address == pending.logical_id && self.state.is_same_resource(&pending.state)
    }
}

impl From<&PendingDelete> for StoredDelete {
    fn from(pending: &PendingDelete) -> Self {
        Self { address: pending.address().clone(), state: pending.state.clone() }
    }
}

impl PendingDelete {
    pub fn new(address: &ResourceAddress, state: ResourceState) -> Self {
        Self { logical_id: address.into(), state }
    }

    /// Returns the address that the resource has had.
    pub fn address(&self) -> &ResourceAddress {
        ResourceAddress::borrowed(&self.logical_id)
    }

    /// Whether both have the same address and stand for the same resource, even if their properties or metadata differ.
    pub fn is_same_resource(&self, other: &PendingDelete) -> bool {
        self.logical_id == other.logical_id && self.state.is_same_resource(&other.state)
    }

    /// Whether `state`, the current resource at `address`, uses the physical resource of this pending delete. For
    /// example, a resource was replaced, and has since got its earlier physical resource back. No delete is needed
    /// then.
    pub fn is_in_use_by(&self, address: &ResourceAddress, state: &ResourceState) -> bool {
        // Unlike `is_same_resource`, `is_same` ignores the generation, so it finds a resource that has come back.
        if !crate::state::is_same(&self.state, state) {
            return false;
        }
        // For example, an old and a new `AWS::S3::BucketPolicy` name the same bucket. The old entry of such an
        // attachment still needs its delete step, which hands the policy of the bucket over to `state`.
        if crate::resource_types::facts(state.type_name()).identity.is_attachment {
            return false;
        }
        // A handler may give several custom resources the same physical id, and expects a delete for each. So a custom
        // resource counts as in use only at its own address.
        !schema::is_custom(state.type_name()) || self.address() == address
    }
}

#[cfg(test)]
mod tests;
