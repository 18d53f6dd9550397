//! Facts that the schemas do not give about the resource types of the services for keys, secrets, directories and
//! protection. Other modules look them up with [`facts`](crate::resource_types::facts).
//!
//! Each entry sets only the fields in which its type differs from the defaults (`ORDINARY`). [`TypeFacts`] explains the
//! fields. The `migration` facts translate the physical ids of the command line tool go-to-k/cdkd, whose state records
//! cdkd takes over.

use serde_json::Value;

use crate::arn::Arn;
use crate::resource_types::{
    AttributeFacts, CloudFormationFacts, IdentityFacts, MigrationFacts, NameFacts, Naming, ORDINARY,
    RequestFacts, TimingFacts, ToolId, TypeFacts, UpdateFacts,
};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::CertificateManager::Certificate",
        timing: TimingFacts {
            // AWS counts a certificate as in use for a while after its load balancer or domain is deleted (aws-cdk
            // issue 4179).
            is_freed_late: true,
            ..TimingFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::DirectoryService::SimpleAD",
        attributes: AttributeFacts {
            attribute_aliases: &[("Id", "DirectoryId")],
            ..AttributeFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::GuardDuty::Filter",
        attributes: AttributeFacts { reference: Some("Name"), ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::GuardDuty::IPSet",
        attributes: AttributeFacts { reference: Some("Id"), ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::GuardDuty::Master",
        attributes: AttributeFacts { reference: Some("MasterId"), ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::GuardDuty::Member",
        attributes: AttributeFacts { reference: Some("MemberId"), ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::GuardDuty::PublishingDestination",
        attributes: AttributeFacts { reference: Some("Id"), ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::GuardDuty::ThreatIntelSet",
        attributes: AttributeFacts { reference: Some("Id"), ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::IdentityStore::User",
        names: NameFacts {
            // The name is that of a person.
            naming: Naming::Never,
            ..NameFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::KMS::Alias",
        identity: IdentityFacts { is_attachment: true, ..IdentityFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::KMS::Key",
        timing: TimingFacts { typical_seconds: 15, ..TimingFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::SecretsManager::RotationSchedule",
        cloudformation: CloudFormationFacts {
            needed_macro: Some(("HostedRotationLambda", "AWS::SecretsManager-")),
            ..CloudFormationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::SecretsManager::Secret",
        names: NameFacts {
            // A name that ends with `-` and six characters would be mistaken for the random part of the ARN. The hash
            // at the end of a generated name has ten, so such a name is safe.
            naming: Naming::AnyCase("Name", 512),
            omits_stack: true,
            ..NameFacts::ORDINARY
        },
        request: RequestFacts {
            // If an update sent these again, AWS would generate another password, or return to one that was rotated
            // since (AWS CloudFormation Template Reference, `AWS::SecretsManager::Secret`).
            harmful_if_resent: &["GenerateSecretString", "SecretString"],
            ..RequestFacts::ORDINARY
        },
        update: UpdateFacts { generator: Some("GenerateSecretString"), ..UpdateFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::WAFv2::LoggingConfiguration",
        request: RequestFacts { correct_names: Some(capitalize_field_names), ..RequestFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::WAFv2::RuleGroup",
        request: RequestFacts { correct_names: Some(capitalize_field_names), ..RequestFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::WAFv2::WebACL",
        request: RequestFacts { correct_names: Some(capitalize_field_names), ..RequestFacts::ORDINARY },
        migration: MigrationFacts {
            tool_id: Some(ToolId::Whole(web_acl_identifier)),
            ..MigrationFacts::ORDINARY
        },
        ..ORDINARY
    },
];

/// Renames `name` to `Name` in the two places where CDK writes it in lower case. CloudFormation only warns about that
/// (aws-cdk issues 27993 and 28074).
fn capitalize_field_names(value: &mut Value) {
    if let Value::Array(items) = value {
        for item in items {
            capitalize_field_names(item);
        }
        return;
    }

    let Value::Object(members) = value else { return };
    for (key, member) in members {
        if ["SingleHeader", "SingleQueryArgument"].contains(&key.as_str())
            && let Some(field) = member.as_object_mut()
            && let Some(name) = field.shift_remove("name")
        {
            field.entry("Name").or_insert(name);
        }
        capitalize_field_names(member);
    }
}

/// Converts the ARN that the command line tool records to Cloud Control's `name|id|scope`.
fn web_acl_identifier(arn: &str) -> Option<String> {
    // An example is `arn:aws:wafv2:eu-west-1:123456789012:regional/webacl/name/id`.
    let parts: Vec<&str> = Arn::parse(arn)?.resource.split('/').collect();
    let [scope, _, name, id] = parts[..] else { return None };
    let scope = if scope == "global" { "CLOUDFRONT" } else { "REGIONAL" };
    Some(format!("{name}|{id}|{scope}"))
}
