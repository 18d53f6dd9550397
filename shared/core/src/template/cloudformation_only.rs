//! Features of resources that only CloudFormation has: what an `UpdatePolicy` asks for, such as rolling updates and traffic
//! shifting by `CodeDeploy`, signals of instances, and the macros with which AWS rotates secrets.
//!
//! Such a resource gets a single-resource stack ([`crate::provider::single_resource_stack`]). Its attributes then stand among its
//! properties, so that their references count, and a change of them is a change of the resource.
//!
//! Source: AWS CloudFormation Template Reference, "`UpdatePolicy` attribute", "`CreationPolicy` attribute", "cfn-signal",
//! "`AWS::Serverless` transform", "`AWS::SecretsManager` transform".

mod instances;
mod script;

use indexmap::IndexMap;
use serde_json::{Value, json};

use super::Resource;
use crate::name::{LogicalId, ResourceType};
use crate::resource_types::{self, facts};

pub use crate::resource_types::APPLICATION;
pub(crate) use crate::resource_types::WAIT_CONDITION;

/// The attributes that stand among the properties.
pub(crate) const ATTRIBUTES: [&str; 4] = ["CreationPolicy", "Metadata", TRANSFORM, "UpdatePolicy"];

/// The section of a template that declares its macros. Among the properties of a resource, it names the macro that the resource needs.
pub const TRANSFORM: &str = "Transform";

/// The field in the section `Metadata` of a template that says that CloudFormation has deployed it. The record then gets what
/// CloudFormation has made of these attributes, and the next deploy carries them out.
pub(crate) const BY_CLOUDFORMATION: &str = "cdkd:by-cloudformation";

/// The property with the name of the stack, if instances have to know it.
pub(crate) const STACK_NAME: &str = "StackName";

/// How the names of single-resource stacks begin. The role of the function may only change stacks with such names.
pub(crate) const STACK_PREFIX: &str = "cdkd-resource-";

/// Whether resources of a type can have such attributes.
pub(crate) fn may_have_attributes(type_name: &ResourceType) -> bool {
    let facts = facts(type_name);
    facts.cloudformation.acts_on_any_policy
        || facts.cloudformation.may_wait_for_signals
        || facts.cloudformation.has_user_data_of_group
        || !facts.cloudformation.update_policies.is_empty()
        || facts.cloudformation.needed_macro.is_some()
}

fn macros() -> impl Iterator<Item = (&'static str, &'static str)> {
    resource_types::all().filter_map(|facts| facts.cloudformation.needed_macro)
}

/// Whether only a macro can carry out a property.
pub(crate) fn is_for_macro(property: &str) -> bool {
    macros().any(|(known, _)| known == property)
}

/// Whether a single-resource stack can have a macro.
pub(crate) fn is_supported_macro(name: &str) -> bool {
    macros().any(|(_, prefix)| name.starts_with(prefix))
}

/// Returns the property for which a resource needs a macro, and how the names of its versions begin.
pub(super) fn needed_macro(
    type_name: &ResourceType,
    properties: &Value,
) -> Option<(&'static str, &'static str)> {
    facts(type_name).cloudformation.needed_macro.filter(|(property, _)| properties.get(property).is_some())
}

/// Returns the logical id of a resource for which a macro makes a nested stack.
pub fn find_resource_with_macro(template: &Value) -> Option<&str> {
    let mut resources = template["Resources"].as_object().into_iter().flatten();
    let is_made = |resource: &Value| {
        needed_macro(&resource["Type"].as_str().unwrap_or_default().into(), &resource["Properties"]).is_some()
    };
    resources.find(|(_, resource)| is_made(resource)).map(|(logical_id, _)| logical_id.as_str())
}

/// Returns the property for which a resource needs a macro that its template does not have, and the name of the macro to declare.
pub(super) fn missing_macro(resource: &Resource) -> Option<(&'static str, &'static str)> {
    const NEWEST: [&str; 2] = ["AWS::SecretsManager-2024-09-16", "AWS::Serverless-2016-10-31"];

    if resource.properties.get(TRANSFORM).is_some() {
        return None;
    }
    let (property, prefix) = needed_macro(&resource.type_name, &resource.properties)?;
    Some((property, NEWEST.into_iter().find(|name| name.starts_with(prefix)).unwrap_or(prefix)))
}

/// Whether a resource with these properties needs a single-resource stack because of its attributes.
pub fn is_needed(type_name: &ResourceType, properties: &Value) -> bool {
    may_have_attributes(type_name) && ATTRIBUTES.iter().any(|name| properties.get(name).is_some())
}

/// Whether cdkd does what a part of an `UpdatePolicy` or a `CreationPolicy` says.
pub(super) fn is_supported(resource: &Resource, attribute: &str, part: &str) -> bool {
    // This keeps an update from resetting the size of a group. cdkd sends only what has changed in the template.
    part == "AutoScalingScheduledAction" || resource.properties[attribute].get(part).is_some()
}

/// Removes the attributes from resources that CloudFormation has created.
pub(super) fn remove_attributes(resources: &mut IndexMap<LogicalId, Resource>) {
    for resource in resources.values_mut() {
        resource.creation_policy = Value::Null;
        resource.update_policy = Value::Null;
    }
}

/// Writes the macro that a resource needs among its properties. `macros` are those of the template.
pub(super) fn note_macros(resources: &mut IndexMap<LogicalId, Resource>, macros: &[String]) {
    for resource in resources.values_mut() {
        let Some((_, prefix)) = needed_macro(&resource.type_name, &resource.properties) else { continue };
        if let Some(name) = macros.iter().find(|name| name.starts_with(prefix)) {
            resource.properties[TRANSFORM] = json!(name);
        }
    }
}

/// Moves the attributes that only CloudFormation carries out to the properties. `stack` is the name of the stack.
pub(super) fn move_attributes(resources: &mut IndexMap<LogicalId, Resource>, stack: &str) {
    let known_to_instances = instances::prepare(resources, stack);
    for (id, resource) in resources {
        let is_known = known_to_instances.contains(id);
        if !is_known && !has_update_by_cloudformation(resource) {
            continue;
        }
        if is_known {
            let name = json!([STACK_PREFIX, { "Ref": "AWS::StackName" }, format!("-{id}")]);
            resource.properties[STACK_NAME] = json!({ "Fn::Join": ["", name] });
            resource.properties["Metadata"] = instances::configuration(resource).into();
        }
        for (name, attribute) in
            [("CreationPolicy", &resource.creation_policy), ("UpdatePolicy", &resource.update_policy)]
        {
            if attribute.as_object().is_some_and(|parts| !parts.is_empty()) {
                resource.properties[name] = attribute.clone();
            }
        }
    }
}

fn has_update_by_cloudformation(resource: &Resource) -> bool {
    let has_any = |policy: &Value| policy.as_object().is_some_and(|parts| !parts.is_empty());
    let facts = facts(&resource.type_name);
    facts.cloudformation.acts_on_any_policy
        && (has_any(&resource.update_policy) || has_any(&resource.creation_policy))
        || facts.cloudformation.update_policies.iter().any(|part| resource.update_policy.get(part).is_some())
}
