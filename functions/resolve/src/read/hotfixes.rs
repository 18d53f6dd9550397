//! Reads the live state of the resources that a plan updates, to find [hotfixes](cdkd_core::drift::hotfixes): changes
//! that somebody made by hand, and that the update would overwrite. The plan shows them. The reads have a time limit,
//! and a failed read only adds a notice.

use std::collections::BTreeMap;
use std::time::Duration;

use cdkd_aws::providers::call_rates::CallRates;
use cdkd_aws::providers::live::LiveResources;
use cdkd_aws::providers::schedules::Schedule;
use cdkd_aws::system;
use cdkd_core::drift::hotfixes::{PlannedUpdate, notice_of_failed_reads, secrets_to_hide, updates_to_read};
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::run::plan::{RunPlan, UpdateReads};
use cdkd_core::stack_plan::view::hotfixes::StackHotfixes;
use serde_json::Value;

use super::Reader;
use crate::each;

/// How long all reads together may take. That is enough for the 500 resources of a large stack.
const TIMEOUT_OF_ALL_READS: Duration = Duration::from_secs(20);
/// The pause before a resource that was not found is read a second time. Cloud Control may not find a new resource at
/// once, so only the second miss counts as deleted.
const RECHECK_DELAY: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct FoundHotfixes {
    pub by_stack: BTreeMap<RecordKey, StackHotfixes>,
    /// The notice that some resources could not be read.
    pub notice: Option<String>,
}

impl Reader {
    /// Reads the resources that the plan updates, and finds their hotfixes. `which_updates` says which updates to look at.
    pub(super) async fn hotfixes(&self, plan: &RunPlan<'_>, which_updates: UpdateReads) -> FoundHotfixes {
        let mut updates = Vec::new();
        // Each stack with an update gets a filter that hides possible secrets in the values that the plan shows.
        let mut secrets_by_stack = BTreeMap::new();
        for deployment in plan.deployments() {
            let key = deployment.stack.key();
            for update in updates_to_read(deployment, which_updates) {
                secrets_by_stack.entry(key).or_insert_with(|| secrets_to_hide(deployment));
                updates.push((key, update));
            }
        }

        // The reads get at most a third of the remaining time, because the planning needs the rest.
        let time_limit = TIMEOUT_OF_ALL_READS.min(self.invocation.time_left(Duration::ZERO) / 3);
        let started_at = system::now();
        let rates = &CallRates::default();
        let models = each(&updates, |(key, update)| async move {
            let remaining_time = time_limit.saturating_sub(system::since(started_at));
            let timed_out = || Err("AWS has not responded in time".to_owned());
            if remaining_time.is_zero() {
                return timed_out();
            }
            system::timeout(remaining_time, self.read_live_model(rates, &key.region, update))
                .await
                .unwrap_or_else(|_| timed_out())
        })
        .await;

        let mut found = FoundHotfixes::default();
        let mut failures = Vec::new();
        for ((key, update), model) in updates.iter().zip(models) {
            let address = &update.step.address;
            match model {
                Ok(model) => {
                    let stack_hotfixes = found.by_stack.entry((*key).clone()).or_default();
                    let resource_hotfixes = stack_hotfixes.entry(address.clone()).or_default();
                    update.add_hotfixes(model, secrets_by_stack[key].as_ref(), resource_hotfixes);
                }
                Err(reason) => failures.push(format!("`{address}` of {key}: {reason}")),
            }
        }
        found.notice = failures.first().map(|first| notice_of_failed_reads(failures.len(), first));
        found
    }

    /// Returns the model of a resource, `None` if it was deleted, or the reason why it cannot be read.
    async fn read_live_model(
        &self,
        rates: &CallRates,
        region: &Region,
        update: &PlannedUpdate<'_>,
    ) -> Result<Option<Value>, String> {
        let cloud = self.invocation.aws.cloud_control.for_region(region);
        let services = self.invocation.aws.own_service_apis();
        let live = LiveResources {
            cloud: &cloud,
            services: &services,
            account: &self.invocation.settings.account,
            region,
        };
        // This is set only for an EventBridge Scheduler schedule in a group that Cloud Control does not look at.
        let schedule = Schedule::from_state(update.state);
        let read_once = || live.read_at_rate(&self.invocation, rates, &update.resource, schedule.as_ref());

        let mut response = read_once().await;
        if matches!(response, Ok(None)) {
            system::sleep(RECHECK_DELAY).await;
            response = read_once().await;
        }
        response.map_err(|error| error.message().to_owned())
    }
}
