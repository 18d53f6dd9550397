//! What is special about the types of the services that run and scale instances and jobs.

use crate::resource_types::{Naming, ORDINARY, ToolId, TypeFacts};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::ApplicationAutoScaling::ScalableTarget",
        changed_by_aws: &["SuspendedState"],
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ApplicationAutoScaling::ScalingPolicy",
        reference: Some("Arn"),
        // The id of a target is `service/cluster/name|ecs:service:DesiredCount|ecs`.
        missing_identifier_part: Some(|_, model| {
            Some(("ScalableDimension", model.get("ScalingTargetId")?.as_str()?.split('|').nth(1)?))
        }),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::AppStream::Fleet",
        // Both policies of a fleet start or stop it.
        acts_on_any_policy: true,
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::AutoScaling::AutoScalingGroup",
        starts_instances: true,
        naming: Naming::AnyCase("AutoScalingGroupName", 255),
        changed_by_aws: &["DesiredCapacity"],
        update_policies: &["AutoScalingReplacingUpdate", "AutoScalingRollingUpdate"],
        may_wait_for_signals: true,
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::AutoScaling::LaunchConfiguration",
        naming: Naming::AnyCase("LaunchConfigurationName", 255),
        has_user_data_of_group: true,
        ..ORDINARY
    },
    TypeFacts { name: "AWS::AutoScaling::LifecycleHook", reference: Some("LifecycleHookName"), ..ORDINARY },
    TypeFacts {
        name: "AWS::AutoScaling::ScheduledAction",
        reference: Some("ScheduledActionName"),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Batch::ComputeEnvironment",
        naming: Naming::AnyCase("ComputeEnvironmentName", 128),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Batch::JobDefinition",
        naming: Naming::AnyCase("JobDefinitionName", 128),
        missing_identifier_part: Some(|reference, _| {
            Some(("JobDefinitionName", reference.rsplit_once('/')?.1.split(':').next()?))
        }),
        versions: &["JobDefinitionArn", "Ref"],
        // The command line tool has identifiers of parents.
        tool_id: Some(ToolId::Unrelated),
        ..ORDINARY
    },
    TypeFacts { name: "AWS::Batch::JobQueue", naming: Naming::AnyCase("JobQueueName", 128), ..ORDINARY },
    TypeFacts { name: "AWS::Batch::SchedulingPolicy", naming: Naming::AnyCase("Name", 128), ..ORDINARY },
    TypeFacts { name: "AWS::ElasticBeanstalk::ApplicationVersion", reference: Some("Id"), ..ORDINARY },
    TypeFacts {
        name: "AWS::ElasticBeanstalk::ConfigurationTemplate",
        reference: Some("TemplateName"),
        filled_by_aws: &["OptionSettings"],
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::OpsWorks::Instance",
        conditional_attributes: &[("PublicDnsName", None), ("PublicIp", None)],
        ..ORDINARY
    },
];
