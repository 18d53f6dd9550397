//! Narrows the search for overwritten manual changes (*hotfixes*) to the list items that an update really writes.
//!
//! An update does not send tags and some other lists as a whole. For example, it keeps a tag that somebody has added in
//! the console. Such items are removed before the comparison, so that the plan does not warn about them.

use serde_json::{Value, json};

use super::PlannedUpdate;
use crate::direct_calls::is_same_rule;
use crate::direct_calls::update_scope::is_updated_by_item;
use crate::provider::ProviderKind;
use crate::resource_types::facts;
use crate::schema::TypeSchema;

/// The members that tell the items of these lists apart.
const KEYS: [&str; 3] = ["Key", "PolicyName", "Id"];

/// The items that an update sets or removes in one list.
pub(super) struct WrittenItems<'u> {
    list: &'u str,
    items: Vec<Value>,
    /// Whether the items are rules of a security group, which are compared as EC2 compares them.
    are_traffic_rules: bool,
}

impl PlannedUpdate<'_> {
    /// Returns the items that the update writes in the property `list`, or `None` if it sends the property as a whole.
    pub(super) fn written_items<'u>(&self, schema: &TypeSchema, list: &'u str) -> Option<WrittenItems<'u>> {
        if !self.writes_single_items(schema, list) {
            return None;
        }

        let before = items_of(&self.before[list]);
        let desired = items_of(&self.desired[list]);
        let mut items = [before.as_slice(), desired.as_slice()].concat();

        // Cloud Control gets all items of the template. The other providers write only those that differ from the record.
        let writes_unchanged_items = self.step.provider.is_some_and(ProviderKind::patches_live_model);
        if !writes_unchanged_items {
            items.retain(|item| !before.contains(item) || !desired.contains(item));
        }

        let are_traffic_rules = is_shared_list(schema, list) && facts(&schema.type_name).has_traffic_rules();
        Some(WrittenItems { list, items, are_traffic_rules })
    }

    /// Whether the update changes the property `list` item by item, and leaves the other items alone.
    fn writes_single_items(&self, schema: &TypeSchema, list: &str) -> bool {
        if is_tags_property(schema, list) || is_shared_list(schema, list) {
            return true;
        }
        let is_direct_call = self.step.provider == Some(ProviderKind::Service);
        is_direct_call && is_updated_by_item(&schema.type_name, list)
    }
}

fn is_tags_property(schema: &TypeSchema, property: &str) -> bool {
    schema.tagging.as_ref().is_some_and(|tagging| tagging.property.segments() == [property])
}

/// Whether other resources add items to a list, as they do to the policies of a role.
fn is_shared_list(schema: &TypeSchema, list: &str) -> bool {
    facts(&schema.type_name).update.shared_lists.contains(&list)
}

impl WrittenItems<'_> {
    /// Removes the items from `properties` that the update does not write.
    pub fn remove_unwritten_items(&self, properties: &mut Value) {
        match properties.get_mut(self.list) {
            Some(Value::Array(items)) => items.retain(|item| self.contains(item)),
            Some(Value::Object(tags)) => tags.retain(|key, _| self.contains(&json!({ "Key": key }))),
            _ => {}
        }
    }

    /// Whether the update writes this item. An item that has one of the [`KEYS`] is recognized by that member alone.
    fn contains(&self, item: &Value) -> bool {
        let key = KEYS.into_iter().find(|key| item.get(key).is_some());

        self.items.iter().any(|written| match key {
            Some(key) => written[key] == item[key],
            None if self.are_traffic_rules => is_same_rule(written, item),
            None => written == item,
        })
    }
}

/// Returns the items of a list. Tags that are an object become `Key` and `Value` pairs.
fn items_of(list: &Value) -> Vec<Value> {
    match list {
        Value::Array(items) => items.clone(),
        Value::Object(tags) => {
            tags.iter().map(|(key, value)| json!({ "Key": key, "Value": value })).collect()
        }
        _ => Vec::new(),
    }
}
