//! Writes the properties of an unadopted custom resource, with expressions in the place of secret attributes. Start at
//! [`handler_properties`].

use serde_json::{Value, json};

use super::Address;
use crate::secrets::attribute_store::store_named_in;
use crate::state::Record;
use crate::value::{MASK, Node, Secret};

/// Returns the properties of a custom resource for the template of `stack`, or `None` if they cannot be expressed
/// there.
///
/// CloudFormation does not resolve references to secrets for a custom resource. So a secret attribute of another
/// resource is written as `Fn::GetAtt`, which works only if that resource is in the same stack.
pub fn handler_properties(properties: &Node, stack: &str, record: &Record) -> Option<Value> {
    // A template cannot say that a secret is in another account or region, as it may be after `Fn::GetStackOutput`. Nor
    // can it refer to a secret that AWS has generated, of which the record has only a mask.
    if !properties.secrets().into_iter().all(is_plain_dynamic_reference) {
        return None;
    }

    // The record has a secret attribute, such as a password that another custom resource returns, as a dynamic
    // reference to an attribute store. For the resources in this stack, each such reference is paired with the
    // `Fn::GetAtt` that returns the attribute.
    let mut secret_attributes = Vec::new();
    for (_, state) in record.resource_states() {
        let Some(source) = Address::in_stack(state, stack) else {
            continue;
        };
        for (name, value) in
            state.attributes().into_iter().filter(|(_, value)| refers_to_attribute_store(value))
        {
            secret_attributes.push((value, json!({ "Fn::GetAtt": [source.logical_id, name] })));
        }
    }

    // If a reference to an attribute store is left afterwards, its resource is outside of this stack, where
    // `Fn::GetAtt` cannot reach it.
    let expression = with_expressions(&properties.stored().ok()?, &secret_attributes);
    if refers_to_attribute_store(&expression) { None } else { Some(expression) }
}

/// Whether the text of a dynamic reference says everything about a secret, so that a template can repeat it.
fn is_plain_dynamic_reference(secret: &Secret) -> bool {
    *secret == Secret::own(secret.token.as_str()) && secret.token != MASK
}

/// Whether a value has a dynamic reference to an *attribute store*, a secret in which cdkd keeps secret attributes.
fn refers_to_attribute_store(value: &Value) -> bool {
    crate::json::strings(value).any(|text| store_named_in(text).is_some())
}

/// Replaces recorded attributes by the expressions that return them. `attributes` pairs each recorded value with its
/// `Fn::GetAtt`. If the value is only a part of a string, such as the password in a database URL, the string becomes an
/// `Fn::Join`.
fn with_expressions(value: &Value, attributes: &[(Value, Value)]) -> Value {
    if let Some((_, expression)) = attributes.iter().find(|(recorded, _)| recorded == value) {
        return expression.clone();
    }

    let replace_in = |value: &Value| with_expressions(value, attributes);
    match value {
        Value::Array(items) => items.iter().map(replace_in).collect(),
        Value::Object(members) => members.iter().map(|(key, member)| (key, replace_in(member))).collect(),
        Value::String(text) => {
            for (recorded, expression) in attributes {
                if let Some(recorded) = recorded.as_str()
                    && let Some((before, after)) = text.split_once(recorded)
                {
                    let before = replace_in(&Value::from(before));
                    let after = replace_in(&Value::from(after));
                    return json!({ "Fn::Join": ["", [before, expression, after]] });
                }
            }
            value.clone()
        }
        _ => value.clone(),
    }
}
