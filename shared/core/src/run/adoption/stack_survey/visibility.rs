//! Decides whether an attribute that CloudFormation is asked for is recorded as plain text or as a secret. Start with
//! `describe_use`.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{StackSurvey, attribute_placeholder};
use crate::address::ResourceAddress;
use crate::json;
use crate::provider::custom_attributes::is_credential;
use crate::provider::single_resource_stack::is_unadoptable;
use crate::run::adoption::survey::{UsedAttribute, Visibility};
use crate::schema::{self, PropertyPath};
use crate::stack_plan::Step;
use crate::template::analysis::attribute_uses::AttributeUses;

impl StackSurvey<'_> {
    /// Whether the resource at `address` needs the plain text of another resource's attribute, so that a reference to a
    /// secret cannot stand in for that attribute.
    ///
    /// `placeholder` is the text by which the attribute appears in `properties`. `is_split` says that the templates
    /// pass the attribute to `Fn::Split`.
    fn needs_plain_text(
        &self,
        address: &ResourceAddress,
        properties: &Value,
        placeholder: &str,
        is_split: bool,
    ) -> bool {
        let Some(step) = self.steps.get(address) else { return false };
        if !has_text(properties, placeholder) {
            return false;
        }

        // cdkd leaves some resources to a CloudFormation stack. CloudFormation resolves no references to secrets in the
        // properties of a custom resource, or in the user data and metadata of an instance. So an attribute in one of
        // these places has to be plain text if CloudFormation deploys the resource.
        if schema::is_custom(&step.type_name) {
            return stays_in_cloudformation(step);
        }
        let is_in_instance_data =
            has_text(&properties["UserData"], placeholder) || has_text(&properties["Metadata"], placeholder);
        if step.provisioner.has_own_stack() && is_in_instance_data {
            return true;
        }

        // An attribute that names a resource is visible in the physical id anyway. But a split attribute may be
        // `name,password`, of which only the first part is a name. Its other parts can stay secret.
        !is_split && self.is_in_name_or_identifier(step, properties, placeholder)
    }

    /// Whether the attribute with this `placeholder` is a part of the name or of the identifier of the resource of `step`.
    fn is_in_name_or_identifier(&self, step: &Step, properties: &Value, placeholder: &str) -> bool {
        let schema = schema::lookup(&step.type_name).unwrap_or_default();
        let identifier_properties = schema.primary_identifier.iter().map(PropertyPath::top);
        let name_property = schema.name.iter().map(|naming| naming.property.as_str());
        if identifier_properties.chain(name_property).any(|name| has_text(&properties[name], placeholder)) {
            return true;
        }

        let identifiers = self.typed_identifiers(step, properties).unwrap_or_default();
        identifiers.iter().any(|(_, identifier)| identifier.contains(placeholder))
    }

    /// Describes the attribute `name` of the resource of `step` for the probes. Above all, it decides whether the value
    /// is recorded as plain text or as a secret. `previews` has the properties of all resources.
    pub(super) fn describe_use(
        &self,
        step: &Step,
        name: &str,
        previews: &BTreeMap<&ResourceAddress, Value>,
    ) -> UsedAttribute {
        let uses = AttributeUses::find(&self.tree, &step.id, name);
        // An attribute that was not read appears in `previews` as a fixed text, by which its uses can be found.
        let placeholder = attribute_placeholder(&step.id, name).preview();
        let placeholder_text = placeholder.as_str().unwrap_or_default();
        let is_split = !uses.delimiters.is_empty();
        let is_needed_as_text = previews
            .iter()
            .any(|(id, properties)| self.needs_plain_text(id, properties, placeholder_text, is_split));

        // A dynamic reference cannot contain another, so the name of the secret or parameter in it must be plain text.
        let is_in_dynamic_reference = uses.is_in_dynamic_reference;
        // The values of the attributes are not known yet, so `is_credential` has to judge without them.
        let attribute_values = Value::Null;

        // `minted_secrets` are the secrets that AWS generates, such as an access key.
        let visibility = if schema::minted_secrets(&step.type_name).contains(&name) {
            Visibility::Secret
        } else if has_only_known_secrets(step) || is_needed_as_text || is_in_dynamic_reference {
            Visibility::Plain
        } else if uses.is_used_as_secret || is_credential(&step.desired, name, &attribute_values) {
            Visibility::Secret
        } else {
            // Only the parts that are visible elsewhere anyway are recorded as plain text.
            Visibility::IfVisible
        };

        let (_, logical_id) = step.id.parts();
        UsedAttribute {
            logical_id: logical_id.clone(),
            name: name.to_owned(),
            visibility,
            delimiters: uses.delimiters,
            is_list: false,
        }
    }
}

/// Whether cdkd knows which attributes of a resource are secret, so that all others are public.
fn has_only_known_secrets(step: &Step) -> bool {
    if schema::is_custom(&step.type_name) {
        // Only CDK's own custom resources have to stay in CloudFormation, and their attributes are not secret.
        stays_in_cloudformation(step)
    } else {
        // cdkd's table of schemas names the secret attributes of each type that it lists.
        schema::is_in_table(&step.type_name)
    }
}

/// Whether any string in a JSON value contains `text`.
fn has_text(value: &Value, text: &str) -> bool {
    json::strings(value).any(|string| string.contains(text))
}

/// Whether cdkd cannot take the resource over, so that it remains in the CloudFormation stack.
fn stays_in_cloudformation(step: &Step) -> bool {
    step.identifier.as_ref().is_some_and(|id| is_unadoptable(&step.type_name, id, &step.desired))
}
