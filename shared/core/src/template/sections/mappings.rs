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
    map: &str,
    top: &str,
    second: &str,
    at: &Path<'_>,
) -> Result<&'t Value> {
    let missing = |message: String, key: &str, known: &mut dyn Iterator<Item = &'t String>| {
        Error::new(Code::UnresolvedReference, message)
            .location(&at.location())
            .suggest(key, known.map(String::as_str))
    };
    let mapping = template.mappings.get(map).ok_or_else(|| {
        missing(format!("the template has no mapping `{map}`"), map, &mut template.mappings.keys())
    })?;
    let values = mapping
        .get(top)
        .ok_or_else(|| missing(format!("mapping `{map}` has no key `{top}`"), top, &mut mapping.keys()))?;
    values.get(second).ok_or_else(|| {
        missing(format!("mapping `{map}` has no key `{second}` under `{top}`"), second, &mut values.keys())
    })
}
