//! Traces the value of an export to the resources that it comes from, through nested stacks and imports (requirement E48).

use std::cell::RefCell;

use serde_json::{Value, json};

use super::Recorded;
use super::identity::physical_resources;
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
use crate::state::{Provenance, Provenances, Record, ResourceState};
use crate::template::{Imports, OutputRead, Resources, StackTree, ValueSources};
use crate::value::Node;

/// Returns what tells a physical resource from all others of its region. It stays the same when the resource moves.
pub fn fingerprint(state: &ResourceState) -> String {
    let own = [state.type_name().as_str(), state.id().as_str()];
    digest(&if schema::is_custom(state.type_name()) {
        // Many handlers give all their resources the same physical id.
        json!([own, state.properties()["ServiceToken"]])
    } else {
        physical_resources(ResourceAddress::detached(), state)
            .first()
            .map_or_else(|| json!(own), |physical| json!([physical.identity.kind, physical.identity.name]))
    })
}

/// Something from which an expression gets a value. Reads with `Fn::GetStackOutput` are weak, and so are not traced.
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
    pub fn origins(self, path: &StackPath, listing: &OutputEntries) -> Provenances {
        let exports = listing.entries.iter().filter(|(_, state)| state.export);
        let traced = exports.filter_map(|(name, state)| {
            let mut provenance =
                Provenance { value: Some(digest(&state.value.stored().ok()?)), ..Provenance::default() };
            let (used, value) = self.watch(None, |known| self.tree.output_value(path, &state.output, known));
            // A nested stack is evaluated with all of its parameters, also with those that the output does not use.
            let matters = |source: &ValueOrigin| {
                self.tree.stacks().nth(1).is_none()
                    || self.watch(Some(source), |known| self.tree.output_value(path, &state.output, known)).1
                        != value
            };
            for (source, given) in used.iter().filter(|(source, _)| matters(source)) {
                self.add(source, given, &mut provenance);
            }
            Some((name.clone(), vec![provenance]))
        });
        traced.collect()
    }

    /// Adds a source of a value. An attribute that repeats what its resource was given also comes from there.
    fn add(self, source: &ValueOrigin, value: &Value, provenance: &mut Provenance) {
        match source {
            ValueOrigin::Import(_) if !Safeguard::TraceImports.is_on() => {}
            ValueOrigin::Import(export) => {
                let passed = self.imports.provenance(export).unwrap_or_else(|| Provenance::unknown(None));
                provenance.is_partial |= passed.is_partial;
                provenance.resources.extend(passed.resources);
            }
            ValueOrigin::Resource(id) => {
                let Some(state) = self.record.view(id) else { return };
                provenance.resources.insert(fingerprint(state), Vec::new());
                let is_own_name =
                    |text: &str| !schema::is_custom(state.type_name()) && state.id().contains(text);
                let repeats = |given: &Value| {
                    texts(given).any(|given| {
                        !is_own_name(given) && texts(value).any(|text| contains_name(text, given))
                    })
                };
                // The recursion ends, because resources do not depend on each other in a circle.
                let (used, _) = self.watch(None, |known| self.tree.properties(id, known));
                for (source, given) in used.iter().filter(|(_, given)| repeats(given)) {
                    self.add(source, given, provenance);
                }
            }
        }
    }

    /// Evaluates something without a hidden source. Returns the sources that it has used with their values, and the result.
    fn watch(
        self,
        hidden: Option<&ValueOrigin>,
        evaluate: impl FnOnce(ValueSources<'_>) -> Result<Node>,
    ) -> (Vec<(ValueOrigin, Value)>, Option<Node>) {
        let watcher = Watcher { tracer: self, hidden, used: RefCell::default() };
        let result = evaluate(ValueSources { resources: &watcher, imports: &watcher }).ok();
        (watcher.used.into_inner(), result)
    }
}

/// Returns a text, or the texts in a list.
fn texts(value: &Value) -> impl Iterator<Item = &str> {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().filter_map(Value::as_str)
}

struct Watcher<'w> {
    tracer: Tracer<'w>,
    hidden: Option<&'w ValueOrigin>,
    used: RefCell<Vec<(ValueOrigin, Value)>>,
}

impl Watcher<'_> {
    fn pass(&self, source: ValueOrigin, value: Node) -> Node {
        if self.hidden == Some(&source) {
            return pending(ResourceAddress::detached(), None);
        }
        let used = (source, value.preview());
        let mut all = self.used.borrow_mut();
        if !all.contains(&used) {
            all.push(used);
        }
        value
    }
}

impl Resources for Watcher<'_> {
    fn reference(&self, address: &ResourceAddress) -> Node {
        self.pass(ValueOrigin::Resource(address.to_owned()), Recorded(self.tracer.record).reference(address))
    }

    fn attribute(&self, address: &ResourceAddress, name: &str) -> Result<Node> {
        let value = Recorded(self.tracer.record).attribute(address, name)?;
        Ok(self.pass(ValueOrigin::Resource(address.to_owned()), value))
    }
}

impl Imports for Watcher<'_> {
    fn import(&self, export: &ExportName) -> Result<Node> {
        Ok(self.pass(ValueOrigin::Import(export.to_owned()), self.tracer.imports.import(export)?))
    }

    fn output(&self, read: &OutputRead) -> Result<Node> {
        self.tracer.imports.output(read)
    }
}
