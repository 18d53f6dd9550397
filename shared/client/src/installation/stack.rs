//! Creates, updates and deletes the CloudFormation stack `cdkd`, and reads its events for the progress and for the
//! reasons of a failure. Start with `deploy_stack`.

use std::collections::BTreeSet;
use std::time::Duration;

use aws_sdk_cloudformation::types::StackEvent;
use cdkd_core::Code;
use cdkd_core::name::Region;
use cdkd_core::protocol::stack_events::StackOperation;
use cdkd_core::text::several;
use cdkd_http::stacks::{OnFailure, StackDriver, StackMessage, StackSettings, TemplateSource, UpdateOptions};
use cdkd_http::validation::FailedOperation;

use super::{ArtifactStorage, CDKD_STACK_NAME, InstallOptions, Installation};
use crate::Client;
use crate::error::{Error, Result};
use crate::stack_events::failure_reasons;

/// The time between the first two polls of the stack. Later polls are rarer.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(100);
const LONGEST_POLL_INTERVAL: Duration = Duration::from_secs(3);

impl Client {
    /// Creates the stack `cdkd`, or updates the `existing` one, and waits for the end.
    pub(super) async fn deploy_stack(
        &self,
        existing: Option<Installation>,
        ArtifactStorage { bucket, prefix }: &ArtifactStorage,
        InstallOptions { parameters, role, tags }: InstallOptions,
        log: &dyn Fn(&str),
    ) -> Result<Installation> {
        let driver = self.home_region_driver(CDKD_STACK_NAME).with_role(role);
        let template = TemplateSource::Url(self.object_url(bucket, &format!("{prefix}template.yaml")));
        let settings = StackSettings {
            parameters: parameters.into_iter().map(|(name, value)| (name, Some(value))).collect(),
            tags: if tags.is_empty() { None } else { Some(tags) },
            topics: Vec::new(),
        };

        let (stack_id, earlier_event_ids) = if let Some(existing) = existing {
            let earlier_event_ids = self.event_ids(&existing.stack_id).await?;
            match driver.update(template, &settings, UpdateOptions::default()).await {
                Ok(_) => (existing.stack_id, earlier_event_ids),
                Err(failure) if failure.stack_message() == StackMessage::NoUpdates => return Ok(existing),
                Err(failure) => return Err(Error::from_failure(failure, "update the stack `cdkd`")),
            }
        } else {
            let created = driver.create(template, &settings, OnFailure::Delete).await;
            let stack_id =
                created.map_err(|failure| Error::from_failure(failure, "create the stack `cdkd`"))?;
            (stack_id, BTreeSet::new())
        };

        match self.wait_for_stack(&stack_id, &earlier_event_ids, log).await? {
            Some(final_stack) if final_stack.has_last_operation_succeeded() => Ok(final_stack),
            _ => Err(self.stack_failure(&stack_id, &earlier_event_ids, "create or update").await),
        }
    }

    pub(super) async fn delete_stack(&self, installation: &Installation, log: &dyn Fn(&str)) -> Result<()> {
        log("deleting the CloudFormation stack `cdkd`");
        let earlier_event_ids = self.event_ids(&installation.stack_id).await?;
        let deleted = self.home_region_driver(&installation.stack_id).delete().await;
        deleted.map_err(|failure| Error::from_failure(failure, "delete the stack `cdkd`"))?;
        match self.wait_for_stack(&installation.stack_id, &earlier_event_ids, log).await? {
            Some(remaining_stack) if !remaining_stack.is_deleted() => {
                Err(self.stack_failure(&installation.stack_id, &earlier_event_ids, "delete").await)
            }
            _ => Ok(()),
        }
    }

    /// Like [`Client::installation`], but waits if CloudFormation is still working on the stack.
    pub(super) async fn idle_installation(&self, log: &dyn Fn(&str)) -> Result<Option<Installation>> {
        let Some(installation) = self.installation().await? else { return Ok(None) };
        if !installation.is_in_progress() {
            return Ok(Some(installation));
        }

        log("waiting for CloudFormation, which is still working on the stack `cdkd`");
        // Nothing was noted before the operation began, so all events of the stack count as progress.
        let earlier_event_ids = BTreeSet::new();
        let idle = self.wait_for_stack(&installation.stack_id, &earlier_event_ids, log).await?;
        Ok(idle.filter(|stack| !stack.is_deleted()))
    }

    pub(super) async fn continue_rollback_of_upgrade(
        &self,
        stack_id: &str,
        log: &dyn Fn(&str),
    ) -> Result<Installation> {
        log("CloudFormation is continuing the rollback of the last upgrade");
        let earlier_event_ids = self.event_ids(stack_id).await?;
        let rollback = self.home_region_driver(stack_id).continue_rollback().await;
        rollback.map_err(|failure| Error::from_failure(failure, "roll back the stack `cdkd`"))?;

        match self.wait_for_stack(stack_id, &earlier_event_ids, log).await? {
            Some(rolled_back) if rolled_back.is_complete() => Ok(rolled_back),
            _ => Err(self.stack_failure(stack_id, &earlier_event_ids, "roll back").await),
        }
    }

    /// Returns a driver for one operation on a stack, with a new client token. If the response to a request is lost,
    /// that token reveals whether CloudFormation has received the request.
    pub(crate) fn stack_driver(&self, region: &Region, stack: &str) -> StackDriver {
        StackDriver::new(&self.config, region, stack)
            .with_client_token(&format!("cdkd-{}", uuid::Uuid::new_v4()))
    }

    fn home_region_driver(&self, stack: &str) -> StackDriver {
        self.stack_driver(&self.region, stack)
    }

    /// Waits until CloudFormation has finished its work on a stack, and returns the stack whether or not that work has
    /// succeeded. A deleted stack has the status `DELETE_COMPLETE`. `None` means that CloudFormation does not know it.
    ///
    /// `log` gets the number of finished resources. The events in `earlier_event_ids` belong to previous operations,
    /// and are not counted.
    async fn wait_for_stack(
        &self,
        stack_id: &str,
        earlier_event_ids: &BTreeSet<String>,
        log: &dyn Fn(&str),
    ) -> Result<Option<Installation>> {
        let mut poll_interval = FIRST_POLL_INTERVAL;
        let mut logged_count = 0;
        loop {
            let found = self.describe_stack(stack_id).await?;
            let is_in_progress = found.as_ref().is_some_and(Installation::is_in_progress);
            if !is_in_progress {
                return Ok(found);
            }
            // Events cost a request of their own, so they are read only during a long wait.
            if poll_interval > Duration::from_secs(1) {
                let events = self.events(stack_id).await?;
                let completed_count = count_completed_resources(&events, earlier_event_ids);
                if completed_count > logged_count {
                    logged_count = completed_count;
                    log(&format!("CloudFormation has finished {}", several(completed_count, "resource")));
                }
            }
            tokio::time::sleep(poll_interval).await;
            poll_interval = (poll_interval * 3 / 2).min(LONGEST_POLL_INTERVAL);
        }
    }

    /// Returns the ids of all events so far. Callers note them before an operation, to recognize its events later.
    async fn event_ids(&self, stack_id: &str) -> Result<BTreeSet<String>> {
        let events = self.events(stack_id).await?;
        Ok(events.iter().filter_map(|event| event.event_id().map(str::to_owned)).collect())
    }

    /// Returns the events of a stack, the newest first.
    async fn events(&self, stack_id: &str) -> Result<Vec<StackEvent>> {
        let mut pages =
            self.cloudformation().describe_stack_events().stack_name(stack_id).into_paginator().send();
        let mut events = Vec::new();
        while let Some(page) = pages.next().await {
            let page =
                page.map_err(|error| Error::from_sdk(&error, "read the events of the stack `cdkd`"))?;
            events.extend(page.stack_events.unwrap_or_default());
        }
        Ok(events)
    }

    /// Returns the error for a failed operation, with the reasons from its events. `verb` names the operation in the message.
    async fn stack_failure(&self, stack_id: &str, earlier_event_ids: &BTreeSet<String>, verb: &str) -> Error {
        let mut events = self.events(stack_id).await.unwrap_or_default();
        events.retain(|event| is_new_event(event, earlier_event_ids));

        let stack = FailedOperation { region: &self.region, stack: stack_id, change_set: None };
        let operation = if verb == "delete" { StackOperation::Delete } else { StackOperation::Change };
        let reasons: Vec<String> = failure_reasons(&self.config, stack, operation, &events)
            .await
            .iter()
            .map(|reason| format!("\n  {reason}"))
            .collect();
        let message = format!("CloudFormation could not {verb} the stack `cdkd`:{}", reasons.concat());
        Error::with_code(Code::InstallationFailed, message)
            .hint("correct the cause that CloudFormation gives, and run the command again")
    }
}

/// Counts the resources that CloudFormation has finished in the current operation.
fn count_completed_resources(events: &[StackEvent], earlier_event_ids: &BTreeSet<String>) -> usize {
    let completions =
        events.iter().filter(|event| is_new_event(event, earlier_event_ids) && is_complete_event(event));
    let logical_ids: BTreeSet<&str> = completions.filter_map(StackEvent::logical_resource_id).collect();
    logical_ids.len()
}

fn is_new_event(event: &StackEvent, earlier_event_ids: &BTreeSet<String>) -> bool {
    !event.event_id().is_some_and(|id| earlier_event_ids.contains(id))
}

fn is_complete_event(event: &StackEvent) -> bool {
    event.resource_status().is_some_and(|status| status.as_str().ends_with("_COMPLETE"))
}
