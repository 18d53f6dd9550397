//! Finds the outputs that another stack of the run uses as secrets, as in a `SecretString`. An attribute of a custom
//! resource that goes into such an output is kept in Secrets Manager, as if its own stack used it so.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::address::StackPath;
use crate::assembly::stacks::selection::SelectedStack;
use crate::json;
use crate::run::documents::config::SecretOutputs;
use crate::secrets::used_attribute::secret_properties;

/// The values of other stacks that the templates of a run use as secrets.
#[derive(Default)]
pub(super) struct SecretReads {
    exports: BTreeSet<String>,
    /// The names of a stack and of its output.
    outputs: BTreeSet<(String, String)>,
}

impl SecretReads {
    pub(super) fn find(stacks: &[SelectedStack]) -> Self {
        let mut reads = Self::default();
        for stack in stacks.iter().filter(|_| stacks.len() > 1) {
            for path in [StackPath::root()].into_iter().chain(stack.nested.keys()) {
                let template = template_at(stack, path);
                for resource in template["Resources"].as_object().into_iter().flat_map(|all| all.values()) {
                    for secret in secret_properties(&resource["Properties"]) {
                        for_each_part(secret, &mut |part| reads.add(part));
                    }
                }
            }
        }
        reads
    }

    fn add(&mut self, expression: &Value) {
        self.exports.extend(expression["Fn::ImportValue"].as_str().map(str::to_owned));
        let argument = |name: &str| expression["Fn::GetStackOutput"][name].as_str().map(str::to_owned);
        self.outputs.extend(argument("StackName").zip(argument("OutputName")));
    }

    pub(super) fn outputs_of(&self, stack: &SelectedStack) -> SecretOutputs {
        let mut secret = SecretOutputs::default();
        if self.exports.is_empty() && self.outputs.is_empty() {
            return secret;
        }
        let template = template_at(stack, StackPath::root());
        for (name, output) in template["Outputs"].as_object().into_iter().flatten() {
            let is_imported =
                output["Export"]["Name"].as_str().is_some_and(|name| self.exports.contains(name));
            if is_imported || self.outputs.contains(&(stack.name.to_string(), name.clone())) {
                secret.names.push(name.clone());
                add_attributes(stack, StackPath::root(), &output["Value"], &mut secret);
            }
        }
        secret
    }
}

/// Adds the attributes that an expression reads, also through the outputs of nested stacks.
fn add_attributes(stack: &SelectedStack, path: &StackPath, expression: &Value, secret: &mut SecretOutputs) {
    for_each_part(expression, &mut |part| {
        let arguments = &part["Fn::GetAtt"];
        let Some((logical_id, name)) = arguments[0].as_str().zip(arguments[1].as_str()) else { return };
        let nested = path.child(logical_id);
        match name.strip_prefix("Outputs.") {
            Some(output) if stack.nested.contains_key(&nested) => {
                add_attributes(
                    stack,
                    &nested,
                    &template_at(stack, &nested)["Outputs"][output]["Value"],
                    secret,
                );
            }
            _ => secret.attributes.push((path.join(logical_id), name.to_owned())),
        }
    });
}

fn template_at(stack: &SelectedStack, path: &StackPath) -> Value {
    json::read(stack.nested.get(path).map_or(&stack.template, |nested| &nested.template)).unwrap_or_default()
}

fn for_each_part(expression: &Value, visit: &mut dyn FnMut(&Value)) {
    visit(expression);
    match expression {
        Value::Array(items) => items.iter().for_each(|item| for_each_part(item, visit)),
        Value::Object(members) => members.values().for_each(|member| for_each_part(member, visit)),
        _ => {}
    }
}
