//! Keeps the secret attributes of a resource in Secrets Manager instead of the state record.
//!
//! A custom resource may return a password that cannot be read again later. cdkd writes such attributes into an *attribute
//! store*: one secret per resource, with a JSON field for each value. The record gets a dynamic reference to the field, and the
//! value is then said to be *kept*.
//!
//! A template may apply `Fn::Split` to an attribute, but cannot look into a dynamic reference. So cdkd splits such an
//! attribute beforehand, and keeps each *part* in a field of its own: `a,b` becomes two references with a comma between
//! them.
//!
//! The key of a field is `{number}-{label}`. The label says what kind of value the field has. For example, `3-part-2c`
//! is the third value: a part of an attribute that was split at commas (hexadecimal `2c`). The record then has:
//!
//! ```text
//! {{resolve:secretsmanager:cdkd-attributes/{digest}:SecretString:3-part-2c::}}
//! ```
//!
//! Start at [`AttributeStore`], which has the content of a store. The parts are:
//!
//! - `kept_references.rs` recognizes the references to a store, and reads what their keys say.
//! - `repeated_secrets.rs` keeps the known secrets that a handler repeats in its response.

mod kept_references;
mod repeated_secrets;

use std::collections::BTreeSet;

use serde_json::{Map, Value};
use zeroize::{Zeroize, Zeroizing};

use super::chance::is_address;
use super::dynamic_reference::{HEAD, TAIL};
use crate::digest::Digest;
use crate::json;
use crate::value::MASK;

pub(crate) use kept_references::{delimiters_of, in_base64, may_have_delimiter, store_named_in};
pub use kept_references::{
    is_in_attribute_store, is_kept_credential, is_kept_on_suspicion, pieces, text_to_encode,
};

/// How the names of all attribute stores begin.
pub const PREFIX: &str = "cdkd-attributes/";
/// The bytes that a secret can have (AWS Secrets Manager User Guide, "AWS Secrets Manager quotas").
const MAX_STORE_BYTES: usize = 65_536;

/// The label of a field with a part of an attribute that may be a secret. The delimiters at which the attribute was split follow
/// in hexadecimal, and the part contains none of them.
const PART_LABEL: &str = "part";
/// Like [`PART_LABEL`], for a part that is known to be a credential.
const CREDENTIAL_LABEL: &str = "credential";
/// The label of a field that has a whole response with `NoEcho`. It is followed by the client token of the call.
const RESPONSE_LABEL: &str = "response";

/// Returns the name of a new store, which is derived from `seed`. A repeated try has to give the same `seed`, so that
/// it finds the same store.
pub fn new_store_name(seed: &str) -> String {
    PREFIX.chars().chain(Digest::compute(seed.as_bytes()).to_string().chars().take(32)).collect()
}

/// The location of a kept response with `NoEcho`. The record has it as `{call}@{store}`.
#[derive(Clone, Copy, derive_more::Display)]
#[display("{call}@{store}")]
pub struct KeptResponse<'k> {
    /// The client token of the call.
    pub call: &'k str,
    pub store: &'k str,
}

impl<'k> KeptResponse<'k> {
    /// Returns `None` for the record of an earlier version of cdkd, which names only the call and has kept no response.
    pub fn parse(text: &'k str) -> Option<Self> {
        text.split_once('@').map(|(call, store)| Self { call, store })
    }
}

/// The content of a store. It has plaintexts, so it cannot be printed.
pub struct AttributeStore {
    name: String,
    /// The values from the oldest to the newest. If a handler returns a new password, the field with the old password
    /// is not removed, because a rollback or another stack may still refer to it.
    fields: Map<String, Value>,
    /// Whether a value was added, so that the store has to be written to Secrets Manager.
    has_changed: bool,
}

impl AttributeStore {
    /// Parses `content`, the JSON that Secrets Manager has for the store. Anything else gives an empty store.
    pub fn new(name: &str, content: &str) -> Self {
        Self {
            name: name.to_owned(),
            fields: serde_json::from_str(content).unwrap_or_default(),
            has_changed: false,
        }
    }

    /// Returns the JSON that has to be written to Secrets Manager, or `None` if no value was added.
    pub fn new_content(&self) -> Option<String> {
        self.has_changed.then(|| serde_json::to_string(&self.fields).unwrap_or_default())
    }

    /// Keeps a value, and returns the dynamic reference to its field. If a handler returns the same value again, the
    /// reference is the same too, so the resources that use the attribute need no update.
    fn keep(&mut self, value: &str, label: &str) -> String {
        let key = if let Some(key) = self.existing_key(value, label) {
            key
        } else {
            self.has_changed = true;
            format!("{}-{label}", self.highest_number() + 1)
        };

        // The field moves to the end, because the oldest fields are dropped when the store is full.
        self.fields.shift_remove(&key);
        self.fields.insert(key.clone(), value.into());
        self.drop_fields_over_size_limit();

        format!("{HEAD}secretsmanager:{}:SecretString:{key}::{TAIL}", self.name)
    }

    /// Returns the key of the field that has this value and this label.
    fn existing_key(&self, value: &str, label: &str) -> Option<String> {
        for (key, kept) in &self.fields {
            let has_label = key.split_once('-').is_some_and(|(_, key_label)| key_label == label);
            if has_label && kept.as_str() == Some(value) {
                return Some(key.clone());
            }
        }
        None
    }

    /// Returns the highest number with which a key begins, or 0 for an empty store.
    fn highest_number(&self) -> u64 {
        let numbers = self.fields.keys().filter_map(|key| key.split('-').next()?.parse::<u64>().ok());
        numbers.max().unwrap_or(0)
    }

    fn drop_fields_over_size_limit(&mut self) {
        while self.new_content().is_some_and(|content| content.len() > MAX_STORE_BYTES)
            && let Some(oldest) = self.fields.keys().next().cloned()
        {
            self.fields.shift_remove(&oldest);
        }
    }

    /// Splits a text at the `delimiters`, and replaces each part with a reference unless it `is_visible` anyway. The
    /// delimiters stay, so that templates can still split the text: `a,b` becomes two references with a comma between
    /// them.
    pub(crate) fn conceal_parts(
        &mut self,
        text: &str,
        delimiters: &BTreeSet<String>,
        is_visible: &dyn Fn(&str) -> bool,
    ) -> String {
        self.keep_parts(text, PART_LABEL, delimiters, is_visible)
    }

    /// Like `conceal_parts`, for a text that no template splits.
    pub fn conceal_text(&mut self, text: &str) -> String {
        self.conceal_parts(text, &BTreeSet::new(), &|_| false)
    }

    /// Like `conceal_parts`, for an attribute whose name says that it is a credential, such as `ApiToken`. Only
    /// a part that cannot be a credential stays visible, such as a URL or `true`.
    pub(crate) fn conceal_credential(&mut self, text: &str, delimiters: &BTreeSet<String>) -> String {
        self.keep_parts(text, CREDENTIAL_LABEL, delimiters, &cannot_be_credential)
    }

    /// Keeps the data of a custom resource's response with `NoEcho`, together with the execution that has received it.
    /// `call` is the client token of the call, by which `response` finds the data again. The field has this form:
    ///
    /// ```text
    /// 4-response-{call}: {execution} {"Password":"hunter2"}
    /// ```
    pub(crate) fn keep_response(&mut self, call: &str, execution: &str, data: &Value) {
        self.keep(&Zeroizing::new(format!("{execution} {data}")), &format!("{RESPONSE_LABEL}-{call}"));
    }

    /// Returns the execution and the JSON of a response that was kept.
    pub fn response(&self, call: &str) -> Option<(&str, &str)> {
        let key_ending = format!("-{RESPONSE_LABEL}-{call}");
        let (_, response) = self.fields.iter().rfind(|(key, _)| key.ends_with(&key_ending))?;

        // `keep_response` has put a space between the execution and the JSON.
        response.as_str()?.split_once(' ')
    }

    /// Splits a text recursively, at the longest delimiter first, and keeps each part that is not visible anyway.
    /// Returns the text with references in place of the kept parts.
    ///
    /// For example, `hunter2@shop` is split at `@`. If `is_visible` accepts `shop`, only `hunter2` is kept.
    fn keep_parts(
        &mut self,
        text: &str,
        label: &str,
        delimiters: &BTreeSet<String>,
        is_visible: &dyn Fn(&str) -> bool,
    ) -> String {
        if text.is_empty() || is_visible(text) {
            return text.to_owned();
        }

        let contained = delimiters.iter().filter(|delimiter| text.contains(delimiter.as_str()));
        if let Some(delimiter) = contained.max_by_key(|delimiter| delimiter.len()) {
            let parts: Vec<String> = text
                .split(delimiter.as_str())
                .map(|part| self.keep_parts(part, label, delimiters, is_visible))
                .collect();
            return parts.join(delimiter);
        }

        // The key lists the delimiters, to tell `may_have_delimiter` that this part contains none of them.
        let label_parts: Vec<String> =
            [label.to_owned()].into_iter().chain(delimiters.iter().map(hex::encode)).collect();
        self.keep(text, &label_parts.join("-"))
    }
}

/// Whether a value cannot be a credential, whatever its name says: it is empty, a boolean, the mask, or an address such
/// as a URL or an ARN.
pub(crate) fn cannot_be_credential(text: &str) -> bool {
    text.is_empty() || is_address(text) || ["true", "false", MASK].contains(&text)
}

impl Drop for AttributeStore {
    fn drop(&mut self) {
        self.fields.values_mut().for_each(|value| json::edit_strings(value, &mut Zeroize::zeroize));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_keeps_its_reference_and_only_unused_values_make_room() {
        let mut store = AttributeStore::new(&new_store_name("seed"), "");
        let reference = store.keep("in use", "secret");
        assert_eq!(store_named_in(&reference), Some(new_store_name("seed").as_str()));

        for number in 0..40 {
            assert_ne!(store.keep(&format!("{number:04000}"), "secret"), reference);
            assert_eq!(store.keep("in use", "secret"), reference);
            let content = store.new_content().unwrap();
            assert!(content.len() <= MAX_STORE_BYTES);
            store = AttributeStore::new(&new_store_name("seed"), &content);
        }
    }
}
