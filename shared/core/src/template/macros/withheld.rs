//! Takes out of a template what the change set must not have, such as long descriptions and deploy-time macros, and
//! restores it in the processed template. Start at [`template_for_change_set`].

use serde_json::{Map, Value, json};

use super::detection::runs_only_at_deploy_time;
use super::placeholders::hide_texts;
use super::{Document, SAM, declared_macros, encode_text, name_of};
use crate::template::cloudformation_only::{APPLICATION, TRANSFORM};

/// How many bytes a description may have (AWS CloudFormation User Guide, "Quotas").
const LONGEST_DESCRIPTION: usize = 1024;

/// Gives the request its new `declarations` of parameters, and takes out what the change set must not have. `Expansion::finish` puts
/// that back.
pub(super) fn template_for_change_set(
    mut request: Document,
    declarations: Map<String, Value>,
    original: &Document,
) -> Value {
    request.shift_remove("Rules");
    if !declarations.is_empty() {
        request.insert("Parameters".to_owned(), declarations.into());
    }
    leave_out_deploy_time_macros(&mut request, original);

    let mut template = Value::Object(request);
    // A serverless application is expanded during the deploy, in a single-resource stack. In the change set, a custom
    // resource takes its place, because a custom resource allows an `Fn::GetAtt` of any attribute.
    for (logical_id, _) in applications(original) {
        template["Resources"][logical_id] =
            json!({ "Type": "Custom::Application", "Properties": { "ServiceToken": "none" } });
    }
    for pointer in long_descriptions(original) {
        if let Some(Value::Object(described)) = template.pointer_mut(&pointer) {
            described.shift_remove("Description");
        }
    }
    hide_texts(&mut template);
    template
}

/// Puts the long descriptions back, unless a macro has written others.
pub(super) fn restore_long_descriptions(template: &mut Value, original: &Document) {
    let original_json = Value::Object(original.clone());
    for pointer in long_descriptions(original) {
        let description = original_json.pointer(&pointer).map(|described| described["Description"].clone());
        if let Some(Value::Object(described)) = template.pointer_mut(&pointer) {
            described.entry("Description").or_insert(description.unwrap_or_default());
        }
    }
}

/// Gives the parameters their real types and constraints again.
pub(super) fn restore_parameters(template: &mut Value, original: &Document) {
    for (name, declaration) in section_entries(original, "Parameters") {
        if !template["Parameters"].is_object() {
            template["Parameters"] = json!({});
        }
        template["Parameters"][name] = declaration.clone();
    }
}

/// Puts the serverless applications back in the place of their custom resources, unless a macro has removed those.
pub(super) fn restore_applications(template: &mut Value, original: &Document) {
    let Some(resources) = template.get_mut("Resources") else { return };
    for (logical_id, application) in applications(original) {
        if let Some(custom_resource) = resources.get_mut(logical_id) {
            application.clone_into(custom_resource);
        }
    }
}

/// Sets the `Transform` of the expanded template to the macros of AWS that the original declares, because the deploy
/// still needs them. SAM is included only if a serverless application is left for it to expand.
pub(super) fn restore_deploy_time_macros(template: &mut Document, original: &Document) {
    let mut macros = Vec::new();
    for name in declared_macros(original).filter_map(name_of) {
        let is_needed =
            if name == SAM { applications(template).next().is_some() } else { name.starts_with("AWS::") };
        if is_needed {
            macros.push(name);
        }
    }

    if macros.is_empty() {
        template.shift_remove(TRANSFORM);
    } else {
        template.insert(TRANSFORM.to_owned(), macros.into());
    }
}

/// Removes the macros that a single-resource stack runs during the deploy, such as the one that rotates secrets, from the `Transform`
/// of the request.
fn leave_out_deploy_time_macros(request: &mut Document, original: &Document) {
    let mut macros = Vec::new();
    for call in declared_macros(original) {
        if name_of(call).is_some_and(|name| !runs_only_at_deploy_time(name)) {
            macros.push(call.clone());
        }
    }

    if macros.is_empty() {
        request.shift_remove(TRANSFORM);
    } else {
        request.insert(TRANSFORM.to_owned(), macros.into());
    }
}

/// Returns JSON pointers to the outputs, and to the template itself, whose descriptions are too long for the request. A
/// valid description can become too long, because `encode_text` writes each letter outside ASCII as 16 characters.
fn long_descriptions(document: &Document) -> Vec<String> {
    let mut pointers = Vec::new();
    for (name, output) in section_entries(document, "Outputs") {
        if output.get("Description").is_some_and(is_too_long_description) {
            pointers.push(format!("/Outputs/{name}"));
        }
    }
    if document.get("Description").is_some_and(is_too_long_description) {
        let whole_template = String::new();
        pointers.push(whole_template);
    }
    pointers
}

fn is_too_long_description(description: &Value) -> bool {
    description.as_str().is_some_and(|text| encode_text(text).len() > LONGEST_DESCRIPTION)
}

/// Returns the resources of the type `AWS::Serverless::Application` with their logical ids.
fn applications(document: &Document) -> impl Iterator<Item = (&String, &Value)> {
    section_entries(document, "Resources").filter(|(_, resource)| resource["Type"] == APPLICATION)
}

/// Returns the entries of a section such as `Resources`. A missing section has none.
fn section_entries<'d>(
    document: &'d Document,
    section: &'static str,
) -> impl Iterator<Item = (&'d String, &'d Value)> {
    document.get(section).and_then(Value::as_object).into_iter().flatten()
}
