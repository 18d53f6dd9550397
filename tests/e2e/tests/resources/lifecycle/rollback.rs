//! `rolledBack` means as before. Otherwise the outcome is `failed`, and the next deploy repairs the stack.

use cdkd_e2e::{Stack, world};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::Json;
use serde_json::{Value, json};

use super::outside::{endpoints, grants, make_role};
use super::resources::{RECEIVE, SEND, allow, malformed_policies, policy, resource, subscription, trust};
use super::runs::{check_rolled_back, roll_back};
use crate::migration::adopt::{adopt, deploy_with_cloudformation};

fn role(name: &str, trusted: &str, policies: &Value) -> Stack {
    let role = json!({ "RoleName": name, "AssumeRolePolicyDocument": trust(trusted), "Policies": policies });
    Stack::with(name, &json!({ "Role": resource("AWS::IAM::Role", &role) }))
}

#[test]
fn an_update_that_fails_after_its_first_call_is_rolled_back() {
    let world = world();
    let name = "HalfUpdated";
    world.deploy(role(name, "lambda", &json!([])));
    let before = world.aws.api().role(name).unwrap();
    check_rolled_back(&world.try_deploy(role(name, "ec2", &malformed_policies())), name);
    assert_eq!(world.aws.api().role(name).unwrap(), before);
}

#[test]
fn an_update_that_cannot_be_rolled_back_is_failed_and_the_old_template_repairs_it() {
    let world = world();
    let name = "NotUndone";
    world.deploy(role(name, "lambda", &json!([])));
    {
        let _refusals = [("iam", "UpdateAssumeRolePolicy"), ("cloudcontrol", "UpdateResource")].map(
            |(service, action)| {
                world.rule(FaultRule::on(service, action).body("lambda.amazonaws.com").answer(
                    400,
                    "InvalidInput",
                    "not today",
                ))
            },
        );
        let run = world.try_deploy(role(name, "ec2", &malformed_policies()));
        assert_eq!(run.outcomes(), [format!("{name} failed")], "{}", run.outcome);
    }
    assert_eq!(world.deploy(role(name, "lambda", &json!([]))).word(), "deployed");
    assert_eq!(world.aws.api().role(name).unwrap().unwrap().trust, trust("lambda"));
}

#[test]
fn the_first_change_of_an_adopted_policy_is_rolled_back() {
    let world = world();
    let name = "AdoptedGrants";
    make_role(&world, name);
    let app = Stack::with(name, &json!({ "Grants": policy(name, SEND) })).into();
    deploy_with_cloudformation(world.aws.api(), &app, &[(name, "AdoptedGrants.template.json")]);
    let run = adopt(&world, &[name]);
    assert!(run.outcome.succeeded(), "{}", run.outcome);
    assert_eq!(grants(&world, name), Some(allow(SEND)));
    roll_back(&world, name, json!({ "Grants": policy(name, RECEIVE) }));
    assert_eq!(grants(&world, name), Some(allow(SEND)));
}

#[test]
fn what_a_replacement_deletes_first_comes_back_or_is_named_as_lost() {
    let world = world();
    let name = "DeletedFirst";
    let app = |filter: &str, unit: &str| {
        let resources = json!({
            "Group": resource("AWS::Logs::LogGroup", &json!({ "LogGroupName": name })),
            "Filter": { "Type": "AWS::Logs::MetricFilter", "Properties": {
                "LogGroupName": { "Ref": "Group" }, "FilterName": filter, "FilterPattern": "x",
                "MetricTransformations": [{ "MetricName": "m", "MetricNamespace": "n", "MetricValue": "1", "Unit": unit }],
            } },
        });
        Stack::with(name, &resources)
    };
    let filters = || -> Vec<Value> {
        let found = world
            .aws
            .api()
            .json(Json::Logs, "DescribeMetricFilters", &json!({ "logGroupName": name }))
            .unwrap();
        found["metricFilters"].as_array().unwrap().iter().map(|filter| filter["filterName"].clone()).collect()
    };
    world.deploy(app("old-filter", "Count"));
    assert_eq!(filters(), ["old-filter"]);
    let run = world.try_deploy(app("new-filter", "Counts"));
    if filters().is_empty() {
        assert_eq!(run.outcomes(), [format!("{name} failed")], "{}", run.outcome);
        assert!(world.result(&run).to_string().contains("old-filter"), "{}", run.outcome);
    } else {
        check_rolled_back(&run, name);
    }
    world.deploy(app("old-filter", "Count"));
    assert_eq!(filters(), ["old-filter"]);
}

#[test]
fn a_create_whose_repeat_is_refused_after_a_lost_response_is_rolled_back() {
    let world = world();
    let mut resources = json!({ "Topic": resource("AWS::SNS::Topic", &json!({})) });
    world.deploy(Stack::with("LostSubscribe", &resources));
    let topic = world.physical_id("LostSubscribe", "Topic");

    let subscribe = || FaultRule::on("sns", "Subscribe");
    let lost = world.rule(subscribe().nth(1).answer_after(500, "InternalError", "lost"));
    let _refused = world.rule(subscribe().nth(2).times(999).answer(400, "ValidationError", "refused"));
    resources["Subscription"] = subscription(&topic, "lost-subscribe");
    world.try_deploy(Stack::with("LostSubscribe", &resources)).refused("ProvisioningFailed");

    assert_eq!(lost.fired(), 1);
    assert_eq!(endpoints(world.aws.api(), &topic), [""; 0]);
}
