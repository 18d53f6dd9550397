use serde_json::{Value, json};

use super::*;
use crate::references::testing::key;

/// Returns a stack with the outputs `A`, `B` and `Token`, of which the last has a secret.
fn producer() -> StackDescription {
    let outputs =
        json!({"A": {"Value": "a"}, "B": {"Value": {"Ref": "Q"}}, "Token": {"Value": {"Fn::Sub": "x${Pw}"}}});
    let nested = StackDescription {
        stack_id: "arn:aws:cloudformation:us-east-1:123456789012:stack/Net-Child-1/0".to_owned(),
        ..StackDescription::default()
    };
    StackDescription {
        template: json!({"Outputs": outputs}),
        outputs: ["A", "B", "Token"].map(str::to_owned).into(),
        hidden_parameters: vec!["Pw".to_owned()],
        nested: [("Child".to_owned(), nested)].into(),
        ..StackDescription::default()
    }
}

/// Searches one stack in a region, which reads with these arguments.
fn search(region: &str, arguments: &Value) -> ReaderSearch {
    let value = json!({"Fn::Join": ["", ["x", {"Fn::GetStackOutput": arguments}]]});
    let reader = ForeignStack {
        account: &"123456789012".parse().unwrap(),
        key: RecordKey::parse("Web", region).unwrap(),
        template: json!({
            "Mappings": {"Stacks": {"us-east-1": {"Name": "Net"}}},
            "Resources": {"P": {"Properties": {"Value": value}}},
        }),
        parameters: [("Start".to_owned(), "N".to_owned())].into(),
    };
    ReaderSearch { reads: reader.reads(), gaps: Vec::new() }
}

fn names(found: &ReadOutputs) -> String {
    found.names.iter().cloned().collect::<Vec<_>>().join(" ")
}

#[test]
fn e43_an_output_stays_if_it_is_read_or_may_be() {
    let here = "us-east-1";
    let there = "eu-west-1";
    let certain = "these stacks read them: Web";
    let doubt = "whose target cdkd cannot determine";
    let computed = json!({"Fn::ImportValue": "name"});
    let mapped = json!({"Fn::FindInMap": ["Stacks", {"Ref": "AWS::Region"}, "Name"]});
    let role = |account: &str| json!({"Fn::Sub": format!("arn:${{AWS::Partition}}:iam::{account}:role/r")});
    // Columns: the region of the reader, its arguments, the outputs that stay, and a part of the warnings.
    let table = [
        (here, json!({"StackName": "Net", "OutputName": "A"}), "A", certain),
        (here, json!({"StackName": "Other", "OutputName": "A"}), "", ""),
        (here, json!({"StackName": "Net", "OutputName": "Missing"}), "", ""),
        (there, json!({"StackName": "Net", "OutputName": "A"}), "", ""),
        (there, json!({"StackName": "Net", "OutputName": "A", "Region": here}), "A", certain),
        (here, json!({"StackName": {"Fn::Sub": "${Start}et"}, "OutputName": "B"}), "B", certain),
        (here, json!({"StackName": {"Fn::Sub": ["${X}t", {"X": "Ne"}]}, "OutputName": "B"}), "B", certain),
        (
            here,
            json!({"StackName": {"Fn::Join": ["e", [{"Ref": "Start"}, "t"]]}, "OutputName": "B"}),
            "B",
            certain,
        ),
        (here, json!({"StackName": mapped, "OutputName": "B"}), "B", certain),
        (
            here,
            json!({"StackName": "Net", "OutputName": "A", "RoleArn": role("${AWS::AccountId}")}),
            "A",
            certain,
        ),
        (here, json!({"StackName": "Net", "OutputName": "A", "RoleArn": role("444455556666")}), "", ""),
        (here, json!({"StackName": computed, "OutputName": "A"}), "A", doubt),
        (here, json!({"StackName": {"Ref": "Hidden"}, "OutputName": "Missing"}), "", ""),
        (there, json!({"StackName": "Net", "OutputName": "A", "Region": computed}), "A", doubt),
        (
            here,
            json!({"StackName": "Net", "OutputName": computed}),
            "A B",
            "removes the outputs `Token` of Net (us-east-1) from CloudFormation",
        ),
        (here, json!({"StackName": "Net", "OutputName": "Token"}), "Token", certain),
    ];
    for (region, arguments, kept, warning) in table {
        let found = search(region, &arguments).outputs_of(&key("Net"), &producer()).unwrap();
        let warnings = found.warnings.join("\n");
        assert_eq!(names(&found), kept, "{region} {arguments}");
        assert!(
            warnings.contains(warning) && warnings.is_empty() == warning.is_empty(),
            "{arguments}: {warnings}"
        );
    }
}

#[test]
fn e43_a_gap_in_the_search_keeps_all_outputs_without_secrets() {
    let search = ReaderSearch { reads: Vec::new(), gaps: vec!["eu-west-1 is denied".to_owned()] };
    let found = search.outputs_of(&key("Net"), &producer()).unwrap();
    assert_eq!(names(&found), "A B");
    assert!(found.warnings.iter().all(|warning| warning.contains("eu-west-1 is denied")));
    let without_outputs = search.outputs_of(&key("Net"), &StackDescription::default()).unwrap();
    assert_eq!(without_outputs, ReadOutputs::default());
}

#[test]
fn e43_a_reader_of_a_nested_stack_prevents_the_adoption() {
    let search = search("us-east-1", &json!({"StackName": "Net-Child-1", "OutputName": "A"}));
    assert_eq!(search.outputs_of(&key("Net"), &producer()).unwrap_err().code(), Code::CannotAdopt);
}

#[test]
fn e43_an_interrupted_adoption_does_not_take_an_output_from_a_reader_that_it_has_not_noted() {
    let leaving = ["A".to_owned()];
    let check =
        |arguments: Value| search("us-east-1", &arguments).check_has_no_readers(&key("Net"), &leaving);
    assert_eq!(check(json!({"StackName": "Net", "OutputName": "A"})).unwrap_err().code(), Code::CannotAdopt);
    check(json!({"StackName": "Net", "OutputName": "B"})).unwrap();
}

#[test]
fn s11_a_secret_is_found_behind_attributes_and_nested_stacks() {
    let mut stack = producer();
    stack.template["Resources"] = json!({
        "Setting": {"Properties": {"Value": {"Ref": "Pw"}}},
        "Child": {"Properties": {"Parameters": {"Given": "{{resolve:secretsmanager:s}}", "Size": "1"}}},
    });
    stack.nested["Child"].template =
        json!({"Outputs": {"Echo": {"Value": {"Ref": "Given"}}, "Size": {"Value": {"Ref": "Size"}}}});
    let table = [
        (json!({"Ref": "Pw"}), true),
        (json!("{{resolve:ssm-secure:/p}}"), true),
        (json!({"Fn::GetAtt": ["Setting", "Value"]}), true),
        (json!({"Fn::Sub": "${Child.Outputs.Echo}"}), true),
        (json!("{{resolve:ssm:/p}}"), false),
        (json!({"Ref": "Setting"}), false),
        (json!({"Fn::GetAtt": "Setting.Type"}), false),
        (json!({"Fn::GetAtt": ["Child", "Outputs.Size"]}), false),
    ];
    for (value, expected) in table {
        stack.template["Outputs"]["A"]["Value"] = value.clone();
        assert_eq!(secrets::may_have_secret(&stack, "A"), expected, "{value}");
    }
}

#[test]
fn only_a_service_control_policy_rules_out_another_region() {
    let home: Region = "us-east-1".parse().unwrap();
    let far: Region = "eu-west-1".parse().unwrap();
    let explicit = "is not authorized with an explicit deny in a service control policy";

    assert!(is_denied_region(&far, &home, explicit));
    assert!(is_denied_region(&far, &home, "because no service control policy allows the action"));
    assert!(!is_denied_region(&far, &home, "with an explicit deny in a permissions boundary"));
    assert!(!is_denied_region(&home, &home, explicit));
}
