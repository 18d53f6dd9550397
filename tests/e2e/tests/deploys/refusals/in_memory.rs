//! Refusals that the core decides by itself, so they need no emulator.

use cdkd_core::Result;
use cdkd_core::assembly::Request;
use cdkd_core::assembly::input::{DeployInput, DestroyInput, StackValues};
use cdkd_core::assembly::source::{ZipBytes, open};
use cdkd_core::state::Record;
use cdkd_e2e::{App, Stack, check_hint};
use cdkd_offline::stack::OfflineStack;
use cdkd_test_support::{ACCOUNT, REGION};
use serde_json::{Value, json};

use super::parameter;

fn plan(zip: &[u8], stacks: &[&str]) -> Result<()> {
    let request = Request {
        publish_only: false,
        stacks: stacks.iter().map(|name| (*name).to_owned()).collect(),
        exclusively: false,
        region: REGION.parse()?,
        account: ACCOUNT.parse()?,
        parameters: StackValues::default(),
    };
    for stack in &open(&ZipBytes::new(zip)?, request)?.stacks {
        OfflineStack::from_selected(stack)?.plan(&Record::new(&stack.key()))?;
    }
    Ok(())
}

#[track_caller]
fn check<T>(outcome: Result<T>, code: &str, says: &[&str]) -> Value {
    let cause = outcome.map(drop).unwrap_err().cause();
    assert_eq!(cause["code"], code, "{cause}");
    check_hint(&cause, code, says);
    cause
}

#[track_caller]
fn refused(app: impl Into<App>, stacks: &[&str], code: &str, says: &[&str]) -> Value {
    check(plan(&app.into().zip(), stacks), code, says)
}

#[test]
fn paths_that_leave_the_assembly_are_refused() {
    let app = |path: &str| {
        App::from(Stack::with("Escapes", &parameter()))
            .manifest(|manifest| manifest["artifacts"]["Escapes"]["properties"]["templateFile"] = json!(path))
    };
    for path in ["../Escapes.template.json", "/etc/passwd", "a/../../b.json"] {
        refused(app(path), &[], "UnsafeAssemblyPath", &[path]);
    }
    // No library writes an entry with such a name, so the test patches the name into the bytes.
    let zip = App::from(Stack::with("Slip", &parameter())).file("xx_evil.json", b"{}").zip();
    let zip = replace(&zip, b"xx_evil.json", b"../evil.json");
    check(ZipBytes::new(&zip), "UnsafeAssemblyPath", &["../evil.json"]);
}

fn replace(bytes: &[u8], from: &[u8], to: &[u8]) -> Vec<u8> {
    let mut out = bytes.to_vec();
    let places: Vec<usize> =
        bytes.windows(from.len()).enumerate().filter(|(_, w)| *w == from).map(|(at, _)| at).collect();
    assert_eq!(places.len(), 2, "once in front of the file and once in the directory");
    for at in places {
        out[at..at + to.len()].copy_from_slice(to);
    }
    out
}

#[test]
fn a_template_that_is_none_is_refused() {
    for text in [
        "{ \"Resources\": ",
        "Resources:\n  P: {}\n",
        "[]",
        "{\"Resources\": []}",
        "{\"Resources\": {\"P\": {}}}",
    ] {
        refused(Stack::from_text("NoJson", text), &[], "InvalidTemplate", &["NoJson"]);
    }
}

#[test]
fn stacks_that_cannot_be_selected_are_named() {
    let app = || {
        App::default()
            .stack(Stack::with("Frontend", &parameter()))
            .stack(Stack::with("Backend", &parameter()))
    };
    refused(app(), &["Frontendd"], "StackNotFound", &["Frontendd", "`Frontend`"]);
    let other = |environment: &str| Stack::with("Abroad", &parameter()).environment(environment);
    let only = &["Abroad"];
    refused(other("aws://999999999999/us-east-1"), only, "WrongAccount", &["Abroad", "999999999999"]);
    let twice = App::default()
        .stack(Stack::with("Twice", &parameter()))
        .stack(Stack::with("Other", &parameter()))
        .manifest(|manifest| manifest["artifacts"]["Other"]["properties"]["stackName"] = json!("Twice"));
    refused(twice, &[], "AmbiguousStack", &["Twice", "`Other`", "us-east-1"]);
}

#[test]
fn stacks_that_wait_for_each_other_are_named() {
    let importing = |name: &str, export: &str, import: Value| {
        let mut resources = parameter();
        resources["P"]["Properties"]["Value"] = import;
        let outputs = json!({ "O": { "Value": "v", "Export": { "Name": export } } });
        Stack::new(name, &json!({ "Resources": resources, "Outputs": outputs }))
    };
    let import = |name: &str| json!({ "Fn::ImportValue": name });
    let read = |stack: &str| json!({ "Fn::GetStackOutput": { "StackName": stack, "OutputName": "O" } });
    let cycles = [
        (import("circle-right"), import("circle-left")),
        (import("circle-right"), read("Left")),
        (read("Right"), read("Left")),
    ];
    for (left, right) in cycles {
        let app = App::default()
            .stack(importing("Left", "circle-left", left))
            .stack(importing("Right", "circle-right", right))
            .stack(Stack::with("Bystander", &parameter()));
        let says = &["`Left`", "`Right`"];
        let cause = refused(app, &[], "CircularDependency", says);
        assert!(!cause.to_string().contains("Bystander"), "{cause}");
    }
}

#[test]
fn a_nested_stack_without_a_template_in_the_assembly_is_refused() {
    let mut resources = parameter();
    let url = json!({ "TemplateURL": "https://elsewhere.example.com/template.json" });
    resources["Other"] = json!({ "Type": "AWS::CloudFormation::Stack", "Properties": url });
    refused(Stack::with("Nests", &resources), &[], "InvalidTemplate", &["Nests", "Other"]);
}

#[test]
fn an_unsupported_function_is_refused_by_name() {
    let value = |value: Value| json!({ "P": { "Type": "AWS::SSM::Parameter", "Properties": { "Type": "String", "Value": value } } });
    for (name, value) in [
        ("Fn::Transform", value(json!({ "Fn::Transform": { "Name": "Mine", "Parameters": {} } }))),
        ("Fn::Nonsense", value(json!({ "Fn::Nonsense": [] }))),
    ] {
        refused(Stack::with("Functions", &value), &[], "UnsupportedIntrinsic", &[name]);
    }
    let macros =
        Stack::new("Macros", &json!({ "Transform": "AWS::CodeDeployBlueGreen", "Resources": parameter() }));
    refused(macros, &[], "UnsupportedIntrinsic", &["AWS::CodeDeployBlueGreen"]);
}

#[test]
fn references_to_nothing_and_cycles_are_refused() {
    let named = |reference: Value| {
        let mut resources = parameter();
        resources["P"]["Properties"]["Value"] = reference;
        Stack::with("References", &resources)
    };
    refused(named(json!({ "Ref": "Topicc" })), &[], "UnresolvedReference", &["Topicc"]);
    refused(named(json!({ "Fn::GetAtt": ["P", "Value"] })), &[], "CircularDependency", &["P"]);
}

#[test]
fn a_malformed_input_names_the_field() {
    for (input, field) in [
        (json!({}), "assembly"),
        (json!({ "assembly": 5 }), "assembly"),
        (json!({ "assembly": "https://example.com/a.zip" }), "assembly"),
        (json!({ "assembly": "s3://bucket/a.tar" }), "assembly"),
        (json!({ "assembly": "s3://bucket/a.zip", "stacks": "A" }), "stacks"),
        (json!({ "assembly": "s3://bucket/a.zip", "region": "nowhere" }), "region"),
        (json!({ "assembly": "s3://bucket/a.zip", "options": [] }), "options"),
        (json!({ "assembly": "s3://bucket/a.zip", "options": { "dryRun": "yes" } }), "dryRun"),
        (json!({ "assembly": "s3://bucket/a.zip", "parameters": { "A": 5 } }), "parameters"),
        (
            json!({ "assembly": "s3://bucket/a.zip", "options": { "publishOnly": true, "dryRun": true } }),
            "publishOnly",
        ),
        (json!([]), "cdkd-deploy"),
        (json!("text"), "cdkd-deploy"),
    ] {
        check(DeployInput::parse(&input), "InvalidInput", &[field]);
    }
    for (input, field) in [
        (json!({ "stacks": "A" }), "stacks"),
        (json!({ "stacks": ["no name!"] }), "stacks"),
        (json!({ "stacks": ["A"], "retain": ["no id!"] }), "retain"),
        (json!([]), "cdkd-destroy"),
    ] {
        check(DestroyInput::parse(&input), "InvalidInput", &[field]);
    }
}
