//! This module says in which property and in which form a resource type has its tags.

use std::fmt;

use serde_json::Value;

use super::path::PropertyPath;
use super::{is_type, resolve};

/// The form in which a type has its tags.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display, strum::EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum TagShape {
    /// `[{"Key": …, "Value": …}]`
    List,
    /// Like `List`, but every tag also needs `"PropagateAtLaunch"` (Auto Scaling groups).
    #[strum(serialize = "propagating")]
    PropagatingList,
    /// `{key: value}`
    Map,
}

/// The tags of a resource type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tagging {
    /// The property that contains the tags. It is nearly always `Tags`.
    pub property: PropertyPath,
    pub shape: TagShape,
    /// Whether the create of a resource may set tags.
    pub on_create: bool,
    /// Whether an update may change the tags without replacing the resource.
    pub updatable: bool,
    /// Whether the patterns of keys and values allow the tags with which cdkd marks a resource as its own, such as
    /// `cdkd:token`. If they do not, `can_be_marked` is false for the type.
    pub accepts_marks: bool,
    /// How many tags a resource may have.
    pub max_count: usize,
}

/// How many tags most types allow (Tagging AWS Resources User Guide, "Tag naming limits and requirements").
const MOST_TAGS: usize = 50;

impl Tagging {
    /// Reads `tagging`, and the older `taggable`, from a schema. A type has its tags in `Tags` unless the
    /// schema says otherwise. Some schemas declare tags but lack the property; such a type has none.
    ///
    /// `accepts_marks` and `max_count` only get defaults here. The generator of the table of types
    /// (`xtask/src/generators/schemas.rs`) corrects them afterwards.
    pub(super) fn from_schema(schema: &Value) -> Option<Self> {
        let tagging = &schema["tagging"];
        if is_switched_off(tagging, "taggable") || is_switched_off(schema, "taggable") {
            return None;
        }

        let pointer = tagging["tagProperty"].as_str();
        let property = PropertyPath::parse(pointer.unwrap_or("/properties/Tags"))?;
        let mut node = schema;
        for segment in property.segments() {
            node = resolve(schema, node)?.get("properties")?.get(segment)?;
        }
        let shape = tag_shape(schema, resolve(schema, node)?)?;
        Some(Self {
            property,
            shape,
            on_create: !is_switched_off(tagging, "tagOnCreate"),
            updatable: !is_switched_off(tagging, "tagUpdatable"),
            accepts_marks: true,
            max_count: MOST_TAGS,
        })
    }

    /// Reads the text that [`fmt::Display`] writes.
    pub(super) fn parse_field(text: &str) -> Option<Self> {
        let mut words = text.split(':');
        let property = PropertyPath::parse(words.next()?)?;
        let shape = words.next()?.parse().ok()?;
        let flags_and_limit: Vec<&str> = words.collect();
        Some(Self {
            property,
            shape,
            on_create: flags_and_limit.contains(&"create"),
            updatable: flags_and_limit.contains(&"update"),
            accepts_marks: !flags_and_limit.contains(&"unmarked"),
            max_count: flags_and_limit.iter().find_map(|word| word.parse().ok()).unwrap_or(MOST_TAGS),
        })
    }
}

/// Writes the tagging for the generated table of types, such as `Tags:list:create:update`: the property, the shape, and
/// the operations that may set tags. Unusual limits follow. For example, `Tags:map:create:unmarked:10` accepts no marks
/// and at most 10 tags.
impl fmt::Display for Tagging {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.property, self.shape)?;
        f.write_str(if self.on_create { ":create" } else { "" })?;
        f.write_str(if self.updatable { ":update" } else { "" })?;
        f.write_str(if self.accepts_marks { "" } else { ":unmarked" })?;
        if self.max_count == MOST_TAGS { Ok(()) } else { write!(f, ":{}", self.max_count) }
    }
}

/// Whether a flag is `false`. A missing flag counts as `true`.
fn is_switched_off(node: &Value, flag: &str) -> bool {
    node[flag].as_bool() == Some(false)
}

/// Returns the form of the tags that `node`, the schema of the property, describes.
fn tag_shape(schema: &Value, node: &Value) -> Option<TagShape> {
    if is_type(node, "array") {
        let item = resolve(schema, node.get("items")?)?;
        // If the schema allows several forms, the first known one counts.
        return match item.get("oneOf") {
            Some(Value::Array(forms)) => forms.iter().find_map(list_shape),
            _ => list_shape(item),
        };
    }

    let is_object = is_type(node, "object") || node.get("patternProperties").is_some();
    let has_fixed_names = node.get("properties").is_some();
    if is_object && !has_fixed_names { Some(TagShape::Map) } else { None }
}

/// Returns the form of a list of tags from the schema of its items.
fn list_shape(item: &Value) -> Option<TagShape> {
    let properties = &item["properties"];
    if properties.get("Key").is_none() || properties.get("Value").is_none() {
        return None;
    }
    let is_propagating = properties.get("PropagateAtLaunch").is_some();
    Some(if is_propagating { TagShape::PropagatingList } else { TagShape::List })
}

#[cfg(test)]
mod tests {
    use super::super::lookup;
    use super::*;

    #[test]
    fn tags_are_in_the_property_and_form_of_the_type() {
        for (type_name, want) in [
            ("AWS::SQS::Queue", Some(("Tags", TagShape::List))),
            ("AWS::SSM::Parameter", Some(("Tags", TagShape::Map))),
            ("AWS::Cognito::UserPool", Some(("UserPoolTags", TagShape::Map))),
            ("AWS::AutoScaling::AutoScalingGroup", Some(("Tags", TagShape::PropagatingList))),
            ("AWS::SNS::Subscription", None),
            ("AWS::S3::BucketPolicy", None),
        ] {
            let tagging = lookup(type_name).unwrap_or_default().into_owned().tagging;
            let got = tagging.as_ref().map(|tagging| (tagging.property.top(), tagging.shape));
            assert_eq!(got, want, "{type_name}");
        }
    }
}
