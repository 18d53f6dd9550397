//! What is special about the types of AppSync.

use crate::resource_types::{
    AttributeFacts, DeleteFacts, IdentifierFacts, MigrationFacts, ORDINARY, ServiceDelete, ToolId, TypeFacts,
};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::AppSync::ApiKey",
        identifier: IdentifierFacts {
            missing_identifier_part: Some(|reference, _| Some(("ApiKeyId", reference.rsplit_once('/')?.1))),
            parent_of_credential: Some("ApiId"),
            ..IdentifierFacts::ORDINARY
        },
        attributes: AttributeFacts {
            reference: Some("Arn"),
            // The id of a key is the key itself.
            minted_secrets: &["ApiKey", "ApiKeyId", "Arn"],
            ..AttributeFacts::ORDINARY
        },
        migration: MigrationFacts {
            physical_id_is_identifier: true,
            // An import would need the key in plain text.
            is_created_once: true,
            ..MigrationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::AppSync::DataSource",
        migration: MigrationFacts {
            // The command line tool has identifiers of parents.
            tool_id: Some(ToolId::Unrelated),
            unrecorded_arn: Some(data_source_arn),
            ..MigrationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::AppSync::GraphQLApi",
        migration: MigrationFacts {
            unrecorded_arn: Some(api_arn),
            // CloudFormation cannot import an API, although it can read one.
            is_created_once: true,
            ..MigrationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::AppSync::GraphQLSchema",
        delete: DeleteFacts {
            // A schema belongs to its API.
            service_delete: Some(ServiceDelete::Nothing),
            ..DeleteFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::AppSync::Resolver",
        migration: MigrationFacts {
            // The command line tool has identifiers of parents.
            tool_id: Some(ToolId::Unrelated),
            unrecorded_arn: Some(resolver_arn),
            ..MigrationFacts::ORDINARY
        },
        ..ORDINARY
    },
];

/// How ARNs of `AppSync` begin that early versions of the command line tool have recorded, without region and account.
pub(crate) const UNLOCATED_APPSYNC: &str = "arn:aws:appsync:*:*:";

fn api_arn(parts: &[&str]) -> Option<(&'static str, String)> {
    let [api] = parts else { return None };
    Some(("Arn", format!("{UNLOCATED_APPSYNC}apis/{api}")))
}

fn data_source_arn(parts: &[&str]) -> Option<(&'static str, String)> {
    let [api, name] = parts else { return None };
    Some(("DataSourceArn", format!("{UNLOCATED_APPSYNC}apis/{api}/datasources/{name}")))
}

fn resolver_arn(parts: &[&str]) -> Option<(&'static str, String)> {
    let [api, of_type, field] = parts else { return None };
    Some(("ResolverArn", format!("{UNLOCATED_APPSYNC}apis/{api}/types/{of_type}/resolvers/{field}")))
}
