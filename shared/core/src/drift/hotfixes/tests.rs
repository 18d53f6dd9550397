use serde_json::json;

use super::*;
use crate::name::RecordKey;
use crate::stack_plan::view::hotfixes::{Hotfixes, Overwrite};
use crate::state::Record;

const FUNCTION: &str = "AWS::Lambda::Function";
const QUEUE: &str = "AWS::SQS::Queue";
const NONE: [&str; 0] = [];

/// Returns the step that updates a resource by direct calls.
fn update(type_name: &str, before: Value, desired: Value) -> Step {
    let why = schema::changed(type_name, &before, &desired);
    let step = json!({
        "id": "It", "stack": "Api", "logicalId": "It", "phase": "apply", "operation": "update", "type": type_name,
        "provisioner": "cloudControl", "provider": "service", "identifier": "it", "desired": null, "why": why, "needs": [],
        "weight": 1, "repoints": false,
    });
    let mut state = ResourceState::new(type_name, "arn:aws:service:eu-west-1:123456789012:it");
    state.set_properties(before);
    Step { before: Some(state), desired, ..serde_json::from_value(step).unwrap() }
}

fn by_cloud_control(step: &Step) -> Step {
    Step { provider: Some(ProviderKind::CloudControl), ..step.clone() }
}

fn updates(step: &Step) -> Vec<PlannedUpdate<'_>> {
    PlannedUpdate::for_step(step, &"123456789012".parse().unwrap(), &"eu-west-1".parse().unwrap())
}

fn overwritten_with(step: &Step, live: &Value, secrets: Option<&StackSecrets>) -> Vec<String> {
    let mut found = Hotfixes::default();
    let [update] = &updates(step)[..] else { panic!("the step has no single update") };
    update.add_hotfixes(Some(live.clone()), secrets, &mut found);

    let mut lines = Vec::new();
    for Overwrite { path, live, removes } in found.overwrites {
        lines.push(format!("{}{path}={}", if removes { "-" } else { "" }, live.unwrap_or_default()));
    }
    lines
}

fn overwritten(step: &Step, live: &Value) -> Vec<String> {
    overwritten_with(step, live, None)
}

fn variables(variables: &Value) -> Value {
    json!({ "Environment": { "Variables": variables } })
}

#[test]
fn only_a_sent_value_that_differs_from_both_templates_is_overwritten() {
    let queue = |timeout: u32, delay: u32| json!({ "VisibilityTimeout": timeout, "DelaySeconds": delay });
    let step = update(QUEUE, queue(30, 1), queue(60, 1));

    assert_eq!(overwritten(&step, &queue(300, 9)), ["VisibilityTimeout=300"]);
    assert_eq!(overwritten(&step, &queue(30, 9)), NONE);
    assert_eq!(overwritten(&step, &queue(60, 1)), NONE);
}

#[test]
fn a_property_that_comes_or_goes_is_compared_with_its_default() {
    let timeout = |seconds: u32| json!({ "Timeout": seconds });
    let set = update(FUNCTION, json!({}), timeout(10));
    assert_eq!(overwritten(&set, &timeout(3)), NONE);
    assert_eq!(overwritten(&set, &timeout(30)), ["Timeout=30"]);

    let removed = update(FUNCTION, timeout(10), json!({}));
    assert_eq!(overwritten(&removed, &timeout(10)), NONE);
    assert_eq!(overwritten(&removed, &timeout(3)), NONE);
    assert_eq!(overwritten(&removed, &timeout(30)), ["Timeout=30"]);

    let storage = |size: u32| json!({ "EphemeralStorage": { "Size": size } });
    assert_eq!(overwritten(&update(FUNCTION, json!({}), storage(1024)), &storage(512)), NONE);
    assert_eq!(
        overwritten(&update(FUNCTION, storage(1024), json!({})), &storage(2048)),
        ["EphemeralStorage.Size=2048"]
    );

    // No update resets this one.
    let scope = |scope: &str| json!({ "DeduplicationScope": scope });
    assert_eq!(overwritten(&update(QUEUE, scope("queue"), json!({})), &scope("messageGroup")), NONE);
}

#[test]
fn the_rest_of_a_property_that_is_sent_whole_is_overwritten() {
    let before = variables(&json!({ "A": "1", "B": "1", "C": "1", "D": "1" }));
    let desired = variables(&json!({ "A": "2", "B": "1", "C": "1", "PORTED": "x" }));
    let live = variables(&json!({ "A": "1", "B": "typed", "KEY": "hunter2", "PORTED": "x" }));

    assert_eq!(
        overwritten(&update(FUNCTION, before, desired), &live),
        [
            r#"Environment.Variables.B="(not shown)""#,
            "Environment.Variables.C=null",
            r#"-Environment.Variables.KEY="(not shown)""#,
        ]
    );

    let first = update(FUNCTION, json!({}), variables(&json!({ "A": "1" })));
    assert_eq!(
        overwritten(&first, &variables(&json!({ "KEY": "hunter2" }))),
        [r#"-Environment.Variables.KEY="(not shown)""#]
    );
}

#[test]
fn a_direct_call_also_overwrites_what_it_sends_together() {
    let rule = |schedule: &str, state: &str| json!({ "ScheduleExpression": schedule, "State": state });
    let step = update("AWS::Events::Rule", rule("rate(1 hour)", "ENABLED"), rule("rate(1 day)", "ENABLED"));
    let live = rule("rate(1 hour)", "DISABLED");

    assert_eq!(overwritten(&step, &live), [r#"State="DISABLED""#]);
    assert_eq!(overwritten(&by_cloud_control(&step), &live), NONE);
}

#[test]
fn tags_and_policies_of_others_stay() {
    let tags = |tags: &[[&str; 2]]| {
        let tags: Vec<Value> =
            tags.iter().map(|[key, value]| json!({ "Key": key, "Value": value })).collect();
        json!({ "Tags": tags })
    };
    let step = update(QUEUE, tags(&[["team", "a"], ["app", "a"]]), tags(&[["team", "b"], ["app", "a"]]));
    let live = tags(&[["team", "x"], ["app", "y"], ["cost", "z"]]);
    assert_eq!(overwritten(&step, &live), [r#"Tags[team].Value="x""#]);
    assert_eq!(
        overwritten(&by_cloud_control(&step), &live),
        [r#"Tags[team].Value="x""#, r#"Tags[app].Value="y""#]
    );

    let attached = |arns: &[&str]| json!({ "ManagedPolicyArns": arns });
    let role = update("AWS::IAM::Role", attached(&["arn:a"]), attached(&["arn:a", "arn:b"]));
    for step in [by_cloud_control(&role), role] {
        assert_eq!(overwritten(&step, &attached(&["arn:a", "arn:other"])), NONE);
    }
}

#[test]
fn a_statement_that_was_added_to_a_policy_goes_unless_the_app_has_it() {
    let policy = |actions: &[&str]| {
        let statement = |action| json!({ "Effect": "Allow", "Action": action, "Resource": "*" });
        let statements: Vec<Value> = actions.iter().map(statement).collect();
        json!({ "PolicyName": "p", "Roles": ["worker"], "PolicyDocument": { "Statement": statements } })
    };
    let step = |desired| update("AWS::IAM::Policy", policy(&["s3:Get"]), policy(desired));
    let live = policy(&["s3:Get", "kms:Decrypt"]);

    let [found] = overwritten(&step(&["s3:Get", "s3:Put"]), &live).try_into().unwrap();
    assert!(found.starts_with("PolicyDocument.Statement=") && found.contains("kms:Decrypt"), "{found}");
    assert_eq!(overwritten(&step(&["s3:Get", "s3:Put", "kms:Decrypt"]), &live), NONE);
}

#[test]
fn accepted_drift_is_overwritten_although_the_template_is_the_same() {
    let timeout = |seconds: u32| json!({ "VisibilityTimeout": seconds });
    let step = Step { why: vec!["VisibilityTimeout".to_owned()], ..update(QUEUE, timeout(30), timeout(30)) };

    assert_eq!(overwritten(&step, &timeout(300)), ["VisibilityTimeout=300"]);

    let mut left_out = Step { why: vec!["Timeout".to_owned()], ..update(FUNCTION, json!({}), json!({})) };
    left_out.before.as_mut().unwrap().add_changed_by_hand(["Timeout"]);
    assert_eq!(overwritten(&left_out, &json!({ "Timeout": 30 })), ["Timeout=30"]);
}

#[test]
fn a_text_that_may_be_a_secret_of_the_stack_is_hidden() {
    let described = |text: &str| json!({ "Description": text });
    let live = described("Correct-Horse-9");
    let hidden = [r#"Description="(not shown)""#];

    let plain = update(FUNCTION, described("one"), described("two"));
    assert_eq!(overwritten(&plain, &live), [r#"Description="Correct-Horse-9""#]);
    let secrets = StackSecrets::new(&Record::new(&RecordKey::parse("Api", "eu-west-1").unwrap()), None);
    assert_eq!(overwritten_with(&plain, &live, Some(&secrets)), hidden);

    let reference = described("{{resolve:secretsmanager:key}}");
    assert_eq!(overwritten(&update(FUNCTION, described("one"), reference), &live), hidden);
}

#[test]
fn an_unchanged_property_with_a_secret_is_not_sent() {
    let function = |timeout: u32| json!({ "Timeout": timeout, "Environment": { "Variables": { "KEY": "{{resolve:secretsmanager:key}}" } } });
    let live = json!({ "Timeout": 5, "Environment": { "Variables": { "KEY": "hunter2", "DEBUG": "1" } } });

    assert_eq!(overwritten(&update(FUNCTION, function(5), function(6)), &live), NONE);
}

#[test]
fn new_code_and_its_versions_change_no_settings() {
    let changes_settings =
        |type_name, before, desired| updates(&update(type_name, before, desired))[0].changes_settings();
    let code = |code: &str| json!({ "Code": { "ZipFile": code } });
    let version = |version: &str| json!({ "FunctionVersion": version });
    let unknown = "(known after `New`)";

    assert!(!changes_settings(FUNCTION, code("1"), code("2")));
    assert!(!changes_settings("AWS::Lambda::Alias", version("1"), version(unknown)));
    assert!(changes_settings("AWS::Lambda::Alias", version("1"), version("2")));
    assert!(changes_settings(FUNCTION, variables(&json!({})), variables(&json!({ "TABLE": unknown }))));
}

#[test]
fn only_updates_of_readable_resources_are_read() {
    let step = update(QUEUE, json!({}), json!({ "DelaySeconds": 1 }));
    let mut found = Hotfixes::default();
    updates(&step)[0].add_hotfixes(None, None, &mut found);
    assert!(found.is_deleted);

    assert!(updates(&Step { operation: Operation::Replace, ..step }).is_empty());
    assert!(updates(&update("Custom::Seed", json!({}), json!({ "Size": 1 }))).is_empty());
}

#[test]
fn a_sent_text_with_a_secret_is_named_as_not_compared() {
    let with_level =
        |level: &str| variables(&json!({ "KEY": "{{resolve:secretsmanager:key}}", "LEVEL": level }));
    let step = update(FUNCTION, with_level("info"), with_level("warn"));
    let live = variables(&json!({ "KEY": "hunter2", "LEVEL": "info" }));

    let mut found = Hotfixes::default();
    updates(&step)[0].add_hotfixes(Some(live), None, &mut found);
    assert!(found.overwrites.is_empty());
    assert_eq!(Vec::from_iter(found.not_compared), ["Environment.Variables.KEY"]);
}
