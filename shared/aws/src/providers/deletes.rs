//! Deletes resources through their service's own API where Cloud Control cannot, for example to take a final snapshot of a database.
//!
//! [`cdkd_core::direct_calls::deletes`] builds the requests: [`first_request`] starts the delete, [`poll_request`] asks for its progress, and some
//! types need a last request, [`last_request`], such as deleting a volume once its snapshot is complete. This module sends them.

use std::time::Duration;

use cdkd_core::direct_calls::deletes::{State, first_request, is_missing, last_request, poll_request, state};
use cdkd_core::direct_calls::{Refusal, ServiceRequest, ServiceResult};
use cdkd_core::name::{PhysicalId, Region, ResourceType};
use cdkd_core::provider::{Progress, ProviderResult, Status};
use cdkd_core::timestamp::Timestamp;
use serde_json::Value;

use crate::clients::failure::Failure;
use crate::providers::cloud_control::refused;
use crate::providers::service_apis::ServiceApis;
use crate::system;

/// The prefix of the request tokens of these deletes: `delete|{start time}|{type}|{snapshot id}|{identifier}`. Unlike
/// Cloud Control, a service returns no request token. So cdkd makes a token with all that `poll_delete` needs.
const TOKEN_PREFIX: &str = "delete|";

/// Stands for the snapshot id where there is none. Only the delete of an EBS volume is polled by the id of a snapshot.
const NO_SNAPSHOT_ID: &str = "";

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
        match self.ask(&first_request(type_name, identifier, snapshot, options), region).await {
            Ok(response) => {
                // The delete of an EBS volume begins with its snapshot, and EC2 returns the id of that snapshot.
                let snapshot_id = response["snapshotId"].as_str().unwrap_or(NO_SNAPSHOT_ID);
                let progress = in_progress(type_name, snapshot_id, identifier);
                // Some deletes end with their first request and need no poll, such as revoking a security group rule.
                let is_finished = poll_request(type_name, identifier, snapshot_id).is_none();
                Ok(if is_finished { Progress { status: Status::Success, ..progress } } else { progress })
            }
            // The resource is gone already.
            Err(failure) if is_missing(&failure.code) => {
                Ok(Progress { status: Status::Success, ..in_progress(type_name, NO_SNAPSHOT_ID, identifier) })
            }
            Err(failure) => {
                // An earlier try may have begun the delete and lost its response. For example, RDS then refuses to
                // delete a database whose status is `deleting`.
                let earlier_delete = self.find_delete(region, type_name, identifier).await?;
                let doing = format!("delete a resource of type {type_name}");
                earlier_delete.ok_or_else(|| refused(&failure.unknown_if_response_was_lost(), &doing))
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
        // The delete of a volume can be polled only by the id of its snapshot, which is not known here. So an earlier
        // delete of a volume is never found. Only a volume has a last request.
        let is_volume = last_request(type_name, identifier).is_some();
        if is_volume {
            return Ok(None);
        }
        let Some(request) = poll_request(type_name, identifier, NO_SNAPSHOT_ID) else { return Ok(None) };
        let description = self
            .ask_or_refusal(&request, region, &format!("describe a resource of type {type_name}"))
            .await?;
        let is_begun = state(type_name, &description) == State::UnderWay;
        Ok(is_begun.then(|| in_progress(type_name, NO_SNAPSHOT_ID, identifier)))
    }

    /// Polls the status of a delete. For a volume, it also sends `DeleteVolume` once the snapshot is complete.
    pub async fn poll_delete(&self, region: &Region, request_token: &str) -> ProviderResult<Progress> {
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
            // A database may still be `available` for a while after RDS has accepted the delete. So a status that shows
            // no delete is a failure only after the timeout.
            State::Other(state) if system::now().since(began) > DELETE_START_TIMEOUT => failed(format!(
                "AWS accepted the delete request, but the resource was not deleted; its status is \
                 `{state}`. Look at the resource in the AWS console to find out why"
            )),
            State::UnderWay | State::Other(_) => Status::InProgress,
        };
        // The original token is kept, because the timeout counts from the start time in it.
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
        let Some(request) = last_request(type_name, identifier) else { return Ok(Status::Success) };
        match self.ask_or_refusal(&request, region, doing).await? {
            Err(refusal) if !is_missing(&refusal.code) => Ok(failed(refusal.message)),
            // The request has succeeded, or the resource is gone already.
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
    let now = system::now();
    Progress {
        request_token: format!("{TOKEN_PREFIX}{}|{type_name}|{snapshot_id}|{identifier}", now.as_millis()),
        status: Status::InProgress,
        identifier: Some(identifier.to_owned()),
        model: None,
        retry_after: Some(now + POLL_INTERVAL),
    }
}
