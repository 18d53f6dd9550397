//! This module finds the templates of nested stacks in an assembly (requirement A32).

use indexmap::IndexMap;
use serde_json::Value;

use crate::assembly::archive::path::resolve;
use crate::assembly::manifests::asset_manifest::AssetManifest;
use crate::error::Result;
use crate::json::strings;
use crate::state::tree::NESTED;

/// The template of a nested stack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NestedTemplate {
    /// The canonical path of the template, or its URL if it was downloaded from S3.
    pub file: String,
    pub template: Vec<u8>,
}

/// Finds the templates of the stacks that are nested directly in `template`. Returns their canonical paths by
/// logical id.
///
/// The path is in the metadata `aws:asset:path`, which the CDK writes. Without this metadata, the template is
/// the file that an asset manifest publishes under the key in `TemplateURL`. If neither leads to a file, the
/// result lacks the stack.
///
/// `folder` is the folder of the root stack's template, also if `template` belongs to a nested stack. Fails
/// with `UnsafeAssemblyPath`.
pub(crate) fn nested_template_paths(
    template: &[u8],
    folder: &str,
    manifests: &[AssetManifest],
) -> Result<IndexMap<String, String>> {
    let mut paths = IndexMap::new();
    // Whoever parses the template later reports what is wrong with it.
    let Ok(template) = serde_json::from_slice::<Value>(template) else { return Ok(paths) };
    for (logical_id, resource) in template["Resources"].as_object().into_iter().flatten() {
        if resource["Type"] != NESTED {
            continue;
        }
        let file = match resource["Metadata"]["aws:asset:path"].as_str() {
            Some(path) => Some(resolve(folder, path)?),
            None => file_published_at(&resource["Properties"]["TemplateURL"], manifests),
        };
        if let Some(file) = file {
            paths.insert(logical_id.clone(), file);
        }
    }
    Ok(paths)
}

/// Finds the file that an asset manifest publishes under the key at the end of `url`.
pub(super) fn file_published_at(url: &Value, manifests: &[AssetManifest]) -> Option<String> {
    // The URL may be an expression such as `Fn::Join`, so each string in it is tried.
    let texts: Vec<&str> = strings(url).collect();
    for file in manifests.iter().flat_map(|manifest| manifest.files.values()) {
        for destination in file.destinations.values() {
            if texts.iter().any(|text| ends_with_key(text, &destination.key)) {
                return file.path().map(str::to_owned);
            }
        }
    }
    None
}

/// Whether a text ends with a slash and an object key.
fn ends_with_key(text: &str, key: &str) -> bool {
    text.strip_suffix(key).is_some_and(|before| before.ends_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Code;
    use serde_json::json;

    fn path_of_nested_template(resource: &Value, folder: &str) -> Result<Option<String>> {
        let manifest = json!({"version": "36.0.0", "files": {"t": {
            "source": {"path": "C.nested.template.json", "packaging": "file"},
            "destinations": {"here": {"bucketName": "b", "objectKey": "pre/abc.json"}},
        }}});
        let path = format!("{folder}/S.assets.json");
        let path = path.trim_start_matches('/');
        let manifest = AssetManifest::parse(manifest.to_string().as_bytes(), path).unwrap();
        let mut resource = resource.clone();
        resource["Type"] = json!(NESTED);
        let template = json!({"Resources": {"C": resource, "Q": {"Type": "AWS::SQS::Queue"}}});
        Ok(nested_template_paths(template.to_string().as_bytes(), folder, &[manifest])?.shift_remove("C"))
    }

    #[test]
    fn a32_a_nested_template_is_found_by_its_path_or_else_by_its_key() {
        let url = |url: Value| json!({"Properties": {"TemplateURL": url}});
        let join = json!({"Fn::Join": ["", ["https://s3.", {"Ref": "AWS::URLSuffix"}, "/b/pre/abc.json"]]});
        let mut both = url(join.clone());
        both["Metadata"] = json!({"aws:asset:path": "../X.json"});
        let table = [
            (both, "assembly-A", Some("X.json")),
            (url(join.clone()), "", Some("C.nested.template.json")),
            (url(join), "assembly-A", Some("assembly-A/C.nested.template.json")),
            (
                url(json!({"Fn::Sub": "https://${AWS::Region}/b/pre/abc.json"})),
                "",
                Some("C.nested.template.json"),
            ),
            (url(json!("https://elsewhere/b/other-pre/abc.json")), "", None),
            (url(json!("https://elsewhere/template.json")), "", None),
            (json!({}), "", None),
        ];
        for (resource, folder, expected) in table {
            assert_eq!(
                path_of_nested_template(&resource, folder).unwrap().as_deref(),
                expected,
                "{resource} in `{folder}`"
            );
        }
        let outside = json!({"Metadata": {"aws:asset:path": "../../etc/x"}});
        assert_eq!(path_of_nested_template(&outside, "a").unwrap_err().code(), Code::UnsafeAssemblyPath);
    }
}
