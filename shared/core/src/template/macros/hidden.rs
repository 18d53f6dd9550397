//! Hides the expressions that CloudFormation could not evaluate with placeholders.
//!
//! cdkd runs macros in a change set, in which each parameter with a secret or unknown value gets a made-up text, its *placeholder*.
//!
//! For example, CDK takes the sixth part of an ARN with `Fn::Select` and `Fn::Split`. The placeholder for that ARN has no sixth part,
//! so CloudFormation would refuse the change set. cdkd therefore replaces the whole expression by a new parameter, and puts the
//! expression back when the macros have run.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{Document, FN_TRANSFORM};
use crate::template::syntax::loops::LOOP_PREFIX;

/// The functions that take a value apart, look it up or escape it.
const FUNCTIONS_NEEDING_REAL_VALUES: [&str; 5] =
    ["Fn::Cidr", "Fn::FindInMap", "Fn::Length", "Fn::Select", "Fn::ToJsonString"];

/// The expressions that have become parameters. The first is called `CdkdExpression0`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct HiddenExpressions(Vec<Value>);

/// Whether an expression refers to a parameter or to the identifier of a loop: by `Ref`, `${Name}` or `&{Name}`.
pub(super) fn mentions(expression: &Value, parameter: &str) -> bool {
    match expression {
        Value::String(text) => ['$', '&'].iter().any(|sign| text.contains(&format!("{sign}{{{parameter}}}"))),
        Value::Array(items) => items.iter().any(|item| mentions(item, parameter)),
        Value::Object(members) => {
            expression["Ref"] == parameter || members.values().any(|member| mentions(member, parameter))
        }
        _ => false,
    }
}

fn mentions_any(expression: &Value, names: &[String]) -> bool {
    names.iter().any(|name| mentions(expression, name))
}

fn parameter_name(number: usize) -> String {
    format!("CdkdExpression{number}")
}

impl HiddenExpressions {
    /// Hides the expressions that need the real value of one of the `unavailable_names`. These are the parameters that
    /// get placeholders, and the pseudo parameters that describe the stack, such as `AWS::StackId`.
    pub fn hide(document: &mut Document, unavailable_names: &[String]) -> Self {
        let mut hidden = Self::default();
        let outside_of_loops: &[String] = &[];
        for (_, section) in document.iter_mut().filter(|(name, _)| *name != "Parameters") {
            hidden.hide_in(section, unavailable_names, outside_of_loops);
        }
        hidden
    }

    /// Hides the expressions in one value. `loop_identifiers` are the identifiers of the enclosing `Fn::ForEach` loops.
    fn hide_in(&mut self, value: &mut Value, unavailable_names: &[String], loop_identifiers: &[String]) {
        if fails_on_placeholder(value, unavailable_names) && can_be_hidden(value, loop_identifiers) {
            let number = self.add(value);
            *value = json!({ "Ref": parameter_name(number) });
            return;
        }
        match value {
            Value::Array(items) => {
                for item in items {
                    self.hide_in(item, unavailable_names, loop_identifiers);
                }
            }
            Value::Object(members) => {
                for (name, member) in members {
                    let mut loop_identifiers = loop_identifiers.to_vec();
                    if name.starts_with(LOOP_PREFIX) {
                        // The first argument of a loop is its identifier.
                        loop_identifiers.extend(member[0].as_str().map(str::to_owned));
                    }
                    self.hide_in(member, unavailable_names, &loop_identifiers);
                }
            }
            _ => {}
        }
    }

    /// Adds an expression unless an equal one is hidden already, and returns its number. Equal expressions share one
    /// parameter.
    fn add(&mut self, expression: &Value) -> usize {
        if let Some(number) = self.0.iter().position(|hidden| hidden == expression) {
            return number;
        }
        self.0.push(expression.clone());
        self.0.len() - 1
    }

    /// Returns the names of the parameters that stand for the expressions.
    pub fn parameters(&self) -> impl Iterator<Item = String> {
        (0..self.0.len()).map(parameter_name)
    }

    /// Returns the expressions with the names of their parameters.
    pub fn expressions(&self) -> impl Iterator<Item = (String, Value)> {
        self.parameters().zip(self.0.iter().cloned())
    }

    /// Puts the expressions back into a processed template, and removes the declarations of their parameters.
    pub fn restore(&self, template: &mut Value) {
        for (name, expression) in self.parameters().zip(&self.0) {
            if let Some(parameters) = template.get_mut("Parameters").and_then(Value::as_object_mut) {
                parameters.shift_remove(&name);
            }
            substitute(template, &name, expression);
        }
    }
}

/// Whether a value has an expression that needs the real value of one of the `unavailable_names`. After `hide`, this
/// finds only the expressions that `can_be_hidden` has refused.
pub(super) fn has_expression_to_hide(value: &Value, unavailable_names: &[String]) -> bool {
    match value {
        _ if is_call_needing_real_values(value) => mentions_any(value, unavailable_names),
        Value::Array(items) => items.iter().any(|item| has_expression_to_hide(item, unavailable_names)),
        Value::Object(members) => {
            members.values().any(|member| has_expression_to_hide(member, unavailable_names))
        }
        _ => false,
    }
}

/// Whether an expression is a call that needs real values, and would get a placeholder for one of them.
fn fails_on_placeholder(expression: &Value, unavailable_names: &[String]) -> bool {
    is_call_needing_real_values(expression) && mentions_any(expression, unavailable_names)
}

/// Whether a parameter can take the place of an expression. There are two cases in which it cannot:
///
/// - The expression uses the identifier of an enclosing `Fn::ForEach`, and so has another value in each round.
/// - The expression contains an `Fn::Transform`, whose macro would not run if the expression were hidden.
fn can_be_hidden(expression: &Value, loop_identifiers: &[String]) -> bool {
    !mentions_any(expression, loop_identifiers) && !expression.to_string().contains(FN_TRANSFORM)
}

/// Whether an expression is a call that would fail or give a wrong result if it got a placeholder. It does not check
/// whether the arguments really have one.
fn is_call_needing_real_values(expression: &Value) -> bool {
    // In `{"Fn::Join": [",", {"Fn::FindInMap": …}]}`, the inner call has to yield a list. The parameter that replaces a
    // hidden expression is a string, so the whole join is hidden instead.
    FUNCTIONS_NEEDING_REAL_VALUES.iter().any(|function| expression.get(function).is_some())
        || expression["Fn::Join"][1].get("Fn::FindInMap").is_some()
}

/// Replaces all references to a parameter by an expression.
pub(super) fn substitute(value: &mut Value, parameter: &str, expression: &Value) {
    if value["Ref"] == parameter {
        expression.clone_into(value);
        return;
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| substitute(item, parameter, expression)),
        Value::Object(members) => {
            members.values_mut().for_each(|member| substitute(member, parameter, expression));
            if let Some(arguments) = members.get_mut("Fn::Sub") {
                substitute_in_text(arguments, parameter, expression);
            }
        }
        _ => {}
    }
}

/// Replaces `${parameter}` in the text of an `Fn::Sub`, whose `arguments` are a string or `[text, variables]`. A string
/// is written into the text. Any other expression is added to the variables under the name of the parameter.
fn substitute_in_text(arguments: &mut Value, parameter: &str, expression: &Value) {
    let variable_in_text = format!("${{{parameter}}}");
    let text = if arguments.is_array() { arguments.get_mut(0) } else { Some(&mut *arguments) };
    let Some(Value::String(text)) = text else { return };
    if !text.contains(&variable_in_text) {
        return;
    }

    if let Some(literal) = expression.as_str() {
        *text = text.replace(&variable_in_text, literal);
        return;
    }
    // For example, `"a-${P}"` becomes `["a-${P}", {"P": expression}]`.
    let text = text.clone();
    let mut variables: Map<String, Value> = arguments[1].as_object().cloned().unwrap_or_default();
    variables.insert(parameter.to_owned(), expression.clone());
    *arguments = json!([text, variables]);
}
