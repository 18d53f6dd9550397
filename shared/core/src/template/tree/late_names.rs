//! Links imports to exports with *late names*, which a nested stack builds from a resource of its parent.
//!
//! The GraphQL construct of Amplify does that: a nested stack exports `<id of the API>:Table`, and a sibling imports
//! it. The name is known only once the API exists, but the order of the resources has to be known before.
//!
//! So within the tree, the export is registered under a *pattern*, which has a placeholder for the unknown part:
//! `${Api.ApiId}:Table`. If the argument of an `Fn::ImportValue` has the same pattern, the argument is replaced by the
//! text of the pattern. `exports.rs` then resolves the import like any other import within the tree.

use indexmap::IndexMap;
use serde_json::Value;

use super::exports::Export;
use super::{StackTree, ValueSources};
use crate::address::StackPath;
use crate::error::{Result, TemplateLocation};
use crate::name::ExportName;
use crate::template::intrinsic::import_value;
use crate::template::{Scope, Template, evaluate, is_condition_met};
use crate::value::{Piece, Reason, Text};

impl StackTree<'_> {
    /// Lets the stacks of the tree import each other's exports whose names depend on resources.
    pub(super) fn link_late_names(&mut self) {
        let exports_by_pattern = self.exports_with_unique_patterns();
        if exports_by_pattern.is_empty() {
            return;
        }

        // The exports are registered first, because an import is rewritten only to a pattern that is in `self.exports`.
        self.exports.extend(exports_by_pattern);

        let nested_paths: Vec<StackPath> =
            self.stacks.keys().filter(|path| !path.is_root()).cloned().collect();
        for path in nested_paths {
            // A template that cannot be evaluated stays as it is, and `StackTree::check` reports its error.
            if let Ok(template) = self.template_with_import_patterns(&path) {
                self.stacks[&path].template = std::borrow::Cow::Owned(template);
            }
        }
    }

    /// Returns the exports of nested stacks that have late names, by their patterns.
    fn exports_with_unique_patterns(&self) -> IndexMap<ExportName, Export> {
        let mut exports_by_pattern: IndexMap<ExportName, Vec<Export>> = IndexMap::new();
        for path in self.stacks.keys().filter(|path| !path.is_root()) {
            for (output, name) in self.computed_export_names(path, ValueSources::nothing()) {
                if let Some(pattern) = to_pattern(&name) {
                    exports_by_pattern
                        .entry(pattern)
                        .or_default()
                        .push(Export { path: path.clone(), output });
                }
            }
        }

        // A placeholder names only a resource and an attribute. So if `Fn::Select` takes the first item of a list
        // attribute for one name, and the second item for another name, both names have the same pattern. Such a
        // pattern identifies neither export, and is left out.
        exports_by_pattern.retain(|_, exports| exports.len() == 1);
        exports_by_pattern.into_iter().map(|(pattern, mut exports)| (pattern, exports.remove(0))).collect()
    }

    /// Returns the export names of a stack that are function calls and that evaluate to plain text with `sources`.
    /// Literal names are left out, and so are names that still have an unknown part.
    ///
    /// This has no part in the linking. The caller passes the recorded values of the resources, to learn which late
    /// names a deployed nested stack exports already.
    pub(crate) fn known_computed_export_names(
        &self,
        path: &StackPath,
        sources: ValueSources<'_>,
    ) -> Vec<ExportName> {
        let names = self.computed_export_names(path, sources);
        names.iter().filter_map(|(_, name)| name.as_plain()).map(ExportName::from).collect()
    }

    /// Evaluates each export name of a stack that is a function call, such as an `Fn::Join`. Returns the key of the
    /// output together with the name, which may have unknown parts. An output is skipped if its condition is false, or
    /// if the evaluation fails.
    fn computed_export_names(&self, path: &StackPath, sources: ValueSources<'_>) -> Vec<(String, Text)> {
        let names_in_scope = |scope: &Scope<'_>| {
            let mut names = Vec::new();
            for (output_name, output) in &scope.template.outputs {
                if is_condition_met(output.condition.as_deref(), scope.conditions)
                    && let Some(expression) = &output.export_name
                    && let Some(export_name) = computed_text(expression, scope)
                {
                    names.push((output_name.clone(), export_name));
                }
            }
            Ok(names)
        };
        self.scope(path, sources, names_in_scope).unwrap_or_default()
    }

    /// Returns a copy of a stack's template in which each `Fn::ImportValue` of a late name imports the pattern instead.
    fn template_with_import_patterns(&self, path: &StackPath) -> Result<Template> {
        self.scope(path, ValueSources::nothing(), |scope| {
            let pattern_for = |argument: &Value| self.imported_pattern(path, argument, scope);

            let mut template = scope.template.clone();
            for resource in template.resources.values_mut() {
                rename_imports(&mut resource.properties, &pattern_for);
            }
            for output in template.outputs.values_mut() {
                rename_imports(&mut output.value, &pattern_for);
            }
            Ok(template)
        })
    }

    /// Returns the pattern for the `argument` of an `Fn::ImportValue` in the stack at `path`. Returns `None` unless
    /// another stack of the tree has an export with that pattern.
    fn imported_pattern(&self, path: &StackPath, argument: &Value, scope: &Scope<'_>) -> Option<ExportName> {
        let name = computed_text(argument, scope)?;
        let pattern = to_pattern(&name)?;
        let is_exported = self.export_of_other_stack(path, &pattern).is_some();
        is_exported.then_some(pattern)
    }
}

/// Evaluates a function call to a text. Returns `None` for a literal, and if the evaluation fails.
fn computed_text(expression: &Value, scope: &Scope<'_>) -> Option<Text> {
    if !expression.is_object() {
        return None;
    }
    evaluate(expression, scope, &TemplateLocation::default()).ok()?.scalar_text()
}

/// Returns the pattern of a late name, such as `${Api.ApiId}:Table`.
///
/// Returns `None` if the name is completely known, or has a secret. Also returns `None` if a part waits for something
/// other than a resource, such as an SSM parameter.
fn to_pattern(name: &Text) -> Option<ExportName> {
    // A name without an unknown part needs no pattern.
    name.unknown()?;

    let mut parts = Vec::new();
    for piece in name.pieces() {
        parts.push(match piece {
            Piece::Plain(text) => text.clone(),
            Piece::Unknown(Reason::Pending { address, attribute: None }) => format!("${{{address}}}"),
            Piece::Unknown(Reason::Pending { address, attribute: Some(attribute) }) => {
                format!("${{{address}.{attribute}}}")
            }
            Piece::Unknown(_) | Piece::Secret(_) => return None,
        });
    }
    Some(ExportName::from(parts.concat()))
}

/// Replaces the argument of each `Fn::ImportValue` for which `new_name` returns a name.
fn rename_imports(expression: &mut Value, new_name: &dyn Fn(&Value) -> Option<ExportName>) {
    if let Some(argument) = expression.get_mut(import_value::FUNCTION.name) {
        if let Some(name) = new_name(argument) {
            *argument = name.as_str().into();
        }
        return;
    }

    match expression {
        Value::Array(items) => items.iter_mut().for_each(|item| rename_imports(item, new_name)),
        Value::Object(fields) => fields.values_mut().for_each(|field| rename_imports(field, new_name)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::{ALL, Fixture, child};
    use super::*;

    /// `Model` names an export after `Api`, and `Links` imports one that is named after `imported`.
    fn app(imported: &str) -> Fixture {
        let parameters = json!({"Id": {"Type": "String"}});
        let name = json!({"Fn::Join": [":", [{"Ref": "Id"}, "Table"]]});
        Fixture::new(
            json!({"Resources": {
                "Links": child(&json!({"Id": {"Ref": imported}})), "Model": child(&json!({"Id": {"Ref": "Api"}})),
                "Api": {}, "Other": {},
            }}),
            &json!({
                "Model": {"template": {
                    "Parameters": parameters, "Resources": {"Table": {}},
                    "Outputs": {"Name": {"Value": {"Ref": "Table"}, "Export": {"Name": name}}},
                }},
                "Links": {"template": {
                    "Parameters": parameters,
                    "Resources": {"R": {"Properties": {"P": {"Fn::ImportValue": {"Fn::Sub": "${Id}:Table"}}}}},
                }},
            }),
        )
    }

    #[test]
    fn an_export_that_is_named_after_a_resource_of_the_parent_is_imported_by_a_sibling() {
        let fixture = app("Api");
        let tree = fixture.tree().unwrap();
        assert_eq!(tree.check(ValueSources::nothing()), Ok(()));
        assert_eq!(tree.dependencies().unwrap()["Links"], ["Api", "Model"]);
        assert_eq!(
            tree.properties(&"Links~R".into(), ALL).unwrap().preview(),
            json!({"P": "id-of-Model~Table"})
        );

        let name = |known| tree.outputs(&"Model".into(), known).unwrap()["Name"].export_name.clone();
        assert_eq!((name(ValueSources::nothing()), name(ALL)), (None, Some("id-of-Api:Table".into())));
    }

    #[test]
    fn an_import_that_is_named_after_another_resource_is_refused() {
        let fixture = app("Other");
        let error = fixture.tree().unwrap().check(ValueSources::nothing()).unwrap_err();
        assert!(error.message().contains("known before the deploy"), "{error}");
    }
}
