//! Finds the attributes of custom resources that a record has in plain text, although they are secrets.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::custom_attributes::replace_credential;
use crate::address::ResourceAddress;
use crate::json::strings;
use crate::schema::names_in;
use crate::secrets::dynamic_reference::HEAD;
use crate::secrets::used_attribute::secret_properties;
use crate::state::{Record, ResourceState};

/// Returns the names and values of the plaintext attributes of a resource that look like credentials, or that a
/// dependent uses as a secret. The app may have begun to do so after the handler's last response.
pub fn exposed_in(
    record: &Record,
    address: &ResourceAddress,
    state: &ResourceState,
) -> Vec<(String, String)> {
    state.exposed_credentials_or(&|name, text| {
        let dependents =
            record.resource_states().map(|(_, other)| other).filter(|other| depends_on(other, address));
        let secrets =
            dependents.flat_map(|other| secret_properties(other.properties())).filter_map(Value::as_str);
        // A text in a dynamic reference only names a secret.
        let mut plain_secrets = secrets.filter(|secret| !secret.contains(HEAD));
        let has_text = |secret: &str| {
            replace_credential(secret, text, "") != secret || secret.contains(&json!(text).to_string())
        };
        let is_secret_elsewhere = state.cdkd_metadata().used_as_secret.items().any(|used| used == name);
        (is_secret_elsewhere || plain_secrets.any(has_text))
            && !strings(&resource_names(record)).any(|name| name.contains(text))
    })
}

/// Notes that another stack uses an attribute as a secret. Returns the new state, unless that exposes nothing further.
pub(crate) fn used_as_secret(
    record: &Record,
    address: &ResourceAddress,
    attribute: &str,
) -> Option<ResourceState> {
    let before = record.view(address)?;
    let mut names: BTreeSet<String> = before.cdkd_metadata().used_as_secret.items().cloned().collect();
    names.insert(attribute.to_owned());
    let mut state = before.clone();
    state.change_cdkd_metadata(|cdkd| cdkd.used_as_secret.set_items(names));
    (exposed_in(record, address, &state) != exposed_in(record, address, before)).then_some(state)
}

pub(crate) fn resource_names(record: &Record) -> Value {
    record.resource_states().map(|(_, state)| names_in(state.type_name(), state.properties())).collect()
}

pub(crate) fn depends_on(state: &ResourceState, address: &ResourceAddress) -> bool {
    state.depends_on().any(|dependency| dependency == address)
}
