//! Lists the fields of an input and their types, from the JSON schema that `schemars` derives for its struct.
//!
//! So a new field of the struct needs no further declaration. `pub dry_run: bool` in `Options` becomes the path `options.dryRun` with the
//! type "true or false".

use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::Value;

use super::STARTED_BY;

#[derive(Clone, Debug)]
pub(super) struct Field {
    /// A path such as `options.dryRun`. If no other field has a path below this one, the keys in its value are not
    /// checked. So a map may have any keys.
    pub path: String,
    /// The type in words, for error messages. It is empty for the fields of `untyped_fields`.
    pub expected: String,
}

/// Returns fields whose types are checked elsewhere.
pub(super) fn untyped_fields(paths: &[&str]) -> Vec<Field> {
    paths.iter().map(|path| Field { path: (*path).to_owned(), expected: String::new() }).collect()
}

/// Returns the fields of a struct. An object comes before the fields in it.
pub(super) fn fields_in<T: JsonSchema>() -> Vec<Field> {
    let settings = SchemaSettings::default().with(|settings| settings.inline_subschemas = true);
    let schema = settings.into_generator().into_root_schema_for::<T>();

    let mut fields = Vec::new();
    collect_fields(schema.as_value(), "", &mut fields);
    // Every input may have `startedBy`, so it is not listed among the fields of a particular input.
    fields.retain(|field| field.path != STARTED_BY);
    fields
}

/// Adds the fields of the object that `schema` describes. `prefix` is empty at the top level, and else like `options.`.
fn collect_fields(schema: &Value, prefix: &str, fields: &mut Vec<Field>) {
    for (name, property) in schema["properties"].as_object().into_iter().flatten() {
        fields.push(Field { path: format!("{prefix}{name}"), expected: describe(property) });
        collect_fields(property, &format!("{prefix}{name}."), fields);
    }
}

/// Describes a type in words. The attribute `#[schemars(title = "…")]` overrides them.
fn describe(schema: &Value) -> String {
    if let Some(title) = schema["title"].as_str() {
        return title.to_owned();
    }
    if let Some((last, others)) = variants(schema).split_last() {
        return format!("{} or {last}", others.join(", "));
    }

    // The type of an optional field is a list, such as `["string", "null"]`.
    let json_type = schema["type"].as_str().or(schema["type"][0].as_str()).unwrap_or_default();
    // These words assume that an integer is unsigned, and that a list has strings. Otherwise, set a `title`.
    let description = match json_type {
        "boolean" => "true or false",
        "integer" if schema["minimum"] == 1 => "a whole number above 0",
        "integer" => "a whole number that is not negative",
        "string" => "a string",
        "array" => "a list of strings",
        _ if schema["additionalProperties"]["type"] == "string" => "a map of strings",
        _ => "an object",
    };
    description.to_owned()
}

/// Returns the values of an enum, each in backticks.
fn variants(schema: &Value) -> Vec<String> {
    let mut names = Vec::new();
    // A schema has several values under `enum`, or a single one under `const`.
    let listed_values = schema["enum"].as_array().into_iter().flatten();
    for value in listed_values.chain([&schema["const"]]) {
        if let Some(name) = value.as_str() {
            names.push(format!("`{name}`"));
        }
    }
    // If variants have doc comments, the schema lists them under `oneOf`.
    for alternative in schema["oneOf"].as_array().into_iter().flatten() {
        names.extend(variants(alternative));
    }
    names
}
