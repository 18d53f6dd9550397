//! What is special about the types of the services for metrics, logs and trails.

use crate::resource_types::{Naming, ORDINARY, Properties, ToolId, TypeFacts};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::CloudTrail::Trail",
        naming: Naming::AnyCase("TrailName", 128),
        filled_by_aws: &["EventSelectors"],
        tool_id: Some(ToolId::Whole(|arn| arn.split_once(":trail/").map(|(_, name)| name.to_owned()))),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::CloudWatch::Alarm",
        naming: Naming::AnyCase("AlarmName", 255),
        is_alarm: true,
        only_stores_names: true,
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::CloudWatch::CompositeAlarm",
        naming: Naming::AnyCase("AlarmName", 255),
        is_alarm: true,
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::CloudWatch::Dashboard",
        naming: Naming::AnyCase("DashboardName", 255),
        only_stores_names: true,
        ..ORDINARY
    },
    TypeFacts { name: "AWS::CloudWatch::MetricStream", naming: Naming::AnyCase("Name", 255), ..ORDINARY },
    TypeFacts {
        name: "AWS::Logs::LogGroup",
        naming: Naming::AnyCase("LogGroupName", 512),
        reserved_prefixes: &["aws/"],
        always_returned: Properties::All,
        ..ORDINARY
    },
    TypeFacts { name: "AWS::Logs::LogStream", naming: Naming::AnyCase("LogStreamName", 512), ..ORDINARY },
    TypeFacts {
        name: "AWS::Logs::MetricFilter",
        naming: Naming::AnyCase("FilterName", 512),
        reference: Some("FilterName"),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Logs::SubscriptionFilter",
        naming: Naming::AnyCase("FilterName", 512),
        ..ORDINARY
    },
];
