//! Creates and deletes an `AWS::EC2::VPC` by direct calls to EC2, which avoid the fixed waits of Cloud Control. Updates
//! go through Cloud Control.
//!
//! Source: Amazon EC2 API Reference.

use serde_json::{Value, json};

use super::ec2::{self, Kind};
use super::{Calls, OrStop, ServiceType, pick, text};
use crate::resource_types::Service::Ec2;

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::EC2::VPC",
    properties: &["CidrBlock", "EnableDnsHostnames", "EnableDnsSupport", "InstanceTenancy", "Tags"],
    create: Some(create),
    update: None,
    delete: Some(|calls, id| {
        calls.call_tolerating(Ec2.idempotent("DeleteVpc"), json!({ "VpcId": id }), &["InvalidVpcID.NotFound"])
    }),
};

const KIND: Kind =
    Kind { create: "CreateVpc", describe: "DescribeVpcs", element: "vpc", list: "vpcSet", tagged_as: "vpc" };

fn create(calls: &mut Calls<'_>, vpc: &Value) -> OrStop<Value> {
    let made = ec2::create(calls, &KIND, pick(vpc, &["CidrBlock", "InstanceTenancy"]), vpc)?;
    let id = text(&made, "vpcId");
    calls.created_id = Some(id.to_owned());

    // A request is needed only for a value that differs from the default of a new VPC.
    for (property, value) in [("EnableDnsSupport", false), ("EnableDnsHostnames", true)] {
        if vpc.get(property) == Some(&json!(value)) {
            let input = json!({ "VpcId": id, property: { "Value": value } });
            calls.call(Ec2.idempotent("ModifyVpcAttribute"), input)?;
        }
    }

    // The other attributes are read from Cloud Control.
    Ok(json!({ "VpcId": id }))
}
