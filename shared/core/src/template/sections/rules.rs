//! Checks the section `Rules`, whose assertions restrict the values of parameters. This rule allows only one size
//! in production:
//!
//! ```text
//! "ProdIsLarge": {
//!   "RuleCondition": {"Fn::Equals": [{"Ref": "Stage"}, "prod"]},
//!   "Assertions": [{"Assert": {"Fn::Equals": [{"Ref": "Size"}, "large"]}, "AssertDescription": "Use large"}]
//! }
//! ```
//!
//! An assertion that depends on an unknown value is skipped. CDK's own rule `CheckBootstrapVersion` is an
//! example: it depends on an SSM parameter that nothing else in the template uses, and cdkd does not look up
//! a parameter for a rule alone (requirement A13). What `Fn::RefAll`, `Fn::ValueOf` and `Fn::ValueOfAll` need is
//! looked up.
//!
//! Source: AWS CloudFormation User Guide, "CloudFormation template Rules syntax", "Rule-specific intrinsic
//! functions".

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::parameters;
use crate::error::{Code, Error, TemplateLocation};
use crate::template::syntax::parse::kind;
use crate::template::syntax::path::Path;
use crate::template::{BoundParameters, Lookup, LookupResult, Lookups, PseudoParameters, Template};
use crate::value::Node;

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
/// The functions that return values of the account. An assertion function compares these values.
const VALUE_FUNCTIONS: &[&str] = &["Fn::RefAll", "Fn::ValueOf", "Fn::ValueOfAll"];
/// The AWS-specific parameter types that have attributes, with the attributes that each has in addition to
/// `Tags.<key>`.
const ATTRIBUTES_BY_TYPE: &[(&str, &[&str])] = &[
    ("AWS::EC2::SecurityGroup::Id", &[]),
    ("AWS::EC2::Subnet::Id", &["AvailabilityZone", "VpcId"]),
    ("AWS::EC2::VPC::Id", &["DefaultNetworkAcl", "DefaultSecurityGroup"]),
];
/// The type whose values cannot be listed, because there are too many public images.
const UNLISTABLE_TYPE: &str = "AWS::EC2::Image::Id";
/// The beginning of an attribute that is a tag.
pub const TAG_ATTRIBUTE_PREFIX: &str = "Tags.";
const RULE_KEYS: &[&str] = &["RuleCondition", "Assertions"];
const ASSERTION_KEYS: &[&str] = &["Assert", "AssertDescription"];

/// Returns the errors in the rules of a template, and a [`Code::RuleViolation`] for each assertion that is
/// false.
///
/// A violation names the rule, its description and its parameters, but never a value. An assertion that needs an
/// unknown fact about the account is skipped. `lookups` remember the question, so that the caller can ask AWS and check
/// again.
pub(crate) fn check(
    template: &Template,
    bound: &BoundParameters,
    pseudo: &PseudoParameters,
    lookups: &Lookups,
) -> Vec<Error> {
    let section_location = TemplateLocation::stack(template.stack.as_str()).down("Rules");
    let section_path = Path::Root(&section_location);
    let mut errors = Vec::new();
    for (name, rule) in template.rules.as_object().into_iter().flatten() {
        let mut checker = RuleChecker {
            template,
            bound,
            pseudo,
            lookups,
            errors: Vec::new(),
            used_parameters: BTreeSet::new(),
        };
        let violations = checker.check_rule(name, rule, &section_path.key(name));
        // The violations of a malformed rule would be misleading, so only its errors are reported.
        errors.extend(if checker.errors.is_empty() { violations } else { checker.errors });
    }
    errors
}

/// Checks one rule.
struct RuleChecker<'r> {
    template: &'r Template,
    bound: &'r BoundParameters,
    pseudo: &'r PseudoParameters,
    lookups: &'r Lookups,
    /// The errors in the form of the rule.
    errors: Vec<Error>,
    /// The parameters that the current assertion has used, for the violation.
    used_parameters: BTreeSet<String>,
}

/// A value that an assertion compares.
enum Operand {
    Text(String),
    List(Vec<String>),
}

impl RuleChecker<'_> {
    /// Returns a violation for each assertion that is false.
    fn check_rule(&mut self, name: &str, rule: &Value, at: &Path<'_>) -> Vec<Error> {
        let Value::Object(fields) = rule else {
            let message = format!("rule `{name}` must be an object, not {}", kind(rule));
            self.add_error(Code::InvalidTemplate, message, at);
            return Vec::new();
        };
        self.check_keys(fields, RULE_KEYS, "a rule", at);

        // `None` means that the answer depends on an unknown value. The assertions are evaluated in any case, to find errors in their form.
        let applies = match fields.get("RuleCondition") {
            Some(condition) => self.evaluate(condition, &at.key("RuleCondition")),
            None => Some(true),
        };
        let assertions_path = &at.key("Assertions");
        let Some(Value::Array(assertions)) = fields.get("Assertions") else {
            self.add_error(Code::InvalidTemplate, format!("rule `{name}` has no list of `Assertions`"), at);
            return Vec::new();
        };
        let mut violations = Vec::new();
        for (index, assertion) in assertions.iter().enumerate() {
            let at = &assertions_path.index(index);
            let Value::Object(fields) = assertion else {
                let message =
                    format!("an assertion of rule `{name}` must be an object, not {}", kind(assertion));
                self.add_error(Code::InvalidTemplate, message, at);
                continue;
            };
            self.check_keys(fields, ASSERTION_KEYS, "an assertion", at);
            self.used_parameters.clear();
            let Some(assert) = fields.get("Assert") else {
                let message = format!("an assertion of rule `{name}` has no `Assert`");
                self.add_error(Code::InvalidTemplate, message, at);
                continue;
            };
            let result = self.evaluate(assert, &at.key("Assert"));
            if applies == Some(true) && result == Some(false) {
                violations.push(self.violation(name, fields.get("AssertDescription"), at));
            }
        }
        violations
    }

    /// Creates the error for a false assertion of the rule `name`.
    fn violation(&self, name: &str, description: Option<&Value>, at: &Path<'_>) -> Error {
        let description =
            description.and_then(Value::as_str).map(|text| format!(": {text}")).unwrap_or_default();
        let names: Vec<String> = self.used_parameters.iter().map(|name| format!("`{name}`")).collect();
        let hint = if names.is_empty() {
            "correct the rule: it does not depend on any parameter".to_owned()
        } else {
            format!("give {} another value", names.join(" or "))
        };
        Error::new(
            Code::RuleViolation,
            format!("the parameter values break the template's rule `{name}`{description}"),
        )
        .hint(hint)
        .detail("rule", name)
        .detail("parameters", self.used_parameters.iter().cloned().collect::<Vec<_>>())
        .location(&at.location())
    }

    fn add_error(&mut self, code: Code, message: String, at: &Path<'_>) {
        self.errors.push(Error::new(code, message).location(&at.location()));
    }

    /// Reports the keys that are not `known`.
    fn check_keys(&mut self, fields: &Map<String, Value>, known: &[&str], owner: &str, at: &Path<'_>) {
        for key in fields.keys().filter(|key| !known.contains(&key.as_str())) {
            let error = Error::new(Code::InvalidTemplate, format!("`{key}` is not a key of {owner}"));
            self.errors.push(error.suggest(key, known.iter().copied()).location(&at.key(key).location()));
        }
    }

    /// Evaluates an assertion function. The result is `None` if it depends on an unknown value, or if the
    /// expression is malformed, which this reports.
    fn evaluate(&mut self, expression: &Value, at: &Path<'_>) -> Option<bool> {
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

    fn add_unknown_function(&mut self, name: &str, at: &Path<'_>) {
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

    /// Evaluates a value that an assertion compares. The result is `None` if the value is unknown, or if the
    /// expression is malformed, which this reports.
    fn operand(&mut self, expression: &Value, at: &Path<'_>) -> Option<Operand> {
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

    /// Evaluates `Ref` or one of the [`VALUE_FUNCTIONS`], and reports any other object.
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

/// Returns the key and the value of a map that has exactly one entry, as a function call does.
fn only_entry(map: &Map<String, Value>) -> Option<(&String, &Value)> {
    if map.len() == 1 { map.iter().next() } else { None }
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

fn quoted_list(names: &[&str]) -> String {
    names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::template::testing::{pseudo, template};
    use crate::template::{Lookup, LookupResult, Lookups, ParameterSources, bind};
    use serde_json::json;

    fn errors(rules: &Value) -> Vec<(String, String)> {
        let template = template(json!({
            "Parameters": {
                "Env": {"Type": "String", "Default": "dev"},
                "Zones": {"Type": "CommaDelimitedList", "Default": "a,b"},
                "Password": {"Type": "String", "NoEcho": true, "Default": "{{resolve:secretsmanager:db}}"},
                "BootstrapVersion": {"Type": "AWS::SSM::Parameter::Value<String>", "Default": "/cdk/version"},
            },
            "Rules": rules,
        }));
        let bound = bind(&template, &ParameterSources::default()).unwrap();
        let found = check(&template, &bound, &pseudo(), &Lookups::default());
        found.iter().map(|error| (error.code().name().to_owned(), error.message().to_owned())).collect()
    }

    fn is_condition_met(assert: &Value) -> Result<bool, String> {
        let found = errors(&json!({"R": {"Assertions": [{"Assert": assert}]}}));
        match found.first() {
            None => Ok(true),
            Some((code, _)) if code == "RuleViolation" => Ok(false),
            Some((code, _)) => Err(code.clone()),
        }
    }

    #[test]
    fn assertions_are_true_false_or_malformed() {
        let env = json!({"Ref": "Env"});
        let zones = json!({"Ref": "Zones"});
        let wrong = |code: &str| Err(code.to_owned());
        let table = [
            (json!({"Fn::Equals": [env, "dev"]}), Ok(true)),
            (json!({"Fn::Equals": [env, "prod"]}), Ok(false)),
            (json!({"Fn::Not": [{"Fn::Equals": [env, "prod"]}]}), Ok(true)),
            (json!({"Fn::Contains": [["dev", "test"], env]}), Ok(true)),
            (json!({"Fn::Contains": [["test"], env]}), Ok(false)),
            (json!({"Fn::Contains": [zones, "b"]}), Ok(true)),
            (json!({"Fn::EachMemberEquals": [["dev", "dev"], env]}), Ok(true)),
            (json!({"Fn::EachMemberEquals": [zones, "a"]}), Ok(false)),
            (json!({"Fn::EachMemberIn": [zones, ["a", "b", "c"]]}), Ok(true)),
            (json!({"Fn::EachMemberIn": [zones, ["a"]]}), Ok(false)),
            (json!({"Fn::And": [{"Fn::Equals": [env, "dev"]}, {"Fn::Equals": [env, "x"]}]}), Ok(false)),
            (json!({"Fn::Or": [{"Fn::Equals": [env, "dev"]}, {"Fn::Equals": [env, "x"]}]}), Ok(true)),
            (json!({"Fn::Equals": [{"Ref": "AWS::Region"}, "eu-west-1"]}), Ok(true)),
            // An assertion about a secret or about a parameter that only rules use is skipped (requirements S17,
            // A13).
            (json!({"Fn::Equals": [{"Ref": "Password"}, "x"]}), Ok(true)),
            (json!({"Fn::Not": [{"Fn::Contains": [["1", "2"], {"Ref": "BootstrapVersion"}]}]}), Ok(true)),
            // One false part decides an `Fn::And` with unknown parts.
            (
                json!({"Fn::And": [{"Fn::Equals": [{"Ref": "Password"}, "x"]}, {"Fn::Equals": [env, "x"]}]}),
                Ok(false),
            ),
            (json!({"Fn::Equals": [env]}), wrong("InvalidIntrinsic")),
            (json!({"Fn::Contains": [env, "dev"]}), wrong("InvalidIntrinsic")),
            (json!({"Fn::Equals": [null, "dev"]}), wrong("InvalidIntrinsic")),
            (json!({"Fn::RefAll": "AWS::EC2::VPC::Id"}), wrong("InvalidIntrinsic")),
            (json!({"Fn::ContainsX": [1, 2]}), wrong("UnsupportedIntrinsic")),
            (json!({"Fn::Equals": [{"Ref": "Enw"}, "dev"]}), wrong("UnresolvedReference")),
            (json!("dev"), wrong("InvalidIntrinsic")),
        ];
        for (assert, expected) in table {
            assert_eq!(is_condition_met(&assert), expected, "{assert}");
        }
    }

    /// Checks an assertion in an account with two VPCs and a subnet in each. The parameter `Vpc` is the first
    /// VPC, and `Subnets` are both subnets. Returns the result and the lookups that were needed.
    fn check_with_account(assert: &Value) -> (Result<bool, String>, Vec<Lookup>) {
        let vpc = "AWS::EC2::VPC::Id";
        let template = template(json!({
            "Parameters": {
                "Vpc": {"Type": vpc, "Default": "vpc-1"},
                "Subnets": {"Type": "List<AWS::EC2::Subnet::Id>", "Default": "subnet-a,subnet-b"},
                "Group": {"Type": "AWS::EC2::SecurityGroup::Id", "Default": "sg-1"},
                "Env": {"Type": "String", "Default": "dev"},
            },
            "Rules": {"R": {"Assertions": [{ "Assert": assert }]}},
        }));
        let bound = bind(&template, &ParameterSources::default()).unwrap();
        let lookups = Lookups::default();
        let unanswered = check(&template, &bound, &pseudo(), &lookups);
        let asked = lookups.take_unanswered();
        if let Some(error) = unanswered.first() {
            return (Err(error.code().name().to_owned()), asked.into_iter().collect());
        }
        lookups.extend(asked.iter().map(|lookup| {
            let found: &[&str] = match lookup {
                Lookup::All(_) => &["vpc-1", "vpc-2"],
                Lookup::Attribute { value, attribute, .. } => match (value.as_str(), attribute.as_str()) {
                    ("vpc-1", "Tags.Department") => &["IT"],
                    ("vpc-1", "DefaultSecurityGroup") => &["sg-1"],
                    ("subnet-a", "VpcId") => &["vpc-1"],
                    ("subnet-b", "VpcId") => &["vpc-2"],
                    ("subnet-a", "AvailabilityZone") => &["eu-west-1a"],
                    ("subnet-b", "AvailabilityZone") => &["eu-west-1b"],
                    _ => &[],
                },
                other => panic!("{other:?}"),
            };
            (lookup.clone(), LookupResult::List(found.iter().map(|text| (*text).to_owned()).collect()))
        }));
        let found = check(&template, &bound, &pseudo(), &lookups);
        assert!(lookups.take_unanswered().is_empty());
        (Ok(found.is_empty()), asked.into_iter().collect())
    }

    #[test]
    fn rules_use_values_of_the_account() {
        let vpc = "AWS::EC2::VPC::Id";
        let all = json!({"Fn::RefAll": vpc});
        let of = |name: &str, attribute: &str| json!({"Fn::ValueOf": [name, attribute]});
        let of_all = |name: &str, attribute: &str| json!({"Fn::ValueOfAll": [name, attribute]});
        let table = [
            // These are the examples of the User Guide.
            (json!({"Fn::EachMemberEquals": [of_all(vpc, "Tags.Department"), "IT"]}), Ok(true), 1),
            (json!({"Fn::EachMemberIn": [of_all("AWS::EC2::Subnet::Id", "VpcId"), all]}), Ok(true), 3),
            (json!({"Fn::EachMemberIn": [of_all("AWS::EC2::Subnet::Id", "VpcId"), ["vpc-1"]]}), Ok(false), 2),
            (json!({"Fn::Equals": [of("Vpc", "Tags.Department"), "IT"]}), Ok(true), 1),
            (json!({"Fn::Equals": [of("Vpc", "Tags.Department"), "HR"]}), Ok(false), 1),
            (json!({"Fn::Equals": [of("Vpc", "Tags.Nope"), ""]}), Ok(true), 1),
            (json!({"Fn::Contains": [of("Subnets", "AvailabilityZone"), "eu-west-1b"]}), Ok(true), 2),
            (json!({"Fn::Contains": [of("Subnets", "Tags.Nope"), "x"]}), Ok(false), 2),
            (json!({"Fn::Equals": [of("Vpc", "DefaultSecurityGroup"), {"Ref": "Group"}]}), Ok(true), 1),
            (json!({"Fn::Contains": [all, {"Ref": "Vpc"}]}), Ok(true), 1),
            (json!({"Fn::Contains": [all, "vpc-3"]}), Ok(false), 1),
            (json!({"Fn::Equals": [of("Group", "VpcId"), "x"]}), Err("InvalidIntrinsic"), 0),
            (json!({"Fn::Equals": [of("Env", "Tags.x"), "x"]}), Err("InvalidIntrinsic"), 0),
            (json!({"Fn::Equals": [of("Vpc", "Tags."), "x"]}), Err("InvalidIntrinsic"), 0),
            (json!({"Fn::Equals": [of("Nope", "VpcId"), "x"]}), Err("UnresolvedReference"), 0),
            (
                json!({"Fn::Equals": [{"Fn::ValueOf": [{"Ref": "Vpc"}, "VpcId"]}, "x"]}),
                Err("InvalidIntrinsic"),
                0,
            ),
            (json!({"Fn::Contains": [of_all("String", "Tags.x"), "x"]}), Err("InvalidIntrinsic"), 0),
            (
                json!({"Fn::Contains": [{"Fn::RefAll": "AWS::EC2::Image::Id"}, "x"]}),
                Err("UnsupportedIntrinsic"),
                0,
            ),
            (json!({"Fn::Contains": [{"Fn::RefAll": "String"}, "x"]}), Err("InvalidIntrinsic"), 0),
            (json!({"Fn::Contains": [{"Fn::RefAll": {"Ref": "Env"}}, "x"]}), Err("InvalidIntrinsic"), 0),
        ];
        for (assert, expected, questions) in table {
            let (found, lookups) = check_with_account(&assert);
            assert_eq!(found, expected.map_err(str::to_owned), "{assert}");
            assert_eq!(lookups.len(), questions, "{assert}");
        }
    }

    #[test]
    fn every_violation_names_its_rule_and_description() {
        let never =
            json!({"Assert": {"Fn::Equals": [{"Ref": "Env"}, "prod"]}, "AssertDescription": "only prod"});
        let found = errors(&json!({
            "One": {"Assertions": [never, {"Assert": {"Fn::Contains": [{"Ref": "Zones"}, "c"]}}]},
            "Two": {"RuleCondition": {"Fn::Equals": [{"Ref": "Env"}, "dev"]}, "Assertions": [never]},
            "Not": {"RuleCondition": {"Fn::Equals": [{"Ref": "Env"}, "prod"]}, "Assertions": [never]},
            "Unknown": {"RuleCondition": {"Fn::Equals": [{"Ref": "Password"}, "p"]}, "Assertions": [never]},
            "Wrong": {"Assertion": [], "Assertions": [never, 1]},
            "Text": "x",
        }));
        let found: Vec<String> = found.iter().map(|(code, message)| format!("{code}: {message}")).collect();
        assert_eq!(
            found,
            [
                "RuleViolation: the parameter values break the template's rule `One`: only prod",
                "RuleViolation: the parameter values break the template's rule `One`",
                "RuleViolation: the parameter values break the template's rule `Two`: only prod",
                "InvalidTemplate: `Assertion` is not a key of a rule",
                "InvalidTemplate: an assertion of rule `Wrong` must be an object, not a number",
                "InvalidTemplate: rule `Text` must be an object, not a string",
            ]
        );
    }

    #[test]
    fn a13_the_bootstrap_version_is_checked_if_the_template_also_uses_it_elsewhere() {
        let template = template(json!({
            "Parameters": {"BootstrapVersion": {"Type": "AWS::SSM::Parameter::Value<String>", "Default": "/cdk/version"}},
            "Rules": {"CheckBootstrapVersion": {"Assertions": [{
                "Assert": {"Fn::Not": [{"Fn::Contains": [["1", "2", "3", "4", "5"], {"Ref": "BootstrapVersion"}]}]},
                "AssertDescription": "too old",
            }]}},
            "Resources": {"R": {"Properties": {"V": {"Ref": "BootstrapVersion"}}}},
        }));
        for (version, broken) in [("5", 1), ("21", 0)] {
            let mut bound = bind(&template, &ParameterSources::default()).unwrap();
            let lookups = Lookups::default();
            lookups.extend([(Lookup::Parameter("/cdk/version".into()), LookupResult::Text(version.into()))]);
            bound.fill_from_ssm(&template, &lookups).unwrap();
            let found = check(&template, &bound, &pseudo(), &lookups);
            assert_eq!(found.len(), broken, "{version}");
            if let Some(error) = found.first() {
                assert_eq!(error.details()["parameters"], json!(["BootstrapVersion"]));
            }
        }
    }
}
