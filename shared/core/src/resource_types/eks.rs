//! What is special about the types `AWS::EKS::*`.

use super::{ORDINARY, TypeFacts};

pub(super) const TYPES: &[TypeFacts] =
    &[TypeFacts { name: "AWS::EKS::Nodegroup", name_scope: &["ClusterName"], ..ORDINARY }];
