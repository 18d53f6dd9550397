//! What is special about the types of Cognito.

use super::{Naming, ORDINARY, TypeFacts};

pub(super) const TYPES: &[TypeFacts] = &[
    TypeFacts { name: "AWS::Cognito::UserPool", filled_by_aws: &["Schema"], ..ORDINARY },
    TypeFacts {
        name: "AWS::Cognito::UserPoolClient",
        reference: Some("ClientId"),
        minted_secrets: &["ClientSecret"],
        ..ORDINARY
    },
    TypeFacts { name: "AWS::Cognito::UserPoolDomain", reference: Some("Domain"), ..ORDINARY },
    TypeFacts { name: "AWS::Cognito::UserPoolGroup", reference: Some("GroupName"), ..ORDINARY },
    TypeFacts {
        name: "AWS::Cognito::UserPoolIdentityProvider",
        reference: Some("ProviderName"),
        filled_by_aws: &["ProviderDetails"],
        ..ORDINARY
    },
    TypeFacts { name: "AWS::Cognito::UserPoolResourceServer", reference: Some("Identifier"), ..ORDINARY },
    TypeFacts {
        name: "AWS::Cognito::UserPoolUser",
        // The name is that of a person.
        naming: Naming::Never,
        reference: Some("Username"),
        ..ORDINARY
    },
];
