//! What is special about the types `AWS::IAM::*`.

use super::{Embedded, ORDINARY, TypeFacts};

pub(super) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::IAM::Group",
        embedded: Some(Embedded {
            list: "Policies",
            type_name: "AWS::IAM::GroupPolicy",
            parent: "GroupName",
            fields: &["PolicyDocument", "PolicyName"],
        }),
        ..ORDINARY
    },
    TypeFacts { name: "AWS::IAM::GroupPolicy", is_attachment: true, ..ORDINARY },
    TypeFacts {
        name: "AWS::IAM::Role",
        embedded: Some(Embedded {
            list: "Policies",
            type_name: "AWS::IAM::RolePolicy",
            parent: "RoleName",
            fields: &["PolicyDocument", "PolicyName"],
        }),
        ..ORDINARY
    },
    TypeFacts { name: "AWS::IAM::RolePolicy", is_attachment: true, ..ORDINARY },
    TypeFacts {
        name: "AWS::IAM::User",
        embedded: Some(Embedded {
            list: "Policies",
            type_name: "AWS::IAM::UserPolicy",
            parent: "UserName",
            fields: &["PolicyDocument", "PolicyName"],
        }),
        ..ORDINARY
    },
    TypeFacts { name: "AWS::IAM::UserPolicy", is_attachment: true, ..ORDINARY },
];
