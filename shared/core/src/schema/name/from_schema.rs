//! Derives the naming rule of a type from its schema: which property is the name, and how long it may be. Start at
//! [`NameRule::from_schema`].

use serde_json::Value;

use super::pattern::Pattern;
use super::{NameRule, SHORTEST_NAME};
use crate::schema::{read_strings, resolve};

impl NameRule {
    /// Finds the name of a type in its schema: an optional string that cannot be changed and whose allowed
    /// characters are known.
    ///
    /// If the schema does not say which characters are allowed, cdkd sets no name, and AWS generates one. A
    /// guessed name that the service refuses would break a correct template. `apply_naming_facts` adds naming rules
    /// for some of these types.
    pub(in crate::schema) fn from_schema(type_name: &str, schema: &Value) -> Option<Self> {
        let property = find_name_property(type_name, schema)?;

        let node = resolve(schema, schema.get("properties")?.get(&property)?)?;
        let is_free_text = node.get("type")?.as_str()? == "string" && node.get("enum").is_none();
        if !is_free_text {
            return None;
        }

        let pattern = Pattern::parse(node.get("pattern")?.as_str()?)?;
        // The pattern and `maxLength` may each set a limit, and the lower one applies.
        let max_length = pattern.max_length.into_iter().chain(read_length(node, "maxLength")).min()?;
        let min_length = read_length(node, "minLength").unwrap_or(0);
        let allows_only_short_names = max_length < SHORTEST_NAME;
        // `compose` does not pad a name, so it could not meet a large `minLength`.
        let needs_long_names = min_length > SHORTEST_NAME;
        if allows_only_short_names || needs_long_names {
            return None;
        }
        Some(Self::new(property, max_length, pattern.lower_case, pattern.separator))
    }
}

/// Returns the property that most likely is the optional name of a type. Only a property that is create-only or a part
/// of the identifier can be the name.
fn find_name_property(type_name: &str, schema: &Value) -> Option<String> {
    let last_part_of_type = type_name.rsplit("::").next()?.to_ascii_lowercase();
    let mut unchangeable = top_level_properties(schema, "createOnlyProperties");
    unchangeable.extend(top_level_properties(schema, "primaryIdentifier"));

    // cdkd sets no property that AWS or the template has to set.
    let mut set_by_others = top_level_properties(schema, "readOnlyProperties");
    set_by_others.extend(read_strings(schema.get("required")));
    // A schema may restrict which properties go together, for example with `oneOf`. A generated name could break such
    // a rule, so cdkd sets no property that a rule mentions.
    let combination_rules: String =
        ["oneOf", "anyOf", "allOf", "requiredXor", "requiredOr", "dependentExcluded"]
            .iter()
            .filter_map(|key| Some(schema.get(key)?.to_string()))
            .collect();

    let mut candidates: Vec<(usize, String)> = Vec::new();
    for property in unchangeable {
        let is_mentioned_in_rule = combination_rules.contains(&format!("\"{property}\""));
        if set_by_others.contains(&property) || is_mentioned_in_rule {
            continue;
        }
        if let Some(rank) = rank_as_name(&property, &last_part_of_type) {
            candidates.push((rank, property));
        }
    }
    let (_, best) = candidates.into_iter().min()?;
    Some(best)
}

/// Says how well a property fits as the name, where 0 is best. `QueueName` of a queue is preferred to `Name`, and `Name` to
/// `FilterName` of a metric filter. Returns `None` for any other property.
fn rank_as_name(property: &str, last_part_of_type: &str) -> Option<usize> {
    let property = property.to_ascii_lowercase();
    let stem = property.strip_suffix("name")?;
    match stem {
        _ if stem == last_part_of_type => Some(0),
        "" => Some(1),
        _ if last_part_of_type.ends_with(stem) => Some(2),
        _ => None,
    }
}

/// Returns the properties that a schema lists under `key`, without the nested ones.
fn top_level_properties(schema: &Value, key: &str) -> Vec<String> {
    read_strings(schema.get(key))
        .iter()
        .filter_map(|pointer| pointer.strip_prefix("/properties/"))
        .filter(|path| !path.contains('/'))
        .map(str::to_owned)
        .collect()
}

fn read_length(node: &Value, key: &str) -> Option<usize> {
    usize::try_from(node.get(key)?.as_u64()?).ok()
}
