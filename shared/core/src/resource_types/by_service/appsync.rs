//! Facts that the schemas do not give about the resource types of AppSync. Other modules look them up with
//! [`facts`](crate::resource_types::facts).
//!
//! Each entry sets only the fields in which its type differs from the defaults (`ORDINARY`). [`TypeFacts`] explains the
//! fields. The `migration` facts translate the physical ids of the command line tool go-to-k/cdkd, whose state records
//! cdkd takes over.

use serde_json::Value;

use crate::resource_types::{
    AttributeFacts, DeleteFacts, IdentifierFacts, MigrationFacts, ORDINARY, ServiceDelete, ToolId, TypeFacts,
};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::AppSync::ApiKey",
        identifier: IdentifierFacts {
            missing_identifier_part: Some(api_key_id),
            parent_of_credential: Some("ApiId"),
            ..IdentifierFacts::ORDINARY
        },
        attributes: AttributeFacts {
            reference: Some("Arn"),
            // The id of a key is the key itself, and the ARN ends with it.
            minted_secrets: &["ApiKey", "ApiKeyId", "Arn"],
            ..AttributeFacts::ORDINARY
        },
        migration: MigrationFacts {
            physical_id_is_identifier: true,
            // CloudFormation cannot take a key back, because an import would need it in plain text.
            is_created_once: true,
            ..MigrationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::AppSync::DataSource",
        migration: MigrationFacts {
            // The command line tool builds its id from the ids of the parents.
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
            // A schema belongs to its API, so its own delete sends no request.
            service_delete: Some(ServiceDelete::Nothing),
            ..DeleteFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::AppSync::Resolver",
        migration: MigrationFacts {
            // The command line tool builds its id from the ids of the parents.
            tool_id: Some(ToolId::Unrelated),
            unrecorded_arn: Some(resolver_arn),
            ..MigrationFacts::ORDINARY
        },
        ..ORDINARY
    },
];

/// Takes the id of an API key from the end of its ARN, which is its physical id.
fn api_key_id<'r>(arn: &'r str, _properties: &'r Value) -> Option<(&'static str, &'r str)> {
    let (_, key_id) = arn.rsplit_once('/')?;
    Some(("ApiKeyId", key_id))
}

/// The prefix of the ARNs that early versions of the command line tool have recorded, with `*` for the region and the
/// account.
pub(crate) const UNLOCATED_APPSYNC: &str = "arn:aws:appsync:*:*:";

/// Builds the ARN of an API from the parts of the command line tool's physical id, for a record that lacks the ARN.
/// Returns the name of the attribute and the ARN, which has `*` for the region and the account. The next two functions
/// do the same for their types.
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
