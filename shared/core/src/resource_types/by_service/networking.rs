//! What is special about the types of the services that name and route traffic.

use serde_json::Value;

use crate::json::scalar;
use crate::resource_types::{Naming, ORDINARY, Spelling, ToolId, TypeFacts};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::CloudFront::Distribution",
        typical_seconds: 232,
        // The handler of a deployment to a bucket invalidates paths, which a distribution accepts at any
        // time.
        usable_early_by: Some(&["AWS::Route53::RecordSet", "Custom::CDKBucketDeployment"]),
        // It takes four minutes until all edge locations have a new distribution. Its domain name works
        // earlier, and requests come to edge locations that have it.
        stabilizes_later: true,
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Route53::HostedZone",
        // The name is a domain name.
        naming: Naming::Never,
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Route53::RecordSet",
        reference_of_identifier: Some(|id| Some(id.split('|').next()?.trim_end_matches('.').to_owned())),
        changing_identifier: &["SetIdentifier", "Type"],
        missing_identifier_part: Some(|_, _| Some(("SetIdentifier", ""))),
        // An update would add a record with the new name, and leave the old one.
        also_create_only: &["Name"],
        spelling: Some(Spelling {
            property: "Name",
            normalized: |name| name.trim_end_matches('.').to_lowercase(),
        }),
        tool_id: Some(ToolId::Parts(3, record_set_identifier)),
        ..ORDINARY
    },
    TypeFacts { name: "AWS::ServiceDiscovery::Instance", reference: Some("InstanceId"), ..ORDINARY },
    TypeFacts {
        name: "AWS::ServiceDiscovery::Service",
        // The name is a domain name.
        naming: Naming::Never,
        ..ORDINARY
    },
    TypeFacts { name: "AWS::VpcLattice::Listener", name_scope: &["ServiceIdentifier"], ..ORDINARY },
    TypeFacts {
        name: "AWS::VpcLattice::Rule",
        name_scope: &["ListenerIdentifier", "ServiceIdentifier"],
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::VpcLattice::Service",
        naming: Naming::LowerCase("Name", 40),
        reserved_prefixes: &["svc-"],
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::VpcLattice::ServiceNetwork",
        naming: Naming::LowerCase("Name", 63),
        reserved_prefixes: &["servicenetwork-"],
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::VpcLattice::TargetGroup",
        naming: Naming::LowerCase("Name", 128),
        reserved_prefixes: &["tg-"],
        ..ORDINARY
    },
];

fn record_set_identifier(parts: &[&str], properties: Option<&Value>) -> Option<String> {
    let [zone, name, kind] = parts else { return None };
    let set = properties?.get("SetIdentifier").and_then(scalar).unwrap_or_default();
    Some(format!("{name}|{zone}|{kind}|{set}"))
}
