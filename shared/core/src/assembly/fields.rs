//! This module reads the fields of JSON documents that people and other programs wrote (requirement F5). It ignores
//! unknown fields. For a field of the wrong type, the error names the field and the form that it should have.
//! It never repeats the value, which may be a secret.

use indexmap::IndexMap;
use serde_json::{Map, Value};

use super::limits::MAX_DOCUMENT_BYTES;
use crate::error::{Code, Error, Result};
use crate::json::{self, Fault};

/// An object in a document, together with its path for error messages. A field that is `null` counts as
/// absent, because state machines write absent fields like that.
#[derive(Clone, Debug)]
pub(crate) struct Fields<'a> {
    map: &'a Map<String, Value>,
    /// The code of the errors about this document, such as `InvalidAssembly`.
    code: Code,
    /// How messages call the document, such as ``the manifest `manifest.json` ``.
    document: &'a str,
    /// The keys from the root of the document to this object, joined by dots. Empty for the root.
    path: String,
}

impl<'a> Fields<'a> {
    /// Returns the fields of a document's root, which has to be an object.
    pub fn root(value: &'a Value, code: Code, document: &'a str) -> Result<Self> {
        match value {
            Value::Object(map) => Ok(Self { map, code, document, path: String::new() }),
            _ => Err(Error::new(code, format!("{document} is not a JSON object"))),
        }
    }

    /// Creates the error for a field that does not have the form `expected`.
    pub(crate) fn wrong_field(&self, key: &str, expected: &str) -> Error {
        let field = self.path_of(key);
        Error::new(self.code, format!("field `{field}` of {} has to be {expected}", self.document))
            .detail("field", field)
            .detail("expected", expected)
    }

    pub fn text(&self, key: &str) -> Result<Option<&'a str>> {
        self.field(key, "a string", Value::as_str)
    }

    pub(crate) fn required_text(&self, key: &str) -> Result<&'a str> {
        match self.text(key)? {
            Some(text) if !text.is_empty() => Ok(text),
            _ => Err(self.wrong_field(key, "a string that is not empty")),
        }
    }

    pub(crate) fn owned_text(&self, key: &str) -> Result<Option<String>> {
        Ok(self.text(key)?.map(str::to_owned))
    }

    pub fn flag(&self, key: &str) -> Result<Option<bool>> {
        self.field(key, "true or false", Value::as_bool)
    }

    /// Reads a list of strings. It is empty if the field is absent.
    pub fn texts(&self, key: &str) -> Result<Vec<String>> {
        Ok(self.field(key, "a list of strings", as_texts)?.unwrap_or_default())
    }

    /// Reads a map of strings in the order of the document. It is empty if the field is absent. Numbers and
    /// booleans become text, as AWS takes them too.
    pub(crate) fn text_map(&self, key: &str) -> Result<IndexMap<String, String>> {
        Ok(self.field(key, "a map of strings", as_text_map)?.unwrap_or_default())
    }

    pub fn object(&self, key: &str) -> Result<Option<Fields<'a>>> {
        Ok(self.field(key, "an object", Value::as_object)?.map(|map| self.child(key, map)))
    }

    /// Reads a map of objects in the order of the document. It is empty if the field is absent.
    pub fn objects(&self, key: &str) -> Result<Vec<(&'a str, Fields<'a>)>> {
        let Some(outer) = self.object(key)? else { return Ok(Vec::new()) };
        let mut objects = Vec::new();
        for name in outer.map.keys() {
            if let Some(inner) = outer.object(name)? {
                objects.push((name.as_str(), inner));
            }
        }
        Ok(objects)
    }

    /// Reads a list of objects. It is empty if the field is absent.
    pub(crate) fn object_list(&self, key: &str) -> Result<Vec<Fields<'a>>> {
        let Some(items) = self.field(key, "a list of objects", Value::as_array)? else {
            return Ok(Vec::new());
        };

        let mut objects = Vec::new();
        for (index, item) in items.iter().enumerate() {
            let Value::Object(map) = item else { return Err(self.wrong_field(key, "a list of objects")) };
            objects.push(self.child(&format!("{key}.{index}"), map));
        }
        Ok(objects)
    }

    /// All fields with their values, without those that are `null`.
    pub fn iter(&self) -> impl Iterator<Item = (&'a str, &'a Value)> + use<'a> {
        self.map.iter().filter(|(_, value)| !value.is_null()).map(|(key, value)| (key.as_str(), value))
    }

    pub fn get(&self, key: &str) -> Option<&'a Value> {
        self.map.get(key).filter(|value| !value.is_null())
    }

    /// Converts a field with `convert`. The result is `None` if the field is absent, and an error if `convert` returns `None`.
    fn field<T>(
        &self,
        key: &str,
        expected: &str,
        convert: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Result<Option<T>> {
        let Some(value) = self.get(key) else { return Ok(None) };
        match convert(value) {
            Some(converted) => Ok(Some(converted)),
            None => Err(self.wrong_field(key, expected)),
        }
    }

    fn child(&self, key: &str, map: &'a Map<String, Value>) -> Fields<'a> {
        Fields { map, code: self.code, document: self.document, path: self.path_of(key) }
    }

    /// The path of a field from the root of the document.
    fn path_of(&self, key: &str) -> String {
        if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) }
    }
}

fn as_texts(value: &Value) -> Option<Vec<String>> {
    let mut texts = Vec::new();
    for item in value.as_array()? {
        texts.push(item.as_str()?.to_owned());
    }
    Some(texts)
}

fn as_text_map(value: &Value) -> Option<IndexMap<String, String>> {
    let mut texts = IndexMap::new();
    for (key, item) in value.as_object()? {
        texts.insert(key.clone(), json::scalar(item)?);
    }
    Some(texts)
}

/// Parses a document of the assembly. `document` is what messages call it, and `code` is the error for a
/// document that is not JSON.
pub(super) fn parse_json(bytes: &[u8], code: Code, document: &str) -> Result<Value> {
    if bytes.len() as u64 > MAX_DOCUMENT_BYTES {
        return Err(Error::new(
            Code::AssemblyTooLarge,
            format!(
                "{document} has {} bytes; a template or manifest may have at most {MAX_DOCUMENT_BYTES}",
                bytes.len()
            ),
        )
        .hint("split the app into smaller stacks or stages"));
    }
    json::read(bytes).map_err(|fault| match fault {
        Fault::TooDeep => Error::new(code, json::too_deep(document)),
        Fault::NotJson { line, column, .. } => {
            Error::new(code, format!("{document} is not JSON (line {line}, column {column})"))
                .hint("run `cdk synth` again and upload the whole `cdk.out`")
        }
    })
}
