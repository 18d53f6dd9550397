//! Secrets that AWS rotates with functions of its own, which only macros of CloudFormation can make.

use cdkd_e2e::{App, Stack, World, world};
use cdkd_test_support::Json;
use serde_json::{Value, json};

use crate::migration::adopt::{deploy_with_cloudformation, settled};
use crate::migration::unadopted::{give_back, take_over};
use crate::resources::single_resource_stacks::single_resource_stacks;

/// What `addRotationSingleUser` of a database writes. `version` is that of the application.
fn with_application(name: &str, version: &str) -> Stack {
    let location = |key: &str| json!({ "Fn::FindInMap": ["SARMapping", { "Ref": "AWS::Partition" }, key] });
    let endpoint = json!({ "Fn::Join": ["", [
        "https://secretsmanager.", { "Ref": "AWS::Region" }, ".", { "Ref": "AWS::URLSuffix" },
    ]] });
    Stack::new(
        name,
        &json!({
            "Transform": "AWS::Serverless-2016-10-31",
            "Mappings": { "SARMapping": { "aws": {
                "applicationId": "arn:aws:serverlessrepo:us-east-1:297356227824:applications/SecretsManagerRDSPostgreSQLRotationSingleUser",
                "semanticVersion": version,
            } } },
            "Resources": {
                "Password": { "Type": "AWS::SecretsManager::Secret", "Properties": { "GenerateSecretString": {} } },
                "Rotation": { "Type": "AWS::Serverless::Application", "Properties": {
                    "Location": {
                        "ApplicationId": location("applicationId"), "SemanticVersion": location("semanticVersion"),
                    },
                    "Parameters": { "endpoint": endpoint, "functionName": format!("{name}Rotation") },
                } },
                "Schedule": { "Type": "AWS::SecretsManager::RotationSchedule", "Properties": {
                    "SecretId": { "Ref": "Password" },
                    "RotationLambdaARN": { "Fn::GetAtt": ["Rotation", "Outputs.RotationLambdaARN"] },
                    "RotationRules": { "ScheduleExpression": "rate(30 days)" },
                } },
            },
        }),
    )
}

/// What `addRotationSchedule` with a `HostedRotation` writes.
fn with_hosted_function(name: &str, function: &str) -> Stack {
    Stack::new(
        name,
        &json!({
            "Transform": "AWS::SecretsManager-2024-09-16",
            "Resources": {
                "Password": { "Type": "AWS::SecretsManager::Secret", "Properties": { "GenerateSecretString": {} } },
                "Schedule": { "Type": "AWS::SecretsManager::RotationSchedule", "Properties": {
                    "SecretId": { "Ref": "Password" },
                    "HostedRotationLambda": { "RotationType": "PostgreSQLSingleUser", "RotationLambdaName": function },
                    "RotationRules": { "ScheduleExpression": "rate(30 days)" },
                } },
            },
        }),
    )
}

/// Returns the name of the function that rotates the secret of a stack.
fn rotates(world: &World, name: &str) -> Value {
    let secret = json!({ "SecretId": world.physical_id(name, "Password") });
    let found = world.aws.api().json(Json::SecretsManager, "DescribeSecret", &secret).unwrap();
    json!(found["RotationLambdaARN"].as_str().and_then(|arn| arn.rsplit(':').next()))
}

#[test]
fn an_application_of_the_serverless_application_repository_rotates_a_password() {
    let world = world();
    let name = "Rotated";
    world.deploy(with_application(name, "1.1.367"));
    assert_eq!(rotates(&world, name), "RotatedRotation");
    let stacks = single_resource_stacks(&world, name);
    // The second one is nested in the first.
    assert_eq!(stacks.len(), 2, "{stacks:?}");
    assert_eq!(world.deploy(with_application(name, "1.1.367")).word(), "unchanged");

    let before = world.physical_id(name, "Rotation");
    world.deploy(with_application(name, "1.1.618"));
    assert_eq!((world.physical_id(name, "Rotation"), single_resource_stacks(&world, name)), (before, stacks));

    world.destroy(name);
    assert_eq!(single_resource_stacks(&world, name), [""; 0]);
}

#[test]
fn a_function_that_secrets_manager_hosts_rotates_a_password() {
    let world = world();
    let name = "Hosted";
    world.deploy(with_hosted_function(name, "HostedOne"));
    assert_eq!(rotates(&world, name), "HostedOne");
    assert_eq!(world.deploy(with_hosted_function(name, "HostedOne")).word(), "unchanged");

    // What somebody changes by hand is reverted, although the template stays the same.
    let by_hand = json!({ "SecretId": world.physical_id(name, "Password"), "RotationRules": { "ScheduleExpression": "rate(90 days)" } });
    world.aws.api().json(Json::SecretsManager, "RotateSecret", &by_hand).unwrap();
    let found = world.run("cdkd-drift", &json!({ "stacks": [name], "accept": true }));
    assert_eq!(found.word(), "changed", "{}", found.outcome);
    world.deploy(with_hosted_function(name, "HostedOne"));
    assert_eq!(world.run("cdkd-drift", &json!({ "stacks": [name] })).word(), "same");
    assert_eq!(rotates(&world, name), "HostedOne");
    world.deploy(with_hosted_function(name, "HostedTwo"));
    assert_eq!(rotates(&world, name), "HostedTwo");
    world.destroy(name);
    assert_eq!(single_resource_stacks(&world, name), [""; 0]);
}

/// Lets CloudFormation deploy the `first` stack, and cdkd the `second`. The stack then goes back, and cdkd adopts and destroys it.
fn rotates_throughout(name: &str, first: impl Fn() -> Stack, second: Stack, functions: [&str; 2]) {
    let world = world();
    let file = format!("{name}.template.json");
    deploy_with_cloudformation(world.aws.api(), &App::from([first()]), &[(name, &file)]);
    take_over(&world, name);
    assert_eq!(rotates(&world, name), functions[0]);
    assert_eq!(world.deploy(first()).word(), "unchanged");
    world.deploy(second);
    assert_eq!(rotates(&world, name), functions[1]);
    assert_eq!(single_resource_stacks(&world, name), [""; 0]);

    give_back(&world, name);
    take_over(&world, name);
    assert_eq!(rotates(&world, name), functions[1]);
    let exists = || world.aws.api().invoke(functions[1], &json!({})).is_ok();
    assert!(exists());
    world.destroy(name);
    assert_eq!(settled(world.aws.api(), name), None);
    assert!(!exists());
}

#[test]
fn a_hosted_function_goes_on_rotating_through_an_adoption_and_a_release() {
    let name = "HostedByOthers";
    let functions = ["HostedThree", "HostedFour"];
    let second = with_hosted_function(name, functions[1]);
    rotates_throughout(name, || with_hosted_function(name, functions[0]), second, functions);
}

#[test]
fn an_application_goes_on_rotating_through_an_adoption_and_a_release() {
    let name = "RotatedByOthers";
    let second = with_application(name, "1.1.618");
    rotates_throughout(name, || with_application(name, "1.1.367"), second, ["RotatedByOthersRotation"; 2]);
}
