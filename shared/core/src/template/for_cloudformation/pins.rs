//! Keeps the deployed values of parameters that come from Parameter Store, such as the latest image.
//!
//! An adoption updates a CloudFormation stack to set `DeletionPolicy: Retain`, and that update must change no resource.
//! But CloudFormation reads such parameters again in each update, and would change or replace resources (AWS
//! CloudFormation User Guide, "Specify existing resources at runtime with CloudFormation-supplied parameter types").
//!
//! A *pin* is another parameter with the deployed value as its default, to which the template refers instead. For
//! example, `{"Ref": "Image"}` becomes `{"Ref": "CdkdPinnedImage"}`. The parameter `Image` stays declared, so that the
//! next `cdk deploy` finds it.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

const PREFIX: &str = "CdkdPinned";

/// Whether a parameter is a pin.
pub fn is_pin(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// Whether the `cause` for which a change set lists a property is a pin or another resource. Neither is a change of its own: a pin has
/// the deployed value, and the other resource is listed too if it really changes.
///
/// `cause` is the name of a parameter, or a logical id with or without an attribute.
pub(super) fn is_pin_or_resource(template: &Value, cause: &str) -> bool {
    let logical_id = cause.split('.').next().unwrap_or(cause);
    is_pin(cause) || template["Resources"].get(logical_id).is_some()
}

/// Returns the value to which a parameter is pinned.
pub fn value<'t>(template: &'t Value, parameter: &str) -> Option<&'t str> {
    template["Parameters"][format!("{PREFIX}{parameter}")]["Default"].as_str()
}

/// Returns a template in which each parameter named in `values` is pinned to its value there. Earlier pins stay as they are.
pub fn pinned(template: &Value, values: &BTreeMap<String, String>) -> Value {
    let mut pinned = template.clone();
    for (name, deployed) in values {
        let is_already_pinned = value(template, name).is_some();
        if is_already_pinned {
            continue;
        }

        // A list has a type such as `AWS::SSM::Parameter::Value<List<String>>` or `…::Value<CommaDelimitedList>`.
        let is_list =
            template["Parameters"][name]["Type"].as_str().is_some_and(|type_name| type_name.contains("List"));
        let kind = if is_list { "CommaDelimitedList" } else { "String" };
        let pin = format!("{PREFIX}{name}");
        pinned["Parameters"][&pin] = json!({ "Type": kind, "Default": deployed });
        redirect(&mut pinned, name, &pin);
    }
    pinned
}

/// Reverses `pinned`: the pins are removed, and the template refers to the original parameters again.
pub fn unpinned(template: &Value) -> Value {
    let mut unpinned = template.clone();
    for pin in template["Parameters"].as_object().into_iter().flat_map(Map::keys) {
        let Some(name) = pin.strip_prefix(PREFIX) else { continue };
        redirect(&mut unpinned, pin, name);
        if let Some(parameters) = unpinned["Parameters"].as_object_mut() {
            parameters.shift_remove(pin);
        }
    }
    unpinned
}

/// Makes conditions, resources and outputs refer to the parameter `to` instead of `from`.
fn redirect(template: &mut Value, from: &str, to: &str) {
    for section in ["Conditions", "Resources", "Outputs"] {
        if let Some(section) = template.get_mut(section) {
            rename_references(section, from, to);
        }
    }
}

/// Replaces `{"Ref": "from"}`, and `${from}` in the text of an `Fn::Sub`, at any depth of a value.
fn rename_references(value: &mut Value, from: &str, to: &str) {
    if value["Ref"] == from {
        value["Ref"] = json!(to);
    }

    // A variable of an `Fn::Sub` hides a parameter of the same name.
    let is_shadowed = value["Fn::Sub"][1].get(from).is_some();
    if !is_shadowed && let Some(text) = text_of_sub(value) {
        *text = text.replace(&format!("${{{from}}}"), &format!("${{{to}}}"));
    }

    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| rename_references(item, from, to)),
        Value::Object(members) => members.values_mut().for_each(|member| rename_references(member, from, to)),
        _ => {}
    }
}

/// Returns the text of an `Fn::Sub`, which is either its argument or the first item of that.
fn text_of_sub(expression: &mut Value) -> Option<&mut String> {
    match expression.get_mut("Fn::Sub")? {
        Value::String(text) => Some(text),
        Value::Array(arguments) => match arguments.first_mut()? {
            Value::String(text) => Some(text),
            _ => None,
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pinned_parameter_keeps_its_first_value_until_the_pin_is_removed() {
        let template = json!({
            "Parameters": { "Image": { "Type": "AWS::SSM::Parameter::Value<String>" } },
            "Resources": { "Box": { "Properties": {
                "ImageId": { "Ref": "Image" },
                "Note": { "Fn::Sub": "${Image} ${Images}" },
                "Own": { "Fn::Sub": ["${Image}", { "Image": "other" }] },
            } } },
        });
        let values = |value: &str| BTreeMap::from([("Image".to_owned(), value.to_owned())]);
        let first = pinned(&template, &values("ami-1"));
        let expected = json!({
            "ImageId": { "Ref": "CdkdPinnedImage" },
            "Note": { "Fn::Sub": "${CdkdPinnedImage} ${Images}" },
            "Own": { "Fn::Sub": ["${Image}", { "Image": "other" }] },
        });
        assert_eq!(first["Resources"]["Box"]["Properties"], expected);
        assert_eq!(value(&pinned(&first, &values("ami-2")), "Image"), Some("ami-1"));
        assert_eq!(unpinned(&first), template);
    }
}
