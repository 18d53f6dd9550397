//! What is special about the types of the services for video.

use crate::resource_types::{AttributeFacts, ORDINARY, TypeFacts};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::IVS::IngestConfiguration",
        attributes: AttributeFacts { minted_secrets: &["StreamKey"], ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::IVS::StreamKey",
        attributes: AttributeFacts { minted_secrets: &["Value"], ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::MediaLive::Channel",
        attributes: AttributeFacts {
            conditional_attributes: &[("Inputs", None)],
            ..AttributeFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::MediaPackage::Channel",
        attributes: AttributeFacts { minted_secrets: &["HlsIngest"], ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
];
