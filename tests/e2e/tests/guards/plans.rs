//! Plans, as people read them and as pipelines use them.

use cdkd_e2e::{App, Run, Stack, World, world};
use serde_json::{Value, json};

fn parameter(value: &Value) -> Value {
    json!({"Type": "AWS::SSM::Parameter", "Properties": {"Type": "String", "Value": value}})
}

/// Returns a producer and a consumer. If `changed` is true, the producer has other resources and exports
/// nothing.
fn app(changed: bool) -> App {
    let mut producer = json!({
        "Resources": {
            "Queue": {"Type": "AWS::SQS::Queue", "Properties": {"VisibilityTimeout": if changed { 60 } else { 30 }}},
            "Name": parameter(&json!({"Fn::GetAtt": ["Queue", "QueueName"]})),
        },
        "Outputs": {
            "Keep": {"Value": "kept", "Export": {"Name": "plans-keep"}},
            "Arn": {"Value": {"Fn::GetAtt": ["Queue", "Arn"]}},
        },
    });
    if changed {
        producer["Resources"]["Topic"] =
            json!({"Type": "AWS::SNS::Topic", "Properties": {"DisplayName": "new"}});
        producer["Resources"].as_object_mut().unwrap().shift_remove("Name");
        producer["Outputs"] =
            json!({"Topic": {"Value": {"Ref": "Topic"}}, "Arn": {"Value": {"Fn::GetAtt": ["Queue", "Arn"]}}});
    }
    App::from([
        Stack::new("PlanProducer", &producer),
        Stack::with("PlanConsumer", &json!({"P": parameter(&json!({"Fn::ImportValue": "plans-keep"}))})),
    ])
}

fn plan(world: &World, app: App, stacks: &[&str], fail: bool) -> Run {
    world.deploy_with(
        app,
        json!({"stacks": stacks, "options": {"dryRun": true, "fail": fail, "exclusively": true}}),
    )
}

fn text(world: &World, run: &Run) -> String {
    let object_key = format!("runs/{}/plan.txt", run.name());
    let body = world.aws.api().get_object(world.aws.runs_bucket(), &object_key).unwrap().unwrap();
    String::from_utf8(body).unwrap()
}

#[test]
fn a_plan_is_text_and_document_and_a_pipeline_may_fail_because_of_it() {
    let world = world();
    let new = plan(&world, app(false), &["PlanProducer"], false);
    let said = text(&world, &new);
    assert!(said.starts_with("PlanProducer (us-east-1): 2 to create\n"), "{said}");
    let shown = world.result(&new)["shown"].to_string();
    assert!(shown.contains("(known after `Queue.QueueName`)") && !said.contains("+ Value"), "{shown}");
    assert!(said.contains("plans-keep = \"kept\""), "{said}");
    plan(&world, app(false), &["PlanProducer"], true).refused("PlanHasChanges");
    world.deploy(app(false));

    let both = ["PlanProducer", "PlanConsumer"];
    let same = plan(&world, app(false), &both, true);
    assert_eq!(same.word(), "planned", "{}", same.outcome);
    assert!(text(&world, &same).ends_with("Nothing to change in 2 stacks.\n"), "{}", text(&world, &same));
    assert_eq!(world.result(&same)["shown"][0]["changes"], false);

    let cause = plan(&world, app(true), &["PlanProducer"], true).refused("PlanHasChanges");
    assert!(
        cause["message"].as_str().unwrap().contains("1 of 1 stacks: PlanProducer (us-east-1)"),
        "{cause}"
    );
    assert!(cause["details"]["plan"].as_str().unwrap().ends_with("/plan.txt"), "{cause}");
    let first = plan(&world, app(true), &["PlanProducer"], false);
    let said = text(&world, &first);
    assert_eq!(
        said.lines().take(12).collect::<Vec<_>>().join("\n"),
        "\
PlanProducer (us-east-1): 1 to create, 1 to update, 1 to delete
  ~ Queue  AWS::SQS::Queue
      ~ VisibilityTimeout: 30 → 60
  + Topic  AWS::SNS::Topic
  - Name  AWS::SSM::Parameter
  outputs
    + Topic: (known after `Topic`)
    - Keep: \"kept\"
  exports
    - plans-keep: \"kept\"
        imported by PlanConsumer (us-east-1)
  ! a deploy would be refused: PlanProducer (us-east-1) cannot remove exports",
        "{said}"
    );
    assert!(!said.lines().any(cdkd_offline::is_too_wide), "{said}");
    // The same input gives the same text, byte for byte.
    let second = plan(&world, app(true), &["PlanProducer"], false);
    assert_eq!(text(&world, &second), said);
    assert_eq!(world.result(&second)["shown"], world.result(&first)["shown"]);
    world.run("cdkd-destroy", &json!({"stacks": both}));
}
