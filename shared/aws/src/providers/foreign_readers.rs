//! Finds the CloudFormation stacks of the account that [read outputs](cdkd_core::references::foreign_readers) of other stacks with
//! `Fn::GetStackOutput`.
//!
//! CloudFormation has no API that lists these readers, so cdkd searches the templates in all regions. A region or a template that
//! cannot be read is reported as a *gap* in the result.
//!
//! Sources: AWS CloudFormation API Reference, `DescribeStacks` and `GetTemplate`; Amazon EC2 API Reference, `DescribeRegions`.

use std::collections::BTreeSet;
use std::time::Duration;

use aws_sdk_cloudformation::Client;
use aws_sdk_cloudformation::types::{Parameter, Stack, StackStatus, TemplateStage};
use cdkd_core::Result;
use cdkd_core::lifecycle::Pending;
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::references::foreign_readers::{ForeignRead, ForeignStack, ReaderSearch, is_denied_region};

use super::adoption::{NO_ECHO_MASK, parse_template};
use crate::clients::failure::Failure;
use crate::clients::{self, ec2};
use crate::references::cloudformation::{CloudFormation, is_missing};
use crate::system;
use crate::tasks::{UNLIMITED, concurrently};

/// How many templates of one region are read at the same time.
const TEMPLATES_AT_ONCE: usize = 4;
/// Stacks with these statuses have no resources, and their templates are not in effect.
const EMPTY_STATUSES: [StackStatus; 3] =
    [StackStatus::DeleteComplete, StackStatus::ReviewInProgress, StackStatus::RollbackComplete];

impl CloudFormation {
    /// Returns the outputs that the stacks of the account read, except for those whose ARNs are in `ignored_stack_ids`. `home_region` is
    /// searched even if the other regions cannot be listed. What cannot be read within `time_limit` is a gap, and not an error.
    pub fn search_readers<'f>(
        &'f self,
        home_region: &'f Region,
        ignored_stack_ids: &'f [String],
        time_limit: Duration,
    ) -> Pending<'f, ReaderSearch> {
        Box::pin(async move {
            let began = system::now();
            let mut search = ReaderSearch::default();
            let mut regions = BTreeSet::from([home_region.clone()]);
            match system::timeout(time_limit / 2, self.enabled_regions(home_region)).await {
                Ok(Ok(enabled)) => regions.extend(enabled),
                Ok(Err(error)) => search.gaps.push(error.message().to_owned()),
                Err(_) => search.gaps.push(
                    "cdkd could not check the stacks in other regions, because listing the regions timed \
                     out"
                    .to_owned(),
                ),
            }

            let time_left = time_limit.saturating_sub(system::since(began));
            let searches = regions.iter().map(|region| async move {
                let result =
                    system::timeout(time_left, self.search_region(region, home_region, ignored_stack_ids))
                        .await;
                result.unwrap_or_else(|_| {
                    search_with_gap(format!("cdkd ran out of time to check the stacks in {region}"))
                })
            });
            for result in concurrently(UNLIMITED, searches).await {
                search.extend(result);
            }
            search
        })
    }

    async fn enabled_regions(&self, home_region: &Region) -> Result<Vec<Region>> {
        let listed =
            ec2::describe(&self.aws.config, home_region, "DescribeRegions", &[], &["regionInfo", "item"])
                .await?;
        listed.iter().filter_map(|region| region.get("regionName")).map(|name| name.parse()).collect()
    }

    /// Searches the templates of all stacks in one region.
    async fn search_region(
        &self,
        region: &Region,
        home_region: &Region,
        ignored_stack_ids: &[String],
    ) -> ReaderSearch {
        let client = &Client::new(&clients::retrying(&self.aws.config, region));
        let listed = client.describe_stacks().into_paginator().items().send().try_collect().await;
        let stacks: Vec<Stack> = match listed.map_err(|error| Failure::from_sdk(&error)) {
            Ok(stacks) => stacks,
            // A region that a service control policy blocks counts as empty, and not as a gap.
            Err(failure) if is_denied_region(region, home_region, &failure.message) => Vec::new(),
            Err(failure) => {
                return search_with_gap(format!(
                    "cdkd could not check the stacks in {region}, because it could not list them ({})",
                    failure.code
                ));
            }
        };

        let searched_stacks = stacks.iter().filter(|stack| needs_search(stack, ignored_stack_ids));
        let template_searches = searched_stacks.map(|stack| async move {
            self.outputs_read_by(client, region, stack).await.map_err(|why| {
                let name = stack.stack_name().unwrap_or_default();
                format!("cdkd could not check the template of {name} ({region}) ({why})")
            })
        });

        let mut search = ReaderSearch::default();
        for result in concurrently(TEMPLATES_AT_ONCE, template_searches).await {
            match result {
                Ok(reads) => search.reads.extend(reads),
                Err(gap) => search.gaps.push(gap),
            }
        }
        search
    }

    /// Returns the outputs that one stack reads, or the reason for a gap.
    async fn outputs_read_by(
        &self,
        client: &Client,
        region: &Region,
        stack: &Stack,
    ) -> Result<Vec<ForeignRead>, String> {
        let request = client.get_template().set_stack_name(stack.stack_id.clone());
        let response = request.template_stage(TemplateStage::Processed).send().await;
        let text = match response.map_err(|error| Failure::from_sdk(&error)) {
            Ok(response) => response.template_body.unwrap_or_default(),
            // The stack no longer exists, so it reads nothing.
            Err(failure) if is_missing(&failure) => return Ok(Vec::new()),
            Err(failure) => return Err(failure.code),
        };
        if !ForeignStack::may_read(&text) {
            return Ok(Vec::new());
        }

        let key = RecordKey::parse(stack.stack_name().unwrap_or_default(), region.as_str());
        let reader = ForeignStack {
            account: &self.settings.account,
            key: key.map_err(|error| error.message().to_owned())?,
            // The error of the parser is dropped, because it may quote the template.
            template: parse_template(text).map_err(|_| "cdkd cannot parse it")?,
            parameters: stack.parameters().iter().filter_map(visible_parameter).collect(),
        };
        Ok(reader.reads())
    }
}

fn needs_search(stack: &Stack, ignored_stack_ids: &[String]) -> bool {
    let is_ignored = ignored_stack_ids.iter().any(|id| stack.stack_id() == Some(id));
    let is_empty = stack.stack_status().is_some_and(|status| EMPTY_STATUSES.contains(status));
    !is_ignored && !is_empty
}

fn search_with_gap(reason: String) -> ReaderSearch {
    ReaderSearch { reads: Vec::new(), gaps: vec![reason] }
}

/// Returns the name and the value of a parameter, unless CloudFormation hides the value.
fn visible_parameter(parameter: &Parameter) -> Option<(String, String)> {
    let value = parameter.resolved_value().or(parameter.parameter_value())?;
    if value == NO_ECHO_MASK {
        return None;
    }
    Some((parameter.parameter_key()?.to_owned(), value.to_owned()))
}
