//! Evaluates as much of a template as is known, and reports no errors.
//!
//! An expression for which a deploy would report an error evaluates to an unknown value here. Two kinds of callers need
//! that:
//!
//! - `template/macros` and `assembly/templates/macros/mod.rs` read a template before its macros have run. For example, an
//!   output may refer to a resource that only the macro of SAM adds.
//! - `local/app/parameters.rs` and `assembly/manifests/resource.rs` read a template outside of a deploy, where a parameter may
//!   have no value.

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

/// Binds each parameter that has a valid value, unless its type is `AWS::SSM::Parameter::Value<…>`.
/// [`evaluate`] returns an unknown value for a `Ref` to a parameter that is left out.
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

/// Returns a document in which each `Fn::ForEach` is expanded, even if the macros of the document have not run yet.
///
/// A loop may run over a parameter. So `bind` gets a template with the declarations of the parameters, and returns
/// their values.
///
/// Returns `None` if the document has no loop. Also returns `None` if a loop cannot be expanded, for example because it
/// runs over a parameter without a value.
pub(crate) fn without_loops(
    document: &Map<String, Value>,
    pseudo: &PseudoParameters,
    bind: impl FnOnce(&Template) -> BoundParameters,
) -> Option<Value> {
    if !any_map(document, &has_loop) {
        return None;
    }

    // The collection of a loop needs only mappings and parameters. The other sections may not parse before the macros
    // have run, for example if `Resources` has an entry `Fn::Transform`.
    let mut declarations = document.clone();
    declarations.retain(|section, _| ["Mappings", "Parameters"].contains(&section.as_str()));
    let template = parse_sections(declarations, pseudo)?;

    let mut expanded = document.clone();
    template.expand_loops(&mut expanded, &bind(&template), pseudo).ok()?;
    Some(expanded.into())
}

/// Evaluates an expression of a document whose macros have not run yet, such as the `Location` of an `AWS::Include`.
/// Returns `None` unless the result is a known text without secrets.
pub(crate) fn known_text(
    expression: &Value,
    document: &Map<String, Value>,
    parameters: &BoundParameters,
    pseudo: &PseudoParameters,
) -> Option<String> {
    let template = Template {
        mappings: parse_section_or_empty(document, "Mappings", pseudo).mappings,
        conditions: parse_section_or_empty(document, "Conditions", pseudo).conditions,
        ..parse_section_or_empty(document, "Parameters", pseudo)
    };

    let conditions = known_conditions(&template, parameters, pseudo);
    let lookups = Lookups::default();
    let scope = Scope::before_deploy(&template, parameters, &conditions, pseudo, &lookups);
    evaluate(expression, &scope).as_plain().map(str::to_owned)
}

/// Returns a template that has only the given section of the document, or an empty template if the section does not
/// parse. So an `Fn::Transform` in `Mappings`, which the parser refuses, does not make `Parameters` unreadable.
fn parse_section_or_empty(
    document: &Map<String, Value>,
    section: &str,
    pseudo: &PseudoParameters,
) -> Template {
    let mut only_section = Map::new();
    if let Some(entries) = document.get(section) {
        only_section.insert(section.to_owned(), entries.clone());
    }
    parse_sections(only_section, pseudo).unwrap_or_default()
}

/// Parses some sections of a document as if they were a whole template.
fn parse_sections(sections: Map<String, Value>, pseudo: &PseudoParameters) -> Option<Template> {
    Template::parse(Value::Object(sections).to_string().as_bytes(), &pseudo.stack_name).ok()
}

/// Evaluates an expression, and replaces each function call that fails by an unknown value.
///
/// The items of a list and the fields of an object are evaluated one by one. So if one environment variable of a Lambda
/// function cannot be evaluated, the other variables are still known. As in a deploy, an item or a field whose value is
/// `AWS::NoValue` is left out.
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
