//! Lists the *exclusive* resources, which can belong to only one owner at a time. For example, a target group belongs
//! to one load balancer. AWS refuses a new owner while the old one exists, so a run does not move such a resource if it
//! also changes the owner.
//!
//! Sources: the errors `TargetGroupAssociationLimit` of Elastic Load Balancing and `Resource.AlreadyAssociated` of EC2.

use serde_json::Value;

const TARGET_GROUP: &str = "AWS::ElasticLoadBalancingV2::TargetGroup";

const ADDRESS: &str = "AWS::EC2::EIP";

/// Each entry has the exclusive type, the type that links it to an owner, and the properties of the link that identify
/// the owner.
const LINKS: &[(&str, &str, &[&str])] = &[
    // These types are the owners themselves. A change of one of the listed properties means another owner.
    (ADDRESS, "AWS::EC2::NatGateway", &["SubnetId", "ConnectivityType", "PrivateIpAddress"]),
    (ADDRESS, "AWS::ElasticLoadBalancingV2::LoadBalancer", &["Type", "Scheme", "Name"]),
    ("AWS::EC2::InternetGateway", "AWS::EC2::VPCGatewayAttachment", &["VpcId"]),
    ("AWS::EC2::VPNGateway", "AWS::EC2::VPCGatewayAttachment", &["VpcId"]),
    (TARGET_GROUP, "AWS::ElasticLoadBalancingV2::Listener", &["LoadBalancerArn"]),
    (TARGET_GROUP, "AWS::ElasticLoadBalancingV2::ListenerRule", &["ListenerArn"]),
];

/// Whether a resource of this type can have only one owner.
pub(crate) fn is_exclusive(type_name: &str) -> bool {
    LINKS.iter().any(|(exclusive, ..)| *exclusive == type_name)
}

/// Returns a key that identifies the owner of a resource of the type `exclusive`. `link` and `properties` are the type and the
/// properties of the resource that attaches it. For a target group and its listener, the key is the id of the load balancer.
pub(crate) fn owner_through(exclusive: &str, link: &str, properties: &Value) -> Option<String> {
    let (.., names) = LINKS
        .iter()
        .find(|(exclusive_type, link_type, _)| *exclusive_type == exclusive && *link_type == link)?;
    let values: Vec<&str> = names.iter().map(|name| properties[name].as_str().unwrap_or_default()).collect();
    let owner = values.join("|");
    // The ARNs of a load balancer and of its listeners have its id in the same place.
    if exclusive == TARGET_GROUP && owner.starts_with("arn:") {
        return owner.split('/').nth(3).map(str::to_owned);
    }
    Some(owner)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_gateway_with_another_private_address_is_another_owner() {
        let owner = |properties: Value| owner_through(ADDRESS, "AWS::EC2::NatGateway", &properties).unwrap();
        let first = owner(json!({ "SubnetId": "a", "AllocationId": "1" }));
        assert_eq!(first, owner(json!({ "SubnetId": "a", "AllocationId": "2" })));
        assert_ne!(first, owner(json!({ "SubnetId": "a", "PrivateIpAddress": "10.0.0.9" })));
    }
}
