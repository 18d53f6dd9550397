//! What is special about the types of the services that keep, build and deploy code.

use serde_json::Value;

use crate::resource_types::{Naming, ORDINARY, ToolId, TypeFacts};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::CodeBuild::Project",
        naming: Naming::AnyCase("Name", 150),
        coexists_without: Some("Name"),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::CodeCommit::Repository",
        // The command line tool has the name of a repository.
        tool_id: Some(ToolId::Unrelated),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::CodePipeline::Pipeline",
        naming: Naming::AnyCase("Name", 100),
        warning: Some(warning_about_pipeline),
        ..ORDINARY
    },
];

/// Warns of a pipeline, such as one of CDK Pipelines, that would deploy the app with CloudFormation.
fn warning_about_pipeline(id: &str, desired: &Value) -> Option<String> {
    let items = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let actions = items(&desired["Stages"]).into_iter().flat_map(|stage| items(&stage["Actions"]));
    let deploys = actions.into_iter().any(|action| action["ActionTypeId"]["Provider"] == "CloudFormation");
    deploys.then(|| {
        format!(
            "the pipeline `{id}` deploys with CloudFormation, which would create cdkd's stacks a second time; change \
             it to start the state machine `cdkd-deploy` instead"
        )
    })
}
