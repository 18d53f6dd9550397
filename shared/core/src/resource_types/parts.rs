//! Lists the resources that AWS deletes together with their parent, such as the versions of a Lambda function. Such a
//! resource is gone with its parent even if its deletion policy retains it.

/// Each parent type, with the types that its delete removes too. Source: the API references of `DeleteFunction`,
/// `DeleteStateMachine`, `DeleteRestApi`, `DeleteApi` and `DeleteLogGroup`.
const PARTS: [(&str, &[&str]); 5] = [
    ("AWS::Lambda::Function", &["AWS::Lambda::Alias", "AWS::Lambda::Version"]),
    ("AWS::StepFunctions::StateMachine", &["AWS::StepFunctions::StateMachineVersion"]),
    ("AWS::ApiGateway::RestApi", &["AWS::ApiGateway::Deployment", "AWS::ApiGateway::Stage"]),
    ("AWS::ApiGatewayV2::Api", &["AWS::ApiGatewayV2::Deployment", "AWS::ApiGatewayV2::Stage"]),
    ("AWS::Logs::LogGroup", &["AWS::Logs::LogStream"]),
];

/// Whether AWS deletes a resource of the type `part` together with the one of the type `whole` that it belongs to.
pub(crate) fn is_deleted_with(part: &str, whole: &str) -> bool {
    PARTS.iter().any(|(parent, parts)| *parent == whole && parts.contains(&part))
}

/// Whether AWS deletes the resources of a type together with their parents.
pub(crate) fn is_part(type_name: &str) -> bool {
    PARTS.iter().any(|(_, parts)| parts.contains(&type_name))
}
