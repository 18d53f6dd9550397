//! A secret as teams keep it: the password, beside settings whose values also stand elsewhere in the apps.

use serde_json::Value;

use super::cloud::text;
use super::{ACCOUNT, REGION, SECRET, account, reference_to};
use crate::synthesis::{DEFAULT_WORD, NOTHING};

pub const NAME: &str = "settings";
/// A second secret with the same fields. Its values are drawn from a deployed stack, which then begins to read it.
pub const LATE_NAME: &str = "late-settings";

const FIELDS: [(&str, &str); 7] = [
    ("region", REGION),
    ("account", ACCOUNT),
    ("app", "app-0"),
    ("name", NOTHING),
    ("parameter", DEFAULT_WORD),
    ("output", "w1"),
    ("password", SECRET.1),
];

pub fn document() -> Value {
    FIELDS.into_iter().collect()
}

/// Returns a text with a dynamic reference to each field. Apps that read no settings refer to the password alone.
pub fn references() -> String {
    if !account().reads_settings.get() {
        return reference_to(SECRET);
    }
    references_to(NAME)
}

pub fn references_to(secret: &str) -> String {
    FIELDS.map(|(key, _)| format!("{{{{resolve:secretsmanager:{secret}:SecretString:{key}::}}}}")).join(" ")
}

/// Returns what the references to the secret [`LATE_NAME`] stand for.
pub fn late_values() -> String {
    let document = account().late_settings.borrow().clone();
    FIELDS.map(|(key, _)| text(&document, key)).join(" ")
}

/// Returns what the [`references`] stand for.
pub fn values() -> String {
    if !account().reads_settings.get() {
        return SECRET.1.to_owned();
    }
    FIELDS.map(|(_, value)| value).join(" ")
}
