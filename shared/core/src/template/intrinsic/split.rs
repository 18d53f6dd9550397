//! `{"Fn::Split": [delimiter, string]}` splits a string at each delimiter and returns the list of the parts.
//!
//! A secret is never split, because its plaintext is not known here. Only the text around the secret is split.
//!
//! Source: AWS CloudFormation User Guide, "`Fn::Split`".

use serde_json::Value;

use super::{Evaluate, Function};
use crate::error::Result;
use crate::secrets::attribute_store::may_have_delimiter;
use crate::template::Scope;
use crate::template::analysis::analyzer::Analyzer;
use crate::template::evaluate::{eval, kind};
use crate::template::syntax::path::Path;
use crate::value::Node;

pub(super) static FUNCTION: Function = Function {
    name: "Fn::Split",
    takes: "`[delimiter, string]`",
    evaluate: Evaluate::Value(evaluate),
    analyze,
};

fn arguments<'v>(argument: &'v Value, at: &Path<'_>) -> Result<(&'v str, &'v Value)> {
    match FUNCTION.arguments(argument, at)? {
        [Value::String(delimiter), text] if !delimiter.is_empty() => Ok((delimiter, text)),
        _ => Err(FUNCTION.error("needs a literal string that is not empty as its delimiter", at)),
    }
}

fn evaluate(argument: &Value, scope: &Scope<'_>, at: &Path<'_>) -> Result<Node> {
    let (delimiter, expression) = arguments(argument, at)?;
    let node = eval(expression, scope, &at.index(1))?;
    if let Some(reason) = node.unknown() {
        return Ok(Node::Unknown(reason.clone()));
    }
    let Some(text) = node.scalar_text() else {
        return Err(FUNCTION.error(&format!("splits a string, not {}", kind(&node)), at));
    };
    // For example, a custom resource has returned `a,b`, and cdkd keeps that attribute as one secret. CloudFormation
    // would split it into two items, but cdkd sees only a dynamic reference. An error is better than a wrong list.
    if text.secrets().any(|secret| may_have_delimiter(secret, delimiter)) {
        let error =
            FUNCTION.error("cannot split an attribute of a custom resource that cdkd treats as a secret", at);
        return Err(error.detail("delimiter", delimiter).hint(
            "if the attribute is no secret, change any property of the custom resource and deploy \
             again, so that cdkd gets the value from the handler again. If it is a secret, let the \
             handler return each part as a separate attribute",
        ));
    }
    Ok(Node::List(text.split(delimiter).into_iter().map(Node::Text).collect()))
}

fn analyze<'t>(argument: &'t Value, analyzer: &mut Analyzer<'t>, at: &Path<'_>) {
    match arguments(argument, at) {
        Ok((_, text)) => analyzer.visit_expression(text, &at.index(1)),
        Err(error) => analyzer.errors.push(error),
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::sample;
    use serde_json::json;

    #[test]
    fn strings_are_split() {
        let stack = sample();
        let secret = "{{resolve:secretsmanager:db}}";
        let table = [
            (json!([",", "a,b"]), Ok(json!(["a", "b"]))),
            (json!(["||", "a||b|c||"]), Ok(json!(["a", "b|c", ""]))),
            (json!([",", ""]), Ok(json!([""]))),
            (json!([".", 1.5]), Ok(json!(["1", "5"]))),
            (json!(["-", {"Ref": "AWS::Region"}]), Ok(json!(["eu", "west", "1"]))),
            (json!([":", {"Fn::Sub": "u:${Password}@h:1"}]), Ok(json!(["u", format!("{secret}@h"), "1"]))),
            (json!([":", {"Ref": "Password"}]), Ok(json!([secret]))),
            (json!([":", {"Fn::GetAtt": "NewBucket.Arn"}]), Err("known after `NewBucket.Arn`")),
            (json!([":", {"Fn::Sub": "a:${NewBucket}"}]), Err("known after `NewBucket`")),
            (json!([",", {"Ref": "Subnets"}]), Err("InvalidIntrinsic")),
            (json!(["", "a"]), Err("InvalidIntrinsic")),
            (json!([1, "a"]), Err("InvalidIntrinsic")),
            (json!([","]), Err("InvalidIntrinsic")),
            (json!("a,b"), Err("InvalidIntrinsic")),
        ];
        for (argument, expected) in table {
            let expression = json!({ "Fn::Split": argument });
            assert_eq!(stack.stored(&expression), expected.map_err(str::to_owned), "{expression}");
        }
    }

    #[test]
    fn e17_a_list_that_is_joined_and_split_is_the_same_again() {
        let stack = sample();
        for list in [json!(["a", "b"]), json!(["a"])] {
            let expression = json!({"Fn::Split": ["||", {"Fn::Join": ["||", list]}]});
            assert_eq!(stack.stored(&expression), Ok(list));
        }
        let none = json!({"Fn::Split": ["||", {"Fn::Join": ["||", []]}]});
        assert_eq!(stack.stored(&none), Ok(json!([""])), "as CloudFormation has it");
    }
}
