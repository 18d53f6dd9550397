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
//! Start at [`check`]. The parts evaluate the expressions of a rule:
//!
//! - `assertions`: the functions that are true or false, such as `Fn::Equals`.
//! - `operands`: the values that these functions compare.
//!
//! Source: AWS CloudFormation User Guide, "CloudFormation template Rules syntax", "Rule-specific intrinsic
//! functions".

mod assertions;
mod operands;

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::error::{Code, Error, TemplateLocation};
use crate::template::syntax::parse::kind;
use crate::template::syntax::path::Path;
use crate::template::{BoundParameters, Lookups, PseudoParameters, Template};

/// The functions that return values of the account. An assertion function compares these values.
const VALUE_FUNCTIONS: &[&str] = &["Fn::RefAll", "Fn::ValueOf", "Fn::ValueOfAll"];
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
        let description = description.and_then(Value::as_str).map_or_default(|text| format!(": {text}"));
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
}

/// Returns the key and the value of a map that has exactly one entry, as a function call does.
fn only_entry(map: &Map<String, Value>) -> Option<(&String, &Value)> {
    if map.len() == 1 { map.iter().next() } else { None }
}

fn quoted_list(names: &[&str]) -> String {
    names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests;
