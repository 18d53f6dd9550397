//! What the services of AWS do besides what was asked of them: they answer late, add values, refuse for a
//! moment, and keep some resources to themselves. The emulator does the same (`infra/local/README.md`).

use cdkd_e2e::{
    Handler, QUEUE, Stack, consumer, success, world, world_of_cloud_control, world_with_time_limit,
};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::{Json, Query, Xml};
use serde_json::{Value, json};

const TOPIC: &str = "AWS::SNS::Topic";

fn role(service: &str) -> Value {
    json!({ "Type": "AWS::IAM::Role", "Properties": { "AssumeRolePolicyDocument": {
        "Version": "2012-10-17",
        "Statement": [{ "Effect": "Allow", "Principal": { "Service": service }, "Action": "sts:AssumeRole" }],
    } } })
}

#[test]
fn p9_p18_a_role_that_is_not_visible_yet_is_waited_for() {
    let world = world_of_cloud_control();
    let resources = |depends: bool| {
        let mut topic = json!({ "Type": TOPIC, "Properties": {} });
        if depends {
            topic["DependsOn"] = json!("R");
        }
        json!({ "R": role("lambda.amazonaws.com"), "T": topic })
    };
    let refused = |stack: &str| {
        world.fault(&json!({
            "type": TOPIC, "operation": "CREATE", "match": stack, "mode": "event", "times": 2,
            "error": { "HandlerErrorCode": "InvalidRequest", "StatusMessage":
                "The provided execution role does not have permissions to call ReceiveMessage on SQS" },
        }));
    };
    refused("NotVisible");
    world.deploy(Stack::with("NotVisible", &resources(true)));
    assert_eq!(world.hits("NotVisible"), 2);
    // The role may also be one that somebody has made just before the run.
    refused("NotNew");
    world.deploy(Stack::with("NotNew", &resources(false)));
    assert_eq!(world.hits("NotNew"), 2);
}

#[test]
fn p19_a_resource_that_is_not_found_at_first_is_read_again() {
    let world = world();
    let network = json!({
        "Vpc": { "Type": "AWS::EC2::VPC", "Properties": { "CidrBlock": "10.19.0.0/16" } },
        "Subnet": { "Type": "AWS::EC2::Subnet", "Properties": { "VpcId": { "Ref": "Vpc" }, "CidrBlock": "10.19.1.0/24" } },
        "Routes": { "Type": "AWS::EC2::RouteTable", "Properties": { "VpcId": { "Ref": "Vpc" } } },
        "Link": { "Type": "AWS::EC2::SubnetRouteTableAssociation", "Properties": {
            "SubnetId": { "Ref": "Subnet" }, "RouteTableId": { "Ref": "Routes" },
        } },
    });
    world.deploy(Stack::with("LateLink", &network));
    let link = world.row("LateLink", "Link");
    assert_eq!(link["attributes"]["Id"], link["physicalId"], "{link}");
    world.destroy("LateLink");
}

const BALANCER: &str = "AWS::ElasticLoadBalancingV2::LoadBalancer";

/// A load balancer with a listener, and a parameter that has its address.
fn balanced() -> Value {
    json!({
        "Balancer": { "Type": BALANCER, "Properties": {
            "Scheme": "internal", "Subnets": ["subnet-1", "subnet-2"],
        } },
        "Listener": { "Type": "AWS::ElasticLoadBalancingV2::Listener", "Properties": {
            "LoadBalancerArn": { "Ref": "Balancer" }, "Port": 80, "Protocol": "HTTP",
            "DefaultActions": [{ "Type": "fixed-response", "FixedResponseConfig": { "StatusCode": "200" } }],
        } },
        "Address": { "Type": "AWS::SSM::Parameter", "Properties": {
            "Type": "String", "Value": { "Fn::GetAtt": ["Balancer", "DNSName"] },
        } },
    })
}

/// A load balancer takes minutes, and its listener can use it after seconds. So the listener exists when the
/// create of the load balancer fails at last.
#[test]
fn p30_a_listener_does_not_wait_for_its_load_balancer_and_is_deleted_before_it() {
    let world = world();
    let resources = balanced();
    let fails = |stack: &str| {
        world.fault(&json!({
            "type": BALANCER, "operation": "CREATE", "match": stack,
            "mode": "event", "after": true, "delay": 8.0,
            "error": { "HandlerErrorCode": "NotStabilized", "StatusMessage": "the load balancer has failed" },
        }));
    };
    let changes = |mark: u64| {
        let short = |call: String| {
            let words: Vec<&str> = call.split([' ', ':']).collect();
            format!("{} {}", words[0], words[5])
        };
        world.mutations(mark).into_iter().map(short).collect::<Vec<_>>()
    };

    fails("Early");
    let mark = world.mark();
    let cause = world.try_deploy(Stack::with("Early", &resources)).refused("ProvisioningFailed");
    assert_eq!(cause["details"]["stacks"][0]["outcome"], "rolledBack", "{cause}");
    let calls = changes(mark);
    assert_eq!((calls.len(), calls[0].as_str()), (6, "CreateResource LoadBalancer"), "{calls:?}");
    assert_eq!(calls[5], "DeleteResource LoadBalancer", "{calls:?}");
    world.check_not_on_record("Early");

    // Without a rollback, the load balancer leaves the record, and the next deploy creates another one.
    fails("Kept");
    let input = json!({ "options": { "rollback": false } });
    world.deploy_with(Stack::with("Kept", &resources), input).refused("ProvisioningFailed");
    assert_eq!(world.record("Kept")["resources"].get("Balancer"), None);
    world.deploy(Stack::with("Kept", &resources));
    let balancer = world.physical_id("Kept", "Balancer");
    assert_eq!(world.row("Kept", "Listener")["properties"]["LoadBalancerArn"], balancer.as_str());
    world.destroy("Kept");

    // AWS does not promise to find a resource before it is finished. Then the others wait.
    world.change_settings(&json!({ "early_reads": false }));
    fails("Waiting");
    let mark = world.mark();
    world.try_deploy(Stack::with("Waiting", &resources)).refused("ProvisioningFailed");
    assert_eq!(changes(mark), ["CreateResource LoadBalancer", "DeleteResource LoadBalancer"]);
    world.check_not_on_record("Waiting");
}

#[test]
fn p30_a_resource_that_outlasts_the_invocation_is_finished_by_the_next() {
    let world = world_with_time_limit(8);
    world.fault(&json!({ "type": BALANCER, "operation": "CREATE", "mode": "delay", "delay": 12.0 }));
    let mark = world.mark();
    world.deploy(Stack::with("Long", &balanced()));
    let balancer = world.row("Long", "Balancer");
    assert_eq!(balancer["metadata"]["cdkd"].get("unfinished"), None, "{balancer}");
    assert_eq!(world.mutations(mark).len(), 3, "everything is created once");
    assert_eq!(world.deploy(Stack::with("Long", &balanced())).word(), "unchanged");
    world.destroy("Long");
}

const SITE: &str = "AWS::CloudFront::Distribution";

/// A distribution works long before all edge locations have it. What has become of it is found by the
/// schedule and by the next run.
#[test]
fn p31_a_run_ends_before_a_distribution_has_settled() {
    let world = world();
    let site = |comment: &str| {
        let origin = json!({ "Id": "o", "DomainName": "example.com", "CustomOriginConfig": { "OriginProtocolPolicy": "https-only" } });
        let behavior = json!({ "TargetOriginId": "o", "ViewerProtocolPolicy": "redirect-to-https" });
        json!({ "Site": { "Type": SITE, "Properties": { "DistributionConfig": {
            "Enabled": true, "Comment": comment, "Origins": [origin], "DefaultCacheBehavior": behavior,
        } } } })
    };
    let takes = |stack: &str, seconds: f64, error: Option<Value>| {
        let mut fault = json!({
            "type": SITE, "operation": "CREATE", "match": stack, "mode": "delay", "delay": seconds,
        });
        if let Some(error) = error {
            fault["mode"] = json!("event");
            fault["after"] = json!(true);
            fault["error"] = error;
        }
        world.fault(&fault);
    };
    let settling = |stack: &str| world.row(stack, "Site")["metadata"]["cdkd"]["settling"].is_string();
    let followed =
        || world.aws.api().list_objects(world.aws.state_bucket(), "cdkd-settling/cdkd/").unwrap().len();
    let sweep = || world.aws.api().invoke("cdkd-save-state", &json!({ "action": "sweep" })).unwrap();

    takes("Spreads", 30.0, None);
    let run = world.deploy(Stack::with("Spreads", &site("one")));
    assert!(settling("Spreads"));
    assert_eq!(world.result(&run)["stacks"][0]["settling"], json!(["Site"]));
    assert_eq!(followed(), 1);
    assert_eq!(world.deploy(Stack::with("Spreads", &site("one"))).word(), "unchanged");
    assert!(settling("Spreads"));
    // AWS refuses to change the distribution until it has settled, so the next run waits for that.
    world.deploy(Stack::with("Spreads", &site("two")));
    assert!(!settling("Spreads"));
    sweep();
    assert_eq!(followed(), 0);
    world.destroy("Spreads");

    takes(
        "Breaks",
        10.0,
        Some(json!({ "HandlerErrorCode": "NotStabilized", "StatusMessage": "it has failed" })),
    );
    world.deploy(Stack::with("Breaks", &site("one")));
    let first = world.physical_id("Breaks", "Site");
    while followed() > 0 {
        std::thread::sleep(std::time::Duration::from_millis(500));
        sweep();
    }
    let log = world.aws.api().log_lines("/aws/lambda/cdkd-save-state").unwrap();
    assert!(log.iter().any(|line| line.contains("resource has now failed to stabilize")), "{log:?}");
    assert_eq!(world.deploy(Stack::with("Breaks", &site("one"))).word(), "deployed");
    assert_ne!(world.physical_id("Breaks", "Site"), first, "the failed distribution was replaced");
    world.destroy("Breaks");

    takes("Waits", 3.0, None);
    world.deploy_with(Stack::with("Waits", &site("one")), json!({ "options": { "wait": "settled" } }));
    assert!(!settling("Waits"));
    world.destroy("Waits");

    // An export makes only its importer wait, and that creates nothing if the distribution fails.
    takes(
        "Exports",
        20.0,
        Some(json!({ "HandlerErrorCode": "NotStabilized", "StatusMessage": "it has failed" })),
    );
    let producer = || {
        let output = json!({ "Value": { "Ref": "Site" }, "Export": { "Name": "SiteId" } });
        Stack::new("Exports", &json!({ "Resources": site("one"), "Outputs": { "Id": output } }))
    };
    let importer =
        || Stack::with("Links", &json!({ "P": cdkd_e2e::setting(&json!({ "Fn::ImportValue": "SiteId" })) }));
    world.deploy(producer());
    assert!(settling("Exports"));
    let error = world.try_deploy(importer()).refused("ProvisioningFailed").to_string();
    assert!(error.contains("could not finish provisioning `Site`"), "{error}");
    world.check_not_on_record("Links");
    // The next deploy deletes the distribution and fails to create another, so the export names nothing.
    takes(
        "Exports",
        1.0,
        Some(json!({ "HandlerErrorCode": "NotStabilized", "StatusMessage": "it has failed" })),
    );
    world.deploy_with(producer(), json!({ "options": { "wait": "settled" } })).refused("ProvisioningFailed");
    let error = world.try_deploy(importer()).refused("ProvisioningFailed").to_string();
    assert!(error.contains("behind the export `SiteId`"), "{error}");
    world.deploy(producer());
    world.deploy(importer());
    assert_eq!(world.held("Links"), world.physical_id("Exports", "Site"));
    world.destroy("Links");
    world.destroy("Exports");
}

#[test]
fn p20_a_subscription_that_nobody_confirmed_does_not_stop_a_destroy() {
    let world = world();
    let resources = json!({
        "Topic": { "Type": "AWS::SNS::Topic" },
        "Mail": { "Type": "AWS::SNS::Subscription", "Properties": {
            "TopicArn": { "Ref": "Topic" }, "Protocol": "email", "Endpoint": "ops@example.com",
        } },
    });
    world.deploy(Stack::with("Unconfirmed", &resources));
    let run = world.destroy("Unconfirmed");
    let warnings = run.output()["warnings"].to_string();
    assert!(warnings.contains("`Mail`") && warnings.contains("48 hours"), "{warnings}");
    world.check_not_on_record("Unconfirmed");
}

/// AWS adds `MeasureLatency` to the model, and refuses an update whose result contains it.
#[test]
fn p21_values_that_aws_has_added_do_not_stop_an_update() {
    let world = world();
    let check = |path: &str| {
        Stack::with(
            "Checked",
            &json!({ "Check": { "Type": "AWS::Route53::HealthCheck", "Properties": { "HealthCheckConfig": {
                "Type": "HTTP", "FullyQualifiedDomainName": "example.com", "ResourcePath": path,
            } } } }),
        )
    };
    world.deploy(check("/one"));
    let before = world.physical_id("Checked", "Check");
    world.deploy(check("/two"));
    assert_eq!(world.physical_id("Checked", "Check"), before);
    world.destroy("Checked");
}

#[test]
fn p22_a_call_that_is_refused_as_not_updatable_replaces_what_the_plan_allows() {
    const VPC: &str = "AWS::EC2::VPC";
    let world = world_of_cloud_control();
    let network = |tenancy: &str| {
        let properties = json!({ "CidrBlock": "10.22.0.0/16", "InstanceTenancy": tenancy });
        Stack::with("Replaced", &json!({ "T": { "Type": VPC, "Properties": properties } }))
    };
    world.deploy(network("default"));
    let before = world.physical_id("Replaced", "T");
    world.fault(&json!({
        "type": VPC, "operation": "UPDATE", "match": before, "mode": "call", "times": null,
        "error": { "name": "NotUpdatableException", "StatusMessage": "InstanceTenancy cannot be updated" },
    }));
    world.deploy(network("dedicated"));
    let networks = world.aws.api().inventory([VPC]).unwrap();
    let exists = |id: String| networks.iter().any(|(_, known)| *known == id);
    assert_eq!([before, world.physical_id("Replaced", "T")].map(exists), [false, true]);
    world.destroy("Replaced");
}

#[test]
fn p23_a_schedule_is_changed_and_deleted_in_its_group() {
    let world = world();
    let app = |rate: &str| {
        Stack::with(
            "Scheduled",
            &json!({
                "Q": { "Type": QUEUE, "Properties": {} },
                "Role": role("scheduler.amazonaws.com"),
                "Group": { "Type": "AWS::Scheduler::ScheduleGroup", "Properties": { "Name": "p23" } },
                "Nightly": { "Type": "AWS::Scheduler::Schedule", "Properties": {
                    "Name": "nightly", "GroupName": { "Ref": "Group" }, "ScheduleExpression": rate,
                    "FlexibleTimeWindow": { "Mode": "OFF" },
                    "Target": { "Arn": { "Fn::GetAtt": ["Q", "Arn"] }, "RoleArn": { "Fn::GetAtt": ["Role", "Arn"] } },
                } },
            }),
        )
    };
    let there = || {
        let answer = world.aws.api().rest(
            "scheduler",
            http::Method::GET,
            "/schedules/nightly?groupName=p23",
            &[],
            &[],
        );
        let answer = answer.unwrap();
        answer.status.is_success().then(|| {
            let schedule: Value = serde_json::from_slice(&answer.body).unwrap();
            schedule["ScheduleExpression"].as_str().unwrap().to_owned()
        })
    };
    world.deploy(app("rate(1 day)"));
    assert_eq!(there().as_deref(), Some("rate(1 day)"));
    world.deploy(app("rate(2 days)"));
    assert_eq!(there().as_deref(), Some("rate(2 days)"));
    world.destroy("Scheduled");
    assert_eq!(there(), None);
}

/// The handler is asked only when the role that was created before it is known everywhere. In these tests
/// that takes one second.
#[test]
fn p25_a_handler_is_asked_when_new_permissions_have_spread() {
    let world = world_with_time_limit(15);
    let handler = Handler::new(&world, "patient", |event| Some(success(event, "thing", &json!({}))));
    let thing = json!({
        "Type": "Custom::Thing", "DependsOn": "Role", "Properties": { "ServiceToken": handler.token },
    });
    let mark = world.mark();
    world.deploy(Stack::with("Patient", &json!({ "Role": role("lambda.amazonaws.com"), "Thing": thing })));
    let sent = world.since(mark);
    let at = |operation: &str, of: &str| {
        let found =
            sent.iter().find(|request| request.operation == operation && request.resource.contains(of));
        found.unwrap_or_else(|| panic!("no {operation} of {of}: {sent:?}")).at_us
    };
    let waited = at("Publish", "patient") - at("CreateRole", "");
    assert!(waited >= 1_000_000, "{waited} µs");
    world.destroy("Patient");
}

/// A record that was just written is missing when it is read first.
#[test]
fn l17_a_record_that_s3_does_not_find_at_first_counts() {
    let world = world();
    let _quiet = world.quiet();
    world.change_settings(&json!({ "s3_settling": 86_400 }));
    let record = json!({
        "version": 9, "stackName": "Fresh", "region": "us-east-1", "resources": {},
        "outputs": { "fresh": "value" }, "exportNames": ["fresh"],
    });
    let plant = || {
        let object_key = "cdkd/Fresh/us-east-1/state.json";
        world
            .aws
            .api()
            .put_object(world.aws.state_bucket(), object_key, record.to_string().as_bytes())
            .unwrap();
    };
    plant();
    world.deploy(consumer("FreshUser", &["fresh"]));
    assert_eq!(world.held("FreshUser"), "value");
    world.destroy("FreshUser");
    world.destroy("Fresh");
    plant();
    // The destroy reads this record first, and must not take the stack for one that is gone.
    world.destroy("Fresh");
    world.check_not_on_record("Fresh");
}

/// The types whose handlers in Cloud Control wait are made through the APIs of their services. Cloud Control
/// can change and delete what was made in this way, and the other way round.
#[test]
fn direct_calls_and_cloud_control_manage_the_same_resources() {
    let policy = |actions: &[&str]| json!({ "Version": "2012-10-17", "Statement": [{ "Effect": "Allow", "Action": actions, "Resource": "*" }] });
    let app = |name: &str, number: u32| {
        let mut worker = role("ec2.amazonaws.com");
        worker["Properties"]["Description"] = json!(format!("number {number}"));
        worker["Properties"]["ManagedPolicyArns"] = json!(["arn:aws:iam::aws:policy/ReadOnlyAccess"]);
        let mut key_policy = policy(&["kms:*"]);
        let owner = json!({ "AWS": { "Fn::Sub": "arn:aws:iam::${AWS::AccountId}:root" } });
        key_policy["Statement"][0]["Principal"] = owner;
        let target = json!({ "Id": format!("t{number}"), "Arn": { "Fn::GetAtt": ["Queue", "Arn"] } });
        let resources = json!({
            "Role": worker,
            "Policy": { "Type": "AWS::IAM::Policy", "Properties": {
                "PolicyName": "own", "Roles": [{ "Ref": "Role" }],
                "PolicyDocument": policy(if number == 1 { &["sqs:SendMessage"] } else { &["sqs:*"] }),
            } },
            "Profile": { "Type": "AWS::IAM::InstanceProfile", "Properties": { "Roles": [{ "Ref": "Role" }] } },
            "Queue": { "Type": QUEUE, "Properties": { "VisibilityTimeout": 30 + number } },
            "Rule": { "Type": "AWS::Events::Rule", "Properties": {
                "ScheduleExpression": "rate(1 hour)", "State": "DISABLED", "Targets": [target],
            } },
            "Log": { "Type": "AWS::Logs::LogGroup", "Properties": { "RetentionInDays": 7 * number } },
            "Key": { "Type": "AWS::KMS::Key", "Properties": {
                "KeyPolicy": key_policy, "Description": format!("number {number}"), "PendingWindowInDays": 7,
                "EnableKeyRotation": number == 1,
            } },
            "Alias": { "Type": "AWS::KMS::Alias", "Properties": {
                "AliasName": format!("alias/{name}"), "TargetKeyId": { "Ref": "Key" },
            } },
            "Topic": { "Type": TOPIC, "Properties": { "DisplayName": format!("number {number}") } },
            "Subscription": { "Type": "AWS::SNS::Subscription", "Properties": {
                "TopicArn": { "Ref": "Topic" }, "Protocol": "sqs", "Endpoint": { "Fn::GetAtt": ["Queue", "Arn"] },
                "FilterPolicy": { "number": [number] },
            } },
        });
        let outputs = json!({
            "Rule": { "Value": { "Ref": "Rule" } }, "RuleArn": { "Value": { "Fn::GetAtt": ["Rule", "Arn"] } },
            "Queue": { "Value": { "Fn::GetAtt": ["Queue", "Arn"] } }, "Role": { "Value": { "Fn::GetAtt": ["Role", "Arn"] } },
        });
        Stack::new(name, &json!({ "Resources": resources, "Outputs": outputs }))
    };
    let direct = ["Role", "Profile", "Queue", "Rule", "Log", "Key", "Alias", "Topic", "Subscription"];
    for (name, first) in [("DirectFirst", true), ("ControlFirst", false)] {
        let world = world();
        // On a fast machine, the update may come before Cloud Control finds the queue of the first deploy.
        world.change_settings(&json!({ "resource_delay": 0 }));
        let api = world.aws.api();
        let by_control = |mark: u64| {
            world.mutations(mark).iter().filter(|mutation| mutation.contains("Resource ")).count()
        };
        api.set_service_calls(first).unwrap();
        let mark = world.mark();
        world.deploy(app(name, 1));
        assert_eq!(by_control(mark), if first { 0 } else { 10 }, "{:#?}", world.mutations(mark));
        for id in direct {
            let row = world.row(name, id);
            assert_eq!(row["provisionedBy"], if first { "sdk" } else { "cc-api" }, "{row}");
        }
        let outputs = world.record(name)["outputs"].clone();
        let rule = outputs["Rule"].as_str().unwrap();
        assert!(outputs["RuleArn"].as_str().unwrap().ends_with(&format!(":rule/{rule}")), "{outputs}");

        api.set_service_calls(!first).unwrap();
        let mark = world.mark();
        assert_eq!(world.deploy(app(name, 1)).word(), "unchanged");
        assert_eq!(world.mutations(mark), [""; 0]);
        world.deploy(app(name, 2));
        assert_eq!(by_control(mark), if first { 8 } else { 0 }, "{:#?}", world.mutations(mark));
        let key = world.physical_id(name, "Key");
        let described =
            || api.json(Json::Kms, "DescribeKey", &json!({ "KeyId": key })).unwrap()["KeyMetadata"].clone();
        assert_eq!(described()["Description"], "number 2");
        let topic = world.physical_id(name, "Topic");
        assert_eq!(api.topic(&topic).unwrap().unwrap()["DisplayName"], "number 2");
        assert_eq!(api.subscriptions(&topic).unwrap().len(), 1);
        let queue = api.queue(world.row(name, "Queue")["physicalId"].as_str().unwrap()).unwrap().unwrap();
        assert_eq!(queue["VisibilityTimeout"], "32");
        assert_eq!(world.record(name)["outputs"], outputs, "names and ARNs stay");
        world.destroy(name);
        world.check_not_on_record(name);
        assert_eq!(described()["KeyState"], "PendingDeletion");
        assert_eq!(api.topic(&topic).unwrap(), None);
        api.set_service_calls(true).unwrap();
    }
}

/// Cloud Control does not support these types, so their services are called even if direct calls are turned
/// off.
#[test]
fn what_cloud_control_does_not_support_is_made_by_its_service() {
    let app = |name: &str, description: &str, number: u32| {
        let entry = json!({
            "NetworkAclId": { "Ref": "Acl" }, "RuleNumber": number, "Protocol": 6, "RuleAction": "allow",
            "CidrBlock": "10.0.0.0/8", "PortRange": { "From": 80, "To": 80 + description.len() },
        });
        let project = json!({
            "ServiceRole": { "Fn::GetAtt": ["Role", "Arn"] }, "Artifacts": { "Type": "NO_ARTIFACTS" },
            "Source": { "Type": "NO_SOURCE", "BuildSpec": "version: 0.2" }, "Description": description,
            "Environment": {
                "Type": "LINUX_CONTAINER", "Image": "aws/codebuild/standard:7.0",
                "ComputeType": "BUILD_GENERAL1_SMALL",
            },
        });
        let resources = json!({
            "Role": role("codebuild.amazonaws.com"),
            "Build": { "Type": "AWS::CodeBuild::Project", "Properties": project },
            "Vpc": { "Type": "AWS::EC2::VPC", "Properties": { "CidrBlock": "10.29.0.0/16" } },
            "Acl": { "Type": "AWS::EC2::NetworkAcl", "Properties": { "VpcId": { "Ref": "Vpc" } } },
            "Entry": { "Type": "AWS::EC2::NetworkAclEntry", "Properties": entry },
        });
        let outputs = json!({
            "Acl": { "Value": { "Ref": "Acl" } }, "Build": { "Value": { "Ref": "Build" } },
            "Arn": { "Value": { "Fn::GetAtt": ["Build", "Arn"] } },
        });
        Stack::new(name, &json!({ "Resources": resources, "Outputs": outputs }))
    };
    for (name, direct_calls) in [("OnlyService", true), ("OnlyServiceOff", false)] {
        let world = if direct_calls { world() } else { world_of_cloud_control() };
        let api = world.aws.api();
        world.deploy(app(name, "one", 100));
        let outputs = world.record(name)["outputs"].clone();
        let acl = outputs["Acl"].as_str().unwrap();
        let project = outputs["Build"].as_str().unwrap();
        assert!(outputs["Arn"].as_str().unwrap().ends_with(&format!(":project/{project}")), "{outputs}");
        let described = || {
            let found =
                api.json(Json::CodeBuild, "BatchGetProjects", &json!({ "names": [project] })).unwrap();
            found["projects"][0]["description"].as_str().map(str::to_owned)
        };
        let entries = || {
            let found = api.query(Query::Ec2, "DescribeNetworkAcls", &[("NetworkAclId.1", acl)]).unwrap();
            let entries = found.all("networkAclSet/item/entrySet/item").into_iter();
            let text = |entry: &Xml, path: &str| entry.get(path).unwrap_or_default().to_owned();
            let told = entries.map(|entry| {
                format!("{} to port {}", text(entry, "ruleNumber"), text(entry, "portRange/to"))
            });
            told.collect::<Vec<_>>()
        };
        assert_eq!(described().as_deref(), Some("one"));
        assert_eq!(entries(), ["100 to port 83"]);
        assert_eq!(world.deploy(app(name, "one", 100)).word(), "unchanged");
        world.deploy(app(name, "other", 100));
        assert_eq!(described().as_deref(), Some("other"));
        assert_eq!(entries(), ["100 to port 85"]);
        // Another number means another entry.
        world.deploy(app(name, "other", 101));
        assert_eq!(entries(), ["101 to port 85"]);
        world.destroy(name);
        assert_eq!(described(), None);
        world.check_not_on_record(name);
    }
}

#[test]
fn a_property_that_nobody_can_set_is_refused_before_anything_is_created() {
    let world = world();
    let project =
        json!({ "Type": "AWS::CodeBuild::Project", "Properties": { "Source": { "Colour": "red" } } });
    let resources = json!({ "Queue": { "Type": QUEUE }, "Build": project });
    let mark = world.mark();
    let run = world.try_deploy(Stack::with("Coloured", &resources));
    let cause = run.refused("UnsupportedResourceType");
    assert_eq!(cause["details"]["property"], "Source.Colour", "{cause}");
    assert_eq!(world.mutations(mark), [""; 0]);
}

#[test]
fn p12_a_last_snapshot_stays_when_its_resource_is_deleted() {
    let world = world();
    let api = world.aws.api();
    let name = "LastWords";
    let database = json!({
        "Engine": "postgres", "DBInstanceClass": "db.t3.micro", "AllocatedStorage": "20", "MasterUsername": "owner",
        "ManageMasterUserPassword": true,
    });
    let app = |size: u32| {
        let volume = json!({ "AvailabilityZone": "us-east-1a", "Size": size });
        let resources = json!({
            // CloudFormation takes a snapshot of a database by default.
            "Db": { "Type": "AWS::RDS::DBInstance", "Properties": database },
            "Disk": { "Type": "AWS::EC2::Volume", "Properties": volume, "DeletionPolicy": "Snapshot" },
        });
        Stack::with(name, &resources)
    };
    world.deploy(app(1));
    let db = world.physical_id(name, "Db");
    let disk = world.physical_id(name, "Disk");
    let databases = || {
        let found = api.query(Query::Rds, "DescribeDBSnapshots", &[("DBInstanceIdentifier", &db)]).unwrap();
        found.all("DBSnapshots/DBSnapshot").len()
    };
    let volumes = || {
        let filter = [("Filter.1.Name", "volume-id"), ("Filter.1.Value.1", disk.as_str())];
        api.query(Query::Ec2, "DescribeSnapshots", &filter).unwrap().all("snapshotSet/item").len()
    };
    assert_eq!((databases(), volumes()), (0, 0));
    // The process dies after the service has accepted the delete. The next one does not ask for another snapshot.
    let kill = world.rule(FaultRule::on("rds", "DeleteDBInstance").nth(1).kill_after());
    let run = world.destroy(name);
    assert_eq!(kill.fired(), 1);
    assert_eq!(run.output()["stacks"][0]["counts"]["delete"], 2, "{}", run.output());
    assert_eq!(databases(), 1);
    // A snapshot of a volume has no name by which it could be found again.
    assert!([1, 2].contains(&volumes()), "{}", volumes());
    assert!(api.query(Query::Rds, "DescribeDBInstances", &[("DBInstanceIdentifier", &db)]).is_err());
    assert!(api.query(Query::Ec2, "DescribeVolumes", &[("VolumeId.1", &disk)]).is_err());
    world.check_not_on_record(name);
}

/// CloudFormation deletes like this too: a resource that AWS keeps stops only the deletes of what it needs.
#[test]
fn a_destroy_deletes_everything_that_aws_does_not_refuse() {
    let world = world();
    let parameter = |needs: &[&str]| {
        json!({
            "Type": "AWS::SSM::Parameter", "DependsOn": needs, "Properties": { "Type": "String", "Value": "v" },
        })
    };
    let bucket = |needs: &[&str]| json!({ "Type": "AWS::S3::Bucket", "DependsOn": needs });
    let resources = json!({
        "Full": bucket(&["Needed"]), "AlsoFull": bucket(&[]), "Needed": parameter(&[]),
        "Third": parameter(&["Second"]), "Second": parameter(&["First"]), "First": parameter(&[]),
    });
    world.deploy(Stack::with("Refusals", &resources));
    let api = world.aws.api();
    let buckets = ["Full", "AlsoFull"].map(|id| world.physical_id("Refusals", id));
    for bucket in &buckets {
        api.put_object(bucket, "kept", b"kept").unwrap();
    }
    let cause = world.try_destroy(&["Refusals"]).refused("ProvisioningFailed");
    let errors = cause["details"]["errors"].as_array().unwrap();
    let told = |id: &str| errors.iter().filter(|error| error["details"]["logicalId"] == id).count();
    assert_eq!((errors.len(), told("Full"), told("AlsoFull")), (2, 1, 1), "{cause}");
    let left = |record: &Value| -> Vec<String> {
        let mut ids: Vec<_> = record["resources"].as_object().unwrap().keys().cloned().collect();
        ids.sort();
        ids
    };
    assert_eq!(left(&world.record("Refusals")), ["AlsoFull", "Full", "Needed"]);

    for bucket in &buckets {
        for version in api.list_versions(bucket, "").unwrap() {
            api.delete_object_version(bucket, &version.key, &version.version).unwrap();
        }
    }
    world.destroy("Refusals");
    world.check_not_on_record("Refusals");
}

/// Cloud Control would set the whole list, and so close the port that the other resource has opened.
#[test]
fn a_changed_security_group_keeps_the_rules_of_other_resources() {
    let world = world();
    let api = world.aws.api();
    let app = |port: u16| {
        let rule = |port: u16| json!({ "IpProtocol": "tcp", "FromPort": port, "ToPort": port, "CidrIp": "10.0.0.0/8" });
        let group = json!({
            "GroupDescription": "d", "VpcId": { "Ref": "Vpc" }, "SecurityGroupIngress": [rule(port)],
            "SecurityGroupEgress": [{ "IpProtocol": "-1", "CidrIp": "0.0.0.0/0" }],
        });
        let resources = json!({
            "Vpc": { "Type": "AWS::EC2::VPC", "Properties": { "CidrBlock": "10.9.0.0/16" } },
            "Group": { "Type": "AWS::EC2::SecurityGroup", "Properties": group },
        });
        Stack::with("SharedRules", &resources)
    };
    world.deploy(app(80));
    let group = world.physical_id("SharedRules", "Group");
    let ports = || {
        let found = api.query(Query::Ec2, "DescribeSecurityGroups", &[("GroupId.1", &group)]).unwrap();
        let rules = found.all("securityGroupInfo/item/ipPermissions/item").into_iter();
        let mut ports: Vec<_> = rules.filter_map(|rule| rule.get("fromPort").map(str::to_owned)).collect();
        ports.sort();
        ports
    };
    // As an `AWS::EC2::SecurityGroupIngress` does.
    let other = [
        ("GroupId", group.as_str()),
        ("IpPermissions.1.IpProtocol", "tcp"),
        ("IpPermissions.1.FromPort", "5432"),
        ("IpPermissions.1.ToPort", "5432"),
        ("IpPermissions.1.IpRanges.1.CidrIp", "10.0.0.0/8"),
    ];
    api.query(Query::Ec2, "AuthorizeSecurityGroupIngress", &other).unwrap();
    assert_eq!(ports(), ["5432", "80"]);
    world.deploy(app(443));
    assert_eq!(ports(), ["443", "5432"]);
    world.destroy("SharedRules");
}

/// RDS does not delete the member of a global database (cloudformation-resource-providers-rds issue 25).
#[test]
fn p12_a_cluster_leaves_its_global_database_before_its_last_snapshot() {
    let world = world();
    let api = world.aws.api();
    let global = [("GlobalClusterIdentifier", "everywhere")];
    api.query(Query::Rds, "CreateGlobalCluster", &global).unwrap();
    let cluster = json!({
        "Engine": "aurora-postgresql", "MasterUsername": "owner", "ManageMasterUserPassword": true,
        "GlobalClusterIdentifier": "everywhere",
    });
    let members = || {
        let found = api.query(Query::Rds, "DescribeGlobalClusters", &global).unwrap();
        found.all("GlobalClusters/GlobalClusterMember/GlobalClusterMembers/GlobalClusterMember").len()
    };
    world.deploy(Stack::with(
        "Everywhere",
        &json!({ "Db": { "Type": "AWS::RDS::DBCluster", "Properties": cluster } }),
    ));
    assert_eq!(members(), 1);
    let db = world.physical_id("Everywhere", "Db");
    world.destroy("Everywhere");
    assert_eq!(members(), 0);
    let snapshots = [("DBClusterIdentifier", db.as_str())];
    let snapshots = api.query(Query::Rds, "DescribeDBClusterSnapshots", &snapshots).unwrap();
    assert_eq!(snapshots.all("DBClusterSnapshots/DBClusterSnapshot").len(), 1);
    api.query(Query::Rds, "DeleteGlobalCluster", &global).unwrap();
    world.check_not_on_record("Everywhere");
}

#[test]
fn p12_a_database_that_is_protected_stays_on_record() {
    let world = world();
    let database = json!({
        "Engine": "postgres", "DBInstanceClass": "db.t3.micro", "AllocatedStorage": "20", "MasterUsername": "owner",
        "ManageMasterUserPassword": true, "DeletionProtection": true,
    });
    world.deploy(Stack::with(
        "Guarded",
        &json!({ "Db": { "Type": "AWS::RDS::DBInstance", "Properties": database } }),
    ));
    let db = world.physical_id("Guarded", "Db");
    let cause = world.try_destroy(&["Guarded"]).refused("ProvisioningFailed");
    assert!(cause.to_string().contains("DeletionProtection"), "{cause}");
    assert_eq!(world.physical_id("Guarded", "Db"), db);
    let there = world.aws.api().query(Query::Rds, "DescribeDBInstances", &[("DBInstanceIdentifier", &db)]);
    assert!(there.is_ok());
}

#[test]
fn a_resource_is_recreated_in_the_way_that_the_flag_names() {
    let world = world();
    let app = cdkd_e2e::App::from(Stack::with("Ways", &json!({ "Q": { "Type": QUEUE } })));
    let zip = world.aws.folder().join("ways.zip");
    std::fs::write(&zip, app.zip()).unwrap();
    world.deploy(app);
    for (flag, create) in
        [("--recreate-via-cc-api", "CreateResource"), ("--recreate-via-sdk-provider", "CreateQueue")]
    {
        let old = world.physical_id("Ways", "Q");
        let mark = world.mark();
        let output = world
            .aws
            .api()
            .cdkdctl()
            .unwrap()
            .arg("deploy")
            .arg(&zip)
            .args([flag, "Q", "--allow-data-loss", "Q"])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        assert!(world.mutations(mark)[0].starts_with(create), "{:?}", world.mutations(mark));
        assert_eq!([old, world.physical_id("Ways", "Q")].map(|url| world.queue_lives(&url)), [false, true]);
    }
}
