//! Replaces computed names and computed policies by strings.
//!
//! - A *computed name* is a function call in the place of the name of a resource or parameter. For example,
//!   `{"Ref": {"Fn::Sub": "Queue${Stage}"}}` becomes `{"Ref": "QueueProd"}`.
//! - A *computed policy* is a function call as a `DeletionPolicy` or an `UpdateReplacePolicy`. For example,
//!   `{"Fn::If": ["IsProd", "Retain", "Delete"]}` becomes `"Retain"`.
//!
//! `Template::expand` in `loops.rs` calls this module after it has expanded the loops. Afterwards every `Ref` and
//! `Fn::GetAtt` contains a literal name, from which the dependencies of resources can be read.
//!
//! Source: AWS CloudFormation User Guide, "`Ref`", "`Fn::GetAtt`", "`DeletionPolicy`" (transform
//! `AWS::LanguageExtensions`). Policies need no transform (cfn-lint pull request 2784).

use indexmap::IndexMap;
use serde_json::{Map, Value};

use super::loops::{LANGUAGE_EXTENSIONS, any_map};
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::name::LogicalId;
use crate::template::evaluate::evaluate;
use crate::template::{BoundParameters, Lookups, PseudoParameters, Scope, Template, conditions};
use crate::value::Node;

/// The attributes of a resource that may be computed.
const POLICY_ATTRIBUTES: [&str; 2] = ["DeletionPolicy", "UpdateReplacePolicy"];

/// Recognizes a call whose argument computes the name of a resource or parameter: `{"Ref": {…}}` or
/// `{"Fn::GetAtt": [{…}, attribute]}`. Returns the function and the expression of the name.
pub(super) fn computed_name(map: &Map<String, Value>) -> Option<(&str, &Value)> {
    if map.len() != 1 {
        return None;
    }
    let (function, argument) = map.iter().next()?;
    let name = match function.as_str() {
        "Ref" => argument,
        "Fn::GetAtt" => argument.get(0)?,
        _ => return None,
    };
    name.is_object().then_some((function.as_str(), name))
}

/// A policy of a resource whose value is an expression.
struct ComputedPolicy {
    logical_id: String,
    /// One of the [`POLICY_ATTRIBUTES`].
    attribute: &'static str,
    expression: Value,
}

pub(super) fn has_computed_names(document: &Map<String, Value>) -> bool {
    any_map(document, &|map| computed_name(map).is_some())
}

pub(super) fn has_computed_policies(document: &Map<String, Value>) -> bool {
    let Some(Value::Object(resources)) = document.get("Resources") else { return false };
    resources.values().any(|resource| POLICY_ATTRIBUTES.into_iter().any(|name| resource[name].is_object()))
}

/// Removes the computed policies from the resources of a document, and returns them.
fn take_computed_policies(document: &mut Map<String, Value>) -> Vec<ComputedPolicy> {
    let mut policies = Vec::new();
    let Some(Value::Object(resources)) = document.get_mut("Resources") else { return policies };
    for (logical_id, resource) in resources {
        let Value::Object(attributes) = resource else { continue };
        for attribute in POLICY_ATTRIBUTES {
            if attributes.get(attribute).is_some_and(Value::is_object)
                && let Some(expression) = attributes.shift_remove(attribute)
            {
                policies.push(ComputedPolicy { logical_id: logical_id.clone(), attribute, expression });
            }
        }
    }
    policies
}

impl Template {
    /// Replaces computed names and policies in the document by their values. They may depend on parameters,
    /// mappings and conditions. `has_extensions` says whether the template declares `AWS::LanguageExtensions`, which
    /// computed names need and computed policies do not.
    pub(super) fn compute_names_and_policies(
        &self,
        document: &mut Map<String, Value>,
        has_extensions: bool,
        bound: &BoundParameters,
        pseudo: &PseudoParameters,
    ) -> Result<()> {
        // `compute_policies` writes each policy back as a string. A policy that evaluates to `AWS::NoValue` is not
        // written back, so its resource ends up without that policy.
        let policies = take_computed_policies(document);
        if policies.is_empty() && !has_computed_names(document) {
            return Ok(());
        }

        let stack_location = TemplateLocation::stack(self.stack.as_str());
        // An evaluation needs a parsed template. `self` lacks what the loops have produced, so the document is parsed
        // again. The parser sees the computed names and sets `unexpanded`, for which `conditions` would fail.
        let mut parsed = Self { unexpanded: None, ..self.parse_again(document)? };
        let lookups = Lookups::default();

        // A policy or a name may use `Fn::If`, so the conditions must be decided first. But a condition may have a
        // computed name itself. So the names in `Conditions` are computed first of all, without any condition.
        let no_conditions = IndexMap::new();
        let scope = Scope::before_deploy(&parsed, bound, &no_conditions, pseudo, &lookups);
        let mut in_conditions = Computation { scope, has_extensions, errors: Vec::new() };
        if let Some(Value::Object(entries)) = document.get_mut("Conditions") {
            in_conditions.compute_names_in_map(entries, &stack_location.down("Conditions"));
        }
        Error::all(in_conditions.errors)?;

        // The literal names were written to `document`, but `conditions` reads the parsed template.
        if let Some(Value::Object(entries)) = document.get("Conditions") {
            for (name, expression) in entries {
                parsed.conditions.insert(name.clone(), expression.clone());
            }
        }

        // Now the conditions can be decided, and everything else may use them.
        let conditions = conditions(&parsed, bound, pseudo)?;
        let scope = Scope::before_deploy(&parsed, bound, &conditions, pseudo, &lookups);
        let mut computation = Computation { scope, has_extensions, errors: Vec::new() };
        computation.compute_policies(policies, document, &stack_location.down("Resources"));
        if let Some(Value::Object(resources)) = document.get_mut("Resources") {
            computation.compute_names_in_properties(resources, self);
        }
        if let Some(Value::Object(outputs)) = document.get_mut("Outputs") {
            computation.compute_names_in_map(outputs, &stack_location.down("Outputs"));
        }

        Error::all(computation.errors)
    }
}

/// Evaluates the names and policies that must be known before the dependency graph.
struct Computation<'c> {
    scope: Scope<'c>,
    /// Whether the template declares the transform `AWS::LanguageExtensions`.
    has_extensions: bool,
    errors: Vec<Error>,
}

impl Computation<'_> {
    /// Evaluates the policies, and writes their values to the resources of the document.
    fn compute_policies(
        &mut self,
        policies: Vec<ComputedPolicy>,
        document: &mut Map<String, Value>,
        resources_location: &TemplateLocation,
    ) {
        for ComputedPolicy { logical_id, attribute, mut expression } in policies {
            // `at` sets the logical id of the location, and `down` extends its path.
            let at =
                resources_location.clone().at(logical_id.as_str()).down(logical_id.as_str()).down(attribute);
            self.compute_names(&mut expression, &at);
            if let Some(text) = self.evaluate_string(attribute, &expression, &at) {
                document["Resources"][logical_id.as_str()][attribute] = Value::String(text);
            }
        }
    }

    fn compute_names_in_properties(&mut self, resources: &mut Map<String, Value>, template: &Template) {
        for (logical_id, resource) in resources {
            let at = template.properties_location(&LogicalId::unchecked(logical_id));
            // `"Properties": {"Ref": {…}}` looks like a computed name, but is only a property that is called `Ref`. So
            // the values of the properties are visited, and `Properties` itself is never taken for a call.
            if let Some(Value::Object(properties)) = resource.get_mut("Properties") {
                self.compute_names_in_map(properties, &at);
            }
        }
    }

    /// Replaces the computed names in the values of a map. The map itself is not taken for a call.
    fn compute_names_in_map(&mut self, entries: &mut Map<String, Value>, at: &TemplateLocation) {
        for (key, item) in entries.iter_mut() {
            self.compute_names(item, &at.down(key.as_str()));
        }
    }

    /// Replaces all computed names in a value by literal ones. Inner names are computed first, because outer
    /// ones may depend on them.
    fn compute_names(&mut self, value: &mut Value, at: &TemplateLocation) {
        match value {
            Value::Array(items) => {
                for (index, item) in items.iter_mut().enumerate() {
                    self.compute_names(item, &at.down(index.to_string()));
                }
            }
            Value::Object(map) => {
                self.compute_names_in_map(map, at);
                self.compute_name_of_call(map, at);
            }
            _ => {}
        }
    }

    /// If the map is a `Ref` or an `Fn::GetAtt` with a computed name, replaces that name by its value.
    fn compute_name_of_call(&mut self, call: &mut Map<String, Value>, at: &TemplateLocation) {
        let Some((function, expression)) = computed_name(call) else { return };
        let function = function.to_owned();
        let at = at.down(function.as_str());
        if !self.has_extensions {
            let message = format!("`{function}` needs a literal name");
            self.errors.push(
                Error::new(Code::InvalidIntrinsic, message)
                    .hint(format!("to compute the name, add the transform `{LANGUAGE_EXTENSIONS}`"))
                    .detail("fragment", function)
                    .location(&at),
            );
            return;
        }

        // Without a name, `evaluate_string` has added an error.
        let Some(name) = self.evaluate_string(&function, expression, &at) else { return };
        match call.get_mut(&function) {
            Some(Value::Array(name_and_attribute)) => name_and_attribute[0] = Value::String(name),
            Some(argument) => *argument = Value::String(name),
            None => {}
        }
    }

    /// Evaluates an expression that must be a string. `key` says what needs the string, such as `DeletionPolicy` or
    /// `Ref`. Returns `None` for a policy that is `AWS::NoValue`, and after it has added an error to `errors`.
    fn evaluate_string(&mut self, key: &str, expression: &Value, at: &TemplateLocation) -> Option<String> {
        let is_policy = POLICY_ATTRIBUTES.contains(&key);
        match evaluate(expression, &self.scope, at) {
            Ok(Node::NoValue) if is_policy => {}
            Ok(node) => match node.as_plain() {
                Some(text) => return Some(text.to_owned()),
                None => self.errors.push(
                    Error::new(
                        Code::InvalidIntrinsic,
                        format!("`{key}` needs a string that is known before the deploy"),
                    )
                    .hint("compute it from parameters, mappings and conditions")
                    .detail("fragment", key)
                    .location(at),
                ),
            },
            Err(error) => self.errors.push(error),
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::super::loops::tests::{expanded, topic};
    use super::*;
    use crate::template::testing::pseudo;
    use crate::template::{BoundParameters, DeletionPolicy, dependencies};
    use serde_json::json;

    #[test]
    fn policies_are_computed_from_parameters_and_conditions() {
        let of = |policy: Value| {
            let resource =
                json!({"Type": "AWS::SNS::Topic", "DeletionPolicy": policy, "UpdateReplacePolicy": "Retain"});
            let conditions = json!({"IsOne": {"Fn::Equals": [{"Ref": "One"}, "one"]}});
            expanded(
                json!({"Conditions": conditions, "Resources": {"Other": topic(&json!({})), "R": resource}}),
            )
            .map(|template| {
                let resource = &template.resources["R"];
                assert_eq!(resource.update_replace_policy, Some(DeletionPolicy::Retain));
                resource.deletion_policy
            })
            .map_err(|error| (error.code(), error.template_location().unwrap().path.join(".")))
        };
        let at = "Resources.R.DeletionPolicy";
        let table = [
            (json!({"Fn::If": ["IsOne", "Retain", "Delete"]}), Ok(Some(DeletionPolicy::Retain))),
            (json!({"Fn::Select": [0, ["Snapshot"]]}), Ok(Some(DeletionPolicy::Snapshot))),
            (json!({"Fn::If": ["IsOne", {"Ref": "AWS::NoValue"}, "Delete"]}), Ok(None)),
            (json!({"Ref": "One"}), Err((Code::InvalidTemplate, at.to_owned()))),
            (json!({"Ref": "Other"}), Err((Code::InvalidIntrinsic, at.to_owned()))),
            (json!({"Ref": "Names"}), Err((Code::InvalidIntrinsic, at.to_owned()))),
            (json!({"Fn::If": ["Nope", "a", "b"]}), Err((Code::UnresolvedReference, format!("{at}.Fn::If")))),
        ];
        for (policy, expected) in table {
            assert_eq!(of(policy.clone()), expected, "{policy}");
        }
    }

    #[test]
    fn a_computed_policy_needs_no_transform() {
        let document = json!({
            "Conditions": {"Always": {"Fn::Equals": ["a", "a"]}},
            "Resources": {"R": {"Type": "AWS::SNS::Topic", "DeletionPolicy": {"Fn::If": ["Always", "Retain", "Delete"]}}},
        });
        let template = Template::parse(document.to_string().as_bytes(), "App").unwrap();
        let expanded = template.expand(&BoundParameters::default(), &pseudo()).unwrap();
        assert_eq!(expanded.resources["R"].deletion_policy, Some(DeletionPolicy::Retain));
    }

    #[test]
    fn names_are_computed_from_parameters_and_conditions() {
        let of = |expression: Value| {
            expanded(json!({
                "Conditions": {
                    "IsOne": {"Fn::Equals": [{"Ref": {"Fn::Join": ["", ["O", "ne"]]}}, "one"]},
                    "Not": {"Fn::Not": [{"Condition": "IsOne"}]},
                },
                "Resources": {
                    "Topicone": topic(&json!({})), "Other": topic(&json!({})),
                    "R": topic(&json!({"Deep": [expression]})),
                },
            }))
            .map(|template| template.resources["R"].properties["Deep"][0].clone())
            .map_err(|error| (error.code(), error.template_location().unwrap().path.join(".")))
        };
        let at = "Resources.R.Properties.Deep.0";
        let sub = json!({"Fn::Sub": "Topic${One}"});
        let table = [
            (json!({"Ref": sub}), Ok(json!({"Ref": "Topicone"}))),
            (json!({"Fn::GetAtt": [sub, "TopicArn"]}), Ok(json!({"Fn::GetAtt": ["Topicone", "TopicArn"]}))),
            (
                json!({"Fn::GetAtt": [{"Fn::If": ["IsOne", "Other", "X"]}, {"Ref": "One"}]}),
                Ok(json!({"Fn::GetAtt": ["Other", {"Ref": "One"}]})),
            ),
            (json!({"Ref": {"Ref": {"Fn::Select": [0, ["One"]]}}}), Ok(json!({"Ref": "one"}))),
            (
                json!({"Fn::Sub": ["${X}", {"X": {"Ref": sub}}]}),
                Ok(json!({"Fn::Sub": ["${X}", {"X": {"Ref": "Topicone"}}]})),
            ),
            (
                json!({"Fn::If": ["Not", {"Ref": {"Fn::FindInMap": ["M", "alpha", "Nope"]}}, 1]}),
                Err((Code::UnresolvedReference, format!("{at}.Fn::If.1.Ref.Fn::FindInMap"))),
            ),
            (json!({"Ref": {"Ref": "Other"}}), Err((Code::InvalidIntrinsic, format!("{at}.Ref")))),
            (json!({"Ref": {"Ref": "Names"}}), Err((Code::InvalidIntrinsic, format!("{at}.Ref")))),
            (json!({"Ref": {"Ref": "AWS::NoValue"}}), Err((Code::InvalidIntrinsic, format!("{at}.Ref")))),
            (json!({"Ref": {"a": 1}}), Err((Code::InvalidIntrinsic, format!("{at}.Ref")))),
            (
                json!({"Fn::GetAtt": [{"Ref": "Nope"}, "Arn"]}),
                Err((Code::UnresolvedReference, format!("{at}.Fn::GetAtt.Ref"))),
            ),
        ];
        for (expression, expected) in table {
            assert_eq!(of(expression.clone()), expected, "{expression}");
        }
        // Computed names create dependencies like literal ones. They may also occur in loops and in names of
        // exports.
        let template = expanded(json!({
            "Resources": {
                "Fn::ForEach::T": ["N", ["A", "B"], {"Topic${N}": topic(&json!({}))}],
                "Fn::ForEach::S": ["N", ["A", "B"], {"Sub${N}": topic(&json!({"T": {"Ref": {"Fn::Sub": "Topic${N}"}}}))}],
            },
            "Outputs": {"O": {"Value": "v", "Export": {"Name": {"Ref": {"Fn::Sub": "On${e}"}}}}},
        }));
        assert_eq!(template.unwrap_err().code(), Code::UnresolvedReference);
        let template = expanded(json!({
            "Resources": {
                "Fn::ForEach::T": ["N", ["A", "B"], {"Topic${N}": topic(&json!({}))}],
                "Fn::ForEach::S": ["N", ["A", "B"], {"Sub${N}": topic(&json!({"T": {"Ref": {"Fn::Sub": "Topic${N}"}}}))}],
            },
            "Outputs": {"O": {"Value": "v", "Export": {"Name": {"Ref": {"Fn::Sub": "One"}}}}},
        }))
        .unwrap();
        let graph = dependencies(&template, &IndexMap::new()).unwrap();
        assert_eq!(
            (&graph["SubA"], &graph["SubB"]),
            (&vec!["TopicA".parse().unwrap()], &vec!["TopicB".parse().unwrap()])
        );
        assert_eq!(template.outputs["O"].export_name, Some(json!({"Ref": "One"})));
        // Without the transform a computed name is refused, but a property may be called `Ref`.
        let document = |properties: Value| {
            let document = json!({"Resources": {"R": topic(&properties), "S": topic(&json!({}))}});
            Template::parse(document.to_string().as_bytes(), "Web").unwrap()
        };
        let named = document(json!({"X": {"Ref": {"Fn::Sub": "S"}}}));
        let error = named.expand(&BoundParameters::default(), &pseudo()).unwrap_err();
        assert_eq!(error.code(), Code::InvalidIntrinsic);
        assert_eq!(error.template_location().unwrap().path.join("."), "Resources.R.Properties.X.Ref");
        let property = document(json!({"Ref": {"Some": "map"}}));
        let property = property.expand(&BoundParameters::default(), &pseudo()).unwrap();
        assert!(property.unexpanded.is_none());
        assert_eq!(property.resources["R"].properties, json!({"Ref": {"Some": "map"}}));
    }
}
