//! Pins the values that came from SSM Parameter Store, such as the latest AMI of a server, when a stack is released
//! from cdkd to CloudFormation.
//!
//! CloudFormation would read the parameters again in the last update of the release, and change or replace resources
//! that no dry run has named. So the release writes the deployed values into the template as literals. The next
//! `cdk deploy` brings the references back.

use serde_json::{Map, Value, json};

use super::Deployed;
use crate::provider::single_resource_stack::known_name;
use crate::resource_types::facts;
use crate::stack_plan::live::properties::{has_hidden_text, is_function_call};
use crate::state::Record;

/// Returns the names and the declarations of the parameters of a template that CloudFormation reads from Parameter Store.
fn fetched_parameters(template: &Value) -> impl Iterator<Item = (&String, &Value)> {
    let declared = template["Parameters"].as_object().into_iter().flatten();
    declared.filter(|(_, parameter)| {
        parameter["Type"].as_str().is_some_and(|kind| kind.starts_with("AWS::SSM::Parameter::Value"))
    })
}

impl Deployed {
    /// Returns the names that must exist in Parameter Store. CloudFormation reads them even if nothing uses their
    /// values.
    pub fn names_in_parameter_store(&self) -> Vec<String> {
        let given = self.parameter_texts();
        let mut names = Vec::new();
        for (name, parameter) in fetched_parameters(&self.template) {
            names.extend(
                given
                    .get(name)
                    .map(String::as_str)
                    .or_else(|| parameter["Default"].as_str())
                    .map(str::to_owned),
            );
        }
        names
    }
}

/// Replaces each expression that depends on Parameter Store with its value from the state record. Whole expressions
/// are replaced, because the record does not have the values of the parameters themselves.
pub(super) fn keep_deployed_values(template: &mut Value, record: &Record) {
    let user_data_names_stack = record
        .resource_states()
        .any(|(_, state)| known_name(state.type_name(), state.properties()).is_some());
    let mut lookups = LookupFinder { patterns: vec!["{{resolve:ssm:".to_owned()], user_data_names_stack };
    for (name, _) in fetched_parameters(template) {
        lookups.patterns.extend([format!("{{\"Ref\":\"{name}\"}}"), format!("${{{name}}}")]);
    }

    // A condition that depends on Parameter Store becomes a constant with its deployed value.
    for condition in lookups.add_conditions(template) {
        if let Some(was_condition_true) = was_true(&condition, template, record) {
            template["Conditions"][&condition] =
                json!({ "Fn::Equals": ["true", was_condition_true.to_string()] });
        }
    }

    for (logical_id, state) in record.resource_states() {
        if let Some(resource) = template.pointer_mut(&format!("/Resources/{logical_id}"))
            && resource["Type"] == state.type_name()
            && let Some(Value::Object(properties)) = resource.get_mut("Properties")
        {
            lookups.replace_in(properties, state.properties());
        }
    }

    for (name, value) in &record.outputs() {
        if let Some(expression) =
            template.get_mut("Outputs").and_then(|outputs| outputs.get_mut(name)?.get_mut("Value"))
            && lookups.depends_on_store(expression)
            && !has_hidden_text(value)
        {
            expression.clone_from(value);
        }
    }
}

/// Infers the deployed value of a condition from a resource or an output that exists only if the condition is true.
fn was_true(condition: &str, template: &Value, record: &Record) -> Option<bool> {
    for (logical_id, resource) in template["Resources"].as_object().into_iter().flatten() {
        let is_always_recorded =
            facts(resource["Type"].as_str().unwrap_or_default()).plan.is_passed_over.is_none();
        if resource["Condition"] == condition && is_always_recorded {
            return Some(record.view(logical_id).is_some());
        }
    }

    let mut outputs = template["Outputs"].as_object().into_iter().flatten();
    let (name, _) = outputs.find(|(_, output)| output["Condition"] == condition)?;
    Some(record.outputs().contains_key(name))
}

/// Finds the expressions that depend on Parameter Store.
struct LookupFinder {
    /// An expression depends on Parameter Store if its JSON contains one of these strings, such as `{"Ref":"Ami"}`.
    patterns: Vec<String>,
    /// Whether recorded user data may name a single-resource stack (through which cdkd manages one resource). The
    /// release deletes such stacks, so that user data must not be pinned.
    user_data_names_stack: bool,
}

impl LookupFinder {
    /// Whether the value of an expression depends on Parameter Store.
    fn depends_on_store(&self, expression: &Value) -> bool {
        let text = expression.to_string();
        self.patterns.iter().any(|pattern| text.contains(pattern))
    }

    /// Returns the conditions that depend on Parameter Store, directly or through other conditions. Adds patterns for
    /// them, so that an expression which uses such a condition depends on Parameter Store too.
    fn add_conditions(&mut self, template: &Value) -> Vec<String> {
        let mut dependent_conditions = Vec::new();
        loop {
            let mut conditions = template["Conditions"].as_object().into_iter().flatten();
            let Some((name, _)) = conditions.find(|(name, expression)| {
                !dependent_conditions.contains(*name) && self.depends_on_store(expression)
            }) else {
                return dependent_conditions;
            };
            self.patterns
                .extend([format!("{{\"Condition\":\"{name}\"}}"), format!("{{\"Fn::If\":[\"{name}\",")]);
            dependent_conditions.push(name.clone());
        }
    }

    /// Replaces the members that depend on Parameter Store with their `recorded` values, at any depth.
    fn replace_in(&self, members: &mut Map<String, Value>, recorded: &Value) {
        // Remove the members that the record lacks because a condition chose `AWS::NoValue`.
        members.retain(|name, expression| {
            recorded.get(name).is_some()
                || expression.get("Fn::If").is_none()
                || !self.depends_on_store(expression)
        });

        for (name, expression) in members {
            let Some(value) = recorded.get(name) else { continue };
            if !self.depends_on_store(expression) || name == "UserData" && self.user_data_names_stack {
                continue;
            }

            match expression {
                Value::Object(members) if !is_function_call(members) => self.replace_in(members, value),
                _ if has_hidden_text(value) => {}
                _ => expression.clone_from(value),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::references::testing::key;

    #[test]
    fn conditions_and_outputs_stay_as_they_were_deployed() {
        let queue = json!({ "resourceType": "AWS::SQS::Queue", "physicalId": "q", "properties": { "DelaySeconds": 1 } });
        let record = json!({ "version": 9, "resources": { "On": queue }, "outputs": { "Stage": "a" } });
        let record = Record::parse(record.to_string().as_bytes(), &key("Web")).unwrap();

        let properties = json!({
            "DelaySeconds": { "Fn::If": ["IsA", 1, 2] },
            "QueueName": { "Fn::If": ["IsOther", "other", { "Ref": "AWS::NoValue" }] },
        });
        let mut template = json!({
            "Parameters": { "Stage": { "Type": "AWS::SSM::Parameter::Value<String>", "Default": "/stage" } },
            "Conditions": {
                "IsOther": { "Fn::Not": [{ "Condition": "IsA" }] },
                "IsA": { "Fn::Equals": [{ "Ref": "Stage" }, "a"] },
            },
            "Resources": {
                "On": { "Type": "AWS::SQS::Queue", "Condition": "IsA", "Properties": properties },
                "Off": { "Type": "AWS::SQS::Queue", "Condition": "IsOther" },
            },
            "Outputs": { "Stage": { "Value": { "Ref": "Stage" } } },
        });
        keep_deployed_values(&mut template, &record);

        let constant = |value: &str| json!({ "Fn::Equals": ["true", value] });
        assert_eq!(template["Conditions"], json!({ "IsA": constant("true"), "IsOther": constant("false") }));
        assert_eq!(template["Resources"]["On"]["Properties"], json!({ "DelaySeconds": 1 }));
        assert_eq!(template["Outputs"]["Stage"]["Value"], "a");
        assert_eq!(Deployed { template, ..Deployed::default() }.names_in_parameter_store(), ["/stage"]);
    }
}
