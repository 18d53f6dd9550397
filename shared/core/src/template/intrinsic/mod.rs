//! The intrinsic functions of the template language. Each function has a file here and an entry in
//! [`FUNCTIONS`].
//!
//! Each file defines two functions. `analyze` checks the form of a call and collects its references, also in branches that are not
//! taken. `evaluate` computes its value. `length` is the smallest example.

mod and;
mod base64;
mod cidr;
mod condition;
mod equals;
mod find_in_map;
mod get_att;
mod get_azs;
pub(super) mod get_stack_output;
mod if_;
pub(super) mod import_value;
mod join;
mod length;
mod not;
mod or;
mod ref_;
mod select;
mod split;
mod sub;
mod to_json_string;

use serde_json::{Map, Value};

use super::Scope;
use super::analysis::analyzer::Analyzer;
use super::sections::conditions::ConditionEvaluator;
use super::syntax::loops::LOOP_PREFIX;
use super::syntax::parse::kind;
use super::syntax::path::Path;
use super::text::TextBuilder;
use crate::error::{Code, Error, Result};
use crate::value::Node;

/// An intrinsic function.
pub(super) struct Function {
    /// The key that calls the function, such as `Fn::Join`.
    pub name: &'static str,
    /// The arguments that the function takes, in words for errors.
    pub takes: &'static str,
    pub evaluate: Evaluate,
    /// Visits the arguments without evaluating them, and reports malformed arguments and unknown names.
    pub analyze: for<'t> fn(&'t Value, &mut Analyzer<'t>, &Path<'_>),
}

/// The way to evaluate a function. All take the argument and the path of the call.
pub(super) enum Evaluate {
    /// The function returns a value of any kind.
    Value(fn(&Value, &Scope<'_>, &Path<'_>) -> Result<Node>),
    /// The function returns a string, which it builds from parts, because a dynamic reference may extend over
    /// several parts.
    Text(fn(&Value, &Scope<'_>, &Path<'_>, &mut TextBuilder<'_>) -> Result<()>),
    /// The function is allowed only in the section `Conditions`.
    Condition(fn(&Value, &mut ConditionEvaluator<'_>, &Path<'_>) -> Result<bool>),
}

static FUNCTIONS: &[&Function] = &[
    &ref_::FUNCTION,
    &get_att::FUNCTION,
    &join::FUNCTION,
    &sub::FUNCTION,
    &if_::FUNCTION,
    &select::FUNCTION,
    &split::FUNCTION,
    &find_in_map::FUNCTION,
    &import_value::FUNCTION,
    &get_stack_output::FUNCTION,
    &base64::FUNCTION,
    &cidr::FUNCTION,
    &get_azs::FUNCTION,
    &length::FUNCTION,
    &to_json_string::FUNCTION,
    &equals::FUNCTION,
    &and::FUNCTION,
    &or::FUNCTION,
    &not::FUNCTION,
    &condition::FUNCTION,
];

/// Finds a function by its name.
pub(super) fn find(name: &str) -> Option<&'static Function> {
    FUNCTIONS.iter().copied().find(|function| function.name == name)
}

/// A function call in a template.
pub(super) struct Call<'a> {
    pub name: &'a str,
    pub argument: &'a Value,
}

/// Recognizes a function call: a map whose only key is `Ref` or begins with `Fn::` (requirement T5).
pub(super) fn call(map: &Map<String, Value>) -> Option<Call<'_>> {
    let (name, argument) = only_entry(map)?;
    let is_function = name == ref_::FUNCTION.name || name.starts_with("Fn::");
    is_function.then_some(Call { name, argument })
}

/// Recognizes a call of a condition function. Unlike `call`, it also takes `{"Condition": name}` for a call.
pub(super) fn condition_call(expression: &Value) -> Option<(&'static Function, &Value)> {
    let (name, argument) = only_entry(expression.as_object()?)?;
    let function = find(name)?;
    matches!(function.evaluate, Evaluate::Condition(_)).then_some((function, argument))
}

/// Returns the key and the value of a map that has exactly one entry.
fn only_entry(map: &Map<String, Value>) -> Option<(&String, &Value)> {
    if map.len() == 1 { map.iter().next() } else { None }
}

impl Function {
    /// Returns the error for an argument that does not have the form that the function takes.
    fn malformed(&self, argument: &Value, at: &Path<'_>) -> Error {
        let actual_form = match argument {
            Value::Array(items) => format!("a list of {}", items.len()),
            other => kind(other).to_owned(),
        };
        self.error(&format!("takes {}, not {actual_form}", self.takes), at)
    }

    /// Returns an error whose message consists of the name of the function and `problem`, such as "needs a
    /// string".
    pub(super) fn error(&self, problem: &str, at: &Path<'_>) -> Error {
        Error::new(Code::InvalidIntrinsic, format!("`{}` {problem}", self.name))
            .detail("fragment", self.name)
            .location(&at.location())
    }

    /// Returns the arguments if there are exactly `N`.
    fn arguments<'v, const N: usize>(&self, argument: &'v Value, at: &Path<'_>) -> Result<&'v [Value; N]> {
        argument
            .as_array()
            .and_then(|items| <&[Value; N]>::try_from(items.as_slice()).ok())
            .ok_or_else(|| self.malformed(argument, at))
    }
}

/// Adds the place and the name of the innermost function to an error that lacks them. The detail `fragment` has the
/// part of the template that is wrong, which here is the name of the function.
pub(super) fn add_location(error: Error, name: &str, at: &Path<'_>) -> Error {
    let error = error.location(&at.location());
    if error.details().contains_key("fragment") { error } else { error.detail("fragment", name) }
}

/// Returns the error for a condition function outside of the section `Conditions`.
pub(super) fn only_in_conditions(name: &str, at: &Path<'_>) -> Error {
    Error::new(Code::InvalidIntrinsic, format!("`{name}` can be used only in the section `Conditions`"))
        .hint("declare a condition with this function, and use the name of the condition in an `Fn::If`")
        .detail("fragment", name)
        .location(&at.location())
}

/// Returns the error for an expression in the section `Conditions` that is not a condition.
pub(super) fn not_a_condition(expression: &Value, at: &Path<'_>) -> Error {
    match expression.as_object().and_then(call) {
        Some(Call { name, .. }) if find(name).is_none() => unsupported(name, &at.key(name)),
        Some(Call { name, .. }) => Error::new(Code::InvalidIntrinsic, format!("`{name}` is not a condition"))
            .hint("compare its value with `Fn::Equals`")
            .detail("fragment", name)
            .location(&at.location()),
        None => Error::new(
            Code::InvalidIntrinsic,
            format!(
                "a condition must be one of `Fn::Equals`, `Fn::And`, `Fn::Or`, `Fn::Not`, `Condition`, not {}",
                kind(expression)
            ),
        )
        .location(&at.location()),
    }
}

/// The functions of CloudFormation that cannot be evaluated in resources, outputs and conditions. Those that
/// `Rules` may use are evaluated there.
const UNSUPPORTED_FUNCTIONS: &[&str] = &[
    "Fn::Contains",
    "Fn::EachMemberEquals",
    "Fn::EachMemberIn",
    "Fn::RefAll",
    "Fn::Transform",
    "Fn::ValueOf",
    "Fn::ValueOfAll",
];

/// The hint for a part of the template language that this version does not support.
pub(super) const DEPLOY_WITH_CLOUDFORMATION: &str =
    "deploy this stack with CloudFormation until a later version of cdkd supports it";

/// Returns the error for a function that is not supported (requirement T8).
pub(super) fn unsupported(name: &str, at: &Path<'_>) -> Error {
    if name.starts_with(LOOP_PREFIX) {
        return Error::new(Code::InvalidIntrinsic, format!("`{name}` cannot be used here"))
            .hint(
                "use a loop as an entry of `Resources`, `Outputs` or `Conditions`, or as a key in properties",
            )
            .detail("fragment", name)
            .location(&at.location());
    }
    let error = if UNSUPPORTED_FUNCTIONS.contains(&name) {
        Error::new(Code::UnsupportedIntrinsic, format!("`{name}` is not supported by this version of cdkd"))
            .hint(DEPLOY_WITH_CLOUDFORMATION)
    } else {
        Error::new(Code::UnsupportedIntrinsic, format!("CloudFormation has no function `{name}`"))
            .hint("correct the name; if a macro defines this function, deploy the stack with CloudFormation")
            .suggest(name, FUNCTIONS.iter().map(|function| function.name))
    };
    error.detail("fragment", name).location(&at.location())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_supported_functions_are_not_listed_as_unsupported() {
        for (index, function) in FUNCTIONS.iter().enumerate() {
            assert!(FUNCTIONS.iter().skip(index + 1).all(|other| other.name != function.name));
            assert!(!UNSUPPORTED_FUNCTIONS.contains(&function.name));
        }
    }
}
