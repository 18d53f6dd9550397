//! Lists the updates that Cloud Control is known to get right or wrong. cdkd uses this to choose between Cloud Control
//! and a temporary CloudFormation stack.
//!
//! Both run the same resource handler. But CloudFormation gives it the old and the new template, while Cloud Control
//! gives it the model that it has read, with a patch applied. Some handlers fail on that.

use serde_json::Value;

use self::Updates::{AlwaysRefused, IgnoresChangeOf, RefusedWith, RepeatsEffects};

/// The updates of a type that Cloud Control refuses or gets wrong.
enum Updates {
    /// Every update is refused.
    AlwaysRefused,
    /// Every update succeeds, but repeats the effect of write-only properties.
    RepeatsEffects,
    /// An update is refused if the resource has a value at this JSON pointer.
    RefusedWith(&'static str),
    /// An update of this property succeeds without any effect.
    IgnoresChangeOf(&'static str),
}

/// The known failures. A bare number is an issue of go-to-k/cdkd.
const FAILING: &[(&str, Updates)] = &[
    ("AWS::AmazonMQ::Broker", RepeatsEffects),                  // 6788
    ("AWS::ApiGatewayV2::Api", RefusedWith("/Body")),           // 5260
    ("AWS::ApiGatewayV2::Api", RefusedWith("/BodyS3Location")), // 5260
    ("AWS::Batch::ComputeEnvironment", RefusedWith("/UpdatePolicy")), // 6822
    ("AWS::DataSync::Task", AlwaysRefused),                     // 6676
    ("AWS::EC2::NetworkInterface", IgnoresChangeOf("PrivateIpAddresses")), // 7099
    ("AWS::EKS::Cluster", IgnoresChangeOf("KubernetesNetworkConfig")), // 7099
    ("AWS::GuardDuty::Detector", AlwaysRefused),                // 4910
    ("AWS::ImageBuilder::InfrastructureConfiguration", AlwaysRefused), // 6569
    ("AWS::Pipes::Pipe", RefusedWith("/SourceParameters")), // 4423, and pulumi-aws-native issues 1696 and 1720
    ("AWS::Synthetics::Canary", AlwaysRefused),             // 6553, and pulumi-aws-native issue 941
];

/// Updates of this type work: its handler passes the model to `PutParameter`, which accepts everything that a read
/// returns (aws-cloudformation-resource-providers-ssm, `Translator`).
const PARAMETER: &str = "AWS::SSM::Parameter";

/// Write-only properties that only steer an update or a delete (AWS CloudFormation Template Reference).
const INSTRUCTIONS: &[(&str, &[&str])] = &[
    ("AWS::ECR::Repository", &["EmptyOnDelete"]),
    ("AWS::KMS::Key", &["BypassPolicyLockoutSafetyCheck", "PendingWindowInDays"]),
    ("AWS::RDS::DBCluster", &["DeleteAutomatedBackups"]),
    ("AWS::RDS::DBInstance", &["AllowMajorVersionUpgrade", "ApplyImmediately", "DeleteAutomatedBackups"]),
];

/// Whether AWS stores nothing for a property, so that its removal needs no update.
pub(crate) fn is_not_stored_by_aws(type_name: &str, property: &str) -> bool {
    INSTRUCTIONS.iter().any(|(name, properties)| *name == type_name && properties.contains(&property))
}

/// Returns the types whose updates through Cloud Control were observed to work.
fn measured_types() -> impl Iterator<Item = &'static str> {
    include_str!("measured_updates.txt").lines().filter(|line| !line.starts_with('#'))
}

/// How Cloud Control fails at an update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PatchFailure {
    /// The update fails with an error, so a try through Cloud Control does no harm.
    Refusal,
    /// The update succeeds with a wrong result, so cdkd must use a temporary stack.
    WrongResult,
}

/// Returns how Cloud Control would fail at an update from the properties `before` to the `desired` ones, if that is known.
pub(crate) fn known_failure(type_name: &str, before: &Value, desired: &Value) -> Option<PatchFailure> {
    let mut entries = FAILING.iter().filter(|(name, _)| *name == type_name);

    entries.find_map(|(_, updates)| match updates {
        AlwaysRefused => Some(PatchFailure::Refusal),
        RefusedWith(pointer) => desired.pointer(pointer).map(|_| PatchFailure::Refusal),
        RepeatsEffects => Some(PatchFailure::WrongResult),
        IgnoresChangeOf(name) => (before[name] != desired[name]).then_some(PatchFailure::WrongResult),
    })
}

/// Whether updates of a type are known to work through Cloud Control. `false` does not mean that they fail, which only
/// `known_failure` tells.
pub(crate) fn has_working_updates(type_name: &str) -> bool {
    type_name == PARAMETER || measured_types().any(|name| name == type_name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::lookup;

    #[test]
    fn all_types_can_be_updated() {
        for type_name in FAILING.iter().map(|(name, _)| *name).chain(measured_types()) {
            assert!(lookup(type_name).is_some_and(|schema| schema.mutable()), "{type_name}");
        }
    }
}
