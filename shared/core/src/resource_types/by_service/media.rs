//! Facts that the schemas do not give about the resource types of the services for video. Other modules look them up
//! with [`facts`](crate::resource_types::facts).
//!
//! Each entry sets only the fields in which its type differs from the defaults (`ORDINARY`). [`TypeFacts`] explains the
//! fields.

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
