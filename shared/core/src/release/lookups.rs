//! Keeps the deployed values that have come from Parameter Store, such as the latest image of a server.
//!
//! CloudFormation would read them again in the last update of a release, and change or replace resources that no dry run has named.
//! The next `cdk deploy` brings the references back.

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
    /// Returns the names that Parameter Store has to have. CloudFormation reads them even if nothing uses their values.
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

/// Writes what is on record into a template, in the place of the expressions that depend on Parameter Store. A record does not have
/// the values of the parameters themselves.
pub(super) fn keep_deployed_values(template: &mut Value, record: &Record) {
    let has_own_user_data = record
        .resource_states()
        .any(|(_, state)| known_name(state.type_name(), state.properties()).is_some());
    let mut lookups = Lookups { reads: vec!["{{resolve:ssm:".to_owned()], has_own_user_data };
    for (name, _) in fetched_parameters(template) {
        lookups.reads.extend([format!("{{\"Ref\":\"{name}\"}}"), format!("${{{name}}}")]);
    }

    for condition in lookups.add_conditions(template) {
        if let Some(holds) = was_true(&condition, template, record) {
            template["Conditions"][&condition] = json!({ "Fn::Equals": ["true", holds.to_string()] });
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
            template.get_mut("Outputs").and_then(|all| all.get_mut(name)?.get_mut("Value"))
            && lookups.decide(expression)
            && !has_hidden_text(value)
        {
            expression.clone_from(value);
        }
    }
}

/// Tells the value that a condition has had from a resource or an output that exists only if it is true.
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

struct Lookups {
    /// The texts by which the JSON of an expression shows that it depends on Parameter Store.
    reads: Vec<String>,
    /// Whether recorded user data may name a single-resource stack, which the release deletes.
    has_own_user_data: bool,
}

impl Lookups {
    /// Whether the value of an expression depends on Parameter Store.
    fn decide(&self, expression: &Value) -> bool {
        let text = expression.to_string();
        self.reads.iter().any(|read| text.contains(read))
    }

    /// Returns the conditions that depend on Parameter Store, also through others. From now on, their uses count as such too.
    fn add_conditions(&mut self, template: &Value) -> Vec<String> {
        let mut found = Vec::new();
        loop {
            let mut all = template["Conditions"].as_object().into_iter().flatten();
            let Some((name, _)) =
                all.find(|(name, expression)| !found.contains(*name) && self.decide(expression))
            else {
                return found;
            };
            self.reads
                .extend([format!("{{\"Condition\":\"{name}\"}}"), format!("{{\"Fn::If\":[\"{name}\",")]);
            found.push(name.clone());
        }
    }

    fn replace_in(&self, members: &mut Map<String, Value>, recorded: &Value) {
        // A condition has chosen `AWS::NoValue` for these.
        members.retain(|name, expression| {
            recorded.get(name).is_some() || expression.get("Fn::If").is_none() || !self.decide(expression)
        });

        for (name, expression) in members {
            let Some(value) = recorded.get(name) else { continue };
            if !self.decide(expression) || name == "UserData" && self.has_own_user_data {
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
