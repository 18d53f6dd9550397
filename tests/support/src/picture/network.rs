//! Security groups and their rules.

use serde_json::json;

use super::{Result, Survey};
use crate::Query;

/// The types of rules, with the lists in which a group has them.
const DIRECTIONS: [(&str, &str); 2] = [
    ("AWS::EC2::SecurityGroupIngress", "ipPermissions/item"),
    ("AWS::EC2::SecurityGroupEgress", "ipPermissionsEgress/item"),
];

/// Where a rule has its sources or destinations.
const PEERS: [&str; 4] = [
    "ipRanges/item/cidrIp",
    "ipv6Ranges/item/cidrIpv6",
    "groups/item/groupId",
    "prefixListIds/item/prefixListId",
];

pub fn add(survey: &mut Survey<'_>) -> Result<()> {
    let groups = survey.api.query(Query::Ec2, "DescribeSecurityGroups", &[])?;

    for group in groups.all("securityGroupInfo/item") {
        let id = group.get("groupId").unwrap_or_default();
        // The default group is a part of its VPC.
        if group.get("groupName") == Some("default") || !survey.wants("AWS::EC2::SecurityGroup", id) {
            continue;
        }

        let tags = group.pairs("tagSet/item");
        survey.add(
            "AWS::EC2::SecurityGroup",
            id,
            json!({ "description": group.get("groupDescription"), "tags": tags }),
        );

        for (type_name, list) in DIRECTIONS {
            for rule in group.all(list) {
                let ports =
                    ["ipProtocol", "fromPort", "toPort"].map(|name| rule.get(name).unwrap_or("-1")).join(" ");
                for peer in PEERS.iter().flat_map(|path| rule.all(path)) {
                    survey.add(type_name, &format!("{id} {ports} {}", peer.text), json!({}));
                }
            }
        }
    }
    Ok(())
}
