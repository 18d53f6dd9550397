//! Decides whether a resource in AWS belongs to the stack. An identifier alone never proves that, because it may be an echo
//! of a name in the template (rule P2).

use serde_json::Value;

use crate::plan;
use crate::schema::{self, TypeSchema};
use crate::state::Row;

/// Whether AWS has made up a part of an identifier, so that no earlier resource can have had it. `properties` are those of the
/// create.
pub fn is_generated(schema: &TypeSchema, identifier: &str, properties: &Value) -> bool {
    let is_random = |part: &str| {
        // ARNs and URLs are made of names, and the settings of an account or region are known by that.
        let is_account = part.split(|letter: char| !letter.is_ascii_digit()).any(|digits| digits.len() == 12);
        let has_random_word = part
            .split('-')
            .any(|word| word.len() >= 6 && word.contains(|letter: char| letter.is_ascii_digit()));
        has_random_word
            && !is_account
            && !part.contains([':', '/'])
            && !echoes(&part.to_lowercase(), properties)
    };
    let mut parts = schema.primary_identifier.iter().zip(identifier.split('|'));
    parts.any(|(path, part)| schema.is_read_only(path) && is_random(part))
}

/// Whether a text in lower case repeats a value of the properties, or a part of one.
fn echoes(text: &str, properties: &Value) -> bool {
    match properties {
        Value::Array(items) => items.iter().any(|item| echoes(text, item)),
        Value::Object(members) => members.values().any(|member| echoes(text, member)),
        Value::String(value) => {
            let value = value.to_lowercase();
            value.contains(text) || value.len() >= 4 && text.contains(&value)
        }
        _ => false,
    }
}

/// Whether a resource has the mark that the create of this row gave it.
pub fn has_own_mark(row: &Row, live: &Value) -> bool {
    let token = row.own("token").and_then(Value::as_str);
    schema::lookup(row.resource_type())
        .zip(token)
        .is_some_and(|(schema, token)| plan::is_marked(&schema, live, token))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn p2_only_an_id_that_aws_made_up_is_a_proof() {
        for (type_name, identifier, properties, expected) in [
            ("AWS::EC2::VPC", "vpc-0a1b2c3d4e", json!({"CidrBlock": "10.0.0.0/16"}), true),
            ("AWS::ApiGateway::Deployment", "x7k2pq|api123", json!({"RestApiId": "api123"}), true),
            ("AWS::DynamoDB::Table", "orders2026", json!({"TableName": "orders2026"}), false),
            ("AWS::SNS::Topic", "arn:aws:sns:us-east-1:123456789012:a", json!({"TopicName": "a"}), false),
            ("AWS::Budgets::Budget", "year2026", json!({"Budget": {"BudgetName": "Year2026"}}), false),
            ("AWS::EC2::SnapshotBlockPublicAccess", "123456789012", json!({}), false),
            ("AWS::ApiGateway::Account", "ap-southeast-2", json!({}), false),
        ] {
            let schema = schema::lookup(type_name).unwrap();
            assert_eq!(is_generated(&schema, identifier, &properties), expected, "{type_name}");
        }
    }
}
