//! Finds the CloudFormation stacks that import the exports of a stack. Start with `CloudFormation::importers`.

use aws_sdk_cloudformation::Client;
use cdkd_core::Result;
use cdkd_core::lifecycle::Pending;
use cdkd_core::name::{ExportName, RecordKey, Region};
use cdkd_core::references::scan::{Consumer, Scan};

use super::{IN_FLIGHT, sdk_error};
use crate::clients::failure::Failure;
use crate::references::cloudformation::CloudFormation;
use crate::tasks::try_concurrently;

impl CloudFormation {
    /// Returns the CloudFormation stacks that import any of these exports of a stack.
    ///
    /// # Errors
    /// Fails if a request to CloudFormation fails.
    pub fn importers<'f>(
        &'f self,
        producer: &'f RecordKey,
        exports: Vec<ExportName>,
    ) -> Pending<'f, Result<Scan>> {
        Box::pin(async move {
            if exports.is_empty() {
                return Ok(Scan::default());
            }

            let client = &self.client(&producer.region);
            let importer_queries =
                exports.into_iter().map(|export| list_importers(client, &producer.region, export));
            let importers_per_export = try_concurrently(IN_FLIGHT, importer_queries).await?;
            let mut consumers = importers_per_export.concat();
            consumers.sort();
            Ok(Scan { consumers, ..Scan::default() })
        })
    }
}

/// Returns the CloudFormation stacks that import one export.
async fn list_importers(client: &Client, region: &Region, export: ExportName) -> Result<Vec<Consumer>> {
    let imports = client.list_imports().export_name(&export).into_paginator().items().send();
    let names: Vec<String> = match imports.try_collect().await {
        Ok(names) => names,
        // CloudFormation answers with an error if no stack imports the export.
        Err(error) if Failure::from_sdk(&error).message.contains("not imported") => Vec::new(),
        Err(error) => return Err(sdk_error(&error, &format!("list the imports of `{export}`"))),
    };

    let mut importers = Vec::new();
    for name in names {
        let key = RecordKey::new(name.parse()?, region.clone());
        importers.push(Consumer { key, export: export.clone() });
    }
    Ok(importers)
}
