//! This property test compares the rewrite with a reference implementation that is slow but simple.
//!
//! The rewrite replaces the old bucket `FROM` by `TO` in an expression, where the name may be spread over several
//! parts. The reference evaluates the expression first, and then replaces the name in the finished text. Both ways
//! must lead to the same text.

use proptest::prelude::*;
use serde_json::Map;

use super::*;
use crate::assets::testing::{FROM, TO, table};

/// Stands in a finished text for something that is not constant. It is a letter, because something unknown
/// counts as a part of a name.
const UNKNOWN: char = 'U';

const ACCOUNT: &str = "123456789012";

/// Returns the value of a parameter that the rewrite knows. `P` is a letter, which makes an adjacent name longer, and
/// `S` is a slash, which ends it.
fn constant(name: &str) -> Option<&'static str> {
    match name {
        "AWS::AccountId" => Some(ACCOUNT),
        "AWS::Region" => Some("eu-west-1"),
        "P" => Some("s"),
        "S" => Some("/"),
        _ => None,
    }
}

/// Evaluates an expression. A part that is not constant keeps its name, as in `U<Res.Arn>U`, so that two results can
/// be compared.
fn evaluate(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Object(fields) => match fields.iter().next() {
            Some((name, argument)) if name == "Fn::FindInMap" => {
                assert_eq!(argument, &json!(["M", "a", "b"]));
                ACCOUNT.to_owned()
            }
            Some((name, argument)) if name == "Ref" => look_up(argument.as_str().unwrap(), None),
            Some((name, argument)) if name == "Fn::GetAtt" => {
                format!(
                    "{UNKNOWN}<{}.{}>{UNKNOWN}",
                    argument[0].as_str().unwrap(),
                    argument[1].as_str().unwrap()
                )
            }
            Some((name, argument)) if name == "Fn::Join" => {
                let items = argument[1].as_array().unwrap().iter().map(evaluate).collect::<Vec<_>>();
                items.join(argument[0].as_str().unwrap())
            }
            Some((name, argument)) if name == "Fn::Sub" => {
                let (text, variables) = match argument {
                    Value::String(text) => (text.as_str(), None),
                    list => (list[0].as_str().unwrap(), list[1].as_object()),
                };
                let mut result = String::new();
                let mut rest = text;
                while let Some((before, after)) = rest.split_once("${") {
                    result.push_str(before);
                    let (name, after) = after.split_once('}').unwrap();
                    match name.strip_prefix('!') {
                        Some(literal) => result.extend(["${", literal, "}"]),
                        None => result.push_str(&look_up(name, variables)),
                    }
                    rest = after;
                }
                result + rest
            }
            other => panic!("{other:?}"),
        },
        other => panic!("{other}"),
    }
}

fn look_up(name: &str, variables: Option<&Map<String, Value>>) -> String {
    if let Some(value) = variables.and_then(|variables| variables.get(name)) {
        return evaluate(value);
    }
    constant(name).map_or_else(|| format!("{UNKNOWN}<{name}>{UNKNOWN}"), str::to_owned)
}

/// Replaces `FROM` in a finished text wherever it is a complete name, and not a part of a longer one such as `my-FROM`
/// or `FROM.backup`. This restates the rules of `matching` for the characters that the generators below produce.
fn redirect_text(text: &str) -> String {
    let mut result = String::new();
    let mut rest = text;
    while let Some(name_start) = rest.find(FROM) {
        result.push_str(&rest[..name_start]);
        let after_name = &rest[name_start + FROM.len()..];
        let may_begin =
            result.chars().next_back().is_none_or(|c| !c.is_ascii_alphanumeric() && !"-_.".contains(c));
        let may_end = match after_name.chars().next() {
            None => true,
            Some('.') => {
                let after_dot = &after_name[1..];
                after_dot.is_empty() || after_dot.starts_with([' ', '"']) || after_dot.starts_with("s3.")
            }
            Some(c) => !c.is_ascii_alphanumeric() && !"-_".contains(c),
        };
        result.push_str(if may_begin && may_end { TO } else { FROM });
        rest = after_name;
    }
    result + rest
}

/// Generates the old name, fragments that may join to form it, and characters that may or may not end a name.
fn text() -> impl Strategy<Value = String> {
    prop_oneof![
        6 => Just(FROM.to_owned()),
        2 => Just("cdk-hnb659fds-assets-".to_owned()),
        2 => Just("-eu-west-1".to_owned()),
        1 => Just("123456789012".to_owned()),
        1 => Just("cdk-hnb659fds-as".to_owned()),
        1 => Just("sets-123456789012-eu-west-1".to_owned()),
        4 => "[-_a.:, \"/]{0,2}",
        1 => Just(".s3.".to_owned()),
    ]
}

/// Generates the text of a `Fn::Sub`. `V` and `W` are the variables that `expression` defines in the list form of the
/// call. Elsewhere they are unknown, like `Other`.
fn sub_text() -> impl Strategy<Value = String> {
    let variable = prop_oneof![
        Just("${AWS::AccountId}"),
        Just("${AWS::Region}"),
        Just("${P}"),
        Just("${S}"),
        Just("${V}"),
        Just("${W}"),
        Just("${Other}"),
        Just("${Res.Arn}"),
        Just("${!Literal}"),
    ];
    proptest::collection::vec(prop_oneof![3 => text(), 2 => variable.prop_map(str::to_owned)], 0..5)
        .prop_map(|parts| parts.concat())
}

fn expression() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        4 => text().prop_map(Value::String),
        2 => prop_oneof![Just("AWS::AccountId"), Just("AWS::Region"), Just("P"), Just("S"), Just("Other")]
            .prop_map(|name| json!({ "Ref": name })),
        1 => Just(json!({ "Fn::GetAtt": ["Res", "Name"] })),
        1 => Just(json!({ "Fn::FindInMap": ["M", "a", "b"] })),
        2 => sub_text().prop_map(|text| json!({ "Fn::Sub": text })),
    ];
    leaf.prop_recursive(3, 24, 5, |inner| {
        let delimiter = prop_oneof![3 => Just(""), 1 => Just("-"), 1 => Just("/"), 1 => Just(",")];
        prop_oneof![
            3 => (delimiter, proptest::collection::vec(inner.clone(), 0..5))
                .prop_map(|(delimiter, items)| json!({ "Fn::Join": [delimiter, items] })),
            1 => (sub_text(), inner.clone(), inner)
                .prop_map(|(text, v, w)| json!({ "Fn::Sub": [text, { "V": v, "W": w }] })),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4000, ..ProptestConfig::default() })]

    #[test]
    fn a_rewritten_expression_evaluates_to_the_redirected_text(tree in expression()) {
        let mut table = table();
        table.forget_keys();
        let names = ["AWS::AccountId", "AWS::Region", "P", "S"];
        let values = names.map(|name| (name.to_owned(), constant(name).unwrap().to_owned())).into();
        let mut template = json!({
            "Mappings": { "M": { "a": { "b": ACCOUNT } } },
            "Resources": { "R": { "Properties": { "P": tree } } },
        });
        let done = table.rewrite(&mut template, &Constants { values });
        let after = &template["Resources"]["R"]["Properties"]["P"];
        let expected = redirect_text(&evaluate(&tree));
        prop_assert_eq!(&evaluate(after), &expected);
        // An expression without a redirection stays as it was written.
        prop_assert!(done.changed > 0 || *after == tree);
        // The audit finds nothing in the finished text.
        prop_assert_eq!(table.audit(&json!(expected)), []);
    }
}
