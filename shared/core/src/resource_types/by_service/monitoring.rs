//! Facts that the schemas do not give about the resource types of the services for metrics, logs and trails. Other
//! modules look them up with [`facts`](crate::resource_types::facts).
//!
//! Each entry sets only the fields in which its type differs from the defaults (`ORDINARY`). [`TypeFacts`] explains the
//! fields. The `migration` facts translate the physical ids of the command line tool go-to-k/cdkd, whose state records
//! cdkd takes over.

use crate::resource_types::{
    AttributeFacts, DriftFacts, MigrationFacts, NameFacts, Naming, ORDINARY, PlanFacts, Properties,
    TimingFacts, ToolId, TypeFacts,
};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::CloudTrail::Trail",
        names: NameFacts { naming: Naming::AnyCase("TrailName", 128), ..NameFacts::ORDINARY },
        drift: DriftFacts { filled_by_aws: &["EventSelectors"], ..DriftFacts::ORDINARY },
        migration: MigrationFacts {
            tool_id: Some(ToolId::Whole(|arn| arn.split_once(":trail/").map(|(_, name)| name.to_owned()))),
            ..MigrationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::CloudWatch::Alarm",
        names: NameFacts { naming: Naming::AnyCase("AlarmName", 255), ..NameFacts::ORDINARY },
        plan: PlanFacts { is_alarm: true, ..PlanFacts::ORDINARY },
        timing: TimingFacts { only_stores_names: true, ..TimingFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::CloudWatch::CompositeAlarm",
        names: NameFacts { naming: Naming::AnyCase("AlarmName", 255), ..NameFacts::ORDINARY },
        plan: PlanFacts { is_alarm: true, ..PlanFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::CloudWatch::Dashboard",
        names: NameFacts { naming: Naming::AnyCase("DashboardName", 255), ..NameFacts::ORDINARY },
        timing: TimingFacts { only_stores_names: true, ..TimingFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::CloudWatch::MetricStream",
        names: NameFacts { naming: Naming::AnyCase("Name", 255), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Logs::LogGroup",
        names: NameFacts {
            naming: Naming::AnyCase("LogGroupName", 512),
            reserved_prefixes: &["aws/"],
            ..NameFacts::ORDINARY
        },
        drift: DriftFacts { always_returned: Properties::All, ..DriftFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Logs::LogStream",
        names: NameFacts { naming: Naming::AnyCase("LogStreamName", 512), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Logs::MetricFilter",
        names: NameFacts { naming: Naming::AnyCase("FilterName", 512), ..NameFacts::ORDINARY },
        attributes: AttributeFacts { reference: Some("FilterName"), ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Logs::SubscriptionFilter",
        names: NameFacts { naming: Naming::AnyCase("FilterName", 512), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
];
