//! `check` compares the resources of a batch of stacks with their records.

use std::time::Duration;

use cdkd_aws::edge::batches::{BatchRef, BatchResponse};
use cdkd_aws::providers::call_rates::CallRates;
use cdkd_aws::providers::live::LiveResources;
use cdkd_aws::providers::schedules::Schedule;
use cdkd_aws::secrets::secret_values::SecretValues;
use cdkd_aws::store::other_stacks::OtherStacks;
use cdkd_aws::store::stack::{LOCK_TIMEOUT, Session};
use cdkd_aws::tasks::concurrently;
use cdkd_aws::{Invocation, settings, system};
use cdkd_core::drift::observations::{self, Observations};
use cdkd_core::drift::report::{ChangedResource, CheckedStack, NotCompared};
use cdkd_core::drift::secrets::{StackSecrets, secrets_of};
use cdkd_core::drift::steps::{Batch, BatchResult};
use cdkd_core::name::{Account, RecordKey, Region};
use cdkd_core::stack_plan::live::compare::{Differences, compare, observed};
use cdkd_core::stack_plan::live::owners::{
    concern_lists, listed_in, with_lists_of_others, without_other_resources,
};
use cdkd_core::stack_plan::live::resource::{Resource, of_state};
use cdkd_core::state::{Record, ResourceState};
use cdkd_core::{Code, Error, Result, provider, schedule, schema, services};
use serde_json::Value;

use crate::accept::accept;

/// How many resources of a stack are read at the same time.
const AT_ONCE: usize = 32;
/// How often a resource is read while AWS throttles the requests.
const TRIES: u32 = 8;
/// How long to wait before a resource counts as deleted.
const RECHECK_DELAY: Duration = Duration::from_secs(2);
/// How long before its time limit an invocation begins no further stack.
const MARGIN: Duration = Duration::from_secs(15);

fn too_large(key: &RecordKey) -> Error {
    let message =
        format!("the resources of {key} could not all be read within the time limit of the function");
    Error::new(Code::DriftCheckIncomplete, message)
        .hint("raise the parameter `FunctionTimeLimit`, or check this stack alone")
}

pub(crate) async fn check(batch: BatchRef, invocation: &Invocation) -> Result<BatchResponse> {
    let documents = invocation.runs.documents(&batch.run);
    let part = batch.batch.to_string();
    let Batch { execution, accept: accepts, reads_per_second, stacks } =
        documents.read_part(&part, &batch.digest).await?;
    // An invocation that ran out of time has checked the first stacks.
    let earlier = documents.own_part::<BatchResult>(&part).await?;
    let mut checked = earlier.map(|earlier| earlier.checked).unwrap_or_default();
    let rates = CallRates::with_most(reads_per_second);
    let values = SecretValues::new(invocation);
    let first = checked.len();
    let others = OtherStacks::new(invocation);
    // The time that is kept to write what was found.
    let reserve = (invocation.left(Duration::ZERO) / 5).min(Duration::from_secs(5));
    for (number, key) in stacks.iter().enumerate().skip(first) {
        // Each invocation checks at least one stack, so that the batch comes to its end also with a short time limit.
        if number > first && invocation.left(MARGIN).is_zero() {
            break;
        }
        let stack_check = Checker { invocation, key, rates: &rates, values: &values };
        let begun = system::now();
        let until = settings::now() + if accepts { LOCK_TIMEOUT } else { Duration::ZERO };
        let mut stack = loop {
            let result = system::timeout(invocation.left(reserve), stack_check.stack(&others)).await;
            let result = result.unwrap_or_else(|_| Err(too_large(key)));
            let stack = result.unwrap_or_else(|error| CheckedStack::failed(key.clone(), &error));
            if !stack.busy || settings::now() >= until {
                break stack;
            }
            // Taking the lock frees a stack whose run has died.
            if Box::pin(Session::alone(invocation, &batch.run, key, async |_| Ok(()))).await.is_err() {
                system::sleep(settings::jitter(Duration::from_secs(1))).await;
            }
        };
        // All resources are read again to accept their changes.
        let is_too_late =
            invocation.left(reserve) < if accepts { system::since(begun) } else { Duration::ZERO };
        if number > first && (is_too_late || invocation.left(reserve).is_zero()) {
            // The next invocation has more time.
            break;
        }
        if accepts && stack.busy {
            let message = format!("{key} is locked, so its changes could not be accepted");
            stack.error = Some((&Error::new(Code::StackLocked, message)).into());
        }
        if accepts && !stack.changed.is_empty() {
            match accept(&stack_check, &batch.run).await {
                Ok(()) => stack.accepted = true,
                Err(error) => stack.error = Some((&error).into()),
            }
        }
        checked.push(stack);
    }
    let status = if checked.len() == stacks.len() { "done" } else { "more" };
    documents.write_part(&part, &BatchResult { execution, checked }).await?;
    Ok(BatchResponse { status, batch })
}

/// Checks the resources of one stack and of its nested stacks.
pub(crate) struct Checker<'c> {
    pub invocation: &'c Invocation,
    pub key: &'c RecordKey,
    rates: &'c CallRates,
    values: &'c SecretValues,
}

/// What AWS has for a resource.
pub(crate) enum Seen {
    Deleted,
    /// The resource exists, with differences if there are any.
    Model(Value, Differences),
    /// See [`NotCompared`].
    NotCompared {
        reason: String,
        unreadable: bool,
    },
}

impl Checker<'_> {
    pub fn account(&self) -> &Account {
        &self.invocation.settings.account
    }

    async fn stack(&self, others: &OtherStacks<'_>) -> Result<CheckedStack> {
        let mut checked = CheckedStack::new(self.key.clone());
        let records = self.invocation.state.records();
        let earlier_lock = records.read_lock(self.key).await?;
        let tree = records.tree(self.key, &[]).await?;
        self.invocation.state.lost_records().check(self.key, &tree, None).await?;
        // The stack may have been destroyed since it was listed.
        let Some(record) = tree.merged() else { return Ok(checked) };
        let (resources, not_compared) = resources(&record, self.account(), &self.key.region);
        checked.not_compared = not_compared;
        checked.accepted_earlier = record.deploy().is_some_and(|deploy| deploy.has_accepted_changes);
        let (observations, etag) = self.read_observations().await?;
        let secrets = self.secrets(&record).await;
        let seen = self.see_all(&record, &secrets, others, &resources, &observations).await;
        let mut now = observations.clone();
        now.retain(&resources);
        now.hide(&secrets);
        for (resource, seen) in resources.iter().zip(seen) {
            let (deleted, differences) = match seen {
                Seen::Deleted => (true, Differences::default()),
                Seen::Model(model, differences) => {
                    if observations.of(resource).is_none() {
                        now.set(resource, observed_of(resource, &model));
                    }
                    (false, differences)
                }
                Seen::NotCompared { reason, unreadable } => {
                    let r#type = resource.type_name.clone();
                    let resource = resource.name();
                    checked.not_compared.push(NotCompared { resource, r#type, reason, unreadable });
                    continue;
                }
            };
            checked.compared += 1;
            if deleted || differences != Differences::default() {
                checked.changed.push(ChangedResource {
                    resource: resource.name(),
                    path: None,
                    r#type: resource.type_name.clone(),
                    identifier: resource.identifier.clone(),
                    deleted,
                    differences,
                });
            }
        }
        if !checked.changed.is_empty() {
            let revisions = self.invocation.state.revisions(self.key);
            checked.name_constructs(&revisions.construct_paths(&revisions.source(tree.all())).await);
        }
        if checked.changed.is_empty() && now == observations {
            return Ok(checked);
        }
        // A run that works on the stack has it locked, and one that has ended since has changed the record. One that was
        // rolled back meanwhile leaves neither trace, so the lock at the beginning counts too.
        let lock = records.read_lock(self.key).await?;
        let is_locked = lock.iter().chain(&earlier_lock).any(|lock| !lock.has_expired(settings::now()));
        if is_locked || records.tree(self.key, &[]).await?.merged().as_ref() != Some(&record) {
            return Ok(CheckedStack { busy: true, ..CheckedStack::new(self.key.clone()) });
        }
        if now != observations {
            // If another search was faster, its document counts.
            let place = observations::place(&self.invocation.settings.prefix, self.key);
            self.invocation.state.replace_derived(&place, now.to_bytes(), etag.as_deref()).await?;
        }
        Ok(checked)
    }

    pub async fn secrets(&self, record: &Record) -> StackSecrets {
        let read = self.values.of(&secrets_of(record), &self.key.region, &[]).await;
        StackSecrets::new(record, read.ok().filter(|read| read.lost.is_empty()).map(|read| read.redactor))
    }

    /// Returns what AWS has for each of the resources, in their order.
    pub async fn see_all(
        &self,
        record: &Record,
        secrets: &StackSecrets,
        others: &OtherStacks<'_>,
        resources: &[Resource],
        observations: &Observations,
    ) -> Vec<Seen> {
        let listed = &listed_in(record);
        let reads = resources.iter().map(|resource| async move {
            let state = record.resource(&resource.address);
            let mut seen =
                self.see(resource, state.as_ref(), observations.of(resource), listed, others).await;
            if let Ok(Seen::Model(model, differences)) = &mut seen {
                secrets.hide(model);
                secrets.hide_in(differences);
            }

            seen.unwrap_or_else(|error| Seen::NotCompared {
                reason: error.message().to_owned(),
                unreadable: true,
            })
        });
        concurrently(AT_ONCE, reads).await
    }

    /// `earlier` is what AWS had at an earlier check, and `listed` are the resources of the stack that AWS may list with it.
    async fn see(
        &self,
        resource: &Resource,
        state: Option<&ResourceState>,
        earlier: Option<&Value>,
        listed: &[Resource],
        others: &OtherStacks<'_>,
    ) -> Result<Seen> {
        let schedule = state.and_then(Schedule::of_state);
        let mut found = self.read(resource, schedule.as_ref()).await?;
        if found.is_none() {
            // Cloud Control may not find a new resource at once.
            system::sleep(RECHECK_DELAY).await;
            found = self.read(resource, schedule.as_ref()).await?;
        }
        let Some(mut model) = found else { return Ok(Seen::Deleted) };
        if services::is_only_way(&resource.type_name) {
            return Ok(Seen::NotCompared {
                reason: "AWS only reports that it exists".to_owned(),
                unreadable: false,
            });
        }
        let schema = schema::lookup(&resource.type_name).unwrap_or_default();
        let mut compare_without = |listed: &[Resource]| {
            without_other_resources(resource, &mut model, listed);
            compare(&schema, &with_lists_of_others(resource, listed).expected(earlier), earlier, &model)
        };
        let mut differences = compare_without(listed);
        if concern_lists(&resource.type_name, &differences.deployed) {
            differences = compare_without(others.listed().await?);
        }
        Ok(Seen::Model(model, differences))
    }

    async fn read(&self, resource: &Resource, schedule: Option<&Schedule>) -> Result<Option<Value>> {
        let invocation = self.invocation;
        let region = &self.key.region;
        let cloud = invocation.aws.cloud_control.of(region);
        let services = invocation.aws.own_service_apis();
        let live = LiveResources {
            cloud: &cloud,
            services: &services,
            account: self.account(),
            region: &self.key.region,
        };
        let mut tries = 0;
        loop {
            self.rates.wait_for_turn(region.as_str(), invocation.left(Duration::ZERO)).await;
            let sent = settings::now();
            let response = live.read(&resource.type_name, &resource.identifier, schedule).await;
            let throttled = response.as_ref().is_err_and(|refused| refused.throttled);
            self.rates.note(region.as_str(), sent, throttled);
            if !throttled || tries == TRIES {
                return response.map_err(|refused| refused.error);
            }
            system::sleep(settings::jitter(schedule::backoff(tries))).await;
            tries += 1;
        }
    }

    /// Returns what is remembered of the resources, and the `ETag` of the document if there is one.
    pub async fn read_observations(&self) -> Result<(Observations, Option<String>)> {
        let settings = &self.invocation.settings;
        let place = observations::place(&settings.prefix, self.key);
        // Most stacks have no such document at their first check, so it is not looked for in a listing, as `get` would do.
        let found = self.invocation.aws.store.get_version(&settings.state_bucket, &place, None).await?;
        let Some(object) = found else { return Ok(Default::default()) };
        Ok((Observations::parse(&object.body)?, Some(object.etag)))
    }
}

/// Returns what has to be read for the resource states of a record, and the resources that cannot be compared.
pub(crate) fn resources(
    record: &Record,
    account: &Account,
    region: &Region,
) -> (Vec<Resource>, Vec<NotCompared>) {
    let mut resources = Vec::new();
    let mut not_compared = Vec::new();
    for (logical_id, state) in record.resource_states() {
        match of_state(logical_id, state) {
            Ok(parts) => resources.extend(parts.into_iter().map(|mut part| {
                part.identifier = provider::located(&part.identifier, account, region);
                part
            })),
            Err("") => {}
            Err(reason) => not_compared.push(NotCompared {
                resource: logical_id.to_string(),
                r#type: state.type_name().to_owned(),
                reason: reason.to_owned(),
                unreadable: false,
            }),
        }
    }
    (resources, not_compared)
}

/// Returns what is remembered of a resource.
pub(crate) fn observed_of(resource: &Resource, model: &Value) -> Value {
    let schema = schema::lookup(&resource.type_name).unwrap_or_default();
    observed(&schema, &resource.deployed, model)
}
