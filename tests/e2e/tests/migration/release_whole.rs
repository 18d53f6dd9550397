//! A release keeps what is live, takes all stacks of an app, and does what its dry run has said.

use cdkd_e2e::{App, Stack, World, producer, world};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::{ACCOUNT, Json};
use serde_json::{Value, json};

use crate::command_line::command::{command_in, folder, run, text};
use crate::migration::adopt::{deploy_with_cloudformation, status};
use crate::migration::adopt_production::{lookup, template_of};
use crate::migration::release::{interrupt, release};
use crate::resources::lifecycle::resources::resource;

fn statements(world: &World, repository: &str) -> Value {
    let found =
        world.aws.api().json(Json::Ecr, "GetRepositoryPolicy", &json!({ "repositoryName": repository }));
    let policy = found.ok().and_then(|found| found["policyText"].as_str()?.parse::<Value>().ok());
    policy.unwrap_or_default()["Statement"].take()
}

#[test]
fn a_release_keeps_hotfixes_and_the_policy_that_lambda_has_given_to_a_repository() {
    let world = world();
    let api = world.aws.api();
    let name = "LiveSettings";
    let resources = json!({
        "Images": resource("AWS::ECR::Repository", &json!({ "RepositoryName": "live-settings" })),
        "Jobs": resource("AWS::SQS::Queue", &json!({ "VisibilityTimeout": 30 })),
    });
    world.deploy(Stack::with(name, &resources));

    let of_lambda = json!([{
        "Sid": "LambdaECRImageRetrievalPolicy", "Effect": "Allow", "Principal": { "Service": "lambda.amazonaws.com" },
        "Action": ["ecr:BatchGetImage", "ecr:GetDownloadUrlForLayer"],
    }]);
    let policy = json!({ "Version": "2008-10-17", "Statement": of_lambda }).to_string();
    api.json(
        Json::Ecr,
        "SetRepositoryPolicy",
        &json!({ "repositoryName": "live-settings", "policyText": policy }),
    )
    .unwrap();
    let url = world.physical_id(name, "Jobs");
    let hotfix = json!({ "QueueUrl": url, "Attributes": { "VisibilityTimeout": "90" } });
    api.json(Json::Sqs, "SetQueueAttributes", &hotfix).unwrap();
    let check_live = || {
        assert_eq!(statements(&world, "live-settings"), of_lambda);
        assert_eq!(api.queue(&url).unwrap().unwrap()["VisibilityTimeout"], "90");
    };

    // This fails after the import.
    interrupt(&world, FaultRule::on("cloudformation", "SetStackPolicy"), &[name, "--yes"]);
    check_live();

    let (succeeded, said) = release(&world, &[name, "--dry-run"]);
    assert!(succeeded && said.contains("Jobs.VisibilityTimeout is 90"), "{said}");
    assert_eq!(status(api, name), None);

    interrupt(&world, FaultRule::on("ecr", "SetRepositoryPolicy"), &[name, "--yes"]);
    let (succeeded, said) = release(&world, &[name, "--yes"]);
    assert!(succeeded, "{said}");
    check_live();
    // The next `cdk deploy` would delete a policy that only this template has.
    assert_eq!(template_of(&world, name)["Resources"]["Images"], resources["Images"]);
}

#[test]
fn the_stacks_of_two_regions_go_back_also_if_the_command_has_to_be_repeated() {
    let world = world();
    let far = producer("EverywhereFar", &[]).environment(&format!("aws://{ACCOUNT}/eu-west-1"));
    let app = || App::from([producer("EverywhereA", &[]), producer("EverywhereB", &[]), far.clone()]);
    world.deploy(app());
    let app = folder(&world, "everywhere", &app());
    let all = ["*", "--app", text(&app), "--yes"];

    interrupt(&world, FaultRule::on("cloudformation", "UpdateStack").body("EverywhereA"), &all);
    assert_eq!(status(world.aws.api(), "EverywhereB").unwrap(), "UPDATE_COMPLETE");
    assert_eq!(world.record_in("EverywhereFar", "eu-west-1"), None);

    for arguments in [&all[..], &["EverywhereA", "EverywhereFar", "--yes"]] {
        let (succeeded, said) = release(&world, arguments);
        assert!(succeeded && said.contains("EverywhereFar (eu-west-1) belongs to"), "{said}");
        assert_eq!(status(world.aws.api(), "EverywhereA").unwrap(), "UPDATE_COMPLETE");
    }
}

#[test]
fn servers_get_other_user_data_only_by_the_command_that_the_refusal_names() {
    let world = world();
    let name = "SignalsBack";
    let user_data = json!({ "Fn::Sub": "cfn-signal --stack ${AWS::StackName} --resource Group" });
    let data = json!({ "ImageId": "ami-12345678", "InstanceType": "t3.micro", "UserData": user_data });
    let version = json!({ "Fn::GetAtt": ["Launch", "LatestVersionNumber"] });
    let mut group = resource(
        "AWS::AutoScaling::AutoScalingGroup",
        &json!({
            "MinSize": "0", "MaxSize": "1", "AvailabilityZones": ["us-east-1a"],
            "LaunchTemplate": { "LaunchTemplateId": { "Ref": "Launch" }, "Version": version },
        }),
    );
    group["UpdatePolicy"] = json!({ "AutoScalingRollingUpdate": { "WaitOnResourceSignals": true } });
    let launch = resource("AWS::EC2::LaunchTemplate", &json!({ "LaunchTemplateData": data }));
    world.deploy(Stack::with(name, &json!({ "Launch": launch, "Group": group })));

    let (succeeded, said) = release(&world, &[name, "--dry-run"]);
    assert!(!succeeded && said.contains("different user data"), "{said}");

    let (succeeded, said) = release(&world, &[name, "--yes"]);
    assert!(!succeeded, "{said}");
    assert_eq!(status(world.aws.api(), name), None);
    run(world.aws.api(), &command_in(&said, "cdkdctl release")).shows("belongs to CloudFormation");
}

#[test]
fn a_dry_run_fails_if_a_parameter_is_missing_or_a_resource_cannot_be_read() {
    let world = world();
    let name = "NotBootstrapped";
    let version =
        json!({ "Type": "AWS::SSM::Parameter::Value<String>", "Default": "/cdk-bootstrap/absent/version" });
    let resources = json!({ "Jobs": { "Type": "AWS::SQS::Queue" } });
    world.deploy(Stack::new(
        name,
        &json!({ "Parameters": { "BootstrapVersion": version }, "Resources": resources }),
    ));

    let (succeeded, said) = release(&world, &[name, "--dry-run"]);
    assert!(!succeeded && said.contains("run `cdk bootstrap"), "{said}");

    let _outage =
        world.rule(FaultRule::on("cloudcontrol", "GetResource").answer(500, "InternalFailure", "not now"));
    let (succeeded, said) = release(&world, &[name, "--dry-run"]);
    assert!(!succeeded && said.contains("read `Jobs`"), "{said}");
}

#[test]
fn an_adoption_finds_the_letters_of_keys_and_its_dry_run_names_what_stays() {
    let world = world();
    let api = world.aws.api();
    let name = "AdoptKeys";
    let parameter = |value: &str| {
        resource(
            "AWS::SSM::Parameter",
            &json!({ "Type": "String", "Value": value, "Tags": { "Größe": "1" } }),
        )
    };
    let mut resources = lookup();
    // CloudFormation returns the same question marks for both values.
    resources["East"] = parameter("東京");
    resources["West"] = parameter("大阪");
    let app = App::from(Stack::with(name, &resources));
    deploy_with_cloudformation(api, &app, &[(name, "AdoptKeys.template.json")]);
    let app = folder(&world, "adopt-keys", &app);

    run(api, &["adopt", "--app", text(&app), "--dry-run"]).shows("CloudFormation keeps Lookup of");
    run(api, &["adopt", "--app", text(&app), "--yes"]).shows(name);
    assert_eq!(world.deploy(Stack::with(name, &resources)).word(), "unchanged");
}
