//! Protects the values that CDK's `crossRegionReferences` has copied to other regions.
//!
//! A custom resource of CDK, the *writer* (`Custom::CrossRegionExportWriter`), stores each such value under a name in
//! the consumer's region. Its property `WriterProps.exports` maps these names to their values. It writes each name only
//! once, and never updates it. If the exported resource were replaced, the consumer would keep the old ARN. So cdkd
//! refuses to delete that resource, and warns if a value changes.
//!
//! `judge` calls `refusals` and `warnings` for the plan. `lifecycle/apply/replacement.rs` calls `check_removal` during the deploy.

use serde_json::Value;

use crate::error::{Code, Error, Result};
use crate::name::ResourceType;
use crate::references::deleted::DeletedResources;
use crate::resource_types::facts;
use crate::stack_plan::{Operation, Plan, Step};
use crate::state::Record;

/// Returns the names and values that a writer has published before its step. There are none for any other type.
pub fn published(step: &Step) -> impl Iterator<Item = (&String, &Value)> {
    let state = step.before.as_ref();
    let exports = state.and_then(|state| exports_in(&step.type_name, state.properties()));
    exports.and_then(Value::as_object).into_iter().flatten()
}

/// Returns the object with the names and values in the properties of a writer. Returns `None` for any other type.
fn exports_in<'v>(type_name: &ResourceType, properties: &'v Value) -> Option<&'v Value> {
    let pointer = facts(type_name).update.regional_exports?;
    properties.pointer(pointer)
}

/// A name that stays published with its present value, whatever the template wants.
struct KeptExport<'p> {
    writer: &'p Step,
    name: &'p str,
    /// The value that the other region has.
    published_value: &'p Value,
    /// The value that the template has now.
    template_value: &'p Value,
}

impl KeptExport<'_> {
    fn has_new_value(&self) -> bool {
        self.template_value != self.published_value
    }

    fn refers_to_any(&self, deleted: &DeletedResources) -> bool {
        deleted.found_in(self.published_value).next().is_some()
    }
}

/// Returns the published names that the template still has. Only the writers that have a step in the plan are looked
/// at.
fn kept_exports(plan: &Plan) -> Vec<KeptExport<'_>> {
    let mut kept = Vec::new();
    for writer in &plan.applies {
        let Some(template_exports) = exports_in(&writer.type_name, &writer.desired) else { continue };
        for (name, published_value) in published(writer) {
            if let Some(template_value) = template_exports.get(name) {
                kept.push(KeptExport { writer, name, published_value, template_value });
            }
        }
    }
    kept
}

/// Refuses to let a step delete a resource whose id or attribute is in a value that stays published. It does not look
/// at the operation, so call it only for a step that deletes or replaces its resource.
///
/// # Errors
/// Returns `StackHasActiveImportsError`.
pub(crate) fn check_removal(plan: &Plan, record: &Record, step: &Step) -> Result<()> {
    let mut exports = kept_exports(plan);

    // Only an export whose value changes, or whose writer depends on this step, can come from the step's resource.
    exports.retain(|export| export.has_new_value() || export.writer.needs.contains(&step.id));
    // A retained resource stays in AWS, so the published value remains valid.
    if exports.is_empty() || step.retains() {
        return Ok(());
    }

    let deleted = DeletedResources::from_steps([step], record);
    let Some(export) = exports.iter().find(|export| export.refers_to_any(&deleted)) else {
        return Ok(());
    };
    let message = format!(
        "{} cannot delete the current `{}`: a stack in another region imports it as `{}`, and CDK never \
         updates a cross-region export",
        plan.key, step.address, export.name
    );
    Err(Error::new(Code::StackHasActiveImportsError, message)
        .hint(
            "to replace the resource, also give its construct another id, so that CDK creates a new export \
         for the new resource",
        )
        .detail("logicalId", step.address.as_str()))
}

/// Returns the error of `check_removal` for each resource that the plan is certain to delete. Possible replacements are checked
/// during the deploy.
pub fn refusals(plan: &Plan, record: &Record) -> Vec<Error> {
    if kept_exports(plan).is_empty() {
        return Vec::new();
    }
    let deleting_steps =
        plan.steps().filter(|step| matches!(step.operation, Operation::Replace | Operation::Delete));
    deleting_steps.filter_map(|step| check_removal(plan, record, step).err()).collect()
}

/// Returns a warning for each new value that will not reach the other region.
pub fn warnings(plan: &Plan) -> impl Iterator<Item = String> {
    let changed_exports = kept_exports(plan).into_iter().filter(KeptExport::has_new_value);
    changed_exports.map(|export| {
        format!(
            "a new value of `{}` does not reach the other region, because CDK never updates a \
             cross-region export; give the exported construct another id to get a new export, which replaces its resource by an empty one",
            export.name
        )
    })
}
