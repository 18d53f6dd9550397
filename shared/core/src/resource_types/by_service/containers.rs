//! Facts that the schemas do not give about the resource types of ECR, ECS and EKS. Other modules look them up with
//! [`facts`](crate::resource_types::facts).
//!
//! Each entry sets only the fields in which its type differs from the defaults (`ORDINARY`). [`TypeFacts`] explains the
//! fields.

use serde_json::json;

use crate::resource_types::Service;
use crate::resource_types::{
    DeleteAction, DeleteFacts, DriftFacts, NameFacts, Naming, ORDINARY, RequestFacts, ServiceDelete,
    TimingFacts, TypeFacts, UpdateFacts, echoes,
};

pub(crate) const ECS_SERVICE: &str = "AWS::ECS::Service";
pub(crate) const TASK_DEFINITION: &str = "AWS::ECS::TaskDefinition";

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::ECR::Repository",
        names: NameFacts { naming: Naming::LowerCase("RepositoryName", 256), ..NameFacts::ORDINARY },
        delete: DeleteFacts {
            service_delete: Some(ServiceDelete::Action(&DeleteAction {
                service: Service::Ecr,
                action: "DeleteRepository",
                identifier: &["repositoryName"],
                snapshot: None,
                skip_snapshot_parameter: None,
                describe: None,
            })),
            // Cloud Control does not get the write-only `EmptyOnDelete`, and so cannot delete a repository with images
            // (cloudformation-coverage-roadmap issue 2046). cdkd then calls ECR itself, with `force`.
            delete_options: Some(|properties, _| {
                (properties["EmptyOnDelete"] == true).then(|| json!({ "force": true }))
            }),
            ..DeleteFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ECS::CapacityProvider",
        names: NameFacts {
            naming: Naming::AnyCase("Name", 255),
            reserved_prefixes: &["aws", "ecs", "fargate"],
            ..NameFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ECS::Cluster",
        names: NameFacts { naming: Naming::AnyCase("ClusterName", 255), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: ECS_SERVICE,
        names: NameFacts { naming: Naming::AnyCase("ServiceName", 255), ..NameFacts::ORDINARY },
        request: RequestFacts {
            drop_refused_echoes: Some(echoes::trim_ecs_service),
            ..RequestFacts::ORDINARY
        },
        timing: TimingFacts { typical_seconds: 62, ..TimingFacts::ORDINARY },
        update: UpdateFacts {
            // Each update starts a new deployment, and one whose tasks keep failing does not end by itself.
            takes_overlapping_updates: true,
            ..UpdateFacts::ORDINARY
        },
        drift: DriftFacts { changed_by_aws: &["DesiredCount", "TaskDefinition"], ..DriftFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: TASK_DEFINITION,
        // A revert may replace a task definition to give it the current value of a secret, as nothing is lost by that.
        drift: DriftFacts { is_replaced_for_secrets: true, ..DriftFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EKS::FargateProfile",
        names: NameFacts { naming: Naming::AnyCase("FargateProfileName", 63), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EKS::Nodegroup",
        names: NameFacts { naming: Naming::AnyCase("NodegroupName", 63), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
];
