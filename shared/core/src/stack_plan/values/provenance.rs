//! Traces the value of an export to the resources that it comes from, through nested stacks and imports (requirement E48).
//!
//! The result is called its *provenance*, and is stored with the export. It lets cdkd refuse the delete of a resource whose ARN
//! another stack uses. The trace evaluates the output's expression, and watches which values it asks for.

use std::cell::RefCell;

use serde_json::{Value, json};

use super::recorded::pending;
use crate::address::{ResourceAddress, StackPath};
use crate::error::Result;
use crate::name::ExportName;
use crate::references::contains_name;
use crate::references::exports::OutputEntries;
use crate::references::extract::digest;
use crate::references::imported::Imported;
use crate::safeguard::Safeguard;
use crate::schema;
use crate::stack_plan::Recorded;
use crate::stack_plan::identity::physical_resources;
use crate::state::{Provenance, Provenances, Record, ResourceState};
use crate::template::{Imports, OutputRead, Resources, StackTree, ValueSources};
use crate::value::Node;

/// Returns a digest that identifies a physical resource in its region. It stays the same when the resource moves.
pub fn fingerprint(state: &ResourceState) -> String {
    let type_and_id = [state.type_name().as_str(), state.id().as_str()];

    // Many handlers give all their resources the same physical id.
    if schema::is_custom(state.type_name()) {
        return digest(&json!([type_and_id, state.properties()["ServiceToken"]]));
    }

    let physical_resources = physical_resources(ResourceAddress::detached(), state);
    match physical_resources.first() {
        Some(physical) => digest(&json!([physical.identity.kind, physical.identity.name])),
        None => digest(&json!(type_and_id)),
    }
}

/// A source of the values in an expression. `Fn::GetStackOutput` does not protect the resources that it reads, and so is not
/// traced.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ValueOrigin {
    Resource(ResourceAddress),
    Import(ExportName),
}

/// Traces values in a stack tree whose resources exist.
#[derive(Clone, Copy)]
pub(crate) struct Tracer<'d> {
    pub tree: &'d StackTree<'d>,
    pub record: &'d Record,
    pub imports: &'d Imported,
}

impl Tracer<'_> {
    /// Returns where the exports of the stack at a path come from.
    pub fn origins(self, path: &StackPath, outputs: &OutputEntries) -> Provenances {
        let mut origins = Provenances::new();

        for (name, entry) in outputs.entries.iter().filter(|(_, entry)| entry.export) {
            let Ok(stored) = entry.value.stored() else { continue };

            let mut provenance = Provenance { value: Some(digest(&stored)), ..Provenance::default() };
            for (source, value) in
                self.sources_of(|value_sources| self.tree.output_value(path, &entry.output, value_sources))
            {
                self.add_to_provenance(&source, &value, &mut provenance);
            }
            origins.insert(name.clone(), vec![provenance]);
        }
        origins
    }

    /// Returns the resources and imports on which the result of an expression depends, with their values.
    fn sources_of(self, evaluate: impl Fn(ValueSources<'_>) -> Result<Node>) -> Vec<(ValueOrigin, Value)> {
        let (mut sources, result) = self.evaluate_watching(None, &evaluate);

        // A nested stack evaluates all of its parameters, even those that the expression does not use. So a source is kept only
        // if hiding it changes the result.
        let has_nested_stacks = self.tree.stacks().nth(1).is_some();
        if has_nested_stacks {
            sources.retain(|(source, _)| {
                let (_, result_without_source) = self.evaluate_watching(Some(source), &evaluate);
                result_without_source != result
            });
        }
        sources
    }

    /// Adds the source of `value` to a provenance. If an attribute repeats an input of its resource, the source of that input is
    /// added too.
    fn add_to_provenance(self, source: &ValueOrigin, value: &Value, provenance: &mut Provenance) {
        match source {
            ValueOrigin::Import(_) if !Safeguard::TraceImports.is_on() => {}

            // An import passes on the resources that its producer has recorded for the export.
            ValueOrigin::Import(export) => {
                let imported_provenance =
                    self.imports.provenance(export).unwrap_or_else(|| Provenance::unknown(None));
                provenance.is_partial |= imported_provenance.is_partial;
                provenance.resources.extend(imported_provenance.resources);
            }
            ValueOrigin::Resource(id) => {
                let Some(state) = self.record.view(id) else { return };

                // The list has the stacks through which the value has come. It is empty for a resource of this stack.
                provenance.resources.insert(fingerprint(state), Vec::new());

                // The recursion ends, because resources do not depend on each other in a cycle.
                let (used_inputs, _) =
                    self.evaluate_watching(None, |value_sources| self.tree.properties(id, value_sources));
                for (source, input) in
                    used_inputs.iter().filter(|(_, input)| repeats_input(state, value, input))
                {
                    self.add_to_provenance(source, input, provenance);
                }
            }
        }
    }

    /// Runs `evaluate`, with the `hidden` source as unknown. Returns the sources that were used with their values, and the
    /// result.
    fn evaluate_watching(
        self,
        hidden: Option<&ValueOrigin>,
        evaluate: impl FnOnce(ValueSources<'_>) -> Result<Node>,
    ) -> (Vec<(ValueOrigin, Value)>, Option<Node>) {
        let watcher = Watcher { tracer: self, hidden, used: RefCell::default() };
        let result = evaluate(ValueSources { resources: &watcher, imports: &watcher }).ok();
        (watcher.used.into_inner(), result)
    }
}

/// Whether an attribute of a resource contains a value that the resource was given. Its own name does not count.
fn repeats_input(state: &ResourceState, attribute: &Value, input: &Value) -> bool {
    for input_text in texts(input) {
        let is_own_name = !schema::is_custom(state.type_name()) && state.id().contains(input_text);
        if !is_own_name && texts(attribute).any(|attribute_text| contains_name(attribute_text, input_text)) {
            return true;
        }
    }
    false
}

/// Returns a text, or the texts in a list.
fn texts(value: &Value) -> impl Iterator<Item = &str> {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().filter_map(Value::as_str)
}

/// Gives an expression the recorded values, and notes which of them it asks for. The `hidden` one is given as unknown.
struct Watcher<'w> {
    tracer: Tracer<'w>,
    hidden: Option<&'w ValueOrigin>,
    used: RefCell<Vec<(ValueOrigin, Value)>>,
}

impl Watcher<'_> {
    /// Notes the use of a source, and returns the value that the expression gets for it.
    fn note_and_pass(&self, source: ValueOrigin, value: Node) -> Node {
        if self.hidden == Some(&source) {
            return pending(ResourceAddress::detached(), None);
        }
        let source_and_value = (source, value.preview());
        let mut used_so_far = self.used.borrow_mut();
        if !used_so_far.contains(&source_and_value) {
            used_so_far.push(source_and_value);
        }
        value
    }
}

impl Resources for Watcher<'_> {
    fn reference(&self, address: &ResourceAddress) -> Node {
        self.note_and_pass(
            ValueOrigin::Resource(address.to_owned()),
            Recorded(self.tracer.record).reference(address),
        )
    }

    fn attribute(&self, address: &ResourceAddress, name: &str) -> Result<Node> {
        let value = Recorded(self.tracer.record).attribute(address, name)?;
        Ok(self.note_and_pass(ValueOrigin::Resource(address.to_owned()), value))
    }
}

impl Imports for Watcher<'_> {
    fn import(&self, export: &ExportName) -> Result<Node> {
        Ok(self.note_and_pass(ValueOrigin::Import(export.to_owned()), self.tracer.imports.import(export)?))
    }

    fn output(&self, read: &OutputRead) -> Result<Node> {
        self.tracer.imports.output(read)
    }
}
