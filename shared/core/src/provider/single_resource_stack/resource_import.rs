//! Describes an existing resource to CloudFormation, so that a stack can import it. Start at [`template_of_import`] and
//! [`import_of`].

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{id_in_stack, without_resource_attributes};
use crate::address::ResourceAddress;
use crate::provider::identifiers;
use crate::schema;
use crate::state::ResourceState;

/// Returns the template with which CloudFormation imports an existing resource. An import cannot add outputs, and
/// requires a deletion policy. An update then gives the stack the result of [`template`](super::template()).
pub fn template_of_import(address: &ResourceAddress, state: &ResourceState) -> Value {
    let mut resource = imported_resource(state);
    // The stack may never get another template, and deleting it still has to delete the resource.
    resource["DeletionPolicy"] = json!("Delete");
    json!({ "Resources": { id_in_stack(address, state): resource } })
}

/// Returns the definition of a resource in a template for an import. A release keeps its `DeletionPolicy: Retain`,
/// and `template_of_import` overwrites it.
pub(crate) fn imported_resource(state: &ResourceState) -> Value {
    let type_name = state.type_name();
    let properties = without_resource_attributes(type_name, state.properties().clone());
    json!({ "Type": type_name, "DeletionPolicy": "Retain", "Properties": properties })
}

/// A resource that CloudFormation imports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ImportedResource {
    pub logical_id: String,
    pub type_name: String,
    /// The properties that identify the resource, with their values.
    pub identifier: IndexMap<String, String>,
}

/// Returns what tells CloudFormation which resource it shall import. Returns `None` if its identifier is not known.
pub fn import_of(address: &ResourceAddress, state: &ResourceState) -> Option<ImportedResource> {
    Some(ImportedResource {
        logical_id: id_in_stack(address, state),
        type_name: state.type_name().to_string(),
        identifier: identifier_by_name(state)?,
    })
}

/// Returns the properties that identify a resource, with their values, such as `{"BucketName": "files"}`. Returns
/// `None` if Cloud Control does not support the type, or if the identifier lacks the value of one of these properties.
pub(crate) fn identifier_by_name(state: &ResourceState) -> Option<IndexMap<String, String>> {
    let schema = schema::lookup(state.type_name()).filter(|schema| schema.provisionable())?;
    // A resource of several parts has no single identifier.
    let [(_, identifier)] = identifiers(state).try_into().ok()?;
    let names = schema.primary_identifier.iter().map(ToString::to_string);
    let values_by_name: IndexMap<String, String> =
        names.zip(schema.split_identifier(&identifier).map(str::to_owned)).collect();
    (values_by_name.len() == schema.primary_identifier.len()).then_some(values_by_name)
}
