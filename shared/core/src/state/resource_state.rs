//! The entry for one resource in a state record: its physical id, the properties that were last sent, and its attributes.
//!
//! Plans compare a template with these entries, and provisioning updates them. Most methods are accessors for cdkd's own bookkeeping
//! in `metadata.cdkd` (see `metadata.rs`). A *nonce* identifies a run. An *expanded* resource is one that cdkd deploys as several
//! Cloud Control resources, its *parts*: an `AWS::IAM::Policy` becomes one inline policy for each role.
//!
//! Four functions compare two entries. A replacement raises the *generation* of an entry, even if the physical id stays
//! the same. So `is_same_resource` tells whether a replacement lies between two entries, and `is_same` tells whether
//! both point to one thing in AWS.
//!
//! | function | true if |
//! |---|---|
//! | `has_same_id` | the type and the physical id are equal; if CloudFormation manages both, `stack` is compared instead of the id |
//! | `is_same_resource` | the generation is equal too; for an expanded type, the physical id may differ |
//! | `is_replaced_by` | `is_same_resource` is false, or CloudFormation manages the resource and has given it another physical id |
//! | `is_same` | `has_same_id` is true, the type is not expanded, and a parent that the id does not name is equal too |
//!
//! A failed update may have changed some properties all the same. So `note_failed_update` saves the values that the
//! update has sent in `metadata.cdkd.attempted`, and `clear_deviations` removes them when a later update succeeds.
//!
//! The handler of a custom resource is a special case. If it has timed out (`note_unanswered_update`), it may still
//! apply the update after the rollback. So the attempted values then outlast the rollback (`keep_unanswered_update`).

use std::collections::BTreeSet;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::field::{Field, List, Object, convert, present};
use super::former_name::FormerName;
use super::metadata::{Attempted, Metadata, OwnMetadata, Part};
use super::policy::DeletionPolicy;
use crate::address::ResourceAddress;
use crate::json;
use crate::name::{PhysicalId, ResourceType};
use crate::resource_types::facts;
use crate::schema;
use crate::schema::{changed, is_harmful_to_resend};
use crate::secrets::pattern::Pattern;
use crate::value::MASK;

/// The entry of a record for one resource.
#[serde_with::apply(
    Field => #[serde(default, skip_serializing_if = "Field::is_absent")],
    List => #[serde(default, skip_serializing_if = "Field::is_absent")],
    Option => #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")],
)]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ResourceState {
    physical_id: PhysicalId,
    resource_type: ResourceType,
    /// The properties that were last sent. A secret is stored as its reference, or as `***`.
    properties: Option<Value>,
    attributes: Option<Value>,
    /// The resources that this one depends on.
    dependencies: List<ResourceAddress>,
    pub(super) deletion_policy: Field<DeletionPolicy>,
    update_replace_policy: Field<DeletionPolicy>,
    /// `cc-api` or `sdk`, which determines the form of the physical id.
    provisioned_by: Field<ProvisionedBy>,
    metadata: Field<Box<Metadata>>,
    #[serde(flatten)]
    unknown: Object,
}

/// The API through which a resource was created. This determines the form of its physical id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProvisionedBy {
    #[serde(rename = "cc-api")]
    CloudControl,
    #[serde(rename = "sdk")]
    Sdk,
    #[serde(untagged)]
    Other(String),
}

/// Reads a policy. A policy that only another tool knows is treated as `Retain`, so that nothing is deleted by mistake.
fn policy_or_retain(field: &Field<DeletionPolicy>) -> Option<DeletionPolicy> {
    if field.is_unreadable() { Some(DeletionPolicy::Retain) } else { field.get().copied() }
}

impl ResourceState {
    pub fn new(resource_type: &str, physical_id: &str) -> Self {
        Self {
            physical_id: physical_id.into(),
            resource_type: resource_type.into(),
            properties: Some(json!({})),
            attributes: None,
            dependencies: Field::Absent,
            deletion_policy: Field::Absent,
            update_replace_policy: Field::Absent,
            provisioned_by: Field::Absent,
            metadata: Field::Absent,
            unknown: Object::default(),
        }
    }

    /// Reads a resource state from the document of a record.
    pub fn from_value(value: &Value) -> Option<Self> {
        convert(value)
    }

    pub fn to_value(&self) -> Value {
        json!(self)
    }

    /// Returns the ARN of the resource, if its attributes or its physical id contain it.
    pub fn arn(&self) -> Option<&str> {
        // The attribute may be named after the type, such as `TopicArn` for `AWS::SNS::Topic`.
        let short_type_name = self.type_name().rsplit("::").next().unwrap_or_default();
        let attribute_named_after_type = format!("{short_type_name}Arn");
        for name in ["Arn", "ARN", attribute_named_after_type.as_str()] {
            if let Some(attributes) = self.stored_attributes()
                && let Some(Value::String(text)) = attributes.get(name)
                && text.starts_with("arn:")
            {
                return Some(text.as_str());
            }
        }

        // Cloud Control joins the parts of a composite id with `|`.
        let first_part_of_id = self.id().split('|').next()?;
        first_part_of_id.starts_with("arn:").then_some(first_part_of_id)
    }

    /// Returns the physical id.
    pub const fn id(&self) -> &PhysicalId {
        &self.physical_id
    }

    pub fn set_physical_id(&mut self, physical_id: &PhysicalId) {
        physical_id.clone_into(&mut self.physical_id);
    }

    pub const fn type_name(&self) -> &ResourceType {
        &self.resource_type
    }

    /// Returns the properties that were last sent, with references instead of secrets.
    pub fn properties(&self) -> &Value {
        static NO_PROPERTIES: LazyLock<Value> = LazyLock::new(|| json!({}));
        self.properties.as_ref().unwrap_or(&NO_PROPERTIES)
    }

    pub fn set_properties(&mut self, properties: Value) {
        self.properties = Some(properties);
        // The npm tool `cdkd` stores what it has read from AWS as `observedProperties`. That field describes the old
        // properties, and cdkd does not keep it up to date.
        self.unknown.shift_remove("observedProperties");
    }

    pub fn attributes(&self) -> Map<String, Value> {
        self.stored_attributes().and_then(Value::as_object).cloned().unwrap_or_default()
    }

    /// Returns the attributes without copying them, if the resource state has any.
    pub const fn stored_attributes(&self) -> Option<&Value> {
        self.attributes.as_ref()
    }

    pub fn set_attributes(&mut self, attributes: Map<String, Value>) {
        self.attributes = (!attributes.is_empty()).then_some(Value::Object(attributes));
    }

    /// Returns the resources that this one depends on.
    pub fn depends_on(&self) -> impl Iterator<Item = &ResourceAddress> {
        self.dependencies.items()
    }

    /// Returns a copy of [`Self::depends_on`].
    pub fn dependency_list(&self) -> Vec<ResourceAddress> {
        self.depends_on().cloned().collect()
    }

    /// Sets the dependencies, or removes the field if there are none.
    pub fn set_dependencies(&mut self, dependencies: &[ResourceAddress]) {
        self.dependencies.set_items(dependencies.iter().cloned());
    }

    /// Returns the `DeletionPolicy`, if the template had one.
    pub fn deletion_policy(&self) -> Option<DeletionPolicy> {
        policy_or_retain(&self.deletion_policy)
    }

    pub fn set_deletion_policy(&mut self, policy: Option<DeletionPolicy>) {
        self.deletion_policy.set(policy);
    }

    /// Returns the `UpdateReplacePolicy`, if the template had one.
    pub fn update_replace_policy(&self) -> Option<DeletionPolicy> {
        policy_or_retain(&self.update_replace_policy)
    }

    pub fn set_update_replace_policy(&mut self, policy: Option<DeletionPolicy>) {
        self.update_replace_policy.set(policy);
    }

    /// Returns the API through which the resource was created. Records before version 7 do not say.
    pub const fn provisioned_by(&self) -> Option<&ProvisionedBy> {
        self.provisioned_by.get()
    }

    pub fn is_by_cloud_control(&self) -> bool {
        self.provisioned_by() == Some(&ProvisionedBy::CloudControl)
    }

    pub fn set_provisioned_by(&mut self, by: ProvisionedBy) {
        self.provisioned_by.set(Some(by));
    }

    /// Returns `metadata.cdkd`.
    pub(crate) fn cdkd_metadata(&self) -> &OwnMetadata {
        static NO_METADATA: LazyLock<OwnMetadata> = LazyLock::new(OwnMetadata::default);
        self.metadata.get().and_then(|metadata| metadata.cdkd.get()).unwrap_or(&NO_METADATA)
    }

    /// Changes `metadata.cdkd`. If the state has no such field and `change` sets nothing, the field is not added.
    /// Otherwise, clearing a flag that was never set would add `"cdkd": {}`, and the record would look changed.
    pub(crate) fn change_cdkd_metadata(&mut self, change: impl FnOnce(&mut OwnMetadata)) {
        if let Some(cdkd) = self.metadata.get_mut().and_then(|metadata| metadata.cdkd.get_mut()) {
            return change(cdkd);
        }
        let mut cdkd = OwnMetadata::default();
        change(&mut cdkd);
        if cdkd != *self.cdkd_metadata() {
            self.metadata.change(|metadata| metadata.cdkd.set(Some(cdkd)));
        }
    }

    /// Returns the CloudFormation stack that manages the resource, or `None` if there is none. This is never the cdkd
    /// stack to which the record belongs. The text has one of two forms:
    ///
    /// - The name of a stack that cdkd has made for this one resource.
    /// - The [address](crate::references::unadopted::Address) `Stack#LogicalId`, if an adoption has left the resource
    ///   in its former CloudFormation stack.
    pub fn stack(&self) -> Option<&str> {
        self.cdkd_metadata().stack.as_str()
    }

    pub fn set_stack(&mut self, stack: &str) {
        self.change_cdkd_metadata(|cdkd| cdkd.stack.set(Some(stack.to_owned())));
    }

    /// Notes that no CloudFormation stack manages the resource any more. See [`Self::stack`].
    pub fn leave_stack(&mut self) {
        self.change_cdkd_metadata(|cdkd| cdkd.stack.set(None));
    }

    /// Whether the stack policy of an adopted stack protected the resource from being replaced or deleted.
    pub fn is_protected(&self) -> bool {
        !self.cdkd_metadata().protected.is_absent()
    }

    pub fn set_protected(&mut self, is_protected: bool) {
        self.change_cdkd_metadata(|cdkd| cdkd.protected.set(is_protected.then_some(true)));
    }

    /// Returns the value of the resource's tag `cdkd:token`, which proves which create has made it.
    pub fn token(&self) -> Option<&str> {
        self.cdkd_metadata().token.as_str()
    }

    pub fn set_token(&mut self, token: &str) {
        self.change_cdkd_metadata(|cdkd| cdkd.token.set(Some(token.to_owned())));
    }

    /// Returns the names of the properties that somebody has changed in AWS. The next deploy sets them again, whether or not the
    /// template has changed.
    pub fn changed_by_hand(&self) -> impl Iterator<Item = &str> {
        self.cdkd_metadata().changed_by_hand.items().map(String::as_str)
    }

    /// Returns the properties that a failed update may have changed, with the values that it tried to set. A property that it tried
    /// to remove is `null`. The next deploy sets these properties, whether or not the template has changed.
    pub fn attempted(&self) -> impl Iterator<Item = (&str, &Value)> {
        let properties = self.cdkd_metadata().attempted.get().and_then(|failed| failed.properties.get());
        properties.into_iter().flat_map(|fields| fields.iter()).map(|(name, value)| (name.as_str(), value))
    }

    /// Returns the client token of the last call that has failed to update the resource. It returns `None` once a later
    /// call has succeeded, even if `keep_unanswered_update` has kept the `attempted` properties.
    pub fn failed_call(&self) -> Option<&str> {
        self.cdkd_metadata().attempted.get()?.call.as_str()
    }

    /// Returns the nonce of the last run that could not roll back what a failed update may have changed.
    pub fn failed_rollback(&self) -> Option<&str> {
        self.cdkd_metadata().attempted.get()?.undo.as_str()
    }

    /// Returns the nonce of the first deploy that has failed to delete the resource.
    pub fn failed_delete(&self) -> Option<&str> {
        self.cdkd_metadata().failed_delete.as_str()
    }

    /// Whether this is a custom resource whose handler has refused to delete it. As in CloudFormation, such a resource no longer
    /// protects its dependencies or its imports.
    pub fn is_custom_leftover(&self) -> bool {
        self.failed_delete().is_some() && schema::is_custom(self.type_name())
    }

    pub fn set_failed_delete(&mut self, nonce: Option<&str>) {
        self.change_cdkd_metadata(|cdkd| cdkd.failed_delete.set(nonce.map(str::to_owned)));
    }

    /// Returns, by property, the value that AWS had before a template set it, so that a rollback can restore that
    /// value.
    pub fn found_values(&self) -> Map<String, Value> {
        self.cdkd_metadata().found_values.to_map()
    }

    pub fn set_found_values(&mut self, found: Map<String, Value>) {
        self.change_cdkd_metadata(|cdkd| cdkd.found_values.set_map(found));
    }

    /// Whether the properties in AWS may differ from the recorded ones: they have drifted, an update has failed, or the
    /// resource may be only partly written.
    pub fn may_deviate(&self) -> bool {
        self.changed_by_hand().next().is_some() || self.attempted().next().is_some() || self.is_incomplete()
    }

    /// Whether an attachment (such as a bucket policy) or an expanded resource may be only partly written. For example,
    /// an `AWS::IAM::Policy` has reached only one of its two roles.
    pub fn is_incomplete(&self) -> bool {
        !self.cdkd_metadata().incomplete.is_absent()
    }

    /// Whether the resource may be gone, because its delete has failed or because it may have been deleted with its parent.
    pub fn is_doubtful(&self) -> bool {
        !self.cdkd_metadata().doubtful.is_absent()
    }

    /// Returns the identifier for Cloud Control. If the state lists its parts, this is the identifier of the first
    /// part, or `None` while no part exists. Otherwise it is the physical id.
    pub fn cloud_control_id(&self) -> Option<&PhysicalId> {
        if !self.lists_parts() {
            return Some(self.id());
        }
        self.cdkd_metadata().parts.items().next().map(|part| &part.identifier)
    }

    /// Returns properties and attributes as one object, like the resource model of Cloud Control. Attributes take
    /// precedence, unless they contain the mask `***`.
    pub fn model(&self) -> Value {
        let mut model = self.properties().clone();
        if let Some(fields) = model.as_object_mut()
            && let Some(Value::Object(attributes)) = &self.attributes
        {
            for (name, value) in attributes {
                let Some(masked_text) = value.as_str().filter(|text| text.contains(MASK)) else {
                    fields.insert(name.clone(), value.clone());
                    continue;
                };
                // The property of the same name is better than a masked attribute.
                if !fields.contains_key(name)
                    && let Some(substitute) = self.substitute_for_masked_attribute(masked_text)
                {
                    fields.insert(name.clone(), substitute);
                }
            }
        }
        model
    }

    /// Returns the value that [`Self::model`] uses for a masked attribute, or `None` to leave the attribute out.
    ///
    /// Earlier versions of cdkd have masked even identifiers. For example, a secret had the value `prod`, and the name
    /// `app-prod` was recorded as `app-***`. AWS would find nothing under that name, so the physical id is used if it
    /// matches the masked text. Otherwise, a masked ARN is returned with its mask, and any other text is left out.
    fn substitute_for_masked_attribute(&self, text: &str) -> Option<Value> {
        let is_partly_masked_id = text != MASK && Pattern::new(text).matches(self.id());
        if is_partly_masked_id {
            return Some(self.id().into());
        }
        text.starts_with("arn:").then(|| Value::from(text))
    }

    /// Whether the resource was recorded before its create ended (requirement P30). For a nested stack, this means that not all of its
    /// resources exist yet.
    pub fn is_unfinished(&self) -> bool {
        !self.cdkd_metadata().unfinished.is_absent()
    }

    pub fn set_unfinished(&mut self) {
        self.change_cdkd_metadata(|cdkd| cdkd.unfinished.set(Some(true)));
    }

    /// Returns the token of the Cloud Control request that is still creating the resource, if the run did not wait for it
    /// (requirement P31).
    pub fn stabilizing(&self) -> Option<&str> {
        self.cdkd_metadata().settling.as_str()
    }

    pub fn set_stabilizing(&mut self, request_token: Option<&str>) {
        self.change_cdkd_metadata(|cdkd| cdkd.settling.set(request_token.map(str::to_owned)));
    }

    /// Adds to the properties that the next deploy sets again: see [`Self::changed_by_hand`].
    pub fn add_changed_by_hand<'n>(&mut self, names: impl IntoIterator<Item = &'n str>) {
        let mut all_names: BTreeSet<String> = self.changed_by_hand().map(str::to_owned).collect();
        all_names.extend(names.into_iter().map(str::to_owned));
        self.change_cdkd_metadata(|cdkd| cdkd.changed_by_hand.set_items(all_names));
    }

    /// Notes the properties that a failed update may have changed, so that the next deploy sets them again. `intended_state` is the
    /// state that the update should have produced, and `call` is its client token.
    pub fn note_failed_update(&mut self, intended_state: &ResourceState, call: &str) {
        let before = self.properties();
        let desired = intended_state.properties();
        let schema = schema::lookup(self.type_name()).unwrap_or_default();

        let mut attempted_values: Map<String, Value> =
            self.attempted().map(|(name, value)| (name.to_owned(), value.clone())).collect();
        let changed_names = changed(self.type_name(), before, desired);
        let is_rollback_of_failed_update = changed_names.is_empty() && self.failed_call().is_some();
        if is_rollback_of_failed_update {
            // For example, an update of `Timeout` from 3 to 30 has failed, and now the rollback to 3 has failed too.
            // The rollback's goal equals the recorded properties, so it has nothing to add. The record keeps the value
            // 30 and the token of the update.
            return;
        }

        // Leave out the properties that must not be sent twice, such as the snapshot from which a database is restored.
        for name in changed_names {
            if !is_harmful_to_resend(&schema, &name) {
                let value = desired.get(&name).cloned().unwrap_or_default();
                attempted_values.insert(name, value);
            }
        }

        if !attempted_values.is_empty() {
            let call = Field::Known(call.to_owned());
            let properties = Field::Known(Object(attempted_values));
            self.change_cdkd_metadata(|cdkd| {
                cdkd.attempted.set(Some(Attempted { call, properties, ..Attempted::default() }));
            });
        }
    }

    /// Records that the handler of the last failed update has timed out, and may still be at work. `note_failed_update`
    /// must have recorded that update first, or this does nothing.
    pub(crate) fn note_unanswered_update(&mut self) {
        self.change_cdkd_metadata(|cdkd| {
            if let Some(attempted) = cdkd.attempted.get_mut() {
                attempted.unanswered.set(Some(true));
            }
        });
    }

    /// Copies the attempted properties of a timed-out update from `before_rollback` into this rolled-back state.
    ///
    /// For example, the handler of a custom resource times out on `Size: 2`, and the rollback sends `Size: 1`. The
    /// first invocation may still be running, and may set the size to 2 afterwards. So `Size` remains an attempted
    /// property, and the next deploy sends it again.
    pub(crate) fn keep_unanswered_update(&mut self, before_rollback: &ResourceState) {
        let Some(attempted) = before_rollback.cdkd_metadata().attempted.get() else { return };
        // A handler that has answered has ended its work, so nothing needs to be kept.
        if attempted.unanswered.is_absent() {
            return;
        }

        // Dropping the client token keeps this run from rolling back the update again.
        let kept = Attempted { properties: attempted.properties.clone(), ..Attempted::default() };
        self.change_cdkd_metadata(|cdkd| cdkd.attempted.set(Some(kept)));
    }

    /// Returns the state without the attempted properties that [`Self::keep_unanswered_update`] has kept, or `None` if
    /// there are none.
    ///
    /// The plan of a rollback compares with the returned state, and so does not send these properties again. The
    /// handler may still be at work, so they are left to the next deploy.
    pub(crate) fn without_unanswered_update(&self) -> Option<Self> {
        // Only `keep_unanswered_update` leaves attempted properties without a client token. With a token, they belong
        // to an update that has yet to be rolled back.
        let has_kept_properties = self.attempted().next().is_some() && self.failed_call().is_none();
        if !has_kept_properties {
            return None;
        }

        let mut state = self.clone();
        state.change_cdkd_metadata(|cdkd| cdkd.attempted.set(None));
        Some(state)
    }

    /// Notes that the run with this nonce could not roll back what a failed update may have changed. This does nothing
    /// if no failed update is on record.
    pub fn note_failed_rollback(&mut self, nonce: &str) {
        self.change_cdkd_metadata(|cdkd| {
            if let Some(attempted) = cdkd.attempted.get_mut() {
                attempted.undo.set(Some(nonce.to_owned()));
            }
        });
    }

    /// Records that the resource matches its recorded properties again. This forgets its drift, its failed update, a
    /// partial write, and any Cloud Control request that cdkd has stopped waiting for.
    pub fn clear_deviations(&mut self) {
        self.change_cdkd_metadata(|cdkd| {
            cdkd.changed_by_hand.set(None);
            cdkd.attempted.set(None);
            cdkd.incomplete.set(None);
            cdkd.given_up_at.set(None);
            cdkd.given_up_request.set(None);
        });
    }

    /// See [`Self::is_incomplete`].
    pub fn set_incomplete(&mut self, is_incomplete: bool) {
        self.change_cdkd_metadata(|cdkd| cdkd.incomplete.set(is_incomplete.then_some(true)));
    }

    /// See [`Self::is_doubtful`].
    pub fn set_doubtful(&mut self, is_doubtful: bool) {
        self.change_cdkd_metadata(|cdkd| cdkd.doubtful.set(is_doubtful.then_some(true)));
    }

    /// Returns the rank, which orders resources that write to the same thing in AWS. For example, two
    /// `AWS::S3::BucketPolicy` resources name the same bucket, or two API deployments the same stage. The resource with
    /// the highest rank has written last, so AWS has its value. A state without a rank has 0.
    pub fn rank(&self) -> u64 {
        self.cdkd_metadata().rank.get().copied().unwrap_or(0)
    }

    pub fn set_rank(&mut self, rank: u64) {
        self.change_cdkd_metadata(|cdkd| cdkd.rank.set((rank > 0).then_some(rank)));
    }

    /// Returns the generated name of a resource, such as the attribute `BucketName` of a bucket whose template sets no
    /// name. Returns `None` if the template sets the name.
    pub fn generated_name(&self) -> Option<String> {
        let property = schema::lookup(self.type_name())?.name.as_ref()?.property.clone();
        let is_named_by_template = !self.properties()[&property].is_null();
        if is_named_by_template {
            return None;
        }
        json::scalar(self.stored_attributes()?.get(&property)?)
    }

    /// Returns the name that the next deploy can reuse if somebody has deleted the resource by hand.
    pub fn former_name(&self) -> Option<FormerName> {
        if let Some(name) = self.generated_name() {
            return Some(FormerName::Generated { type_name: self.type_name().clone(), name });
        }

        let property = schema::lookup(self.type_name())?.name.as_ref()?.property.clone();
        let id = self.id();
        let is_id_the_given_name = self.properties()[&property] == id.as_str();
        is_id_the_given_name.then(|| FormerName::Given(id.to_string()))
    }

    /// Returns 0 for the first physical resource of a logical id, and one more after each replacement.
    pub fn generation(&self) -> u64 {
        self.cdkd_metadata().generation.get().copied().unwrap_or(0)
    }

    pub fn set_generation(&mut self, generation: u64) {
        self.change_cdkd_metadata(|cdkd| cdkd.generation.set(Some(generation)));
    }

    /// Returns the resources of Cloud Control behind this resource state, each with type and identifier: the parts if
    /// the state lists them, and otherwise the resource itself. Unlike `parts`, this derives none from the properties.
    pub fn cloud_control_parts(&self) -> Vec<(ResourceType, PhysicalId)> {
        if !self.lists_parts() {
            return vec![(self.type_name().to_owned(), self.id().to_owned())];
        }
        self.cdkd_metadata()
            .parts
            .items()
            .map(|part| (part.type_name.clone(), part.identifier.clone()))
            .collect()
    }

    /// Whether the resource state lists the parts that exist. It does not if the type is not expanded, or if another tool has created
    /// the resource.
    pub fn lists_parts(&self) -> bool {
        self.cdkd_metadata().parts.get().is_some()
    }

    /// Returns the parts that exist. If the state does not list them, they are derived from the properties.
    fn parts(&self) -> Vec<Part> {
        if self.lists_parts() {
            return self.cdkd_metadata().parts.items().cloned().collect();
        }

        let mut parts = Vec::new();
        for part in schema::expand(self.type_name(), self.properties()).unwrap_or_default() {
            if let Some(identifier) = part.identifier {
                parts.push(Part::new(&part.key, &part.type_name.into(), &identifier.into()));
            }
        }
        parts
    }

    /// Records the parts that exist. An empty list says that there are none.
    pub(crate) fn set_parts(&mut self, parts: Vec<Part>) {
        self.change_cdkd_metadata(|cdkd| cdkd.parts.set(Some(parts.into_iter().map(Field::Known).collect())));
    }

    /// Adds a part that exists. An earlier entry with the same type and identifier is replaced, so the part is no
    /// longer stale.
    pub fn set_part(&mut self, key: &str, type_name: &ResourceType, identifier: &PhysicalId) {
        let mut parts = self.parts();
        parts.retain(|part| !(part.identifier == identifier && part.type_name == type_name));
        parts.push(Part::new(key, type_name, identifier));
        self.set_parts(parts);
    }

    /// Removes a part that is gone.
    pub fn remove_part(&mut self, identifier: &PhysicalId, type_name: &ResourceType) {
        let mut parts = self.parts();
        parts.retain(|part| !(part.identifier == identifier && part.type_name == type_name));
        self.set_parts(parts);
    }

    /// Replaces the recorded parts with those of another version of the resource state.
    pub fn copy_parts(&mut self, other: &ResourceState) {
        self.set_parts(other.parts());
    }

    /// Notes that a part may differ from the recorded properties, until it is [set](Self::set_part) again.
    pub fn set_stale(&mut self, identifier: &PhysicalId) {
        let mut parts = self.parts();
        for part in parts.iter_mut().filter(|part| part.identifier == identifier) {
            part.stale.set(Some(true));
        }
        // A type that is not expanded has no parts. An empty list would say that nothing of the resource exists.
        if !parts.is_empty() {
            self.set_parts(parts);
        }
    }

    /// Whether the part with this identifier may differ from the recorded properties. Drift counts for every part. If
    /// the state lists no parts, `identifier` is ignored, and the whole resource is judged.
    pub fn is_stale(&self, identifier: &PhysicalId) -> bool {
        if !self.lists_parts() {
            return self.may_deviate();
        }
        let is_this_part_stale =
            |part: &Part| part.identifier == identifier && part.stale.get() == Some(&true);
        self.changed_by_hand().next().is_some() || self.cdkd_metadata().parts.items().any(is_this_part_stale)
    }

    /// Whether two resource states of one logical id are versions of the same resource, with no replacement between
    /// them. The physical ids of an expanded type are not compared. For example, renaming an `AWS::IAM::Policy` changes
    /// its physical id, but is no replacement.
    pub fn is_same_resource(&self, other: &ResourceState) -> bool {
        if self.type_name() != other.type_name() || self.generation() != other.generation() {
            return false;
        }
        schema::is_expanded(self.type_name()) || self.has_same_id(other)
    }

    /// Whether a later state of the same logical id has another physical resource. This includes a replacement that CloudFormation
    /// has made within the resource's own stack.
    pub fn is_replaced_by(&self, later: &ResourceState) -> bool {
        let is_replaced_by_cloudformation = later.stack().is_some() && self.id() != later.id();
        !self.is_same_resource(later) || is_replaced_by_cloudformation
    }

    /// Whether both have the same type and physical id. If CloudFormation manages both, their `stack` is compared
    /// instead of the id.
    pub fn has_same_id(&self, other: &ResourceState) -> bool {
        let is_same_stack_or_id = match (self.stack(), other.stack()) {
            // CloudFormation may have replaced the resource in its stack.
            (Some(stack), Some(other_stack)) => stack == other_stack,
            _ => self.id() == other.id(),
        };
        is_same_stack_or_id && self.type_name() == other.type_name()
    }
}

/// Whether two resource states of a logical id stand for the very same resource in AWS, so that neither replaces the other
/// (requirement P8).
///
/// Unlike [`ResourceState::is_same_resource`], this ignores the generation, and is never true for an expanded type.
pub fn is_same(one: &ResourceState, other: &ResourceState) -> bool {
    if schema::is_expanded(one.type_name()) || !one.has_same_id(other) {
        return false;
    }
    parent_missing_from_id(one) == parent_missing_from_id(other)
}

/// Returns the parent of a resource if its identifier lacks it. For example, the id of a schedule is only its name, so
/// two schedules in different groups can have the same id.
fn parent_missing_from_id(state: &ResourceState) -> Option<String> {
    facts(state.type_name()).hidden_scope(state.properties())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_of_another_tool_keeps_its_other_targets() {
        let policy = || {
            let mut state = ResourceState::new("AWS::IAM::Policy", "p");
            state.set_properties(json!({"PolicyName": "p", "PolicyDocument": {}, "Roles": ["a", "b"]}));
            state
        };
        let identifiers = |state: &ResourceState| -> Vec<PhysicalId> {
            state.cloud_control_parts().into_iter().map(|(_, identifier)| identifier).collect()
        };
        let mut state = policy();
        state.remove_part(&"p|a".into(), &"AWS::IAM::RolePolicy".into());
        assert_eq!(identifiers(&state), ["p|b"]);
        let mut state = policy();
        state.set_part("RoleName:c", &"AWS::IAM::RolePolicy".into(), &"p|c".into());
        assert_eq!(identifiers(&state), ["p|a", "p|b", "p|c"]);
    }

    #[test]
    fn an_unknown_policy_retains_and_stays_on_record() {
        let stored = json!({
            "physicalId": "q", "resourceType": "AWS::SQS::Queue", "deletionPolicy": "Archive", "updateReplacePolicy": null,
        });
        let state = ResourceState::from_value(&stored).unwrap();
        assert_eq!(
            (state.deletion_policy(), state.update_replace_policy()),
            (Some(DeletionPolicy::Retain), None)
        );
        assert!(!crate::stack_plan::is_deleted_by_policy(&state));
        assert_eq!(state.to_value(), stored);
        let place =
            crate::state::ResourceLocation { stack: "Other".parse().unwrap(), logical_id: "Q".into() };
        assert_eq!(
            state.into_departure(&place).into_arrival(&place, &place).to_value()["deletionPolicy"],
            "Archive"
        );
    }

    #[test]
    fn removing_a_note_that_a_row_does_not_have_is_no_change() {
        let mut state = ResourceState::new("AWS::SQS::Queue", "q");
        state.clear_deviations();
        state.set_rank(0);
        assert_eq!(state, ResourceState::new("AWS::SQS::Queue", "q"));
    }

    #[test]
    fn an_expanded_row_names_its_parts() {
        let mut state = ResourceState::new("AWS::IAM::Policy", "policy");
        assert_eq!(state.cloud_control_parts(), [("AWS::IAM::Policy".into(), "policy".into())]);
        state.set_part("r", &"AWS::IAM::RolePolicy".into(), &"p|r".into());
        assert_eq!(state.cloud_control_parts(), [("AWS::IAM::RolePolicy".into(), "p|r".into())]);
    }
}
