//! Facts that the schemas do not give about the resource types of the services that keep, build and deploy code. Other
//! modules look them up with [`facts`](crate::resource_types::facts).
//!
//! Each entry sets only the fields in which its type differs from the defaults (`ORDINARY`). [`TypeFacts`] explains the
//! fields. The `migration` facts translate the physical ids of the command line tool go-to-k/cdkd, whose state records
//! cdkd takes over.

use serde_json::Value;

use crate::resource_types::{MigrationFacts, NameFacts, Naming, ORDINARY, PlanFacts, ToolId, TypeFacts};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::CodeBuild::Project",
        names: NameFacts { naming: Naming::AnyCase("Name", 150), ..NameFacts::ORDINARY },
        migration: MigrationFacts { coexists_without: Some("Name"), ..MigrationFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::CodeCommit::Repository",
        migration: MigrationFacts {
            // The command line tool records the repository's name, not its id.
            tool_id: Some(ToolId::Unrelated),
            ..MigrationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::CodePipeline::Pipeline",
        names: NameFacts { naming: Naming::AnyCase("Name", 100), ..NameFacts::ORDINARY },
        plan: PlanFacts { warning: Some(warning_about_pipeline), ..PlanFacts::ORDINARY },
        ..ORDINARY
    },
];

/// Warns of a pipeline, such as one of CDK Pipelines, that would deploy the app with CloudFormation.
fn warning_about_pipeline(id: &str, desired: &Value) -> Option<String> {
    let stages = desired["Stages"].as_array()?;
    if !stages.iter().any(has_cloudformation_action) {
        return None;
    }
    Some(format!(
        "the pipeline `{id}` deploys with CloudFormation, and would create a second copy of any \
         stack that cdkd manages. If it deploys such stacks, let it start the state machine \
         `cdkd-deploy` for them instead; otherwise no action is needed"
    ))
}

fn has_cloudformation_action(stage: &Value) -> bool {
    let Some(actions) = stage["Actions"].as_array() else { return false };
    actions.iter().any(|action| action["ActionTypeId"]["Provider"] == "CloudFormation")
}
