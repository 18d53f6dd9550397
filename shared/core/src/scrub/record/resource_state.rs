//! Removes the plaintexts from the entry of one resource in a state record: its properties, its attributes and its metadata.
//! Start at [`RecordCleaner::clean_resource`].

use std::borrow::Cow;

use indexmap::IndexMap;
use serde_json::{Map, Value};

use super::RecordCleaner;
use crate::schema::{self, TypeSchema};
use crate::scrub::cleaner::{Field, Obstacle};
use crate::secrets::placeholders::{SecretPlaceholders, lift};
use crate::state::ResourceState;
use crate::value::Node;

/// The fields of a resource state that say what the resource is. They are not cleaned.
const DESCRIPTIVE_FIELDS: [&str; 5] =
    ["resourceType", "dependencies", "deletionPolicy", "updateReplacePolicy", "provisionedBy"];

impl RecordCleaner<'_> {
    /// Cleans a resource state. `in_template` are the properties that the template has for it.
    pub(super) fn clean_resource(
        &mut self,
        value: &Value,
        in_template: Option<&IndexMap<String, Node>>,
    ) -> Value {
        let Some(fields) = value.as_object() else { return value.clone() };
        let mut state = fields.clone();
        let type_name = fields.get("resourceType").and_then(Value::as_str).unwrap_or_default();

        if let Some(id) = fields.get("physicalId").and_then(Value::as_str) {
            self.within("physicalId", |this| this.cleaner.report_name(id, Obstacle::Identifier));
        }

        // The properties are cleaned first. AWS often repeats a property in `attributes` and `observedProperties`, so
        // the cleaned properties then show which secret belongs there.
        let recorded_notes = value["metadata"]["cdkd"].get("texts");
        let recorded_properties = lift(&value["properties"], recorded_notes);
        let properties = self.clean_properties(type_name, recorded_properties.clone(), in_template);
        if properties != recorded_properties {
            store_properties(&mut state, &properties, recorded_notes);
        }
        self.clean_attempted_properties(&mut state);

        // An attribute normally gets the reference that the property in the same place has. For example, the attribute
        // `Value` of an SSM parameter repeats its property `Value`. In two cases, an attribute gets only a mask:
        // - The resource is a custom resource. A reference in its attributes would be passed on as literal text.
        // - cdkd has written the entry, and has then already masked every secret that is not visible anyway.
        let is_written_by_cdkd = value["metadata"]["cdkd"].is_object();
        let only_masks_attributes = schema::is_custom(type_name) || is_written_by_cdkd;

        for (name, field_value) in fields {
            let is_handled =
                name == "physicalId" || name == "properties" || DESCRIPTIVE_FIELDS.contains(&name.as_str());
            if is_handled {
                continue;
            }
            let cleaned = self.within(name, |this| match (name.as_str(), field_value) {
                ("attributes", _) if only_masks_attributes => {
                    this.clean_without_template(field_value, Field::FromAws)
                }
                ("attributes" | "observedProperties", _) => {
                    this.clean_value(field_value, Some(&properties), Field::FromAws)
                }
                ("metadata", Value::Object(metadata)) => this.clean_metadata(metadata),
                _ => this.clean_without_template(field_value, Field::Other),
            });
            if cleaned != *field_value {
                store_field(&mut state, name, cleaned);
            }
        }
        Value::Object(state)
    }

    fn clean_properties(
        &mut self,
        type_name: &str,
        properties: Node,
        in_template: Option<&IndexMap<String, Node>>,
    ) -> Node {
        let schema = schema::lookup(type_name).unwrap_or_else(|| {
            Cow::Owned(TypeSchema { type_name: type_name.into(), ..TypeSchema::default() })
        });
        let in_template = in_template.map(|in_template| Node::Map(in_template.clone()));
        self.within("properties", |this| {
            this.cleaner.clean_node(properties, in_template.as_ref(), Field::Property(&schema))
        })
    }

    /// Cleans the properties of an update that has failed, if the resource state has any.
    fn clean_attempted_properties(&mut self, state: &mut Map<String, Value>) {
        let Some(metadata) = state.get_mut("metadata") else { return };
        let Some(properties) = metadata.pointer_mut("/cdkd/attempted/properties") else { return };
        *properties = self.within("attempted", |this| this.clean_without_template(properties, Field::Other));
    }

    /// Cleans the metadata of a resource state, except for its member `cdkd`. That has identifiers and tokens, which
    /// must stay. `store_properties` renews its notes, and `clean_attempted_properties` cleans the properties in it.
    fn clean_metadata(&mut self, metadata: &Map<String, Value>) -> Value {
        let mut cleaned = metadata.clone();
        for (name, value) in &mut cleaned {
            if name != "cdkd" {
                *value = self.within(name, |this| this.clean_without_template(value, Field::Other));
            }
        }
        Value::Object(cleaned)
    }
}

/// Writes cleaned properties into a resource state, and renews the notes about their secrets if these differ from `recorded_notes`.
fn store_properties(state: &mut Map<String, Value>, properties: &Node, recorded_notes: Option<&Value>) {
    let Ok((with_placeholders, placeholders)) = SecretPlaceholders::substitute(properties) else { return };
    state.insert("properties".into(), placeholders.stored(&with_placeholders));

    let notes = placeholders.notes(&with_placeholders);
    if recorded_notes.and_then(Value::as_object) == Some(&notes) {
        return;
    }
    // `ResourceState` knows how notes are stored. Only its `metadata` is taken, so that the other fields stay as they are written.
    let Some(mut with_new_notes) = ResourceState::from_value(&Value::Object(state.clone())) else { return };
    with_new_notes.set_notes(notes);
    if let Some(metadata) = with_new_notes.to_value().get("metadata") {
        state.insert("metadata".to_owned(), metadata.clone());
    }
}

/// Writes a cleaned field into a resource state.
///
/// For `metadata`, the member `cdkd` is taken from `state`. `cleaned` still has the original member, whereas
/// `store_properties` and `clean_attempted_properties` may already have changed the member in `state`.
fn store_field(state: &mut Map<String, Value>, name: &str, mut cleaned: Value) {
    if name == "metadata"
        && let Some(cdkd) = state.get(name).and_then(|metadata| metadata.get("cdkd"))
        && let Some(metadata) = cleaned.as_object_mut()
    {
        metadata.insert("cdkd".to_owned(), cdkd.clone());
    }
    state.insert(name.to_owned(), cleaned);
}
