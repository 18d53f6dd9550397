//! Creates and updates an `AWS::KMS::Key`, and schedules its deletion, by direct calls to KMS. Cloud Control would wait
//! 15 seconds after a create or a delete, and one or two minutes after an update.
//!
//! Source: AWS KMS API Reference.

use serde_json::{Value, json};

use super::{Calls, Change, MARK, OrStop, ServiceType, Stop, Task, document_as_text, items, pick, text};
use crate::resource_types::Service::Kms;

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::KMS::Key",
    properties: &[
        "BypassPolicyLockoutSafetyCheck",
        "Description",
        "EnableKeyRotation",
        "Enabled",
        "KeyPolicy",
        "KeySpec",
        "KeyUsage",
        "MultiRegion",
        "Origin",
        "PendingWindowInDays",
        "RotationPeriodInDays",
        "Tags",
    ],
    create: Some(create),
    update: Some(update),
    delete: Some(delete),
};

fn create(calls: &mut Calls<'_>, key: &Value) -> OrStop<Value> {
    // A repeated create first looks for the key of its earlier try, whose response may have been lost.
    let earlier_key_id = if calls.task.is_repeat { key_of_earlier_try(calls)? } else { None };
    let key_id = match earlier_key_id {
        Some(existing) => existing,
        None => create_key(calls, key)?,
    };
    let id = key_id.as_str().unwrap_or_default();
    calls.created_id = Some(id.to_owned());
    if key["EnableKeyRotation"] == true {
        // KMS refuses this for a disabled key. An earlier try has then enabled the rotation before it disabled the key.
        calls.call_tolerating(
            Kms.idempotent("EnableKeyRotation"),
            rotation_parameters(id, key),
            &["DisabledException"],
        )?;
    }
    if key["Enabled"] == false {
        calls.call(Kms.idempotent("DisableKey"), json!({ "KeyId": id }))?;
    }
    Ok(json!({ "Arn": calls.arn("kms", &format!("key/{id}")), "KeyId": id }))
}

/// Creates a key and returns its id.
fn create_key(calls: &mut Calls<'_>, key: &Value) -> OrStop<Value> {
    let names =
        ["BypassPolicyLockoutSafetyCheck", "Description", "KeySpec", "KeyUsage", "MultiRegion", "Origin"];
    let mut input = pick(key, &names);
    if let Some(policy) = key.get("KeyPolicy") {
        input.insert("Policy".into(), document_as_text(policy));
    }
    input.insert("Tags".into(), to_kms_tags(&items(key, "Tags")));
    Ok(calls.call(Kms.action("CreateKey"), Value::Object(input))?["KeyMetadata"]["KeyId"].clone())
}

/// Returns the id of the key that an earlier try of this create has made. KMS has neither client tokens nor a
/// search for tags, so this reads the tags of each key in the region.
fn key_of_earlier_try(calls: &mut Calls<'_>) -> OrStop<Option<Value>> {
    let mut input = json!({ "Limit": 1000 });
    loop {
        let page = calls.call(Kms.idempotent("ListKeys"), input)?;
        for key in items(&page, "Keys") {
            if has_mark_of_this_create(calls, &key["KeyId"])? {
                return Ok(Some(key["KeyId"].clone()));
            }
        }
        if page["Truncated"] != true {
            return Ok(None);
        }
        input = json!({ "Limit": 1000, "Marker": page["NextMarker"] });
    }
}

fn has_mark_of_this_create(calls: &mut Calls<'_>, key_id: &Value) -> OrStop<bool> {
    // The policy of another key may hide it, and a key may be gone by now.
    let unreadable_key_codes = &["AccessDeniedException", "NotFoundException"];
    let input = json!({ "KeyId": key_id });
    let response = calls.try_call(Kms.idempotent("ListResourceTags"), input, unreadable_key_codes)?;
    let tags = items(&response.unwrap_or_default(), "Tags");
    Ok(tags.iter().any(|tag| tag["TagKey"] == MARK && tag["TagValue"] == calls.task.mark))
}

fn update(calls: &mut Calls<'_>, change: &Change<'_>) -> OrStop<()> {
    // KMS has no call that changes these properties, so such an update is left to Cloud Control.
    if change.affects_any(&["KeySpec", "KeyUsage", "MultiRegion", "Origin"]) {
        return Err(Stop::ByCloudControl);
    }
    let id = change.identifier;
    let key = change.desired;
    let is_enabled = key["Enabled"] != false;
    if change.affects("Enabled") && is_enabled {
        calls.call(Kms.idempotent("EnableKey"), json!({ "KeyId": id }))?;
    }

    if change.affects("KeyPolicy") {
        put_policy(calls, id, key)?;
    }
    if change.affects("Description") {
        let input = json!({ "KeyId": id, "Description": text(key, "Description") });
        calls.call(Kms.idempotent("UpdateKeyDescription"), input)?;
    }
    update_rotation(calls, change)?;
    update_tags(calls, change)?;

    // The key is disabled last, because the rotation of a disabled key cannot be changed.
    if change.affects("Enabled") && !is_enabled {
        calls.call(Kms.idempotent("DisableKey"), json!({ "KeyId": id }))?;
    }
    Ok(())
}

fn put_policy(calls: &mut Calls<'_>, id: &str, key: &Value) -> OrStop<()> {
    let mut input = pick(key, &["BypassPolicyLockoutSafetyCheck"]);
    input.insert("KeyId".into(), json!(id));
    let policy = key.get("KeyPolicy").cloned().unwrap_or_else(|| default_policy(calls.task));
    input.insert("Policy".into(), document_as_text(&policy));
    calls.call(Kms.idempotent("PutKeyPolicy"), Value::Object(input))?;
    Ok(())
}

fn update_rotation(calls: &mut Calls<'_>, change: &Change<'_>) -> OrStop<()> {
    let id = change.identifier;
    let key = change.desired;
    if key["EnableKeyRotation"] == true {
        if change.affects_any(&["EnableKeyRotation", "RotationPeriodInDays"]) {
            calls.call(Kms.idempotent("EnableKeyRotation"), rotation_parameters(id, key))?;
        }
    } else if change.before["EnableKeyRotation"] == true {
        calls.call(Kms.idempotent("DisableKeyRotation"), json!({ "KeyId": id }))?;
    }
    Ok(())
}

fn update_tags(calls: &mut Calls<'_>, change: &Change<'_>) -> OrStop<()> {
    let id = change.identifier;
    let (tags_to_set, tag_keys_to_remove) = change.tags_to_set_and_remove();
    if !tags_to_set.is_empty() {
        calls
            .call(Kms.idempotent("TagResource"), json!({ "KeyId": id, "Tags": to_kms_tags(&tags_to_set) }))?;
    }
    if !tag_keys_to_remove.is_empty() {
        calls.call(Kms.idempotent("UntagResource"), json!({ "KeyId": id, "TagKeys": tag_keys_to_remove }))?;
    }
    Ok(())
}

fn delete(calls: &mut Calls<'_>, id: &str) -> OrStop<()> {
    let mut input = pick(calls.task.before, &["PendingWindowInDays"]);
    input.insert("KeyId".into(), json!(id));
    // The delete has succeeded if the key is gone, or if its deletion is scheduled already.
    match calls.call_or_refusal(Kms.idempotent("ScheduleKeyDeletion"), Value::Object(input))? {
        Err(refusal)
            if refusal.code == "NotFoundException" || refusal.message.contains("pending deletion") =>
        {
            Ok(())
        }
        response => response.map(drop).map_err(Stop::Refused),
    }
}

/// Returns the policy of a key that is created without one (AWS KMS Developer Guide, "Default key policy").
fn default_policy(task: &Task<'_>) -> Value {
    let account_root_arn = format!("arn:{}:iam::{}:root", task.region.partition().name, task.account);
    json!({ "Version": "2012-10-17", "Id": "key-default-1", "Statement": [{
        "Sid": "Enable IAM User Permissions", "Effect": "Allow", "Principal": { "AWS": account_root_arn },
        "Action": "kms:*", "Resource": "*",
    }] })
}

/// Returns the parameters of `EnableKeyRotation`.
fn rotation_parameters(id: &str, key: &Value) -> Value {
    let mut input = pick(key, &["RotationPeriodInDays"]);
    // The default is named, so that the period of an earlier template does not stay.
    input.entry("RotationPeriodInDays").or_insert(json!(365));
    input.insert("KeyId".into(), json!(id));
    Value::Object(input)
}

/// Converts tags to those of KMS, whose fields have other names.
fn to_kms_tags(tags: &[Value]) -> Value {
    tags.iter().map(|tag| json!({ "TagKey": tag["Key"], "TagValue": tag["Value"] })).collect()
}
