//! Creates an `AWS::EC2::InternetGateway` by a direct call to EC2, which avoids the fixed wait of Cloud Control.
//! Updates and deletes go through Cloud Control.
//!
//! Source: Amazon EC2 API Reference.

use serde_json::{Map, json};

use super::ServiceType;
use super::ec2::{self, Kind};

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::EC2::InternetGateway",
    properties: &["Tags"],
    create: Some(|calls, gateway| {
        let made = ec2::create(calls, &KIND, Map::new(), gateway)?;
        Ok(json!({ "InternetGatewayId": made["internetGatewayId"] }))
    }),
    update: None,
    delete: None,
};

const KIND: Kind = Kind {
    create: "CreateInternetGateway",
    describe: "DescribeInternetGateways",
    element: "internetGateway",
    list: "internetGatewaySet",
    tagged_as: "internet-gateway",
};
