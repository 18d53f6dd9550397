//! Tracks where the properties and attributes of a recorded resource contain secrets.
//!
//! A state record never has a secret in plain text. It has the *stored form*, such as `{{resolve:secretsmanager:db}}` or `***`, and
//! *notes* that mark secrets which cannot be recognized from that text alone. Planning and provisioning use these methods to convert
//! between the stored form and a [`Node`], in which secrets are values of their own kind.
//! The notes are `texts` in the resource's field `metadata.cdkd`, which `cdkd_metadata` reads and `change_cdkd_metadata` writes.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::ResourceState;
use crate::json;
use crate::schema::is_custom;
use crate::secrets::attribute_store;
use crate::secrets::dynamic_reference::HEAD;
use crate::secrets::placeholders::{self, SecretNotes, SecretPlaceholders};
use crate::value::{GeneratedSecret, MASK, Node};

impl super::Record {
    /// Returns the names of the attribute stores of all resources, including pending deletes. An attribute store is a secret in
    /// Secrets Manager that has the secret attributes of one resource.
    pub fn attribute_stores(&self) -> BTreeSet<String> {
        let states = self.resource_states().chain(self.pending_resources());
        states.filter_map(|(_, state)| state.attribute_store()).map(str::to_owned).collect()
    }
}

impl ResourceState {
    /// Returns the properties as a tree in which the references to secrets are parsed.
    pub fn parsed_properties(&self) -> Node {
        placeholders::lift(self.properties(), self.cdkd_metadata().texts.as_ref())
    }

    /// Returns the name of the [attribute store](attribute_store), if the resource has ever needed one.
    pub fn attribute_store(&self) -> Option<&str> {
        self.cdkd_metadata().attribute_store.as_str()
    }

    /// Like `set_attributes`, but if the attributes refer to an attribute store, also records it as the store of this
    /// resource, which is deleted with the resource.
    pub(crate) fn set_own_attributes(&mut self, attributes: Map<String, Value>) {
        let store = attributes.values().flat_map(json::strings).find_map(attribute_store::store_named_in);
        if let Some(store) = store {
            self.change_cdkd_metadata(|metadata| metadata.attribute_store.set(Some(store.to_owned())));
        }
        self.set_attributes(attributes);
    }

    /// Returns the secrets in the properties that other resources have generated.
    pub fn generated_secrets(&self) -> Vec<GeneratedSecret> {
        // Only the notes can say that a secret is generated, so without them the properties need not be parsed.
        if self.cdkd_metadata().texts.is_none() {
            return Vec::new();
        }
        self.parsed_properties().secrets().iter().filter_map(|secret| secret.minted.clone()).collect()
    }

    /// Returns the responses of custom resource handlers whose secrets the properties use. A [response](Self::response)
    /// is identified by the client token of the call that returned it.
    pub fn used_responses(&self) -> BTreeSet<String> {
        let handler_secrets =
            self.generated_secrets().into_iter().filter(|secret| is_custom(&secret.type_name));
        handler_secrets.map(|secret| secret.identifier).collect()
    }

    /// Redirects the secrets in the properties from the `earlier` response of a handler to its `present` response. Both
    /// are given by the client tokens of their calls. A rollback needs this, because a custom resource that was rolled
    /// back has a new response, while the state to restore still names the old one.
    pub fn redirect_response(&mut self, earlier: &str, present: &str) {
        let Some(notes) = &self.cdkd_metadata().texts else { return };

        // The notes name a response by a JSON string. Replacing it together with its quotes matches only whole strings.
        let quoted_earlier = Value::from(earlier).to_string();
        let quoted_present = Value::from(present).to_string();
        let new_notes = notes.to_string().replace(&quoted_earlier, &quoted_present);
        if let Ok(new_notes) = new_notes.parse() {
            self.set_notes(new_notes);
        }
    }

    /// Updates the properties that use secret attributes of another resource, whose state has changed from `earlier` to `present`.
    /// Such an attribute is stored as a reference to the attribute store, and the old reference is replaced by the new one.
    pub(crate) fn update_secret_attribute_references(&mut self, earlier: &Self, present: &Self) {
        let present = present.attributes();
        let mut properties = self.properties().clone();

        for (name, old_value) in earlier.attributes() {
            if let Some(old_reference) = old_value.as_str()
                && attribute_store::store_named_in(old_reference).is_some()
                && let Some(Value::String(new_reference)) = present.get(&name)
            {
                json::edit_strings(&mut properties, &mut |text| {
                    *text = text.replace(old_reference, new_reference);
                });
            }
        }
        self.set_properties(properties);
    }

    /// Returns the properties that the last update has sent, even if it failed. The handler of a custom resource gets them as
    /// `OldResourceProperties`.
    pub fn last_sent(&self) -> Node {
        let mut node = self.parsed_properties();
        if let Node::Map(properties) = &mut node {
            // Add what a failed update has tried to set. `null` stands for a property that it has tried to remove.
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

    /// Sets the properties in stored form, and the notes about their secrets. `marked` is the properties as JSON, with a
    /// numbered placeholder for each secret, as `SecretPlaceholders::substitute` returns them together with `placeholders`.
    pub fn set_marked(&mut self, marked: &Value, placeholders: &SecretPlaceholders) {
        self.set_properties(placeholders.stored(marked));
        self.set_notes(placeholders.notes(marked));
    }

    /// *Respells* properties: gives them another stored form for the same value, such as a dynamic reference instead of plain text.
    ///
    /// The new forms are copied from `source` at the JSON `pointers`. `nonce` identifies the run, so that it can roll this back.
    pub(crate) fn respell(&mut self, source: &Node, pointers: &[String], nonce: &str) {
        let mut properties = self.parsed_properties();
        for pointer in pointers {
            if let (Some(old), Some(new)) = (properties.pointer_mut(pointer), source.pointer(pointer)) {
                old.clone_from(new);
            }
        }
        let Ok((marked, placeholders)) = SecretPlaceholders::substitute(&properties) else { return };
        self.set_marked(&marked, &placeholders);

        let all_pointers = [self.respelled_by(nonce), pointers.to_vec()].concat();
        self.change_cdkd_metadata(|metadata| {
            metadata.respelled.set_items(all_pointers);
            metadata.respelled_by.set(Some(nonce.to_owned()));
        });
    }

    /// Rolls back all that the run with this nonce has [respelled](Self::respell). `earlier` is the state from before that run.
    ///
    /// Returns `None` if the run has respelled nothing, or if the resource differs from `earlier` in some other way.
    pub(crate) fn with_respelling_undone(&self, earlier: &Self, nonce: &str) -> Option<Self> {
        let pointers = self.respelled_by(nonce);
        if pointers.is_empty() || !self.is_same_resource(earlier) {
            return None;
        }

        let mut state = self.clone();
        state.respell(&earlier.parsed_properties(), &pointers, nonce);
        state.change_cdkd_metadata(|metadata| {
            metadata.respelled.clone_from(&earlier.cdkd_metadata().respelled);
            metadata.respelled_by.clone_from(&earlier.cdkd_metadata().respelled_by);
        });
        (state.properties() == earlier.properties()).then_some(state)
    }

    /// Like `with_respelling_undone`, but rolls back only the properties that are plain text in `earlier`, without
    /// `***` or a dynamic reference. The others stay respelled, and the resource may differ from `earlier` in further
    /// properties.
    ///
    /// A rollback begins with this, so that its calls send the earlier texts. A reference would be resolved again, and
    /// its secret may have been rotated since.
    ///
    /// Returns `None` if none of the respelled properties was plain text, or if the resource was replaced since
    /// `earlier`.
    pub(crate) fn with_plain_texts_from(&self, earlier: &Self, nonce: &str) -> Option<Self> {
        let (plain_pointers, secret_pointers): (Vec<String>, Vec<String>) =
            self.respelled_by(nonce).into_iter().partition(|pointer| earlier.has_plain_text_at(pointer));
        if plain_pointers.is_empty() || !self.is_same_resource(earlier) {
            return None;
        }

        let mut state = self.clone();
        state.respell(&earlier.parsed_properties(), &plain_pointers, nonce);
        state.change_cdkd_metadata(|metadata| {
            metadata.respelled_by.set((!secret_pointers.is_empty()).then(|| nonce.to_owned()));
            metadata.respelled.set_items(secret_pointers);
        });
        Some(state)
    }

    /// Whether the property at a JSON pointer is a scalar without `***` or the start (`HEAD`) of a dynamic reference.
    fn has_plain_text_at(&self, pointer: &str) -> bool {
        let Some(text) = self.properties().pointer(pointer).and_then(json::scalar) else { return false };
        !text.contains(MASK) && !text.contains(HEAD)
    }

    /// Returns the JSON pointers that the run with this nonce has [respelled](Self::respell).
    pub(crate) fn respelled_by(&self, nonce: &str) -> Vec<String> {
        if self.cdkd_metadata().respelled_by.as_str() != Some(nonce) {
            return Vec::new();
        }
        self.cdkd_metadata().respelled.items().cloned().collect()
    }

    /// Sets the notes about the secrets in the properties, or removes them if there are none.
    pub fn set_notes(&mut self, notes: SecretNotes) {
        self.change_cdkd_metadata(|metadata| {
            metadata.texts = (!notes.is_empty()).then_some(Value::Object(notes));
        });
    }
}
