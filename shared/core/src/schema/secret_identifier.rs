//! Identifiers that end with a credential, such as that of an API key of `AppSync`.
//!
//! cdkd stores a digest instead of the credential, so `api|da2-secret` becomes `api|sha256-…`. Such an identifier is *concealed*. Whoever
//! needs the real identifier lists the resources of the parent, and takes the one with this digest. AWS generates such credentials at
//! random, so nobody can guess one from its digest.

use serde_json::Value;

use crate::digest::Digest;
use crate::resource_types::facts;

/// How the digest of a credential begins.
const DIGEST_PREFIX: &str = "sha256-";

/// An identifier of the form `parent|credential`, or a physical id of the form `…/parent/kind/credential`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SecretIdentifier<'a> {
    /// The property that names the parent, and its value.
    pub parent: (&'static str, &'a str),
    credential_or_digest: &'a str,
}

impl<'a> SecretIdentifier<'a> {
    /// Returns `None` unless the identifiers of this type have a credential.
    pub fn parse(type_name: &str, id: &'a str) -> Option<Self> {
        let property = facts(type_name).identifier.parent_of_credential?;
        let (parent, credential_or_digest) = id.split_once('|').or_else(|| split_arn(id))?;
        Some(Self { parent: (property, parent), credential_or_digest })
    }

    /// Returns the credential, or `None` if it is concealed or empty.
    pub fn credential(self) -> Option<&'a str> {
        let text = self.credential_or_digest;
        if text.is_empty() || text.starts_with(DIGEST_PREFIX) { None } else { Some(text) }
    }

    /// Returns the identifier for Cloud Control, unless the credential is concealed.
    pub fn plain(self) -> Option<String> {
        let (_, parent) = self.parent;
        Some(format!("{parent}|{}", self.credential()?))
    }

    /// Returns `text` with the digest in the place of the credential. If this identifier is already concealed, the
    /// credential is not known, and the text stays as it is.
    pub fn conceal(self, text: &str) -> String {
        match self.credential() {
            Some(plain) => text.replace(plain, &self.digest()),
            None => text.to_owned(),
        }
    }

    /// Whether both name the same resource, whichever of them is concealed.
    pub fn is_same_resource(self, other: Self) -> bool {
        self.parent == other.parent && self.digest() == other.digest()
    }

    fn digest(self) -> String {
        match self.credential() {
            // The digest is cut to its first 32 characters.
            Some(plain) => format!("{DIGEST_PREFIX}{:.32}", Digest::compute(plain.as_bytes()).to_string()),
            None => self.credential_or_digest.to_owned(),
        }
    }
}

/// Returns the parent and the credential of an ARN that ends with `parent/kind/credential`.
fn split_arn(arn: &str) -> Option<(&str, &str)> {
    let mut from_end = arn.rsplit('/');
    let credential = from_end.next()?;
    let _kind = from_end.next()?;
    let parent = from_end.next()?;
    Some((parent, credential))
}

/// Returns an identifier or a physical id as it may be stored.
pub fn concealed(type_name: &str, id: &str) -> String {
    match SecretIdentifier::parse(type_name, id) {
        Some(identifier) => identifier.conceal(id),
        None => id.to_owned(),
    }
}

/// The names of the fields that have the type and the id of a resource. The first pair is that of a resource state.
/// The second is that of a note about a secret that AWS has generated.
const TYPE_AND_ID_FIELDS: [(&str, &str); 2] = [("resourceType", "physicalId"), ("type", "identifier")];

/// Conceals the identifiers in a part of a record, which an earlier version of cdkd or another tool has
/// written. `found` gets the type and the plain identifier of each.
pub(crate) fn conceal_all(value: &mut Value, found: &mut dyn FnMut(&str, &str)) {
    for (type_field, id_field) in TYPE_AND_ID_FIELDS {
        if let (Some(type_name), Some(id)) = (value[type_field].as_str(), value[id_field].as_str())
            && let Some(identifier) = SecretIdentifier::parse(type_name, id)
            && identifier.credential().is_some()
        {
            found(type_name, id);
            value[id_field] = concealed(type_name, id).into();
        }
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| conceal_all(item, found)),
        Value::Object(fields) => fields.values_mut().for_each(|field| conceal_all(field, found)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "AWS::AppSync::ApiKey";

    #[test]
    fn s16_a_concealed_identifier_still_tells_its_resource_from_others() {
        let parse = |id| SecretIdentifier::parse(KEY, id).unwrap();
        let ids = ["api|da2-one", "arn:aws:appsync:eu-west-1:123456789012:apis/api/apikeys/da2-one"];
        let stored = ids.map(|id| concealed(KEY, id));
        for (id, stored) in ids.iter().zip(&stored) {
            assert!(!stored.contains("da2-one"), "{stored}");
            assert_eq!(concealed(KEY, stored), *stored);
            assert_eq!((parse(id).plain().as_deref(), parse(stored).plain()), (Some(ids[0]), None));
            assert!(parse(stored).is_same_resource(parse(ids[0])));
            assert!(
                !parse(stored).is_same_resource(parse("api|da2-two"))
                    && !parse(stored).is_same_resource(parse("other|da2-one"))
            );
        }
        assert_eq!(concealed("AWS::Lambda::Permission", "f|s"), "f|s");
    }
}
