//! Finds the outputs that another stack of the run uses as secrets, as in a `SecretString`. An attribute of a custom
//! resource that goes into such an output is kept in Secrets Manager, as if its own stack used it so.

use std::collections::BTreeSet;

use serde_json::Value;

use super::UnplannedStack;
use crate::secrets::used_attribute::secret_properties;

/// Sets `secret_outputs` in each stack of a run.
pub fn mark_secret_outputs(stacks: &mut [UnplannedStack]) {
    let mut reads = SecretReads::default();
    for template in stacks.iter().flat_map(|stack| stack.stack.inputs.templates()) {
        for resource in template.resources.values() {
            for secret in secret_properties(&resource.properties) {
                reads.add_all_in(secret);
            }
        }
    }

    for stack in stacks {
        let inputs = &stack.stack.inputs;
        let secret = inputs.template.outputs.iter().filter(|(name, output)| {
            let export = output.export_name.as_ref().and_then(Value::as_str);
            export.is_some_and(|export| reads.exports.contains(export))
                || reads.outputs.contains(&(inputs.key.stack.to_string(), (*name).clone()))
        });
        stack.secret_outputs = secret.map(|(name, _)| name.clone()).collect();
    }
}

#[derive(Default)]
struct SecretReads {
    exports: BTreeSet<String>,
    /// The names of a stack and of its output.
    outputs: BTreeSet<(String, String)>,
}

impl SecretReads {
    fn add_all_in(&mut self, expression: &Value) {
        self.exports.extend(expression["Fn::ImportValue"].as_str().map(str::to_owned));
        let argument = |name: &str| expression["Fn::GetStackOutput"][name].as_str().map(str::to_owned);
        self.outputs.extend(argument("StackName").zip(argument("OutputName")));

        match expression {
            Value::Array(items) => items.iter().for_each(|item| self.add_all_in(item)),
            Value::Object(members) => members.values().for_each(|member| self.add_all_in(member)),
            _ => {}
        }
    }
}
