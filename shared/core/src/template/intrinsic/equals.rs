//! `{"Fn::Equals": [left, right]}` is true if two values are the same string.
//!
//! A secret is not read for this. Its dynamic reference is compared instead.
//!
//! A side may use an SSM parameter that an earlier stack of the run has yet to write. The result is then false for the
//! time being. When the run comes to this stack, the condition is evaluated again with the real value.
//!
//! Source: AWS CloudFormation User Guide, "Condition functions".

use serde_json::Value;

use super::{Evaluate, Function};
use crate::error::{Code, Error, Result};
use crate::template::Scope;
use crate::template::analysis::analyzer::Analyzer;
use crate::template::evaluate::{eval, expect_text};
use crate::template::sections::conditions::ConditionEvaluator;
use crate::template::syntax::path::Path;
use crate::value::Reason;

pub(super) static FUNCTION: Function = Function {
    name: "Fn::Equals",
    takes: "`[left, right]`",
    evaluate: Evaluate::Condition(evaluate),
    analyze,
};

fn evaluate(argument: &Value, evaluator: &mut ConditionEvaluator<'_>, at: &Path<'_>) -> Result<bool> {
    let [left, right] = FUNCTION.arguments(argument, at)?;
    let left = comparable_text(left, &evaluator.scope, &at.index(0))?;
    let right = comparable_text(right, &evaluator.scope, &at.index(1))?;
    Ok(left.is_some() && left == right)
}

/// Evaluates one side to its text, with the dynamic reference in the place of a secret. Returns `None` if the side waits for an SSM
/// parameter that an earlier stack has yet to write.
fn comparable_text(expression: &Value, scope: &Scope<'_>, at: &Path<'_>) -> Result<Option<String>> {
    let text = expect_text(&eval(expression, scope, at)?, at)?;
    match text.unknown() {
        None => Ok(text.stored()),
        Some(Reason::Unwritten { .. }) => Ok(None),
        Some(reason) => {
            let message = format!("a condition must be known before the deploy; this value is {reason}");
            Err(Error::new(Code::UnresolvedReference, message)
                .hint("compare a literal or a parameter instead")
                .location(&at.location()))
        }
    }
}

fn analyze<'t>(argument: &'t Value, analyzer: &mut Analyzer<'t>, at: &Path<'_>) {
    match FUNCTION.arguments::<2>(argument, at) {
        Ok(arguments) => analyzer.visit_list(arguments, at),
        Err(error) => analyzer.errors.push(error),
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::Stack;
    use serde_json::json;

    #[test]
    fn values_are_compared_as_strings() {
        let table = [
            (json!(["a", "a"]), true),
            (json!(["a", "A"]), false),
            (json!([true, "true"]), true),
            (json!([1, "1"]), true),
            (json!([{"Ref": "Password"}, ""]), false),
            (json!([{"Fn::Select": [0, {"Fn::Split": ["-", {"Ref": "AWS::Region"}]}]}, "eu"]), true),
        ];
        for (argument, expected) in table {
            let stack = Stack::new(json!({
                "Parameters": {"Password": {"Type": "String", "NoEcho": true, "Default": "{{resolve:ssm:/p}}"}},
                "Conditions": {"C": {"Fn::Equals": argument}},
            }));
            assert_eq!(stack.conditions["C"], expected, "{argument}");
        }
    }
}
