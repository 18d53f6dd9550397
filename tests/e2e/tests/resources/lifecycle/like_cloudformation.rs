//! No needless refusal.

use cdkd_e2e::{QUEUE, Stack, setting, world};
use cdkd_test_support::Query;
use serde_json::{Value, json};

use super::outside::{endpoints, grants, key_of, make_key, make_role, make_topic};
use super::resources::{
    RECEIVE, SEND, alias, allow, allow_service, policy, queue_arn, resource, subscription,
};
use super::runs::steps;

#[test]
fn a_retained_bucket_is_not_in_the_way_when_its_logical_id_comes_back() {
    let world = world();
    world.give_up_data();
    let name = "RetainedAgain";
    let app =
        || Stack::with(name, &json!({ "Bucket": { "Type": "AWS::S3::Bucket", "DeletionPolicy": "Retain" } }));
    world.deploy(app());
    let api = world.aws.api();
    let old = world.physical_id(name, "Bucket");
    api.put_object(&old, "kept", b"data").unwrap();
    let removal = world.deploy(Stack::with(name, &json!({ "P": setting(&json!("x")) })));
    world.deploy(app());
    let new = world.physical_id(name, "Bucket");
    assert!(new != old && api.bucket_exists(&new).unwrap(), "{new}");
    assert_eq!(api.get_object(&old, "kept").unwrap().unwrap(), b"data");
    assert_eq!(steps(&world, &removal, "retain"), [old]);
}

#[test]
fn a_named_security_group_is_replaced_with_its_vpc() {
    let world = world();
    let name = "ScopedGroup";
    for block in ["10.1.0.0/16", "10.2.0.0/16"] {
        let group = json!({ "VpcId": { "Ref": "Vpc" }, "GroupName": name, "GroupDescription": "web" });
        let resources = json!({
            "Vpc": resource("AWS::EC2::VPC", &json!({ "CidrBlock": block })),
            "Group": resource("AWS::EC2::SecurityGroup", &group),
        });
        world.deploy(Stack::with(name, &resources));
        let named = [("Filter.1.Name", "group-name"), ("Filter.1.Value.1", name)];
        let found = world.aws.api().query(Query::Ec2, "DescribeSecurityGroups", &named).unwrap();
        let vpcs: Vec<&str> =
            found.all("securityGroupInfo/item/vpcId").iter().map(|element| element.text.as_str()).collect();
        assert_eq!(vpcs, [world.physical_id(name, "Vpc")]);
    }
}

#[test]
fn a_queue_policy_gets_a_new_logical_id() {
    let world = world();
    let name = "MovedPolicy";
    let document = allow_service("events", SEND);
    for id in ["Old", "New"] {
        let resources = json!({
            "Queue": resource(QUEUE, &json!({ "QueueName": name })),
            id: resource("AWS::SQS::QueuePolicy", &json!({ "Queues": [{ "Ref": "Queue" }], "PolicyDocument": document })),
        });
        world.deploy(Stack::with(name, &resources));
        let queue = world.aws.api().queue(name).unwrap().unwrap();
        assert_eq!(queue["Policy"].as_str().unwrap().parse::<Value>().unwrap(), document);
    }
}

#[test]
fn an_alias_a_subscription_and_a_policy_are_handed_over_to_their_new_logical_ids() {
    let world = world();
    let name = "HandedOver";
    let known_as = "alias/handed-over";
    make_role(&world, name);
    let first = make_key(&world);
    let second = make_key(&world);
    let topic = make_topic(world.aws.api(), name);
    let there = || (key_of(&world, known_as), endpoints(world.aws.api(), &topic), grants(&world, name));
    for (round, key, action) in [(1, &first, SEND), (2, &first, SEND), (3, &second, RECEIVE)] {
        let resources = json!({
            format!("Alias{round}"): alias(known_as, key), format!("Grants{round}"): policy(name, action),
            format!("Subscription{round}"): subscription(&topic, "q"),
        });
        world.deploy(Stack::with(name, &resources));
        assert_eq!(there(), (Some(key.clone()), vec![queue_arn("q")], Some(allow(action))), "{round}");
    }
    world.destroy(name);
    assert_eq!(there(), (None, vec![], None));
}

#[test]
fn the_later_policy_of_a_topic_wins_and_the_other_one_outlives_it() {
    let world = world();
    let name = "TwoPolicies";
    let topic = make_topic(world.aws.api(), name);
    let document = |service: &str| allow_service(service, "sns:Publish");
    let of = |service: &str| {
        resource("AWS::SNS::TopicPolicy", &json!({ "Topics": [topic], "PolicyDocument": document(service) }))
    };
    let there = || world.aws.api().topic(&topic).unwrap().unwrap()["Policy"].parse::<Value>().unwrap();
    let mut both = json!({ "First": of("events"), "Second": of("s3") });
    both["Second"]["DependsOn"] = json!("First");
    let first = json!({ "First": of("events") });
    let second = json!({ "Second": of("s3") });
    for (resources, service) in [(&both, "s3"), (&first, "events"), (&both, "s3"), (&second, "s3")] {
        world.deploy(Stack::with(name, resources));
        assert_eq!(there(), document(service), "{resources}");
    }
    world.destroy(name);
    assert_eq!(there()["Id"], "__default_policy_ID");
}
