//! Allocates and releases an `AWS::EC2::EIP` by direct calls to EC2, which avoid the fixed waits of Cloud Control.
//! Updates go through Cloud Control. The identifier is `{public ip}|{allocation id}`.
//!
//! Source: Amazon EC2 API Reference.

use serde_json::json;

use super::ec2::{self, Kind};
use super::{Calls, OrStop, ServiceType, Stop, pick, refused};
use crate::resource_types::Service::Ec2;

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::EC2::EIP",
    properties: &["Domain", "Tags"],
    create: Some(|calls, address| {
        let made = ec2::create(calls, &KIND, pick(address, &["Domain"]), address)?;
        Ok(json!({ "AllocationId": made["allocationId"], "PublicIp": made["publicIp"] }))
    }),
    update: None,
    delete: Some(release),
};

fn release(calls: &mut Calls<'_>, identifier: &str) -> OrStop<()> {
    let (_, allocation) = identifier.split_once('|').ok_or(Stop::ByCloudControl)?;
    let input = json!({ "AllocationId": allocation });
    let Err(refusal) = calls.call_or_refusal(Ec2.idempotent("ReleaseAddress"), input)? else {
        return Ok(());
    };

    match refusal.code.as_str() {
        "InvalidAllocationID.NotFound" => Ok(()),
        code if STILL_IN_USE.contains(&code) => {
            Err(refused("ConcurrentModificationException", &format!("{code}: {}", refusal.message)))
        }
        _ => Err(Stop::Refused(refusal)),
    }
}

/// The errors that a release gets for a moment after the address's NAT gateway was deleted. They are reported as a
/// conflict, so that the delete is retried (`ReleaseAddress` in the API Reference; terraform-provider-aws issue 49299).
const STILL_IN_USE: &[&str] =
    &["AuthFailure", "InvalidIPAddress.InUse", "InvalidNetworkInterfaceID.NotFound"];

const KIND: Kind = Kind {
    create: "AllocateAddress",
    describe: "DescribeAddresses",
    element: "",
    list: "addressesSet",
    tagged_as: "elastic-ip",
};
