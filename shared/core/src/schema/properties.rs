//! Finds unknown and missing properties of a resource by comparing its property names with those in the schema of its type.
//!
//! `properties.txt` has a line for each type: its name, and its objects, separated by `;`. The first object has the properties of
//! the resource. The members of an object are separated by commas. `!` after a name says that the member is required, and `:`
//! with a number that it is the object at this position, or a list of such objects. The member `*` allows all other names.
//!
//! For example, `Name!,Tags:1;Key!,Value` has the required property `Name`, and `Tags`, whose objects need a `Key` and may have a `Value`.

use std::sync::LazyLock;

use serde_json::Value;

use super::table::inflate;
use crate::error::nearest;
use crate::input::spelling::typos;

/// The text of `properties.txt`. It is separate from the table of types because only plans and comparisons with AWS
/// need it, so the other Lambda functions do not contain it.
static TABLE: LazyLock<String> =
    LazyLock::new(|| inflate(include_bytes!(concat!(env!("OUT_DIR"), "/properties.deflate")), 0));

/// A difference between properties and their schema. Its path has dots between the names, and no positions in lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Mistake {
    Missing {
        path: String,
    },
    Unknown {
        path: String,
        /// The most similar property that is not set.
        meant: Option<&'static str>,
        /// Whether `meant` differs only by its case or by a letter or two, so that the unknown name is hardly a new property.
        /// The plan can refuse an unknown property only if this is true. Otherwise it warns.
        is_typo: bool,
    },
}

struct Member {
    name: &'static str,
    is_required: bool,
    /// The position of the object that describes the value, if the schema names its members.
    object: Option<usize>,
}

/// Returns the mistakes in the properties of a resource. A type that the table lacks has none.
pub(crate) fn mistakes(type_name: &str, properties: &Value) -> Vec<Mistake> {
    let objects = objects_of_type(type_name);
    let mut found = Vec::new();
    compare(&objects, 0, properties, "", &mut found);
    // Paths have no positions in lists, so consecutive items of a list can report the same mistake.
    found.dedup();
    found
}

/// Returns the beginning of a path that leads to a document, if the path goes on inside it. A document is a value whose members
/// the schema does not name. `*` stands for the items of a list.
///
/// For example, `PolicyDocument/Statement` gives `PolicyDocument`, while `PolicyDocument` alone gives `None`.
/// A property that the schema lacks counts as a document too. `stack_plan/live/shown.rs` asks this to decide whether a
/// text from AWS may be shown.
pub(crate) fn document_on_path<'p>(type_name: &str, path: &'p [String]) -> Option<&'p [String]> {
    let objects = objects_of_type(type_name);

    // The object that describes the value reached so far. `None` means that the schema names no members of it.
    let mut position = Some(0);

    for (end, name) in path.iter().enumerate() {
        if name == "*" {
            continue;
        }
        let Some(parent) = position else { return Some(&path[..end]) };
        let object: &'static str = objects.get(parent).copied().unwrap_or_default();
        let named_member = object.split(',').map(parse_member).find(|known| known.name == name.as_str());
        position = named_member.and_then(|known| known.object);
    }
    None
}

/// Returns the objects in the line of a type, or none if the table lacks the type.
fn objects_of_type(type_name: &str) -> Vec<&'static str> {
    let line_start = format!("\n{type_name} ");
    let Some(position) = memchr::memmem::find(TABLE.as_bytes(), line_start.as_bytes()) else {
        return Vec::new();
    };
    let rest_of_table = TABLE.get(position + line_start.len()..).unwrap_or_default();
    let Some(line) = rest_of_table.lines().next() else { return Vec::new() };
    line.split(';').collect()
}

/// Compares a value with the object at `position`, and adds the mistakes to `found`. `prefix` is the path of the value with a dot at its
/// end, or empty for the properties themselves.
fn compare(objects: &[&'static str], position: usize, value: &Value, prefix: &str, found: &mut Vec<Mistake>) {
    if let Value::Array(items) = value {
        for item in items {
            compare(objects, position, item, prefix, found);
        }
        return;
    }
    // Only names are compared, so a value that is not an object has no mistakes, even if its type is wrong.
    let (Some(given), Some(object)) = (value.as_object(), objects.get(position)) else { return };

    let members: Vec<Member> = object.split(',').map(parse_member).collect();
    let mut unset: Vec<&Member> = members.iter().filter(|member| !given.contains_key(member.name)).collect();
    for (name, value) in given {
        let path = format!("{prefix}{name}");
        match members.iter().find(|member| member.name == name || member.name == "*") {
            Some(Member { object: Some(inner_position), .. }) => {
                compare(objects, *inner_position, value, &format!("{path}."), found);
            }
            Some(_) => {}
            None => {
                let meant_by_typo = find_meant_by_typo(name, &unset);
                let meant = meant_by_typo.or_else(|| nearest(name, unset.iter().map(|member| member.name)));
                // A misspelt property is not missing as well.
                unset.retain(|member| Some(member.name) != meant_by_typo);
                found.push(Mistake::Unknown { path, meant, is_typo: meant_by_typo.is_some() });
            }
        }
    }
    let missing = unset.into_iter().filter(|member| member.is_required);
    found.extend(missing.map(|member| Mistake::Missing { path: format!("{prefix}{}", member.name) }));
}

/// Returns the member of which `written` is a misspelling. Of several, it is the one with the fewest typos.
fn find_meant_by_typo(written: &str, members: &[&Member]) -> Option<&'static str> {
    let mut candidates = Vec::new();
    for member in members {
        if let Some(typo_count) = typos(written, member.name) {
            candidates.push((typo_count, member.name));
        }
    }
    let (_, name) = candidates.into_iter().min()?;
    Some(name)
}

/// Parses a member such as `Rules!:3`.
fn parse_member(text: &'static str) -> Member {
    let (name, object) = match text.split_once(':') {
        Some((name, position)) => (name, position.parse().ok()),
        None => (text, None),
    };
    Member { name: name.trim_end_matches('!'), is_required: name.ends_with('!'), object }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn names_are_compared_at_every_depth() {
        let unknown = |path: &str, meant, is_typo| Mistake::Unknown { path: path.into(), meant, is_typo };
        let missing = |path: &str| Mistake::Missing { path: path.into() };
        let key = json!([{ "AttributeName": "id", "KeyType": "HASH" }]);
        let table = [
            (json!({ "KeySchema": key, "BillingMode": "PAY_PER_REQUEST" }), vec![]),
            (json!({ "KeySchema": "(known after `Other`)" }), vec![]),
            (json!({}), vec![missing("KeySchema")]),
            (json!({ "keySchema": key }), vec![unknown("keySchema", Some("KeySchema"), true)]),
            (
                json!({ "KeySchema": key, "BilingMode": "x" }),
                vec![unknown("BilingMode", Some("BillingMode"), true)],
            ),
            (json!({ "KeySchema": key, "Zzz": 1 }), vec![unknown("Zzz", None, false)]),
            (
                json!({ "KeySchema": key, "Tags": [{ "Key": "a" }, { "Key": "b" }] }),
                vec![missing("Tags.Value")],
            ),
            (json!({ "KeySchema": key, "ResourcePolicy": { "PolicyDocument": { "Any": 1 } } }), vec![]),
        ];
        for (properties, expected) in table {
            assert_eq!(mistakes("AWS::DynamoDB::Table", &properties), expected, "{properties}");
        }
        assert_eq!(mistakes("Some::Private::Type", &json!({ "Any": 1 })), []);
    }
}
