//! Says which properties of a resource type are strings, numbers or booleans, at any depth. With that,
//! [`coerce`](super::coerce()) turns the timeout `"60"` of a template into the `60` that Cloud Control wants.
//!
//! [`Shapes`] is a compact text for that, which the table of types stores. Most of this file makes the text from a JSON schema:
//!
//! 1. `SchemaReader` reduces the schema to a `Form`, and resolves `allOf`, `oneOf` and `anyOf` on the way.
//! 2. `Layout` numbers the objects, so that recursive definitions can refer to each other.
//! 3. `Layout::write` drops the members that need no conversion, merges equal objects, and writes the text.
//!
//! So three types describe a value: `Form` as the schema has it, `NumberedForm` with positions instead of objects, and
//! `Shape` as it is parsed from the finished text. Only `Shape` is needed to convert values.

use std::collections::{BTreeMap, HashMap};

use serde_json::Value;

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
    /// Reads the shapes from the schema of a type, without the properties for which `skip` returns true.
    pub(super) fn from_schema(schema: &Value, skip: impl Fn(&str) -> bool) -> Self {
        let mut reader = SchemaReader { schema, remaining_nodes: MAX_SCHEMA_NODES };
        let Form::Object(mut root) = reader.read(schema, MAX_SCHEMA_DEPTH) else { return Self::default() };
        root.retain(|name, _| !skip(name));
        let mut layout = Layout { reader, positions: HashMap::new(), objects: Vec::new() };
        layout.add_object(root, None);
        Self(layout.write())
    }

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

/// How many levels of a schema are read outside of its definitions. Schemas are not deeper than this.
const MAX_SCHEMA_DEPTH: usize = 24;
/// How many nodes of one schema are read. Any further node counts as allowing every value.
const MAX_SCHEMA_NODES: usize = 200_000;

/// The values that a node of a schema allows.
#[derive(Clone, Debug, PartialEq)]
enum Form<'s> {
    /// Any value, or alternatives such as "string or integer", where `"60"` does not tell which one is meant.
    Any,
    Text,
    /// A string from an `enum` of words, such as `Enabled` and `Suspended`. Unlike `Text`, it needs no conversion,
    /// because a template can write these values only as strings. An `enum` with `"1"` or `"true"` is `Text`.
    Word,
    Integer,
    Number,
    Boolean,
    List(Box<Form<'s>>),
    /// An object with its members. `*` stands for all other names.
    Object(Members<Form<'s>>),
    /// The definition to which this `$ref` pointer leads. It is read only when needed, because it may refer to itself.
    Defined(&'s str),
}

type Members<T> = BTreeMap<String, T>;

struct SchemaReader<'s> {
    schema: &'s Value,
    /// How many more nodes may be read. The limit stops schemas whose alternatives multiply.
    remaining_nodes: usize,
}

impl<'s> SchemaReader<'s> {
    /// Returns the form of a node of the schema. `depth` is the number of levels that may still be read below it.
    fn read(&mut self, node: &'s Value, depth: usize) -> Form<'s> {
        if depth == 0 || self.remaining_nodes == 0 {
            return Form::Any;
        }
        self.remaining_nodes -= 1;
        let mut form = self.read_types(node, depth);
        if let Some(pointer) = node.get("$ref").and_then(Value::as_str) {
            form = self.intersection(form, Form::Defined(pointer), depth);
        }
        for part in array_at(node, "allOf") {
            let part = self.read(part, depth - 1);
            form = self.intersection(form, part, depth);
        }
        for keyword in ["oneOf", "anyOf"] {
            let mut alternatives = array_at(node, keyword).iter();
            let Some(first) = alternatives.next() else { continue };
            let mut any_alternative = self.read(first, depth - 1);
            for other in alternatives {
                let other = self.read(other, depth - 1);
                any_alternative = self.union(any_alternative, other, depth);
            }
            form = self.intersection(form, any_alternative, depth);
        }
        form
    }

    /// Reads the `type` of a node, without references and alternatives.
    fn read_types(&mut self, node: &'s Value, depth: usize) -> Form<'s> {
        let types: Vec<&str> = match node.get("type") {
            Some(Value::String(only_type)) => vec![only_type],
            Some(Value::Array(allowed_types)) => allowed_types.iter().filter_map(Value::as_str).collect(),
            _ if node.get("items").is_some() => vec!["array"],
            // A node without a type may still have `properties`. If it has no members, `read_object` returns `Any`.
            _ => vec!["object"],
        };
        let mut forms = Vec::new();
        for name in types {
            forms.push(match name {
                "null" => continue,
                "string" if allows_only_words(node) => Form::Word,
                "string" => Form::Text,
                "integer" => Form::Integer,
                "number" => Form::Number,
                "boolean" => Form::Boolean,
                "array" => match node.get("items") {
                    Some(items) => Form::List(Box::new(self.read(items, depth - 1))),
                    None => Form::Any,
                },
                "object" => self.read_object(node, depth),
                _ => Form::Any,
            });
        }
        forms.into_iter().reduce(|a, b| self.union(a, b, depth)).unwrap_or(Form::Any)
    }

    /// Reads the members of an object. One without any known members allows every value.
    fn read_object(&mut self, node: &'s Value, depth: usize) -> Form<'s> {
        let mut members = Members::new();
        if let Some(Value::Object(properties)) = node.get("properties") {
            for (name, property) in properties {
                members.insert(name.clone(), self.read(property, depth - 1));
            }
        }

        let mut forms_of_unnamed = Vec::new();
        if let Some(Value::Object(patterns)) = node.get("patternProperties") {
            for property in patterns.values() {
                forms_of_unnamed.push(self.read(property, depth - 1));
            }
        }
        if let Some(additional) = node.get("additionalProperties")
            && additional.is_object()
        {
            forms_of_unnamed.push(self.read(additional, depth - 1));
        }
        // All patterns of names are combined, because they nearly always have the same form.
        if let Some(form_of_unnamed) = forms_of_unnamed.into_iter().reduce(|a, b| self.union(a, b, depth)) {
            members.insert("*".to_owned(), form_of_unnamed);
        }
        if members.is_empty() { Form::Any } else { Form::Object(members) }
    }

    /// Reads the definition to which a `$ref` points.
    fn definition(&mut self, pointer: &str, depth: usize) -> Form<'s> {
        let schema = self.schema;
        match pointer.strip_prefix('#').and_then(|pointer| schema.pointer(pointer)) {
            Some(node) if depth > 0 => self.read(node, depth - 1),
            _ => Form::Any,
        }
    }

    /// Returns the form of values that have one of the two forms, as `oneOf` and `anyOf` ask for.
    fn union(&mut self, a: Form<'s>, b: Form<'s>, depth: usize) -> Form<'s> {
        match (a, b) {
            (a, b) if a == b => a,
            _ if depth == 0 => Form::Any,
            (Form::Defined(pointer), other) | (other, Form::Defined(pointer)) => {
                let defined = self.definition(pointer, depth);
                self.union(defined, other, depth - 1)
            }
            (Form::Text, Form::Word) | (Form::Word, Form::Text) => Form::Text,
            // For example, a policy may be given as an object, or as JSON in a string. The string needs no conversion,
            // so only the form of the list or the object matters.
            (Form::Text | Form::Word, container @ (Form::List(_) | Form::Object(_)))
            | (container @ (Form::List(_) | Form::Object(_)), Form::Text | Form::Word) => container,
            (Form::Integer, Form::Number) | (Form::Number, Form::Integer) => Form::Number,
            (Form::List(a), Form::List(b)) => Form::List(Box::new(self.union(*a, *b, depth - 1))),
            (Form::Object(a), Form::Object(b)) => {
                Form::Object(merge(a, b, |a, b| self.union(a, b, depth - 1)))
            }
            _ => Form::Any,
        }
    }

    /// Returns the form of values that have both forms, as `allOf` asks for.
    fn intersection(&mut self, a: Form<'s>, b: Form<'s>, depth: usize) -> Form<'s> {
        match (a, b) {
            (Form::Any, other) | (other, Form::Any) => other,
            (a, b) if a == b => a,
            _ if depth == 0 => Form::Any,
            (Form::Defined(pointer), other) | (other, Form::Defined(pointer)) => {
                let defined = self.definition(pointer, depth);
                self.intersection(defined, other, depth - 1)
            }
            (Form::Text, Form::Word) | (Form::Word, Form::Text) => Form::Word,
            (Form::Integer, Form::Number) | (Form::Number, Form::Integer) => Form::Integer,
            (Form::List(a), Form::List(b)) => Form::List(Box::new(self.intersection(*a, *b, depth - 1))),
            (Form::Object(a), Form::Object(b)) => {
                Form::Object(merge(a, b, |a, b| self.intersection(a, b, depth - 1)))
            }
            // No value has both forms, so nothing is converted, and the service decides about the value.
            _ => Form::Any,
        }
    }
}

/// Merges the members of two objects. `join` combines the forms of a member that both objects have. A member that only
/// one object has keeps its form.
fn merge<T>(mut a: Members<T>, b: Members<T>, mut join: impl FnMut(T, T) -> T) -> Members<T> {
    for (name, b) in b {
        let joined = match a.remove(&name) {
            Some(a) => join(a, b),
            None => b,
        };
        a.insert(name, joined);
    }
    a
}

/// Returns the items of the array that a node has under `key`, or no items if it has no such array.
fn array_at<'s>(node: &'s Value, key: &str) -> &'s [Value] {
    node.get(key).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

/// Whether the node lists its values, and none of them could be a number or boolean in a template.
fn allows_only_words(node: &Value) -> bool {
    let words = array_at(node, "enum");
    // A text such as `1` or `true` is valid JSON, and `Enabled` is not.
    let is_word =
        |word: &Value| word.as_str().is_some_and(|word| serde_json::from_str::<Value>(word).is_err());
    !words.is_empty() && words.iter().all(is_word)
}

/// A form in which objects are replaced by their positions.
#[derive(Clone, Debug)]
enum NumberedForm {
    /// Any value, which stays as it is.
    Open,
    /// A scalar, with the sign that it has in the text.
    Scalar(&'static str),
    List(Box<NumberedForm>),
    Object(usize),
}

/// Gives every object a position and writes the text of [`Shapes`].
struct Layout<'s> {
    reader: SchemaReader<'s>,
    /// The positions in `objects` of the definitions that have been added, by their `$ref` pointers.
    positions: HashMap<&'s str, usize>,
    objects: Vec<Members<NumberedForm>>,
}

impl<'s> Layout<'s> {
    /// Adds an object and returns its position. An object that comes from a definition gets the position
    /// before its members are read, because they may lead back to it.
    fn add_object(&mut self, members: Members<Form<'s>>, pointer: Option<&'s str>) -> usize {
        let position = self.objects.len();
        self.objects.push(Members::new());
        if let Some(pointer) = pointer {
            self.positions.insert(pointer, position);
        }
        let mut numbered = Members::new();
        for (name, form) in members {
            numbered.insert(name, self.number_objects(form, MAX_SCHEMA_DEPTH));
        }
        if let Some(object) = self.objects.get_mut(position) {
            *object = numbered;
        }
        position
    }

    /// Replaces the objects in a form by their positions. `depth` limits definitions that lead to each other
    /// without an object in between.
    fn number_objects(&mut self, form: Form<'s>, depth: usize) -> NumberedForm {
        match form {
            _ if depth == 0 => NumberedForm::Open,
            Form::Any | Form::Word => NumberedForm::Open,
            Form::Text => NumberedForm::Scalar(""),
            Form::Integer => NumberedForm::Scalar("#"),
            Form::Number => NumberedForm::Scalar("%"),
            Form::Boolean => NumberedForm::Scalar("?"),
            Form::List(items) => NumberedForm::List(Box::new(self.number_objects(*items, depth - 1))),
            Form::Object(members) => NumberedForm::Object(self.add_object(members, None)),
            Form::Defined(pointer) => match self.positions.get(pointer) {
                Some(position) => NumberedForm::Object(*position),
                None => match self.reader.definition(pointer, MAX_SCHEMA_DEPTH) {
                    Form::Object(members) => NumberedForm::Object(self.add_object(members, Some(pointer))),
                    other => self.number_objects(other, depth - 1),
                },
            },
        }
    }

    /// Returns the text. It has no objects without scalars, and equal objects only once.
    fn write(mut self) -> String {
        self.remove_members_without_scalars();
        let classes = self.equivalence_classes();

        let mut order =
            WritingOrder { classes, old_positions: Vec::new(), new_position_by_class: HashMap::new() };
        // The object with the properties of the resource stays first.
        order.assign_position(0);

        // Writing an object adds the objects to which it refers to `order`, so the loop goes on until all of them are written.
        let mut texts: Vec<String> = Vec::new();
        while let Some(&old_position) = order.old_positions.get(texts.len()) {
            let Some(object) = self.objects.get(old_position) else { break };
            texts.push(write_object(object, &mut |position| order.assign_position(position)));
        }
        texts.join(";")
    }

    /// Drops the members below which nothing has to be converted. An object with the member `*` keeps these members, as
    /// `Open`. For example, without `Config-` in `Config-,*#`, the value of `Config` would be converted to an integer.
    fn remove_members_without_scalars(&mut self) {
        let has_scalars = self.find_objects_with_scalars();
        for object in &mut self.objects {
            for numbered in object.values_mut() {
                if !contains_scalars(numbered, &has_scalars) {
                    *numbered = NumberedForm::Open;
                }
            }
            // The text cannot hold a name such as `aws:SourceArn`, because `:` is a sign. Such a member is left out.
            // `*` would then wrongly apply to the member, so `*` is left out too.
            if object.keys().any(|name| is_unwritable(name)) {
                object.retain(|name, _| !is_unwritable(name) && name != "*");
            }
            if !object.contains_key("*") {
                object.retain(|_, numbered| !matches!(numbered, NumberedForm::Open));
            }
        }
    }

    /// Says for each object whether it contains a scalar, directly or in another object. Objects that only lead to each other in a
    /// cycle contain none.
    fn find_objects_with_scalars(&self) -> Vec<bool> {
        let mut has_scalars = vec![false; self.objects.len()];
        // Each round finds the objects that refer to those of the round before.
        loop {
            let mut after_this_round = Vec::with_capacity(has_scalars.len());
            for object in &self.objects {
                after_this_round
                    .push(object.values().any(|numbered| contains_scalars(numbered, &has_scalars)));
            }
            if after_this_round == has_scalars {
                return has_scalars;
            }
            has_scalars = after_this_round;
        }
    }

    /// Returns a number for each object. Equal objects have the same number. All objects count as equal
    /// first, and those that differ are separated until nothing changes. This also works for objects that
    /// refer to each other in a cycle.
    fn equivalence_classes(&self) -> Vec<usize> {
        let mut classes = vec![0; self.objects.len()];
        let mut previous_class_count = 1;
        loop {
            let mut class_by_text: HashMap<String, usize> = HashMap::new();
            let mut refined = Vec::with_capacity(classes.len());
            for object in &self.objects {
                // References are written as their current classes, so objects that still look equal get the same text.
                let text =
                    write_object(object, &mut |position| classes.get(position).copied().unwrap_or_default());
                let unused_class = class_by_text.len();
                refined.push(*class_by_text.entry(text).or_insert(unused_class));
            }
            classes = refined;
            let has_split_a_class = class_by_text.len() > previous_class_count;
            if !has_split_a_class {
                return classes;
            }
            previous_class_count = class_by_text.len();
        }
    }
}

/// Numbers the objects anew, in the order in which the text refers to them. Equal objects share one position.
struct WritingOrder {
    /// The equivalence class of each object, by its old position.
    classes: Vec<usize>,
    /// The objects to write, in their new order.
    old_positions: Vec<usize>,
    new_position_by_class: HashMap<usize, usize>,
}

impl WritingOrder {
    /// Returns the new position of an object. The first object of its class is added to those to write.
    fn assign_position(&mut self, old_position: usize) -> usize {
        let class = self.classes.get(old_position).copied().unwrap_or_default();
        if let Some(&new_position) = self.new_position_by_class.get(&class) {
            return new_position;
        }

        let new_position = self.old_positions.len();
        self.old_positions.push(old_position);
        self.new_position_by_class.insert(class, new_position);
        new_position
    }
}

/// Whether a name has a character that the text of [`Shapes`] or the table of types reserves or cannot hold.
fn is_unwritable(name: &str) -> bool {
    name.contains([',', ';', ' ', '=', '\n']) || name.contains(SIGNS) || !name.is_ascii()
}

/// Whether a form contains a scalar with a known type. `has_scalars` has the answer for each object, by its position.
fn contains_scalars(numbered: &NumberedForm, has_scalars: &[bool]) -> bool {
    match numbered {
        NumberedForm::Open => false,
        NumberedForm::Scalar(_) => true,
        NumberedForm::List(items) => contains_scalars(items, has_scalars),
        NumberedForm::Object(position) => has_scalars.get(*position).copied().unwrap_or_default(),
    }
}

/// Writes the members of an object, `*` last. `number_to_write` returns the number to write for an object to which a member refers.
fn write_object(object: &Members<NumberedForm>, number_to_write: &mut impl FnMut(usize) -> usize) -> String {
    let (wildcard, named): (Vec<_>, Vec<_>) = object.iter().partition(|(name, _)| *name == "*");
    let members: Vec<String> = named
        .into_iter()
        .chain(wildcard)
        .map(|(name, numbered)| format!("{name}{}", write_shape(numbered, number_to_write)))
        .collect();
    members.join(",")
}

fn write_shape(numbered: &NumberedForm, number_to_write: &mut impl FnMut(usize) -> usize) -> String {
    match numbered {
        NumberedForm::Open => "-".to_owned(),
        NumberedForm::Scalar(sign) => (*sign).to_owned(),
        NumberedForm::List(items) => format!("[{}", write_shape(items, number_to_write)),
        NumberedForm::Object(object) => format!(":{}", number_to_write(*object)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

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
