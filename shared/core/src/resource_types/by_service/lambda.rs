//! Facts that the schemas do not give about the resource types of Lambda. Other modules look them up with
//! [`facts`](crate::resource_types::facts).
//!
//! Each entry sets only the fields in which its type differs from the defaults (`ORDINARY`). [`TypeFacts`] explains the
//! fields.

use serde_json::{Value, json};

use crate::resource_types::{
    AttributeFacts, CloudFormationFacts, DeleteFacts, DriftFacts, Grant, NameFacts, Naming, ORDINARY,
    PlanFacts, Properties, RequestFacts, TimingFacts, ToleratedRefusal, TypeFacts,
};

pub(crate) const LAMBDA_ALIAS: &str = "AWS::Lambda::Alias";
/// The type that shifts the traffic of an alias.
pub(crate) const DEPLOYMENT_GROUP: &str = "AWS::CodeDeploy::DeploymentGroup";

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: LAMBDA_ALIAS,
        drift: DriftFacts { changed_by_aws: &["FunctionVersion", "RoutingConfig"], ..DriftFacts::ORDINARY },
        cloudformation: CloudFormationFacts {
            update_policies: &["CodeDeployLambdaAliasUpdate"],
            ..CloudFormationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Lambda::EventSourceMapping",
        drift: DriftFacts { fixed_defaults: Some(|_| json!({ "Enabled": true })), ..DriftFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Lambda::Function",
        names: NameFacts { naming: Naming::AnyCase("FunctionName", 64), ..NameFacts::ORDINARY },
        request: RequestFacts {
            // A function's code is uploaded again only when it changes (requirement P15).
            sent_only_if_changed: &["Code"],
            ..RequestFacts::ORDINARY
        },
        timing: TimingFacts {
            typical_seconds: 8,
            // A function that is still pending refuses calls, versions and aliases. The types below can already use it
            // (AWS Lambda Developer Guide, "Lambda function states").
            //
            // The log group is listed for another reason. If it waited longer than an event source mapping, the first
            // event could make Lambda create the log group itself.
            usable_early_by: Some(&[
                "AWS::ApiGateway::Deployment",
                "AWS::ApiGateway::Method",
                "AWS::Lambda::EventSourceMapping",
                "AWS::Lambda::Url",
                "AWS::Logs::LogGroup",
            ]),
            ..TimingFacts::ORDINARY
        },
        drift: DriftFacts {
            always_returned: Properties::Only(&["Environment"]),
            fixed_defaults: Some(defaults_of_function),
            ..DriftFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Lambda::LayerVersion",
        timing: TimingFacts { typical_seconds: 7, ..TimingFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Lambda::NetworkConnector",
        attributes: AttributeFacts { versions: &["LatestVersionArn"], ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Lambda::Permission",
        attributes: AttributeFacts { reference: Some("Id"), ..AttributeFacts::ORDINARY },
        plan: PlanFacts { grant: Some(Grant::Statement(statement_of_permission)), ..PlanFacts::ORDINARY },
        timing: TimingFacts { only_stores_names: true, ..TimingFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Lambda::Version",
        delete: DeleteFacts {
            // Lambda refuses to delete a version that Lambda@Edge still replicates. The delete then only warns.
            // CloudFormation leaves such a version, too (aws-cdk-cli pull request 1564).
            tolerated_refusal: Some(ToleratedRefusal {
                refusal: "replicated function",
                warning: warning_about_replicated_version,
            }),
            ..DeleteFacts::ORDINARY
        },
        ..ORDINARY
    },
];

/// Whether an event source mapping polls a resource to which it refers. `type_name` and `properties` describe the
/// possible mapping, and `referred_type` is the type of the other resource, which has to be a queue.
pub(crate) fn polls_queue(type_name: &str, properties: &Value, referred_type: &str) -> bool {
    // The mapping of a stream may also refer to a queue, as the destination of its failures in `DestinationConfig`. So
    // only a mapping without that property counts.
    type_name == "AWS::Lambda::EventSourceMapping"
        && referred_type == "AWS::SQS::Queue"
        && properties.get("DestinationConfig").is_none()
}

/// Returns the default memory size and timeout of a function. A durable function, or a function on managed instances
/// (`CapacityProviderConfig`), may have other defaults, so the result is empty for it.
fn defaults_of_function(function: &Value) -> Value {
    let is_ordinary = function["CapacityProviderConfig"].is_null() && function["DurableConfig"].is_null();
    if is_ordinary { json!({ "MemorySize": 128, "Timeout": 3 }) } else { json!({}) }
}

/// Returns the statement that a permission adds to the policy of its function.
fn statement_of_permission(permission: &Value) -> Value {
    json!({
        "Effect": "Allow", "Principal": permission["Principal"], "Action": permission["Action"],
        "Resource": permission["FunctionName"], "SourceArn": permission["SourceArn"],
    })
}

fn warning_about_replicated_version(name: &str) -> String {
    format!(
        "the Lambda@Edge version `{name}` still has replicas at edge locations, so it stays until its \
         function is deleted; no action is needed"
    )
}
