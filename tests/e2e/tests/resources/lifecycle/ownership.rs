//! cdkd changes and deletes only what the stack owns.

use cdkd_e2e::{Gate, QUEUE, Stack, World, world, world_of_cloud_control};
use cdkd_fault_proxy::{FaultRule, When};
use cdkd_test_support::{Json, Query};
use serde_json::json;

use super::outside::{endpoints, grants, key_of, make_key, make_role, make_topic, subscribe};
use super::resources::{
    RECEIVE, SEND, alias, allow, policy, queue_arn, resource, role_policy, subscription, table, trust,
};
use super::runs::check_collision;

#[test]
fn the_inline_policy_of_another_stack_is_refused() {
    let world = world();
    let role = "owned-grants";
    make_role(&world, role);
    world.deploy(Stack::with("GrantsFirst", &json!({ "Grants": policy(role, SEND) })));
    for second in [policy(role, RECEIVE), role_policy(role, RECEIVE), policy(role, SEND)] {
        check_collision(&world.try_deploy(Stack::with("GrantsSecond", &json!({ "Grants": second }))));
        assert_eq!(grants(&world, role), Some(allow(SEND)));
    }
    world.try_destroy(&["GrantsSecond"]);
    assert_eq!(grants(&world, role), Some(allow(SEND)));
}

#[test]
fn two_stacks_of_one_run_do_not_both_get_an_inline_policy() {
    let world = world();
    let role = "raced-grants";
    make_role(&world, role);
    let stacks = [("RaceLeft", SEND), ("RaceRight", RECEIVE)];
    let run = world.try_deploy(
        stacks.map(|(name, action)| Stack::with(name, &json!({ "Grants": policy(role, action) }))),
    );
    check_collision(&run);
    let winner = stacks.iter().find(|(name, _)| run.outcomes().contains(&format!("{name} deployed")));
    assert_eq!(grants(&world, role), winner.map(|(_, action)| allow(action)), "{}", run.outcome);
}

#[test]
fn an_alias_that_exists_is_refused_although_it_leads_to_the_same_key() {
    let world = world();
    let name = "alias/of-others";
    let key = make_key(&world);
    world
        .aws
        .api()
        .json(Json::Kms, "CreateAlias", &json!({ "AliasName": name, "TargetKeyId": key }))
        .unwrap();
    check_collision(&world.try_deploy(Stack::with("TakenAlias", &json!({ "Alias": alias(name, &key) }))));
    assert_eq!(key_of(&world, name), Some(key));
}

#[test]
fn a_subscription_that_exists_is_refused_also_on_a_later_page() {
    let world = world();
    let api = world.aws.api();
    let topic = make_topic(api, "of-others");
    for number in 0..100 {
        subscribe(api, &topic, &format!("earlier-{number}"));
    }
    let arn = subscribe(api, &topic, "taken");
    let mut by_cloud_control = subscription(&topic, "taken");
    by_cloud_control["Properties"]["Region"] = json!("us-east-1");
    for taken in [subscription(&topic, "taken"), by_cloud_control] {
        check_collision(&world.try_deploy(Stack::with("TakenSubscription", &json!({ "Taken": taken }))));
        api.query(Query::Sns, "GetSubscriptionAttributes", &[("SubscriptionArn", &arn)]).unwrap();
    }
}

#[test]
fn a_subscription_that_exists_in_another_region_is_refused() {
    let world = world();
    let far = world.aws.api().in_region("eu-west-1");
    let topic = make_topic(&far, "far-of-others");
    subscribe(&far, &topic, "taken");
    let mut taken = subscription(&topic, "taken");
    taken["Properties"]["Region"] = json!("eu-west-1");
    check_collision(&world.try_deploy(Stack::with("FarSubscription", &json!({ "Taken": taken }))));
    assert_eq!(endpoints(&far, &topic), [queue_arn("taken")]);
}

fn check_that_foreign_tags_stay(world: &World, name: &str) {
    let api = world.aws.api();
    let app = |team: Option<&str>| {
        let mut resources = json!({
            "Table": table("id"), "Queue": resource(QUEUE, &json!({})),
            "Group": resource("AWS::Logs::LogGroup", &json!({ "LogGroupName": name })),
        });
        if let Some(team) = team {
            for id in ["Table", "Queue", "Group"] {
                resources[id]["Properties"]["Tags"] = json!([{ "Key": "team", "Value": team }]);
            }
        }
        Stack::with(name, &resources)
    };
    world.deploy(app(Some("red")));
    let arn = api.table(&world.physical_id(name, "Table")).unwrap().unwrap()["TableArn"].take();
    let url = world.physical_id(name, "Queue");
    let map = json!({ "backup": "daily" });
    let list = json!([{ "Key": "backup", "Value": "daily" }]);
    api.json(Json::DynamoDb, "TagResource", &json!({ "ResourceArn": arn, "Tags": list })).unwrap();
    api.json(Json::Sqs, "TagQueue", &json!({ "QueueUrl": url, "Tags": map })).unwrap();
    api.json(Json::Logs, "TagLogGroup", &json!({ "logGroupName": name, "tags": map })).unwrap();
    for team in [Some("blue"), None] {
        world.deploy(app(team));
        for tags in [
            api.json(Json::DynamoDb, "ListTagsOfResource", &json!({ "ResourceArn": arn })),
            api.json(Json::Sqs, "ListQueueTags", &json!({ "QueueUrl": url })),
            api.json(Json::Logs, "ListTagsLogGroup", &json!({ "logGroupName": name })),
        ] {
            let tags = tags.unwrap().to_string();
            let found = ["daily", "red", "blue"].map(|value| tags.contains(&format!("\"{value}\"")));
            assert_eq!(found, [true, false, team.is_some()], "{tags}");
        }
    }
}

#[test]
fn a_tag_of_another_tool_stays() {
    check_that_foreign_tags_stay(&world(), "ForeignTags");
}

#[test]
fn a_tag_of_another_tool_stays_if_cloud_control_makes_everything() {
    check_that_foreign_tags_stay(&world_of_cloud_control(), "ForeignTagsControl");
}

#[test]
fn a_patch_of_a_role_keeps_the_inline_policy_of_another_stack() {
    let world = world_of_cloud_control();
    let role = "patched-grants";
    let app = |action: &str| {
        let properties = json!({
            "RoleName": role, "AssumeRolePolicyDocument": trust("lambda"),
            "Policies": [{ "PolicyName": "own", "PolicyDocument": allow(action) }],
        });
        Stack::with("PatchedRole", &json!({ "Role": resource("AWS::IAM::Role", &properties) }))
    };
    world.deploy(app(SEND));
    world.deploy(Stack::with("PatchedGuest", &json!({ "Grants": policy(role, SEND) })));
    world.deploy(app(RECEIVE));
    assert_eq!(grants(&world, role), Some(allow(SEND)));
}

#[test]
fn two_runs_do_not_both_get_an_inline_policy() {
    let world = world();
    let role = "claimed-grants";
    make_role(&world, role);
    let app = |name: &str, action: &str| Stack::with(name, &json!({ "Grants": policy(role, action) }));
    std::thread::scope(|scope| {
        // The first run has found the name free, and has not written yet.
        let write = Gate::new(&world, FaultRule::on("iam", "PutRolePolicy"), When::Before);
        scope.spawn(|| world.deploy(app("ClaimFirst", SEND)));
        write.wait();
        check_collision(&world.try_deploy(app("ClaimSecond", RECEIVE)));
    });
    assert_eq!(grants(&world, role), Some(allow(SEND)));
    world.destroy("ClaimFirst");
    world.deploy(app("ClaimSecond", RECEIVE));
    assert_eq!(grants(&world, role), Some(allow(RECEIVE)));
}

#[test]
fn an_inline_policy_stays_that_a_damaged_or_newer_record_may_have() {
    let world = world();
    let role = "doubted-grants";
    make_role(&world, role);
    world.deploy(Stack::with("Doubted", &json!({ "Grants": policy(role, SEND) })));
    let mut other = world.record("Doubted");
    other["stackName"] = json!("Other");
    other["version"] = json!(16);
    let store = |body: &str| {
        let key = "cdkd/Other/us-east-1/state.json";
        world.aws.api().put_object(world.aws.state_bucket(), key, body.as_bytes()).unwrap();
    };
    store("{half");
    let run = world.try_destroy(&["Doubted"]);
    assert_eq!(grants(&world, role), Some(allow(SEND)));
    assert!(!run.outcome.succeeded() && run.says("Other (us-east-1)"), "{}", run.outcome);
    store(&other.to_string());
    world.destroy("Doubted");
    assert_eq!(grants(&world, role), Some(allow(SEND)));
}
