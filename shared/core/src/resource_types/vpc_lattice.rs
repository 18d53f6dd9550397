//! What is special about the types `AWS::VpcLattice::*`.

use super::{ORDINARY, TypeFacts};

pub(super) const TYPES: &[TypeFacts] = &[
    TypeFacts { name: "AWS::VpcLattice::Listener", name_scope: &["ServiceIdentifier"], ..ORDINARY },
    TypeFacts {
        name: "AWS::VpcLattice::Rule",
        name_scope: &["ListenerIdentifier", "ServiceIdentifier"],
        ..ORDINARY
    },
];
