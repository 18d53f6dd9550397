//! Runs a macro in the change set of an empty stack. It stands in for SAM, and turns a type of its own into a queue.

use cdkd_http::Failure;
use serde_json::{Value, json};

use super::Stacks;
use super::api::{invalid, request};
use crate::aws::cloud::QUEUE;
use crate::aws::faults::failure;
use crate::aws::http::Form;
use crate::aws::services::unknown;
use crate::aws::{ACCOUNT, LEAKED, REGION, SECRET, account};

/// How the names of the empty stacks begin.
pub const EMPTY_STACKS: &str = "cdkd-macros-";
const SHORTHAND: &str = "AWS::Serverless::Queue";

/// Returns the text of a template that the macro turns into this one.
pub fn unexpanded(template: &Value) -> String {
    let mut template = template.clone();
    template["Transform"] = json!("AWS::Serverless-2016-10-31");
    template.to_string().replace(QUEUE, SHORTHAND)
}

pub(super) fn answer(stacks: &mut Stacks, form: &Form, name: &str) -> Result<Value, Failure> {
    let found = stacks.expansions.get(name).ok_or_else(|| invalid(&format!("Stack [{name}] does not exist")));
    Ok(match form["Action"].as_str() {
        "CreateChangeSet" if found.is_ok() => {
            return Err(failure(400, "AlreadyExistsException", "ChangeSet expand already exists"));
        }
        "CreateChangeSet" => {
            let mut request = request(form, name, None)?;
            let sent = json!([request.template, request.parameters]).to_string();
            account().look_for(&[SECRET, LEAKED], sent.as_bytes(), || format!("the change set of {name}"));
            request.template.as_object_mut().and_then(|fields| fields.shift_remove("Transform"));
            stacks
                .expansions
                .insert(name.to_owned(), json!(request.template.to_string().replace(SHORTHAND, QUEUE)));
            json!({ "Id": form["ChangeSetName"] })
        }
        "DescribeChangeSet" => {
            found?;
            let id = format!("arn:aws:cloudformation:{REGION}:{ACCOUNT}:stack/{name}/00000000");
            json!({ "Status": "CREATE_COMPLETE", "StackId": id })
        }
        "GetTemplate" => json!({ "TemplateBody": found? }),
        "DeleteStack" => {
            stacks.expansions.remove(name);
            json!({})
        }
        other => unknown(other),
    })
}
