//! Lists the *exclusive* resources, which can belong to only one owner at a time. For example, a target group belongs
//! to one load balancer. AWS refuses a new owner while the old one exists, so a run does not move such a resource if it
//! also changes the owner.
//!
//! Sources: the errors `TargetGroupAssociationLimit` of Elastic Load Balancing and `Resource.AlreadyAssociated` of EC2.

use serde_json::Value;

const TARGET_GROUP: &str = "AWS::ElasticLoadBalancingV2::TargetGroup";

const ELASTIC_IP: &str = "AWS::EC2::EIP";

/// A type whose resources attach an exclusive resource to its owner. For example, a listener (`type_name`) attaches a
/// target group (`exclusive_type`) to the load balancer in its `LoadBalancerArn` (`owner_properties`).
struct Link {
    exclusive_type: &'static str,
    type_name: &'static str,
    /// The properties of the link that identify the owner.
    owner_properties: &'static [&'static str],
}

const LINKS: &[Link] = &[
    // A NAT gateway or a load balancer names its Elastic IP directly, so it is both the link and the owner. A change of
    // a listed property replaces it, and the replacement is another owner.
    Link {
        exclusive_type: ELASTIC_IP,
        type_name: "AWS::EC2::NatGateway",
        owner_properties: &["SubnetId", "ConnectivityType", "PrivateIpAddress"],
    },
    Link {
        exclusive_type: ELASTIC_IP,
        type_name: "AWS::ElasticLoadBalancingV2::LoadBalancer",
        owner_properties: &["Type", "Scheme", "Name"],
    },
    Link {
        exclusive_type: "AWS::EC2::InternetGateway",
        type_name: "AWS::EC2::VPCGatewayAttachment",
        owner_properties: &["VpcId"],
    },
    Link {
        exclusive_type: "AWS::EC2::VPNGateway",
        type_name: "AWS::EC2::VPCGatewayAttachment",
        owner_properties: &["VpcId"],
    },
    Link {
        exclusive_type: TARGET_GROUP,
        type_name: "AWS::ElasticLoadBalancingV2::Listener",
        owner_properties: &["LoadBalancerArn"],
    },
    Link {
        exclusive_type: TARGET_GROUP,
        type_name: "AWS::ElasticLoadBalancingV2::ListenerRule",
        owner_properties: &["ListenerArn"],
    },
];

/// Whether a resource of this type can have only one owner.
pub(crate) fn is_exclusive(type_name: &str) -> bool {
    LINKS.iter().any(|link| link.exclusive_type == type_name)
}

/// Returns a key that identifies the owner of an exclusive resource, or `None` if `LINKS` has no such link.
///
/// `link_type` and `properties` describe the resource that attaches the exclusive resource. For example, a listener
/// attaches a target group, and the key is then the id of the listener's load balancer.
pub(crate) fn owner_through(exclusive_type: &str, link_type: &str, properties: &Value) -> Option<String> {
    let link =
        LINKS.iter().find(|link| link.exclusive_type == exclusive_type && link.type_name == link_type)?;
    let values: Vec<&str> =
        link.owner_properties.iter().map(|name| properties[name].as_str().unwrap_or_default()).collect();
    let owner = values.join("|");

    // A listener names a load balancer, and a listener rule names a listener. Both must give the same key, so the key
    // is the `ID` that `…:loadbalancer/app/NAME/ID` and `…:listener/app/NAME/ID/…` have in common.
    if exclusive_type == TARGET_GROUP && owner.starts_with("arn:") {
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
        let owner =
            |properties: Value| owner_through(ELASTIC_IP, "AWS::EC2::NatGateway", &properties).unwrap();
        let first = owner(json!({ "SubnetId": "a", "AllocationId": "1" }));
        assert_eq!(first, owner(json!({ "SubnetId": "a", "AllocationId": "2" })));
        assert_ne!(first, owner(json!({ "SubnetId": "a", "PrivateIpAddress": "10.0.0.9" })));
    }
}
