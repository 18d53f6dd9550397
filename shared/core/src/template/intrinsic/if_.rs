//! `{"Fn::If": [condition, value if true, value if false]}` is one of two values. The other one is not
//! evaluated.
//!
//! Source: AWS CloudFormation User Guide, "Condition functions".

use serde_json::Value;

use super::{Evaluate, Function};
use crate::error::Result;
use crate::template::Scope;
use crate::template::analysis::analyzer::{Analyzer, Context, unknown_condition};
use crate::template::evaluate::eval;
use crate::template::syntax::path::Path;
use crate::value::Node;

pub(super) static FUNCTION: Function = Function {
    name: "Fn::If",
    takes: "`[condition, value if true, value if false]`",
    evaluate: Evaluate::Value(evaluate),
    analyze,
};

fn arguments<'v>(argument: &'v Value, at: &Path<'_>) -> Result<(&'v str, [&'v Value; 2])> {
    match FUNCTION.arguments(argument, at)? {
        [Value::String(name), yes, no] => Ok((name, [yes, no])),
        _ => Err(FUNCTION.error("needs the name of a condition as its first argument", at)),
    }
}

fn evaluate(argument: &Value, scope: &Scope<'_>, at: &Path<'_>) -> Result<Node> {
    let (name, [yes, no]) = arguments(argument, at)?;
    match scope.conditions.get(name) {
        Some(true) => eval(yes, scope, &at.index(1)),
        Some(false) => eval(no, scope, &at.index(2)),
        None => Err(unknown_condition(scope.template, name, at)),
    }
}

fn analyze<'t>(argument: &'t Value, analyzer: &mut Analyzer<'t>, at: &Path<'_>) {
    let (name, [yes, no]) = match arguments(argument, at) {
        Ok(arguments) => arguments,
        Err(error) => return analyzer.errors.push(error),
    };
    if analyzer.context() == Context::Condition {
        return analyzer.errors.push(FUNCTION.error("cannot be used in the section `Conditions`", at));
    }
    if analyzer.context() == Context::LiteralReadArgument {
        return analyzer.errors.push(FUNCTION.error("cannot be used where a literal value is required", at));
    }
    analyzer.visit_condition_name(name, &at.index(0));
    // The form of both branches is checked. If the condition has no value, neither of them counts as taken.
    let condition = analyzer.condition_value(name);
    analyzer.visit_branch(condition == Some(true), |analyzer| {
        analyzer.visit_expression(yes, &at.index(1));
    });
    analyzer.visit_branch(condition == Some(false), |analyzer| {
        analyzer.visit_expression(no, &at.index(2));
    });
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::sample;
    use serde_json::json;

    #[test]
    fn only_the_branch_that_is_taken_is_evaluated() {
        let stack = sample();
        let table = [
            (json!(["IsDev", "a", {"Ref": "Off"}]), Ok(json!("a"))),
            (json!(["IsProd", {"Ref": "Off"}, ["b"]]), Ok(json!(["b"]))),
            (json!(["IsDev", {"Fn::If": ["IsProd", 1, 2]}, 3]), Ok(json!(2))),
            (json!(["IsDev", {"Ref": "Off"}, 1]), Err("UnresolvedReference")),
            (json!(["Nope", 1, 2]), Err("UnresolvedReference")),
            (json!([{"Condition": "IsDev"}, 1, 2]), Err("InvalidIntrinsic")),
            (json!(["IsDev", 1]), Err("InvalidIntrinsic")),
            (json!({}), Err("InvalidIntrinsic")),
        ];
        for (argument, expected) in table {
            let expression = json!({ "Fn::If": argument });
            assert_eq!(stack.stored(&expression), expected.map_err(str::to_owned), "{expression}");
        }
    }
}
