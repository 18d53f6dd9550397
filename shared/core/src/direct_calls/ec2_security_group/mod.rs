//! Creates, updates and deletes an `AWS::EC2::SecurityGroup` by direct calls to EC2. That is faster than Cloud Control,
//! and an update keeps the rules that other resources have added.
//!
//! A *rule* is an item of `SecurityGroupIngress` or `SecurityGroupEgress` in a template. A *permission* is the same
//! rule in the form of the API, an item of `IpPermissions`. The *default rules* let all traffic out of a new group.
//!
//! Start with `TYPE`. The parts are:
//!
//! - `rules` compares rules as EC2 does, also for other modules, and converts them to permissions.
//! - `update` changes the rules and tags of an existing group.
//!
//! Source: Amazon EC2 API Reference.

mod rules;
mod update;

use serde_json::{Value, json};

use self::rules::permissions;
use self::update::update;
use super::ec2::{self, Kind};
use super::{Calls, OrStop, ServiceType, items, pick, text};
use crate::resource_types::Service::Ec2;

pub(super) use rules::permission;
pub(crate) use rules::{
    EGRESS, default_outbound_rules, is_default_rule, is_same_rule, matches_no_traffic, outbound_rules,
};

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
