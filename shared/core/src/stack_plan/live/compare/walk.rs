//! Walks through two sets of properties, and collects the differences that are more than a default, an order or a
//! spelling of AWS. Start at [`Comparison::differences`].

use serde_json::{Map, Value};

use super::location::{PropertyLocation, key_of};
use super::secrets::has_secret_at;
use super::{Difference, is_nothing};
use crate::json::scalar;
use crate::resource_types::facts;
use crate::schema::TypeSchema;
use crate::stack_plan::live::policies::{DEFAULT_VERSION, is_for_log_delivery, with_canonical_users};
use crate::stack_plan::live::same::{is_same_scalar, is_same_switch, parse_embedded_json};
use crate::stack_plan::live::shown::{HIDDEN, is_user_defined, shown};
use crate::value::MASK;

/// The properties with event patterns. There `7` and `"7"` match different events, and AWS returns the types unchanged. In other
/// documents without a schema, such as policies, AWS changes the types of values.
const EVENT_PATTERN_PROPERTIES: [&str; 3] = ["EventPattern", "FilterCriteria", "FilterPolicy"];

/// Walks through two sets of properties, and collects their differences.
pub(super) struct Comparison<'c> {
    pub schema: &'c TypeSchema,
    /// The properties as they were deployed, with [`MASK`] in the place of secrets. They are not a side of the
    /// comparison here: `report` uses them to hide the live values in the places of secrets.
    pub deployed: &'c Value,
    /// Whether this is the exact comparison, in which both sides come from AWS. In the lenient one, `before` comes from
    /// the template, and AWS may have added values to it, or may not return all of them.
    pub is_exact: bool,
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
    pub fn differences(&self, before: &Value, now: &Value) -> LocatedDifferences {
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

        if !self.is_exact
            && let Some(principal) = with_canonical_users(before, now)
        {
            return self.compare_values(location, before, &principal, differences_found);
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

        if facts(&self.schema.type_name).drift.respelled_switches == Some(location.top())
            && is_same_switch(before, now)
        {
            return true;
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
            let is_default_of_policy = name == "Version" && value == DEFAULT_VERSION;
            let is_id_of_statement = name == "Sid" && *value == self.deployed["StatementId"];
            if is_added && !is_default_of_policy && !is_id_of_statement {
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

        unmatched_now
            .retain(|item| !is_for_log_delivery(item) || before.iter().any(|own| own["Sid"] == item["Sid"]));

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

/// Whether an item of a list is a tag that AWS or cdkd has added.
fn is_system_tag(item: &Value) -> bool {
    item["Key"].as_str().is_some_and(is_system_tag_key)
}

fn is_system_tag_key(key: &str) -> bool {
    key.starts_with("aws:") || key.starts_with("cdkd:")
}
