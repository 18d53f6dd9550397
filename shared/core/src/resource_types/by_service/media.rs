//! What is special about the types of the services for video.

use crate::resource_types::{ORDINARY, TypeFacts};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts { name: "AWS::IVS::IngestConfiguration", minted_secrets: &["StreamKey"], ..ORDINARY },
    TypeFacts { name: "AWS::IVS::StreamKey", minted_secrets: &["Value"], ..ORDINARY },
    TypeFacts { name: "AWS::MediaLive::Channel", conditional_attributes: &[("Inputs", None)], ..ORDINARY },
    TypeFacts { name: "AWS::MediaPackage::Channel", minted_secrets: &["HlsIngest"], ..ORDINARY },
];
