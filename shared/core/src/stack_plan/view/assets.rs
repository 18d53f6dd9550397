//! Finds assets in the property values of a plan, so that the plan can say "new code" and "2 assets to publish".
//!
//! CDK names each asset by the SHA-256 of its content, so a run of 64 hexadecimal digits in a value is taken for an asset.

use std::collections::BTreeSet;

use serde_json::Value;

use super::differences::Difference;
use super::stack_view::StackView;
use super::values::text_of;
use super::values::texts_in;
use crate::name::Region;
use crate::state::Record;

const HASH_LENGTH: usize = 64;
/// The properties that locate the code of a Lambda function or layer.
const CODE_PROPERTIES: [&str; 3] = ["Code.S3Key", "Code.ImageUri", "Content.S3Key"];

/// Whether a property with the location of code changes only in the hash of its asset.
pub(crate) fn is_new_code(difference: &Difference) -> bool {
    if !CODE_PROPERTIES.contains(&difference.path.as_str()) {
        return false;
    }
    let before = without_hash(difference.before.as_ref());
    before.is_some() && before == without_hash(difference.after.as_ref())
}

/// Returns the text of a value without its asset hash, or `None` if it has no hash.
fn without_hash(value: Option<&Value>) -> Option<String> {
    let hash = hashes_in(value).next()?;
    Some(text_of(value).replace(hash, ""))
}

/// Counts the assets that the deploy has to publish: those that the changed resources begin to use, and that no
/// deployed resource uses yet. `count_reused_assets` must have run on the view for the latter to count.
pub(crate) fn new_assets(plan: &StackView) -> usize {
    // A resource with `repoints` changes only because the assets move to another bucket or repository. All of them then
    // have to be published there.
    if plan.resources.iter().any(|resource| resource.repoints) {
        return plan.assets;
    }

    let unpublished = new_hashes(plan).len().saturating_sub(plan.reused_assets.unwrap_or(0));
    // Not every hash is an asset, so the count is capped at the number of assets that the stack has.
    unpublished.min(plan.assets)
}

/// Sets `reused_assets` in each view: the number of its new assets that a deployed resource in the same region already uses.
pub(crate) fn count_reused_assets<'r>(
    views: &mut [StackView],
    records: impl Iterator<Item = (&'r Region, &'r Record)>,
) {
    if views.iter().all(|view| view.assets == 0) {
        return;
    }

    let mut in_use = BTreeSet::new();
    for (region, record) in records {
        let hashes = record.resource_states().flat_map(|(_, state)| hashes_in(Some(state.properties())));
        in_use.extend(hashes.map(|hash| (region.as_str(), hash)));
    }

    for view in views {
        let region = view.region.as_str();
        let reused_count =
            new_hashes(view).into_iter().filter(|hash| in_use.contains(&(region, *hash))).count();
        view.reused_assets = (reused_count > 0).then_some(reused_count);
    }
}

/// Returns the hashes that are in the new values of a plan, but not in the old ones.
fn new_hashes(plan: &StackView) -> BTreeSet<&str> {
    let mut before = BTreeSet::new();
    let mut after = BTreeSet::new();
    let properties = plan.resources.iter().flat_map(|resource| &resource.properties);
    // The template of a nested stack has a hash too, but is not published.
    for property in properties.filter(|property| property.path != "TemplateURL") {
        before.extend(hashes_in(property.before.as_ref()));
        after.extend(hashes_in(property.after.as_ref()));
    }
    &after - &before
}

fn hashes_in(value: Option<&Value>) -> impl Iterator<Item = &str> {
    let texts = value.into_iter().flat_map(texts_in);
    let parts = texts.flat_map(|text| text.split(|letter: char| !letter.is_ascii_hexdigit()));
    parts.filter(|part| part.len() == HASH_LENGTH)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::name::RecordKey;
    use crate::stack_plan::view::from_json;
    use crate::state::ResourceState;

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

    #[test]
    fn code_that_another_function_of_the_region_has_is_not_new() {
        let code = json!({ "S3Key": format!("{}.zip", "a".repeat(HASH_LENGTH)) });
        let key = RecordKey::parse("Api", "eu-west-1").unwrap();
        let mut state = ResourceState::new("AWS::Lambda::Function", "first");
        state.set_properties(json!({ "Code": code }));
        let mut record = Record::new(&key);
        record.put_resource(&"First".into(), state);
        let resource = json!({ "properties": [{ "path": "Code", "after": code }] });
        let mut views = ["eu-west-1", "us-east-1"]
            .map(|region| from_json(&json!({ "region": region, "assets": 1, "resources": [resource] })));
        count_reused_assets(&mut views, [(&key.region, &record)].into_iter());
        assert_eq!(views.each_ref().map(new_assets), [0, 1]);
    }
}
