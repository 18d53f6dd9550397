//! Facts that the schemas do not give about the resource types of the services that run and scale instances and jobs.
//! Other modules look them up with [`facts`](crate::resource_types::facts).
//!
//! Each entry sets only the fields in which its type differs from the defaults (`ORDINARY`). [`TypeFacts`] explains the
//! fields. The `migration` facts translate the physical ids of the command line tool go-to-k/cdkd, whose state records
//! cdkd takes over.

use serde_json::Value;

use crate::resource_types::{
    AttributeFacts, CloudFormationFacts, DriftFacts, IdentifierFacts, MigrationFacts, NameFacts, Naming,
    ORDINARY, TimingFacts, ToolId, TypeFacts,
};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::ApplicationAutoScaling::ScalableTarget",
        drift: DriftFacts { changed_by_aws: &["SuspendedState"], ..DriftFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ApplicationAutoScaling::ScalingPolicy",
        identifier: IdentifierFacts {
            missing_identifier_part: Some(scalable_dimension),
            ..IdentifierFacts::ORDINARY
        },
        attributes: AttributeFacts { reference: Some("Arn"), ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::AppStream::Fleet",
        cloudformation: CloudFormationFacts {
            // The `CreationPolicy` and the `UpdatePolicy` of a fleet start or stop it.
            acts_on_any_policy: true,
            ..CloudFormationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::AutoScaling::AutoScalingGroup",
        names: NameFacts { naming: Naming::AnyCase("AutoScalingGroupName", 255), ..NameFacts::ORDINARY },
        timing: TimingFacts { starts_instances: true, ..TimingFacts::ORDINARY },
        drift: DriftFacts { changed_by_aws: &["DesiredCapacity"], ..DriftFacts::ORDINARY },
        cloudformation: CloudFormationFacts {
            update_policies: &["AutoScalingReplacingUpdate", "AutoScalingRollingUpdate"],
            may_wait_for_signals: true,
            ..CloudFormationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::AutoScaling::LaunchConfiguration",
        names: NameFacts { naming: Naming::AnyCase("LaunchConfigurationName", 255), ..NameFacts::ORDINARY },
        cloudformation: CloudFormationFacts { has_user_data_of_group: true, ..CloudFormationFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::AutoScaling::LifecycleHook",
        attributes: AttributeFacts { reference: Some("LifecycleHookName"), ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::AutoScaling::ScheduledAction",
        attributes: AttributeFacts { reference: Some("ScheduledActionName"), ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Batch::ComputeEnvironment",
        names: NameFacts { naming: Naming::AnyCase("ComputeEnvironmentName", 128), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Batch::JobDefinition",
        names: NameFacts { naming: Naming::AnyCase("JobDefinitionName", 128), ..NameFacts::ORDINARY },
        identifier: IdentifierFacts {
            missing_identifier_part: Some(job_definition_name),
            ..IdentifierFacts::ORDINARY
        },
        attributes: AttributeFacts { versions: &["JobDefinitionArn", "Ref"], ..AttributeFacts::ORDINARY },
        migration: MigrationFacts {
            // The command line tool builds its id from the ids of the parents.
            tool_id: Some(ToolId::Unrelated),
            ..MigrationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Batch::JobQueue",
        names: NameFacts { naming: Naming::AnyCase("JobQueueName", 128), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Batch::SchedulingPolicy",
        names: NameFacts { naming: Naming::AnyCase("Name", 128), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ElasticBeanstalk::ApplicationVersion",
        attributes: AttributeFacts { reference: Some("Id"), ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ElasticBeanstalk::ConfigurationTemplate",
        attributes: AttributeFacts { reference: Some("TemplateName"), ..AttributeFacts::ORDINARY },
        drift: DriftFacts { filled_by_aws: &["OptionSettings"], ..DriftFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::OpsWorks::Instance",
        attributes: AttributeFacts {
            // With `None` instead of a condition, cdkd treats an attribute as one that never exists.
            conditional_attributes: &[("PublicDnsName", None), ("PublicIp", None)],
            ..AttributeFacts::ORDINARY
        },
        ..ORDINARY
    },
];

/// Takes the dimension of a scaling policy from the id of its target, such as `service/cluster/name|ecs:service:DesiredCount|ecs`.
fn scalable_dimension<'r>(_physical_id: &'r str, policy: &'r Value) -> Option<(&'static str, &'r str)> {
    let target_id = policy.get("ScalingTargetId")?.as_str()?;
    let dimension = target_id.split('|').nth(1)?;
    Some(("ScalableDimension", dimension))
}

/// Takes the name of a job definition from its ARN, which ends with `/name:revision`.
fn job_definition_name<'r>(arn: &'r str, _properties: &'r Value) -> Option<(&'static str, &'r str)> {
    let (_, name_and_revision) = arn.rsplit_once('/')?;
    let name = name_and_revision.split(':').next()?;
    Some(("JobDefinitionName", name))
}
