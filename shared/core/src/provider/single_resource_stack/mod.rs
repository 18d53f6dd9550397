//! Builds the template, the name and the outputs of a *single-resource stack*: a CloudFormation stack that contains
//! just one resource.
//!
//! cdkd uses such a stack if Cloud Control does not support the type, or if the resource needs a feature of
//! CloudFormation, such as an `UpdatePolicy` or a macro. The outputs of the stack give cdkd the values of `Ref` and
//! `Fn::GetAtt`. cdkd keeps resource attributes such as `UpdatePolicy` among the properties, and this module moves them
//! back.
//!
//! In this module, a *resource attribute* is a setting such as `UpdatePolicy`, and a plain *attribute* is a value of `Fn::GetAtt`.
//! A *mark* is the value of the tag `cdkd:token`, which identifies one create.
//!
//! Start at [`is_needed`] and [`template()`]. The parts are:
//!
//! - `outputs` builds and reads the outputs.
//! - `wait_conditions` adds a wait condition to the stack of its handle.
//! - `resource_import` describes an existing resource that CloudFormation imports.
//! - `drift` undoes changes and deletes that somebody has made by hand.
//!
//! Sources: AWS CloudFormation User Guide, "Resource attribute reference", and API Reference, `CreateStack`, `Stack`.

use serde_json::{Value, json};

pub use self::drift::{drift_revert_patch, properties_after_manual_delete, properties_to_recreate};
pub(crate) use self::outputs::secret_attribute;
pub use self::outputs::{REFERENCE, read_outputs, without_refused_output};
use self::outputs::{StackOutputs, build_outputs};
pub use self::resource_import::{ImportedResource, import_of, template_of_import};
pub(crate) use self::resource_import::{identifier_by_name, imported_resource};
pub use self::wait_conditions::{is_in_stack_of_handle, wait_handle_url, with_wait_condition};
use crate::address::ResourceAddress;
use crate::direct_calls::{self, deletes};
use crate::error::{Code, Error, Result};
use crate::name::{PhysicalId, ResourceType, StackName};
use crate::resource_types::facts;
use crate::schema::{self, TypeSchema};
use crate::state::ResourceState;
use crate::state::tree::NESTED;
use crate::template::cloudformation_only::{
    self, APPLICATION, ATTRIBUTES, STACK_NAME, STACK_PREFIX, TRANSFORM,
};

mod drift;
mod outputs;
mod resource_import;
mod wait_conditions;

/// Whether an identifier is the name of a single-resource stack. The resource's type cannot tell, because Cloud Control
/// may support it by now.
pub fn is_name(identifier: &PhysicalId) -> bool {
    identifier.starts_with(STACK_PREFIX)
}

/// Whether a resource needs a single-resource stack, because of its type or because `properties` has a resource
/// attribute that only CloudFormation understands.
pub fn is_needed(type_name: &ResourceType, properties: &Value) -> bool {
    is_made_by_cloudformation(type_name) || cloudformation_only::has_copied_attributes(type_name, properties)
}

/// Refuses a resource that CloudFormation would refuse in the middle of a run.
///
/// # Errors
/// Returns `UnsupportedResourceType`.
pub(crate) fn check_limits(type_name: &ResourceType, desired: &Value) -> Result<()> {
    // AWS CloudFormation User Guide, "Quotas". Some kilobytes are left for the rest of the template.
    let error = if desired.to_string().len() > 1_000_000 {
        let message = format!(
            "the properties of this {type_name} are longer than 1,000,000 bytes, which is \
             CloudFormation's limit"
        );
        Error::new(Code::UnsupportedResourceType, message).hint("move the long part into a file in S3")
    } else if let Some(name) = fixed_stack_name(type_name, desired).filter(|name| name.len() > 128) {
        let message = format!(
            "cdkd deploys this {type_name} through a CloudFormation stack of its own, whose name would \
             be longer than 128 letters: {name}"
        );
        Error::new(Code::UnsupportedResourceType, message).hint("give the construct a shorter id")
    } else {
        return Ok(());
    };
    Err(error.detail("type", type_name))
}

/// Whether only CloudFormation can make resources of this type, because neither Cloud Control nor another provider of
/// cdkd supports it.
pub fn is_made_by_cloudformation(type_name: &ResourceType) -> bool {
    let is_made_only_by_direct_calls = direct_calls::lacks_cloud_control(type_name);
    let has_other_provider = type_name == NESTED
        || schema::is_custom(type_name)
        || schema::is_expanded(type_name)
        || is_made_only_by_direct_calls;
    !has_other_provider && schema::lookup(type_name).is_some_and(|schema| !schema.provisionable())
}

/// Whether a resource that another tool has created leaves nothing to delete in AWS, such as a wait condition handle. A
/// new one can simply take its place.
pub(crate) fn leaves_nothing_to_delete(
    type_name: &ResourceType,
    physical_id: &PhysicalId,
    properties: &Value,
) -> bool {
    is_made_by_cloudformation(type_name)
        && deletes::identifiers(type_name, physical_id, properties)
            .is_some_and(|to_delete| to_delete.is_empty())
}

/// Whether a resource has to [stay](crate::references::unadopted) in its CloudFormation stack during an adoption. A
/// later release could not give it back, because CloudFormation cannot import it. That holds for:
///
/// - a type that Cloud Control does not support, unless the resource leaves nothing in AWS, like a wait condition
///   handle
/// - a type that can be neither imported nor created a second time, such as `Custom::CrossRegionExportWriter`
/// - a resource that needs a macro
pub(crate) fn is_unadoptable(type_name: &ResourceType, physical_id: &PhysicalId, properties: &Value) -> bool {
    let exists_without_cloud_control =
        is_made_by_cloudformation(type_name) && !leaves_nothing_to_delete(type_name, physical_id, properties);
    exists_without_cloud_control
        || direct_calls::lacks_cloud_control(type_name)
        || facts(type_name).migration.is_created_once
        || has_macro(properties)
}

/// Whether a macro of CloudFormation makes a nested stack for a resource with these properties.
pub fn has_macro(properties: &Value) -> bool {
    properties[TRANSFORM].as_str().is_some_and(cloudformation_only::is_supported_macro)
}

/// Returns the fixed name of the single-resource stack, if it has one. It has one if scripts on EC2 instances name the
/// stack, as `cfn-signal --stack` does. cdkd keeps that name in the property `StackName`. Any other stack gets its name
/// from [`name`].
pub fn fixed_stack_name<'p>(type_name: &ResourceType, properties: &'p Value) -> Option<&'p str> {
    if cloudformation_only::may_have_attributes(type_name) { properties[STACK_NAME].as_str() } else { None }
}

/// Returns the name of the single-resource stack for a resource of `stack`. `mark` distinguishes it from the stacks of
/// earlier resources.
pub fn name(stack: &StackName, address: &ResourceAddress, mark: &str) -> String {
    // The name of a stack has at most 128 characters, so each of the two parts is cut to 45.
    let name_part = |text: &str| -> String {
        text.chars().filter(|letter| letter.is_ascii_alphanumeric() || *letter == '-').take(45).collect()
    };
    format!("{STACK_PREFIX}{}-{}-{mark}", name_part(stack.as_str()), name_part(&address.logical_id()))
}

/// Returns the logical id of a resource in its single-resource stack. It stays the same when the app renames the
/// resource, because CloudFormation would replace a resource whose logical id changes.
fn id_in_stack(address: &ResourceAddress, state: &ResourceState) -> String {
    state.cdkd_metadata().id_in_stack.get().cloned().unwrap_or_else(|| address.logical_id().into())
}

/// Records the logical id that a resource has in its single-resource stack, before the resource is renamed in the app.
pub(crate) fn keep_id_in_stack(address: &ResourceAddress, state: &mut ResourceState) {
    if state.stack().is_some() {
        let id = id_in_stack(address, state);
        state.change_cdkd_metadata(|metadata| metadata.id_in_stack.set(Some(id)));
    }
}

/// Returns the template of the single-resource stack. In short, that of a database cluster looks like this:
///
/// ```text
/// Description: cdkd changes and deletes this stack together with Shop, … It was made by the request 0a1b.
/// Resources:
///   Db: {Type: AWS::DocDB::DBCluster, Properties: {…}, UpdateReplacePolicy: Snapshot}
/// Outputs:
///   Reference: {Value: {Ref: Db}}
///   Endpoint: {Value: {Fn::GetAtt: [Db, Endpoint]}}
/// ```
pub fn template(
    schema: &TypeSchema,
    stack: &StackName,
    address: &ResourceAddress,
    state: &ResourceState,
    properties: &Value,
) -> Value {
    let logical_id = id_in_stack(address, state);

    let StackOutputs { by_name: outputs, secret_resources } =
        build_outputs(schema, stack, &logical_id, properties);

    let mut template = json!({
        "Description": format!(
            "cdkd changes and deletes this stack together with {stack}, to which `{logical_id}` belongs. {}",
            made_by_sentence(state.token().unwrap_or_default())
        ),
    });

    let mut resource = json!({ "Type": schema.type_name, "Properties": properties });
    if let Some(policy) = state.update_replace_policy() {
        resource["UpdateReplacePolicy"] = json!(policy);
    }
    if cloudformation_only::has_copied_attributes(&schema.type_name, properties) {
        move_resource_attributes(&mut resource, &mut template);
    }

    let mut resources = secret_resources;
    resources.insert(logical_id, resource);
    template["Resources"] = Value::Object(resources);
    template["Outputs"] = Value::Object(outputs);
    template
}

/// Moves resource attributes such as `UpdatePolicy` from the properties to the resource, and a transform to the top of the template.
fn move_resource_attributes(resource: &mut Value, template: &mut Value) {
    remove_property(resource, STACK_NAME);
    for name in ATTRIBUTES {
        let Some(attribute) = remove_property(resource, name) else { continue };
        if name == TRANSFORM {
            template[name] = attribute;
        } else {
            resource[name] = attribute;
        }
    }
}

fn remove_property(resource: &mut Value, name: &str) -> Option<Value> {
    resource["Properties"].as_object_mut()?.shift_remove(name)
}

/// Returns the ARN of the nested stack that CloudFormation has made of a resource. Its outputs are attributes of the resource.
pub fn nested_stack<'a>(type_name: &ResourceType, attributes: &'a Value) -> Option<&'a str> {
    if type_name == APPLICATION { attributes[REFERENCE].as_str() } else { None }
}

/// Removes the resource attributes, such as `UpdatePolicy`, that cdkd keeps among the properties.
pub(crate) fn without_resource_attributes(type_name: &ResourceType, mut properties: Value) -> Value {
    if cloudformation_only::may_have_attributes(type_name)
        && let Some(properties) = properties.as_object_mut()
    {
        properties.retain(|name, _| !is_resource_attribute(name));
    }
    properties
}

fn is_resource_attribute(name: &str) -> bool {
    ATTRIBUTES.contains(&name) || name == STACK_NAME
}

/// Returns the sentence by which a stack's description identifies the create that has made it. `mark` is the value of
/// `cdkd:token`.
pub fn made_by_sentence(mark: &str) -> String {
    format!("It was made by the request {mark}.")
}

#[cfg(test)]
mod tests;
