//! What is special about the types `AWS::DynamoDB::*`.

use super::{ORDINARY, TypeFacts};

pub(super) const TYPES: &[TypeFacts] =
    &[TypeFacts { name: "AWS::DynamoDB::GlobalTable", same_as: Some("AWS::DynamoDB::Table"), ..ORDINARY }];
