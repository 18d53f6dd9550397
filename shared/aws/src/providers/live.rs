//! Reads the current properties (the *model*) of deployed resources, for drift detection, imports and plans.
//!
//! Most types are read through Cloud Control. This module hides the exceptions: types that only their service's own API can read, and
//! EventBridge schedules outside of the default group.
//!
//! The module also chooses the role with which the services' own APIs are called, for reads and for changes
//! (`acting_service_apis` and `own_service_apis`).

use std::rc::Rc;
use std::time::Duration;

use cdkd_core::name::{Account, PhysicalId, Region, ResourceType};
use cdkd_core::provider::ProviderResult;
use cdkd_core::schedule::backoff;
use cdkd_core::stack_plan::live::resource::Resource;
use cdkd_core::{Result, direct_calls};
use serde_json::Value;

use crate::providers::call_rates::CallRates;
use crate::providers::cloud_control::CloudControl;
use crate::providers::schedules::Schedule;
use crate::providers::service_apis::ServiceApis;
use crate::{Aws, Invocation, settings, system};

/// How often a resource is read again while AWS throttles the requests.
const MAX_RETRIES: u32 = 8;

/// Reads the resources of one region.
pub struct LiveResources<'a> {
    pub cloud: &'a CloudControl,
    /// The APIs of services whose resources Cloud Control does not support.
    pub services: &'a ServiceApis,
    pub account: &'a Account,
    pub region: &'a Region,
}

impl LiveResources<'_> {
    /// Returns the model of a resource, or `None` if the resource does not exist. `schedule` is given for an
    /// EventBridge schedule outside of the default group, which Cloud Control does not find (requirement P23).
    pub async fn read(
        &self,
        type_name: &ResourceType,
        identifier: &PhysicalId,
        schedule: Option<&Schedule>,
    ) -> ProviderResult<Option<Value>> {
        match schedule {
            Some(schedule) => self.cloud.read_schedule(schedule).await,
            None if direct_calls::lacks_cloud_control(type_name) => {
                self.services.read_model(self.account, self.region, type_name, identifier).await
            }
            None => self.cloud.read(type_name, identifier).await,
        }
    }

    /// Like [`Self::read`], for one of many resources. It respects the rate limit, and retries while AWS throttles the requests.
    pub async fn read_at_rate(
        &self,
        invocation: &Invocation,
        rates: &CallRates,
        resource: &Resource,
        schedule: Option<&Schedule>,
    ) -> Result<Option<Value>> {
        // All reads of a region share one rate, so the region takes the place of the service in `rates`.
        let region = self.region.as_str();
        let mut retries = 0;
        loop {
            rates.wait_for_turn(region, invocation.time_left(Duration::ZERO)).await;
            let sent = system::now();
            let response = self.read(&resource.type_name, &resource.identifier, schedule).await;
            let throttled = response.as_ref().is_err_and(|refused| refused.throttled);
            rates.record_response(region, sent, throttled);
            if !throttled || retries == MAX_RETRIES {
                return response.map_err(|refused| refused.error);
            }
            system::sleep(settings::jitter(backoff(retries))).await;
            retries += 1;
        }
    }
}

impl Aws {
    /// Returns the APIs with the role that changes resources. Only `provision` has that role, so any other function
    /// gets the same as from `own_service_apis`.
    pub fn acting_service_apis(&self) -> Rc<ServiceApis> {
        self.services.clone().unwrap_or_else(|| self.own_service_apis())
    }

    /// Returns the APIs with the function's own role.
    pub fn own_service_apis(&self) -> Rc<ServiceApis> {
        ServiceApis::with_own_role(&self.config)
    }
}
