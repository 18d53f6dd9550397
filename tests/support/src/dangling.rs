//! Checks that a deployed app could work: the names, ARNs and assets to which its resources refer exist.
//!
//! Only what cdkd has computed is judged. A text that the template spells out is the same under CloudFormation.

use std::collections::BTreeSet;

use cdkd_archive::Archive;
use serde_json::Value;

use crate::{LocalAws, Result};

/// Returns a sentence for each reference of the deployed `assembly` that leads nowhere.
pub fn references(aws: &LocalAws, assembly: &Archive) -> Result<Vec<String>> {
    let documents = |ending: &str| -> Vec<Value> {
        let files = assembly.files().filter(|(name, _)| name.ends_with(ending));
        files.filter_map(|(_, content)| serde_json::from_slice(content).ok()).collect()
    };
    let templates = documents(".template.json");
    let asset_manifests = documents(".assets.json");
    let destinations = asset_manifests
        .iter()
        .flat_map(|manifest| values(&manifest["files"]))
        .flat_map(|file| values(&file["destinations"]));
    let asset_keys: BTreeSet<&str> =
        destinations.filter_map(|destination| destination["objectKey"].as_str()).collect();

    let records = records(aws)?;
    let resources =
        || records.iter().flat_map(|record| record["resources"].as_object().into_iter().flatten());
    let mut existing: BTreeSet<&str> = BTreeSet::new();
    for (_, resource) in resources() {
        existing.extend(
            texts(&resource["physicalId"]).into_iter().chain(texts(&resource["attributes"])).flat_map(words),
        );
    }
    existing.extend(records.iter().flat_map(|record| texts(&record["parameters"])).flat_map(words));

    let mut dangling = Vec::new();
    for (id, resource) in
        resources().filter(|(_, resource)| resource["resourceType"] != "AWS::CloudFormation::Stack")
    {
        // Stages have the same logical ids, so the values have to fit only one of the definitions.
        let definitions = templates.iter().filter_map(|template| template["Resources"].get(id));
        let unknown = definitions
            .map(|definition| unknown_names(&definition["Properties"], &resource["properties"], &existing));
        let unknown = unknown.min_by_key(Vec::len).unwrap_or_default();
        dangling.extend(
            unknown.into_iter().map(|name| format!("`{id}` refers to `{name}`, which does not exist")),
        );

        let missing = missing_assets(aws, &resource["properties"].to_string(), &asset_keys, true);
        dangling.extend(
            missing.into_iter().map(|location| format!("`{id}` needs `{location}`, which does not exist")),
        );
    }
    Ok(dangling)
}

fn records(aws: &LocalAws) -> Result<Vec<Value>> {
    let mut records = Vec::new();
    for key in
        aws.api().list_objects(aws.state_bucket(), "cdkd/")?.iter().filter(|key| key.ends_with("/state.json"))
    {
        let body = aws.api().get_object(aws.state_bucket(), key)?.unwrap_or_default();
        records.extend(serde_json::from_slice::<Value>(&body).ok());
    }
    Ok(records)
}

fn values(object: &Value) -> impl Iterator<Item = &Value> {
    object.as_object().into_iter().flat_map(serde_json::Map::values)
}

fn texts(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) => vec![text],
        Value::Array(items) => items.iter().flat_map(texts).collect(),
        _ => values(value).flat_map(texts).collect(),
    }
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_alphanumeric() && !"-_.".contains(letter))
        .filter(|word| !word.is_empty())
}

/// Returns the words of a value that its expression has cut out of another value, and that name nothing.
fn unknown_names<'v>(expression: &Value, value: &'v Value, existing: &BTreeSet<&str>) -> Vec<&'v str> {
    match (expression, value) {
        (Value::Array(expressions), Value::Array(items)) if expressions.len() == items.len() => expressions
            .iter()
            .zip(items)
            .flat_map(|(expression, item)| unknown_names(expression, item, existing))
            .collect(),
        (Value::Object(expressions), Value::Object(members)) => {
            let pairs =
                expressions.iter().filter_map(|(name, expression)| Some((expression, members.get(name)?)));
            pairs.flat_map(|(expression, member)| unknown_names(expression, member, existing)).collect()
        }
        (Value::Object(_), Value::String(text)) => {
            let written = expression.to_string();
            // Apps cut random parts out of the id of their stack, and Base64 has no words.
            if !written.contains("Fn::Split")
                || ["AWS::Stack", "Fn::Base64"].iter().any(|name| written.contains(name))
            {
                return Vec::new();
            }
            let literal: BTreeSet<&str> = texts(expression).into_iter().flat_map(words).collect();
            let is_known = |word: &str| {
                let has_name = |name: &&str| name.len() >= 8 && word.contains(*name);
                literal.contains(word) || existing.contains(word) || existing.iter().any(has_name)
            };
            words(text)
                .filter(|word| word.contains('-') && !is_known(word) && !is_known(word.trim_matches('-')))
                .collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the assets that a text names, and that are in none of the asset buckets that it names. With
/// `follows_templates`, the same goes for the templates among those assets.
fn missing_assets(
    aws: &LocalAws,
    text: &str,
    asset_keys: &BTreeSet<&str>,
    follows_templates: bool,
) -> Vec<String> {
    let text = text.replace("${AWS::AccountId}", aws.account()).replace("${AWS::Region}", aws.region());
    let ending = format!("-assets-{}-{}", aws.account(), aws.region());
    let names = words(&text).flat_map(|word| word.split('.'));
    let buckets: BTreeSet<&str> =
        names.filter(|name| name.ends_with(&ending) && !name.contains("-container-")).collect();

    let mut missing = Vec::new();
    for key in asset_keys.iter().filter(|key| !buckets.is_empty() && text.contains(**key)) {
        match buckets.iter().find_map(|bucket| aws.api().get_object(bucket, key).ok().flatten()) {
            None => missing.extend(buckets.iter().map(|bucket| format!("s3://{bucket}/{key}"))),
            Some(content) if follows_templates => {
                missing.extend(missing_assets(
                    aws,
                    str::from_utf8(&content).unwrap_or_default(),
                    asset_keys,
                    false,
                ));
            }
            Some(_) => {}
        }
    }
    missing
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_name_that_is_cut_short_is_found() {
        let part = |index: u32| json!({ "Fn::Select": [index, { "Fn::Split": ["-", { "Ref": "Secret" }] }] });
        let grant =
            json!({ "Resource": [{ "Fn::Join": ["", [":secret:", part(0), "-", part(1), "-??????"]] }] });
        let existing = BTreeSet::from(["shop-prod-Db-weel66e4ab", "Db-weel66e4ab"]);

        let wrong = json!({ "Resource": [":secret:shop-prod-??????"] });
        assert_eq!(unknown_names(&grant, &wrong, &existing), ["shop-prod-"]);
        let right = json!({ "Resource": [":secret:Db-weel66e4ab-??????"] });
        assert_eq!(unknown_names(&grant, &right, &existing), [""; 0]);
    }
}
