//! What it takes to run a function or a task on the user's machine (`cdkdctl local`).
//!
//! The current template says what runs. What it does not spell out comes from the state record, or is named as unresolved.

mod function;
mod image;
mod task;
#[cfg(test)]
mod tests;

pub use function::{Function, Package, Runtime, SourceOfCode};
pub use image::{Image, asset_tag, build_arguments};
use serde_json::Value;
pub use task::{Condition, Container, HealthCheck, Task};

use crate::error::{Code, Error};
use crate::secrets::dynamic_reference::HEAD;
use crate::value::{Node, Text};

pub const FUNCTION: &str = crate::services::LAMBDA_FUNCTION;
pub const TASK: &str = crate::resource_types::TASK_DEFINITION;

/// An environment variable. Its value is `None` if it cannot be resolved.
pub type Variable = (String, Option<Text>);

/// Returns the properties of a template, with the deployed values in the place of intrinsic functions and dynamic references.
/// Where there is none, it is [`Node::NoValue`].
pub fn with_deployed_values(declared: &Value, deployed: Option<&Node>) -> Node {
    match declared {
        Value::Object(fields) if !fields.keys().any(|name| name == "Ref" || name.starts_with("Fn::")) => {
            let value = |(name, value): (&String, _)| {
                (name.clone(), with_deployed_values(value, deployed.map(|it| field(it, name))))
            };
            Node::Map(fields.iter().map(value).collect())
        }
        Value::Array(declared) => {
            let deployed = deployed.map_or(&[][..], items);
            let item = |(at, item): (usize, &Value)| {
                let same = match item["Name"].as_str() {
                    Some(name) => deployed.iter().find(|it| field(it, "Name").as_plain() == Some(name)),
                    // After an item was added or removed, a position says nothing.
                    None => deployed.get(at).filter(|_| deployed.len() == declared.len()),
                };
                with_deployed_values(item, same)
            };
            Node::List(declared.iter().enumerate().map(item).collect())
        }
        _ if needs_record(declared) => {
            deployed.filter(|it| **it != Node::Null).cloned().unwrap_or(Node::NoValue)
        }
        literal => Node::literal(literal),
    }
}

fn needs_record(declared: &Value) -> bool {
    declared.is_object() || declared.as_str().is_some_and(|text| text.contains(HEAD))
}

/// Names the variables that get a deployed value, although the template of that deploy had another expression for them.
pub fn edited_variables(declared: &Value, deployed: &Value) -> Vec<String> {
    fn variables(properties: &Value) -> Vec<(String, &Value)> {
        let own = properties["Environment"]["Variables"].as_object().into_iter().flatten();
        let mut all: Vec<_> = own.map(|(name, value)| (name.clone(), value)).collect();
        for container in properties["ContainerDefinitions"].as_array().into_iter().flatten() {
            for (list, value) in [("Environment", "Value"), ("Secrets", "ValueFrom")] {
                let name = |item: &Value| {
                    [item, container]
                        .map(|it| it["Name"].as_str().unwrap_or_default().to_owned())
                        .join(" of ")
                };
                all.extend(
                    container[list].as_array().into_iter().flatten().map(|item| (name(item), &item[value])),
                );
            }
        }
        all
    }
    let earlier = variables(deployed);
    let is_edited = |(name, value): &(String, &Value)| {
        needs_record(value) && earlier.iter().any(|(other, before)| other == name && before != value)
    };
    variables(declared).into_iter().filter(is_edited).map(|(name, _)| name).collect()
}

fn field<'n>(node: &'n Node, name: &str) -> &'n Node {
    match node {
        Node::Map(fields) => fields.get(name).unwrap_or(&Node::Null),
        _ => &Node::Null,
    }
}

fn items(node: &Node) -> &[Node] {
    if let Node::List(items) = node { items } else { &[] }
}

/// Returns a value that is known and no secret.
fn plain(node: &Node) -> Option<String> {
    node.scalar_text()?.as_plain().map(str::to_owned)
}

/// Returns a list of words, such as a command. They become arguments, so they may not be secrets.
fn words(parent: &Node, name: &str) -> Result<Vec<String>, Error> {
    let node = field(parent, name);
    let words = items(node).iter().map(plain).collect::<Option<_>>().filter(|_| *node != Node::NoValue);
    words.ok_or_else(|| unresolved(name))
}

fn unresolved(what: &str) -> Error {
    Error::new(
        Code::InvalidInput,
        format!("`{what}` is a secret, or is only known when the stack is deployed"),
    )
    .hint("`--from-state` takes the deployed values; a secret can only be in the environment")
}

fn unsupported(what: &str) -> Error {
    Error::new(Code::InvalidInput, format!("`{what}` is not supported on this machine"))
        .hint("`cdkdctl local exec` runs any command with the same environment")
}

/// Refuses the first of these properties that is set.
fn refuse(node: &Node, names: &[&str]) -> Result<(), Error> {
    let is_set = |name: &&&str| match field(node, name) {
        Node::Null | Node::Bool(false) => false,
        Node::List(items) => !items.is_empty(),
        _ => true,
    };
    names.iter().find(is_set).map_or(Ok(()), |name| Err(unsupported(name)))
}
