//! What single services of AWS refuse, keep or hide. Each test asks the service what it has.

use std::collections::BTreeSet;

use cdkd_e2e::{Stack, World, setting, world};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::{Json, Query};
use serde_json::{Value, json};

use super::outside::get;
use super::resources::{queue_arn, resource, trust};
use super::runs::{document, plan, roll_back};

/// Returns the model that Cloud Control has for a resource on record.
pub(super) fn model(world: &World, stack: &str, logical_id: &str) -> Value {
    let row = world.row(stack, logical_id);
    let request = json!({ "TypeName": row["resourceType"], "Identifier": row["physicalId"] });
    let found = world.aws.api().json(Json::CloudControl, "GetResource", &request).unwrap();
    found["ResourceDescription"]["Properties"].as_str().unwrap().parse().unwrap()
}

fn value(world: &World, stack: &str, logical_id: &str) -> Value {
    world.aws.api().parameter(&world.physical_id(stack, logical_id)).unwrap().unwrap()["Value"].clone()
}

#[test]
fn p21_updates_pass_although_services_refuse_what_they_have_returned() {
    let world = world();
    let app = |text: &str, is_on: bool| {
        let command = json!({ "Name": "glueetl", "ScriptLocation": "s3://scripts/job.py" });
        Stack::with(
            "Echoes",
            &json!({
                "Api": resource("AWS::ApiGatewayV2::Api", &json!({ "Name": "echoes", "ProtocolType": "HTTP" })),
                "Stage": resource("AWS::ApiGatewayV2::Stage", &json!({ "ApiId": { "Ref": "Api" }, "StageName": "live", "AutoDeploy": true, "Description": text })),
                "Job": resource("AWS::Glue::Job", &json!({ "Role": "glue", "Command": command, "WorkerType": "G.1X", "NumberOfWorkers": 2, "Description": text })),
                "Detector": resource("AWS::GuardDuty::Detector", &json!({ "Enable": is_on })),
            }),
        )
    };
    world.deploy(app("first", true));
    world.deploy(app("second", false));
    for changed in ["Stage", "Job"] {
        assert_eq!(model(&world, "Echoes", changed)["Description"], "second");
    }
    assert_eq!(model(&world, "Echoes", "Detector")["Enable"], false);
}

#[test]
fn p21_updates_pass_whether_or_not_cdkd_knows_what_a_service_refuses() {
    let world = world();
    let arn = |service: &str, rest: &str| format!("arn:aws:{service}:us-east-1:123456789012:{rest}");
    let location = |number: u32| arn("datasync", &format!("location/loc-0123456789abcdef{number}"));
    let instance = arn("connect", "instance/i");
    let app = |text: &str| {
        let task = json!({
            "SourceLocationArn": location(1), "DestinationLocationArn": location(2),
            "Excludes": [{ "FilterType": "SIMPLE_PATTERN", "Value": format!("/{text}") }],
        });
        let builders = json!({ "Name": "builders", "InstanceProfileName": "builders", "Description": text });
        let flow = json!({
            "Name": "flow", "ExecutionRoleArn": "arn:aws:iam::123456789012:role/flow", "DefinitionString": "{}", "Description": text,
        });
        // No list of cdkd has this type.
        let user = json!({
            "InstanceArn": instance, "RoutingProfileArn": format!("{instance}/routing-profile/r"), "Username": text,
            "SecurityProfileArns": [format!("{instance}/security-profile/s")],
        });
        let resources = json!({
            "Task": resource("AWS::DataSync::Task", &task),
            "Builders": resource("AWS::ImageBuilder::InfrastructureConfiguration", &builders),
            "Flow": resource("AWS::Bedrock::Flow", &flow),
            "User": resource("AWS::Connect::User", &user),
        });
        Stack::with("MoreEchoes", &resources)
    };
    world.deploy(app("first"));
    world.deploy(app("second"));
    for changed in ["Task", "Builders", "Flow", "User"] {
        assert!(model(&world, "MoreEchoes", changed).to_string().contains("second"), "{changed}");
    }
}

#[test]
fn p5_a_removed_property_is_reset_unless_that_could_lose_data() {
    let world = world();
    let app = |repository: Value, stream: Value| {
        Stack::with(
            "Resets",
            &json!({ "Repository": resource("AWS::ECR::Repository", &repository), "Stream": resource("AWS::Kinesis::Stream", &stream) }),
        )
    };
    world.deploy(app(
        json!({ "ImageTagMutability": "IMMUTABLE" }),
        json!({ "ShardCount": 1, "RetentionPeriodHours": 48 }),
    ));
    let bare = app(json!({}), json!({ "ShardCount": 1 }));
    let told = document(&world, &plan(&world, bare.clone()), "result.json");
    assert!(told.contains("`Stream` keeps its current RetentionPeriodHours"), "{told}");
    world.deploy(bare);
    let repositories = json!({ "repositoryNames": [world.physical_id("Resets", "Repository")] });
    let found = world.aws.api().json(Json::Ecr, "DescribeRepositories", &repositories).unwrap();
    assert_eq!(found["repositories"][0]["imageTagMutability"], "MUTABLE");
    assert_eq!(model(&world, "Resets", "Stream")["RetentionPeriodHours"], 48);
}

#[test]
fn attributes_that_aws_chooses_are_read_and_a_rule_may_stand_twice_in_a_group() {
    let world = world();
    let rule = json!({ "IpProtocol": "tcp", "FromPort": 22, "ToPort": 22, "CidrIp": "10.0.0.0/8" });
    let app = Stack::new(
        "Chosen",
        &json!({
            "Resources": {
                "Vpc": resource("AWS::EC2::VPC", &json!({ "CidrBlock": "10.7.0.0/16" })),
                "Subnet": resource("AWS::EC2::Subnet", &json!({ "VpcId": { "Ref": "Vpc" }, "CidrBlock": "10.7.0.0/24" })),
                "Group": resource("AWS::EC2::SecurityGroup", &json!({ "GroupDescription": "d", "SecurityGroupIngress": [rule, rule] })),
                "Zone": setting(&json!({ "Fn::GetAtt": ["Subnet", "AvailabilityZone"] })),
                "Name": setting(&json!({ "Ref": "Group" })),
            },
            "Outputs": { "VpcOfGroup": { "Value": { "Fn::GetAtt": ["Group", "VpcId"] } } },
        }),
    );
    world.deploy(app);
    let describe = |action: &str, name: &str, id: &str| {
        world.aws.api().query(Query::Ec2, action, &[(name, &world.physical_id("Chosen", id))]).unwrap()
    };
    let subnet = describe("DescribeSubnets", "SubnetId.1", "Subnet");
    assert_eq!(value(&world, "Chosen", "Zone").as_str(), subnet.get("subnetSet/item/availabilityZone"));
    let group = describe("DescribeSecurityGroups", "GroupId.1", "Group");
    assert_eq!(group.all("securityGroupInfo/item/ipPermissions/item").len(), 1);
    assert_eq!(value(&world, "Chosen", "Name").as_str(), group.get("securityGroupInfo/item/groupName"));
    assert_eq!(
        world.record("Chosen")["outputs"]["VpcOfGroup"].as_str(),
        group.get("securityGroupInfo/item/vpcId")
    );
    world.check_as_deployed(&["Chosen"]);

    // The model of a group without rules lacks their list.
    let id = world.physical_id("Chosen", "Group");
    let last_rule = [
        ("GroupId", &*id),
        ("IpPermissions.1.IpProtocol", "tcp"),
        ("IpPermissions.1.FromPort", "22"),
        ("IpPermissions.1.ToPort", "22"),
        ("IpPermissions.1.IpRanges.1.CidrIp", "10.0.0.0/8"),
    ];
    world.aws.api().query(Query::Ec2, "RevokeSecurityGroupIngress", &last_rule).unwrap();
    assert_eq!(world.run("cdkd-drift", &json!({ "stacks": ["Chosen"] })).output()["counts"]["changed"], 1);
}

#[test]
fn a_queue_is_made_again_after_its_name_is_free_and_a_full_rule_gets_other_targets() {
    let world = world();
    world.change_settings(&json!({ "queue_name_delay": 3 }));
    let api = world.aws.api();
    let app = |first: usize| {
        let targets: Value =
            (first..first + 5).map(|n| json!({ "Id": format!("t{n}"), "Arn": queue_arn("held") })).collect();
        Stack::with(
            "Quotas",
            &json!({
                "Queue": resource("AWS::SQS::Queue", &json!({ "QueueName": "held" })),
                "Rule": resource("AWS::Events::Rule", &json!({ "Name": "full", "EventPattern": { "source": ["none"] }, "Targets": targets })),
            }),
        )
    };
    let url = api.json(Json::Sqs, "CreateQueue", &json!({ "QueueName": "held" })).unwrap();
    api.json(Json::Sqs, "DeleteQueue", &url).unwrap();
    world.deploy(app(0));
    assert!(api.queue("held").unwrap().is_some());
    world.deploy(app(2));
    let targets = api.json(Json::Events, "ListTargetsByRule", &json!({ "Rule": "full" })).unwrap();
    let ids: BTreeSet<_> =
        targets["Targets"].as_array().unwrap().iter().map(|target| target["Id"].as_str().unwrap()).collect();
    assert_eq!(ids, ["t2", "t3", "t4", "t5", "t6"].into());
}

#[test]
fn p18_p29_a_new_role_is_waited_for_by_its_policies_and_by_an_instance() {
    let world = world();
    let unknown =
        world.rule(FaultRule::on("iam", "AttachRolePolicy").times(2).answer(404, "NoSuchEntity", "not yet"));
    let mark = world.mark();
    let role = json!({ "AssumeRolePolicyDocument": trust("ec2"), "ManagedPolicyArns": ["arn:aws:iam::aws:policy/ReadOnlyAccess"] });
    world.deploy(Stack::with("Started", &json!({
        "Role": resource("AWS::IAM::Role", &role),
        "Profile": resource("AWS::IAM::InstanceProfile", &json!({ "Roles": [{ "Ref": "Role" }] })),
        "Instance": resource("AWS::EC2::Instance", &json!({ "ImageId": "ami-1", "IamInstanceProfile": { "Ref": "Profile" } })),
    })));
    let attached: Vec<u64> = world
        .since(mark)
        .iter()
        .filter(|request| request.operation == "AttachRolePolicy")
        .map(|request| request.at_us)
        .collect();
    assert_eq!((unknown.fired(), attached.len()), (2, 3));
    assert!(attached[2] - attached[0] >= 2_000_000, "the tries have no pauses: {attached:?}");
    assert_eq!(
        model(&world, "Started", "Instance")["IamInstanceProfile"],
        world.physical_id("Started", "Profile")
    );
}

#[test]
fn a_record_set_is_still_found_after_its_type_has_changed() {
    let world = world();
    let zone = json!({ "Zone": resource("AWS::Route53::HostedZone", &json!({ "Name": "changed.example" })) });
    let with = |kind: &str, address: &str| {
        let mut resources = zone.clone();
        let record = json!({ "HostedZoneId": { "Ref": "Zone" }, "Name": "www.changed.example.", "Type": kind, "TTL": "60", "ResourceRecords": [address] });
        resources["Record"] = resource("AWS::Route53::RecordSet", &record);
        resources
    };
    let records = || {
        let path = format!("/2013-04-01/hostedzone/{}/rrset", world.physical_id("Records", "Zone"));
        world.aws.api().rest_ok("route53", http::Method::GET, &path, &[], &[]).unwrap().text()
    };
    world.deploy(Stack::with("Records", &with("A", "192.0.2.1")));
    roll_back(&world, "Records", with("AAAA", "2001:db8::1"));
    assert!(records().contains("192.0.2.1") && !records().contains("2001:db8"), "{}", records());
    world.deploy(Stack::with("Records", &with("CNAME", "other.example")));
    assert!(records().contains("other.example") && !records().contains("192.0.2.1"), "{}", records());
    world.deploy(Stack::with("Records", &zone));
    assert!(!records().contains("www."), "{}", records());
}

#[test]
fn s16_an_api_key_is_stored_nowhere_and_scrub_removes_one_that_was() {
    let world = world();
    let api = world.aws.api();
    let only_api = json!({ "Api": resource("AWS::AppSync::GraphQLApi", &json!({ "Name": "keyed", "AuthenticationType": "API_KEY" })) });
    let app = |description: &str| {
        let mut resources = only_api.clone();
        resources["Key"] = resource(
            "AWS::AppSync::ApiKey",
            &json!({ "ApiId": { "Fn::GetAtt": ["Api", "ApiId"] }, "Description": description }),
        );
        resources["User"] = setting(&json!({ "Fn::Sub": "${Key.ApiKey} ${Key.ApiKeyId} ${Key}" }));
        Stack::new(
            "Keyed",
            &json!({ "Resources": resources, "Outputs": { "Arn": { "Value": { "Ref": "Key" } } } }),
        )
    };
    let created = world.deploy(app("first"));
    let id = world.row("Keyed", "Api")["attributes"]["ApiId"].as_str().unwrap().to_owned();
    let keys = || get(&world, "appsync", &format!("/v1/apis/{id}/apikeys")).unwrap()["apiKeys"].clone();
    let key = keys()[0]["id"].as_str().unwrap().to_owned();
    assert_eq!(value(&world, "Keyed", "User").as_str().unwrap().matches(&key).count(), 3);
    let updated = world.deploy(app("second"));
    assert_eq!(keys()[0]["description"], "second");
    world.check_as_deployed(&["Keyed"]);
    assert!(!created.says(&key) && !updated.says(&key));
    assert_eq!(world.find(&key), [""; 0]);

    // Earlier versions of cdkd have stored the key in the identifier, in two attributes, and in the notes of its users.
    let concealed = world.physical_id("Keyed", "Key");
    let plain = format!("{id}|{key}");
    let mut record: Value = world.record("Keyed").to_string().replace(&concealed, &plain).parse().unwrap();
    let arn = format!("arn:aws:appsync:us-east-1:123456789012:apis/{id}/apikeys/{key}");
    record["resources"]["Key"]["attributes"] =
        json!({ "ApiId": id, "ApiKey": "***", "ApiKeyId": key, "Arn": arn });
    record["outputs"]["Arn"] = json!(arn);
    api.put_object(
        world.aws.state_bucket(),
        "cdkd/Keyed/us-east-1/state.json",
        record.to_string().as_bytes(),
    )
    .unwrap();
    let scrubbed = world.run("cdkd-scrub", &json!({}));
    assert!(scrubbed.outcome.succeeded() && !scrubbed.says(&key), "{}", scrubbed.outcome);
    assert_eq!(world.find(&key), [""; 0]);
    assert_eq!(world.physical_id("Keyed", "Key"), concealed);

    world.deploy(Stack::with("Keyed", &only_api));
    assert_eq!(keys(), json!([]));
}
