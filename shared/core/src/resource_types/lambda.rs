//! What is special about the types `AWS::Lambda::*`.

use super::{ORDINARY, TypeFacts};

pub(super) const TYPES: &[TypeFacts] = &[TypeFacts {
    name: "AWS::Lambda::Function",
    resets: &[("SnapStart", r#"{"ApplyOn": "None"}"#)],
    ..ORDINARY
}];
