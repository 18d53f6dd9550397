//! Converts between the stored properties of a resource state and values that know their secrets.

use serde_json::Value;

use super::ResourceState;
use crate::secrets::placeholders::{self, SecretNotes, SecretPlaceholders};
use crate::value::Node;

impl ResourceState {
    /// Returns the properties with their references to secrets.
    pub fn lifted(&self) -> Node {
        placeholders::lift(self.properties(), self.own().texts.as_ref())
    }

    /// Returns the properties of the last update, whether or not it has failed. The handler of a custom resource is told them as the
    /// old ones.
    pub fn last_sent(&self) -> Node {
        let mut node = self.lifted();
        if let Node::Map(properties) = &mut node {
            for (name, value) in self.attempted() {
                if value.is_null() {
                    properties.shift_remove(name);
                } else {
                    properties.insert(name.to_owned(), placeholders::lift(value, None));
                }
            }
        }
        node
    }

    /// Sets the properties in stored form, and the notes about their secrets. `marked` has a placeholder for
    /// each secret.
    pub fn set_marked(&mut self, marked: &Value, placeholders: &SecretPlaceholders) {
        self.set_properties(placeholders.stored(marked));
        self.set_notes(placeholders.notes(marked));
    }

    /// Sets the notes about the secrets in the properties, or removes them if there are none.
    pub fn set_notes(&mut self, notes: SecretNotes) {
        self.change_own(|own| own.texts = (!notes.is_empty()).then_some(Value::Object(notes)));
    }
}
