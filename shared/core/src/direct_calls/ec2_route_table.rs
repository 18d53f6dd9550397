//! Creates an `AWS::EC2::RouteTable`, and deletes an `AWS::EC2::SubnetRouteTableAssociation`, by direct calls to EC2.
//! Cloud Control would wait for a fixed time after each. All other operations on these types go through Cloud Control.
//!
//! Source: Amazon EC2 API Reference.

use serde_json::json;

use super::ec2::{self, Kind};
use super::{ServiceType, pick};
use crate::resource_types::Service::Ec2;

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::EC2::RouteTable",
    properties: &["Tags", "VpcId"],
    create: Some(|calls, table| {
        let made = ec2::create(calls, &KIND, pick(table, &["VpcId"]), table)?;
        Ok(json!({ "RouteTableId": made["routeTableId"] }))
    }),
    update: None,
    delete: None,
};

const KIND: Kind = Kind {
    create: "CreateRouteTable",
    describe: "DescribeRouteTables",
    element: "routeTable",
    list: "routeTableSet",
    tagged_as: "route-table",
};

pub(super) const ASSOCIATION: ServiceType = ServiceType {
    name: "AWS::EC2::SubnetRouteTableAssociation",
    properties: &[],
    create: None,
    update: None,
    delete: Some(|calls, id| {
        let gone = &["InvalidAssociationID.NotFound"];
        calls.call_tolerating(Ec2.idempotent("DisassociateRouteTable"), json!({ "AssociationId": id }), gone)
    }),
};
