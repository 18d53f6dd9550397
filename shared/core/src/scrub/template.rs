//! Evaluates the stored template of a stack, to tell the scrub where the state record should have which secret.
//!
//! If the template has `{{resolve:…}}` in a property and the record has plain text there, that text is a leaked secret, even if
//! the secret has since been rotated. The evaluation uses the recorded resources and parameters. A value that cannot be evaluated
//! is unknown, and the scrub can only search it for the values of known secrets.

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use serde_json::Value;

use crate::assembly::stacks::selection;
use crate::error::{Error, Result, TemplateLocation};
use crate::name::{Account, ExportName, RecordKey};
use crate::secrets::dynamic_reference::{DynamicReference, HEAD, find_all};
use crate::stack_plan::Recorded;
use crate::state::Record;
use crate::state::stack_id::placeholder_stack_id;
use crate::template::{
    self, Imports, Lookups, Output, OutputRead, ParameterSources, PseudoParameters, Scope, Template,
};
use crate::value::{Node, Reason, Secret, Text};

/// The values that the template gives to the recorded properties and outputs. The scrub compares the record with them,
/// to see where it should have which secret.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TemplateValues {
    /// The properties by the logical id of their resource. A property that cannot be evaluated is missing.
    pub resources: BTreeMap<String, IndexMap<String, Node>>,
    /// The values by the keys that they have in the `outputs` of the record. A key is missing if the template does not say
    /// for certain which output it belongs to.
    pub outputs: BTreeMap<String, Node>,
    pub warnings: Vec<String>,
}

impl TemplateValues {
    /// Returns the secrets that the template refers to.
    pub fn secrets(&self) -> BTreeSet<Secret> {
        let properties = self.resources.values().flat_map(IndexMap::values);
        properties.chain(self.outputs.values()).flat_map(Node::secrets).cloned().collect()
    }
}

/// Whether a template, or any other document, may refer to secrets. A reference may be put together from parts, so only
/// its beginning `{{resolve:` is searched.
pub fn may_have_secrets(template: &[u8]) -> bool {
    memchr::memmem::find(template, HEAD.as_bytes()).is_some()
}

/// Returns the dynamic references that are written in one piece. Those that are built with `Fn::Join` are found by [`template_values`].
pub fn literal_references(template: &[u8]) -> BTreeSet<Secret> {
    let text = String::from_utf8_lossy(template);
    find_all(&text).iter().map(DynamicReference::secret).collect()
}

/// Evaluates a template with the record beside it. `lookups` says which references to `ssm` are secrets, and records each
/// parameter that it could not resolve.
///
/// # Errors
/// Returns `InvalidTemplate` if the template cannot be parsed.
pub fn template_values(
    template: &[u8],
    record: &Record,
    key: &RecordKey,
    account: &Account,
    lookups: &Lookups,
) -> Result<TemplateValues> {
    let template = Template::parse(template, key.stack.as_str())?;

    // Use the pseudo parameters and parameters of the last deploy, as far as the record has them.
    let stack_id = match record.deploy() {
        Some(deploy) => deploy.stack_id,
        None => placeholder_stack_id(account, key),
    };
    let stack_name = key.stack.flattened();
    let pseudo = PseudoParameters {
        stack_name,
        stack_id,
        ..selection::placeholder_pseudo_parameters(key, account, &[])
    };

    let recorded_parameters = record.deploy().map_or_default(|deploy| deploy.parameters);
    let sources = ParameterSources {
        previous: recorded_parameters.into_iter().collect(),
        ..ParameterSources::default()
    };

    // Without its parameters, nothing in the template can be evaluated.
    let Ok(parameters_of_deploy) = template::bind(&template, &sources) else { return Ok(not_evaluated(key)) };
    let Ok(template) = template.expand(&parameters_of_deploy, &pseudo) else { return Ok(not_evaluated(key)) };
    let Ok(conditions) = template::conditions(&template, &parameters_of_deploy, &pseudo) else {
        return Ok(not_evaluated(key));
    };

    let scope = Scope {
        template: &template,
        pseudo: &pseudo,
        parameters: &parameters_of_deploy,
        conditions: &conditions,
        resources: &Recorded(record),
        imports: &UnknownImports,
        lookups,
    };

    let location = TemplateLocation::stack(key.stack.as_str());
    let evaluate = |value: &Value| template::evaluate(value, &scope, &location);
    let resources = evaluate_resources(&template, evaluate);
    let (outputs, warnings) = evaluate_outputs(&template, evaluate);
    Ok(TemplateValues { resources, outputs, warnings })
}

/// Returns the result for a template that cannot be evaluated: no values, and a warning.
fn not_evaluated(key: &RecordKey) -> TemplateValues {
    let warning = format!(
        "the template of {key} cannot be evaluated, so its state was searched only for the values of known secrets; \
         nothing has to be done"
    );
    TemplateValues { warnings: vec![warning], ..TemplateValues::default() }
}

/// Returns the properties of each resource by its logical id. A property that cannot be evaluated is left out, and the others stay.
fn evaluate_resources(
    template: &Template,
    evaluate: impl Fn(&Value) -> Result<Node>,
) -> BTreeMap<String, IndexMap<String, Node>> {
    let mut resources = BTreeMap::new();
    for (id, resource) in &template.resources {
        let mut properties = IndexMap::new();
        for (name, expression) in resource.properties.as_object().into_iter().flatten() {
            if let Ok(value) = evaluate(expression) {
                properties.insert(name.clone(), value);
            }
        }
        resources.insert(id.to_string(), properties);
    }
    resources
}

/// Returns the template's value for each key in the `outputs` of the record, and warnings.
///
/// A deploy publishes an output under its own name and under its export name. Suppose that the output `A` is exported
/// as `B`, and another output is named `B`. Nobody can tell which value an earlier tool has stored under `B`, so that
/// key gets no value, even if the condition of one output is false now. If the name of an export is not known, it could
/// be any key, so no key gets a value (requirement S14).
fn evaluate_outputs(
    template: &Template,
    evaluate: impl Fn(&Value) -> Result<Node>,
) -> (BTreeMap<String, Node>, Vec<String>) {
    let mut values = BTreeMap::new();
    let mut ambiguous_keys = BTreeSet::new();
    let mut outputs_by_export_name: Vec<(String, &Output)> = Vec::new();
    for (name, output) in &template.outputs {
        let mut export_name = None;
        if let Some(expression) = &output.export_name {
            export_name = evaluate_export_name(expression, &evaluate);
            if export_name.is_none() {
                return (BTreeMap::new(), vec![warning_unknown_export(template, name)]);
            }
        }

        if let Ok(value) = evaluate(&output.value) {
            values.insert(name.clone(), value);
        }

        // An output is also published under its export name.
        if let Some(export_name) = export_name
            && export_name != *name
        {
            let is_name_of_other_output = template.outputs.contains_key(&export_name);
            if is_name_of_other_output {
                ambiguous_keys.insert(export_name);
            } else {
                outputs_by_export_name.push((export_name, output));
            }
        }
    }

    // Of two outputs with one export name, the later one is exported. If that one cannot be evaluated, the value of the
    // earlier one must not remain.
    for (export_name, output) in outputs_by_export_name {
        if let Ok(value) = evaluate(&output.value) {
            values.insert(export_name, value);
        } else {
            values.remove(&export_name);
        }
    }

    values.retain(|key, _| !ambiguous_keys.contains(key));
    (values, Vec::new())
}

/// Returns the name of an export, or `None` if it is not known for certain.
fn evaluate_export_name(expression: &Value, evaluate: impl Fn(&Value) -> Result<Node>) -> Option<String> {
    // A literal name is used as it is spelled, even if it contains `${`.
    if let Value::String(literal) = expression {
        return Some(literal.clone());
    }

    let evaluated = evaluate(expression).ok()?;
    let name = evaluated.as_plain()?;
    // An evaluated name that still has `${`, as `Fn::Sub` makes it from `${!Name}`, counts as unknown.
    let has_placeholder = name.contains("${");
    if has_placeholder { None } else { Some(name.to_owned()) }
}

fn warning_unknown_export(template: &Template, name: &str) -> String {
    format!(
        "the export name of output `{name}` of stack `{}` cannot be evaluated, so its outputs were \
         searched only for the values of known secrets; nothing has to be done",
        template.stack
    )
}

/// Gives an unknown value for each reference to another stack. The scrub searches these values for known secrets instead.
struct UnknownImports;

impl Imports for UnknownImports {
    fn import(&self, _: &ExportName) -> Result<Node, Error> {
        Ok(unknown_import())
    }

    fn output(&self, _: &OutputRead) -> Result<Node, Error> {
        Ok(unknown_import())
    }
}

fn unknown_import() -> Node {
    Node::Text(Text::from_unknown(Reason::Other("a value of another stack".to_owned())))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const DB: &str = "{{resolve:secretsmanager:db}}";

    fn evaluated(template: &Value, record: &Value) -> TemplateValues {
        let key = RecordKey::parse("Web", "eu-west-1").unwrap();
        let record = Record::parse(record.to_string().as_bytes(), &key).unwrap();
        let account = "123456789012".parse().unwrap();
        template_values(template.to_string().as_bytes(), &record, &key, &account, &Lookups::default())
            .unwrap()
    }

    fn outputs_of(outputs: &Value) -> (Vec<String>, usize) {
        let template = json!({
            "Conditions": {"Never": {"Fn::Equals": ["a", "b"]}},
            "Resources": {"R": {"Type": "AWS::SNS::Topic"}}, "Outputs": outputs,
        });
        let wanted = evaluated(&template, &json!({"version": 8, "resources": {}}));
        (wanted.outputs.into_keys().collect(), wanted.warnings.len())
    }

    #[test]
    fn references_that_a_template_puts_together_are_evaluated_with_the_record() {
        let arn = "arn:aws:secretsmanager:eu-west-1:123456789012:secret:db-AbCdEf";
        let reference = json!({"Fn::Join": ["", ["{{resolve:secretsmanager:", {"Ref": "Secret"}, ":SecretString:pw::}}"]]});
        let template = json!({
            "Parameters": {"Pw": {"Type": "String", "NoEcho": true}},
            "Resources": {
                "Secret": {"Type": "AWS::SecretsManager::Secret"},
                "Db": {"Type": "AWS::RDS::DBInstance", "Properties": {
                    "MasterUserPassword": reference, "Port": {"Fn::ImportValue": "p"}, "Other": {"Ref": "Pw"},
                    "Broken": {"Fn::GetAtt": ["Secret", "Nope"]},
                }},
            },
        });
        let record = json!({"version": 9, "deploy": {"stackId": "id", "parameters": {"Pw": DB}}, "resources": {
            "Secret": {"physicalId": arn, "resourceType": "AWS::SecretsManager::Secret", "properties": {}},
        }});
        let wanted = evaluated(&template, &record);
        let properties = &wanted.resources["Db"];
        assert!(!properties.contains_key("Broken") && properties["Port"].unknown().is_some());
        let tokens: Vec<String> = wanted.secrets().into_iter().map(|secret| secret.token).collect();
        assert_eq!(
            tokens,
            [format!("{{{{resolve:secretsmanager:{arn}:SecretString:pw::}}}}"), DB.to_owned()]
        );
    }

    #[test]
    fn s14_the_name_of_an_export_decides_which_outputs_have_a_place() {
        let output = |export: Value| json!({"Value": DB, "Export": {"Name": export}});
        let table = [
            (json!({"A": output(json!("x"))}), vec!["A", "x"], 0),
            // An earlier tool may have stored either value under the key `B`.
            (json!({"A": output(json!("B")), "B": {"Value": "b"}}), vec!["A"], 0),
            (json!({"A": output(json!("B")), "B": {"Value": "b", "Condition": "Never"}}), vec!["A"], 0),
            (json!({"A": output(json!("A"))}), vec!["A"], 0),
            (json!({"A": output(json!({"Fn::Sub": "${AWS::Region}-x"}))}), vec!["A", "eu-west-1-x"], 0),
            // These names are not known, so any key may be theirs: an error, no text, a placeholder.
            (json!({"A": output(json!({"Fn::GetAtt": ["Gone", "Arn"]})), "B": {"Value": DB}}), vec![], 1),
            (json!({"A": output(json!(["x"])), "B": {"Value": DB}}), vec![], 1),
            (json!({"A": output(json!({"Fn::Sub": "${!Name}"})), "B": {"Value": DB}}), vec![], 1),
        ];
        for (outputs, keys, warnings) in table {
            assert_eq!(
                outputs_of(&outputs),
                (keys.into_iter().map(str::to_owned).collect(), warnings),
                "{outputs}"
            );
        }
    }
}
