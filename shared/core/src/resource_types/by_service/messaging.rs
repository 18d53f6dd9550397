//! What is special about the types of the services for messages, events and workflows.

use crate::name::{Account, Region};
use crate::resource_types::Suffix;
use crate::resource_types::{
    Embedded, Expansion, Naming, ORDINARY, Properties, Spelling, ToleratedRefusal, ToolId, TypeFacts,
};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts { name: "AWS::AmazonMQ::Broker", changed_by_aws: &["EngineVersion"], ..ORDINARY },
    TypeFacts {
        name: "AWS::Events::Rule",
        name_scope: &["EventBusName"],
        spelling: Some(Spelling {
            property: "EventBusName",
            normalized: |bus| if bus.is_empty() { "default" } else { bus }.to_owned(),
        }),
        reference_of_identifier: Some(event_rule_reference),
        identifier_of_reference: Some(event_rule_arn),
        identifier_of_name: Some(event_rule_arn),
        only_stores_names: true,
        passes_on_requests: true,
        always_returned: Properties::All,
        tool_id: Some(ToolId::Whole(|arn| arn.starts_with("arn:").then(|| arn.to_owned()))),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::IoT::Thing",
        // A thing connects with its name, which may also be in its certificate and policies.
        naming: Naming::Never,
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Scheduler::Schedule",
        name_scope: &["GroupName"],
        scope_outside_identifier: Some(("GroupName", "default")),
        // The group is a part of the ARN.
        also_create_only: &["GroupName"],
        spelling: Some(Spelling {
            property: "GroupName",
            normalized: |group| if group.is_empty() { "default" } else { group }.to_owned(),
        }),
        ..ORDINARY
    },
    TypeFacts { name: "AWS::SES::ConfigurationSetEventDestination", reference: Some("Id"), ..ORDINARY },
    TypeFacts { name: "AWS::SES::ConfigurationSet", naming: Naming::AnyCase("Name", 64), ..ORDINARY },
    TypeFacts {
        name: "AWS::SES::ReceiptRule",
        attribute_aliases: &[("Id", "RuleName")],
        reference: Some("RuleName"),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::SNS::Subscription",
        is_attachment: true,
        identified_by: &["TopicArn", "Protocol", "Endpoint"],
        is_replaced_for_secrets: true,
        // Requirement P20. Source: Amazon SNS Developer Guide, "Deleting an Amazon SNS topic and subscription".
        stays_by_design: Some(ToleratedRefusal {
            refusal: "pending confirmation",
            warning: unconfirmed_subscription,
        }),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::SNS::Topic",
        embedded: Some(Embedded {
            list: "Subscription",
            type_name: "AWS::SNS::Subscription",
            parent: "TopicArn",
            fields: &["Endpoint", "Protocol"],
        }),
        naming: Naming::AnyCase("TopicName", 256),
        identifier_of_name: Some(|account, region, name| {
            format!("arn:{}:sns:{region}:{account}:{name}", region.partition().name)
        }),
        name_suffix: Some(Suffix { when: "FifoTopic", text: ".fifo" }),
        shared_lists: &["Subscription"],
        always_returned: Properties::All,
        ..ORDINARY
    },
    TypeFacts { name: "AWS::SNS::TopicInlinePolicy", is_attachment: true, ..ORDINARY },
    TypeFacts {
        name: "AWS::SNS::TopicPolicy",
        expansion: Some(&Expansion {
            targets: &[("Topics", "AWS::SNS::TopicInlinePolicy", "TopicArn")],
            shared: &["PolicyDocument"],
            reference: None,
        }),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::SQS::Queue",
        naming: Naming::AnyCase("QueueName", 80),
        identifier_of_name: Some(|account, region, name| {
            format!("https://sqs.{region}.{}/{account}/{name}", region.partition().url_suffix)
        }),
        name_suffix: Some(Suffix { when: "FifoQueue", text: ".fifo" }),
        always_returned: Properties::All,
        ..ORDINARY
    },
    TypeFacts { name: "AWS::SQS::QueueInlinePolicy", is_attachment: true, ..ORDINARY },
    TypeFacts {
        name: "AWS::SQS::QueuePolicy",
        expansion: Some(&Expansion {
            targets: &[("Queues", "AWS::SQS::QueueInlinePolicy", "Queue")],
            shared: &["PolicyDocument"],
            reference: None,
        }),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::StepFunctions::StateMachine",
        naming: Naming::AnyCase("StateMachineName", 80),
        identifier_of_name: Some(|account, region, name| {
            format!("arn:{}:states:{region}:{account}:stateMachine:{name}", region.partition().name)
        }),
        versions: &["StateMachineRevisionId"],
        update_returns_version: true,
        // The model of AWS has the definition as text, in which everything is substituted, and a state
        // machine can have only one form (AWS CloudFormation Template Reference,
        // `AWS::StepFunctions::StateMachine`).
        definition: Some(("Definition", "DefinitionString")),
        ..ORDINARY
    },
];

/// Returns the reference of an EventBridge rule: `name` for `arn:…:rule/name`, and `bus|name` for
/// `arn:…:rule/bus/name`. The name of a partner's bus contains slashes.
fn event_rule_reference(arn: &str) -> Option<String> {
    let (_, path) = arn.split_once(":rule/")?;
    Some(match path.rsplit_once('/') {
        Some((bus, name)) => format!("{bus}|{name}"),
        None => path.to_owned(),
    })
}

fn event_rule_arn(account: &Account, region: &Region, reference: &str) -> String {
    let path = reference.replace('|', "/");
    format!("arn:{}:events:{region}:{account}:rule/{path}", region.partition().name)
}

fn unconfirmed_subscription(name: &str) -> String {
    format!(
        "nobody has confirmed the subscription `{name}`, so it cannot be deleted; Amazon SNS removes it after 48 hours"
    )
}
