//! Builds the first set of unadopted resources, from the template that CloudFormation has deployed and from the state
//! record. Start at [`UnadoptedResources::after_adoption`].

use serde_json::{Map, Value, json};

use super::{Address, UnadoptedResources, handler_properties};
use crate::error::{Code, Error, Result};
use crate::schema;
use crate::state::{Record, ResourceState};
use crate::template::cloudformation_only::TRANSFORM;
use crate::value::MASK;

impl UnadoptedResources {
    /// Returns the resources that remain in `stack` after its adoption. `template` is the one that CloudFormation has
    /// deployed. Each property with an intrinsic function gets its recorded value, so CloudFormation finds nothing to
    /// change.
    ///
    /// # Errors
    /// Returns `CannotAdopt` if such a value is a secret that the record does not have.
    pub fn after_adoption(stack: &str, template: &Value, record: &Record) -> Result<Self> {
        let mut unadopted = Self::default();
        for (_, state) in record.resource_states() {
            let Some(address) = Address::in_stack(state, stack) else { continue };
            let logical_id = address.logical_id;
            let properties = properties_after_adoption(address, state, template, record)?;

            let mut resource = json!({ "Type": state.type_name(), "Properties": properties });
            if let Some(policy) = state.update_replace_policy() {
                resource["UpdateReplacePolicy"] = json!(policy);
            }
            let single_resource_template =
                json!({ TRANSFORM: template[TRANSFORM], "Resources": { logical_id: resource } });
            let no_update_yet = "";
            unadopted.insert(logical_id, &single_resource_template, no_update_yet);
        }
        Ok(unadopted)
    }
}

/// Returns the properties that a resource has in the deployed `template`, with the recorded value in place of each
/// expression that has an intrinsic function.
fn properties_after_adoption(
    Address { stack, logical_id }: Address<'_>,
    state: &ResourceState,
    template: &Value,
    record: &Record,
) -> Result<Map<String, Value>> {
    let custom_properties = if schema::is_custom(state.type_name()) {
        handler_properties(&state.parsed_properties(), stack, record)
    } else {
        None
    };
    let recorded_properties = custom_properties.as_ref().unwrap_or(state.properties());

    let mut properties = Map::new();
    let deployed_properties = template["Resources"][logical_id]["Properties"].as_object();
    for (name, expression) in deployed_properties.into_iter().flatten() {
        let value = if is_literal(expression) { Some(expression) } else { recorded_properties.get(name) };
        // The record lacks a property whose expression gave `AWS::NoValue`.
        let Some(value) = value else { continue };

        // In `custom_properties`, the secrets are already expressions that CloudFormation can evaluate.
        let is_from_record = custom_properties.is_none() && value != expression;
        if is_from_record && value.to_string().contains(MASK) {
            return Err(needs_secret(logical_id, name));
        }
        properties.insert(name.clone(), value.clone());
    }
    Ok(properties)
}

/// Whether an expression has no intrinsic function.
fn is_literal(expression: &Value) -> bool {
    match expression {
        Value::Array(items) => items.iter().all(is_literal),
        Value::Object(members) => members
            .iter()
            .all(|(name, member)| name != "Ref" && !name.starts_with("Fn::") && is_literal(member)),
        _ => true,
    }
}

/// Returns the error for an unadopted resource that uses a secret of another resource, which leaves the stack.
fn needs_secret(logical_id: &str, property: &str) -> Error {
    let message = format!(
        "`{logical_id}` has to stay in its CloudFormation stack, but gets a secret for `{property}` \
         from a resource that moves to cdkd. So the stack cannot be adopted yet"
    );
    Error::new(Code::CannotAdopt, message)
        .hint("pass the secret through Secrets Manager, with a dynamic reference, and deploy that with `cdk deploy` first")
}
