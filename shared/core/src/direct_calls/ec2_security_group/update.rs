//! Updates a security group by changing only the rules and tags that differ. Start with `update`.

use serde_json::{Value, json};

use super::rules::{EGRESS, default_outbound_rules, is_default_rule, normalized, permission, permissions};
use super::{DUPLICATE_RULE_CODES, NO_SUCH_RULE_CODES, add_rules};
use crate::direct_calls::{Calls, Change, OrStop, Stop, items};
use crate::resource_types::Service::Ec2;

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
pub(super) fn update(calls: &mut Calls<'_>, change: &Change<'_>) -> OrStop<()> {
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

/// Whether a list has a rule that equals `rule` once both are [`normalized`]. Unlike [`is_same_rule`](super::is_same_rule), this does not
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
