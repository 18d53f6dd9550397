//! Finds the values that handlers of custom resources have returned. Nobody knows whether one is a secret, so people see its reference.

use std::collections::BTreeMap;

use serde_json::Value;

use super::names::each_text;
use super::stack_view::StackView;
use crate::address::ResourceAddress;
use crate::provider::custom_attributes::{edit_texts, replace_credential};
use crate::resource_types::CFN_JSON;
use crate::state::Record;
use crate::{json, schema};

#[derive(Default)]
pub(crate) struct HandlerValues {
    /// The reference to each value, such as `Data/Lookup.Token`.
    pub(super) references: BTreeMap<String, String>,
    /// The same for credentials that an earlier version of cdkd has recorded in plain text.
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

            edit_texts("", &mut Value::from(state.attributes()), &mut |name, text| {
                if json::strings(state.properties()).all(|given| !given.contains(text.as_str())) {
                    self.references.entry(text.clone()).or_insert_with(|| format!("{path}.{name}"));
                }
            });
            for (name, plain) in state.exposed_credentials() {
                self.exposed.insert(plain, format!("${{{path}.{name}}}"));
            }
        }
    }

    /// Takes the credentials out of a view, so that its JSON does not have them either.
    pub fn hide_credentials(&self, view: &mut StackView) {
        for (plain, reference) in &self.exposed {
            each_text(view.values_mut(), &|text| Some(replace_credential(text, plain, reference)));
        }
    }
}
