//! `{"Condition": name}` is the value of the condition with this name.
//!
//! It is a function only in the section `Conditions`. Everywhere else a map with the key `Condition` is an
//! ordinary map (requirement T5).
//!
//! Source: AWS CloudFormation User Guide, "Condition functions".

use serde_json::Value;

use super::{Evaluate, Function};
use crate::error::Result;
use crate::template::analysis::analyzer::Analyzer;
use crate::template::sections::conditions::ConditionEvaluator;
use crate::template::syntax::path::Path;

pub(super) static FUNCTION: Function = Function {
    name: "Condition",
    takes: "the name of a condition",
    evaluate: Evaluate::Condition(evaluate),
    analyze,
};

fn evaluate(argument: &Value, evaluator: &mut ConditionEvaluator<'_>, at: &Path<'_>) -> Result<bool> {
    let name = argument.as_str().ok_or_else(|| FUNCTION.malformed(argument, at))?;
    evaluator.evaluate_named(name, at)
}

fn analyze<'t>(argument: &'t Value, analyzer: &mut Analyzer<'t>, at: &Path<'_>) {
    match argument.as_str() {
        Some(name) => analyzer.visit_condition_name(name, at),
        None => analyzer.errors.push(FUNCTION.malformed(argument, at)),
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::Stack;
    use serde_json::json;

    #[test]
    fn t5_condition_is_a_function_only_in_conditions() {
        let stack = Stack::new(json!({
            "Conditions": {"A": {"Condition": "B"}, "B": {"Fn::Equals": ["a", "a"]}},
            "Resources": {"R": {"Properties": {"Condition": "Nobody", "Deep": {"Condition": "Nobody"}}}},
        }));
        assert!(stack.conditions["A"]);
        assert_eq!(stack.check(), Ok(()), "a property called `Condition` is not a function");
    }
}
