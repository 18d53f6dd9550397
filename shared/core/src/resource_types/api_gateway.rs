//! What is special about the types of API Gateway.

use super::{Naming, ORDINARY, TypeFacts};

pub(super) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::ApiGateway::ApiKey",
        // A template may also set the value, which is a secret in any case.
        minted_secrets: &["Value"],
        ..ORDINARY
    },
    TypeFacts { name: "AWS::ApiGateway::Authorizer", reference: Some("AuthorizerId"), ..ORDINARY },
    TypeFacts { name: "AWS::ApiGateway::Deployment", reference: Some("DeploymentId"), ..ORDINARY },
    TypeFacts {
        name: "AWS::ApiGateway::DocumentationPart",
        reference: Some("DocumentationPartId"),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ApiGateway::DocumentationVersion",
        reference: Some("DocumentationVersion"),
        ..ORDINARY
    },
    TypeFacts { name: "AWS::ApiGateway::Model", reference: Some("Name"), ..ORDINARY },
    TypeFacts {
        name: "AWS::ApiGateway::RequestValidator",
        reference: Some("RequestValidatorId"),
        ..ORDINARY
    },
    TypeFacts { name: "AWS::ApiGateway::Resource", reference: Some("ResourceId"), ..ORDINARY },
    TypeFacts {
        name: "AWS::ApiGateway::Stage",
        // The name is a part of the URL.
        naming: Naming::Never,
        reference: Some("StageName"),
        ..ORDINARY
    },
    TypeFacts { name: "AWS::ApiGatewayV2::ApiMapping", reference: Some("ApiMappingId"), ..ORDINARY },
    TypeFacts { name: "AWS::ApiGatewayV2::Authorizer", reference: Some("AuthorizerId"), ..ORDINARY },
    TypeFacts { name: "AWS::ApiGatewayV2::Deployment", reference: Some("DeploymentId"), ..ORDINARY },
    TypeFacts {
        name: "AWS::ApiGatewayV2::Integration",
        reference: Some("IntegrationId"),
        only_stores_names: true,
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ApiGatewayV2::IntegrationResponse",
        reference: Some("IntegrationResponseId"),
        ..ORDINARY
    },
    TypeFacts { name: "AWS::ApiGatewayV2::Model", reference: Some("ModelId"), ..ORDINARY },
    TypeFacts {
        name: "AWS::ApiGatewayV2::Route",
        reference: Some("RouteId"),
        only_stores_names: true,
        ..ORDINARY
    },
    TypeFacts { name: "AWS::ApiGatewayV2::RouteResponse", reference: Some("RouteResponseId"), ..ORDINARY },
    TypeFacts { name: "AWS::ApiGatewayV2::Stage", reference: Some("StageName"), ..ORDINARY },
];
