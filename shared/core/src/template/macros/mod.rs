//! Macros that only CloudFormation can run: the Serverless Application Model (SAM), and those of the user.
//!
//! An [`Expansion`] has the request for a change set that is never executed, and turns the processed template of that change set
//! into one that cdkd deploys:
//!
//! 1. [`Expansion::new`] builds the request. A parameter whose value is secret or not known yet gets a *placeholder*, a text such as
//!    `cdkdvalue0x` (`placeholders`). An expression that would fail on a placeholder becomes a parameter itself (`hidden`).
//! 2. The caller creates the change set and reads its processed template.
//! 3. [`Expansion::finish`] turns each placeholder back into a `Ref`, and restores all else that step 1 has taken out.
//!
//! A macro of the user might compute something from a placeholder, which would be wrong for the real value. Two checks look for that.
//! `comparison` runs the macros again with other placeholders, and `confirmation` runs them with the real values once the deploy has them.
//!
//! Source: AWS CloudFormation User Guide, "Perform custom processing on CloudFormation templates with template macros".

mod comparison;
mod confirmation;
mod hidden;
mod placeholders;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

pub use self::confirmation::{Confirmation, MacroCheck};
use self::hidden::{HiddenExpressions, has_unhidden, mentions, substitute};
use self::placeholders::{Placeholders, hide_texts, respell_texts, reveal_texts};
use super::cloudformation_only::{APPLICATION, TRANSFORM, is_supported_macro};
use super::syntax::loops::{LANGUAGE_EXTENSIONS, any_map};
use super::{
    BoundParameters, Lookups, ParameterSources, ParameterType, PseudoParameters, Resource, Template, bind,
    parse_document, partial,
};
use crate::address::flatten;
use crate::digest::Digest;
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::json::listed;
use crate::name::LogicalId;
use crate::resource_types;
use crate::value::Node;

/// The macro of the Serverless Application Model.
pub const SAM: &str = "AWS::Serverless-2016-10-31";
/// The function that calls a macro for a part of a template.
const CALL: &str = "Fn::Transform";
const STACK_NAME: &str = "AWS::StackName";
/// The pseudo parameters that have other values in the stack of the change set.
const STACK_PSEUDO_PARAMETERS: [&str; 3] = ["AWS::NotificationARNs", "AWS::StackId", STACK_NAME];
/// How many bytes a description and the value of a parameter may have (AWS CloudFormation User Guide, "Quotas").
const LONGEST_DESCRIPTION: usize = 1024;
const LONGEST_PARAMETER: usize = 4096;
/// The parameter that CDK adds to every template. Only a rule uses it.
const BOOTSTRAP_VERSION: &str = "BootstrapVersion";

/// The entry of `Metadata` in which an expanded template keeps the request that has made it.
const KEPT: &str = "cdkd:macros";

/// The sections of a template as plain JSON.
type Document = Map<String, Value>;

/// Returns the macros that CloudFormation has to run for a template. There are none if cdkd can expand it by itself, or refuses it.
pub fn needed(template: &[u8]) -> BTreeSet<String> {
    // Most templates have neither `Transform` nor `Fn::Transform`, and need not be parsed.
    if memchr::memmem::find(template, b"Transform\"").is_none() {
        return BTreeSet::new();
    }
    let Ok(document) = parse_document(template) else { return BTreeSet::new() };
    let mut names: BTreeSet<String> =
        declared_macros(&document).filter_map(name_of).map(str::to_owned).collect();
    names.extend(
        transform_calls(&Value::Object(document.clone())).into_iter().filter_map(name_of).map(str::to_owned),
    );
    let is_for_sam =
        |entry: &Document| entry.get("Type").and_then(Value::as_str).is_some_and(resource_types::is_for_sam);
    // Another macro may produce resources for SAM, but then the template goes to CloudFormation anyway.
    let needs_sam = document.contains_key("Globals") || any_map(&document, &is_for_sam);
    names.retain(|name| {
        if name == SAM { needs_sam } else { name != LANGUAGE_EXTENSIONS && !is_supported_macro(name) }
    });
    // The other macros of AWS do their work while CloudFormation deploys.
    if names.iter().any(|name| name != SAM && name.starts_with("AWS::")) { BTreeSet::new() } else { names }
}

/// Whether a macro of the user may read a parameter, although the template does not refer to it.
pub(super) fn may_read(template: &Template, parameter: &str) -> bool {
    template.metadata[KEPT]["readsParameters"] == true && parameter != BOOTSTRAP_VERSION
}

/// Returns the entries of the section `Transform`.
fn declared_macros(document: &Document) -> impl Iterator<Item = &Value> {
    document.get(TRANSFORM).into_iter().flat_map(listed)
}

/// Returns the name of a macro, which a template gives as a string or as an object with `Name`.
fn name_of(call: &Value) -> Option<&str> {
    call.as_str().or_else(|| call["Name"].as_str())
}

fn resources(document: &Document) -> impl Iterator<Item = (&String, &Value)> {
    document.get("Resources").and_then(Value::as_object).into_iter().flatten()
}

/// Returns the arguments of each `Fn::Transform` in a value.
fn transform_calls(value: &Value) -> Vec<&Value> {
    match value {
        Value::Array(items) => items.iter().flat_map(transform_calls).collect(),
        Value::Object(fields) => fields
            .get(CALL)
            .into_iter()
            .flat_map(listed)
            .chain(fields.values().flat_map(transform_calls))
            .collect(),
        _ => Vec::new(),
    }
}

/// Gives the parameters of a template their values, also if its macros have not run yet.
///
/// # Errors
/// Returns the errors of [`bind()`] and [`BoundParameters::fill`].
pub fn parameters(
    template: &[u8],
    stack: &str,
    sources: &ParameterSources,
    lookups: &Lookups,
) -> Result<BoundParameters> {
    let has_own_macros = needed(template).iter().any(|name| name != SAM);
    let mut template = parse_parameters(parse_document(template)?, stack)?;
    if has_own_macros {
        // A macro of the user may read any parameter. This mark makes `fill` look up all of them (see `may_read`).
        template.metadata = json!({ KEPT: { "readsParameters": true } });
    }
    let mut bound = bind(&template, sources)?;
    bound.fill(&template, lookups)?;
    Ok(bound)
}

/// Parses only the parameters of a document. The rest becomes the properties of one dummy resource, so that
/// [`Template::uses_parameter`] still works.
fn parse_parameters(mut document: Document, stack: &str) -> Result<Template> {
    let parameters = document.shift_remove("Parameters").unwrap_or_else(|| json!({}));
    let mut template = Template::parse(json!({ "Parameters": parameters }).to_string().as_bytes(), stack)?;
    document.shift_remove("Rules");
    template.resources.insert(
        LogicalId::unchecked("Document"),
        Resource { properties: document.into(), ..Resource::default() },
    );
    Ok(template)
}

/// A template whose macros CloudFormation has to run.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Expansion {
    /// The name of the stack, which errors mention.
    pub stack: String,
    /// The names of the macros that CloudFormation has to run.
    pub macros: BTreeSet<String>,
    /// The template for the change set.
    pub template: Value,
    /// The values of its parameters. None is a secret, or refers to one.
    pub parameters: BTreeMap<String, String>,
    /// The template as the user has written it. It is not serialized, because a [`Confirmation`] never calls [`Self::finish`].
    #[serde(skip)]
    original: Document,
    #[serde(rename = "standIns")]
    placeholders: Placeholders,
    /// The expressions that have become parameters of the request.
    hidden: HiddenExpressions,
    /// The parameters of the template that have got placeholders, except for `BootstrapVersion`, which no macro cares about.
    unknown_parameters: Vec<String>,
}

impl Expansion {
    /// Prepares the change set for a template. A parameter without a plain value in `bound` gets a placeholder.
    ///
    /// # Errors
    /// Returns [`Code::UnsupportedIntrinsic`] if an `Fn::Transform` has such a parameter as an argument.
    pub fn new(template: &[u8], stack: &str, bound: &BoundParameters) -> Result<Self> {
        let original = parse_document(template)?;
        let whole = Value::Object(original.clone());

        // Each entry has the name of a parameter, its type, and its value if the request may contain it.
        let mut declared_parameters = Vec::new();
        for (name, declared) in parse_parameters(original.clone(), stack)?.parameters {
            let plain_value =
                bound.values.get(&name).and_then(plain).filter(|text| !declared.no_echo || text.is_empty());
            let plain_value =
                plain_value.map(|text| hidden_text(&text)).filter(|text| text.len() <= LONGEST_PARAMETER);
            declared_parameters.push((name, declared.kind, plain_value));
        }

        // Macros cannot get the real values of these parameters, nor of the pseudo parameters that describe the stack.
        let without_values = declared_parameters.iter().filter(|(.., plain_value)| plain_value.is_none());
        let mut unknown_parameters: Vec<String> = without_values.map(|(name, ..)| name.clone()).collect();
        let unavailable_names =
            [unknown_parameters.clone(), STACK_PSEUDO_PARAMETERS.map(str::to_owned).into()].concat();
        unknown_parameters.retain(|name| name != BOOTSTRAP_VERSION);

        let mut request = with_stack_name(original.clone(), stack);

        // The arguments of `Fn::Transform` must have their real values.
        let request_so_far = Value::Object(request.clone());
        let is_argument =
            |name: &&String| transform_calls(&request_so_far).into_iter().any(|call| mentions(call, name));
        if let Some(name) = unavailable_names.iter().find(is_argument) {
            return Err(placeholders::needed_by_macro(name).location(&TemplateLocation::stack(stack)));
        }

        // An expression that would fail on a placeholder becomes a further parameter without a value.
        let hidden = HiddenExpressions::hide(&mut request, &unavailable_names);
        declared_parameters.extend(hidden.parameters().map(|name| (name, ParameterType::String, None)));

        // The parameters are declared anew, and each gets its value or a placeholder.
        let mut placeholders = Placeholders::default();
        let mut parameters = BTreeMap::new();
        let mut types = Map::new();
        for (name, kind, plain_value) in declared_parameters {
            // The real types and constraints are left out. cdkd has checked the values already, and for an AWS-specific type
            // CloudFormation would check that the resource exists.
            let type_name = match &kind {
                ParameterType::Number if plain_value.is_some() => "Number",
                kind if kind.is_list() => "CommaDelimitedList",
                _ => "String",
            };
            let value = plain_value.unwrap_or_else(|| placeholders.add(&name, kind.is_list()));
            types.insert(name.clone(), json!({ "Type": type_name }));
            parameters.insert(name, value);
        }

        // The rest takes out what the change set must not have. `finish` puts it back.
        request.shift_remove("Rules");
        if !types.is_empty() {
            request.insert("Parameters".to_owned(), types.into());
        }
        leave_out_deploy_time_macros(&mut request, &original);

        let mut template = Value::Object(request);
        // A serverless application is expanded in its single-resource stack. Here a custom resource replaces it, because
        // `Fn::GetAtt` may ask that for any attribute.
        for (logical_id, _) in applications(&original) {
            template["Resources"][logical_id] =
                json!({ "Type": "Custom::Application", "Properties": { "ServiceToken": "none" } });
        }
        for location in long_descriptions(&original) {
            if let Some(Value::Object(described)) = template.pointer_mut(&location) {
                described.shift_remove("Description");
            }
        }
        hide_texts(&mut template);

        let macros = needed(whole.to_string().as_bytes());
        Ok(Self {
            stack: stack.to_owned(),
            macros,
            template,
            parameters,
            original,
            placeholders,
            hidden,
            unknown_parameters,
        })
    }

    /// Expands the loops beforehand if an expression in one takes a placeholder apart. Such an expression can be hidden only once
    /// it no longer has the identifier of its loop.
    ///
    /// # Errors
    /// Returns the errors of [`Self::new`].
    pub fn with_loops_expanded(self, bound: &BoundParameters, pseudo: &PseudoParameters) -> Result<Self> {
        // A macro that runs before the language extensions has to see the loops.
        let loops_come_first = declared_macros(&self.original).find_map(name_of) == Some(LANGUAGE_EXTENSIONS)
            && transform_calls(&self.template).is_empty();
        let unavailable_names =
            [self.unknown_parameters.clone(), STACK_PSEUDO_PARAMETERS.map(str::to_owned).into()].concat();
        if !loops_come_first || !has_unhidden(&self.template, &unavailable_names) {
            return Ok(self);
        }
        match partial::without_loops(&self.original, pseudo, |_| bound.clone()) {
            Some(template) => Self::new(template.to_string().as_bytes(), &self.stack, bound),
            None => Ok(self),
        }
    }

    /// Returns the same expansion with other placeholders, if a macro of the user could compute something from them.
    pub fn counterpart(&self) -> Option<Self> {
        // The macros of AWS never compute anything from a placeholder.
        self.own_macros().next()?;
        let mut other = self.clone();

        // Each placeholder gets its second spelling: in the template, within real values, and as the whole value of a parameter.
        let mut has_hidden_texts = respell_texts(&mut other.template);
        for text in other.parameters.values_mut() {
            let mut value = json!(text);
            has_hidden_texts |= respell_texts(&mut value);
            value.as_str().unwrap_or_default().clone_into(text);
        }
        other.parameters.extend(other.placeholders.respell());
        (has_hidden_texts || !self.unknown_parameters.is_empty()).then_some(other)
    }

    /// Returns the macros that run code of the user.
    pub fn own_macros(&self) -> impl Iterator<Item = &str> {
        self.macros.iter().map(String::as_str).filter(|name| *name != SAM)
    }

    /// Returns a digest that identifies this expansion. A macro of the user may give another result each time, so with such a macro
    /// the digest also covers `run`.
    pub fn digest(&self, run: &str) -> Digest {
        let run = if self.own_macros().next().is_some() { Some(run) } else { None };
        Digest::compute(json!([self.stack, self.template, self.parameters, run]).to_string().as_bytes())
    }

    /// Returns the template to deploy. `processed` is the result of the macros. `name` and `id` are those of the temporary stack that
    /// has the change set.
    ///
    /// # Errors
    /// Returns [`Code::UnsupportedIntrinsic`] if a macro has changed a placeholder, and [`Code::InvalidTemplate`] if macros are left.
    pub fn finish(&self, processed: &str, name: &str, id: &str) -> Result<Vec<u8>> {
        let location = TemplateLocation::stack(self.stack.as_str());
        let unusable = |error: Error| {
            Error::new(
                error.code(),
                format!("the template's macros returned no valid template: {}", error.message()),
            )
            .hint("correct the macro's Lambda function")
            .location(&location)
        };
        let mut template = Value::Object(parse_document(processed.as_bytes()).map_err(unusable)?);

        // The placeholders become texts, references and expressions again. The temporary stack's name and id become pseudo parameters.
        reveal_texts(&mut template).map_err(|error| error.location(&location))?;
        self.placeholders
            .with_stack(name, id)
            .replace(&mut template)
            .map_err(|error| error.location(&location))?;
        self.hidden.restore(&mut template);

        // `new` has taken out long descriptions, the declarations of parameters, applications and rules. They are put back.
        let original = Value::Object(self.original.clone());
        for location in long_descriptions(&self.original) {
            let description = original.pointer(&location).map(|described| described["Description"].clone());
            if let Some(Value::Object(described)) = template.pointer_mut(&location) {
                described.entry("Description").or_insert(description.unwrap_or_default());
            }
        }
        for (name, declared) in
            self.original.get("Parameters").and_then(Value::as_object).into_iter().flatten()
        {
            if !template["Parameters"].is_object() {
                template["Parameters"] = json!({});
            }
            template["Parameters"][name] = declared.clone();
        }
        for (logical_id, application) in applications(&self.original) {
            if let Some(kept) =
                template.get_mut("Resources").and_then(|resources| resources.get_mut(logical_id))
            {
                application.clone_into(kept);
            }
        }
        let Value::Object(mut template) = template else { return Ok(Vec::new()) };
        template.extend(self.original.get("Rules").map(|rules| ("Rules".to_owned(), rules.clone())));

        // The macros of AWS stay declared for the deploy, but SAM only if an application needs it.
        let stays_declared = |name: &&str| {
            if *name == SAM { applications(&template).next().is_some() } else { name.starts_with("AWS::") }
        };
        match declared_macros(&self.original).filter_map(name_of).filter(stays_declared).collect::<Vec<_>>() {
            none if none.is_empty() => template.shift_remove(TRANSFORM),
            left => template.insert(TRANSFORM.to_owned(), left.into()),
        };

        let template = Value::Object(template).to_string().into_bytes();
        match needed(&template).first() {
            None => Ok(template),
            Some(name) => {
                let message = format!("a macro has produced a template that needs the macro `{name}`");
                Err(Error::new(Code::InvalidTemplate, message)
                    .hint(
                        "the output of a macro cannot use macros; declare that macro in the template's \
                         own `Transform`",
                    )
                    .location(&location))
            }
        }
    }
}

/// Removes the macros that a single-resource stack runs during the deploy, such as the one that rotates secrets, from the `Transform`
/// of the request.
fn leave_out_deploy_time_macros(request: &mut Document, original: &Document) {
    let mut macros = Vec::new();
    for call in declared_macros(original) {
        if name_of(call).is_some_and(|name| name == SAM || !is_supported_macro(name)) {
            macros.push(call.clone());
        }
    }

    if macros.is_empty() {
        request.shift_remove(TRANSFORM);
    } else {
        request.insert(TRANSFORM.to_owned(), macros.into());
    }
}

/// Writes the name of the stack wherever CloudFormation would give it to a macro: in the arguments of `Fn::Transform`, and everywhere
/// if the language extensions come before a macro of the user.
fn with_stack_name(document: Document, stack: &str) -> Document {
    fn substitute_in_calls(value: &mut Value, name: &Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(|item| substitute_in_calls(item, name)),
            Value::Object(members) => {
                for (key, member) in members {
                    if key == CALL {
                        substitute(member, STACK_NAME, name);
                    } else {
                        substitute_in_calls(member, name);
                    }
                }
            }
            _ => {}
        }
    }
    // This is the name that a nested stack has in templates.
    let name = json!(flatten(stack));
    let mut after_extensions =
        declared_macros(&document).filter_map(name_of).skip_while(|name| *name != LANGUAGE_EXTENSIONS);
    let is_everywhere = after_extensions.any(|name| !name.starts_with("AWS::"));
    drop(after_extensions);
    let mut document = Value::Object(document);
    if is_everywhere {
        substitute(&mut document, STACK_NAME, &name);
    } else {
        substitute_in_calls(&mut document, &name);
    }
    if let Value::Object(document) = document { document } else { Document::new() }
}

/// Returns a text as the request has it, with placeholders for the beginnings of dynamic references and for letters outside ASCII.
fn hidden_text(text: &str) -> String {
    let mut value = json!(text);
    hide_texts(&mut value);
    value.as_str().unwrap_or_default().to_owned()
}

/// Returns pointers to the template and to the outputs whose descriptions are too long once their letters are hidden. No macro sees them.
fn long_descriptions(document: &Document) -> Vec<String> {
    let outputs = document.get("Outputs").and_then(Value::as_object).into_iter().flatten();
    let output_descriptions =
        outputs.map(|(name, output)| (format!("/Outputs/{name}"), output.get("Description")));
    let mut long = Vec::new();
    for (location, description) in output_descriptions.chain([(String::new(), document.get("Description"))]) {
        if description
            .and_then(Value::as_str)
            .is_some_and(|text| hidden_text(text).len() > LONGEST_DESCRIPTION)
        {
            long.push(location);
        }
    }
    long
}

/// Returns the resources of the type `AWS::Serverless::Application` with their logical ids.
fn applications(document: &Document) -> impl Iterator<Item = (&String, &Value)> {
    resources(document).filter(|(_, resource)| resource["Type"] == APPLICATION)
}

/// Returns the value of a parameter as a request has it, unless a part of it is secret or not known.
fn plain(value: &Node) -> Option<String> {
    match value {
        Node::List(items) => Some(items.iter().map(Node::as_plain).collect::<Option<Vec<_>>>()?.join(",")),
        other => other.as_plain().map(str::to_owned),
    }
}
