//! Tails the CloudWatch logs of the Lambda functions in deployed stacks, for `cdkdctl watch`.
//!
//! Log events can arrive late. So each read overlaps the previous one by 30 seconds, and skips the events that it has already returned.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_core::direct_calls::log_group_of_function;
use cdkd_core::name::{RecordKey, Region};
use serde_json::json;

use crate::{Client, DeployedResource, Error, Result};

/// How many milliseconds an event may take to appear in CloudWatch Logs.
const MAX_DELAY: i64 = 30_000;

/// The logs of functions from a point in time on. Each event is returned once.
#[derive(Debug)]
pub struct FunctionLogs {
    /// The time from which the events of each log group are read.
    began: i64,
    /// The log groups, by region and name.
    groups: BTreeMap<(Region, String), Group>,
}

#[derive(Debug)]
struct Group {
    /// The name of a function that writes to it.
    function: String,
    /// The start time of the next read. All earlier events were already returned.
    since: i64,
    /// The times and ids of the events after `since` that were already returned.
    returned: BTreeSet<(i64, String)>,
}

impl FunctionLogs {
    /// Creates a reader for the events from `began` on, without any functions yet. All times here are in milliseconds
    /// since 1970.
    pub const fn since(began: i64) -> Self {
        Self { began, groups: BTreeMap::new() }
    }

    /// Adds the functions of a stack and of the stacks that are nested in it, under their logical ids.
    ///
    /// # Errors
    /// Fails if a record cannot be read.
    pub async fn add_stack(&mut self, client: &Client, stack: RecordKey) -> Result<()> {
        for resource in client.resources(&stack).await? {
            self.add(&resource, &resource.address().logical_id());
        }
        Ok(())
    }

    /// Adds a resource under this name if it is a function that is not waiting to be deleted. If several functions
    /// share a log group, all of its messages appear under the name that was added first.
    pub fn add(&mut self, resource: &DeployedResource, name: &str) {
        let state = &resource.state;
        if let Some(group_name) = log_group_of_function(state.type_name(), state.id(), state.properties())
            && !resource.is_pending_delete
        {
            let group = Group { function: name.to_owned(), since: self.began, returned: BTreeSet::new() };
            self.groups.entry((resource.stack.region.clone(), group_name)).or_insert(group);
        }
    }

    /// Hands each new message to `log`, with the name under which its function was added.
    ///
    /// # Errors
    /// Fails if CloudWatch Logs refuses a request. The next call goes on where this one has ended.
    pub async fn read(&mut self, client: &Client, now: i64, log: impl Fn(&str, &str)) -> Result<()> {
        for ((region, name), group) in &mut self.groups {
            group.read_new_events(client, region, name, &log).await?;
            group.advance_to(now - MAX_DELAY);
        }
        Ok(())
    }
}

impl Group {
    async fn read_new_events(
        &mut self,
        client: &Client,
        region: &Region,
        name: &str,
        log: &impl Fn(&str, &str),
    ) -> Result<()> {
        let operation = "Logs_20140328.FilterLogEvents";
        let mut input = json!({ "logGroupName": name, "startTime": self.since });
        loop {
            let page = match cdkd_http::json(&client.config, region, "logs", operation, &input).await {
                Ok(page) => page,
                // Lambda creates the group when the function logs for the first time.
                Err(failure) if failure.code == "ResourceNotFoundException" => return Ok(()),
                Err(failure) => {
                    return Err(Error::from_failure(failure, &format!("read the log group {name}")));
                }
            };

            for event in page["events"].as_array().into_iter().flatten() {
                let message = event["message"].as_str().unwrap_or_default();
                let id = event["eventId"].as_str().unwrap_or(message).to_owned();
                let time = event["timestamp"].as_i64().unwrap_or_default();
                let is_new = self.returned.insert((time, id));
                if is_new {
                    log(&self.function, message);
                }
            }

            let Some(token) = page["nextToken"].as_str() else { return Ok(()) };
            input["nextToken"] = json!(token);
        }
    }

    /// Moves the start of the next read forward, and forgets the events before it.
    fn advance_to(&mut self, time: i64) {
        self.since = self.since.max(time);
        self.returned = self.returned.split_off(&(self.since, String::new()));
    }
}
