//! What is special about the types of Elastic Load Balancing.

use crate::resource_types::{Naming, ORDINARY, TypeFacts, echoes};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::ElasticLoadBalancing::LoadBalancer",
        naming: Naming::AnyCase("LoadBalancerName", 32),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ElasticLoadBalancingV2::Listener",
        filled_by_aws: &["ListenerAttributes"],
        changed_by_aws: &["DefaultActions"],
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ElasticLoadBalancingV2::ListenerRule",
        drop_refused_echoes: Some(echoes::of_listener_rule),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ElasticLoadBalancingV2::LoadBalancer",
        naming: Naming::AnyCase("Name", 32),
        reserved_prefixes: &["internal-"],
        typical_seconds: 156,
        usable_early_by: Some(&[
            "AWS::ECS::Service",
            "AWS::ElasticLoadBalancingV2::Listener",
            "AWS::ElasticLoadBalancingV2::ListenerRule",
            "AWS::Route53::RecordSet",
        ]),
        filled_by_aws: &["LoadBalancerAttributes"],
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ElasticLoadBalancingV2::TargetGroup",
        drop_refused_echoes: Some(echoes::of_target_group),
        naming: Naming::AnyCase("Name", 32),
        typical_seconds: 17,
        filled_by_aws: &["TargetGroupAttributes"],
        ..ORDINARY
    },
];

/// Whether a property is one of the lists of settings that load balancers and their parts have.
pub(crate) fn is_list_of_settings(type_name: &str, property: &str) -> bool {
    property.ends_with("Attributes") && type_name.starts_with("AWS::ElasticLoadBalancingV2::")
}
