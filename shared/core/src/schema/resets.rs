//! Says how to reset the properties that keep their old value if a patch only removes them.
//!
//! The handler of Cloud Control leaves such a property out of its request, so AWS changes nothing. An update therefore sets the default
//! explicitly. `resets.txt` lists these properties with their defaults.

use serde_json::Value;

/// The table, which describes its own format.
const TABLE: &str = include_str!("resets.txt");

/// What an update does with such a property if the template no longer has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reset {
    /// It sets the value that a new resource would have.
    To(Value),
    /// It sets the value that AWS had before a template set the property, if cdkd has read that.
    ToEarlier,
    /// It leaves the value, and the plan warns of that.
    Never,
}

/// Returns the type, the property and the rest of each line.
fn lines() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    TABLE.lines().filter(|line| !line.starts_with('#')).filter_map(|line| {
        let (type_name, rest) = line.split_once(' ')?;
        let (property, rest) = rest.split_once(' ')?;
        Some((type_name, property, rest))
    })
}

/// Returns how a property is reset, or `None` if an update only removes it. `desired` are the properties that stay.
pub fn reset(type_name: &str, property: &str, desired: &Value) -> Option<Reset> {
    let (.., rest) = lines()
        .find(|&(listed_type, listed_property, _)| listed_type == type_name && listed_property == property)?;
    // A line such as `… unless A B` does not apply if the resource still has one of those properties.
    let (value, excluding_properties) = rest.split_once(" unless ").unwrap_or((rest, ""));
    if excluding_properties.split(' ').any(|name| desired.get(name).is_some()) {
        return None;
    }

    if value == "earlier" {
        return Some(Reset::ToEarlier);
    }
    // A line without a JSON value means that the property is never reset.
    Some(serde_json::from_str(value).map_or(Reset::Never, Reset::To))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::schema::{PropertyPath, lookup};

    #[test]
    fn every_line_resets_a_property_that_an_update_may_change() {
        assert_eq!(lines().count(), TABLE.lines().filter(|line| !line.starts_with('#')).count());
        for (type_name, property, rest) in lines() {
            let schema = lookup(type_name).unwrap();
            assert!(
                schema.mutable() && !schema.is_create_only(&PropertyPath::new([property])),
                "{type_name}"
            );
            let is_kept = reset(type_name, property, &json!({})) == Some(Reset::Never);
            assert_eq!(is_kept, rest == "keep", "{type_name} {property}");
        }
    }

    #[test]
    fn a_default_gives_way_to_a_property_that_excludes_it() {
        let encryption = |desired| reset("AWS::SQS::Queue", "SqsManagedSseEnabled", &desired);
        assert_eq!(encryption(json!({})), Some(Reset::To(json!(true))));
        assert_eq!(encryption(json!({ "KmsMasterKeyId": "k" })), None);
    }
}
