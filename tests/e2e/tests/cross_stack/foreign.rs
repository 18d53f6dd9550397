//! Stacks of CloudFormation as producers. cdkd asks for them only if no record has the name, and such
//! references are weak.

use std::thread::sleep;
use std::time::{Duration, Instant};

use cdkd_e2e::{App, PATIENCE, Stack, World, destroy_refused, import, producer, read, setting, world};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::Query;
use serde_json::{Map, Value, json};

/// A value that looks like a dynamic reference. If it is imported from CloudFormation, it is just text.
const LITERAL: &str = "{{resolve:secretsmanager:nothing-of-this-name}}";

/// Creates a stack of CloudFormation with these exports, each of which is the value of an output
/// `Out<number>`.
fn foreign(world: &World, name: &str, exports: &[(String, String)]) {
    let outputs: Map<String, Value> = exports
        .iter()
        .enumerate()
        .map(|(n, (export, value))| (format!("Out{n}"), json!({"Value": value, "Export": {"Name": export}})))
        .collect();
    let template = json!({
        "Resources": {"P": {"Type": "AWS::SSM::Parameter", "Properties": {"Type": "String", "Value": "v"}}},
        "Outputs": outputs,
    });
    let api = world.aws.api();
    let request = [("StackName", name), ("TemplateBody", &template.to_string())];
    api.query(Query::CloudFormation, "CreateStack", &request).unwrap();
    let deadline = Instant::now() + PATIENCE;
    loop {
        let found = api.query(Query::CloudFormation, "DescribeStacks", &[("StackName", name)]).unwrap();
        match found.get("Stacks/member/StackStatus").unwrap_or_default() {
            "CREATE_COMPLETE" => return,
            status => assert!(status.ends_with("_IN_PROGRESS") && Instant::now() < deadline, "{status}"),
        }
        sleep(Duration::from_millis(50));
    }
}

fn asked(world: &World, mark: u64, operation: &str) -> usize {
    let of_cdkd = |request: &&cdkd_fault_proxy::LogEntry| {
        request.service == "cloudformation" && request.function.is_some()
    };
    world.since(mark).iter().filter(of_cdkd).filter(|request| request.operation == operation).count()
}

fn stack(name: &str, resources: &[(&str, Value)]) -> Stack {
    let resources: Map<String, Value> =
        resources.iter().map(|(id, value)| ((*id).to_owned(), setting(value))).collect();
    Stack::with(name, &Value::Object(resources))
}

fn value(world: &World, stack: &str, id: &str) -> Value {
    world.row(stack, id)["properties"]["Value"].clone()
}

#[test]
fn e14_g7_exports_and_outputs_of_cloudformation() {
    let world = world();
    let export = |n: usize| (format!("foreign:{n:03}"), format!("value-{n}"));
    foreign(&world, "ForeignA", &(0..100).map(export).collect::<Vec<_>>());
    foreign(&world, "ForeignB", &(100..200).map(export).collect::<Vec<_>>());
    let odd = ("odd&<name>".to_owned(), LITERAL.to_owned());
    foreign(&world, "ForeignC", &(200..259).map(export).chain([odd]).collect::<Vec<_>>());
    // The list of exports has three pages after an empty one. The third request for it is throttled twice.
    world.change_settings(&json!({"empty_first_page": true}));
    let throttled = world.rule(FaultRule::on("cloudformation", "ListExports").nth(3).times(2).answer(
        400,
        "Throttling",
        "Rate exceeded",
    ));
    let app = || {
        App::default()
            .stack(stack(
                "MixedOne",
                &[
                    ("First", import("foreign:000")),
                    ("Next", import("foreign:100")),
                    ("Odd", json!({"Fn::Join": ["", ["<", import("odd&<name>"), ">"]]})),
                    ("Read", read("ForeignB", "Out7", None)),
                ],
            ))
            .stack(stack("MixedTwo", &[("Late", import("foreign:258"))]))
    };
    let mark = world.mark();
    let run = world.deploy(app());
    assert_eq!(run.word(), "deployed");
    assert_eq!(throttled.fired(), 2);
    drop(throttled);
    assert_eq!(asked(&world, mark, "ListExports"), 6, "one listing of four pages for the whole run");
    for (of, id, expected) in [
        ("MixedOne", "First", "value-0"),
        ("MixedOne", "Next", "value-100"),
        ("MixedOne", "Odd", &format!("<{LITERAL}>")),
        ("MixedOne", "Read", "value-107"),
        ("MixedTwo", "Late", "value-258"),
    ] {
        assert_eq!(value(&world, of, id), expected, "{of}/{id}");
    }
    let odd = world.aws.api().parameter(&world.physical_id("MixedOne", "Odd")).unwrap().unwrap();
    assert_eq!(odd["Value"], format!("<{LITERAL}>"), "it is shipped as CloudFormation would");
    // The references are weak: they do not protect a producer, and outputs from CloudFormation are not
    // recorded.
    let record = world.record("MixedOne");
    assert_eq!((record.get("imports"), record.get("outputReads")), (None, None), "{record}");
    let weak = |name: &str| json!({"exportName": name, "sourceRegion": "us-east-1"});
    assert_eq!(record["cfnImports"], json!([weak("foreign:000"), weak("foreign:100"), weak("odd&<name>")]));

    let mark = world.mark();
    assert_eq!(world.deploy(app()).word(), "unchanged");
    assert_eq!(asked(&world, mark, "ListExports"), 4);
    world.change_settings(&json!({"empty_first_page": false}));

    // A record that exports the name has precedence, and from then on the reference is strong.
    let owner = || producer("Owner", &["foreign:258"]);
    world.deploy(owner());
    destroy_refused(&world, "Owner", &["foreign:258"], "StackHasActiveImportsError");
    world.deploy(stack("MixedTwo", &[("Late", import("foreign:258"))]));
    assert_eq!(value(&world, "MixedTwo", "Late"), world.exported("Owner", "foreign:258"));
    let record = world.record("MixedTwo");
    assert_eq!(record["imports"][0]["sourceStack"], "Owner");
    assert_eq!(record.get("cfnImports"), None, "{record}");
}

#[test]
fn e14_e33_what_cloudformation_is_not_asked_or_does_not_tell() {
    let world = world();
    let exports = [("refusing:one".to_owned(), "v".to_owned())];
    foreign(&world, "Refusing", &exports);
    let importing = || stack("Importing", &[("A", import("refusing:one")), ("B", import("refusing:two"))]);
    let reading = |stack_name: &str, output: &str| stack("Reading", &[("A", read(stack_name, output, None))]);

    // If `cfnFallback` is off, no reference is looked up in CloudFormation. It is asked only whether it has each new stack.
    let mark = world.mark();
    let off = json!({"options": {"cfnFallback": false}});
    let cause = world.deploy_with(importing(), off.clone()).refused("ExportNotFound");
    assert_eq!(cause["details"]["errors"].as_array().unwrap().len(), 2, "{cause}");
    world.deploy_with(reading("Refusing", "Out0"), off.clone()).refused("OutputNotFound");
    assert_eq!((asked(&world, mark, "ListExports"), asked(&world, mark, "DescribeStacks")), (0, 2));
    let twin = || producer("Refusing", &["refusing:own"]);
    world.deploy_with(twin(), off.clone()).refused("DeployedByCloudFormation");
    assert_eq!(world.queues("Refusing"), 0);

    // Without permission, the error says what was not found, and why CloudFormation did not help.
    for (operation, app, code, asked) in [
        ("ListExports", importing(), "ExportNotFound", 1),
        // The first question is whether CloudFormation has deployed the stack itself.
        ("DescribeStacks", reading("Refusing", "Out0"), "OutputNotFound", 2),
    ] {
        let refused = world.rule(FaultRule::on("cloudformation", operation).answer(
            403,
            "AccessDenied",
            "no such right",
        ));
        let cause = world.try_deploy(app).refused(code);
        assert_eq!(refused.fired(), asked, "a refusal is not tried again");
        let told = if code == "ExportNotFound" { &cause["details"]["errors"][0] } else { &cause };
        assert!(told["details"]["cloudFormation"].as_str().unwrap().contains("AccessDenied"), "{cause}");
    }

    // CloudFormation does not have these names.
    let cause = world.try_deploy(importing()).refused("ExportNotFound");
    assert!(cause["message"].as_str().unwrap().contains("refusing:two"), "{cause}");
    let cause = world.try_deploy(reading("Refusing", "Out1")).refused("OutputNotFound");
    assert!(cause["hint"].as_str().unwrap().contains("`Out0`"), "{cause}");
    world.try_deploy(reading("NoSuchStack", "Out")).refused("OutputNotFound");

    // Whoever may not ask CloudFormation can still deploy.
    let denied = world.rule(FaultRule::on("cloudformation", "DescribeStacks").answer(
        403,
        "AccessDenied",
        "no such right",
    ));
    assert_eq!(world.deploy_with(twin(), off).word(), "deployed");
    drop(denied);

    // If there is a record without the output, the error names the outputs that it has. CloudFormation is asked only whether it
    // has deployed the new stack.
    let mark = world.mark();
    let cause = world.try_deploy(reading("Refusing", "Out0x")).refused("OutputNotFound");
    assert!(cause["message"].as_str().unwrap().contains("`Plain`"), "{cause}");
    assert_eq!(asked(&world, mark, "DescribeStacks"), 1);
}
