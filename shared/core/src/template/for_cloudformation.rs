//! Edits the templates that cdkd gives to CloudFormation, above all in an *adoption*, which moves a stack from CloudFormation to cdkd.
//!
//! Before an adoption deletes a stack of CloudFormation, it updates the stack so that all resources are retained ([`retained`]). Each
//! edit saves what it replaces in the `Metadata` of the template, so [`original`] can revert it from the template alone:
//!
//! | edit | saved in |
//! |---|---|
//! | both policies of a resource become `Retain` | `cdkd:adopted` of the resource |
//! | an output gets a literal value | `cdkd:expressions` |
//! | the stack policy and the termination protection change | `cdkd:protection` |
//!
//! The submodules have the other edits of an adoption:
//!
//! - `probes` adds a temporary secret through which attributes are read.
//! - `pins` freezes parameters that come from Parameter Store.
//! - `macros` restores resources that a macro has expanded.
//! - `texts` restores letters outside ASCII.

pub mod macros;
pub mod pins;
pub mod probes;
pub mod texts;

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// How many bytes a template may have in a request. A longer one has to be an object in S3 (AWS CloudFormation User
/// Guide, "Quotas").
pub const MAX_TEMPLATE_BODY_BYTES: usize = 51_200;

/// The `Metadata` entry of a resource that saves its original policies. The entry also makes the update a real change, because
/// CloudFormation may ignore one that changes only policies.
const ORIGINAL_POLICIES: &str = "cdkd:adopted";
/// The `Metadata` entry that saves the original expressions of outputs, as JSON texts, while the outputs have literal values.
const ORIGINAL_EXPRESSIONS: &str = "cdkd:expressions";
/// The metadata that has the [`StackProtection`] from before an adoption.
const ORIGINAL_PROTECTION: &str = "cdkd:protection";
const POLICY_ATTRIBUTES: [&str; 2] = ["DeletionPolicy", "UpdateReplacePolicy"];

/// Writes a template for CloudFormation, with escapes for all letters outside ASCII. CloudFormation deploys such letters, but
/// returns them as question marks (<https://github.com/aws-cloudformation/cloudformation-coverage-roadmap/issues/814>).
pub fn in_ascii(template: &Value) -> String {
    let mut text = String::new();
    for letter in template.to_string().chars() {
        if letter.is_ascii() {
            text.push(letter);
            continue;
        }
        for unit in letter.encode_utf16(&mut [0; 2]) {
            // Writing to a `String` cannot fail.
            let _written = write!(text, "\\u{unit:04x}");
        }
    }
    text
}

/// Whether CloudFormation leaves all resources of a template in AWS when it deletes the stack, also nested stacks. The
/// temporary secret of `probes` does not count, because it is meant to be deleted with the stack.
pub fn is_retained(template: &Value) -> bool {
    let mut resources = template["Resources"].as_object().into_iter().flatten();
    resources.all(|(id, resource)| {
        id == probes::SECRET_LOGICAL_ID
            || POLICY_ATTRIBUTES.iter().all(|policy| resource[*policy] == "Retain")
    })
}

/// Whether an adoption has given CloudFormation this template, which shows in the policies that `retained` has saved.
pub fn is_being_adopted(template: &Value) -> bool {
    let mut resources = template["Resources"].as_object().into_iter().flat_map(Map::values);
    resources.any(|resource| resource["Metadata"][ORIGINAL_POLICIES].is_object())
}

/// Whether a change set lists a property although its value stays the same. `cause` is the parameter or resource
/// because of which the change set lists the property.
///
/// For example, an adoption has pinned the parameter `Image`. The change set lists `ImageId`, because the property now
/// refers to the pin, although the pin has the deployed value.
pub fn is_no_change(template: &Value, logical_id: &str, property: &str, cause: Option<&str>) -> bool {
    if macros::is_regenerated_template_url(template, logical_id, property) {
        return true;
    }

    // The template comes from CloudFormation, which returns `Müller` as `M?ller`. Deploying that text would be a real
    // change. So a property with a `?` is never excused by its cause.
    let may_be_garbled = template["Resources"][logical_id]["Properties"][property].to_string().contains('?');
    let has_harmless_cause = cause.is_some_and(|cause| pins::is_pin_or_resource(template, cause));
    has_harmless_cause && !may_be_garbled
}

/// The stack policy and the termination protection of a CloudFormation stack. An adoption changes them, and saves the
/// earlier settings in the template so that they can be put back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StackProtection {
    /// The stack policy, or the empty text if there is none.
    pub policy: String,
    pub termination_protection: bool,
}

impl StackProtection {
    /// Returns what the stack had before the adoption that has given it this template.
    pub fn from_template(template: &Value) -> Self {
        Self::deserialize(&template["Metadata"][ORIGINAL_PROTECTION]).unwrap_or_default()
    }

    /// Saves the protection in the `Metadata` of a template, unless the stack has none.
    pub fn add_to(&self, template: &mut Value) {
        if *self != Self::default() {
            template["Metadata"][ORIGINAL_PROTECTION] = json!(self);
        }
    }
}

/// Removes a field from the metadata of a template, and the section if it has no other. Returns the value of the field.
fn take_metadata(template: &mut Value, name: &str) -> Value {
    let metadata = template.get_mut("Metadata").and_then(Value::as_object_mut);
    let Some(value) = metadata.and_then(|metadata| metadata.shift_remove(name)) else { return Value::Null };
    remove_if_empty(template, "Metadata");
    value
}

fn remove_if_empty(template: &mut Value, section: &str) {
    if let Some(sections) = template.as_object_mut() {
        sections.retain(|name, content| name != section || *content != json!({}));
    }
}

/// Returns a template whose resources stay in AWS when its stack is deleted, except for the temporary secret of
/// `probes`.
pub fn retained(template: &Value) -> Value {
    let mut template = template.clone();
    for (id, resource) in template["Resources"].as_object_mut().into_iter().flatten() {
        if id == probes::SECRET_LOGICAL_ID {
            continue;
        }
        // If the template was edited before, its policies are already `Retain` and must not replace the saved ones.
        let are_policies_saved = resource["Metadata"][ORIGINAL_POLICIES].is_object();
        if !are_policies_saved {
            save_policies(resource);
        }
        for policy in POLICY_ATTRIBUTES {
            resource[policy] = json!("Retain");
        }
    }
    template
}

/// Copies the policies of a resource into its `Metadata`, as in `"cdkd:adopted": {"DeletionPolicy": "Snapshot"}`. A
/// resource without policies gets an empty object, which still shows that it has been edited.
fn save_policies(resource: &mut Value) {
    // CloudFormation refuses templates with `null` (Amazon EventBridge User Guide, "Using null values in AWS CloudFormation templates").
    // So a policy that is not set is left out.
    let mut policies = Map::new();
    for name in POLICY_ATTRIBUTES {
        if let Some(policy) = resource.get(name) {
            policies.insert(name.to_owned(), policy.clone());
        }
    }
    resource["Metadata"][ORIGINAL_POLICIES] = Value::Object(policies);
}

/// Returns a template in which these outputs have literal values. Each pair has the name of an output and its value. An
/// adoption does this for the outputs that the proxy stack keeps. An output that is no function call is not changed.
pub fn with_literal_outputs<'o>(
    template: &Value,
    outputs: impl IntoIterator<Item = (&'o str, &'o str)>,
) -> Value {
    let mut template = template.clone();
    for (name, value) in outputs {
        let expression = &template["Outputs"][name]["Value"];
        if expression.is_object() {
            template["Metadata"][ORIGINAL_EXPRESSIONS][name] = expression.to_string().into();
            template["Outputs"][name]["Value"] = value.into();
        }
    }
    template
}

/// Reverts the edits of an adoption. The [pins] are not removed. Without them, CloudFormation would read Parameter
/// Store again, and might replace an instance because there is a newer image.
pub fn original(template: &Value) -> Value {
    let mut template = probes::without_probes(template);
    take_metadata(&mut template, ORIGINAL_PROTECTION);
    restore_output_expressions(&mut template);
    if let Some(resources) = template["Resources"].as_object_mut() {
        for resource in resources.values_mut() {
            restore_policies(resource);
        }
    }
    template
}

/// Reverts [`with_literal_outputs`].
fn restore_output_expressions(template: &mut Value) {
    let Value::Object(saved_expressions) = take_metadata(template, ORIGINAL_EXPRESSIONS) else { return };
    for (name, expression_json) in &saved_expressions {
        template["Outputs"][name]["Value"] = parse_saved_json(expression_json);
    }
}

/// Gives a resource the policies that [`save_policies`] has saved, and removes them from its `Metadata`. A resource
/// without saved policies has not been edited, and stays as it is.
fn restore_policies(resource: &mut Value) {
    let Some(resource) = resource.as_object_mut() else { return };
    let Some(metadata) = resource.get_mut("Metadata").and_then(Value::as_object_mut) else { return };
    let Some(Value::Object(original_policies)) = metadata.shift_remove(ORIGINAL_POLICIES) else { return };
    if metadata.is_empty() {
        resource.shift_remove("Metadata");
    }

    for policy in POLICY_ATTRIBUTES {
        if let Some(value) = original_policies.get(policy) {
            resource.insert(policy.to_owned(), value.clone());
        } else {
            resource.shift_remove(policy);
        }
    }
}

/// Parses a value that was saved in `Metadata` as a string of JSON. Returns `null` for anything else.
fn parse_saved_json(saved: &Value) -> Value {
    saved.as_str().and_then(|text| text.parse().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_in_ascii_says_the_same() {
        let template = json!({ "Größe": "😀 \"é\" a" });
        let text = in_ascii(&template);
        assert_eq!(text, r#"{"Gr\u00f6\u00dfe":"\ud83d\ude00 \"\u00e9\" a"}"#);
        assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), template);
    }

    #[test]
    fn what_cloudformation_may_not_delete_has_both_policies_and_another_change() {
        let template = json!({ "Resources": {
            "Q": { "Type": "AWS::SQS::Queue", "DeletionPolicy": "Retain", "Metadata": { "a": 1 } },
        } });
        assert!(!is_retained(&template));
        let retained = retained(&template);
        assert!(is_retained(&retained) && !retained.to_string().contains("null"), "{retained}");
        assert_eq!(original(&retained), template);
        assert_eq!(super::retained(&retained), retained, "a later adoption finds the original policies");
    }

    #[test]
    fn all_that_an_adoption_adds_to_a_template_can_be_rolled_back() {
        let template = json!({
            "Resources": { "C": { "Type": "Custom::Thing" } },
            "Outputs": { "Id": { "Value": { "Ref": "C" } } },
        });
        let protection = StackProtection { policy: "{}".to_owned(), termination_protection: true };
        let mut changed = retained(&with_literal_outputs(&template, [("Id", "c-1")]));
        protection.add_to(&mut changed);
        let probe = probes::Probe { logical_id: "C".into(), attribute: "Url".into(), is_list: false };
        let changed = probes::with_probes(&changed, &[probe], "name");
        assert_eq!((is_being_adopted(&template), is_being_adopted(&changed)), (false, true));
        assert_eq!(StackProtection::from_template(&changed), protection);
        assert_eq!(original(&changed), template);
    }
}
