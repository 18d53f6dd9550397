//! Compares the rules of a security group as EC2 does, and converts them to permissions. Start with `is_same_rule` and
//! `permission`.

use serde_json::{Value, json};

use crate::direct_calls::{OrStop, Stop, pick};

pub(crate) const EGRESS: &str = "SecurityGroupEgress";

/// Returns the default rules, with which a new group lets all traffic out. The group has the rule for `::/0` only if
/// its VPC has IPv6.
pub(crate) fn default_outbound_rules() -> [Value; 2] {
    [json!({ "IpProtocol": "-1", "CidrIp": "0.0.0.0/0" }), json!({ "IpProtocol": "-1", "CidrIpv6": "::/0" })]
}

/// Returns the outbound rules in the properties or the model of a group.
pub(crate) fn outbound_rules(group: &Value) -> &[Value] {
    group[EGRESS].as_array().map_or_default(Vec::as_slice)
}

/// Whether a rule is one of those that a new group has.
pub(crate) fn is_default_rule(rule: &Value) -> bool {
    default_outbound_rules().iter().any(|default| is_same_rule(default, rule))
}

/// Whether a rule is the placeholder that CDK writes for `allowAllOutbound: false`. The placeholder matches no traffic,
/// and only serves to replace the default rules.
pub(crate) fn matches_no_traffic(rule: &Value) -> bool {
    rule["CidrIp"] == "255.255.255.255/32" && rule["IpProtocol"] == "icmp" && rule["FromPort"] == 252
}

/// Whether EC2 takes two rules for the same. `SourceSecurityGroupOwnerId` is ignored, because EC2 adds it by itself to
/// a rule that names another group.
pub(crate) fn is_same_rule(one: &Value, other: &Value) -> bool {
    without_owner(normalized(one)) == without_owner(normalized(other))
}

fn without_owner(mut rule: Value) -> Value {
    if let Some(properties) = rule.as_object_mut() {
        properties.shift_remove("SourceSecurityGroupOwnerId");
    }
    rule
}

/// Returns a rule in the form in which EC2 compares it: with the protocol's name, and without a description.
pub(super) fn normalized(rule: &Value) -> Value {
    let mut rule = rule.clone();
    let protocol = match &rule["IpProtocol"] {
        Value::String(text) => text.to_lowercase(),
        other => other.to_string(),
    };
    let protocol_name = match protocol.as_str() {
        "1" => "icmp",
        "6" => "tcp",
        "17" => "udp",
        "58" => "icmpv6",
        "all" => "-1",
        other => other,
    };
    rule["IpProtocol"] = json!(protocol_name);
    if let Some(properties) = rule.as_object_mut() {
        properties.shift_remove("Description");
        // A rule for all protocols has no ports.
        if protocol_name == "-1" {
            properties.shift_remove("FromPort");
            properties.shift_remove("ToPort");
        }
    }
    rule
}

/// Converts rules to permissions. EC2 refuses a request that has a rule twice, so a rule that repeats an earlier one is
/// left out.
pub(super) fn permissions(rules: &[Value]) -> OrStop<Vec<Value>> {
    let mut converted = Vec::new();
    for (position, rule) in rules.iter().enumerate() {
        let is_duplicate = rules[..position].iter().any(|earlier| is_same_rule(earlier, rule));
        if !is_duplicate {
            converted.push(permission(rule)?);
        }
    }
    Ok(converted)
}

/// Converts a rule of a template to an item of `IpPermissions`. A rule with other properties is left to Cloud Control.
pub(in crate::direct_calls) fn permission(rule: &Value) -> OrStop<Value> {
    let mut permission = pick(rule, &["FromPort", "IpProtocol", "ToPort"]);
    // A peer is the source or destination of the traffic. Each entry has the property of a rule, the list in the
    // permission, and the parameter in that list's item. For example, `"CidrIp": X` becomes
    // `"IpRanges": [{"CidrIp": X}]`.
    let peers = [
        ("CidrIp", "IpRanges", "CidrIp"),
        ("CidrIpv6", "Ipv6Ranges", "CidrIpv6"),
        ("SourcePrefixListId", "PrefixListIds", "PrefixListId"),
        ("DestinationPrefixListId", "PrefixListIds", "PrefixListId"),
        ("SourceSecurityGroupId", "UserIdGroupPairs", "GroupId"),
        ("DestinationSecurityGroupId", "UserIdGroupPairs", "GroupId"),
    ];

    let mut converted_count = permission.len() + usize::from(rule.get("Description").is_some());
    for (property, list, parameter) in peers {
        if let Some(value) = rule.get(property) {
            let mut peer = json!({ parameter: value });
            if let Some(description) = rule.get("Description") {
                peer["Description"] = description.clone();
            }
            permission.insert(list.into(), json!([peer]));
            converted_count += 1;
        }
    }

    // A property that was not converted would be lost. Examples are `SourceSecurityGroupOwnerId` for a group of another
    // account, and `SourceSecurityGroupName`.
    let property_count = rule.as_object().map_or(0, serde_json::Map::len);
    if property_count == converted_count { Ok(Value::Object(permission)) } else { Err(Stop::ByCloudControl) }
}
