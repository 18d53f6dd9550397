//! Inputs at which AWS is stricter or more lenient than its schemas say.

use std::thread;

use cdkd_e2e::{Gate, Stack, World, says, world};
use cdkd_fault_proxy::{FaultRule, RuleBuilder, When};
use cdkd_test_support::{Json, Options, Package, Query};
use serde_json::json;

use crate::command_line::command::{Said, run, text};
use crate::failures::cancel::wait_until;
use crate::migration::adopt_production::{create, id_in_cloudformation};
use crate::migration::unadopted::{give_back, take_over};
use crate::resources::lifecycle::resources::resource;

#[test]
fn an_http_api_with_a_body_gets_no_tags_and_is_deleted() {
    let world = world();
    let name = "BodyWithoutTags";
    let body = json!({ "openapi": "3.0.1", "info": { "title": name, "version": "1" }, "paths": {} });
    let resources = json!({ "Api": resource("AWS::ApiGatewayV2::Api", &json!({ "Body": body })) });
    world.deploy(Stack::with(name, &resources).property("tags", json!({ "team": "shop" })));

    let request =
        json!({ "TypeName": "AWS::ApiGatewayV2::Api", "Identifier": world.physical_id(name, "Api") });
    world.destroy(name);
    assert!(world.aws.api().json(Json::CloudControl, "GetResource", &request).is_err());
}

#[test]
fn a_name_with_a_vertical_bar_goes_back_whole() {
    let world = world();
    let name = "BarInName";
    let properties = json!({
        "AlarmName": "prod | errors", "Namespace": "Shop", "MetricName": "Errors", "Statistic": "Sum", "Period": 60,
        "EvaluationPeriods": 1, "Threshold": 1, "ComparisonOperator": "GreaterThanThreshold",
    });
    world.deploy(Stack::with(name, &json!({ "Alarm": resource("AWS::CloudWatch::Alarm", &properties) })));
    give_back(&world, name);
    assert_eq!(id_in_cloudformation(&world, name, "Alarm"), "prod | errors");

    take_over(&world, name);
    world.destroy(name);
}

#[test]
fn a_mapping_without_a_base_path_deploys_after_its_adoption() {
    let world = world();
    let name = "MappingAtRoot";
    let template = |stage: &str| {
        json!({ "Resources": {
  "Api": resource("AWS::ApiGateway::RestApi", &json!({ "Name": name })),
  "Domain": resource("AWS::ApiGateway::DomainName", &json!({ "DomainName": "root.example.com" })),
  "Mapping": resource("AWS::ApiGateway::BasePathMapping", &json!({
    "DomainName": { "Ref": "Domain" }, "RestApiId": { "Ref": "Api" }, "Stage": stage,
  })),
 } })
    };
    create(&world, name, &template("blue"));
    take_over(&world, name);
    assert_eq!(world.deploy(Stack::new(name, &template("blue"))).word(), "unchanged");

    world.deploy(Stack::new(name, &template("green")));
    let request =
        json!({ "TypeName": "AWS::ApiGateway::BasePathMapping", "Identifier": "root.example.com|(none)" });
    let found = world.aws.api().json(Json::CloudControl, "GetResource", &request).unwrap();
    assert!(found.to_string().contains("green"), "{found}");
}

#[test]
fn a_header_of_waf_may_be_named_as_cdk_writes_it() {
    let world = world();
    let name = "HeaderOfWaf";
    let visibility =
        json!({ "CloudWatchMetricsEnabled": false, "MetricName": "m", "SampledRequestsEnabled": false });
    let statement = json!({ "XssMatchStatement": {
        "FieldToMatch": { "SingleHeader": { "name": "referer" } }, "TextTransformations": [{ "Priority": 0, "Type": "NONE" }],
    } });
    let rule = json!({ "Name": "r", "Priority": 0, "Action": { "Block": {} }, "Statement": statement, "VisibilityConfig": visibility });
    let properties = json!({ "Scope": "REGIONAL", "DefaultAction": { "Allow": {} }, "VisibilityConfig": visibility, "Rules": [rule] });
    let app = || Stack::with(name, &json!({ "Acl": resource("AWS::WAFv2::WebACL", &properties) }));
    world.deploy(app());

    let request = json!({ "TypeName": "AWS::WAFv2::WebACL", "Identifier": world.physical_id(name, "Acl") });
    let found = world.aws.api().json(Json::CloudControl, "GetResource", &request).unwrap();
    assert!(found.to_string().contains("referer"), "{found}");
    assert_eq!(world.deploy(app()).word(), "unchanged");
}

#[test]
fn a_bucket_of_another_account_is_called_so() {
    let world = world();
    let denied = FaultRule::on("s3", "GetBucketTagging").resource("*taken-abroad*").answer(
        403,
        "AccessDenied",
        "Access Denied",
    );
    let _denied = world.rule(denied);

    let bucket = resource("AWS::S3::Bucket", &json!({ "BucketName": "taken-abroad" }));
    let run = world.try_deploy(Stack::with("TakenAbroad", &json!({ "Files": bucket })));
    says(&run.refused("ProvisioningFailed"), &["another account", "taken-abroad"]);
    assert_eq!(world.result(&run)["stacks"][0]["outcome"], "rolledBack");
}

/// Checks that a command succeeds although the first of these requests never gets an answer.
fn check_is_sent_again(world: &World, requests: RuleBuilder, arguments: &[&str]) {
    let mut command = world.aws.api().cdkdctl().unwrap();
    command.env("AWS_ENDPOINT_URL", world.aws.fault_proxy().url()).args(arguments);

    thread::scope(|scope| {
        let silence = Gate::new(world, requests, When::Before);
        let running = scope.spawn(|| Said::by_running(&mut command));
        silence.wait();
        wait_until("the command has ended", || running.is_finished());
        running.join().unwrap().shows("");
    });
}

#[test]
fn a_request_without_an_answer_is_sent_again() {
    check_is_sent_again(&world(), FaultRule::on("sts", "GetCallerIdentity"), &["status", "--print"]);
}

#[test]
fn an_invocation_that_only_reads_is_sent_again_long_before_its_time_limit() {
    check_is_sent_again(&world(), FaultRule::on("lambda", "Invoke"), &["graph"]);
}

#[test]
fn a_release_goes_on_if_the_responses_to_its_changes_are_lost() {
    let world = world();
    let name = "LostImport";
    world.deploy(Stack::with(name, &json!({ "Jobs": { "Type": "AWS::SQS::Queue" } })));
    let losses = ["CreateChangeSet", "ExecuteChangeSet", "UpdateStack"]
        .map(|action| world.rule(FaultRule::on("cloudformation", action).times(1).drop_after()));

    let mut command = world.aws.api().cdkdctl().unwrap();
    command.env("AWS_ENDPOINT_URL", world.aws.fault_proxy().url());
    Said::by_running(command.args(["release", name, "--yes"])).shows(name);
    assert_eq!(losses.map(|loss| loss.fired()), [1; 3]);

    let stack = world.aws.api().query(Query::CloudFormation, "DescribeStacks", &[("StackName", name)]);
    assert_eq!(stack.unwrap().get("Stacks/member/StackStatus"), Some("UPDATE_COMPLETE"));
}

#[test]
fn endpoints_that_cdkd_does_not_have_are_refused() {
    let world = world();
    for setting in ["AWS_USE_FIPS_ENDPOINT", "AWS_USE_DUALSTACK_ENDPOINT"] {
        Said::by_running(world.aws.api().cdkdctl().unwrap().env(setting, "true").arg("status"))
            .refuses(setting);
    }
}

/// The state bucket is in the region of the first installation.
#[test]
fn an_installation_in_a_second_region_adopts_a_stack() {
    let world = World::start(Options::default());
    let api = world.aws.api().in_region("eu-west-1");
    let package = Package::local().unwrap().folder().unwrap();
    run(&api, &["install", text(&package), "--yes", "--parameter", "ExecRoleName=cdkd-exec-west"])
        .shows("is installed");

    let name = "InSecondRegion";
    let queue = resource("AWS::SQS::Queue", &json!({ "QueueName": name }));
    let template = json!({ "Resources": { "Jobs": queue } }).to_string();
    api.query(Query::CloudFormation, "CreateStack", &[("StackName", name), ("TemplateBody", &template)])
        .unwrap();
    let describe = || api.query(Query::CloudFormation, "DescribeStacks", &[("StackName", name)]);
    wait_until("the stack is created", || {
        describe().unwrap().get("Stacks/member/StackStatus") == Some("CREATE_COMPLETE")
    });

    run(&api, &["adopt", name, "--yes"]).shows(name);
    assert!(describe().is_err());
    api.json(Json::Sqs, "GetQueueUrl", &json!({ "QueueName": name })).unwrap();
}

#[test]
fn a_call_that_is_denied_to_a_role_of_cdkd_is_noticed() {
    let world = World::start(Options::default());
    // A deploy can be over before IAM has spread the new policy.
    world.change_settings(&json!({ "iam_delay": 0 }));
    let statement = json!({ "Effect": "Deny", "Action": "sqs:CreateQueue", "Resource": "*" });
    let policy = json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string();
    let request = [("RoleName", "cdkd-exec"), ("PolicyName", "no-queues"), ("PolicyDocument", &policy)];
    world.aws.api().query(Query::Iam, "PutRolePolicy", &request).unwrap();

    world
        .try_deploy(Stack::with("DeniedQueue", &json!({ "Jobs": { "Type": "AWS::SQS::Queue" } })))
        .refused("ProvisioningFailed");
    let denials = world.take_unexpected_denials();
    assert!(
        denials.iter().any(|denial| denial.starts_with("cdkd-exec may not call sqs:CreateQueue")),
        "{denials:?}"
    );
}
