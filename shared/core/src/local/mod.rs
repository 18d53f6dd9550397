//! Works out how to run a Lambda function or an ECS task of the app on the user's machine, for `cdkdctl local`. The
//! client starts the processes and containers.
//!
//! The current template says what runs. Values that only a deploy can tell, such as a table's generated name, come from
//! the stack's state record, or are reported as unresolved. This file has the helpers for reading evaluated properties.

mod app;
mod function;
mod image;
mod task;
#[cfg(test)]
mod tests;
mod values;

pub use app::Known;
pub use function::{Function, Package, Runtime, SourceOfCode};
pub use image::{Image, build_arguments};
pub use task::{Condition, Container, HealthCheck, Task};
pub use values::Values;

use crate::error::{Code, Error};
use crate::next_command::NextCommand;
use crate::value::{Node, Text};

pub const FUNCTION: &str = crate::direct_calls::LAMBDA_FUNCTION;
pub const TASK: &str = crate::resource_types::TASK_DEFINITION;

/// An environment variable. Its value is `None` if it cannot be resolved.
pub type Variable = (String, Option<Text>);

/// Returns a field of a map, or `Node::Null` if there is none.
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
    let words =
        if *node == Node::NoValue { None } else { items(node).iter().map(plain).collect::<Option<_>>() };
    words.ok_or_else(|| unresolved(name, node))
}

/// Returns the error for a property whose value is unknown or a secret.
fn unresolved(property: &str, value: &Node) -> Error {
    if value.secrets().is_empty() {
        let message = format!("`{property}` is only known when the stack is deployed");
        return Error::new(Code::InvalidInput, message)
            .hint("deploy the stack, and add `--from-state` to use the deployed values");
    }

    let message =
        format!("`{property}` is a secret, and a local run passes secrets only in environment variables");
    Error::new(Code::InvalidInput, message).hint("move the secret to an environment variable in the app")
}

fn unsupported(what: &str) -> Error {
    Error::new(Code::InvalidInput, format!("`{what}` is not supported in a local run")).hint(format!(
        "start the code yourself with the same environment variables, as {} describes",
        NextCommand::help("local exec")
    ))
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
