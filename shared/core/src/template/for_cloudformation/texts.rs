//! Puts letters outside ASCII back into a template that CloudFormation has returned.
//!
//! CloudFormation *garbles* such letters: it returns them as question marks
//! (<https://github.com/aws-cloudformation/cloudformation-coverage-roadmap/issues/814>).
//! So they have to come from the app. A change set then shows whether they are those that were deployed.
//!
//! 1. [`outside_ascii`] collects such texts from the app's template, for example `Grüße`. It lists each text twice:
//!    alone, and with the JSON pointer of its place in the template.
//! 2. [`without_needless_pointers`] drops the entry with the pointer, unless another text is garbled in the same way, as `Größe` is.
//! 3. [`restore`] replaces the garbled text `Gr??e` in the returned template by `Grüße`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::json;

/// What stands between the JSON pointer of a text and the text. The pointer tells texts apart that have the same question marks.
const POINTER_SEPARATOR: char = '\u{1f}';

/// Returns the keys and the values of a template that have letters outside ASCII, each alone and with its pointer.
pub fn outside_ascii(template: &Value) -> BTreeSet<String> {
    let mut texts = BTreeSet::new();

    // Nothing is edited. The copy is only made because the walk needs a mutable value. `""` is the JSON pointer of the root.
    edit_strings(&mut template.clone(), "", &mut |pointer, text| {
        if !text.is_ascii() {
            texts.extend([text.clone(), format!("{pointer}{POINTER_SEPARATOR}{text}")]);
        }
    });
    texts
}

/// Returns those of the results of [`outside_ascii`] that [`restore`] needs. The texts without a pointer come first.
pub fn without_needless_pointers(texts: &BTreeSet<String>) -> Vec<String> {
    let (entries_with_pointer, mut needed_entries): (Vec<String>, Vec<String>) =
        texts.iter().cloned().partition(|text| text.contains(POINTER_SEPARATOR));

    let originals_by_garbled = by_garbled(&needed_entries);
    let mut ambiguous = Vec::new();
    for entry in entries_with_pointer {
        let originals = originals_by_garbled.get(&garbled(without_pointer(&entry)));
        if originals.is_some_and(|originals| originals.len() > 1) {
            ambiguous.push(entry);
        }
    }
    needed_entries.extend(ambiguous);
    needed_entries
}

/// Replaces each garbled key and value of a template for which exactly one of the `texts` fits, either alone or with its pointer.
pub fn restore(template: &mut Value, texts: &[String]) {
    let originals_by_garbled = by_garbled(texts);
    edit_strings(template, "", &mut |pointer, returned| {
        if !returned.contains('?') {
            return;
        }
        let with_pointer = format!("{}{POINTER_SEPARATOR}{returned}", garbled(pointer));
        let original = unique_original(&originals_by_garbled, returned)
            .or_else(|| unique_original(&originals_by_garbled, &with_pointer));
        if let Some(original) = original {
            original.clone_into(returned);
        }
    });
}

/// Returns the original of a garbled text, without its pointer, if there is exactly one.
fn unique_original<'t>(
    originals_by_garbled: &BTreeMap<String, BTreeSet<&'t str>>,
    garbled_text: &str,
) -> Option<&'t str> {
    let originals = originals_by_garbled.get(garbled_text)?;
    if originals.len() > 1 {
        return None;
    }
    originals.first().copied().map(without_pointer)
}

/// Returns the text of an entry, which may have a JSON pointer before it.
fn without_pointer(entry: &str) -> &str {
    entry.rsplit(POINTER_SEPARATOR).next().unwrap_or_default()
}

/// Calls `change` with each key and each text of a value, and with its JSON pointer.
fn edit_strings(value: &mut Value, pointer: &str, change: &mut dyn FnMut(&str, &mut String)) {
    match value {
        Value::String(text) => change(pointer, text),
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                edit_strings(item, &format!("{pointer}/{index}"), change);
            }
        }
        Value::Object(members) => {
            for (mut key, mut member) in std::mem::take(members) {
                let member_pointer = json::member_pointer(pointer, &key);
                change(&member_pointer, &mut key);
                edit_strings(&mut member, &member_pointer, change);
                members.insert(key, member);
            }
        }
        _ => {}
    }
}

/// Groups texts by the form in which CloudFormation returns them.
fn by_garbled(texts: &[String]) -> BTreeMap<String, BTreeSet<&str>> {
    let mut originals: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for text in texts {
        originals.entry(garbled(text)).or_default().insert(text);
    }
    originals
}

/// Returns a text as CloudFormation returns it.
fn garbled(text: &str) -> String {
    text.replace(|letter: char| !letter.is_ascii(), "?")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_and_values_come_back_and_their_places_decide_if_several_fit() {
        let template = json!({ "a": ["Aufträge", "süß", "säß", "why?"], "b": { "Größe": "süß" } });
        let texts = without_needless_pointers(&outside_ascii(&template));
        assert_eq!(texts.len(), 7, "four texts, and three places of ambiguous ones: {texts:?}");

        let mut returned: Value = garbled(&template.to_string()).parse().unwrap();
        restore(&mut returned, &texts);
        assert_eq!(returned, template);

        let mut elsewhere = json!({ "c": ["Auftr?ge", "s??"] });
        restore(&mut elsewhere, &texts);
        assert_eq!(elsewhere, json!({ "c": ["Aufträge", "s??"] }));
    }
}
