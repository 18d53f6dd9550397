//! Deletes resources through their service's own API where Cloud Control cannot, for example to take a final snapshot of a database.
//!
//! [`cdkd_core::direct_calls::deletes`] builds the requests: [`begin`] starts the delete, [`poll_request`] asks for its progress, and some
//! types need a last request, [`end`], such as deleting a volume once its snapshot is complete. This module sends them.

use std::time::Duration;

use cdkd_core::direct_calls::deletes::{State, begin, end, is_missing, poll_request, state};
use cdkd_core::direct_calls::{Refusal, ServiceRequest, ServiceResult};
use cdkd_core::name::{PhysicalId, Region, ResourceType};
use cdkd_core::provider::{Progress, ProviderResult, Status};
use cdkd_core::timestamp::Timestamp;
use serde_json::Value;

use crate::clients::failure::Failure;
use crate::providers::cloud_control::refused;
use crate::providers::service_apis::ServiceApis;
use crate::settings;

/// The prefix of the request tokens of these deletes: `delete|{time}|{type}|{snapshot}|{identifier}`. The service gives
/// no token, so cdkd makes one that has all that `follow_delete` needs.
const TOKEN_PREFIX: &str = "delete|";

/// How long to wait before the next poll of a resource. A database takes minutes.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// If the service has not started to delete the resource after this time, the delete has failed.
const DELETE_START_TIMEOUT: Duration = Duration::from_mins(5);

impl ServiceApis {
    /// Begins to delete a resource. `snapshot` is the name of the final snapshot to take, and `options` are further parameters.
    pub async fn begin_delete(
        &self,
        region: &Region,
        type_name: &ResourceType,
        identifier: &PhysicalId,
        snapshot: Option<&str>,
        options: &Value,
    ) -> ProviderResult<Progress> {
        match self.ask(&begin(type_name, identifier, snapshot, options), region).await {
            Ok(response) => {
                // The delete of a volume begins with its snapshot, which is polled by the id that EC2 has given it. For
                // other types, the id is empty.
                let snapshot_id = response["snapshotId"].as_str().unwrap_or_default();
                let progress = in_progress(type_name, snapshot_id, identifier);
                let is_finished = poll_request(type_name, identifier, snapshot_id).is_none();
                Ok(if is_finished { Progress { status: Status::Success, ..progress } } else { progress })
            }
            Err(failure) if is_missing(&failure.code) => {
                Ok(Progress { status: Status::Success, ..in_progress(type_name, "", identifier) })
            }
            Err(failure) => {
                // The request may have failed because an earlier try has already begun the delete.
                let earlier_delete = self.find_delete(region, type_name, identifier).await?;
                let doing = format!("delete a resource of type {type_name}");
                earlier_delete.ok_or_else(|| refused(&failure.for_change(), &doing))
            }
        }
    }

    /// Finds a delete that an earlier request has begun. Returns `None` if the service is not deleting the resource.
    pub async fn find_delete(
        &self,
        region: &Region,
        type_name: &ResourceType,
        identifier: &PhysicalId,
    ) -> ProviderResult<Option<Progress>> {
        // Only a volume has an `end` request. Its delete can be polled only by the id of its snapshot, which is not
        // known here, so an earlier delete of a volume is never found.
        if end(type_name, identifier).is_some() {
            return Ok(None);
        }
        let Some(request) = poll_request(type_name, identifier, "") else { return Ok(None) };
        let description = self
            .ask_or_refusal(&request, region, &format!("describe a resource of type {type_name}"))
            .await?;
        let is_begun = state(type_name, &description) == State::UnderWay;
        Ok(is_begun.then(|| in_progress(type_name, "", identifier)))
    }

    /// Polls the status of a delete.
    pub async fn follow_delete(&self, region: &Region, request_token: &str) -> ProviderResult<Progress> {
        // The token has the form that `in_progress` writes. Its first part is the prefix.
        let mut parts = request_token.splitn(5, '|').skip(1);
        let mut next_part = || parts.next().unwrap_or_default();
        let began_millis = next_part();
        let type_name = next_part();
        let snapshot_id = next_part();
        let identifier = next_part();
        let began = Timestamp::from_millis(began_millis.parse().unwrap_or_default());

        let doing = format!("delete a resource of type {type_name}");
        let delete_state = match poll_request(type_name, identifier, snapshot_id) {
            Some(request) => state(type_name, &self.ask_or_refusal(&request, region, &doing).await?),
            None => State::Done,
        };

        let status = match delete_state {
            State::Done => self.finish_delete(region, type_name, identifier, &doing).await?,
            // A service may show another status for a while after it has accepted the delete.
            State::Other(state) if settings::now().since(began) > DELETE_START_TIMEOUT => failed(format!(
                "AWS accepted the delete request, but the resource was not deleted; its status is \
                 `{state}`. Look at the resource in the AWS console to find out why"
            )),
            State::UnderWay | State::Other(_) => Status::InProgress,
        };
        let progress = in_progress(&type_name.into(), snapshot_id, &identifier.into());
        Ok(Progress { request_token: request_token.to_owned(), status, ..progress })
    }

    /// Sends the last request of a delete, if its type needs one.
    async fn finish_delete(
        &self,
        region: &Region,
        type_name: &str,
        identifier: &str,
        doing: &str,
    ) -> ProviderResult<Status> {
        let Some(request) = end(type_name, identifier) else { return Ok(Status::Success) };
        match self.ask_or_refusal(&request, region, doing).await? {
            Err(refusal) if !is_missing(&refusal.code) => Ok(failed(refusal.message)),
            _ => Ok(Status::Success),
        }
    }

    /// Sends a request. The outer error is a transient failure, and the inner error is a refusal by the service.
    async fn ask_or_refusal(
        &self,
        request: &ServiceRequest,
        region: &Region,
        doing: &str,
    ) -> ProviderResult<ServiceResult> {
        match self.ask(request, region).await {
            Ok(response) => Ok(Ok(response)),
            Err(failure) if failure.unknown() || failure.throttled() => Err(refused(&failure, doing)),
            Err(Failure { code, message, .. }) => Ok(Err(Refusal { code, message })),
        }
    }
}

fn failed(message: String) -> Status {
    Status::Failed { code: "GeneralServiceException".to_owned(), message }
}

/// Returns the progress of a running delete. `snapshot_id` is the id that EC2 gave the snapshot, or empty.
fn in_progress(type_name: &ResourceType, snapshot_id: &str, identifier: &PhysicalId) -> Progress {
    let now = settings::now();
    Progress {
        request_token: format!("{TOKEN_PREFIX}{}|{type_name}|{snapshot_id}|{identifier}", now.as_millis()),
        status: Status::InProgress,
        identifier: Some(identifier.to_owned()),
        model: None,
        retry_after: Some(now + POLL_INTERVAL),
    }
}
