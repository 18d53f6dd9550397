//! Gives the parameters of a template their values before its macros have run, and declares them for the change set.
//! Start at [`bind_parameters`].

use serde_json::{Value, json};

use super::{
    BOOTSTRAP_VERSION, Document, LONGEST_PARAMETER, METADATA_KEY, SAM, encode_text, needed, plain_text,
};
use crate::error::Result;
use crate::name::LogicalId;
use crate::template::{
    BoundParameters, Lookups, ParameterSources, ParameterType, Resource, Template, bind, parse_document,
};
use crate::value::Node;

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
pub(super) fn parse_parameters(mut document: Document, stack: &str) -> Result<Template> {
    let parameters = document.shift_remove("Parameters").unwrap_or_else(|| json!({}));
    let mut template = Template::parse(json!({ "Parameters": parameters }).to_string().as_bytes(), stack)?;
    document.shift_remove("Rules");
    template.resources.insert(
        LogicalId::unchecked("Document"),
        Resource { properties: document.into(), ..Resource::default() },
    );
    Ok(template)
}

/// Whether a macro of the user may read a parameter, although the template does not refer to it. Such a template has
/// the mark `readsParameters` in its `Metadata`. The function `bind_parameters` sets the mark before the macros run, and
/// `Expansion::store_request_in` sets it in the expanded template.
pub(in crate::template) fn may_read(template: &Template, parameter: &str) -> bool {
    template.metadata[METADATA_KEY]["readsParameters"] == true && parameter != BOOTSTRAP_VERSION
}

/// A parameter of the change set.
pub(super) struct RequestParameter {
    pub(super) name: String,
    pub(super) kind: ParameterType,
    /// The real value, or `None` if the parameter needs a placeholder.
    pub(super) value: Option<String>,
}

impl RequestParameter {
    /// Declares the parameter without its real type and constraints. cdkd has checked the value already, and for an
    /// AWS-specific type CloudFormation would check that the resource exists. A number without a real value is declared
    /// as a string, because its placeholder is no number.
    pub(super) fn declaration(&self) -> Value {
        let type_name = match self.kind {
            ParameterType::Number if self.value.is_some() => "Number",
            kind if kind.is_list() => "CommaDelimitedList",
            _ => "String",
        };
        json!({ "Type": type_name })
    }
}

/// Returns the parameters that a template declares, with the values that the request may contain.
pub(super) fn declared_parameters(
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
