//! The desired state of one resource.

use std::borrow::Cow;
use std::time::Duration;

use serde_json::Value;

use super::rollback::found_values::forget_found_values;
use crate::address::ResourceAddress;
use crate::error::{Code, Error, Result};
use crate::input::options::Wait;
use crate::json;
use crate::name::{PhysicalId, ResourceType};
use crate::protocol::call::{Request, permission_interval};
use crate::provider::{ProviderKind, Subject, choose, schema_of};
use crate::schema::{self, TypeSchema};
use crate::secrets::dynamic_reference::HEAD;
use crate::secrets::placeholders::SecretPlaceholders;
use crate::secrets::used_attribute::UsedAttribute;
use crate::services::Operation;
use crate::stack_plan::{self, PropertyChange, RequiredChange};
use crate::state::{Change, ProvisionedBy, ResourceState};
use crate::template::DeletionPolicy;
use crate::value::{Node, Reason};

#[derive(Clone)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent of each other")]
pub(crate) struct Target<'a> {
    /// For a resource of a nested stack, this begins with the path of that stack.
    pub address: &'a ResourceAddress,
    /// How resources of this type are made.
    pub by_type: ProviderKind,
    pub schema: Cow<'static, TypeSchema>,
    /// The desired properties in stored form, with the tags of the stack, but without the name and the tags that cdkd adds to
    /// a create.
    pub desired: Value,
    /// The same properties with placeholders for secrets. Calls are made from them.
    pub body: Value,
    pub placeholders: SecretPlaceholders,
    pub dependencies: Vec<ResourceAddress>,
    pub deletion_policy: Option<DeletionPolicy>,
    pub update_replace_policy: Option<DeletionPolicy>,
    /// See [`Request::has_new_permissions`].
    pub has_new_permissions: bool,
    /// See [`Request::permission_interval`].
    pub permission_interval: Duration,
    /// See [`Request::has_new_dependencies`].
    pub has_new_dependencies: bool,
    /// The generated ids of the dependencies that this run has created. Nothing that is named after one can have existed.
    pub new_ids: Vec<PhysicalId>,
    /// See [`Request::wait`].
    pub wait: Wait,
    /// Whether other stacks may still import what names the resource.
    pub may_be_imported: bool,
    /// The resource state to which a rollback returns.
    pub restores: Option<&'a ResourceState>,
    /// Whether a replaced resource stays in AWS, whatever the template says.
    pub keeps_old: bool,
    /// Whether the properties are those of an earlier deploy, so that what is [irreversible](stack_plan::rollback::irreversible) may stay.
    pub goes_back: bool,
    /// See [`Request::used_attributes`].
    pub used_attributes: Vec<UsedAttribute>,
}

/// Returns a value with placeholders for its secrets.
pub(super) fn with_placeholders(node: &Node) -> Result<(Value, SecretPlaceholders)> {
    SecretPlaceholders::substitute(node).map_err(|reason| not_known(&reason))
}

pub(super) fn not_known(reason: &Reason) -> Error {
    Error::new(
        Code::InternalError,
        format!("a property is still not known when the resource is deployed: {reason}"),
    )
}

impl<'a> Target<'a> {
    /// Returns the state that a resource state had before the run.
    pub fn from_state(address: &'a ResourceAddress, state: &'a ResourceState) -> Result<Self> {
        let by_type = choose(Subject::Type(state.type_name()));
        let schema = schema_of(state.type_name())?;
        let (mut body, placeholders) = with_placeholders(&state.lifted())?;
        schema::coerce(&schema, &mut body);
        Ok(Self {
            address,
            by_type,
            schema,
            desired: state.properties().clone(),
            body,
            placeholders,
            dependencies: state.dependency_list(),
            deletion_policy: state.deletion_policy(),
            update_replace_policy: state.update_replace_policy(),
            // The rollback may have changed roles and policies back just before, and services learn of that late.
            has_new_permissions: true,
            permission_interval: permission_interval(usize::MAX),
            has_new_dependencies: false,
            new_ids: Vec::new(),
            wait: Wait::Settled,
            may_be_imported: true,
            restores: Some(state),
            keeps_old: false,
            goes_back: true,
            used_attributes: super::adoption::used_attributes::on_record(address, state),
        })
    }

    pub fn type_name(&self) -> &ResourceType {
        &self.schema.type_name
    }

    /// Returns the policy that is given for the old resource of a replacement.
    pub(crate) const fn policy_for_old(&self) -> Option<DeletionPolicy> {
        if self.keeps_old { Some(DeletionPolicy::Retain) } else { self.update_replace_policy }
    }

    pub fn node(&self) -> Node {
        self.placeholders.node(&self.body)
    }

    /// Returns the properties of a resource state, as they are compared with the desired ones.
    pub fn before(&self, state: &ResourceState) -> Value {
        stack_plan::comparable(state, &self.node()).into_owned()
    }

    /// Decides what has to be done with a resource on record.
    pub(crate) fn required_change(&self, state: &ResourceState) -> RequiredChange {
        let type_name = self.type_name();
        let desired = &self.desired;
        let provider = choose(Subject::Planned { type_name, properties: desired, state: Some(state) });
        PropertyChange { provider, schema: &self.schema, before: &self.before(state), desired }
            .required_for(state)
    }

    pub fn request(&self, operation: Operation, body: Value, then: Vec<Change>) -> Request {
        Request {
            body,
            placeholders: self.placeholders.clone(),
            has_new_permissions: self.has_new_permissions,
            permission_interval: self.permission_interval,
            has_new_dependencies: self.has_new_dependencies,
            used_attributes: self.used_attributes.clone(),
            ..Request::new(operation, self.address, self.type_name(), then)
        }
    }

    /// Returns the resource state with the dependencies and policies of the target.
    pub fn noted(&self, before: &ResourceState) -> ResourceState {
        let mut state = before.clone();
        state.cancel_departure();
        state.set_failed_delete(None);
        state.change_own(|own| own.undone_by.set(None));
        state.set_dependencies(&self.dependencies);
        state.set_deletion_policy(self.deletion_policy);
        state.set_update_replace_policy(self.update_replace_policy);
        state
    }

    /// Returns the resource state as it will be once the resource has the desired properties.
    pub fn after(&self, before: &ResourceState) -> ResourceState {
        let mut state = self.noted(before);
        state.clear_deviations();
        if self.goes_back {
            state.keep_unanswered_update(before);
        }
        state.set_marked(&self.body, &self.placeholders);
        forget_found_values(&mut state, &self.desired);
        if self.restores.is_none() {
            let has_references = json::strings(&self.desired).any(|text| text.contains(HEAD));
            state.change_own(|own| own.references_are_sent.set(has_references.then_some(true)));
        }
        if state.provisioned_by().is_none() {
            // This says in which form the physical id is on record, so it does not change with later calls. A resource
            // state that exists without it is one of the command line tool, from before version 7.
            state.set_provisioned_by(if before.id().is_empty() {
                ProvisionedBy::CloudControl
            } else {
                ProvisionedBy::Sdk
            });
        }
        state.change_own(|own| own.residue.set(None));
        if let Some(restored) = self.restores {
            state.set_rank(restored.rank());
            let kept = stack_plan::kept_by_aws(&self.schema, before.properties(), &self.desired);
            if before.stack().is_none() {
                state.change_own(|own| own.residue.set_items(kept));
            }
        }
        state
    }
}
