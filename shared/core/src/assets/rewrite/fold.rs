//! This module evaluates the constant parts of expressions to text, so that the rewrite can look for names in
//! them. Compilers call this constant folding.
//!
//! A *fragment* is a piece of the value of an expression. For example, `{"Fn::Sub": "assets-${AWS::Region}/${Key}"}`
//! has the fragments `assets-`, the region, `/` and the variable `Key`. The rewrite in `mod.rs` searches such fragments
//! for the names of the asset storage of `cdk bootstrap`.

use std::borrow::Cow;

use serde_json::{Map, Value, json};

use super::Constants;
use crate::template::syntax::sub::{SubPart, parts};

/// What the rewrite does with the arguments of an intrinsic function.
pub(super) enum FunctionKind {
    /// The function builds or looks up a text, as `Fn::Join` and `Ref` do. The rewrite tries to split it into
    /// fragments.
    Text,
    /// The function returns one of several values, as `Fn::If` does. So the text before and after the whole expression
    /// also surrounds each of these values.
    Choice,
    /// The arguments are names of exports, outputs, attributes or conditions. None of them names a bucket.
    Names,
    /// The arguments are ordinary values, as in `Fn::Base64`. Each is rewritten without regard to the text around the
    /// function.
    Other,
}

pub(super) fn function_kind(function: &str) -> FunctionKind {
    match function {
        "Ref" | "Fn::Join" | "Fn::Sub" | "Fn::FindInMap" => FunctionKind::Text,
        "Fn::If" | "Fn::Select" => FunctionKind::Choice,
        "Fn::GetAtt" | "Fn::ImportValue" | "Fn::GetStackOutput" | "Condition" | "Fn::Transform" => {
            FunctionKind::Names
        }
        _ => FunctionKind::Other,
    }
}

/// Returns the name and the argument if the object calls an intrinsic function.
pub(super) fn function_call(fields: &Map<String, Value>) -> Option<(&str, &Value)> {
    if fields.len() != 1 {
        return None;
    }
    let (name, argument) = fields.iter().next()?;
    let is_function = match name.as_str() {
        "Ref" => true,
        // In the statement of a policy, `Condition` is an object and not a function.
        "Condition" => argument.is_string(),
        _ => name.starts_with("Fn::"),
    };
    is_function.then_some((name.as_str(), argument))
}

/// A part of the value of an expression.
pub(super) enum Fragment<'b> {
    /// Text that is constant for the deploy.
    Text(Cow<'b, str>),
    /// The value of a parameter, as far as it is known before the stack is locked. The parameter may still get another
    /// value from the record. So the fragment keeps the name, with which the rewrite turns it into a `Ref` again. A
    /// pseudo parameter such as `AWS::Region` cannot change, and is a `Text`.
    Parameter { name: &'b str, value: &'b str },
    /// A variable `${name}` of a `Fn::Sub` that is not constant.
    Variable(&'b str),
    /// An expression that is not constant.
    Expression(&'b Value),
}

/// Evaluates the constant parts of expressions.
#[derive(Clone, Copy)]
pub(super) struct ConstantEvaluator<'f> {
    pub constants: &'f Constants,
    /// The section `Mappings` of the template.
    pub mappings: Option<&'f Value>,
}

impl<'f> ConstantEvaluator<'f> {
    /// Whether [`Self::for_each_fragment`] can split an expression. It can split:
    ///
    /// - a `Ref` or `Fn::FindInMap` whose value is constant,
    /// - an `Fn::Sub`,
    /// - an `Fn::Join` of a literal list, unless it may lose a delimiter (see `has_optional_items`).
    pub(crate) fn can_split(self, value: &Value) -> bool {
        match value.as_object().and_then(function_call) {
            Some(("Fn::Join", argument)) => join_arguments_without_optional_items(argument).is_some(),
            Some(("Fn::Sub", argument)) => sub_arguments(argument).is_some(),
            _ => self.constant_value(value).is_some(),
        }
    }

    /// Calls `visit` with each fragment of an expression, in order. An expression that cannot be split, such as an
    /// `Fn::GetAtt`, is a single `Fragment::Expression`.
    pub(crate) fn for_each_fragment(self, value: &Value, visit: &mut dyn FnMut(Fragment<'_>)) {
        let function = value.as_object().and_then(function_call);
        // This comes before `constant_value`, which would turn a parameter into a `Text` and so lose its name.
        if let Some(("Ref", Value::String(name))) = function
            && let Some(fragment) = self.fragment_of_parameter(name)
        {
            return visit(fragment);
        }
        if let Some(text) = scalar(value).or_else(|| self.constant_value(value)) {
            return visit(Fragment::Text(text));
        }
        if let Some(("Fn::Join", argument)) = function
            && let Some((delimiter, items)) = join_arguments_without_optional_items(argument)
        {
            for (index, item) in items.iter().enumerate() {
                if index > 0 {
                    visit(Fragment::Text(delimiter.into()));
                }
                self.for_each_fragment(item, visit);
            }
        } else if let Some(("Fn::Sub", argument)) = function
            && let Some((text, variables)) = sub_arguments(argument)
        {
            self.for_each_fragment_of_sub(text, variables, visit);
        } else {
            visit(Fragment::Expression(value));
        }
    }

    /// Calls `visit` with each fragment of the text of an `Fn::Sub`, in order.
    fn for_each_fragment_of_sub(
        self,
        text: &str,
        variables: Option<&Map<String, Value>>,
        visit: &mut dyn FnMut(Fragment<'_>),
    ) {
        for part in parts(text) {
            match part {
                SubPart::Text(text) => visit(Fragment::Text(text.into())),
                // `${!Name}` stands for the literal text `${Name}`.
                SubPart::Escaped(name) => visit(Fragment::Text(format!("${{{name}}}").into())),
                SubPart::Variable(name) => match variables.and_then(|variables| variables.get(name)) {
                    Some(value) => self.for_each_fragment(value, visit),
                    None => visit(self.fragment_of_parameter(name).unwrap_or(Fragment::Variable(name))),
                },
            }
        }
    }

    /// Returns the fragment for a parameter or pseudo parameter, if its value is constant.
    fn fragment_of_parameter<'n>(self, name: &'n str) -> Option<Fragment<'n>>
    where
        'f: 'n,
    {
        let value = self.constants.get(name)?;
        Some(if name.starts_with("AWS::") {
            Fragment::Text(value.into())
        } else {
            Fragment::Parameter { name, value }
        })
    }

    /// Returns the value of a `Ref` or `Fn::FindInMap`, if it is constant.
    fn constant_value(self, value: &Value) -> Option<Cow<'f, str>> {
        let (name, argument) = function_call(value.as_object()?)?;
        match name {
            "Ref" => self.constants.get(argument.as_str()?).map(Cow::Borrowed),
            "Fn::FindInMap" => {
                let [map_name, top_level_key, second_level_key] = argument.as_array()?.as_slice() else {
                    return None;
                };
                let mapping = self.mappings?.get(self.constant_key(map_name)?)?;
                let entry = mapping.get(self.constant_key(top_level_key)?)?;
                scalar(entry.get(self.constant_key(second_level_key)?)?)
            }
            _ => None,
        }
    }

    /// Returns the text of an argument of `Fn::FindInMap`, if it is constant.
    fn constant_key(self, key: &Value) -> Option<String> {
        match key {
            Value::String(text) => Some(text.clone()),
            expression => self.constant_value(expression).map(Cow::into_owned),
        }
    }
}

/// Whether an expression that is not constant may have text in its arguments that names a bucket, as the branches of a
/// `Fn::If` may. The rewrite then has to descend into it.
pub(super) fn may_contain_text(value: &Value) -> bool {
    match value {
        Value::Array(_) => true,
        Value::Object(fields) => match function_call(fields) {
            Some((name, argument)) => {
                // The result of an `Fn::FindInMap` may name a bucket, but its arguments are only keys of a mapping.
                let takes_only_names =
                    matches!(function_kind(name), FunctionKind::Names) || name == "Fn::FindInMap";
                // The argument of `{"Ref": "Bucket"}`, for example, is a single string with no expression in it.
                !takes_only_names && !argument.is_string()
            }
            None => true,
        },
        _ => false,
    }
}

fn scalar(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::String(text) => Some(text.as_str().into()),
        Value::Number(number) => Some(number.to_string().into()),
        Value::Bool(flag) => Some(flag.to_string().into()),
        _ => None,
    }
}

/// Returns the delimiter and the items of a `Fn::Join` whose items are a literal list.
pub(super) fn join_arguments(argument: &Value) -> Option<(&str, &[Value])> {
    match argument.as_array()?.as_slice() {
        [Value::String(delimiter), Value::Array(items)] => Some((delimiter, items)),
        _ => None,
    }
}

/// Returns the delimiter and the items of a `Fn::Join` of a literal list, unless it `has_optional_items`.
fn join_arguments_without_optional_items(argument: &Value) -> Option<(&str, &[Value])> {
    let (delimiter, items) = join_arguments(argument)?;
    if has_optional_items(delimiter, items) { None } else { Some((delimiter, items)) }
}

/// Whether the number of delimiters in the result of a `Fn::Join` is not known yet, because an item may be
/// `AWS::NoValue`. For example, `a` and an `Fn::If` that are joined with `/` give either `a/b` or only `a`. With an
/// empty delimiter, a missing item makes no such difference.
pub(super) fn has_optional_items(delimiter: &str, items: &[Value]) -> bool {
    !delimiter.is_empty() && items.iter().any(may_be_no_value)
}

/// Whether a value may be `AWS::NoValue`. Every `Fn::If` and `Fn::Select` counts, whatever values it chooses from.
pub(super) fn may_be_no_value(item: &Value) -> bool {
    match item.as_object().and_then(function_call) {
        Some(("Ref", argument)) => argument == "AWS::NoValue",
        Some((name, _)) => matches!(function_kind(name), FunctionKind::Choice),
        None => false,
    }
}

/// Returns the delimiter and the items of a `Fn::Join` that [`has_optional_items`].
pub(super) fn join_with_optional_items(fields: &mut Map<String, Value>) -> Option<(String, &mut Vec<Value>)> {
    let Some(("Fn::Join", argument)) = function_call(fields) else { return None };
    let (delimiter, items) = join_arguments(argument)?;
    if !has_optional_items(delimiter, items) {
        return None;
    }
    // The checks above only read the arguments. The caller has to change the items, so they are borrowed again.
    match fields.values_mut().next()?.as_array_mut()?.as_mut_slice() {
        [Value::String(delimiter), Value::Array(items)] => Some((delimiter.clone(), items)),
        _ => None,
    }
}

/// Returns the text and the variables of a `Fn::Sub`.
fn sub_arguments(argument: &Value) -> Option<(&str, Option<&Map<String, Value>>)> {
    match argument {
        Value::String(text) => Some((text, None)),
        Value::Array(list) => match list.as_slice() {
            [Value::String(text)] => Some((text, None)),
            [Value::String(text), Value::Object(variables)] => Some((text, Some(variables))),
            _ => None,
        },
        _ => None,
    }
}

/// Returns the expression that `${name}` in a `Fn::Sub` stands for.
pub(super) fn expression_of_variable(name: &str) -> Value {
    match name.split_once('.') {
        Some((resource, attribute)) => json!({ "Fn::GetAtt": [resource, attribute] }),
        None => json!({ "Ref": name }),
    }
}
