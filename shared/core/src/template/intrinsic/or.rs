//! `{"Fn::Or": [condition, …]}` is true if at least one of its two to ten conditions is true.
//!
//! Source: AWS CloudFormation User Guide, "Condition functions".

use serde_json::Value;

use super::and::{analyze_condition_list, condition_list};
use super::{Evaluate, Function};
use crate::error::Result;
use crate::template::analysis::analyzer::Analyzer;
use crate::template::sections::conditions::ConditionEvaluator;
use crate::template::syntax::path::Path;

pub(super) static FUNCTION: Function = Function {
    name: "Fn::Or",
    takes: "2 to 10 conditions",
    evaluate: Evaluate::Condition(evaluate),
    analyze,
};

fn evaluate(argument: &Value, evaluator: &mut ConditionEvaluator<'_>, at: &Path<'_>) -> Result<bool> {
    let mut any = false;
    for (index, item) in condition_list(&FUNCTION, argument, at)?.iter().enumerate() {
        any |= evaluator.evaluate(item, &at.index(index))?;
    }
    Ok(any)
}

fn analyze<'t>(argument: &'t Value, analyzer: &mut Analyzer<'t>, at: &Path<'_>) {
    analyze_condition_list(&FUNCTION, argument, analyzer, at);
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::Stack;
    use serde_json::json;

    #[test]
    fn or_is_true_if_one_condition_is_true() {
        let yes = json!({"Fn::Equals": ["a", "a"]});
        let no = json!({"Fn::Equals": ["a", "b"]});
        for (argument, expected) in [
            (json!([no, no]), false),
            (json!([no, yes]), true),
            (json!([no, {"Fn::Or": [no, {"Condition": "Yes"}]}]), true),
        ] {
            let stack = Stack::new(json!({"Conditions": {"C": {"Fn::Or": argument}, "Yes": yes}}));
            assert_eq!(stack.conditions["C"], expected, "{argument}");
        }
    }
}
