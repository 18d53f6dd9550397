//! Builds the outputs through which a single-resource stack gives the values of `Ref` and `Fn::GetAtt`, and reads them back.
//! Start at [`build_outputs`] and [`read_outputs`].

use serde_json::{Map, Value, json};

use crate::name::{ResourceType, StackName};
use crate::resource_types::facts;
use crate::schema::{self, TypeSchema};
use crate::state::ResourceState;
use crate::template::cloudformation_only::WAIT_CONDITION;
use crate::value::{MASK, Secret};

/// The name of the output, and of the attribute, that has the value of `Ref`. It cannot be called `Ref`, because
/// CloudFormation would take the outputs for a call of that function.
pub const REFERENCE: &str = "Reference";
/// The output with what `Ref` returns for a wait condition, which may be in the stack of its handle.
const WAIT_CONDITION_REFERENCE: &str = "ConditionReference";
/// The read-only properties that schemas list as the identifiers of types without handlers. `Fn::GetAtt` cannot read them.
const UNREADABLE_IDENTIFIERS: [&str; 2] = ["Id", "StackId"];

/// The outputs of a single-resource stack, with the secrets in Secrets Manager to which some of them refer.
pub(super) struct StackOutputs {
    pub(super) by_name: Map<String, Value>,
    pub(super) secret_resources: Map<String, Value>,
}

/// Returns the outputs with the values of `Ref` and `Fn::GetAtt`. If Cloud Control can read the attributes, only `Ref` is an output,
/// because a stack fails if an output asks for an attribute that has no value yet.
///
/// Everybody who may describe the stack sees its outputs. So an attribute that is a secret is stored in Secrets Manager, and the
/// output has the ARN of that secret.
pub(super) fn build_outputs(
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

/// Returns the name of the output with what `Ref` returns.
fn reference_output(type_name: &ResourceType) -> &'static str {
    if type_name == WAIT_CONDITION { WAIT_CONDITION_REFERENCE } else { REFERENCE }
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
pub(super) fn has_get_att_attribute(schema: &TypeSchema, properties: &Value, attribute: &str) -> bool {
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
