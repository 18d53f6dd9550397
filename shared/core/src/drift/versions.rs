//! Compares the settings of a Lambda version with those that were deployed to its function.
//!
//! A deploy of new code publishes whatever settings the function has, including one that was changed by hand. The alias then
//! keeps that setting even after the function has got its deployed value back, so the version has to be compared too.

use serde_json::{Map, Value};

use crate::schema;
use crate::stack_plan::live::compare::{Differences, compare};
use crate::stack_plan::live::resource::Resource;

/// The settings that a version freezes, and that have the same form in a template and in a response of `GetFunction`.
const SETTINGS: [&str; 6] = ["Environment", "Handler", "MemorySize", "Role", "Runtime", "Timeout"];

/// Returns how a version differs from the deployed properties of its `function`. `response` is that of `GetFunction` for the
/// version. The differences may contain secrets.
pub fn frozen_settings(function: &Resource, response: &Value) -> Differences {
    let live = returned_settings(response);
    let schema = schema::lookup(&function.type_name).unwrap_or_default();
    let mut drift = compare(&schema, &function.deployed, None, &Value::Object(live.clone())).deployed;

    // A property that the response lacks is not known, and so no difference.
    drift.retain(|difference| {
        let top_level_property = difference.property.split(['.', '[']).next().unwrap_or_default();
        live.contains_key(top_level_property)
    });
    Differences { deployed: drift, others: Vec::new() }
}

/// Returns those of the [`SETTINGS`] for which a response of `GetFunction` has a value.
fn returned_settings(response: &Value) -> Map<String, Value> {
    let mut settings = Map::new();
    for name in SETTINGS {
        // Lambda returns an `Error` instead of variables that it cannot decrypt.
        let value = &response["Configuration"][name];
        if !value.is_null() && value.get("Error").is_none() {
            settings.insert(name.to_owned(), value.clone());
        }
    }
    settings
}
