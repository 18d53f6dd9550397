//! Creates, updates and deletes an `AWS::EC2::SecurityGroup` by direct calls to EC2. That is faster than Cloud Control,
//! and an update keeps the rules that other resources have added. Other modules also use this file to compare rules as
//! EC2 does.
//!
//! Source: Amazon EC2 API Reference.

use serde_json::{Value, json};

use super::ec2::{self, Kind};
use super::{Calls, Change, OrStop, ServiceType, Stop, items, pick, text};
use crate::resource_types::Service::Ec2;

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::EC2::SecurityGroup",
    properties: &[
        "GroupDescription",
        "GroupName",
        "SecurityGroupEgress",
        "SecurityGroupIngress",
        "Tags",
        "VpcId",
    ],
    create: Some(create),
    update: Some(update),
    delete: Some(|calls, id| {
        let input = json!({ "GroupId": id });
        calls.call_tolerating(Ec2.idempotent("DeleteSecurityGroup"), input, &["InvalidGroup.NotFound"])
    }),
};

/// What `ec2::create` needs for this type. `element` is empty, because the response has the group's id at its top level.
const KIND: Kind = Kind {
    create: "CreateSecurityGroup",
    describe: "DescribeSecurityGroups",
    element: "",
    list: "securityGroupInfo",
    tagged_as: "security-group",
};

fn create(calls: &mut Calls<'_>, group: &Value) -> OrStop<Value> {
    let ingress = permissions(&items(group, "SecurityGroupIngress"))?;
    let egress = permissions(&items(group, "SecurityGroupEgress"))?;

    let mut input = pick(group, &["GroupName", "VpcId"]);
    input.insert("Description".into(), group["GroupDescription"].clone());
    let created_group = ec2::create(calls, &KIND, input, group)?;
    let id = text(&created_group, "groupId");
    calls.created_id = Some(id.to_owned());
    add_rules(calls, "AuthorizeSecurityGroupIngress", id, &ingress)?;
    if !egress.is_empty() {
        revoke_default_rules(calls, id)?;
        add_rules(calls, "AuthorizeSecurityGroupEgress", id, &egress)?;
    }
    Ok(json!({ "GroupId": id, "Id": id }))
}

/// Revokes the default outbound rules of a new group, because the template's rules replace them.
fn revoke_default_rules(calls: &mut Calls<'_>, id: &str) -> OrStop<()> {
    for rule in rules_of_new_group() {
        let input = json!({ "GroupId": id, "IpPermissions": [permission(&rule)?] });
        calls.call_tolerating(Ec2.idempotent("RevokeSecurityGroupEgress"), input, NO_SUCH_RULE_CODES)?;
    }
    Ok(())
}

/// What EC2 says if a group lacks the rule that is to be revoked.
const NO_SUCH_RULE_CODES: &[&str] = &["InvalidPermission.NotFound", "InvalidParameterValue"];

/// What EC2 says if a group already has a rule that is to be added.
const DUPLICATE_RULE_CODES: &[&str] = &["InvalidPermission.Duplicate"];

/// The rules with which a new group lets everything out. Only one in a VPC with IPv6 has the second.
pub(crate) fn rules_of_new_group() -> [Value; 2] {
    [json!({ "IpProtocol": "-1", "CidrIp": "0.0.0.0/0" }), json!({ "IpProtocol": "-1", "CidrIpv6": "::/0" })]
}

/// Returns the outbound rules in the properties or the model of a group.
pub(crate) fn outbound_rules(group: &Value) -> &[Value] {
    group[EGRESS].as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Whether a rule is one of those that a new group has.
pub(crate) fn is_default_rule(rule: &Value) -> bool {
    rules_of_new_group().iter().any(|default| is_same_rule(default, rule))
}

/// Whether a rule is the placeholder with which CDK keeps a group from letting everything out.
pub(crate) fn matches_no_traffic(rule: &Value) -> bool {
    rule["CidrIp"] == "255.255.255.255/32" && rule["IpProtocol"] == "icmp" && rule["FromPort"] == 252
}

/// Whether the rules of a group can be changed by direct calls. Otherwise Cloud Control sets all of them.
pub(crate) fn knows_rules(group: &Value) -> bool {
    DIRECTIONS.iter().all(|[property, ..]| permissions(&items(group, property)).is_ok())
}

/// Whether EC2 takes two rules for the same. It adds the owner of the other group to a rule.
pub(crate) fn is_same_rule(one: &Value, other: &Value) -> bool {
    let without_owner = |rule: &Value| {
        let mut rule = normalized(rule);
        rule.as_object_mut().and_then(|rule| rule.shift_remove("SourceSecurityGroupOwnerId"));
        rule
    };
    without_owner(one) == without_owner(other)
}

/// Returns a rule in the form in which EC2 compares it: with the protocol's name, and without a description.
fn normalized(rule: &Value) -> Value {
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
        properties.retain(|property, _| {
            property != "Description"
                && !(protocol_name == "-1" && ["FromPort", "ToPort"].contains(&property.as_str()))
        });
    }
    rule
}

pub(crate) const EGRESS: &str = "SecurityGroupEgress";

/// The property with the rules of one direction, and the actions that add them, remove them and change their descriptions.
const DIRECTIONS: [[&str; 4]; 2] = [
    [
        "SecurityGroupIngress",
        "AuthorizeSecurityGroupIngress",
        "RevokeSecurityGroupIngress",
        "UpdateSecurityGroupRuleDescriptionsIngress",
    ],
    [
        EGRESS,
        "AuthorizeSecurityGroupEgress",
        "RevokeSecurityGroupEgress",
        "UpdateSecurityGroupRuleDescriptionsEgress",
    ],
];

/// Changes only the rules that differ. Cloud Control sets all of them, and so deletes those that other resources have added
/// (pulumi-aws-native issue 1592).
fn update(calls: &mut Calls<'_>, change: &Change<'_>) -> OrStop<()> {
    if !knows_rules(change.before) || !knows_rules(change.desired) {
        return Err(Stop::ByCloudControl);
    }

    let id = change.identifier;
    // For each direction: the action that adds rules, the one that revokes them, and the new rules, which are added in one request.
    let mut additions_by_direction = Vec::new();
    // The changes that take one request per rule, each with the error codes to ignore.
    let mut single_requests = Vec::new();
    for [property, authorize_action, revoke_action, set_description_action] in DIRECTIONS {
        let mut before = items(change.before, property);
        let desired = items(change.desired, property);
        let is_in =
            |rule: &Value, list: &[Value]| list.iter().any(|other| normalized(other) == normalized(rule));

        // The first outbound rules of a template take the place of the default rules. Another resource may have revoked those already,
        // so a default rule that the template wants is added, and may be a duplicate. The default rules do not return when a template
        // drops its last outbound rule.
        if property == EGRESS && before.is_empty() && !desired.is_empty() {
            before = rules_of_new_group().to_vec();
            for rule in desired.iter().filter(|rule| is_default_rule(rule)) {
                single_requests.push((authorize_action, permission(rule)?, DUPLICATE_RULE_CODES));
            }
        }

        let new_rules = desired.iter().filter(|rule| !is_in(rule, &before)).cloned().collect::<Vec<_>>();
        additions_by_direction.push((authorize_action, revoke_action, permissions(&new_rules)?));
        for rule in before.iter().filter(|rule| !is_in(rule, &desired)) {
            single_requests.push((revoke_action, permission(&normalized(rule))?, NO_SUCH_RULE_CODES));
        }
        for rule in desired.iter().filter(|rule| is_in(rule, &before) && !before.contains(rule)) {
            single_requests.push((set_description_action, permission(rule)?, &[]));
        }
    }

    // New rules are added before old ones are revoked, because the group may be in use.
    for position in 0..additions_by_direction.len() {
        let (authorize_action, _, permissions) = &additions_by_direction[position];
        if let Err(stop) = add_rules(calls, authorize_action, id, permissions) {
            if let Stop::Refused(_) = stop {
                // The rules of the first direction are revoked again, because the next try would fail on them as
                // duplicates.
                for (_, revoke_action, permissions) in
                    additions_by_direction[..position].iter().filter(|(.., rules)| !rules.is_empty())
                {
                    let input = json!({ "GroupId": id, "IpPermissions": permissions });
                    calls.call_tolerating(Ec2.idempotent(revoke_action), input, NO_SUCH_RULE_CODES)?;
                }
            }
            return Err(stop);
        }
    }

    for (action, permission, tolerated_codes) in single_requests {
        let input = json!({ "GroupId": id, "IpPermissions": [permission] });
        calls.call_tolerating(Ec2.idempotent(action), input, tolerated_codes)?;
    }

    let (tags_to_set, keys_to_remove) = change.tags_to_set_and_remove();
    if !tags_to_set.is_empty() {
        calls.call(Ec2.idempotent("CreateTags"), json!({ "Resources": [id], "Tags": tags_to_set }))?;
    }
    if !keys_to_remove.is_empty() {
        let keys_to_remove: Vec<Value> =
            keys_to_remove.into_iter().map(|key| json!({ "Key": key })).collect();
        calls.call(Ec2.idempotent("DeleteTags"), json!({ "Resources": [id], "Tags": keys_to_remove }))?;
    }
    Ok(())
}

/// Adds rules to a group with one request.
fn add_rules(calls: &mut Calls<'_>, action: &'static str, id: &str, permissions: &[Value]) -> OrStop<()> {
    if permissions.is_empty() {
        return Ok(());
    }
    // EC2 adds all rules of a request or none, so only an earlier try may have added them.
    let tolerated_codes: &[&str] = if calls.task.again { DUPLICATE_RULE_CODES } else { &[] };
    let input = json!({ "GroupId": id, "IpPermissions": permissions });
    calls.call_tolerating(Ec2.action(action), input, tolerated_codes)
}

/// Converts the rules of a template. EC2 refuses a request that has a rule twice, so only the first counts.
fn permissions(rules: &[Value]) -> OrStop<Vec<Value>> {
    let is_first_occurrence = |(position, rule): &(usize, &Value)| {
        !rules[..*position].iter().any(|earlier| is_same_rule(earlier, rule))
    };
    rules.iter().enumerate().filter(is_first_occurrence).map(|(_, rule)| permission(rule)).collect()
}

/// Converts a rule of a template to an item of `IpPermissions`. A rule with other properties is left to Cloud Control.
pub(super) fn permission(rule: &Value) -> OrStop<Value> {
    let mut permission = pick(rule, &["FromPort", "IpProtocol", "ToPort"]);
    // Each entry has the property of a rule, the list in the permission, and the parameter in that list's item.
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

    // Other properties name a group of another account, or by its name.
    if rule.as_object().map_or(0, serde_json::Map::len) == converted_count {
        Ok(Value::Object(permission))
    } else {
        Err(Stop::ByCloudControl)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::direct_calls::{Next, Operation, Task, next};

    /// Returns the actions of an update of the outbound rules, each with the address range of its first rule.
    fn requests(before: &[&Value], desired: &[&Value]) -> Vec<String> {
        let task = Task {
            type_name: TYPE.name,
            operation: Operation::Update,
            account: &"123456789012".parse().unwrap(),
            region: &"eu-west-1".parse().unwrap(),
            identifier: "sg-1",
            before: &json!({ EGRESS: before }),
            desired: &json!({ EGRESS: desired }),
            again: false,
            latest: None,
            mark: "",
            checkpoint: None,
        };

        let mut requests = Vec::new();
        while let Next::Ask(request) = next(&task, &vec![Ok(json!({})); requests.len()]) {
            let range = request.input["IpPermissions"][0]["IpRanges"][0]["CidrIp"].as_str().unwrap_or("IPv6");
            requests.push(format!("{} {range}", request.action.replace("SecurityGroupEgress", "")));
        }
        requests
    }

    #[test]
    fn an_update_adds_only_the_rules_of_the_template() {
        let range = json!({ "CidrIp": "10.0.0.0/8", "IpProtocol": "tcp", "FromPort": 443, "ToPort": 443 });
        let everything = json!({ "CidrIp": "0.0.0.0/0", "IpProtocol": "-1" });

        assert_eq!(requests(&[&range], &[]), ["Revoke 10.0.0.0/8"]);
        assert_eq!(requests(&[], &[&range]), ["Authorize 10.0.0.0/8", "Revoke 0.0.0.0/0", "Revoke IPv6"]);
        assert_eq!(requests(&[], &[&everything]), ["Authorize 0.0.0.0/0", "Revoke IPv6"]);
    }
}
