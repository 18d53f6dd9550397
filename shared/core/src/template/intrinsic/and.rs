//! `{"Fn::And": [condition, …]}` is true if all of its two to ten conditions are true.
//!
//! Source: AWS CloudFormation User Guide, "Condition functions".

use serde_json::Value;

use super::{Evaluate, Function};
use crate::error::Result;
use crate::template::analysis::analyzer::Analyzer;
use crate::template::sections::conditions::ConditionEvaluator;
use crate::template::syntax::path::Path;

pub(super) static FUNCTION: Function = Function {
    name: "Fn::And",
    takes: "2 to 10 conditions",
    evaluate: Evaluate::Condition(evaluate),
    analyze,
};

/// Returns the two to ten conditions that `Fn::And` and `Fn::Or` take.
pub(super) fn condition_list<'v>(
    function: &Function,
    argument: &'v Value,
    at: &Path<'_>,
) -> Result<&'v [Value]> {
    match argument {
        Value::Array(items) if (2..=10).contains(&items.len()) => Ok(items.as_slice()),
        _ => Err(function.malformed(argument, at)),
    }
}

/// Visits the conditions of `Fn::And` and `Fn::Or`.
pub(super) fn analyze_condition_list<'t>(
    function: &Function,
    argument: &'t Value,
    analyzer: &mut Analyzer<'t>,
    at: &Path<'_>,
) {
    match condition_list(function, argument, at) {
        Ok(items) => {
            for (index, item) in items.iter().enumerate() {
                analyzer.visit_condition(item, &at.index(index));
            }
        }
        Err(error) => analyzer.errors.push(error),
    }
}

fn evaluate(argument: &Value, evaluator: &mut ConditionEvaluator<'_>, at: &Path<'_>) -> Result<bool> {
    // All conditions are evaluated, so that an error in one of them does not depend on the values of the
    // others.
    let mut all = true;
    for (index, item) in condition_list(&FUNCTION, argument, at)?.iter().enumerate() {
        all &= evaluator.evaluate(item, &at.index(index))?;
    }
    Ok(all)
}

fn analyze<'t>(argument: &'t Value, analyzer: &mut Analyzer<'t>, at: &Path<'_>) {
    analyze_condition_list(&FUNCTION, argument, analyzer, at);
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::Stack;
    use serde_json::json;

    #[test]
    fn and_is_true_if_all_conditions_are_true() {
        let yes = json!({"Fn::Equals": ["a", "a"]});
        let no = json!({"Fn::Equals": ["a", "b"]});
        for (argument, expected) in [
            (json!([yes, yes]), true),
            (json!([yes, no]), false),
            (json!([yes, {"Fn::And": [yes, yes, yes]}]), true),
        ] {
            let stack = Stack::new(json!({"Conditions": {"C": {"Fn::And": argument}}}));
            assert_eq!(stack.conditions["C"], expected, "{argument}");
        }
    }
}
