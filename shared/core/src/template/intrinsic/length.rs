//! `{"Fn::Length": list}` is the number of elements of a list.
//!
//! Source: AWS CloudFormation User Guide, "`Fn::Length`" (language extensions).

use serde_json::Value;

use super::{Evaluate, Function};
use crate::error::Result;
use crate::template::Scope;
use crate::template::analysis::analyzer::Analyzer;
use crate::template::evaluate::{eval, kind};
use crate::template::syntax::path::Path;
use crate::value::Node;

pub(super) static FUNCTION: Function =
    Function { name: "Fn::Length", takes: "a list", evaluate: Evaluate::Value(evaluate), analyze };

fn evaluate(argument: &Value, scope: &Scope<'_>, at: &Path<'_>) -> Result<Node> {
    match eval(argument, scope, at)? {
        // The number is known even if some of the elements are not.
        Node::List(items) => Ok(Node::Number(items.len().into())),
        Node::Unknown(reason) => Ok(Node::Unknown(reason)),
        other => Err(FUNCTION.error(&format!("needs a list, not {}", kind(&other)), at)),
    }
}

fn analyze<'t>(argument: &'t Value, analyzer: &mut Analyzer<'t>, at: &Path<'_>) {
    analyzer.visit_expression(argument, at);
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::sample;
    use serde_json::json;

    #[test]
    fn elements_are_counted() {
        let stack = sample();
        let table = [
            (json!(["a", "b"]), Ok(json!(2))),
            (json!([]), Ok(json!(0))),
            (json!({"Ref": "Subnets"}), Ok(json!(3))),
            (json!({"Fn::Split": [",", "a,b,c,d"]}), Ok(json!(4))),
            (json!([{"Ref": "AWS::NoValue"}, "a"]), Ok(json!(1))),
            (json!(["a", {"Ref": "NewBucket"}]), Ok(json!(2))),
            (json!([{"k": 1}]), Ok(json!(1))),
            (json!({"Fn::GetAtt": "NewBucket.List2"}), Err("known after `NewBucket.List2`")),
            (json!("abc"), Err("InvalidIntrinsic")),
            (json!({"Ref": "Env"}), Err("InvalidIntrinsic")),
            (json!({"k": 1}), Err("InvalidIntrinsic")),
        ];
        for (argument, expected) in table {
            let expression = json!({ "Fn::Length": argument });
            assert_eq!(stack.stored(&expression), expected.map_err(str::to_owned), "{expression}");
        }
    }
}
