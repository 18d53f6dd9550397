//! Finds the texts that an app may have typed in as secrets, so that the history and the list of resources can hide them.
//!
//! A drift report hides every text in a place such as an environment variable. These commands exist to show values, so
//! they let through what reads as plain words, such as `debug` or `https://shop.example/v2`.

use std::sync::LazyLock;

use regex_lite::Regex;
use serde_json::Value;

use super::shown::{is_harmless, is_switch_or_small_number, may_be_secret, plain_credentials};
use crate::schema::{self, TypeSchema, has_secret_word};
use crate::value::MASK;

#[expect(clippy::expect_used, reason = "the patterns are constants, which the test uses")]
fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}

/// A dynamic reference, or an expression such as `${Db.Arn}`.
static PLACEHOLDER: LazyLock<Regex> = LazyLock::new(|| regex(r"\{\{resolve:.*?\}\}|\$\{.*?\}"));
/// An ARN, or the end of a name that was generated from a logical id of CDK.
static NAME_IN_AWS: LazyLock<Regex> =
    LazyLock::new(|| regex(r"arn:[A-Za-z0-9:/_.*-]+|[A-Za-z]+[0-9A-Fa-f]{8}-[A-Za-z0-9]{1,13}"));
/// A word such as `debug`, `JSON`, `readOnly` or `arm64`, or a number up to the length of an account id.
static PLAIN_WORD: LazyLock<Regex> =
    LazyLock::new(|| regex("^([A-Z]{1,16}|[a-z]{0,16}([A-Z][a-z]{2,15})*)[0-9]{0,2}$|^[0-9]{1,12}$"));
static PASSWORD_IN_URL: LazyLock<Regex> = LazyLock::new(|| regex("://[^/:@]*:[^/@]+@"));

/// Returns the texts in the properties of a resource that may be secrets.
pub(crate) fn typed_secrets(type_name: &str, properties: &Value) -> Vec<String> {
    let mut found = plain_credentials(properties);
    collect(&schema::lookup(type_name).unwrap_or_default(), &mut Vec::new(), properties, &mut found);
    found
}

pub(crate) fn has_password_in_url(text: &str) -> bool {
    PASSWORD_IN_URL.is_match(&typed_part(text))
}

fn collect(schema: &TypeSchema, path: &mut Vec<String>, value: &Value, found: &mut Vec<String>) {
    let children: Vec<(&str, &Value)> = match value {
        Value::Object(members) => members.iter().map(|(name, member)| (name.as_str(), member)).collect(),
        Value::Array(items) => items.iter().map(|item| ("*", item)).collect(),
        Value::String(text) => {
            let name = path.last().map_or("", String::as_str);
            if has_password_in_url(text) || (may_be_secret(schema, path, text) && !is_plain(name, text)) {
                found.push(text.clone());
            }
            return;
        }
        _ => return,
    };
    for (segment, child) in children {
        path.push(segment.to_owned());
        collect(schema, path, child, found);
        path.pop();
    }
}

fn typed_part(text: &str) -> String {
    PLACEHOLDER.replace_all(text, "").replace(MASK, "")
}

fn is_plain(name: &str, text: &str) -> bool {
    let typed = typed_part(text);
    if typed.is_empty() || is_harmless(&typed) || is_switch_or_small_number(&typed) {
        return true;
    }
    let rest = NAME_IN_AWS.replace_all(&typed, "");
    let name = name.to_lowercase();
    let is_named_as_secret = name.ends_with("_key") || has_secret_word(&rest.to_lowercase());
    !is_named_as_secret
        && rest.split(|sign: char| !sign.is_alphanumeric()).all(|word| PLAIN_WORD.is_match(word))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_plain_words_and_names_of_resources_pass_in_a_variable() {
        for (name, text, is_hidden) in [
            ("LEVEL", "debug", false),
            ("URL", "https://shop.example/v2", false),
            ("QUEUE", "https://sqs.eu-west-1.amazonaws.com/123456789012/Api-JobsDF1CC2D4-qrarakx72p", false),
            ("PAYMENT_KEY", "{{resolve:secretsmanager:shop/payment}}", false),
            ("DATABASE_URL", "postgres://app:{{resolve:secretsmanager:db}}@${Db.Endpoint}/shop", false),
            ("DATABASE_URL", "postgres://app:horse@${Db.Endpoint}/shop", true),
            ("PAYMENT_KEY", "correct-horse", true),
            ("STRIPE", "sk_live_51HxQ9a8b7c6d5e4f", true),
            ("CONFIG", r#"{"password":"horse"}"#, true),
        ] {
            let properties = json!({ "Environment": { "Variables": { name: text } } });
            assert_eq!(!typed_secrets("AWS::Lambda::Function", &properties).is_empty(), is_hidden, "{text}");
        }
    }
}
