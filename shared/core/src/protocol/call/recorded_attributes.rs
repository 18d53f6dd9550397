//! Picks the attributes to record from the *model* of a resource, which is the JSON of its properties that Cloud Control
//! returns. Start at [`attributes`].

use serde_json::{Map, Value, json};

use crate::name::PhysicalId;
use crate::schema::{self, ATTRIBUTE_ADDED_AFTER_CREATE, TypeSchema, names_of_attributes};

/// Returns the attributes to record for a resource: its read-only properties and the properties that identify it.
/// Secrets that AWS generated are masked.
pub fn attributes(schema: &TypeSchema, model: &Value) -> Map<String, Value> {
    let mut recorded = Map::new();
    for name in names_of_attributes(schema) {
        let is_write_only = schema.is_write_only(&schema::PropertyPath::new([name]));
        // A VPC gets `Ipv6CidrBlocks` (`ATTRIBUTE_ADDED_AFTER_CREATE`) only after its create, from another resource. So an empty value
        // is not recorded, and is read later.
        let is_not_set_yet =
            name == ATTRIBUTE_ADDED_AFTER_CREATE && model[name].as_array().is_some_and(Vec::is_empty);
        if let Some(value) = model.get(name)
            && !is_write_only
            && !is_not_set_yet
        {
            recorded.entry(name.to_owned()).or_insert_with(|| value.clone());
        }
    }

    for name in schema::minted_secrets(&schema.type_name) {
        if let Some(value) = recorded.get_mut(*name) {
            *value = json!("***");
        }
    }
    recorded
}

/// Returns the [`attributes`] of a resource if its identifier contains all of them. The resource then need not be read.
pub(crate) fn attributes_of_identifier(
    schema: &TypeSchema,
    identifier: &PhysicalId,
) -> Option<Map<String, Value>> {
    let model = model_of_identifier(schema, identifier);
    let is_complete = names_of_attributes(schema).all(|name| model.get(name).is_some());
    is_complete.then(|| attributes(schema, &model))
}

/// Returns the properties that can be derived from the identifier of a resource. For example, the identifier `a|r` of
/// an `AWS::ApiGatewayV2::Route` gives `{"ApiId": "a", "RouteId": "r"}`.
pub(super) fn model_of_identifier(schema: &TypeSchema, identifier: &PhysicalId) -> Value {
    let names = schema.primary_identifier.iter().map(|path| path.top().to_owned());
    Value::Object(names.zip(schema.split_identifier(identifier).map(Value::from)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_is_read_only_if_its_identifier_does_not_say_everything() {
        let table = [
            ("AWS::S3::BucketPolicy", "b", Some(json!({"Bucket": "b"}))),
            ("AWS::CloudFront::OriginAccessControl", "E1", Some(json!({"Id": "E1"}))),
            ("AWS::ApiGatewayV2::Route", "api|route", Some(json!({"ApiId": "api", "RouteId": "route"}))),
            ("AWS::SQS::Queue", "https://sqs/q", None),
        ];
        for (type_name, identifier, expected) in table {
            let schema = schema::lookup(type_name).unwrap();
            let found = attributes_of_identifier(&schema, &identifier.into()).map(Value::Object);
            assert_eq!(found, expected, "{type_name}");
        }
    }

    #[test]
    fn s16_attributes_are_what_aws_set_and_minted_secrets_are_masked() {
        let queue = schema::lookup("AWS::SQS::Queue").unwrap();
        let model = json!({"QueueUrl": "u", "Arn": "a", "QueueName": "n", "VisibilityTimeout": 30});
        let kept = attributes(&queue, &model);
        assert_eq!(Value::Object(kept), json!({"Arn": "a", "QueueUrl": "u", "QueueName": "n"}));
        let client = schema::lookup("AWS::Cognito::UserPoolClient").unwrap();
        let model = json!({"ClientId": "c", "ClientSecret": "s3cr3t", "UserPoolId": "p"});
        assert_eq!(attributes(&client, &model)["ClientSecret"], "***");
    }
}
