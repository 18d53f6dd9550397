//! Gives each parameter of a template its value (requirements T6, T9, T15, S17).
//!
//! [`bind`] chooses each value and checks it against the declaration. [`BoundParameters::fill_from_ssm`] then adds the
//! values that come from Parameter Store, and [`BoundParameters::stored`] returns what the record of the stack keeps.
//! A value is a [`Node`], whose strings may have secret and unknown pieces.
//!
//! A *parameter* is declared by the template, and an *SSM parameter* is stored in Parameter Store. A parameter *of an
//! SSM type*, `AWS::SSM::Parameter::Value<…>`, links the two. It is given the name of an SSM parameter, such as
//! `/app/image`, and a `Ref` to it returns the value of that SSM parameter. The code calls such a parameter *fetched*.

use std::collections::BTreeSet;

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::parameters::{Parameter, ParameterType};
use crate::address::StackPath;
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::json::scalar;
use crate::secrets::dynamic_reference;
use crate::template::syntax::parse::kind;
use crate::template::{Lookup, LookupResult, Lookups, Template, macros};
use crate::value::{Node, Piece, Reason, Text};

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
    /// The parameters whose `AllowedPattern` uses Java syntax that cdkd does not support. Their values were
    /// not matched against it, so the run has to warn about them.
    pub unmatched: Vec<String>,
}

impl BoundParameters {
    /// Gives the parameters of SSM types the values that were looked up.
    ///
    /// A parameter gets no value if nothing outside of `Rules` uses it. For example, CDK declares `BootstrapVersion`
    /// only for a rule, so cdkd never reads its SSM parameter (requirement A13).
    ///
    /// # Errors
    /// Returns [`Code::InvalidParameter`] for a parameter that refers to a `SecureString`. CloudFormation
    /// does not allow it either, and the secret would be visible wherever parameters are shown.
    pub fn fill_from_ssm(&mut self, template: &Template, lookups: &Lookups) -> Result<()> {
        let section_location = TemplateLocation::stack(template.stack.as_str()).down("Parameters");
        let mut errors = Vec::new();

        for (parameter, ssm_name) in &self.fetched {
            let Some(declaration) = template.parameters.get(parameter) else { continue };
            // A macro of the user gets the parameters, and may read one to which no expression refers.
            let is_used = template.uses_parameter(parameter) || macros::may_read(template, parameter);
            if !is_used {
                continue;
            }
            match look_up_value(parameter, declaration.kind, ssm_name, lookups) {
                Ok(value) => {
                    self.values.insert(parameter.clone(), value);
                }
                Err(error) => errors.push(error.location(&section_location.down(parameter.as_str()))),
            }
        }
        Error::all(errors)
    }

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

/// Returns the value of the SSM parameter `ssm_name`, as a string or a list, as the template's `parameter` needs it.
/// The value is unknown until `lookups` has it.
fn look_up_value(
    parameter: &str,
    parameter_type: ParameterType,
    ssm_name: &str,
    lookups: &Lookups,
) -> Result<Node> {
    let lookup = Lookup::Parameter(ssm_name.to_owned());

    // If there is no result yet, `get` notes the lookup. The caller then asks SSM, and calls `fill_from_ssm` again.
    let Some(result) = lookups.get(lookup.clone()) else {
        // If SSM does not have the parameter, an earlier stack of the run may still create it.
        let reason = if lookups.is_missing(&lookup) {
            Reason::Unwritten { name: ssm_name.to_owned() }
        } else {
            Reason::Other(format!("known after the SSM parameter `{ssm_name}` is read"))
        };
        return Ok(Node::Unknown(reason));
    };

    let wants_list = parameter_type == ParameterType::FetchedList;
    match result {
        LookupResult::List(items) if wants_list => {
            Ok(Node::List(items.into_iter().map(Node::text).collect()))
        }
        LookupResult::List(items) => Ok(Node::text(items.join(","))),
        LookupResult::Text(text) if wants_list => {
            Ok(Node::List(text.split(',').map(|item| Node::text(item.trim())).collect()))
        }
        LookupResult::Text(text) => Ok(Node::text(text)),
        LookupResult::Secret => {
            let message = format!(
                "parameter `{parameter}` names the SSM parameter `{ssm_name}`, which is a \
                 `SecureString`; template parameters cannot read that type"
            );
            Err(Error::new(Code::InvalidParameter, message)
                .hint("use the dynamic reference `{{resolve:ssm-secure:…}}` where the value is needed"))
        }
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
        // `Parameter::pattern` returns `None` for some Java syntax, such as the look-ahead in `(?!aws).*`.
        let has_unsupported_pattern = parameter.allowed_pattern.is_some() && parameter.pattern().is_none();
        if has_unsupported_pattern {
            bound.unmatched.push(name.clone());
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
    check_constraints(name, parameter, &node)?;
    Ok((origin, node))
}

/// Parses a value as a person or a template has written it, with its dynamic references.
fn parse_value(name: &str, parameter: &Parameter, written: &Value) -> Result<Node> {
    let wrong_type_error = || {
        let expected = if parameter.kind.is_list() { "a string or a list of strings" } else { "a string" };
        Error::new(
            Code::InvalidParameter,
            format!("parameter `{name}` must be {expected}, not {}", kind(written)),
        )
    };
    let parse_scalar = |value: &Value| {
        let text = scalar(value).ok_or_else(wrong_type_error)?;
        Ok(Node::Text(split_into_pieces(&text, parameter.no_echo)))
    };
    match written {
        Value::Array(items) if parameter.kind.is_list() => {
            Ok(Node::List(items.iter().map(parse_scalar).collect::<Result<_>>()?))
        }
        other if parameter.kind.is_list() => {
            let whole = scalar(other).ok_or_else(wrong_type_error)?;
            let items =
                whole.split(',').map(|item| Node::Text(split_into_pieces(item.trim(), parameter.no_echo)));
            Ok(Node::List(items.collect()))
        }
        other => parse_scalar(other),
    }
}

/// Splits a string into plain text and dynamic references.
///
/// `NoEcho` declares the value to be a secret. So with `no_echo`, even `{{resolve:ssm:/db/password}}` is a secret
/// piece, although its SSM parameter may be an ordinary `String`.
fn split_into_pieces(text: &str, no_echo: bool) -> Text {
    if no_echo {
        dynamic_reference::pieces_with(text, |token| Some(Piece::Secret(token.secret())))
    } else {
        dynamic_reference::pieces(text)
    }
}

/// Converts a value that a parent stack passes, so that it has the type that the nested stack declares. For example,
/// `"subnet-1, subnet-2"` becomes a list of two items for a `CommaDelimitedList`.
fn convert_passed_value(name: &str, parameter: &Parameter, node: &Node) -> Result<Node> {
    let wrong_type_error = || {
        let message = format!("parameter `{name}` must be a string or a list of strings");
        Error::new(Code::InvalidParameter, message)
    };
    Ok(match node {
        Node::List(items) if parameter.kind.is_list() => {
            let texts =
                items.iter().map(|item| item.scalar_text().map(Node::Text).ok_or_else(wrong_type_error));
            Node::List(texts.collect::<Result<_>>()?)
        }
        // CloudFormation joins a list if the parameter does not have a list type.
        Node::List(items) => {
            let mut joined = Text::default();
            for (index, item) in items.iter().enumerate() {
                if index > 0 {
                    joined.push(Piece::Plain(",".into()));
                }
                joined.append(item.scalar_text().ok_or_else(wrong_type_error)?);
            }
            Node::Text(joined)
        }
        Node::Unknown(reason) if parameter.kind.is_list() => Node::Unknown(reason.clone()),
        single => {
            let text = single.scalar_text().ok_or_else(wrong_type_error)?;
            if !parameter.kind.is_list() {
                Node::Text(text)
            } else if let Some(reason) = text.unknown() {
                // The unknown piece may contain commas, so even the number of items is unknown.
                Node::Unknown(reason.clone())
            } else {
                Node::List(text.split(",").iter().map(|item| Node::Text(item.trimmed())).collect())
            }
        }
    })
}

/// Whether a run would refuse `value`, because the parameter is `NoEcho` and the value has plain text. `declaration` is
/// the parameter's entry in the section `Parameters`. The client asks this before it starts a run.
///
/// The run itself decides with `refuse_plaintext`. This function works on the unparsed declaration, and accepts a comma
/// between references even if the parameter is not a list.
pub fn is_plaintext_secret(declaration: &serde_json::Value, value: &str) -> bool {
    let is_no_echo =
        crate::json::scalar(&declaration["NoEcho"]).is_some_and(|flag| flag.eq_ignore_ascii_case("true"));
    let is_fetched =
        declaration["Type"].as_str().is_some_and(|name| name.starts_with("AWS::SSM::Parameter::Value"));
    if !is_no_echo || is_fetched {
        return false;
    }

    // A comma between two dynamic references only separates the items of a list.
    let is_plain = |piece: &Piece| matches!(piece, Piece::Plain(text) if text.trim() != ",");
    split_into_pieces(value, is_no_echo).pieces().iter().any(is_plain)
}

/// What the value of a `NoEcho` parameter has to consist of.
#[derive(Clone, Copy)]
enum SecretRule {
    /// The value must consist of dynamic references alone.
    OnlyReferences,
    /// One dynamic reference is enough, as in `postgres://admin:{{resolve:…}}@host`. This rule is for a value that a
    /// parent stack passes, because the plain text around the reference is in the parent's template anyway.
    AnyReference,
}

impl SecretRule {
    /// Whether a value follows the rule. An empty string does. So does an unknown piece, which may still turn out to be
    /// a dynamic reference.
    fn allows(self, node: &Node) -> bool {
        match node {
            Node::Text(text) => {
                let is_secret_or_unknown = |piece: &Piece| !matches!(piece, Piece::Plain(_));
                let pieces = text.pieces();
                match self {
                    Self::OnlyReferences => pieces.iter().all(is_secret_or_unknown),
                    Self::AnyReference => pieces.is_empty() || pieces.iter().any(is_secret_or_unknown),
                }
            }
            Node::List(items) => items.iter().all(|item| self.allows(item)),
            Node::Unknown(_) => true,
            _ => false,
        }
    }
}

/// Refuses a plain text value for a `NoEcho` parameter. `word_for_value` is "value" or "default", for the message.
fn refuse_plaintext(
    name: &str,
    parameter: &Parameter,
    node: &Node,
    rule: SecretRule,
    word_for_value: &str,
) -> Result<()> {
    // The value of a parameter of an SSM type is the name of an SSM parameter, which is not a secret.
    if !parameter.no_echo || parameter.is_fetched() || rule.allows(node) {
        return Ok(());
    }
    Err(Error::new(
        Code::PlaintextSecretError,
        format!("parameter `{name}` is `NoEcho`, but its {word_for_value} is given in plain text"),
    )
    .hint(
        "rotate this secret, because it was exposed; keep the new one in Secrets Manager and pass its dynamic \
         reference, `{{resolve:secretsmanager:…}}`",
    ))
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
mod tests {
    use super::*;
    use crate::template::testing::template;
    use crate::value::Reason;

    fn sources(run: &Value, manifest: &Value, previous: &Value) -> ParameterSources {
        let map = |value: &Value| value.as_object().cloned().unwrap_or_default().into_iter().collect();
        ParameterSources {
            run: map(run),
            manifest: map(manifest),
            previous: map(previous),
            ..ParameterSources::default()
        }
    }

    fn parameter(declaration: &Value) -> Template {
        template(json!({ "Parameters": { "P": declaration } }))
    }

    #[test]
    fn t15_the_run_counts_before_the_manifest_the_record_and_the_default() {
        let template = parameter(&json!({"Type": "String", "Default": "d"}));
        let none = json!({});
        let table = [
            (json!({"P": "r"}), json!({"P": "m"}), json!({"P": "p"}), "r", ParameterOrigin::Run),
            (none.clone(), json!({"P": "m"}), json!({"P": "p"}), "m", ParameterOrigin::Manifest),
            (none.clone(), none.clone(), json!({"P": "p", "Former": 1}), "p", ParameterOrigin::Previous),
            (none.clone(), none.clone(), none.clone(), "d", ParameterOrigin::Default),
        ];
        for (run, manifest, previous, value, source) in table {
            let bound = bind(&template, &sources(&run, &manifest, &previous)).unwrap();
            assert_eq!((bound.values["P"].as_plain(), bound.sources["P"]), (Some(value), source));
        }
    }

    #[test]
    fn t15_unknown_names_are_refused() {
        let template = parameter(&json!({"Type": "String", "Default": "d"}));
        for sources in [
            sources(&json!({"PP": "x", "P": "y"}), &json!({}), &json!({})),
            sources(&json!({}), &json!({"PP": "x"}), &json!({})),
        ] {
            let error = bind(&template, &sources).unwrap_err();
            assert_eq!(error.code(), Code::UnknownParameter);
            assert_eq!(error.message(), "the template declares no parameter `PP`");
            assert_eq!(error.hint_text(), Some("did you mean `P`?"));
        }
    }

    #[test]
    fn t6_an_unbound_required_parameter_is_an_error() {
        for type_name in ["String", "AWS::SSM::Parameter::Value<String>"] {
            let template = parameter(&json!({"Type": type_name}));
            let error = bind(&template, &ParameterSources::default()).unwrap_err();
            assert_eq!(error.code(), Code::MissingParameter);
            assert_eq!(error.template_location().unwrap().path, ["Parameters", "P"]);
        }
    }

    #[test]
    fn t9_values_by_type() {
        let table = [
            (json!({"Type": "Number"}), json!(1.50), Ok(json!("1.5"))),
            (json!({"Type": "Number"}), json!("7"), Ok(json!("7"))),
            (json!({"Type": "String"}), json!(true), Ok(json!("true"))),
            (json!({"Type": "CommaDelimitedList"}), json!("a, b ,c"), Ok(json!(["a", "b", "c"]))),
            (json!({"Type": "CommaDelimitedList"}), json!(["a,b", 1]), Ok(json!(["a,b", "1"]))),
            (json!({"Type": "CommaDelimitedList"}), json!(""), Ok(json!([""]))),
            (json!({"Type": "List<AWS::EC2::Subnet::Id>"}), json!("s-1,s-2"), Ok(json!(["s-1", "s-2"]))),
            (json!({"Type": "List<Number>"}), json!("1,2"), Ok(json!(["1", "2"]))),
            (json!({"Type": "List<Number>"}), json!("1,x"), Err("parameter `P` must be a number")),
            (json!({"Type": "String"}), json!(["a"]), Err("parameter `P` must be a string, not a list")),
            (json!({"Type": "String"}), json!(null), Err("parameter `P` must be a string, not null")),
            (
                json!({"Type": "CommaDelimitedList", "AllowedValues": ["a"]}),
                json!("a,b"),
                Err("parameter `P` must be one of `a`"),
            ),
        ];
        for (declaration, value, expected) in table {
            let run = sources(&json!({ "P": value }), &json!({}), &json!({}));
            let result = bind(&parameter(&declaration), &run);
            match (result, expected) {
                (Ok(bound), Ok(expected)) => assert_eq!(bound.values["P"].stored().unwrap(), expected),
                (Err(error), Err(message)) => {
                    assert_eq!((error.code(), error.message()), (Code::InvalidParameter, message));
                }
                (result, _) => panic!("{declaration} {value}: {result:?}"),
            }
        }
    }

    #[test]
    fn s17_a_literal_for_a_noecho_parameter_is_refused() {
        let secret = json!({"Type": "String", "NoEcho": true});
        let with_default = |default: &str| json!({"Type": "String", "NoEcho": "true", "Default": default});
        let list = json!({"Type": "CommaDelimitedList", "NoEcho": true});
        let token = "{{resolve:ssm:/db}}";
        let table = [
            (secret.clone(), json!({"P": "hunter2"}), false),
            (secret.clone(), json!({"P": format!("hunter2{token}")}), false),
            (secret.clone(), json!({"P": token}), true),
            (secret.clone(), json!({"P": ""}), true),
            (with_default("hunter2"), json!({}), false),
            (with_default("hunter2"), json!({"P": token}), false),
            (with_default(""), json!({}), true),
            (with_default(token), json!({}), true),
            (list.clone(), json!({"P": format!("{token},hunter2")}), false),
            (list, json!({"P": format!("{token},{token}")}), true),
        ];
        for (declaration, run, accepted) in table {
            match bind(&parameter(&declaration), &sources(&run, &json!({}), &json!({}))) {
                Ok(bound) => {
                    assert!(accepted, "{declaration} {run}");
                    assert_eq!(bound.no_echo, ["P"]);
                    assert!(bound.values["P"].stored().is_ok());
                }
                Err(error) => {
                    assert!(!accepted, "{declaration} {run}: {error}");
                    assert_eq!(error.code(), Code::PlaintextSecretError);
                    let cause = error.cause().to_string();
                    assert!(!cause.contains("hunter2"), "{cause}");
                    assert!(cause.contains("`P`") && cause.contains("rotate"), "{cause}");
                }
            }
        }
        let bound =
            bind(&parameter(&secret), &sources(&json!({ "P": token }), &json!({}), &json!({}))).unwrap();
        assert_eq!(bound.values["P"].secrets()[0].token, token);
        assert_eq!(bound.stored()["P"], token);
    }

    #[test]
    fn s13_a_parent_passes_a_secret_as_it_is() {
        let secret = Node::Text(dynamic_reference::pieces("{{resolve:secretsmanager:db}}"));
        let pending = Node::Unknown(Reason::Other("known later".into()));
        let table = [
            ("NoEcho", secret.clone(), true),
            ("NoEcho", pending.clone(), true),
            ("NoEcho", Node::text("{{resolve:secretsmanager:db}}"), false),
            ("Description", Node::text("{{resolve:secretsmanager:db}}"), true),
        ];
        for (attribute, node, accepted) in table {
            let declaration = json!({"Type": "String", attribute: "true"});
            let passed = ParameterSources {
                passed: IndexMap::from([("P".to_owned(), node.clone())]),
                ..ParameterSources::default()
            };
            let result = bind(&parameter(&declaration), &passed);
            assert_eq!(result.is_ok(), accepted, "{attribute} {node:?}");
            if let Ok(bound) = result {
                assert_eq!(bound.values["P"].secrets().len(), node.secrets().len());
                assert_eq!(bound.sources["P"], ParameterOrigin::Passed);
            }
        }
    }

    #[test]
    fn s23_a_list_that_a_parent_passes_keeps_its_secrets() {
        let text =
            dynamic_reference::pieces("a, {{resolve:secretsmanager:s}} ,x{{resolve:secretsmanager:t}}");
        let passed = ParameterSources {
            passed: IndexMap::from([("P".to_owned(), Node::Text(text))]),
            ..ParameterSources::default()
        };
        let bound = bind(&parameter(&json!({"Type": "CommaDelimitedList"})), &passed).unwrap();
        let Node::List(items) = &bound.values["P"] else { panic!("a list") };
        assert_eq!(items.iter().map(|item| item.secrets().len()).collect::<Vec<_>>(), [0, 1, 1]);
        let stored = json!(["a", "{{resolve:secretsmanager:s}}", "x{{resolve:secretsmanager:t}}"]);
        assert_eq!(bound.stored()["P"], stored);
    }

    #[test]
    fn the_constraint_description_becomes_the_hint() {
        let declaration = json!({"Type": "String", "Default": "ab", "AllowedPattern": "[0-9]+",
            "ConstraintDescription": "digits only"});
        let error = bind(&parameter(&declaration), &ParameterSources::default()).unwrap_err();
        assert_eq!(error.hint_text(), Some("digits only"));
        let declaration = json!({"Type": "String", "Default": "ab", "AllowedPattern": "(?!a)b"});
        let bound = bind(&parameter(&declaration), &ParameterSources::default()).unwrap();
        assert_eq!(bound.unmatched, ["P"]);
    }

    #[test]
    fn a13_binding_does_not_look_up_a_parameter_of_an_ssm_type() {
        let template = parameter(&json!({"Type": "AWS::SSM::Parameter::Value<String>", "Default": "/cdk/v"}));
        let bound = bind(&template, &ParameterSources::default()).unwrap();
        assert!(bound.values.is_empty());
    }

    #[test]
    fn bound_parameters_can_be_read_back_from_a_plan() {
        let template = template(json!({"Parameters": {
            "A": {"Type": "String", "NoEcho": true, "Default": "{{resolve:ssm-secure:x}}"},
            "B": {"Type": "CommaDelimitedList", "Default": "a,b"},
        }}));
        let bound = bind(&template, &ParameterSources::default()).unwrap();
        let document = json!(bound);
        assert_eq!(serde_json::from_value::<BoundParameters>(document.clone()).unwrap(), bound);
        for field in ["values", "sources", "fetched", "noEcho", "unmatched"] {
            let mut without = document.clone();
            without[field].take();
            serde_json::from_value::<BoundParameters>(without).unwrap_err();
        }
    }
}
