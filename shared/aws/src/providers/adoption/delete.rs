//! The last step of an adoption: once cdkd has recorded the resources, CloudFormation gives them up.
//!
//! Normally the stack is deleted, and retains all resources. If something has to stay in CloudFormation, the stack is instead reduced
//! to a *proxy stack* with only that: outputs that other stacks use, resources that cdkd cannot adopt, or just the stack's id.

use std::collections::BTreeSet;

use aws_sdk_cloudformation::Client;
use aws_sdk_cloudformation::types::Stack;
use cdkd_core::assembly::stack_policy;
use cdkd_core::name::{ExportName, RecordKey, Region};
use cdkd_core::protocol::stack_status::is_busy;
use cdkd_core::references::proxy::{Proxy, is_proxy};
use cdkd_core::references::scan::Consumer;
use cdkd_core::references::unadopted::UnadoptedResources;
use cdkd_core::run::Run;
use cdkd_core::state::Record;
use cdkd_core::template::for_cloudformation::is_retained;
use cdkd_core::{Code, Error, Result};
use cdkd_http::stacks::{StackSettings, UpdateOptions};
use serde_json::Value;

use super::{StackProgress, describe, managed_again_error, proxy_with_outputs, read_template, status};
use crate::references::cloudformation::CloudFormation;

impl CloudFormation {
    /// Takes the next step in deleting a stack whose resources and nested stacks are retained, or in reducing it to a proxy stack.
    ///
    /// The function `adopt` calls this for a top-level stack and then for each of its nested stacks, and repeats it
    /// until the result is `Done`. Each call reads from CloudFormation how far the stack is.
    ///
    /// - `record` combines cdkd's state records of the top-level stack and its nested stacks.
    /// - `kept_outputs` are the names of the outputs that other stacks use, and that must stay in CloudFormation.
    /// - `updated_stack_ids` collects the stacks that this invocation has tried to reduce, so that a failed update is
    ///   not repeated.
    ///
    /// # Errors
    /// Fails with `CannotAdopt` if CloudFormation would delete resources, or cannot delete or reduce the stack. It also
    /// fails if somebody has removed the stack from cdkd's state, because nothing would then manage the resources.
    pub async fn delete_retaining_stack(
        &self,
        run: &Run,
        region: &Region,
        stack_id: &str,
        record: Option<&Record>,
        kept_outputs: &[String],
        updated_stack_ids: &mut BTreeSet<String>,
    ) -> Result<StackProgress> {
        let client = self.client(region);
        // If CloudFormation no longer has the stack, its delete has ended.
        let Some(stack) = describe(&client, stack_id).await? else { return Ok(StackProgress::Done) };
        let status = status(&stack);
        if is_busy(status) {
            return Ok(StackProgress::UnderWay);
        }
        if status == "DELETE_FAILED" {
            return Err(delete_failed_error(stack_id));
        }

        let template = read_template(&client, stack_id).await?;
        // An earlier call has reduced the stack already.
        if is_proxy(&template) {
            return Ok(StackProgress::Done);
        }
        // The first step of the adoption has made the stack retain everything. If it no longer does, somebody has
        // updated it since, and a delete would destroy resources.
        if !is_retained(&template) {
            return Err(managed_again_error(&stack));
        }
        let Some(record) = record.filter(|record| record.was_deployed()) else {
            return Err(record_removed_error(stack_id));
        };
        // The resources that cdkd cannot adopt stay in the CloudFormation stack.
        let unadopted =
            UnadoptedResources::after_adoption(stack.stack_name().unwrap_or_default(), &template, record)?;

        if stack.enable_termination_protection().unwrap_or_default() {
            let response = self.driver(region, stack_id).set_termination_protection(false).await;
            response.map_err(|failure| {
                failure.into_error(&format!("disable the termination protection of `{stack_id}`"))
            })?;
        }

        let key = RecordKey::new(stack.stack_name().unwrap_or_default().parse()?, region.clone());
        // The record can ask to preserve `AWS::StackId`. The stack with that id then stays, even if it has no outputs.
        let keeps_id =
            record.proxy_keeps_id() && record.deploy().is_some_and(|deploy| deploy.stack_id == stack_id);
        let mut proxy = Proxy { keeps_id, ..proxy_with_outputs(&stack, kept_outputs) };

        // Another CloudFormation stack may still import an export that the proxy stack does not keep. CloudFormation
        // then accepts the delete, but does nothing (<https://github.com/aws/aws-cdk/issues/604>).
        let consumers = self.existing_importers(&client, &key, exports_not_kept(&stack, &proxy)).await?;
        if !consumers.is_empty() {
            // The text is a fragment for a message, such as "Api, Web from `Data`".
            let consumer_names = Vec::from_iter(consumers).join(", ");
            return Ok(StackProgress::Imported(format!("{consumer_names} from `{}`", key.stack)));
        }

        // Something has to stay in CloudFormation, so the stack is reduced instead of deleted.
        if !proxy.is_empty() || !unadopted.is_empty() {
            // A stack that was reduced successfully has returned `Done` above. So a second try means that the update
            // has failed.
            let is_first_try = updated_stack_ids.insert(stack_id.to_owned());
            if !is_first_try {
                return Err(reduction_failed_error(&key, status));
            }

            // The first step of the adoption has written literal values for the kept exports into the template. They
            // replace the values from `DescribeStacks`, which are not exact for characters outside ASCII.
            for (name, literal) in Proxy::from_template(&template).outputs {
                proxy.outputs.entry(name).and_modify(|output| output.value = literal.value);
            }
            let proxy_template = unadopted.add_to(proxy.template(&self.settings.prefix));
            return self.reduce_to_proxy(run, &key, &proxy_template).await;
        }

        let response = self.driver(region, stack_id).delete().await;
        response.map_err(|failure| failure.into_error(&format!("delete the stack `{stack_id}`")))?;
        Ok(StackProgress::UnderWay)
    }

    /// Returns the names of the CloudFormation stacks that import any of these exports.
    async fn existing_importers(
        &self,
        client: &Client,
        producer: &RecordKey,
        exports: Vec<ExportName>,
    ) -> Result<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        for Consumer { key, .. } in self.importers(producer, exports).await?.consumers {
            // `ListImports` may still name a stack that was just deleted.
            if describe(client, key.stack.as_str()).await?.is_some() {
                names.insert(key.stack.to_string());
            }
        }
        Ok(names)
    }

    /// Begins the update that reduces a stack to a proxy stack. The adopted resources leave the template, and stay
    /// in AWS because their `DeletionPolicy` is `Retain`.
    async fn reduce_to_proxy(&self, run: &Run, key: &RecordKey, template: &Value) -> Result<StackProgress> {
        let source = self.runs.template_source(&run.stack_document_key(key, "proxy.json"), template).await?;
        // The first step of the adoption has set a stack policy that denies all updates. This update overrides that
        // policy, and leaves a policy that allows later updates of the proxy stack.
        let options = UpdateOptions {
            policy_during_update: Some(stack_policy::NO_REPLACEMENT),
            policy: Some(stack_policy::ALLOW_ALL),
            removes_rollback_triggers: true,
            ..UpdateOptions::default()
        };

        let response = self
            .driver(&key.region, key.stack.as_str())
            .update(source, &StackSettings::default(), options)
            .await;
        response.map_err(|failure| {
            failure.into_error(&format!("remove the adopted resources from the CloudFormation stack {key}"))
        })?;
        Ok(StackProgress::UnderWay)
    }
}

/// Returns the exports that CloudFormation loses when `stack` is reduced to `proxy`.
fn exports_not_kept(stack: &Stack, proxy: &Proxy) -> Vec<ExportName> {
    let mut removed = Vec::new();
    for output in stack.outputs() {
        let is_kept = proxy.outputs.contains_key(output.output_key().unwrap_or_default());
        if !is_kept && let Some(export) = output.export_name() {
            removed.push(ExportName::from(export));
        }
    }
    removed
}

fn delete_failed_error(stack_id: &str) -> Error {
    let message =
        format!("cdkd has adopted the resources, but CloudFormation could not delete the stack `{stack_id}`");
    Error::new(Code::CannotAdopt, message)
        .hint("delete the stack in the CloudFormation console, and choose to retain all remaining resources")
}

fn record_removed_error(stack_id: &str) -> Error {
    let message = format!(
        "the state of `{stack_id}` was removed from cdkd during its adoption, so the adoption has \
         stopped. The resources are still in the CloudFormation stack"
    );
    Error::new(Code::CannotAdopt, message).hint("start the adoption again")
}

fn reduction_failed_error(key: &RecordKey, status: &str) -> Error {
    let message = format!(
        "cdkd has adopted the resources of {key}, but the adoption is unfinished: the \
         update that removes them from the old CloudFormation stack did not succeed. That \
         stack is {status}"
    );
    let hint =
        "correct the cause that the stack's events in CloudFormation show, and start the adoption again";
    Error::new(Code::CannotAdopt, message).hint(hint)
}
