//! What is special about the types of Cognito.

use crate::resource_types::{Naming, ORDINARY, TypeFacts};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts { name: "AWS::Cognito::UserPool", filled_by_aws: &["Schema"], ..ORDINARY },
    TypeFacts { name: "AWS::Cognito::UserPoolClient", minted_secrets: &["ClientSecret"], ..ORDINARY },
    TypeFacts {
        name: "AWS::Cognito::UserPoolIdentityProvider",
        filled_by_aws: &["ProviderDetails"],
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Cognito::UserPoolUser",
        // The name is that of a person.
        naming: Naming::Never,
        ..ORDINARY
    },
];
