//! Lists the *snapshot* types, which capture the state of other resources (their *sources*) when they are created. For
//! example, a Lambda version captures its function. The properties of the version do not show what was captured, so
//! CDK gets a new version by changing the logical id. cdkd uses this list to notice when a snapshot is outdated.
//!
//! Backups are not listed, because they hold data. A version whose properties have its whole content, such as a Lambda
//! layer version, is not listed either.

/// What the resources of one snapshot type capture.
#[derive(Debug)]
pub struct Snapshot {
    pub type_name: &'static str,
    /// The types of the resources that are captured. It is empty if cdkd cannot tell when they change.
    pub sources: &'static [&'static str],
    /// The properties of the sources that are not captured, as dotted paths.
    pub ignored: &'static [&'static str],
    /// If the snapshot captures a whole API, the property with which the snapshot and the API's parts name that API,
    /// such as `RestApiId`. The *parts* are resources such as methods and routes.
    pub parent: Option<&'static str>,
    /// Whether the sources include parts on which the snapshot depends only through other parts.
    pub has_indirect_parts: bool,
    /// The property of a source that has its code.
    pub code: Option<&'static str>,
}

/// Returns the entry of a type whose sources cdkd cannot track.
const fn with_untracked_sources(type_name: &'static str) -> Snapshot {
    Snapshot { type_name, sources: &[], ignored: &[], parent: None, has_indirect_parts: false, code: None }
}

pub(super) const SNAPSHOTS: &[Snapshot] = &[
    Snapshot {
        type_name: "AWS::ApiGateway::Deployment",
        sources: &[
            "AWS::ApiGateway::RestApi",
            "AWS::ApiGateway::Authorizer",
            "AWS::ApiGateway::GatewayResponse",
            "AWS::ApiGateway::Method",
            "AWS::ApiGateway::Resource",
        ],
        ignored: &["BodyS3Location.Bucket", "Description", "Tags"],
        parent: Some("RestApiId"),
        has_indirect_parts: false,
        code: None,
    },
    Snapshot {
        type_name: "AWS::ApiGatewayV2::Deployment",
        sources: &[
            "AWS::ApiGatewayV2::Api",
            "AWS::ApiGatewayV2::Authorizer",
            "AWS::ApiGatewayV2::Integration",
            "AWS::ApiGatewayV2::IntegrationResponse",
            "AWS::ApiGatewayV2::Route",
            "AWS::ApiGatewayV2::RouteResponse",
        ],
        ignored: &["BodyS3Location.Bucket", "Description", "Tags"],
        parent: Some("ApiId"),
        // A deployment depends only on the routes, which in turn name their integrations and authorizers.
        has_indirect_parts: true,
        code: None,
    },
    Snapshot {
        type_name: "AWS::Lambda::Version",
        sources: &["AWS::Lambda::Function"],
        // The same code in another bucket is no change. The other three properties belong to the function as a whole,
        // and not to a version.
        ignored: &["Code.S3Bucket", "CodeSigningConfigArn", "ReservedConcurrentExecutions", "Tags"],
        parent: None,
        has_indirect_parts: false,
        code: Some("Code"),
    },
    Snapshot {
        type_name: "AWS::StepFunctions::StateMachineVersion",
        sources: &["AWS::StepFunctions::StateMachine"],
        ignored: &["DefinitionS3Location.Bucket", "Tags"],
        parent: None,
        has_indirect_parts: false,
        code: None,
    },
    with_untracked_sources("AWS::Bedrock::AutomatedReasoningPolicyVersion"),
    with_untracked_sources("AWS::Bedrock::FlowVersion"),
    with_untracked_sources("AWS::Bedrock::GuardrailVersion"),
    with_untracked_sources("AWS::Bedrock::PromptVersion"),
    with_untracked_sources("AWS::CloudFormation::PublicTypeVersion"),
    with_untracked_sources("AWS::CloudFormation::WaitCondition"),
    with_untracked_sources("AWS::CloudFormation::WaitConditionHandle"),
    with_untracked_sources("AWS::Connect::ContactFlowModuleVersion"),
    with_untracked_sources("AWS::Connect::ContactFlowVersion"),
    with_untracked_sources("AWS::Connect::ViewVersion"),
    with_untracked_sources("AWS::EC2::NetworkInsightsAccessScopeAnalysis"),
    with_untracked_sources("AWS::EC2::NetworkInsightsAnalysis"),
    with_untracked_sources("AWS::Lex::BotVersion"),
    with_untracked_sources("AWS::RoboMaker::RobotApplicationVersion"),
    with_untracked_sources("AWS::RoboMaker::SimulationApplicationVersion"),
    with_untracked_sources("AWS::SageMaker::ImageVersion"),
    with_untracked_sources("AWS::Wisdom::AIAgentVersion"),
    with_untracked_sources("AWS::Wisdom::AIGuardrailVersion"),
    with_untracked_sources("AWS::Wisdom::AIPromptVersion"),
    with_untracked_sources("AWS::Wisdom::MessageTemplateVersion"),
];

pub fn snapshot(type_name: &str) -> Option<&'static Snapshot> {
    SNAPSHOTS.iter().find(|snapshot| snapshot.type_name == type_name)
}
