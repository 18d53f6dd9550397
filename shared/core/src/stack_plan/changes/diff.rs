//! Builds the JSON patch with which Cloud Control updates a resource.
//!
//! - [`comparable`] prepares the recorded properties, so that a comparison with the template finds all that has to be sent.
//! - [`patch`] turns the differences into patch operations.
//! - [`complete_patch`] and [`keep_items_of_others`] adjust the patch to the *live model*: the properties that Cloud Control
//!   reads from AWS, and to which it applies the patch.
//!
//! The planner uses `comparable` to find changes. The deploy builds and adjusts the patch in `lifecycle/update.rs`.
//!
//! A property is *sent* if the patch has an operation for it. A read does not return a *write-only* property, such as a
//! password. A change of a *create-only* property replaces the resource.
//!
//! For a path of the schema such as `Code.ZipFile`, `path.top()` is `Code`, and `path.first(properties)` is the first
//! value at the path.

use std::borrow::Cow;

use serde_json::{Map, Value, json};

use crate::error::{Code, Error, Result};
use crate::name::ResourceType;
use crate::resource_types::{facts, fixed_defaults, is_not_stored_by_aws};
use crate::schema::{
    PropertyPath, Reset, TypeSchema, changed, is_harmful_to_resend, patched_property, reset,
};
use crate::state::{Record, ResourceState};
use crate::value::{MASK, Node};
use crate::{direct_calls, json, schema};

/// Returns the recorded properties, prepared for a comparison with the `desired` ones.
///
/// Some properties have to be sent although the record and the template agree, so this function makes them differ: properties
/// that were changed by hand, that a failed update may have changed, or whose stored text now stands for another secret.
pub fn comparable<'r>(state: &'r ResourceState, desired: &Node) -> Cow<'r, Value> {
    let mut before = with_converted_create_only_values(state);
    copy_equivalent_spelling(state.type_name(), &mut before, || desired.preview());

    // The record and the template can have the same text for different values in two cases:
    // - The recorded text only looks like a dynamic reference, and the template now has a real one. The record then has
    //   notes (`texts`) on which parts are secrets.
    // - AWS or a custom resource has generated the secret (it is `minted`). For example, a property now gets the
    //   password from another custom resource. Both passwords are stored as the same mask.
    let has_secret_notes = state.cdkd_metadata().texts.is_some();
    // This is only a quick test for these cases. `properties_with_other_secret` makes the exact comparison.
    let may_have_other_secret =
        desired.secrets().iter().any(|secret| has_secret_notes || secret.minted.is_some());
    // `may_deviate` says that AWS may not have the recorded properties, as after drift or a failed update.
    if !may_have_other_secret && !state.may_deviate() {
        return before;
    }

    let with_other_secret = if may_have_other_secret {
        properties_with_other_secret(&state.parsed_properties(), desired)
    } else {
        Vec::new()
    };
    let mut before = before.into_owned();
    if let Some(properties) = before.as_object_mut() {
        // A property that is missing from `before` looks new, and so is sent.
        properties.retain(|name, _| !with_other_secret.contains(name));
        force_sending_of_manual_changes(state, properties);
        force_sending_of_attempted_values(state, properties);
    }
    Cow::Owned(before)
}

/// Alters the properties of `before` that were changed by hand, so that the next update sets them again.
fn force_sending_of_manual_changes(state: &ResourceState, before: &mut Map<String, Value>) {
    let defaults = fixed_defaults(state.type_name(), state.properties());
    for name in state.changed_by_hand() {
        // Somebody may have changed a property that the template does not set. If its default is known, the property is
        // added to `before`. It then looks removed from the template, so `patch` sends the default.
        if let Some(default) = defaults.get(name) {
            before.entry(name).or_insert_with(|| default.clone());
        }
        // A property that `before` lacks needs no marker. If the template has it, it looks new.
        before.entry(name).and_modify(force_difference);
    }
}

/// Alters the properties of `before` that a failed update may or may not have set, so that the next update sends them in any case.
fn force_sending_of_attempted_values(state: &ResourceState, before: &mut Map<String, Value>) {
    for (name, attempted) in state.attempted() {
        // Null means that the update tried to remove the property, so AWS may still have the recorded value.
        let possibly_in_aws = if attempted.is_null() { before.get(name) } else { Some(attempted) };
        let mut value = possibly_in_aws.cloned().unwrap_or_default();
        force_difference(&mut value);
        before.insert(name.to_owned(), value);
    }
}

/// Copies the template's spelling of an identifying property into `before`, if both spellings mean the same. For
/// example, AWS treats the DNS names `example.com` and `Example.com.` alike. Otherwise the difference would cause a
/// replacement, which would collide with the existing resource.
pub(crate) fn copy_equivalent_spelling(
    type_name: &ResourceType,
    before: &mut Cow<'_, Value>,
    desired: impl FnOnce() -> Value,
) {
    let Some(spelling) = facts(type_name).identity.spelling else { return };
    let name = spelling.property;
    let desired = desired();

    let old_normalized = (spelling.normalized)(before[name].as_str().unwrap_or_default());
    let new_normalized = (spelling.normalized)(desired[name].as_str().unwrap_or_default());
    let differs_only_in_spelling = old_normalized == new_normalized && before[name] != desired[name];
    if !differs_only_in_spelling {
        return;
    }

    let Some(properties) = before.to_mut().as_object_mut() else { return };
    properties.shift_remove(name);
    if let Some(value) = desired.get(name) {
        properties.insert(name.to_owned(), value.clone());
    }
}

/// Returns the recorded properties, with the create-only ones converted to the types of the schema.
///
/// Earlier versions of cdkd have recorded spellings such as `"True"` without converting them. In a create-only
/// property, the difference between `"True"` and `true` must not cause a replacement.
///
/// A direct call of the service API may have read `"True"` as false. So all other properties stay unconverted, and the
/// next update sends them once more.
fn with_converted_create_only_values(state: &ResourceState) -> Cow<'_, Value> {
    let recorded = state.properties();
    if !json::strings(recorded).any(is_unusual_spelling) {
        return Cow::Borrowed(recorded);
    }

    let schema = schema::lookup(state.type_name()).unwrap_or_default();
    let mut converted = recorded.clone();
    schema::coerce(&schema, &mut converted);

    let mut properties = recorded.clone();
    for path in schema.create_only.iter().chain(&schema.conditional_create_only) {
        if let Some(value) = converted.get(path.top()) {
            properties[path.top()] = value.clone();
        }
    }
    Cow::Owned(properties)
}

/// Whether a text is a boolean or an integer that is not written in the usual way, such as `True` or `007`.
fn is_unusual_spelling(text: &str) -> bool {
    if let Some(flag) = json::boolean(text) {
        return flag.to_string() != text;
    }
    text.parse::<i64>().is_ok_and(|number| number.to_string() != text)
}

/// Makes a value differ from any value in a template, by adding a marker that no template has. Despite its name, the
/// marker also serves for the values of a failed update.
///
/// An object or a list keeps its content and only gets an extra entry. It may have create-only parts, and a difference
/// in those parts would replace the resource.
fn force_difference(value: &mut Value) {
    match value {
        Value::Object(members) => drop(members.insert("changedByHand".to_owned(), json!(true))),
        Value::Array(items) => items.push(json!({})),
        other => *other = json!({ "changedByHand": true }),
    }
}

/// Returns the properties that get another secret although their stored forms do not differ. A [`MASK`] may stand for the secret
/// of another resource (requirement S18), and a dynamic reference may replace a text that only looks like it (requirement S15).
fn properties_with_other_secret(before: &Node, desired: &Node) -> Vec<String> {
    let (Node::Map(before), Node::Map(desired)) = (before, desired) else { return Vec::new() };
    let changed = desired.iter().filter(|(key, item)| has_other_secret(before.get(*key), item));
    changed.map(|(key, _)| key.clone()).collect()
}

/// Does the comparison of [`properties_with_other_secret`] for one value, at any depth.
fn has_other_secret(before: Option<&Node>, desired: &Node) -> bool {
    match (before, desired) {
        // The recorded text only looks like a dynamic reference. It changes if the template now has a real secret.
        (Some(text), Node::Text(_)) if text.as_plain().is_some_and(|plain| plain.contains("{{resolve:")) => {
            !desired.secrets().is_empty()
        }
        (Some(Node::Text(before)), Node::Text(desired)) => {
            // A mask without a note comes from another tool. Nobody can tell which secret it was, so it
            // is taken to be the same.
            before.secrets().zip(desired.secrets()).any(|(recorded_secret, desired_secret)| {
                recorded_secret.minted.is_some()
                    && desired_secret.minted.is_some()
                    && recorded_secret.minted != desired_secret.minted
            })
        }
        (Some(Node::List(before)), Node::List(desired)) => {
            desired.iter().enumerate().any(|(index, item)| has_other_secret(before.get(index), item))
        }
        (Some(Node::Map(before)), Node::Map(desired)) => {
            desired.iter().any(|(key, item)| has_other_secret(before.get(key), item))
        }
        _ => false,
    }
}

/// Creates the patch (RFC 6902) that leads from the last stored properties to the desired ones.
///
/// The patch sets whole top-level properties with `add`, which also overwrites. For example:
///
/// ```text
/// [{"op": "add", "path": "/Timeout", "value": 30}, {"op": "remove", "path": "/Description"}]
/// ```
///
/// The live model lacks the write-only properties (requirement P5). So the patch sends them again even if they are
/// unchanged, where `is_sent_with_every_patch` allows it. The patch has no `remove` for them, because the model has
/// nothing to remove.
///
/// AWS keeps the value of some properties that are removed. The patch sets the default of such a property instead, if
/// the fixed defaults of the type or [`reset`] have one.
pub fn patch(schema: &TypeSchema, before: &Value, desired: &Value) -> Vec<Value> {
    let changed_names = changed(&schema.type_name, before, desired);
    if changed_names.is_empty() {
        return Vec::new();
    }

    let no_properties = Map::new();
    let desired_properties = desired.as_object().unwrap_or(&no_properties);
    let mut operations = Vec::new();
    for (name, value) in desired_properties {
        if changed_names.contains(name) || is_sent_with_every_patch(schema, name, desired) {
            let value = without_unsendable_parts(schema, name, value);
            operations.push(json!({ "op": "add", "path": pointer(name), "value": value }));
        }
    }

    let defaults = fixed_defaults(&schema.type_name, desired);
    for removed in changed_names.iter().filter(|name| !desired_properties.contains_key(*name)) {
        let fixed_default = defaults.get(removed).cloned().map(Reset::To);
        let how_to_reset = fixed_default.or_else(|| reset(&schema.type_name, removed, desired));
        if let Some(Reset::To(default)) = how_to_reset {
            operations.push(json!({ "op": "add", "path": pointer(removed), "value": default }));
        } else if !schema.is_write_only(&PropertyPath::new([removed.as_str()])) {
            operations.push(json!({ "op": "remove", "path": pointer(removed) }));
        }
    }

    override_live_definition_text(&schema.type_name, desired_properties, &mut operations);
    operations
}

/// Whether an unchanged property is sent again, because it has a write-only value that the live model lacks.
///
/// Some properties are not repeated. The `Code` of a function is sent only if it changes, and `GenerateSecretString`
/// would make a new password.
fn is_sent_with_every_patch(schema: &TypeSchema, name: &str, desired: &Value) -> bool {
    let has_write_only_value = schema
        .write_only_paths()
        .iter()
        .filter(|path| path.top() == name)
        .any(|path| path.first(desired).is_some() && !is_within_create_only(schema, path));
    if !has_write_only_value {
        return false;
    }

    let is_sent_only_when_changed = facts(&schema.type_name).request.sent_only_if_changed.contains(&name);
    !is_sent_only_when_changed && is_harmless_to_repeat(schema, name)
}

/// Whether a property can be sent again with the same value, without a replacement or another side effect.
fn is_harmless_to_repeat(schema: &TypeSchema, name: &str) -> bool {
    !is_within_create_only(schema, &PropertyPath::new([name])) && !is_harmful_to_resend(schema, name)
}

fn is_within_create_only(schema: &TypeSchema, path: &PropertyPath) -> bool {
    schema.create_only.iter().any(|create_only| create_only.covers(path))
}

/// Returns the properties that the template no longer sets, but whose values stay in AWS because [`patch`] cannot reset them.
pub(crate) fn kept_by_aws(schema: &TypeSchema, before: &Value, desired: &Value) -> Vec<String> {
    let mut kept: Vec<String> =
        removed_write_only(schema, before, desired).iter().map(ToString::to_string).collect();

    for name in changed(&schema.type_name, before, desired) {
        let is_removed = desired.get(&name).is_none();
        if is_removed && reset(&schema.type_name, &name, desired) == Some(Reset::Never) {
            kept.push(name);
        }
    }
    kept
}

/// Returns the write-only properties that the template no longer sets, but that [AWS keeps](kept_by_aws).
pub(super) fn removed_write_only<'s>(
    schema: &'s TypeSchema,
    before: &Value,
    desired: &Value,
) -> Vec<&'s PropertyPath> {
    // A write-only property counts as set if the record has any value at its path, which may lead through lists.
    let set_before = schema.write_only.iter().filter(|path| path.first(before).is_some());
    set_before.filter(|path| keeps_earlier_value(schema, path, desired)).collect()
}

/// Whether AWS keeps the earlier value of a write-only property that the template no longer has.
fn keeps_earlier_value(schema: &TypeSchema, path: &PropertyPath, desired: &Value) -> bool {
    let type_name = &schema.type_name;
    let property = path.top();

    // Another part of the property may take its place, as `Code.S3Key` does for `Code.ZipFile`.
    let is_still_set =
        schema.write_only.iter().any(|other| other.top() == property && other.first(desired).is_some());
    if is_still_set {
        return false;
    }

    // Nothing stays behind in two more cases. The definition of a state machine has several forms, such as a text or an
    // S3 location, and each form overwrites the others. And for some properties AWS stores nothing at all.
    let is_definition =
        facts(type_name).request.definition.is_some_and(|(prefix, _)| property.starts_with(prefix));
    if is_definition || is_not_stored_by_aws(type_name, property) {
        return false;
    }

    // A nested value disappears when its top-level property is removed, or when the list that contains it is set anew.
    // The segment `*` stands for the items of a list.
    if path.segments().len() > 1 {
        let is_in_list = path.segments().iter().any(|segment| segment == "*");
        if is_in_list || desired.get(property).is_none() {
            return false;
        }
    }

    // A property with a rule in `reset` is left out here. `kept_by_aws` adds it if that rule is `Reset::Never`.
    reset(type_name, property, desired).is_none()
}

/// Returns the value of a property without its parts that are both create-only and write-only. The live model lacks these parts,
/// so AWS would see them as a change that needs a new resource.
pub fn without_unsendable_parts(schema: &TypeSchema, name: &str, value: &Value) -> Value {
    // The paths of the schema begin with the name of the property, so the value is wrapped in an object with that name.
    let mut property = json!({ name: value });
    for path in &schema.create_only {
        let is_nested = path.segments().len() > 1;
        if is_nested && schema.is_write_only(path) {
            path.remove(&mut property);
        }
    }
    property.get_mut(name).map_or_else(|| json!({}), Value::take)
}

/// Keeps the old text of a definition from being sent along with a new definition in another form.
///
/// For example, the live model of a state machine has `DefinitionString` even if the template uses
/// `DefinitionS3Location`. If the patch changes only the S3 location, the patched model would have both forms. So the
/// patch also removes the text, or sets it to the text of the template.
fn override_live_definition_text(
    type_name: &ResourceType,
    desired_properties: &Map<String, Value>,
    operations: &mut Vec<Value>,
) {
    let Some((prefix, text_property)) = facts(type_name).request.definition else { return };

    // The names of all forms begin with `prefix`, and `text_property` is the form that the live model has.
    let patched_names: Vec<String> = operations.iter().filter_map(patched_property).collect();
    let changes_definition = patched_names.iter().any(|name| name.starts_with(prefix));
    let changes_text = patched_names.iter().any(|name| name == text_property);
    if !changes_definition || changes_text {
        return;
    }

    operations.push(match desired_properties.get(text_property) {
        Some(text) => json!({ "op": "add", "path": pointer(text_property), "value": text }),
        None => json!({ "op": "remove", "path": pointer(text_property) }),
    });
}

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

/// The lists of a type to which other resources add items, such as the policies of a role. Cloud Control sets them as a whole.
pub(crate) fn shared_lists(type_name: &ResourceType) -> &'static [&'static str] {
    facts(type_name).update.shared_lists
}

/// Whether a patch changes a list to which other resources may have added items.
pub(crate) fn changes_shared_list(type_name: &ResourceType, patch: &[Value]) -> bool {
    let is_shared = |name: String| shared_lists(type_name).contains(&name.as_str());
    patch.iter().filter_map(patched_property).any(is_shared)
}

/// Extends a patch so that it keeps the list items of other resources, such as the policies that they have attached to a role.
///
/// An item of the `live` model belongs to others if this resource has neither deployed it nor tried to, and does not
/// want it now. An item that was added by hand is kept too, unless a drift check has recorded it as an item of this
/// resource.
///
/// # Errors
/// Fails if such an item contains a secret. The live model has only a mask for it, so the item cannot be sent again.
pub fn keep_items_of_others(state: &ResourceState, live: &Value, patch: &mut [Value]) -> Result<()> {
    let type_name = state.type_name();

    for operation in patch {
        let Some(name) = patched_property(operation) else { continue };
        if !shared_lists(type_name).contains(&name.as_str()) {
            continue;
        }

        let mut items_to_send = items_of(&operation["value"]).to_vec();
        let items_of_this_resource = own_items(state, &name, &items_to_send);
        let mut items_of_others = items_of(&live[&name]).to_vec();
        items_of_others.retain(|item| {
            !items_of_this_resource.iter().any(|own_item| is_same_item(type_name, item, own_item))
        });

        if live[&name] == MASK || items_of_others.iter().any(|item| item.to_string().contains(MASK)) {
            let message = format!(
                "the list `{name}` of this {type_name} was not updated. In AWS, the list has an item \
                 that was added by another resource or by hand, and that contains a secret. cdkd cannot \
                 send that item again, so an update would remove it"
            );
            return Err(Error::new(Code::ProvisioningFailed, message).hint(
                "change that item where it was added, so that it has the secret's ARN instead of its \
                 value. Then deploy again",
            ));
        }

        // A `remove` of the list becomes an `add` here too, which leaves only the items of others.
        if !items_of_others.is_empty() {
            items_to_send.extend(items_of_others);
            *operation = json!({ "op": "add", "path": pointer(&name), "value": items_to_send });
        }
    }
    Ok(())
}

/// Returns the items of a shared list that the resource itself has deployed, has tried to deploy, or wants now.
fn own_items(state: &ResourceState, list_name: &str, desired_items: &[Value]) -> Vec<Value> {
    let mut items = items_of(&state.properties()[list_name]).to_vec();
    for (property, attempted) in state.attempted() {
        if property == list_name {
            items.extend_from_slice(items_of(attempted));
        }
    }

    // AWS gives a new security group default rules that allow all outbound traffic. The first outbound rules of a
    // template take their place. So the default rules count as the group's own, and the patch does not keep them.
    let are_outbound_rules =
        facts(state.type_name()).has_traffic_rules() && list_name == direct_calls::EGRESS;
    if are_outbound_rules && items.is_empty() && !desired_items.is_empty() {
        items.extend(direct_calls::default_outbound_rules());
    }

    items.extend_from_slice(desired_items);
    items
}

fn items_of(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Compares items of a shared list. Inline policies are identified by their names, and security group rules by their meaning.
fn is_same_item(type_name: &ResourceType, one: &Value, other: &Value) -> bool {
    match one.get("PolicyName") {
        Some(name) => other.get("PolicyName") == Some(name),
        None if facts(type_name).has_traffic_rules() => direct_calls::is_same_rule(one, other),
        None => one == other,
    }
}

/// Whether this deploy reverts the manual changes of a property. The update then also removes what was added by hand,
/// such as a tag.
///
/// The user asks for that by *accepting* the drift, which notes the changed properties in the record for the next
/// deploy.
pub(super) fn reverts_manual_changes(record: &Record, state: &ResourceState, name: &str) -> bool {
    record.deploy().is_some_and(|deploy| deploy.has_accepted_changes)
        && state.changed_by_hand().any(|changed| changed == name)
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

/// Returns the JSON pointer of a top-level property.
pub(crate) fn pointer(key: &str) -> String {
    format!("/{}", key.replace('~', "~0").replace('/', "~1"))
}

#[cfg(test)]
mod tests {
    use crate::provider::ProviderKind;
    use crate::stack_plan::{PropertyChange, RequiredChange, colliding_properties};

    use super::*;

    use crate::schema::lookup;
    use crate::state::ResourceState;

    fn schema(type_name: &str) -> TypeSchema {
        lookup(type_name).unwrap().into_owned()
    }

    fn compare_property(schema: &TypeSchema, before: &Value, desired: &Value) -> RequiredChange {
        PropertyChange { provider: ProviderKind::CloudControl, schema, before, desired }.required()
    }

    #[test]
    fn t7_create_only_is_judged_at_the_exact_path_and_a_removed_key_is_a_change() {
        let update = |keys: &[&str]| RequiredChange::Update {
            changed: keys.iter().map(|k| (*k).to_owned()).collect(),
        };
        let replace = |keys: &[&str]| RequiredChange::Replace {
            because: keys.iter().map(|k| (*k).to_owned()).collect(),
        };
        let queue = "AWS::SQS::Queue";
        let table = [
            (
                queue,
                json!({"VisibilityTimeout": 30}),
                json!({"VisibilityTimeout": "30"}),
                RequiredChange::Same,
            ),
            (
                queue,
                json!({"VisibilityTimeout": 30}),
                json!({"VisibilityTimeout": 31}),
                update(&["VisibilityTimeout"]),
            ),
            (queue, json!({"VisibilityTimeout": 30}), json!({}), update(&["VisibilityTimeout"])),
            (
                queue,
                json!({"RedrivePolicy": {"a": 1, "b": 2}}),
                json!({"RedrivePolicy": {"a": 1}}),
                update(&["RedrivePolicy"]),
            ),
            (queue, json!({"FifoQueue": false}), json!({"FifoQueue": true}), replace(&["FifoQueue"])),
            ("AWS::Lambda::Permission", json!({"Action": "a"}), json!({"Action": "b"}), replace(&["Action"])),
        ];
        for (type_name, before, desired, expected) in table {
            assert_eq!(
                compare_property(&schema(type_name), &before, &desired),
                expected,
                "{before} {desired}"
            );
        }
    }

    #[test]
    fn p5_write_only_properties_are_sent_again_with_add() {
        let database = schema("AWS::RDS::DBInstance");
        let password = "{{resolve:ssm-secure:x}}";
        let before = json!({"MasterUserPassword": password, "DBSnapshotIdentifier": "old", "BackupRetentionPeriod": 1});
        let desired = json!({"MasterUserPassword": password, "DBSnapshotIdentifier": "old", "BackupRetentionPeriod": 2});
        let update = [
            json!({"op": "add", "path": "/MasterUserPassword", "value": password}),
            json!({"op": "add", "path": "/BackupRetentionPeriod", "value": 2}),
        ];
        // A snapshot that is sent again would replace the database.
        assert_eq!(patch(&database, &before, &desired), update);
        assert_eq!(completed(&database, &json!({}), &desired, update.to_vec()), update);
        assert_eq!(patch(&database, &before, &before), [] as [Value; 0]);
        let gone = json!({"DBSnapshotIdentifier": "old"});
        assert_eq!(
            patch(&database, &before, &gone),
            [json!({"op": "remove", "path": "/BackupRetentionPeriod"})]
        );
    }

    #[test]
    fn an_update_of_a_role_keeps_the_policies_that_other_resources_give_it() {
        let policy = |name: &str, action: &str| json!({"PolicyName": name, "PolicyDocument": action});
        let before =
            json!({"Policies": [policy("own", "a"), policy("gone", "b")], "ManagedPolicyArns": ["arn:own"]});
        let live = json!({
            "Policies": [policy("own", "by hand"), policy("gone", "b"), policy("DefaultPolicy", "c")],
            "ManagedPolicyArns": ["arn:own", "arn:other"],
        });
        let mut patch = [
            json!({"op": "add", "path": "/Policies", "value": [policy("own", "a")]}),
            json!({"op": "remove", "path": "/ManagedPolicyArns"}),
            json!({"op": "remove", "path": "/Description"}),
        ];
        assert!(
            changes_shared_list(&"AWS::IAM::Role".into(), &patch)
                && !changes_shared_list(&"AWS::IAM::Role".into(), &patch[2..])
        );
        let mut role = ResourceState::new("AWS::IAM::Role", "r");
        role.set_properties(before);
        keep_items_of_others(&role, &live, &mut patch).unwrap();
        let kept = [
            json!({"op": "add", "path": "/Policies", "value": [policy("own", "a"), policy("DefaultPolicy", "c")]}),
            json!({"op": "add", "path": "/ManagedPolicyArns", "value": ["arn:other"]}),
            json!({"op": "remove", "path": "/Description"}),
        ];
        assert_eq!(patch, kept);
        let masked = json!({"Policies": [policy("Other", "***")]});
        assert!(keep_items_of_others(&role, &masked, &mut patch).is_err());
    }

    #[test]
    fn an_update_leaves_the_value_of_a_secret_alone() {
        let secret = schema("AWS::SecretsManager::Secret");
        let of = |length: u32, description: &str| json!({"GenerateSecretString": {"PasswordLength": length}, "Description": description});
        let description = json!({"op": "add", "path": "/Description", "value": "b"});
        assert_eq!(patch(&secret, &of(30, "a"), &of(30, "b")), [description]);
        let length = json!({"op": "add", "path": "/GenerateSecretString", "value": {"PasswordLength": 40}});
        assert_eq!(patch(&secret, &of(30, "a"), &of(40, "a")), [length]);
    }

    #[test]
    fn what_was_changed_by_hand_is_set_again_but_replaces_nothing() {
        for (type_name, properties, desired, changed) in [
            (
                "AWS::SQS::Queue",
                json!({"VisibilityTimeout": 30, "DelaySeconds": 1}),
                None,
                "VisibilityTimeout",
            ),
            ("AWS::SQS::Queue", json!({"VisibilityTimeout": 30}), Some(json!({})), "VisibilityTimeout"),
            ("AWS::SQS::Queue", json!({"Tags": [{"Key": "a", "Value": "b"}]}), None, "Tags"),
            (
                "AWS::Route53::HealthCheck",
                json!({"HealthCheckConfig": {"Type": "HTTPS", "ResourcePath": "/a"}}),
                None,
                "HealthCheckConfig",
            ),
        ] {
            let mut state = ResourceState::new(type_name, "id");
            state.set_properties(properties.clone());
            state.add_changed_by_hand([changed]);
            let desired = desired.unwrap_or(properties);
            let node = Node::from_document(&desired).unwrap();
            let before = comparable(&state, &node);
            let update = RequiredChange::Update { changed: vec![changed.to_owned()] };
            assert_eq!(compare_property(&schema(type_name), &before, &desired), update, "{type_name}");
            state.clear_deviations();
            assert_eq!(*comparable(&state, &node), *state.properties());
        }
    }

    #[test]
    fn a_fixed_default_that_was_changed_by_hand_is_sent() {
        let mut state = ResourceState::new("AWS::Lambda::EventSourceMapping", "id");
        let desired = json!({ "BatchSize": 5 });
        state.set_properties(desired.clone());
        state.add_changed_by_hand(["Enabled"]);

        let before = comparable(&state, &Node::literal(&desired));
        let enable = json!({"op": "add", "path": "/Enabled", "value": true});
        assert_eq!(patch(&schema(state.type_name()), &before, &desired), [enable]);
    }

    #[test]
    fn what_a_failed_update_may_have_changed_is_set_again() {
        let mut state = ResourceState::new("AWS::SQS::Queue", "id");
        state.set_properties(json!({"VisibilityTimeout": 30, "DelaySeconds": 1}));
        let mut attempted = state.clone();
        attempted.set_properties(json!({"VisibilityTimeout": 60, "MaximumMessageSize": 1024}));
        state.note_failed_update(&attempted, "t");
        for (desired, changed) in [
            (
                state.properties().clone(),
                ["VisibilityTimeout", "DelaySeconds", "MaximumMessageSize"].as_slice(),
            ),
            (attempted.properties().clone(), &["VisibilityTimeout", "MaximumMessageSize", "DelaySeconds"]),
            (json!({}), &["VisibilityTimeout", "DelaySeconds", "MaximumMessageSize"]),
        ] {
            let before = comparable(&state, &Node::from_document(&desired).unwrap()).into_owned();
            let changed = changed.iter().map(|name| (*name).to_owned()).collect();
            let verdict = compare_property(&schema("AWS::SQS::Queue"), &before, &desired);
            assert_eq!(verdict, RequiredChange::Update { changed });
        }
        state.clear_deviations();
        assert!(!state.may_deviate());
    }

    #[test]
    fn a_state_machine_gets_its_definition_in_the_form_of_the_template() {
        let machine = schema("AWS::StepFunctions::StateMachine");
        let of = |form: &str, substituted: &str, role: &str| json!({form: "{}", "DefinitionSubstitutions": {"F": substituted}, "RoleArn": role});
        let paths = |before: &Value, desired: &Value| -> Vec<String> {
            let name = |operation: &Value| {
                format!("{} {}", operation["op"].as_str().unwrap(), patched_property(operation).unwrap())
            };
            patch(&machine, before, desired).iter().map(name).collect()
        };
        let text = |substituted: &str| of("DefinitionString", substituted, "r");
        let machine = crate::schema::lookup("AWS::StepFunctions::StateMachine").unwrap();
        assert_eq!(
            kept_by_aws(&machine, &of("Definition", "a", "r"), &json!({"DefinitionString": "{}"})),
            [""; 0]
        );
        assert_eq!(paths(&text("a"), &text("b")), ["add DefinitionSubstitutions", "add DefinitionString"]);
        let whole =
            ["add Definition", "add DefinitionSubstitutions", "add RoleArn", "remove DefinitionString"];
        assert_eq!(paths(&of("Definition", "a", "r"), &of("Definition", "a", "s")), whole);
        let plain = |role: &str| json!({"DefinitionString": "{}", "RoleArn": role});
        assert_eq!(paths(&plain("r"), &plain("s")), ["add RoleArn"]);
    }

    #[test]
    fn a_function_without_snap_start_turns_it_off() {
        let on = json!({"SnapStart": {"ApplyOn": "PublishedVersions"}});
        let off = json!({"op": "add", "path": "/SnapStart", "value": {"ApplyOn": "None"}});
        assert_eq!(patch(&schema("AWS::Lambda::Function"), &on, &json!({})), [off]);
    }

    #[test]
    fn an_update_of_a_security_group_keeps_the_rules_of_other_resources() {
        use crate::stack_plan::live::{compare::Difference, owners::accept_items};

        let rule = |port: u16| json!({"IpProtocol": "tcp", "FromPort": port, "ToPort": port, "CidrIp": "10.0.0.0/8"});
        let ports = |before: &[u16], live: &[Value], wanted: &[u16], is_by_hand: bool| -> Vec<Value> {
            let rules = |ports: &[u16]| ports.iter().map(|port| rule(*port)).collect::<Vec<_>>();
            let mut state = ResourceState::new("AWS::EC2::SecurityGroup", "sg");
            state.set_properties(json!({"SecurityGroupEgress": rules(before)}));
            if is_by_hand {
                let added = Difference {
                    property: "SecurityGroupEgress".to_owned(),
                    before: None,
                    now: Some(rule(25)),
                };
                accept_items(&mut state, &json!({"SecurityGroupEgress": rules(&[80, 25])}), &[added]);
            }
            let mut patch = [json!({"op": "add", "path": "/SecurityGroupEgress", "value": rules(wanted)})];
            let live = json!({"SecurityGroupEgress": live});
            keep_items_of_others(&state, &live, &mut patch).unwrap();
            patch[0]["value"].as_array().unwrap().iter().map(|rule| rule["FromPort"].clone()).collect()
        };
        let mut described = rule(80);
        described["Description"] = json!("of AWS");
        described["IpProtocol"] = json!("6");
        let live = [described, rule(443), rule(25)];
        assert_eq!(ports(&[80], &live, &[22], false), [22, 443, 25]);
        // Somebody has added port 25 by hand, and 443 is a resource.
        assert_eq!(ports(&[80], &live, &[22], true), [22, 443]);
        // The rule of a group without rules goes with the first one.
        assert_eq!(ports(&[], &direct_calls::default_outbound_rules()[..1], &[22], false), [22]);
    }

    #[test]
    fn a_dns_record_with_another_name_is_another_record() {
        let record =
            |name: &str, ttl: &str| json!({"HostedZoneId": "Z", "Name": name, "Type": "A", "TTL": ttl});
        let verdict = |desired: &Value| {
            compare_property(&schema("AWS::Route53::RecordSet"), &record("a.org", "60"), desired)
        };
        assert_eq!(verdict(&record("b.org", "60")), RequiredChange::Replace { because: vec!["Name".into()] });
        assert_eq!(verdict(&record("a.org", "90")), RequiredChange::Update { changed: vec!["TTL".into()] });
    }

    #[test]
    fn the_property_of_an_operation() {
        for name in ["Name", "a/b", "~", "~1/"] {
            assert_eq!(patched_property(&json!({ "path": pointer(name) })).as_deref(), Some(name));
        }
        assert_eq!(patched_property(&json!({})), None);
    }

    #[test]
    fn p5_a_nested_write_only_path_brings_its_whole_property() {
        let schema = TypeSchema::parse_line("Own::Test::Type h=crud w=Auth/Password").unwrap_or_else(|| {
            let mut schema = schema("AWS::SQS::Queue");
            schema.write_only = vec![PropertyPath::new(["Auth", "Password"])];
            schema
        });
        let mut schema = schema;
        schema.write_only = vec![PropertyPath::new(["Auth", "Password"])];
        let before = json!({"Auth": {"User": "u", "Password": "p"}, "Size": 1});
        let desired = json!({"Auth": {"User": "u", "Password": "p"}, "Size": 2});
        assert_eq!(
            patch(&schema, &before, &desired),
            [
                json!({"op": "add", "path": "/Auth", "value": {"User": "u", "Password": "p"}}),
                json!({"op": "add", "path": "/Size", "value": 2}),
            ]
        );
    }

    #[test]
    fn p15_code_is_not_sent_again() {
        let function = schema("AWS::Lambda::Function");
        let before = json!({"Code": {"S3Bucket": "b", "S3Key": "k"}, "MemorySize": 128});
        let desired = json!({"Code": {"S3Bucket": "b", "S3Key": "k"}, "MemorySize": 256});
        assert_eq!(
            patch(&function, &before, &desired),
            [json!({"op": "add", "path": "/MemorySize", "value": 256})]
        );
    }

    fn completed(schema: &TypeSchema, live: &Value, desired: &Value, mut patch: Vec<Value>) -> Vec<Value> {
        complete_patch(schema, live, desired, &mut patch);
        patch
    }

    #[test]
    fn p21_a_patch_keeps_fixed_values_and_removes_only_what_is_there() {
        let check = lookup("AWS::Route53::HealthCheck").unwrap();
        let before = json!({"HealthCheckConfig": {"ResourcePath": "/a"}, "HealthCheckTags": [1]});
        let desired = json!({"HealthCheckConfig": {"ResourcePath": "/b"}});
        let live = json!({"HealthCheckConfig": {"ResourcePath": "/a", "MeasureLatency": false}});
        let update = patch(&check, &before, &desired);
        assert!(depends_on_model(&check, &update));

        let value = json!({"ResourcePath": "/b", "MeasureLatency": false});
        assert_eq!(
            completed(&check, &live, &desired, update),
            [json!({"op": "add", "path": "/HealthCheckConfig", "value": value})]
        );
    }

    #[test]
    fn p24_code_is_sent_again_only_if_the_model_lacks_it() {
        let function = lookup("AWS::Lambda::Function").unwrap();
        let desired = json!({"Code": {"S3Bucket": "b", "S3Key": "k"}, "MemorySize": 256});
        let update = vec![json!({"op": "add", "path": "/MemorySize", "value": 256})];
        assert!(depends_on_model(&function, &update));

        assert_eq!(completed(&function, &json!({"Code": {}}), &desired, update.clone()), update);
        assert_eq!(completed(&function, &json!({}), &desired, update).len(), 2);
    }

    #[test]
    fn s15_a_secret_in_the_place_of_a_text_that_looks_like_it_is_a_change() {
        let stored = json!({"Key": "{{resolve:secretsmanager:password}}"});
        let text = Node::literal(&stored);
        let secret = crate::secrets::placeholders::lift(&stored, None);
        assert_eq!(properties_with_other_secret(&text, &secret), ["Key"]);
        assert!(
            properties_with_other_secret(&text, &text).is_empty()
                && properties_with_other_secret(&secret, &secret).is_empty()
        );
    }

    #[test]
    fn s18_a_secret_of_another_resource_is_a_change_though_both_are_masked() {
        let minted = |identifier: &str| {
            let note = json!({"$text": [{"secret": "***", "minted": {"type": "T", "identifier": identifier, "attribute": "A"}}]});
            Node::from_document(&json!({"Env": {"Variables": {"KEY": note}}, "Other": "x"})).unwrap()
        };
        let masked = Node::literal(&json!({"Env": {"Variables": {"KEY": "***"}}, "Other": "y"}));
        assert_eq!(properties_with_other_secret(&minted("a"), &minted("b")), ["Env"]);
        assert_eq!(properties_with_other_secret(&minted("a"), &minted("a")), [""; 0]);
        assert_eq!(properties_with_other_secret(&masked, &minted("b")), [""; 0]);
        let both = |identifiers: [&str; 2]| {
            let secrets = identifiers.map(
                |identifier| json!({"secret": "***", "minted": {"type": "T", "identifier": identifier, "attribute": "A"}}),
            );
            Node::from_document(&json!({"Env": {"$text": secrets}})).unwrap()
        };
        assert_eq!(properties_with_other_secret(&both(["a", "b"]), &both(["a", "b"])), [""; 0]);
        assert_eq!(properties_with_other_secret(&both(["a", "b"]), &both(["b", "a"])), ["Env"]);
    }

    #[test]
    fn p11_a_fixed_identity_is_seen() {
        let rule = |bus: &str| json!({"Name": "nightly", "EventBusName": bus});
        assert_eq!(colliding_properties(&schema("AWS::Events::Rule"), &rule("a"), &rule("b")), [""; 0]);
        assert_eq!(colliding_properties(&schema("AWS::Events::Rule"), &rule("a"), &rule("a")), ["Name"]);
        let table = [
            (
                "AWS::SQS::Queue",
                json!({"QueueName": "q"}),
                json!({"QueueName": "q", "FifoQueue": true}),
                vec!["QueueName"],
            ),
            ("AWS::SQS::Queue", json!({"QueueName": "q"}), json!({"QueueName": "r"}), vec![]),
            ("AWS::SQS::Queue", json!({}), json!({"FifoQueue": true}), vec![]),
            ("AWS::DynamoDB::Table", json!({"TableName": "t"}), json!({"TableName": "t"}), vec!["TableName"]),
        ];
        for (type_name, before, desired, expected) in table {
            assert_eq!(colliding_properties(&schema(type_name), &before, &desired), expected, "{type_name}");
        }
    }

    #[test]
    fn another_spelling_of_an_identity_is_no_change() {
        for (type_name, before, desired, is_same) in [
            (
                "AWS::Route53::RecordSet",
                json!({"Name": "a.example.com"}),
                json!({"Name": "A.example.com."}),
                true,
            ),
            (
                "AWS::Route53::RecordSet",
                json!({"Name": "a.example.com"}),
                json!({"Name": "b.example.com."}),
                false,
            ),
            ("AWS::Events::Rule", json!({"EventBusName": "default"}), json!({}), true),
            ("AWS::Events::Rule", json!({}), json!({"EventBusName": "default"}), true),
            ("AWS::Events::Rule", json!({}), json!({"EventBusName": "orders"}), false),
        ] {
            let mut state = ResourceState::new(type_name, "it");
            state.set_properties(before);
            let node = crate::secrets::placeholders::lift(&desired, None);
            assert_eq!(
                changed(state.type_name(), &comparable(&state, &node), &desired).is_empty(),
                is_same,
                "{desired}"
            );
        }
    }
}
