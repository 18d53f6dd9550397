//! Files that templates include with the macro `AWS::Include`, such as the definition of an API.
//!
//! CDK publishes such a file as an asset, so cdkd reads it from the assembly and never from its URL. Functions in the file are
//! evaluated like those of the template.
//!
//! Sources: AWS CloudFormation Template Reference, "`AWS::Include` transform". That the file wins over keys beside the macro, and that
//! it comes after them, is recorded in the tests of `LocalStack` (`test_change_set_fn_transform`) and in floci pull request 2886. Files may have
//! anchors and numbers as keys, unlike templates (serverless-application-model issues 94 and 228).

use std::collections::BTreeSet;

use indexmap::IndexMap;
use serde_json::{Map, Value};

use super::asset_manifest::AssetManifest;
use super::nested::file_published_at;
use crate::error::{Code, Error, Result};

const MACRO: &str = "Fn::Transform";
const NAME: &str = "AWS::Include";

/// What became of a template that includes files.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Included {
    /// The template with all files in their places.
    Template(Vec<u8>),
    /// The canonical paths of files that have to be read first.
    Missing(BTreeSet<String>),
}

/// Puts the files that a template includes in their places. Returns `None` if it includes none. `documents` has the files that
/// were read, by their canonical paths.
///
/// # Errors
/// Returns `UnsupportedIntrinsic` for a file that is no asset of the app, and `InvalidTemplate` for one that is no object in JSON
/// or YAML.
pub(super) fn include(
    template: &[u8],
    manifests: &[AssetManifest],
    documents: &IndexMap<String, Vec<u8>>,
) -> Result<Option<Included>> {
    if memchr::memmem::find(template, NAME.as_bytes()).is_none() {
        return Ok(None);
    }
    // Whoever parses the template later reports what is wrong with it.
    let Ok(mut template) = serde_json::from_slice::<Value>(template) else { return Ok(None) };
    let mut files = Files { manifests, documents, missing: BTreeSet::new(), has_any: false };
    files.fill(&mut template)?;
    Ok(match files {
        Files { has_any: false, .. } => None,
        Files { missing, .. } if !missing.is_empty() => Some(Included::Missing(missing)),
        _ => Some(Included::Template(template.to_string().into_bytes())),
    })
}

struct Files<'a> {
    manifests: &'a [AssetManifest],
    documents: &'a IndexMap<String, Vec<u8>>,
    missing: BTreeSet<String>,
    has_any: bool,
}

impl Files<'_> {
    fn fill(&mut self, value: &mut Value) -> Result<()> {
        match value {
            Value::Array(items) => items.iter_mut().try_for_each(|item| self.fill(item)),
            Value::Object(fields) => {
                fields.values_mut().try_for_each(|field| self.fill(field))?;
                let calls = match fields.get(MACRO) {
                    Some(Value::Array(calls)) => calls.clone(),
                    Some(call) => vec![call.clone()],
                    None => return Ok(()),
                };
                // Another macro stays in the template, so that the later check refuses it by name.
                if !calls.iter().all(|call| call["Name"] == NAME) {
                    return Ok(());
                }
                fields.shift_remove(MACRO);
                for call in &calls {
                    for (name, field) in self.read(&call["Parameters"]["Location"])? {
                        fields.shift_remove(&name);
                        fields.insert(name, field);
                    }
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Reads the file at a location. Returns nothing if it has to be supplied first.
    fn read(&mut self, location: &Value) -> Result<Map<String, Value>> {
        self.has_any = true;
        let Some(path) = file_published_at(location, self.manifests) else {
            let message = format!("`{NAME}` reads a file that is not an asset of the app: {location}");
            return Err(Error::new(Code::UnsupportedIntrinsic, message).hint(
                "add the file to the app with `new Asset(…)`, and use its `s3ObjectUrl` as the location",
            ));
        };
        let Some(file) = self.documents.get(&path) else {
            self.missing.insert(path);
            return Ok(Map::new());
        };
        parse(file).map_err(|why| {
            let message =
                format!("the template includes `{path}`, which is not a JSON or YAML object: {why}");
            Error::new(Code::InvalidTemplate, message)
        })
    }
}

fn parse(file: &[u8]) -> Result<Map<String, Value>, String> {
    if let Ok(found) = serde_json::from_slice(file) {
        return Ok(found);
    }
    let options = serde_saphyr::options! {
        // A definition may repeat one part for each of its operations.
        budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false },
        leading_zero_numbers_as_strings: true,
        // Short forms of functions, such as `!Sub`, would be lost otherwise.
        reject_unsupported_tags: true,
        strict_booleans: true,
        with_snippet: false,
    };
    serde_saphyr::from_slice_with_options(file, options).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Includes `file`, which is published under the key `abc.yaml`, in a template with this resource.
    fn included(resource: &Value, file: Option<&str>) -> Result<Value> {
        let manifest = json!({"version": "36.0.0", "files": {"t": {
            "source": {"path": "asset.abc.yaml", "packaging": "file"},
            "destinations": {"here": {"bucketName": "b", "objectKey": "abc.yaml"}},
        }}});
        let manifest = AssetManifest::parse(manifest.to_string().as_bytes(), "S.assets.json").unwrap();
        let documents = file.map(|file| ("asset.abc.yaml".to_owned(), file.as_bytes().to_vec()));
        let template = json!({ "Resources": { "R": resource } }).to_string();
        let found = include(template.as_bytes(), &[manifest], &documents.into_iter().collect())?;
        Ok(match found {
            Some(Included::Template(template)) => {
                serde_json::from_slice::<Value>(&template).unwrap()["Resources"]["R"].clone()
            }
            Some(Included::Missing(files)) => json!(files),
            None => Value::Null,
        })
    }

    fn call() -> Value {
        let location =
            json!({"Fn::Sub": "s3://cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}/abc.yaml"});
        json!({"Name": "AWS::Include", "Parameters": {"Location": location}})
    }

    #[test]
    fn a_template_gets_the_files_that_it_includes() {
        let body = json!({"Properties": {"Body": {"Fn::Transform": call()}}});
        let whole = |body: Value| json!({"Properties": {"Body": body}});
        for (resource, file, expected) in [
            (&body, None, json!(["asset.abc.yaml"])),
            (&body, Some(r#"{"swagger": 2.0}"#), whole(json!({"swagger": 2.0}))),
            (&json!({"a": 1, "b": 2, "Fn::Transform": call()}), Some("a: 3"), json!({"b": 2, "a": 3})),
            (&json!([{"Fn::Transform": [call(), call()]}]), Some("a: 3"), json!([{"a": 3}])),
            (&json!({"Fn::Transform": {"Name": "Mine"}, "Note": "no AWS::Include"}), None, Value::Null),
            (&json!({"Type": "AWS::SQS::Queue"}), None, Value::Null),
        ] {
            assert_eq!(included(resource, file).unwrap(), expected, "{resource}");
        }
    }

    #[test]
    fn the_definition_of_an_api_keeps_its_values() {
        let file = r"
openapi: 3.0.1
info: {version: 2012-10-17, account: 012345678901, on: yes, done: true}
x-all: &cors
  responses:
    200: {description: ok}
    '404': {description: none}
paths:
  /a:
    get:
      <<: *cors
      x-amazon-apigateway-integration:
        uri:
          Fn::Sub: arn:${AWS::Partition}:apigateway:${Fn.Arn}
";
        let found = included(&json!({"Fn::Transform": call()}), Some(file)).unwrap();
        let responses = json!({"200": {"description": "ok"}, "404": {"description": "none"}});
        assert_eq!(
            found,
            json!({
                "openapi": "3.0.1",
                "info": {"version": "2012-10-17", "account": "012345678901", "on": "yes", "done": true},
                "x-all": {"responses": responses},
                "paths": {"/a": {"get": {
                    "responses": responses,
                    "x-amazon-apigateway-integration": {
                        "uri": {"Fn::Sub": "arn:${AWS::Partition}:apigateway:${Fn.Arn}"},
                    },
                }}},
            })
        );
    }

    #[test]
    fn files_that_cannot_be_included_are_refused() {
        let elsewhere = json!({"Name": "AWS::Include", "Parameters": {"Location": "s3://mine/other.yaml"}});
        for (call, file, code, part) in [
            (elsewhere, "a: 1", Code::UnsupportedIntrinsic, "s3://mine/other.yaml"),
            (json!({"Name": "AWS::Include"}), "a: 1", Code::UnsupportedIntrinsic, "null"),
            (call(), "- a", Code::InvalidTemplate, "asset.abc.yaml"),
            (call(), "a: !Sub b", Code::InvalidTemplate, "!Sub"),
            (call(), "a: [", Code::InvalidTemplate, "asset.abc.yaml"),
        ] {
            let error = included(&json!({"Fn::Transform": call}), Some(file)).unwrap_err();
            assert_eq!(error.code(), code, "{file}");
            assert!(error.message().contains(part), "{error}");
        }
    }
}
