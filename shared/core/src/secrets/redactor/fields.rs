//! Splits a JSON secret into its values, the *fields*, so that each is searched for by itself. Start at [`split_into_fields`].
//!
//! The key of a field, such as `password` or `region`, helps to judge its value. The exception is a *kept* secret
//! (`is_in_attribute_store`), an attribute of a resource that cdkd itself has written to Secrets Manager. Its key is
//! made up by cdkd, such as `3-part-2c`, so the rules for the user's keys do not apply.

use serde_json::Value;
use zeroize::Zeroizing;

use crate::secrets::attribute_store::is_in_attribute_store;
use crate::secrets::chance::{is_credential_by_key, is_plain_word_or_number, may_be_id};
use crate::secrets::dynamic_reference::{TAIL, find_all};
use crate::secrets::field_kind::FieldKind;
use crate::secrets::reference::{Reference, parse};
use crate::value::Secret;

/// The keys in a secret of a database that say where it is and who connects to it. AWS shows their values as
/// attributes of the database, and words such as `postgres` stand in many places by chance. So they are recognized only in
/// the place where the template has them. Source: AWS Secrets Manager User Guide, "JSON structure of AWS Secrets Manager
/// secrets".
pub(super) const CONNECTION_KEYS: [&str; 8] = [
    "dbClusterIdentifier",
    "dbInstanceIdentifier",
    "dbname",
    "engine",
    "host",
    "masterarn",
    "port",
    "username",
];

/// Whether the value of a field may be an id that a custom resource has returned, and that was then stored in the
/// secret. For example, `tenantId` has a UUID. The key must name no credential, and the value must consist of
/// hexadecimal parts and plain words.
pub(crate) fn may_be_returned_id(secret: &Secret, plain: &str) -> bool {
    !is_in_attribute_store(secret) && json_key_of(secret).is_some_and(|key| may_be_id(key, plain))
}

/// Whether a field may be a setting or a public id, judged by both its key and its value. For example, the field `url`
/// may be public, unless its value is `postgres://app:x7Kq2m@db`. This is false for a whole secret, an SSM parameter
/// and a kept secret, which have no key of the user to judge by.
pub(crate) fn may_be_public(secret: &Secret, plain: &str) -> bool {
    !is_in_attribute_store(secret)
        && json_key_of(secret).is_some_and(|key| FieldKind::classify(key, plain) != FieldKind::Credential)
}

/// Whether a secret is a field whose key does not name a credential. Unlike `may_be_public`, this accepts the field
/// `url` even if the URL contains a password.
pub(crate) fn is_field_without_credential_key(secret: &Secret, plain: &str) -> bool {
    !is_in_attribute_store(secret) && json_key_of(secret).is_some_and(|key| !is_credential_by_key(key, plain))
}

/// Returns the JSON key of a dynamic reference to one field. Returns `None` for a whole secret and for an SSM
/// parameter.
pub(super) fn json_key_of(secret: &Secret) -> Option<&str> {
    match parse(find_all(&secret.token).first()?).ok()? {
        Reference::SecretsManager { key, .. } => key,
        Reference::Parameter { .. } => None,
    }
}

/// Returns the values in a secret that is a JSON object, each with its own dynamic reference, because AWS may repeat
/// one of them alone (requirement S22). It leaves out the `CONNECTION_KEYS`, and returns nothing if `secret` already
/// refers to a single field.
pub(super) fn split_into_fields(secret: &Secret, plain: &str) -> Vec<(Secret, Zeroizing<String>)> {
    let tokens = find_all(&secret.token);
    let reference_to_whole = tokens.first().and_then(|token| parse(token).ok());
    let Some(Reference::SecretsManager { id, key: None, stage, version }) = reference_to_whole else {
        return Vec::new();
    };
    let Ok(Value::Object(document)) = serde_json::from_str(plain) else { return Vec::new() };
    let stage = stage.unwrap_or_default();
    let version = version.unwrap_or_default();

    let mut found = Vec::new();
    for (key, value) in document {
        let text = Zeroizing::new(match value {
            Value::String(text) => text,
            Value::Number(number) => number.to_string(),
            _ => continue,
        });
        if CONNECTION_KEYS.contains(&key.as_str()) || text.is_empty() {
            continue;
        }

        // An example is `{{resolve:secretsmanager:db:SecretString:password::}}`, without a stage or a version.
        let token = format!("{{{{resolve:secretsmanager:{id}:SecretString:{key}:{stage}:{version}{TAIL}");
        found.push((Secret { token, ..secret.clone() }, text));
    }
    found
}

/// Given a reference to one field of a JSON secret, returns the fields of that secret except for plain words, numbers
/// and the connection fields of a database. The given field may be among them. `whole_plaintext` is the text of the
/// whole secret.
pub fn fields_beside(field: &Secret, whole_plaintext: &str) -> Vec<(Secret, Zeroizing<String>)> {
    // The other fields of a kept secret are attributes that cdkd has stored, and not fields of the user's secret.
    if is_in_attribute_store(field) {
        return Vec::new();
    }
    let tokens = find_all(&field.token);
    let reference = tokens.first().and_then(|token| parse(token).ok());
    let Some(Reference::SecretsManager { id, key: Some(_), .. }) = reference else { return Vec::new() };

    let mut found = split_into_fields(
        &Secret { token: format!("{{{{resolve:secretsmanager:{id}{TAIL}"), ..field.clone() },
        whole_plaintext,
    );
    found.retain(|(_, plain)| !is_plain_word_or_number(plain));
    found
}
