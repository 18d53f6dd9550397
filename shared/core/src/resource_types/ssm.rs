//! What is special about the types `AWS::SSM::*`.

use super::{ORDINARY, TypeFacts};

pub(super) const TYPES: &[TypeFacts] = &[TypeFacts {
    name: "AWS::SSM::Parameter",
    resets: &[("AllowedPattern", r#""""#), ("Description", r#""""#)],
    ..ORDINARY
}];
