//! Handles the resource types whose Cloud Control identifier contains a credential, such as an API key.
//!
//! The state record has a digest instead of the credential. Before a request, cdkd lists the resources to find the real identifier
//! that matches the digest. Afterwards it removes the credential from error messages.
//!
//! For example, the record has `api|sha256-…` for the API key that Cloud Control calls `api|da2-secret`.

use cdkd_core::provider::{ProviderResult, Refused};
use cdkd_core::schema::secret_identifier::SecretIdentifier;
use serde_json::json;

use crate::clients::failure::Failure;
use crate::providers::cloud_control::{CloudControl, refused};

impl CloudControl {
    /// Returns the real identifier for a recorded one. The result must never be stored or shown. The identifier of a
    /// type without a credential is returned as it is.
    ///
    /// Fails with `ResourceNotFoundException` if no resource has the digest.
    pub(super) async fn reveal_identifier(
        &self,
        type_name: &str,
        identifier: &str,
    ) -> ProviderResult<String> {
        let Some(wanted) = SecretIdentifier::parse(type_name, identifier) else {
            return Ok(identifier.to_owned());
        };
        // If the identifier has the credential itself instead of its digest, there is nothing to look for.
        if let Some(plain) = wanted.plain() {
            return Ok(plain);
        }

        let doing = format!("look for `{identifier}` of type {type_name}");
        // Cloud Control lists these types only by their parent, such as the API of an API key.
        let (property, parent) = wanted.parent;
        let list = self.retrying.list_resources().type_name(type_name).set_role_arn(self.role.clone());
        let mut pages = list.resource_model(json!({ property: parent }).to_string()).into_paginator().send();

        while let Some(page) = pages.next().await {
            let page = page.map_err(|error| refused(&Failure::from_sdk(&error), &doing))?;

            let identifiers =
                page.resource_descriptions().iter().filter_map(|description| description.identifier());
            let mut candidates = identifiers.filter_map(|listed| SecretIdentifier::parse(type_name, listed));
            let Some(found) = candidates.find(|candidate| candidate.is_same_resource(wanted)) else {
                continue;
            };
            if let Some(plain) = found.plain() {
                return Ok(plain);
            }
        }
        Err(refused(&Failure::new(404, "ResourceNotFoundException", "it does not exist"), &doing))
    }
}

/// Returns a text without the credential of an identifier.
pub(super) fn concealed_in(text: &str, type_name: &str, identifier: &str) -> String {
    match SecretIdentifier::parse(type_name, identifier) {
        Some(secret) => secret.conceal(text),
        None => text.to_owned(),
    }
}

/// Converts a failed request for a resource into an error that does not contain the credential of its identifier.
#[expect(clippy::unnecessary_box_returns, reason = "it is the error of a result, which is small without it")]
pub(super) fn refused_for(
    mut failure: Failure,
    verb: &str,
    type_name: &str,
    identifier: &str,
) -> Box<Refused> {
    failure.message = concealed_in(&failure.message, type_name, identifier);
    let doing = format!("{verb} `{identifier}` of type {type_name}");
    refused(&failure, &concealed_in(&doing, type_name, identifier))
}
