//! AWS keeps the values of many properties that leave a template. cdkd brings the earlier ones back, or says that they stay.

use cdkd_e2e::{PARAMETER, Stack, World, setting, world};
use cdkd_test_support::Json;
use http::Method;
use serde_json::{Value, json};

use super::resources::{resource, trust};
use super::runs::{document, plan, roll_back};
use super::services_of_aws::model;
use crate::command_line::command::run;

/// Returns a resource with `more` properties than it needs.
fn with(type_name: &str, mut properties: Value, more: &Value) -> Value {
    properties.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    resource(type_name, &properties)
}

/// Returns a database, a target group and a service. Each of them may get a property that AWS would keep.
fn shop(is_opened: bool) -> Value {
    let more = |property: &str, value: Value| if is_opened { json!({ property: value }) } else { json!({}) };
    let database = json!({
        "Engine": "postgres", "DBInstanceClass": "db.t4g.micro", "AllocatedStorage": "20", "MasterUsername": "shop",
        "ManageMasterUserPassword": true,
    });
    let targets = json!({ "Protocol": "HTTP", "Port": 80, "VpcId": "vpc-0123456789abcdef0" });
    let service =
        json!({ "Cluster": { "Ref": "Cluster" }, "TaskDefinition": { "Ref": "Task" }, "DesiredCount": 0 });
    let container = json!({ "Name": "web", "Image": "web", "Memory": 128 });

    json!({
        "Db": with("AWS::RDS::DBInstance", database, &more("PubliclyAccessible", json!(true))),
        "Targets": with("AWS::ElasticLoadBalancingV2::TargetGroup", targets, &more("HealthCheckPath", json!("/wrong"))),
        "Cluster": { "Type": "AWS::ECS::Cluster" },
        "Task": resource("AWS::ECS::TaskDefinition", &json!({ "ContainerDefinitions": [container] })),
        "Service": with("AWS::ECS::Service", service, &more("EnableExecuteCommand", json!(true))),
    })
}

fn settings_of_shop(world: &World, stack: &str) -> Value {
    [("Db", "PubliclyAccessible"), ("Targets", "HealthCheckPath"), ("Service", "EnableExecuteCommand")]
        .map(|(logical_id, property)| model(world, stack, logical_id)[property].clone())
        .into()
}

#[test]
fn a_rollback_restores_what_no_template_had_set() {
    let world = world();
    let name = "KeptBack";
    world.deploy(Stack::with(name, &shop(false)));

    roll_back(&world, name, shop(true));
    assert_eq!(settings_of_shop(&world, name), json!([false, "/", false]));

    world.deploy(Stack::with(name, &shop(true)));
    assert_eq!(settings_of_shop(&world, name), json!([true, "/wrong", true]));
    run(world.aws.api(), &["rollback", name, "--yes"]).shows("deployed");
    assert_eq!(settings_of_shop(&world, name), json!([false, "/", false]));
    world.check_as_deployed(&[name]);
}

#[test]
fn a_dropped_property_returns_if_that_is_safe_and_is_named_if_not() {
    let world = world();
    let name = "KeptDropped";
    world.deploy(Stack::with(name, &shop(false)));
    world.deploy(Stack::with(name, &shop(true)));

    let warning = "`Db` keeps its current PubliclyAccessible (true)";
    let planned = document(&world, &plan(&world, Stack::with(name, &shop(false))), "result.json");
    assert!(planned.contains(warning) && !planned.contains("`Service` keeps"), "{planned}");
    let result = world.result(&world.deploy(Stack::with(name, &shop(false))));
    assert!(result["warnings"].to_string().contains(warning), "{result}");
    assert_eq!(settings_of_shop(&world, name), json!([true, "/", false]));

    let report = run(world.aws.api(), &["drift", name, "--fail"]).shows("No drift");
    assert!(report.contains("PubliclyAccessible: true"), "{report}");
}

/// Returns a machine, which may be encrypted with a key of its stack. AWS returns nothing in the place of that setting.
fn encrypted_machine(key: Option<&str>) -> Value {
    let definition = json!({ "StartAt": "End", "States": { "End": { "Type": "Succeed" } } }).to_string();
    let machine = json!({ "RoleArn": { "Fn::GetAtt": ["Role", "Arn"] }, "DefinitionString": definition });
    let encryption = match key {
        Some("Key") => {
            json!({ "EncryptionConfiguration": { "Type": "CUSTOMER_MANAGED_KMS_KEY", "KmsKeyId": { "Ref": "Key" } } })
        }
        Some(_) => json!({ "EncryptionConfiguration": { "Type": "AWS_OWNED_KEY" } }),
        None => json!({}),
    };

    let mut resources = json!({ "Machine": with("AWS::StepFunctions::StateMachine", machine, &encryption) });
    resources["Role"] = resource("AWS::IAM::Role", &json!({ "AssumeRolePolicyDocument": trust("states") }));
    if key == Some("Key") {
        resources["Key"] = json!({ "Type": "AWS::KMS::Key" });
    }
    resources
}

#[test]
fn a_value_that_cannot_be_restored_fails_the_rollback_and_keeps_what_it_names() {
    let world = world();
    let api = world.aws.api();
    let name = "KeptKey";
    let state_of_key = |key: &Value| {
        api.json(Json::Kms, "DescribeKey", &json!({ "KeyId": key })).unwrap()["KeyMetadata"]["KeyState"]
            .clone()
    };
    world.give_up_data();
    world.deploy(Stack::with(name, &encrypted_machine(None)));

    let mut failing = encrypted_machine(Some("Key"));
    failing["Last"] = setting(&json!("the last of KeptKey"));
    failing["Last"]["DependsOn"] = json!("Machine");
    world.fail(PARAMETER, "CREATE", "the last of KeptKey");
    let failed = world.try_deploy(Stack::with(name, &failing));
    assert_eq!(failed.outcomes(), ["KeptKey failed"], "{}", failed.outcome);
    assert!(document(&world, &failed, "result.json").contains("keeps its EncryptionConfiguration"));
    let key = model(&world, name, "Machine")["EncryptionConfiguration"]["KmsKeyId"].clone();
    assert_eq!(state_of_key(&key), "Enabled");

    // The retry sets the value again, which must not make it look like the one that AWS had before.
    world.deploy(Stack::with(name, &encrypted_machine(Some("Key"))));
    let result = world.result(&world.deploy(Stack::with(name, &encrypted_machine(None))));
    assert!(result["warnings"].to_string().contains("`Key` is not deleted"), "{result}");
    assert_eq!(state_of_key(&key), "Enabled");

    world.deploy(Stack::with(name, &encrypted_machine(Some("of AWS"))));
    assert_eq!(state_of_key(&key), "PendingDeletion");
}

#[test]
fn a_requested_rollback_that_leaves_a_value_fails_with_its_name() {
    let world = world();
    let name = "KeptLater";
    let app = |version: &str, key: Option<&str>| {
        let mut resources = encrypted_machine(key);
        resources["Version"] = setting(&json!(version));
        Stack::with(name, &resources)
    };
    world.deploy(app("first", None));
    world.deploy(app("second", Some("of AWS")));

    run(world.aws.api(), &["rollback", name, "--yes"]).refuses("keeps its EncryptionConfiguration");
    assert_eq!(model(&world, name, "Version")["Value"], "first");
    assert_eq!(world.deploy(app("first", None)).word(), "unchanged");
}

#[test]
fn a_rollback_tells_one_hidden_value_from_another() {
    let world = world();
    let name = "KeptText";
    let api = |more: Value| {
        with("AWS::ApiGatewayV2::Api", json!({ "Name": "kept", "ProtocolType": "HTTP" }), &more)
    };
    world.deploy(Stack::with(name, &json!({ "Api": api(json!({ "Description": "first" })) })));
    world.deploy(Stack::with(name, &json!({ "Api": api(json!({})) })));

    let mut last = setting(&json!("the last of KeptText"));
    last["DependsOn"] = json!("Api");
    world.fail(PARAMETER, "CREATE", "the last of KeptText");
    let failing = json!({ "Api": api(json!({ "Description": "second" })), "Last": last });

    assert_eq!(world.try_deploy(Stack::with(name, &failing)).outcomes(), ["KeptText failed"]);
    assert_eq!(model(&world, name, "Api")["Description"], "second");
}

#[test]
fn a_plan_says_that_aws_refuses_a_removal() {
    let world = world();
    let app = |more: Value| {
        let alarm = json!({
            "Namespace": "Shop", "MetricName": "Errors", "Statistic": "Sum", "Period": 60, "EvaluationPeriods": 1,
            "ComparisonOperator": "GreaterThanThreshold",
        });
        Stack::with("KeptRefused", &json!({ "Alarm": with("AWS::CloudWatch::Alarm", alarm, &more) }))
    };
    world.deploy(app(json!({ "Threshold": 1 })));

    let planned = document(&world, &plan(&world, app(json!({}))), "result.json");
    assert!(planned.contains("refuse an update that removes the Threshold of `Alarm`"), "{planned}");
    assert_eq!(world.try_deploy(app(json!({}))).outcomes(), ["KeptRefused rolledBack"]);
}

#[test]
fn what_aws_changes_in_a_bucket_policy_is_no_drift_and_outlasts_a_revert() {
    let world = world();
    let api = world.aws.api();
    let name = "KeptLogs";
    let objects = "arn:aws:s3:::kept-logs/*";
    let reading = |principal: Value, action: &str| json!({ "Effect": "Allow", "Principal": principal, "Action": action, "Resource": objects });
    let policy = json!({ "Statement": [reading(json!({ "CanonicalUser": "79a59df9" }), "s3:GetObject")] });
    world.deploy(Stack::with(name, &json!({
        "Bucket": resource("AWS::S3::Bucket", &json!({ "BucketName": "kept-logs" })),
        "Policy": resource("AWS::S3::BucketPolicy", &json!({ "Bucket": { "Ref": "Bucket" }, "PolicyDocument": policy })),
    })));

    let identity = json!({ "AWS": "arn:aws:iam::cloudfront:user/CloudFront Origin Access Identity E1" });
    let delivery = json!({
        "Sid": "AWSLogDeliveryWrite1", "Effect": "Allow", "Principal": { "Service": "delivery.logs.amazonaws.com" },
        "Action": "s3:PutObject", "Resource": objects, "Condition": { "StringEquals": { "aws:SourceAccount": "123456789012" } },
    });
    let put_policy = |action: &str| {
        let policy =
            json!({ "Version": "2008-10-17", "Statement": [reading(identity.clone(), action), delivery] });
        api.rest_ok("s3", Method::PUT, "/kept-logs?policy", &[], policy.to_string().as_bytes()).unwrap();
    };
    put_policy("s3:GetObject");
    world.check_as_deployed(&[name]);

    put_policy("s3:*");
    run(api, &["drift", name]).shows("Drift was found in 1 of");
    run(api, &["drift", name, "--revert", "--yes"]).shows("deployed");
    assert_eq!(
        model(&world, name, "Policy")["PolicyDocument"]["Statement"],
        json!([policy["Statement"][0], delivery])
    );
}
