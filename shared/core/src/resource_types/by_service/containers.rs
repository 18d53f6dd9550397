//! What is special about the types of ECR, ECS and EKS.

use serde_json::json;

use crate::resource_types::Service;
use crate::resource_types::{DeleteAction, Naming, ORDINARY, ServiceDelete, TypeFacts, echoes};

pub(crate) const ECS_SERVICE: &str = "AWS::ECS::Service";
pub(crate) const TASK_DEFINITION: &str = "AWS::ECS::TaskDefinition";

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::ECR::Repository",
        naming: Naming::LowerCase("RepositoryName", 256),
        service_delete: Some(ServiceDelete::Action(&DeleteAction {
            service: Service::Ecr,
            action: "DeleteRepository",
            identifier: &["repositoryName"],
            snapshot: None,
            no_snapshot: None,
            describe: None,
        })),
        // Cloud Control could not delete a repository with images (cloudformation-coverage-roadmap issue
        // 2046).
        delete_options: Some(|properties, _| {
            (properties["EmptyOnDelete"] == true).then(|| json!({ "force": true }))
        }),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ECS::CapacityProvider",
        naming: Naming::AnyCase("Name", 255),
        reserved_prefixes: &["aws", "ecs", "fargate"],
        ..ORDINARY
    },
    TypeFacts { name: "AWS::ECS::Cluster", naming: Naming::AnyCase("ClusterName", 255), ..ORDINARY },
    TypeFacts {
        name: ECS_SERVICE,
        drop_refused_echoes: Some(echoes::of_service),
        naming: Naming::AnyCase("ServiceName", 255),
        typical_seconds: 62,
        // Each update starts a new deployment, and one whose tasks keep failing does not end by itself.
        takes_overlapping_updates: true,
        changed_by_aws: &["DesiredCount", "TaskDefinition"],
        ..ORDINARY
    },
    TypeFacts { name: TASK_DEFINITION, is_replaced_for_secrets: true, ..ORDINARY },
    TypeFacts {
        name: "AWS::EKS::FargateProfile",
        naming: Naming::AnyCase("FargateProfileName", 63),
        ..ORDINARY
    },
    TypeFacts { name: "AWS::EKS::Nodegroup", naming: Naming::AnyCase("NodegroupName", 63), ..ORDINARY },
];
