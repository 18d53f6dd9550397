//! Finds the values that handlers of custom resources have returned. Nobody knows whether one is a secret, so people see its reference.

use std::collections::BTreeMap;

use serde_json::Value;

use super::names::each_text;
use super::stack_view::StackView;
use crate::address::ResourceAddress;
use crate::provider::custom_attributes::{edit_texts, replace_credential};
use crate::resource_types::CFN_JSON;
use crate::secrets::attribute_store::named_in;
use crate::secrets::chance::is_credential;
use crate::state::Record;
use crate::{json, schema};

#[derive(Default)]
pub(crate) struct HandlerValues {
    /// The reference to each value, such as `Data/Lookup.Token`.
    pub(super) references: BTreeMap<String, String>,
    /// The same for what looks generated, and for credentials that an earlier version of cdkd has recorded in plain text.
    exposed: BTreeMap<String, String>,
}

impl HandlerValues {
    /// Adds the custom resources of a stack. `paths` are by their ids.
    pub fn add(&mut self, record: &Record, paths: &BTreeMap<ResourceAddress, String>) {
        for (id, state) in record.resource_states().chain(record.pending_resources()) {
            if !schema::is_custom(state.type_name()) || state.type_name() == CFN_JSON {
                continue;
            }
            let path = paths.get(id).map_or(id.as_str(), String::as_str);

            let is_shown = |part: &str| {
                record.resource_states().any(|(_, other)| other.id().contains(part))
                    || json::strings(state.properties()).any(|given| given.contains(part))
            };
            edit_texts("", &mut Value::from(state.attributes()), &mut |name, text| {
                if json::strings(state.properties()).all(|given| !given.contains(text.as_str())) {
                    self.references.entry(text.clone()).or_insert_with(|| format!("{path}.{name}"));
                    for part in generated_parts(text).filter(|part| !is_shown(part)) {
                        let which = if part == text { "" } else { "a part of " };
                        self.exposed.insert(part.to_owned(), format!("${{{which}{path}.{name}}}"));
                    }
                }
            });
            for (name, plain) in state.exposed_credentials() {
                self.exposed.insert(plain, format!("${{{path}.{name}}}"));
            }
        }
    }

    /// Takes the credentials out of a view, so that its JSON does not have them either.
    pub fn hide_credentials(&self, view: &mut StackView) {
        let mut longest_first = Vec::from_iter(&self.exposed);
        longest_first.sort_by_key(|(plain, _)| std::cmp::Reverse(plain.len()));

        for (plain, reference) in longest_first {
            each_text(view.values_mut(), &|text| Some(replace_credential(text, plain, reference)));
        }
    }
}

/// Returns a value that nothing explains, and those of its parts at which a template may have split it.
fn generated_parts(value: &str) -> impl Iterator<Item = &str> {
    const SHORTEST: usize = 12;

    let is_generated = |text: &&str| text.len() >= SHORTEST && is_credential("", text);
    let whole = Some(value)
        .filter(|value| named_in(value).is_none() && !value.starts_with("arn:") && is_generated(value));
    whole
        .into_iter()
        .flat_map(|value| value.split(|sign: char| !sign.is_alphanumeric()).chain([value]))
        .filter(is_generated)
}
