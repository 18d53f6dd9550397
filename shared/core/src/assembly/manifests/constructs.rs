//! Finds the construct behind each resource of a stack, so that plans and errors can name it as the app does.
//!
//! For example, the resource `Store1D2A845B` has the construct path `Api/Store`, which the app creates at `lib/api.ts:12:5`.

use crate::address::{ResourceAddress, StackPath};
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::metadata::Metadata;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Construct {
    /// The path as people know it, such as `Dev/Api/Reports/Store`.
    pub path: String,
    /// Where the app creates the construct, as `file:line:column`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
}

/// Returns the construct path in the `Metadata` of a resource.
pub(crate) fn path_in(metadata: &Value) -> Option<&str> {
    metadata["aws:cdk:path"].as_str()
}

/// Removes `/Resource` and `/Default` from the end of a path. CDK gives these names to the main resource of a
/// construct, so `Api/Store/Resource` becomes `Api/Store`.
pub fn without_default_child(path: &str) -> &str {
    let path = path.strip_suffix("/Resource").unwrap_or(path);
    path.strip_suffix("/Default").unwrap_or(path)
}

/// Returns `file:line:column` of the first frame of a stack trace that belongs to the app, and not to a library or the runtime.
pub(super) fn source_in(trace: &Value) -> Option<String> {
    const NOT_OF_APP: [&str; 3] = ["node_modules", "node:", "jsii-"];

    for frame in trace.as_array()?.iter().filter_map(Value::as_str) {
        // A frame is either `function (file:line:column)` or only `file:line:column`.
        let position = match frame.strip_suffix(')').and_then(|frame| frame.split_once(" (")) {
            Some((_, position)) => position,
            None => frame,
        };
        let has_line = position.contains(':') && position.ends_with(|last: char| last.is_ascii_digit());
        if has_line && !NOT_OF_APP.iter().any(|part| position.contains(part)) {
            return Some(position.to_owned());
        }
    }
    None
}

/// Returns the constructs by the addresses of their resources. A resource without a known construct path is left out.
///
/// `templates` are those of a stack and its nested stacks. `metadata` is from the stack's artifact in the assembly, and
/// is not the `Metadata` section of a template.
pub(crate) fn in_stack<'t>(
    templates: impl Iterator<Item = (&'t StackPath, &'t [u8])>,
    metadata: &Metadata,
) -> BTreeMap<ResourceAddress, Construct> {
    let mut constructs = BTreeMap::new();
    for (stack_path, template) in templates {
        let template: Value = serde_json::from_slice(template).unwrap_or_default();
        for (logical_id, resource) in template["Resources"].as_object().into_iter().flatten() {
            // The template has no paths if the app was synthesized with `--no-path-metadata`.
            let path = path_in(&resource["Metadata"]).or_else(|| unique_path(metadata, logical_id));
            let Some(path) = path else { continue };
            let short_path = without_default_child(path);

            // The source position may be recorded for `Api/Store/Resource`, or only for `Api/Store`.
            let source = metadata.sources.get(path).or_else(|| metadata.sources.get(short_path)).cloned();
            constructs.insert(stack_path.join(logical_id), Construct { path: short_path.to_owned(), source });
        }
    }
    constructs
}

/// Returns the construct path that the stack's metadata lists for a logical id, unless it lists several. Nested stacks may have the same
/// logical ids, and the metadata does not tell them apart.
fn unique_path<'m>(metadata: &'m Metadata, logical_id: &str) -> Option<&'m str> {
    let paths = metadata.paths.get(logical_id)?;
    if paths.len() == 1 { paths.first().map(String::as_str) } else { None }
}

/// Returns the addresses of the resources that the app excludes from moves with `aws:cdk:do-not-refactor`.
pub(crate) fn excluded_from_moves(
    constructs: &BTreeMap<ResourceAddress, Construct>,
    metadata: &Metadata,
) -> Vec<ResourceAddress> {
    let mut excluded = Vec::new();
    for (address, Construct { path, .. }) in constructs {
        if metadata.do_not_refactor.iter().any(|marked_path| is_covered_by_mark(path, marked_path)) {
            excluded.push(address.clone());
        }
    }
    excluded
}

/// Whether a mark on the construct at `marked_path` applies to a resource. For example, the resource with the path
/// `Api/Store` is covered by a mark on `Api/Store/Resource`, on `Api/Store`, or on `Api`.
fn is_covered_by_mark(resource_path: &str, marked_path: &str) -> bool {
    let is_same_construct = without_default_child(marked_path) == resource_path;
    let is_below = resource_path.strip_prefix(marked_path).is_some_and(|rest| rest.starts_with('/'));
    is_same_construct || is_below
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_resource_is_known_by_its_path_and_the_line_of_the_app() {
        let trace = [
            "new Table (/app/node_modules/aws-cdk-lib/table.js:1:9)",
            "...aws-cdk-lib...",
            "new Api (/app (2)/api.ts:21:5)",
        ];
        let metadata = json!({
            "/Dev/Api/Store": [{"type": "aws:cdk:creationStack", "data": trace}],
            "/Dev/Api/Jobs/Resource": [{"type": "aws:cdk:logicalId", "data": "Jobs"}],
            "/Dev/Api/A": [{"type": "aws:cdk:logicalId", "data": "Twice"}],
            "/Dev/Api/B": [{"type": "aws:cdk:logicalId", "data": "Twice"}],
        });
        let metadata = Metadata::parse(metadata.to_string().as_bytes(), "metadata.json").unwrap();
        let store = json!({"Metadata": {"aws:cdk:path": "Dev/Api/Store/Resource"}});
        let template = json!({"Resources": {"Store": store, "Jobs": {}, "Twice": {}}}).to_string();
        assert_eq!(
            json!(in_stack([(&"Inner".into(), template.as_bytes())].into_iter(), &metadata)),
            json!({"Inner~Jobs": {"path": "Dev/Api/Jobs"}, "Inner~Store": {"path": "Dev/Api/Store", "source": "/app (2)/api.ts:21:5"}})
        );
    }
}
