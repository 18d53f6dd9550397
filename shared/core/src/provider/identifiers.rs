//! The identifiers by which providers know the resources on record.

use serde_json::Value;

use super::single_resource_stack;
use crate::name::{Account, PhysicalId, Region, ResourceType};
use crate::resource_types::{ToolId, UNLOCATED_APPSYNC, facts};
use crate::schema::{self, TypeSchema};
use crate::services::{self, deletes};
use crate::state::ResourceState;
use crate::value::MASK;

/// Returns the types and identifiers by which Cloud Control knows the resources of a resource state. If a resource was
/// not created through Cloud Control, its state has the physical id of CloudFormation or of the command line tool,
/// which may differ from the identifier. Resource states before version 7 do not say how it was created.
pub fn identifiers(state: &ResourceState) -> Vec<(ResourceType, PhysicalId)> {
    let properties = state.properties();
    let current = |(type_name, identifier): (ResourceType, PhysicalId)| {
        let identifier = schema::identifier_after_update(&type_name, identifier.into(), properties);
        (type_name, identifier.into())
    };
    identifiers_on_record(state).into_iter().map(current).collect()
}

/// Returns the identifier by which a resource is read whose physical id is what `Ref` returns.
pub(crate) fn identifier_of_adopted(
    schema: &TypeSchema,
    account: &Account,
    region: &Region,
    physical_id: &PhysicalId,
    properties: &Value,
) -> Option<PhysicalId> {
    services::identifier_of_only_way(&schema.type_name, physical_id, properties)
        .or_else(|| schema::identifier_of_reference(schema, account, region, physical_id, properties))
        .map(Into::into)
}

fn identifiers_on_record(state: &ResourceState) -> Vec<(ResourceType, PhysicalId)> {
    let type_name = state.type_name();
    let physical_id = state.id();
    let properties = state.properties();
    if !state.lists_parts()
        && let Some(parts) = schema::expand(type_name, properties)
    {
        let parts = parts.into_iter();
        return parts.filter_map(|part| Some((part.type_name.into(), part.identifier?.into()))).collect();
    }
    if schema::is_expanded(type_name) {
        return state.cloud_control_parts();
    }
    let stack = state.stack();
    if stack.is_some() || single_resource_stack::is_made_by_cloudformation(type_name) {
        let known = match stack {
            Some(_) if single_resource_stack::is_in_stack_of_handle(state) => None,
            Some(stack) => Some(vec![stack.to_owned()]),
            // The command line tool has made it.
            None => deletes::identifiers(type_name, physical_id, properties),
        };
        return known
            .into_iter()
            .flatten()
            .map(|identifier| (type_name.to_owned(), identifier.into()))
            .collect();
    }
    let model = state.model();
    if model.get("Id").is_none()
        && let Some(rule) = deletes::rule(type_name, physical_id, properties)
    {
        return vec![(type_name.to_owned(), rule.into())];
    }
    if let Some(arn) = unrecorded_arn(state, &model) {
        return vec![(type_name.to_owned(), arn.into())];
    }
    if !state.is_by_cloud_control()
        && !facts(type_name).migration.physical_id_is_identifier
        && let Some(schema) = schema::lookup(type_name)
        && let Some(identifier) = tool_identifier(state)
            .or_else(|| schema::identifier(&schema, &model).map(Into::into))
            .or_else(|| schema::identifier_with(&schema, physical_id, &model).map(Into::into))
    {
        return vec![(type_name.to_owned(), identifier)];
    }
    state.cloud_control_parts()
}

/// Returns the identifier for Cloud Control if the physical id of a resource state has a form that only the command
/// line tool uses, or is the compound identifier itself.
pub(crate) fn tool_identifier(state: &ResourceState) -> Option<PhysicalId> {
    let type_name = state.type_name();
    let id = state.id();
    let parts: Vec<&str> = id.split('|').collect();
    match facts(type_name).migration.tool_id {
        Some(ToolId::Whole(identifier)) if parts.len() == 1 => identifier(id).map(Into::into),
        Some(ToolId::Parts(count, identifier)) if parts.len() == count => {
            identifier(&parts, Some(state.properties())).map(Into::into)
        }
        Some(ToolId::Unrelated) => {
            schema::identifier(&*schema::lookup(type_name)?, &state.model()).map(Into::into)
        }
        _ if parts.len() == 1 => None,
        _ => {
            let schema = schema::lookup(type_name)?;
            schema::is_compound_identifier(&schema, id, &state.model()).then(|| id.to_owned())
        }
    }
}

/// Returns the ARN that Cloud Control wants, if the command line tool has not recorded it.
fn unrecorded_arn(state: &ResourceState, model: &Value) -> Option<String> {
    let id = state.id();
    let (attribute, arn) =
        facts(state.type_name()).migration.unrecorded_arn?(&id.split('|').collect::<Vec<_>>())?;
    (model.get(attribute).is_none() && !id.starts_with("arn:")).then_some(arn)
}

/// Returns an identifier with the region and the account, if it has `*` or masks in their places.
pub fn located(identifier: &PhysicalId, account: &Account, region: &Region) -> PhysicalId {
    let here = format!("arn:{}:appsync:{region}:{account}:", region.partition().name);
    let identifier = identifier.replacen(UNLOCATED_APPSYNC, &here, 1);
    if !identifier.starts_with("arn:") {
        return identifier.into();
    }

    let parts = identifier.split(':').enumerate().map(|part| match part {
        (3, MASK) => region.as_str(),
        (4, MASK) => account.as_str(),
        (_, other) => other,
    });
    parts.collect::<Vec<_>>().join(":").into()
}
