//! Says whether importing a resource into a CloudFormation stack changes the resource. cdkd has to know that before it
//! returns a stack to CloudFormation, or updates a resource through a temporary stack.
//!
//! CloudFormation ends an import with a call of the update handler, which gets the template of the import as both the old and the new
//! one. What the handler writes stays, even if the import is rolled back.
//!
//! Sources: "Phase 5 import semantics", a public measurement with `CloudTrail` of October 2026, and the handlers in the repositories
//! `aws-cloudformation/aws-cloudformation-resource-providers-…`.

/// The types whose import is known to write only the tags `aws:cloudformation:…`. The step numbers refer to the
/// measurement above.
const WRITE_NOTHING: &[&str] = &[
    "AWS::DynamoDB::Table",    // Step 5.3
    "AWS::Events::Rule",       // Step 5.9
    "AWS::IAM::Role",          // Step 5.5
    "AWS::IAM::RolePolicy",    // Step 5.6
    "AWS::Lambda::Function",   // Step 5.7
    "AWS::Lambda::Permission", // Step 5.8
    "AWS::Lambda::Url",        // Step 5.8
    "AWS::S3::Bucket",         // Step 5.4
    "AWS::S3::BucketPolicy",   // Step 5.4
    "AWS::SSM::Parameter",     // `UpdateHandler.java` puts the parameter only if the two templates differ.
];

/// The type of a repository of ECR.
pub(crate) const REPOSITORY: &str = "AWS::ECR::Repository";

/// The settings that `UpdateHandler.java` of a type removes if the template leaves them out. None of them is a place for secrets.
const REMOVED_IF_LEFT_OUT: &[(&str, &[&str])] = &[
    ("AWS::DataSync::Task", &["Excludes", "Includes", "Schedule"]),
    (REPOSITORY, &["LifecyclePolicy", "RepositoryPolicyText", "Tags"]),
    ("AWS::Synthetics::Canary", &["Tags", "VPCConfig"]),
];

/// Whether the import of a type is known to leave a resource as it is, whatever the template says.
pub(crate) fn import_writes_nothing(type_name: &str) -> bool {
    WRITE_NOTHING.contains(&type_name)
}

/// Whether an import is known not to write a property. The import of a secret writes its description, but never its
/// value (step 5.2).
pub(crate) fn import_ignores(type_name: &str, property: &str) -> bool {
    let is_value_of_secret = type_name == "AWS::SecretsManager::Secret" && property == "SecretString";
    is_value_of_secret || import_writes_nothing(type_name)
}

/// Returns the properties that an import removes if its template leaves them out. So that template must repeat the values that
/// the resource has in AWS, even if the app does not set them.
pub(crate) fn removed_by_import(type_name: &str) -> &'static [&'static str] {
    REMOVED_IF_LEFT_OUT.iter().find(|(name, _)| *name == type_name).map_or(&[], |(_, properties)| properties)
}
