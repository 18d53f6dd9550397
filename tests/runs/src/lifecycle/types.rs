//! The resource types of the histories. Each has a trait that the lifecycle has to cope with.

use crate::aws::{ACCOUNT, REGION};

/// A conditional replacement, a name that a failed create echoes, and use before the create has ended.
pub const TABLE: &str = "AWS::DynamoDB::Table";
/// Creates, updates and deletes of several calls, and a list that other resources extend.
pub const ROLE: &str = "AWS::IAM::Role";
/// Parts whose creates overwrite.
pub const POLICY: &str = "AWS::IAM::Policy";
pub const ROLE_POLICY: &str = "AWS::IAM::RolePolicy";
pub const ALIAS: &str = "AWS::KMS::Alias";
/// A create that returns what exists, under a generated id.
pub const SUBSCRIPTION: &str = "AWS::SNS::Subscription";
/// Parts that go through Cloud Control.
pub const TOPIC_POLICY: &str = "AWS::SNS::TopicPolicy";
pub const TOPIC_PART: &str = "AWS::SNS::TopicInlinePolicy";
/// A parent whose delete takes its children along.
pub const GROUP: &str = "AWS::Logs::LogGroup";
/// A replacement that deletes first.
pub const FILTER: &str = "AWS::Logs::MetricFilter";
/// A name that is scoped by a parent.
pub const STREAM: &str = "AWS::Logs::LogStream";
/// A generated id without marks.
pub const CHECK: &str = "AWS::Route53::HealthCheck";
/// A write-only property, and a value that refers to another resource.
pub const PARAMETER: &str = "AWS::SSM::Parameter";
/// A single-resource stack.
pub const IN_STACK: &str = "AWS::WAF::IPSet";
/// A handler that replaces its resource when `Key` changes.
pub const CUSTOM: &str = "Custom::Thing";

/// The families from which a history takes its types.
pub const FAMILIES: [&[&str]; 7] = [
    &[TABLE, TABLE, PARAMETER],
    &[POLICY, ROLE_POLICY, ROLE],
    &[ROLE, POLICY],
    &[ALIAS, SUBSCRIPTION, TOPIC_POLICY],
    &[FILTER, GROUP, STREAM],
    &[CUSTOM, IN_STACK, CHECK, PARAMETER],
    &[
        TABLE,
        ROLE,
        POLICY,
        ROLE_POLICY,
        ALIAS,
        SUBSCRIPTION,
        TOPIC_POLICY,
        GROUP,
        FILTER,
        CHECK,
        PARAMETER,
        CUSTOM,
    ],
];

/// The name that things of somebody else have.
pub const FOREIGN: &str = "theirs";
/// The parents that exist outside of the app.
pub const OUTSIDE: [&str; 2] = ["north", "south"];
/// A value that AWS refuses.
pub const INVALID: &str = "invalid";

/// The function that handles [`CUSTOM`].
pub const HANDLER: &str = "things";

pub fn topic(name: &str) -> String {
    format!("arn:aws:sns:{REGION}:{ACCOUNT}:{name}")
}
