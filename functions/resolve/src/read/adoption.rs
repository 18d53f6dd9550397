//! Reads the live resources of stacks that are being adopted from CloudFormation, for the action `survey`. An adoption
//! reads every resource, so the requests are rate-limited, and are retried when AWS throttles them.

use std::time::Duration;

use cdkd_aws::providers::call_rates::CallRates;
use cdkd_aws::providers::live::LiveResources;
use cdkd_aws::providers::schedules::Schedule;
use cdkd_aws::{Invocation, settings, system};
use cdkd_core::name::{PhysicalId, RecordKey, ResourceType};
use cdkd_core::provider::ProviderResult;
use cdkd_core::run::adoption::ResourceRead;
use serde_json::Value;

use super::Reader;
use crate::each;

/// The maximum number of times that a resource is read while AWS throttles the requests or does not answer.
const MAX_TRIES: u32 = 8;

/// The properties that AWS returns for a resource, with one entry per part if cdkd manages it in parts. An entry is
/// `None` if it does not exist.
type Models = Vec<Option<Value>>;

pub(crate) struct AdoptedResources<'r> {
    invocation: &'r Invocation,
    rates: CallRates,
    /// The time that is kept free at the end of the invocation, so that the survey can still be written.
    reserve: Duration,
}

impl<'r> AdoptedResources<'r> {
    pub fn new(reader: &'r Reader, reserve: Duration) -> Self {
        Self { invocation: &reader.invocation, rates: CallRates::default(), reserve }
    }

    /// Returns one entry for each of `reads`, in the same order. An entry is `None` if the time ran out before that
    /// resource was read.
    pub async fn read(&self, key: &RecordKey, reads: &[ResourceRead]) -> Vec<Option<ProviderResult<Models>>> {
        each(reads, |read| async move {
            system::timeout(self.invocation.time_left(self.reserve), self.read_resource(key, read)).await.ok()
        })
        .await
    }

    async fn read_resource(&self, key: &RecordKey, read: &ResourceRead) -> ProviderResult<Models> {
        let Invocation { aws, settings, .. } = self.invocation;
        let cloud = aws.cloud_control.for_region(&key.region);
        let services = aws.own_service_apis();
        let live = LiveResources {
            cloud: &cloud,
            services: &services,
            account: &settings.account,
            region: &key.region,
        };

        // Only a schedule of EventBridge Scheduler has this, if it is in a group that Cloud Control does not look at.
        let schedule = Schedule::from_state(&read.state);
        let mut models = Vec::new();
        // Most resources have one part, but an `AWS::IAM::Policy`, for example, has one for each role.
        for (type_name, identifier) in &read.typed_identifiers {
            models.push(self.read_with_retries(&live, type_name, identifier, schedule.as_ref()).await?);
        }
        Ok(models)
    }

    async fn read_with_retries(
        &self,
        live: &LiveResources<'_>,
        type_name: &ResourceType,
        identifier: &PhysicalId,
        schedule: Option<&Schedule>,
    ) -> ProviderResult<Option<Value>> {
        let region = live.region.as_str();
        let mut attempt = 1;
        loop {
            // All services of a region share one rate limit, which adapts to whether AWS throttles the requests.
            self.rates.wait_for_turn(region, self.invocation.time_left(Duration::ZERO)).await;
            let sent_at = system::now();
            let response = live.read(type_name, identifier, schedule).await;
            let is_throttled = response.as_ref().is_err_and(|refused| refused.throttled);
            self.rates.record_response(region, sent_at, is_throttled);

            let is_retryable = response.as_ref().is_err_and(|refused| refused.is_retryable());
            if attempt == MAX_TRIES || !is_retryable {
                return response;
            }
            system::sleep(settings::jitter(Duration::from_millis(250) * attempt)).await;
            attempt += 1;
        }
    }
}
