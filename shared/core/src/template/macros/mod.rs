//! Macros that only CloudFormation can run: the Serverless Application Model (SAM), and those of the user.
//!
//! CloudFormation runs the macros of a template when it creates a change set, and calls the result the *processed*
//! template. So cdkd creates a change set in a temporary stack, and never executes it. An [`Expansion`] has the request
//! for that change set, and turns the processed template into one that cdkd deploys:
//!
//! 1. [`Expansion::new`] builds the request. A parameter whose value is secret or not known yet gets a *placeholder*, a text such as
//!    `cdkdvalue0x` (`placeholders`). An expression that would fail on a placeholder becomes a parameter itself (`hidden`).
//! 2. The caller (`shared/aws/src/providers/macros.rs`) creates the change set and reads its processed template.
//! 3. [`Expansion::finish`] turns each placeholder back into a `Ref`, and restores all else that step 1 has taken out.
//!
//! A *deploy-time macro* is needed by a single resource, and runs during the deploy in a single-resource stack. There
//! are two: `AWS::SecretsManager-…` for a hosted rotation of a secret, and SAM for an `AWS::Serverless::Application`.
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
use self::hidden::{HiddenExpressions, has_expression_to_hide, mentions, substitute};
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
use crate::json::items_or_single;
use crate::name::LogicalId;
use crate::resource_types;
use crate::value::Node;

/// The macro of the Serverless Application Model.
pub const SAM: &str = "AWS::Serverless-2016-10-31";
/// The function that calls a macro for a part of a template.
const FN_TRANSFORM: &str = "Fn::Transform";
const STACK_NAME: &str = "AWS::StackName";
/// The pseudo parameters that have other values in the stack of the change set.
const STACK_PSEUDO_PARAMETERS: [&str; 3] = ["AWS::NotificationARNs", "AWS::StackId", STACK_NAME];
/// How many bytes a description and the value of a parameter may have (AWS CloudFormation User Guide, "Quotas").
const LONGEST_DESCRIPTION: usize = 1024;
const LONGEST_PARAMETER: usize = 4096;
/// The parameter that CDK adds to every template. Only a rule uses it.
const BOOTSTRAP_VERSION: &str = "BootstrapVersion";

/// The entry of `Metadata` in which an expanded template keeps the request that has made it.
const METADATA_KEY: &str = "cdkd:macros";

/// The sections of a template as plain JSON.
type Document = Map<String, Value>;

/// Returns the macros that CloudFormation has to run in a change set before cdkd can deploy a template. The set is
/// empty if cdkd can handle all macros by itself, as it can `AWS::LanguageExtensions`. It is also empty if the template
/// has a macro of AWS that cdkd refuses.
pub fn needed(template: &[u8]) -> BTreeSet<String> {
    // Most templates have neither `Transform` nor `Fn::Transform`, and need not be parsed. Both keys end like this.
    if memchr::memmem::find(template, b"Transform\"").is_none() {
        return BTreeSet::new();
    }
    // The error of a malformed template is reported when the template is parsed for the deploy.
    let Ok(document) = parse_document(template) else { return BTreeSet::new() };
    let mut names: BTreeSet<String> =
        declared_macros(&document).filter_map(name_of).map(str::to_owned).collect();
    names.extend(
        transform_calls(&Value::Object(document.clone())).into_iter().filter_map(name_of).map(str::to_owned),
    );

    // SAM is not needed if the template has nothing for it to expand. A macro of the user may produce resources for
    // SAM, but that macro sends the template to CloudFormation anyway, and SAM then runs with it.
    if !uses_sam(&document) {
        names.remove(SAM);
    }
    names.retain(|name| !is_handled_by_cdkd(name));

    // The other macros of AWS do their work while CloudFormation deploys, so a change set cannot run them. The template
    // then stays as it is, and `template::check` refuses it.
    let has_other_aws_macro = names.iter().any(|name| name != SAM && name.starts_with("AWS::"));
    if has_other_aws_macro { BTreeSet::new() } else { names }
}

/// Whether a template has anything for SAM to expand.
fn uses_sam(document: &Document) -> bool {
    let has_sam_type =
        |entry: &Document| entry.get("Type").and_then(Value::as_str).is_some_and(resource_types::is_for_sam);
    document.contains_key("Globals") || any_map(document, &has_sam_type)
}

/// Whether a macro needs no change set, because cdkd evaluates it by itself or runs it only during the deploy.
fn is_handled_by_cdkd(macro_name: &str) -> bool {
    macro_name == LANGUAGE_EXTENSIONS || runs_only_at_deploy_time(macro_name)
}

/// Whether a macro is a deploy-time macro other than SAM. SAM also runs in the change set, where it expands everything
/// except serverless applications.
fn runs_only_at_deploy_time(macro_name: &str) -> bool {
    macro_name != SAM && is_supported_macro(macro_name)
}

/// Whether a macro of the user may read a parameter, although the template does not refer to it. Such a template has
/// the mark `readsParameters` in its `Metadata`. The function `bind_parameters` sets the mark before the macros run, and
/// `Expansion::store_request_in` sets it in the expanded template.
pub(super) fn may_read(template: &Template, parameter: &str) -> bool {
    template.metadata[METADATA_KEY]["readsParameters"] == true && parameter != BOOTSTRAP_VERSION
}

/// Returns the entries of the section `Transform`.
fn declared_macros(document: &Document) -> impl Iterator<Item = &Value> {
    document.get(TRANSFORM).into_iter().flat_map(items_or_single)
}

/// Returns the name of a macro, which a template gives as a string or as an object with `Name`.
fn name_of(call: &Value) -> Option<&str> {
    call.as_str().or_else(|| call["Name"].as_str())
}

/// Returns the entries of a section such as `Resources`. A missing section has none.
fn section_entries<'d>(
    document: &'d Document,
    section: &'static str,
) -> impl Iterator<Item = (&'d String, &'d Value)> {
    document.get(section).and_then(Value::as_object).into_iter().flatten()
}

/// Returns the arguments of each `Fn::Transform` in a value.
fn transform_calls(value: &Value) -> Vec<&Value> {
    match value {
        Value::Array(items) => items.iter().flat_map(transform_calls).collect(),
        Value::Object(fields) => {
            let mut calls = Vec::new();
            if let Some(arguments) = fields.get(FN_TRANSFORM) {
                calls.extend(items_or_single(arguments));
            }
            calls.extend(fields.values().flat_map(transform_calls));
            calls
        }
        _ => Vec::new(),
    }
}

/// Gives the parameters of a template their values, also if its macros have not run yet.
///
/// # Errors
/// Returns the errors of [`bind()`] and [`BoundParameters::fill_from_ssm`].
pub fn bind_parameters(
    template: &[u8],
    stack: &str,
    sources: &ParameterSources,
    lookups: &Lookups,
) -> Result<BoundParameters> {
    let has_user_macros = needed(template).iter().any(|name| name != SAM);
    let mut template = parse_parameters(parse_document(template)?, stack)?;
    if has_user_macros {
        // A macro of the user may read any parameter. This mark makes `fill_from_ssm` look up all of them (see `may_read`).
        template.metadata = json!({ METADATA_KEY: { "readsParameters": true } });
    }
    let mut bound = bind(&template, sources)?;
    bound.fill_from_ssm(&template, lookups)?;
    Ok(bound)
}

/// Parses only the parameters of a document, because the other sections may be invalid until the macros have run. These
/// sections become the properties of one dummy resource, so that [`Template::uses_parameter`] still finds the uses in
/// them. `Rules` is left out, because a use in a rule does not count.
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
    /// The values for the parameters of the change set. They contain neither secrets nor dynamic references.
    pub parameters: BTreeMap<String, String>,
    /// The template as the user has written it. It is not serialized, because a [`Confirmation`] never calls [`Self::finish`].
    #[serde(skip)]
    original: Document,
    #[serde(rename = "standIns")]
    placeholders: Placeholders,
    /// The expressions that have become parameters of the request.
    hidden: HiddenExpressions,
    /// The parameters of the template that have got placeholders, except for `BootstrapVersion`, which no macro cares about.
    /// Their values are not known yet, are secret, or are too long for the request.
    unknown_parameters: Vec<String>,
}

impl Expansion {
    /// Prepares the change set for a template. A parameter without a plain value in `bound` gets a placeholder.
    ///
    /// # Errors
    /// Returns [`Code::UnsupportedIntrinsic`] if an `Fn::Transform` has such a parameter as an argument.
    pub fn new(template: &[u8], stack: &str, bound: &BoundParameters) -> Result<Self> {
        let original = parse_document(template)?;
        let mut request_parameters = declared_parameters(&original, stack, bound)?;
        let without_values = request_parameters.iter().filter(|parameter| parameter.value.is_none());
        let mut unknown_parameters: Vec<String> =
            without_values.map(|parameter| parameter.name.clone()).collect();
        let unavailable_names = names_without_real_values(&unknown_parameters);
        // `BootstrapVersion` may get a placeholder too. But only a rule uses it, so no check has to vary or confirm it.
        unknown_parameters.retain(|name| name != BOOTSTRAP_VERSION);

        let mut request = with_stack_name(original.clone(), stack);
        check_transform_arguments(&request, &unavailable_names, stack)?;

        // An expression that would fail on a placeholder becomes a further parameter without a value.
        let hidden = HiddenExpressions::hide(&mut request, &unavailable_names);
        for name in hidden.parameters() {
            request_parameters.push(RequestParameter { name, kind: ParameterType::String, value: None });
        }

        // The parameters are declared anew, and each gets its value or a placeholder.
        let mut placeholders = Placeholders::default();
        let mut parameters = BTreeMap::new();
        let mut declarations = Map::new();
        for parameter in request_parameters {
            declarations.insert(parameter.name.clone(), parameter.declaration());
            let value = parameter
                .value
                .unwrap_or_else(|| placeholders.add(&parameter.name, parameter.kind.is_list()));
            parameters.insert(parameter.name, value);
        }

        let template = template_for_change_set(request, declarations, &original);
        let macros = needed(Value::Object(original.clone()).to_string().as_bytes());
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

    /// Builds the request anew with its `Fn::ForEach` loops expanded, if that lets `new` hide more expressions.
    ///
    /// For example, a loop has an `Fn::Select` whose index is the identifier of the loop, and whose list is an unknown
    /// parameter. The call would fail on the placeholder. But `new` can hide it only after the loop is expanded, when
    /// each round has a call of its own.
    ///
    /// Returns `self` if there is no such expression, or if the loops cannot be expanded.
    ///
    /// # Errors
    /// Returns the errors of [`Self::new`].
    pub fn with_loops_expanded(self, bound: &BoundParameters, pseudo: &PseudoParameters) -> Result<Self> {
        // The macro `AWS::LanguageExtensions` expands the loops. A macro that runs before it has to see them, so cdkd
        // may expand them only if that macro comes first and the template has no `Fn::Transform`.
        let loops_come_first = declared_macros(&self.original).find_map(name_of) == Some(LANGUAGE_EXTENSIONS)
            && transform_calls(&self.template).is_empty();
        let unavailable_names = names_without_real_values(&self.unknown_parameters);
        if !loops_come_first || !has_expression_to_hide(&self.template, &unavailable_names) {
            return Ok(self);
        }
        match partial::without_loops(&self.original, pseudo, |_| bound.clone()) {
            Some(template) => Self::new(template.to_string().as_bytes(), &self.stack, bound),
            None => Ok(self),
        }
    }

    /// Returns the same expansion with other placeholders, so that the caller can compare the results of both. `None`
    /// means that no comparison is needed, because there is no macro of the user or no placeholder to vary.
    pub fn with_other_placeholders(&self) -> Option<Self> {
        // Without a macro of the user there is only SAM, which never computes anything from a placeholder.
        if !self.has_user_macros() {
            return None;
        }
        let mut other = self.clone();

        // Each placeholder gets its second spelling. Hidden texts, which stand for `{{resolve:` and for letters outside
        // ASCII, may occur in the template and in the real values of parameters.
        let mut has_hidden_texts = respell_texts(&mut other.template);
        for text in other.parameters.values_mut() {
            let mut value = json!(text);
            has_hidden_texts |= respell_texts(&mut value);
            value.as_str().unwrap_or_default().clone_into(text);
        }
        // The other placeholders are the whole value of a secret or unknown parameter.
        other.parameters.extend(other.placeholders.respell());

        let has_placeholders = has_hidden_texts || !self.unknown_parameters.is_empty();
        has_placeholders.then_some(other)
    }

    /// Returns the macros that run code of the user.
    pub fn user_macros(&self) -> impl Iterator<Item = &str> {
        self.macros.iter().map(String::as_str).filter(|name| *name != SAM)
    }

    /// Whether any of the macros runs code of the user, unlike SAM.
    fn has_user_macros(&self) -> bool {
        self.user_macros().next().is_some()
    }

    /// Returns a digest that identifies this expansion, under which its result can be cached. A macro of the user may
    /// give another result each time. With such a macro, the digest also covers `run`, so that a later run does not
    /// reuse the result.
    pub fn digest(&self, run: &str) -> Digest {
        let run = if self.has_user_macros() { Some(run) } else { None };
        Digest::compute(json!([self.stack, self.template, self.parameters, run]).to_string().as_bytes())
    }

    /// Returns the template to deploy. `processed` is the result of the macros. `temporary_name` and `temporary_id`
    /// are the name and the id of the temporary stack that has the change set.
    ///
    /// # Errors
    /// Returns [`Code::UnsupportedIntrinsic`] if a macro has changed a placeholder, and [`Code::InvalidTemplate`] if macros are left.
    pub fn finish(&self, processed: &str, temporary_name: &str, temporary_id: &str) -> Result<Vec<u8>> {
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
            .with_stack(temporary_name, temporary_id)
            .replace_by_references(&mut template)
            .map_err(|error| error.location(&location))?;
        self.hidden.restore(&mut template);

        // `new` has taken out or replaced these parts.
        restore_long_descriptions(&mut template, &self.original);
        restore_parameters(&mut template, &self.original);
        restore_applications(&mut template, &self.original);
        // This always matches, because the template was created as an object above.
        let Value::Object(mut template) = template else { return Ok(Vec::new()) };
        if let Some(rules) = self.original.get("Rules") {
            template.insert("Rules".to_owned(), rules.clone());
        }
        restore_deploy_time_macros(&mut template, &self.original);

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

/// A parameter of the change set.
struct RequestParameter {
    name: String,
    kind: ParameterType,
    /// The real value, or `None` if the parameter needs a placeholder.
    value: Option<String>,
}

impl RequestParameter {
    /// Declares the parameter without its real type and constraints. cdkd has checked the value already, and for an
    /// AWS-specific type CloudFormation would check that the resource exists. A number without a real value is declared
    /// as a string, because its placeholder is no number.
    fn declaration(&self) -> Value {
        let type_name = match self.kind {
            ParameterType::Number if self.value.is_some() => "Number",
            kind if kind.is_list() => "CommaDelimitedList",
            _ => "String",
        };
        json!({ "Type": type_name })
    }
}

/// Returns the parameters that a template declares, with the values that the request may contain.
fn declared_parameters(
    original: &Document,
    stack: &str,
    bound: &BoundParameters,
) -> Result<Vec<RequestParameter>> {
    let mut parameters = Vec::new();
    for (name, declared) in parse_parameters(original.clone(), stack)?.parameters {
        let value = bound.values.get(&name).and_then(|value| value_for_request(value, declared.no_echo));
        // For a list from Parameter Store, the user gives the name of an SSM parameter. The request has the items that
        // were looked up instead, so the parameter is an ordinary list there.
        let kind =
            if declared.kind == ParameterType::FetchedList { ParameterType::List } else { declared.kind };
        parameters.push(RequestParameter { name, kind, value });
    }
    Ok(parameters)
}

/// Encodes the value of a parameter for the request. Returns `None` if the value is secret, unknown or too long.
fn value_for_request(value: &Node, no_echo: bool) -> Option<String> {
    let text = plain_text(value)?;
    // An empty value has nothing to keep secret, so it is sent even with `NoEcho`.
    if no_echo && !text.is_empty() {
        return None;
    }
    let encoded = encode_text(&text);
    if encoded.len() <= LONGEST_PARAMETER { Some(encoded) } else { None }
}

/// Returns the names whose real values macros cannot get: `unknown_parameters`, and the pseudo parameters that describe the stack.
fn names_without_real_values(unknown_parameters: &[String]) -> Vec<String> {
    let mut names = unknown_parameters.to_vec();
    names.extend(STACK_PSEUDO_PARAMETERS.map(str::to_owned));
    names
}

/// Refuses an `Fn::Transform` that has one of the `unavailable_names` in its arguments, because those must have their real values.
fn check_transform_arguments(request: &Document, unavailable_names: &[String], stack: &str) -> Result<()> {
    let request = Value::Object(request.clone());
    let calls = transform_calls(&request);
    for name in unavailable_names {
        if calls.iter().any(|call| mentions(call, name)) {
            return Err(placeholders::needed_by_macro_error(name).location(&TemplateLocation::stack(stack)));
        }
    }
    Ok(())
}

/// Gives the request its new `declarations` of parameters, and takes out what the change set must not have. [`Expansion::finish`] puts
/// that back.
fn template_for_change_set(
    mut request: Document,
    declarations: Map<String, Value>,
    original: &Document,
) -> Value {
    request.shift_remove("Rules");
    if !declarations.is_empty() {
        request.insert("Parameters".to_owned(), declarations.into());
    }
    leave_out_deploy_time_macros(&mut request, original);

    let mut template = Value::Object(request);
    // A serverless application is expanded during the deploy, in a single-resource stack. In the change set, a custom
    // resource takes its place, because a custom resource allows an `Fn::GetAtt` of any attribute.
    for (logical_id, _) in applications(original) {
        template["Resources"][logical_id] =
            json!({ "Type": "Custom::Application", "Properties": { "ServiceToken": "none" } });
    }
    for pointer in long_descriptions(original) {
        if let Some(Value::Object(described)) = template.pointer_mut(&pointer) {
            described.shift_remove("Description");
        }
    }
    hide_texts(&mut template);
    template
}

/// Puts the long descriptions back, unless a macro has written others.
fn restore_long_descriptions(template: &mut Value, original: &Document) {
    let original_json = Value::Object(original.clone());
    for pointer in long_descriptions(original) {
        let description = original_json.pointer(&pointer).map(|described| described["Description"].clone());
        if let Some(Value::Object(described)) = template.pointer_mut(&pointer) {
            described.entry("Description").or_insert(description.unwrap_or_default());
        }
    }
}

/// Gives the parameters their real types and constraints again.
fn restore_parameters(template: &mut Value, original: &Document) {
    for (name, declaration) in section_entries(original, "Parameters") {
        if !template["Parameters"].is_object() {
            template["Parameters"] = json!({});
        }
        template["Parameters"][name] = declaration.clone();
    }
}

/// Puts the serverless applications back in the place of their custom resources, unless a macro has removed those.
fn restore_applications(template: &mut Value, original: &Document) {
    let Some(resources) = template.get_mut("Resources") else { return };
    for (logical_id, application) in applications(original) {
        if let Some(custom_resource) = resources.get_mut(logical_id) {
            application.clone_into(custom_resource);
        }
    }
}

/// Sets the `Transform` of the expanded template to the macros of AWS that the original declares, because the deploy
/// still needs them. SAM is included only if a serverless application is left for it to expand.
fn restore_deploy_time_macros(template: &mut Document, original: &Document) {
    let mut macros = Vec::new();
    for name in declared_macros(original).filter_map(name_of) {
        let is_needed =
            if name == SAM { applications(template).next().is_some() } else { name.starts_with("AWS::") };
        if is_needed {
            macros.push(name);
        }
    }

    if macros.is_empty() {
        template.shift_remove(TRANSFORM);
    } else {
        template.insert(TRANSFORM.to_owned(), macros.into());
    }
}

/// Removes the macros that a single-resource stack runs during the deploy, such as the one that rotates secrets, from the `Transform`
/// of the request.
fn leave_out_deploy_time_macros(request: &mut Document, original: &Document) {
    let mut macros = Vec::new();
    for call in declared_macros(original) {
        if name_of(call).is_some_and(|name| !runs_only_at_deploy_time(name)) {
            macros.push(call.clone());
        }
    }

    if macros.is_empty() {
        request.shift_remove(TRANSFORM);
    } else {
        request.insert(TRANSFORM.to_owned(), macros.into());
    }
}

/// Replaces `AWS::StackName` by the name of the user's stack wherever a macro would see its value. The change set
/// belongs to a temporary stack, so the macro would otherwise get the name of that stack.
///
/// A macro always sees the value in the arguments of its `Fn::Transform`. If `AWS::LanguageExtensions` runs before a
/// macro of the user, it writes the value into the whole template, so the name is replaced everywhere.
fn with_stack_name(document: Document, stack: &str) -> Document {
    // `flatten` gives a nested stack the name that it has in templates.
    let name = json!(flatten(stack));
    let is_needed_everywhere = has_user_macro_after_language_extensions(&document);
    let mut document = Value::Object(document);
    if is_needed_everywhere {
        substitute(&mut document, STACK_NAME, &name);
    } else {
        write_stack_name_into_calls(&mut document, &name);
    }
    if let Value::Object(document) = document { document } else { Document::new() }
}

fn has_user_macro_after_language_extensions(document: &Document) -> bool {
    let names = declared_macros(document).filter_map(name_of);
    names.skip_while(|name| *name != LANGUAGE_EXTENSIONS).any(|name| !name.starts_with("AWS::"))
}

/// Replaces `AWS::StackName` by `name` in the arguments of each `Fn::Transform`.
fn write_stack_name_into_calls(value: &mut Value, name: &Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| write_stack_name_into_calls(item, name)),
        Value::Object(members) => {
            for (key, member) in members {
                if key == FN_TRANSFORM {
                    substitute(member, STACK_NAME, name);
                } else {
                    write_stack_name_into_calls(member, name);
                }
            }
        }
        _ => {}
    }
}

/// Returns a text as the request has it, with placeholders for the beginnings of dynamic references and for letters outside ASCII.
fn encode_text(text: &str) -> String {
    let mut value = json!(text);
    hide_texts(&mut value);
    value.as_str().unwrap_or_default().to_owned()
}

/// Returns JSON pointers to the outputs, and to the template itself, whose descriptions are too long for the request. A
/// valid description can become too long, because `encode_text` writes each letter outside ASCII as 16 characters.
fn long_descriptions(document: &Document) -> Vec<String> {
    let mut pointers = Vec::new();
    for (name, output) in section_entries(document, "Outputs") {
        if output.get("Description").is_some_and(is_too_long_description) {
            pointers.push(format!("/Outputs/{name}"));
        }
    }
    if document.get("Description").is_some_and(is_too_long_description) {
        let whole_template = String::new();
        pointers.push(whole_template);
    }
    pointers
}

fn is_too_long_description(description: &Value) -> bool {
    description.as_str().is_some_and(|text| encode_text(text).len() > LONGEST_DESCRIPTION)
}

/// Returns the resources of the type `AWS::Serverless::Application` with their logical ids.
fn applications(document: &Document) -> impl Iterator<Item = (&String, &Value)> {
    section_entries(document, "Resources").filter(|(_, resource)| resource["Type"] == APPLICATION)
}

/// Returns the value of a parameter as one text, with commas between the items of a list. Returns `None` if a part of
/// the value is secret or not known.
fn plain_text(value: &Node) -> Option<String> {
    match value {
        Node::List(items) => Some(items.iter().map(Node::as_plain).collect::<Option<Vec<_>>>()?.join(",")),
        other => other.as_plain().map(str::to_owned),
    }
}
