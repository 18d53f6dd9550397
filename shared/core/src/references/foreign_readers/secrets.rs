//! Tells from the templates of a stack of CloudFormation whether an output may contain a secret.
//!
//! The plan of an adoption does not know the attributes yet, so only the template shows that one of them repeats a secret.

use serde_json::Value;

use crate::assembly::description::StackDescription;

pub fn may_have_secret(stack: &StackDescription, output: &str) -> bool {
    let scope = Scope { stack, secret_parameters: stack.hidden_parameters.clone() };
    scope.output(output)
}

/// CloudFormation reads only parameters without secrets through `{{resolve:ssm:…}}`.
fn has_secret(text: &str) -> bool {
    text.split("{{resolve:").skip(1).any(|reference| !reference.starts_with("ssm:"))
}

struct Scope<'s> {
    stack: &'s StackDescription,
    secret_parameters: Vec<String>,
}

impl Scope<'_> {
    fn output(&self, name: &str) -> bool {
        self.expression(&self.stack.template["Outputs"][name]["Value"])
    }

    fn expression(&self, expression: &Value) -> bool {
        match expression {
            Value::String(text) => {
                let mut variables = text.split("${").skip(1).filter_map(|piece| piece.split_once('}'));
                has_secret(text) || variables.any(|(name, _)| self.variable(name))
            }
            Value::Array(items) => items.iter().any(|item| self.expression(item)),
            Value::Object(members) => {
                members.iter().any(|(name, argument)| match (name.as_str(), argument) {
                    ("Ref" | "Fn::GetAtt", Value::String(name)) => self.variable(name),
                    ("Fn::GetAtt", Value::Array(names)) => {
                        let names: Vec<&str> = names.iter().filter_map(Value::as_str).collect();
                        self.variable(&names.join("."))
                    }
                    _ => self.expression(argument),
                })
            }
            _ => false,
        }
    }

    /// `name` is that of a parameter, or a logical id with an attribute.
    fn variable(&self, name: &str) -> bool {
        let Some((logical_id, attribute)) = name.split_once('.') else {
            let value = self.stack.parameters.get(name).and_then(Value::as_str).unwrap_or_default();
            return self.secret_parameters.iter().any(|secret| secret == name) || has_secret(value);
        };
        let properties = &self.stack.template["Resources"][logical_id]["Properties"];
        match self.stack.nested.get(logical_id).zip(attribute.strip_prefix("Outputs.")) {
            Some((nested, output)) => self.nested(nested, &properties["Parameters"]).output(output),
            // An attribute may repeat the property of its name.
            None => self.expression(&properties[attribute]),
        }
    }

    fn nested<'n>(&self, stack: &'n StackDescription, passed: &Value) -> Scope<'n> {
        let passed = passed.as_object().into_iter().flatten();
        let secrets = passed.filter(|(_, value)| self.expression(value)).map(|(name, _)| name);
        Scope { stack, secret_parameters: secrets.chain(&stack.hidden_parameters).cloned().collect() }
    }
}
