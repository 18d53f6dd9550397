//! Adjusts a patch to the *live model*: the properties that Cloud Control reads from AWS, and to which it applies the
//! patch.

use serde_json::{Value, json};

use super::{is_harmless_to_repeat, pointer, without_unsendable_parts};
use crate::schema::{PropertyPath, TypeSchema, patched_property};
use crate::value::MASK;

/// Whether a patch can only be [completed](complete_patch) with the model that AWS has.
pub fn depends_on_model(schema: &TypeSchema, patch: &[Value]) -> bool {
    let patched_names: Vec<String> = patch.iter().filter_map(patched_property).collect();
    let is_patched = |path: &PropertyPath| patched_names.iter().any(|name| name == path.top());
    let is_required = |path: &PropertyPath| schema.required.iter().any(|name| name == path.top());

    let removes_property = patch.iter().any(|operation| operation["op"] == "remove");
    let sends_create_only_parts = schema.create_only.iter().any(is_patched);
    let omits_required_write_only =
        schema.write_only.iter().any(|path| is_required(path) && !is_patched(path));
    // `complete_patch` has one adjustment for each of these cases.
    removes_property || sends_create_only_parts || omits_required_write_only
}

/// Makes a patch applicable to the `live` model (requirements P21 and P24).
pub fn complete_patch(schema: &TypeSchema, live: &Value, desired: &Value, patch: &mut Vec<Value>) {
    patch.retain(|operation| !removes_absent_property(operation, live));
    if patch.is_empty() {
        return;
    }

    add_live_create_only_parts(schema, live, patch);
    add_missing_required_properties(schema, live, desired, patch);
}

/// Whether an operation removes a property that AWS does not have. Somebody may have removed the property by hand, or a failed
/// update has never set it.
fn removes_absent_property(operation: &Value, live: &Value) -> bool {
    let is_in_aws = patched_property(operation).is_some_and(|name| live.get(&name).is_some());
    operation["op"] == "remove" && !is_in_aws
}

/// Copies into each sent property the create-only parts that only the live model has, such as a default that AWS has
/// filled in. The patch sets the property as a whole, so Cloud Control would take a missing part for a change of that
/// part.
fn add_live_create_only_parts(schema: &TypeSchema, live: &Value, patch: &mut [Value]) {
    for operation in patch.iter_mut().filter(|operation| operation["op"] == "add") {
        let name = patched_property(operation).unwrap_or_default();
        let mut property = json!({ &name: operation["value"].take() });
        for create_only_path in schema.create_only.iter().filter(|path| path.top() == name) {
            copy_if_missing(create_only_path, live, &mut property);
        }
        operation["value"] = property[&name].take();
    }
}

/// Sends the required properties that the live model lacks because they are write-only. The patched model must have all of them.
fn add_missing_required_properties(
    schema: &TypeSchema,
    live: &Value,
    desired: &Value,
    patch: &mut Vec<Value>,
) {
    for name in &schema.required {
        let is_present =
            live.get(name).is_some() || patch.iter().filter_map(patched_property).any(|sent| sent == *name);
        if is_present || !is_harmless_to_repeat(schema, name) {
            continue;
        }

        let Some(value) = desired.get(name) else { continue };
        let value = without_unsendable_parts(schema, name, value);
        patch.push(json!({ "op": "add", "path": pointer(name), "value": value }));
    }
}

/// Copies the value at `path`, if `to` has the parent object but not the value. A masked secret is not copied.
fn copy_if_missing(path: &PropertyPath, from: &Value, to: &mut Value) {
    let Some((last, parents)) = path.segments().split_last() else { return };
    let Some(value) = path.first(from).filter(|value| **value != json!(MASK)) else { return };

    let mut parent = to;
    for name in parents {
        let Some(child) = parent.get_mut(name) else { return };
        parent = child;
    }
    if let Some(members) = parent.as_object_mut() {
        members.entry(last).or_insert_with(|| value.clone());
    }
}
