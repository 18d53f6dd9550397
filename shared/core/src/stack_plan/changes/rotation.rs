//! What an update means for secrets whose values have changed, or that it changes.

use serde_json::{Value, json};

use super::diff::pointer;
use super::masked::{assume_same, undecided_pointers};
use crate::name::ResourceType;
use crate::preview::has_unknown;
use crate::resource_types::facts;
use crate::schema::{self, TypeSchema, does_harm_again};
use crate::stack_plan::{Operation, Step};
use crate::value::Node;

/// Adds to a patch the unchanged properties with references to secrets, which may have been rotated. CloudFormation resolves them
/// whenever any property of the resource changes (AWS CloudFormation User Guide, "Get a secret or secret value from Secrets Manager").
pub(crate) fn refresh_secrets(schema: &TypeSchema, desired: &Node, patch: &mut Vec<Value>) {
    let Node::Map(properties) = desired else { return };
    let patched: Vec<String> = patch.iter().filter_map(schema::patched).collect();
    let is_sent_apart =
        |name: &String| facts(&schema.type_name).request.not_sent_again.contains(&name.as_str());
    // New code alone leaves the settings of a function as they are.
    if patched.iter().all(is_sent_apart) {
        return;
    }
    for (name, value) in properties {
        let has_reference = value.secrets().iter().any(|secret| secret.minted.is_none());
        // A new value there could replace the resource, which the plan has not shown.
        let is_fixed =
            schema.create_only.iter().chain(&schema.conditional_create_only).any(|path| path.top() == name);
        let is_harmless = !is_fixed && !is_sent_apart(name) && !does_harm_again(schema, name);
        if has_reference && is_harmless && !patched.contains(name) {
            patch.push(json!({ "op": "add", "path": pointer(name), "value": value.preview() }));
        }
    }
}

/// Returns the property whose change makes AWS generate another value for a secret.
pub(crate) fn changed_generator(
    type_name: &ResourceType,
    before: &Value,
    desired: &Value,
) -> Option<&'static str> {
    let name = facts(type_name).update.generator?;
    (!schema::loosely_equal(&before[name], desired.get(name)?)).then_some(name)
}

/// Returns the property because of which a step replaces the whole value of a secret, with the fields that people have filled in.
pub(crate) fn overwrites_secret(step: &Step) -> Option<&'static str> {
    const NAME: &str = "SecretString";

    let is_secret = step.operation == Operation::Update && facts(&step.type_name).update.generator.is_some();
    let before = step.before.as_ref().filter(|_| is_secret)?;
    let undecided = undecided_pointers(before.properties(), &step.desired);
    let earlier = assume_same(before.properties(), &step.desired, &undecided);

    // A value that follows other resources is not one that people fill in.
    let edited = step.desired.get(NAME).filter(|value| !has_unknown(value));
    if edited.is_some_and(|value| !schema::loosely_equal(&earlier[NAME], value)) {
        return Some(NAME);
    }
    generates_new_value(step)
}

/// Returns the property because of which a step lets AWS generate another value for a secret.
fn generates_new_value(step: &Step) -> Option<&'static str> {
    let before = step.before.as_ref().filter(|_| step.operation == Operation::Update)?;
    changed_generator(&step.type_name, before.properties(), &step.desired)?;

    // The apply generates nothing for a value that may only be masked.
    let undecided = undecided_pointers(before.properties(), &step.desired);
    changed_generator(
        &step.type_name,
        &assume_same(before.properties(), &step.desired, &undecided),
        &step.desired,
    )
}

pub(crate) fn warning_about_new_value(step: &Step) -> Option<String> {
    let name = generates_new_value(step)?;
    Some(format!(
        "AWS generates a new value for `{}`, because {name} changes; resources that use the current \
         value are not updated, and a rollback does not restore it. To keep the value, undo that change",
        step.id
    ))
}
