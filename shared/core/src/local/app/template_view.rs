//! Evaluates `Ref`, `Fn::GetAtt`, `Fn::ImportValue` and `Fn::GetStackOutput` for one template of the app, and follows
//! them into the other templates. Start with [`TemplateView`].

use serde_json::Value;

use super::{App, Evaluation, MARKER_PREFIX, References};
use crate::address::ResourceAddress;
use crate::assembly::manifests::resource::DeclaredTemplate;
use crate::error::Result;
use crate::name::ExportName;
use crate::stack_plan::Recorded;
use crate::template::partial::unknown;
use crate::template::{Imports, OutputRead, Resources};
use crate::value::Node;

/// The resources and the other stacks as one template sees them.
pub(super) struct TemplateView<'v, 'a> {
    pub(super) app: &'v App<'a>,
    pub(super) position: usize,
}

impl TemplateView<'_, '_> {
    fn template(&self) -> &DeclaredTemplate {
        &self.app.templates[self.position]
    }

    fn record(&self) -> Option<Recorded<'_>> {
        self.app.facts.records.get(&self.template().path).map(Recorded)
    }

    /// Evaluates an export in the stack of the app that has it. Returns `None` unless exactly one output has that export name.
    fn evaluate_export(&self, export: &ExportName) -> Option<Node> {
        let region = self.app.region(self.position);
        let owners = self
            .app
            .positions_in_region(region)
            .flat_map(|position| self.app.outputs_exported_as(position, export));
        let (position, name) = only_item(owners)?;
        self.app.output(position, name)
    }

    /// Evaluates an `Fn::GetStackOutput` in the stack of the app that has the output.
    fn evaluate_output_read(&self, read: &OutputRead) -> Option<Node> {
        // If the region of this stack is not known, the region of the read may be made up, and all regions are searched.
        let is_region_known = self.app.region(self.position).is_some();
        let region = if is_region_known { Some(read.source.region.as_str()) } else { None };

        let source_stacks = self.app.positions_in_region(region).filter(|position| {
            let template = &self.app.templates[*position];
            template.path.is_root() && template.stack == read.source.stack.as_str()
        });
        let position = only_item(source_stacks)?;
        self.app.output(position, &read.output)
    }
}

impl Resources for TemplateView<'_, '_> {
    fn reference(&self, address: &ResourceAddress) -> Node {
        match self.app.references {
            References::Symbolic | References::Described => {
                Node::text(format!("{MARKER_PREFIX}{} {address}", self.position))
            }
            References::Recorded => match self.record() {
                Some(record) => record.reference(address),
                None => unknown(),
            },
        }
    }

    fn attribute(&self, address: &ResourceAddress, name: &str) -> Result<Node> {
        // An attribute `Outputs.X` of a nested stack is evaluated from the template of that stack.
        let nested_position = self.app.find_in_same_stack(self.position, &self.template().path.join(address));
        if let Some(nested_position) = nested_position
            && let Some(output) = name.strip_prefix("Outputs.")
        {
            return Ok(self.app.output(nested_position, output).unwrap_or_else(unknown));
        }
        match self.app.references {
            // Only the resource matters, so every attribute gives the same marker as a `Ref`.
            References::Symbolic => Ok(self.reference(address)),
            References::Described => {
                Ok(Node::text(format!("{MARKER_PREFIX}{} {address}.{name}", self.position)))
            }
            References::Recorded => match self.record() {
                Some(record) => record.attribute(address, name),
                None => Ok(unknown()),
            },
        }
    }
}

/// With `References::Recorded`, imports and outputs of other stacks stay unknown. Only the last deploy of the other
/// stack says what it exports, and `DeploymentFacts::records` does not have that stack.
impl Imports for TemplateView<'_, '_> {
    fn import(&self, export: &ExportName) -> Result<Node> {
        Ok(match self.app.references {
            References::Symbolic => self.evaluate_export(export).unwrap_or_else(unknown),
            References::Described => Node::text(format!("(export {export})")),
            References::Recorded => unknown(),
        })
    }

    fn output(&self, read: &OutputRead) -> Result<Node> {
        Ok(match self.app.references {
            References::Symbolic => self.evaluate_output_read(read).unwrap_or_else(unknown),
            References::Described => Node::text(format!("({read})")),
            References::Recorded => unknown(),
        })
    }
}

impl<'a> App<'a> {
    /// Returns the positions of the templates that may be deployed in a region. An unknown region matches all others.
    fn positions_in_region(&self, region: Option<&str>) -> impl Iterator<Item = usize> {
        (0..self.templates.len()).filter(move |position| match (region, self.region(*position)) {
            (Some(wanted), Some(own)) => wanted == own,
            _ => true,
        })
    }

    /// Evaluates an output. Returns `None` if the template lacks it, or if it depends on itself.
    fn output(&self, position: usize, name: &str) -> Option<Node> {
        let value = self.templates[position].document["Outputs"][name].get("Value")?;
        let evaluation = Evaluation { position, output_name: name.to_owned() };
        self.unless_circular(&evaluation, || self.evaluate(position, value))
    }

    /// Returns the outputs of a template that are exported under this name, each with the template's position.
    fn outputs_exported_as(&self, position: usize, export: &ExportName) -> Vec<(usize, &'a str)> {
        let Some(outputs) = self.templates[position].document["Outputs"].as_object() else {
            return Vec::new();
        };

        let mut exported = Vec::new();
        for (output_name, output) in outputs {
            let has_export_name = match &output["Export"]["Name"] {
                Value::Null => false,
                Value::String(name) => name == export,
                computed => self.evaluate(position, computed).as_plain() == Some(export),
            };
            if has_export_name {
                exported.push((position, output_name.as_str()));
            }
        }
        exported
    }
}

/// Returns the item if there is exactly one.
fn only_item<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    let first = items.next()?;
    items.next().is_none().then_some(first)
}
