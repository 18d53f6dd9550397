//! Reads attributes that only CloudFormation knows, such as those that the handler of a custom resource has returned.
//!
//! A *probe* is an `Fn::GetAtt` that an adoption adds to the template. CloudFormation writes the values of all probes into one temporary
//! secret, which cdkd then reads. An output would be simpler, but would show even values that a handler has marked with `NoEcho`
//! (<https://github.com/go-to-k/cdkd/issues/2274>).

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{parse_saved_json, remove_if_empty, take_metadata};
use crate::json;

/// The logical id of the secret. CloudFormation deletes it with the stack, or when the adoption is rolled back.
pub const SECRET_LOGICAL_ID: &str = "CdkdProbes";
/// How many resources a template may have (AWS CloudFormation User Guide, "Quotas"). The secret counts as one of them,
/// so a full template has no room for probes.
pub(crate) const MOST_RESOURCES: usize = 500;

/// The first field of the secret. Two fields follow for each probe: the [`Probe`] as JSON, and its value. The secret as a whole is not
/// JSON, because a template cannot escape the values. This secret has one probe, whose value is a list:
///
/// ```text
/// probes|cdkd-field|{"logicalId":"Zones","attribute":"Names","isList":true}|cdkd-field|a|cdkd-item|b
/// ```
const TITLE: &str = "probes";
const FIELD_SEPARATOR: &str = "|cdkd-field|";
const ITEM_SEPARATOR: &str = "|cdkd-item|";

/// The prefix of the outputs that earlier versions of cdkd have used as probes.
const OUTPUT_PREFIX: &str = "CdkdProbe";
/// The `Metadata` entry in which those versions have saved the user's outputs that had to make room for probes.
const SET_ASIDE_OUTPUTS: &str = "cdkd:set-aside";

/// An attribute to read. The secret can hold only text, so the items of a list are joined with `ITEM_SEPARATOR`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Probe {
    pub logical_id: String,
    pub attribute: String,
    pub is_list: bool,
}

impl Probe {
    fn expression(&self) -> Value {
        let attribute = json!({ "Fn::GetAtt": [self.logical_id, self.attribute] });
        if self.is_list { json!({ "Fn::Join": [ITEM_SEPARATOR, attribute] }) } else { attribute }
    }

    /// Converts the field that CloudFormation has written for [`Self::expression`] to the value of the attribute.
    fn parse_value(&self, field: &str) -> Value {
        if !self.is_list {
            return json!(field);
        }
        if field.is_empty() { json!([]) } else { field.split(ITEM_SEPARATOR).collect() }
    }
}

/// Returns an attribute from the content of the secret, or `None` if no probe for it is found there.
pub fn read(content: &str, logical_id: &str, attribute: &str) -> Option<Value> {
    // The first field is the title. The rest are pairs of a probe and its value.
    let mut fields = content.split(FIELD_SEPARATOR).skip(1);
    while let (Some(probe_field), Some(value_field)) = (fields.next(), fields.next()) {
        let probe: Probe = serde_json::from_str(probe_field).ok()?;
        if probe.logical_id == logical_id && probe.attribute == attribute {
            return Some(probe.parse_value(value_field));
        }
    }
    None
}

/// Returns the name of the secret, if a template has it.
pub(crate) fn secret_name(template: &Value) -> Option<&str> {
    template["Resources"][SECRET_LOGICAL_ID]["Properties"]["Name"].as_str()
}

/// Returns the probes that a template has.
pub fn listed(template: &Value) -> Vec<Probe> {
    let fields = json::items_or_single(
        &template["Resources"][SECRET_LOGICAL_ID]["Properties"]["SecretString"]["Fn::Join"][1],
    );

    // Only the fields that describe probes are strings of JSON. The title and the expressions drop out.
    fields.iter().filter_map(|field| serde_json::from_str(field.as_str()?).ok()).collect()
}

/// Whether an output is a probe of an earlier version of cdkd.
pub fn is_probe_output(output: &str) -> bool {
    output.starts_with(OUTPUT_PREFIX)
}

/// Returns a template with further probes. If the template has no secret yet, it gets one called `new_name`.
pub fn with_probes(template: &Value, probes: &[Probe], new_name: &str) -> Value {
    let all_probes = [&listed(template), probes].concat();

    let mut extended = without_probes(template);
    extended["Resources"][SECRET_LOGICAL_ID] = secret(&all_probes, secret_name(template).unwrap_or(new_name));
    extended
}

/// Returns the resource that gets the values of these probes.
pub(crate) fn secret(probes: &[Probe], name: &str) -> Value {
    let mut fields = vec![json!(TITLE)];
    for probe in probes {
        fields.extend([json!(probe).to_string().into(), probe.expression()]);
    }

    json!({ "Type": "AWS::SecretsManager::Secret", "Properties": {
        "Name": name,
        "Description": "Attributes that cdkd reads from this stack",
        "SecretString": { "Fn::Join": [FIELD_SEPARATOR, fields] },
    } })
}

/// Returns a template without probes, also without those of earlier versions.
pub(super) fn without_probes(template: &Value) -> Value {
    let mut template = template.clone();
    if let Some(resources) = template.get_mut("Resources").and_then(Value::as_object_mut) {
        resources.shift_remove(SECRET_LOGICAL_ID);
    }
    remove_probe_outputs(&mut template);
    template
}

/// Removes the outputs that earlier versions have used as probes, and puts back the user's outputs that had to make room for them.
fn remove_probe_outputs(template: &mut Value) {
    if let Some(outputs) = template.get_mut("Outputs").and_then(Value::as_object_mut) {
        outputs.retain(|name, _| !is_probe_output(name));
    }
    if let Value::Object(set_aside_outputs) = take_metadata(template, SET_ASIDE_OUTPUTS) {
        for (name, output_json) in &set_aside_outputs {
            template["Outputs"][name] = parse_saved_json(output_json);
        }
    }
    remove_if_empty(template, "Outputs");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_outputs_of_an_earlier_unfinished_adoption_are_rolled_back() {
        let template = json!({
            "Metadata": { SET_ASIDE_OUTPUTS: { "Own": r#"{"Value":"x"}"# } },
            "Outputs": { "CdkdProbe0123": { "Value": { "Fn::GetAtt": ["C", "Key"] } } },
        });
        assert_eq!(with_probes(&template, &[], "name")["Outputs"], json!({ "Own": { "Value": "x" } }));
    }
}
