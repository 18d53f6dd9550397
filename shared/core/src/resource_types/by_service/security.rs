//! What is special about the types of the services for keys, secrets, directories and protection.

use serde_json::Value;

use crate::arn::Arn;
use crate::resource_types::{Naming, ORDINARY, ToolId, TypeFacts};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::CertificateManager::Certificate",
        // Load balancers and domains use it for a while after their deletes (aws-cdk issue 4179).
        is_freed_late: true,
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::DirectoryService::SimpleAD",
        attribute_aliases: &[("Id", "DirectoryId")],
        ..ORDINARY
    },
    TypeFacts { name: "AWS::GuardDuty::Filter", reference: Some("Name"), ..ORDINARY },
    TypeFacts { name: "AWS::GuardDuty::IPSet", reference: Some("Id"), ..ORDINARY },
    TypeFacts { name: "AWS::GuardDuty::Master", reference: Some("MasterId"), ..ORDINARY },
    TypeFacts { name: "AWS::GuardDuty::Member", reference: Some("MemberId"), ..ORDINARY },
    TypeFacts { name: "AWS::GuardDuty::PublishingDestination", reference: Some("Id"), ..ORDINARY },
    TypeFacts { name: "AWS::GuardDuty::ThreatIntelSet", reference: Some("Id"), ..ORDINARY },
    TypeFacts {
        name: "AWS::IdentityStore::User",
        // The name is that of a person.
        naming: Naming::Never,
        ..ORDINARY
    },
    TypeFacts { name: "AWS::KMS::Alias", is_attachment: true, ..ORDINARY },
    TypeFacts { name: "AWS::KMS::Key", typical_seconds: 15, ..ORDINARY },
    TypeFacts {
        name: "AWS::SecretsManager::RotationSchedule",
        needed_macro: Some(("HostedRotationLambda", "AWS::SecretsManager-")),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::SecretsManager::Secret",
        // An ending of `-` and six characters would be mistaken for the random part of the ARN. The hash in
        // our names has ten.
        naming: Naming::AnyCase("Name", 512),
        // AWS would generate another password, or take back one that was rotated since (AWS CloudFormation
        // Template Reference, `AWS::SecretsManager::Secret`).
        carried_out_again: &["GenerateSecretString", "SecretString"],
        generator: Some("GenerateSecretString"),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::WAFv2::LoggingConfiguration",
        correct_names: Some(capitalize_field_names),
        ..ORDINARY
    },
    TypeFacts { name: "AWS::WAFv2::RuleGroup", correct_names: Some(capitalize_field_names), ..ORDINARY },
    TypeFacts {
        name: "AWS::WAFv2::WebACL",
        correct_names: Some(capitalize_field_names),
        tool_id: Some(ToolId::Whole(web_acl_identifier)),
        ..ORDINARY
    },
];

/// The types of CDK write `name` in these two places. CloudFormation warns, and deploys it (aws-cdk issues 27993 and 28074).
fn capitalize_field_names(value: &mut Value) {
    value.as_array_mut().into_iter().flatten().for_each(capitalize_field_names);

    for (key, member) in value.as_object_mut().into_iter().flatten() {
        if ["SingleHeader", "SingleQueryArgument"].contains(&key.as_str())
            && let Some(field) = member.as_object_mut()
            && let Some(name) = field.shift_remove("name")
        {
            field.entry("Name").or_insert(name);
        }
        capitalize_field_names(member);
    }
}

fn web_acl_identifier(arn: &str) -> Option<String> {
    // An example is `arn:aws:wafv2:eu-west-1:123456789012:regional/webacl/name/id`.
    let [scope, _, name, id] = Arn::parse(arn)?.resource.split('/').collect::<Vec<_>>().try_into().ok()?;
    let scope = if scope == "global" { "CLOUDFRONT" } else { "REGIONAL" };
    Some(format!("{name}|{id}|{scope}"))
}
