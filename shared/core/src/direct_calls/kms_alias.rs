//! Creates, updates and deletes an `AWS::KMS::Alias` by direct calls to KMS. Cloud Control would wait a minute after
//! each operation.
//!
//! Source: AWS KMS API Reference.

use serde_json::{Value, json};

use super::{Calls, ExistenceCheck, OrStop, ServiceType, Stop, items, made_by_others, text};
use crate::resource_types::Service::Kms;

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::KMS::Alias",
    properties: &["AliasName", "TargetKeyId"],
    create: Some(create),
    update: Some(|calls, change| {
        let key = &change.desired["TargetKeyId"];
        let input = json!({ "AliasName": change.identifier, "TargetKeyId": key });
        calls.call(Kms.idempotent("UpdateAlias"), input).map(drop)
    }),
    delete: Some(|calls, name| {
        calls.call_tolerating(
            Kms.idempotent("DeleteAlias"),
            json!({ "AliasName": name }),
            &["NotFoundException"],
        )
    }),
};

pub(super) const EXISTENCE_CHECK: ExistenceCheck = ExistenceCheck {
    name: TYPE.name,
    find: |calls, alias| {
        let name = text(alias, "AliasName");
        if exists(calls, name)? { Ok(Some(name.to_owned())) } else { Ok(None) }
    },
};

fn exists(calls: &mut Calls<'_>, name: &str) -> OrStop<bool> {
    match calls.call_or_refusal(Kms.idempotent("DescribeKey"), json!({ "KeyId": name }))? {
        Ok(_) => Ok(true),
        Err(refusal) if refusal.code == "NotFoundException" => Ok(false),
        // The policy of the alias's key can deny `DescribeKey`, but it cannot hide the alias from `ListAliases`.
        Err(refusal) if refusal.code == "AccessDeniedException" => {
            is_listed(calls, name, json!({ "Limit": 100 }))
        }
        Err(refusal) => Err(Stop::Refused(refusal)),
    }
}

fn create(calls: &mut Calls<'_>, alias: &Value) -> OrStop<Value> {
    let name = text(alias, "AliasName");
    let key = &alias["TargetKeyId"];
    let input = json!({ "AliasName": name, "TargetKeyId": key });
    if calls.try_call(Kms.action("CreateAlias"), input, &["AlreadyExistsException"])?.is_some() {
        return Ok(json!({}));
    }
    // Aliases have no tags. So a repeated create takes an existing alias for its own if that points to the same key.
    let is_ours = calls.task.is_repeat && is_listed(calls, name, json!({ "KeyId": key }))?;
    if is_ours { Ok(json!({})) } else { Err(made_by_others()) }
}

/// Whether an alias is on any page that `ListAliases` returns for this input.
fn is_listed(calls: &mut Calls<'_>, name: &str, mut input: Value) -> OrStop<bool> {
    loop {
        let page = calls.call(Kms.idempotent("ListAliases"), input.clone())?;
        let is_there = items(&page, "Aliases").iter().any(|known| known["AliasName"] == name);
        if is_there || page["Truncated"] != true {
            return Ok(is_there);
        }
        input["Marker"] = page["NextMarker"].clone();
    }
}
