//! Asks CloudFormation for the exports and outputs of the stacks that it manages, so that a stack of cdkd can import
//! from them. cdkd asks only if none of its own state records has the name (requirements E14, E33;
//! `docs/contributing/decisions/references.md#cloudformation-is-asked-last`).
//!
//! The module also has helpers that other requests to CloudFormation share.
//!
//! Source: AWS CloudFormation API Reference, `ListExports` and `DescribeStacks`.

use std::collections::BTreeMap;
use std::rc::Rc;

use aws_config::SdkConfig;
use aws_sdk_cloudformation::Client;
use aws_sdk_cloudformation::types::{Export, Stack, StackStatus};
use cdkd_core::Result;
use cdkd_core::name::{ExportName, RecordKey, Region};
use cdkd_core::template::for_cloudformation::{MAX_TEMPLATE_BODY_BYTES, in_ascii};
use cdkd_http::stacks::{StackMessage, TemplateSource};
use serde_json::Value;

use crate::clients::failure::Failure;
use crate::settings::Settings;
use crate::store::run::RunsBucket;
use crate::{Aws, clients};

/// The values of the exports of a region.
pub(crate) type Exports = BTreeMap<ExportName, String>;

/// The values of outputs by name. A value that looks like a dynamic reference is ordinary text
/// (requirement S15).
pub(crate) type OutputValues = BTreeMap<String, String>;

impl RunsBucket {
    /// Prepares a template for a request to CloudFormation. A template that is too long for `TemplateBody` is written
    /// to the runs bucket under `key`, and passed by its URL.
    pub(crate) async fn template_source(&self, key: &str, template: &Value) -> Result<TemplateSource> {
        let template = in_ascii(template);
        if template.len() <= MAX_TEMPLATE_BODY_BYTES {
            return Ok(TemplateSource::Body(template));
        }
        self.write_text(key, template).await?;
        let region = &self.settings.region;
        let bucket = &self.settings.runs_bucket;
        let url_suffix = region.partition().url_suffix;
        Ok(TemplateSource::Url(format!("https://s3.{region}.{url_suffix}/{bucket}/{key}")))
    }
}

/// The result of a lookup. A refusal, such as a missing permission, is a result and not an error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Lookup<T> {
    Known(T),
    /// CloudFormation refused the request. The text says why, in one line.
    Refused(String),
}

/// The stacks that CloudFormation manages.
#[derive(Clone)]
pub struct CloudFormation {
    pub(crate) aws: Rc<Aws>,
    pub(crate) settings: Rc<Settings>,
    pub(crate) runs: RunsBucket,
}

impl CloudFormation {
    /// Returns the exports of this account in a region, except the exports of the stacks named in `excluded_stacks`.
    /// The caller excludes cdkd's proxy stacks, which only mirror the exports in its own records.
    ///
    /// Fails only if the request may succeed later. A refusal is returned as `Lookup::Refused`.
    pub(crate) async fn exports(&self, region: &Region, excluded_stacks: &[&str]) -> Result<Lookup<Exports>> {
        list_exports(&self.aws.config, region, excluded_stacks).await
    }

    /// Returns the outputs of a stack, or `Known(None)` if CloudFormation has no such stack.
    ///
    /// Fails only if the request may succeed later. A refusal is returned as `Lookup::Refused`.
    pub(crate) async fn outputs(&self, key: &RecordKey) -> Result<Lookup<Option<OutputValues>>> {
        let client = Client::new(&clients::retrying(&self.aws.config, &key.region));
        let response = client.describe_stacks().stack_name(key.stack.as_str()).send().await;
        match response.map_err(|error| Failure::from_sdk(&error)) {
            Ok(response) => Ok(Lookup::Known(outputs(response.stacks.unwrap_or_default()))),
            Err(failure) if is_missing(&failure) => Ok(Lookup::Known(None)),
            Err(failure) => describe_refusal(failure, &format!("ask CloudFormation for the stack {key}"))
                .map(Lookup::Refused),
        }
    }
}

async fn list_exports(
    config: &SdkConfig,
    region: &Region,
    excluded_stacks: &[&str],
) -> Result<Lookup<Exports>> {
    let client = Client::new(&clients::retrying(config, region));
    // The paginator goes on while there is a token, because an empty page may not be the last one.
    match client.list_exports().into_paginator().items().send().try_collect().await {
        Ok(exports) => Ok(Lookup::Known(export_values(exports, excluded_stacks))),
        Err(error) => {
            let doing = format!("list the exports that CloudFormation has in {region}");
            describe_refusal(Failure::from_sdk(&error), &doing).map(Lookup::Refused)
        }
    }
}

/// Returns the values of exports by name, except those of the excluded stacks.
fn export_values(exports: Vec<Export>, excluded_stacks: &[&str]) -> Exports {
    let mut values = Exports::new();
    for export in exports {
        let exporting_stack = stack_name(export.exporting_stack_id().unwrap_or_default());
        if excluded_stacks.contains(&exporting_stack) {
            continue;
        }
        if let (Some(name), Some(value)) = (export.name, export.value) {
            values.insert(name.into(), value);
        }
    }
    values
}

/// Returns the name in the ARN of a stack, which ends with `:stack/{name}/{id}`.
pub fn stack_name(stack_id: &str) -> &str {
    stack_id.split('/').nth(1).unwrap_or_default()
}

/// Describes a refusal in one line.
///
/// Fails if the request was throttled or not answered, or if CloudFormation had an error of its own. The step
/// is then tried again.
fn describe_refusal(failure: Failure, doing: &str) -> Result<String> {
    if failure.throttled() || failure.unknown() {
        return Err(failure.into_error(doing));
    }
    Ok(format!("cdkd is not allowed to {doing}: {}: {}", failure.code, failure.message))
}

/// Whether a request has failed because CloudFormation has no such stack.
pub(crate) fn is_missing(failure: &Failure) -> bool {
    failure.code == "ValidationError" && failure.stack_message() == StackMessage::NoSuchStack
}

/// Returns the stack in a response to `DescribeStacks` for one name or ARN, unless it is deleted. CloudFormation still
/// describes a deleted stack if it is asked by its ARN.
pub(crate) fn existing(stacks: Vec<Stack>) -> Option<Stack> {
    stacks.into_iter().find(|stack| stack.stack_status != Some(StackStatus::DeleteComplete))
}

/// Returns the outputs in a response to `DescribeStacks`, or `None` if the stack does not exist.
fn outputs(stacks: Vec<Stack>) -> Option<OutputValues> {
    let stack = existing(stacks)?;
    let mut values = OutputValues::new();
    for output in stack.outputs.unwrap_or_default() {
        if let (Some(name), Some(value)) = (output.output_key, output.output_value) {
            values.insert(name, value);
        }
    }
    Some(values)
}

#[cfg(test)]
mod tests {
    use cdkd_core::Code;

    use super::*;
    use crate::clients::tests::scripted;

    #[tokio::test]
    async fn e14_empty_and_throttled_pages_do_not_end_the_listing_of_exports() {
        let page = |body: &str| {
            format!(
                "<ListExportsResponse><ListExportsResult>{body}</ListExportsResult></ListExportsResponse>"
            )
        };
        let empty = page("<Exports/><NextToken>a+b==</NextToken>");
        let first = page(
            "<Exports><member><Name>A&amp;B</Name><Value>x</Value></member></Exports><NextToken>c</NextToken>",
        );
        let last =
            page("<Exports><member><Name>C</Name><Value>{{resolve:ssm:/p}}</Value></member></Exports>");
        let throttled = "<ErrorResponse><Error><Code>Throttling</Code></Error></ErrorResponse>";
        let responses = [(200, &*empty), (200, &*first), (400, throttled), (200, &*last)];
        let (config, script) = scripted(responses.map(Some));
        let exports = list_exports(&config, &"eu-west-1".parse().unwrap(), &[]).await.unwrap();
        let pair = |name: &str, value: &str| (name.into(), value.to_owned());
        let expected = Exports::from([pair("A&B", "x"), pair("C", "{{resolve:ssm:/p}}")]);
        assert_eq!(exports, Lookup::Known(expected));
        let asked = script.asked.lock().unwrap();
        let tokens =
            asked.iter().map(|[.., form]| form.split_once("&NextToken=").map_or("", |(_, token)| token));
        assert_eq!(tokens.collect::<Vec<_>>(), ["", "a%2Bb%3D%3D", "c", "c"]);
    }

    #[test]
    fn outputs_of_a_stack() {
        use aws_sdk_cloudformation::types::Output;
        let stack = |status: StackStatus| Stack::builder().stack_name("S").stack_status(status);
        let output = Output::builder().output_key("K").output_value("v").build();
        let known = OutputValues::from([("K".to_owned(), "v".to_owned())]);
        let table = [
            (None, None),
            (Some(stack(StackStatus::CreateComplete).build()), Some(OutputValues::new())),
            (Some(stack(StackStatus::UpdateComplete).outputs(output.clone()).build()), Some(known)),
            (Some(stack(StackStatus::DeleteComplete).outputs(output).build()), None),
        ];
        for (stack, expected) in table {
            assert_eq!(outputs(stack.into_iter().collect()), expected);
        }
    }

    #[test]
    fn e14_a_refusal_degrades_and_throttling_does_not() {
        let failure = |status, code: &str| Failure::new(status, code, "m");
        let table = [
            (failure(403, "AccessDenied"), None),
            (failure(400, "ValidationError"), None),
            (failure(400, "Throttling"), Some(Code::Throttled)),
            (failure(503, "ServiceUnavailable"), Some(Code::ServiceUnavailable)),
        ];
        for (failure, code) in table {
            let name = failure.code.clone();
            assert_eq!(describe_refusal(failure, "ask").err().map(|error| error.code()), code, "{name}");
        }
    }
}
