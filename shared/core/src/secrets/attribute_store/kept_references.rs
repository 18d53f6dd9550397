//! Recognizes the dynamic references to attribute stores, and answers what can be known of a kept value without reading it.
//! Start at [`is_in_attribute_store`] and [`pieces`].

use std::collections::BTreeSet;

use super::{CREDENTIAL_LABEL, PART_LABEL, PREFIX};
use crate::secrets::dynamic_reference::{find_all, pieces_with};
use crate::secrets::reference::{Reference, parse};
use crate::value::{GeneratedSecret, MASK, Node, Piece, Secret, Text};

/// The made-up resource type of the [`GeneratedSecret`] that `in_base64` returns.
const BASE64_TYPE_NAME: &str = "Fn::Base64";

/// Returns the store and the field of the first reference to any store in a text.
fn store_and_key(text: &str) -> Option<(&str, &str)> {
    find_all(text).iter().find_map(|token| match parse(token).ok()? {
        Reference::SecretsManager { id, key, .. } if id.starts_with(PREFIX) => {
            Some((id, key.unwrap_or_default()))
        }
        _ => None,
    })
}

/// Returns the name of the first attribute store to which a dynamic reference in the text refers.
pub(crate) fn store_named_in(text: &str) -> Option<&str> {
    store_and_key(text).map(|(store, _)| store)
}

/// Whether a secret is kept in an attribute store.
pub fn is_in_attribute_store(secret: &Secret) -> bool {
    store_named_in(&secret.token).is_some()
}

/// Splits an attribute into text and references to attribute stores. Any other dynamic reference in it stays text (requirement S15).
pub fn pieces(attribute: &str) -> Text {
    pieces_with(attribute, |token| {
        is_in_attribute_store(&token.secret()).then(|| Piece::Secret(token.secret()))
    })
}

/// Whether a kept part of an attribute may contain `delimiter`. For example, the attribute was split at commas when it
/// was kept, and the template now splits it at colons. `Fn::Split` cannot be evaluated then, because it does not see
/// the value.
pub(crate) fn may_have_delimiter(secret: &Secret, delimiter: &str) -> bool {
    let Some((_, key)) = store_and_key(&secret.token) else { return false };

    // After its number, the key has the label and then the delimiters that the part is known not to contain. So the
    // part `3-part-2c` has no comma, but may have any other delimiter. For other labels, the result is false.
    let mut key_parts = key.split('-').skip(1);
    matches!(key_parts.next(), Some(PART_LABEL | CREDENTIAL_LABEL))
        && key_parts.all(|excluded| excluded != hex::encode(delimiter))
}

/// Whether a kept value is not known to be a credential, and is kept only as a precaution. For example, a handler has
/// repeated a field of a secret that looks like an ordinary setting.
pub fn is_kept_on_suspicion(secret: &Secret) -> bool {
    store_and_key(&secret.token).is_some_and(|(_, key)| key.split('-').nth(1) == Some(PART_LABEL))
}

/// Whether a secret is an attribute that is known to be a credential. This is not the opposite of
/// `is_kept_on_suspicion`: both are false for a secret that a handler has only repeated (`REPEATED_SECRET_LABEL`).
pub fn is_kept_credential(secret: &Secret) -> bool {
    store_and_key(&secret.token).is_some_and(|(_, key)| key.split('-').nth(1) == Some(CREDENTIAL_LABEL))
}

/// Returns the delimiters at which the kept parts of an attribute were split. `attribute` is its stored text. The keys
/// of all parts list the same delimiters, so only the first reference is read.
pub(crate) fn delimiters_of(attribute: &str) -> BTreeSet<String> {
    let Some((_, key)) = store_and_key(attribute) else { return BTreeSet::new() };

    // The delimiters follow the number and the label.
    let in_hexadecimal = key.split('-').skip(2);
    in_hexadecimal.filter_map(|delimiter| String::from_utf8(hex::decode(delimiter).ok()?).ok()).collect()
}

/// Returns a secret that stands for `Fn::Base64` of a text. Returns `None` unless all secrets in the text are kept
/// attributes.
///
/// For example, the user data of an instance contains a kept attribute of a custom resource. The evaluation of the
/// template reads no secrets, and so cannot encode the user data. The text is encoded later, when the returned secret
/// is read.
pub(crate) fn in_base64(text: &Text) -> Option<Secret> {
    if !text.secrets().all(is_in_attribute_store) {
        return None;
    }

    // The text travels in the `identifier` of a generated secret with a made-up type. `text_to_encode` takes it out again.
    let identifier = Node::Text(text.clone()).to_document().to_string();
    let minted =
        GeneratedSecret { type_name: BASE64_TYPE_NAME.to_owned(), identifier, attribute: String::new() };
    Some(Secret { minted: Some(minted), ..Secret::own(MASK) })
}

/// Returns the text of a secret that `in_base64` has made.
pub fn text_to_encode(secret: &Secret) -> Option<Text> {
    let minted = secret.minted.as_ref().filter(|minted| minted.type_name == BASE64_TYPE_NAME)?;
    Node::from_document(&minted.identifier.parse().ok()?).ok()?.scalar_text()
}
