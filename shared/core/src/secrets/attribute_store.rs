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

use std::collections::BTreeSet;

use serde_json::{Map, Value};
use zeroize::{Zeroize, Zeroizing};

use super::chance::{is_address, is_plain_word_or_number};
use super::dynamic_reference::{HEAD, TAIL, find_all, pieces_with};
use super::redactor::{Found, Redactor};
use super::reference::{Reference, parse};
use crate::digest::Digest;
use crate::json;
use crate::value::{GeneratedSecret, MASK, Node, Piece, Secret, Text};

/// How the names of all attribute stores begin.
pub const PREFIX: &str = "cdkd-attributes/";
/// The bytes that a secret can have (AWS Secrets Manager User Guide, "AWS Secrets Manager quotas").
const MAX_STORE_BYTES: usize = 65_536;

/// The label of a field with a part of an attribute that may be a secret. The delimiters at which the attribute was split follow
/// in hexadecimal, and the part contains none of them.
const PART_LABEL: &str = "part";
/// Like [`PART_LABEL`], for a part that is known to be a credential.
const CREDENTIAL_LABEL: &str = "credential";
/// The label of a field with a known secret that the handler of a custom resource has repeated in its response, such as
/// a password from its properties.
const REPEATED_SECRET_LABEL: &str = "secret";
/// The label of a field that has a whole response with `NoEcho`. It is followed by the client token of the call.
const RESPONSE_LABEL: &str = "response";
/// The delimiters at which templates usually split a value. `conceal_setting` uses them.
const USUAL_DELIMITERS: [&str; 6] = [",", ".", "/", ":", ";", "|"];
/// The made-up resource type of the [`GeneratedSecret`] that `in_base64` returns.
const BASE64_TYPE_NAME: &str = "Fn::Base64";

/// Returns the name of a new store, which is derived from `seed`. A repeated try has to give the same `seed`, so that
/// it finds the same store.
pub fn new_store_name(seed: &str) -> String {
    PREFIX.chars().chain(Digest::compute(seed.as_bytes()).to_string().chars().take(32)).collect()
}

/// Returns the store and the field of the first reference to any store in a text.
fn store_and_key(text: &str) -> Option<(&str, &str)> {
    find_all(text).iter().find_map(|token| match parse(token).ok()? {
        Reference::SecretsManager { id, key, .. } if id.starts_with(PREFIX) => {
            Some((id, key.unwrap_or_default()))
        }
        _ => None,
    })
}

/// Returns the name of the first attribute store to which a dynamic reference in the text refers.
pub(crate) fn store_named_in(text: &str) -> Option<&str> {
    store_and_key(text).map(|(store, _)| store)
}

/// Whether a secret is kept in an attribute store.
pub fn is_in_attribute_store(secret: &Secret) -> bool {
    store_named_in(&secret.token).is_some()
}

/// Splits an attribute into text and references to attribute stores. Any other dynamic reference in it stays text (requirement S15).
pub fn pieces(attribute: &str) -> Text {
    pieces_with(attribute, |token| {
        is_in_attribute_store(&token.secret()).then(|| Piece::Secret(token.secret()))
    })
}

/// Whether a kept part of an attribute may contain `delimiter`. For example, the attribute was split at commas when it
/// was kept, and the template now splits it at colons. `Fn::Split` cannot be evaluated then, because it does not see
/// the value.
pub(crate) fn may_have_delimiter(secret: &Secret, delimiter: &str) -> bool {
    let Some((_, key)) = store_and_key(&secret.token) else { return false };

    // After its number, the key has the label and then the delimiters that the part is known not to contain. So the
    // part `3-part-2c` has no comma, but may have any other delimiter. For other labels, the result is false.
    let mut key_parts = key.split('-').skip(1);
    matches!(key_parts.next(), Some(PART_LABEL | CREDENTIAL_LABEL))
        && key_parts.all(|excluded| excluded != hex::encode(delimiter))
}

/// Whether a kept value is not known to be a credential, and is kept only as a precaution. For example, a handler has
/// repeated a field of a secret that looks like an ordinary setting.
pub fn is_kept_on_suspicion(secret: &Secret) -> bool {
    store_and_key(&secret.token).is_some_and(|(_, key)| key.split('-').nth(1) == Some(PART_LABEL))
}

/// Whether a secret is an attribute that is known to be a credential. This is not the opposite of
/// `is_kept_on_suspicion`: both are false for a secret that a handler has only repeated (`REPEATED_SECRET_LABEL`).
pub fn is_kept_credential(secret: &Secret) -> bool {
    store_and_key(&secret.token).is_some_and(|(_, key)| key.split('-').nth(1) == Some(CREDENTIAL_LABEL))
}

/// Returns the delimiters at which the kept parts of an attribute were split. `attribute` is its stored text. The keys
/// of all parts list the same delimiters, so only the first reference is read.
pub(crate) fn delimiters_of(attribute: &str) -> BTreeSet<String> {
    let Some((_, key)) = store_and_key(attribute) else { return BTreeSet::new() };

    // The delimiters follow the number and the label.
    let in_hexadecimal = key.split('-').skip(2);
    in_hexadecimal.filter_map(|delimiter| String::from_utf8(hex::decode(delimiter).ok()?).ok()).collect()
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

/// Returns a secret that stands for `Fn::Base64` of a text. Returns `None` unless all secrets in the text are kept
/// attributes.
///
/// For example, the user data of an instance contains a kept attribute of a custom resource. The evaluation of the
/// template reads no secrets, and so cannot encode the user data. The text is encoded later, when the returned secret
/// is read.
pub(crate) fn in_base64(text: &Text) -> Option<Secret> {
    if !text.secrets().all(is_in_attribute_store) {
        return None;
    }

    // The text travels in the `identifier` of a generated secret with a made-up type. `text_to_encode` takes it out again.
    let identifier = Node::Text(text.clone()).to_document().to_string();
    let minted =
        GeneratedSecret { type_name: BASE64_TYPE_NAME.to_owned(), identifier, attribute: String::new() };
    Some(Secret { minted: Some(minted), ..Secret::own(MASK) })
}

/// Returns the text of a secret that `in_base64` has made.
pub fn text_to_encode(secret: &Secret) -> Option<Text> {
    let minted = secret.minted.as_ref().filter(|minted| minted.type_name == BASE64_TYPE_NAME)?;
    Node::from_document(&minted.identifier.parse().ok()?).ok()?.scalar_text()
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

    /// Like [`Self::conceal_parts`], for an attribute whose name says that it is a credential, such as `ApiToken`. Only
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

    /// Conceals a match that is probably an ordinary setting, such as the field `host` of a JSON secret. The match is
    /// split at the usual delimiters, so that templates can still split it. A plain word such as `prod` stays visible,
    /// because it may become part of a resource's name.
    fn conceal_setting(&mut self, text: &str) -> String {
        // Only a text of letters stays visible, so a number such as a port is concealed.
        let is_plain_word = is_plain_word_or_number(text) && text.chars().all(char::is_alphabetic);
        if is_plain_word {
            return text.to_owned();
        }
        let no_part_is_visible = |_: &str| false;
        self.conceal_parts(text, &USUAL_DELIMITERS.map(str::to_owned).into(), &no_part_is_visible)
    }

    /// Conceals the key of an object only if it contains a credential, because templates cannot look up a concealed key.
    fn conceal_key(&mut self, key: &str, redactor: &Redactor) -> String {
        let has_credential = redactor.find(key).iter().any(Found::may_be_credential);
        if has_credential { self.keep(key, REPEATED_SECRET_LABEL) } else { key.to_owned() }
    }

    /// Keeps each secret that a custom resource's response repeats, and returns the response's data with references in
    /// place of the plaintexts.
    pub fn conceal_secrets(&mut self, data: &Value, redactor: &Redactor) -> Value {
        match data {
            Value::Array(items) => items.iter().map(|item| self.conceal_secrets(item, redactor)).collect(),
            Value::Object(members) => members
                .iter()
                .map(|(key, member)| {
                    (self.conceal_key(key, redactor), self.conceal_secrets(member, redactor))
                })
                .collect(),
            Value::Number(number) if redactor.is_plaintext(&number.to_string()) => {
                self.keep(&number.to_string(), REPEATED_SECRET_LABEL).into()
            }
            Value::String(text) => self.conceal_in_text(text, redactor).into(),
            other => other.clone(),
        }
    }

    fn conceal_in_text(&mut self, text: &str, redactor: &Redactor) -> String {
        let mut concealed = text.to_owned();

        // Replace from the end, so that the ranges of earlier matches stay valid.
        for found in redactor.find(text).into_iter().rev() {
            let part = text.get(found.range.clone()).unwrap_or_default();
            let replacement = if found.may_be_credential() {
                self.keep(part, REPEATED_SECRET_LABEL)
            } else {
                self.conceal_setting(part)
            };
            concealed.replace_range(found.range, &replacement);
        }
        concealed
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
