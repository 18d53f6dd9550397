//! `{"Fn::ToJsonString": object or list}` is a string with the JSON of the argument, in the order of the
//! template and without white space.
//!
//! Source: AWS CloudFormation User Guide, "`Fn::ToJsonString`" (language extensions).

use serde_json::Value;

use super::{Evaluate, Function};
use crate::error::Result;
use crate::template::Scope;
use crate::template::analysis::analyzer::Analyzer;
use crate::template::evaluate::{eval, kind};
use crate::template::syntax::path::Path;
use crate::value::{Node, Piece, Text};

pub(super) static FUNCTION: Function = Function {
    name: "Fn::ToJsonString",
    takes: "an object or a list",
    evaluate: Evaluate::Value(evaluate),
    analyze,
};

fn evaluate(argument: &Value, scope: &Scope<'_>, at: &Path<'_>) -> Result<Node> {
    let node = eval(argument, scope, at)?;
    match &node {
        Node::Unknown(reason) => Ok(Node::Unknown(reason.clone())),
        Node::List(_) | Node::Map(_) => {
            let mut text = Text::default();
            append_json(&node, &mut text);
            Ok(Node::Text(text))
        }
        other => Err(FUNCTION.error(&format!("needs an object or a list, not {}", kind(other)), at)),
    }
}

/// Appends the JSON of a value. It may contain unknown parts and secrets. Like CloudFormation, this leaves
/// the dynamic reference to a secret in the string.
fn append_json(node: &Node, out: &mut Text) {
    match node {
        Node::Null | Node::NoValue => append_plain(out, "null".to_owned()),
        Node::Bool(flag) => append_plain(out, flag.to_string()),
        Node::Number(number) => append_plain(out, number.to_string()),
        Node::Unknown(reason) => out.push(Piece::Unknown(reason.clone())),
        Node::Text(text) => {
            append_plain(out, "\"".to_owned());
            for piece in text.pieces() {
                match piece {
                    Piece::Plain(text) => append_plain(out, escaped(text)),
                    other => out.push(other.clone()),
                }
            }
            append_plain(out, "\"".to_owned());
        }
        Node::List(items) => {
            let items = items.iter().filter(|item| **item != Node::NoValue);
            append_items(out, '[', ']', items, append_json);
        }
        Node::Map(map) => {
            let fields = map.iter().filter(|(_, item)| **item != Node::NoValue);
            append_items(out, '{', '}', fields, |(key, item), out| {
                append_plain(out, format!("\"{}\":", escaped(key)));
                append_json(item, out);
            });
        }
    }
}

fn append_plain(out: &mut Text, text: String) {
    out.push(Piece::Plain(text));
}

/// Appends items with commas between them and brackets around them.
fn append_items<T>(
    out: &mut Text,
    open: char,
    close: char,
    items: impl Iterator<Item = T>,
    mut append: impl FnMut(T, &mut Text),
) {
    out.push(Piece::Plain(open.to_string()));
    for (index, item) in items.enumerate() {
        if index > 0 {
            out.push(Piece::Plain(",".to_owned()));
        }
        append(item, out);
    }
    out.push(Piece::Plain(close.to_string()));
}

/// Escapes a text for a JSON string, without the quotes around it.
fn escaped(text: &str) -> String {
    let quoted = Value::String(text.to_owned()).to_string();
    quoted.get(1..quoted.len() - 1).unwrap_or_default().to_owned()
}

fn analyze<'t>(argument: &'t Value, analyzer: &mut Analyzer<'t>, at: &Path<'_>) {
    analyzer.visit_expression(argument, at);
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::sample;
    use serde_json::json;

    #[test]
    fn objects_and_lists_become_json() {
        let stack = sample();
        let table = [
            (json!({"b": 1, "a": [true, null, "x"]}), Ok(r#"{"b":1,"a":[true,null,"x"]}"#)),
            (json!([]), Ok("[]")),
            (json!({}), Ok("{}")),
            (json!({"k\"": "a\"b\\\n"}), Ok(r#"{"k\"":"a\"b\\\n"}"#)),
            (
                json!({"env": {"Ref": "Env"}, "s": {"Fn::Sub": "${Env}-x"}}),
                Ok(r#"{"env":"dev","s":"dev-x"}"#),
            ),
            (json!({"gone": {"Ref": "AWS::NoValue"}, "l": [{"Ref": "AWS::NoValue"}, 1]}), Ok(r#"{"l":[1]}"#)),
            (json!({"Ref": "Subnets"}), Ok(r#"["a","b","c"]"#)),
            (json!({"n": {"Ref": "NewBucket"}}), Err("known after `NewBucket`")),
            (json!("text"), Err("InvalidIntrinsic")),
            (json!({"Ref": "Env"}), Err("InvalidIntrinsic")),
            (json!(3), Err("InvalidIntrinsic")),
        ];
        for (argument, expected) in table {
            let expression = json!({ "Fn::ToJsonString": argument });
            let expected = expected.map(|text| json!(text)).map_err(str::to_owned);
            assert_eq!(stack.stored(&expression), expected, "{expression}");
        }
    }
}
