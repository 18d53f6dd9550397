//! What is special about the types `AWS::S3::*`.

use super::{ORDINARY, TypeFacts};

pub(super) const TYPES: &[TypeFacts] =
    &[TypeFacts { name: "AWS::S3::BucketPolicy", is_attachment: true, ..ORDINARY }];
