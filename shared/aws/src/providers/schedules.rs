//! Reads, updates and deletes `AWS::Scheduler::Schedule` resources through the API of EventBridge Scheduler.
//!
//! Cloud Control can create a schedule in any group. But it identifies a schedule only by its name, and so finds only
//! those in the default group (requirement P23). This module handles the schedules of all other groups.
//!
//! Sources: EventBridge Scheduler API Reference, `GetSchedule`, `UpdateSchedule` and `DeleteSchedule`; pulumi-aws-native issue 944.

use aws_config::SdkConfig;
use aws_smithy_types::error::ErrorMetadata;
use cdkd_core::direct_calls::scheduler_schedule::update_request;
use cdkd_core::direct_calls::{Refusal, handler_code};
use cdkd_core::name::Region;
use cdkd_core::provider::{Progress, ProviderResult, Status};
use cdkd_core::state::ResourceState;
use cdkd_http as http;
use cdkd_http::Request;
use serde_json::Value;

use crate::clients;
use crate::clients::failure::Failure;
use crate::providers::cloud_control::{CloudControl, refused};
use crate::providers::service_apis::ServiceApis;
use crate::secrets::plaintext::{Plaintext, wipe};

/// A schedule in a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    pub group: String,
    pub name: String,
}

impl Schedule {
    /// Returns the schedule of a resource state if it is in a group that Cloud Control does not look at.
    pub fn from_state(state: &ResourceState) -> Option<Self> {
        let group = cdkd_core::resource_types::facts(state.type_name()).hidden_scope(state.properties())?;
        Some(Self { group, name: state.id().to_string() })
    }

    fn successful_progress(&self, model: Option<Value>) -> Progress {
        Progress {
            request_token: String::new(),
            status: Status::Success,
            identifier: Some(self.name.clone().into()),
            model,
            retry_after: None,
        }
    }

    /// Sends a request about the schedule. The group is in the query string, unless the request has a body, which then contains it.
    async fn send_request(
        &self,
        config: &SdkConfig,
        method: &'static str,
        body: Option<&Value>,
    ) -> Result<http::ServiceResponse, Failure> {
        let endpoint = scheduler_endpoint(config);

        // The names of schedules and groups consist of characters that need no encoding.
        let path = format!("/schedules/{}", self.name);
        let request = if let Some(body) = body {
            let headers = vec![("content-type", "application/json".to_owned())];
            Request { method, endpoint, path, headers, body: body.to_string() }
        } else {
            let path = format!("{path}?groupName={}", self.group);
            Request { method, endpoint, path, headers: Vec::new(), body: String::new() }
        };
        http::send(config, Some("scheduler"), request, parse_error_body).await
    }
}

// These methods send no request to Cloud Control. They use only its SDK configuration, which has the credentials.
impl CloudControl {
    /// Deletes a schedule. Succeeds if it does not exist.
    pub async fn delete_schedule(&self, schedule: &Schedule) -> ProviderResult<Progress> {
        match schedule.send_request(&self.config, "DELETE", None).await {
            Err(failure) if !is_missing(&failure) => {
                Err(refused(&failure, &format!("delete the schedule `{}`", schedule.name)))
            }
            _ => Ok(schedule.successful_progress(None)),
        }
    }

    /// Returns a schedule as the service has it, or `None` if it does not exist.
    pub(crate) async fn read_schedule(&self, schedule: &Schedule) -> ProviderResult<Option<Value>> {
        match schedule.send_request(&self.config, "GET", None).await.and_then(|response| response.json()) {
            Ok(live_schedule) => Ok(Some(live_schedule)),
            Err(failure) if is_missing(&failure) => Ok(None),
            Err(failure) => Err(refused(&failure, &format!("read the schedule `{}`", schedule.name))),
        }
    }
}

impl ServiceApis {
    /// Applies a JSON patch to a schedule. `UpdateSchedule` takes the whole schedule, so this reads it first. `model`
    /// has the recorded attributes. It is returned as it is, because an update does not change them.
    pub async fn update_schedule(
        &self,
        region: &Region,
        schedule: &Schedule,
        patch: &Plaintext,
        model: &Value,
    ) -> ProviderResult<Progress> {
        let config = clients::retrying(&self.config, region);
        let update = async {
            let mut live_schedule = schedule.send_request(&config, "GET", None).await?.json()?;
            let mut patch: Value = serde_json::from_str(patch.reveal()).map_err(|_| Failure::unreadable())?;
            let mut request = update_request(&live_schedule, &patch);
            let response = schedule.send_request(&config, "PUT", Some(&request)).await;

            // The documents may contain secrets.
            [&mut live_schedule, &mut patch, &mut request].into_iter().for_each(wipe);
            response
        };

        match update.await {
            Ok(_) => Ok(schedule.successful_progress(Some(model.clone()))),
            Err(failure) => Err(refused(
                &with_cloud_control_code(failure),
                &format!("update the schedule `{}`", schedule.name),
            )),
        }
    }
}

fn scheduler_endpoint(config: &SdkConfig) -> String {
    if let Some(configured_endpoint) = config.endpoint_url() {
        return configured_endpoint.to_owned();
    }
    let region = config.region().map_or_default(ToString::to_string);
    let url_suffix = region.parse::<Region>().map_or("amazonaws.com", |region| region.partition().url_suffix);
    format!("https://scheduler.{region}.{url_suffix}")
}

/// Replaces the service's error code with the equivalent code of Cloud Control, because retries are decided by those
/// codes. A failure that is throttled or has an unknown outcome keeps its code, and `refused` sets a flag for it.
fn with_cloud_control_code(mut failure: Failure) -> Failure {
    if is_missing(&failure) {
        "NotFound".clone_into(&mut failure.code);
    } else if !failure.unknown() && !failure.throttled() {
        let refusal = Refusal { code: failure.code.clone(), message: failure.message.clone() };
        handler_code(&refusal).clone_into(&mut failure.code);
    }
    failure
}

fn is_missing(failure: &Failure) -> bool {
    failure.status == Some(404)
}

/// Reads only the message from the body of an error, which looks like `{"Message": "…"}`.
fn parse_error_body(body: &[u8]) -> ErrorMetadata {
    let error: Value = serde_json::from_slice(body).unwrap_or_default();
    ErrorMetadata::builder().message(error["Message"].as_str().unwrap_or_default()).build()
}
