//! Creates an `AWS::S3::Bucket` with common settings by direct calls to S3. Cloud Control would wait 15 seconds after
//! the create. Updates, deletes and buckets with other settings go through Cloud Control.
//!
//! Source: Amazon S3 API Reference.

use serde_json::{Value, json};

use super::{
    ALREADY_EXISTS, Calls, ExistenceCheck, OrStop, Refusal, ServiceType, Stop, items, made_by_others,
    refused, text,
};
use crate::resource_types::Service::S3;

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::S3::Bucket",
    properties: &[
        "BucketEncryption",
        "BucketName",
        "OwnershipControls",
        "PublicAccessBlockConfiguration",
        "Tags",
        "VersioningConfiguration",
    ],
    create: Some(create),
    update: None,
    delete: None,
};

pub(super) const EXISTENCE_CHECK: ExistenceCheck = ExistenceCheck {
    name: TYPE.name,
    find: |calls, bucket| {
        // A bucket without a name gets one that is free.
        let Some(name) = bucket["BucketName"].as_str() else { return Ok(None) };
        match calls.call_or_refusal(S3.idempotent("GetBucketTagging"), json!({ "Bucket": name }))? {
            Err(refusal) if refusal.code == "NoSuchBucket" => Ok(None),
            Err(refusal) if !EXISTS.contains(&refusal.code.as_str()) => Err(unreadable(name, refusal)),
            _ => Ok(Some(name.to_owned())),
        }
    },
};

/// What S3 says of a bucket without tags, and of one in another region.
const EXISTS: &[&str] = &["NoSuchTagSet", "PermanentRedirect"];

/// Converts a refused read to an error. A denial that does not blame a policy of this account means that another
/// account has the name. S3 names the denying policy only within an account or an organization (Amazon S3 User Guide,
/// "Troubleshoot access denied (403 Forbidden) errors"), and a bucket of this account needs no bucket policy to allow
/// the read.
fn unreadable(name: &str, refusal: Refusal) -> Stop {
    let blames_own_policy =
        refusal.message.contains("not authorized") && !refusal.message.contains("no resource-based policy");
    if refusal.code != "AccessDenied" || blames_own_policy {
        return Stop::Refused(refusal);
    }

    let message = format!(
        "the bucket `{name}` cannot be read, so another account seems to have that name; choose another \
         bucket name"
    );
    refused("BucketAlreadyExists", &message)
}

fn create(calls: &mut Calls<'_>, bucket: &Value) -> OrStop<Value> {
    let name = text(bucket, "BucketName");
    let encryption = items(&bucket["BucketEncryption"], "ServerSideEncryptionConfiguration");

    // Cloud Control knows the other settings of a rule.
    let is_known = |rule: &Value| {
        let mut names = rule.as_object().into_iter().flatten().map(|(name, _)| name.as_str());
        rule.get("ServerSideEncryptionByDefault").is_some()
            && names.all(|name| ["BucketKeyEnabled", "ServerSideEncryptionByDefault"].contains(&name))
    };
    if !encryption.iter().all(is_known) {
        return Err(Stop::ByCloudControl);
    }

    match calls.call_or_refusal(S3.idempotent("GetBucketTagging"), json!({ "Bucket": name }))? {
        Err(refusal) if refusal.code == "NoSuchBucket" => make(calls, name)?,
        // The name was free before the earlier try, so that try has created this bucket, and stopped before it set the
        // tags.
        Err(refusal) if refusal.code == "NoSuchTagSet" && calls.task.again => {}
        Err(refusal) if refusal.code == "NoSuchTagSet" => return Err(made_by_others()),
        Err(refusal) => return Err(unreadable(name, refusal)),
        Ok(tagging) => calls.must_be_from_earlier_try(&tagging["TagSet"])?,
    }
    calls.created_id = Some(name.to_owned());

    let tags = items(bucket, "Tags");
    if !tags.is_empty() {
        put(calls, name, "PutBucketTagging", "Tagging", &json!({ "TagSet": tags }))?;
    }
    if let Some(owner) = bucket.get("OwnershipControls") {
        put(calls, name, "PutBucketOwnershipControls", "OwnershipControls", owner)?;
    }
    if let Some(block) = bucket.get("PublicAccessBlockConfiguration") {
        put(calls, name, "PutPublicAccessBlock", "PublicAccessBlockConfiguration", block)?;
    }
    if !encryption.is_empty() {
        let rules = encryption.into_iter().map(|mut rule| {
            let default = rule["ServerSideEncryptionByDefault"].take();
            let mut renamed = json!({ "ApplyServerSideEncryptionByDefault": default });
            if let Some(enabled) = rule.get("BucketKeyEnabled") {
                renamed["BucketKeyEnabled"] = enabled.clone();
            }
            renamed
        });
        let rules = json!({ "Rules": rules.collect::<Vec<_>>() });
        put(calls, name, "PutBucketEncryption", "ServerSideEncryptionConfiguration", &rules)?;
    }
    if let Some(versioning) = bucket.get("VersioningConfiguration") {
        put(calls, name, "PutBucketVersioning", "VersioningConfiguration", versioning)?;
    }

    // The other attributes are read from Cloud Control.
    Ok(json!({ "BucketName": name }))
}

fn make(calls: &mut Calls<'_>, name: &str) -> OrStop<()> {
    let region = calls.task.region.as_str();
    let mut input = json!({ "Bucket": name });
    // S3 refuses the name of its first region here.
    if region != "us-east-1" {
        input["CreateBucketConfiguration"] = json!({ "LocationConstraint": region });
    }
    match calls.call_or_refusal(S3.action("CreateBucket"), input)? {
        Err(refusal) if refusal.code == "BucketAlreadyOwnedByYou" && calls.task.again => Ok(()),
        Err(refusal) if refusal.code == "BucketAlreadyOwnedByYou" => Err(made_by_others()),
        Err(refusal) if refusal.code == "BucketAlreadyExists" => {
            Err(refused(ALREADY_EXISTS, &refusal.message))
        }
        response => response.map(drop).map_err(Stop::Refused),
    }
}

fn put(
    calls: &mut Calls<'_>,
    name: &str,
    action: &'static str,
    parameter: &str,
    value: &Value,
) -> OrStop<()> {
    calls.call(S3.idempotent(action), json!({ "Bucket": name, parameter: value })).map(drop)
}
