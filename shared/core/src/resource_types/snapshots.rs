//! The types whose resources capture something else at the moment of their create. Their properties do not say what that was, so
//! a template gets a new one by changing the logical id.
//!
//! Backups are not among them, because they hold data. Neither are versions whose properties have their whole content, such as
//! those of layers.

#[derive(Debug)]
pub struct Snapshot {
    pub type_name: &'static str,
    /// The type of the one resource that is captured, if its service makes no second snapshot while that is unchanged.
    pub source_type: Option<&'static str>,
    /// The properties of that resource which are not captured.
    pub ignored: &'static [&'static str],
}

const fn always_new(type_name: &'static str) -> Snapshot {
    Snapshot { type_name, source_type: None, ignored: &[] }
}

pub(super) const SNAPSHOTS: &[Snapshot] = &[
    Snapshot {
        type_name: "AWS::Lambda::Version",
        source_type: Some("AWS::Lambda::Function"),
        // CDK leaves these out of the hash in the logical id too (`VERSION_LOCKED` in `aws-lambda`).
        ignored: &["CodeSigningConfigArn", "ReservedConcurrentExecutions", "Tags"],
    },
    Snapshot {
        type_name: "AWS::StepFunctions::StateMachineVersion",
        source_type: Some("AWS::StepFunctions::StateMachine"),
        ignored: &["Tags"],
    },
    always_new("AWS::ApiGateway::Deployment"),
    always_new("AWS::ApiGatewayV2::Deployment"),
    always_new("AWS::Bedrock::AutomatedReasoningPolicyVersion"),
    always_new("AWS::Bedrock::FlowVersion"),
    always_new("AWS::Bedrock::GuardrailVersion"),
    always_new("AWS::Bedrock::PromptVersion"),
    always_new("AWS::CloudFormation::PublicTypeVersion"),
    always_new("AWS::CloudFormation::WaitCondition"),
    always_new("AWS::CloudFormation::WaitConditionHandle"),
    always_new("AWS::Connect::ContactFlowModuleVersion"),
    always_new("AWS::Connect::ContactFlowVersion"),
    always_new("AWS::Connect::ViewVersion"),
    always_new("AWS::EC2::NetworkInsightsAccessScopeAnalysis"),
    always_new("AWS::EC2::NetworkInsightsAnalysis"),
    always_new("AWS::Lex::BotVersion"),
    always_new("AWS::RoboMaker::RobotApplicationVersion"),
    always_new("AWS::RoboMaker::SimulationApplicationVersion"),
    always_new("AWS::SageMaker::ImageVersion"),
    always_new("AWS::Wisdom::AIAgentVersion"),
    always_new("AWS::Wisdom::AIGuardrailVersion"),
    always_new("AWS::Wisdom::AIPromptVersion"),
    always_new("AWS::Wisdom::MessageTemplateVersion"),
];

pub fn snapshot(type_name: &str) -> Option<&'static Snapshot> {
    SNAPSHOTS.iter().find(|it| it.type_name == type_name)
}
