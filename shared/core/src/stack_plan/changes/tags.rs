//! Adds tags to the properties of a resource, and keeps the tags of other tools in an update.
//!
//! cdkd adds two kinds of tags: the tags of the stack (requirement T12), and its own *marks*, whose keys begin with `cdkd:`. If
//! the response to a create is lost, the marks prove that the resource in AWS came from that create. A *model* is the properties
//! that Cloud Control has read from AWS.

use serde_json::{Map, Value, json};

use super::diff::reverts_manual_changes;
use crate::address::ResourceAddress;
use crate::direct_calls::MARK;
use crate::error::{Code, Error, Result};
use crate::schema::{PropertyPath, TagShape, TypeSchema, loosely_equal, patched_property};
use crate::stack_plan::ownership::can_be_marked;
use crate::state::{Record, ResourceState};
use crate::value::MASK;

/// Adds the tags of the stack. The resource's own tags take precedence. Types without tags, or with tags
/// below the top level, stay as they are.
pub fn with_stack_tags(schema: &TypeSchema, mut properties: Value, tags: &Map<String, Value>) -> Value {
    if !tags.is_empty() {
        add_missing_tags(schema, &mut properties, tags, TagLimit::Ignore);
    }
    properties
}

/// Like [`with_stack_tags`], for a resource that may exist. The tags of its stack never replace it. So if no update can
/// change its tags, it keeps them as long as they include its own.
pub(crate) fn with_tags_for(
    schema: &TypeSchema,
    existing: Option<&ResourceState>,
    mut properties: Value,
    stack_tags: &Map<String, Value>,
) -> Value {
    if let Some(state) = existing.filter(|state| *state.type_name() == schema.type_name)
        && let Some(tagging) =
            schema.tagging.as_ref().filter(|tagging| schema.is_create_only(&tagging.property))
        && let [name] = tagging.property.segments()
    {
        let recorded = &state.properties()[name];
        let is_recorded = |(key, own): &(&str, &Value)| {
            tag_entries(recorded).iter().any(|(other, value)| other == key && loosely_equal(own, value))
        };
        if tag_entries(&properties[name]).iter().all(is_recorded) {
            if !recorded.is_null() {
                properties[name] = recorded.clone();
            }
            return properties;
        }
    }
    with_stack_tags(schema, properties, stack_tags)
}

/// Adds the marks `cdkd:stack`, `cdkd:logical-id` and `cdkd:token` to the properties of a create.
///
/// The properties get no marks if the type cannot take them in a create, or if they would exceed its limit of tags. The
/// marks are not stored, so they never count as a difference. In the id of a resource in a nested stack, `/` replaces
/// `~`, because not every service accepts `~` in a tag.
pub fn mark(
    schema: &TypeSchema,
    mut properties: Value,
    stack: &str,
    address: &ResourceAddress,
    token: &str,
) -> Value {
    let mut marks = Map::new();
    marks.insert("cdkd:stack".into(), json!(stack));
    marks.insert("cdkd:logical-id".into(), json!(address.joined_by("/")));
    marks.insert(MARK.into(), json!(token));
    if can_be_marked(schema, &properties) {
        add_missing_tags(schema, &mut properties, &marks, TagLimit::AllOrNone);
    }
    properties
}

/// Whether the model of a resource has the mark that the create with this token gave it. A name alone does
/// not tell whose resource it is.
pub fn is_marked(schema: &TypeSchema, model: &Value, token: &str) -> bool {
    tag(schema, model, MARK) == Some(token)
}

/// Returns the value of a tag in the model of a resource.
pub fn tag<'m>(schema: &TypeSchema, model: &'m Value, key: &str) -> Option<&'m str> {
    let tags = tag_entries(schema.tagging.as_ref()?.property.first(model)?);
    let (_, item_or_value) = tags.into_iter().find(|(tag_key, _)| *tag_key == key)?;
    // In a list of tags, the value is in the item's `Value`. In a map, it is the entry itself.
    item_or_value.get("Value").unwrap_or(item_or_value).as_str()
}

/// Masks the property `name` of a model, because it may contain secrets that cdkd does not know. `provision` calls this
/// for a model in which any property may contain a secret that it cannot read.
///
/// If the property has the tags, and an update can change them, the tags of cdkd and of CloudFormation stay readable,
/// because they tell who owns the resource. Another tag keeps its key only if one of the recorded properties
/// (`recorded_properties`) has that key too.
pub fn masked_but_for_marks(
    schema: &TypeSchema,
    name: &str,
    value: &Value,
    recorded_properties: &[Value],
) -> Value {
    let is_updatable_tags_property = schema
        .tagging
        .as_ref()
        .is_some_and(|tagging| tagging.updatable && tagging.property.segments() == [name]);
    if !is_updatable_tags_property {
        return json!(MASK);
    }

    let recorded_tags: Vec<_> =
        recorded_properties.iter().flat_map(|properties| tag_entries(&properties[name])).collect();

    let mut masked_tags = Vec::new();
    for (key, tag) in tag_entries(value) {
        let tells_owner = key.starts_with("cdkd:") || key.starts_with("aws:cloudformation:");
        if tells_owner {
            masked_tags.push((key, tag.clone()));
            continue;
        }

        let is_recorded = recorded_tags.iter().any(|(recorded_key, _)| *recorded_key == key);
        let key = if is_recorded { key } else { MASK };
        let masked_tag = if value.is_array() { json!({ "Key": key, "Value": MASK }) } else { json!(MASK) };
        masked_tags.push((key, masked_tag));
    }

    match value {
        Value::Array(_) => masked_tags.into_iter().map(|(_, tag)| tag).collect(),
        Value::Object(_) => masked_tags.into_iter().collect(),
        _ => json!(MASK),
    }
}

/// Lists tags in either of their forms. A list gives each key with its whole `{Key, Value}` item, and a map gives each key with
/// its value.
fn tag_entries(tags: &Value) -> Vec<(&str, &Value)> {
    match tags {
        Value::Array(items) => items.iter().filter_map(|tag| Some((tag["Key"].as_str()?, tag))).collect(),
        Value::Object(members) => members.iter().map(|(key, value)| (key.as_str(), value)).collect(),
        _ => Vec::new(),
    }
}

/// Whether a patch sets or removes the tags.
pub(crate) fn changes_tags(schema: &TypeSchema, patch: &[Value]) -> bool {
    let Some(tagging) = &schema.tagging else { return false };
    patch.iter().filter_map(patched_property).any(|name| name == tagging.property.top())
}

/// Extends a patch so that it keeps the tags of the `live` model that no template has set: the marks, and the tags of other
/// tools.
///
/// # Errors
/// Fails if the tags change and such a tag is masked as a secret, and so cannot be sent again.
pub fn keep_tags_of_others(
    schema: &TypeSchema,
    record: &Record,
    state: &ResourceState,
    live: &Value,
    patch: &mut Vec<Value>,
) -> Result<()> {
    let Some(tags_path) = schema.tagging.as_ref().map(|tagging| &tagging.property) else { return Ok(()) };

    // A patch sets whole top-level properties. `top_property` is the name of the one that has the tags.
    let top_property = tags_path.top();
    let Some(position) = patch
        .iter()
        .position(|operation| patched_property(operation).is_some_and(|name| name == top_property))
    else {
        return Ok(());
    };

    let mut patched_properties = json!({ top_property: patch[position]["value"] });
    let live_tags = tags_path.first(live).unwrap_or(&Value::Null);
    let mut foreign_tags = tags_of_others(tags_path, state, &patched_properties, live_tags);

    // A revert of drift also removes the tags that were added by hand, but never those of cdkd or AWS.
    if reverts_manual_changes(record, state, top_property) {
        foreign_tags.retain(|(key, _)| key.starts_with("cdkd:") || key.starts_with("aws:"));
    }

    // The live model has a mask in the place of a possible secret, so such a tag cannot be sent again. If the own tags
    // are unchanged, the patch can leave out the property. That is not safe if AWS may differ from the record
    // (`may_deviate`), as after a manual change or a failed update.
    let has_masked_tag =
        live[top_property] == MASK || foreign_tags.iter().any(|(_, tag)| tag.to_string().contains(MASK));
    if has_masked_tag {
        let is_unchanged = patched_properties[top_property] == state.properties()[top_property];
        if is_unchanged && !state.may_deviate() {
            patch.remove(position);
            return Ok(());
        }
        let message = "the tags cannot be changed. A tag that was added outside of the app may contain a secret, and \
             an update would lose that tag";
        return Err(Error::new(Code::ProvisioningFailed, message).hint(
            "remove any tag that contains a secret from the resource in AWS. If no tag contains a \
             secret, deploy the resource's other changes first, and the tags in a second deploy",
        ));
    }
    if foreign_tags.is_empty() {
        return Ok(());
    }

    let Some(tags) = get_or_insert_at(tags_path, &mut patched_properties) else { return Ok(()) };

    // Append the foreign tags, in the form that the live model uses.
    let merged_tags = tag_entries(tags).into_iter().chain(foreign_tags);
    *tags = if live_tags.is_array() {
        merged_tags.map(|(_, tag)| tag.clone()).collect()
    } else {
        merged_tags.map(|(key, value)| (key, value.clone())).collect()
    };
    patch[position] =
        json!({ "op": "add", "path": format!("/{top_property}"), "value": patched_properties[top_property] });
    Ok(())
}

/// Returns the live tags that are not the resource's own. A tag is its own if it is recorded, if a failed update has tried to set
/// it, or if the patch sets it.
fn tags_of_others<'l>(
    tags_path: &PropertyPath,
    state: &ResourceState,
    patched_properties: &Value,
    live_tags: &'l Value,
) -> Vec<(&'l str, &'l Value)> {
    let attempted: Value = state.attempted().map(|(name, value)| (name, value.clone())).collect();

    let mut own_tags = Vec::new();
    for properties in [state.properties(), &attempted, patched_properties] {
        if let Some(tags) = tags_path.first(properties) {
            own_tags.extend(tag_entries(tags));
        }
    }

    let mut foreign_tags = tag_entries(live_tags);
    foreign_tags.retain(|(key, _)| own_tags.iter().all(|(own_key, _)| own_key != key));
    foreign_tags
}

/// Returns the value at a path, and inserts the members that are missing on the way. Returns `None` if the path leads through
/// something that is no object.
fn get_or_insert_at<'p>(path: &PropertyPath, properties: &'p mut Value) -> Option<&'p mut Value> {
    let mut value = properties;
    for segment in path.segments() {
        if !matches!(value, Value::Object(_) | Value::Null) {
            return None;
        }
        value = &mut value[segment];
    }
    Some(value)
}

/// What to do if a resource would get more tags than its type allows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TagLimit {
    /// The tags are added even if they exceed the limit.
    Ignore,
    /// The tags are added only if all of them fit.
    AllOrNone,
}

/// Adds the tags that the properties do not have yet. No tags are added if the resource takes none, if its tags are
/// below the top level, or if the value of the property is not the list or map that the schema describes.
fn add_missing_tags(schema: &TypeSchema, properties: &mut Value, tags: &Map<String, Value>, limit: TagLimit) {
    let Some(tagging) = schema.tagging_with(properties) else { return };
    let [property] = tagging.property.segments() else { return };
    let Some(properties) = properties.as_object_mut() else { return };

    let is_map = tagging.shape == TagShape::Map;
    let has_room = |existing: usize| limit == TagLimit::Ignore || existing + tags.len() <= tagging.max_count;

    let no_tags = if is_map { json!({}) } else { json!([]) };
    match properties.entry(property.clone()).or_insert(no_tags) {
        Value::Object(existing) if is_map && has_room(existing.len()) => {
            for (key, value) in tags {
                existing.entry(key.clone()).or_insert_with(|| value.clone());
            }
        }
        Value::Array(existing) if !is_map && has_room(existing.len()) => {
            for (key, value) in tags {
                if existing.iter().any(|tag| tag["Key"] == json!(key)) {
                    continue;
                }
                let mut tag = json!({ "Key": key, "Value": value });
                if tagging.shape == TagShape::PropagatingList {
                    tag["PropagateAtLaunch"] = json!(true);
                }
                existing.push(tag);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::lookup;

    fn stack_tags() -> Map<String, Value> {
        let Value::Object(tags) = json!({"team": "web", "stage": "dev"}) else { return Map::new() };
        tags
    }

    #[test]
    fn t12_stack_tags_lie_below_a_resources_own() {
        let table = [
            (
                "AWS::SQS::Queue",
                json!({"Tags": [{"Key": "team", "Value": "own"}]}),
                json!({"Tags": [{"Key": "team", "Value": "own"}, {"Key": "stage", "Value": "dev"}]}),
            ),
            ("AWS::SSM::Parameter", json!({}), json!({"Tags": {"team": "web", "stage": "dev"}})),
            (
                "AWS::AutoScaling::AutoScalingGroup",
                json!({"Tags": [{"Key": "team", "Value": "own", "PropagateAtLaunch": false}]}),
                json!({"Tags": [
                    {"Key": "team", "Value": "own", "PropagateAtLaunch": false},
                    {"Key": "stage", "Value": "dev", "PropagateAtLaunch": true},
                ]}),
            ),
            ("AWS::IAM::RolePolicy", json!({"PolicyName": "p"}), json!({"PolicyName": "p"})),
        ];
        for (type_name, properties, expected) in table {
            let schema = lookup(type_name).unwrap();
            assert_eq!(with_stack_tags(&schema, properties, &stack_tags()), expected, "{type_name}");
        }
    }

    #[test]
    fn marks_come_on_top_or_not_at_all() {
        let schema = lookup("AWS::SQS::Queue").unwrap();
        let marked = mark(&schema, json!({}), "Web", &"Queue".into(), "t");
        assert!(is_marked(&schema, &marked, "t") && !is_marked(&schema, &marked, "other"));
        assert!(!is_marked(&schema, &json!({}), "t"));
        let keys: Vec<_> = marked["Tags"].as_array().unwrap().iter().map(|tag| tag["Key"].clone()).collect();
        assert_eq!(keys, ["cdkd:stack", "cdkd:logical-id", "cdkd:token"]);
        let full: Vec<Value> = (0..49).map(|n| json!({"Key": n.to_string(), "Value": "v"})).collect();
        let unmarked = mark(&schema, json!({ "Tags": full }), "Web", &"Queue".into(), "t");
        assert_eq!(unmarked["Tags"].as_array().unwrap().len(), 49);
        // The first type allows no colon in a key, and the second only ten tags.
        for (type_name, own) in [("AWS::SSO::Application", &full[..0]), ("AWS::Glue::Schema", &full[..8])] {
            let properties = json!({ "Tags": own });
            assert_eq!(
                mark(&lookup(type_name).unwrap(), properties.clone(), "Web", &"R".into(), "t"),
                properties
            );
        }
    }

    #[test]
    fn a_version_of_a_model_package_gets_no_tags() {
        let schema = lookup("AWS::SageMaker::ModelPackage").unwrap();
        let version = json!({ "ModelPackageGroupName": "models" });
        assert_eq!(with_stack_tags(&schema, version.clone(), &stack_tags()), version);
        assert_eq!(mark(&schema, version.clone(), "Web", &"R".into(), "t"), version);
    }

    #[test]
    fn a_masked_model_still_tells_whose_resource_it_is() {
        for (type_name, tags) in [
            ("AWS::SSM::Parameter", json!({ "cdkd:token": "mark", "note": "hunter2" })),
            (
                "AWS::SQS::Queue",
                json!([{ "Key": "cdkd:token", "Value": "mark" }, { "Key": "hunter2", "Value": "" }]),
            ),
        ] {
            let schema = crate::schema::lookup(type_name).unwrap();
            let model = json!({ "Tags": masked_but_for_marks(&schema, "Tags", &tags, &[]) });
            assert_eq!(tag(&schema, &model, "cdkd:token"), Some("mark"));
            assert!(!model.to_string().contains("hunter2") && model.to_string().contains(MASK));
            assert_eq!(masked_but_for_marks(&schema, "Other", &tags, &[]), MASK);
        }
    }
}
