//! What is special about the types of Cognito.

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
