//! What is special about the types `AWS::SNS::*`.

use super::{Embedded, ORDINARY, TypeFacts};

pub(super) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::SNS::Subscription",
        is_attachment: true,
        identified_by: &["TopicArn", "Protocol", "Endpoint"],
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
        ..ORDINARY
    },
    TypeFacts { name: "AWS::SNS::TopicInlinePolicy", is_attachment: true, ..ORDINARY },
];
