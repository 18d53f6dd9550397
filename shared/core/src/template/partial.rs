//! Evaluates as much of a template as is known, for callers that must not fail, such as those that run before the macros.
//!
//! An expression for which a deploy would report an error evaluates to an unknown value here.

use serde_json::{Map, Value};

use super::sections::bind::choose_value;
pub(crate) use super::sections::conditions::known_conditions;
use super::syntax::loops::{any_map, has_loop};
use super::{BoundParameters, Lookups, ParameterSources, PseudoParameters, Scope, Template, intrinsic};
use crate::error::TemplateLocation;
use crate::value::{Node, Reason};

/// Returns the value of an expression that cannot be evaluated yet.
pub fn unknown() -> Node {
    Node::Unknown(Reason::Other("known after the deploy".to_owned()))
}

/// Binds the parameters that have a valid value and no SSM type. The others evaluate to unknown values.
pub(crate) fn known_parameters(template: &Template, sources: &ParameterSources) -> BoundParameters {
    let mut bound = BoundParameters::default();
    for (name, parameter) in &template.parameters {
        // The given value of a parameter of an SSM type is only the name of the SSM parameter.
        if parameter.is_fetched() {
            continue;
        }
        if let Ok((_, value)) = choose_value(name, parameter, sources) {
            bound.values.insert(name.clone(), value);
        }
    }
    bound
}

/// Returns a document with its loops expanded, also if its macros have not run yet. `bind` gives the parameters their values.
///
/// Returns `None` if the document has no loop, or one that cannot be expanded with these values.
pub(crate) fn without_loops(
    document: &Map<String, Value>,
    pseudo: &PseudoParameters,
    bind: impl FnOnce(&Template) -> BoundParameters,
) -> Option<Value> {
    if !any_map(document, &has_loop) {
        return None;
    }

    // Only these sections are parsed, because the others may be incomplete without their macros.
    let mut declarations = document.clone();
    declarations.retain(|section, _| ["Mappings", "Parameters"].contains(&section.as_str()));
    let template =
        Template::parse(Value::Object(declarations).to_string().as_bytes(), &pseudo.stack_name).ok()?;

    let mut expanded = document.clone();
    template.expand_loops(&mut expanded, &bind(&template), pseudo).ok()?;
    Some(expanded.into())
}

/// Evaluates an expression of a document whose macros have not run yet. Returns `None` unless it is a known text without secrets.
pub(crate) fn known_text(
    expression: &Value,
    document: &Map<String, Value>,
    parameters: &BoundParameters,
    pseudo: &PseudoParameters,
) -> Option<String> {
    let template = Template {
        mappings: parse_section(document, "Mappings", pseudo).mappings,
        conditions: parse_section(document, "Conditions", pseudo).conditions,
        ..parse_section(document, "Parameters", pseudo)
    };

    let conditions = known_conditions(&template, parameters, pseudo);
    let lookups = Lookups::default();
    let scope = Scope::before_deploy(&template, parameters, &conditions, pseudo, &lookups);
    evaluate(expression, &scope).as_plain().map(str::to_owned)
}

/// Parses one section by itself, because another one may be incomplete without its macro. Returns an empty template if that fails.
fn parse_section(document: &Map<String, Value>, section: &str, pseudo: &PseudoParameters) -> Template {
    let mut only_section = Map::new();
    if let Some(entries) = document.get(section) {
        only_section.insert(section.to_owned(), entries.clone());
    }
    Template::parse(Value::Object(only_section).to_string().as_bytes(), &pseudo.stack_name)
        .unwrap_or_default()
}

/// Evaluates an expression. A function call that fails becomes an unknown value, and the values beside it stay known.
pub fn evaluate(expression: &Value, scope: &Scope<'_>) -> Node {
    match expression {
        Value::Array(items) => {
            let items = items.iter().map(|item| evaluate(item, scope));
            Node::List(items.filter(|item| *item != Node::NoValue).collect())
        }
        Value::Object(fields) if intrinsic::call(fields).is_none() => {
            let fields = fields.iter().map(|(name, value)| (name.clone(), evaluate(value, scope)));
            Node::Map(fields.filter(|(_, value)| *value != Node::NoValue).collect())
        }
        _ => {
            let location = TemplateLocation::stack(scope.template.stack.as_str());
            super::evaluate(expression, scope, &location).unwrap_or_else(|_| unknown())
        }
    }
}
