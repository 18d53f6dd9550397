//! Prepares the recorded properties of a resource for a comparison with the template. The comparison then finds each
//! property that an update has to send, and ignores a mere difference in spelling that would replace the resource.

use std::borrow::Cow;

use serde_json::{Map, Value, json};

use crate::resource_types::{create_time_defaults, facts, fixed_defaults};
use crate::state::ResourceState;
use crate::value::Node;
use crate::{json, schema};

/// Returns the recorded properties, prepared for a comparison with the `desired` ones.
///
/// Some properties have to be sent although the record and the template agree, so this function makes them differ: properties
/// that were changed by hand, that a failed update may have changed, or whose stored text now stands for another secret.
pub fn comparable<'r>(state: &'r ResourceState, desired: &Node) -> Cow<'r, Value> {
    let mut before = with_converted_create_only_values(state);
    copy_equivalent_spelling(state, &mut before, || desired.preview());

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

/// Copies the template's spelling of a create-only property into `before`, if both spellings mean the same. Otherwise the
/// difference would cause a replacement. For example:
///
/// - AWS treats the DNS names `example.com` and `Example.com.` alike.
/// - A template spells out the default class of a log group.
/// - A template sets the name that was generated for the resource.
pub(crate) fn copy_equivalent_spelling(
    state: &ResourceState,
    before: &mut Cow<'_, Value>,
    desired: impl FnOnce() -> Value,
) {
    let type_name = state.type_name();
    let spelling = facts(type_name).identity.spelling;
    let mut implied: Vec<(String, String)> =
        create_time_defaults(type_name).map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    implied.extend(state.name_property().zip(state.generated_name()));
    if spelling.is_none() && implied.is_empty() {
        return;
    }
    let desired = desired();

    let mut equivalent: Vec<&str> = Vec::new();
    for (name, value) in &implied {
        if [&before[name], &desired[name]].iter().all(|side| side.is_null() || *side == value) {
            equivalent.push(name);
        }
    }
    if let Some(spelling) = spelling {
        let normalized =
            |side: &Value| (spelling.normalized)(side[spelling.property].as_str().unwrap_or_default());
        if normalized(before) == normalized(&desired) {
            equivalent.push(spelling.property);
        }
    }

    equivalent.retain(|name| before[name] != desired[name]);
    for name in equivalent {
        let Some(properties) = before.to_mut().as_object_mut() else { return };
        properties.shift_remove(name);
        if let Some(value) = desired.get(name) {
            properties.insert(name.to_owned(), value.clone());
        }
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

/// Returns the properties that get another secret although their stored forms do not differ. A
/// [`MASK`](crate::value::MASK) may stand for the secret of another resource (requirement S18), and a dynamic reference
/// may replace a text that only looks like it (requirement S15).
pub(super) fn properties_with_other_secret(before: &Node, desired: &Node) -> Vec<String> {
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
