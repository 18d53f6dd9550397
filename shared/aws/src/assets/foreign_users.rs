//! Finds the CloudFormation stacks that use assets in cdkd's bucket or repository.
//!
//! A stack that `cdkdctl release` has handed back to CloudFormation still refers to these assets, although cdkd has no record of it.
//! They must not be deleted, so `collect-garbage` asks here, and so does `bootstrap` before it destroys the storage.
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
    /// Returns the names of the stacks whose templates or parameters mention the storage, each with the asset hashes in them.
    ///
    /// Fails if a request to CloudFormation fails, because any stack could then be using the storage.
    pub async fn users_of(
        &self,
        region: &Region,
        storage: &Storage,
    ) -> Result<BTreeMap<String, BTreeSet<ShortHash>>> {
        let client = &Client::new(&clients::retrying(&self.aws.config, region));
        let doing = &format!("find the CloudFormation stacks in {region} that use assets");
        let stacks = client.describe_stacks().into_paginator().items().send().try_collect().await;
        let stacks = stacks.map_err(|error| Failure::from_sdk(&error).into_error(doing))?;

        let reads = stacks.into_iter().map(|stack| read_asset_use(client, stack, storage, doing));
        let users = try_concurrently(IN_FLIGHT, reads).await?;
        Ok(users.into_iter().flatten().collect())
    }
}

/// Returns the name of the stack and the asset hashes in its template and parameters. Returns `None` if the stack does not mention the
/// storage, or has been deleted since the listing. `doing` completes the message "could not …".
async fn read_asset_use(
    client: &Client,
    stack: Stack,
    storage: &Storage,
    doing: &str,
) -> Result<Option<(String, BTreeSet<ShortHash>)>> {
    let response = client.get_template().set_stack_name(stack.stack_id.clone()).send().await;
    let mut text = match response.map_err(|error| Failure::from_sdk(&error)) {
        Ok(response) => response.template_body.unwrap_or_default(),
        Err(failure) if is_missing(&failure) => return Ok(None),
        Err(failure) => return Err(failure.into_error(doing)),
    };
    for value in stack.parameters().iter().filter_map(|parameter| parameter.parameter_value()) {
        text.push(' ');
        text.push_str(value);
    }

    // A stack may have hashes of assets elsewhere, such as in the storage of `cdk bootstrap`. So it counts only if it
    // also names cdkd's bucket or repository.
    let uses_storage = text.contains(&storage.bucket) || text.contains(&storage.repository);
    if !uses_storage {
        return Ok(None);
    }
    Ok(stack.stack_name.map(|name| (name, hashes_in(text.as_bytes()))))
}
