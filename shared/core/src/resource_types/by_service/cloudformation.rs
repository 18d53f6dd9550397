//! What is special about the types of CloudFormation, of its macros and of CDK.

use crate::resource_types::{ORDINARY, ServiceDelete, TypeFacts};

/// The custom resource of CDK's `CfnJson`. Its attribute `Value` is the parsed property, an object that no probe could tell.
pub(crate) const CFN_JSON: &str = "Custom::AWSCDKCfnJson";

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts { name: "AWS::CDK::Metadata", is_passed_over: Some(|_| true), ..ORDINARY },
    TypeFacts { name: "AWS::CloudFormation::ResourceVersion", changes_registry: true, ..ORDINARY },
    TypeFacts { name: "AWS::CloudFormation::Stack", gets_only_texts: true, ..ORDINARY },
    TypeFacts { name: "AWS::CloudFormation::TypeActivation", changes_registry: true, ..ORDINARY },
    TypeFacts { name: WAIT_CONDITION, may_wait_for_signals: true, ..ORDINARY },
    TypeFacts {
        name: "AWS::CloudFormation::WaitConditionHandle",
        // A handle is a URL.
        service_delete: Some(ServiceDelete::Nothing),
        ..ORDINARY
    },
    TypeFacts { name: APPLICATION, needed_macro: Some(("Location", "AWS::Serverless-")), ..ORDINARY },
    TypeFacts {
        name: "Custom::AWSCDKOpenIdConnectProvider",
        // The handler of CDK refuses to create a provider of identities that exists, and makes a new one for another URL.
        is_created_once: true,
        replaced_because: Some(|before, desired| (before["Url"] != desired["Url"]).then_some("Url")),
        ..ORDINARY
    },
    TypeFacts {
        name: "Custom::CrossRegionExportWriter",
        // The handler of CDK refuses to create parameters in other regions that exist.
        is_created_once: true,
        // Earlier handlers refuse another value, and later ones ignore it (aws-cdk issue 30771).
        regional_exports: Some("/WriterProps/exports"),
        ..ORDINARY
    },
    TypeFacts {
        name: "Custom::S3BucketNotifications",
        shared_setting: Some("NotificationConfiguration"),
        ..ORDINARY
    },
];

/// An application of the Serverless Application Repository. Its macro makes it a nested stack.
pub const APPLICATION: &str = "AWS::Serverless::Application";

/// The type that makes a function a macro.
pub const MACRO: &str = "AWS::CloudFormation::Macro";

/// A wait condition, which stands in the single-resource stack of its handle.
pub(crate) const WAIT_CONDITION: &str = "AWS::CloudFormation::WaitCondition";

/// Whether the macro of the Serverless Application Model has to turn a resource of a type into others before cdkd can deploy it.
pub(crate) fn is_for_sam(type_name: &str) -> bool {
    type_name.starts_with("AWS::Serverless::") && type_name != APPLICATION
}
