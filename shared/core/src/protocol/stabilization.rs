//! Tracks resources that AWS is still creating when a run ends (requirement P31).
//!
//! A run does not wait until a new `CloudFront` distribution has reached all edge locations. Instead it writes a [`StabilizingStack`]
//! to the state bucket. A scheduled job later polls the Cloud Control requests in it, and [`stabilization_of`] interprets the responses.
//! A deploy uses that function too, when it polls the request of an earlier call.

use serde::{Deserialize, Serialize};

use crate::address::ResourceAddress;
use crate::format::Format;
use crate::name::{RecordKey, ResourceType};
use crate::provider::{Progress, ProviderResult, Status};
use crate::state::Record;

/// The resources of a stack that AWS was still creating when the run ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StabilizingStack {
    pub stack: String,
    pub region: String,
    pub resources: Vec<StabilizingResource>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StabilizingResource {
    #[serde(rename = "logicalId")]
    pub address: ResourceAddress,
    pub type_name: ResourceType,
    /// The token of the request with which Cloud Control creates the resource.
    pub request_token: String,
}

/// Returns the prefix of the keys of these documents in the state bucket.
pub fn folder(prefix: &str) -> String {
    format!("cdkd-settling/{prefix}/")
}

impl Format for StabilizingStack {
    const VERSION: u64 = 1;
}

impl StabilizingStack {
    /// Collects the stabilizing resources of a state record. Returns `None` if there are none.
    pub fn from_record(key: &RecordKey, record: &Record) -> Option<Self> {
        let mut resources = Vec::new();
        for (address, state) in record.resource_states() {
            if let Some(request_token) = state.stabilizing() {
                resources.push(StabilizingResource {
                    request_token: request_token.to_owned(),
                    address: address.to_owned(),
                    type_name: state.type_name().to_owned(),
                });
            }
        }

        if resources.is_empty() {
            return None;
        }
        Some(Self { stack: key.stack.to_string(), region: key.region.to_string(), resources })
    }

    /// Returns the key of this document in the state bucket, such as `cdkd-settling/cdkd/us-east-1/Web.json`.
    pub fn key(&self, prefix: &str) -> String {
        format!("{}{}/{}.json", folder(prefix), self.region, self.stack)
    }
}

/// Whether AWS has finished a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stabilization {
    /// AWS is still working on it, or is temporarily unavailable.
    No,
    /// AWS has refused the status request, for example because a permission is missing.
    Unknown,
    /// The create has succeeded, or is so old that Cloud Control has forgotten it.
    Yes,
    /// The create has failed after the run stopped waiting for it.
    Failed,
}

/// Interprets the response to a poll of the request that creates a resource.
pub fn stabilization_of(response: &ProviderResult<Progress>) -> Stabilization {
    match response {
        Ok(Progress { status: Status::InProgress, .. }) => Stabilization::No,
        Ok(Progress { status: Status::Failed { .. }, .. }) => Stabilization::Failed,
        Ok(_) => Stabilization::Yes,
        // Cloud Control forgets a request after seven days.
        Err(refused) if refused.code == "RequestTokenNotFoundException" => Stabilization::Yes,
        Err(refused) if refused.is_retryable() => Stabilization::No,
        Err(_) => Stabilization::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::{Code, Error};
    use crate::provider::Refused;
    use crate::state::ResourceState;

    #[test]
    fn p31_what_is_noted_about_resources_that_settle_later() {
        let key = RecordKey::parse("Web", "us-east-1").unwrap();
        let mut record = Record::new(&key);
        record.put_resource(&"Bucket".into(), ResourceState::new("AWS::S3::Bucket", "b"));
        assert_eq!(StabilizingStack::from_record(&key, &record), None);
        let mut state = ResourceState::new("AWS::CloudFront::Distribution", "E1");
        state.set_stabilizing(Some("token"));
        record.put_resource(&"Site".into(), state.clone());
        let noted = StabilizingStack::from_record(&key, &record).unwrap();
        assert_eq!(noted.key("team"), "cdkd-settling/team/us-east-1/Web.json");
        assert_eq!(noted.resources.len(), 1);
        assert_eq!((&*noted.resources[0].address, &*noted.resources[0].request_token), ("Site", "token"));
        state.set_stabilizing(None);
        assert_eq!(state.stabilizing(), None);
    }

    #[test]
    fn p31_when_a_resource_has_settled() {
        let event = |status: Status| {
            Ok(Progress {
                request_token: "t".into(),
                status,
                identifier: None,
                model: None,
                retry_after: None,
            })
        };
        let refused = |code: &str| {
            let error = Error::new(Code::ServiceUnavailable, code);
            let message = String::new();
            let throttled = code == "ThrottlingException";
            Err(Box::new(Refused { code: code.into(), message, throttled, unknown: false, error }))
        };
        let failed = Status::Failed { code: "NotStabilized".into(), message: String::new() };
        let table = [
            (event(Status::InProgress), Stabilization::No),
            (event(Status::Success), Stabilization::Yes),
            (event(failed), Stabilization::Failed),
            (refused("RequestTokenNotFoundException"), Stabilization::Yes),
            (refused("ThrottlingException"), Stabilization::No),
            (refused("AccessDeniedException"), Stabilization::Unknown),
        ];
        for (response, expected) in table {
            assert_eq!(stabilization_of(&response), expected, "{response:?}");
        }
    }
}
