//! Resolves imports between the stacks of one *tree*: a stack and all stacks that are nested in it (requirement E40).
//!
//! For example, the nested stack `Api` imports `TableArn`, which its sibling `Data` exports. Before the first deploy,
//! no record has that export. So the value is evaluated from the template of `Data`, like an output of a nested stack.
//! In the parent, the resource `Api` also gets a dependency on the resource `Data`.
//!
//! This file extends `StackTree`, which is defined in `tree.rs`.

use indexmap::IndexMap;

use super::{StackTree, ValueSources};
use crate::address::{ResourceAddress, StackPath};
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::name::ExportName;
use crate::template::{Imports, OutputRead, outputs, reads};
use crate::value::Node;

/// An output that a stack of a tree exports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Export {
    /// The exporting stack.
    pub path: StackPath,
    /// The key of the output in the section `Outputs`, which may differ from the name of the export.
    pub output: String,
}

impl StackTree<'_> {
    /// Finds the exports that the stacks of the tree can import from each other. The result is empty for a tree
    /// without nested stacks, because a stack cannot import its own export.
    ///
    /// An export whose name depends on a resource is left out, and `late_names.rs` adds it. A stack whose outputs fail
    /// to evaluate is left out too, and [`StackTree::check`] reports that error.
    pub(super) fn find_exports(&self) -> IndexMap<ExportName, Export> {
        let mut exports = IndexMap::new();
        let has_nested_stacks = self.stacks.len() > 1;
        if !has_nested_stacks {
            return exports;
        }
        for path in self.stacks.keys() {
            let evaluated_outputs = self.scope(path, ValueSources::nothing(), outputs).unwrap_or_default();
            for (output, value) in evaluated_outputs {
                if let Some(name) = value.export_name {
                    exports.insert(name, Export { path: path.clone(), output });
                }
            }
        }
        exports
    }

    /// Returns the export with this name, unless the stack at `path` exports it itself (requirement E40).
    pub(super) fn export_of_other_stack(&self, path: &StackPath, name: &ExportName) -> Option<&Export> {
        self.exports.get(name).filter(|export| export.path != path)
    }

    /// Returns the dependencies that arise from all imports within the tree. Each is a pair `(importer, exporter)` of
    /// resources, and the importer waits for the exporter as if it had a `DependsOn`.
    pub(super) fn dependencies_from_imports(&self) -> Result<Vec<(ResourceAddress, ResourceAddress)>> {
        let mut dependencies = Vec::new();
        if self.exports.is_empty() {
            return Ok(dependencies);
        }
        for (path, stack) in &self.stacks {
            let bound = self.parameters(path, ValueSources::nothing())?;
            let reads = reads(&stack.template, &bound, &stack.conditions, &stack.pseudo)?;
            for (name, locations) in &reads.exports {
                let Some(export) = self.export_of_other_stack(path, name) else { continue };
                dependencies.extend(self.dependencies_of_import(path, locations, export)?);
            }
        }
        Ok(dependencies)
    }

    /// Returns the pairs of importer and exporter for one export, which `importing_stack` imports at `locations`.
    ///
    /// A dependency connects two resources of one template. So both come from the *common stack*, which is the
    /// innermost stack that is or contains the importing and the exporting stack. A stack below the common stack is
    /// represented by the `AWS::CloudFormation::Stack` that leads to it. For the nested stacks `Api` and `Data`:
    ///
    /// - If `Api` imports what `Data` exports, the pair is (`Api`, `Data`).
    /// - If the parent's resource `Function` imports what `Data` exports, the pair is (`Function`, `Data`).
    /// - If `Api` imports the ARN of the parent's resource `Queue`, the pair is (`Api`, `Queue`).
    fn dependencies_of_import(
        &self,
        importing_stack: &StackPath,
        locations: &[TemplateLocation],
        export: &Export,
    ) -> Result<Vec<(ResourceAddress, ResourceAddress)>> {
        let common_stack = innermost_common_stack(importing_stack, &export.path);
        let exporters = match child_towards(&common_stack, &export.path) {
            Some(nested_stack_resource) => vec![nested_stack_resource],
            // The common stack exports the value itself.
            None => self.resources_behind_export(export)?,
        };

        let mut dependencies = Vec::new();
        for location in locations {
            let importer = match (child_towards(&common_stack, importing_stack), &location.logical_id) {
                (Some(nested_stack_resource), _) => nested_stack_resource,
                // A resource of the common stack imports the value.
                (None, Some(logical_id)) => importing_stack.join(logical_id),
                // The import is in an output of the common stack. It needs no dependency, because outputs are
                // evaluated after all resources.
                (None, None) => continue,
            };
            for exporter in &exporters {
                dependencies.push((importer.clone(), exporter.clone()));
            }
        }
        Ok(dependencies)
    }

    /// Returns the addresses of the resources to which an exported output refers.
    fn resources_behind_export(&self, export: &Export) -> Result<Vec<ResourceAddress>> {
        let stack = self.stack(&export.path)?;
        let references = stack.template.output_references(&stack.conditions);
        let ids = references.get(export.output.as_str()).into_iter().flatten();
        Ok(ids.map(|logical_id| export.path.join(logical_id)).collect())
    }

    /// Evaluates an export that another stack of the tree imports.
    fn evaluate_export(&self, export: &Export, sources: ValueSources<'_>) -> Result<Node> {
        let Export { path, output } = export;
        let stack = self.stack(path)?;
        let Some(declaration) = stack.template.outputs.get(output) else {
            return Err(Error::new(Code::InternalError, format!("{} has no output `{output}`", stack.key)));
        };
        // The value of an export may import another export, which calls this function again. A chain of such calls
        // that is longer than the number of exports has visited an export twice.
        let is_cycle = self.import_depth.get() > self.exports.len();
        if is_cycle {
            let message = format!("the value of output `{output}` of {} depends on itself", stack.key);
            let location =
                TemplateLocation::stack(stack.key.stack.as_str()).down("Outputs").down(output.as_str());
            return Err(Error::new(Code::CircularDependency, message)
                .hint("remove one of the `Fn::ImportValue` calls through which it reads its own export")
                .location(&location));
        }
        self.import_depth.set(self.import_depth.get() + 1);
        let value = self.evaluate_output(path, output, &declaration.value, sources);
        self.import_depth.set(self.import_depth.get() - 1);
        value
    }
}

/// Returns the path of the innermost stack that is or contains both stacks, such as `A` for `A~X` and `A~Y`.
fn innermost_common_stack(one: &StackPath, other: &StackPath) -> StackPath {
    let mut common = StackPath::ROOT;
    for (segment, other_segment) in one.segments().zip(other.segments()) {
        if segment != other_segment {
            break;
        }
        common = common.child(&segment);
    }
    common
}

/// Returns the `AWS::CloudFormation::Stack` in the template of `outer` that leads to `inner`, such as `A~X` for `A` and
/// `A~X~Y`. Returns `None` if the two stacks are the same.
fn child_towards(outer: &StackPath, inner: &StackPath) -> Option<ResourceAddress> {
    let child_id = inner.segments().nth(outer.depth())?;
    Some(outer.join(&child_id))
}

/// Answers the imports of the stack at `path`. An export of another stack of the tree is evaluated from the template
/// of that stack. All other imports, and each `Fn::GetStackOutput`, are passed on to `sources`.
pub(super) struct StackImports<'r, 't> {
    pub tree: &'r StackTree<'t>,
    pub path: &'r StackPath,
    pub sources: ValueSources<'r>,
}

impl Imports for StackImports<'_, '_> {
    fn import(&self, export: &ExportName) -> Result<Node> {
        match self.tree.export_of_other_stack(self.path, export) {
            Some(export) => self.tree.evaluate_export(export, self.sources),
            None => self.sources.imports.import(export),
        }
    }

    fn output(&self, read: &OutputRead) -> Result<Node> {
        self.sources.imports.output(read)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::tests::{ALL, Fixture, child};
    use super::*;

    /// A stack in which `B` imports what `A` exports. The name of the export contains that of the stack.
    fn siblings(importer: &Value) -> Fixture {
        let name = |stack: &str| json!({"Fn::Sub": format!("${{Stack}}-{stack}")});
        let stack = json!({"Stack": {"Ref": "AWS::StackName"}});
        let parameters = json!({"Stack": {"Type": "String"}});
        Fixture::new(
            json!({
                "Resources": {"B": child(&stack), "A": child(&stack), "Own": {"Properties": {"X": 1}}},
                "Outputs": {"Own": {"Value": {"Ref": "Own"}, "Export": {"Name": "Own"}}},
            }),
            &json!({
                "A": {"template": {
                    "Parameters": parameters, "Resources": {"Queue": {}},
                    "Outputs": {"Q": {"Value": {"Ref": "Queue"}, "Export": {"Name": name("Q")}}},
                }},
                "B": {"template": {
                    "Parameters": parameters,
                    "Resources": {"R": {"Properties": {"P": importer}}},
                    "Outputs": {"R": {"Value": {"Ref": "R"}, "Export": {"Name": name("R")}}},
                }},
            }),
        )
    }

    #[test]
    fn e40_a_nested_stack_imports_what_another_one_of_its_tree_exports() {
        let import = |name: &str| json!({"Fn::ImportValue": {"Fn::Sub": name}});
        // Columns: what `B` imports, its value, what it then reads from outside, and what `B` needs.
        let table = [
            (import("${Stack}-Q"), "id-of-A~Queue", &[][..], &["A"][..]),
            (import("Own"), "id-of-Own", &[], &["Own"]),
            (import("Elsewhere"), "export-Elsewhere", &["Elsewhere"], &[]),
            // Nothing can import its own export.
            (import("${Stack}-R"), "export-Web-R", &["Web-R"], &[]),
        ];
        for (expression, value, outside, needs) in table {
            let fixture = siblings(&expression);
            let tree = fixture.tree().unwrap();
            assert_eq!(tree.check(ValueSources::nothing()), Ok(()));
            assert_eq!(tree.properties(&"B~R".into(), ALL).unwrap().preview(), json!({"P": value}));
            let reads = tree.reads(&"B".into(), ValueSources::nothing()).unwrap();
            assert_eq!(reads.exports.keys().collect::<Vec<_>>(), outside, "{expression}");
            assert_eq!(tree.dependencies().unwrap()["B"], needs, "{expression}");
        }
        assert_eq!(innermost_common_stack(&"A~X~Y".into(), &"A~X".into()), "A~X");
        assert_eq!(innermost_common_stack(&"A~X".into(), &"AB".into()), "");
        assert_eq!(
            (
                child_towards(&StackPath::ROOT, &"A~X".into()).as_deref(),
                child_towards(&"A".into(), &"A~X~Y".into()).as_deref()
            ),
            (Some("A"), Some("A~X"))
        );
        assert_eq!(
            (child_towards(&"A".into(), &"A".into()), child_towards(&StackPath::ROOT, &StackPath::ROOT)),
            (None, None)
        );
    }

    #[test]
    fn e40_exports_that_import_each_other_are_a_cycle() {
        let other = |own: &str, other: &str| {
            json!({"template": {"Resources": {"Q": {}}, "Outputs": {
                "O": {"Value": {"Fn::ImportValue": other}, "Export": {"Name": own}},
            }}})
        };
        let fixture = Fixture::new(
            json!({"Resources": {"A": child(&json!({})), "B": child(&json!({}))}}),
            &json!({"A": other("a", "b"), "B": other("b", "a")}),
        );
        let error = fixture.tree().unwrap().outputs(&"A".into(), ALL).unwrap_err();
        assert_eq!(error.code(), Code::CircularDependency);
    }
}
