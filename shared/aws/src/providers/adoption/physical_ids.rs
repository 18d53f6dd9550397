//! Asks EC2 for the Cloud Control identifiers that do not follow from the physical ids of CloudFormation. Start with
//! `CloudFormation::complete_physical_ids`.

use std::collections::BTreeMap;

use cdkd_core::Result;
use cdkd_core::assembly::description::StackDescription;
use cdkd_core::name::Region;
use cdkd_core::resource_types::facts;

use crate::clients::ec2;
use crate::references::cloudformation::CloudFormation;

impl CloudFormation {
    /// Converts CloudFormation's physical ids to Cloud Control identifiers where that takes a request to EC2:
    ///
    /// - CloudFormation knows an Elastic IP address by `{ip}`, and Cloud Control needs `{ip}|{allocation id}`.
    /// - CloudFormation knows a security group in the default VPC by its name, and Cloud Control needs `sg-…`.
    pub(super) async fn complete_physical_ids(
        &self,
        region: &Region,
        description: &mut StackDescription,
    ) -> Result<()> {
        // The first visit changes nothing. It only finds out whether the requests to EC2 are needed.
        let mut has_incomplete_ids = false;
        visit_incomplete_ids(description, &mut |_| has_incomplete_ids = true);
        if !has_incomplete_ids {
            return Ok(());
        }

        let mut complete_ids = self.elastic_ip_identifiers(region).await?;
        complete_ids.extend(self.default_vpc_security_group_ids(region).await?);
        visit_incomplete_ids(description, &mut |id| {
            if let Some(complete) = complete_ids.get(id) {
                id.clone_from(complete);
            }
        });
        Ok(())
    }

    /// Returns the Cloud Control identifiers of a region's Elastic IP addresses, by their IP addresses.
    async fn elastic_ip_identifiers(&self, region: &Region) -> Result<BTreeMap<String, String>> {
        let path = ["addressesSet", "item"];
        let mut identifiers = BTreeMap::new();
        for address in ec2::describe(&self.aws.config, region, "DescribeAddresses", &[], &path).await? {
            if let (Some(ip), Some(allocation)) = (address.get("publicIp"), address.get("allocationId")) {
                identifiers.insert(ip.clone(), format!("{ip}|{allocation}"));
            }
        }
        Ok(identifiers)
    }

    /// Returns the ids of the security groups in a region's default VPC, by their names.
    async fn default_vpc_security_group_ids(&self, region: &Region) -> Result<BTreeMap<String, String>> {
        let config = &self.aws.config;
        let only_default = ec2_filter("is-default", "true");
        let vpcs = ec2::describe(config, region, "DescribeVpcs", &only_default, &["vpcSet", "item"]).await?;
        let default_vpcs =
            vpcs.iter().filter(|vpc| vpc.get("isDefault").is_some_and(|value| value == "true"));

        let mut ids = BTreeMap::new();
        for vpc_id in default_vpcs.filter_map(|vpc| vpc.get("vpcId")) {
            let in_vpc = ec2_filter("vpc-id", vpc_id);
            let path = ["securityGroupInfo", "item"];
            for group in ec2::describe(config, region, "DescribeSecurityGroups", &in_vpc, &path).await? {
                if let (Some(name), Some(id)) = (group.get("groupName"), group.get("groupId")) {
                    ids.insert(name.clone(), id.clone());
                }
            }
        }
        Ok(ids)
    }
}

/// Returns the parameters of an EC2 request that filter its results by one field.
fn ec2_filter<'f>(name: &'f str, value: &'f str) -> [(String, &'f str); 2] {
    [("Filter.1.Name".to_owned(), name), ("Filter.1.Value.1".to_owned(), value)]
}

/// Visits the physical ids, in a stack and its nested stacks, that need a request to EC2 to become Cloud Control identifiers.
fn visit_incomplete_ids(stack: &mut StackDescription, visit: &mut dyn FnMut(&mut String)) {
    for (logical_id, physical_id) in &mut stack.resources {
        let type_name = stack.template["Resources"][logical_id.as_str()]["Type"].as_str();
        let migration = &facts(type_name.unwrap_or_default()).migration;
        if migration.needs_lookup.is_some_and(|needs_lookup| needs_lookup(physical_id)) {
            let mut id_text = physical_id.to_string();
            visit(&mut id_text);
            *physical_id = id_text.into();
        }
    }
    stack.nested.values_mut().for_each(|child| visit_incomplete_ids(child, visit));
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn elastic_ips_are_found_in_nested_stacks_too() {
        let template = |kind: &str| json!({ "Resources": { "A": { "Type": kind } } });
        let stack = |kind: &str| StackDescription {
            template: template(kind),
            resources: [("A".to_owned(), kind.into())].into(),
            ..StackDescription::default()
        };
        let mut parent = stack("AWS::EC2::VPC");
        parent.nested.insert("Child".to_owned(), stack("AWS::EC2::EIP"));
        visit_incomplete_ids(&mut parent, &mut |address| address.push_str("|eipalloc-1"));
        let ids = parent.adopted().resources.into_iter().collect::<Vec<_>>();
        let id = |path: &str, physical_id: &str| (path.into(), physical_id.into());
        assert_eq!(ids, [id("A", "AWS::EC2::VPC"), id("Child~A", "AWS::EC2::EIP|eipalloc-1")]);
    }
}
