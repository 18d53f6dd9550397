//! Removes the values of secrets (*plaintexts*) from stored documents other than state records: templates, journals and the
//! documents of runs. The scrub calls [`clean`] for each of them.
//!
//! These documents have many forms, so this module only walks through their strings. A secret in a name or an identifier is
//! reported but stays, because a run may have to look something up by that name.

use std::collections::BTreeSet;

use serde_json::Value;

use super::cleaner::{Cleaner, Field, Finding, Obstacle};
use super::evidence::Evidence;
use crate::secrets::redactor::Redactor;
use crate::value::{Node, Secret};

/// The keys whose values name something.
const IDENTIFIER_KEYS: [&str; 14] = [
    "Type",
    "execution",
    "identifier",
    "invocation",
    "logicalId",
    "nonce",
    "physicalId",
    "region",
    "resourceType",
    "stack",
    "stackId",
    "token",
    "type",
    "waitedFor",
];

/// Replaces the plaintexts in a document. Returns the findings, and the new document if anything was replaced.
/// `unreadable_secrets` has the secrets whose values can no longer be read.
///
/// A document that is not JSON, such as the text of a plan, is one text.
pub fn clean(
    body: &[u8],
    redactor: &Redactor,
    unreadable_secrets: &BTreeSet<Secret>,
    evidence: &Evidence,
) -> (Vec<Finding>, Option<Vec<u8>>) {
    let mut cleaner = Cleaner::new(redactor, unreadable_secrets, evidence);
    let Ok(document) = serde_json::from_slice::<Value>(body) else {
        let text = String::from_utf8_lossy(body);
        let replaced = cleaned_text(&text, &mut cleaner);
        return (cleaner.findings, replaced.map(String::into_bytes));
    };

    let mut replaced = document.clone();
    clean_in_place(&mut replaced, &mut cleaner);
    if replaced == document {
        return (cleaner.findings, None);
    }
    // Documents of cdkd and of CDK are indented if they have more than one line.
    let is_indented = body.contains(&b'\n');
    let body = if is_indented { serde_json::to_vec_pretty(&replaced) } else { serde_json::to_vec(&replaced) };
    (cleaner.findings, body.ok())
}

fn clean_in_place(value: &mut Value, cleaner: &mut Cleaner<'_>) {
    match value {
        Value::String(text) => {
            if let Some(replaced) = cleaned_text(text, cleaner) {
                *text = replaced;
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                cleaner.enter(&index.to_string());
                clean_in_place(item, cleaner);
                cleaner.leave();
            }
        }
        Value::Object(map) => {
            for (key, item) in map {
                cleaner.enter(key);
                cleaner.report_name(key, Obstacle::Name);
                match item {
                    Value::String(name) if IDENTIFIER_KEYS.contains(&key.as_str()) => {
                        cleaner.report_name(name, Obstacle::Identifier);
                    }
                    _ => clean_in_place(item, cleaner),
                }
                cleaner.leave();
            }
        }
        _ => {}
    }
}

/// Returns a text without its plaintexts, or `None` if nothing was replaced. The text may then still have a plaintext
/// that has to stay.
fn cleaned_text(text: &str, cleaner: &mut Cleaner<'_>) -> Option<String> {
    let node = Node::text(text);
    let replaced = cleaner.clean_node(node.clone(), None, Field::InDocument);
    if replaced == node {
        return None;
    }
    replaced.stored().ok()?.as_str().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::secrets::redactor::KnownSecret;

    #[test]
    fn plaintexts_that_people_have_typed_are_replaced_and_names_stay() {
        let secret = Secret::own("{{resolve:secretsmanager:s}}");
        let redactor = Redactor::new([KnownSecret { plain: "hunter2-db", secret: &secret }]);
        let clean = |body: &str| {
            let (found, cleaned) = clean(body.as_bytes(), &redactor, &BTreeSet::new(), &Evidence::default());
            (found.len(), cleaned.map(|body| String::from_utf8(body).unwrap()))
        };
        let template =
            json!({"Resources": {"Q": {"Type": "T", "Properties": {"Url": "a:hunter2-db@b", "n": 1.10}}}});
        let expected = template.to_string().replace("hunter2-db", &secret.token);
        assert_eq!(clean(&template.to_string()), (1, Some(expected.clone())));
        assert_eq!(clean(&expected), (0, None));
        // The form stays.
        let (_, pretty) = clean(&format!("{template:#}"));
        assert_eq!(pretty.unwrap(), format!("{template:#}").replace("hunter2-db", &secret.token));
        // A run finds its resource by the identifier.
        assert_eq!(clean(r#"{"identifier":"x-hunter2-db"}"#), (1, None));
        // The text of a plan is no JSON.
        assert_eq!(clean("~ Url: hunter2-db"), (1, Some(format!("~ Url: {}", secret.token))));
    }
}
