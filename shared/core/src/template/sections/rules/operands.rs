//! Evaluates the values that an assertion compares: literals, parameters, and values of the account. Start at
//! [`RuleChecker::operand`].

use serde_json::{Map, Value};

use super::{RuleChecker, TAG_ATTRIBUTE_PREFIX, only_entry, quoted_list};
use crate::error::{Code, Error};
use crate::template::sections::parameters;
use crate::template::syntax::parse::kind;
use crate::template::syntax::path::Path;
use crate::template::{Lookup, LookupResult};
use crate::value::Node;

/// The AWS-specific parameter types that have attributes, with the attributes that each has in addition to
/// `Tags.<key>`.
const ATTRIBUTES_BY_TYPE: &[(&str, &[&str])] = &[
    ("AWS::EC2::SecurityGroup::Id", &[]),
    ("AWS::EC2::Subnet::Id", &["AvailabilityZone", "VpcId"]),
    ("AWS::EC2::VPC::Id", &["DefaultNetworkAcl", "DefaultSecurityGroup"]),
];
/// The type whose values cannot be listed, because there are too many public images.
const UNLISTABLE_TYPE: &str = "AWS::EC2::Image::Id";

/// A value that an assertion compares.
pub(super) enum Operand {
    Text(String),
    List(Vec<String>),
}

impl RuleChecker<'_> {
    /// Evaluates a value that an assertion compares. The result is `None` if the value is unknown, or if the
    /// expression is malformed, which this reports.
    pub(super) fn operand(&mut self, expression: &Value, at: &Path<'_>) -> Option<Operand> {
        match expression {
            Value::String(text) => Some(Operand::Text(text.clone())),
            Value::Number(number) => Some(Operand::Text(number.to_string())),
            Value::Bool(flag) => Some(Operand::Text(flag.to_string())),
            Value::Array(items) => {
                let mut texts = Vec::new();
                for (index, item) in items.iter().enumerate() {
                    match self.operand(item, &at.index(index))? {
                        Operand::Text(text) => texts.push(text),
                        Operand::List(inner_texts) => texts.extend(inner_texts),
                    }
                }
                Some(Operand::List(texts))
            }
            Value::Object(call) => self.evaluate_value_function(call, at),
            Value::Null => {
                self.add_error(Code::InvalidIntrinsic, "a rule cannot compare null".to_owned(), at);
                None
            }
        }
    }

    /// Evaluates `Ref` or one of the [`VALUE_FUNCTIONS`](super::VALUE_FUNCTIONS), and reports any other object.
    fn evaluate_value_function(&mut self, call: &Map<String, Value>, at: &Path<'_>) -> Option<Operand> {
        if let Some((name, argument)) = only_entry(call) {
            let at = &at.key(name);
            match (name.as_str(), argument) {
                ("Ref", Value::String(parameter)) => return self.read_parameter(parameter, at),
                ("Fn::RefAll", _) => return self.all_of_type(argument, at),
                ("Fn::ValueOf", _) => return self.value_of(argument, at),
                ("Fn::ValueOfAll", _) => return self.value_of_all(argument, at),
                _ => {}
            }
        }

        match call.keys().next() {
            Some(name) if name.starts_with("Fn::") => self.add_unknown_function(name, &at.key(name)),
            _ => {
                let message = "a rule can compare only strings, lists of strings and parameters";
                self.add_error(Code::InvalidIntrinsic, message.to_owned(), at);
            }
        }
        None
    }

    /// Evaluates `{"Fn::RefAll": type}`: all values of the type that exist in the account and region.
    fn all_of_type(&mut self, argument: &Value, at: &Path<'_>) -> Option<Operand> {
        let Some(name) = argument.as_str().filter(|name| parameters::is_aws_specific(name)) else {
            return self.report_malformed("`Fn::RefAll` takes an AWS-specific parameter type", argument, at);
        };
        if name == UNLISTABLE_TYPE {
            let error =
                Error::new(Code::UnsupportedIntrinsic, format!("`Fn::RefAll` of `{name}` is not supported"))
                    .hint("list the allowed values in the rule or in `AllowedValues`");
            self.errors.push(error.detail("fragment", name).location(&at.location()));
            return None;
        }
        match self.lookups.get(Lookup::All(name.to_owned()))? {
            LookupResult::List(values) => Some(Operand::List(values)),
            _ => None,
        }
    }

    /// Evaluates `{"Fn::ValueOf": [parameter, attribute]}`. For a list parameter the result is the list of
    /// the attributes that exist. For any other parameter it is a string, which is empty if the attribute
    /// does not exist.
    fn value_of(&mut self, argument: &Value, at: &Path<'_>) -> Option<Operand> {
        let Some((name, attribute)) = two_strings(argument) else {
            return self.report_malformed("`Fn::ValueOf` takes `[parameter, attribute]`", argument, at);
        };
        let Some(parameter) = self.template.parameters.get(name) else {
            // This reports the unknown name, unless it is that of a pseudo parameter.
            return self.read_parameter(name, at);
        };
        let type_name = self.type_with_attribute(parameter.element_type(), attribute, at)?;
        match self.read_parameter(name, at)? {
            Operand::Text(value) => {
                let mut found = self.look_up_attributes(&type_name, &[value], attribute)?;
                Some(Operand::Text(found.pop().unwrap_or_default()))
            }
            Operand::List(values) => {
                self.look_up_attributes(&type_name, &values, attribute).map(Operand::List)
            }
        }
    }

    /// Evaluates `{"Fn::ValueOfAll": [type, attribute]}`: the attributes of all parameters of the type, as
    /// far as they exist.
    fn value_of_all(&mut self, argument: &Value, at: &Path<'_>) -> Option<Operand> {
        let Some((type_name, attribute)) = two_strings(argument) else {
            return self.report_malformed("`Fn::ValueOfAll` takes `[type, attribute]`", argument, at);
        };
        let type_name = self.type_with_attribute(type_name, attribute, at)?;
        let declared = &self.template.parameters;
        let mut values = Vec::new();
        for (name, _) in declared.iter().filter(|(_, parameter)| parameter.element_type() == type_name) {
            match self.read_parameter(name, at)? {
                Operand::Text(value) => values.push(value),
                Operand::List(elements) => values.extend(elements),
            }
        }
        self.look_up_attributes(&type_name, &values, attribute).map(Operand::List)
    }

    /// Returns the type if it has the attribute, and reports an error otherwise.
    fn type_with_attribute(&mut self, type_name: &str, attribute: &str, at: &Path<'_>) -> Option<String> {
        let is_tag = attribute.strip_prefix(TAG_ATTRIBUTE_PREFIX).is_some_and(|key| !key.is_empty());
        let hint = if let Some(attributes) = attributes_of_type(type_name) {
            if is_tag || attributes.contains(&attribute) {
                return Some(type_name.to_owned());
            }
            let mut names = vec!["Tags.<key>"];
            names.extend_from_slice(attributes);
            format!("the type has the attributes {}", quoted_list(&names))
        } else {
            let types: Vec<&str> = ATTRIBUTES_BY_TYPE.iter().map(|(name, _)| *name).collect();
            format!("only these types have attributes: {}", quoted_list(&types))
        };
        let message = format!("parameters of type `{type_name}` have no attribute `{attribute}`");
        self.errors.push(
            Error::new(Code::InvalidIntrinsic, message)
                .hint(hint)
                .detail("fragment", attribute)
                .location(&at.location()),
        );
        None
    }

    /// Returns the attribute of each value that has it, or `None` if any result is unknown.
    fn look_up_attributes(&self, type_name: &str, values: &[String], attribute: &str) -> Option<Vec<String>> {
        // All lookups are noted before the first unknown result ends the function, so that the caller can
        // make them together.
        let mut results = Vec::new();
        for value in values {
            results.push(self.lookups.get(Lookup::Attribute {
                type_name: type_name.into(),
                value: value.clone(),
                attribute: attribute.to_owned(),
            }));
        }

        let mut found = Vec::new();
        for result in results {
            // The list has the value of the attribute, or is empty if the resource lacks the attribute.
            if let LookupResult::List(values) = result? {
                found.extend(values);
            }
        }
        Some(found)
    }

    /// Reports an argument of the wrong form. It always returns `None`, which the caller passes on.
    fn report_malformed(&mut self, usage: &str, argument: &Value, at: &Path<'_>) -> Option<Operand> {
        self.add_error(Code::InvalidIntrinsic, format!("{usage}, not {}", kind(argument)), at);
        None
    }

    /// Returns the value of a parameter or pseudo parameter, if it is known. Also notes the parameter for the message of a violation, and
    /// reports a name that the template does not declare.
    fn read_parameter(&mut self, name: &str, at: &Path<'_>) -> Option<Operand> {
        if let Some(value) = self.bound.values.get(name) {
            self.used_parameters.insert(name.to_owned());
            return known_operand(value);
        }
        // A declared parameter without a value has an SSM type and was not looked up, so its value is unknown.
        if self.template.parameters.contains_key(name) {
            return None;
        }
        if let Some(value) = self.pseudo.get(name) {
            return known_operand(&value);
        }
        let error =
            Error::new(Code::UnresolvedReference, format!("the template declares no parameter `{name}`"))
                .detail("fragment", name)
                .location(&at.location());
        self.errors.push(error.suggest(name, self.template.parameters.keys().map(String::as_str)));
        None
    }
}

/// Returns the attributes that a type has in addition to its tags, or `None` if it has not even tags.
fn attributes_of_type(type_name: &str) -> Option<&'static [&'static str]> {
    let (_, attributes) = ATTRIBUTES_BY_TYPE.iter().find(|(name, _)| *name == type_name)?;
    Some(*attributes)
}

/// Returns the two strings that an argument consists of.
fn two_strings(argument: &Value) -> Option<(&str, &str)> {
    match argument.as_array()?.as_slice() {
        [Value::String(first), Value::String(second)] => Some((first, second)),
        _ => None,
    }
}

/// Converts a value to an operand. The result is `None` for secrets and unknown values.
fn known_operand(value: &Node) -> Option<Operand> {
    match value {
        Node::List(items) => {
            let texts = items.iter().map(|item| item.scalar_text()?.as_plain().map(str::to_owned));
            texts.collect::<Option<_>>().map(Operand::List)
        }
        other => other.scalar_text()?.as_plain().map(|text| Operand::Text(text.to_owned())),
    }
}
