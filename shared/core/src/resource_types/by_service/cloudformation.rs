//! Facts that the schemas do not give about the resource types of CloudFormation, of its macros and of CDK. Other
//! modules look them up with [`facts`](crate::resource_types::facts).
//!
//! Each entry sets only the fields in which its type differs from the defaults (`ORDINARY`). [`TypeFacts`] explains the
//! fields.

use crate::resource_types::{
    CloudFormationFacts, DeleteFacts, MigrationFacts, ORDINARY, PlanFacts, RequestFacts, ServiceDelete,
    TypeFacts, UpdateFacts,
};

/// The custom resource of CDK's `CfnJson`. Its attribute `Value` is its parsed property. That is an object, which no
/// stack output can return.
pub(crate) const CFN_JSON: &str = "Custom::AWSCDKCfnJson";

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::CDK::Metadata",
        // cdkd neither deploys nor records the metadata of CDK.
        plan: PlanFacts { is_skipped: Some(|_| true), ..PlanFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::CloudFormation::ResourceVersion",
        plan: PlanFacts { changes_registry: true, ..PlanFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::CloudFormation::Stack",
        request: RequestFacts { gets_only_texts: true, ..RequestFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::CloudFormation::TypeActivation",
        plan: PlanFacts { changes_registry: true, ..PlanFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: WAIT_CONDITION,
        cloudformation: CloudFormationFacts { may_wait_for_signals: true, ..CloudFormationFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::CloudFormation::WaitConditionHandle",
        delete: DeleteFacts {
            // A handle is only a URL, so there is nothing to delete in AWS.
            service_delete: Some(ServiceDelete::Nothing),
            ..DeleteFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: APPLICATION,
        cloudformation: CloudFormationFacts {
            needed_macro: Some(("Location", "AWS::Serverless-")),
            ..CloudFormationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "Custom::AWSCDKOpenIdConnectProvider",
        update: UpdateFacts {
            replaced_because: Some(|before, desired| (before["Url"] != desired["Url"]).then_some("Url")),
            ..UpdateFacts::ORDINARY
        },
        migration: MigrationFacts {
            // CDK's handler refuses to create an identity provider that exists, and creates a new one if the URL
            // changes.
            is_created_once: true,
            ..MigrationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "Custom::CrossRegionExportWriter",
        update: UpdateFacts {
            // If an existing export gets another value, the handlers of earlier CDK versions refuse it, and later ones
            // ignore it (aws-cdk issue 30771).
            regional_exports: Some("/WriterProps/exports"),
            ..UpdateFacts::ORDINARY
        },
        migration: MigrationFacts {
            // CDK's handler writes SSM parameters in another region, and its create fails if these exist already.
            is_created_once: true,
            ..MigrationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "Custom::S3BucketNotifications",
        // Deleting one of these resources also undoes the notifications that another has set on the same bucket.
        delete: DeleteFacts { shared_setting: Some("NotificationConfiguration"), ..DeleteFacts::ORDINARY },
        ..ORDINARY
    },
];

/// An application of the Serverless Application Repository. Its macro makes it a nested stack.
pub const APPLICATION: &str = "AWS::Serverless::Application";

/// The type that makes a function a macro.
pub const MACRO: &str = "AWS::CloudFormation::Macro";

/// The type of a wait condition. cdkd deploys its handle through a CloudFormation stack with that single resource.
/// CloudFormation accepts a handle only from the stack of the condition, so the condition is added to that stack.
pub(crate) const WAIT_CONDITION: &str = "AWS::CloudFormation::WaitCondition";

/// Whether the macro of the Serverless Application Model has to turn a resource of a type into others before cdkd can deploy it.
pub(crate) fn is_for_sam(type_name: &str) -> bool {
    type_name.starts_with("AWS::Serverless::") && type_name != APPLICATION
}
