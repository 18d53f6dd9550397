//! Templates that cdkd gives to CloudFormation.

use std::fmt::Write as _;

use serde_json::{Map, Value, json};

/// A longer template has to be an object in S3 (AWS CloudFormation User Guide, "Quotas").
pub const LONGEST_BODY: usize = 51_200;

/// The metadata that has the original policies of a resource while CloudFormation retains it. Besides, CloudFormation may ignore
/// an update that changes only policies.
const MARK: &str = "cdkd:adopted";
/// The metadata that has the expressions of outputs, as texts, while these have literal values.
const EXPRESSIONS: &str = "cdkd:expressions";
const POLICIES: [&str; 2] = ["DeletionPolicy", "UpdateReplacePolicy"];

/// Writes a template for CloudFormation, with escapes for all letters outside ASCII. CloudFormation carries such letters out, but
/// returns them as question marks (<https://github.com/aws-cloudformation/cloudformation-coverage-roadmap/issues/814>).
pub fn in_ascii(template: &Value) -> String {
    let mut text = String::new();
    for letter in template.to_string().chars() {
        if letter.is_ascii() {
            text.push(letter);
            continue;
        }
        for unit in letter.encode_utf16(&mut [0; 2]) {
            // A text can always be written to.
            let _written = write!(text, "\\u{unit:04x}");
        }
    }
    text
}

/// Whether CloudFormation leaves all resources of a template in AWS when it deletes the stack, also nested stacks.
pub fn is_retained(template: &Value) -> bool {
    let mut resources = template["Resources"].as_object().into_iter().flat_map(Map::values);
    resources.all(|resource| POLICIES.iter().all(|policy| resource[*policy] == "Retain"))
}

/// Returns a template whose resources stay in AWS when its stack is deleted.
pub fn retained(template: &Value) -> Value {
    let mut template = template.clone();
    for resource in template["Resources"].as_object_mut().into_iter().flat_map(Map::values_mut) {
        if !resource["Metadata"][MARK].is_object() {
            // CloudFormation refuses templates with `null` (Amazon EventBridge User Guide, "Using null values in AWS
            // CloudFormation templates").
            let policies =
                POLICIES.iter().filter_map(|name| Some(((*name).into(), resource.get(name)?.clone())));
            resource["Metadata"][MARK] = Value::Object(policies.collect());
        }
        for policy in POLICIES {
            resource[policy] = json!("Retain");
        }
    }
    template
}

/// Returns a template in which these outputs have literal values. Each pair has the name of an output and its value.
pub fn with_literals<'o>(template: &Value, outputs: impl IntoIterator<Item = (&'o str, &'o str)>) -> Value {
    let mut template = template.clone();
    for (name, value) in outputs {
        let expression = &template["Outputs"][name]["Value"];
        if expression.is_object() {
            template["Metadata"][EXPRESSIONS][name] = expression.to_string().into();
            template["Outputs"][name]["Value"] = value.into();
        }
    }
    template
}

/// Returns the template from which [`retained`] and [`with_literals`] have made this one.
pub fn original(template: &Value) -> Value {
    let mut template = template.clone();
    let metadata = template.get_mut("Metadata").and_then(Value::as_object_mut);
    let expressions = metadata.and_then(|metadata| metadata.shift_remove(EXPRESSIONS)).unwrap_or_default();
    for (name, text) in expressions.as_object().into_iter().flatten() {
        template["Outputs"][name]["Value"] = text.as_str().and_then(|it| it.parse().ok()).unwrap_or_default();
    }
    for resource in template["Resources"].as_object_mut().into_iter().flat_map(Map::values_mut) {
        let Some(resource) = resource.as_object_mut() else { continue };
        let Some(metadata) = resource.get_mut("Metadata").and_then(Value::as_object_mut) else { continue };
        let Some(Value::Object(own)) = metadata.shift_remove(MARK) else { continue };
        if metadata.is_empty() {
            resource.shift_remove("Metadata");
        }
        for policy in POLICIES {
            match own.get(policy) {
                Some(value) => drop(resource.insert(policy.to_owned(), value.clone())),
                None => drop(resource.shift_remove(policy)),
            }
        }
    }
    template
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
}
