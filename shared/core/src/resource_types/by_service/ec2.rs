//! What is special about the types of EC2.

use serde_json::Value;

use crate::resource_types::{
    Grant, ListedItem, ListedResources, Naming, ORDINARY, Properties, ServiceDelete, ToolId, TypeFacts,
    echoes,
};

fn route_identifier(route: &Value) -> Option<String> {
    let names = ["DestinationCidrBlock", "DestinationIpv6CidrBlock", "DestinationPrefixListId"];
    let destination = names.iter().find_map(|name| route[name].as_str())?;
    Some(format!("{}|{destination}", route["RouteTableId"].as_str()?))
}

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::EC2::ClientVpnTargetNetworkAssociation",
        more_attributes: &["AssociationId"],
        ..ORDINARY
    },
    TypeFacts { name: "AWS::EC2::EC2Fleet", starts_instances: true, ..ORDINARY },
    TypeFacts { name: "AWS::EC2::EIP", needs_lookup: Some(|id| !id.contains('|')), ..ORDINARY },
    TypeFacts {
        name: "AWS::EC2::Instance",
        starts_instances: true,
        typical_seconds: 15,
        extended_by_aws: &["BlockDeviceMappings", "Volumes"],
        may_wait_for_signals: true,
        is_made_again_with_new_id: true,
        ..ORDINARY
    },
    TypeFacts { name: "AWS::EC2::InternetGateway", is_freed_late: true, ..ORDINARY },
    TypeFacts {
        name: "AWS::EC2::LaunchTemplate",
        naming: Naming::AnyCase("LaunchTemplateName", 128),
        versions: &["DefaultVersionNumber", "LatestVersionNumber"],
        has_user_data_of_group: true,
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EC2::NatGateway",
        typical_seconds: 96,
        // Routes can lead to a gateway that is still pending. Only traffic has to wait.
        usable_early_by: Some(&["AWS::EC2::Route"]),
        ..ORDINARY
    },
    TypeFacts { name: "AWS::EC2::Route", identifier_of_properties: Some(route_identifier), ..ORDINARY },
    TypeFacts {
        name: "AWS::EC2::SecurityGroup",
        has_unreadable_id: true,
        reference_without: Some(("VpcId", "GroupName")),
        needs_lookup: Some(|id| !id.starts_with("sg-")),
        tool_id: Some(ToolId::Whole(|id| id.starts_with("sg-").then(|| id.to_owned()))),
        always_returned: Properties::Only(&["SecurityGroupEgress", "SecurityGroupIngress"]),
        is_freed_late: true,
        name_scope: &["VpcId"],
        naming: Naming::AnyCase("GroupName", 255),
        reserved_prefixes: &["sg-"],
        grant: Some(Grant::Rules),
        shared_lists: &["SecurityGroupEgress", "SecurityGroupIngress"],
        // Without traffic rules of its own, a group lets everything out, but nothing in.
        empty_by_default: &["SecurityGroupIngress"],
        listed_resources: &[
            ListedResources {
                list: "SecurityGroupEgress",
                item_type: "AWS::EC2::SecurityGroupEgress",
                owner: "GroupId",
                item: ListedItem::Rule,
            },
            ListedResources {
                list: "SecurityGroupIngress",
                item_type: "AWS::EC2::SecurityGroupIngress",
                owner: "GroupId",
                item: ListedItem::Rule,
            },
        ],
        ..ORDINARY
    },
    TypeFacts { name: "AWS::EC2::SecurityGroupEgress", grant: Some(Grant::Egress), ..ORDINARY },
    TypeFacts {
        name: "AWS::EC2::SecurityGroupIngress",
        grant: Some(Grant::Ingress),
        // Early versions of the command line tool have not recorded the id of a security group rule.
        service_delete: Some(ServiceDelete::Rule),
        ..ORDINARY
    },
    TypeFacts { name: "AWS::EC2::SpotFleet", starts_instances: true, ..ORDINARY },
    TypeFacts { name: "AWS::EC2::Subnet", is_freed_late: true, ..ORDINARY },
    TypeFacts {
        name: "AWS::EC2::TransitGatewayRouteTablePropagation",
        reference_of_identifier: Some(|id| {
            id.split_once('|').map(|(table, attachment)| format!("{attachment}_{table}"))
        }),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EC2::Volume",
        drop_refused_echoes: Some(echoes::of_volume),
        service_delete: Some(ServiceDelete::Volume),
        ..ORDINARY
    },
    TypeFacts { name: "AWS::EC2::VPCCidrBlock", reference: Some("Id"), ..ORDINARY },
    TypeFacts {
        name: "AWS::EC2::VPCGatewayAttachment",
        is_freed_late: true,
        tool_id: Some(ToolId::Parts(2, attachment_identifier)),
        identifier_of_properties: Some(|attachment| {
            let kind = if attachment["VpnGatewayId"].is_null() { "IGW" } else { "VGW" };
            Some(format!("{kind}|{}", attachment["VpcId"].as_str()?))
        }),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EC2::VPNConnection",
        filled_by_aws: &["VpnTunnelOptionsSpecifications"],
        ..ORDINARY
    },
];

fn attachment_identifier(parts: &[&str], _: Option<&Value>) -> Option<String> {
    let [gateway, vpc] = parts else { return None };
    let kind = [("igw-", "IGW"), ("vgw-", "VGW")].into_iter().find(|(start, _)| gateway.starts_with(start));
    Some(format!("{}|{vpc}", kind.map_or(*gateway, |(_, kind)| kind)))
}
