//! Inserts the files that templates include with the macro `AWS::Include`, such as the definition of an API.
//!
//! A *call* is an object such as `{"Name": "AWS::Include", "Parameters": {"Location": "s3://…"}}`. It stands under the
//! key `Fn::Transform` of any object, or in the section `Transform` of the template. The fields of the file are
//! appended to the object that has this key, and replace fields of the same name. Intrinsic functions in the file are
//! later evaluated with the rest of the template.
//!
//! The files are inserted in two passes:
//!
//! - `include_assets` inserts the files that are assets of the app. They come from the assembly, because they may not
//!   be published yet.
//! - `include_downloads` inserts all other files, which come from S3. It runs once the parameters have their values,
//!   because a `Location` may use a parameter.
//!
//! Neither pass reads a file. Each names the files that it lacks, and its caller reads them and repeats the pass.
//!
//! Sources: AWS CloudFormation Template Reference, "`AWS::Include` transform". The order of the fields is recorded in
//! the tests of `LocalStack` (`test_change_set_fn_transform`) and in floci pull request 2886. Unlike templates, files
//! may have YAML anchors, and numbers as keys (serverless-application-model issues 94 and 228).

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use serde_json::{Map, Value};

use super::nested::file_published_at;
use super::template_url::TemplateUrl;
use crate::assembly::manifests::asset_manifest::AssetManifest;
use crate::error::{Code, Error, Result};
use crate::json::items_or_single;

const TRANSFORM_FUNCTION: &str = "Fn::Transform";
const TRANSFORM_SECTION: &str = "Transform";
const INCLUDE_MACRO: &str = "AWS::Include";
/// The field in which a call keeps the content of its file, until the files of all calls in the same list are there.
///
/// For example, a list includes a file from S3 and then an asset. The first pass has only the asset. It cannot insert
/// the asset yet, because the fields of the asset have to replace those of the file before it.
const CONTENT_FIELD: &str = "cdkd:content";

type Object = Map<String, Value>;
/// Returns the file at a location, or `None` if it is not available. The call then stays in the template.
type ReadFile<'a> = dyn FnMut(&Value) -> Result<Option<Object>> + 'a;

/// The result of a pass over a template that includes files.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Included<Files> {
    /// The template with the content of the files instead of the calls. After `include_assets`, it still has the calls
    /// whose files are not assets. `include_downloads` replaces those later.
    Template(Vec<u8>),
    /// The files that have to be read first.
    Missing(Files),
}

/// Inserts the included files that are assets of the app. Returns `None` if the template has no call of `AWS::Include`.
/// `documents` has the files of the assembly that have been read so far, by their canonical paths.
///
/// # Errors
/// Returns `InvalidTemplate` for a file that is no object in JSON or YAML.
pub(crate) fn include_assets(
    template: &[u8],
    manifests: &[AssetManifest],
    documents: &IndexMap<String, Vec<u8>>,
) -> Result<Option<Included<BTreeSet<String>>>> {
    let Some(document) = parse_if_including(template) else { return Ok(None) };

    let mut unread_paths = BTreeSet::new();
    let template = replace_calls_in_template(document, &mut |location| {
        // A file that is not an asset is left to `include_downloads`.
        let Some(path) = file_published_at(location, manifests) else { return Ok(None) };
        let Some(file) = documents.get(&path) else {
            unread_paths.insert(path);
            return Ok(None);
        };
        parse_included_file(file)
            .map(Some)
            .map_err(|why| unusable_file_error(&path, &format!("is not a JSON or YAML object: {why}")))
    })?;

    Ok(Some(if unread_paths.is_empty() {
        Included::Template(template)
    } else {
        Included::Missing(unread_paths)
    }))
}

/// Inserts the included files that lie in S3. `downloads` has the files that have been read so far, by their URIs.
/// `evaluate` returns the URI for the expression in a `Location`, or `None` if it is not known before the deploy.
///
/// # Errors
/// Returns `UnsupportedIntrinsic` for a location that is not known. Returns `InvalidTemplate` for a location that is no
/// S3 URI, and for a file that is no object in JSON or YAML or that includes a file itself.
pub(super) fn include_downloads(
    document: Object,
    downloads: &BTreeMap<String, Vec<u8>>,
    evaluate: impl Fn(&Value) -> Option<String>,
) -> Result<Included<Vec<TemplateUrl>>> {
    let mut unread_urls = Vec::new();
    let template = replace_calls_in_template(document, &mut |location| {
        let uri = evaluate(location).ok_or_else(|| unknown_location(location))?;
        let Some(file) = downloads.get(&uri) else {
            unread_urls.push(TemplateUrl::from_s3_uri(&uri)?);
            return Ok(None);
        };

        // The location may name any object in S3, and the message of the parser could quote its content. So unlike
        // `include_assets`, this function leaves that message out.
        let content = parse_included_file(file).map_err(|_| {
            unusable_file_error(&uri, "is not a JSON or YAML object, or has short forms such as `!Sub`")
        })?;
        if has_includes(&content) {
            return Err(unusable_file_error(&uri, "includes a file itself"));
        }
        Ok(Some(content))
    })?;

    Ok(if unread_urls.is_empty() { Included::Template(template) } else { Included::Missing(unread_urls) })
}

/// Returns a template as if the files that it still includes were empty. The assembly reader uses that to find the
/// links between stacks before it has all files.
pub(crate) fn without_includes(template: &[u8]) -> Cow<'_, [u8]> {
    let Some(document) = parse_if_including(template) else { return Cow::Borrowed(template) };
    match replace_calls_in_template(document, &mut |_| Ok(Some(Object::new()))) {
        Ok(expanded) => Cow::Owned(expanded),
        // Only the closure could fail, and it never does.
        Err(_) => Cow::Borrowed(template),
    }
}

/// Parses a template if it includes a file. Returns `None` if it includes none, or is not a JSON object.
pub(super) fn parse_if_including(template: &[u8]) -> Option<Object> {
    // Most templates do not mention the macro, and need not be parsed.
    memchr::memmem::find(template, INCLUDE_MACRO.as_bytes())?;

    // Invalid JSON is no error here. The parser of templates reports it later.
    serde_json::from_slice::<Object>(template).ok().filter(has_includes)
}

/// Whether a template or an included file has a call of `AWS::Include` that this module would replace: in the section
/// `Transform`, or in an `Fn::Transform` at any depth that calls no other macro.
fn has_includes(document: &Object) -> bool {
    calls(document, TRANSFORM_SECTION).iter().any(is_include)
        || has_transform_with_only_includes(document)
        || document.values().any(has_include_at_any_depth)
}

fn has_include_at_any_depth(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_include_at_any_depth),
        Value::Object(fields) => {
            has_transform_with_only_includes(fields) || fields.values().any(has_include_at_any_depth)
        }
        _ => false,
    }
}

/// Returns the calls of macros under `key`, which may have one call or a list.
fn calls<'a>(fields: &'a Object, key: &str) -> &'a [Value] {
    fields.get(key).map_or_default(items_or_single)
}

fn is_include(call: &Value) -> bool {
    call["Name"] == INCLUDE_MACRO
}

/// Whether an object has an `Fn::Transform` that calls no macro but `AWS::Include`. This module leaves an
/// `Fn::Transform` unchanged if it also calls another macro.
fn has_transform_with_only_includes(fields: &Object) -> bool {
    let macro_calls = calls(fields, TRANSFORM_FUNCTION);
    !macro_calls.is_empty() && macro_calls.iter().all(is_include)
}

/// Replaces the calls of `AWS::Include` in a template, first in each `Fn::Transform` and then in the section
/// `Transform`. Returns the template as JSON.
fn replace_calls_in_template(document: Object, read_file: &mut ReadFile<'_>) -> Result<Vec<u8>> {
    let mut template = Value::Object(document);
    replace_transform_functions(&mut template, read_file)?;
    if let Value::Object(sections) = &mut template {
        replace_calls(sections, TRANSFORM_SECTION, read_file)?;
    }

    Ok(template.to_string().into_bytes())
}

/// Replaces each `Fn::Transform` that only includes files, the innermost first.
fn replace_transform_functions(value: &mut Value, read_file: &mut ReadFile<'_>) -> Result<()> {
    match value {
        Value::Array(items) => {
            items.iter_mut().try_for_each(|item| replace_transform_functions(item, read_file))
        }
        Value::Object(fields) => {
            fields.values_mut().try_for_each(|field| replace_transform_functions(field, read_file))?;
            if has_transform_with_only_includes(fields) {
                replace_calls(fields, TRANSFORM_FUNCTION, read_file)
            } else {
                Ok(())
            }
        }
        _ => Ok(()),
    }
}

/// Replaces the calls of `AWS::Include` under `key` by the fields of their files. `key` is `Fn::Transform` or
/// `Transform`. Other macros in the section `Transform`, such as `AWS::Serverless-2016-10-31`, stay there.
fn replace_calls(fields: &mut Object, key: &str, read_file: &mut ReadFile<'_>) -> Result<()> {
    let (mut includes, other_macros): (Vec<Value>, Vec<Value>) =
        calls(fields, key).iter().cloned().partition(is_include);
    if includes.is_empty() {
        return Ok(());
    }

    for call in &mut includes {
        if !has_content(call)
            && let Some(content) = read_file(&call["Parameters"]["Location"])?
        {
            call[CONTENT_FIELD] = Value::Object(content);
        }
    }

    // While one file is missing, no file is inserted. The calls go back into the template, with the content that they
    // have so far.
    if !includes.iter().all(has_content) {
        includes.extend(other_macros);
        fields.insert(key.to_owned(), Value::Array(includes));
        return Ok(());
    }

    if other_macros.is_empty() {
        fields.shift_remove(key);
    } else {
        fields.insert(key.to_owned(), Value::Array(other_macros));
    }
    for call in &includes {
        if let Some(file) = call[CONTENT_FIELD].as_object() {
            append_fields(fields, file);
        }
    }
    Ok(())
}

/// Whether the file of a call has been read, in this pass or in the one before.
fn has_content(call: &Value) -> bool {
    call.get(CONTENT_FIELD).is_some()
}

/// Adds the fields of a file at the end of an object, and removes earlier fields of the same names.
fn append_fields(fields: &mut Object, file: &Object) {
    for (name, field) in file {
        fields.shift_remove(name);
        fields.insert(name.clone(), field.clone());
    }
}

fn unusable_file_error(file: &str, problem: &str) -> Error {
    Error::new(Code::InvalidTemplate, format!("the template includes `{file}`, which {problem}")).hint(
        "a file for `AWS::Include` has to be one JSON or YAML object, with long forms such as `Fn::Sub`, \
         and no further includes",
    )
}

fn unknown_location(location: &Value) -> Error {
    let message = format!("the `Location` of `{INCLUDE_MACRO}` is not known before the deploy: {location}");
    Error::new(Code::UnsupportedIntrinsic, message)
        .hint("build it from parameters and mappings, or use the `s3ObjectUrl` of an `Asset`")
}

/// Parses an included file as JSON, or else as YAML. The error is the message of the YAML parser.
fn parse_included_file(file: &[u8]) -> Result<Map<String, Value>, String> {
    if let Ok(object) = serde_json::from_slice(file) {
        return Ok(object);
    }
    let options = serde_saphyr::options! {
        // The definition of an API may use one YAML anchor in each of its operations, so it can have many aliases for
        // few anchors.
        budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false },
        leading_zero_numbers_as_strings: true,
        // The parser would otherwise drop the tag of a short form such as `!Sub`, and leave its argument as a plain
        // value.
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
        let found = include_assets(template.as_bytes(), &[manifest], &documents.into_iter().collect())?;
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
        for (call, file, code, part) in [
            (call(), "- a", Code::InvalidTemplate, "asset.abc.yaml"),
            (call(), "a: !Sub b", Code::InvalidTemplate, "!Sub"),
            (call(), "a: [", Code::InvalidTemplate, "asset.abc.yaml"),
        ] {
            let error = included(&json!({"Fn::Transform": call}), Some(file)).unwrap_err();
            assert_eq!(error.code(), code, "{file}");
            assert!(error.message().contains(part), "{error}");
        }
    }

    fn in_bucket(key: &str) -> Value {
        json!({"Name": "AWS::Include", "Parameters": {"Location": format!("s3://mine/{key}")}})
    }

    /// Includes `file`, which is at `s3://mine/part`. Returns the template, or the keys that are missing.
    fn downloaded(template: &Value, file: &str) -> Result<Value> {
        let document = parse_if_including(template.to_string().as_bytes()).unwrap();
        let downloads = BTreeMap::from([("s3://mine/part".to_owned(), file.as_bytes().to_vec())]);

        Ok(match include_downloads(document, &downloads, crate::json::scalar)? {
            Included::Template(template) => serde_json::from_slice(&template).unwrap(),
            Included::Missing(urls) => urls.into_iter().map(|url| url.key).collect(),
        })
    }

    #[test]
    fn a_file_from_a_bucket_is_included_at_any_level() {
        let part = in_bucket("part");
        for (template, expected) in [
            (json!({"R": {"Fn::Transform": part, "b": 2}}), json!({"R": {"b": 2, "a": 1}})),
            (json!({"Fn::Transform": part}), json!({"a": 1})),
            (json!({"Transform": part, "a": 0}), json!({"a": 1})),
            (json!({"Transform": [part, "Mine"]}), json!({"Transform": ["Mine"], "a": 1})),
            (json!({"Transform": [part, in_bucket("v1/a+b")]}), json!(["v1/a+b"])),
        ] {
            assert_eq!(downloaded(&template, "a: 1").unwrap(), expected, "{template}");
        }
    }

    #[test]
    fn the_later_file_wins_wherever_it_comes_from() {
        for (list, winner) in
            [([call(), in_bucket("part")], "bucket"), ([in_bucket("part"), call()], "asset")]
        {
            let with_asset = included(&json!({"Fn::Transform": list}), Some("a: asset")).unwrap();
            assert_eq!(downloaded(&with_asset, "a: bucket").unwrap(), json!({"a": winner}));
        }
    }

    #[test]
    fn a_wrong_location_or_download_is_refused_without_its_content() {
        let endless = json!({"Fn::Transform": in_bucket("part")}).to_string();
        for (call, file, code) in [
            (json!({"Name": "AWS::Include"}), "a: 1", Code::UnsupportedIntrinsic),
            (in_bucket(""), "a: 1", Code::InvalidTemplate),
            (in_bucket("part"), "hunter2", Code::InvalidTemplate),
            (in_bucket("part"), endless.as_str(), Code::InvalidTemplate),
        ] {
            let error = downloaded(&json!({"Fn::Transform": call}), file).unwrap_err();
            assert_eq!(error.code(), code, "{error}");
            assert!(!error.message().contains(file), "{error}");
        }
    }
}
