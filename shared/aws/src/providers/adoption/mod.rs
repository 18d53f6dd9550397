//! The CloudFormation requests of an *adoption*, in which cdkd takes over the resources of a CloudFormation stack.
//!
//! This file reads the stack with its nested stacks. The function `adopt` then uses the other files in this order:
//! `check` finds obstacles, `retain` sets `DeletionPolicy: Retain` on all resources (with the help of `update`), and
//! `delete` finally deletes the stack. A stack that others still depend on is instead reduced to a *proxy stack*, which
//! keeps only its exports and the resources that cdkd cannot adopt. Later runs change those through `unadopted`.
//!
//! Deploys and destroys use this file too. `has_resources` and `owner` find what CloudFormation manages, and
//! `importers` finds the CloudFormation stacks that import an export.
//!
//! Source: AWS CloudFormation API Reference.

mod check;
mod delete;
mod retain;
pub mod unadopted;
mod update;

use std::collections::BTreeMap;

use aws_sdk_cloudformation::Client;
use aws_sdk_cloudformation::types::{
    Parameter, RollbackConfiguration, Stack, StackResource, StackResourceSummary, StackStatus, TemplateStage,
};
use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use aws_smithy_runtime_api::client::result::SdkError;
use aws_smithy_types::error::metadata::ProvideErrorMetadata;
use cdkd_core::assembly::description::StackDescription;
use cdkd_core::assembly::stack_policy;
use cdkd_core::input::triggers::RollbackTriggers;
use cdkd_core::json::to_utf8;
use cdkd_core::lifecycle::Pending;
use cdkd_core::name::{ExportName, PhysicalId, RecordKey, Region, ResourceType};
use cdkd_core::references::proxy::{Proxy, ProxyOutput, is_proxy};
use cdkd_core::references::scan::{Consumer, Scan};
use cdkd_core::resource_types::facts;
use cdkd_core::schema::secret_identifier::concealed;
use cdkd_core::state::tree::NESTED;
use cdkd_core::template::cloudformation_only::APPLICATION;
use cdkd_core::template::for_cloudformation::{StackProtection, is_being_adopted, macros, pins, probes};
use cdkd_core::template::syntax::yaml;
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, Error, NextCommand, Result};
use cdkd_http::stacks::StackDriver;
use futures::future::LocalBoxFuture;
use serde_json::{Map, Value, json};

pub use self::retain::Retention;
use crate::clients::failure::Failure;
use crate::clients::{self, ec2};
use crate::references::cloudformation::{CloudFormation, existing, is_missing};
use crate::system::from_sdk;
use crate::tasks::{UNLIMITED, try_concurrently};

/// How many requests are under way at once.
const IN_FLIGHT: usize = 8;
/// What CloudFormation shows instead of the value of a `NoEcho` parameter.
pub(super) const NO_ECHO_MASK: &str = "****";

impl CloudFormation {
    fn client(&self, region: &Region) -> Client {
        Client::new(&clients::retrying(&self.aws.config, region))
    }

    fn driver(&self, region: &Region, stack: &str) -> StackDriver {
        StackDriver::new(&clients::retrying(&self.aws.config, region), region, stack)
    }

    async fn set_policy(&self, region: &Region, stack_id: &str, policy: &str) -> Result<()> {
        let response = self.driver(region, stack_id).set_policy(policy).await;
        response.map_err(|failure| failure.into_error(&format!("set the stack policy of `{stack_id}`")))
    }

    /// Describes a stack with its nested stacks, or returns `None` if there is none of this name.
    ///
    /// # Errors
    /// Fails with `CannotAdopt` if an operation on the stack is under way or has failed.
    pub async fn describe_for_adoption(
        &self,
        region: &Region,
        name: &str,
    ) -> Result<Option<StackDescription>> {
        let client = self.client(region);
        let Some(stack) = describe(&client, name).await? else { return Ok(None) };
        let status = status(&stack);
        if let Some(hint) = hint_for_unusable_status(status) {
            let message = format!("the CloudFormation stack `{name}` cannot be adopted while it is {status}");
            return Err(Error::new(Code::CannotAdopt, message).hint(hint));
        }

        let mut description = describe_tree(client, stack).await?;
        self.complete_physical_ids(region, &mut description).await?;
        Ok(Some(description))
    }

    /// Returns the ARN of the stack of this name, unless there is none.
    ///
    /// # Errors
    /// Fails if the request to CloudFormation fails.
    pub async fn stack_id(&self, region: &Region, name: &str) -> Result<Option<String>> {
        Ok(describe(&self.client(region), name).await?.and_then(|stack| stack.stack_id))
    }

    /// Whether a CloudFormation stack of this name exists and has resources. A proxy stack is not counted, but a stack
    /// whose template cannot be parsed is.
    ///
    /// # Errors
    /// Fails if a request to CloudFormation fails.
    pub async fn has_resources(&self, region: &Region, name: &str) -> Result<bool> {
        let client = self.client(region);
        let status = describe(&client, name).await?.and_then(|stack| stack.stack_status);
        // A stack with one of these statuses has only a change set, or its create has been rolled back.
        let empty_statuses = [StackStatus::ReviewInProgress, StackStatus::RollbackComplete];
        let is_missing_or_empty = status.is_none_or(|status| empty_statuses.contains(&status));
        if is_missing_or_empty {
            return Ok(false);
        }

        let template = parse_template(template_text(&client, name, TemplateStage::Original).await?);
        let is_proxy_stack = template.is_ok_and(|template| is_proxy(&template));
        Ok(!is_proxy_stack)
    }

    /// Whether an adoption has begun to change a stack.
    ///
    /// # Errors
    /// Fails if the request to CloudFormation fails.
    pub async fn is_being_adopted(&self, key: &RecordKey) -> Result<bool> {
        let text =
            template_text(&self.client(&key.region), key.stack.as_str(), TemplateStage::Original).await?;
        Ok(parse_template(text).is_ok_and(|template| is_being_adopted(&template)))
    }

    /// Converts CloudFormation's physical ids to Cloud Control identifiers where that takes a request to EC2:
    ///
    /// - CloudFormation knows an Elastic IP address by `{ip}`, and Cloud Control needs `{ip}|{allocation id}`.
    /// - CloudFormation knows a security group in the default VPC by its name, and Cloud Control needs `sg-…`.
    async fn complete_physical_ids(&self, region: &Region, description: &mut StackDescription) -> Result<()> {
        // The first visit changes nothing. It only finds out whether the requests to EC2 are needed.
        let mut has_incomplete_ids = false;
        visit_incomplete_ids(description, &mut |_| has_incomplete_ids = true);
        if !has_incomplete_ids {
            return Ok(());
        }

        let mut complete_ids = self.elastic_ip_identifiers(region).await?;
        complete_ids.extend(self.default_vpc_security_group_ids(region).await?);
        visit_incomplete_ids(description, &mut |id| {
            if let Some(complete) = complete_ids.get(id) {
                id.clone_from(complete);
            }
        });
        Ok(())
    }

    /// Returns the Cloud Control identifiers of a region's Elastic IP addresses, by their IP addresses.
    async fn elastic_ip_identifiers(&self, region: &Region) -> Result<BTreeMap<String, String>> {
        let path = ["addressesSet", "item"];
        let mut identifiers = BTreeMap::new();
        for address in ec2::describe(&self.aws.config, region, "DescribeAddresses", &[], &path).await? {
            if let (Some(ip), Some(allocation)) = (address.get("publicIp"), address.get("allocationId")) {
                identifiers.insert(ip.clone(), format!("{ip}|{allocation}"));
            }
        }
        Ok(identifiers)
    }

    /// Returns the ids of the security groups in a region's default VPC, by their names.
    async fn default_vpc_security_group_ids(&self, region: &Region) -> Result<BTreeMap<String, String>> {
        let config = &self.aws.config;
        let only_default = ec2_filter("is-default", "true");
        let vpcs = ec2::describe(config, region, "DescribeVpcs", &only_default, &["vpcSet", "item"]).await?;
        let default_vpcs =
            vpcs.iter().filter(|vpc| vpc.get("isDefault").is_some_and(|value| value == "true"));

        let mut ids = BTreeMap::new();
        for vpc_id in default_vpcs.filter_map(|vpc| vpc.get("vpcId")) {
            let in_vpc = ec2_filter("vpc-id", vpc_id);
            let path = ["securityGroupInfo", "item"];
            for group in ec2::describe(config, region, "DescribeSecurityGroups", &in_vpc, &path).await? {
                if let (Some(name), Some(id)) = (group.get("groupName"), group.get("groupId")) {
                    ids.insert(name.clone(), id.clone());
                }
            }
        }
        Ok(ids)
    }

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

    /// Returns the name of the CloudFormation stack to which a resource belongs, if there is one.
    ///
    /// # Errors
    /// Fails if the request to CloudFormation fails.
    pub async fn owner(
        &self,
        region: &Region,
        type_name: &ResourceType,
        physical_id: &PhysicalId,
    ) -> Result<Option<String>> {
        let client = self.client(region);
        match client.describe_stack_resources().physical_resource_id(physical_id).send().await {
            Ok(response) => {
                let mut resources = response.stack_resources.unwrap_or_default().into_iter();
                // Resources of other types may have the same name.
                let is_this_resource = |resource: &StackResource| {
                    resource.physical_resource_id() == Some(physical_id)
                        && resource.resource_type() == Some(type_name)
                };
                Ok(resources.find(is_this_resource).and_then(|resource| resource.stack_name))
            }
            Err(error) if is_missing(&Failure::from_sdk(&error)) => Ok(None),
            Err(error) => {
                Err(sdk_error(&error, &format!("ask CloudFormation which stack owns `{physical_id}`")))
            }
        }
    }
}

/// Returns the parameters of an EC2 request that filter its results by one field.
fn ec2_filter<'f>(name: &'f str, value: &'f str) -> [(String, &'f str); 2] {
    [("Filter.1.Name".to_owned(), name), ("Filter.1.Value.1".to_owned(), value)]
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

/// Returns a proxy stack that has the outputs of `stack` with these names.
fn proxy_with_outputs(stack: &Stack, names: &[String]) -> Proxy {
    let mut proxy = Proxy::default();
    for output in stack.outputs() {
        if let (Some(name), Some(value)) = (&output.output_key, &output.output_value)
            && names.contains(name)
        {
            let export = output.export_name().map(ExportName::from);
            proxy.outputs.insert(name.clone(), ProxyOutput { value: value.clone(), export });
        }
    }
    proxy
}

/// Returns a hint if a stack with this status cannot be adopted.
fn hint_for_unusable_status(status: &str) -> Option<&'static str> {
    match status {
        "ROLLBACK_COMPLETE" => {
            Some("the stack has no resources to adopt: delete it in CloudFormation, and deploy it with cdkd")
        }
        _ if status.ends_with("_COMPLETE") => None,
        _ if status.ends_with("_IN_PROGRESS") => {
            Some("wait until CloudFormation has finished, and start the adoption again")
        }
        "DELETE_FAILED" => Some(
            "somebody began to delete the stack, so finish that instead: delete it again in \
             CloudFormation, and retain the resources that CloudFormation cannot delete",
        ),
        _ => Some("repeat the update with `cdk deploy`, and start the adoption again when it has succeeded"),
    }
}

/// Returns the error for a stack that somebody has updated with CloudFormation after an interrupted adoption.
fn managed_again_error(stack: &Stack) -> Error {
    let name = stack.stack_name().unwrap_or_default();
    let message = format!(
        "`{name}` was updated in CloudFormation after an interrupted adoption. CloudFormation manages its resources again, \
            but they are still in cdkd's state"
    );
    let region = stack.stack_id().and_then(|arn| arn.split(':').nth(3));
    let remove_from_state = NextCommand::destroy_named([name], region).retaining_all();
    Error::new(Code::CannotAdopt, message).hint(format!(
        "remove them from cdkd's state with {remove_from_state}, which deletes nothing in AWS. Then adopt the stack again"
    ))
}

/// Visits the physical ids, in a stack and its nested stacks, that need a request to EC2 to become Cloud Control identifiers.
fn visit_incomplete_ids(stack: &mut StackDescription, visit: &mut dyn FnMut(&mut String)) {
    for (logical_id, physical_id) in &mut stack.resources {
        let type_name = stack.template["Resources"][logical_id.as_str()]["Type"].as_str();
        let migration = &facts(type_name.unwrap_or_default()).migration;
        if migration.needs_lookup.is_some_and(|needs_lookup| needs_lookup(physical_id)) {
            let mut id_text = physical_id.to_string();
            visit(&mut id_text);
            *physical_id = id_text.into();
        }
    }
    stack.nested.values_mut().for_each(|child| visit_incomplete_ids(child, visit));
}

/// The progress of an adoption step in one stack.
#[derive(Debug)]
pub enum StackProgress {
    Done,
    /// CloudFormation is working on the stack, so the caller has to repeat the step later.
    UnderWay,
    /// Other CloudFormation stacks import from this stack, and have to be deleted first. The text names the consumers
    /// and this stack, such as "Api, Web from `Network`".
    Imported(String),
}

fn rollback_triggers_of(configuration: &RollbackConfiguration) -> Option<RollbackTriggers> {
    let alarm_arns =
        configuration.rollback_triggers().iter().filter_map(|trigger| trigger.arn.clone()).collect();
    let minutes = configuration.monitoring_time_in_minutes().unwrap_or_default();
    RollbackTriggers { alarm_arns, monitoring_time_minutes: minutes.unsigned_abs() }.if_any_alarm()
}

/// Reads the template and the resources of a stack, and its nested stacks.
///
/// An interrupted adoption may have added parameters that keep values from Parameter Store ([pins]), and outputs and a
/// temporary secret through which cdkd reads attributes ([probes]). The `parameters`, `outputs` and `resources` of the
/// description leave out these additions. Its `template` still has them.
fn describe_tree(client: Client, stack: Stack) -> LocalBoxFuture<'static, Result<StackDescription>> {
    Box::pin(async move {
        let stack_id = stack.stack_id().unwrap_or_default().to_owned();
        let template = read_template(&client, &stack_id).await?;
        let resource_summaries = list_resources(&client, &stack_id, &template).await?;
        // An interrupted adoption may have changed the stack policy and the termination protection. It has then saved
        // the user's settings in the template.
        let policy = stack_policy::set_by_owner(&read_policy(&client, &stack_id).await?, &template);
        let termination_protection = stack.enable_termination_protection().unwrap_or_default()
            || StackProtection::from_template(&template).termination_protection;

        // The deployed values of the parameters that come from Parameter Store, by their names in Parameter Store.
        // The `ParameterValue` of such a parameter is that name, such as `/images/latest`.
        let fetched = ssm_parameter_values(&stack, &template)
            .filter_map(|(parameter, value)| Some((parameter.parameter_value.clone()?, value)))
            .collect();

        let nested_descriptions = nested_stacks(&resource_summaries).map(|(logical_id, nested_stack_id)| {
            describe_nested(client.clone(), logical_id, nested_stack_id)
        });
        let nested = try_concurrently(UNLIMITED, nested_descriptions).await?.into_iter().collect();

        let output_names = stack.outputs().iter().filter_map(|output| output.output_key.clone());
        Ok(StackDescription {
            template,
            parameters: visible_parameters(&stack),
            hidden_parameters: hidden_parameter_names(&stack),
            tags: tag_values(&stack),
            termination_protection,
            policy,
            fetched,
            notification_arns: stack.notification_arns().to_vec(),
            role: stack.role_arn.clone(),
            outputs: output_names.filter(|name| !probes::is_probe_output(name)).collect(),
            exports: output_names_by_export(&stack),
            rollback_triggers: stack.rollback_configuration().and_then(rollback_triggers_of),
            nested,
            resources: resource_summaries.iter().filter_map(logical_and_physical_id).collect(),
            last_update: updated_at(&stack),
            stack_id,
        })
    })
}

/// Returns the description of a nested stack, together with its logical id.
async fn describe_nested(
    client: Client,
    logical_id: &str,
    nested_stack_id: &str,
) -> Result<(String, StackDescription)> {
    let Some(stack) = describe(&client, nested_stack_id).await? else {
        let message = format!("the nested stack `{nested_stack_id}` does not exist any more");
        return Err(Error::new(Code::CannotAdopt, message)
            .hint("remove the nested stack from the app, run `cdk deploy`, and start the adoption again"));
    };
    Ok((logical_id.to_owned(), describe_tree(client, stack).await?))
}

/// Returns the values of the app's parameters. It leaves out `NoEcho` parameters, and those that an adoption has added
/// (`pins`).
fn visible_parameters(stack: &Stack) -> Map<String, Value> {
    let mut values = Map::new();
    for parameter in stack.parameters() {
        let (Some(name), Some(value)) = (parameter.parameter_key(), parameter.parameter_value()) else {
            continue;
        };
        if value != NO_ECHO_MASK && !pins::is_pin(name) {
            values.insert(name.to_owned(), json!(value));
        }
    }
    values
}

/// Returns the names of the `NoEcho` parameters, whose values CloudFormation hides.
fn hidden_parameter_names(stack: &Stack) -> Vec<String> {
    let hidden =
        stack.parameters().iter().filter(|parameter| parameter.parameter_value() == Some(NO_ECHO_MASK));
    hidden.filter_map(|parameter| parameter.parameter_key.clone()).collect()
}

fn tag_values(stack: &Stack) -> Map<String, Value> {
    stack.tags().iter().filter_map(|tag| Some((tag.key()?.to_owned(), json!(tag.value()?)))).collect()
}

fn output_names_by_export(stack: &Stack) -> BTreeMap<String, String> {
    let mut output_names = BTreeMap::new();
    for output in stack.outputs() {
        if let (Some(export), Some(name)) = (&output.export_name, &output.output_key) {
            output_names.insert(export.clone(), name.clone());
        }
    }
    output_names
}

/// Returns the ids of a resource, or `None` for the temporary secret that an adoption has added. A credential in the
/// physical id is concealed.
fn logical_and_physical_id(resource: &StackResourceSummary) -> Option<(String, PhysicalId)> {
    let logical_id = resource.logical_resource_id()?;
    if logical_id == probes::SECRET_LOGICAL_ID {
        return None;
    }
    let physical_id = concealed(resource.resource_type()?, resource.physical_resource_id()?);
    Some((logical_id.to_owned(), physical_id.into()))
}

/// Returns the stack policy, or an empty string if there is none.
async fn read_policy(client: &Client, stack_id: &str) -> Result<String> {
    let response = client.get_stack_policy().stack_name(stack_id).send().await;
    let response =
        response.map_err(|error| sdk_error(&error, &format!("read the stack policy of `{stack_id}`")))?;
    Ok(response.stack_policy_body.unwrap_or_default())
}

/// Returns the parameters of a stack that come from Parameter Store, each with the value that was deployed. Only
/// such parameters have a `ResolvedValue`.
///
/// If an adoption has pinned a parameter, the resources use the value of the pin. `ResolvedValue` may be newer by then,
/// because CloudFormation reads Parameter Store again in each update.
fn ssm_parameter_values<'s>(
    stack: &'s Stack,
    template: &'s Value,
) -> impl Iterator<Item = (&'s Parameter, String)> {
    stack.parameters().iter().filter_map(|parameter| {
        let value = pins::value(template, parameter.parameter_key()?).or(parameter.resolved_value())?;
        Some((parameter, value.to_owned()))
    })
}

/// Returns when a stack was last updated, or the default timestamp if it has never been updated.
fn updated_at(stack: &Stack) -> Timestamp {
    stack.last_updated_time().and_then(|time| from_sdk(*time)).unwrap_or_default()
}

fn status(stack: &Stack) -> &str {
    stack.stack_status().map_or("", StackStatus::as_str)
}

/// Lists the existing resources of a stack. `template` is the result of [`read_template`]. The list leaves out the
/// nested stacks that macros have made, which that template does not have either.
async fn list_resources(
    client: &Client,
    stack_id: &str,
    template: &Value,
) -> Result<Vec<StackResourceSummary>> {
    let pages = client.list_stack_resources().stack_name(stack_id).into_paginator().items().send();
    let listed: Result<Vec<StackResourceSummary>, _> = pages.try_collect().await;
    let mut listed =
        listed.map_err(|error| sdk_error(&error, &format!("list the resources of `{stack_id}`")))?;

    let declared_type = |summary: &StackResourceSummary| {
        &template["Resources"][summary.logical_resource_id().unwrap_or_default()]["Type"]
    };
    // CloudFormation may also list what it has deleted.
    listed.retain(|summary| {
        summary.resource_status().is_none_or(|status| !status.as_str().starts_with("DELETE_"))
    });
    listed.retain(|summary| {
        let is_made_by_macro = summary.resource_type() == Some(NESTED) && declared_type(summary).is_null();
        !is_made_by_macro
    });

    // The SAM transform turns an `AWS::Serverless::Application` into a nested stack. The resource gets its declared
    // type back, so that `nested_stacks` does not return it.
    for resource in &mut listed {
        if declared_type(resource) == APPLICATION {
            resource.resource_type = Some(APPLICATION.to_owned());
        }
    }
    Ok(listed)
}

/// Returns the logical ids and the ARNs of the nested stacks among resources.
fn nested_stacks(resources: &[StackResourceSummary]) -> impl Iterator<Item = (&str, &str)> {
    let nested = resources.iter().filter(|resource| resource.resource_type() == Some(NESTED));
    nested.filter_map(|resource| Some((resource.logical_resource_id()?, resource.physical_resource_id()?)))
}

/// Returns the description of a stack, unless it does not exist any more.
async fn describe(client: &Client, name: &str) -> Result<Option<Stack>> {
    match client.describe_stacks().stack_name(name).send().await {
        Ok(response) => Ok(existing(response.stacks.unwrap_or_default())),
        Err(error) if is_missing(&Failure::from_sdk(&error)) => Ok(None),
        Err(error) => Err(sdk_error(&error, &format!("ask CloudFormation for the stack `{name}`"))),
    }
}

async fn template_text(client: &Client, stack_id: &str, stage: TemplateStage) -> Result<String> {
    let response = client.get_template().stack_name(stack_id).template_stage(stage).send().await;
    let response =
        response.map_err(|error| sdk_error(&error, &format!("read the template of `{stack_id}`")))?;
    Ok(response.template_body.unwrap_or_default())
}

/// Returns the template of a stack after its transforms have run, in a form that can be deployed again.
///
/// Some [macros] make a nested stack, for example for the rotation of a secret, and the URL of that nested template
/// expires. So the result has such a resource as the user has written it, and lacks the nested stack.
async fn read_template(client: &Client, stack_id: &str) -> Result<Value> {
    let text = template_text(client, stack_id, TemplateStage::Processed).await?;
    let processed = parse_template(text).map_err(|why| {
        let message =
            format!("`{stack_id}` cannot be adopted, because cdkd cannot parse its template: {why}");
        Error::new(Code::CannotAdopt, message)
            .hint("deploy the stack with a JSON template, as `cdk deploy` does, and start the adoption again")
    })?;
    if !macros::has_nested_stacks(&processed) {
        return Ok(processed);
    }
    let original = parse_template(template_text(client, stack_id, TemplateStage::Original).await?);
    Ok(macros::unexpanded(processed, &original.unwrap_or_default()))
}

/// Parses a template in JSON or YAML. CloudFormation returns it as it was written.
pub(super) fn parse_template(text: String) -> Result<Value, String> {
    let json = yaml::to_json(to_utf8(text.into_bytes())).map_err(|error| error.message().to_owned())?;
    serde_json::from_slice(&json).map_err(|_| "the template is neither JSON nor YAML".to_owned())
}

fn sdk_error<E: ProvideErrorMetadata>(error: &SdkError<E, HttpResponse>, doing: &str) -> Error {
    Failure::from_sdk(error).into_error(doing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elastic_ips_are_found_in_nested_stacks_too() {
        let template = |kind: &str| json!({ "Resources": { "A": { "Type": kind } } });
        let stack = |kind: &str| StackDescription {
            template: template(kind),
            resources: [("A".to_owned(), kind.into())].into(),
            ..StackDescription::default()
        };
        let mut parent = stack("AWS::EC2::VPC");
        parent.nested.insert("Child".to_owned(), stack("AWS::EC2::EIP"));
        visit_incomplete_ids(&mut parent, &mut |address| address.push_str("|eipalloc-1"));
        let ids = parent.adopted().resources.into_iter().collect::<Vec<_>>();
        let id = |path: &str, physical_id: &str| (path.into(), physical_id.into());
        assert_eq!(ids, [id("A", "AWS::EC2::VPC"), id("Child~A", "AWS::EC2::EIP|eipalloc-1")]);
    }
}
