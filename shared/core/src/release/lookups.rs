//! Pins the values that came from SSM Parameter Store, such as the latest AMI of a server, when a stack is released
//! from cdkd to CloudFormation.
//!
//! CloudFormation would read the parameters again in the last update of the release, and change or replace resources
//! that no dry run has named. So the release writes the deployed values into the template as literals. The next
//! `cdk deploy` brings the references back.

use serde_json::{Map, Value, json};

use super::Deployed;
use crate::json::is_function_call;
use crate::provider::single_resource_stack::fixed_stack_name;
use crate::resource_types::facts;
use crate::stack_plan::live::properties::has_hidden_text;
use crate::state::Record;

/// Returns the name and the declaration of each template parameter whose value comes from Parameter Store.
fn fetched_parameters(template: &Value) -> impl Iterator<Item = (&String, &Value)> {
    let declared = template["Parameters"].as_object().into_iter().flatten();
    declared.filter(|(_, parameter)| {
        parameter["Type"].as_str().is_some_and(|kind| kind.starts_with("AWS::SSM::Parameter::Value"))
    })
}

impl Deployed {
    /// Returns the names that must exist in Parameter Store. CloudFormation reads them even if nothing uses their
    /// values, so the client checks before the release that they exist.
    ///
    /// The value of a template parameter of an SSM type, or else its default, is such a name.
    pub fn names_in_parameter_store(&self) -> Vec<String> {
        let given = self.parameter_texts();
        let mut names = Vec::new();
        for (name, parameter) in fetched_parameters(&self.template) {
            if let Some(given_name) = given.get(name) {
                names.push(given_name.clone());
            } else if let Some(default_name) = parameter["Default"].as_str() {
                names.push(default_name.to_owned());
            }
        }
        names
    }
}

/// Replaces each expression that depends on Parameter Store with its value from the state record. Whole expressions
/// are replaced, because the record does not have the values of the parameters themselves.
pub(super) fn pin_parameter_store_values(template: &mut Value, record: &Record) {
    let mut lookups = LookupFinder::new(template, record);
    let dependent_conditions = lookups.add_conditions(template);

    pin_conditions(template, record, &dependent_conditions);
    pin_properties(template, record, &lookups);
    pin_outputs(template, record, &lookups);
}

/// Turns each of the `conditions` into a constant with its deployed value, if the record shows that value. Any other
/// condition stays as it is, and `pin_properties` and `pin_outputs` replace the expressions that use it.
fn pin_conditions(template: &mut Value, record: &Record, conditions: &[String]) {
    for condition in conditions {
        if let Some(was_true) = deployed_value_of_condition(condition, template, record) {
            template["Conditions"][condition] = json!({ "Fn::Equals": ["true", was_true.to_string()] });
        }
    }
}

/// Replaces the properties that depend on Parameter Store with their recorded values. A resource is skipped if the
/// record has another type under its logical id, because the recorded properties are then those of that type.
fn pin_properties(template: &mut Value, record: &Record, lookups: &LookupFinder) {
    for (logical_id, state) in record.resource_states() {
        if let Some(resource) = template.pointer_mut(&format!("/Resources/{logical_id}"))
            && resource["Type"] == state.type_name()
            && let Some(Value::Object(properties)) = resource.get_mut("Properties")
        {
            lookups.replace_in(properties, state.properties());
        }
    }
}

/// Replaces the outputs that depend on Parameter Store with their recorded values. An output with a secret keeps its
/// expression, because the record has only a placeholder for the secret.
fn pin_outputs(template: &mut Value, record: &Record, lookups: &LookupFinder) {
    let Some(outputs) = template.get_mut("Outputs") else { return };
    for (name, value) in &record.outputs() {
        let Some(output) = outputs.get_mut(name) else { continue };
        let Some(expression) = output.get_mut("Value") else { continue };
        if lookups.depends_on_store(expression) && !has_hidden_text(value) {
            expression.clone_from(value);
        }
    }
}

/// Infers the deployed value of a condition from a resource or an output that exists only if the condition is true.
/// Returns `None` if the template has neither.
fn deployed_value_of_condition(condition: &str, template: &Value, record: &Record) -> Option<bool> {
    for (logical_id, resource) in template["Resources"].as_object().into_iter().flatten() {
        // cdkd does not deploy some types, such as `AWS::CDK::Metadata`, so their absence from the record proves nothing.
        let is_always_recorded =
            facts(resource["Type"].as_str().unwrap_or_default()).plan.is_skipped.is_none();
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
    fn new(template: &Value, record: &Record) -> Self {
        let user_data_names_stack = record
            .resource_states()
            .any(|(_, state)| fixed_stack_name(state.type_name(), state.properties()).is_some());

        let mut patterns = vec!["{{resolve:ssm:".to_owned()];
        for (name, _) in fetched_parameters(template) {
            let in_ref = format!("{{\"Ref\":\"{name}\"}}");
            let in_sub = format!("${{{name}}}");
            patterns.extend([in_ref, in_sub]);
        }
        Self { patterns, user_data_names_stack }
    }

    /// Whether the value of an expression depends on Parameter Store.
    fn depends_on_store(&self, expression: &Value) -> bool {
        let text = expression.to_string();
        self.patterns.iter().any(|pattern| text.contains(pattern))
    }

    /// Returns the conditions that depend on Parameter Store, directly or through other conditions. Adds patterns for
    /// them, so that an expression which uses such a condition depends on Parameter Store too.
    fn add_conditions(&mut self, template: &Value) -> Vec<String> {
        let mut dependent_conditions = Vec::new();
        while let Some(name) = self.next_dependent_condition(template, &dependent_conditions) {
            let in_other_condition = format!("{{\"Condition\":\"{name}\"}}");
            let in_if = format!("{{\"Fn::If\":[\"{name}\",");
            self.patterns.extend([in_other_condition, in_if]);
            dependent_conditions.push(name);
        }
        dependent_conditions
    }

    fn next_dependent_condition(&self, template: &Value, already_found: &[String]) -> Option<String> {
        for (name, expression) in template["Conditions"].as_object()? {
            if !already_found.contains(name) && self.depends_on_store(expression) {
                return Some(name.clone());
            }
        }
        None
    }

    /// Replaces the members that depend on Parameter Store with their `recorded` values, at any depth.
    fn replace_in(&self, members: &mut Map<String, Value>, recorded: &Value) {
        // If the record lacks a member that is an `Fn::If`, then its condition chose `AWS::NoValue`.
        members.retain(|name, expression| {
            let chose_no_value = recorded.get(name).is_none() && expression.get("Fn::If").is_some();
            !(chose_no_value && self.depends_on_store(expression))
        });

        for (name, expression) in members {
            let Some(value) = recorded.get(name) else { continue };
            let must_not_be_pinned = name == "UserData" && self.user_data_names_stack;
            if must_not_be_pinned || !self.depends_on_store(expression) {
                continue;
            }

            match expression {
                Value::Object(members) if !is_function_call(members) => self.replace_in(members, value),
                // The record has only a placeholder for a secret, so the expression has to stay.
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
        pin_parameter_store_values(&mut template, &record);

        let constant = |value: &str| json!({ "Fn::Equals": ["true", value] });
        assert_eq!(template["Conditions"], json!({ "IsA": constant("true"), "IsOther": constant("false") }));
        assert_eq!(template["Resources"]["On"]["Properties"], json!({ "DelaySeconds": 1 }));
        assert_eq!(template["Outputs"]["Stage"]["Value"], "a");
        assert_eq!(Deployed { template, ..Deployed::default() }.names_in_parameter_store(), ["/stage"]);
    }
}
