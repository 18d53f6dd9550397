//! The single-resource stacks and the temporary stacks of CloudFormation. An operation that fails is rolled back.
//!
//! Source: AWS CloudFormation API Reference.

use cdkd_core::provider::single_resource_stack::REFERENCE;
use cdkd_core::schema;
use cdkd_http::Failure;
use serde_json::{Value, json};

use super::api::invalid;
use crate::app::StackName;
use crate::aws::cloud::{Actor, Cloud, text};
use crate::aws::faults::{MESSAGE, failure};
use crate::aws::http::Form;
use crate::aws::services::unknown;
use crate::aws::types::{
    IN_STACK, INVALID, LAST_SNAPSHOT, NAMESPACE, id_of, identifier_in, schema_of, set_tags, tags,
};
use crate::aws::{ACCOUNT, Account, REGION};
use crate::runtime;

/// How long an operation takes, in milliseconds.
const OPERATION: i64 = 1500;

#[derive(Default)]
pub struct Stack {
    name: String,
    id: String,
    template: Value,
    /// The physical id of its resource.
    resource: String,
    /// The name of the role with which it changes its resource, once a request has named one.
    role: Option<String>,
    status: &'static str,
    /// Why the last operation has failed.
    reason: String,
    /// The client token of the last operation.
    token: String,
    busy_until: i64,
}

fn resource_of(template: &Value) -> &Value {
    template["Resources"].as_object().and_then(|all| all.values().next()).unwrap_or(&Value::Null)
}

impl Stack {
    fn is_busy(&self) -> bool {
        self.busy_until > runtime::now()
    }

    /// A stack that is deleted can be found only by its id.
    fn is(&self, given: &str) -> bool {
        self.id == given || self.name == given && (self.status != "DELETE_COMPLETE" || self.is_busy())
    }

    fn description(&self) -> Value {
        let status = match self.status.split('_').next() {
            Some(operation) if self.is_busy() => format!("{operation}_IN_PROGRESS"),
            _ => self.status.to_owned(),
        };
        json!({ "Stacks": [{
            "StackName": self.name, "StackId": self.id, "StackStatus": status, "Description": self.template["Description"],
            "Outputs": [{ "OutputKey": REFERENCE, "OutputValue": self.resource }],
        }] })
    }

    /// Returns the status with which an operation ends, and the reason.
    fn operate(
        &mut self,
        cloud: &mut Cloud,
        actor: &Actor,
        form: &Form,
        error: Option<&str>,
    ) -> (&'static str, String) {
        let template = template_of(form);
        let old = resource_of(&self.template);
        let new = resource_of(&template);
        let own = id_of(text(old, "Type"), &self.resource);
        let properties = new["Properties"].clone();
        let reason = error.map(|code| format!("{MESSAGE} (HandlerErrorCode: {code})"));
        let status = match (form["Action"].as_str(), reason) {
            ("CreateStack", Some(reason)) => {
                self.template = template;
                return ("DELETE_COMPLETE", reason);
            }
            ("ExecuteChangeSet", None) if cloud.resources.contains_key(&own) => {
                return ("IMPORT_COMPLETE", String::new());
            }
            ("ExecuteChangeSet", reason) => return ("IMPORT_ROLLBACK_COMPLETE", reason.unwrap_or_default()),
            ("UpdateStack", None) if old["Type"] != IN_STACK => {
                if let Err(reason) = update_imported(cloud, actor, &own, old, &properties, form) {
                    return ("UPDATE_ROLLBACK_COMPLETE", reason.to_owned());
                }
                "UPDATE_COMPLETE"
            }
            ("UpdateStack", Some(reason)) => return ("UPDATE_ROLLBACK_COMPLETE", reason),
            (_, Some(reason)) => return ("DELETE_FAILED", reason),
            ("CreateStack", None) => {
                self.resource = create(cloud, actor, properties);
                "CREATE_COMPLETE"
            }
            ("UpdateStack", None) if old["Properties"]["Name"] == properties["Name"] => {
                let _ = cloud.update(actor, &own, |known| *known = properties);
                "UPDATE_COMPLETE"
            }
            ("UpdateStack", None) if form.contains_key("StackPolicyDuringUpdateBody") => {
                return ("UPDATE_ROLLBACK_COMPLETE", "Action denied by stack policy".to_owned());
            }
            ("UpdateStack", None) => {
                self.resource = create(cloud, actor, properties);
                if new["UpdateReplacePolicy"] != "Retain" {
                    let _ = cloud.delete(actor, &own);
                }
                "UPDATE_COMPLETE"
            }
            (_, None) => {
                let has_resource = !["REVIEW_IN_PROGRESS", "IMPORT_ROLLBACK_COMPLETE"].contains(&self.status);
                if old["DeletionPolicy"] != "Retain" && has_resource {
                    let lacks_option = old["Type"] == NAMESPACE && old["Properties"][LAST_SNAPSHOT].is_null();
                    assert!(!lacks_option, "{own} is deleted without its last snapshot");
                    let _ = cloud.delete(actor, &own);
                }
                return ("DELETE_COMPLETE", String::new());
            }
        };
        self.template = template;
        (status, String::new())
    }
}

/// Makes the resource of a single-resource stack, and returns its physical id.
fn create(cloud: &mut Cloud, actor: &Actor, properties: Value) -> String {
    let id = cloud.create(actor, IN_STACK, properties);
    let id = id.unwrap_or_else(|refusal| panic!("{IN_STACK} is refused with {refusal:?}"));
    identifier_in(&id).to_owned()
}

/// Changes only what differs between two templates, as a handler may do.
fn update_imported(
    cloud: &mut Cloud,
    actor: &Actor,
    own: &str,
    imported: &Value,
    new: &Value,
    form: &Form,
) -> Result<(), &'static str> {
    let type_name = text(imported, "Type");
    let old = &imported["Properties"];
    if new.to_string().contains(INVALID) {
        return Err("The handler has failed (HandlerErrorCode: InvalidRequest)");
    }
    if schema_of(type_name).may_replace(old, new) {
        assert!(form.contains_key("StackPolicyDuringUpdateBody"), "CloudFormation would replace {own:?}");
        return Err("Action denied by stack policy");
    }

    let changed = cloud.update(actor, own, |known| {
        for name in schema::changed(type_name, old, new) {
            if name == "Tags" {
                let mut all = tags(known);
                all.retain(|key, _| !tags(old).contains_key(key));
                all.extend(tags(new));
                set_tags(type_name, known, all);
            } else {
                known[&name] = new[&name].clone();
            }
        }
    });
    changed.map_err(|_| "The handler has failed (HandlerErrorCode: NotFound)")
}

/// Returns the identifier of the resource that a change set imports.
fn imported_identifier(form: &Form) -> String {
    let part = |number: u32| {
        form.get(&format!("ResourcesToImport.member.1.ResourceIdentifier.entry.{number}.value"))
    };
    (1..=u32::MAX).map_while(part).map(String::as_str).collect::<Vec<_>>().join("|")
}

fn template_of(form: &Form) -> Value {
    form.get("TemplateBody").and_then(|body| body.parse().ok()).unwrap_or_default()
}

/// Returns a temporary stack of a stack that still has its resource.
pub fn left_temporary_stack(account: &Account, owner: StackName) -> Option<String> {
    let stacks = account.resource_stacks.borrow();
    let is_left = |stack: &&Stack| {
        stack.name.starts_with(&format!("cdkd-resource-{owner}-"))
            && resource_of(&stack.template)["Type"] != IN_STACK
            && !["DELETE_COMPLETE", "REVIEW_IN_PROGRESS"].contains(&stack.status)
    };
    stacks.iter().find(is_left).map(|stack| stack.name.clone())
}

pub fn answer(account: &Account, actor: &Actor, form: &Form) -> Result<Value, Failure> {
    let mut stacks = account.resource_stacks.borrow_mut();
    let action = form["Action"].as_str();
    let given = &form["StackName"];
    let token = form.get("ClientRequestToken").cloned().unwrap_or_default();
    let is_repeated = |stack: &Stack| !token.is_empty() && stack.token == token;
    if let Some(stack) = stacks.iter().find(|stack| is_repeated(stack)) {
        return Ok(json!({ "StackId": stack.id }));
    }
    if ["CreateStack", "CreateChangeSet"].contains(&action) {
        if stacks.iter().any(|stack| stack.is(given)) {
            return Err(failure(400, "AlreadyExistsException", &format!("Stack [{given}] already exists")));
        }
        let id = format!("arn:aws:cloudformation:{REGION}:{ACCOUNT}:stack/{given}/{}", stacks.len());
        stacks.push(Stack { name: given.clone(), id, ..Stack::default() });
    }
    let Some(stack) = stacks.iter_mut().find(|stack| stack.is(given)) else {
        let missing = invalid(&format!("Stack with id {given} does not exist"));
        return if action == "DeleteStack" { Ok(json!({})) } else { Err(missing) };
    };
    if let Some(arn) = form.get("RoleARN") {
        stack.role = arn.rsplit('/').next().map(str::to_owned);
    }
    match action {
        "DescribeStacks" => Ok(stack.description()),
        "GetTemplate" => Ok(json!({ "TemplateBody": stack.template.to_string() })),
        "CreateChangeSet" => {
            stack.template = template_of(form);
            stack.resource = imported_identifier(form);
            stack.status = "REVIEW_IN_PROGRESS";
            Ok(json!({ "StackId": stack.id }))
        }
        "DescribeChangeSet" => Ok(json!({ "Status": "CREATE_COMPLETE", "ExecutionStatus": "AVAILABLE" })),
        "ExecuteChangeSet" if stack.status != "REVIEW_IN_PROGRESS" => {
            Err(failure(400, "InvalidChangeSetStatus", "The change set has been executed"))
        }
        "DescribeStackEvents" => {
            let status = if stack.status == "DELETE_FAILED" { stack.status } else { "UPDATE_FAILED" };
            let event = json!({ "StackId": stack.id, "ResourceStatus": status, "ResourceStatusReason": stack.reason });
            Ok(json!({ "StackEvents": [event] }))
        }
        "DeleteStack" if stack.status == "DELETE_COMPLETE" => Ok(json!({})),
        "UpdateStack" | "DeleteStack" if stack.is_busy() => {
            let status = text(&stack.description()["Stacks"][0], "StackStatus").to_owned();
            Err(invalid(&format!("Stack:{} is in {status} state and can not be updated.", stack.id)))
        }
        "UpdateStack" if stack.status == "DELETE_FAILED" => {
            Err(invalid(&format!("Stack:{} is in DELETE_FAILED state and can not be updated.", stack.id)))
        }
        "UpdateStack" if template_of(form) == stack.template => {
            Err(invalid("No updates are to be performed."))
        }
        "CreateStack" | "ExecuteChangeSet" | "UpdateStack" | "DeleteStack" => {
            let error = account.faults.borrow_mut().failing.take().map(|failing| failing.code(false));
            let mut cloud = account.cloud.borrow_mut();
            let actor = Actor { role: stack.role.as_ref().unwrap_or(&actor.role).clone(), ..actor.clone() };
            (stack.status, stack.reason) = stack.operate(&mut cloud, &actor, form, error);
            stack.token = token;
            stack.busy_until = runtime::now() + OPERATION;
            account.tell(|| format!("    {action} {given}: {} {}", stack.status, stack.reason));
            Ok(json!({ "StackId": stack.id }))
        }
        _ => unknown(action),
    }
}
