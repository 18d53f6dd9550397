use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::value::Node;

const A: &str = "{{resolve:secretsmanager:a}}";
const B: &str = "{{resolve:secretsmanager:b}}";

/// Calls `work` with a redactor that knows these plaintexts, each with its dynamic reference.
fn with_redactor<T>(plains: &[(&str, &str)], work: impl FnOnce(&Redactor) -> T) -> T {
    let secrets: Vec<(String, Secret)> =
        plains.iter().map(|(plain, token)| ((*plain).to_owned(), Secret::own(*token))).collect();
    let redactor = Redactor::new(secrets.iter().map(|(plain, secret)| KnownSecret { plain, secret }));
    work(&redactor)
}

/// The plaintexts with their dynamic references, a message, and the redacted message.
type Case<'c> = (&'c [(&'c str, &'c str)], &'c str, &'c str);

#[test]
fn s26_a_setting_is_a_credential_if_it_contains_a_password_that_is_no_mere_word() {
    let field = |key: &str| Secret::own(format!("{{{{resolve:secretsmanager:s:SecretString:{key}::}}}}"));
    let [password, other] = ["password", "DATABASE"].map(field);

    for (plain, expected) in
        [("postgres", Sensitivity::OtherSetting), ("summer-rain", Sensitivity::Credential)]
    {
        let setting = format!("{plain} at db.example.com");
        let secrets =
            [KnownSecret { plain, secret: &password }, KnownSecret { plain: &setting, secret: &other }];
        let redactor = Redactor::for_scrub(&secrets, &[password.clone()].into());
        assert_eq!(redactor.find(&setting)[0].sensitivity, expected, "{plain}");
    }
}

#[test]
fn s7_messages_hold_no_plaintext() {
    let table: &[Case<'_>] = &[
        (
            &[("hunter2", A)],
            "bad password hunter2, not hunter",
            "bad password {{resolve:secretsmanager:a}}, not hunter",
        ),
        (&[("hunter2", A), ("hunter2", B)], "bad hunter2", "bad ***"),
        // One plaintext contains the other.
        (
            &[("hunter2", A), ("hunter", B)],
            "hunter2 and hunter",
            "{{resolve:secretsmanager:a}} and {{resolve:secretsmanager:b}}",
        ),
        // If plaintexts overlap, they are masked together, so that no part of either remains.
        (&[("abcd", A), ("cdef", B)], "xabcdefx", "x***x"),
        (&[("aaaa", A)], "aaaaaa", "***"),
        // A short plaintext is recognized only if it is the whole text.
        (&[("abc", A)], "abc", A),
        (&[("abc", A)], "abcd abc", "abcd abc"),
        (&[("say \"it\"\n", A)], r#"{"v":"say \"it\"\n"}"#, r#"{"v":"{{resolve:secretsmanager:a}}"}"#),
        (&[("äöüß", A)], "äöüßä", "{{resolve:secretsmanager:a}}ä"),
        (&[("", A)], "nothing", "nothing"),
        (&[], "nothing", "nothing"),
        // AWS shortens long values, and encodes what is a part of a URL.
        (
            &[("correct horse battery staple", A)],
            "'correct horse bat...' of ?v=correct%20horse%20battery%20staple",
            "'{{resolve:secretsmanager:a}}...' of ?v={{resolve:secretsmanager:a}}",
        ),
        // The plaintext of a secret may look like a dynamic reference (requirement S2).
        (&[("{{resolve:ssm:/y}}", A)], "x {{resolve:ssm:/y}}", "x {{resolve:secretsmanager:a}}"),
    ];
    for (plains, text, expected) in table {
        with_redactor(plains, |redactor| assert_eq!(redactor.text(text), *expected, "{text}"));
    }
}

fn node(value: &Value) -> Node {
    crate::secrets::placeholders::lift(value, None)
}

#[test]
fn s1_secrets_of_equal_value_keep_their_own_reference() {
    let desired = node(
        &json!({"One": A, "Two": format!("x{B}"), "Env": [{"Name": "P", "Value": A}, {"Name": "Q", "Value": B}]}),
    );
    let model = json!({
        "One": "same-value", "Two": "xsame-value", "Three": "same-value",
        "Env": [{"Name": "Q", "Value": "same-value"}, {"Name": "R", "Value": "same-value"}, {"Name": "P", "Value": "same-value"}],
    });
    with_redactor(&[("same-value", A), ("same-value", B)], |redactor| {
        assert_eq!(
            redactor.value(&model, Some(&desired)),
            json!({
                "One": A, "Two": format!("x{B}"), "Three": "***",
                "Env": [{"Name": "Q", "Value": B}, {"Name": "R", "Value": "***"}, {"Name": "P", "Value": A}],
            })
        );
    });
}

#[test]
fn s7_models_hold_no_plaintext() {
    let desired = node(&json!({"Command": ["run", "--password", A], "Port": B, "Own": "hunter2-is-mine"}));
    let model = json!({
        "Command": ["run", "--password", "hunter2"], "Args": ["--password=hunter2"], "Port": 5432, "Size": 5432,
        "Own": "hunter2-is-mine", "Tags": {"hunter2": {"deep": [true, null, "hunter2"]}},
    });
    with_redactor(&[("hunter2", A), ("5432", B)], |redactor| {
        assert_eq!(
            redactor.value(&model, Some(&desired)),
            json!({
                "Command": ["run", "--password", A], "Args": ["--password=***"], "Port": B, "Size": "***",
                "Own": "***-is-mine", "Tags": {"***": {"deep": [true, null, "***"]}},
            })
        );
        assert!(redactor.finds_plaintext_in("a hunter2") && !redactor.finds_plaintext_in("a hunter"));
    });
}

#[test]
fn s22_one_field_of_a_secret_is_a_secret_too() {
    let database =
        r#"{"engine":"mysql","host":"db.internal","username":"admin","password":"hunter2","pin":123456}"#;
    let text = "mysql://admin:hunter2@db.internal 123456";
    with_redactor(&[(database, A)], |redactor| {
        assert_eq!(
            redactor.text(text),
            "mysql://admin:{{resolve:secretsmanager:a:SecretString:password::}}@db.internal \
                 {{resolve:secretsmanager:a:SecretString:pin::}}"
        );
    });
    // The reference names one field, so the others are not known.
    with_redactor(&[("hunter2", "{{resolve:secretsmanager:a:SecretString:password::}}")], |redactor| {
        assert!(redactor.finds_plaintext_in(text) && !redactor.finds_plaintext_in("123456"));
    });
}

#[test]
fn old_values_of_a_secret_are_recognized_in_their_place() {
    let desired = node(&json!({ "Password": format!("x{A}") }));
    with_redactor(&[("newest-one", A), ("older-one", A)], |redactor| {
        for value in ["xnewest-one", "xolder-one"] {
            let found = redactor.value(&json!({ "Password": value }), Some(&desired));
            assert_eq!(found, json!({ "Password": format!("x{A}") }));
        }
    });
}

proptest! {
    /// No plaintext of four characters or more remains, even if plaintexts overlap.
    #[test]
    fn no_plaintext_remains(
        plains in proptest::collection::vec("[ab\"]{4,7}", 1..4),
        around in proptest::collection::vec("[abc]{0,3}", 5),
    ) {
        let mut text = String::new();
        for (index, part) in around.iter().enumerate() {
            text.push_str(part);
            text.push_str(plains.get(index % plains.len()).map_or("", String::as_str));
        }
        let pairs: Vec<(&str, &str)> = plains.iter().map(|plain| (plain.as_str(), "TOKEN")).collect();
        with_redactor(&pairs, |redactor| {
            let value = redactor.value(&json!({ "k": text }), None)["k"].as_str().unwrap_or_default().to_owned();
            for plain in &plains {
                prop_assert!(!value.contains(plain.as_str()), "{} in {}", plain, value);
                prop_assert!(!redactor.text(&text).contains(plain.as_str()));
            }
            Ok(())
        })?;
    }
}
