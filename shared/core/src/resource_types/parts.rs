//! The types whose resources cannot exist without another one.

/// The types whose delete takes others along, each with those others. Source: the API references of `DeleteFunction`,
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
    PARTS.iter().any(|(of, parts)| *of == whole && parts.contains(&part))
}
