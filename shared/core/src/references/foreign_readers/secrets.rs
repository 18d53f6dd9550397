//! Decides from the templates of a CloudFormation stack whether an output may contain a secret.
//!
//! When cdkd adopts a stack, it keeps some outputs in CloudFormation as plain text, which must not expose a secret. The
//! plan of the adoption does not know the values of attributes yet. So this module follows the output's expression
//! through parameters, attributes and nested stacks, and looks for a dynamic reference or a `NoEcho` parameter.

use serde_json::Value;

use crate::assembly::description::StackDescription;

/// Whether the value of the output with this name may come from a secret or from a `NoEcho` parameter.
pub fn may_have_secret(stack: &StackDescription, output: &str) -> bool {
    let scope = Scope { stack, secret_parameters: stack.hidden_parameters.clone() };
    scope.is_secret_output(output)
}

/// Whether a text has a dynamic reference to a secret. `{{resolve:ssm:…}}` can only read plain parameters.
fn has_secret_reference(text: &str) -> bool {
    text.split("{{resolve:").skip(1).any(|reference| !reference.starts_with("ssm:"))
}

/// A stack or nested stack, with the parameters that may contain a secret.
struct Scope<'s> {
    stack: &'s StackDescription,
    secret_parameters: Vec<String>,
}

impl Scope<'_> {
    fn is_secret_output(&self, name: &str) -> bool {
        self.is_secret_expression(&self.stack.template["Outputs"][name]["Value"])
    }

    fn is_secret_expression(&self, expression: &Value) -> bool {
        match expression {
            Value::String(text) => {
                // The text may be the pattern of an `Fn::Sub`.
                let mut variables = text.split("${").skip(1).filter_map(|piece| piece.split_once('}'));
                has_secret_reference(text) || variables.any(|(name, _)| self.is_secret_variable(name))
            }
            Value::Array(items) => items.iter().any(|item| self.is_secret_expression(item)),
            Value::Object(members) => members.iter().any(|(key, value)| self.is_secret_member(key, value)),
            _ => false,
        }
    }

    /// Checks one member of a JSON object, which may be an intrinsic function with its argument.
    fn is_secret_member(&self, key: &str, value: &Value) -> bool {
        match (key, value) {
            ("Ref" | "Fn::GetAtt", Value::String(name)) => self.is_secret_variable(name),
            ("Fn::GetAtt", Value::Array(names)) => {
                let names: Vec<&str> = names.iter().filter_map(Value::as_str).collect();
                self.is_secret_variable(&names.join("."))
            }
            _ => self.is_secret_expression(value),
        }
    }

    /// `name` is a parameter, or has the form `LogicalId.Attribute`.
    fn is_secret_variable(&self, name: &str) -> bool {
        let Some((logical_id, attribute)) = name.split_once('.') else {
            return self.is_secret_parameter(name);
        };

        let properties = &self.stack.template["Resources"][logical_id]["Properties"];
        if let Some(nested) = self.stack.nested.get(logical_id)
            && let Some(output) = attribute.strip_prefix("Outputs.")
        {
            return self.nested_scope(nested, &properties["Parameters"]).is_secret_output(output);
        }

        // An attribute may return the value of the property with the same name.
        self.is_secret_expression(&properties[attribute])
    }

    fn is_secret_parameter(&self, name: &str) -> bool {
        let value = self.stack.parameters.get(name).and_then(Value::as_str).unwrap_or_default();
        self.secret_parameters.iter().any(|secret| secret == name) || has_secret_reference(value)
    }

    /// Returns the scope of a nested stack. `parameters` are the expressions that this stack passes to it.
    fn nested_scope<'n>(&self, stack: &'n StackDescription, parameters: &Value) -> Scope<'n> {
        let mut secret_parameters = Vec::new();
        for (name, value) in parameters.as_object().into_iter().flatten() {
            if self.is_secret_expression(value) {
                secret_parameters.push(name.clone());
            }
        }
        secret_parameters.extend_from_slice(&stack.hidden_parameters);

        Scope { stack, secret_parameters }
    }
}
