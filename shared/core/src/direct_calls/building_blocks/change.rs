//! Tells the code of a resource type which properties, list items and tags an update changes.

use serde_json::Value;

use super::properties::{items, property_names};
use crate::direct_calls::{OrStop, Stop};
use crate::schema;

/// The properties of a resource before and after an update.
pub(in crate::direct_calls) struct Change<'c> {
    pub(in crate::direct_calls) identifier: &'c str,
    pub(in crate::direct_calls) before: &'c Value,
    pub(in crate::direct_calls) desired: &'c Value,
}

impl Change<'_> {
    pub(in crate::direct_calls) fn affects(&self, property: &str) -> bool {
        self.before.get(property) != self.desired.get(property)
    }

    pub(in crate::direct_calls) fn affects_any(&self, properties: &[&str]) -> bool {
        properties.iter().any(|property| self.affects(property))
    }

    /// Whether the template has dropped a property.
    pub(in crate::direct_calls) fn removes(&self, property: &str) -> bool {
        self.before.get(property).is_some() && self.desired.get(property).is_none()
    }

    /// Hands the update to Cloud Control unless some of the `supported` properties differ, and no others do.
    /// `name_property` is the property with the resource's name.
    pub(in crate::direct_calls) fn must_only_change(
        &self,
        type_name: &str,
        name_property: &str,
        supported: &[&str],
    ) -> OrStop<()> {
        let schema = schema::lookup(type_name).unwrap_or_default();
        for property in property_names(self.before).chain(property_names(self.desired)) {
            if supported.contains(&property) || !self.affects(property) {
                continue;
            }
            // The record also has the attributes and a generated name. It is no change that the template lacks them.
            let may_be_generated =
                property == name_property || schema.is_read_only(&schema::PropertyPath::new([property]));
            let is_only_in_record = may_be_generated && self.desired.get(property).is_none();
            if !is_only_in_record {
                return Err(Stop::ByCloudControl);
            }
        }
        if self.affects_any(supported) { Ok(()) } else { Err(Stop::ByCloudControl) }
    }

    /// Hands the update to Cloud Control if the template has dropped one of these properties, such as the
    /// `VisibilityTimeout` of a queue. The property then needs its default value, which AWS changes now and then.
    pub(in crate::direct_calls) fn must_not_remove(&self, properties: &[&str]) -> OrStop<()> {
        if properties.iter().any(|property| self.removes(property)) {
            Err(Stop::ByCloudControl)
        } else {
            Ok(())
        }
    }

    /// Returns the added and the removed items of a list property, in this order. An item that has changed is in both:
    /// its new form counts as added, and its old form as removed.
    pub(in crate::direct_calls) fn added_and_removed_items(
        &self,
        property: &str,
    ) -> (Vec<Value>, Vec<Value>) {
        let before = items(self.before, property);
        let desired = items(self.desired, property);
        let added = desired.iter().filter(|item| !before.contains(item)).cloned().collect();
        let removed = before.iter().filter(|item| !desired.contains(item)).cloned().collect();
        (added, removed)
    }

    /// Returns the keys of the items that have left a list. `key` is the field that identifies an item, such as `Id`. An
    /// item that has only changed keeps its key, and so does not count.
    pub(in crate::direct_calls) fn removed_keys(&self, property: &str, key: &str) -> Vec<Value> {
        let desired = items(self.desired, property);
        let mut removed = Vec::new();
        for old_item in items(self.before, property) {
            if desired.iter().all(|item| item[key] != old_item[key]) {
                removed.push(old_item[key].clone());
            }
        }
        removed
    }

    /// Returns the tags to be set, and the keys of those to be removed.
    pub(in crate::direct_calls) fn tags_to_set_and_remove(&self) -> (Vec<Value>, Vec<Value>) {
        let (tags_to_set, _) = self.added_and_removed_items("Tags");
        (tags_to_set, self.removed_keys("Tags", "Key"))
    }
}
