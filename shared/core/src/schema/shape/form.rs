//! Reduces a JSON schema to the [`Form`] of the values that it allows, and resolves `allOf`, `oneOf` and `anyOf` on the way.
//! Start at [`SchemaReader::read`].

use std::collections::BTreeMap;

use serde_json::Value;

/// How many levels of a schema are read outside of its definitions. Schemas are not deeper than this.
pub(super) const MAX_SCHEMA_DEPTH: usize = 24;
/// How many nodes of one schema are read. Any further node counts as allowing every value.
pub(super) const MAX_SCHEMA_NODES: usize = 200_000;

/// The values that a node of a schema allows.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Form<'s> {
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

pub(super) type Members<T> = BTreeMap<String, T>;

pub(super) struct SchemaReader<'s> {
    pub(super) schema: &'s Value,
    /// How many more nodes may be read. The limit stops schemas whose alternatives multiply.
    pub(super) remaining_nodes: usize,
}

impl<'s> SchemaReader<'s> {
    /// Returns the form of a node of the schema. `depth` is the number of levels that may still be read below it.
    pub(super) fn read(&mut self, node: &'s Value, depth: usize) -> Form<'s> {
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
    pub(super) fn definition(&mut self, pointer: &str, depth: usize) -> Form<'s> {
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
    node.get(key).and_then(Value::as_array).map_or_default(Vec::as_slice)
}

/// Whether the node lists its values, and none of them could be a number or boolean in a template.
fn allows_only_words(node: &Value) -> bool {
    let words = array_at(node, "enum");
    // A text such as `1` or `true` is valid JSON, and `Enabled` is not.
    let is_word =
        |word: &Value| word.as_str().is_some_and(|word| serde_json::from_str::<Value>(word).is_err());
    !words.is_empty() && words.iter().all(is_word)
}
