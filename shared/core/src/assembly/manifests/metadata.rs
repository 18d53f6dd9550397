//! Reads the metadata of a stack's artifact: the errors and warnings that constructs have left during synthesis, and
//! the construct path and source position of each resource.
//!
//! The metadata is in the artifact in `manifest.json`, in a file that the artifact names, or in both. It has a list of
//! entries for each construct:
//!
//! ```text
//! {"/Api/Store/Resource": [{"type": "aws:cdk:logicalId", "data": "Store1D2A845B"}]}
//! ```

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::constructs::source_in;
use crate::assembly::fields::{Fields, parse_json};
use crate::error::{Code, Result};

/// A message that a construct left with `Annotations.of(…)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Annotation {
    pub level: Level,
    /// The path of the construct, such as `/Stack/Bucket`.
    pub construct: String,
    pub text: String,
}

/// The severity of an annotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    Warning,
    Error,
}

/// The metadata of a construct or a resource that excludes it from moves.
pub(crate) const DO_NOT_REFACTOR: &str = "aws:cdk:do-not-refactor";

/// The part of a stack's metadata that a deploy needs.
///
/// The construct paths in `annotations` and `legacy_assets` keep their leading `/`. Those in the other fields have
/// none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    pub annotations: Vec<Annotation>,
    /// The tags of the stack as pairs of key and value. CDK 1 wrote them here, before they became a property
    /// of the artifact.
    pub stack_tags: Vec<(String, String)>,
    /// The paths of constructs with an asset of the legacy synthesizer, which writes no asset manifest. cdkd does not
    /// support such assets, and names these paths when it refuses the stack.
    pub legacy_assets: Vec<String>,
    /// The paths of the constructs by the logical ids of their resources. An id can have several paths, because the
    /// metadata also covers the nested stacks, which may use the same id.
    pub paths: BTreeMap<String, BTreeSet<String>>,
    /// Where the app creates each construct, as `file:line:column`, by the path of the construct.
    pub sources: BTreeMap<String, String>,
    /// The paths of the constructs that are marked with `DO_NOT_REFACTOR`.
    pub do_not_refactor: Vec<String>,
}

impl Metadata {
    /// Parses the file that `additionalMetadataFile` of an artifact names. It maps the path of a construct to
    /// a list of entries.
    pub fn parse(bytes: &[u8], path: &str) -> Result<Self> {
        let document = format!("the metadata file `{path}`");
        let value = parse_json(bytes, Code::InvalidAssembly, &document)?;
        Ok(Self::read(&Fields::root(&value, Code::InvalidAssembly, &document)?))
    }

    /// Reads `{construct: [{type, data}]}`. It ignores entries of another form, because other programs may
    /// write them.
    pub(crate) fn read(fields: &Fields<'_>) -> Self {
        let mut metadata = Self::default();
        for (construct, entries) in fields.iter() {
            for entry in entries.as_array().into_iter().flatten() {
                metadata.add_entry(construct, entry);
            }
        }
        metadata
    }

    fn add_entry(&mut self, construct: &str, entry: &Value) {
        let path = construct.trim_start_matches('/');
        let data = entry.get("data");
        match entry["type"].as_str().unwrap_or_default() {
            "aws:cdk:error" => self.add_annotation(Level::Error, construct, data),
            "aws:cdk:warning" => self.add_annotation(Level::Warning, construct, data),
            "aws:cdk:stack-tags" => {
                if let Some(Value::Array(tags)) = data {
                    self.stack_tags.extend(tags.iter().filter_map(read_tag));
                }
            }
            "aws:cdk:creationStack" => self.add_source_position(path, data),
            "aws:cdk:logicalId" => {
                let logical_id = data.and_then(Value::as_str).unwrap_or_default();
                self.paths.entry(logical_id.to_owned()).or_default().insert(path.to_owned());
                self.add_source_position(path, entry.get("trace"));
            }
            "aws:cdk:asset" => self.legacy_assets.push(construct.to_owned()),
            DO_NOT_REFACTOR if data == Some(&Value::Bool(true)) => self.do_not_refactor.push(path.to_owned()),
            _ => {}
        }
    }

    /// Adds the metadata from another document about the same stack. An annotation that is in both is added
    /// once.
    pub fn merge(&mut self, other: Self) {
        for annotation in other.annotations {
            if !self.annotations.contains(&annotation) {
                self.annotations.push(annotation);
            }
        }
        self.stack_tags.extend(other.stack_tags);
        self.legacy_assets.extend(other.legacy_assets);
        for (logical_id, paths) in other.paths {
            self.paths.entry(logical_id).or_default().extend(paths);
        }
        self.sources.extend(other.sources);
        self.do_not_refactor.extend(other.do_not_refactor);
    }

    fn add_source_position(&mut self, path: &str, trace: Option<&Value>) {
        if let Some(source) = trace.and_then(source_in) {
            self.sources.insert(path.to_owned(), source);
        }
    }

    fn add_annotation(&mut self, level: Level, construct: &str, data: Option<&Value>) {
        let text = match data {
            Some(Value::String(text)) => text.clone(),
            Some(other) => other.to_string(),
            None => String::new(),
        };
        self.annotations.push(Annotation { level, construct: construct.to_owned(), text });
    }
}

/// Reads a tag. CDK writes `key` or `Key`, depending on its version.
fn read_tag(item: &Value) -> Option<(String, String)> {
    let key = item.get("key").or_else(|| item.get("Key"))?.as_str()?;
    let value = item.get("value").or_else(|| item.get("Value"))?.as_str()?;
    Some((key.to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn entries_of_unknown_types_or_forms_are_ignored() {
        let file = json!({
            "/S": [
                {"type": "aws:cdk:stack-tags", "data": [{"Key": "a", "Value": "1"}, {"key": "b", "value": "2"}, 7]},
                {"type": "aws:cdk:logicalId", "data": "X"},
            ],
            "/S/A": [{"type": "aws:cdk:error", "data": "no"}, {"type": "aws:cdk:warning", "data": {"why": 1}}],
            "/S/B": [{"type": "aws:cdk:asset", "data": {}}, {"data": 1}, 3],
            "/S/C": "odd",
        });
        let metadata = Metadata::parse(file.to_string().as_bytes(), "S.metadata.json").unwrap();
        assert_eq!(metadata.stack_tags, [("a".into(), "1".into()), ("b".into(), "2".into())]);
        assert_eq!(metadata.legacy_assets, ["/S/B"]);
        let texts: Vec<_> =
            metadata.annotations.iter().map(|note| (note.level, note.text.as_str())).collect();
        assert_eq!(texts, [(Level::Error, "no"), (Level::Warning, "{\"why\":1}")]);
    }

    #[test]
    fn a_logical_id_keeps_its_paths_from_both_documents() {
        let with_path = |path: &str| {
            let file = json!({ path: [{"type": "aws:cdk:logicalId", "data": "Queue"}] });
            Metadata::parse(file.to_string().as_bytes(), "S.metadata.json").unwrap()
        };

        let mut metadata = with_path("/S/Queue");
        metadata.merge(with_path("/S/Inner/Queue"));
        assert_eq!(Vec::from_iter(&metadata.paths["Queue"]), ["S/Inner/Queue", "S/Queue"]);
    }

    #[test]
    fn f5_a_metadata_file_that_does_not_parse_is_named() {
        let error = Metadata::parse(b"{", "S.metadata.json").unwrap_err();
        assert_eq!(error.code(), Code::InvalidAssembly);
        assert!(error.message().contains("`S.metadata.json`"), "{error}");
    }
}
