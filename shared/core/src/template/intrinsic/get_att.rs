//! `{"Fn::GetAtt": [logical id, attribute]}` and `{"Fn::GetAtt": "LogicalId.Attribute"}` return an attribute
//! of a resource.
//!
//! The string is split at its first dot. In the list, the attribute may be computed by an expression.
//!
//! Source: AWS CloudFormation User Guide, "`Fn::GetAtt`".

use serde_json::Value;

use super::ref_::check_resource_exists;
use super::{Evaluate, Function};
use crate::error::Result;
use crate::template::Scope;
use crate::template::analysis::analyzer::Analyzer;
use crate::template::evaluate::eval;
use crate::template::syntax::path::Path;
use crate::value::Node;

pub(super) static FUNCTION: Function = Function {
    name: "Fn::GetAtt",
    takes: "`[logical id, attribute]` or `\"LogicalId.Attribute\"`",
    evaluate: Evaluate::Value(evaluate),
    analyze,
};

/// Returns the logical id and the attribute, neither of which may be empty.
fn target<'v>(argument: &'v Value, at: &Path<'_>) -> Result<(&'v str, Attribute<'v>)> {
    match argument {
        Value::String(text) => {
            let (logical_id, name) = split(text).ok_or_else(|| FUNCTION.malformed(argument, at))?;
            Ok((logical_id, Attribute::Name(name)))
        }
        _ => match FUNCTION.arguments::<2>(argument, at)? {
            [Value::String(logical_id), Value::String(name)]
                if !logical_id.is_empty() && !name.is_empty() =>
            {
                Ok((logical_id.as_str(), Attribute::Name(name)))
            }
            [Value::String(logical_id), expression @ Value::Object(_)] if !logical_id.is_empty() => {
                Ok((logical_id.as_str(), Attribute::Expression(expression)))
            }
            _ => Err(FUNCTION.malformed(argument, at)),
        },
    }
}

/// How a call gives the attribute: by its name, or by an expression that computes the name.
enum Attribute<'v> {
    Name(&'v str),
    Expression(&'v Value),
}

/// Splits `LogicalId.Attribute` at the first dot.
pub(super) fn split(text: &str) -> Option<(&str, &str)> {
    text.split_once('.').filter(|(logical_id, name)| !logical_id.is_empty() && !name.is_empty())
}

fn evaluate(argument: &Value, scope: &Scope<'_>, at: &Path<'_>) -> Result<Node> {
    let (logical_id, name) = target(argument, at)?;
    let computed_name = match name {
        Attribute::Name(name) => return attribute(logical_id, name, scope, at),
        Attribute::Expression(expression) => eval(expression, scope, &at.index(1))?,
    };
    if let Some(reason) = computed_name.unknown() {
        return Ok(Node::Unknown(reason.clone()));
    }
    match computed_name.as_plain() {
        Some("") | None => Err(FUNCTION.malformed(argument, at)),
        Some(name) => attribute(logical_id, name, scope, at),
    }
}

/// Returns an attribute of a resource for `Fn::GetAtt` and `Fn::Sub`.
pub(super) fn attribute(logical_id: &str, name: &str, scope: &Scope<'_>, at: &Path<'_>) -> Result<Node> {
    check_resource_exists(logical_id, scope, at)?;
    scope.resources.attribute(&logical_id.into(), name)
}

fn analyze<'t>(argument: &'t Value, analyzer: &mut Analyzer<'t>, at: &Path<'_>) {
    match target(argument, at) {
        Err(error) => analyzer.errors.push(error),
        Ok((logical_id, Attribute::Name(name))) => {
            analyzer.visit_resource(logical_id, &format!("{logical_id}.{name}"), at);
        }
        Ok((logical_id, Attribute::Expression(expression))) => {
            // The name of the attribute is not known yet, so an error can quote only the logical id.
            let fragment_for_errors = logical_id;
            analyzer.visit_resource(logical_id, fragment_for_errors, at);
            analyzer.visit_expression(expression, &at.index(1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::sample;
    use serde_json::json;

    #[test]
    fn attributes_by_list_and_by_string() {
        let stack = sample();
        let table = [
            (json!("Topic.Arn"), Ok(json!("Topic.Arn"))),
            (json!("Topic.Endpoint.Port"), Ok(json!("Topic.Endpoint.Port"))),
            (json!(["Topic", "Endpoint.Port"]), Ok(json!("Topic.Endpoint.Port"))),
            (json!(["Topic", {"Ref": "Env"}]), Ok(json!("Topic.dev"))),
            (json!(["Topic", "List"]), Ok(json!(["one", "two"]))),
            (json!(["NewBucket", "Arn"]), Err("known after `NewBucket.Arn`")),
            (json!(["Topic", {"Ref": "NewBucket"}]), Err("known after `NewBucket`")),
            (json!(["Topic", {"Fn::Sub": "${NewBucket}"}]), Err("known after `NewBucket`")),
            (json!(["Topic", {"Ref": "Subnets"}]), Err("InvalidIntrinsic")),
            (json!(["Topic", "Gone"]), Err("UnresolvedReference")),
            (json!("Off.Arn"), Err("UnresolvedReference")),
            (json!("Env.Arn"), Err("UnresolvedReference")),
            (json!("Topic"), Err("InvalidIntrinsic")),
            (json!("Topic."), Err("InvalidIntrinsic")),
            (json!(".Arn"), Err("InvalidIntrinsic")),
            (json!(["Topic"]), Err("InvalidIntrinsic")),
            (json!(["Topic", "A", "B"]), Err("InvalidIntrinsic")),
            (json!([{"Ref": "Env"}, "Arn"]), Err("InvalidIntrinsic")),
            (json!(1), Err("InvalidIntrinsic")),
        ];
        for (argument, expected) in table {
            let expression = json!({ "Fn::GetAtt": argument });
            assert_eq!(stack.stored(&expression), expected.map_err(str::to_owned), "{expression}");
        }
    }
}
