//! `{"Fn::Not": [condition]}` is true if the condition is false.
//!
//! Source: AWS CloudFormation User Guide, "Condition functions".

use serde_json::Value;

use super::{Evaluate, Function};
use crate::error::Result;
use crate::template::analysis::analyzer::Analyzer;
use crate::template::sections::conditions::ConditionEvaluator;
use crate::template::syntax::path::Path;

pub(super) static FUNCTION: Function =
    Function { name: "Fn::Not", takes: "`[condition]`", evaluate: Evaluate::Condition(evaluate), analyze };

fn evaluate(argument: &Value, evaluator: &mut ConditionEvaluator<'_>, at: &Path<'_>) -> Result<bool> {
    let [condition] = FUNCTION.arguments(argument, at)?;
    Ok(!evaluator.evaluate(condition, &at.index(0))?)
}

fn analyze<'t>(argument: &'t Value, analyzer: &mut Analyzer<'t>, at: &Path<'_>) {
    match FUNCTION.arguments::<1>(argument, at) {
        Ok([condition]) => analyzer.visit_condition(condition, &at.index(0)),
        Err(error) => analyzer.errors.push(error),
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::Stack;
    use serde_json::json;

    #[test]
    fn not_is_true_if_the_condition_is_false() {
        let stack = Stack::new(json!({"Conditions": {
            "No": {"Fn::Not": [{"Fn::Equals": ["a", "a"]}]},
            "Yes": {"Fn::Not": [{"Fn::Not": [{"Fn::Equals": ["a", "a"]}]}]},
        }}));
        assert_eq!((stack.conditions["No"], stack.conditions["Yes"]), (false, true));
    }
}
