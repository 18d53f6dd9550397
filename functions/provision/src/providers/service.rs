//! The provider that calls a service's own API directly, for the resource types and operations that Cloud Control
//! handles badly or not at all. Besides those, it covers deletes with options (such as a final snapshot) and
//! EventBridge Scheduler schedules in a group.
//!
//! `self.0` is the shared context. `secrets.mask_response` masks secrets in a response before the engine sees it.

use cdkd_core::Result;
use cdkd_core::direct_calls::{Checkpoint, Operation, ServiceRequest, Task, deletes, dynamodb_indexes};
use cdkd_core::lifecycle::Pending;
use cdkd_core::name::{PhysicalId, ResourceType};
use cdkd_core::provider::{
    Address, Progress, Provider, ProviderKind, ProviderResult, Sent, WITH_OPTIONS, WITH_SNAPSHOT,
};
use cdkd_core::timestamp::Timestamp;
use serde_json::Value;

use crate::context::{Context, limiter_for_changes, schedule};

pub(crate) struct ServiceProvider<'s>(pub &'s Context<'s>);

impl Provider for ServiceProvider<'_> {
    /// Begins a delete with options, an update or delete of a schedule in a group, or else an ordinary direct call.
    fn send<'a>(&'a self, call: Sent<'a>) -> Pending<'a, Result<ProviderResult<Progress>>> {
        Box::pin(async move {
            let Context { services, cloud, secrets, .. } = self.0;
            // The properties before and after the call.
            let states = call.states()?;
            let task = call.task(&states, self.0.account(), self.0.region());
            let type_name = &call.intent.type_name;
            let identifier = call.intent.target();
            if let Some(state) = call.state
                && task.operation == Operation::Update
            {
                // A refusal may repeat a secret that the resource has, although the call does not send it. Only
                // recognized secrets are masked.
                secrets.recognize(state).await;
            }

            // This is `Some` only for an EventBridge Scheduler schedule in a group, which Cloud Control does not find.
            let grouped_schedule = schedule(Address::from_call(call, Some(identifier)));
            let is_update_of_schedule = grouped_schedule.is_some() && task.operation == Operation::Update;
            // The patch is built outside of `request`, because a failure here is an error of cdkd, and not a refusal.
            let schedule_patch =
                if is_update_of_schedule { Some(secrets.body_with_plaintexts(call.intent)?) } else { None };

            let request = async {
                // This refuses the change if the stack has a role that cdkd cannot assume.
                services.check_may_change(type_name)?;
                // This field marks a delete that has further parameters, or that takes a final snapshot.
                if call.intent.body[WITH_OPTIONS].is_object() {
                    return self.begin_delete_with_options(call, &task).await;
                }
                match (&grouped_schedule, &schedule_patch) {
                    (Some(schedule), Some(patch)) => {
                        services.update_schedule(task.region, schedule, patch, task.before).await
                    }
                    // A call for a schedule in a group has a patch if it is an update, so this one is a delete.
                    (Some(schedule), None) => cloud.delete_schedule(schedule).await,
                    (None, _) => services.carry_out(&task).await,
                }
            };
            Ok(self
                .0
                .request(limiter_for_changes(ProviderKind::Service, type_name), Some(call), Box::pin(request))
                .await)
        })
    }

    fn follow<'a>(
        &'a self,
        call: Sent<'a>,
        request_token: &'a str,
    ) -> Pending<'a, Result<ProviderResult<Progress>>> {
        // An operation of several requests has a checkpoint as its token. Any other token belongs to a running delete.
        let Some(checkpoint) = Checkpoint::parse(request_token) else { return self.poll(request_token) };
        Box::pin(async move {
            let Context { services, secrets, .. } = self.0;
            if let Some(state) = call.state {
                // Another invocation may have sent the call, and a failure may repeat a secret that the resource has.
                secrets.recognize(state).await;
            }

            let states = call.states()?;
            let task = Task {
                checkpoint: Some(&checkpoint),
                ..call.task(&states, self.0.account(), self.0.region())
            };
            let response = services.carry_out(&task).await;
            Ok(secrets.mask_response(response, |progress| self.0.masked(progress, Some(call))))
        })
    }

    /// Follows a delete that goes on after its request was answered.
    fn poll<'a>(&'a self, request_token: &'a str) -> Pending<'a, Result<ProviderResult<Progress>>> {
        Box::pin(async move {
            let Context { session, services, secrets, .. } = self.0;
            let response = services.poll_delete(&session.key.region, request_token).await;
            Ok(secrets.mask_response(response, |progress| self.0.masked(progress, None)))
        })
    }

    fn read<'a>(&'a self, address: Address<'a>) -> Pending<'a, ProviderResult<Option<Value>>> {
        Box::pin(self.0.read(address))
    }

    fn find_delete<'a>(
        &'a self,
        address: Address<'a>,
        _since: Timestamp,
    ) -> Pending<'a, ProviderResult<Option<Progress>>> {
        Box::pin(async move {
            let Context { session, services, secrets, .. } = self.0;
            // A delete that ends with its response cannot still be running.
            if !deletes::takes_time(address.type_name) {
                return Ok(None);
            }

            let response =
                services.find_delete(&session.key.region, address.type_name, address.identifier).await;
            secrets.mask_response(response, |found| found)
        })
    }

    fn has_changing_indexes<'a>(&'a self, table: &'a str, desired: &'a Value) -> Pending<'a, bool> {
        Box::pin(async move {
            match self.0.services.ask(&dynamodb_indexes::request(table), self.0.region()).await {
                Ok(response) => dynamodb_indexes::are_changing(&response, desired),
                // Only throttling is a reason to wait. After any other failure the update is sent, and reports the
                // problem.
                Err(failure) => failure.throttled(),
            }
        })
    }

    fn describe<'a>(&'a self, request: &'a ServiceRequest) -> Pending<'a, Result<Value>> {
        Box::pin(async move {
            match self.0.services.ask(request, self.0.region()).await {
                Err(failure) if failure.throttled() || failure.unknown() => {
                    Err(failure.into_error(&format!("call `{}`", request.action)))
                }
                // A permanent refusal gives `Null`, because the next call will report the problem.
                response => Ok(response.unwrap_or_default()),
            }
        })
    }

    fn find_existing<'a>(
        &'a self,
        type_name: &'a ResourceType,
        desired: &'a Value,
    ) -> Pending<'a, ProviderResult<Option<PhysicalId>>> {
        Box::pin(async move {
            let response =
                self.0.services.find_existing(self.0.account(), self.0.region(), type_name, desired).await;
            self.0.secrets.mask_response(response, |found| found)
        })
    }
}

impl ServiceProvider<'_> {
    /// Begins a delete that has further parameters, or that takes a final snapshot.
    async fn begin_delete_with_options(&self, call: Sent<'_>, task: &Task<'_>) -> ProviderResult<Progress> {
        let Context { session, services, .. } = self.0;
        let intent = call.intent;
        let snapshot_name =
            deletes::snapshot_name(session.key.stack.as_str(), &intent.address.logical_id(), task.mark);
        let takes_snapshot = intent.body[WITH_SNAPSHOT] == true;
        let final_snapshot = takes_snapshot.then_some(snapshot_name.as_str());
        let options = &intent.body[WITH_OPTIONS];
        services.begin_delete(task.region, &intent.type_name, intent.target(), final_snapshot, options).await
    }
}
