//! What is special about the types of API Gateway.

use crate::resource_types::{Naming, ORDINARY, ServedStage, TypeFacts, echoes};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::ApiGateway::ApiKey",
        // A template may also set the value, which is a secret in any case.
        minted_secrets: &["Value"],
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ApiGateway::BasePathMapping",
        empty_identifier_part: "(none)",
        identifier_of_properties: Some(|mapping| {
            let path = mapping["BasePath"].as_str().filter(|path| !path.is_empty()).unwrap_or("(none)");
            Some(format!("{}|{path}", mapping["DomainName"].as_str()?))
        }),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ApiGateway::Deployment",
        served_stage: Some(ServedStage {
            type_name: "AWS::ApiGateway::Stage",
            identifier: |deployment| {
                Some(format!("{}|{}", deployment["RestApiId"].as_str()?, deployment["StageName"].as_str()?))
            },
        }),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ApiGateway::Stage",
        // The name is a part of the URL.
        naming: Naming::Never,
        ..ORDINARY
    },
    // Source: aws-cdk issue 28552.
    TypeFacts { name: "AWS::ApiGatewayV2::Api", no_tags_with: &["Body", "BodyS3Location"], ..ORDINARY },
    TypeFacts {
        name: "AWS::ApiGatewayV2::Integration",
        only_stores_names: true,
        passes_on_requests: true,
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ApiGatewayV2::Route",
        only_stores_names: true,
        passes_on_requests: true,
        ..ORDINARY
    },
    TypeFacts { name: "AWS::ApiGatewayV2::Stage", drop_refused_echoes: Some(echoes::of_stage), ..ORDINARY },
];
