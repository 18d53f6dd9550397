//! Evaluates the outputs of the stacks of a tree. Start at [`StackTree::outputs`].
//!
//! If a parent refers to an output of a nested stack, that output is evaluated here. So its value is known as
//! soon as the resources that it depends on exist, even if the nested stack is not completely deployed.

use indexmap::IndexMap;
use serde_json::Value;

use super::{StackTree, ValueSources};
use crate::address::{ResourceAddress, StackPath};
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::state::tree::NESTED;
use crate::template::analysis::check::unknown_until_created;
use crate::template::{OutputValue, Resources, Template, evaluate, is_condition_met, outputs};
use crate::value::Node;

/// The beginning of all attributes of a nested stack.
const OUTPUTS_PREFIX: &str = "Outputs.";

impl StackTree<'_> {
    /// Evaluates the outputs of the stack at a path.
    ///
    /// # Errors
    /// Returns the errors of the expressions, and [`Code::UnrewrittenAssetReference`] for an output that
    /// refers to the old location of an asset.
    pub fn outputs(
        &self,
        path: &StackPath,
        sources: ValueSources<'_>,
    ) -> Result<IndexMap<String, OutputValue>> {
        let outputs = self.scope(path, sources, outputs)?;
        let stack = self.stack(path)?.key.stack.as_str();

        let mut errors = Vec::new();
        for (name, output) in &outputs {
            let location = || output_value_location(stack, name);
            if let Err(error) = self.root.assets.check_references(&output.value, &location) {
                errors.push(error);
            }
        }
        Error::all(errors)?;
        Ok(outputs)
    }

    /// Returns the outputs of a nested stack as the attributes of its resource: `Outputs.X`.
    pub fn attributes(&self, path: &StackPath, sources: ValueSources<'_>) -> Result<IndexMap<String, Node>> {
        let outputs = self.outputs(path, sources)?;
        let attribute_name = |name: String| format!("{OUTPUTS_PREFIX}{name}");
        Ok(outputs.into_iter().map(|(name, output)| (attribute_name(name), output.value)).collect())
    }

    /// Evaluates the attribute `Outputs.X` of the nested stack at a path.
    pub(super) fn output_attribute(
        &self,
        path: &StackPath,
        attribute: &str,
        sources: ValueSources<'_>,
    ) -> Result<Node> {
        let Some(stack) = self.stacks.get(path) else {
            // The tree lacks a nested stack whose condition is false, or whose parent has yet to be passed to `open`.
            // Its outputs count as unknown.
            return Ok(unknown_until_created(&path.address(), Some(attribute)));
        };
        // An attribute without the prefix gets the empty name, and so is reported as a missing output.
        let name = attribute.strip_prefix(OUTPUTS_PREFIX).unwrap_or_default();
        match stack.template.outputs.get(name) {
            Some(output) if is_condition_met(output.condition.as_deref(), &stack.conditions) => {
                self.evaluate_output(path, name, &output.value, sources)
            }
            _ => Err(missing_output(path, &stack.template, attribute)),
        }
    }

    /// Evaluates the output `name` of the stack at a path. The value is unknown if the stack is not open. An output
    /// that does not exist, or whose condition is false, is an error.
    ///
    /// Unlike `outputs`, this evaluates no other output and no export name, and does not check references to assets.
    pub fn output_value(&self, path: &StackPath, name: &str, sources: ValueSources<'_>) -> Result<Node> {
        self.output_attribute(path, &format!("{OUTPUTS_PREFIX}{name}"), sources)
    }

    /// Evaluates `value`, the expression of the output `name`. A number or a boolean becomes text, and a list is an
    /// error.
    pub(super) fn evaluate_output(
        &self,
        path: &StackPath,
        name: &str,
        value: &Value,
        sources: ValueSources<'_>,
    ) -> Result<Node> {
        let stack = self.stack(path)?.key.stack.as_str();
        let location = output_value_location(stack, name);
        let node = self.scope(path, sources, |scope| evaluate(value, scope, &location))?;
        node.scalar_text().map(Node::Text).ok_or_else(|| {
            let message = format!("the value of output `{name}` must be a string");
            Error::new(Code::InvalidTemplate, message).location(&location)
        })
    }
}

/// Returns the place of an output's value, for errors.
fn output_value_location(stack: &str, output: &str) -> TemplateLocation {
    TemplateLocation::stack(stack).down("Outputs").down(output).down("Value")
}

/// Returns the error for an `Fn::GetAtt` of an output that the nested stack at `path` does not have.
fn missing_output(path: &StackPath, template: &Template, attribute: &str) -> Error {
    let logical_id = path.address().logical_id();
    let message = format!("nested stack `{logical_id}` has no attribute `{attribute}`");
    let error = Error::new(Code::UnresolvedReference, message).detail("logicalId", logical_id);
    let names: Vec<String> = template.outputs.keys().map(|name| format!("{OUTPUTS_PREFIX}{name}")).collect();
    error.suggest(attribute, names.iter().map(String::as_str))
}

/// Answers `Ref` and `Fn::GetAtt` in the template of the stack at `path`.
///
/// The template of `Child` asks for `Queue`, and `sources` is asked for `Child~Queue`. If the resource is a nested
/// stack, the tree answers instead: `Ref` is the id of that stack, and `Outputs.X` is evaluated from its template.
pub(super) struct StackResources<'r, 't> {
    pub(super) tree: &'r StackTree<'t>,
    pub(super) path: &'r StackPath,
    pub(super) sources: ValueSources<'r>,
}

impl StackResources<'_, '_> {
    fn is_nested_stack(&self, logical_id: &str) -> bool {
        let Some(stack) = self.tree.stacks.get(self.path) else { return false };
        stack.template.resources.get(logical_id).is_some_and(|resource| resource.type_name == NESTED)
    }
}

impl Resources for StackResources<'_, '_> {
    fn reference(&self, address: &ResourceAddress) -> Node {
        let address_in_tree = self.path.join(address);
        if !self.is_nested_stack(address) {
            return self.sources.resources.reference(&address_in_tree);
        }
        match self.tree.stacks.get(&address_in_tree.nested_stack()) {
            Some(stack) => Node::text(stack.pseudo.stack_id.as_str()),
            // The nested stack has not been opened, so its id is unknown.
            None => unknown_until_created(&address_in_tree, None),
        }
    }

    fn attribute(&self, address: &ResourceAddress, name: &str) -> Result<Node> {
        let address_in_tree = self.path.join(address);
        if self.is_nested_stack(address) {
            self.tree.output_attribute(&address_in_tree.nested_stack(), name, self.sources)
        } else {
            self.sources.resources.attribute(&address_in_tree, name)
        }
    }
}
