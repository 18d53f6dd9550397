//! Tells a secret that has leaked from a value that matches by chance. Teams keep regions, stages and names beside their passwords.

use std::collections::BTreeSet;
use std::ops::Range;

use serde_json::Value;

use crate::arn::Arn;

/// Texts that come from elsewhere than a secret. Case is ignored, because AWS changes that of names.
#[derive(Clone, Default)]
pub struct KnownTexts(BTreeSet<String>);

impl KnownTexts {
    pub fn add(&mut self, text: &str) {
        self.0.insert(text.to_ascii_lowercase());
    }

    /// Adds the texts, numbers and keys of a document.
    pub(crate) fn add_all(&mut self, document: &Value) {
        match document {
            Value::Array(items) => items.iter().for_each(|item| self.add_all(item)),
            Value::Object(members) => {
                for (key, member) in members {
                    self.add(key);
                    self.add_all(member);
                }
            }
            Value::String(text) => self.add(text),
            other => self.add(&other.to_string()),
        }
    }

    /// Whether a text is a part of one of them.
    pub fn contains(&self, part: &str) -> bool {
        let part = zeroize::Zeroizing::new(part.to_ascii_lowercase());
        self.0.iter().any(|text| text.contains(part.as_str()))
    }
}

pub fn is_arn(text: &str) -> bool {
    text.starts_with("arn:aws")
        && Arn::parse(text).is_some()
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || ":/-_.+@*$!".contains(letter))
}

/// Whether a text is the id of a network, an image or an instance, as handlers often look them up.
pub(crate) fn is_id_of_ec2(text: &str) -> bool {
    const KINDS: [&str; 10] = ["ami", "eni", "i", "pl", "rtb", "sg", "subnet", "tgw", "vpc", "vpce"];
    text.split_once('-').is_some_and(|(kind, number)| {
        KINDS.contains(&kind)
            && [8, 17].contains(&number.len())
            && number.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}

/// Whether a plaintext is a mere word or number, such as `postgres` or `5432`, which stands in many places by chance. One that
/// is long or has mixed cases is none, because passwords are generated like that.
pub(crate) fn is_common(text: &str) -> bool {
    const LONGEST: usize = 15;
    let text = text.as_bytes();
    let is_word = match text {
        [first, rest @ ..] => first.is_ascii_alphabetic() && rest.iter().all(u8::is_ascii_lowercase),
        [] => true,
    };
    text.len() <= LONGEST
        && (is_word || text.iter().all(u8::is_ascii_uppercase) || text.iter().all(u8::is_ascii_digit))
}

/// Whether a part of a text has letters next to it, as `prod` has in `products`.
pub(crate) fn is_inside_word(text: &str, part: &Range<usize>) -> bool {
    text.get(..part.start).is_some_and(|before| before.ends_with(char::is_alphabetic))
        || text.get(part.end..).is_some_and(|after| after.starts_with(char::is_alphabetic))
}

/// Whether a field of a JSON secret is surely a credential. Any other field may be a setting.
pub(super) fn is_credential(key: &str, value: &str) -> bool {
    const ENDINGS: [&str; 14] = [
        "accesskey",
        "apikey",
        "connectionstring",
        "credential",
        "credentials",
        "pass",
        "passphrase",
        "passwd",
        "password",
        "privatekey",
        "pwd",
        "secret",
        "secretkey",
        "token",
    ];
    let mut key = key.to_ascii_lowercase();
    key.retain(|letter| letter.is_ascii_alphabetic());

    let ends_with = |endings: &[&str]| endings.iter().any(|ending| key.ends_with(ending));

    key == "pw"
        || ends_with(&ENDINGS)
        || ends_with(&["hmac", "key", "pepper", "salt", "seed", "signature"]) && is_key_material(value)
        || value.split(['-', '_', '/', ':', '.', ' ']).any(looks_generated)
}

/// Whether a value is a long run of hex digits or the like, and neither the key of an object nor an ARN.
fn is_key_material(value: &str) -> bool {
    value.len() >= 16
        && value.contains(|letter: char| letter.is_ascii_digit())
        && !value.contains(['.', ':', '/'])
}

/// Whether a whole secret only says where something is.
pub(super) fn is_address(value: &str) -> bool {
    const DOMAINS: [&str; 7] = [".com", ".dev", ".internal", ".io", ".local", ".net", ".org"];

    let host = value.trim_start_matches("https://").trim_end_matches('/');
    let is_host = host.chars().all(|letter| letter.is_ascii_lowercase() || ".-".contains(letter));
    is_arn(value) || is_host && DOMAINS.iter().any(|domain| host.ends_with(domain))
}

/// Whether a long word changes between small letters and other signs more often than a name does.
fn looks_generated(word: &str) -> bool {
    let runs: Vec<usize> = word
        .split(|letter: char| !letter.is_ascii_lowercase())
        .map(str::len)
        .filter(|length| *length > 0)
        .collect();
    let has_short_runs = runs.len() >= 4 && runs.iter().sum::<usize>() * 2 < runs.len() * 5;
    word.len() >= 12 && has_short_runs && word.contains(|letter: char| letter.is_ascii_uppercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_a_credential_by_its_key_or_its_look() {
        for (key, value) in [
            ("DB_PASSWORD", "hunter2"),
            ("private_key", "x"),
            ("signingKey", "9f86d081884c7d659a2feaa0c55ad015"),
            ("stripe", "live_51HqLyjWDarjtT1zdp7dc"),
        ] {
            assert!(is_credential(key, value), "{key}");
        }
        let settings = [
            ("user", "db_admin"),
            ("objectKey", "releases/2024/site.zip"),
            ("pool", "us-east-1_aBcDeFgHi"),
            ("bucket", "shop-files8e6940b8-1a2b3c4d5e6f"),
            ("role", "Shop-HandlerServiceRoleFCDC14AE-1X2Y3Z"),
            ("tokenUrl", "https://login.example.com/token"),
        ];
        for (key, value) in settings {
            assert!(!is_credential(key, value), "{key}");
        }
    }
}
