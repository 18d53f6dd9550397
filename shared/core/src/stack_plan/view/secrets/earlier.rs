//! Finds the recorded plain-text values that a plan replaces with secrets, so that the view can mask them.
//!
//! For example, if `postgres://app:hunter22@db` becomes `postgres://app:{{resolve:…}}@db`, then `hunter22` is probably the
//! secret. A plan reads no secrets, so it cannot be sure. It masks every value that a secret may have replaced.
//!
//! In this file, a text *has a secret* if it contains a dynamic reference or the mask `***`. `Pieces` splits such a
//! text into its secrets and the plain text around them, the `literals`. `EarlierSecrets::compare` is the place to
//! start.

use std::collections::BTreeSet;
use std::fmt;

use serde_json::{Map, Value};

use super::fetched::plain_values_now_fetched;
use super::pieces::{Pieces, has_secret};
use crate::schema;
use crate::value::{MASK, strictly_equal};

/// The shortest text that is masked in the whole run. A shorter text, such as `1` or `dev`, is masked only in the
/// resource in which it has become a secret. Elsewhere it is most likely something else.
const MIN_PLAINTEXT_LENGTH: usize = 4;
/// The shortest text that is also masked inside of other texts. A shorter text has to match a whole value.
const MIN_SUBSTRING_LENGTH: usize = 6;
/// The fields by which the items of a list, such as tags or environment variables, are told apart.
const NAMING_FIELDS: [&str; 4] = ["Name", "Key", "name", "key"];
/// The characters that separate the parts of an address, a command line or a connection string.
const SEPARATORS: &str = ":/@;=,&?\"'{}[]";

/// Earlier plain-text values that are masked wherever they occur in the plans of a run.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Plaintexts(BTreeSet<String>);

impl fmt::Debug for Plaintexts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} plaintexts", self.0.len())
    }
}

impl Plaintexts {
    /// Adds a text, unless it is too short, a boolean, or has a secret itself.
    fn add(&mut self, text: &str) {
        let is_too_short = text.chars().count() < MIN_PLAINTEXT_LENGTH;
        if is_too_short || is_boolean(text) || has_secret(text) {
            return;
        }
        self.0.insert(text.to_owned());
        // In a text that is JSON, quotes and line breaks are escaped.
        let quoted = Value::from(text).to_string();
        if let Some(escaped) = quoted.get(1..quoted.len() - 1) {
            self.0.insert(escaped.to_owned());
        }
    }

    pub(super) fn extend(&mut self, others: &Self) {
        self.0.extend(others.0.iter().cloned());
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Masks the plaintexts in all texts and numbers of a value.
    pub(crate) fn mask(&self, value: &mut Value) {
        each_scalar(value, &mut |scalar| match scalar {
            Value::String(text) => self.mask_text(text),
            Value::Number(number) if self.0.contains(number.as_str()) => *scalar = MASK.into(),
            _ => {}
        });
    }

    /// Masks the plaintexts in a text, except inside of dynamic references. For example, the earlier password may be
    /// the word `password`, which also occurs in `{{resolve:ssm-secure:/db/password}}`.
    pub(super) fn mask_text(&self, text: &mut String) {
        if self.0.contains(text) {
            MASK.clone_into(text);
            return;
        }
        let occurs_in_text = |plaintext: &&String| {
            plaintext.chars().count() >= MIN_SUBSTRING_LENGTH && text.contains(plaintext.as_str())
        };
        let mut contained_plaintexts: Vec<&String> = self.0.iter().filter(occurs_in_text).collect();
        // The longest plaintext is masked first. If `hunter22` were masked before `hunter22-prod`, `-prod` would stay
        // visible.
        contained_plaintexts.sort_by_key(|plaintext| std::cmp::Reverse(plaintext.len()));
        for plaintext in contained_plaintexts {
            *text = Pieces::split(text).with_literals(|literal| literal.replace(plaintext.as_str(), MASK));
        }
    }
}

/// The values that become secrets in one resource, or in the settings or outputs of one stack.
#[derive(Default)]
pub(super) struct EarlierSecrets {
    /// The values to mask in the earlier state of that resource or stack only. They may have any length, and match only
    /// a whole string, number or boolean.
    local: BTreeSet<String>,
    /// The values that are distinctive enough to be masked in all plans of the run, on both sides of a change. The
    /// longer ones are also masked inside of other texts.
    pub everywhere: Plaintexts,
}

impl EarlierSecrets {
    /// Adds the parts of `before` that `after` replaces with a secret.
    pub fn compare(&mut self, before: &Value, after: &Value) {
        if !contains_secret(after) {
            return;
        }
        let mut comparison = Comparison { found: self, removed: Vec::new(), has_new_secret: false };
        comparison.compare_values(before, after);
        // For example, `Environment.PASSWORD` is removed, and `Auth.Token` is new and has a secret. The walk cannot
        // pair the two, but the removed value may be that secret. It is masked in this resource only.
        if comparison.has_new_secret {
            for value in comparison.removed {
                self.local.extend(possible_secrets(&value));
            }
        }
    }

    /// Adds the removed properties that are secrets by their names, such as a password that AWS is to generate from now on.
    pub(crate) fn add_removed(&mut self, before: &Value, after: &Value) {
        let Some(properties) = before.as_object() else { return };
        for (name, value) in properties {
            let is_removed = after.get(name).is_none();
            if is_removed && is_secret_by_name(name, value) {
                for text in possible_secrets(value) {
                    self.add(text);
                }
            }
        }
    }

    /// Adds the values of the variables that a service is to fetch from a store of secrets from now on.
    pub(crate) fn add_fetched(&mut self, before: &Value, after: &Value) {
        for text in plain_values_now_fetched(before, after).into_iter().flat_map(possible_secrets) {
            self.add(text);
        }
    }

    /// Whether nothing was found. `local` alone tells, because whatever adds to `everywhere` adds to `local` too.
    pub fn is_empty(&self) -> bool {
        self.local.is_empty()
    }

    /// Masks the `local` values in `before`, which is a part of the earlier state of the same resource or stack.
    pub(crate) fn mask(&self, before: &mut Value) {
        if self.is_empty() {
            return;
        }
        each_scalar(before, &mut |scalar| {
            if text_of(scalar).is_some_and(|text| self.local.contains(&text)) {
                *scalar = MASK.into();
            }
        });
    }

    /// Adds a whole value to `local`. It is added to `everywhere` too, unless `Plaintexts::add` rejects it.
    fn add(&mut self, text: String) {
        self.everywhere.add(&text);
        self.local.insert(text);
    }
}

/// Walks through a value before and after the plan, and adds what it finds to `found`.
struct Comparison<'f> {
    found: &'f mut EarlierSecrets,
    /// The earlier values that have no counterpart afterwards, such as the value of a removed variable.
    removed: Vec<Value>,
    /// Whether a field or a list item with a secret is new. Any of the `removed` values may then be that secret.
    has_new_secret: bool,
}

impl Comparison<'_> {
    fn compare_values(&mut self, before: &Value, after: &Value) {
        match (before, after) {
            _ if strictly_equal(before, after) => {}
            (Value::Object(before), Value::Object(after)) => self.compare_objects(before, after),
            (Value::Array(before), Value::Array(after)) => self.compare_lists(before, after),
            (Value::String(before), Value::String(after)) => self.compare_texts(before, after),
            _ if contains_secret(after) => self.compare_other_forms(before, after),
            _ => {}
        }
    }

    /// Pairs the fields by their keys. A field that is gone may have been renamed to a new field with a secret.
    fn compare_objects(&mut self, before: &Map<String, Value>, after: &Map<String, Value>) {
        let added = after.iter().filter(|(key, _)| !before.contains_key(*key)).map(|(_, value)| value);
        let new_secrets: Vec<&Value> = added.filter(|value| contains_secret(value)).collect();
        self.has_new_secret |= !new_secrets.is_empty();

        for (key, old) in before {
            match after.get(key) {
                Some(new) => self.compare_values(old, new),
                None if new_secrets.is_empty() => self.removed.push(old.clone()),
                None => self.compare_renamed(old, &new_secrets),
            }
        }
    }

    /// Pairs the items that are equal or have the same name, such as two tags with the same `Key`. Each old item that
    /// is left over may have become any of the leftover new items that have a secret.
    fn compare_lists(&mut self, before: &[Value], after: &[Value]) {
        let mut unpaired_old: Vec<&Value> = before.iter().collect();
        let mut unpaired_new: Vec<&Value> = after.iter().collect();
        self.compare_and_remove_pairs(&mut unpaired_old, &mut unpaired_new, strictly_equal);
        self.compare_and_remove_pairs(&mut unpaired_old, &mut unpaired_new, have_same_name);

        // If no unpaired new item has a secret, a shorter list has simply lost an item. Each unpaired old item may be
        // the lost one, and may have become a secret in another property.
        let has_shrunk = unpaired_old.len() > unpaired_new.len();
        let new_with_secrets: Vec<&Value> =
            unpaired_new.into_iter().filter(|item| contains_secret(item)).collect();
        if has_shrunk && new_with_secrets.is_empty() {
            self.removed.extend(unpaired_old.iter().map(|item| (*item).clone()));
        }
        // With more new secrets than unpaired old items, at least one secret has no counterpart in this list.
        self.has_new_secret |= new_with_secrets.len() > unpaired_old.len();

        for item in unpaired_old {
            for candidate in &new_with_secrets {
                self.compare_values(item, candidate);
            }
        }
    }

    /// Compares each old item with the first new item that `is_pair` accepts, and removes both from their lists.
    fn compare_and_remove_pairs(
        &mut self,
        old_items: &mut Vec<&Value>,
        new_items: &mut Vec<&Value>,
        is_pair: fn(&Value, &Value) -> bool,
    ) {
        for old_item in std::mem::take(old_items) {
            match new_items.iter().position(|new_item| is_pair(old_item, new_item)) {
                Some(position) => self.compare_values(old_item, new_items.remove(position)),
                None => old_items.push(old_item),
            }
        }
    }

    fn compare_texts(&mut self, before: &str, after: &str) {
        let old_pieces = Pieces::split(before);
        let new_pieces = Pieces::split(after);
        // For example, only the host in `app:{{resolve:…}}@host` changes.
        let adds_no_secret = new_pieces.has_only_secrets_of(&old_pieces);
        // For example, only the name of the secret in that text changes.
        let keeps_all_plain_text = new_pieces.literals == old_pieces.literals;
        if adds_no_secret || keeps_all_plain_text {
            return;
        }

        // The earlier text is masked as a whole. The rest of this function looks for the part that is the secret, so
        // that it is masked in other texts too. Such a part goes only to `everywhere`, because `local` matches whole
        // values.
        self.found.add(before.to_owned());
        if let Some(old_document) = as_document(before)
            && let Some(new_document) = as_document(after)
        {
            return self.compare_values(&old_document, &new_document);
        }

        // If the text around the secrets is the same, the secrets replace exactly what stood in their places.
        if let Some(gaps) = new_pieces.gaps_in(before) {
            for gap in gaps {
                self.found.everywhere.add(gap);
            }
            return;
        }

        // The text around the secret has changed too, so any word that is gone may be the secret.
        let kept_words: BTreeSet<&str> = plain_words(&new_pieces).into_iter().collect();
        for word in plain_words(&old_pieces) {
            if !kept_words.contains(word) {
                self.found.everywhere.add(word);
            }
        }
    }

    /// Compares values of different forms, such as a number and a reference, or an object and its JSON as text. Unlike
    /// `possible_secrets`, this includes booleans and ARNs, because here a secret has taken the very place of `before`.
    fn compare_other_forms(&mut self, before: &Value, after: &Value) {
        for text in scalars(before).iter().filter(|text| !Pieces::split(text).is_only_secrets()) {
            self.found.add(text.clone());
        }
        if let Some(document) = before.as_str().and_then(as_document) {
            self.compare_values(&document, after);
        }
    }

    /// Compares a field that is gone with the new fields of the same object that have secrets. For example, the
    /// variable `DB_PASS` is gone, and `DB_PASSWORD` is new. The old values are masked in this resource in any case.
    fn compare_renamed(&mut self, old: &Value, candidates: &[&Value]) {
        let texts = possible_secrets(old);
        if texts.is_empty() {
            return;
        }
        self.found.local.extend(texts);
        for candidate in candidates {
            self.compare_values(old, candidate);
        }
    }
}

/// Returns the texts in a removed value that may be secrets. Booleans, ARNs and dynamic references are not.
fn possible_secrets(value: &Value) -> Vec<String> {
    let mut texts = scalars(value);
    texts.retain(|text| may_be_secret(text));
    texts
}

fn may_be_secret(text: &str) -> bool {
    if is_boolean(text) || text.starts_with("arn:") {
        return false;
    }
    !Pieces::split(text).is_only_secrets()
}

fn is_boolean(text: &str) -> bool {
    matches!(text, "true" | "false")
}

/// Whether a property is a text that [`schema::mask_secrets`] hides because of the property's name.
fn is_secret_by_name(name: &str, value: &Value) -> bool {
    let mut masked = value.clone();
    schema::mask_secrets(name, &mut masked);
    value.is_string() && masked != *value
}

fn have_same_name(one: &Value, other: &Value) -> bool {
    NAMING_FIELDS.iter().any(|field| one[*field].is_string() && one[*field] == other[*field])
}

/// Returns the words of a text that are outside of its secrets.
fn plain_words<'t>(pieces: &Pieces<'t>) -> Vec<&'t str> {
    let mut words = Vec::new();
    for &literal in &pieces.literals {
        words.extend(literal.split(|letter: char| letter.is_whitespace() || SEPARATORS.contains(letter)));
    }
    words
}

/// Reads a text that is an object or a list in JSON.
fn as_document(text: &str) -> Option<Value> {
    serde_json::from_str(text).ok().filter(|value: &Value| value.is_object() || value.is_array())
}

pub(super) fn contains_secret(value: &Value) -> bool {
    match value {
        Value::String(text) => has_secret(text),
        Value::Array(items) => items.iter().any(contains_secret),
        Value::Object(fields) => fields.values().any(contains_secret),
        _ => false,
    }
}

/// Returns the text of a string, a number or a boolean.
fn text_of(scalar: &Value) -> Option<String> {
    match scalar {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(scalar.to_string()),
        _ => None,
    }
}

fn scalars(value: &Value) -> Vec<String> {
    match value {
        Value::Array(items) => items.iter().flat_map(scalars).collect(),
        Value::Object(fields) => fields.values().flat_map(scalars).collect(),
        scalar => text_of(scalar).into_iter().collect(),
    }
}

fn each_scalar(value: &mut Value, visit: &mut dyn FnMut(&mut Value)) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| each_scalar(item, visit)),
        Value::Object(fields) => fields.values_mut().for_each(|field| each_scalar(field, visit)),
        scalar => visit(scalar),
    }
}
