//! Facts that the schemas do not give about the resource types of Cognito. Other modules look them up with
//! [`facts`](crate::resource_types::facts).
//!
//! Each entry sets only the fields in which its type differs from the defaults (`ORDINARY`). [`TypeFacts`] explains the
//! fields.

use crate::resource_types::{AttributeFacts, DriftFacts, NameFacts, Naming, ORDINARY, TypeFacts};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::Cognito::UserPool",
        drift: DriftFacts { filled_by_aws: &["Schema"], ..DriftFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Cognito::UserPoolClient",
        attributes: AttributeFacts { minted_secrets: &["ClientSecret"], ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Cognito::UserPoolIdentityProvider",
        drift: DriftFacts { filled_by_aws: &["ProviderDetails"], ..DriftFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Cognito::UserPoolUser",
        names: NameFacts {
            // The name is that of a person.
            naming: Naming::Never,
            ..NameFacts::ORDINARY
        },
        ..ORDINARY
    },
];
