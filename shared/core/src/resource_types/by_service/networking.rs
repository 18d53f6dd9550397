//! Facts that the schemas do not give about the resource types of the services that name and route traffic. Other
//! modules look them up with [`facts`](crate::resource_types::facts).
//!
//! Each entry sets only the fields in which its type differs from the defaults (`ORDINARY`). [`TypeFacts`] explains the
//! fields. The `migration` facts translate the physical ids of the command line tool go-to-k/cdkd, whose state records
//! cdkd takes over.

use serde_json::Value;

use crate::json::scalar;
use crate::resource_types::{
    AttributeFacts, IdentifierFacts, IdentityFacts, MigrationFacts, NameFacts, Naming, ORDINARY, Spelling,
    TimingFacts, ToolId, TypeFacts, UpdateFacts,
};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::CloudFront::Distribution",
        timing: TimingFacts {
            typical_seconds: 232,
            // The handler of a deployment to a bucket invalidates paths, which a distribution accepts at any
            // time.
            usable_early_by: Some(&["AWS::Route53::RecordSet", "Custom::CDKBucketDeployment"]),
            // It takes four minutes until all edge locations have a new distribution, and a run does not wait for that.
            // The domain name works earlier, and requests come to edge locations that have it.
            stabilizes_later: true,
            ..TimingFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Route53::HostedZone",
        names: NameFacts {
            // The name is a domain name.
            naming: Naming::Never,
            ..NameFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Route53::RecordSet",
        identity: IdentityFacts {
            spelling: Some(Spelling {
                property: "Name",
                normalized: |name| name.trim_end_matches('.').to_lowercase(),
            }),
            ..IdentityFacts::ORDINARY
        },
        identifier: IdentifierFacts {
            changing_identifier: &["SetIdentifier", "Type"],
            // The identifier is `name|zone|type|set`. Its last part is empty if the record has no `SetIdentifier`.
            missing_identifier_part: Some(|_, _| Some(("SetIdentifier", ""))),
            ..IdentifierFacts::ORDINARY
        },
        attributes: AttributeFacts {
            reference_of_identifier: Some(record_set_name),
            ..AttributeFacts::ORDINARY
        },
        update: UpdateFacts {
            // An update would add a record with the new name, and leave the old one.
            also_create_only: &["Name"],
            ..UpdateFacts::ORDINARY
        },
        migration: MigrationFacts {
            tool_id: Some(ToolId::Parts(3, record_set_identifier)),
            ..MigrationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ServiceDiscovery::Instance",
        attributes: AttributeFacts { reference: Some("InstanceId"), ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::ServiceDiscovery::Service",
        names: NameFacts {
            // The name is a domain name.
            naming: Naming::Never,
            ..NameFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::VpcLattice::Listener",
        identity: IdentityFacts { name_scope: &["ServiceIdentifier"], ..IdentityFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::VpcLattice::Rule",
        identity: IdentityFacts {
            name_scope: &["ListenerIdentifier", "ServiceIdentifier"],
            ..IdentityFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::VpcLattice::Service",
        names: NameFacts {
            naming: Naming::LowerCase("Name", 40),
            reserved_prefixes: &["svc-"],
            ..NameFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::VpcLattice::ServiceNetwork",
        names: NameFacts {
            naming: Naming::LowerCase("Name", 63),
            reserved_prefixes: &["servicenetwork-"],
            ..NameFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::VpcLattice::TargetGroup",
        names: NameFacts {
            naming: Naming::LowerCase("Name", 128),
            reserved_prefixes: &["tg-"],
            ..NameFacts::ORDINARY
        },
        ..ORDINARY
    },
];

/// Returns what `Ref` gives for a record set: the name from its identifier `name|zone|type|set`, without the final dot.
fn record_set_name(identifier: &str) -> Option<String> {
    let name = identifier.split('|').next()?;
    Some(name.trim_end_matches('.').to_owned())
}

/// Converts the command line tool's `zone|name|type` to Cloud Control's `name|zone|type|set`.
fn record_set_identifier(parts: &[&str], properties: Option<&Value>) -> Option<String> {
    let [zone, name, kind] = parts else { return None };
    let set = properties?.get("SetIdentifier").and_then(scalar).unwrap_or_default();
    Some(format!("{name}|{zone}|{kind}|{set}"))
}
