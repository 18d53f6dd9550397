//! Lists the *companions*: custom resources that CDK adds to another resource (the *target*), and whose delete removes
//! something from it. For example, `Custom::S3AutoDeleteObjects` empties its bucket. Plans and deletes use this list to
//! keep a companion from emptying a resource that stays.
//!
//! Source: the handlers in `custom-resource-handlers` of `aws-cdk-lib`.

use serde_json::Value;

#[derive(Debug)]
pub(crate) struct Companion {
    pub type_name: &'static str,
    /// The type of the resource on which the handler works.
    pub target_type: &'static str,
    /// The property with the physical id of that resource.
    pub target: &'static str,
    /// Further properties that select the part of the target on which the handler works, such as a key prefix.
    pub part: &'static [&'static str],
    /// Says what a delete does if the companion has these properties.
    pub on_delete: fn(&Value) -> OnDelete,
}

/// What the delete of a companion does to the data in its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnDelete {
    KeepsData,
    /// The handler empties the target, and exists only so that the target can be deleted.
    EmptiesForDelete,
    /// The handler deletes data because the app asks for that, also if the target stays in the app.
    DeletesData,
}

const BUCKET: &str = "AWS::S3::Bucket";

pub(super) const COMPANIONS: &[Companion] = &[
    Companion {
        type_name: "Custom::CDKBucketDeployment",
        target_type: BUCKET,
        target: "DestinationBucketName",
        part: &["DestinationBucketKeyPrefix"],
        on_delete: |properties| deletes_if(is_boolean(&properties["RetainOnDelete"], false)),
    },
    Companion {
        type_name: "Custom::DynamoDBReplica",
        target_type: "AWS::DynamoDB::Table",
        target: "TableName",
        part: &["Region"],
        on_delete: |properties| deletes_if(!is_boolean(&properties["SkipReplicaDeletion"], true)),
    },
    Companion {
        type_name: "Custom::ECRAutoDeleteImages",
        target_type: "AWS::ECR::Repository",
        target: "RepositoryName",
        part: &[],
        on_delete: |_| OnDelete::EmptiesForDelete,
    },
    Companion {
        type_name: "Custom::LogRetention",
        target_type: "AWS::Logs::LogGroup",
        target: "LogGroupName",
        part: &["LogGroupRegion"],
        on_delete: |properties| deletes_if(properties["RemovalPolicy"] == "destroy"),
    },
    Companion {
        type_name: "Custom::S3AutoDeleteObjects",
        target_type: BUCKET,
        target: "BucketName",
        part: &[],
        on_delete: |_| OnDelete::EmptiesForDelete,
    },
    Companion {
        type_name: "Custom::S3BucketNotifications",
        target_type: BUCKET,
        target: "BucketName",
        part: &[],
        on_delete: |_| OnDelete::KeepsData,
    },
    Companion {
        type_name: "Custom::SyntheticsAutoDeleteUnderlyingResources",
        target_type: "AWS::Synthetics::Canary",
        target: "CanaryName",
        part: &[],
        on_delete: |_| OnDelete::EmptiesForDelete,
    },
];

pub(crate) fn companion(type_name: &str) -> Option<&'static Companion> {
    COMPANIONS.iter().find(|companion| companion.type_name == type_name)
}

impl Companion {
    /// Whether the delete of the companion removes the target itself, and not only data in it. Only
    /// `Custom::LogRetention` does that, to its log group.
    pub(crate) fn deletes_target(&self, properties: &Value) -> bool {
        self.target_type == "AWS::Logs::LogGroup" && (self.on_delete)(properties) == OnDelete::DeletesData
    }

    /// Whether two sets of properties make the handler work on the same part of the same resource.
    pub(crate) fn has_same_target(&self, one: &Value, other: &Value) -> bool {
        self.part.iter().chain([&self.target]).all(|name| one[name] == other[name])
    }
}

/// Whether a value is this boolean, or its string form. Handlers get booleans as strings, so templates may have either.
fn is_boolean(value: &Value, expected: bool) -> bool {
    *value == expected || value.as_str().and_then(|text| text.parse().ok()) == Some(expected)
}

const fn deletes_if(condition: bool) -> OnDelete {
    if condition { OnDelete::DeletesData } else { OnDelete::KeepsData }
}
