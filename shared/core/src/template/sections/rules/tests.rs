use super::*;
use crate::template::testing::{pseudo, template};
use crate::template::{Lookup, LookupResult, Lookups, ParameterSources, bind};
use serde_json::json;

fn errors(rules: &Value) -> Vec<(String, String)> {
    let template = template(json!({
        "Parameters": {
            "Env": {"Type": "String", "Default": "dev"},
            "Zones": {"Type": "CommaDelimitedList", "Default": "a,b"},
            "Password": {"Type": "String", "NoEcho": true, "Default": "{{resolve:secretsmanager:db}}"},
            "BootstrapVersion": {"Type": "AWS::SSM::Parameter::Value<String>", "Default": "/cdk/version"},
        },
        "Rules": rules,
    }));
    let bound = bind(&template, &ParameterSources::default()).unwrap();
    let found = check(&template, &bound, &pseudo(), &Lookups::default());
    found.iter().map(|error| (error.code().name().to_owned(), error.message().to_owned())).collect()
}

fn is_condition_met(assert: &Value) -> Result<bool, String> {
    let found = errors(&json!({"R": {"Assertions": [{"Assert": assert}]}}));
    match found.first() {
        None => Ok(true),
        Some((code, _)) if code == "RuleViolation" => Ok(false),
        Some((code, _)) => Err(code.clone()),
    }
}

#[test]
fn assertions_are_true_false_or_malformed() {
    let env = json!({"Ref": "Env"});
    let zones = json!({"Ref": "Zones"});
    let wrong = |code: &str| Err(code.to_owned());
    let table = [
        (json!({"Fn::Equals": [env, "dev"]}), Ok(true)),
        (json!({"Fn::Equals": [env, "prod"]}), Ok(false)),
        (json!({"Fn::Not": [{"Fn::Equals": [env, "prod"]}]}), Ok(true)),
        (json!({"Fn::Contains": [["dev", "test"], env]}), Ok(true)),
        (json!({"Fn::Contains": [["test"], env]}), Ok(false)),
        (json!({"Fn::Contains": [zones, "b"]}), Ok(true)),
        (json!({"Fn::EachMemberEquals": [["dev", "dev"], env]}), Ok(true)),
        (json!({"Fn::EachMemberEquals": [zones, "a"]}), Ok(false)),
        (json!({"Fn::EachMemberIn": [zones, ["a", "b", "c"]]}), Ok(true)),
        (json!({"Fn::EachMemberIn": [zones, ["a"]]}), Ok(false)),
        (json!({"Fn::And": [{"Fn::Equals": [env, "dev"]}, {"Fn::Equals": [env, "x"]}]}), Ok(false)),
        (json!({"Fn::Or": [{"Fn::Equals": [env, "dev"]}, {"Fn::Equals": [env, "x"]}]}), Ok(true)),
        (json!({"Fn::Equals": [{"Ref": "AWS::Region"}, "eu-west-1"]}), Ok(true)),
        // An assertion about a secret or about a parameter that only rules use is skipped (requirements S17,
        // A13).
        (json!({"Fn::Equals": [{"Ref": "Password"}, "x"]}), Ok(true)),
        (json!({"Fn::Not": [{"Fn::Contains": [["1", "2"], {"Ref": "BootstrapVersion"}]}]}), Ok(true)),
        // One false part decides an `Fn::And` with unknown parts.
        (
            json!({"Fn::And": [{"Fn::Equals": [{"Ref": "Password"}, "x"]}, {"Fn::Equals": [env, "x"]}]}),
            Ok(false),
        ),
        (json!({"Fn::Equals": [env]}), wrong("InvalidIntrinsic")),
        (json!({"Fn::Contains": [env, "dev"]}), wrong("InvalidIntrinsic")),
        (json!({"Fn::Equals": [null, "dev"]}), wrong("InvalidIntrinsic")),
        (json!({"Fn::RefAll": "AWS::EC2::VPC::Id"}), wrong("InvalidIntrinsic")),
        (json!({"Fn::ContainsX": [1, 2]}), wrong("UnsupportedIntrinsic")),
        (json!({"Fn::Equals": [{"Ref": "Enw"}, "dev"]}), wrong("UnresolvedReference")),
        (json!("dev"), wrong("InvalidIntrinsic")),
    ];
    for (assert, expected) in table {
        assert_eq!(is_condition_met(&assert), expected, "{assert}");
    }
}

/// Checks an assertion in an account with two VPCs and a subnet in each. The parameter `Vpc` is the first
/// VPC, and `Subnets` are both subnets. Returns the result and the lookups that were needed.
fn check_with_account(assert: &Value) -> (Result<bool, String>, Vec<Lookup>) {
    let vpc = "AWS::EC2::VPC::Id";
    let template = template(json!({
        "Parameters": {
            "Vpc": {"Type": vpc, "Default": "vpc-1"},
            "Subnets": {"Type": "List<AWS::EC2::Subnet::Id>", "Default": "subnet-a,subnet-b"},
            "Group": {"Type": "AWS::EC2::SecurityGroup::Id", "Default": "sg-1"},
            "Env": {"Type": "String", "Default": "dev"},
        },
        "Rules": {"R": {"Assertions": [{ "Assert": assert }]}},
    }));
    let bound = bind(&template, &ParameterSources::default()).unwrap();
    let lookups = Lookups::default();
    let unanswered = check(&template, &bound, &pseudo(), &lookups);
    let asked = lookups.take_unanswered();
    if let Some(error) = unanswered.first() {
        return (Err(error.code().name().to_owned()), asked.into_iter().collect());
    }
    lookups.extend(asked.iter().map(|lookup| {
        let found: &[&str] = match lookup {
            Lookup::All(_) => &["vpc-1", "vpc-2"],
            Lookup::Attribute { value, attribute, .. } => match (value.as_str(), attribute.as_str()) {
                ("vpc-1", "Tags.Department") => &["IT"],
                ("vpc-1", "DefaultSecurityGroup") => &["sg-1"],
                ("subnet-a", "VpcId") => &["vpc-1"],
                ("subnet-b", "VpcId") => &["vpc-2"],
                ("subnet-a", "AvailabilityZone") => &["eu-west-1a"],
                ("subnet-b", "AvailabilityZone") => &["eu-west-1b"],
                _ => &[],
            },
            other => panic!("{other:?}"),
        };
        (lookup.clone(), LookupResult::List(found.iter().map(|text| (*text).to_owned()).collect()))
    }));
    let found = check(&template, &bound, &pseudo(), &lookups);
    assert!(lookups.take_unanswered().is_empty());
    (Ok(found.is_empty()), asked.into_iter().collect())
}

#[test]
fn rules_use_values_of_the_account() {
    let vpc = "AWS::EC2::VPC::Id";
    let all = json!({"Fn::RefAll": vpc});
    let of = |name: &str, attribute: &str| json!({"Fn::ValueOf": [name, attribute]});
    let of_all = |name: &str, attribute: &str| json!({"Fn::ValueOfAll": [name, attribute]});
    let table = [
        // These are the examples of the User Guide.
        (json!({"Fn::EachMemberEquals": [of_all(vpc, "Tags.Department"), "IT"]}), Ok(true), 1),
        (json!({"Fn::EachMemberIn": [of_all("AWS::EC2::Subnet::Id", "VpcId"), all]}), Ok(true), 3),
        (json!({"Fn::EachMemberIn": [of_all("AWS::EC2::Subnet::Id", "VpcId"), ["vpc-1"]]}), Ok(false), 2),
        (json!({"Fn::Equals": [of("Vpc", "Tags.Department"), "IT"]}), Ok(true), 1),
        (json!({"Fn::Equals": [of("Vpc", "Tags.Department"), "HR"]}), Ok(false), 1),
        (json!({"Fn::Equals": [of("Vpc", "Tags.Nope"), ""]}), Ok(true), 1),
        (json!({"Fn::Contains": [of("Subnets", "AvailabilityZone"), "eu-west-1b"]}), Ok(true), 2),
        (json!({"Fn::Contains": [of("Subnets", "Tags.Nope"), "x"]}), Ok(false), 2),
        (json!({"Fn::Equals": [of("Vpc", "DefaultSecurityGroup"), {"Ref": "Group"}]}), Ok(true), 1),
        (json!({"Fn::Contains": [all, {"Ref": "Vpc"}]}), Ok(true), 1),
        (json!({"Fn::Contains": [all, "vpc-3"]}), Ok(false), 1),
        (json!({"Fn::Equals": [of("Group", "VpcId"), "x"]}), Err("InvalidIntrinsic"), 0),
        (json!({"Fn::Equals": [of("Env", "Tags.x"), "x"]}), Err("InvalidIntrinsic"), 0),
        (json!({"Fn::Equals": [of("Vpc", "Tags."), "x"]}), Err("InvalidIntrinsic"), 0),
        (json!({"Fn::Equals": [of("Nope", "VpcId"), "x"]}), Err("UnresolvedReference"), 0),
        (
            json!({"Fn::Equals": [{"Fn::ValueOf": [{"Ref": "Vpc"}, "VpcId"]}, "x"]}),
            Err("InvalidIntrinsic"),
            0,
        ),
        (json!({"Fn::Contains": [of_all("String", "Tags.x"), "x"]}), Err("InvalidIntrinsic"), 0),
        (
            json!({"Fn::Contains": [{"Fn::RefAll": "AWS::EC2::Image::Id"}, "x"]}),
            Err("UnsupportedIntrinsic"),
            0,
        ),
        (json!({"Fn::Contains": [{"Fn::RefAll": "String"}, "x"]}), Err("InvalidIntrinsic"), 0),
        (json!({"Fn::Contains": [{"Fn::RefAll": {"Ref": "Env"}}, "x"]}), Err("InvalidIntrinsic"), 0),
    ];
    for (assert, expected, questions) in table {
        let (found, lookups) = check_with_account(&assert);
        assert_eq!(found, expected.map_err(str::to_owned), "{assert}");
        assert_eq!(lookups.len(), questions, "{assert}");
    }
}

#[test]
fn every_violation_names_its_rule_and_description() {
    let never = json!({"Assert": {"Fn::Equals": [{"Ref": "Env"}, "prod"]}, "AssertDescription": "only prod"});
    let found = errors(&json!({
        "One": {"Assertions": [never, {"Assert": {"Fn::Contains": [{"Ref": "Zones"}, "c"]}}]},
        "Two": {"RuleCondition": {"Fn::Equals": [{"Ref": "Env"}, "dev"]}, "Assertions": [never]},
        "Not": {"RuleCondition": {"Fn::Equals": [{"Ref": "Env"}, "prod"]}, "Assertions": [never]},
        "Unknown": {"RuleCondition": {"Fn::Equals": [{"Ref": "Password"}, "p"]}, "Assertions": [never]},
        "Wrong": {"Assertion": [], "Assertions": [never, 1]},
        "Text": "x",
    }));
    let found: Vec<String> = found.iter().map(|(code, message)| format!("{code}: {message}")).collect();
    assert_eq!(
        found,
        [
            "RuleViolation: the parameter values break the template's rule `One`: only prod",
            "RuleViolation: the parameter values break the template's rule `One`",
            "RuleViolation: the parameter values break the template's rule `Two`: only prod",
            "InvalidTemplate: `Assertion` is not a key of a rule",
            "InvalidTemplate: an assertion of rule `Wrong` must be an object, not a number",
            "InvalidTemplate: rule `Text` must be an object, not a string",
        ]
    );
}

#[test]
fn a13_the_bootstrap_version_is_checked_if_the_template_also_uses_it_elsewhere() {
    let template = template(json!({
        "Parameters": {"BootstrapVersion": {"Type": "AWS::SSM::Parameter::Value<String>", "Default": "/cdk/version"}},
        "Rules": {"CheckBootstrapVersion": {"Assertions": [{
            "Assert": {"Fn::Not": [{"Fn::Contains": [["1", "2", "3", "4", "5"], {"Ref": "BootstrapVersion"}]}]},
            "AssertDescription": "too old",
        }]}},
        "Resources": {"R": {"Properties": {"V": {"Ref": "BootstrapVersion"}}}},
    }));
    for (version, broken) in [("5", 1), ("21", 0)] {
        let mut bound = bind(&template, &ParameterSources::default()).unwrap();
        let lookups = Lookups::default();
        lookups.extend([(Lookup::Parameter("/cdk/version".into()), LookupResult::Text(version.into()))]);
        bound.fill_from_ssm(&template, &lookups).unwrap();
        let found = check(&template, &bound, &pseudo(), &lookups);
        assert_eq!(found.len(), broken, "{version}");
        if let Some(error) = found.first() {
            assert_eq!(error.details()["parameters"], json!(["BootstrapVersion"]));
        }
    }
}
