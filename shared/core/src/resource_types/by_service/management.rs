//! What is special about the types of the services that configure and manage an account.

use serde_json::Value;

use crate::resource_types::{Naming, ORDINARY, TypeFacts};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts { name: "AWS::AppConfig::Deployment", reference: Some("DeploymentNumber"), ..ORDINARY },
    TypeFacts {
        name: "AWS::CE::CostCategory",
        // AWS adds their type to the rules.
        adds_to_documents: true,
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Config::ConfigRule",
        naming: Naming::AnyCase("ConfigRuleName", 128),
        reserved_prefixes: &["aws"],
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ServiceCatalogAppRegistry::ResourceAssociation",
        is_passed_over: Some(adds_own_stack),
        passed_over_because: Some("AppRegistry applications can contain only CloudFormation stacks"),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::SSM::Document",
        reserved_prefixes: &["aws", "amazon", "amzn"],
        // A new version of a document has only the attachments that come with it.
        needs_write_only_again: true,
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::SSM::Parameter",
        naming: Naming::AnyCase("Name", 1011),
        reserved_prefixes: &["aws", "ssm"],
        only_stores_names: true,
        parameter_name: Some("Name"),
        ..ORDINARY
    },
];

/// Whether an association adds the stack of CloudFormation to an application.
fn adds_own_stack(properties: &Value) -> bool {
    // A text names another stack, which CloudFormation may have.
    properties["ResourceType"] == "CFN_STACK" && !properties["Resource"].is_string()
}
