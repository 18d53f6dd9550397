//! Facts that the schemas do not give about the resource types of EC2. Other modules look them up with
//! [`facts`](crate::resource_types::facts).
//!
//! Each entry sets only the fields in which its type differs from the defaults (`ORDINARY`). [`TypeFacts`] explains the
//! fields. The `migration` facts translate the physical ids of the command line tool go-to-k/cdkd, whose state records
//! cdkd takes over.

use serde_json::Value;

use crate::resource_types::{
    AttributeFacts, CloudFormationFacts, DeleteFacts, DriftFacts, Grant, IdentifierFacts, IdentityFacts,
    ListedItem, ListedResources, MigrationFacts, NameFacts, Naming, ORDINARY, PlanFacts, Properties,
    RequestFacts, ServiceDelete, TimingFacts, ToolId, TypeFacts, UpdateFacts, echoes,
};

/// Returns Cloud Control's identifier of a route, `TABLE|DESTINATION`, from its properties.
fn route_identifier(route: &Value) -> Option<String> {
    let names = ["DestinationCidrBlock", "DestinationIpv6CidrBlock", "DestinationPrefixListId"];
    let destination = names.iter().find_map(|name| route[name].as_str())?;
    Some(format!("{}|{destination}", route["RouteTableId"].as_str()?))
}

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::EC2::ClientVpnTargetNetworkAssociation",
        attributes: AttributeFacts { more_attributes: &["AssociationId"], ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EC2::EC2Fleet",
        timing: TimingFacts { starts_instances: true, ..TimingFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EC2::EIP",
        // The identifier is `ADDRESS|ALLOCATION_ID`, but CloudFormation's physical id is the public address alone. Only
        // EC2 can tell the allocation id.
        migration: MigrationFacts { needs_lookup: Some(|id| !id.contains('|')), ..MigrationFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EC2::Instance",
        timing: TimingFacts { starts_instances: true, typical_seconds: 15, ..TimingFacts::ORDINARY },
        drift: DriftFacts { extended_by_aws: &["BlockDeviceMappings", "Volumes"], ..DriftFacts::ORDINARY },
        cloudformation: CloudFormationFacts {
            may_wait_for_signals: true,
            is_made_again_with_new_id: true,
            ..CloudFormationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EC2::InternetGateway",
        timing: TimingFacts { is_freed_late: true, ..TimingFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EC2::LaunchTemplate",
        names: NameFacts { naming: Naming::AnyCase("LaunchTemplateName", 128), ..NameFacts::ORDINARY },
        attributes: AttributeFacts {
            versions: &["DefaultVersionNumber", "LatestVersionNumber"],
            ..AttributeFacts::ORDINARY
        },
        cloudformation: CloudFormationFacts { has_user_data_of_group: true, ..CloudFormationFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EC2::NatGateway",
        timing: TimingFacts {
            typical_seconds: 96,
            // Routes can lead to a gateway that is still pending. Only traffic has to wait.
            usable_early_by: Some(&["AWS::EC2::Route"]),
            ..TimingFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EC2::Route",
        identifier: IdentifierFacts {
            identifier_of_properties: Some(route_identifier),
            ..IdentifierFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EC2::SecurityGroup",
        identity: IdentityFacts { name_scope: &["VpcId"], ..IdentityFacts::ORDINARY },
        names: NameFacts {
            naming: Naming::AnyCase("GroupName", 255),
            reserved_prefixes: &["sg-"],
            ..NameFacts::ORDINARY
        },
        attributes: AttributeFacts {
            // `Ref` returns the `GroupName` of a group that has no `VpcId`.
            reference_without: Some(("VpcId", "GroupName")),
            ..AttributeFacts::ORDINARY
        },
        plan: PlanFacts { has_unreadable_id: true, grant: Some(Grant::Rules), ..PlanFacts::ORDINARY },
        timing: TimingFacts { is_freed_late: true, ..TimingFacts::ORDINARY },
        update: UpdateFacts {
            shared_lists: &["SecurityGroupEgress", "SecurityGroupIngress"],
            ..UpdateFacts::ORDINARY
        },
        drift: DriftFacts {
            always_returned: Properties::Only(&["SecurityGroupEgress", "SecurityGroupIngress"]),
            // AWS gives a group without rules an egress rule that lets everything out, but no ingress rule. So if the
            // template has no rules, only an ingress rule in AWS is drift.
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
            ..DriftFacts::ORDINARY
        },
        migration: MigrationFacts {
            // A physical id that does not begin with `sg-` is the name of the group. Only EC2 can tell the group's id.
            needs_lookup: Some(|id| !id.starts_with("sg-")),
            tool_id: Some(ToolId::Whole(|id| id.starts_with("sg-").then(|| id.to_owned()))),
            ..MigrationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EC2::SecurityGroupEgress",
        plan: PlanFacts { grant: Some(Grant::Egress), ..PlanFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EC2::SecurityGroupIngress",
        plan: PlanFacts { grant: Some(Grant::Ingress), ..PlanFacts::ORDINARY },
        delete: DeleteFacts {
            // Early versions of the command line tool have not recorded the id of a security group rule. Such a rule is
            // revoked from its group by its content.
            service_delete: Some(ServiceDelete::Rule),
            ..DeleteFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EC2::SpotFleet",
        timing: TimingFacts { starts_instances: true, ..TimingFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EC2::Subnet",
        timing: TimingFacts { is_freed_late: true, ..TimingFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EC2::TransitGatewayRouteTablePropagation",
        attributes: AttributeFacts {
            // The identifier is `TABLE|ATTACHMENT`, and `Ref` returns `ATTACHMENT_TABLE`.
            reference_of_identifier: Some(|id| {
                id.split_once('|').map(|(table, attachment)| format!("{attachment}_{table}"))
            }),
            ..AttributeFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EC2::Volume",
        request: RequestFacts { drop_refused_echoes: Some(echoes::trim_volume), ..RequestFacts::ORDINARY },
        delete: DeleteFacts { service_delete: Some(ServiceDelete::Volume), ..DeleteFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EC2::VPCCidrBlock",
        attributes: AttributeFacts { reference: Some("Id"), ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EC2::VPCGatewayAttachment",
        identifier: IdentifierFacts {
            // The identifier is `IGW|VPC` for an internet gateway, and `VGW|VPC` for a VPN gateway.
            identifier_of_properties: Some(|attachment| {
                let kind = if attachment["VpnGatewayId"].is_null() { "IGW" } else { "VGW" };
                Some(format!("{kind}|{}", attachment["VpcId"].as_str()?))
            }),
            ..IdentifierFacts::ORDINARY
        },
        timing: TimingFacts { is_freed_late: true, ..TimingFacts::ORDINARY },
        migration: MigrationFacts {
            tool_id: Some(ToolId::Parts(2, attachment_identifier_from_tool_id)),
            ..MigrationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EC2::VPNConnection",
        drift: DriftFacts { filled_by_aws: &["VpnTunnelOptionsSpecifications"], ..DriftFacts::ORDINARY },
        ..ORDINARY
    },
];

/// Converts the command line tool's `igw-1|vpc-1` to Cloud Control's `IGW|vpc-1`.
fn attachment_identifier_from_tool_id(parts: &[&str], _properties: Option<&Value>) -> Option<String> {
    let [gateway, vpc] = parts else { return None };
    let kind = if gateway.starts_with("igw-") {
        "IGW"
    } else if gateway.starts_with("vgw-") {
        "VGW"
    } else {
        *gateway
    };
    Some(format!("{kind}|{vpc}"))
}
