//! `AWS::Lambda::Permission`, which is one statement in the policy of a function. Its id has the mark of its create.
//!
//! Source: AWS Lambda API Reference.

use serde_json::{Value, json};

use super::{Calls, ServiceType, Step, Stop, parts, pick, text};
use crate::resource_types::Service::Lambda;

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::Lambda::Permission",
    properties: &[
        "Action",
        "EventSourceToken",
        "FunctionName",
        "FunctionUrlAuthType",
        "InvokedViaFunctionUrl",
        "Principal",
        "PrincipalOrgID",
        "SourceAccount",
        "SourceArn",
    ],
    create: Some(create),
    update: None,
    delete: Some(|calls, identifier| {
        let [function, id] = parts(identifier)?;
        let input = json!({ "FunctionName": function, "StatementId": id });
        calls.remove(Lambda.idempotent("RemovePermission"), input, &["ResourceNotFoundException"])
    }),
};

fn create(calls: &mut Calls<'_>, permission: &Value) -> Step<Value> {
    let id = format!("cdkd-{}", calls.task.mark);
    let mut input = pick(permission, TYPE.properties);
    input.insert("StatementId".to_owned(), json!(id));

    match calls.attempt(Lambda.action("AddPermission"), input.into())? {
        // Only an earlier try has this id. Lambda has the same code for two changes of one policy at a time.
        Err(refusal)
            if refusal.code == "ResourceConflictException" && refusal.message.contains("already exists") => {}
        Err(refusal) => {
            // The next try has another id, so a statement with this one has to be removed first.
            if calls.may_hide_earlier_try(&refusal) {
                calls.made = Some(format!("{}|{id}", text(permission, "FunctionName")));
            }
            return Err(Stop::Refused(refusal));
        }
        Ok(_) => {}
    }
    Ok(json!({ "Id": id }))
}
