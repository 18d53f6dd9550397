//! Finds the buckets and repositories that an app has chosen for its assets, by searching the records of deployed
//! resources. The default storage of `cdk bootstrap` and of cdkd is left out.
//!
//! An upgrade of cdkd puts the names that were found into the installation's parameter `AssetStorage`, which allows
//! cdkd to publish there (requirement U5). A bucket that merely holds data must not become writable that way. So a name
//! counts only if it appears together with the hash of an asset, as in `{"S3Bucket": "my-assets", "S3Key":
//! "<hash>.zip"}`.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::table::{StorageKind, bootstrap_environment};

/// The prefixes of the default names that `cdkd-bootstrap` gives to storage.
const CDKD_PREFIXES: [&str; 2] = ["cdkd-assets-", "cdkd-container-assets-"];

/// Returns the names of the app's own asset storage that a record mentions. The record is plain JSON, so it may have
/// any version. A repository counts only if it is in the registry of `account`.
pub fn in_record(record: &Value, account: &str) -> BTreeSet<String> {
    let mut found_storage = Vec::new();
    for resource_state in record["resources"].as_object().into_iter().flat_map(|states| states.values()) {
        collect_storage(&resource_state["properties"], account, &mut found_storage);
    }

    let mut names = BTreeSet::new();
    for (kind, name) in found_storage {
        let is_default = bootstrap_environment(kind, name).is_some()
            || CDKD_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
        if is_plain_storage_name(name) && !is_default {
            names.insert(name.to_owned());
        }
    }
    names
}

/// Whether a text has only the characters of a bucket or repository name. In the parameter `AssetStorage`, a text such
/// as `a,b` or `my-*` would allow publishing to several buckets.
fn is_plain_storage_name(name: &str) -> bool {
    !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-._/".contains(&byte))
}

/// Adds the storage that a value names together with the hash of an asset, in a URL or in a pair of properties.
fn collect_storage<'v>(value: &'v Value, account: &str, found: &mut Vec<(StorageKind, &'v str)>) {
    match value {
        Value::String(text) => {
            // An address may be part of a longer text, such as `aws s3 cp 's3://BUCKET/KEY' …` in a script.
            let words = text.split(|letter: char| letter.is_whitespace() || "\"'=,".contains(letter));
            found.extend(words.filter_map(|word| storage_in_address(word, account)));
        }
        Value::Array(items) => items.iter().for_each(|item| collect_storage(item, account, found)),
        Value::Object(fields) => {
            for (name, field) in fields {
                if is_bucket_of_asset(name, fields) {
                    for bucket in string_or_strings(field) {
                        // The bucket may be given as `arn:aws:s3:::BUCKET`, where the name follows the last colon.
                        found.push((StorageKind::Bucket, bucket.rsplit(':').next().unwrap_or(bucket)));
                    }
                }
                collect_storage(field, account, found);
            }
        }
        _ => {}
    }
}

/// Whether a property names the bucket of an asset. For example, `S3Bucket` does if its `siblings`, the properties of
/// the same object, have an `S3Key` with the hash of an asset.
fn is_bucket_of_asset(property: &str, siblings: &Map<String, Value>) -> bool {
    siblings
        .iter()
        .any(|(name, value)| is_key_of(name, property) && string_or_strings(value).any(has_asset_hash))
}

/// Whether one property has the object key for the bucket in another property, judged by their names. The name of the
/// key property has to contain `key`, and to begin with the text that comes before `bucket` in the other name.
///
/// For example, `S3Key` belongs to `S3Bucket`, and `SourceObjectKeys` belongs to `SourceBucketNames`.
fn is_key_of(key_property: &str, bucket_property: &str) -> bool {
    let key_property = key_property.to_lowercase();
    let bucket_property = bucket_property.to_lowercase();
    let Some((before_bucket, after_bucket)) = bucket_property.split_once("bucket") else { return false };
    // A property such as `BucketKey` names no bucket.
    if after_bucket.contains("key") {
        return false;
    }
    key_property.starts_with(before_bucket) && key_property.contains("key")
}

/// Returns a string, or those of a list.
fn string_or_strings(value: &Value) -> impl Iterator<Item = &str> {
    value.as_array().into_iter().flatten().chain([value]).filter_map(Value::as_str)
}

/// Whether a text has 64 hexadecimal digits in a row, as a SHA-256 hash does.
fn has_asset_hash(text: &str) -> bool {
    text.split(|letter: char| !letter.is_ascii_hexdigit()).any(|digits| digits.len() >= 64)
}

/// Returns the bucket in the URL of a file asset, or the repository in the URI of an image asset. Returns `None` if the
/// address has no hash of an asset, or names the registry of another account than `account`.
fn storage_in_address<'t>(address: &'t str, account: &str) -> Option<(StorageKind, &'t str)> {
    let (scheme, rest) = address.split_once("://").unwrap_or(("", address));
    let (host, path) = rest.split_once('/')?;
    if !has_asset_hash(path) {
        return None;
    }

    match scheme {
        // `s3://BUCKET/KEY`
        "s3" => Some((StorageKind::Bucket, host)),
        // `https://s3.…/BUCKET/KEY`
        "https" if host.starts_with("s3.") => {
            let (bucket, _key) = path.split_once('/')?;
            Some((StorageKind::Bucket, bucket))
        }
        // `https://BUCKET.s3.…/KEY`
        "https" => {
            let (bucket, _endpoint) = host.split_once(".s3.")?;
            Some((StorageKind::Bucket, bucket))
        }
        // `ACCOUNT.dkr.ecr.…/REPOSITORY:TAG`
        _ => {
            let (registry_account, _endpoint) = host.split_once(".dkr.ecr.")?;
            let (repository, _tag) = path.split_once(':')?;
            (registry_account == account).then_some((StorageKind::Repository, repository))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn u5_only_storage_with_assets_is_found() {
        let registry = "123456789012.dkr.ecr.eu-west-1.amazonaws.com";
        for (properties, expected) in [
            (json!({ "Code": { "S3Bucket": "own", "S3Key": "apps/HASH.zip" } }), "own"),
            (json!({ "BucketARN": "arn:aws:s3:::own", "FileKey": "HASH.jar" }), "own"),
            (
                json!({ "SourceBucketNames": ["own"], "SourceObjectKeys": ["HASH.zip"], "DestinationBucketName": "site" }),
                "own",
            ),
            (json!({ "TemplateURL": "https://s3.eu-west-1.amazonaws.com/own/HASH.json" }), "own"),
            (json!({ "Url": "https://own.s3.amazonaws.com/HASH.json" }), "own"),
            (json!({ "Script": "aws s3 cp 's3://own/HASH.sh' ." }), "own"),
            (json!({ "Containers": [{ "Image": format!("{registry}/team/own:HASH") }] }), "team/own"),
            (json!({ "Image": format!("{registry}/base@sha256:HASH") }), ""),
            (json!({ "Image": "999999999999.dkr.ecr.eu-west-1.amazonaws.com/theirs:HASH" }), ""),
            (json!({ "S3Bucket": "payroll", "S3Key": "code.zip" }), ""),
            (json!({ "S3Bucket": "*", "S3Key": "HASH.zip" }), ""),
            (json!({ "S3Bucket": "cdk-hnb659fds-assets-123456789012-eu-west-1", "S3Key": "HASH.zip" }), ""),
            (json!({ "S3Bucket": "cdkd-assets-123456789012-eu-west-1", "S3Key": "HASH.zip" }), ""),
        ] {
            let record = json!({ "resources": { "It": { "properties": properties } } });
            let record = record.to_string().replace("HASH", &"5a".repeat(32)).parse().unwrap();
            assert_eq!(
                Vec::from_iter(in_record(&record, "123456789012")).join(","),
                expected,
                "{properties}"
            );
        }
    }
}
