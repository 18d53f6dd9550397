//! `{"Fn::FindInMap": [mapping, top-level key, second-level key]}` is a value of the section `Mappings`.
//!
//! Each of the three arguments may be computed by a function. A fourth argument, `{"DefaultValue": value}`,
//! is the result if the mapping does not have the value.
//!
//! Source: AWS CloudFormation User Guide, "`Fn::FindInMap`", "`Fn::FindInMap` enhancements" (requirement T8).

use serde_json::{Map, Value};

use super::{Evaluate, Function};
use crate::error::Result;
use crate::template::Scope;
use crate::template::analysis::analyzer::Analyzer;
use crate::template::evaluate::eval;
use crate::template::sections::mappings;
use crate::template::syntax::path::Path;
use crate::value::{Node, Text};

/// The key of the fourth argument.
const DEFAULT: &str = "DefaultValue";

pub(super) static FUNCTION: Function = Function {
    name: "Fn::FindInMap",
    takes: "`[mapping, top-level key, second-level key]` and optionally `{\"DefaultValue\": value}`",
    evaluate: Evaluate::Value(evaluate),
    analyze,
};

/// Returns the name of the mapping with the two keys, and the default value if there is one.
fn arguments<'v>(argument: &'v Value, at: &Path<'_>) -> Result<(&'v [Value], Option<&'v Value>)> {
    match argument.as_array().map(Vec::as_slice) {
        Some(keys @ [_, _, _]) => Ok((keys, None)),
        Some([keys @ .., Value::Object(last)]) if keys.len() == 3 && has_only_default(last) => {
            Ok((keys, last.get(DEFAULT)))
        }
        _ => Err(FUNCTION.malformed(argument, at)),
    }
}

fn has_only_default(fields: &Map<String, Value>) -> bool {
    fields.len() == 1 && fields.contains_key(DEFAULT)
}

fn evaluate(argument: &Value, scope: &Scope<'_>, at: &Path<'_>) -> Result<Node> {
    let (expressions, default) = arguments(argument, at)?;
    let mut keys: [String; 3] = Default::default();
    for (index, expression) in expressions.iter().enumerate() {
        let at = at.index(index);
        let node = eval(expression, scope, &at)?;
        if let Some(reason) = node.unknown() {
            return Ok(Node::Unknown(reason.clone()));
        }
        let text = node.scalar_text();
        let Some(key) = text.as_ref().and_then(Text::as_plain) else {
            return Err(FUNCTION.error("needs strings as its keys", &at));
        };
        key.clone_into(&mut keys[index]);
    }

    let [mapping, top_level_key, second_level_key] = &keys;
    let found = mappings::find(scope.template, mapping, top_level_key, second_level_key, at);
    match (found, default) {
        // The value is a constant. Evaluation only converts it to a node.
        (Ok(value), _) => eval(value, scope, at),
        (Err(_), Some(default)) => eval(default, scope, &at.index(3)),
        (Err(error), None) => Err(error),
    }
}

fn analyze<'t>(argument: &'t Value, analyzer: &mut Analyzer<'t>, at: &Path<'_>) {
    match arguments(argument, at) {
        Ok((keys, default)) => {
            analyzer.visit_list(keys, at);
            if let Some(default) = default {
                analyzer.visit_expression(default, &at.index(3));
            }
        }
        Err(error) => analyzer.errors.push(error),
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::sample;
    use serde_json::json;

    #[test]
    fn values_and_defaults() {
        let stack = sample();
        let table = [
            (json!(["Regions", "eu-west-1", "Ami"]), Ok(json!("ami-1"))),
            (json!(["Regions", {"Ref": "AWS::Region"}, "Zones"]), Ok(json!(["a", "b"]))),
            (json!(["Regions", {"Ref": "AWS::Region"}, "Size"]), Ok(json!(3))),
            (json!(["Regions", {"Fn::Sub": "${Env}"}, "Ami"]), Ok(json!("ami-2"))),
            (json!(["Regions", {"Ref": "NewBucket"}, "Ami"]), Err("known after `NewBucket`")),
            (json!(["Region", "dev", "Ami"]), Err("UnresolvedReference")),
            (json!(["Regions", "prod", "Ami"]), Err("UnresolvedReference")),
            (json!(["Regions", "dev", "Amy"]), Err("UnresolvedReference")),
            (json!(["Regions", {"Ref": "Subnets"}, "Ami"]), Err("InvalidIntrinsic")),
            (json!(["Regions", {"Ref": "Password"}, "Ami"]), Err("InvalidIntrinsic")),
            (json!(["Regions", "dev"]), Err("InvalidIntrinsic")),
            (json!(["Regions", "dev", "Amy", {"DefaultValue": "x"}]), Ok(json!("x"))),
            (json!(["Regions", "dev", "Ami", {"DefaultValue": "x"}]), Ok(json!("ami-2"))),
            (json!(["None", "dev", "Ami", {"DefaultValue": ["l"]}]), Ok(json!(["l"]))),
            (json!(["Regions", "dev", "Amy", {"DefaultValue": {"Ref": "Env"}}]), Ok(json!("dev"))),
            (
                json!(["Regions", "dev", "Amy", {"DefaultValue": {"Ref": "NewBucket"}}]),
                Err("known after `NewBucket`"),
            ),
            (json!(["Regions", "dev", "Amy", {"Default": "x"}]), Err("InvalidIntrinsic")),
            (json!(["Regions", "dev", "Amy", "x"]), Err("InvalidIntrinsic")),
        ];
        for (argument, expected) in table {
            let expression = json!({ "Fn::FindInMap": argument });
            assert_eq!(stack.stored(&expression), expected.map_err(str::to_owned), "{expression}");
        }
        let error = stack.evaluate(&json!({"Fn::FindInMap": ["Regions", "dev", "Amy"]})).unwrap_err();
        assert_eq!(error.message(), "mapping `Regions` has no key `Amy` under `dev`");
        assert_eq!(error.hint_text(), Some("did you mean `Ami`?"));
    }
}
