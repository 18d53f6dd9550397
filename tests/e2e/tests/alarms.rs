//! An alarm undoes its own deploy, whatever that has done.

#![allow(clippy::unwrap_used, reason = "what goes wrong in a test's own helpers fails the test")]

use std::time::{Duration, Instant};

use cdkd_e2e::{App, PATIENCE, QUEUE, Stack, World, setting, world};
use cdkd_test_support::{Json, Query};
use serde_json::{Value, json};

use crate::command::{folder, run, text};
use crate::lifecycle::resources::table;
use crate::restored::{retained, stack};

/// Creates an alarm, deploys an app that watches it, and sets it off as soon as a condition holds. Waits for the rollback.
fn deploy_until_alarm(world: &World, name: &str, app: impl Into<App>, is_due: impl Fn() -> bool) {
    let api = world.aws.api();
    let arn = format!("arn:aws:cloudwatch:us-east-1:{}:alarm:{name}", world.aws.account());
    let alarm = [
        ("AlarmName", name),
        ("Namespace", "app"),
        ("MetricName", "errors"),
        ("Statistic", "Sum"),
        ("Period", "60"),
        ("EvaluationPeriods", "1"),
        ("Threshold", "0"),
        ("ComparisonOperator", "GreaterThanThreshold"),
    ];
    api.query(Query::CloudWatch, "PutMetricAlarm", &alarm).unwrap();
    let app = folder(world, name, &app.into());
    let arguments =
        ["deploy", text(&app), "--rollback-trigger-alarm-arns", &arn, "--monitoring-time-minutes", "1"];
    std::thread::scope(|scope| {
        let deploy = scope.spawn(|| run(api, &arguments));
        let began = Instant::now();
        while !is_due() && began.elapsed() < PATIENCE && !deploy.is_finished() {
            std::thread::sleep(Duration::from_millis(50));
        }
        for state in ["ALARM", "OK"] {
            let change = [("AlarmName", name), ("StateValue", state), ("StateReason", "test")];
            api.query(Query::CloudWatch, "SetAlarmState", &change).unwrap();
        }
        deploy.join().unwrap().refuses("the rollback has succeeded");
    });
}

fn keyed_by(key: &Value) -> Value {
    let mut table = table("");
    table["Properties"]["AttributeDefinitions"][0]["AttributeName"] = key.clone();
    table["Properties"]["KeySchema"][0]["AttributeName"] = key.clone();
    table
}

#[test]
fn an_alarm_undoes_new_values_of_ssm_parameters_and_keeps_the_table_of_an_earlier_import() {
    let world = world();
    let api = world.aws.api();
    let set = |value: &str| {
        let parameter = json!({ "Name": "/alarms/key", "Value": value, "Type": "String", "Overwrite": true });
        api.json(Json::Ssm, "PutParameter", &parameter).unwrap();
        let outputs = json!({ "Key": { "Value": value, "Export": { "Name": "alarms-key" } } });
        world.deploy(Stack::new(
            "AlarmsKey",
            &json!({ "Resources": { "P": setting(&json!("x")) }, "Outputs": outputs }),
        ));
    };
    let of_ssm = json!("{{resolve:ssm:/alarms/key}}");
    let tables = json!({ "OfSsm": keyed_by(&of_ssm), "OfImport": keyed_by(&json!({ "Fn::ImportValue": "alarms-key" })) });
    let app = || stack("AlarmsValues", &of_ssm, &tables);
    let ids = || ["OfSsm", "OfImport"].map(|id| world.physical_id("AlarmsValues", id));
    set("one");
    world.deploy(app());
    let before = ids();
    set("two");

    deploy_until_alarm(&world, "alarms-values", app(), || ids().iter().all(|id| !before.contains(id)));
    assert_eq!((world.held("AlarmsValues"), ids()), ("one".to_owned(), before.clone()));
    let listed = api.json(Json::DynamoDb, "ListTables", &json!({})).unwrap();
    let names = listed["TableNames"].as_array().unwrap().iter().filter_map(Value::as_str);
    let mut names: Vec<&str> = names.filter(|name| name.starts_with("AlarmsValues")).collect();
    names.sort_by(|one, other| other.cmp(one));
    assert_eq!(names, before);

    world.deploy_with(app(), json!({ "rollbackTriggers": {} })).output();
    assert!(world.held("AlarmsValues") == "two" && ids().iter().all(|id| !before.contains(id)));
}

#[test]
fn a_commit_whose_named_resources_an_alarm_has_retained_can_be_deployed_again() {
    let world = world();
    let named =
        |name: &str| json!({ "Q": retained(json!({ "Type": QUEUE, "Properties": { "QueueName": name } })) });
    let next = || {
        App::from(stack("AlarmsOld", &json!("two"), &named("alarmsnamed-old"))).stack(stack(
            "AlarmsNew",
            &json!("two"),
            &named("alarmsnamed-new"),
        ))
    };
    world.deploy(stack("AlarmsOld", &json!("one"), &json!({})));
    let has_both = || world.queues("alarmsnamed") == 2;
    deploy_until_alarm(&world, "alarms-named", next(), has_both);
    assert!(world.held("AlarmsOld") == "one" && has_both());

    assert_eq!(world.deploy_with(next(), json!({ "rollbackTriggers": {} })).word(), "deployed");
    assert!(
        world.held("AlarmsNew") == "two" && world.physical_id("AlarmsNew", "Q").ends_with("/alarmsnamed-new")
    );
}
