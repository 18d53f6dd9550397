//! After each of these mishaps, the next ordinary command works.

use cdkd_e2e::{App, Handler, QUEUE, Stack, consumer, producer, setting, success, world};
use cdkd_test_support::Json;
use serde_json::{Value, json};

use crate::command_line::command::{run, run_hinted};
use crate::resources::lifecycle::resources::resource;
use crate::resources::lifecycle::runs::{document, plan, roll_back};
use crate::rollbacks::restored::{has_marker, mark, retained};

fn stack(name: &str, mut resources: Value) -> Stack {
    resources["P"] = setting(&json!("deployed"));
    Stack::with(name, &resources)
}

#[test]
fn a_feature_that_is_merged_again_gets_its_retained_resources_back() {
    let world = world();
    let feature = || {
        stack(
            "Merged",
            json!({
                "Name": resource("AWS::SSM::Parameter", &json!({ "Name": "merged", "Type": "String", "Value": "on" })),
                "Fixed": retained(resource(QUEUE, &json!({ "QueueName": "merged-fixed" }))),
                "Derived": retained(resource(QUEUE, &json!({ "QueueName": { "Fn::Sub": "${Name}-derived" } }))),
            }),
        )
    };
    world.deploy(feature());
    let queues = ["Fixed", "Derived"].map(|id| (id, mark(&world, "Merged", id)));
    world.deploy(stack("Merged", json!({})));

    let shown = document(&world, &plan(&world, feature()), "result.json");
    world.deploy(feature());
    for (id, url) in queues {
        assert!(shown.contains(&url) && has_marker(&world, "Merged", id, &url), "{id}: {shown}");
    }
}

#[test]
fn a_named_secret_returns_with_its_value() {
    let world = world();
    let properties = json!({ "Name": "merged-token", "GenerateSecretString": {} });
    let secret = retained(resource("AWS::SecretsManager::Secret", &properties));
    let feature = || stack("MergedSecret", json!({ "Token": secret }));
    let value = || {
        let request = json!({ "SecretId": world.physical_id("MergedSecret", "Token") });
        world.aws.api().json(Json::SecretsManager, "GetSecretValue", &request).unwrap()["SecretString"].take()
    };

    world.deploy(feature());
    let first = value();
    world.deploy(stack("MergedSecret", json!({})));
    world.deploy(feature());

    assert!(first.is_string());
    assert_eq!(value(), first);
}

#[test]
fn the_hint_names_a_resource_that_was_deleted_by_hand_and_reverts_only_its_stack() {
    let world = world();
    let api = world.aws.api();
    let mut resources = json!({ "Letters": { "Type": QUEUE } });
    world.deploy(stack("ByHand", resources.clone()));
    api.json(Json::Sqs, "DeleteQueue", &json!({ "QueueUrl": world.physical_id("ByHand", "Letters") }))
        .unwrap();

    let redrive =
        json!({ "deadLetterTargetArn": { "Fn::GetAtt": ["Letters", "Arn"] }, "maxReceiveCount": 3 });
    resources["Jobs"] = resource(QUEUE, &json!({ "RedrivePolicy": redrive }));
    let hint = world.try_deploy(stack("ByHand", resources.clone())).refused("ProvisioningFailed")["hint"]
        .to_string();
    assert!(hint.contains("`Letters`"), "{hint}");

    run_hinted(api, &hint, "cdkdctl drift").shows("deployed");
    assert_eq!(world.deploy(stack("ByHand", resources)).word(), "deployed");
}

#[test]
fn a_bucket_that_is_created_again_gets_its_notifications_again() {
    let world = world();
    let api = world.aws.api();
    let handler = Handler::new(&world, "notifies-again", |event| Some(success(event, "one", &json!({}))));
    let notifications = json!({ "ServiceToken": handler.token, "BucketName": { "Ref": "Files" } });
    world.deploy(stack(
        "Notifying",
        json!({
            "Files": { "Type": "AWS::S3::Bucket" },
            "Notifications": resource("Custom::S3BucketNotifications", &notifications),
        }),
    ));

    let bucket = world.physical_id("Notifying", "Files");
    assert!(
        api.rest("s3", "DELETE".parse().unwrap(), &format!("/{bucket}"), &[], &[])
            .unwrap()
            .status
            .is_success()
    );
    run(api, &["drift", "Notifying", "--revert", "--yes"]).shows("Notifying");

    let last = handler.seen().pop().unwrap();
    assert_eq!([&last["RequestType"], &last["ResourceProperties"]["BucketName"]], ["Update", &bucket]);
}

#[test]
fn a_revert_leaves_a_pending_delete_alone() {
    let world = world();
    world.give_up_data();
    let api = world.aws.api();
    world.deploy(stack(
        "OnlyDrift",
        json!({ "Old": resource("AWS::S3::Bucket", &json!({ "BucketName": "only-drift" })) }),
    ));
    api.put_object("only-drift", "order", b"kept").unwrap();
    world.try_deploy(stack("OnlyDrift", json!({}))).refused("ProvisioningFailed");
    assert!(
        api.rest("s3", "DELETE".parse().unwrap(), "/only-drift/order", &[], &[]).unwrap().status.is_success()
    );

    let change =
        json!({ "Name": world.physical_id("OnlyDrift", "P"), "Value": "by hand", "Overwrite": true });
    api.json(Json::Ssm, "PutParameter", &change).unwrap();
    run(api, &["drift", "OnlyDrift", "--revert", "--yes"]).shows("OnlyDrift");

    assert_eq!(world.held("OnlyDrift"), "deployed");
    assert!(api.list_objects("only-drift", "").is_ok());
}

#[test]
fn a_resource_of_a_follower_is_recreated() {
    let world = world();
    world.deploy([producer("RenewP", &["renew-x"]), consumer("RenewC", &["renew-x"])]);
    let before = world.parameters("RenewC");

    let input = json!({ "recreate": ["RenewC.P"], "options": { "onExportChange": "follow" } });
    world.deploy_with(producer("RenewP", &["renew-x"]), input).output();
    assert_ne!(world.parameters("RenewC"), before);
}

#[test]
fn a_prune_deletes_what_a_mapping_does_not_move() {
    let world = world();
    world.give_up_data();
    let queue = json!({ "Type": QUEUE });
    let first =
        App::from([stack("PartOld", json!({ "Jobs": queue, "Rest": queue })), stack("PartNew", json!({}))]);
    world.deploy_with(first, json!({ "appName": "parts" })).output();
    let [jobs, rest] = ["Jobs", "Rest"].map(|id| mark(&world, "PartOld", id));

    let moves = json!({ "account": world.aws.account(), "region": "us-east-1", "resources": { "PartOld.Jobs": "PartNew.Jobs" } });
    let input = json!({ "appName": "parts", "prune": true, "moveResources": { "environments": [moves] } });
    world.deploy_with(stack("PartNew", json!({ "Jobs": queue })), input).output();
    assert!(has_marker(&world, "PartNew", "Jobs", &jobs) && !world.queue_lives(&rest));
}

#[test]
fn a_rollback_gives_a_resource_that_was_reused_its_retained_properties() {
    let world = world();
    let feature = |seconds: u32| {
        let properties = json!({ "QueueName": "taken-back-in-vain", "MessageRetentionPeriod": seconds });
        json!({ "P": setting(&json!("deployed")), "Jobs": retained(resource(QUEUE, &properties)) })
    };
    world.deploy(Stack::with("InVain", &feature(1_209_600)));
    let request = json!({ "QueueUrl": world.physical_id("InVain", "Jobs"), "AttributeNames": ["All"] });
    world.deploy(stack("InVain", json!({})));

    roll_back(&world, "InVain", feature(60));
    let found = world.aws.api().json(Json::Sqs, "GetQueueAttributes", &request).unwrap();
    assert_eq!(found["Attributes"]["MessageRetentionPeriod"], "1209600");
}

#[test]
fn a_revert_deploys_no_new_value_of_an_ssm_parameter() {
    let world = world();
    let api = world.aws.api();
    let put = |value: &str| {
        let request = json!({ "Name": "revert-delay", "Type": "String", "Value": value, "Overwrite": true });
        api.json(Json::Ssm, "PutParameter", &request).unwrap();
    };

    // The value goes to the queue that has drifted, or to one that depends on it.
    for (name, user) in [("RevertSame", "Drifted"), ("RevertUser", "Later")] {
        let mut resources = json!({
            "Drifted": resource(QUEUE, &json!({ "VisibilityTimeout": 40 })),
            "Later": { "Type": QUEUE, "DependsOn": "Drifted", "Properties": {} },
        });
        resources[user]["Properties"]["DelaySeconds"] = json!({ "Ref": "Delay" });
        let parameters =
            json!({ "Delay": { "Type": "AWS::SSM::Parameter::Value<String>", "Default": "revert-delay" } });
        put("1");
        world.deploy(Stack::new(name, &json!({ "Parameters": parameters, "Resources": resources })));

        put("2");
        let change = json!({ "QueueUrl": world.physical_id(name, "Drifted"), "Attributes": { "VisibilityTimeout": "99" } });
        api.json(Json::Sqs, "SetQueueAttributes", &change).unwrap();
        let said = api.cdkdctl().unwrap().args(["drift", name, "--revert", "--yes"]).output().unwrap();
        assert!(
            String::from_utf8_lossy(&said.stderr).contains(&format!("change DelaySeconds of `{user}`")),
            "{said:?}"
        );

        let request = json!({ "QueueUrl": world.physical_id(name, user), "AttributeNames": ["All"] });
        assert_eq!(
            api.json(Json::Sqs, "GetQueueAttributes", &request).unwrap()["Attributes"]["DelaySeconds"],
            "1"
        );
    }
}
