//! Gives a value the type that its parameter declares. Start at [`parse_value`] for a written value, and at
//! [`convert_passed_value`] for one that a parent stack passes.

use serde_json::Value;

use crate::error::{Code, Error, Result};
use crate::json::scalar;
use crate::secrets::dynamic_reference;
use crate::template::Parameter;
use crate::template::syntax::parse::kind;
use crate::value::{Node, Piece, Text};

/// Parses a value as a person or a template has written it, with its dynamic references.
pub(super) fn parse_value(name: &str, parameter: &Parameter, written: &Value) -> Result<Node> {
    let wrong_type_error = || {
        let expected = if parameter.kind.is_list() { "a string or a list of strings" } else { "a string" };
        Error::new(
            Code::InvalidParameter,
            format!("parameter `{name}` must be {expected}, not {}", kind(written)),
        )
    };
    let parse_scalar = |value: &Value| {
        let text = scalar(value).ok_or_else(wrong_type_error)?;
        Ok(Node::Text(split_into_pieces(&text, parameter.no_echo)))
    };
    match written {
        Value::Array(items) if parameter.kind.is_list() => {
            Ok(Node::List(items.iter().map(parse_scalar).collect::<Result<_>>()?))
        }
        other if parameter.kind.is_list() => {
            let whole = scalar(other).ok_or_else(wrong_type_error)?;
            let items =
                whole.split(',').map(|item| Node::Text(split_into_pieces(item.trim(), parameter.no_echo)));
            Ok(Node::List(items.collect()))
        }
        other => parse_scalar(other),
    }
}

/// Splits a string into plain text and dynamic references.
///
/// `NoEcho` declares the value to be a secret. So with `no_echo`, even `{{resolve:ssm:/db/password}}` is a secret
/// piece, although its SSM parameter may be an ordinary `String`.
pub(super) fn split_into_pieces(text: &str, no_echo: bool) -> Text {
    if no_echo {
        dynamic_reference::pieces_with(text, |token| Some(Piece::Secret(token.secret())))
    } else {
        dynamic_reference::pieces(text)
    }
}

/// Converts a value that a parent stack passes, so that it has the type that the nested stack declares. For example,
/// `"subnet-1, subnet-2"` becomes a list of two items for a `CommaDelimitedList`.
pub(super) fn convert_passed_value(name: &str, parameter: &Parameter, node: &Node) -> Result<Node> {
    let wrong_type_error = || {
        let message = format!("parameter `{name}` must be a string or a list of strings");
        Error::new(Code::InvalidParameter, message)
    };
    Ok(match node {
        Node::List(items) if parameter.kind.is_list() => {
            let texts =
                items.iter().map(|item| item.scalar_text().map(Node::Text).ok_or_else(wrong_type_error));
            Node::List(texts.collect::<Result<_>>()?)
        }
        // CloudFormation joins a list if the parameter does not have a list type.
        Node::List(items) => {
            let mut joined = Text::default();
            for (index, item) in items.iter().enumerate() {
                if index > 0 {
                    joined.push(Piece::Plain(",".into()));
                }
                joined.append(item.scalar_text().ok_or_else(wrong_type_error)?);
            }
            Node::Text(joined)
        }
        Node::Unknown(reason) if parameter.kind.is_list() => Node::Unknown(reason.clone()),
        single => {
            let text = single.scalar_text().ok_or_else(wrong_type_error)?;
            if !parameter.kind.is_list() {
                Node::Text(text)
            } else if let Some(reason) = text.unknown() {
                // The unknown piece may contain commas, so even the number of items is unknown.
                Node::Unknown(reason.clone())
            } else {
                Node::List(text.split(",").iter().map(|item| Node::Text(item.trimmed())).collect())
            }
        }
    })
}
