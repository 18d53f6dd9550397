//! A stack is deployed with the role that its app names, if the installation allows it.

use std::thread::sleep;
use std::time::Duration;

use cdkd_e2e::{PARAMETER, QUEUE, Stack, World, import, says, setting};
use cdkd_test_support::{Options, Query};
use serde_json::{Value, json};

use crate::cross_stack::followers::{follow, queue};

fn allow(world: &World, role: &str, actions: &[&str]) {
    let policy =
        json!({ "Statement": [{ "Effect": "Allow", "Action": actions, "Resource": "*" }] }).to_string();
    let request = [("RoleName", role), ("PolicyName", "rights"), ("PolicyDocument", &policy)];
    world.aws.api().query(Query::Iam, "PutRolePolicy", &request).unwrap();
    // The emulator spreads changes of roles after half a second.
    sleep(Duration::from_millis(600));
}

/// Creates a role that may only work with queues.
fn role(world: &World, name: &str, principal: &Value) {
    let trust =
        json!({ "Statement": [{ "Effect": "Allow", "Principal": principal, "Action": "sts:AssumeRole" }] });
    let request = [("RoleName", name), ("AssumeRolePolicyDocument", &trust.to_string())];
    world.aws.api().query(Query::Iam, "CreateRole", &request).unwrap();
    allow(world, name, &["sqs:*"]);
}

fn stack(name: &str, role: &str, more: &Value) -> Stack {
    let mut resources = more.clone();
    resources["Q"] = json!({ "Type": QUEUE, "Properties": { "QueueName": name } });
    let arn = format!("arn:${{AWS::Partition}}:iam::${{AWS::AccountId}}:role/{role}");
    Stack::with(name, &resources).property("cloudFormationExecutionRoleArn", json!(arn))
}

/// Deploys a stack with the role `team-open`, and has deploys with other roles rolled back.
fn check_that_a_rollback_keeps_the_role(world: &World) {
    let api = world.aws.api();
    let user = |role: &str, mut more: Value| {
        more["R"] = json!({ "Type": QUEUE, "Properties": { "QueueName": "role-reader", "Tags": [{ "Key": "of", "Value": import("RoleLead-arn") }] } });
        stack("RoleUser", role, &more)
    };
    world.deploy([queue("RoleLead", "role-lead-one"), user("team-open", json!({}))]);
    let failing = json!({ "P": setting(&json!("role-bad")) });
    world.fail(PARAMETER, "CREATE", "role-bad");
    world
        .try_deploy(user("cdk-hnb659fds-cfn-exec-role-${AWS::AccountId}-${AWS::Region}", failing.clone()))
        .refused("ProvisioningFailed");
    allow(world, "team-open", &["sqs:Get*", "sqs:List*"]);
    says(&follow(world, queue("RoleLead", "role-lead-two")).refused("ProvisioningFailed"), &["team-open"]);
    allow(world, "team-open", &["sqs:*"]);

    allow(world, "team-closed", &["sns:*"]);
    world.try_deploy(user("team-closed", failing)).refused("ProvisioningFailed");
    world.destroy("RoleUser");
    assert!(api.queue("role-reader").unwrap().is_none());
}

#[test]
fn u9_a_stack_can_do_only_what_its_own_role_may_do() {
    let world = World::start(Options::default().parameter("StackRoles", "arn:aws:iam::*:role/team-*"));
    world.give_up_data();
    let api = world.aws.api();
    let nothing = json!({});
    let cloudformation = json!({ "Service": "cloudformation.amazonaws.com" });
    let provision = &world.aws.installation().outputs["ProvisionRoleArn"];
    role(&world, "team-closed", &cloudformation);
    role(&world, "team-open", &json!({ "Service": "cloudformation.amazonaws.com", "AWS": provision }));

    let topic = json!({ "T": { "Type": "AWS::SNS::Topic", "Properties": { "TopicName": "denied" } } });
    for (name, role, is_direct) in [("Closed", "team-closed", false), ("Open", "team-open", true)] {
        let mark = world.mark();
        assert_eq!(world.deploy(stack(name, role, &nothing)).output()["warnings"], json!([]));
        assert_eq!(
            world.mutations(mark).iter().any(|call| call.contains("CreateQueue")),
            is_direct,
            "{name}"
        );
        assert_eq!(world.deploy(stack(name, role, &nothing)).word(), "unchanged");
        for more in [&topic, &json!({ "P": setting(&json!("denied")) })] {
            says(
                &world.try_deploy(stack(name, role, more)).refused("ProvisioningFailed"),
                &[role, "not authorized"],
            );
        }
        world.run("cdkd-deploy", &json!({ "redeploy": true, "stacks": [name] })).output();
        // The destroy knows the role from the revision.
        allow(&world, role, &["sqs:Get*", "sqs:List*"]);
        world.try_destroy(&[name]).refused("ProvisioningFailed");
        assert!(api.queue(name).unwrap().is_some());
        allow(&world, role, &["sqs:*"]);
        world.destroy(name);
        assert!(api.queue(name).unwrap().is_none());
    }

    check_that_a_rollback_keeps_the_role(&world);

    // Cloud Control does not support this type, and the role of cdkd must not stand in.
    let entry = json!({ "E": { "Type": "AWS::CodeBuild::Project", "Properties": {
        "ServiceRole": provision, "Artifacts": { "Type": "NO_ARTIFACTS" }, "Source": { "Type": "NO_SOURCE", "BuildSpec": "{}" },
        "Environment": { "Type": "LINUX_CONTAINER", "ComputeType": "BUILD_GENERAL1_SMALL", "Image": "aws/codebuild/standard:7.0" },
    } } });
    says(
        &world.try_deploy(stack("Builds", "team-closed", &entry)).refused("ProvisioningFailed"),
        &["does not trust"],
    );
    world.check_not_on_record("Builds");

    says(
        &world.try_deploy(stack("Other", "chosen", &topic)).refused("InvalidInput"),
        &["StackRoles=", "role/team-*,", "role/chosen"],
    );
    assert!(api.queue("Other").unwrap().is_none());
}
