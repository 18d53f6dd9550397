//! Says which properties of a resource type are strings, numbers or booleans, at any depth. With that,
//! [`coerce`](super::coerce()) turns the timeout `"60"` of a template into the `60` that Cloud Control wants.
//!
//! [`Shapes`] is a compact text for that, which the table of types stores. Two parts make the text from a JSON schema:
//!
//! - `form.rs` reduces the schema to a `Form`.
//! - `layout.rs` turns the `Form` into the text.
//!
//! So three types describe a value: `Form` as the schema has it, `NumberedForm` with positions instead of objects, and
//! `Shape` as it is parsed from the finished text. Only `Shape` is needed to convert values.

mod form;
mod layout;

/// The form of a type's properties, as far as it matters for the types of scalars. It is empty if nothing is
/// known.
///
/// The value is the text from the table. It is parsed only when it is used, because most uses of a schema do
/// not need it.
///
/// The text is a list of objects, separated by `;`. The first one has the properties of the resource. An
/// object is a list of members, separated by commas. A member is a name followed by its shape:
///
/// | shape | value |
/// |---|---|
/// | (nothing) | a string |
/// | `#` | an integer |
/// | `%` | a number |
/// | `?` | a boolean |
/// | `-` | any value, which stays as it is |
/// | `[` and a shape | a list of values of this shape |
/// | `:` and a number | the object at this position of the list, counted from 0 |
///
/// Members that stay as they are do not appear in the text. The last member may be `*`, which stands for all
/// other names, as in a map. For example, `Enabled?,Rules[:1;Id,Days#` has a boolean, and a list of objects
/// that have a string and an integer. Objects may refer to each other in a cycle, as the statements of a web
/// ACL do.
#[derive(Clone, Debug, Default, PartialEq, Eq, derive_more::Display)]
pub struct Shapes(String);

/// A shape in the text of [`Shapes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape<'t> {
    Text,
    Integer,
    Number,
    Boolean,
    /// Any value, which stays as it is.
    Open,
    /// A list. The text is the shape of its items.
    List(&'t str),
    /// An object at this position.
    Object(usize),
}

impl<'t> Shape<'t> {
    /// Parses a shape. One that is not understood is [`Open`](Self::Open).
    pub(super) fn parse(text: &'t str) -> Self {
        let Some(sign) = text.chars().next() else { return Self::Text };
        let rest = text.get(1..).unwrap_or_default();
        match sign {
            '#' => Self::Integer,
            '%' => Self::Number,
            '?' => Self::Boolean,
            '[' => Self::List(rest),
            ':' => rest.parse().map_or(Self::Open, Self::Object),
            _ => Self::Open,
        }
    }
}

/// The characters with which a shape can begin. The first of them in a member ends the member's name.
const SIGNS: &[char] = &['#', '%', '?', '-', '[', ':'];

/// Returns the members of an object in the text of [`Shapes`], as names with their shapes.
pub(super) fn members(object: &str) -> impl Iterator<Item = (&str, &str)> {
    let members = object.split(',').filter(|member| !member.is_empty());
    members.map(|member| member.split_at(member.find(SIGNS).unwrap_or(member.len())))
}

/// Returns the shape of the member with this name, or else that of the member `*`.
fn shape_of_member<'t>(object: &'t str, wanted: &str) -> Option<Shape<'t>> {
    let exact = members(object).find(|(name, _)| *name == wanted);
    let (_, shape) = exact.or_else(|| members(object).find(|(name, _)| *name == "*"))?;
    Some(Shape::parse(shape))
}

impl Shapes {
    /// Reads the text that `Display` writes.
    pub(super) fn parse_field(text: &str) -> Self {
        Self(text.to_owned())
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the names of the resource's properties that have a shape.
    pub fn members(&self) -> impl Iterator<Item = &str> {
        let root_object = self.0.split(';').next().unwrap_or_default();
        members(root_object).map(|(name, _)| name)
    }

    /// Whether people choose the names of the members of the object at a path, as in a map. `*` stands for the items of a
    /// list. Returns `None` if the schema does not say it.
    pub fn has_free_names(&self, path: &[String]) -> Option<bool> {
        let objects = self.objects();
        let mut shape = Shape::Object(0);
        for segment in path {
            shape = match shape {
                Shape::List(item) if segment == "*" => Shape::parse(item),
                Shape::Object(position) => shape_of_member(objects.get(position)?, segment)?,
                _ => return None,
            };
        }
        let Shape::Object(position) = shape else { return None };
        Some(members(objects.get(position)?).any(|(name, _)| name == "*"))
    }

    /// Returns the objects. Shapes refer to them by their positions.
    pub(super) fn objects(&self) -> Vec<&str> {
        self.0.split(';').collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::{lookup, type_names};
    use super::*;

    #[test]
    fn people_choose_the_names_of_variables_but_not_those_of_properties() {
        let function = lookup("AWS::Lambda::Function").unwrap().into_owned().shapes;
        let at = |path: &str| {
            let path: Vec<String> =
                path.split('/').filter(|segment| !segment.is_empty()).map(str::to_owned).collect();
            function.has_free_names(&path)
        };
        assert_eq!((at(""), at("Environment"), at("Tags/*")), (Some(false), Some(false), Some(false)));
        assert_eq!(at("Environment/Variables"), Some(true));
        assert_eq!((at("Tags"), at("Handler"), at("Nothing/More")), (None, None, None));
    }

    #[test]
    fn schemas_become_shapes() {
        let text = json!({"type": "string"});
        let integer = json!({"type": "integer"});
        for (what, properties, want) in [
            (
                "scalars",
                json!({"T": text, "I": integer, "N": {"type": "number"}, "B": {"type": "boolean"}}),
                "B?,I#,N%,T",
            ),
            ("lists", json!({"A": {"type": "array", "items": {"type": "array", "items": integer}}}), "A[[#"),
            ("a definition", json!({"A": {"$ref": "#/definitions/Port"}}), "A#"),
            ("a definition of an object", json!({"A": {"$ref": "#/definitions/Tag"}}), "A:1;Key,Value"),
            (
                "equal objects",
                json!({"A": {"$ref": "#/definitions/Tag"}, "B": {"properties": {"Key": text, "Value": text}}}),
                "A:1,B:1;Key,Value",
            ),
            ("a circle", json!({"A": {"$ref": "#/definitions/Tree"}}), "A:1;Leaf#,Trees[:1"),
            ("a circle without scalars", json!({"A": {"$ref": "#/definitions/Void"}, "B": text}), "B"),
            ("a circle without objects", json!({"A": {"$ref": "#/definitions/Lists"}, "B": text}), "B"),
            ("a circle of definitions", json!({"A": {"$ref": "#/definitions/Self"}, "B": text}), "B"),
            ("no such definition", json!({"A": {"$ref": "#/definitions/Nothing"}, "B": text}), "B"),
            ("a map", json!({"A": {"type": "object", "patternProperties": {".*": text}}}), "A:1;*"),
            (
                "a map by its values",
                json!({"A": {"type": "object", "additionalProperties": integer}}),
                "A:1;*#",
            ),
            (
                "patterns that disagree",
                json!({"A": {"patternProperties": {"a": text, "b": integer}}, "B": text}),
                "B",
            ),
            (
                "a map with names that are left alone",
                json!({"A": {"properties": {"X": {"type": "object"}}, "additionalProperties": text}}),
                "A:1;X-,*",
            ),
            ("JSON", json!({"A": {"type": ["object", "string"]}, "B": {"type": "object"}, "C": text}), "C"),
            (
                "JSON of a known form",
                json!({"A": {"type": ["object", "string"], "properties": {"X": integer}}}),
                "A:1;X#",
            ),
            ("a choice of types", json!({"A": {"type": ["integer", "string"]}, "B": text}), "B"),
            ("a number of either kind", json!({"A": {"type": ["integer", "number"]}}), "A%"),
            ("or null", json!({"A": {"type": ["boolean", "null"]}}), "A?"),
            ("branches that agree", json!({"A": {"oneOf": [text, {"type": "string", "enum": ["X"]}]}}), "A"),
            ("branches that disagree", json!({"A": {"oneOf": [text, integer]}, "B": text}), "B"),
            (
                "branches that only restrict",
                json!({"A": {"type": "string", "anyOf": [{}, {"pattern": "x"}]}}),
                "A",
            ),
            (
                "branches with other members",
                json!({"A": {"oneOf": [
                    {"properties": {"X": integer, "Z": text}}, {"properties": {"Y": text, "Z": integer}}]}}),
                "A:1;X#,Y",
            ),
            (
                "branches in a definition",
                json!({"A": {"anyOf": [{"$ref": "#/definitions/Tag"}, {"properties": {"Key": integer}}]}}),
                "A:1;Value",
            ),
            ("all of", json!({"A": {"allOf": [{"minimum": 1}, integer]}}), "A#"),
            ("words", json!({"A": {"type": "string", "enum": ["On", "Off"]}, "B": text}), "B"),
            ("numbers as text", json!({"A": {"type": "string", "enum": ["1.0", "Off"]}}), "A"),
            (
                "names that the text cannot hold",
                json!({"a b": integer, "c,d": text, "e:f": text, "G": text}),
                "G",
            ),
            ("what AWS sets", json!({"Arn": text, "A": text}), "A"),
            ("nothing", json!({"A": {}}), ""),
        ] {
            let schema = json!({
                "definitions": {
                    "Port": integer,
                    "Tag": {"type": "object", "properties": {"Key": text, "Value": text}},
                    "Tree": {"properties": {
                        "Leaf": integer, "Trees": {"type": "array", "items": {"$ref": "#/definitions/Tree"}}}},
                    "Void": {"properties": {"Void": {"$ref": "#/definitions/Void"}}},
                    "Lists": {"type": "array", "items": {"$ref": "#/definitions/Lists"}},
                    "Self": {"$ref": "#/definitions/Self"},
                },
                "properties": properties,
            });
            assert_eq!(Shapes::from_schema(&schema, |name| name == "Arn").to_string(), want, "{what}");
        }
    }

    /// Alternatives that lead back to themselves multiply. Reading them stops at the limit, and then nothing
    /// is known.
    #[test]
    fn reading_alternatives_in_a_cycle_ends() {
        let alternatives = |names: [&str; 3]| -> Value {
            let branches = names.map(|name| {
                let name = format!("#/definitions/{name}");
                json!({"properties": {"X": {"$ref": name}, "Y": {"$ref": name}, "Z": {"type": "integer"}}})
            });
            json!({"anyOf": branches})
        };
        let schema = json!({
            "definitions": {
                "A": alternatives(["A", "B", "C"]),
                "B": alternatives(["B", "C", "A"]),
                "C": alternatives(["C", "A", "B"]),
            },
            "properties": {"A": {"$ref": "#/definitions/A"}},
        });
        assert!(Shapes::from_schema(&schema, |_| false).is_empty());
    }

    #[test]
    fn shapes_of_the_table_refer_to_existing_objects() {
        for type_name in type_names() {
            let schema = lookup(type_name).unwrap_or_default();
            let objects = schema.shapes.objects();
            for (name, shape) in objects.iter().flat_map(|object| members(object)) {
                match Shape::parse(shape.trim_start_matches('[')) {
                    Shape::Object(position) => assert!(position < objects.len(), "{type_name} {name}{shape}"),
                    Shape::Open => assert_eq!(shape, "-", "{type_name} {name}"),
                    _ => {}
                }
            }
        }
    }
}
