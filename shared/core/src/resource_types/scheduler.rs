//! What is special about the types `AWS::Scheduler::*`.

use super::{ORDINARY, TypeFacts};

pub(super) const TYPES: &[TypeFacts] = &[TypeFacts {
    name: "AWS::Scheduler::Schedule",
    name_scope: &["GroupName"],
    scope_outside_identifier: Some(("GroupName", "default")),
    ..ORDINARY
}];
