//! Gives each parameter of a template its value (requirements T6, T9, T15, S17).
//!
//! [`bind`] chooses each value and checks it against the declaration. [`BoundParameters::fill_from_ssm`] then adds the
//! values that come from Parameter Store, and [`BoundParameters::stored`] returns what the record of the stack keeps.
//! A value is a [`Node`], whose strings may have secret and unknown pieces.
//!
//! - `conversion`: gives a value the type that the parameter declares.
//! - `no_echo`: refuses plain text for a `NoEcho` parameter.
//! - `parameter_store`: looks up the values of parameters of SSM types.

mod conversion;
mod no_echo;
mod parameter_store;

use std::collections::BTreeSet;

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use self::conversion::{convert_passed_value, parse_value};
pub use self::no_echo::is_plaintext_secret;
use self::no_echo::{SecretRule, refuse_plaintext};
use super::parameters::{Parameter, ParameterType};
use crate::address::StackPath;
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::json::strings;
use crate::secrets::dynamic_reference;
use crate::template::Template;
use crate::value::{Node, Piece};

/// The sources that a parameter may get its value from. The first field that has a value wins.
///
/// A value is a string, a number or a boolean, or a list of them for a list type. Text of the form
/// `{{resolve:…}}` is a dynamic reference, except in `passed`, whose values are already evaluated.
#[derive(Clone, Debug, Default)]
pub struct ParameterSources {
    /// What the parent passes to a nested stack. Parts of it may be unknown.
    pub passed: IndexMap<String, Node>,
    /// What the input of the run says.
    pub run: IndexMap<String, Value>,
    /// What the manifest of the cloud assembly says.
    pub manifest: IndexMap<String, Value>,
    /// What the last deploy recorded, with dynamic references in the place of secrets. The template may have lost a
    /// parameter since then, so an undeclared name is ignored in this field. In the other fields, it is an error.
    pub previous: IndexMap<String, Value>,
}

/// The place that a parameter got its value from: a field of [`ParameterSources`], or the default.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ParameterOrigin {
    Passed,
    Run,
    Manifest,
    Previous,
    Default,
}

/// The parameters of a template with their values, in template order.
///
/// A number is a string, as in CloudFormation, and a list is a list of strings. A parameter of an SSM type
/// has a value after [`BoundParameters::fill_from_ssm`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BoundParameters {
    pub values: IndexMap<String, Node>,
    /// Where each parameter has got its value from.
    pub sources: IndexMap<String, ParameterOrigin>,
    /// For each parameter of an SSM type, the name of its SSM parameter: `/path/name` or `/path/name:version`. The
    /// value of that SSM parameter goes into `values`.
    pub fetched: IndexMap<String, String>,
    /// The parameters that are declared `NoEcho`. Their values are dynamic references or empty.
    pub no_echo: Vec<String>,
}

impl BoundParameters {
    /// Returns the values for the record, from which the next deploy reads them as
    /// [`ParameterSources::previous`]. Unknown values are left out.
    pub fn stored(&self) -> Map<String, Value> {
        let mut stored = Map::new();
        for (name, value) in &self.values {
            if !self.fetched.contains_key(name)
                && let Some(stored_value) = stored_form(value)
            {
                stored.insert(name.clone(), stored_value);
            }
        }

        // For a parameter of an SSM type, the record keeps the name of the SSM parameter, but only if its value is
        // known. So a parameter that nothing uses is left out, because `fill_from_ssm` has never looked it up.
        for (name, ssm_name) in &self.fetched {
            let has_known_value = self.values.get(name).is_some_and(|value| value.unknown().is_none());
            if has_known_value {
                stored.insert(name.clone(), json!(ssm_name));
            }
        }
        stored
    }
}

/// Returns a value as the record keeps it, or `None` if it is unknown.
fn stored_form(value: &Node) -> Option<Value> {
    // A dynamic reference such as `{{resolve:ssm:/app/size}}` is an unknown piece, for which `stored` would fail. The
    // record keeps the text of the reference, so that the next deploy reads the SSM parameter again.
    let keep_reference = |token: &str| Some(Piece::Plain(token.to_owned()));
    value.clone().replace_ssm_references(&keep_reference).stored().ok()
}

/// Gives each parameter the value from the first field of [`ParameterSources`] that has one, or else its
/// default (requirement T15).
///
/// # Errors
/// Returns all errors at once, and no error contains a value: [`Code::UnknownParameter`],
/// [`Code::MissingParameter`], [`Code::InvalidParameter`], and [`Code::PlaintextSecretError`] for a `NoEcho`
/// parameter whose value or default is plain text (requirement S17). An empty string is allowed there.
pub fn bind(template: &Template, sources: &ParameterSources) -> Result<BoundParameters> {
    let section_location = TemplateLocation::stack(template.stack.as_str()).down("Parameters");
    let mut errors = undeclared_parameters(template, sources, &section_location);
    let mut bound = BoundParameters::default();
    for (name, parameter) in &template.parameters {
        let at = section_location.down(name.as_str());
        if parameter.no_echo {
            bound.no_echo.push(name.clone());
        }
        match choose_value(name, parameter, sources) {
            Ok((origin, node)) => {
                // The value of a parameter of an SSM type is only a name, which `fill_from_ssm` looks up later.
                // A name that is not plain text, such as an unknown one, cannot be looked up and goes into `values`.
                if let Some(plain) = node.as_plain()
                    && parameter.is_fetched()
                {
                    bound.fetched.insert(name.clone(), plain.to_owned());
                } else {
                    bound.values.insert(name.clone(), node);
                }
                bound.sources.insert(name.clone(), origin);
            }
            Err(error) if error.code() == Code::MissingParameter => {
                errors.push(error.hint(how_to_give_value(&template.stack, name)).location(&at));
            }
            Err(error) => errors.push(error.location(&at)),
        }
    }
    Error::all(errors)?;
    Ok(bound)
}

fn how_to_give_value(stack: &str, parameter: &str) -> String {
    let (top_level_stack, _) = StackPath::split_stack_name(stack);
    let is_nested_stack = top_level_stack != stack;
    if is_nested_stack {
        return "pass it a value from the parent stack, or give it a default".to_owned();
    }
    format!(
        "give it a value with `--parameters {stack}:{parameter}=VALUE`, or under `parameters` in the input"
    )
}

/// Returns an error for each name in `sources` that the template does not declare, except for the names in `previous`.
fn undeclared_parameters(
    template: &Template,
    sources: &ParameterSources,
    section_location: &TemplateLocation,
) -> Vec<Error> {
    let names: BTreeSet<&String> =
        sources.passed.keys().chain(sources.run.keys()).chain(sources.manifest.keys()).collect();
    let mut errors = Vec::new();
    for name in names {
        if template.parameters.contains_key(name) {
            continue;
        }
        let message = format!("the template declares no parameter `{name}`");
        let hint =
            format!("remove the value; if it is meant for another stack, name that stack: `Stack:{name}=…`");
        let error = Error::new(Code::UnknownParameter, message).location(section_location).hint(hint);
        errors.push(error.suggest(name, template.parameters.keys().map(String::as_str)));
    }
    errors
}

/// Chooses the value of one parameter and checks it against the declaration.
pub(crate) fn choose_value(
    name: &str,
    parameter: &Parameter,
    sources: &ParameterSources,
) -> Result<(ParameterOrigin, Node)> {
    // A secret in a default is refused even if the default is not used, because the template itself exposes it.
    if let Some(default) = parameter.default.as_deref()
        && parameter.no_echo
    {
        let default = parse_value(name, parameter, &Value::from(default))?;
        refuse_plaintext(name, parameter, &default, SecretRule::OnlyReferences, "default")?;
    }

    // A passed value is already evaluated, so it is converted instead of parsed, and has a laxer rule for secrets.
    if let Some(node) = sources.passed.get(name) {
        let node = convert_passed_value(name, parameter, node)?;
        refuse_plaintext(name, parameter, &node, SecretRule::AnyReference, "value")?;
        check_constraints(name, parameter, &node)?;
        return Ok((ParameterOrigin::Passed, node));
    }

    let default = parameter.default.as_deref().map(Value::from);
    let (origin, written) = if let Some(value) = sources.run.get(name) {
        (ParameterOrigin::Run, value)
    } else if let Some(value) = sources.manifest.get(name) {
        (ParameterOrigin::Manifest, value)
    } else if let Some(value) = sources.previous.get(name) {
        (ParameterOrigin::Previous, value)
    } else if let Some(value) = &default {
        (ParameterOrigin::Default, value)
    } else {
        return Err(Error::new(
            Code::MissingParameter,
            format!("parameter `{name}` has no value and no default"),
        ));
    };

    let node = parse_value(name, parameter, written)?;
    refuse_plaintext(name, parameter, &node, SecretRule::OnlyReferences, "value")?;
    refuse_nested_reference(name, written)?;
    check_constraints(name, parameter, &node)?;
    Ok((origin, node))
}

/// Refuses a value with a dynamic reference inside another. Only the template can write that, so AWS would get the
/// text of the outer reference.
fn refuse_nested_reference(name: &str, written: &Value) -> Result<()> {
    if !strings(written).any(dynamic_reference::has_nested) {
        return Ok(());
    }

    let message = format!("parameter `{name}` has a dynamic reference inside another");
    Err(Error::new(Code::InvalidParameter, message)
        .hint("write the name itself in the place of the inner reference, or move the outer reference into the template"))
}

/// Checks a value, or each element of a list, against the constraints of the declaration.
fn check_constraints(name: &str, parameter: &Parameter, node: &Node) -> Result<()> {
    let items = if let Node::List(items) = node { items.as_slice() } else { std::slice::from_ref(node) };
    for item in items {
        // Unknown values and secrets cannot be checked.
        let Some(plain) = item.as_plain() else { continue };
        // An empty string is parsed as a list with one empty item, which would fail the check for a number.
        let is_empty_list = items.len() == 1 && plain.is_empty();
        if is_empty_list && parameter.kind == ParameterType::NumberList {
            continue;
        }
        if let Some(violation) = parameter.violation(plain) {
            let mut error = Error::new(Code::InvalidParameter, format!("parameter `{name}` {violation}"));
            if let Some(description) = &parameter.constraint_description {
                error = error.hint(description.as_str());
            }
            return Err(error);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
