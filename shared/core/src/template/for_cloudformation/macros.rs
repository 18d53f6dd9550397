//! Restores the resources for which a macro of AWS makes a nested stack, such as the rotation of a secret.
//!
//! The *processed* template is the result of the macros. It cannot be deployed again, because the URL of the nested template expires
//! (AWS Serverless Application Repository API Reference, `CreateCloudFormationTemplate`). So cdkd gives CloudFormation these resources
//! as the user has written them, and the macros run in each update.
//!
//! The *written* template is the one that `GetTemplate` returns for the stage `Original`.

use serde_json::{Map, Value, json};

use crate::json::items_or_single;
use crate::state::tree::NESTED;
use crate::template::cloudformation_only::{APPLICATION, TRANSFORM, needed_macro};

/// Returns the name of the macro that a resource needs, among those that its template declares.
pub(crate) fn declared_macro_for<'t>(resource: &Value, template: &'t Value) -> Option<&'t str> {
    let type_name = resource["Type"].as_str()?;
    let (_, prefix) = needed_macro(&type_name.into(), &resource["Properties"])?;
    let mut declared = items_or_single(&template[TRANSFORM]).iter().filter_map(Value::as_str);
    declared.find(|name| name.starts_with(prefix))
}

/// Adds a macro to those that a template declares.
pub fn declare(template: &mut Value, name: &str) {
    let declared = template.get(TRANSFORM).map_or_default(items_or_single);
    let mut declared = declared.to_vec();
    if !declared.contains(&json!(name)) {
        declared.push(json!(name));
    }
    template[TRANSFORM] = if declared.len() == 1 { json!(name) } else { json!(declared) };
}

/// Whether a resource of a processed template is the nested stack that a macro has made for the resource `owner`.
/// Only the beginning of the logical id shows that, so a nested stack of the user can match too.
pub(crate) fn is_made_for(owner: &str, logical_id: &str, resource: &Value) -> bool {
    resource["Type"] == NESTED && logical_id.starts_with(owner)
}

/// Returns the processed template with each resource that needs a macro restored from the `written` template. The nested stacks that
/// the macros have made for those resources are removed.
pub fn unexpanded(mut processed: Value, written: &Value) -> Value {
    for (owner, resource) in written["Resources"].as_object().into_iter().flatten() {
        let Some(name) = declared_macro_for(resource, written) else { continue };
        declare(&mut processed, name);
        let Some(resources) = processed["Resources"].as_object_mut() else { continue };
        resources.retain(|id, processed_resource| {
            let is_written_by_user = written["Resources"].get(id).is_some();
            is_written_by_user || !is_made_for(owner, id, processed_resource)
        });
        resources.insert(owner.clone(), resource.clone());
    }
    processed
}

/// Whether a change set lists a property only because a macro has generated a new `TemplateURL` for the same nested template. The nested
/// stack of a macro is either missing from `template`, or is a serverless application there.
pub(crate) fn is_regenerated_template_url(template: &Value, logical_id: &str, property: &str) -> bool {
    let is_made_by_macro =
        template["Resources"].get(logical_id).is_none_or(|resource| resource["Type"] == APPLICATION);
    is_made_by_macro && property == "TemplateURL"
}

/// Whether a template has nested stacks, which macros may have made. Only then does an adoption read the written
/// template and call `unexpanded`.
pub fn has_nested_stacks(processed: &Value) -> bool {
    let mut resources = processed["Resources"].as_object().into_iter().flat_map(Map::values);
    resources.any(|resource| resource["Type"] == NESTED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_makes_a_nested_stack_is_taken_from_the_written_template() {
        let nested = json!({ "Type": NESTED });
        let schedule = json!({ "Type": "AWS::SecretsManager::RotationSchedule", "Properties": { "HostedRotationLambda": {} } });
        let written = json!({
            "Transform": ["AWS::Serverless-2016-10-31", "AWS::SecretsManager-2024-09-16"],
            "Resources": { "Turn": schedule, "TurnTable": nested, "Api": { "Type": "AWS::Serverless::Function" } },
        });
        let function = json!({ "Type": "AWS::Lambda::Function" });
        let processed = json!({ "Resources": {
            "Turn": { "Type": "AWS::SecretsManager::RotationSchedule" },
            "TurnHostedRotationLambda": nested,
            "TurnTable": nested,
            "Api": function,
        } });
        let template = unexpanded(processed, &written);
        let resources = json!({ "Turn": schedule, "TurnTable": nested, "Api": function });
        assert_eq!(
            template,
            json!({ "Transform": "AWS::SecretsManager-2024-09-16", "Resources": resources })
        );
        assert!(is_regenerated_template_url(&template, "TurnHostedRotationLambda", "TemplateURL"));
        assert!(!is_regenerated_template_url(&template, "TurnHostedRotationLambda", "Parameters"));
        assert!(!is_regenerated_template_url(&template, "TurnTable", "TemplateURL"));
    }
}
