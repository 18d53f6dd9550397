//! Answers requests to CloudFormation.
//!
//! Source: AWS CloudFormation API Reference.

use cdkd_aws::settings;
use cdkd_core::timestamp::Timestamp;
use cdkd_http::Failure;
use serde_json::{Map, Value, json};

use super::{Request, Stack, Stacks, macros, name_of, template_at};
use crate::aws::faults::failure;
use crate::aws::http::Form;
use crate::aws::services::unknown;
use crate::aws::{Account, STATE_BUCKET};
use crate::runtime;

/// How long an operation takes, in milliseconds.
const OPERATION: i64 = 700;

pub(super) fn invalid(message: &str) -> Failure {
    failure(400, "ValidationError", message)
}

/// Returns the items of a list in a request, each as a function that gives its fields.
fn members<'f>(form: &'f Form, list: &'f str) -> impl Iterator<Item = impl Fn(&str) -> Option<&'f String>> {
    let has = move |number: &u32| form.keys().any(|key| key.starts_with(&format!("{list}.member.{number}.")));
    (1..=u32::MAX)
        .take_while(has)
        .map(move |number| move |field: &str| form.get(&format!("{list}.member.{number}.{field}")))
}

pub(super) fn request(form: &Form, name: &str, before: Option<&Stack>) -> Result<Request, Failure> {
    let template = match form.get("TemplateBody") {
        Some(body) => serde_json::from_str(body).map_err(|error| error.to_string()),
        None => template_at(&form["TemplateURL"]),
    };
    let parameters = members(form, "Parameters").filter_map(|field| {
        let key = field("ParameterKey")?;
        let previous = || before?.parameters.get(key).cloned();
        Some((key.clone(), field("ParameterValue").map(|value| json!(value)).or_else(previous)?))
    });
    let tags: Map<_, _> = members(form, "Tags")
        .filter_map(|field| Some((field("Key")?.clone(), json!(field("Value")?))))
        .collect();
    let imported = members(form, "ResourcesToImport").filter_map(|field| {
        Some((field("LogicalResourceId")?.clone(), field("ResourceIdentifier.entry.1.value")?.clone()))
    });
    Ok(Request {
        name: name.to_owned(),
        template: template.map_err(|why| invalid(&why))?,
        parameters: parameters.collect(),
        tags: (!tags.is_empty()).then_some(tags),
        imported: imported.collect(),
    })
}

fn pairs(all: &Map<String, Value>, key: &str, value: &str) -> Value {
    all.iter().map(|(name, item)| json!({ key: name, value: item })).collect()
}

fn description(name: &str, stack: &Stack, is_busy: bool) -> Value {
    let outputs = stack.outputs.iter();
    let outputs = outputs.map(
        |(key, output)| json!({ "OutputKey": key, "OutputValue": output.value, "ExportName": output.export }),
    );
    json!({ "Stacks": [{
        "StackName": name, "StackId": stack.id, "StackStatus": if is_busy { "UPDATE_IN_PROGRESS" } else { &stack.status },
        "CreationTime": settings::iso_8601(Timestamp::from_millis(runtime::BEGINNING)), "LastUpdatedTime": settings::iso_8601(Timestamp::from_millis(stack.updated)),
        "Parameters": pairs(&stack.parameters, "ParameterKey", "ParameterValue"),
        "Tags": pairs(&stack.tags, "Key", "Value"), "Outputs": outputs.collect::<Value>(),
        "RoleARN": stack.role, "EnableTerminationProtection": stack.is_protected,
    }] })
}

/// Operations take time only for functions, because the pauses of `cdkdctl` are in real time.
pub fn answer(account: &Account, form: &Form, is_of_function: bool) -> Result<Value, Failure> {
    let stacks: &mut Stacks = &mut account.cloudformation.borrow_mut();
    let action = form["Action"].as_str();
    let given = form.get("StackName").map_or("", String::as_str);
    let name = name_of(given);
    if name.starts_with(macros::EMPTY_STACKS) {
        return macros::answer(stacks, form, name);
    }
    let found = stacks.by_name.get(name).filter(|stack| given == name || given == stack.id);
    let stack = found.ok_or_else(|| invalid(&format!("Stack with id {given} does not exist")));
    let is_busy = is_of_function && found.is_some_and(|stack| stack.busy_until > runtime::now());
    let deploy = |stacks: &mut Stacks, request: &Request| {
        stacks.deploy(request);
        let stack = stacks.begin(&request.name);
        stack.busy_until = runtime::now() + OPERATION;
        stack.policy = form.get("StackPolicyBody").cloned().or(stack.policy.take());
        json!({ "StackId": stack.id })
    };
    Ok(match action {
        "DescribeStacks" if name == "cdkd" => json!({ "Stacks": [{
            "StackName": name, "StackStatus": "CREATE_COMPLETE",
            "Parameters": [{ "ParameterKey": "StatePrefix", "ParameterValue": "cdkd" }],
            "Outputs": [{ "OutputKey": "StateBucket", "OutputValue": STATE_BUCKET }],
        }] }),
        "DescribeStacks" if given.is_empty() => {
            let all = stacks
                .by_name
                .iter()
                .map(|(name, stack)| description(name, stack, false)["Stacks"][0].take());
            json!({ "Stacks": all.collect::<Value>() })
        }
        "DescribeStacks" => description(name, stack?, is_busy),
        "GetTemplate" => json!({ "TemplateBody": stack?.template.to_string() }),
        "GetStackPolicy" => json!({ "StackPolicyBody": stack?.policy }),
        "DescribeStackEvents" => {
            json!({ "StackEvents": [{ "ResourceStatus": "UPDATE_FAILED", "ResourceStatusReason": stack?.reason }] })
        }
        "ListStackResources" => {
            let members = stack?.members.iter().map(|(logical_id, member)| {
                json!({ "LogicalResourceId": logical_id, "PhysicalResourceId": member.id, "ResourceType": member.type_name,
                    "ResourceStatus": "CREATE_COMPLETE" })
            });
            json!({ "StackResourceSummaries": members.collect::<Value>() })
        }
        "DescribeStackResources" => {
            let all = stacks
                .by_name
                .iter()
                .flat_map(|(name, stack)| stack.members.values().map(move |member| (name, member)));
            let owners = all.filter(|(_, member)| member.id == form["PhysicalResourceId"]).map(|(name, member)| {
                json!({ "StackName": name, "PhysicalResourceId": member.id, "ResourceType": member.type_name })
            });
            json!({ "StackResources": owners.collect::<Value>() })
        }
        "ListExports" => {
            let exports = stacks.exports().map(|(name, stack, value)| {
                json!({ "Name": name, "Value": value, "ExportingStackId": stacks.by_name[stack].id })
            });
            json!({ "Exports": exports.collect::<Value>() })
        }
        "ListImports" => match stacks.importers(&form["ExportName"]).as_slice() {
            [] => {
                return Err(invalid(&format!(
                    "Export '{}' is not imported by any stack.",
                    form["ExportName"]
                )));
            }
            importers => json!({ "Imports": importers }),
        },
        "CreateStack" if found.is_some() => {
            return Err(failure(400, "AlreadyExistsException", &format!("Stack [{name}] already exists")));
        }
        "CreateStack" => deploy(stacks, &request(form, name, None)?),
        "UpdateStack" | "ExecuteChangeSet" | "DeleteStack" if is_busy => {
            return Err(invalid(&format!(
                "Stack:{name} is in UPDATE_IN_PROGRESS state and can not be updated."
            )));
        }
        "UpdateStack" => {
            let request = request(form, name, found)?;
            let stack = stack?;
            if request.template == stack.template && stack.status != "UPDATE_FAILED" {
                return Err(invalid("No updates are to be performed."));
            }
            deploy(stacks, &request)
        }
        "DeleteStack" if found.is_some_and(|stack| stack.is_protected) => {
            return Err(invalid(&format!(
                "Stack [{name}] cannot be deleted while TerminationProtection is enabled"
            )));
        }
        "DeleteStack" => {
            if found.is_some() {
                stacks.delete(name);
            }
            json!({})
        }
        "CreateChangeSet" => {
            if form["ChangeSetType"] == "UPDATE" {
                stack?;
            }
            let request = request(form, name, found)?;
            stacks.begin(name);
            stacks.change_sets.insert(name.to_owned(), request);
            json!({ "Id": form["ChangeSetName"] })
        }
        // No change set warns of anything. The checks see what it does to the resources.
        "DescribeChangeSet" => json!({ "Status": "CREATE_COMPLETE", "ExecutionStatus": "AVAILABLE" }),
        "DeleteChangeSet" => {
            stacks.change_sets.remove(name);
            json!({})
        }
        "ExecuteChangeSet" => {
            let request = stacks.change_sets.remove(name);
            deploy(
                stacks,
                &request.ok_or_else(|| failure(404, "ChangeSetNotFound", "ChangeSet does not exist"))?,
            )
        }
        "SetStackPolicy" => {
            stack?;
            stacks.begin(name).policy = form.get("StackPolicyBody").cloned();
            json!({})
        }
        "UpdateTerminationProtection" => {
            stack?;
            stacks.begin(name).is_protected = form["EnableTerminationProtection"] == "true";
            json!({})
        }
        _ => unknown(action),
    })
}
