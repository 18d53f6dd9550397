//! What is special about the types `AWS::KMS::*`.

use super::{ORDINARY, TypeFacts};

pub(super) const TYPES: &[TypeFacts] =
    &[TypeFacts { name: "AWS::KMS::Alias", is_attachment: true, ..ORDINARY }];
