//! The CloudFormation requests of an *adoption*, in which cdkd takes over the resources of a CloudFormation stack.
//!
//! This file reads the stack with its nested stacks. `check` finds obstacles, `retain` sets `DeletionPolicy: Retain` on all resources
//! (with the help of `update`), and `delete` finally deletes the stack. A stack that others still depend on is instead reduced to a
//! *proxy stack*, which keeps only its exports and the resources that cdkd cannot adopt.
//!
//! Source: AWS CloudFormation API Reference.

mod check;
mod delete;
mod retain;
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
pub(super) const HIDDEN: &str = "****";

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
    pub async fn stack(&self, region: &Region, name: &str) -> Result<Option<StackDescription>> {
        let client = self.client(region);
        let Some(stack) = describe(&client, name).await? else { return Ok(None) };
        let status = status(&stack);
        if let Some(hint) = hint_for_unusable_status(status) {
            let message = format!("the CloudFormation stack `{name}` cannot be adopted while it is {status}");
            return Err(Error::new(Code::CannotAdopt, message).hint(hint));
        }

        let mut description = describe_tree(client, stack).await?;

        // For a few EC2 types, CloudFormation's physical id is only a part of the Cloud Control identifier.
        let mut has_incomplete_ids = false;
        visit_incomplete_ids(&mut description, &mut |_| has_incomplete_ids = true);
        if has_incomplete_ids {
            let identifiers = self.read_complete_ids(region).await?;
            visit_incomplete_ids(&mut description, &mut |id| {
                if let Some(complete) = identifiers.get(id) {
                    id.clone_from(complete);
                }
            });
        }
        Ok(Some(description))
    }

    /// Returns the ARN of the stack of this name, unless there is none.
    ///
    /// # Errors
    /// Fails if the request to CloudFormation fails.
    pub async fn stack_id(&self, region: &Region, name: &str) -> Result<Option<String>> {
        Ok(describe(&self.client(region), name).await?.and_then(|stack| stack.stack_id))
    }

    /// Whether a CloudFormation stack of this name exists and has resources. A proxy stack is not counted.
    ///
    /// # Errors
    /// Fails if a request to CloudFormation fails.
    pub async fn has_resources(&self, region: &Region, name: &str) -> Result<bool> {
        let client = self.client(region);
        let status = describe(&client, name).await?.and_then(|stack| stack.stack_status);
        let empty_statuses = [StackStatus::ReviewInProgress, StackStatus::RollbackComplete];
        if status.is_none_or(|status| empty_statuses.contains(&status)) {
            return Ok(false);
        }

        let template = parse_template(template_text(&client, name, TemplateStage::Original).await?);
        Ok(!template.is_ok_and(|template| is_proxy(&template)))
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

    /// Returns the Cloud Control identifiers of a region's Elastic IP addresses by their IP addresses, and those of the default VPC's
    /// security groups by their names.
    async fn read_complete_ids(&self, region: &Region) -> Result<BTreeMap<String, String>> {
        let describe_in_ec2 = async |action: &str, list_element: &str, filter_name_and_value: &[&str]| {
            let filter_parameters = ["Filter.1.Name", "Filter.1.Value.1"].map(str::to_owned);
            let filter: Vec<_> =
                filter_parameters.into_iter().zip(filter_name_and_value.iter().copied()).collect();
            ec2::describe(&self.aws.config, region, action, &filter, &[list_element, "item"]).await
        };

        let mut ids = BTreeMap::new();
        for address in describe_in_ec2("DescribeAddresses", "addressesSet", &[]).await? {
            let ip_and_allocation = address.get("publicIp").zip(address.get("allocationId"));
            ids.extend(ip_and_allocation.map(|(ip, allocation)| (ip.clone(), format!("{ip}|{allocation}"))));
        }

        let vpcs = describe_in_ec2("DescribeVpcs", "vpcSet", &["is-default", "true"]).await?;
        for vpc in vpcs
            .iter()
            .filter(|vpc| vpc.get("isDefault").is_some_and(|value| value == "true"))
            .filter_map(|vpc| vpc.get("vpcId"))
        {
            for group in
                describe_in_ec2("DescribeSecurityGroups", "securityGroupInfo", &["vpc-id", vpc]).await?
            {
                ids.extend(group.get("groupName").cloned().zip(group.get("groupId").cloned()));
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
            let importer_queries = exports.into_iter().map(|export| async move {
                let imports = client.list_imports().export_name(&export).into_paginator().items().send();
                let names: Vec<String> = match imports.try_collect().await {
                    Ok(names) => names,
                    // CloudFormation answers with an error if no stack imports the export.
                    Err(error) if Failure::from_sdk(&error).message.contains("not imported") => Vec::new(),
                    Err(error) => return Err(sdk_error(&error, &format!("list the imports of `{export}`"))),
                };
                let importer = |name: &String| {
                    Ok(Consumer {
                        key: RecordKey::new(name.parse()?, producer.region.clone()),
                        export: export.clone(),
                    })
                };
                names.iter().map(importer).collect::<Result<Vec<_>>>()
            });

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
fn managed_again(stack: &Stack) -> Error {
    let name = stack.stack_name().unwrap_or_default();
    let message = format!(
        "`{name}` was updated in CloudFormation after an interrupted adoption. CloudFormation manages its resources again, \
            but they are still in cdkd's state"
    );
    let region = stack.stack_id().and_then(|arn| arn.split(':').nth(3));
    let forget = NextCommand::destroy_named([name], region).retaining_all();
    Error::new(Code::CannotAdopt, message).hint(format!(
        "remove them from cdkd's state with {forget}, which deletes nothing in AWS. Then adopt the stack again"
    ))
}

/// Visits the physical ids, in a stack and its nested stacks, that need a request to EC2 to become Cloud Control identifiers.
fn visit_incomplete_ids(stack: &mut StackDescription, visit: &mut dyn FnMut(&mut String)) {
    for (logical_id, physical_id) in &mut stack.resources {
        let type_name = stack.template["Resources"][logical_id.as_str()]["Type"].as_str();
        if facts(type_name.unwrap_or_default()).migration.needs_lookup.is_some_and(|needs| needs(physical_id))
        {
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
    UnderWay,
    /// Other stacks import from this one, and have to be deleted first. The text names them.
    Imported(String),
}

fn rollback_triggers_of(configuration: &RollbackConfiguration) -> Option<RollbackTriggers> {
    let alarm_arns =
        configuration.rollback_triggers().iter().filter_map(|trigger| trigger.arn.clone()).collect();
    let minutes = configuration.monitoring_time_in_minutes().unwrap_or_default();
    RollbackTriggers { alarm_arns, monitoring_time_minutes: minutes.unsigned_abs() }.if_any()
}

/// Reads the template and the resources of a stack, and its nested stacks.
fn describe_tree(client: Client, stack: Stack) -> LocalBoxFuture<'static, Result<StackDescription>> {
    Box::pin(async move {
        let stack_id = stack.stack_id().unwrap_or_default().to_owned();
        let template = template(&client, &stack_id).await?;
        let resource_summaries = resources(&client, &stack_id, &template).await?;
        let policy = stack_policy::set_by_owner(&policy(&client, &stack_id).await?, &template);
        let termination_protection = stack.enable_termination_protection().unwrap_or_default()
            || StackProtection::from_template(&template).termination_protection;

        // The deployed values of the parameters that come from Parameter Store, by their names in Parameter Store.
        let fetched = ssm_parameter_values(&stack, &template)
            .filter_map(|(parameter, value)| Some((parameter.parameter_value.clone()?, value)))
            .collect();
        let rollback_triggers = stack.rollback_configuration().and_then(rollback_triggers_of);

        let nested_descriptions = nested_stacks(&resource_summaries).map(|(logical_id, nested_stack_id)| {
            let client = client.clone();
            async move {
                let stack = describe(&client, nested_stack_id).await?.ok_or_else(|| {
                    let message = format!("the nested stack `{nested_stack_id}` does not exist any more");
                    Error::new(Code::CannotAdopt, message)
                        .hint("remove the nested stack from the app, run `cdk deploy`, and start the adoption again")
                })?;
                Ok::<_, Error>((logical_id.to_owned(), describe_tree(client, stack).await?))
            }
        });

        // CloudFormation hides the values of `NoEcho` parameters. What an earlier adoption has added to the template is left out
        // below: *pins*, the parameters that freeze values from Parameter Store, and *probes*, the outputs and the temporary
        // secret through which cdkd reads attributes.
        let (hidden_parameters, visible_parameters): (Vec<&Parameter>, Vec<&Parameter>) =
            stack.parameters().iter().partition(|parameter| parameter.parameter_value() == Some(HIDDEN));
        let parameter_values = visible_parameters
            .into_iter()
            .filter(|parameter| !parameter.parameter_key().is_some_and(pins::is_pin))
            .filter_map(|parameter| {
                Some((parameter.parameter_key()?.to_owned(), json!(parameter.parameter_value()?)))
            });

        let tags = stack.tags().iter();
        let tags = tags.filter_map(|tag| Some((tag.key()?.to_owned(), json!(tag.value()?))));
        let exports = stack
            .outputs()
            .iter()
            .filter_map(|output| output.export_name.clone().zip(output.output_key.clone()));
        let outputs = stack.outputs().iter().filter_map(|output| output.output_key.clone());

        Ok(StackDescription {
            template,
            parameters: parameter_values.collect(),
            hidden_parameters: hidden_parameters
                .into_iter()
                .filter_map(|parameter| parameter.parameter_key.clone())
                .collect(),
            tags: tags.collect::<Map<_, _>>(),
            termination_protection,
            policy,
            fetched,
            notification_arns: stack.notification_arns().to_vec(),
            role: stack.role_arn.clone(),
            outputs: outputs.filter(|name| !probes::is_probe(name)).collect(),
            exports: exports.collect(),
            rollback_triggers,
            nested: try_concurrently(UNLIMITED, nested_descriptions).await?.into_iter().collect(),
            resources: resource_summaries
                .iter()
                .filter(|summary| summary.logical_resource_id() != Some(probes::SECRET))
                .filter_map(|summary| {
                    Some((
                        summary.logical_resource_id()?.to_owned(),
                        concealed(summary.resource_type()?, summary.physical_resource_id()?).into(),
                    ))
                })
                .collect(),
            last_update: updated_at(&stack),
            stack_id,
        })
    })
}

/// Returns the stack policy, or an empty string if there is none.
async fn policy(client: &Client, stack_id: &str) -> Result<String> {
    let response = client.get_stack_policy().stack_name(stack_id).send().await;
    let response =
        response.map_err(|error| sdk_error(&error, &format!("read the stack policy of `{stack_id}`")))?;
    Ok(response.stack_policy_body.unwrap_or_default())
}

/// Returns the parameters of a stack that come from Parameter Store, each with the value that was deployed.
fn ssm_parameter_values<'s>(
    stack: &'s Stack,
    template: &'s Value,
) -> impl Iterator<Item = (&'s Parameter, String)> {
    stack.parameters().iter().filter_map(|parameter| {
        let value = pins::value(template, parameter.parameter_key()?).or(parameter.resolved_value())?;
        Some((parameter, value.to_owned()))
    })
}

/// Returns when a stack was last updated, or 0 if it was only created.
fn updated_at(stack: &Stack) -> Timestamp {
    stack.last_updated_time().and_then(|time| from_sdk(*time)).unwrap_or_default()
}

fn status(stack: &Stack) -> &str {
    stack.stack_status().map_or("", StackStatus::as_str)
}

/// Lists the existing resources of a stack. Nested stacks that macros have made are left out, as they are in its [`template`].
async fn resources(client: &Client, stack_id: &str, template: &Value) -> Result<Vec<StackResourceSummary>> {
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
    listed.retain(|summary| summary.resource_type() != Some(NESTED) || !declared_type(summary).is_null());

    // A serverless application keeps the type that the template declares.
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

/// Returns the processed template of a stack, without the nested stacks that [macros] have made.
async fn template(client: &Client, stack_id: &str) -> Result<Value> {
    let processed = parse_template(template_text(client, stack_id, TemplateStage::Processed).await?)
        .map_err(|why| {
            Error::new(
                Code::CannotAdopt,
                format!("`{stack_id}` cannot be adopted, because cdkd cannot parse its template: {why}"),
            )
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
