//! Evaluates the functions of a rule that are true or false, such as `Fn::And` and `Fn::Equals`. Start at
//! [`RuleChecker::evaluate`].

use serde_json::Value;

use super::operands::Operand;
use super::{RuleChecker, VALUE_FUNCTIONS, only_entry, quoted_list};
use crate::error::{Code, Error};
use crate::template::syntax::parse::kind;
use crate::template::syntax::path::Path;

/// The functions that an assertion consists of.
const ASSERTION_FUNCTIONS: &[&str] = &[
    "Fn::And",
    "Fn::Contains",
    "Fn::EachMemberEquals",
    "Fn::EachMemberIn",
    "Fn::Equals",
    "Fn::Not",
    "Fn::Or",
];

impl RuleChecker<'_> {
    /// Evaluates an assertion function. The result is `None` if it depends on an unknown value, or if the
    /// expression is malformed, which this reports.
    pub(super) fn evaluate(&mut self, expression: &Value, at: &Path<'_>) -> Option<bool> {
        let Some((name, argument)) = expression.as_object().and_then(only_entry) else {
            let functions = quoted_list(ASSERTION_FUNCTIONS);
            let message = format!("an assertion must be a call of {functions}, not {}", kind(expression));
            self.add_error(Code::InvalidIntrinsic, message, at);
            return None;
        };
        let at = &at.key(name);
        let (allowed_lengths, expected_arguments) = match name.as_str() {
            "Fn::Not" => (1..=1, "a list of one function"),
            "Fn::And" | "Fn::Or" => (2..=10, "a list of 2 to 10 functions"),
            "Fn::Equals" | "Fn::Contains" | "Fn::EachMemberEquals" | "Fn::EachMemberIn" => {
                (2..=2, "a list of two values")
            }
            other => {
                self.add_unknown_function(other, at);
                return None;
            }
        };
        let Some(items) = argument.as_array().filter(|items| allowed_lengths.contains(&items.len())) else {
            self.add_error(Code::InvalidIntrinsic, format!("`{name}` takes {expected_arguments}"), at);
            return None;
        };
        match name.as_str() {
            "Fn::Not" | "Fn::And" | "Fn::Or" => self.evaluate_logical(name, items, at),
            _ => self.evaluate_comparison(name, items, at),
        }
    }

    /// Evaluates `Fn::Not`, `Fn::And` or `Fn::Or`, whose arguments are assertions themselves.
    fn evaluate_logical(&mut self, function: &str, arguments: &[Value], at: &Path<'_>) -> Option<bool> {
        let mut results = Vec::new();
        for (index, argument) in arguments.iter().enumerate() {
            results.push(self.evaluate(argument, &at.index(index)));
        }
        combine(function, &results)
    }

    /// Evaluates a function that compares two values, such as `Fn::Equals`.
    fn evaluate_comparison(&mut self, function: &str, arguments: &[Value], at: &Path<'_>) -> Option<bool> {
        // `evaluate` has already checked that there are two arguments.
        let [left, right] = arguments else { return None };

        // Both sides are evaluated before the first `?`, so that the errors and lookups of both are collected.
        let left = self.operand(left, &at.index(0));
        let right = self.operand(right, &at.index(1));
        if let Some(result) = compare(function, &left?, &right?) {
            return Some(result);
        }

        let expected_arguments = match function {
            "Fn::Equals" => "two strings",
            "Fn::EachMemberIn" => "two lists of strings",
            _ => "a list of strings and a string",
        };
        self.add_error(Code::InvalidIntrinsic, format!("`{function}` takes {expected_arguments}"), at);
        None
    }

    pub(super) fn add_unknown_function(&mut self, name: &str, at: &Path<'_>) {
        let error = if VALUE_FUNCTIONS.contains(&name) {
            let message = format!("`{name}` returns values and is not an assertion by itself");
            Error::new(Code::InvalidIntrinsic, message).hint(
                "compare the values: `{\"Fn::Contains\": [{\"Fn::RefAll\": type}, {\"Ref\": parameter}]}`",
            )
        } else {
            let message = format!("`{name}` is not a function that a rule can use");
            Error::new(Code::UnsupportedIntrinsic, message)
                .hint(format!("a rule can use {}", quoted_list(ASSERTION_FUNCTIONS)))
                .suggest(name, ASSERTION_FUNCTIONS.iter().copied())
        };
        self.errors.push(error.detail("fragment", name).location(&at.location()));
    }
}

/// Combines results with `Fn::Not`, `Fn::And` or `Fn::Or`. One false result decides an `Fn::And`, and one
/// true result decides an `Fn::Or`, even if others are unknown.
fn combine(function: &str, results: &[Option<bool>]) -> Option<bool> {
    let has_unknown = results.contains(&None);
    match function {
        "Fn::Not" => match results {
            [Some(result)] => Some(!*result),
            _ => None,
        },
        "Fn::And" if results.contains(&Some(false)) => Some(false),
        "Fn::Or" if results.contains(&Some(true)) => Some(true),
        _ if has_unknown => None,
        "Fn::Or" => Some(false),
        // This is an `Fn::And` whose results are all true.
        _ => Some(true),
    }
}

/// Compares two operands. The result is `None` if the function does not take operands of this form.
fn compare(function: &str, left: &Operand, right: &Operand) -> Option<bool> {
    Some(match (function, left, right) {
        ("Fn::Equals", Operand::Text(left), Operand::Text(right)) => left == right,
        ("Fn::Equals", Operand::List(left), Operand::List(right)) => left == right,
        ("Fn::Contains", Operand::List(members), Operand::Text(text)) => members.contains(text),
        ("Fn::EachMemberEquals", Operand::List(members), Operand::Text(text)) => {
            members.iter().all(|item| item == text)
        }
        ("Fn::EachMemberIn", Operand::List(members), Operand::List(allowed)) => {
            members.iter().all(|item| allowed.contains(item))
        }
        _ => return None,
    })
}
