//! Finds out whether a macro has computed something from a placeholder. Such a result would be wrong for the real value.
//!
//! A *placeholder* is a made-up text that a macro gets instead of a secret or unknown value. An `Expansion` is the request that runs the
//! macros of one template, and a *result* is the template that they return.
//!
//! A macro that only copies a placeholder gives the same template for any placeholder, once the copies have become `Ref`s again.
//! A macro that takes its length, for example, does not. So cdkd compares the results for two different sets of placeholders. If they
//! differ, a third run with the first set tells real dependence from values that are new in every run, such as timestamps.
//!
//! The caller first asks `Expansion::differ`. Only if the two results differ, it makes the third run and calls
//! `Expansion::check_independence`.

use std::sync::LazyLock;

use regex_lite::Regex;
use serde_json::Value;

use super::{Expansion, SAM};
use crate::error::{Code, Error, Result, TemplateLocation};

impl Expansion {
    /// Whether two results differ in more than the hashes that SAM puts into logical ids.
    pub fn differ(&self, first: &[u8], second: &[u8]) -> bool {
        self.comparable(first) != self.comparable(second)
    }

    /// Refuses a `result` that changes when the macros get the other placeholders of the [counterpart](Self::counterpart).
    ///
    /// A macro may also write something new each time, such as a timestamp. `repeated` comes from a second run with the first
    /// placeholders, and the places in which it differs from `result` are ignored.
    ///
    /// # Errors
    /// Returns [`Code::UnsupportedIntrinsic`].
    pub fn check_independence(
        &self,
        result: &[u8],
        repeated: &[u8],
        counterpart_result: &[u8],
    ) -> Result<()> {
        let [result, repeated, counterpart_result] =
            [result, repeated, counterpart_result].map(|template| self.comparable(template));
        let Some(path) = dependent_location(&result, &repeated, &counterpart_result) else { return Ok(()) };
        let mut possible_causes: Vec<String> =
            self.unknown_parameters.iter().map(|name| format!("`{name}`")).collect();
        possible_causes.push("a dynamic reference or a non-ASCII character".to_owned());
        let message = format!(
            "a macro computes `{}` from a value that cdkd cannot pass to macros, which is one of these: \
             {}",
            path.trim_start_matches('.'),
            possible_causes.join(", ")
        );
        Err(Error::new(Code::UnsupportedIntrinsic, message)
            .location(&TemplateLocation::stack(self.stack.as_str()))
            .hint("give the macro a literal ASCII value, or deploy this stack with CloudFormation"))
    }

    /// Parses a template without the hashes of SAM, which change with the value of any parameter.
    pub(super) fn comparable(&self, template: &[u8]) -> Value {
        static SAM_HASH: LazyLock<Option<Regex>> =
            LazyLock::new(|| Regex::new("(Deployment|Version|deployment id: )[0-9a-f]{10,}").ok());
        let text = String::from_utf8_lossy(template);
        match SAM_HASH.as_ref() {
            Some(hash) if self.macros.contains(SAM) => {
                hash.replace_all(&text, "$1").parse().unwrap_or_default()
            }
            _ => text.parse().unwrap_or_default(),
        }
    }
}

/// Returns the path of a value that is the same in `result` and `repeated`, and different in `other`. The path has the form
/// `.Resources.Queue`, and is empty if it means the compared values themselves. The deepest such path is preferred.
///
/// `result` and `repeated` come from two runs of the macros with the same input, and `other` from a run with other parameter values.
/// Whatever differs between the first two is called *random*, such as a timestamp. `None` means that only random parts
/// differ in `other`, or nothing at all.
pub(super) fn dependent_location(result: &Value, repeated: &Value, other: &Value) -> Option<String> {
    if result == other {
        return None;
    }
    if let Some(path) = dependent_location_below(result, repeated, other) {
        return Some(path);
    }

    // This value itself depends on the parameters if it has no random parts, or if the difference goes beyond them.
    let is_dependent = result == repeated || differs_beside_random_parts(result, repeated, other);
    if is_dependent { Some(String::new()) } else { None }
}

/// Applies [`dependent_location`] to the members of objects or the items of lists, and returns the first path that it finds.
fn dependent_location_below(result: &Value, repeated: &Value, other: &Value) -> Option<String> {
    match (result, other) {
        (Value::Object(members), Value::Object(other_members)) => {
            let has_random_names = repeated
                .as_object()
                .is_some_and(|repeated_members| !repeated_members.keys().eq(members.keys()));
            for name in members.keys().chain(other_members.keys()) {
                // If the names change with each run anyway, a name that only `other` has proves nothing.
                if has_random_names && !members.contains_key(name) {
                    continue;
                }
                if let Some(path) = dependent_location(&result[name], &repeated[name], &other[name]) {
                    return Some(format!(".{name}{path}"));
                }
            }
        }
        (Value::Array(items), Value::Array(other_items)) if items.len() == other_items.len() => {
            for (index, item) in items.iter().enumerate() {
                if let Some(path) = dependent_location(item, &repeated[index], &other_items[index]) {
                    return Some(format!(".{index}{path}"));
                }
            }
        }
        _ => {}
    }
    None
}

/// Whether `other` lacks something that `result` and `repeated` share in spite of their random parts: the number of members, or a word.
fn differs_beside_random_parts(result: &Value, repeated: &Value, other: &Value) -> bool {
    match (result, repeated, other) {
        (Value::Object(result), Value::Object(repeated), Value::Object(other)) => {
            result.len() == repeated.len() && result.len() != other.len()
        }
        (Value::Array(result), Value::Array(repeated), Value::Array(other)) => {
            result.len() == repeated.len() && result.len() != other.len()
        }
        (Value::String(result), Value::String(repeated), Value::String(other)) => {
            significant_words(result).any(|word| repeated.contains(word) && !other.contains(word))
        }
        _ => false,
    }
}

/// Splits a text into words. Two random hexadecimal numbers may share letters by chance, so the letters a to f are cut from the ends of
/// each word, and short words are left out.
fn significant_words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_alphabetic())
        .map(|word| word.trim_matches(|letter: char| letter.is_ascii_hexdigit()))
        .filter(|word| word.len() > 3)
}
