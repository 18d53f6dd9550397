//! Decides the conditions of a template, which may refer to each other in any order (requirement T5).

use indexmap::IndexMap;
use serde_json::Value;

use crate::error::{Code, Error, Result, TemplateLocation};
use crate::template::analysis::analyzer::{Analyzer, Context, unknown_condition};
use crate::template::intrinsic;
use crate::template::syntax::path::Path;
use crate::template::{BoundParameters, Lookups, PseudoParameters, Scope, Template};

/// Decides every condition and returns the results in template order.
///
/// # Errors
/// Returns all malformed expressions at once. If there are none, it returns the first error of the
/// evaluation: for example [`Code::CircularDependency`], which names the cycle, or
/// [`Code::UnresolvedReference`] for a condition that depends on a value that is not known before the deploy.
pub fn conditions(
    template: &Template,
    bound: &BoundParameters,
    pseudo: &PseudoParameters,
) -> Result<IndexMap<String, bool>> {
    // `Template::expand` must have run first, because loops may produce conditions.
    if template.unexpanded.is_some() {
        let message = "the conditions of a template were evaluated before its loops were expanded";
        return Err(Error::new(Code::InternalError, message));
    }

    // The analyzer and the scope get no decided conditions. `{"Condition": name}` asks the evaluator instead.
    let no_conditions_yet = IndexMap::new();
    let section_location = TemplateLocation::stack(template.stack.as_str()).down("Conditions");
    let section_path = Path::Root(&section_location);
    let mut analyzer = Analyzer::new(template, &no_conditions_yet, Context::Condition);
    for (name, expression) in &template.conditions {
        analyzer.visit_condition(expression, &section_path.key(name));
    }
    Error::all(analyzer.errors)?;

    let lookups = Lookups::default();
    let scope = Scope::before_deploy(template, bound, &no_conditions_yet, pseudo, &lookups);
    let mut evaluator = ConditionEvaluator { scope, decided: IndexMap::new(), in_progress: Vec::new() };
    // The evaluator keeps its results in the order in which they were needed. This map has them in template order.
    let mut decided = IndexMap::with_capacity(template.conditions.len());
    for name in template.conditions.keys() {
        decided.insert(name.clone(), evaluator.evaluate_named(name, &section_path.key(name))?);
    }
    Ok(decided)
}

/// Decides the conditions that depend only on known values. Unlike `conditions`, this function never fails: it leaves
/// out each condition that cannot be evaluated, also a malformed one. It is used where some parameters may have no
/// value: in `cdkdctl local`, and before the macros of a template have run.
pub(crate) fn known_conditions(
    template: &Template,
    bound: &BoundParameters,
    pseudo: &PseudoParameters,
) -> IndexMap<String, bool> {
    let no_conditions_yet = IndexMap::new();
    let lookups = Lookups::default();
    let scope = Scope::before_deploy(template, bound, &no_conditions_yet, pseudo, &lookups);
    let stack_location = TemplateLocation::stack(template.stack.as_str());
    let mut evaluator = ConditionEvaluator { scope, decided: IndexMap::new(), in_progress: Vec::new() };

    let mut decided = IndexMap::new();
    for name in template.conditions.keys() {
        // A failed evaluation leaves its conditions in `in_progress`, where they would look like a cycle.
        evaluator.in_progress.clear();
        if let Ok(value) = evaluator.evaluate_named(name, &Path::Root(&stack_location)) {
            decided.insert(name.clone(), value);
        }
    }
    decided
}

/// Evaluates conditions. Each is evaluated once, when it is needed for the first time.
pub(crate) struct ConditionEvaluator<'a> {
    pub scope: Scope<'a>,
    decided: IndexMap<&'a str, bool>,
    /// The conditions whose evaluation has begun. Each waits for the next one, so a name that occurs twice is
    /// a cycle.
    in_progress: Vec<&'a str>,
}

impl<'a> ConditionEvaluator<'a> {
    /// Evaluates the condition that the template declares under a name.
    pub(crate) fn evaluate_named(&mut self, name: &str, at: &Path<'_>) -> Result<bool> {
        if let Some(value) = self.decided.get(name) {
            return Ok(*value);
        }
        let template: &'a Template = self.scope.template;
        let Some((name, expression)) = template.conditions.get_key_value(name) else {
            return Err(unknown_condition(template, name, at));
        };
        if let Some(cycle_start) = self.in_progress.iter().position(|begun| begun == name) {
            let cycle: Vec<&str> =
                self.in_progress.iter().skip(cycle_start).copied().chain([name.as_str()]).collect();
            let message = format!("conditions depend on each other in a cycle: {}", cycle.join(" → "));
            return Err(Error::new(Code::CircularDependency, message)
                .hint("remove one of the references to break the cycle")
                .detail("circle", cycle)
                .location(&at.location()));
        }
        self.in_progress.push(name);
        let section_location = TemplateLocation::stack(template.stack.as_str()).down("Conditions");
        let value = self.evaluate(expression, &Path::Root(&section_location).key(name))?;
        self.in_progress.pop();
        self.decided.insert(name, value);
        Ok(value)
    }

    /// Evaluates a condition function such as `Fn::Equals`.
    pub fn evaluate(&mut self, expression: &Value, at: &Path<'_>) -> Result<bool> {
        if let Some((function, argument)) = intrinsic::condition_call(expression)
            && let intrinsic::Evaluate::Condition(evaluate) = &function.evaluate
        {
            return evaluate(argument, self, &at.key(function.name));
        }
        Err(intrinsic::not_a_condition(expression, at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::template::testing::{pseudo, template};
    use crate::template::{ParameterSources, bind};
    use serde_json::json;

    fn decided(conditions_: &Value) -> Result<Vec<(String, bool)>> {
        let template = template(json!({
            "Parameters": {
                "Env": {"Type": "String", "Default": "dev"},
                "Secret": {"Type": "String", "NoEcho": true, "Default": ""},
                "List": {"Type": "CommaDelimitedList", "Default": "a,b"},
            },
            "Mappings": {"M": {"dev": {"on": true}}},
            "Resources": {"Topic": {}},
            "Conditions": conditions_,
        }));
        let bound = bind(&template, &ParameterSources::default()).unwrap();
        Ok(conditions(&template, &bound, &pseudo())?.into_iter().collect())
    }

    #[test]
    fn t5_conditions_in_any_declaration_order() {
        let values = decided(&json!({
            "Both": {"Fn::And": [{"Condition": "Dev"}, {"Condition": "West"}]},
            "Other": {"Fn::Not": [{"Condition": "Both"}]},
            "Dev": {"Fn::Equals": [{"Ref": "Env"}, "dev"]},
            "West": {"Fn::Equals": [{"Ref": "AWS::Region"}, "eu-west-1"]},
            "Mapped": {"Fn::Equals": [{"Fn::FindInMap": ["M", {"Ref": "Env"}, "on"]}, "true"]},
            "Alias": {"Condition": "Other"},
        }))
        .unwrap();
        let expected = [
            ("Both", true),
            ("Other", false),
            ("Dev", true),
            ("West", true),
            ("Mapped", true),
            ("Alias", false),
        ];
        assert_eq!(values, expected.map(|(name, value)| (name.to_owned(), value)));
    }

    #[test]
    fn t5_circular_and_unknown_conditions_are_named() {
        let error = decided(&json!({
            "A": {"Fn::Not": [{"Condition": "B"}]},
            "B": {"Fn::Or": [{"Condition": "C"}, {"Fn::Equals": ["a", "b"]}]},
            "C": {"Condition": "B"},
        }))
        .unwrap_err();
        assert_eq!(error.code(), Code::CircularDependency);
        assert_eq!(error.message(), "conditions depend on each other in a cycle: B → C → B");
        let error =
            decided(&json!({"IsProd": {"Condition": "A"}, "B": {"Condition": "IsPord"}})).unwrap_err();
        assert_eq!(error.code(), Code::UnresolvedReference);
        assert_eq!(error.details()["errors"].as_array().unwrap().len(), 2);
        assert_eq!(error.details()["errors"][1]["hint"], "did you mean `IsProd`?");
    }

    #[test]
    fn expressions_that_are_not_conditions_are_refused() {
        let table = [
            (json!("yes"), Code::InvalidIntrinsic),
            (json!(true), Code::InvalidIntrinsic),
            (json!({"Ref": "Env"}), Code::InvalidIntrinsic),
            (json!({"Fn::Equals": ["a"]}), Code::InvalidIntrinsic),
            (json!({"Fn::Equals": [{"Ref": "List"}, "a"]}), Code::InvalidIntrinsic),
            (json!({"Fn::And": [{"Fn::Equals": ["a", "a"]}]}), Code::InvalidIntrinsic),
            (json!({"Fn::Not": {"Fn::Equals": ["a", "a"]}}), Code::InvalidIntrinsic),
            (json!({"Fn::Equals": [{"Ref": "Topic"}, "a"]}), Code::InvalidIntrinsic),
            (json!({"Fn::Equals": [{"Fn::If": ["C", "a", "b"]}, "a"]}), Code::InvalidIntrinsic),
            (json!({"Fn::Equals": [{"Ref": "Nope"}, "a"]}), Code::UnresolvedReference),
            (json!({"Fn::Contains": [["a"], "a"]}), Code::UnsupportedIntrinsic),
            (json!({"Fn::Equals": [{"Fn::ImportValue": "x"}, "a"]}), Code::InvalidIntrinsic),
            (json!({"Fn::Equals": [{"Fn::GetStackOutput": {}}, "a"]}), Code::InvalidIntrinsic),
            (json!({"Fn::ImportValue": "x"}), Code::InvalidIntrinsic),
        ];
        for (expression, code) in table {
            let error = decided(&json!({ "C": expression })).unwrap_err();
            assert_eq!(error.code(), code, "{expression} {error}");
            assert!(error.template_location().unwrap().path.starts_with(&["Conditions".into(), "C".into()]));
        }
    }
}
