//! Formats the values in a plan for people.
//!
//! If a long value changes, such as a script, [`shortened`] keeps every difference with some context, and replaces the long
//! unchanged parts with `…`.

use serde_json::Value;
use similar::{Algorithm, DiffTag, capture_diff_slices};

/// How many characters stay on each side of a difference.
const CONTEXT_CHARS: usize = 18;
/// The most words that are compared between the first and the last difference. The time can grow with the square of this number.
const MAX_DIFFED_WORDS: usize = 20_000;

/// Writes a value as JSON. An unknown value, which is a reason in parentheses such as `(known after …)`, gets no quotes.
pub(crate) fn json_for_people(value: &Value) -> String {
    match value {
        Value::String(text) if text.starts_with('(') && text.ends_with(')') => text.clone(),
        other => other.to_string(),
    }
}

/// Returns all texts in a value, at any depth.
pub(crate) fn texts_in(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) => vec![text],
        Value::Array(items) => items.iter().flat_map(texts_in).collect(),
        Value::Object(fields) => fields.values().flat_map(texts_in).collect(),
        _ => Vec::new(),
    }
}

/// Returns both texts with an ellipsis in the place of each long part that they have in common.
pub(crate) fn shortened(before: &str, after: &str) -> [String; 2] {
    let old = split_into_words(before);
    let new = split_into_words(after);

    // Cut off the words that both texts begin and end with, so that only the middle needs a diff.
    let common_prefix_length = old.iter().zip(&new).take_while(|(old, new)| old == new).count();
    let (head, old) = old.split_at(common_prefix_length);
    let (_, new) = new.split_at(common_prefix_length);

    let common_suffix_length =
        old.iter().rev().zip(new.iter().rev()).take_while(|(old, new)| old == new).count();
    let (old, tail) = old.split_at(old.len() - common_suffix_length);
    let (new, _) = new.split_at(new.len() - common_suffix_length);

    let head = elide_middle(&head.concat(), 0, CONTEXT_CHARS);
    let tail = elide_middle(&tail.concat(), CONTEXT_CHARS, 0);
    shortened_middle(old, new).map(|middle| format!("{head}{middle}{tail}"))
}

/// Shortens the words between the first and the last difference of two texts.
fn shortened_middle(old: &[&str], new: &[&str]) -> [String; 2] {
    if old.len() + new.len() > MAX_DIFFED_WORDS {
        return [old.concat(), new.concat()];
    }

    let mut before = String::new();
    let mut after = String::new();
    for operation in capture_diff_slices(Algorithm::Myers, old, new) {
        let (tag, old_range, new_range) = operation.as_tag_tuple();
        let old_part = old.get(old_range).unwrap_or_default().concat();
        let new_part = new.get(new_range).unwrap_or_default().concat();

        if tag == DiffTag::Equal {
            let common = elide_middle(&old_part, CONTEXT_CHARS, CONTEXT_CHARS);
            before.push_str(&common);
            after.push_str(&common);
        } else {
            before.push_str(&old_part);
            after.push_str(&new_part);
        }
    }
    [before, after]
}

/// Splits a text into runs of letters and digits, and the single characters between them.
fn split_into_words(text: &str) -> Vec<&str> {
    let is_separator = |letter: char| !letter.is_alphanumeric();

    let mut words = Vec::new();
    for part in text.split_inclusive(is_separator) {
        let (word, separator) = part.split_at(part.trim_end_matches(is_separator).len());
        words.extend([word, separator]);
    }
    words.retain(|word| !word.is_empty());
    words
}

/// Keeps the first `kept_at_start` and the last `kept_at_end` characters of a text, with `…` between them. A text that would hardly
/// get shorter stays whole.
fn elide_middle(text: &str, kept_at_start: usize, kept_at_end: usize) -> String {
    let length = text.chars().count();
    if length <= kept_at_start + kept_at_end + CONTEXT_CHARS / 2 {
        return text.to_owned();
    }
    let start: String = text.chars().take(kept_at_start).collect();
    let end: String = text.chars().skip(length - kept_at_end).collect();
    format!("{start}…{end}")
}

/// Returns the content of a JSON string, or an empty text for any other value.
pub(crate) fn text_of(value: Option<&Value>) -> &str {
    value.and_then(Value::as_str).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn each_place_that_changes_is_shown() {
        let text =
            |level: &str, stage: &str| format!("{0}level={level} {0}stage={stage} {0}", "same, ".repeat(30));
        assert_eq!(
            shortened(&text("info", "staging"), &text("debug", "production")),
            [
                "…same, same, level=info same, same, same,…same, same, stage=staging same, same, same,…",
                "…same, same, level=debug same, same, same,…same, same, stage=production same, same, same,…",
            ]
        );
    }

    proptest! {
        #[test]
        fn no_word_is_left_out_that_only_one_text_has(before in "[a-cä ,]{0,300}", after in "[a-cä ,]{0,300}", common in "[a-z ]{0,200}") {
            let texts = [format!("{common} {before} {common}"), format!("{common} {after} {common}")];
            let shown = shortened(&texts[0], &texts[1]);
            prop_assert_eq!(shown[0] == shown[1], before == after);
            for (own, other) in [(0, 1), (1, 0)] {
                let others = split_into_words(&texts[other]);
                prop_assert!(split_into_words(&texts[own]).iter().all(|word| others.contains(word) || shown[own].contains(word)));
            }
        }
    }
}
