use super::*;
use crate::template::testing::template;
use crate::value::Reason;

fn sources(run: &Value, manifest: &Value, previous: &Value) -> ParameterSources {
    let map = |value: &Value| value.as_object().cloned().unwrap_or_default().into_iter().collect();
    ParameterSources {
        run: map(run),
        manifest: map(manifest),
        previous: map(previous),
        ..ParameterSources::default()
    }
}

fn parameter(declaration: &Value) -> Template {
    template(json!({ "Parameters": { "P": declaration } }))
}

#[test]
fn t15_the_run_counts_before_the_manifest_the_record_and_the_default() {
    let template = parameter(&json!({"Type": "String", "Default": "d"}));
    let none = json!({});
    let table = [
        (json!({"P": "r"}), json!({"P": "m"}), json!({"P": "p"}), "r", ParameterOrigin::Run),
        (none.clone(), json!({"P": "m"}), json!({"P": "p"}), "m", ParameterOrigin::Manifest),
        (none.clone(), none.clone(), json!({"P": "p", "Former": 1}), "p", ParameterOrigin::Previous),
        (none.clone(), none.clone(), none.clone(), "d", ParameterOrigin::Default),
    ];
    for (run, manifest, previous, value, source) in table {
        let bound = bind(&template, &sources(&run, &manifest, &previous)).unwrap();
        assert_eq!((bound.values["P"].as_plain(), bound.sources["P"]), (Some(value), source));
    }
}

#[test]
fn t15_unknown_names_are_refused() {
    let template = parameter(&json!({"Type": "String", "Default": "d"}));
    for sources in [
        sources(&json!({"PP": "x", "P": "y"}), &json!({}), &json!({})),
        sources(&json!({}), &json!({"PP": "x"}), &json!({})),
    ] {
        let error = bind(&template, &sources).unwrap_err();
        assert_eq!(error.code(), Code::UnknownParameter);
        assert_eq!(error.message(), "the template declares no parameter `PP`");
        assert_eq!(error.hint_text(), Some("did you mean `P`?"));
    }
}

#[test]
fn t6_an_unbound_required_parameter_is_an_error() {
    for type_name in ["String", "AWS::SSM::Parameter::Value<String>"] {
        let template = parameter(&json!({"Type": type_name}));
        let error = bind(&template, &ParameterSources::default()).unwrap_err();
        assert_eq!(error.code(), Code::MissingParameter);
        assert_eq!(error.template_location().unwrap().path, ["Parameters", "P"]);
    }
}

#[test]
fn t9_values_by_type() {
    let table = [
        (json!({"Type": "Number"}), json!(1.50), Ok(json!("1.5"))),
        (json!({"Type": "Number"}), json!("7"), Ok(json!("7"))),
        (json!({"Type": "String"}), json!(true), Ok(json!("true"))),
        (json!({"Type": "CommaDelimitedList"}), json!("a, b ,c"), Ok(json!(["a", "b", "c"]))),
        (json!({"Type": "CommaDelimitedList"}), json!(["a,b", 1]), Ok(json!(["a,b", "1"]))),
        (json!({"Type": "CommaDelimitedList"}), json!(""), Ok(json!([""]))),
        (json!({"Type": "List<AWS::EC2::Subnet::Id>"}), json!("s-1,s-2"), Ok(json!(["s-1", "s-2"]))),
        (json!({"Type": "List<Number>"}), json!("1,2"), Ok(json!(["1", "2"]))),
        (json!({"Type": "List<Number>"}), json!("1,x"), Err("parameter `P` must be a number")),
        (json!({"Type": "String"}), json!(["a"]), Err("parameter `P` must be a string, not a list")),
        (json!({"Type": "String"}), json!(null), Err("parameter `P` must be a string, not null")),
        (
            json!({"Type": "String"}),
            json!("{{resolve:secretsmanager:{{resolve:ssm:/name}}}}"),
            Err("parameter `P` has a dynamic reference inside another"),
        ),
        (
            json!({"Type": "String"}),
            json!("{{resolve:secretsmanager:a}}:{{resolve:secretsmanager:b}}"),
            Ok(json!("{{resolve:secretsmanager:a}}:{{resolve:secretsmanager:b}}")),
        ),
        (
            json!({"Type": "CommaDelimitedList", "AllowedValues": ["a"]}),
            json!("a,b"),
            Err("parameter `P` must be one of `a`"),
        ),
    ];
    for (declaration, value, expected) in table {
        let run = sources(&json!({ "P": value }), &json!({}), &json!({}));
        let result = bind(&parameter(&declaration), &run);
        match (result, expected) {
            (Ok(bound), Ok(expected)) => assert_eq!(bound.values["P"].stored().unwrap(), expected),
            (Err(error), Err(message)) => {
                assert_eq!((error.code(), error.message()), (Code::InvalidParameter, message));
            }
            (result, _) => panic!("{declaration} {value}: {result:?}"),
        }
    }
}

#[test]
fn s17_a_literal_for_a_noecho_parameter_is_refused() {
    let secret = json!({"Type": "String", "NoEcho": true});
    let with_default = |default: &str| json!({"Type": "String", "NoEcho": "true", "Default": default});
    let list = json!({"Type": "CommaDelimitedList", "NoEcho": true});
    let token = "{{resolve:ssm:/db}}";
    let table = [
        (secret.clone(), json!({"P": "hunter2"}), false),
        (secret.clone(), json!({"P": format!("hunter2{token}")}), false),
        (secret.clone(), json!({"P": token}), true),
        (secret.clone(), json!({"P": ""}), true),
        (with_default("hunter2"), json!({}), false),
        (with_default("hunter2"), json!({"P": token}), false),
        (with_default(""), json!({}), true),
        (with_default(token), json!({}), true),
        (list.clone(), json!({"P": format!("{token},hunter2")}), false),
        (list, json!({"P": format!("{token},{token}")}), true),
    ];
    for (declaration, run, accepted) in table {
        match bind(&parameter(&declaration), &sources(&run, &json!({}), &json!({}))) {
            Ok(bound) => {
                assert!(accepted, "{declaration} {run}");
                assert_eq!(bound.no_echo, ["P"]);
                assert!(bound.values["P"].stored().is_ok());
            }
            Err(error) => {
                assert!(!accepted, "{declaration} {run}: {error}");
                assert_eq!(error.code(), Code::PlaintextSecretError);
                let cause = error.cause().to_string();
                assert!(!cause.contains("hunter2"), "{cause}");
                assert!(cause.contains("`P`") && cause.contains("rotate"), "{cause}");
            }
        }
    }
    let bound = bind(&parameter(&secret), &sources(&json!({ "P": token }), &json!({}), &json!({}))).unwrap();
    assert_eq!(bound.values["P"].secrets()[0].token, token);
    assert_eq!(bound.stored()["P"], token);
}

#[test]
fn s13_a_parent_passes_a_secret_as_it_is() {
    let secret = Node::Text(dynamic_reference::pieces("{{resolve:secretsmanager:db}}"));
    let pending = Node::Unknown(Reason::Other("known later".into()));
    let table = [
        ("NoEcho", secret.clone(), true),
        ("NoEcho", pending.clone(), true),
        ("NoEcho", Node::text("{{resolve:secretsmanager:db}}"), false),
        ("Description", Node::text("{{resolve:secretsmanager:db}}"), true),
    ];
    for (attribute, node, accepted) in table {
        let declaration = json!({"Type": "String", attribute: "true"});
        let passed = ParameterSources {
            passed: IndexMap::from([("P".to_owned(), node.clone())]),
            ..ParameterSources::default()
        };
        let result = bind(&parameter(&declaration), &passed);
        assert_eq!(result.is_ok(), accepted, "{attribute} {node:?}");
        if let Ok(bound) = result {
            assert_eq!(bound.values["P"].secrets().len(), node.secrets().len());
            assert_eq!(bound.sources["P"], ParameterOrigin::Passed);
        }
    }
}

#[test]
fn s23_a_list_that_a_parent_passes_keeps_its_secrets() {
    let text = dynamic_reference::pieces("a, {{resolve:secretsmanager:s}} ,x{{resolve:secretsmanager:t}}");
    let passed = ParameterSources {
        passed: IndexMap::from([("P".to_owned(), Node::Text(text))]),
        ..ParameterSources::default()
    };
    let bound = bind(&parameter(&json!({"Type": "CommaDelimitedList"})), &passed).unwrap();
    let Node::List(items) = &bound.values["P"] else { panic!("a list") };
    assert_eq!(items.iter().map(|item| item.secrets().len()).collect::<Vec<_>>(), [0, 1, 1]);
    let stored = json!(["a", "{{resolve:secretsmanager:s}}", "x{{resolve:secretsmanager:t}}"]);
    assert_eq!(bound.stored()["P"], stored);
}

#[test]
fn the_constraint_description_becomes_the_hint() {
    let declaration = json!({"Type": "String", "Default": "ab", "AllowedPattern": "[0-9]+",
        "ConstraintDescription": "digits only"});
    let error = bind(&parameter(&declaration), &ParameterSources::default()).unwrap_err();
    assert_eq!(error.hint_text(), Some("digits only"));
}

#[test]
fn a_pattern_is_matched_as_in_java() {
    for (pattern, valid, invalid) in [
        ("(?!aws).*", "jobs", "aws-jobs"),
        (r"^(?=.*\d)[\w-.]{2,}(?<!-)$", "a-1.", "é1"),
        (r"(\p{Alpha})\1\S++", "aa!", "ab!"),
        (r"(?i)\Qa.b\E\p{L}\<", "A.Bé<", "axbé<"),
        (r"[^\s\\d]+\/", "a1/", "d/"),
    ] {
        let accepts = |value: &str| {
            let declaration = json!({"Type": "String", "Default": value, "AllowedPattern": pattern});
            bind(&parameter(&declaration), &ParameterSources::default()).is_ok()
        };
        assert!(accepts(valid) && !accepts(invalid), "{pattern}");
    }
    let unreadable = json!({"Type": "String", "Default": "a", "AllowedPattern": "[a"});
    assert!(
        bind(&parameter(&unreadable), &ParameterSources::default())
            .unwrap_err()
            .message()
            .contains("cannot be checked")
    );
}

#[test]
fn a13_binding_does_not_look_up_a_parameter_of_an_ssm_type() {
    let template = parameter(&json!({"Type": "AWS::SSM::Parameter::Value<String>", "Default": "/cdk/v"}));
    let bound = bind(&template, &ParameterSources::default()).unwrap();
    assert!(bound.values.is_empty());
}

#[test]
fn bound_parameters_can_be_read_back_from_a_plan() {
    let template = template(json!({"Parameters": {
        "A": {"Type": "String", "NoEcho": true, "Default": "{{resolve:ssm-secure:x}}"},
        "B": {"Type": "CommaDelimitedList", "Default": "a,b"},
    }}));
    let bound = bind(&template, &ParameterSources::default()).unwrap();
    let document = json!(bound);
    assert_eq!(serde_json::from_value::<BoundParameters>(document.clone()).unwrap(), bound);
    for field in ["values", "sources", "fetched", "noEcho"] {
        let mut without = document.clone();
        without[field].take();
        serde_json::from_value::<BoundParameters>(without).unwrap_err();
    }
}
