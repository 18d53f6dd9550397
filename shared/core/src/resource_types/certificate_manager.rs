//! What is special about the types `AWS::CertificateManager::*`.

use super::{ORDINARY, TypeFacts};

pub(super) const TYPES: &[TypeFacts] = &[TypeFacts {
    name: "AWS::CertificateManager::Certificate",
    // Load balancers and domains use it for a while after their deletes (aws-cdk issue 4179).
    is_released_late: true,
    ..ORDINARY
}];
