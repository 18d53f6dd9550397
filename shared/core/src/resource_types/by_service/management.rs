//! Facts that the schemas do not give about the resource types of the services that configure and manage an account.
//! Other modules look them up with [`facts`](crate::resource_types::facts).
//!
//! Each entry sets only the fields in which its type differs from the defaults (`ORDINARY`). [`TypeFacts`] explains the
//! fields.

use serde_json::Value;

use crate::resource_types::{
    AttributeFacts, DriftFacts, NameFacts, Naming, ORDINARY, PlanFacts, RequestFacts, TimingFacts, TypeFacts,
};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::AppConfig::Deployment",
        attributes: AttributeFacts { reference: Some("DeploymentNumber"), ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::CE::CostCategory",
        drift: DriftFacts {
            // AWS adds a type to each rule in the JSON text of the rules.
            adds_to_documents: true,
            ..DriftFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Config::ConfigRule",
        names: NameFacts {
            naming: Naming::AnyCase("ConfigRuleName", 128),
            reserved_prefixes: &["aws"],
            ..NameFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ServiceCatalogAppRegistry::ResourceAssociation",
        plan: PlanFacts {
            is_skipped: Some(adds_own_stack),
            skip_reason: Some(
                "AppRegistry applications can contain only CloudFormation stacks; this stack is \
                 deployed by cdkd, so it does not appear in the application. The rest of the stack is \
                 deployed as usual, and no action is needed",
            ),
            ..PlanFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::SSM::Document",
        names: NameFacts { reserved_prefixes: &["aws", "amazon", "amzn"], ..NameFacts::ORDINARY },
        request: RequestFacts {
            // A new version of a document has only the attachments that come with it.
            needs_write_only_again: true,
            ..RequestFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::SSM::Parameter",
        names: NameFacts {
            naming: Naming::AnyCase("Name", 1011),
            reserved_prefixes: &["aws", "ssm"],
            ..NameFacts::ORDINARY
        },
        plan: PlanFacts { parameter_name: Some("Name"), ..PlanFacts::ORDINARY },
        timing: TimingFacts { only_stores_names: true, ..TimingFacts::ORDINARY },
        ..ORDINARY
    },
];

/// Whether an association adds its own stack to an application. That cannot work, because a cdkd stack is no
/// CloudFormation stack.
fn adds_own_stack(properties: &Value) -> bool {
    // The properties are not resolved yet, so a stack names itself with an intrinsic function, which is an object. A
    // literal string names another stack, which may be a real CloudFormation stack.
    properties["ResourceType"] == "CFN_STACK" && !properties["Resource"].is_string()
}
