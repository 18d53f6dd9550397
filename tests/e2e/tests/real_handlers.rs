//! Inputs at which AWS is stricter or more lenient than its schemas say.

#![allow(clippy::unwrap_used, reason = "what goes wrong in a test's own helpers fails the test")]

use std::time::{Duration, Instant};

use cdkd_e2e::{Stack, says, world};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::Json;
use serde_json::json;

use crate::adopt_production::{create, id_in_cloudformation};
use crate::adopt_remains::{give_back, take_over};
use crate::command::Said;
use crate::lifecycle::resources::resource;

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

#[test]
fn a_request_without_an_answer_is_sent_again() {
    let world = world();
    let silence = Duration::from_mins(4);
    let _silence = world.rule(FaultRule::on("sts", "GetCallerIdentity").times(1).delay_before(silence));

    let began = Instant::now();
    let mut command = world.aws.api().cdkdctl().unwrap();
    Said::of(command.env("AWS_ENDPOINT_URL", world.aws.fault_proxy().url()).args(["status", "--print"]))
        .shows("");
    assert!(began.elapsed() < silence);
}

#[test]
fn endpoints_that_cdkd_does_not_have_are_refused() {
    let world = world();
    for setting in ["AWS_USE_FIPS_ENDPOINT", "AWS_USE_DUALSTACK_ENDPOINT"] {
        Said::of(world.aws.api().cdkdctl().unwrap().env(setting, "true").arg("status")).refuses(setting);
    }
}
