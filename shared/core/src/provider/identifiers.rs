//! Converts the physical id in a state record to the *identifier* by which Cloud Control finds the resource.
//!
//! The two can differ if Cloud Control has not created the resource:
//!
//! | created by | form of the physical id | converted by |
//! |---|---|---|
//! | Cloud Control | the identifier | nothing |
//! | CloudFormation | what `Ref` returns | `identifier_of_adopted` in the adoption, later `converted_identifier` |
//! | the command line tool | often a form of its own | `unrecorded_identifier`, or else `converted_identifier` |
//!
//! The command line tool is go-to-k/cdkd, whose records cdkd takes over. For example, it records a Glue table as
//! `database|table`, while Cloud Control wants `catalog|database|table`.

use serde_json::Value;

use super::single_resource_stack;
use crate::direct_calls::{self, deletes};
use crate::name::{Account, PhysicalId, Region, ResourceType};
use crate::resource_types::{ToolId, UNLOCATED_APPSYNC, facts};
use crate::schema::{self, TypeSchema};
use crate::state::ResourceState;
use crate::value::MASK;

/// Returns the type and the identifier of each physical resource of a state. Most states have one, but an
/// `AWS::IAM::Policy` has one per role. A resource in a single-resource stack has the name of that stack as its
/// identifier.
pub fn identifiers(state: &ResourceState) -> Vec<(ResourceType, PhysicalId)> {
    let mut identifiers = Vec::new();
    for (type_name, recorded) in identifiers_on_record(state) {
        let current = schema::identifier_after_update(&type_name, recorded.into(), state.properties());
        identifiers.push((type_name, current.into()));
    }
    identifiers
}

/// Returns the identifier of a resource that CloudFormation has created, from the physical id that `Ref` returns.
pub(crate) fn identifier_of_adopted(
    schema: &TypeSchema,
    account: &Account,
    region: &Region,
    physical_id: &PhysicalId,
    properties: &Value,
) -> Option<PhysicalId> {
    direct_calls::identifier_without_cloud_control(&schema.type_name, physical_id, properties)
        .or_else(|| schema::identifier_of_reference(schema, account, region, physical_id, properties))
        .map(Into::into)
}

/// Returns the identifiers as they follow from the recorded physical id. An update may have changed an identifier
/// since that id was recorded, which [`identifiers`] takes into account.
fn identifiers_on_record(state: &ResourceState) -> Vec<(ResourceType, PhysicalId)> {
    let type_name = state.type_name();
    let properties = state.properties();

    // An *expanded* resource consists of parts, as an `AWS::IAM::Policy` consists of one inline policy per role. If
    // another tool has created it, the record does not list the parts, and they follow from the properties.
    if !state.lists_parts()
        && let Some(parts) = schema::expand(type_name, properties)
    {
        let parts = parts.into_iter();
        return parts.filter_map(|part| Some((part.type_name.into(), part.identifier?.into()))).collect();
    }
    // If cdkd has created it, the record lists its parts.
    if schema::is_expanded(type_name) {
        return state.cloud_control_parts();
    }

    let is_managed_by_cloudformation = state.stack().is_some();
    if is_managed_by_cloudformation || single_resource_stack::is_made_by_cloudformation(type_name) {
        let identifiers = identifiers_outside_cloud_control(state).into_iter();
        return identifiers.map(|identifier| (type_name.to_owned(), identifier.into())).collect();
    }

    // The model has the recorded properties and attributes.
    let model = state.model();
    if let Some(identifier) = unrecorded_identifier(state, &model) {
        return vec![(type_name.to_owned(), identifier)];
    }
    if !is_physical_id_known_as_identifier(state)
        && let Some(identifier) = converted_identifier(state, &model)
    {
        return vec![(type_name.to_owned(), identifier)];
    }
    // The physical id is the identifier, or nothing better is known. A state that lists no parts is its own only part,
    // so this returns its type and its physical id.
    state.cloud_control_parts()
}

/// Returns the identifiers of a resource that CloudFormation manages, or whose type only CloudFormation supports.
/// Normally that is the name of its stack.
fn identifiers_outside_cloud_control(state: &ResourceState) -> Vec<String> {
    match state.stack() {
        // A wait condition is deleted with the stack of its handle, and has no physical resource of its own.
        Some(_) if single_resource_stack::is_in_stack_of_handle(state) => Vec::new(),
        Some(stack) => vec![stack.to_owned()],
        // The command line tool has made the resource without a stack. Its identifiers are those that a direct delete needs.
        None => deletes::identifiers(state.type_name(), state.id(), state.properties()).unwrap_or_default(),
    }
}

/// Returns a substitute for an id or an ARN that the command line tool has not recorded, or `None` for other resources.
fn unrecorded_identifier(state: &ResourceState, model: &Value) -> Option<PhysicalId> {
    // A security group rule without a recorded id is identified by its properties instead.
    if model.get("Id").is_none()
        && let Some(rule) = deletes::rule_identifier(state.type_name(), state.id(), state.properties())
    {
        return Some(rule.into());
    }
    // Some ARNs are missing too, such as that of an AppSync data source.
    unrecorded_arn(state, model).map(Into::into)
}

/// Whether the physical id is known to need no conversion. A record before version 7 does not say which API has created
/// a resource, so `is_by_cloud_control` is false for it, and only the type can tell.
fn is_physical_id_known_as_identifier(state: &ResourceState) -> bool {
    state.is_by_cloud_control() || facts(state.type_name()).migration.physical_id_is_identifier
}

/// Works out the identifier of a resource whose physical id may have another form. Returns `None` if that fails.
fn converted_identifier(state: &ResourceState, model: &Value) -> Option<PhysicalId> {
    let schema = schema::lookup(state.type_name())?;
    if let Some(identifier) = tool_identifier(state) {
        return Some(identifier);
    }
    // The model may have all parts of the identifier. Otherwise the physical id has to supply what is missing.
    schema::identifier(&schema, model)
        .or_else(|| schema::identifier_from_physical_id_and_model(&schema, state.id(), model))
        .map(Into::into)
}

/// Returns the identifier for Cloud Control if the physical id of a resource state has a form that only the command
/// line tool uses, or is the compound identifier itself.
pub(crate) fn tool_identifier(state: &ResourceState) -> Option<PhysicalId> {
    let type_name = state.type_name();
    let id = state.id();
    let parts: Vec<&str> = id.split('|').collect();
    // `tool_id` describes the form that the tool uses for a type:
    // - `Whole` is a single value, such as the ARN of a CloudTrail trail, of which Cloud Control wants the name.
    // - `Parts` is a fixed number of values, such as `database|table`.
    // - `Unrelated` does not contain the identifier, such as the name of a CodeCommit repository, whose id Cloud
    //   Control wants. The identifier then comes from the recorded properties and attributes.
    match facts(type_name).migration.tool_id {
        Some(ToolId::Whole(convert)) if parts.len() == 1 => convert(id).map(Into::into),
        Some(ToolId::Parts(count, convert)) if parts.len() == count => {
            convert(&parts, Some(state.properties())).map(Into::into)
        }
        Some(ToolId::Unrelated) => {
            let schema = schema::lookup(type_name)?;
            schema::identifier(&schema, &state.model()).map(Into::into)
        }
        // No form of the tool fits. Only an id with several parts can be the compound identifier itself.
        _ if parts.len() == 1 => None,
        _ => {
            let schema = schema::lookup(type_name)?;
            schema::is_compound_identifier(&schema, id, &state.model()).then(|| id.to_owned())
        }
    }
}

/// Returns the ARN that Cloud Control wants, if the command line tool has not recorded it, neither as an attribute nor
/// as the physical id. The ARN is built from the parts of the physical id.
fn unrecorded_arn(state: &ResourceState, model: &Value) -> Option<String> {
    let id = state.id();
    let arn_from_id_parts = facts(state.type_name()).migration.unrecorded_arn?;
    let id_parts: Vec<&str> = id.split('|').collect();
    let (attribute, arn) = arn_from_id_parts(&id_parts)?;

    let is_recorded = model.get(attribute).is_some() || id.starts_with("arn:");
    if is_recorded { None } else { Some(arn) }
}

/// Fills in the region and the account of an ARN that was recorded with masks in their places, or as `arn:aws:appsync:*:*:…`.
pub fn with_account_and_region(identifier: &PhysicalId, account: &Account, region: &Region) -> PhysicalId {
    let located_prefix = format!("arn:{}:appsync:{region}:{account}:", region.partition().name);
    let identifier = identifier.replacen(UNLOCATED_APPSYNC, &located_prefix, 1);
    if !identifier.starts_with("arn:") {
        return identifier.into();
    }

    // The region and the account are the fields 3 and 4 of an ARN.
    let parts = identifier.split(':').enumerate().map(|part| match part {
        (3, MASK) => region.as_str(),
        (4, MASK) => account.as_str(),
        (_, other) => other,
    });
    parts.collect::<Vec<_>>().join(":").into()
}
