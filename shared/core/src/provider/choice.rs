//! Chooses the provider for a resource or a call. Plans and deploys both use [`choose`], so that they agree.
//!
//! A custom resource goes to its handler. A resource that only CloudFormation can manage gets a CloudFormation stack of
//! its own (a *single-resource stack*). A call goes directly to the service if [`crate::direct_calls`] supports it.
//! Everything else goes to Cloud Control.
//!
//! The provider of a plan and that of a call can differ. For example, a plan names `CloudControl` for a queue, but its
//! create gets `Service`, because `direct_calls` knows all of its properties.

use std::borrow::Cow;

use serde_json::Value;

use super::{ProviderKind, States, WITH_OPTIONS, single_resource_stack, task_for_read};
use crate::direct_calls::{self, Next, Operation, Task};
use crate::error::{Code, Error, Result, nearest};
use crate::name::{Account, PhysicalId, Region, ResourceType};
use crate::resource_types::facts;
use crate::schema::{self, TypeSchema};
use crate::state::ResourceState;
use crate::state::tree::NESTED;
use crate::template::macros::SAM;
use crate::value::Node;

/// What a provider is needed for.
#[derive(Clone, Copy)]
pub enum Subject<'a> {
    /// Resources of a type in general.
    Type(&'a ResourceType),
    /// A resource in a plan, with its desired properties. `state` is its recorded state, if the record has it with the
    /// same type.
    Planned { type_name: &'a ResourceType, properties: &'a Value, state: Option<&'a ResourceState> },
    /// A resource on record that is to be read or retained.
    Existing(&'a ResourceState),
    /// A single call.
    Call(&'a Routing, ProviderCall<'a>),
}

/// The settings that decide between Cloud Control and the API of a service.
#[derive(Clone, Debug)]
pub struct Routing {
    pub account: Account,
    pub region: Region,
    /// Whether direct calls are preferred where Cloud Control could make the call too. If it is false, a call goes to
    /// the service only if Cloud Control cannot make it.
    pub service_calls: bool,
}

/// A create, an update or a delete that is about to be sent.
#[derive(Clone, Copy)]
pub struct ProviderCall<'a> {
    pub operation: Operation,
    pub type_name: &'a ResourceType,
    pub identifier: &'a PhysicalId,
    /// The desired state, the patch, or the options of a delete.
    pub body: &'a Node,
    /// The recorded state of the resource to update or delete. It is `None` for a call about one part of a resource.
    pub state: Option<&'a ResourceState>,
}

/// Returns the provider that is responsible.
pub fn choose(subject: Subject<'_>) -> ProviderKind {
    match subject {
        Subject::Type(type_name) => {
            let no_properties = &Value::Null;
            for_planned_resource(type_name, no_properties)
        }
        Subject::Planned { state: Some(state), .. } if is_managed_by_cloudformation(state) => {
            ProviderKind::SingleResourceStack
        }
        Subject::Planned { type_name, properties, .. } => for_planned_resource(type_name, properties),
        Subject::Existing(state) => for_existing_resource(state),
        // A create makes a new resource, so the recorded state says nothing about it.
        Subject::Call(routing, call) if call.operation == Operation::Create => {
            for_call(routing, ProviderCall { state: None, ..call })
        }
        Subject::Call(routing, call) => for_call(routing, call),
    }
}

/// Whether CloudFormation manages the resource, in a single-resource stack or in the stack from which it was adopted.
/// It then stays with CloudFormation, even if it is a custom resource.
fn is_managed_by_cloudformation(state: &ResourceState) -> bool {
    state.stack().is_some()
}

/// Returns the provider that a plan names for a resource that CloudFormation does not manage yet. Its single calls may
/// still go directly to the service.
fn for_planned_resource(type_name: &ResourceType, properties: &Value) -> ProviderKind {
    if schema::is_custom(type_name) {
        ProviderKind::Custom
    } else if single_resource_stack::is_needed(type_name, properties) {
        ProviderKind::SingleResourceStack
    } else if direct_calls::lacks_cloud_control(type_name) {
        ProviderKind::Service
    } else if type_name.as_str() == NESTED {
        ProviderKind::Nested
    } else if schema::is_expanded(type_name) {
        ProviderKind::Expansion
    } else {
        ProviderKind::CloudControl
    }
}

/// Returns the provider of a resource on record. Unlike `for_planned_resource`, it never returns `Nested` or
/// `Expansion`: a nested stack and a type that cdkd deploys in parts get `CloudControl`.
fn for_existing_resource(state: &ResourceState) -> ProviderKind {
    // The record says whether the resource has a stack, and its type does not. cdkd would give some types a
    // single-resource stack, but another tool may have created the resource without one.
    if is_managed_by_cloudformation(state) {
        ProviderKind::SingleResourceStack
    } else if schema::is_custom(state.type_name()) {
        ProviderKind::Custom
    } else if direct_calls::lacks_cloud_control(state.type_name()) {
        ProviderKind::Service
    } else {
        ProviderKind::CloudControl
    }
}

/// Returns the provider of one call. Some calls go to the service even if `routing.service_calls` is false, because
/// Cloud Control cannot make them. An example is a delete with a final snapshot.
fn for_call(routing: &Routing, call: ProviderCall<'_>) -> ProviderKind {
    let is_in_cloudformation = call.state.is_some_and(is_managed_by_cloudformation);
    if schema::is_custom(call.type_name) && !is_in_cloudformation {
        return ProviderKind::Custom;
    }

    // A body with an unknown value has no stored form, and counts as null here.
    let body = call.body.stored().unwrap_or_default();
    if call.is_delete_with_options(&body) || call.is_hidden_from_cloud_control() {
        return ProviderKind::Service;
    }

    let allows_service = routing.service_calls && !call.rules_out_direct_call(&body);
    let states = States::new(call.operation, body, call.state);
    if is_in_cloudformation || single_resource_stack::is_needed(call.type_name, &states.desired) {
        return ProviderKind::SingleResourceStack;
    }

    let is_direct = allows_service && call.can_service_make_change(routing, &states);
    if is_direct || direct_calls::lacks_cloud_control(call.type_name) {
        ProviderKind::Service
    } else {
        ProviderKind::CloudControl
    }
}

impl ProviderCall<'_> {
    /// Whether the call is a delete with parameters that only the service's own API takes, such as a final snapshot.
    fn is_delete_with_options(&self, body: &Value) -> bool {
        self.operation == Operation::Delete && body[WITH_OPTIONS].is_object()
    }

    /// Whether Cloud Control would miss the resource, or change another one of its name (requirement P23). An example
    /// is a schedule outside of the default group.
    fn is_hidden_from_cloud_control(&self) -> bool {
        self.state.is_some_and(|state| facts(self.type_name).hidden_scope(state.properties()).is_some())
    }

    /// Whether the call has to go through Cloud Control, because it sends secrets or changes values that the record
    /// lacks. Direct calls never get secrets, and work only from the record.
    fn rules_out_direct_call(&self, body: &Value) -> bool {
        if !self.body.secrets().is_empty() {
            return true;
        }
        if self.operation != Operation::Update {
            return false;
        }
        let Some(state) = self.state else {
            // For example, the call updates the inline policy of one role, which is a part of an `AWS::IAM::Policy`. A
            // call for a part has no state, so the value that a `remove` takes away is not on record.
            return body
                .as_array()
                .is_some_and(|patch| patch.iter().any(|operation| operation["op"] == "remove"));
        };

        // A direct update may send unchanged properties again, and these may have secrets. The exception is a type for
        // which only the most common ("everyday") updates are direct calls, such as a new definition for a state
        // machine. Such an update sends only what has changed.
        let sends_only_patch = direct_calls::has_everyday_updates(self.type_name);
        let may_send_secrets = !sends_only_patch && !state.parsed_properties().secrets().is_empty();
        // After drift or a failed update, AWS may have other values than the record from which a direct call works.
        may_send_secrets || state.may_deviate()
    }

    /// Whether a direct call can make this change. The code of the call is asked for its first request, which is not
    /// sent. It answers `Next::ByCloudControl` instead if it does not support the change.
    fn can_service_make_change(&self, routing: &Routing, states: &States) -> bool {
        let read_task = task_for_read(
            &routing.account,
            &routing.region,
            self.type_name,
            self.identifier,
            &states.desired,
        );
        let task = Task { operation: self.operation, before: &states.before, ..read_task };
        let no_responses_yet = &[];
        direct_calls::next(&task, no_responses_yet) != Next::ByCloudControl
    }
}

/// Returns the schema of a type. For custom resources and expanded types, it has only the name of the type.
///
/// # Errors
/// Returns `UnsupportedResourceType` if no provider knows the type.
pub fn schema_of(type_name: &ResourceType) -> Result<Cow<'static, TypeSchema>> {
    if schema::is_expanded(type_name) || schema::is_custom(type_name) {
        return Ok(Cow::Owned(TypeSchema { type_name: type_name.to_owned(), ..TypeSchema::default() }));
    }
    schema::lookup(type_name).ok_or_else(|| unknown_type(type_name))
}

/// Returns the error for a type that does not exist.
pub fn unknown_type(type_name: &ResourceType) -> Error {
    let message = format!("cdkd cannot provision the type {type_name}");
    let hint = if type_name.starts_with("AWS::Serverless::") {
        format!("add `{SAM}` to the `Transform` of the template, with `stack.addTransform` in CDK")
    } else if let Some(similar_type) = nearest(type_name, schema::type_names()) {
        format!("did you mean `{similar_type}`?")
    } else {
        "the CloudFormation registry of this account and region has no such type; check its spelling, \
         and activate it in the registry if it is a third-party type"
            .to_owned()
    };
    Error::new(Code::UnsupportedResourceType, message).hint(hint).detail("type", type_name)
}
