//! Keeps the templates of a release (the hand-back of a stack to CloudFormation) within CloudFormation's quotas.
//!
//! The import template carries the app's whole template in its metadata, so the planning of a release compresses that
//! part if it is large. It refuses a template that is still too large before cdkd gives up the stack.
//!
//! Source: AWS CloudFormation User Guide, "Quotas".

use std::io::Read;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::read::{DeflateDecoder, DeflateEncoder};
use serde_json::Value;

use crate::error::{Code, Error, Result};
use crate::name::RecordKey;
use crate::template::for_cloudformation::in_ascii;

/// How many bytes a template may have.
const LONGEST_TEMPLATE: usize = 1_000_000;

/// Whether a template should be [packed](pack). The threshold is half the limit, because the content of a proxy stack
/// (which shows cdkd's exports to CloudFormation) may be added later.
pub(crate) fn is_large(template: &Value) -> bool {
    in_ascii(template).len() > LONGEST_TEMPLATE / 2
}

/// Returns a value as a string: its JSON, deflated and encoded in Base64.
pub fn pack(value: &Value) -> Value {
    let mut packed = Vec::new();
    match DeflateEncoder::new(value.to_string().as_bytes(), Compression::default()).read_to_end(&mut packed) {
        Ok(_) => STANDARD.encode(packed).into(),
        // `unpack` also accepts a value that is not packed, and `check_length` refuses it if it is too large.
        Err(_) => value.clone(),
    }
}

/// Reverses [`pack`]. A value that is not a string was not packed, and is returned unchanged. Returns `None` if a
/// string is damaged.
pub fn unpack(value: &Value) -> Option<Value> {
    let Some(text) = value.as_str() else { return Some(value.clone()) };

    let mut bytes = Vec::new();
    DeflateDecoder::new(STANDARD.decode(text).ok()?.as_slice()).read_to_end(&mut bytes).ok()?;
    serde_json::from_slice(&bytes).ok()
}

/// Refuses a template that CloudFormation would not take.
pub(crate) fn check_length(key: &RecordKey, template: &Value) -> Result<()> {
    let length = in_ascii(template).len();
    if length <= LONGEST_TEMPLATE {
        return Ok(());
    }

    let message = format!(
        "{key} needs a template of {length} bytes, and CloudFormation takes at most {LONGEST_TEMPLATE}"
    );
    Err(Error::new(Code::CannotRelease, message).hint("move some of its resources to another stack first"))
}

/// Refuses a template with more entries in a section than CloudFormation takes.
pub(crate) fn check_counts(key: &RecordKey, template: &Value) -> Result<()> {
    for (section, limit) in [("Resources", 500), ("Outputs", 200), ("Parameters", 200), ("Mappings", 200)] {
        let count = template[section].as_object().map_or(0, serde_json::Map::len);
        if count > limit {
            let message =
                format!("{key} has {count} entries in `{section}`, and CloudFormation takes at most {limit}");
            return Err(
                Error::new(Code::CannotRelease, message).hint("move some of them to another stack first")
            );
        }
    }
    Ok(())
}
