//! Tells from the values of a plan what it does with assets. CDK names each asset by the SHA-256 of its content.

use std::collections::BTreeSet;

use serde_json::Value;

use super::differences::Difference;
use super::stack_view::StackView;
use super::values::texts_in;
use super::words::text_of;

const HASH_LENGTH: usize = 64;

fn hashes_in(value: Option<&Value>) -> impl Iterator<Item = &str> {
    let texts = value.into_iter().flat_map(texts_in);
    let parts = texts.flat_map(|text| text.split(|letter: char| !letter.is_ascii_hexdigit()));
    parts.filter(|part| part.len() == HASH_LENGTH)
}

/// Whether a difference is only that between the hashes of two assets with code.
pub(super) fn is_new_code(difference: &Difference) -> bool {
    let without_hash = |value: Option<&Value>| {
        let hash = hashes_in(value).next()?;
        Some(text_of(value).replace(hash, ""))
    };
    let before = without_hash(difference.before.as_ref());
    ["Code.S3Key", "Code.ImageUri", "Content.S3Key"].contains(&difference.path.as_str())
        && before.is_some()
        && before == without_hash(difference.after.as_ref())
}

/// Counts the assets that resources begin to use. An earlier deploy has published the other ones.
pub(super) fn new_assets(plan: &StackView) -> usize {
    // Another storage has none of them yet.
    if plan.resources.iter().any(|resource| resource.repoints) {
        return plan.assets;
    }
    let mut before = BTreeSet::new();
    let mut after = BTreeSet::new();
    let properties = plan.resources.iter().flat_map(|resource| &resource.properties);
    // The template of a nested stack has a hash too, but is not published.
    for property in properties.filter(|property| property.path != "TemplateURL") {
        before.extend(hashes_in(property.before.as_ref()));
        after.extend(hashes_in(property.after.as_ref()));
    }
    after.difference(&before).count().min(plan.assets)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::plan::show::from_json;

    #[test]
    fn only_an_asset_that_was_not_in_use_is_new() {
        let [old, new] = ["a", "b"].map(|digit| format!("{}.zip", digit.repeat(HASH_LENGTH)));
        for (property, expected) in [
            (json!({ "path": "Timeout", "before": 3, "after": 5 }), 0),
            (json!({ "path": "Code.S3Key", "before": old, "after": new }), 1),
            (json!({ "path": "Code", "after": { "S3Key": new } }), 1),
            (json!({ "path": "Script", "before": format!("get {old}"), "after": format!("run {old}") }), 0),
            (json!({ "path": "TemplateURL", "before": old, "after": new }), 0),
        ] {
            let resource = json!({ "properties": [property] });
            let plan = from_json(&json!({ "assets": 3, "resources": [resource, resource] }));
            assert_eq!(new_assets(&plan), expected, "{property}");
        }
    }
}
