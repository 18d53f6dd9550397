//! Facts that the schemas do not give about the resource types of Elastic Load Balancing. Other modules look them up
//! with [`facts`](crate::resource_types::facts).
//!
//! Each entry sets only the fields in which its type differs from the defaults (`ORDINARY`). [`TypeFacts`] explains the
//! fields.

use crate::resource_types::{
    DriftFacts, NameFacts, Naming, ORDINARY, RequestFacts, TimingFacts, TypeFacts, echoes,
};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::ElasticLoadBalancing::LoadBalancer",
        names: NameFacts { naming: Naming::AnyCase("LoadBalancerName", 32), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ElasticLoadBalancingV2::Listener",
        drift: DriftFacts {
            filled_by_aws: &["ListenerAttributes"],
            changed_by_aws: &["DefaultActions"],
            ..DriftFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ElasticLoadBalancingV2::ListenerRule",
        request: RequestFacts {
            drop_refused_echoes: Some(echoes::trim_listener_rule),
            ..RequestFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ElasticLoadBalancingV2::LoadBalancer",
        names: NameFacts {
            naming: Naming::AnyCase("Name", 32),
            reserved_prefixes: &["internal-"],
            ..NameFacts::ORDINARY
        },
        timing: TimingFacts {
            typical_seconds: 156,
            usable_early_by: Some(&[
                "AWS::ECS::Service",
                "AWS::ElasticLoadBalancingV2::Listener",
                "AWS::ElasticLoadBalancingV2::ListenerRule",
                "AWS::Route53::RecordSet",
            ]),
            ..TimingFacts::ORDINARY
        },
        drift: DriftFacts { filled_by_aws: &["LoadBalancerAttributes"], ..DriftFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ElasticLoadBalancingV2::TargetGroup",
        names: NameFacts { naming: Naming::AnyCase("Name", 32), ..NameFacts::ORDINARY },
        request: RequestFacts {
            drop_refused_echoes: Some(echoes::trim_target_group),
            ..RequestFacts::ORDINARY
        },
        timing: TimingFacts { typical_seconds: 17, ..TimingFacts::ORDINARY },
        drift: DriftFacts { filled_by_aws: &["TargetGroupAttributes"], ..DriftFacts::ORDINARY },
        ..ORDINARY
    },
];

/// Whether a property is a list of settings of a load balancer, a listener or a target group, such as
/// `LoadBalancerAttributes`.
pub(crate) fn is_list_of_settings(type_name: &str, property: &str) -> bool {
    property.ends_with("Attributes") && type_name.starts_with("AWS::ElasticLoadBalancingV2::")
}
