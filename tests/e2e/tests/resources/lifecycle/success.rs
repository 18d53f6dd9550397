//! After `deployed`, AWS has what a first deploy of the template would have made.

use cdkd_e2e::{PARAMETER, Stack, setting, world};
use cdkd_test_support::Json;
use serde_json::{Value, json};

use super::outside::{endpoints, get, subscribe};
use super::resources::{queue_arn, resource};

#[test]
fn a_subscription_that_is_removed_from_its_topic_ends_and_others_stay() {
    let world = world();
    let app =
        |topic: &Value| Stack::with("Unsubscribed", &json!({ "Topic": resource("AWS::SNS::Topic", topic) }));
    world.deploy(app(&json!({ "Subscription": [{ "Protocol": "sqs", "Endpoint": queue_arn("own") }] })));
    let api = world.aws.api();
    let topic = world.physical_id("Unsubscribed", "Topic");
    assert_eq!(endpoints(api, &topic), [queue_arn("own")]);
    subscribe(api, &topic, "guest");
    world.deploy(app(&json!({})));
    assert_eq!(endpoints(api, &topic), [queue_arn("guest")]);
}

#[test]
fn a_removed_write_only_property_is_reset_or_removed_by_cloudformation() {
    let world = world();
    let pipe = json!({ "RoleArn": "arn:aws:iam::123456789012:role/r", "Source": queue_arn("s"), "Target": queue_arn("t") });
    let plain = json!({
        "P": resource(PARAMETER, &json!({ "Name": "/write-only", "Type": "String", "Value": "1" })),
        "Bucket": resource("AWS::S3::Bucket", &json!({})), "Pipe": resource("AWS::Pipes::Pipe", &pipe),
    });
    let mut full = plain.clone();
    full["P"]["Properties"]["AllowedPattern"] = json!("^[0-9]$");
    full["P"]["Properties"]["Description"] = json!("a digit");
    full["Bucket"]["Properties"]["AccessControl"] = json!("PublicRead");
    full["Pipe"]["Properties"]["SourceParameters"] =
        json!({ "FilterCriteria": { "Filters": [{ "Pattern": r#"{"body":["a"]}"# }] } });
    let described = || {
        let request = json!({ "ParameterFilters": [{ "Key": "Name", "Values": ["/write-only"] }] });
        let found = world.aws.api().json(Json::Ssm, "DescribeParameters", &request).unwrap();
        ["AllowedPattern", "Description"]
            .map(|name| found["Parameters"][0][name].as_str().unwrap_or_default().to_owned())
    };
    world.deploy(Stack::with("WriteOnly", &full));
    assert_eq!(described(), ["^[0-9]$", "a digit"]);
    let run = world.deploy(Stack::with("WriteOnly", &plain));
    assert_eq!(described(), ["", ""]);
    let warnings = world.result(&run)["warnings"].to_string();
    let named = ["Bucket", "Pipe", "P"].map(|id| warnings.contains(&format!("`{id}` in a temporary stack")));
    assert!(!warnings.contains("keeps"), "{warnings}");
    assert_eq!(named, [true, true, false], "{warnings}");
}

#[test]
fn what_refers_to_a_schedule_follows_it_to_another_group() {
    let world = world();
    let group = |name: &str| resource("AWS::Scheduler::ScheduleGroup", &json!({ "Name": name }));
    for id in ["Old", "New"] {
        let resources = json!({
            "Old": group("regrouped-Old"), "New": group("regrouped-New"),
            "Schedule": { "Type": "AWS::Scheduler::Schedule", "Properties": {
                "FlexibleTimeWindow": { "Mode": "OFF" }, "ScheduleExpression": "rate(9 days)", "GroupName": { "Ref": id },
                "Target": { "Arn": queue_arn("q"), "RoleArn": "arn:aws:iam::123456789012:role/r" },
            } },
            "P": setting(&json!({ "Fn::GetAtt": ["Schedule", "Arn"] })),
        });
        world.deploy(Stack::with("Regrouped", &resources));
        let held = world.held("Regrouped");
        assert!(held.contains(&format!("/regrouped-{id}/")), "{held}");
        let listed = get(&world, "scheduler", "/schedules").unwrap();
        let arns =
            listed["Schedules"].as_array().unwrap().iter().filter_map(|schedule| schedule["Arn"].as_str());
        assert_eq!(arns.filter(|arn| arn.contains("/regrouped-")).collect::<Vec<_>>(), [held]);
    }
}
