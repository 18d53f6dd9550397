//! Creates, updates and deletes an `AWS::EC2::SecurityGroup` by direct calls to EC2. That is faster than Cloud Control,
//! and an update keeps the rules that other resources have added. Other modules also use this file to compare rules as
//! EC2 does.
//!
//! A *rule* is an item of `SecurityGroupIngress` or `SecurityGroupEgress` in a template. A *permission* is the same
//! rule in the form of the API, an item of `IpPermissions`. The *default rules* let all traffic out of a new group.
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
    // An unsupported rule hands the create to Cloud Control, which is possible only before the first request.
    let ingress = permissions(&items(group, "SecurityGroupIngress"))?;
    let (default_rules, other_rules): (Vec<Value>, Vec<Value>) =
        items(group, EGRESS).into_iter().partition(is_default_rule);
    let default_egress = permissions(&default_rules)?;
    let other_egress = permissions(&other_rules)?;

    let mut input = pick(group, &["GroupName", "VpcId"]);
    input.insert("Description".into(), group["GroupDescription"].clone());
    let created_group = ec2::create(calls, &KIND, input, group)?;
    let id = text(&created_group, "groupId");
    // With `created_id`, the following calls are repeated while EC2 does not know the new group yet.
    calls.created_id = Some(id.to_owned());
    add_rules(calls, "AuthorizeSecurityGroupIngress", id, &ingress)?;
    if !outbound_rules(group).is_empty() {
        revoke_default_rules(calls, id)?;
        // The template may want a default rule too, which gets a request of its own. In a repeated create, the call
        // above has just revoked that rule, while the other rules still exist. EC2 would refuse a request with all of
        // them as a duplicate, and the default rule would be missing.
        add_rules(calls, "AuthorizeSecurityGroupEgress", id, &default_egress)?;
        add_rules(calls, "AuthorizeSecurityGroupEgress", id, &other_egress)?;
    }
    Ok(json!({ "GroupId": id, "Id": id }))
}

/// Revokes the default outbound rules of a new group, because the template's rules replace them.
fn revoke_default_rules(calls: &mut Calls<'_>, id: &str) -> OrStop<()> {
    for rule in default_outbound_rules() {
        let input = json!({ "GroupId": id, "IpPermissions": [permission(&rule)?] });
        calls.call_tolerating(Ec2.idempotent("RevokeSecurityGroupEgress"), input, NO_SUCH_RULE_CODES)?;
    }
    Ok(())
}

/// What EC2 says if a group lacks the rule that is to be revoked.
const NO_SUCH_RULE_CODES: &[&str] = &["InvalidPermission.NotFound", "InvalidParameterValue"];

/// What EC2 says if a group already has a rule that is to be added.
const DUPLICATE_RULE_CODES: &[&str] = &["InvalidPermission.Duplicate"];

/// Returns the default rules, with which a new group lets all traffic out. The group has the rule for `::/0` only if
/// its VPC has IPv6.
pub(crate) fn default_outbound_rules() -> [Value; 2] {
    [json!({ "IpProtocol": "-1", "CidrIp": "0.0.0.0/0" }), json!({ "IpProtocol": "-1", "CidrIpv6": "::/0" })]
}

/// Returns the outbound rules in the properties or the model of a group.
pub(crate) fn outbound_rules(group: &Value) -> &[Value] {
    group[EGRESS].as_array().map(Vec::as_slice).unwrap_or_default()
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
        properties.shift_remove("Description");
        // A rule for all protocols has no ports.
        if protocol_name == "-1" {
            properties.shift_remove("FromPort");
            properties.shift_remove("ToPort");
        }
    }
    rule
}

pub(crate) const EGRESS: &str = "SecurityGroupEgress";

/// The property and the actions for the inbound or the outbound rules.
struct Direction {
    property: &'static str,
    authorize: &'static str,
    revoke: &'static str,
    set_description: &'static str,
}

const DIRECTIONS: &[Direction] = &[
    Direction {
        property: "SecurityGroupIngress",
        authorize: "AuthorizeSecurityGroupIngress",
        revoke: "RevokeSecurityGroupIngress",
        set_description: "UpdateSecurityGroupRuleDescriptionsIngress",
    },
    Direction {
        property: EGRESS,
        authorize: "AuthorizeSecurityGroupEgress",
        revoke: "RevokeSecurityGroupEgress",
        set_description: "UpdateSecurityGroupRuleDescriptionsEgress",
    },
];

/// What an update does to the rules of one direction.
struct RuleChanges {
    direction: &'static Direction,
    /// The new rules, which are added in one request.
    new_permissions: Vec<Value>,
    /// The other changes, which take one request for each rule: revoking a rule, changing its description, and adding a
    /// default rule that the group may have already.
    single_requests: Vec<RuleRequest>,
}

struct RuleRequest {
    action: &'static str,
    permission: Value,
    tolerated_codes: &'static [&'static str],
}

/// Changes only the rules that differ. Cloud Control sets all of them, and so deletes those that other resources have added
/// (pulumi-aws-native issue 1592).
fn update(calls: &mut Calls<'_>, change: &Change<'_>) -> OrStop<()> {
    if !has_only_supported_rules(change.before) || !has_only_supported_rules(change.desired) {
        return Err(Stop::ByCloudControl);
    }

    let id = change.identifier;
    let mut rule_changes = Vec::new();
    for direction in DIRECTIONS {
        rule_changes.push(compare_rules(change, direction)?);
    }

    // New rules are added before old ones are revoked, because the group may be in use.
    add_new_rules(calls, id, &rule_changes)?;
    for request in rule_changes.iter().flat_map(|changes| &changes.single_requests) {
        let input = json!({ "GroupId": id, "IpPermissions": [request.permission] });
        calls.call_tolerating(Ec2.idempotent(request.action), input, request.tolerated_codes)?;
    }
    update_tags(calls, change)
}

/// Whether the rules of a group can be changed by direct calls, which is so if `permission` can convert them.
fn has_only_supported_rules(group: &Value) -> bool {
    DIRECTIONS.iter().all(|direction| permissions(&items(group, direction.property)).is_ok())
}

/// Returns the requests that turn the recorded rules of one direction into the desired rules.
fn compare_rules(change: &Change<'_>, direction: &'static Direction) -> OrStop<RuleChanges> {
    let mut before = items(change.before, direction.property);
    let desired = items(change.desired, direction.property);
    let mut single_requests = Vec::new();

    // A group without outbound rules in its template has the default rules in EC2. So when the template gets its first
    // outbound rules, they are compared with the default rules. The reverse does not hold: the default rules do not
    // return when a template drops its last outbound rule.
    let gets_first_rules = before.is_empty() && !desired.is_empty();
    if direction.property == EGRESS && gets_first_rules {
        before = default_outbound_rules().to_vec();
        // The template may want a default rule, such as all traffic to `0.0.0.0/0`. The group usually has that rule,
        // but another resource may have revoked it. So the rule is added, and a duplicate is no error.
        for rule in desired.iter().filter(|rule| is_default_rule(rule)) {
            single_requests.push(RuleRequest {
                action: direction.authorize,
                permission: permission(rule)?,
                tolerated_codes: DUPLICATE_RULE_CODES,
            });
        }
    }

    let new_rules: Vec<Value> =
        desired.iter().filter(|rule| !contains_rule(&before, rule)).cloned().collect();
    let new_permissions = permissions(&new_rules)?;

    for rule in before.iter().filter(|rule| !contains_rule(&desired, rule)) {
        single_requests.push(RuleRequest {
            action: direction.revoke,
            permission: permission(&normalized(rule))?,
            tolerated_codes: NO_SUCH_RULE_CODES,
        });
    }

    for rule in &desired {
        // EC2 has this rule already, but the template has changed its `Description` or its spelling, such as `6` for
        // `tcp`.
        let differs_only_in_wording = contains_rule(&before, rule) && !before.contains(rule);
        if differs_only_in_wording {
            single_requests.push(RuleRequest {
                action: direction.set_description,
                permission: permission(rule)?,
                tolerated_codes: &[],
            });
        }
    }
    Ok(RuleChanges { direction, new_permissions, single_requests })
}

/// Whether a list has a rule that equals `rule` once both are [`normalized`]. Unlike [`is_same_rule`], this does not
/// ignore `SourceSecurityGroupOwnerId`. No rule here has that property, because `update` hands such a group to Cloud
/// Control.
fn contains_rule(rules: &[Value], rule: &Value) -> bool {
    rules.iter().any(|other| normalized(other) == normalized(rule))
}

/// Adds the new inbound rules, and then the new outbound rules. If EC2 refuses the outbound rules, the new inbound
/// rules are revoked again. Otherwise the next try of the update would be refused for adding them twice.
fn add_new_rules(calls: &mut Calls<'_>, id: &str, rule_changes: &[RuleChanges]) -> OrStop<()> {
    for (position, changes) in rule_changes.iter().enumerate() {
        let result = add_rules(calls, changes.direction.authorize, id, &changes.new_permissions);
        if matches!(result, Err(Stop::Refused(_))) {
            for applied in &rule_changes[..position] {
                revoke_new_rules(calls, id, applied)?;
            }
        }
        result?;
    }
    Ok(())
}

fn revoke_new_rules(calls: &mut Calls<'_>, id: &str, changes: &RuleChanges) -> OrStop<()> {
    if changes.new_permissions.is_empty() {
        return Ok(());
    }
    let input = json!({ "GroupId": id, "IpPermissions": changes.new_permissions });
    calls.call_tolerating(Ec2.idempotent(changes.direction.revoke), input, NO_SUCH_RULE_CODES)
}

fn update_tags(calls: &mut Calls<'_>, change: &Change<'_>) -> OrStop<()> {
    let id = change.identifier;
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
    // EC2 adds all rules of a request or none. So in a repeat, a duplicate can mean that an earlier try has added them
    // all. In a first try it is a failure.
    let tolerated_codes: &[&str] = if calls.task.is_repeat { DUPLICATE_RULE_CODES } else { &[] };
    let input = json!({ "GroupId": id, "IpPermissions": permissions });
    calls.call_tolerating(Ec2.action(action), input, tolerated_codes)
}

/// Converts rules to permissions. EC2 refuses a request that has a rule twice, so a rule that repeats an earlier one is
/// left out.
fn permissions(rules: &[Value]) -> OrStop<Vec<Value>> {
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
pub(super) fn permission(rule: &Value) -> OrStop<Value> {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::direct_calls::{Next, Operation, Task, next};

    fn requests(before: &[&Value], desired: &[&Value]) -> Vec<String> {
        requests_for(Operation::Update, before, desired)
    }

    /// Returns the actions that set the outbound rules, each with the address range of its first rule.
    fn requests_for(operation: Operation, before: &[&Value], desired: &[&Value]) -> Vec<String> {
        let task = Task {
            type_name: TYPE.name,
            operation,
            account: &"123456789012".parse().unwrap(),
            region: &"eu-west-1".parse().unwrap(),
            identifier: "sg-1",
            before: &json!({ EGRESS: before }),
            desired: &json!({ EGRESS: desired }),
            is_repeat: false,
            latest_version_before: None,
            mark: "",
            checkpoint: None,
        };

        let mut requests = Vec::new();
        while let Next::Ask(request) = next(&task, &vec![Ok(json!({ "groupId": "sg-1" })); requests.len()]) {
            let range = request.input["IpPermissions"][0]["IpRanges"][0]["CidrIp"].as_str().unwrap_or("IPv6");
            requests.push(format!("{} {range}", request.action.replace("SecurityGroupEgress", "")));
        }
        requests
    }

    #[test]
    fn a_create_adds_a_default_rule_apart_from_the_other_rules() {
        let range = json!({ "CidrIp": "10.0.0.0/8", "IpProtocol": "tcp", "FromPort": 443, "ToPort": 443 });
        let everything = json!({ "CidrIp": "0.0.0.0/0", "IpProtocol": "-1" });

        let expected = ["Revoke 0.0.0.0/0", "Revoke IPv6", "Authorize 0.0.0.0/0", "Authorize 10.0.0.0/8"];
        assert_eq!(requests_for(Operation::Create, &[], &[&range, &everything])[1..], expected);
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
