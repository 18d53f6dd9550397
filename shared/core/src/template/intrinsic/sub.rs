//! `{"Fn::Sub": string}` and `{"Fn::Sub": [string, {name: value, …}]}` replace each `${…}` in a string.
//!
//! - `${Name}` is replaced by the variable of this name in the map. If there is none, it is replaced by the
//!   value of `{"Ref": "Name"}`.
//! - `${Name.Attribute}` is replaced by the value of `Fn::GetAtt`.
//! - `${!Name}` is replaced by the text `${Name}` (requirement T1).
//!
//! Source: AWS CloudFormation User Guide, "`Fn::Sub`".

use serde_json::{Map, Value};

use super::{Evaluate, Function, get_att, ref_};
use crate::error::Result;
use crate::template::Scope;
use crate::template::analysis::analyzer::Analyzer;
use crate::template::evaluate::{append_text, kind};
use crate::template::syntax::path::Path;
use crate::template::syntax::sub::{SubPart, parts};
use crate::template::text::TextBuilder;
use crate::value::Node;

pub(super) static FUNCTION: Function = Function {
    name: "Fn::Sub",
    takes: "a string or `[string, {name: value, …}]`",
    evaluate: Evaluate::Text(evaluate),
    analyze,
};

fn text_and_variables<'v>(
    argument: &'v Value,
    at: &Path<'_>,
) -> Result<(&'v str, Option<&'v Map<String, Value>>)> {
    match argument {
        Value::String(text) => Ok((text, None)),
        other => match FUNCTION.arguments(other, at)? {
            [Value::String(text), Value::Object(variables)] => Ok((text, Some(variables))),
            _ => Err(FUNCTION.malformed(argument, at)),
        },
    }
}

fn evaluate(argument: &Value, scope: &Scope<'_>, at: &Path<'_>, builder: &mut TextBuilder<'_>) -> Result<()> {
    let (text, variables) = text_and_variables(argument, at)?;
    for part in parts(text) {
        match part {
            SubPart::Text(literal) => builder.push_template_text(literal),
            SubPart::Escaped(name) => {
                builder.push_template_text("${");
                builder.push_template_text(name);
                builder.push_template_text("}");
            }
            SubPart::Variable(name) => {
                if let Some(value) = variables.and_then(|variables| variables.get(name)) {
                    let no_delimiter = "";
                    append_text(value, scope, &at.index(1).key(name), no_delimiter, builder)?;
                } else {
                    append_reference(name, scope, at, builder)?;
                }
            }
        }
    }
    Ok(())
}

/// Appends the value of `${Name}` or `${Name.Attribute}`, where `Name` is a parameter or a resource.
fn append_reference(
    name: &str,
    scope: &Scope<'_>,
    at: &Path<'_>,
    builder: &mut TextBuilder<'_>,
) -> Result<()> {
    check_name(name, at)?;
    let node = match split_attribute(name) {
        Some((logical_id, attribute)) => get_att::attribute(logical_id, attribute, scope, at)?,
        None => ref_::value_of(name, scope, at)?,
    };

    // `AWS::NotificationARNs` is a list. In a string, its elements are separated by commas.
    let node = match node {
        Node::List(items) if name == "AWS::NotificationARNs" => {
            let arns: Vec<&str> = items.iter().filter_map(Node::as_plain).collect();
            Node::text(arns.join(","))
        }
        node => node,
    };

    match node.scalar_text() {
        Some(text) => builder.push_value(&text),
        // `${AWS::NoValue}` is replaced by an empty string.
        None if node == Node::NoValue => {}
        None => {
            let problem = format!("needs strings, but `${{{name}}}` is {}", kind(&node));
            return Err(FUNCTION.error(&problem, at).hint("join the elements of a list with `Fn::Join`"));
        }
    }
    Ok(())
}

/// Splits `LogicalId.Attribute`. Names of pseudo parameters are not split.
fn split_attribute(name: &str) -> Option<(&str, &str)> {
    if name.starts_with("AWS::") { None } else { get_att::split(name) }
}

fn check_name(name: &str, at: &Path<'_>) -> Result<()> {
    if !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "_.:".contains(c)) {
        return Ok(());
    }
    let problem = "has a `${…}` whose name does not consist of letters, digits, `_`, `.` and `:`";
    Err(FUNCTION.error(problem, at).hint("write `${!…}` if the string should contain the text `${…}`"))
}

fn analyze<'t>(argument: &'t Value, analyzer: &mut Analyzer<'t>, at: &Path<'_>) {
    let (text, variables) = match text_and_variables(argument, at) {
        Ok(arguments) => arguments,
        Err(error) => return analyzer.errors.push(error),
    };
    analyzer.visit_string(text, at);
    if let Some(variables) = variables {
        analyzer.visit_map(variables, &at.index(1));
    }
    for part in parts(text) {
        let SubPart::Variable(name) = part else { continue };
        if variables.is_some_and(|variables| variables.contains_key(name)) {
            continue;
        }
        // The error shows only the variable, because the text around it may contain a password.
        let fragment = format!("${{{name}}}");
        match (check_name(name, at), split_attribute(name)) {
            (Err(error), _) => analyzer.errors.push(error),
            (Ok(()), Some((logical_id, _))) => analyzer.visit_resource(logical_id, &fragment, at),
            (Ok(()), None) => analyzer.visit_ref(name, &fragment, at),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::sample;
    use serde_json::json;

    #[test]
    fn t1_an_escaped_name_is_text() {
        let stack = sample();
        let table = [
            ("${!Topic} ${Topic}", "${Topic} id-of-Topic"),
            ("${!Nobody.Arn}", "${Nobody.Arn}"),
            ("${!}", "${}"),
            ("$${Env}$", "$dev$"),
            ("${Env", "${Env"),
            ("a}${Env}}", "a}dev}"),
        ];
        for (text, expected) in table {
            assert_eq!(stack.stored(&json!({ "Fn::Sub": text })), Ok(json!(expected)), "{text}");
        }
    }

    #[test]
    fn t3_an_error_in_a_variable_is_reported() {
        for text in ["${Topic.Gone}", "a ${Nope} b", "${Off}", "${Off.Arn}", "${Env.Arn}", "${AWS::Nope}"] {
            let result = sample().stored(&json!({ "Fn::Sub": text }));
            assert_eq!(result, Err("UnresolvedReference".to_owned()), "{text}");
        }
    }

    #[test]
    fn variables_are_replaced() {
        let stack = sample();
        let table = [
            (json!("plain"), Ok(json!("plain"))),
            (json!("${AWS::Region}/${Count}/${Topic.Arn}"), Ok(json!("eu-west-1/2/Topic.Arn"))),
            (json!("${Topic.Endpoint.Port}"), Ok(json!("Topic.Endpoint.Port"))),
            (json!("[${AWS::NoValue}]"), Ok(json!("[]"))),
            (json!("${AWS::NotificationARNs}"), Ok(json!("arn:1,arn:2"))),
            (json!("${Password}"), Ok(json!("{{resolve:secretsmanager:db}}"))),
            (json!("x ${NewBucket.Arn}"), Err("known after `NewBucket.Arn`")),
            (json!(["${A}-${Env}", {"A": {"Fn::Join": ["", ["x", 1]]}}]), Ok(json!("x1-dev"))),
            (json!(["${Env}", {"Env": "map first"}]), Ok(json!("map first"))),
            (json!(["${A.B}", {"A.B": true}]), Ok(json!("true"))),
            (json!(["${A}", {"A": "${Env}"}]), Ok(json!("${Env}"))),
            (json!(["x", {}]), Ok(json!("x"))),
            (json!("${Subnets}"), Err("InvalidIntrinsic")),
            (json!(["${A}", {"A": ["x"]}]), Err("InvalidIntrinsic")),
            (json!("${}"), Err("InvalidIntrinsic")),
            (json!("${HOME:-x}"), Err("InvalidIntrinsic")),
            (json!("${ Env }"), Ok(json!("dev"))),
            (json!(["x"]), Err("InvalidIntrinsic")),
            (json!([{"Ref": "Env"}, {}]), Err("InvalidIntrinsic")),
            (json!(["x", "y"]), Err("InvalidIntrinsic")),
            (json!(1), Err("InvalidIntrinsic")),
        ];
        for (argument, expected) in table {
            let expression = json!({ "Fn::Sub": argument });
            assert_eq!(stack.stored(&expression), expected.map_err(str::to_owned), "{expression}");
        }
    }
}
