//! Guesses from the name of a value whether it is a secret. Start at [`mask_secrets`].

use serde_json::Value;

use crate::value::MASK;

/// The words that mark a name as the name of a secret, in lower case.
const SECRET_WORDS: [&str; 8] =
    ["password", "passphrase", "secret", "token", "credential", "apikey", "privatekey", "connectionstring"];

/// Whether a name, in lower case, has a word for secrets.
pub(crate) fn has_secret_word(name: &str) -> bool {
    SECRET_WORDS.iter().any(|word| name.contains(word))
}

/// Masks the texts in an attribute whose names suggest a secret, at any depth. For example, `Password` is masked, and
/// so is `Credentials.Key`. `SecretArn` and `Credentials.UserName` are not.
///
/// This is a guess by names. `provision` uses it for a type that is not in the table, because nobody has reviewed which
/// of its attributes are secrets.
pub fn mask_secrets(name: &str, value: &mut Value) {
    let is_inside_secret = false;
    mask_at_any_depth(name, is_inside_secret, value);
}

/// Does the work of [`mask_secrets`]. `is_inside_secret` says whether an enclosing value has a name that suggests a secret.
fn mask_at_any_depth(name: &str, is_inside_secret: bool, value: &mut Value) {
    let lower_case_name = name.to_lowercase();
    // A field such as `SecretArn` or `TokenIds` only refers to secrets.
    let is_reference =
        ["arn", "id", "name"].iter().any(|end| lower_case_name.trim_end_matches('s').ends_with(end));
    let may_be_secret = !is_reference && (is_inside_secret || has_secret_word(&lower_case_name));
    match value {
        Value::Object(fields) => {
            fields.iter_mut().for_each(|(field, value)| mask_at_any_depth(field, may_be_secret, value));
        }
        Value::Array(items) => {
            for item in items {
                mask_at_any_depth(name, is_inside_secret, item);
            }
        }
        Value::String(text) if may_be_secret => MASK.clone_into(text),
        _ => {}
    }
}
