//! What is special about the types `AWS::EC2::*`.

use super::{ORDINARY, TypeFacts};

pub(super) const TYPES: &[TypeFacts] = &[
    TypeFacts { name: "AWS::EC2::InternetGateway", is_released_late: true, ..ORDINARY },
    TypeFacts { name: "AWS::EC2::SecurityGroup", is_released_late: true, name_scope: &["VpcId"], ..ORDINARY },
    TypeFacts { name: "AWS::EC2::Subnet", is_released_late: true, ..ORDINARY },
    TypeFacts { name: "AWS::EC2::VPCGatewayAttachment", is_released_late: true, ..ORDINARY },
];
