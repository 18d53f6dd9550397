//! Compares the state record of a stack with the template of its last successful deploy. Start at
//! [`describe_difference`].

use serde_json::{Map, Value};

use crate::address::ResourceAddress;
use crate::name::ExportName;
use crate::revision::required_resources;
use crate::state::{Record, ResourceState, Taint};

/// Describes the first difference between the record and the template of the last successful deploy:
///
/// - The record has a resource or an export that the template lacks.
/// - A later deploy has replaced a resource, and has not finished.
/// - The template has a resource that the record lacks.
///
/// The template is not evaluated, so a difference that a condition or a transform may explain is accepted. So is a
/// resource that the last successful deploy has yet to delete (`is_left_over`). `was_deployed` says whether that deploy
/// is known to have had a resource at an address.
pub(super) fn describe_difference(
    record: &Record,
    template: &Value,
    is_left_over: impl Fn(&ResourceAddress) -> bool,
    was_deployed: impl Fn(&ResourceAddress, &ResourceState) -> bool,
) -> Option<String> {
    let has_transform = template.get("Transform").is_some();
    if !has_transform {
        for (address, state) in record.resource_states() {
            let is_declared = template["Resources"][address.as_str()]["Type"] == state.type_name();
            if !is_declared && !is_left_over(address) {
                return Some(format!(
                    "a failed or unfinished deploy left `{address}` in the stack. CloudFormation would get the \
                     template of the last successful deploy, which does not have this resource"
                ));
            }
        }
    }

    for (address, pending_delete) in record.pending_resources() {
        // A *pending delete* is an old physical resource that waits for the clean-up. If a live resource has the same
        // address, it has replaced the old one, unless a rollback has brought the deployed one back. A tainted resource
        // is what a failed create has left.
        let is_new = record.view(address).is_some_and(|live| !was_deployed(address, live));
        let was_replaced = is_new && Taint::from_state(pending_delete).is_none();
        // The list of leftovers has one address, such as `Queue#`, for all pending deletes of a resource.
        if was_replaced && !is_left_over(&address.all_pending_deletes()) {
            return Some(format!("a failed or unfinished deploy replaced `{address}`"));
        }
    }

    if let Some(address) = required_resources(template).find(|address| record.view(address).is_none()) {
        return Some(format!(
            "`{address}` has left the stack since the last successful deploy. CloudFormation would get the \
             template of that deploy, and create the resource again"
        ));
    }

    if has_transform { None } else { describe_undeclared_exports(record, template) }
}

/// Describes the exports that are in the record but not in the template, if there are any.
fn describe_undeclared_exports(record: &Record, template: &Value) -> Option<String> {
    let outputs = template["Outputs"].as_object().into_iter().flat_map(Map::values);
    let declared_export_names: Vec<&Value> =
        outputs.filter_map(|output| output.get("Export")?.get("Name")).collect();
    let recorded_exports = record.exported_names();
    let unlisted: Vec<&ExportName> = recorded_exports
        .iter()
        .filter(|export| declared_export_names.iter().all(|name| name != export))
        .collect();

    // An export name that is an expression, such as `Fn::Sub`, cannot be compared. Each such name may account for one
    // recorded export that was not found in the template.
    let computed_count = declared_export_names.iter().filter(|name| !name.is_string()).count();
    if unlisted.len() <= computed_count {
        return None;
    }

    let unlisted: Vec<String> = unlisted.iter().map(|name| format!("`{name}`")).collect();
    Some(format!(
        "the stack has exports that the template of its last successful deploy lacks. CloudFormation \
         would remove some of these: {}",
        unlisted.join(", ")
    ))
}
