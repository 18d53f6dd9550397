//! A secret as teams keep it: the password, beside settings whose values also stand elsewhere in the apps.

use serde_json::Value;

use super::{ACCOUNT, REGION, SECRET, account, reference_to};
use crate::synthesis::{DEFAULT_WORD, NOTHING};

pub const NAME: &str = "settings";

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
    FIELDS.map(|(key, _)| format!("{{{{resolve:secretsmanager:{NAME}:SecretString:{key}::}}}}")).join(" ")
}

/// Returns what the [`references`] stand for.
pub fn values() -> String {
    if !account().reads_settings.get() {
        return SECRET.1.to_owned();
    }
    FIELDS.map(|(_, value)| value).join(" ")
}
