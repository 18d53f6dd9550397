//! Puts letters outside ASCII back into a template that CloudFormation has returned.
//!
//! It returns them as question marks (<https://github.com/aws-cloudformation/cloudformation-coverage-roadmap/issues/814>), so they
//! have to come from the app. A change set then shows whether they are those that were deployed.

use std::collections::BTreeSet;

use serde_json::Value;

/// Returns the texts of a template that have letters outside ASCII.
pub fn outside_ascii(template: &Value) -> BTreeSet<String> {
    match template {
        Value::String(text) if !text.is_ascii() => BTreeSet::from([text.clone()]),
        Value::Array(items) => items.iter().flat_map(outside_ascii).collect(),
        Value::Object(members) => members.values().flat_map(outside_ascii).collect(),
        _ => BTreeSet::new(),
    }
}

/// Replaces each text of a template that CloudFormation has made of exactly one of the `texts`.
pub fn restore(template: &mut Value, texts: &[String]) {
    match template {
        Value::String(returned) if returned.contains('?') => {
            let fitting: BTreeSet<&String> = texts.iter().filter(|text| garbled(text) == *returned).collect();
            if let [text] = Vec::from_iter(fitting)[..] {
                returned.clone_from(text);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| restore(item, texts)),
        Value::Object(members) => members.values_mut().for_each(|member| restore(member, texts)),
        _ => {}
    }
}

fn garbled(text: &str) -> String {
    text.replace(|letter: char| !letter.is_ascii(), "?")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_text_comes_back_unless_several_fit() {
        let texts = Vec::from_iter(outside_ascii(&json!({ "a": ["Aufträge", "süß", "säß", "why?"] })));
        let mut returned = json!({ "a": ["Auftr?ge", "s??", "why?"] });
        restore(&mut returned, &texts);
        assert_eq!(returned, json!({ "a": ["Aufträge", "s??", "why?"] }));
    }
}
