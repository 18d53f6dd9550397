//! Describes a CloudFormation stack with its nested stacks, as an adoption needs it. Start with
//! `CloudFormation::describe_for_adoption`.

use std::collections::BTreeMap;

use aws_sdk_cloudformation::Client;
use aws_sdk_cloudformation::types::{RollbackConfiguration, Stack, StackResourceSummary};
use cdkd_core::assembly::description::StackDescription;
use cdkd_core::assembly::stack_policy;
use cdkd_core::input::triggers::RollbackTriggers;
use cdkd_core::name::{PhysicalId, Region};
use cdkd_core::schema::secret_identifier::concealed;
use cdkd_core::template::for_cloudformation::{StackProtection, pins, probes};
use cdkd_core::{Code, Error, Result};
use futures::future::LocalBoxFuture;
use serde_json::{Map, Value, json};

use super::{
    NO_ECHO_MASK, describe, list_resources, nested_stacks, read_policy, read_template, ssm_parameter_values,
    status, updated_at,
};
use crate::references::cloudformation::CloudFormation;
use crate::tasks::{UNLIMITED, try_concurrently};

impl CloudFormation {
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
