//! Buckets, tables and secrets.

use http::Method;
use serde_json::{Value, json};

use super::{Result, Survey, items, json_of, only, parsed, text};
use crate::{Json, Xml};

/// The key of the object that stands for the data of users. A first deploy has none, so descriptions leave it out.
pub const MARKER: &str = "marker";

pub fn add(survey: &mut Survey<'_>) -> Result<()> {
    let api = survey.api;
    let buckets = Xml::parse(&api.rest_ok("s3", Method::GET, "/", &[], &[])?.text())?;
    for bucket in buckets.all("Buckets/Bucket/Name") {
        if survey.wants("AWS::S3::Bucket", &bucket.text) {
            add_bucket(survey, &bucket.text)?;
        }
    }
    for name in items(&api.json(Json::DynamoDb, "ListTables", &json!({}))?["TableNames"]) {
        let table = api.table(text(name))?.unwrap_or_default();
        let mut description = only(&table, "KeySchema AttributeDefinitions StreamSpecification");
        let indexes = items(&table["GlobalSecondaryIndexes"]).iter();
        description["indexes"] = indexes.map(|index| only(index, "IndexName KeySchema Projection")).collect();
        description["expiry"] =
            api.json(Json::DynamoDb, "DescribeTimeToLive", &json!({ "TableName": name }))?;
        description["tags"] =
            api.json(Json::DynamoDb, "ListTagsOfResource", &json!({ "ResourceArn": table["TableArn"] }))?;
        survey.add("AWS::DynamoDB::Table", text(name), description);
    }
    for secret in items(&api.json(Json::SecretsManager, "ListSecrets", &json!({}))?["SecretList"]) {
        let mut description = only(secret, "Description Tags");
        let details =
            api.json(Json::SecretsManager, "DescribeSecret", &json!({ "SecretId": secret["ARN"] }))?;
        if !["", "alias/aws/secretsmanager"].contains(&text(&details["KmsKeyId"])) {
            description["hasOwnKey"] = json!(true);
        }
        survey.add("AWS::SecretsManager::Secret", text(&secret["ARN"]), description);
    }
    Ok(())
}

fn add_bucket(survey: &mut Survey<'_>, bucket: &str) -> Result<()> {
    let api = survey.api;
    let setting = |name: &str| -> Result<Value> {
        let found = api.bucket_setting(bucket, name)?.map(|text| Xml::parse(&text)).transpose()?;
        Ok(found.as_ref().map_or(Value::Null, json_of))
    };
    let description = json!({
        "tags": api.bucket_tags(bucket)?, "versioning": setting("versioning")?, "encryption":
        setting("encryption")?["Rule"][0]["ApplyServerSideEncryptionByDefault"],
    });
    survey.add("AWS::S3::Bucket", bucket, description);
    if let Some(policy) = api.bucket_setting(bucket, "policy")? {
        survey.add("AWS::S3::BucketPolicy", bucket, parsed(&json!(policy)));
    }
    let mut notifications = setting("notification")?;
    if let Some(kinds) = notifications.as_object_mut() {
        // S3 generates the ids.
        for notification in kinds.values_mut().filter_map(Value::as_array_mut).flatten() {
            notification.as_object_mut().map(|fields| fields.remove("Id"));
        }
        survey.add("Custom::S3BucketNotifications", bucket, notifications);
    }
    for key in api.list_objects(bucket, "")?.iter().filter(|key| *key != MARKER) {
        let content = api.get_object(bucket, key)?.unwrap_or_default();
        survey.add(
            "Custom::CDKBucketDeployment",
            &format!("{bucket}/{key}"),
            json!(String::from_utf8_lossy(&content)),
        );
    }
    Ok(())
}
