//! What is special about the types `AWS::Events::*`.

use super::{ORDINARY, TypeFacts};

pub(super) const TYPES: &[TypeFacts] =
    &[TypeFacts { name: "AWS::Events::Rule", name_scope: &["EventBusName"], ..ORDINARY }];
