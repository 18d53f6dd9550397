//! Adds and removes an `AWS::Lambda::Permission` (one statement in a function's policy) by direct calls to Lambda,
//! which are faster than Cloud Control. The statement's id contains a token of the create (`mark`), so a repeated
//! create recognizes its first try.
//!
//! Source: AWS Lambda API Reference.

use serde_json::{Value, json};

use super::{Calls, OrStop, ServiceType, Stop, identifier_parts, pick, text};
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
        let [function, id] = identifier_parts(identifier)?;
        let input = json!({ "FunctionName": function, "StatementId": id });
        calls.call_tolerating(Lambda.idempotent("RemovePermission"), input, &["ResourceNotFoundException"])
    }),
};

fn create(calls: &mut Calls<'_>, permission: &Value) -> OrStop<Value> {
    let id = format!("cdkd-{}", calls.task.mark);
    let mut input = pick(permission, TYPE.properties);
    input.insert("StatementId".to_owned(), json!(id));

    match calls.call_or_refusal(Lambda.action("AddPermission"), input.into())? {
        // The statement exists. Only an earlier try of this create has used this id, so that is a success. The message
        // decides, because Lambda has the same code for two changes of one policy at a time.
        Err(refusal)
            if refusal.code == "ResourceConflictException" && refusal.message.contains("already exists") => {}
        Err(refusal) => {
            // An earlier try may have added the statement. A new create gets another id, so this one is reported for
            // the clean-up.
            if calls.may_hide_earlier_try(&refusal) {
                calls.created_id = Some(format!("{}|{id}", text(permission, "FunctionName")));
            }
            return Err(Stop::Refused(refusal));
        }
        Ok(_) => {}
    }
    Ok(json!({ "Id": id }))
}
