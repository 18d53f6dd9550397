//! Finds out whether a macro has computed something from a placeholder. Such a result would be wrong for the real
//! value.
//!
//! A *placeholder* is a made-up text that a macro gets instead of a secret or unknown value. An `Expansion` is the
//! request that runs the macros of one template, and a *result* is the template that they return.
//!
//! A macro that only copies a placeholder gives the same template for any placeholder, once the copies have become
//! `Ref`s again. A macro that takes its length, for example, does not. So the caller
//! (`shared/aws/src/providers/macros.rs`) runs the macros up to three times:
//!
//! - `result` comes from the request itself.
//! - `counterpart_result` comes from the same request with other placeholders. If `Expansion::differ` finds no
//!   difference, nothing more is needed.
//! - `repeated` comes from the first request once more. Whatever differs between `result` and `repeated` is *random*,
//!   such as a timestamp. `Expansion::check_independence` refuses only differences that are not random.
//!
//! `confirmation.rs` makes the same comparison later, with the real values instead of the other placeholders.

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

    /// Refuses a `result` that differs from `counterpart_result` in more than its random parts, which `repeated` shows.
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

    /// Parses a result for comparing it. If SAM has run, its hashes are removed. For example, the logical id
    /// `ApiDeployment47fc2d5f9d` becomes `ApiDeployment`, because that hash changes with the values of parameters.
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

/// Returns the path of a value that depends on the parameters of the macros, or `None` if there is none.
///
/// `result` and `repeated` come from two runs with the same parameter values, and `other` from a run with other values.
/// These are other placeholders for `check_independence`, and the real values for `Confirmation::check`.
///
/// For example, if `Timeout` is 11, 11 and 85 in these runs, it depends on the parameters. A timestamp that differs in
/// all three runs is random, and is ignored.
///
/// The path has the form `.Resources.Queue`, and is empty for the compared values themselves. The deepest path is
/// preferred.
pub(super) fn dependent_location(result: &Value, repeated: &Value, other: &Value) -> Option<String> {
    if result == other {
        return None;
    }
    if let Some(path) = dependent_location_below(result, repeated, other) {
        return Some(path);
    }

    // No single member or item explains the difference, so the value is judged as a whole.
    let has_no_random_parts = result == repeated;
    let is_dependent = has_no_random_parts || differs_beside_random_parts(result, repeated, other);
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
                // For example, a macro puts a timestamp into a logical id. Each run then has a name of its own, so a
                // name that only `other` has proves nothing.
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

/// Whether `other` lacks something that `result` and `repeated` share in spite of their random parts: the number of
/// members or items, or a word.
///
/// For example, the runs give `small-1712`, `small-1713` and `large-1714`. The number is random, but the word `small`
/// depends on the parameters.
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

/// Returns the words of a text that two runs are unlikely to share by chance. Two random hexadecimal numbers may well
/// share a few letters. So the letters a to f are cut from both ends of each word, and short words are left out.
///
/// For example, `small-7cafe1` gives only `small`. The word `cafe` consists of hexadecimal digits, so nothing of it is
/// left. A real word may lose letters too, but its rest still occurs in every text that has the word.
fn significant_words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_alphabetic())
        .map(|word| word.trim_matches(|letter: char| letter.is_ascii_hexdigit()))
        .filter(|word| word.len() > 3)
}
