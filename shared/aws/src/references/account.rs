//! Looks up resources of the account that a template needs before it can be evaluated: the availability zones for
//! `Fn::GetAZs`, and for the section `Rules` the values of an AWS-specific parameter type, such as all VPC ids.
//!
//! Sources: AWS CloudFormation User Guide, "Rule functions"; Amazon EC2 API Reference, the `Describe`
//! actions; AWS Systems Manager API Reference, `DescribeParameters`; Amazon Route 53 API Reference,
//! `ListHostedZones`.

use aws_config::SdkConfig;
use cdkd_core::name::Region;
use cdkd_core::template::{LookupResult, TAG_ATTRIBUTE_PREFIX};
use cdkd_core::{Code, Error, Result};

use crate::clients::ssm::ParameterStore;
use crate::clients::{ec2, route53};

/// How EC2 lists the values of a parameter type. `item_path` is the path to the elements in the response, and
/// `value_element` is the child that has the value. For the path `["vpcSet", "item"]` and the child `vpcId`, this
/// response has the value `vpc-0a1b2c3d`:
///
/// ```text
/// <vpcSet><item><vpcId>vpc-0a1b2c3d</vpcId></item></vpcSet>
/// ```
struct Ec2Listing {
    type_name: &'static str,
    action: &'static str,
    item_path: &'static [&'static str],
    value_element: &'static str,
    /// The name of the filter that selects a single value.
    filter_name: &'static str,
    /// Whether the action accepts a page size. Otherwise it returns everything at once.
    accepts_page_size: bool,
}

const EC2_LISTINGS: &[Ec2Listing] = &[
    Ec2Listing {
        type_name: "AWS::EC2::AvailabilityZone::Name",
        action: "DescribeAvailabilityZones",
        item_path: &["availabilityZoneInfo", "item"],
        value_element: "zoneName",
        filter_name: "zone-name",
        accepts_page_size: false,
    },
    Ec2Listing {
        type_name: "AWS::EC2::Instance::Id",
        action: "DescribeInstances",
        item_path: &["reservationSet", "item", "instancesSet", "item"],
        value_element: "instanceId",
        filter_name: "instance-id",
        accepts_page_size: true,
    },
    Ec2Listing {
        type_name: "AWS::EC2::KeyPair::KeyName",
        action: "DescribeKeyPairs",
        item_path: &["keySet", "item"],
        value_element: "keyName",
        filter_name: "key-name",
        accepts_page_size: false,
    },
    Ec2Listing {
        type_name: "AWS::EC2::SecurityGroup::GroupName",
        action: "DescribeSecurityGroups",
        item_path: &["securityGroupInfo", "item"],
        value_element: "groupName",
        filter_name: "group-name",
        accepts_page_size: true,
    },
    Ec2Listing {
        type_name: "AWS::EC2::SecurityGroup::Id",
        action: "DescribeSecurityGroups",
        item_path: &["securityGroupInfo", "item"],
        value_element: "groupId",
        filter_name: "group-id",
        accepts_page_size: true,
    },
    Ec2Listing {
        type_name: "AWS::EC2::Subnet::Id",
        action: "DescribeSubnets",
        item_path: &["subnetSet", "item"],
        value_element: "subnetId",
        filter_name: "subnet-id",
        accepts_page_size: true,
    },
    Ec2Listing {
        type_name: "AWS::EC2::VPC::Id",
        action: "DescribeVpcs",
        item_path: &["vpcSet", "item"],
        value_element: "vpcId",
        filter_name: "vpc-id",
        accepts_page_size: true,
    },
    Ec2Listing {
        type_name: "AWS::EC2::Volume::Id",
        action: "DescribeVolumes",
        item_path: &["volumeSet", "item"],
        value_element: "volumeId",
        filter_name: "volume-id",
        accepts_page_size: true,
    },
];

/// Lists network ACLs, for the attribute `DefaultNetworkAcl` of a VPC. No parameter type stands for them.
const NETWORK_ACLS: Ec2Listing = Ec2Listing {
    type_name: "",
    action: "DescribeNetworkAcls",
    item_path: &["networkAclSet", "item"],
    value_element: "networkAclId",
    filter_name: "",
    accepts_page_size: true,
};

/// The resources of the account in one region.
pub(crate) struct AccountResources<'a> {
    config: &'a SdkConfig,
    region: &'a Region,
}

impl<'a> AccountResources<'a> {
    pub(crate) fn new(config: &'a SdkConfig, region: &'a Region) -> Self {
        Self { config, region }
    }

    /// Returns what `Fn::GetAZs` lists, sorted: the availability zones with a default subnet, or all if there is none.
    ///
    /// Source: AWS CloudFormation Template Reference, "`Fn::GetAZs`".
    pub(crate) async fn zones(&self) -> Result<LookupResult> {
        let zones_of_subnets =
            Ec2Listing { value_element: "availabilityZone", ..*listing_for_type("AWS::EC2::Subnet::Id")? };
        match self.list_values(&zones_of_subnets, &[("default-for-az", "true")]).await? {
            LookupResult::List(zones) if zones.is_empty() => self.all_zones().await,
            found => Ok(found),
        }
    }

    /// Returns the availability zones of a region that this account can use, sorted by name. Local Zones and
    /// Wavelength Zones are left out.
    async fn all_zones(&self) -> Result<LookupResult> {
        self.list_values(
            listing_for_type("AWS::EC2::AvailabilityZone::Name")?,
            &[("zone-type", "availability-zone")],
        )
        .await
    }

    /// Returns all values that a parameter of this type may have in the region, sorted.
    pub(crate) async fn all_of_type(&self, type_name: &str) -> Result<LookupResult> {
        match type_name {
            "AWS::SSM::Parameter::Name" => self.parameter_names().await,
            "AWS::EC2::AvailabilityZone::Name" => self.all_zones().await,
            "AWS::Route53::HostedZone::Id" => self.hosted_zones().await,
            _ => self.list_values(listing_for_type(type_name)?, &[]).await,
        }
    }

    /// Returns an attribute of the resource that a value names. The list is empty if there is no such
    /// resource, or if it does not have this tag. For example, a rule with `Fn::ValueOf` asks for the `VpcId` of a
    /// subnet, or for `Tags.Team`.
    pub(crate) async fn attribute_of(
        &self,
        type_name: &str,
        value: &str,
        attribute: &str,
    ) -> Result<LookupResult> {
        // The default network ACL and security group of a VPC are separate resources that name the VPC.
        match attribute {
            "DefaultNetworkAcl" => {
                return self.list_values(&NETWORK_ACLS, &[("vpc-id", value), ("default", "true")]).await;
            }
            "DefaultSecurityGroup" => {
                let security_groups = listing_for_type("AWS::EC2::SecurityGroup::Id")?;
                return self
                    .list_values(security_groups, &[("vpc-id", value), ("group-name", "default")])
                    .await;
            }
            _ => {}
        }

        let listing = listing_for_type(type_name)?;
        let filters = [(listing.filter_name, value)];
        if let Some(tag_key) = attribute.strip_prefix(TAG_ATTRIBUTE_PREFIX) {
            let tag_value = self.tag_value(listing, &filters, tag_key).await?;
            return Ok(LookupResult::List(tag_value.into_iter().collect()));
        }

        let element = match attribute {
            "VpcId" => "vpcId",
            "AvailabilityZone" => "availabilityZone",
            other => {
                return Err(Error::new(
                    Code::InternalError,
                    format!(
                        "cdkd cannot look up the attribute `{other}` for a \
                rule of the template"
                    ),
                ));
            }
        };
        self.list_values(&Ec2Listing { value_element: element, ..*listing }, &filters).await
    }

    /// Returns the value of a tag of the resource that the filters select.
    async fn tag_value(
        &self,
        listing: &Ec2Listing,
        filters: &[(&str, &str)],
        tag_key: &str,
    ) -> Result<Option<String>> {
        let path = [listing.item_path, &["tagSet", "item"]].concat();
        for mut tag in self.describe_elements(listing, filters, &path).await? {
            if tag.get("key").is_some_and(|key| key == tag_key) {
                return Ok(tag.remove("value"));
            }
        }
        Ok(None)
    }

    /// Returns the values that a listing finds, sorted.
    async fn list_values(&self, listing: &Ec2Listing, filters: &[(&str, &str)]) -> Result<LookupResult> {
        let items = self.describe_elements(listing, filters, listing.item_path).await?;
        let mut values: Vec<_> =
            items.into_iter().filter_map(|mut item| item.remove(listing.value_element)).collect();
        values.sort();
        Ok(LookupResult::List(values))
    }

    /// Calls the listing's EC2 action with these filters, and returns the elements at `path` in the response.
    async fn describe_elements(
        &self,
        listing: &Ec2Listing,
        filters: &[(&str, &str)],
        path: &[&str],
    ) -> Result<Vec<ec2::Fields>> {
        let mut parameters: Vec<(String, &str)> = Vec::new();
        for (index, &(name, value)) in filters.iter().enumerate() {
            let number = index + 1;
            parameters.push((format!("Filter.{number}.Name"), name));
            parameters.push((format!("Filter.{number}.Value.1"), value));
        }
        if listing.accepts_page_size {
            parameters.push(("MaxResults".to_owned(), "1000"));
        }
        ec2::describe(self.config, self.region, listing.action, &parameters, path).await
    }

    async fn hosted_zones(&self) -> Result<LookupResult> {
        let ids = route53::hosted_zones(self.config, self.region).await;
        let mut ids = ids.map_err(|failure| failure.into_error("ask Route 53 for the hosted zones"))?;
        ids.sort();
        Ok(LookupResult::List(ids))
    }

    async fn parameter_names(&self) -> Result<LookupResult> {
        let client = ParameterStore::new(self.config, self.region);
        let parameters = client.list("DescribeParameters", serde_json::json!({ "MaxResults": 50 })).await;
        let parameters = parameters.map_err(|failure| {
            failure.into_error(&format!("list the parameters of Parameter Store in {}", self.region))
        })?;
        let mut names: Vec<_> = parameters.into_iter().map(|parameter| parameter.name).collect();
        names.sort();
        Ok(LookupResult::List(names))
    }
}

fn listing_for_type(type_name: &str) -> Result<&'static Ec2Listing> {
    EC2_LISTINGS.iter().find(|listing| listing.type_name == type_name).ok_or_else(|| {
        Error::new(
            Code::InternalError,
            format!(
                "cdkd cannot list the resources of type `{type_name}` to check a parameter or \
            rule of the template"
            ),
        )
    })
}
