//! What is special about the types `AWS::SQS::*`.

use super::{ORDINARY, TypeFacts};

pub(super) const TYPES: &[TypeFacts] =
    &[TypeFacts { name: "AWS::SQS::QueueInlinePolicy", is_attachment: true, ..ORDINARY }];
