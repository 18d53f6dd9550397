//! Reads and deletes schedules through EventBridge Scheduler. Cloud Control only finds those in the default
//! group (requirement P23).
//!
//! Sources: EventBridge Scheduler API Reference, `GetSchedule` and `DeleteSchedule`; pulumi-aws-native issue 944.

use aws_smithy_types::error::ErrorMetadata;
use cdkd_core::name::Region;
use cdkd_core::provider::{Progress, ProviderResult, Status};
use cdkd_core::state::ResourceState;
use cdkd_http as http;
use cdkd_http::Request;
use serde_json::Value;

use crate::clients::failure::Failure;
use crate::providers::cloud_control::{CloudControl, refused};

/// A schedule in a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    pub group: String,
    pub name: String,
}

impl Schedule {
    /// Returns the schedule of a resource state if it is in a group that Cloud Control does not look at.
    pub fn of_state(state: &ResourceState) -> Option<Self> {
        let group = cdkd_core::resource_types::facts(state.type_name()).hidden_scope(state.properties())?;
        Some(Self { group, name: state.id().to_string() })
    }
}

impl CloudControl {
    /// Deletes a schedule. It counts as deleted if it does not exist.
    pub async fn delete_schedule(&self, schedule: &Schedule) -> ProviderResult<Progress> {
        match self.ask_scheduler("DELETE", schedule).await {
            Ok(_) => Ok(Progress {
                request_token: String::new(),
                status: Status::Success,
                identifier: Some(schedule.name.clone().into()),
                model: None,
                retry_after: None,
            }),
            Err(failure) => Err(refused(&failure, &format!("delete the schedule `{}`", schedule.name))),
        }
    }

    /// Returns a schedule as the service has it, or `None` if it does not exist.
    pub(crate) async fn read_schedule(&self, schedule: &Schedule) -> ProviderResult<Option<Value>> {
        let found = self.ask_scheduler("GET", schedule).await;
        found
            .and_then(|response| response.map(|response| response.json()).transpose())
            .map_err(|failure| refused(&failure, &format!("read the schedule `{}`", schedule.name)))
    }

    async fn ask_scheduler(
        &self,
        method: &'static str,
        schedule: &Schedule,
    ) -> Result<Option<http::ServiceResponse>, Failure> {
        let region = self.config.region().map(ToString::to_string).unwrap_or_default();
        let suffix = region.parse::<Region>().map_or("amazonaws.com", |region| region.partition().url_suffix);
        let endpoint = self.config.endpoint_url();
        let endpoint = endpoint.map_or_else(|| format!("https://scheduler.{region}.{suffix}"), str::to_owned);
        let query = form_urlencoded::Serializer::new(String::new())
            .append_pair("groupName", &schedule.group)
            .finish();
        // Names consist of characters that need no encoding.
        let path = format!("/schedules/{}?{query}", schedule.name);
        let request = Request { method, endpoint, path, headers: Vec::new(), body: String::new() };
        match http::send(&self.config, Some("scheduler"), request, refusal).await {
            Err(failure) if failure.status == Some(404) => Ok(None),
            other => other.map(Some),
        }
    }
}

fn refusal(body: &[u8]) -> ErrorMetadata {
    let error: Value = serde_json::from_slice(body).unwrap_or_default();
    ErrorMetadata::builder().message(error["Message"].as_str().unwrap_or_default()).build()
}
