use proptest::prelude::*;
use serde_json::{Value, json};

use super::parameters::parse_parameters;
use super::*;
use crate::template::cloudformation_only::APPLICATION;
use crate::template::{Lookups, ParameterSources};

const STACK: (&str, &str) = ("cdkd-macros-1", "arn:aws:cloudformation:eu-west-1:1:stack/cdkd-macros-1/2");

fn expansion(template: &Value) -> Result<Expansion> {
    let template = template.to_string().into_bytes();
    let bound = bind_parameters(&template, "Web", &ParameterSources::default(), &Lookups::default())?;
    Expansion::new(&template, "Web", &bound)
}

fn finished(expansion: &Expansion, processed: &Value) -> Result<Value> {
    Ok(serde_json::from_slice(&expansion.finish(&processed.to_string(), STACK.0, STACK.1)?).unwrap())
}

fn with_secrets() -> Value {
    json!({
        "Transform": "Own",
        "Parameters": {
            "Stage": { "Type": "String", "Default": "live", "AllowedValues": ["live"] },
            "Token": { "Type": "String", "NoEcho": true, "Default": "{{resolve:secretsmanager:token}}" },
            "Keys": { "Type": "CommaDelimitedList", "Default": "{{resolve:secretsmanager:key}}" },
            "BootstrapVersion": { "Type": "AWS::SSM::Parameter::Value<String>", "Default": "/version" },
        },
        "Rules": { "Version": { "Assertions": [{ "Assert": { "Fn::Equals": [{ "Ref": "BootstrapVersion" }, "6"] } }] } },
        "Resources": {},
    })
}

#[test]
fn a_list_from_the_parameter_store_is_a_list_for_macros() {
    let mut template = with_secrets();
    template["Parameters"]["Subnets"] =
        json!({ "Type": "AWS::SSM::Parameter::Value<List<String>>", "Default": "/subnets" });

    let request = expansion(&template).unwrap().template;
    assert_eq!(request["Parameters"]["Subnets"], json!({ "Type": "CommaDelimitedList" }));
}

#[test]
fn t8_only_what_cdkd_cannot_expand_goes_to_cloudformation() {
    let of = |type_name: &str| json!({ "It": { "Type": type_name } });
    let function = of("AWS::Serverless::Function");
    let table = [
        (json!([LANGUAGE_EXTENSIONS, "AWS::SecretsManager-2024-09-16"]), of("AWS::SQS::Queue"), ""),
        (json!(SAM), of(APPLICATION), ""),
        (json!([LANGUAGE_EXTENSIONS, SAM]), function.clone(), SAM),
        (json!(["AWS::CodeDeployBlueGreen", SAM]), function, ""),
        (
            json!([LANGUAGE_EXTENSIONS, SAM]),
            json!({ "Fn::ForEach::All": ["N", ["A"], of("AWS::Serverless::Api")] }),
            SAM,
        ),
        (json!({ "Name": "Own" }), of("AWS::SQS::Queue"), "Own"),
        (
            json!([]),
            json!({ "It": { "Properties": { "Name": { FN_TRANSFORM: [{ "Name": "Upper" }] } } } }),
            "Upper",
        ),
    ];
    for (transform, resources, expected) in table {
        let template = json!({ "Transform": transform, "Resources": resources }).to_string();
        assert_eq!(Vec::from_iter(needed(template.as_bytes())).join(" "), expected, "{template}");
    }
}

#[test]
fn cloudformation_gets_real_parameters_but_no_secret_and_no_reference_to_one() {
    let expansion = expansion(&with_secrets()).unwrap();
    assert_eq!(expansion.parameters["Stage"], "live");
    let sent = json!([expansion.template, expansion.parameters]).to_string();
    assert!(!sent.contains("secretsmanager") && !sent.contains("SSM") && !sent.contains("Rules"), "{sent}");
}

#[test]
fn a_stand_in_that_a_macro_has_copied_is_a_reference_again() {
    let original = with_secrets();
    let expansion = expansion(&with_secrets()).unwrap();
    let [token, keys] = ["Token", "Keys"].map(|name| &expansion.parameters[name]);
    let copies = json!([token, format!("Bearer {token}"), { "Fn::Sub": format!("a{token}") }, [keys], STACK.0, STACK.1]);
    let found = finished(&expansion, &json!({ "Resources": copies })).unwrap();
    let expected = json!([
        { "Ref": "Token" }, { "Fn::Join": ["", ["Bearer ", { "Ref": "Token" }]] }, { "Fn::Sub": "a${Token}" }, { "Ref": "Keys" },
        { "Ref": "AWS::StackName" }, { "Ref": "AWS::StackId" },
    ]);
    assert_eq!(
        found,
        json!({ "Resources": expected, "Parameters": original["Parameters"], "Rules": original["Rules"] })
    );

    for used in [json!({ format!("Alias{token}"): {} }), json!([token.to_uppercase()])] {
        let error = finished(&expansion, &json!({ "Resources": used })).unwrap_err();
        assert!(error.message().contains("needs the value of `Token`"), "{error}");
    }
    let mut template = original;
    template["Resources"] =
        json!({ FN_TRANSFORM: { "Name": "Encode", "Parameters": { "Text": { "Ref": "Token" } } } });
    assert_eq!(self::expansion(&template).unwrap_err().code(), Code::UnsupportedIntrinsic);
}

#[test]
fn what_rotates_secrets_stays_for_its_single_resource_stack() {
    let transform = json!([SAM, "AWS::SecretsManager-2024-09-16"]);
    let application =
        json!({ "Type": APPLICATION, "Properties": { "Location": { "ApplicationId": "arn" } } });
    let resources = json!({ "Rotation": application, "Table": { "Type": "AWS::Serverless::SimpleTable" } });
    let expansion = expansion(&json!({ "Transform": transform, "Resources": resources })).unwrap();
    assert_eq!(expansion.template["Transform"], json!([SAM]));
    let mut processed = json!({ "Resources": expansion.template["Resources"] });
    assert_ne!(processed["Resources"]["Rotation"]["Type"], APPLICATION);
    processed["Resources"]["Table"]["Type"] = json!("AWS::DynamoDB::Table");
    let found = finished(&expansion, &processed).unwrap();
    assert_eq!((&found["Transform"], &found["Resources"]["Rotation"]), (&transform, &application));
}

#[test]
fn only_the_macros_of_the_user_run_again_for_the_same_template() {
    for (transform, is_shared) in [(json!([SAM]), true), (json!(["Own", SAM]), false)] {
        let expansion = expansion(&json!({ "Transform": transform, "Globals": {} })).unwrap();
        assert_eq!(expansion.digest("first") == expansion.digest("second"), is_shared);
    }
}

proptest! {
    #[test]
    fn texts_come_back_as_they_were(key in ".{0,8}", text in "(.|\\{\\{resolve:ssm:/a\\}\\}){0,8}") {
        let metadata = json!({ key: text });
        let expansion = expansion(&json!({ "Transform": "Own", "Metadata": metadata })).unwrap();
        let sent = expansion.template.to_string();
        prop_assert!(sent.is_ascii() && !sent.contains("{{resolve:"), "{}", sent);
        prop_assert_eq!(finished(&expansion, &expansion.template).unwrap(), json!({ "Metadata": metadata }));
    }
}

#[test]
fn a_macro_may_change_the_case_of_any_letter_but_not_of_a_dynamic_reference() {
    let changed = |text: &str, change: fn(&str) -> String| {
        let expansion =
            expansion(&json!({ "Transform": "Own", "Description": text, "Resources": {} })).unwrap();
        let description = change(expansion.template["Description"].as_str().unwrap());
        finished(&expansion, &json!({ "Description": description, "Resources": {} }))
            .map(|template| template["Description"].clone())
    };
    for change in [str::to_uppercase, str::to_lowercase, str::to_owned] {
        assert_eq!(changed("Äußere Tür", change).unwrap(), change("Äußere Tür"));
    }
    for change in [str::to_uppercase, str::to_lowercase] {
        assert_eq!(changed("{{resolve:ssm:/p}}", change).unwrap_err().code(), Code::UnsupportedIntrinsic);
    }
}

#[test]
fn what_takes_a_stand_in_apart_is_hidden_until_the_macros_have_run() {
    let mut template = with_secrets();
    let part = json!({ "Fn::Select": [5, { "Fn::Split": [":", { "Ref": "Token" }] }] });
    let by_stack = json!({ "Fn::FindInMap": ["Sizes", { "Ref": "AWS::StackName" }, "Memory"] });
    let known = json!({ "Fn::FindInMap": ["Sizes", { "Ref": "Stage" }, "Memory"] });
    template["Resources"] = json!([part, { "Fn::Select": [1, { "Ref": "Keys" }] }, by_stack, known, part]);
    let expansion = expansion(&template).unwrap();
    let sent = &expansion.template["Resources"];
    assert_eq!((sent.to_string().matches("Fn::").count(), &sent[3], &sent[0]), (1, &known, &sent[4]));
    let found = finished(&expansion, &expansion.template).unwrap();
    assert_eq!(
        (&found["Resources"], &found["Parameters"]),
        (&template["Resources"], &template["Parameters"])
    );

    let name = sent[0]["Ref"].as_str().unwrap();
    let copies = json!([expansion.parameters[name], { "Fn::Sub": format!("a${{{name}}}") }]);
    let found = finished(&expansion, &json!({ "Resources": copies })).unwrap();
    assert_eq!(found["Resources"], json!([part, { "Fn::Sub": [format!("a${{{name}}}"), { name: part }] }]));
}

#[test]
fn long_texts_outside_ascii_stay_within_the_limits() {
    let text = "説".repeat(300);
    let template = json!({
        "Transform": "Own", "Description": text, "Outputs": { "Url": { "Description": text, "Value": { "Ref": "Note" } } },
        "Parameters": { "Note": { "Type": "String", "Default": text } },
    });
    let expansion = expansion(&template).unwrap();
    assert!(json!([expansion.template, expansion.parameters]).to_string().len() < 1024);
    let found = finished(&expansion, &expansion.template).unwrap();
    assert_eq!((&found["Description"], &found["Outputs"]), (&template["Description"], &template["Outputs"]));
}

#[test]
fn a_macro_gets_the_real_name_of_the_stack_and_not_its_id() {
    let with_argument = |text: Value| {
        expansion(
            &json!({ "Resources": { FN_TRANSFORM: { "Name": "Lower", "Parameters": { "Text": text } } } }),
        )
    };
    let sent =
        |text| with_argument(text).unwrap().template["Resources"][FN_TRANSFORM]["Parameters"]["Text"].take();
    assert_eq!(sent(json!({ "Ref": "AWS::StackName" })), "Web");
    assert_eq!(sent(json!({ "Fn::Sub": "${AWS::StackName}-a" })), json!({ "Fn::Sub": "Web-a" }));
    assert_eq!(
        with_argument(json!({ "Ref": "AWS::StackId" })).unwrap_err().code(),
        Code::UnsupportedIntrinsic
    );
}

#[test]
fn a_result_may_change_with_each_run_but_not_with_the_stand_ins() {
    let expansion = expansion(&with_secrets()).unwrap();
    assert_ne!(
        expansion.with_other_placeholders().unwrap().parameters["Token"],
        expansion.parameters["Token"]
    );
    let check = |results: [Value; 3]| {
        let [result, repeated, other] = results.map(|result| result.to_string().into_bytes());
        expansion.check_independence(&result, &repeated, &other)
    };
    check([1, 2, 3].map(|time| json!({ "Time": time, format!("Id{time}"): {} }))).unwrap();
    let error =
        check([(1, 11), (2, 11), (3, 16)].map(|(time, length)| json!({ "A": [time, length] }))).unwrap_err();
    assert!(error.message().contains("computes `A.1`"), "{error}");
    check([json!({}), json!({}), json!({ "More": {} })]).unwrap_err();
    check([json!({ "Id1": {} }), json!({ "Id2": {} }), json!({ "Id3": {}, "More": {} })]).unwrap_err();
    check(["small-1f", "small-2e", "large-3d"].map(Value::from)).unwrap_err();
    check(["small-face1", "small-face2", "small-3"].map(Value::from)).unwrap();
}

#[test]
fn the_second_stand_ins_show_what_a_macro_has_computed() {
    let first = expansion(&with_secrets()).unwrap();
    let second = first.with_other_placeholders().unwrap();
    let result = |expansion: &Expansion, name: &str, change: fn(&str) -> Value| {
        finished(expansion, &json!({ "Resources": [change(&expansion.parameters[name])] })).unwrap()
    };
    let computations: [fn(&str) -> Value; 3] = [
        |text| json!(text.rsplit(':').next()),
        |text| json!(text.replace('-', "_")),
        |text| json!(text.chars().take(32).collect::<String>()),
    ];
    for change in computations {
        assert_ne!(result(&first, "Token", change), result(&second, "Token", change));
    }
    let copy = |text: &str| text.split(',').collect::<Value>();
    assert_eq!(result(&first, "Keys", copy), result(&second, "Keys", copy));
    assert_eq!(second.parameters["Keys"].split(',').count(), 2);

    let first = expansion(&json!({ "Transform": "Own", "Description": "Größe {{resolve:ssm:/a}}" })).unwrap();
    let second = first.with_other_placeholders().unwrap();
    assert_ne!(first.template, second.template);
    assert_eq!(finished(&first, &first.template).unwrap(), finished(&second, &second.template).unwrap());
    assert!(
        expansion(&json!({ "Transform": "Own", "Description": "plain" }))
            .unwrap()
            .with_other_placeholders()
            .is_none()
    );
}

#[test]
fn real_values_confirm_a_macro_that_copies_them_and_never_include_a_secret() {
    let mut document = with_secrets();
    document["Parameters"]["Zones"] = json!({ "Type": "CommaDelimitedList", "Default": "a,b" });
    let text = document.to_string().into_bytes();
    let expansion = Expansion::new(&text, "Web", &BoundParameters::default()).unwrap();
    let expansion: Expansion = serde_json::from_value(json!(expansion)).unwrap();

    let lookups = Lookups::default();
    let bound = bind_parameters(&text, "Web", &ParameterSources::default(), &lookups).unwrap();
    let template = parse_parameters(parse_document(&text).unwrap(), "Web").unwrap();
    let conditions = indexmap::IndexMap::new();
    let pseudo = crate::template::testing::pseudo();
    let scope = crate::template::Scope::before_deploy(&template, &bound, &conditions, &pseudo, &lookups);
    let confirmation = expansion.confirmation(&scope, MacroCheck::AllValues).unwrap();
    assert!(expansion.confirmation(&scope, MacroCheck::Nothing).is_none());
    let real = &confirmation.with_values.parameters;
    assert_eq!([&real["Stage"], &real["Zones"]], ["live", "a,b"]);
    assert!(!json!(real).to_string().contains("secretsmanager"));

    let check = |run_macro: fn(&BTreeMap<String, String>) -> Value| {
        let from_placeholders = run_macro(&expansion.parameters).to_string().into_bytes();
        confirmation.check(&from_placeholders, &from_placeholders, run_macro(real).to_string().as_bytes())
    };
    check(|given| json!([format!("a-{}", given["Stage"]), given["Zones"].split(',').collect::<Value>()]))
        .unwrap();
    let error = check(|given| json!({ "IsLarge": given["Stage"] == "live" })).unwrap_err();
    assert!(error.message().contains("decides `IsLarge`"), "{error}");
}
