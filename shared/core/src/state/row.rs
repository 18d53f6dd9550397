//! A row of a record: one resource, as it was deployed.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::json;
use crate::resource_types::facts;
use crate::schema;
use crate::schema::{changed, does_harm_again};

/// The field in which a row has the name of the stack.
pub const STACK: &str = "stack";

/// The field of a row whose resource or nested stack is not complete yet.
const UNFINISHED: &str = "unfinished";
const SETTLING: &str = "settling";
/// The field of a row with the names of the properties that the next deploy sets again.
const CHANGED_BY_HAND: &str = "changedByHand";
/// The field of a row with the last call that has failed to update the resource, and the properties that it may have changed.
const ATTEMPTED: &str = "attempted";
const INCOMPLETE: &str = "incomplete";
const DOUBTFUL: &str = "doubtful";
const RANK: &str = "rank";

/// A row of a record, borrowed for reading.
#[derive(Clone, Copy, Debug)]
pub struct RowView<'r>(pub(super) &'r Map<String, Value>);

/// A row of a record. It stands for one resource.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "Value", into = "Value")]
pub struct Row {
    pub(super) fields: Map<String, Value>,
}

impl<'r> RowView<'r> {
    /// Returns a text field, such as `provisionedBy`.
    pub fn text(self, field: &str) -> Option<&'r str> {
        self.0.get(field).and_then(Value::as_str)
    }

    pub fn physical_id(self) -> &'r str {
        self.text("physicalId").unwrap_or_default()
    }

    pub fn resource_type(self) -> &'r str {
        self.text("resourceType").unwrap_or_default()
    }

    /// Returns the properties that were last sent, in stored form.
    pub fn properties(self) -> Option<&'r Value> {
        self.0.get("properties")
    }

    pub fn attributes(self) -> Option<&'r Value> {
        self.0.get("attributes")
    }

    /// Returns a field of `metadata.cdkd`. `docs/state-documents.md` lists them.
    pub fn own(self, field: &str) -> Option<&'r Value> {
        self.0.get("metadata")?.get("cdkd")?.get(field)
    }

    pub fn is_unfinished(self) -> bool {
        self.own(UNFINISHED).is_some()
    }

    /// Returns the names of the properties that somebody has changed in AWS. The next deploy sets them again, whether or not the
    /// template has changed.
    pub fn changed_by_hand(self) -> impl Iterator<Item = &'r str> {
        let names = self.own(CHANGED_BY_HAND).and_then(Value::as_array);
        names.into_iter().flatten().filter_map(Value::as_str)
    }

    /// Returns the properties that a failed update may have changed, with the values that it should have set, in stored form. Those
    /// that it should have removed are `null`. The next deploy sets these properties, whether or not its template has changed.
    pub fn attempted(self) -> impl Iterator<Item = (&'r str, &'r Value)> {
        let properties = self.own(ATTEMPTED).and_then(|failed| failed["properties"].as_object());
        properties.into_iter().flatten().map(|(name, value)| (name.as_str(), value))
    }

    /// Returns the client token of the last call that has failed to update the resource, unless a later one has succeeded.
    pub fn failed_call(self) -> Option<&'r str> {
        self.own(ATTEMPTED)?["call"].as_str()
    }

    /// Returns the nonce of the last run that could not undo what a failed update may have changed.
    pub fn failed_undo(self) -> Option<&'r str> {
        self.own(ATTEMPTED)?["undo"].as_str()
    }

    /// Whether AWS may have other properties than those on record.
    pub fn may_deviate(self) -> bool {
        self.changed_by_hand().next().is_some() || self.attempted().next().is_some() || self.is_incomplete()
    }

    /// Whether an attachment, or some parts of an expanded resource, may not have the properties on record yet.
    pub fn is_incomplete(self) -> bool {
        self.own(INCOMPLETE).is_some()
    }

    /// Whether the resource may be gone, because its delete has failed or that of its parent may have taken it along.
    pub fn is_doubtful(self) -> bool {
        self.own(DOUBTFUL).is_some()
    }

    /// Returns the logical ids of the resources that this one was built on.
    pub fn dependencies(self) -> impl Iterator<Item = &'r str> {
        self.0.get("dependencies").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
    }

    /// Returns the identifier for Cloud Control. For an expanded type, this is the identifier of the first
    /// part.
    pub fn identifier(self) -> &'r str {
        let parts = self.own("parts").and_then(Value::as_array);
        let first = |parts: &'r Vec<Value>| parts.first().and_then(|part| part["identifier"].as_str());
        parts.map_or(self.physical_id(), |parts| first(parts).unwrap_or_default())
    }

    /// Returns properties and attributes as one object. Attributes take precedence.
    pub fn model(self) -> Value {
        let mut model = self.properties().cloned().unwrap_or_else(|| json!({}));
        if let (Some(map), Some(Value::Object(attributes))) = (model.as_object_mut(), self.attributes()) {
            map.extend(attributes.clone());
        }
        model
    }
}

impl From<Row> for Value {
    fn from(row: Row) -> Self {
        Self::Object(row.fields)
    }
}

impl TryFrom<Value> for Row {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Self, &'static str> {
        Self::from_value(&value).ok_or("a row of a record has `physicalId` and `resourceType`")
    }
}

impl Row {
    /// Borrows the row for reading.
    pub fn view(&self) -> RowView<'_> {
        RowView(&self.fields)
    }

    pub fn new(resource_type: &str, physical_id: &str) -> Self {
        let mut fields = Map::new();
        fields.insert("physicalId".into(), json!(physical_id));
        fields.insert("resourceType".into(), json!(resource_type));
        fields.insert("properties".into(), json!({}));
        Self { fields }
    }

    /// Reads a row from a plan or a journal.
    pub fn from_value(value: &Value) -> Option<Self> {
        let fields = value.as_object()?;
        (fields.get("physicalId")?.is_string() && fields.get("resourceType")?.is_string())
            .then(|| Self { fields: fields.clone() })
    }

    pub fn to_value(&self) -> Value {
        Value::Object(self.fields.clone())
    }

    pub fn into_fields(self) -> Map<String, Value> {
        self.fields
    }

    pub fn text(&self, field: &str) -> Option<&str> {
        self.view().text(field)
    }

    pub fn set_text(&mut self, field: &str, value: &str) {
        self.fields.insert(field.to_owned(), json!(value));
    }

    pub fn physical_id(&self) -> &str {
        self.view().physical_id()
    }

    pub fn set_physical_id(&mut self, physical_id: &str) {
        self.fields.insert("physicalId".into(), json!(physical_id));
    }

    pub fn resource_type(&self) -> &str {
        self.view().resource_type()
    }

    /// Returns the properties that were last sent, in stored form.
    pub fn properties(&self) -> Value {
        self.fields.get("properties").cloned().unwrap_or_else(|| json!({}))
    }

    pub fn set_properties(&mut self, properties: Value) {
        self.fields.insert("properties".into(), properties);
        // What another tool observed belonged to the old properties.
        self.fields.shift_remove("observedProperties");
    }

    pub fn attributes(&self) -> Map<String, Value> {
        self.fields.get("attributes").and_then(Value::as_object).cloned().unwrap_or_default()
    }

    pub fn set_attributes(&mut self, attributes: Map<String, Value>) {
        if attributes.is_empty() {
            self.fields.shift_remove("attributes");
        } else {
            self.fields.insert("attributes".into(), Value::Object(attributes));
        }
    }

    pub fn dependencies(&self) -> Vec<String> {
        self.view().dependencies().map(str::to_owned).collect()
    }

    /// Sets the dependencies, or removes the field if there are none.
    pub fn set_dependencies(&mut self, dependencies: &[String]) {
        if dependencies.is_empty() {
            self.fields.shift_remove("dependencies");
        } else {
            self.fields.insert("dependencies".into(), json!(dependencies));
        }
    }

    /// Returns `Delete`, `Retain`, `RetainExceptOnCreate` or `Snapshot`, if the template said so. `field` is
    /// `deletionPolicy` or `updateReplacePolicy`.
    pub fn policy(&self, field: &str) -> Option<&str> {
        self.fields.get(field).and_then(Value::as_str)
    }

    /// Sets or removes a policy. `field` is `deletionPolicy` or `updateReplacePolicy`.
    pub fn set_policy(&mut self, field: &str, policy: Option<&str>) {
        match policy {
            Some(policy) => {
                self.fields.insert(field.to_owned(), json!(policy));
            }
            None => {
                self.fields.shift_remove(field);
            }
        }
    }

    /// Returns a field of `metadata.cdkd`: see [`RowView::own`].
    pub fn own(&self, field: &str) -> Option<&Value> {
        self.view().own(field)
    }

    /// Whether the resource is on record although its create has not ended (rule P30), or whether the nested
    /// stack is, although not all of its resources exist.
    pub fn is_unfinished(&self) -> bool {
        self.view().is_unfinished()
    }

    pub fn set_unfinished(&mut self) {
        self.set_own(UNFINISHED, json!(true));
    }

    /// Returns the token of the request with which Cloud Control still works on the resource, although the run
    /// that has created it does not wait for that (rule P31).
    pub fn settling(&self) -> Option<&str> {
        self.own(SETTLING).and_then(Value::as_str)
    }

    pub fn set_settling(&mut self, request_token: Option<&str>) {
        match request_token {
            Some(token) => self.set_own(SETTLING, json!(token)),
            None => self.unset_own(SETTLING),
        }
    }

    /// Adds to the properties that the next deploy sets again: see [`RowView::changed_by_hand`].
    pub fn add_changed_by_hand<'n>(&mut self, names: impl IntoIterator<Item = &'n str>) {
        let mut all: BTreeSet<String> = self.view().changed_by_hand().map(str::to_owned).collect();
        all.extend(names.into_iter().map(str::to_owned));
        if !all.is_empty() {
            self.set_own(CHANGED_BY_HAND, json!(all));
        }
    }

    /// Notes that a call has failed to make this row into `attempted`.
    pub fn note_failed_update(&mut self, attempted: &Row, call: &str) {
        let (before, desired) = (self.properties(), attempted.properties());
        let schema = schema::lookup(self.resource_type()).unwrap_or_default();
        let mut all: Map<String, Value> =
            self.view().attempted().map(|(name, value)| (name.to_owned(), value.clone())).collect();
        let changed = changed(&before, &desired);
        if changed.is_empty() && self.view().failed_call().is_some() {
            // The call was only to undo the earlier one.
            return;
        }
        all.extend(changed.into_iter().filter(|name| !does_harm_again(&schema, name)).map(|name| {
            let value = desired.get(&name).cloned().unwrap_or_default();
            (name, value)
        }));
        if !all.is_empty() {
            self.set_own(ATTEMPTED, json!({ "call": call, "properties": all }));
        }
    }

    /// Notes that the run with this nonce could not undo what a failed update may have changed.
    pub fn note_failed_undo(&mut self, nonce: &str) {
        if let Some(mut attempted) = self.own(ATTEMPTED).cloned() {
            attempted["undo"] = json!(nonce);
            self.set_own(ATTEMPTED, attempted);
        }
    }

    /// Notes that the resource has the properties on record again.
    pub fn clear_deviations(&mut self) {
        self.unset_own(CHANGED_BY_HAND);
        self.unset_own(ATTEMPTED);
        self.unset_own(INCOMPLETE);
    }

    /// See [`RowView::is_incomplete`].
    pub fn set_incomplete(&mut self, is_so: bool) {
        self.set_or_unset(INCOMPLETE, is_so.then_some(json!(true)));
    }

    /// See [`RowView::is_doubtful`].
    pub fn set_doubtful(&mut self, is_so: bool) {
        self.set_or_unset(DOUBTFUL, is_so.then_some(json!(true)));
    }

    /// Of several rows that stand for one thing, the one with the highest rank has written it last.
    pub fn rank(&self) -> u64 {
        self.own(RANK).and_then(Value::as_u64).unwrap_or(0)
    }

    pub fn set_rank(&mut self, rank: u64) {
        self.set_or_unset(RANK, (rank > 0).then(|| json!(rank)));
    }

    /// Returns the name of a resource whose template gives none.
    pub fn generated_name(&self) -> Option<String> {
        let property = schema::lookup(self.resource_type())?.name?.property;
        let is_given = self.view().properties().is_some_and(|properties| !properties[&property].is_null());
        self.view().attributes()?.get(&property).filter(|_| !is_given).and_then(json::scalar)
    }

    pub fn set_or_unset(&mut self, field: &str, value: Option<Value>) {
        match value {
            Some(value) => self.set_own(field, value),
            None => self.unset_own(field),
        }
    }

    pub fn set_own(&mut self, field: &str, value: Value) {
        let metadata = self.fields.entry("metadata").or_insert_with(|| json!({}));
        if !metadata.is_object() {
            *metadata = json!({});
        }
        if let Some(metadata) = metadata.as_object_mut() {
            let own = metadata.entry("cdkd").or_insert_with(|| json!({}));
            if let Some(own) = own.as_object_mut() {
                own.insert(field.to_owned(), value);
            }
        }
    }

    pub fn unset_own(&mut self, field: &str) {
        let own = self.fields.get_mut("metadata").and_then(|metadata| metadata.get_mut("cdkd"));
        if let Some(own) = own.and_then(Value::as_object_mut) {
            own.shift_remove(field);
        }
    }

    /// Returns 0 for the first physical resource of a logical id, and one more after each replacement.
    pub fn generation(&self) -> u64 {
        self.own("generation").and_then(Value::as_u64).unwrap_or(0)
    }

    /// Returns the resources of Cloud Control behind this row, each with type and identifier: the resource
    /// itself, or the parts of an expanded type.
    pub fn cloud_control_resources(&self) -> Vec<(String, String)> {
        let Some(parts) = self.own("parts").and_then(Value::as_array) else {
            return vec![(self.resource_type().to_owned(), self.physical_id().to_owned())];
        };
        parts
            .iter()
            .filter_map(|part| {
                Some((part["type"].as_str()?.to_owned(), part["identifier"].as_str()?.to_owned()))
            })
            .collect()
    }

    /// Returns the parts that exist. If another tool has created the resource, the row does not list them.
    fn parts(&self) -> Vec<Value> {
        let parts = self.own("parts").and_then(Value::as_array).cloned();
        parts.unwrap_or_else(|| {
            let all = schema::expand(self.resource_type(), &self.properties()).into_iter().flatten();
            let listed = all.filter_map(|part| {
                Some(json!({ "key": part.key, "type": part.type_name, "identifier": part.identifier? }))
            });
            listed.collect()
        })
    }

    /// Adds a part that exists to `metadata.cdkd.parts`, which has the form `[{key, type, identifier}]`.
    pub fn set_part(&mut self, key: &str, type_name: &str, identifier: &str) {
        let mut parts = self.parts();
        parts.retain(|part| !(part["identifier"] == identifier && part["type"] == type_name));
        parts.push(json!({ "key": key, "type": type_name, "identifier": identifier }));
        self.set_own("parts", Value::Array(parts));
    }

    /// Removes a part that is gone.
    pub fn remove_part(&mut self, identifier: &str, type_name: &str) {
        let mut parts = self.parts();
        parts.retain(|part| !(part["identifier"] == identifier && part["type"] == type_name));
        self.set_own("parts", Value::Array(parts));
    }

    /// Lists the parts that another version of the row has.
    pub fn copy_parts(&mut self, other: &Row) {
        self.set_own("parts", Value::Array(other.parts()));
    }

    /// Notes that a part may not have the properties on record, until it is [set](Self::set_part) again.
    pub fn set_stale(&mut self, identifier: &str) {
        let mut parts = self.parts();
        for part in parts.iter_mut().filter(|part| part["identifier"] == identifier) {
            part["stale"] = json!(true);
        }
        if !parts.is_empty() {
            self.set_own("parts", Value::Array(parts));
        }
    }

    /// Whether the resource, or its part with this identifier, may not have the properties on record.
    pub fn is_stale(&self, identifier: &str) -> bool {
        let Some(parts) = self.own("parts").and_then(Value::as_array) else {
            return self.view().may_deviate();
        };
        self.view().changed_by_hand().next().is_some()
            || parts.iter().any(|part| part["identifier"] == identifier && part["stale"] == true)
    }

    /// Whether two rows of one logical id are versions of the same resource. An expanded one stays the same under another name.
    pub fn is_same_resource(&self, other: &Row) -> bool {
        (self.resource_type(), self.generation()) == (other.resource_type(), other.generation())
            && (schema::is_expanded(self.resource_type()) || self.has_same_id(other))
    }

    /// Whether a later row of the same logical id has another resource, also within the same single-resource stack.
    pub fn is_replaced_by(&self, later: &Row) -> bool {
        !self.is_same_resource(later)
            || later.own(STACK).is_some() && self.physical_id() != later.physical_id()
    }

    /// Whether both have the same type and physical id.
    pub fn has_same_id(&self, other: &Row) -> bool {
        let has_same_id = match (self.own(STACK), other.own(STACK)) {
            // CloudFormation may have replaced the resource in its stack.
            (Some(stack), Some(other)) => stack == other,
            _ => self.physical_id() == other.physical_id(),
        };
        has_same_id && self.resource_type() == other.resource_type()
    }
}

/// Whether two rows of a logical id stand for the very same resource, so that neither replaces the other (rule P8).
pub fn is_same(one: &Row, other: &Row) -> bool {
    let scope = |row: &Row| facts(row.resource_type()).hidden_scope(&row.properties());
    !schema::is_expanded(one.resource_type()) && one.has_same_id(other) && scope(one) == scope(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_of_another_tool_keeps_its_other_targets() {
        let policy = || {
            let mut row = Row::new("AWS::IAM::Policy", "p");
            row.set_properties(json!({"PolicyName": "p", "PolicyDocument": {}, "Roles": ["a", "b"]}));
            row
        };
        let identifiers = |row: &Row| -> Vec<String> {
            row.cloud_control_resources().into_iter().map(|(_, identifier)| identifier).collect()
        };
        let mut row = policy();
        row.remove_part("p|a", "AWS::IAM::RolePolicy");
        assert_eq!(identifiers(&row), ["p|b"]);
        let mut row = policy();
        row.set_part("RoleName:c", "AWS::IAM::RolePolicy", "p|c");
        assert_eq!(identifiers(&row), ["p|a", "p|b", "p|c"]);
    }

    #[test]
    fn an_expanded_row_names_its_parts() {
        let mut row = Row::new("AWS::IAM::Policy", "policy");
        assert_eq!(row.cloud_control_resources(), [("AWS::IAM::Policy".to_owned(), "policy".to_owned())]);
        row.set_own("parts", json!([{"key": "r", "type": "AWS::IAM::RolePolicy", "identifier": "p|r"}]));
        assert_eq!(row.cloud_control_resources(), [("AWS::IAM::RolePolicy".to_owned(), "p|r".to_owned())]);
    }
}
