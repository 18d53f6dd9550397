//! Creates, updates, deletes and reads an `AWS::EC2::NetworkAclEntry` by direct calls to EC2, because Cloud Control
//! does not support the type. The identifier consists of the ACL, the rule number, and whether the rule is for outgoing
//! traffic: `acl-1|100|false`.
//!
//! Source: Amazon EC2 API Reference.

use serde_json::{Map, Value, json};

use super::{
    Calls, ExistenceCheck, OrStop, ServiceOnly, ServiceType, is_on, items, lower_camel_case, made_by_others,
    pick, refused, text,
};
use crate::json::scalar;
use crate::resource_types::Service::Ec2;
use crate::schema::loosely_equal;

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::EC2::NetworkAclEntry",
    properties: &[
        "CidrBlock",
        "Egress",
        "Icmp",
        "Ipv6CidrBlock",
        "NetworkAclId",
        "PortRange",
        "Protocol",
        "RuleAction",
        "RuleNumber",
    ],
    create: Some(create),
    update: Some(|calls, change| {
        let input = Value::Object(parameters(change.desired));
        calls.call(Ec2.idempotent("ReplaceNetworkAclEntry"), input).map(drop)
    }),
    delete: Some(|calls, identifier| {
        let EntryId { acl, number, egress } = parse_identifier(identifier)?;
        let input = json!({ "NetworkAclId": acl, "RuleNumber": number, "Egress": egress });
        let gone = &["InvalidNetworkAclEntry.NotFound", ACL_NOT_FOUND];
        calls.call_tolerating(Ec2.idempotent("DeleteNetworkAclEntry"), input, gone)
    }),
};

/// What cdkd needs in place of Cloud Control. `objects` lists the members that it can send for each nested object.
pub(super) const ONLY: ServiceOnly = ServiceOnly {
    name: TYPE.name,
    objects: &[("Icmp", "Code Type"), ("PortRange", "From To")],
    exists: |calls, identifier| Ok(describe_entry(calls, identifier)?.is_some()),
    // The physical id that CloudFormation makes up says nothing about the entry.
    identifier: |_, entry| identifier(entry),
    attributes: |_, _| json!({}),
};

/// Finds an entry in the same place before a create. Without this check, `is_from_earlier_try` could take an equal
/// entry of somebody else for the stack's own.
pub(super) const EXISTENCE_CHECK: ExistenceCheck = ExistenceCheck {
    name: TYPE.name,
    find: |calls, entry| {
        let identifier = identifier(entry);
        Ok(describe_entry(calls, &identifier)?.map(|_| identifier))
    },
};

const ACL_NOT_FOUND: &str = "InvalidNetworkAclID.NotFound";

fn create(calls: &mut Calls<'_>, entry: &Value) -> OrStop<Value> {
    let input = parameters(entry);
    let identifier = identifier(entry);
    let action = Ec2.action("CreateNetworkAclEntry");
    let created = calls.try_call(action, Value::Object(input.clone()), &["NetworkAclEntryAlreadyExists"])?;
    let exists_already = created.is_none();
    if exists_already && !is_from_earlier_try(calls, &identifier, &input)? {
        return Err(made_by_others());
    }
    Ok(json!({ "Id": identifier }))
}

/// Entries have no tags. So a repeated create takes an existing entry for its own if that matches the request.
fn is_from_earlier_try(calls: &mut Calls<'_>, identifier: &str, input: &Map<String, Value>) -> OrStop<bool> {
    if !calls.task.is_repeat {
        return Ok(false);
    }
    let Some(existing) = describe_entry(calls, identifier)? else { return Ok(false) };

    let mut desired_fields = lower_camel_case(input);
    // The description of an entry does not repeat its ACL.
    desired_fields.shift_remove("networkAclId");
    Ok(desired_fields.iter().all(|(name, value)| loosely_equal(&existing[name], value)))
}

fn identifier(entry: &Value) -> String {
    // A template may give the number as a string.
    let number = entry["RuleNumber"].as_u64().or_else(|| text(entry, "RuleNumber").parse().ok());
    format!("{}|{}|{}", text(entry, "NetworkAclId"), number.unwrap_or_default(), is_on(entry, "Egress"))
}

/// The parts of an identifier.
struct EntryId<'i> {
    acl: &'i str,
    number: u64,
    /// Whether the rule is for outgoing traffic.
    egress: bool,
}

fn parse_identifier(identifier: &str) -> OrStop<EntryId<'_>> {
    let parts: Vec<&str> = identifier.split('|').collect();
    if let [acl, number, egress] = parts[..]
        && let Ok(number) = number.parse()
    {
        return Ok(EntryId { acl, number, egress: egress == "true" });
    }
    Err(refused(
        "InvalidRequest",
        &format!(
            "`{identifier}` does not name an entry of a network ACL; the form is \
             `ACL_ID|RULE_NUMBER|EGRESS`"
        ),
    ))
}

/// Returns an entry as EC2 describes it, if it exists.
fn describe_entry(calls: &mut Calls<'_>, identifier: &str) -> OrStop<Option<Value>> {
    let EntryId { acl, number, egress } = parse_identifier(identifier)?;
    let input = json!({ "NetworkAclIds": [acl] });
    let response = calls.try_call(Ec2.idempotent("DescribeNetworkAcls"), input, &[ACL_NOT_FOUND])?;
    let Some(response) = response else { return Ok(None) };

    let entries = items(&response["networkAclSet"][0], "entrySet");
    Ok(entries.into_iter().find(|entry| {
        loosely_equal(&entry["ruleNumber"], &json!(number)) && loosely_equal(&entry["egress"], &json!(egress))
    }))
}

/// Returns the properties as parameters of `CreateNetworkAclEntry` and `ReplaceNetworkAclEntry`.
fn parameters(entry: &Value) -> Map<String, Value> {
    let names = ["CidrBlock", "Ipv6CidrBlock", "NetworkAclId", "PortRange", "RuleAction", "RuleNumber"];
    let mut parameters = pick(entry, &names);
    // Unlike CloudFormation, the API requires `Egress`, takes `Protocol` as a string, and has another name for `Icmp`.
    parameters.insert("Egress".into(), entry.get("Egress").cloned().unwrap_or(json!(false)));
    parameters.insert("Protocol".into(), json!(scalar(&entry["Protocol"])));
    if let Some(icmp) = entry.get("Icmp") {
        parameters.insert("IcmpTypeCode".into(), icmp.clone());
    }
    parameters
}
