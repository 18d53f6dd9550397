//! The secrets that scrubs have found in plain text, and that nobody has rotated since. A scrub removes the plaintext, so
//! the next one would find nothing. It reads this list instead, and so does `cdkdctl doctor`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::report::FoundSecret;
use crate::address::ResourceAddress;
use crate::digest::Digest;
use crate::format::Format;
use crate::name::RecordKey;
use crate::secrets::dynamic_reference::find_all;
use crate::secrets::reference::Reference;
use crate::state::ResourceState;
use crate::text::format_time;
use crate::timestamp::Timestamp;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Leaks {
    pub secrets: Vec<Leak>,
    /// The resources that have these secrets.
    pub users: BTreeSet<(RecordKey, ResourceAddress)>,
    /// The digest of the listing of the records in which `users` were found. While it stays, no record is read again.
    pub listing: Option<Digest>,
}

impl Format for Leaks {
    const VERSION: u64 = 1;
}

impl Leaks {
    pub fn object_key(prefix: &str) -> String {
        format!("cdkd-scrub/{prefix}/leaks.json")
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leak {
    /// See [`FoundSecret::reference`].
    pub reference: String,
    pub region: String,
    /// Since when it stood in plain text.
    pub since: Timestamp,
    /// The scrub that has found it.
    pub run: String,
    /// The latest version that is known to have the leaked value. A secret that AWS has generated has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

impl Leak {
    pub fn new(found: &FoundSecret, run: &str) -> Self {
        let FoundSecret { reference, region, since, .. } = found.clone();
        Self { reference, region, since, run: run.to_owned(), version: None }
    }

    pub fn is_same_secret(&self, other: &Self) -> bool {
        self.reference == other.reference && self.region == other.region
    }

    /// Returns the secret or parameter, or `None` for a secret that AWS has generated.
    pub fn target(&self) -> Option<Reference<'_>> {
        parse(&self.reference)
    }

    /// Whether a resource gets this secret. Another field of the same secret does not count.
    pub fn is_used_by(&self, state: &ResourceState) -> bool {
        let Some(leaked) = self.target() else { return false };
        let properties = state.parsed_properties();
        properties.secrets().into_iter().filter_map(|secret| parse(&secret.token)).any(|used| {
            match (&leaked, used) {
                (
                    Reference::SecretsManager { id, key, .. },
                    Reference::SecretsManager { id: other, key: other_key, .. },
                ) => is_same_name(id, other) && (key.is_none() || other_key.is_none() || *key == other_key),
                (Reference::Parameter { name, .. }, Reference::Parameter { name: other, .. }) => {
                    *name == other
                }
                _ => false,
            }
        })
    }

    /// Whether the secret is an attribute of this resource, as that of an access key. Only a replacement rotates it.
    pub fn is_generated_by(&self, state: &ResourceState) -> bool {
        self.reference.ends_with(&format!(" of {} ({})", state.id(), state.type_name()))
    }

    pub fn describe(&self) -> String {
        let Self { reference, region, since, run, .. } = self;
        format!(
            "`{reference}` in {region} stood in plain text since {}, and has not been rotated since the run `{run}` found it",
            format_time(*since)
        )
    }
}

fn parse(text: &str) -> Option<Reference<'_>> {
    let token = find_all(text).into_iter().next()?;
    Reference::parse(token.service, token.reference).ok()
}

/// Whether two names or ARNs mean the same secret. A complete ARN has six random characters after the name.
fn is_same_name(one: &str, other: &str) -> bool {
    let names = |id: &str| -> Vec<String> {
        let Some((_, name)) = id.split_once(":secret:") else { return vec![id.to_owned()] };
        let without_suffix =
            name.rsplit_once('-').filter(|(_, suffix)| suffix.len() == 6).map(|(name, _)| name);
        [name].into_iter().chain(without_suffix).map(str::to_owned).collect()
    };
    names(one).iter().any(|name| names(other).contains(name))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_resource_has_a_leaked_secret_under_any_of_its_names_but_not_in_another_field() {
        let reference = |rest: &str| format!("{{{{resolve:secretsmanager:{rest}}}}}");
        let leak = Leak {
            reference: reference("shop/db:SecretString:password::"),
            region: "eu-west-1".into(),
            since: Timestamp::EPOCH,
            run: "night".into(),
            version: None,
        };
        let arn = "arn:aws:secretsmanager:eu-west-1:123456789012:secret:shop/db-Ab12Cd";
        for (used, expected) in [
            ("shop/db".to_owned(), true),
            (format!("{arn}:SecretString:password::"), true),
            (format!("{arn}:SecretString:host::"), false),
            ("shop/db2:SecretString:password::".to_owned(), false),
        ] {
            let mut state = ResourceState::new("AWS::SSM::Parameter", "p");
            state.set_properties(json!({ "Value": format!("x={}", reference(&used)) }));
            assert_eq!(leak.is_used_by(&state), expected, "{used}");
        }
    }
}
