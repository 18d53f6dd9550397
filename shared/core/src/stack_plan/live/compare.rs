//! Compares the deployed properties of a resource with the properties that AWS returns for it. Drift detection and imports use
//! this.
//!
//! An exact comparison would report much that nobody has changed: AWS adds defaults, reorders lists, respells values and leaves
//! some out. The comparison tolerates that, and skips secrets. [`compare`] is the entry point.
//!
//! It makes up to two comparisons. The *lenient* one compares the deployed properties with the live ones. The *exact*
//! one compares the live properties of an earlier drift check with those of now, and so also finds changes of values
//! that no template sets.
//!
//! For example, a template sets `{A: 1}`, an earlier check saw `{A: 1, B: 5}`, and AWS now has `{A: 2, B: 6}`. The
//! lenient comparison finds `A`, which is drift. It takes `B` for a default of AWS. The exact one finds `B`, which goes
//! into `Differences::others`. It finds `A` too, but a location is reported only once.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::owners::is_list_of_resources;
use super::same::{is_same_scalar, parse_embedded_json};
use super::shown::{HIDDEN, is_user_defined, shown};
use crate::direct_calls::children::without_mark;
use crate::json::scalar;
use crate::resource_types::facts;
use crate::schema::TypeSchema;
use crate::stack_plan::shared_lists;
use crate::state::ResourceState;
use crate::value::{MASK, Node};

/// A value that has changed in AWS.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Difference {
    /// The path of the value, such as `Environment.Variables.LEVEL` or `Tags[team].Value`.
    pub property: String,
    /// The value that was deployed, or that AWS had before. There is none if AWS had nothing there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<Value>,
    /// The value that AWS has. There is none if it is gone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub now: Option<Value>,
}

/// How a resource differs from what was deployed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Differences {
    /// Properties that the template sets, but that have another value in AWS.
    pub deployed: Vec<Difference>,
    /// Changes that do not count as drift. Either no template sets the property, or AWS or another resource may change
    /// it, as auto scaling changes the `DesiredCount` of an ECS service.
    pub others: Vec<Difference>,
}

/// Members that tell the items of a list apart. AWS returns most lists in an order of its own
/// (cloudformation-coverage-roadmap issue 1369).
const ITEM_KEY_MEMBERS: [&str; 12] = [
    "Key",
    "Name",
    "Id",
    "Sid",
    "AttributeName",
    "IndexName",
    "PolicyName",
    "RuleName",
    "PathPattern",
    "ErrorCode",
    "DeviceName",
    "ContainerName",
];

/// The properties with event patterns. There `7` and `"7"` match different events, and AWS returns the types unchanged. In other
/// documents without a schema, such as policies, AWS changes the types of values.
const EVENT_PATTERN_PROPERTIES: [&str; 3] = ["EventPattern", "FilterCriteria", "FilterPolicy"];

/// Returns the properties of a resource state, with [`MASK`] in the place of each text that has a secret.
pub fn deployed(state: &ResourceState) -> Value {
    masked(&state.parsed_properties())
}

fn masked(node: &Node) -> Value {
    match node {
        Node::Text(text) if text.secrets().next().is_some() => MASK.into(),
        Node::List(items) => items.iter().map(masked).collect(),
        Node::Map(members) => members.iter().map(|(name, node)| (name.clone(), masked(node))).collect(),
        other => other.stored().unwrap_or_default(),
    }
}

/// Compares the `live` properties with the deployed ones, and with the live properties of an earlier drift check.
///
/// `deployed` is the result of [`deployed`](fn@deployed), and `earlier` that of [`observed`]. Without `earlier`, only
/// the lenient comparison is made.
pub fn compare(schema: &TypeSchema, deployed: &Value, earlier: Option<&Value>, live: &Value) -> Differences {
    let deployed = &with_substitutions(deployed);
    // For some types, cdkd marks a create at the end of the resource's description. That mark is no drift.
    let live = &*without_mark(&schema.type_name, live);
    let comparable = comparable(schema, deployed);
    let lenient_comparison = Comparison { schema, deployed, is_exact: false };

    let mut differences = Differences::default();
    for (location, difference) in lenient_comparison.differences(&comparable, live) {
        differences.add_difference_from_template(schema, &location, difference);
    }
    let Some(earlier) = earlier else { return differences };

    // The earlier check also shows changes of values that the template does not set.
    let exact_comparison = Comparison { schema, deployed, is_exact: true };
    let earlier_drift = lenient_comparison.differences(&comparable, earlier);
    // The live properties get the form in which `earlier` was stored. What is reported already is left out.
    let mut changes = exact_comparison.differences(earlier, &observed(schema, deployed, live));
    changes.retain(|(location, _)| !differences.has_overlap_with(location));

    let facts = facts(&schema.type_name);
    for (location, change) in changes {
        // The lenient comparison accepts the present value. If the earlier check had found drift here, somebody has
        // only set the value back, and that is not reported.
        if earlier_drift.iter().any(|(_, drift)| change.reverts(drift)) {
            continue;
        }

        // The lenient comparison overlooks some changes of values that the template sets, such as a nested member that
        // AWS no longer returns. Such a change is drift, unless AWS itself changes the property (`changed_by_aws`) or
        // adds to it (`filled_by_aws`).
        let may_be_changed_by_aws = facts.drift.changed_by_aws.contains(&location.top())
            || facts.drift.filled_by_aws.contains(&location.top());
        if !may_be_changed_by_aws && has_value_at(&comparable, &location.path) {
            differences.deployed.push(change);
        } else {
            differences.others.push(change);
        }
    }
    differences
}

impl Difference {
    /// Whether this change reverts a drift that an earlier check has found, as when a timeout goes back from 60 to 30.
    ///
    /// The change has to start from the drifted value. It is no revert if it removes a value that the template sets.
    fn reverts(&self, drift: &Self) -> bool {
        let starts_from_drift = self.property == drift.property && self.before == drift.now;
        let removes_deployed_value = self.now.is_none() && drift.before.is_some();
        starts_from_drift && !removes_deployed_value
    }
}

impl Differences {
    /// Sorts a difference between the template and AWS into one of three groups:
    /// - An addition to a property that AWS fills up, such as `LoadBalancerAttributes`, is not reported at all.
    /// - A difference that AWS or another resource may have caused goes into `others`. An example is a new
    ///   `EngineVersion` of a database.
    /// - Any other difference is drift, and goes into `deployed`.
    fn add_difference_from_template(
        &mut self,
        schema: &TypeSchema,
        location: &PropertyLocation,
        difference: Difference,
    ) {
        let facts = facts(&schema.type_name);
        let property = location.top();

        let is_added = difference.before.is_none();
        if is_added && facts.drift.filled_by_aws.contains(&property) {
            return;
        }

        // AWS and other resources add only whole items to a list. The path of such an item is `[property, "*"]`. A
        // longer path lies inside an item of the template, and an addition there is drift.
        let is_added_item = is_added && location.path.len() == 2;
        let is_item_of_others = is_added_item && may_get_unknown_items(schema, property);
        if is_item_of_others || facts.drift.changed_by_aws.contains(&property) {
            self.others.push(difference);
        } else {
            self.deployed.push(difference);
        }
    }

    /// Whether a difference is already reported for this location, or for a child or parent of it.
    fn has_overlap_with(&self, location: &PropertyLocation) -> bool {
        let mut reported = self.deployed.iter().chain(&self.others).map(|difference| &difference.property);
        reported.any(|name| is_at_or_below(name, &location.name) || is_at_or_below(&location.name, name))
    }
}

/// Whether a path, such as `RunConfig.MemoryInMB`, is the path `ancestor` or leads through it.
pub(super) fn is_at_or_below(path: &str, ancestor: &str) -> bool {
    path.strip_prefix(ancestor).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

/// Whether a list may get items that are no drift. AWS adds to some lists, such as the `Volumes` of an instance, and
/// other resources add to a shared list.
///
/// A *list of resources*, such as the `Policies` of a role, does not count. Drift detection recognizes the items of
/// other resources there, and removes them with `without_other_resources` before it compares. So any further item was
/// added by hand.
fn may_get_unknown_items(schema: &TypeSchema, list: &str) -> bool {
    let type_name = &schema.type_name;
    if facts(type_name).drift.extended_by_aws.contains(&list) {
        return true;
    }
    shared_lists(type_name).contains(&list) && !is_list_of_resources(type_name, list)
}

/// Returns the live properties in the form that is stored for the next drift check: without secrets, and without read-only and
/// write-only properties.
pub fn observed(schema: &TypeSchema, deployed: &Value, live: &Value) -> Value {
    let mut observed = without_mark(&schema.type_name, live).into_owned();
    schema.strip_read_only(&mut observed);
    schema.strip_write_only(&mut observed);
    let deployed = with_substitutions(deployed);
    let has_secret = |path: &[String]| has_secret_at(&deployed, path);
    shown(schema, &mut Vec::new(), &observed, &has_secret)
}

/// Returns the paths within a property that [`compare`] skips because they have secrets, although AWS may return them.
/// An example is `Environment.Variables.PASSWORD`. The search for hotfixes lists these paths as not compared.
pub(crate) fn locations_with_secrets(schema: &TypeSchema, deployed: &Value, property: &str) -> Vec<String> {
    let comparable = comparable(schema, &with_substitutions(deployed));
    let mut locations = Vec::new();
    collect_masks(&PropertyLocation::default().member(property), &comparable[property], &mut locations);
    locations.dedup();
    locations
}

fn collect_masks(location: &PropertyLocation, value: &Value, locations: &mut Vec<String>) {
    match value {
        Value::Object(members) => {
            for (name, member) in members {
                collect_masks(&location.member(name), member, locations);
            }
        }
        Value::Array(items) => {
            for item in items {
                collect_masks(&location.item(key_of(item).as_deref()), item, locations);
            }
        }
        Value::String(text) if text == MASK => locations.push(location.name.clone()),
        _ => {}
    }
}

/// Returns the names of the properties in which these differences are.
pub fn changed_properties(differences: &[Difference]) -> impl Iterator<Item = &str> {
    differences.iter().filter_map(|difference| difference.property.split(['.', '[']).next())
}

/// Returns the deployed properties that can drift, which are those that are not read-only, write-only or create-only.
fn comparable(schema: &TypeSchema, deployed: &Value) -> Value {
    let mut comparable = deployed.clone();
    schema.strip_read_only(&mut comparable);
    schema.strip_write_only(&mut comparable);
    for path in &schema.create_only {
        path.remove(&mut comparable);
    }
    comparable
}

/// Puts the `DefinitionSubstitutions` of a state machine into its `DefinitionString`, because AWS returns the text with
/// them. A text that would get a secret becomes the mask as a whole, and so is not compared.
fn with_substitutions(deployed: &Value) -> Value {
    let mut properties = deployed.clone();
    if let Some(Value::String(text)) = properties.get_mut("DefinitionString") {
        for (name, value) in deployed["DefinitionSubstitutions"].as_object().into_iter().flatten() {
            let placeholder = format!("${{{name}}}");
            let value = scalar(value).unwrap_or_default();
            *text = if value == MASK && text.contains(&placeholder) {
                value
            } else {
                text.replace(&placeholder, &value)
            };
        }
    }
    properties
}

/// Whether the properties have a value at a path, in which `*` stands for the items of a list. An empty list counts as
/// a value for every path that leads into it.
fn has_value_at(properties: &Value, path: &[String]) -> bool {
    let Some((segment, rest)) = path.split_first() else { return true };
    match &*parse_embedded_json(properties) {
        Value::Object(members) => members.get(segment).is_some_and(|value| has_value_at(value, rest)),
        Value::Array(items) => items.is_empty() || items.iter().any(|item| has_value_at(item, rest)),
        _ => false,
    }
}

/// Whether the deployed properties have a secret at a path, or in a parent of it.
fn has_secret_at(deployed: &Value, path: &[String]) -> bool {
    if deployed == MASK {
        return true;
    }
    let Some((segment, rest)) = path.split_first() else { return false };
    match deployed {
        Value::Object(members) => members.get(segment).is_some_and(|value| has_secret_at(value, rest)),
        Value::Array(items) => items.iter().any(|item| has_secret_at(item, rest)),
        _ => false,
    }
}

/// The location of a value in the properties.
#[derive(Clone, Debug, Default)]
struct PropertyLocation {
    /// The location as reports show it, such as `Tags[team].Value`.
    name: String,
    /// The names on the way to it, with `*` for the items of a list, such as `["Tags", "*", "Value"]`. The schema and
    /// the facts of the type are consulted with this form.
    path: Vec<String>,
    /// Whether it is in a document such as a policy, to which AWS adds nothing.
    in_document: bool,
}

impl PropertyLocation {
    /// Returns the name of the top-level property.
    fn top(&self) -> &str {
        self.path.first().map_or("", String::as_str)
    }

    fn member(&self, name: &str) -> Self {
        let mut member = self.clone();
        if !member.name.is_empty() {
            member.name.push('.');
        }
        member.name.push_str(name);
        member.path.push(name.to_owned());
        member
    }

    fn item(&self, key: Option<&str>) -> Self {
        let mut item = self.clone();
        if let Some(key) = key {
            item.name = format!("{}[{key}]", item.name);
        }
        item.path.push("*".to_owned());
        item
    }
}

/// Walks through two sets of properties, and collects their differences.
struct Comparison<'c> {
    schema: &'c TypeSchema,
    /// The properties as they were deployed, with [`MASK`] in the place of secrets. They are not a side of the
    /// comparison here: `report` uses them to hide the live values in the places of secrets.
    deployed: &'c Value,
    /// Whether this is the exact comparison, in which both sides come from AWS. In the lenient one, `before` comes from
    /// the template, and AWS may have added values to it, or may not return all of them.
    is_exact: bool,
}

type LocatedDifferences = Vec<(PropertyLocation, Difference)>;

/// Whether a value is a policy of IAM or a statement of one.
fn is_policy(value: &Value) -> bool {
    if is_policy_statement(value) {
        return true;
    }
    match value.get("Statement") {
        Some(Value::Array(statements)) => statements.iter().any(is_policy_statement),
        Some(statement) => is_policy_statement(statement),
        None => false,
    }
}

fn is_policy_statement(value: &Value) -> bool {
    value.get("Effect").is_some()
}

/// Whether a value stands for a secret, and so cannot be compared. `MASK` replaces a known secret, and `HIDDEN` a live
/// text that may be one.
fn is_hidden(value: &Value) -> bool {
    value == MASK || value == HIDDEN
}

impl Comparison<'_> {
    fn differences(&self, before: &Value, now: &Value) -> LocatedDifferences {
        let mut differences_found = Vec::new();
        self.compare_values(&PropertyLocation::default(), before, now, &mut differences_found);
        differences_found
    }

    /// Compares two values of any kind, and adds their differences to `differences_found`.
    fn compare_values(
        &self,
        location: &PropertyLocation,
        before: &Value,
        now: &Value,
        differences_found: &mut LocatedDifferences,
    ) {
        if is_hidden(before) || is_hidden(now) {
            return;
        }
        if self.is_equivalent(location, before, now) {
            return;
        }

        let mut location = location.clone();
        location.in_document |= self.starts_document(&location, before, now);

        match (&*parse_embedded_json(before), &*parse_embedded_json(now)) {
            (Value::Object(before), Value::Object(now)) => {
                self.compare_objects(&location, before, now, differences_found);
            }
            (Value::Array(before), Value::Array(now)) => {
                self.compare_lists(&location, before, now, differences_found);
            }
            // In policies, a value may stand for a list with one item.
            (Value::Array(before), now) if let [only_item] = before.as_slice() => {
                self.compare_values(&location.item(None), only_item, now, differences_found);
            }
            (before, Value::Array(now)) if let [only_item] = now.as_slice() => {
                self.compare_values(&location.item(None), before, only_item, differences_found);
            }
            (before, now) if is_nothing(before) && is_nothing(now) => {}
            (before, now) => self.report_if_relevant(&location, Some(before), Some(now), differences_found),
        }
    }

    /// Whether two values are equal, or are two spellings of the same scalar. `false` does not mean that they differ,
    /// because `compare_values` then looks at their parts.
    fn is_equivalent(&self, location: &PropertyLocation, before: &Value, now: &Value) -> bool {
        // In an event pattern, `7` differs from `"7"`. `is_same_scalar` takes them for the same, even inside objects
        // and lists. So it is not asked about a value that may contain a pattern: the caller compares the parts of an
        // object or a list, and reports a scalar whose type has changed. An empty path stands for all properties, which
        // may include a pattern.
        let may_be_pattern = location.path.is_empty() || EVENT_PATTERN_PROPERTIES.contains(&location.top());
        let is_nested = before.is_object() || before.is_array();
        let changes_type = before.is_string() != now.is_string();
        if may_be_pattern && (is_nested || changes_type) {
            return false;
        }

        // The item of a list goes by the name of its list.
        let member_name = location.path.iter().rfind(|segment| *segment != "*").map_or("", String::as_str);
        is_same_scalar(member_name, before, now, is_user_defined(self.schema, &location.path))
    }

    /// Whether the value at a location is a document: a policy, or JSON inside a text. AWS returns a document whole, so a missing
    /// or added member is a change.
    fn starts_document(&self, location: &PropertyLocation, before: &Value, now: &Value) -> bool {
        // Some services add defaults even to JSON inside a text, as AWS adds a type to each rule of a cost category.
        // Such a text is no document.
        let is_text = before.is_string() || now.is_string();
        if is_text && !facts(&self.schema.type_name).drift.adds_to_documents {
            return true;
        }
        // The properties as a whole never count as a policy.
        !location.path.is_empty() && is_policy(before)
    }

    fn compare_objects(
        &self,
        location: &PropertyLocation,
        before: &Map<String, Value>,
        now: &Map<String, Value>,
        differences_found: &mut LocatedDifferences,
    ) {
        // A switch from `{"Allow": {}}` to `{"Block": {}}` is reported as a whole. Member by member, both sides would
        // look empty, and so equal.
        if !location.path.is_empty() && is_other_choice(before, now) {
            return self.report(
                location,
                Some(&before.clone().into()),
                Some(&now.clone().into()),
                differences_found,
            );
        }

        // AWS adds defaults to most objects, and leaves members out. So a missing or added member is a change only in
        // three cases: both sides come from AWS, the object is in a document such as a policy, or the user chooses its
        // keys (`has_free_names`), as for environment variables.
        let must_members_match = self.is_exact
            || location.in_document
            || self.schema.shapes.has_free_names(&location.path) == Some(true);

        for (name, value) in before {
            match self.member(now, name) {
                Some(now) => self.compare_values(&location.member(name), value, now, differences_found),
                None if must_members_match || self.was_removed_in_aws(location, name, value) => {
                    self.report_if_relevant(&location.member(name), Some(value), None, differences_found);
                }
                None => {}
            }
        }

        if !must_members_match {
            return;
        }
        for (name, value) in now {
            let is_added = self.member(before, name).is_none();
            if is_added {
                self.report_if_relevant(&location.member(name), None, Some(value), differences_found);
            }
        }
    }

    /// Looks up a member of an object. Some services return its name in another case.
    fn member<'m>(&self, members: &'m Map<String, Value>, name: &str) -> Option<&'m Value> {
        let exact_match = members.get(name);
        if exact_match.is_some() || !facts(&self.schema.type_name).drift.changes_case_of_names {
            return exact_match;
        }

        let (_, value) = members.iter().find(|(other, _)| other.eq_ignore_ascii_case(name))?;
        Some(value)
    }

    /// Whether a member that the live properties lack was removed in AWS. That is certain only for a top-level property
    /// that the type always returns. And even then, AWS may leave out a `value` of `false` or `0`.
    fn was_removed_in_aws(&self, location: &PropertyLocation, name: &str, value: &Value) -> bool {
        let is_off = scalar(value).is_some_and(|text| ["false", "0"].contains(&text.as_str()));
        location.path.is_empty()
            && !is_off
            && facts(&self.schema.type_name).drift.always_returned.contains(name)
    }

    /// Compares lists without regard to their order.
    fn compare_lists(
        &self,
        location: &PropertyLocation,
        before: &[Value],
        now: &[Value],
        differences_found: &mut LocatedDifferences,
    ) {
        // Equal items cancel each other out.
        let mut unmatched_now: Vec<&Value> = now.iter().filter(|item| !is_system_tag(item)).collect();
        let mut unmatched_before = Vec::new();
        for (index, item) in before.iter().enumerate().filter(|(_, item)| !is_system_tag(item)) {
            match unmatched_now.iter().position(|now| self.is_equal_item(location, item, now)) {
                Some(position) => drop(unmatched_now.remove(position)),
                // If a template has a security group rule twice, AWS keeps it only once.
                None if item.is_object() && before[..index].contains(item) => {}
                None => unmatched_before.push(item),
            }
        }

        // A remaining item counts as edited if a live item has its key, such as the `Key` of a tag. An item without a
        // key counts as edited only if just one item is left on each side. Otherwise the item was removed.
        let is_one_left_on_each_side = unmatched_before.len() == 1 && unmatched_now.len() == 1;
        for item in unmatched_before {
            let key = key_of(item);
            let edited_position = match key {
                Some(_) => unmatched_now.iter().position(|now| key_of(now) == key),
                None if is_one_left_on_each_side => Some(0),
                None => None,
            };
            let location = location.item(key.as_deref());
            match edited_position {
                Some(position) => {
                    self.compare_values(&location, item, unmatched_now.remove(position), differences_found);
                }
                None => self.report_if_relevant(&location, Some(item), None, differences_found),
            }
        }

        // The other live items were added.
        for item in unmatched_now {
            self.report_if_relevant(
                &location.item(key_of(item).as_deref()),
                None,
                Some(item),
                differences_found,
            );
        }
    }

    /// Whether two items of the list at `list_location` have no differences.
    fn is_equal_item(&self, list_location: &PropertyLocation, before: &Value, now: &Value) -> bool {
        let mut differences = Vec::new();
        self.compare_values(&list_location.item(None), before, now, &mut differences);
        differences.is_empty()
    }

    /// Reports a difference, unless it is a tag of AWS or cdkd, or both values are empty.
    fn report_if_relevant(
        &self,
        location: &PropertyLocation,
        before: Option<&Value>,
        now: Option<&Value>,
        differences_found: &mut LocatedDifferences,
    ) {
        let has_system_key = location.path.last().is_some_and(|name| is_system_tag_key(name));
        let are_both_empty = before.is_none_or(is_nothing) && now.is_none_or(is_nothing);
        if has_system_key || are_both_empty {
            return;
        }
        self.report(location, before, now, differences_found);
    }

    /// Adds a difference to `differences_found`. Texts in the live value that may be secrets are hidden.
    fn report(
        &self,
        location: &PropertyLocation,
        before: Option<&Value>,
        now: Option<&Value>,
        differences_found: &mut LocatedDifferences,
    ) {
        let has_secret = |path: &[String]| has_secret_at(self.deployed, path);
        let now = now.map(|now| shown(self.schema, &mut location.path.clone(), now, &has_secret));
        let difference = Difference { property: location.name.clone(), before: before.cloned(), now };
        differences_found.push((location.clone(), difference));
    }
}

/// Whether both objects choose one of several alternatives by its name, such as `{"Block": {}}`, and not the same one.
fn is_other_choice(before: &Map<String, Value>, now: &Map<String, Value>) -> bool {
    let is_choice =
        |members: &Map<String, Value>| members.len() == 1 && members.values().all(Value::is_object);
    is_choice(before) && is_choice(now) && before.keys().ne(now.keys())
}

/// Whether a value is null or empty at every depth. Services differ in whether they return such values.
pub fn is_nothing(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.iter().all(is_nothing),
        Value::Object(members) => members.values().all(is_nothing),
        _ => false,
    }
}

/// Whether an item of a list is a tag that AWS or cdkd has added.
fn is_system_tag(item: &Value) -> bool {
    item["Key"].as_str().is_some_and(is_system_tag_key)
}

fn is_system_tag_key(key: &str) -> bool {
    key.starts_with("aws:") || key.starts_with("cdkd:")
}

/// Returns the value by which a list item is recognized, from the first of the [`ITEM_KEY_MEMBERS`] that it has.
fn key_of(item: &Value) -> Option<String> {
    ITEM_KEY_MEMBERS.iter().find_map(|key| item.get(key).and_then(scalar)).filter(|key| !key.is_empty())
}

#[cfg(test)]
mod tests;
