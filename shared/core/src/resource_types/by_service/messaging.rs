//! Facts that the schemas do not give about the resource types of the services for messages, events and workflows.
//! Other modules look them up with [`facts`](crate::resource_types::facts).
//!
//! Each entry sets only the fields in which its type differs from the defaults (`ORDINARY`). [`TypeFacts`] explains the
//! fields. The `migration` facts translate the physical ids of the command line tool go-to-k/cdkd, whose state records
//! cdkd takes over.

use crate::name::{Account, Region};
use crate::resource_types::Suffix;
use crate::resource_types::{
    AttributeFacts, DeleteFacts, DriftFacts, Embedded, Expansion, IdentifierFacts, IdentityFacts,
    MigrationFacts, NameFacts, Naming, ORDINARY, Properties, RequestFacts, Spelling, TimingFacts,
    ToleratedRefusal, ToolId, TypeFacts, UpdateFacts,
};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::AmazonMQ::Broker",
        drift: DriftFacts { changed_by_aws: &["EngineVersion"], ..DriftFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Events::Rule",
        identity: IdentityFacts {
            name_scope: &["EventBusName"],
            spelling: Some(Spelling { property: "EventBusName", normalized: name_or_default }),
            ..IdentityFacts::ORDINARY
        },
        identifier: IdentifierFacts {
            identifier_of_reference: Some(event_rule_arn),
            identifier_of_name: Some(event_rule_arn),
            ..IdentifierFacts::ORDINARY
        },
        attributes: AttributeFacts {
            reference_of_identifier: Some(event_rule_reference),
            ..AttributeFacts::ORDINARY
        },
        timing: TimingFacts { only_stores_names: true, passes_on_requests: true, ..TimingFacts::ORDINARY },
        drift: DriftFacts { always_returned: Properties::All, ..DriftFacts::ORDINARY },
        migration: MigrationFacts {
            tool_id: Some(ToolId::Whole(|arn| arn.starts_with("arn:").then(|| arn.to_owned()))),
            ..MigrationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::IoT::Thing",
        names: NameFacts {
            // A thing connects with its name, which may also be in its certificate and policies.
            naming: Naming::Never,
            ..NameFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Scheduler::Schedule",
        identity: IdentityFacts {
            name_scope: &["GroupName"],
            // The identifier lacks the group, so Cloud Control finds only the schedules in the group `default`.
            scope_outside_identifier: Some(("GroupName", "default")),
            spelling: Some(Spelling { property: "GroupName", normalized: name_or_default }),
            ..IdentityFacts::ORDINARY
        },
        update: UpdateFacts {
            // The group is a part of the ARN.
            also_create_only: &["GroupName"],
            ..UpdateFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::SES::ConfigurationSetEventDestination",
        attributes: AttributeFacts { reference: Some("Id"), ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::SES::ConfigurationSet",
        names: NameFacts { naming: Naming::AnyCase("Name", 64), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::SES::ReceiptRule",
        attributes: AttributeFacts {
            attribute_aliases: &[("Id", "RuleName")],
            reference: Some("RuleName"),
            ..AttributeFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::SNS::Subscription",
        identity: IdentityFacts {
            is_attachment: true,
            identified_by: &["TopicArn", "Protocol", "Endpoint"],
            ..IdentityFacts::ORDINARY
        },
        delete: DeleteFacts {
            // SNS refuses to delete a subscription that nobody has confirmed, so the delete only warns (requirement
            // P20; Amazon SNS Developer Guide, "Deleting an Amazon SNS topic and subscription").
            tolerated_refusal: Some(ToleratedRefusal {
                refusal: "pending confirmation",
                warning: warning_about_unconfirmed_subscription,
            }),
            ..DeleteFacts::ORDINARY
        },
        drift: DriftFacts { is_replaced_for_secrets: true, ..DriftFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::SNS::Topic",
        identity: IdentityFacts {
            embedded: Some(Embedded {
                list: "Subscription",
                type_name: "AWS::SNS::Subscription",
                parent: "TopicArn",
                fields: &["Endpoint", "Protocol"],
            }),
            ..IdentityFacts::ORDINARY
        },
        names: NameFacts {
            naming: Naming::AnyCase("TopicName", 256),
            name_suffix: Some(Suffix { when: "FifoTopic", text: ".fifo" }),
            ..NameFacts::ORDINARY
        },
        identifier: IdentifierFacts {
            identifier_of_name: Some(|account, region, name| {
                format!("arn:{}:sns:{region}:{account}:{name}", region.partition().name)
            }),
            ..IdentifierFacts::ORDINARY
        },
        update: UpdateFacts { shared_lists: &["Subscription"], ..UpdateFacts::ORDINARY },
        drift: DriftFacts { always_returned: Properties::All, ..DriftFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::SNS::TopicInlinePolicy",
        identity: IdentityFacts { is_attachment: true, ..IdentityFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::SNS::TopicPolicy",
        identity: IdentityFacts {
            expansion: Some(&Expansion {
                targets: &[("Topics", "AWS::SNS::TopicInlinePolicy", "TopicArn")],
                shared: &["PolicyDocument"],
                reference: None,
            }),
            ..IdentityFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::SQS::Queue",
        names: NameFacts {
            naming: Naming::AnyCase("QueueName", 80),
            name_suffix: Some(Suffix { when: "FifoQueue", text: ".fifo" }),
            ..NameFacts::ORDINARY
        },
        identifier: IdentifierFacts {
            identifier_of_name: Some(|account, region, name| {
                format!("https://sqs.{region}.{}/{account}/{name}", region.partition().url_suffix)
            }),
            ..IdentifierFacts::ORDINARY
        },
        drift: DriftFacts { always_returned: Properties::All, ..DriftFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::SQS::QueueInlinePolicy",
        identity: IdentityFacts { is_attachment: true, ..IdentityFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::SQS::QueuePolicy",
        identity: IdentityFacts {
            expansion: Some(&Expansion {
                targets: &[("Queues", "AWS::SQS::QueueInlinePolicy", "Queue")],
                shared: &["PolicyDocument"],
                reference: None,
            }),
            ..IdentityFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::StepFunctions::StateMachine",
        names: NameFacts { naming: Naming::AnyCase("StateMachineName", 80), ..NameFacts::ORDINARY },
        identifier: IdentifierFacts {
            identifier_of_name: Some(|account, region, name| {
                format!("arn:{}:states:{region}:{account}:stateMachine:{name}", region.partition().name)
            }),
            ..IdentifierFacts::ORDINARY
        },
        attributes: AttributeFacts {
            versions: &["StateMachineRevisionId"],
            update_returns_version: true,
            ..AttributeFacts::ORDINARY
        },
        request: RequestFacts {
            // A template gives the definition in one of several properties that begin with `Definition`, and a state
            // machine can have only one of them. A read returns it as `DefinitionString`, in which everything is
            // substituted (AWS CloudFormation Template Reference, `AWS::StepFunctions::StateMachine`).
            definition: Some(("Definition", "DefinitionString")),
            ..RequestFacts::ORDINARY
        },
        ..ORDINARY
    },
];

/// Returns the name of an event bus or a schedule group. Without a name, AWS uses the one that is called `default`.
fn name_or_default(name: &str) -> String {
    if name.is_empty() { "default".to_owned() } else { name.to_owned() }
}

/// Returns what `Ref` gives for an EventBridge rule: `name` for `arn:…:rule/name`, and `bus|name` for
/// `arn:…:rule/bus/name`. The name of a partner's bus contains slashes, so the path is split at its last one.
fn event_rule_reference(arn: &str) -> Option<String> {
    let (_, path) = arn.split_once(":rule/")?;
    Some(match path.rsplit_once('/') {
        Some((bus, name)) => format!("{bus}|{name}"),
        None => path.to_owned(),
    })
}

/// Returns the ARN of a rule from its `name` or `bus|name`. This is the reverse of `event_rule_reference`.
fn event_rule_arn(account: &Account, region: &Region, reference: &str) -> String {
    let path = reference.replace('|', "/");
    format!("arn:{}:events:{region}:{account}:rule/{path}", region.partition().name)
}

fn warning_about_unconfirmed_subscription(name: &str) -> String {
    format!(
        "nobody has confirmed the subscription `{name}`, so it cannot be deleted; Amazon SNS removes it \
         after 48 hours, and no action is needed"
    )
}
