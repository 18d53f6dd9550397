//! Finds values in the section `Mappings`.

use serde_json::Value;

use crate::error::{Code, Error, Result};
use crate::template::Template;
use crate::template::syntax::path::Path;

/// Returns the value of a mapping by its top-level key and its second-level key.
///
/// # Errors
/// Returns [`Code::UnresolvedReference`], which names what is missing and suggests the most similar name.
pub(crate) fn find<'t>(
    template: &'t Template,
    name: &str,
    top_level_key: &str,
    second_level_key: &str,
    at: &Path<'_>,
) -> Result<&'t Value> {
    let Some(mapping) = template.mappings.get(name) else {
        let message = format!("the template has no mapping `{name}`");
        return Err(missing_key(message, name, template.mappings.keys(), at));
    };
    let Some(values) = mapping.get(top_level_key) else {
        let message = format!("mapping `{name}` has no key `{top_level_key}`");
        return Err(missing_key(message, top_level_key, mapping.keys(), at));
    };
    let Some(value) = values.get(second_level_key) else {
        let message = format!("mapping `{name}` has no key `{second_level_key}` under `{top_level_key}`");
        return Err(missing_key(message, second_level_key, values.keys(), at));
    };
    Ok(value)
}

fn missing_key<'t>(
    message: String,
    key: &str,
    existing_keys: impl Iterator<Item = &'t String>,
    at: &Path<'_>,
) -> Error {
    Error::new(Code::UnresolvedReference, message)
        .location(&at.location())
        .suggest(key, existing_keys.map(String::as_str))
}
