//! Builds the template, the name and the outputs of a *single-resource stack*: a CloudFormation stack that contains
//! just one resource.
//!
//! cdkd uses such a stack if Cloud Control does not support the type, or if the resource needs a feature of
//! CloudFormation, such as an `UpdatePolicy` or a macro. The outputs of the stack give cdkd the values of `Ref` and
//! `Fn::GetAtt`. cdkd keeps resource attributes such as `UpdatePolicy` among the properties, and this module moves them
//! back.
//!
//! In this file, a *resource attribute* is a setting such as `UpdatePolicy`, and a plain *attribute* is a value of `Fn::GetAtt`.
//! A *mark* is the value of the tag `cdkd:token`, which identifies one create.
//!
//! Sources: AWS CloudFormation User Guide, "Resource attribute reference", and API Reference, `CreateStack`, `Stack`.

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::identifiers;
use crate::address::ResourceAddress;
use crate::direct_calls::{self, deletes};
use crate::error::{Code, Error, Result};
use crate::name::{PhysicalId, ResourceType, StackName};
use crate::references::unadopted::Address;
use crate::resource_types::facts;
use crate::schema::{self, TypeSchema, patched_property};
use crate::state::ResourceState;
use crate::state::tree::NESTED;
use crate::template::cloudformation_only::{
    self, APPLICATION, ATTRIBUTES, STACK_NAME, STACK_PREFIX, TRANSFORM, WAIT_CONDITION,
};
use crate::value::{MASK, Secret};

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

/// The name of the output, and of the attribute, that has the value of `Ref`. It cannot be called `Ref`, because
/// CloudFormation would take the outputs for a call of that function.
pub const REFERENCE: &str = "Reference";
/// The output with what `Ref` returns for a wait condition, which may be in the stack of its handle.
const WAIT_CONDITION_REFERENCE: &str = "ConditionReference";
/// The read-only properties that schemas list as the identifiers of types without handlers. `Fn::GetAtt` cannot read them.
const UNREADABLE_IDENTIFIERS: [&str; 2] = ["Id", "StackId"];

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

/// Returns the URL of the handle at which a wait condition looks for signals, or `None` for any other resource.
///
/// CloudFormation accepts a handle only from the condition's own stack. So a wait condition gets no stack of its own.
/// It is added to the single-resource stack of its handle, and is deleted with that stack.
pub fn wait_handle_url<'p>(type_name: &ResourceType, properties: &'p Value) -> Option<&'p str> {
    if type_name == WAIT_CONDITION { properties["Handle"].as_str() } else { None }
}

/// Whether a resource is a wait condition that is deleted with the single-resource stack of its handle. That is false
/// for a wait condition that an adoption has left in the app's CloudFormation stack.
pub fn is_in_stack_of_handle(state: &ResourceState) -> bool {
    wait_handle_url(state.type_name(), state.properties()).is_some() && Address::from_state(state).is_none()
}

/// Adds a wait condition to the template of its handle. `mark` makes the logical id unique, because CloudFormation
/// cannot update an earlier wait condition.
pub fn with_wait_condition(mut handle_template: Value, condition_template: &Value, mark: &str) -> Value {
    let resources = condition_template["Resources"].as_object().into_iter().flatten();
    let mut outputs = condition_template["Outputs"].clone();
    let mut added_resources = Map::new();

    for (logical_id, condition) in resources {
        let unique_logical_id = format!("{logical_id}{mark}");
        point_outputs_at(&mut outputs, &unique_logical_id);
        added_resources.insert(unique_logical_id, condition.clone());
    }

    extend_section(&mut handle_template["Resources"], Value::Object(added_resources));
    extend_section(&mut handle_template["Outputs"], outputs);
    handle_template
}

/// Makes the `Fn::GetAtt` or `Ref` of each output refer to `logical_id`.
fn point_outputs_at(outputs: &mut Value, logical_id: &str) {
    let Some(outputs) = outputs.as_object_mut() else { return };
    for output in outputs.values_mut() {
        match output["Value"].get_mut("Fn::GetAtt") {
            Some(get_att_arguments) => get_att_arguments[0] = json!(logical_id),
            None => output["Value"]["Ref"] = json!(logical_id),
        }
    }
}

fn extend_section(section: &mut Value, additions: Value) {
    if let (Some(entries), Value::Object(additions)) = (section.as_object_mut(), additions) {
        entries.extend(additions);
    }
}

/// Returns the name of the output with what `Ref` returns.
fn reference_output(type_name: &ResourceType) -> &'static str {
    if type_name == WAIT_CONDITION { WAIT_CONDITION_REFERENCE } else { REFERENCE }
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

/// The outputs of a single-resource stack, with the secrets in Secrets Manager to which some of them refer.
struct StackOutputs {
    by_name: Map<String, Value>,
    secret_resources: Map<String, Value>,
}

/// Returns the outputs with the values of `Ref` and `Fn::GetAtt`. If Cloud Control can read the attributes, only `Ref` is an output,
/// because a stack fails if an output asks for an attribute that has no value yet.
///
/// Everybody who may describe the stack sees its outputs. So an attribute that is a secret is stored in Secrets Manager, and the
/// output has the ARN of that secret.
fn build_outputs(
    schema: &TypeSchema,
    stack: &StackName,
    logical_id: &str,
    properties: &Value,
) -> StackOutputs {
    let mut outputs = Map::new();
    // For an `AWS::AppSync::ApiKey`, `Ref` returns a text that contains the key, and no output may show that.
    let has_credential_in_id = facts(&schema.type_name).identifier.parent_of_credential.is_some();
    if !has_credential_in_id {
        let reference = json!({ "Value": { "Ref": logical_id } });
        outputs.insert(reference_output(&schema.type_name).to_owned(), reference);
    }

    let mut secret_resources = Map::new();
    let can_cloud_control_read = schema.provisionable();
    for (output_name, attribute) in output_and_attribute_names(schema) {
        if can_cloud_control_read || !has_get_att_attribute(schema, properties, &attribute) {
            continue;
        }

        let mut value = json!({ "Fn::GetAtt": [logical_id, attribute] });
        if is_secret(&schema.type_name, &attribute) {
            let secret_logical_id = format!("{logical_id}{output_name}");
            let description = format!("{attribute} of {logical_id} in the stack {stack}");
            let secret_properties = json!({ "Description": description, "SecretString": value });
            let secret = json!({ "Type": "AWS::SecretsManager::Secret", "Properties": secret_properties });
            secret_resources.insert(secret_logical_id.clone(), secret);
            value = json!({ "Ref": secret_logical_id });
        }
        outputs.insert(output_name, json!({ "Value": value }));
    }
    StackOutputs { by_name: outputs, secret_resources }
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

/// Returns the template with which CloudFormation imports an existing resource. An import cannot add outputs, and
/// requires a deletion policy. An update then gives the stack the result of [`template`].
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

/// Returns the properties to put on record for a resource that somebody has deleted by hand, while its stack still
/// exists.
///
/// The updatable properties are dropped, so that the next deploy sees a change and makes the resource again. The
/// create-only properties and the resource attributes remain, so that this change is an update and no replacement.
///
/// Returns `None` if the new resource would get another identifier.
pub fn properties_after_manual_delete(schema: &TypeSchema, mut properties: Value) -> Option<Value> {
    if facts(&schema.type_name).cloudformation.is_made_again_with_new_id {
        return None;
    }
    let is_create_only = |name: &str| schema.create_only.iter().any(|path| path.top() == name);
    properties.as_object_mut()?.retain(|name, _| is_create_only(name) || is_resource_attribute(name));
    Some(properties)
}

/// Returns the properties with which a resource that somebody has deleted is made again under the same identifier.
/// The identifier goes into the property that names the resource, such as `AutoScalingGroupName`. A read-only
/// identifier, such as the ARN of a Lambda alias, is left to AWS.
pub fn properties_to_recreate(schema: &TypeSchema, properties: Value, identifier: &PhysicalId) -> Value {
    let mut properties = without_resource_attributes(&schema.type_name, properties);
    for path in schema.primary_identifier.iter().filter(|path| !schema.read_only.contains(path)) {
        properties[path.top()] = json!(identifier);
    }
    properties
}

/// Returns the patch with which Cloud Control reverts drift of the `live` resource. CloudFormation would not revert the
/// drift, because it does nothing while its template stays the same.
///
/// The result has the operations of `patch` that would change the live resource. Operations on resource attributes and
/// on the settings of a macro are left out, because only CloudFormation understands them.
pub fn drift_revert_patch(patch: &Value, live: &Value) -> Value {
    let operations = patch.as_array().into_iter().flatten();
    operations.filter(|operation| reverts_drift(operation, live)).cloned().collect()
}

fn reverts_drift(operation: &Value, live: &Value) -> bool {
    let Some(property) = patched_property(operation) else { return false };
    if is_resource_attribute(&property) || cloudformation_only::is_for_macro(&property) {
        return false;
    }
    live.get(&property) != operation.get("value")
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

/// Returns the sentence by which a stack's description identifies the create that has made it. `mark` is the value of
/// `cdkd:token`.
pub fn made_by_sentence(mark: &str) -> String {
    format!("It was made by the request {mark}.")
}

/// Returns the output name and the attribute name of each attribute of a type.
fn output_and_attribute_names(schema: &TypeSchema) -> impl Iterator<Item = (String, String)> {
    let from_schema = schema.read_only.iter().map(|path| path.segments().join("."));
    let from_facts = facts(&schema.type_name).attributes.more_attributes.iter();
    let attribute_names = from_schema
        .chain(from_facts.map(|name| (*name).to_owned()))
        .filter(|name| !UNREADABLE_IDENTIFIERS.contains(&name.as_str()));
    // The name of an output has only letters and digits, so a `0` stands for each dot.
    attribute_names.map(|name| (name.replace('.', "0"), name))
}

/// Returns a template without the output that CloudFormation has refused, because this type has no such attribute.
/// Returns `None` if `message` is about something else, or if the template has no such output.
pub fn without_refused_output(mut template: Value, message: &str) -> Option<Value> {
    let (_, rest) = message.split_once("does not support attribute type ")?;
    let output_name = rest.split_whitespace().next()?.replace('.', "0");
    template["Outputs"].as_object_mut()?.shift_remove(&output_name)?;
    Some(template)
}

/// Whether a resource with these properties has an attribute. For example, an `AWS::FSx::FileSystem` has a
/// `LustreMountName` only if its `FileSystemType` is `LUSTRE`.
fn has_get_att_attribute(schema: &TypeSchema, properties: &Value, attribute: &str) -> bool {
    let conditional = facts(&schema.type_name)
        .attributes
        .conditional_attributes
        .iter()
        .find(|(conditional_name, _)| attribute == *conditional_name);
    match conditional {
        None => true,
        // An attribute that is listed without a condition never exists.
        Some((_, None)) => false,
        // Otherwise it exists only if a certain property has one of the listed values.
        Some((_, Some((property, values)))) => values.iter().any(|value| properties[*property] == **value),
    }
}

/// Whether an attribute is a secret that AWS has generated.
fn is_secret(type_name: &ResourceType, attribute: &str) -> bool {
    schema::minted_secrets(type_name).contains(&attribute)
}

/// Returns the secret behind an attribute of a resource that CloudFormation manages. The record has a dynamic reference
/// to that secret. Returns `None` if the attribute is not a secret that AWS has generated.
pub(crate) fn secret_attribute(state: &ResourceState, attribute: &str) -> Option<Secret> {
    if state.stack().is_none() || !is_secret(state.type_name(), attribute) {
        return None;
    }
    let reference = state.stored_attributes()?.get(attribute)?.as_str()?;
    // The record has only a mask if an earlier version of cdkd has adopted the resource without reading the secret.
    if reference == MASK { None } else { Some(Secret::own(reference)) }
}

/// Reads the outputs of the stack. Returns the attributes, and under [`REFERENCE`] what `Ref` returns.
pub fn read_outputs(schema: &TypeSchema, outputs: &Map<String, Value>) -> Map<String, Value> {
    // A nested attribute such as `Endpoint.Address` is stored under that whole name, where `Fn::GetAtt` finds it too.
    let reference = reference_output(&schema.type_name).to_owned();
    let names = output_and_attribute_names(schema).chain([(reference, REFERENCE.to_owned())]);

    let mut values = Map::new();
    for (output_name, attribute) in names {
        let Some(output) = outputs.get(&output_name) else { continue };
        let value = match output.as_str() {
            // The output has the ARN of the secret, and the record gets a dynamic reference to it.
            Some(arn) if is_secret(&schema.type_name, &attribute) => {
                json!(format!("{{{{resolve:secretsmanager:{arn}}}}}"))
            }
            _ => output.clone(),
        };
        values.insert(attribute, value);
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::lookup;
    use crate::template::{DeletionPolicy, Template};

    #[test]
    fn which_types_have_a_stack_of_their_own() {
        for (type_name, has) in [
            ("AWS::DocDB::DBCluster", true),
            ("AWS::Elasticsearch::Domain", true),
            ("AWS::CloudFormation::WaitConditionHandle", true),
            (WAIT_CONDITION, true),
            ("AWS::IAM::AccessKey", true),
            ("AWS::CloudFormation::Macro", true),
            ("AWS::IAM::Policy", false),
            ("AWS::SQS::Queue", false),
            ("AWS::CodeBuild::Project", false),
            (NESTED, false),
            ("Custom::Thing", false),
            ("Acme::Monitoring::Check", true),
            ("AWS::Serverless::Function", false),
            ("AWS::SQS", false),
        ] {
            assert_eq!(is_made_by_cloudformation(&type_name.into()), has, "{type_name}");
        }
    }

    #[test]
    fn the_stack_tells_what_the_resource_is_called_and_has() {
        let schema = lookup("AWS::DocDB::DBCluster").unwrap();
        let stack: StackName = "Shop".parse().unwrap();
        assert_eq!(name(&stack, &"Nested~Db".into(), "0a1b"), "cdkd-resource-Shop-Db-0a1b");
        let mut state = ResourceState::new("AWS::DocDB::DBCluster", "");
        state.set_token("0a1b");
        state.set_update_replace_policy(Some(DeletionPolicy::Snapshot));
        let properties = json!({"MasterUsername": "{{resolve:secretsmanager:s}}"});
        let template = template(&schema, &stack, &"Nested~Db".into(), &state, &properties);
        assert_eq!(
            template["Resources"]["Db"],
            json!({"Type": "AWS::DocDB::DBCluster", "Properties": properties, "UpdateReplacePolicy": "Snapshot"})
        );
        assert_eq!(template["Outputs"]["Reference"], json!({"Value": {"Ref": "Db"}}));
        assert!(template["Description"].as_str().unwrap().ends_with(&made_by_sentence("0a1b")));
        let named: Vec<&Value> = template["Outputs"]
            .as_object()
            .unwrap()
            .values()
            .map(|output| &output["Value"]["Fn::GetAtt"][1])
            .collect();
        assert_eq!(json!(named), json!([null, "ClusterResourceId", "Endpoint", "ReadEndpoint", "Port"]));
        let outputs = json!({"Reference": "db-1", "Endpoint": "db-1.example.com"});
        let read = read_outputs(&schema, outputs.as_object().unwrap());
        assert_eq!(Value::Object(read), json!({"Endpoint": "db-1.example.com", "Reference": "db-1"}));

        let refused = "Template error: resource Db does not support attribute type Port in Fn::GetAtt";
        let smaller = without_refused_output(template.clone(), refused).unwrap();
        assert_eq!((smaller["Outputs"].get("Port"), &smaller["Resources"]), (None, &template["Resources"]));
        assert_eq!(without_refused_output(smaller, refused), None);

        let file_system = lookup("AWS::FSx::FileSystem").unwrap();
        let has_mount = |kind: &str| {
            has_get_att_attribute(&file_system, &json!({ "FileSystemType": kind }), "LustreMountName")
        };
        assert_eq!((has_mount("LUSTRE"), has_mount("WINDOWS")), (true, false));
    }

    #[test]
    fn a_resource_has_its_macro_in_its_stack() {
        let transform = "AWS::Serverless-2016-10-31";
        let location = json!({ "ApplicationId": "a", "SemanticVersion": "1.0.0" });
        let whole = json!({ "Transform": transform, "Resources": {
            "App": { "Type": APPLICATION, "Properties": { "Location": location } },
        } });
        let app = Template::parse(whole.to_string().as_bytes(), "Shop").unwrap().resources["App"].clone();
        assert!(is_needed(&APPLICATION.into(), &app.properties));
        let schema = lookup(APPLICATION).unwrap();
        let state = ResourceState::new(APPLICATION, "");
        let template = template(&schema, &"Shop".parse().unwrap(), &"App".into(), &state, &app.properties);
        assert_eq!(
            (&template["Transform"], &template["Resources"]),
            (&whole["Transform"], &whole["Resources"])
        );
        assert_eq!(template["Outputs"], json!({ "Reference": { "Value": { "Ref": "App" } } }));

        let told = json!({ "Reference": "arn:nested" });
        assert_eq!(nested_stack(&APPLICATION.into(), &told), Some("arn:nested"));
        assert_eq!(nested_stack(&"AWS::DocDB::DBCluster".into(), &told), None);
    }

    #[test]
    fn p14_a_wait_condition_is_in_the_stack_of_its_handle() {
        let stack: StackName = "Shop".parse().unwrap();
        let of = |type_name: &str, logical_id: &str, properties: Value| {
            let schema = lookup(type_name).unwrap();
            template(&schema, &stack, &logical_id.into(), &ResourceState::new(type_name, ""), &properties)
        };
        let properties = json!({"Handle": "https://example.com/signals", "Timeout": 60});
        assert_eq!(wait_handle_url(&WAIT_CONDITION.into(), &properties), Some("https://example.com/signals"));
        let of_handle = of("AWS::CloudFormation::WaitConditionHandle", "Nested~Signals", json!({}));
        let both = with_wait_condition(of_handle, &of(WAIT_CONDITION, "Wait", properties.clone()), "0a1b");
        assert_eq!(both["Resources"]["Signals"]["Type"], "AWS::CloudFormation::WaitConditionHandle");
        assert_eq!(both["Resources"]["Wait0a1b"], json!({"Type": WAIT_CONDITION, "Properties": properties}));
        assert_eq!(
            both["Outputs"],
            json!({
                "Reference": {"Value": {"Ref": "Signals"}},
                "ConditionReference": {"Value": {"Ref": "Wait0a1b"}},
                "Data": {"Value": {"Fn::GetAtt": ["Wait0a1b", "Data"]}},
            })
        );
        let outputs =
            json!({"Reference": "https://example.com/signals", "ConditionReference": "wait-1", "Data": "{}"});
        let read = read_outputs(&lookup(WAIT_CONDITION).unwrap(), outputs.as_object().unwrap());
        assert_eq!(Value::Object(read), json!({"Data": "{}", "Reference": "wait-1"}));
    }

    #[test]
    fn only_what_somebody_has_changed_is_reverted() {
        let operation = |op: &str, name: &str, value: Value| json!({"op": op, "path": format!("/{name}"), "value": value});
        let remove = |name: &str| json!({"op": "remove", "path": format!("/{name}")});
        let patch = json!([
            operation("replace", "MaxSize", json!(2)),
            operation("add", "MinSize", json!(1)),
            operation("add", "UpdatePolicy", json!({})),
            remove("Cooldown"),
            remove("Context"),
            operation("replace", "HostedRotationLambda", json!({})),
        ]);
        let live = json!({"MaxSize": 3, "MinSize": 1, "Context": "c"});
        assert_eq!(drift_revert_patch(&patch, &live), json!([patch[0], patch[4]]));
    }

    #[test]
    fn what_somebody_has_deleted_is_made_again_if_it_keeps_its_identifier() {
        let alias = json!({"FunctionName": "f", "Name": "live", "FunctionVersion": "1", "UpdatePolicy": {}});
        let group = json!({"MinSize": 1, "StackName": "s"});
        for (type_name, properties, left, again) in [
            (
                "AWS::Lambda::Alias",
                alias,
                Some(json!({"FunctionName": "f", "Name": "live", "UpdatePolicy": {}})),
                json!({"FunctionName": "f", "Name": "live", "FunctionVersion": "1"}),
            ),
            (
                "AWS::AutoScaling::AutoScalingGroup",
                group,
                Some(json!({"StackName": "s"})),
                json!({"MinSize": 1, "AutoScalingGroupName": "id"}),
            ),
            ("AWS::EC2::Instance", json!({}), None, json!({})),
        ] {
            let schema = lookup(type_name).unwrap();
            assert_eq!(properties_after_manual_delete(&schema, properties.clone()), left);
            assert_eq!(properties_to_recreate(&schema, properties, &"id".into()), again);
        }
    }

    #[test]
    fn the_secret_of_an_access_key_is_in_secrets_manager_only() {
        let schema = lookup("AWS::IAM::AccessKey").unwrap();
        let mut state = ResourceState::new("AWS::IAM::AccessKey", "");
        let template =
            template(&schema, &"Shop".parse().unwrap(), &"Key".into(), &state, &json!({"UserName": "u"}));
        assert_eq!(
            template["Resources"]["KeySecretAccessKey"]["Properties"]["SecretString"],
            json!({"Fn::GetAtt": ["Key", "SecretAccessKey"]})
        );
        assert_eq!(template["Outputs"]["SecretAccessKey"], json!({"Value": {"Ref": "KeySecretAccessKey"}}));
        let outputs = json!({"Reference": "AKIA1", "SecretAccessKey": "arn:aws:secretsmanager:s"});
        state.set_attributes(read_outputs(&schema, outputs.as_object().unwrap()));
        assert_eq!(secret_attribute(&state, "SecretAccessKey"), None, "another tool has made it");
        state.set_stack("cdkd-resource-Shop-Key-1");
        let secret = Secret::own("{{resolve:secretsmanager:arn:aws:secretsmanager:s}}");
        assert_eq!(secret_attribute(&state, "SecretAccessKey"), Some(secret));
    }
}
