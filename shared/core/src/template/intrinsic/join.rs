//! `{"Fn::Join": [delimiter, [value, …]]}` joins values to one string. Instead of a literal list, it may take
//! a function that returns one.
//!
//! Source: AWS CloudFormation User Guide, "`Fn::Join`".

use serde_json::Value;

use super::{Evaluate, Function, call};
use crate::error::Result;
use crate::template::Scope;
use crate::template::analysis::analyzer::Analyzer;
use crate::template::evaluate::{append_text, eval, expect_text, kind};
use crate::template::syntax::path::Path;
use crate::template::text::TextBuilder;
use crate::value::{Node, Text};

pub(super) static FUNCTION: Function = Function {
    name: "Fn::Join",
    takes: "`[delimiter, [value, …]]`",
    evaluate: Evaluate::Text(evaluate),
    analyze,
};

/// Returns the delimiter, which must be literal, and the values, which are a list or a function call.
fn arguments<'v>(argument: &'v Value, at: &Path<'_>) -> Result<(&'v str, &'v Value)> {
    let [delimiter, values] = FUNCTION.arguments(argument, at)?;
    let Some(delimiter) = delimiter.as_str() else {
        return Err(FUNCTION.error("needs a literal string as its delimiter", at));
    };
    let is_call = values.as_object().and_then(call).is_some();
    if values.is_array() || is_call { Ok((delimiter, values)) } else { Err(FUNCTION.malformed(argument, at)) }
}

fn evaluate(argument: &Value, scope: &Scope<'_>, at: &Path<'_>, builder: &mut TextBuilder<'_>) -> Result<()> {
    let (delimiter, values) = arguments(argument, at)?;
    let at = &at.index(1);

    // The text before the next item. It is empty until an item was appended, because `AWS::NoValue` gets no delimiter.
    let mut separator = "";

    // The items of a literal list are not evaluated first, because its strings may be parts of one dynamic reference,
    // such as `{{resolve:secretsmanager:` and `}}`. The items that a function returns cannot begin or end one.
    if let Value::Array(items) = values {
        for (index, item) in items.iter().enumerate() {
            let was_appended = append_text(item, scope, &at.index(index), separator, builder)?;
            if was_appended {
                separator = delimiter;
            }
        }
        return Ok(());
    }

    match eval(values, scope, at)? {
        Node::List(items) => {
            for item in items.iter().filter(|item| **item != Node::NoValue) {
                builder.push_template_text(separator);
                builder.push_value(&expect_text(item, at)?);
                separator = delimiter;
            }
        }
        Node::NoValue => {}
        Node::Unknown(reason) => builder.push_value(&Text::from_unknown(reason)),
        other => return Err(FUNCTION.error(&format!("joins a list, not {}", kind(&other)), at)),
    }
    Ok(())
}

fn analyze<'t>(argument: &'t Value, analyzer: &mut Analyzer<'t>, at: &Path<'_>) {
    match arguments(argument, at) {
        Ok((_, values)) => analyzer.visit_expression(values, &at.index(1)),
        Err(error) => analyzer.errors.push(error),
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::sample;
    use crate::value::Piece;
    use serde_json::json;

    #[test]
    fn values_are_joined() {
        let stack = sample();
        let none = json!({"Ref": "AWS::NoValue"});
        let table = [
            (json!(["-", ["a", "b"]]), Ok(json!("a-b"))),
            (json!(["", []]), Ok(json!(""))),
            (json!([",", ["a", 1, true, {"Ref": "Count"}]]), Ok(json!("a,1,true,2"))),
            (json!([",", [none, "a", none, "b", none]]), Ok(json!("a,b"))),
            (json!([",", [{"Fn::If": ["IsProd", "x", none]}, "a"]]), Ok(json!("a"))),
            (json!([",", {"Ref": "Subnets"}]), Ok(json!("a,b,c"))),
            (json!([",", {"Ref": "AWS::NotificationARNs"}]), Ok(json!("arn:1,arn:2"))),
            (json!([",", {"Fn::GetAtt": ["Topic", "List"]}]), Ok(json!("one,two"))),
            (json!([",", {"Fn::Split": ["|", "a|b"]}]), Ok(json!("a,b"))),
            (json!([",", {"Fn::FindInMap": ["Regions", {"Ref": "AWS::Region"}, "Zones"]}]), Ok(json!("a,b"))),
            (json!(["-", ["a", {"Fn::Join": ["+", ["b", {"Ref": "Topic"}]]}]]), Ok(json!("a-b+id-of-Topic"))),
            (json!(["-", ["a", {"Ref": "NewBucket"}]]), Err("known after `NewBucket`")),
            (json!(["-", {"Fn::Split": [",", {"Ref": "NewBucket"}]}]), Err("known after `NewBucket`")),
            (json!(["-", ["a", {"Ref": "Subnets"}]]), Err("InvalidIntrinsic")),
            (json!(["-", ["a", null]]), Err("InvalidIntrinsic")),
            (json!(["-", ["a", ["b"]]]), Err("InvalidIntrinsic")),
            (json!(["-", {"Ref": "Env"}]), Err("InvalidIntrinsic")),
            (json!(["-", "a"]), Err("InvalidIntrinsic")),
            (json!([{"Ref": "Env"}, ["a"]]), Err("InvalidIntrinsic")),
            (json!(["-"]), Err("InvalidIntrinsic")),
            (json!("-"), Err("InvalidIntrinsic")),
            (json!(["-", [{"Ref": "Off"}]]), Err("UnresolvedReference")),
        ];
        for (argument, expected) in table {
            let expression = json!({ "Fn::Join": argument });
            assert_eq!(stack.stored(&expression), expected.map_err(str::to_owned), "{expression}");
        }
    }

    #[test]
    fn known_parts_stay_beside_unknown_ones() {
        let expression = json!({"Fn::Join": ["/", ["arn", {"Ref": "NewBucket"}, {"Ref": "Password"}, "x"]]});
        let crate::value::Node::Text(text) = sample().evaluate(&expression).unwrap() else { panic!("text") };
        let shapes: Vec<_> = text
            .pieces()
            .iter()
            .map(|piece| match piece {
                Piece::Plain(text) => text.clone(),
                Piece::Secret(secret) => secret.token.clone(),
                Piece::Unknown(reason) => reason.to_string(),
            })
            .collect();
        assert_eq!(shapes, ["arn/", "known after `NewBucket`", "/", "{{resolve:secretsmanager:db}}", "/x"]);
    }
}
