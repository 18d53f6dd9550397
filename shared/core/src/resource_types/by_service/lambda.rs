//! What is special about the types of Lambda.

use serde_json::{Value, json};

use crate::resource_types::{Grant, Naming, ORDINARY, Properties, ToleratedRefusal, TypeFacts};

pub(crate) const LAMBDA_ALIAS: &str = "AWS::Lambda::Alias";
/// The type that shifts the traffic of an alias.
pub(crate) const DEPLOYMENT_GROUP: &str = "AWS::CodeDeploy::DeploymentGroup";

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: LAMBDA_ALIAS,
        changed_by_aws: &["FunctionVersion", "RoutingConfig"],
        update_policies: &["CodeDeployLambdaAliasUpdate"],
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Lambda::EventSourceMapping",
        fixed_defaults: Some(|_| json!({ "Enabled": true })),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Lambda::Function",
        naming: Naming::AnyCase("FunctionName", 64),
        typical_seconds: 8,
        // A pending function refuses calls, versions and aliases, but not these (AWS Lambda Developer Guide,
        // "Lambda function states"). Its log group must not come after a mapping, whose first event would make Lambda create one.
        usable_early_by: Some(&[
            "AWS::ApiGateway::Method",
            "AWS::Lambda::EventSourceMapping",
            "AWS::Lambda::Url",
            "AWS::Logs::LogGroup",
        ]),
        // A function's code is uploaded again only when it changes (requirement P15).
        not_sent_again: &["Code"],
        always_returned: Properties::Only(&["Environment"]),
        fixed_defaults: Some(defaults_of_function),
        ..ORDINARY
    },
    TypeFacts { name: "AWS::Lambda::LayerVersion", typical_seconds: 7, ..ORDINARY },
    TypeFacts { name: "AWS::Lambda::NetworkConnector", versions: &["LatestVersionArn"], ..ORDINARY },
    TypeFacts {
        name: "AWS::Lambda::Permission",
        reference: Some("Id"),
        grant: Some(Grant::Statement(statement)),
        only_stores_names: true,
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Lambda::Version",
        // CloudFormation leaves it, too (aws-cdk-cli pull request 1564).
        stays_by_design: Some(ToleratedRefusal {
            refusal: "replicated function",
            warning: replicated_version,
        }),
        ..ORDINARY
    },
];

/// Functions on managed instances and durable ones may have other defaults.
fn defaults_of_function(function: &Value) -> Value {
    let is_ordinary = function["CapacityProviderConfig"].is_null() && function["DurableConfig"].is_null();
    if is_ordinary { json!({ "MemorySize": 128, "Timeout": 3 }) } else { json!({}) }
}

/// Returns the statement that a permission adds to the policy of its function.
fn statement(permission: &Value) -> Value {
    json!({
        "Effect": "Allow", "Principal": permission["Principal"], "Action": permission["Action"],
        "Resource": permission["FunctionName"], "SourceArn": permission["SourceArn"],
    })
}

fn replicated_version(name: &str) -> String {
    format!(
        "the version `{name}` of a function still has replicas at edge locations, so it stays until its function is deleted"
    )
}
