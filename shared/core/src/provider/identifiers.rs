//! The identifiers by which providers know the resources on record.

use serde_json::Value;

use super::single_resource_stack;
use crate::name::{Account, Region};
use crate::resource_types::{ToolId, UNLOCATED_APPSYNC, facts};
use crate::schema;
use crate::services::deletes;
use crate::state::Row;

/// Returns the types and identifiers by which Cloud Control knows the resources of a row. If a resource was not created through
/// Cloud Control, its row has the physical id of CloudFormation or of the command line tool, which may differ from the identifier.
/// Rows before version 7 do not say how it was created.
pub fn identifiers(row: &Row) -> Vec<(String, String)> {
    let properties = row.properties();
    let current = |(type_name, identifier): (String, String)| {
        let identifier = schema::identifier_after_update(&type_name, identifier, properties);
        (type_name, identifier)
    };
    identifiers_on_record(row).into_iter().map(current).collect()
}

fn identifiers_on_record(row: &Row) -> Vec<(String, String)> {
    if !row.lists_parts()
        && let Some(parts) = schema::expand(row.resource_type(), row.properties())
    {
        return parts
            .into_iter()
            .filter_map(|part| Some((part.type_name.to_owned(), part.identifier?)))
            .collect();
    }
    if schema::is_expanded(row.resource_type()) {
        return row.cloud_control_resources();
    }
    let stack = row.stack();
    if stack.is_some() || single_resource_stack::is_made_by_cloudformation(row.resource_type()) {
        let known = match stack {
            Some(_) if single_resource_stack::handle(row.resource_type(), row.properties()).is_some() => None,
            Some(stack) => Some(vec![stack.to_owned()]),
            // The command line tool has made it.
            None => deletes::identifiers(row.resource_type(), row.physical_id(), row.properties()),
        };
        let type_name = || row.resource_type().to_owned();
        return known.into_iter().flatten().map(|identifier| (type_name(), identifier)).collect();
    }
    let model = row.model();
    if model.get("Id").is_none()
        && let Some(rule) = deletes::rule(row.resource_type(), row.physical_id(), row.properties())
    {
        return vec![(row.resource_type().to_owned(), rule)];
    }
    if let Some(arn) = unrecorded_arn(row, &model) {
        return vec![(row.resource_type().to_owned(), arn)];
    }
    if !row.is_by_cloud_control()
        && !facts(row.resource_type()).physical_id_is_identifier
        && let Some(schema) = schema::lookup(row.resource_type())
    {
        let identifier = tool_identifier(row)
            .or_else(|| schema::identifier(&schema, &row.model()))
            .or_else(|| schema::identifier_with(&schema, row.physical_id(), &row.model()));
        if let Some(identifier) = identifier {
            return vec![(row.resource_type().to_owned(), identifier)];
        }
    }
    row.cloud_control_resources()
}

/// Returns the identifier for Cloud Control if the physical id of a row has a form that only the command line tool uses, or is the
/// compound identifier itself.
pub(crate) fn tool_identifier(row: &Row) -> Option<String> {
    let (type_name, id) = (row.resource_type(), row.physical_id());
    let parts: Vec<&str> = id.split('|').collect();
    match facts(type_name).tool_id {
        Some(ToolId::Whole(identifier)) if parts.len() == 1 => identifier(id),
        Some(ToolId::Parts(count, identifier)) if parts.len() == count => {
            identifier(&parts, Some(row.properties()))
        }
        Some(ToolId::Unrelated) => schema::identifier(&schema::lookup(type_name)?, &row.model()),
        _ => {
            let schema = schema::lookup(type_name)?;
            schema::is_compound_identifier(&schema, id, &row.model()).then(|| id.to_owned())
        }
    }
}

/// Returns the ARN that Cloud Control wants, if the command line tool has not recorded it.
fn unrecorded_arn(row: &Row, model: &Value) -> Option<String> {
    let id = row.physical_id();
    let (attribute, arn) = facts(row.resource_type()).unrecorded_arn?(&id.split('|').collect::<Vec<_>>())?;
    (model.get(attribute).is_none() && !id.starts_with("arn:")).then_some(arn)
}

/// Returns an identifier with the region and the account, if it has `*` in their places.
pub fn located(identifier: &str, (account, region): (&Account, &Region)) -> String {
    let here = format!("arn:{}:appsync:{region}:{account}:", region.partition().name);
    identifier.replacen(UNLOCATED_APPSYNC, &here, 1)
}
