//! Finds the stacks of CloudFormation that use asset storage of cdkd, as they do after `cdkdctl release`.
//!
//! Source: AWS CloudFormation API Reference, `DescribeStacks` and `GetTemplate`.

use std::collections::{BTreeMap, BTreeSet};

use aws_sdk_cloudformation::Client;
use aws_sdk_cloudformation::types::Stack;
use cdkd_core::Result;
use cdkd_core::assets::table::Storage;
use cdkd_core::garbage::hashes::{ShortHash, hashes_in};
use cdkd_core::name::Region;

use crate::clients::{self, failure::Failure};
use crate::references::cloudformation::{CloudFormation, is_missing};
use crate::tasks::try_concurrently;

/// How many templates are read at the same time.
const IN_FLIGHT: usize = 4;

impl CloudFormation {
    /// Returns the stacks whose templates or parameters name the storage, each with the hashes in them.
    ///
    /// Fails if CloudFormation does not tell, because any stack may be a user then.
    pub async fn users_of(
        &self,
        region: &Region,
        storage: &Storage,
    ) -> Result<BTreeMap<String, BTreeSet<ShortHash>>> {
        let client = &Client::new(&clients::retrying(&self.aws.config, region));
        let doing = &format!("find the CloudFormation stacks in {region} that use assets");
        let stacks = client.describe_stacks().into_paginator().items().send().try_collect().await;
        let stacks = stacks.map_err(|error| Failure::from_sdk(&error).into_error(doing))?;
        let read = |stack: Stack| async move {
            let found = client.get_template().set_stack_name(stack.stack_id.clone()).send().await;
            let mut text = match found.map_err(|error| Failure::from_sdk(&error)) {
                Ok(found) => found.template_body.unwrap_or_default(),
                Err(failure) if is_missing(&failure) => return Ok(None),
                Err(failure) => return Err(failure.into_error(doing)),
            };
            text.extend(
                stack
                    .parameters()
                    .iter()
                    .filter_map(|parameter| parameter.parameter_value())
                    .flat_map(|value| [" ", value]),
            );
            let uses = text.contains(&storage.bucket) || text.contains(&storage.repository);
            Ok(if uses { stack.stack_name.map(|name| (name, hashes_in(text.as_bytes()))) } else { None })
        };
        Ok(try_concurrently(IN_FLIGHT, stacks.into_iter().map(read)).await?.into_iter().flatten().collect())
    }
}
