//! Looks up resources of the account that a template needs before it can be evaluated: the availability zones for
//! `Fn::GetAZs`, and for the section `Rules` the values of an AWS-specific parameter type, such as all VPC ids.
//!
//! Sources: AWS CloudFormation User Guide, "Rule functions"; Amazon EC2 API Reference, the `Describe`
//! actions; AWS Systems Manager API Reference, `DescribeParameters`; Amazon Route 53 API Reference,
//! `ListHostedZones`.

use aws_config::SdkConfig;
use cdkd_core::name::Region;
use cdkd_core::template::{LookupResult, TAGS};
use cdkd_core::{Code, Error, Result};

use crate::clients::ssm::ParameterStore;
use crate::clients::{ec2, route53};

/// How EC2 lists the values of a parameter type. `items` is the path to the elements in the response, and
/// `value` is the child that has the value.
struct Listing {
    type_name: &'static str,
    action: &'static str,
    items: &'static [&'static str],
    value: &'static str,
    /// The name of the filter that selects a single value.
    filter: &'static str,
    /// Whether the action accepts a page size. Otherwise it returns everything at once.
    paged: bool,
}

const LISTINGS: &[Listing] = &[
    Listing {
        type_name: "AWS::EC2::AvailabilityZone::Name",
        action: "DescribeAvailabilityZones",
        items: &["availabilityZoneInfo", "item"],
        value: "zoneName",
        filter: "zone-name",
        paged: false,
    },
    Listing {
        type_name: "AWS::EC2::Instance::Id",
        action: "DescribeInstances",
        items: &["reservationSet", "item", "instancesSet", "item"],
        value: "instanceId",
        filter: "instance-id",
        paged: true,
    },
    Listing {
        type_name: "AWS::EC2::KeyPair::KeyName",
        action: "DescribeKeyPairs",
        items: &["keySet", "item"],
        value: "keyName",
        filter: "key-name",
        paged: false,
    },
    Listing {
        type_name: "AWS::EC2::SecurityGroup::GroupName",
        action: "DescribeSecurityGroups",
        items: &["securityGroupInfo", "item"],
        value: "groupName",
        filter: "group-name",
        paged: true,
    },
    Listing {
        type_name: "AWS::EC2::SecurityGroup::Id",
        action: "DescribeSecurityGroups",
        items: &["securityGroupInfo", "item"],
        value: "groupId",
        filter: "group-id",
        paged: true,
    },
    Listing {
        type_name: "AWS::EC2::Subnet::Id",
        action: "DescribeSubnets",
        items: &["subnetSet", "item"],
        value: "subnetId",
        filter: "subnet-id",
        paged: true,
    },
    Listing {
        type_name: "AWS::EC2::VPC::Id",
        action: "DescribeVpcs",
        items: &["vpcSet", "item"],
        value: "vpcId",
        filter: "vpc-id",
        paged: true,
    },
    Listing {
        type_name: "AWS::EC2::Volume::Id",
        action: "DescribeVolumes",
        items: &["volumeSet", "item"],
        value: "volumeId",
        filter: "volume-id",
        paged: true,
    },
];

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
        let subnets = Listing { value: "availabilityZone", ..*listing("AWS::EC2::Subnet::Id")? };
        match self.list_values(&subnets, &[("default-for-az", "true")]).await? {
            LookupResult::List(zones) if zones.is_empty() => self.all_zones().await,
            found => Ok(found),
        }
    }

    /// Returns the availability zones of a region that this account can use, sorted by name. Local Zones and
    /// Wavelength Zones are left out.
    async fn all_zones(&self) -> Result<LookupResult> {
        self.list_values(listing("AWS::EC2::AvailabilityZone::Name")?, &[("zone-type", "availability-zone")])
            .await
    }

    /// Returns all values that a parameter of this type may have in the region, sorted.
    pub(crate) async fn all_of_type(&self, type_name: &str) -> Result<LookupResult> {
        match type_name {
            "AWS::SSM::Parameter::Name" => self.parameter_names().await,
            "AWS::EC2::AvailabilityZone::Name" => self.all_zones().await,
            "AWS::Route53::HostedZone::Id" => self.hosted_zones().await,
            _ => self.list_values(listing(type_name)?, &[]).await,
        }
    }

    /// Returns an attribute of the resource that a value names. The list is empty if there is no such
    /// resource, or if it does not have this tag.
    pub(crate) async fn attribute_of(
        &self,
        type_name: &str,
        value: &str,
        attribute: &str,
    ) -> Result<LookupResult> {
        // The default network ACL and security group of a VPC are separate resources that name the VPC.
        let vpc_listing = |action, items, element| Listing {
            type_name: "",
            action,
            items,
            value: element,
            filter: "",
            paged: true,
        };
        let vpc = ("vpc-id", value);
        match attribute {
            "DefaultNetworkAcl" => {
                let listing = vpc_listing("DescribeNetworkAcls", &["networkAclSet", "item"], "networkAclId");
                return self.list_values(&listing, &[vpc, ("default", "true")]).await;
            }
            "DefaultSecurityGroup" => {
                let listing =
                    vpc_listing("DescribeSecurityGroups", &["securityGroupInfo", "item"], "groupId");
                return self.list_values(&listing, &[vpc, ("group-name", "default")]).await;
            }
            _ => {}
        }

        let listing = listing(type_name)?;
        let filters = [(listing.filter, value)];
        if let Some(tag) = attribute.strip_prefix(TAGS) {
            let path = [listing.items, &["tagSet", "item"]].concat();
            let tags = self.describe_elements(listing, &filters, &path).await?;
            let tag = tags.into_iter().find(|item| item.get("key").is_some_and(|key| key == tag));
            return Ok(LookupResult::List(tag.and_then(|mut tag| tag.remove("value")).into_iter().collect()));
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
        self.list_values(&Listing { value: element, ..*listing }, &filters).await
    }

    /// Returns the values that a listing finds, sorted.
    async fn list_values(&self, listing: &Listing, filters: &[(&str, &str)]) -> Result<LookupResult> {
        let items = self.describe_elements(listing, filters, listing.items).await?;
        let mut values: Vec<_> =
            items.into_iter().filter_map(|mut item| item.remove(listing.value)).collect();
        values.sort();
        Ok(LookupResult::List(values))
    }

    /// Calls the listing's EC2 action with these filters, and returns the elements at `path` in the response.
    async fn describe_elements(
        &self,
        listing: &Listing,
        filters: &[(&str, &str)],
        path: &[&str],
    ) -> Result<Vec<ec2::Fields>> {
        let filters = filters.iter().zip(1..).flat_map(|((name, value), number)| {
            [(format!("Filter.{number}.Name"), *name), (format!("Filter.{number}.Value.1"), *value)]
        });
        let size = listing.paged.then(|| ("MaxResults".to_owned(), "1000"));
        let parameters: Vec<_> = filters.chain(size).collect();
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
        let found = client.list("DescribeParameters", serde_json::json!({ "MaxResults": 50 })).await;
        let found = found.map_err(|failure| {
            failure.into_error(&format!("list the parameters of Parameter Store in {}", self.region))
        })?;
        let mut names: Vec<_> = found.into_iter().map(|parameter| parameter.name).collect();
        names.sort();
        Ok(LookupResult::List(names))
    }
}

fn listing(type_name: &str) -> Result<&'static Listing> {
    LISTINGS.iter().find(|listing| listing.type_name == type_name).ok_or_else(|| {
        Error::new(
            Code::InternalError,
            format!(
                "cdkd cannot list the resources of type `{type_name}` to check a parameter or \
            rule of the template"
            ),
        )
    })
}
