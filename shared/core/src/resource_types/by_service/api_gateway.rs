//! Facts that the schemas do not give about the resource types of API Gateway. Other modules look them up with
//! [`facts`](crate::resource_types::facts).
//!
//! Each entry sets only the fields in which its type differs from the defaults (`ORDINARY`). [`TypeFacts`] explains the
//! fields.

use serde_json::Value;

use crate::resource_types::{
    AttributeFacts, IdentifierFacts, NameFacts, Naming, ORDINARY, RequestFacts, ServedStage, TimingFacts,
    TypeFacts, UpdateFacts, echoes,
};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::ApiGateway::ApiKey",
        attributes: AttributeFacts {
            // A template may also set the value, which is a secret in any case.
            minted_secrets: &["Value"],
            ..AttributeFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ApiGateway::BasePathMapping",
        identifier: IdentifierFacts {
            empty_identifier_part: "(none)",
            identifier_of_properties: Some(base_path_mapping_identifier),
            ..IdentifierFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ApiGateway::Deployment",
        update: UpdateFacts {
            // A deployment with a `StageName` creates or takes over that stage, and AWS deletes the stage with it.
            served_stage: Some(ServedStage {
                type_name: "AWS::ApiGateway::Stage",
                identifier: stage_identifier,
            }),
            ..UpdateFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ApiGateway::Stage",
        names: NameFacts {
            // The name is a part of the URL.
            naming: Naming::Never,
            ..NameFacts::ORDINARY
        },
        ..ORDINARY
    },
    // Source: aws-cdk issue 28552.
    TypeFacts {
        name: "AWS::ApiGatewayV2::Api",
        request: RequestFacts { no_tags_with: &["Body", "BodyS3Location"], ..RequestFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ApiGatewayV2::Integration",
        timing: TimingFacts { only_stores_names: true, passes_on_requests: true, ..TimingFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ApiGatewayV2::Route",
        timing: TimingFacts { only_stores_names: true, passes_on_requests: true, ..TimingFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ApiGatewayV2::Stage",
        request: RequestFacts { drop_refused_echoes: Some(echoes::trim_stage), ..RequestFacts::ORDINARY },
        ..ORDINARY
    },
];

/// Returns Cloud Control's identifier of a base path mapping, `DOMAIN|PATH`. API Gateway calls the empty path `(none)`.
fn base_path_mapping_identifier(mapping: &Value) -> Option<String> {
    let domain = mapping["DomainName"].as_str()?;
    let path = match mapping["BasePath"].as_str() {
        None | Some("") => "(none)",
        Some(path) => path,
    };
    Some(format!("{domain}|{path}"))
}

/// Returns the identifier `API|STAGE` of the stage that the properties of a deployment name, if any.
fn stage_identifier(deployment: &Value) -> Option<String> {
    let api = deployment["RestApiId"].as_str()?;
    let stage = deployment["StageName"].as_str()?;
    Some(format!("{api}|{stage}"))
}
