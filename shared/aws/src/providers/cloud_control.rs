//! Creates, reads, updates and deletes resources through the AWS Cloud Control API, which cdkd uses for most resource types.
//! Responses are converted to the core's [`Progress`] and [`Refused`]. A *model* is the JSON of a resource's properties.
//!
//! Requests that change something are sent only once. The caller decides whether to repeat them, because a
//! create without a response may have succeeded. Source: Cloud Control API Reference, `ProgressEvent`.

use std::rc::Rc;

use aws_config::SdkConfig;
use aws_config::retry::RetryConfig;
use aws_sdk_cloudcontrol::Client;
use aws_sdk_cloudcontrol::config::Builder;
use aws_sdk_cloudcontrol::types::{Operation, OperationStatus, ProgressEvent, ResourceRequestStatusFilter};
use cdkd_core::json::{self, Fault};
use cdkd_core::name::{PhysicalId, Region, ResourceType};
use cdkd_core::provider::{CANCELLED, Progress, ProviderResult, Refused, Status};
use cdkd_core::schema;
use cdkd_core::schema::secret_identifier::concealed;
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, Error};
use serde_json::Value;

use crate::clients::failure::Failure;
use crate::providers::secret_identifiers::{concealed_in, refused_for};
use crate::secrets::plaintext::Plaintext;
use crate::system::from_sdk;

/// The client of Cloud Control in one region. Cloud Control acts with the role `cdkd-exec`.
pub struct CloudControl {
    /// The client without retries, for creates, updates, deletes and the polls of their status.
    without_retries: Client,
    /// The client with the SDK's retries, for requests that are safe to repeat.
    pub(super) retrying: Client,
    /// The role with which Cloud Control acts.
    pub(super) role: Option<String>,
    pub(crate) config: SdkConfig,
}

impl CloudControl {
    pub fn new(config: &SdkConfig, role: Option<String>) -> Self {
        let config_without_retries = Builder::from(config).retry_config(RetryConfig::disabled()).build();
        Self {
            without_retries: Client::from_conf(config_without_retries),
            retrying: Client::new(config),
            role,
            config: config.clone(),
        }
    }

    /// Returns the client for the region of a stack, which may not be the region in which cdkd is installed.
    #[must_use]
    pub fn for_region(self: &Rc<Self>, region: &Region) -> Rc<Self> {
        if self.config.region().is_some_and(|current| current.as_ref() == region.as_str()) {
            return Rc::clone(self);
        }
        let region = aws_config::Region::new(region.to_string());
        Rc::new(Self::new(&self.config.to_builder().region(region).build(), self.role.clone()))
    }

    /// Starts to create a resource. `desired` are its properties.
    pub async fn create(
        &self,
        type_name: &ResourceType,
        desired: &Plaintext,
        client_token: &str,
    ) -> ProviderResult<Progress> {
        let request =
            self.without_retries.create_resource().type_name(type_name).set_role_arn(self.role.clone());
        match request.desired_state(desired.reveal()).client_token(client_token).send().await {
            Ok(response) => Ok(progress(response.progress_event)),
            Err(error) => {
                Err(refused(&Failure::from_sdk(&error), &format!("create a resource of type {type_name}")))
            }
        }
    }

    /// Starts to update a resource. `patch` is a JSON Patch (RFC 6902).
    pub async fn update(
        &self,
        type_name: &ResourceType,
        identifier: &PhysicalId,
        patch: &Plaintext,
        client_token: &str,
    ) -> ProviderResult<Progress> {
        // If an identifier contains a secret, the record has it only in a concealed form. The request needs the real
        // one, here as in `delete` and `read`.
        let identifier = &self.reveal_identifier(type_name, identifier).await?;
        let response = self
            .without_retries
            .update_resource()
            .type_name(type_name)
            .identifier(request_identifier(type_name, identifier))
            .patch_document(patch.reveal())
            .client_token(client_token)
            .set_role_arn(self.role.clone())
            .send()
            .await;
        match response {
            Ok(response) => Ok(progress(response.progress_event)),
            Err(error) => Err(refused_for(Failure::from_sdk(&error), "update", type_name, identifier)),
        }
    }

    /// Starts to delete a resource.
    pub async fn delete(
        &self,
        type_name: &ResourceType,
        identifier: &PhysicalId,
        client_token: &str,
    ) -> ProviderResult<Progress> {
        let identifier = &self.reveal_identifier(type_name, identifier).await?;
        let request =
            self.without_retries.delete_resource().type_name(type_name).set_role_arn(self.role.clone());
        let request =
            request.identifier(request_identifier(type_name, identifier)).client_token(client_token);
        match request.send().await {
            Ok(response) => Ok(progress(response.progress_event)),
            Err(error) => Err(refused_for(Failure::from_sdk(&error), "delete", type_name, identifier)),
        }
    }

    /// Asks for the progress of a request.
    pub async fn status(&self, request_token: &str) -> ProviderResult<Progress> {
        match self.without_retries.get_resource_request_status().request_token(request_token).send().await {
            Ok(response) => Ok(progress(response.progress_event)),
            Err(error) => {
                Err(refused(&Failure::from_sdk(&error), "check the status of a Cloud Control request"))
            }
        }
    }

    /// Asks Cloud Control to stop a request. It does not roll back what the request has done so far.
    pub async fn cancel(&self, request_token: &str) -> ProviderResult<()> {
        let sent = self.retrying.cancel_resource_request().request_token(request_token).send().await;
        sent.map(drop).map_err(|error| refused(&Failure::from_sdk(&error), "cancel a request"))
    }

    /// Returns the newest request to delete a resource, if Cloud Control has accepted any since the time
    /// `since`. Cloud Control keeps requests for seven days.
    pub async fn find_delete_request_since(
        &self,
        type_name: &ResourceType,
        identifier: &PhysicalId,
        since: Timestamp,
    ) -> ProviderResult<Option<Progress>> {
        let mut pages = self
            .retrying
            .list_resource_requests()
            .resource_request_status_filter(
                ResourceRequestStatusFilter::builder().operations(Operation::Delete).build(),
            )
            .max_results(100)
            .into_paginator()
            .send();

        let mut newest: Option<(Timestamp, ProgressEvent)> = None;
        while let Some(page) = pages.next().await {
            let page = page.map_err(|error| {
                refused(&Failure::from_sdk(&error), "list the delete requests of Cloud Control")
            })?;
            for event in page.resource_request_status_summaries.unwrap_or_default() {
                // An event without a time counts as the newest, so it is never dropped as too old.
                let event_time = event.event_time.and_then(from_sdk).unwrap_or(Timestamp::MAX);
                if !is_about_resource(&event, type_name, identifier) || event_time < since {
                    continue;
                }
                if newest.as_ref().is_none_or(|(newest_time, _)| event_time > *newest_time) {
                    newest = Some((event_time, event));
                }
            }
        }
        Ok(newest.map(|(_, event)| progress(Some(event))))
    }

    /// Reads the model of a resource. Returns `None` if the resource does not exist.
    pub async fn read(
        &self,
        type_name: &ResourceType,
        identifier: &PhysicalId,
    ) -> ProviderResult<Option<Value>> {
        // The real form of a concealed identifier is found among the existing resources. No match means that the
        // resource is gone.
        let revealed = match self.reveal_identifier(type_name, identifier).await {
            Err(refused) if refused.code == "ResourceNotFoundException" => return Ok(None),
            revealed => revealed?,
        };

        let request = self.retrying.get_resource().type_name(type_name).set_role_arn(self.role.clone());
        let sent = request.identifier(request_identifier(type_name, &revealed)).send().await;
        let response = match sent.map_err(|error| Failure::from_sdk(&error)) {
            Ok(response) => response,
            Err(failure) if failure.code == "ResourceNotFoundException" => return Ok(None),
            Err(failure) => return Err(refused_for(failure, "read", type_name, &revealed)),
        };

        let properties = response.resource_description.and_then(|description| description.properties);
        let Some(properties) = properties else { return Ok(None) };
        match parse_model(&properties) {
            Ok(model) => Ok(Some(model)),
            // A model that cannot be parsed is an error. It must not look like a missing resource.
            Err(message) => {
                let text = format!("could not read `{identifier}` of type {type_name}: {message}");
                let code = "UnreadableModel".to_owned();
                let error = Error::new(Code::ProvisioningFailed, text);
                Err(Box::new(Refused { code, message, throttled: false, unknown: false, error }))
            }
        }
    }
}

fn is_about_resource(event: &ProgressEvent, type_name: &str, identifier: &str) -> bool {
    if event.type_name.as_deref() != Some(type_name) {
        return false;
    }
    let Some(event_identifier) = &event.identifier else { return false };
    // The event has the real identifier, but the record conceals a secret in it.
    concealed(type_name, event_identifier) == concealed(type_name, identifier)
}

/// Converts a progress event of Cloud Control. An identifier that contains a secret is concealed, also in the
/// message.
fn progress(event: Option<ProgressEvent>) -> Progress {
    let Some(event) = event else {
        // A response without an event says only that the request was accepted.
        return Progress {
            request_token: String::new(),
            status: Status::InProgress,
            identifier: None,
            model: None,
            retry_after: None,
        };
    };
    let type_name = event.type_name.unwrap_or_default();
    let identifier = event.identifier;
    let conceal = |text: &str| concealed_in(text, &type_name, identifier.as_deref().unwrap_or_default());
    let status = match event.operation_status {
        Some(OperationStatus::Success) => Status::Success,
        Some(OperationStatus::CancelComplete) => {
            Status::Failed { code: CANCELLED.to_owned(), message: "the request was cancelled".to_owned() }
        }
        Some(OperationStatus::Failed) => Status::Failed {
            code: match event.error_code {
                Some(code) => code.as_str().to_owned(),
                None => "GeneralServiceException".to_owned(),
            },
            message: conceal(&event.status_message.unwrap_or_default()),
        },
        _ => Status::InProgress,
    };
    Progress {
        request_token: event.request_token.unwrap_or_default(),
        status,
        identifier: identifier.as_deref().map(conceal).map(Into::into),
        // A model that cannot be parsed is left out. The resource is then read separately, which reports the
        // error.
        model: event.resource_model.and_then(|text| parse_model(&text).ok()),
        retry_after: event.retry_after.and_then(from_sdk),
    }
}

/// Parses the model of a resource. The error says in words what is wrong with it.
fn parse_model(text: &str) -> Result<Value, String> {
    json::read(text.as_bytes()).map_err(|fault| match fault {
        Fault::TooDeep => json::too_deep("the response of Cloud Control"),
        Fault::NotJson { .. } => "the response of Cloud Control is not JSON".to_owned(),
    })
}

/// Converts a failed request into the core's error type. `doing` completes the message "could not …".
#[expect(clippy::unnecessary_box_returns, reason = "it is the error of a result, which is small without it")]
pub(crate) fn refused(failure: &Failure, doing: &str) -> Box<Refused> {
    Box::new(Refused {
        code: failure.code.clone(),
        message: failure.message.clone(),
        throttled: failure.throttled(),
        unknown: failure.unknown(),
        error: failure.clone().into_error(doing),
    })
}

/// Returns an identifier in the form for a request. A vertical bar separates the parts of a compound identifier, so a single-part
/// identifier that contains one is written as JSON (AWS Cloud Control API User Guide, "Identifying resources").
fn request_identifier(type_name: &ResourceType, identifier: &str) -> String {
    if !identifier.contains('|') {
        return identifier.to_owned();
    }
    let schema = schema::lookup(type_name).unwrap_or_default();
    match schema.primary_identifier.as_slice() {
        [only_property] => serde_json::json!({ only_property.top(): identifier }).to_string(),
        _ => identifier.to_owned(),
    }
}
