//! This module converts scalars to the types that a schema wants.
//!
//! The types come from `Shapes`, a compact text with one entry for each kind of object in the schema. For example,
//! `Enabled?,Rules[:1;Id,Days#` has two entries. Position 0 always describes the properties of the resource, here a
//! boolean and a list of objects. Position 1 describes these objects, which have a string and an integer. The member
//! `*` stands for all names that are not listed.
//!
//! The signs after a name are its *shape*: nothing for a string, `#` for an integer, `%` for a number, `?` for a
//! boolean and `-` for any value. `:1` is the object at position 1, and `[` is a list of the shape that follows.
//!
//! The functions here get the entries as `object_shapes`, and the `position` of the current one.

use serde_json::{Map, Number, Value};

use super::TypeSchema;
use super::shape::{Shape, members};
use crate::json::boolean;
use crate::resource_types::facts;

/// Converts every scalar to the type that the schema has at its place. CloudFormation accepts `"60"` for an
/// integer, `"true"` for a boolean and `60` for a string, whereas Cloud Control refuses them.
///
/// A boolean may be written in any case, and an integer with a sign or with leading zeros. A second conversion changes nothing.
///
/// Everything else stays as it is, and the service decides about it: strings that are not numbers, such as a
/// dynamic reference that has not been resolved, scalars in the place of a list or an object, JSON in a
/// string, places where the schema allows several types, and properties that the schema does not know.
pub fn coerce(schema: &TypeSchema, properties: &mut Value) {
    // CloudFormation accepts a few names that the schema lacks, such as `name` for `Name` in the rules of a web ACL.
    if let Some(correct) = facts(&schema.type_name).request.correct_names {
        correct(properties);
    }

    if let Value::Object(properties) = properties
        && !schema.shapes.is_empty()
    {
        coerce_object(&schema.shapes.objects(), 0, properties);
    }
}

fn coerce_object(object_shapes: &[&str], position: usize, map: &mut Map<String, Value>) {
    let Some(object_shape) = object_shapes.get(position) else { return };
    for (name, shape) in members(object_shape) {
        if name == "*" {
            let is_listed = |key: &str| members(object_shape).any(|(name, _)| name == key);
            for (_, value) in map.iter_mut().filter(|(key, _)| !is_listed(key)) {
                coerce_value(object_shapes, shape, value);
            }
        } else if let Some(value) = map.get_mut(name) {
            coerce_value(object_shapes, shape, value);
        }
    }
}

fn coerce_value(object_shapes: &[&str], shape: &str, value: &mut Value) {
    let coerced = match (Shape::parse(shape), &mut *value) {
        (Shape::List(shape), Value::Array(items)) => {
            for item in items {
                coerce_value(object_shapes, shape, item);
            }
            None
        }
        (Shape::Object(position), Value::Object(map)) => {
            coerce_object(object_shapes, position, map);
            None
        }
        (Shape::Text, Value::Number(number)) => Some(Value::String(number.to_string())),
        (Shape::Text, Value::Bool(flag)) => Some(Value::String(flag.to_string())),
        (Shape::Integer, Value::String(text)) => parse_number(text).filter(is_integer).map(Value::Number),
        (Shape::Number, Value::String(text)) => parse_number(text).map(Value::Number),
        (Shape::Boolean, Value::String(text)) => boolean(text).map(Value::Bool),
        _ => None,
    };
    if let Some(coerced) = coerced {
        *value = coerced;
    }
}

/// Parses a number that is written exactly as JSON would write it, or an integer in another spelling, such as `+7` or `007`.
fn parse_number(text: &str) -> Option<Number> {
    if let Ok(number) = text.parse::<Number>() {
        let as_json = number.to_string();
        if as_json == text {
            return Some(number);
        }
    }
    text.parse::<i64>().ok().map(Number::from)
}

/// Returns the path of the first value that does not have the type that the schema names, such as a list in the place
/// of a boolean. `direct_calls` asks this before it builds a request for a service's own API, because it would take
/// such a value for false, or for absent.
///
/// Unlike `coerce`, this function skips the values that only the member `*` describes. A boolean in a string counts as
/// a misfit, unless `coerce` has converted it before.
pub(crate) fn find_misfit(schema: &TypeSchema, properties: &Value) -> Option<String> {
    if schema.shapes.is_empty() {
        return None;
    }
    misfit_in_object(&schema.shapes.objects(), 0, properties.as_object()?)
}

fn misfit_in_object(object_shapes: &[&str], position: usize, map: &Map<String, Value>) -> Option<String> {
    for (name, shape) in members(object_shapes.get(position)?) {
        let Some(value) = map.get(name) else { continue };
        if let Some(rest_of_path) = misfit_in_value(object_shapes, shape, value) {
            return Some(format!("{name}{rest_of_path}"));
        }
    }
    None
}

/// Returns the path from this value to the first misfit in it. The path is empty if the value itself has the wrong type.
fn misfit_in_value(object_shapes: &[&str], shape: &str, value: &Value) -> Option<String> {
    match (Shape::parse(shape), value) {
        (Shape::List(item_shape), Value::Array(items)) => {
            items.iter().find_map(|item| misfit_in_value(object_shapes, item_shape, item))
        }
        (Shape::Object(position), Value::Object(map)) => {
            misfit_in_object(object_shapes, position, map).map(|path| format!(".{path}"))
        }
        (shape, _) if is_accepted_as(shape, value) => None,
        _ => Some(String::new()),
    }
}

/// Whether a value may stand where the schema has this shape. The caller handles the lists and objects that it has to look into.
fn is_accepted_as(shape: Shape<'_>, value: &Value) -> bool {
    match (shape, value) {
        // An object may be given as JSON in a string.
        (Shape::Object(_), Value::String(document)) => document.trim_start().starts_with('{'),
        (Shape::Integer | Shape::Number, Value::String(text)) => parse_number(text).is_some(),
        (Shape::Text, other) => !other.is_array() && !other.is_object(),
        (Shape::Open, _)
        | (_, Value::Null)
        | (Shape::Integer | Shape::Number, Value::Number(_))
        | (Shape::Boolean, Value::Bool(_)) => true,
        _ => false,
    }
}

/// Whether the number is written as an integer. `1.0` and `1e3` are not.
fn is_integer(number: &Number) -> bool {
    !number.to_string().contains(['.', 'e', 'E'])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::super::{lookup, loosely_equal, type_names};
    use super::*;

    /// Creates a number that keeps the digits of the text.
    fn written(text: &str) -> Value {
        text.parse().map(Value::Number).unwrap()
    }

    #[test]
    fn scalars_are_converted_to_the_types_of_the_schema() {
        for (type_name, properties, want) in [
            ("AWS::SQS::Queue", json!({"VisibilityTimeout": "60"}), json!({"VisibilityTimeout": 60})),
            ("AWS::SQS::Queue", json!({"FifoQueue": "true"}), json!({"FifoQueue": true})),
            ("AWS::SQS::Queue", json!({"QueueName": 7}), json!({"QueueName": "7"})),
            // The schema also allows JSON in a string here.
            (
                "AWS::SQS::Queue",
                json!({"RedrivePolicy": {"deadLetterTargetArn": "a", "maxReceiveCount": "3"}}),
                json!({"RedrivePolicy": {"deadLetterTargetArn": "a", "maxReceiveCount": 3}}),
            ),
            (
                "AWS::SQS::Queue",
                json!({"Tags": [{"Key": "k", "Value": 1.50}, {"Key": 2, "Value": true}]}),
                json!({"Tags": [{"Key": "k", "Value": "1.5"}, {"Key": "2", "Value": "true"}]}),
            ),
            (
                "AWS::S3::Bucket",
                json!({"PublicAccessBlockConfiguration": {"BlockPublicAcls": "true", "BlockPublicPolicy": "false"}}),
                json!({"PublicAccessBlockConfiguration": {"BlockPublicAcls": true, "BlockPublicPolicy": false}}),
            ),
            (
                "AWS::S3::Bucket",
                json!({"LifecycleConfiguration": {"Rules": [{"Transitions": [{"TransitionInDays": "30"}]}]}}),
                json!({"LifecycleConfiguration": {"Rules": [{"Transitions": [{"TransitionInDays": 30}]}]}}),
            ),
            (
                "AWS::DynamoDB::Table",
                json!({
                    "ProvisionedThroughput": {"ReadCapacityUnits": "5", "WriteCapacityUnits": 5},
                    "GlobalSecondaryIndexes": [{"ProvisionedThroughput": {"ReadCapacityUnits": "1"}}],
                }),
                json!({
                    "ProvisionedThroughput": {"ReadCapacityUnits": 5, "WriteCapacityUnits": 5},
                    "GlobalSecondaryIndexes": [{"ProvisionedThroughput": {"ReadCapacityUnits": 1}}],
                }),
            ),
            (
                "AWS::Lambda::Function",
                json!({"MemorySize": "128", "Environment": {"Variables": {"PORT": 80, "DEBUG": true, "N": "1"}}}),
                json!({"MemorySize": 128, "Environment": {"Variables": {"PORT": "80", "DEBUG": "true", "N": "1"}}}),
            ),
            (
                "AWS::EC2::SecurityGroup",
                json!({"SecurityGroupIngress": [{"FromPort": "80", "ToPort": 80, "IpProtocol": -1}]}),
                json!({"SecurityGroupIngress": [{"FromPort": 80, "ToPort": 80, "IpProtocol": "-1"}]}),
            ),
            (
                "AWS::EC2::Instance",
                json!({"SecurityGroupIds": [1, "b"]}),
                json!({"SecurityGroupIds": ["1", "b"]}),
            ),
            (
                "AWS::ECS::TaskDefinition",
                json!({
                    "Cpu": 256,
                    "ContainerDefinitions": [
                        {"Cpu": "256", "Essential": "true", "PortMappings": [{"ContainerPort": "80"}]}],
                }),
                json!({
                    "Cpu": "256",
                    "ContainerDefinitions": [
                        {"Cpu": 256, "Essential": true, "PortMappings": [{"ContainerPort": 80}]}],
                }),
            ),
            (
                "AWS::ECS::TaskDefinition",
                json!({"ContainerDefinitions": [
                    {"DockerLabels": {"a": 1}, "Environment": [{"Name": "A", "Value": 1}]}]}),
                json!({"ContainerDefinitions": [
                    {"DockerLabels": {"a": "1"}, "Environment": [{"Name": "A", "Value": "1"}]}]}),
            ),
            // Lists of lists.
            (
                "AWS::Rekognition::StreamProcessor",
                json!({"PolygonRegionsOfInterest": [[{"X": "0.5", "Y": "1"}], [{"X": "0.10", "Y": 0}]]}),
                json!({"PolygonRegionsOfInterest": [[{"X": 0.5, "Y": 1}], [{"X": written("0.10"), "Y": 0}]]}),
            ),
            // An object may contain objects of the same definition.
            (
                "AWS::WAFv2::WebACL",
                json!({"Rules": [{"Priority": "0", "Statement": {"NotStatement": {"Statement": {
                    "AndStatement": {"Statements": [{"RateBasedStatement": {"Limit": "100"}}]}}}}}]}),
                json!({"Rules": [{"Priority": 0, "Statement": {"NotStatement": {"Statement": {
                    "AndStatement": {"Statements": [{"RateBasedStatement": {"Limit": 100}}]}}}}}]}),
            ),
            // The schema allows a boolean or a string.
            (
                "AWS::ApiGateway::Method",
                json!({"RequestParameters": {"method.request.querystring.q": true}, "ApiKeyRequired": "false"}),
                json!({"RequestParameters": {"method.request.querystring.q": true}, "ApiKeyRequired": false}),
            ),
        ] {
            let schema = lookup(type_name).unwrap();
            let mut coerced = properties.clone();
            coerce(&schema, &mut coerced);
            assert_eq!(coerced, want, "{type_name} {properties}");
            assert!(loosely_equal(&properties, &coerced), "{type_name} {properties}");
        }
    }

    #[test]
    fn all_other_values_stay_as_they_are() {
        for (type_name, properties) in [
            ("AWS::SQS::Queue", json!({"VisibilityTimeout": "{{resolve:ssm:/timeout}}"})),
            ("AWS::SQS::Queue", json!({"QueueName": "{{resolve:ssm:/name}}"})),
            ("AWS::SQS::Queue", json!({"VisibilityTimeout": "sixty"})),
            ("AWS::SQS::Queue", json!({"VisibilityTimeout": "60.0"})),
            ("AWS::SQS::Queue", json!({"VisibilityTimeout": "1e2"})),
            ("AWS::SQS::Queue", json!({"VisibilityTimeout": " 60"})),
            ("AWS::SQS::Queue", json!({"VisibilityTimeout": ""})),
            ("AWS::SQS::Queue", json!({"VisibilityTimeout": true})),
            ("AWS::SQS::Queue", json!({"VisibilityTimeout": null})),
            ("AWS::SQS::Queue", json!({"VisibilityTimeout": ["60"]})),
            ("AWS::SQS::Queue", json!({"VisibilityTimeout": {"Ref": "Timeout"}})),
            ("AWS::SQS::Queue", json!({"FifoQueue": "Yes"})),
            ("AWS::SQS::Queue", json!({"FifoQueue": 1})),
            ("AWS::SQS::Queue", json!({"QueueName": "60"})),
            ("AWS::SQS::Queue", json!({"RedrivePolicy": "{\"maxReceiveCount\": \"3\"}"})),
            ("AWS::SQS::Queue", json!({"Tags": 1})),
            ("AWS::SQS::Queue", json!({"NewerThanTheTable": "1", "AndThis": 1})),
            ("AWS::SQS::Queue", json!("60")),
            (
                "AWS::IAM::Role",
                json!({"AssumeRolePolicyDocument": {"Statement": [{"Sid": 1, "Resource": "2"}]}}),
            ),
            ("AWS::CloudFormation::CustomResource", json!({"Anything": "1", "Else": true})),
        ] {
            let mut coerced = properties.clone();
            coerce(&lookup(type_name).unwrap(), &mut coerced);
            assert_eq!(coerced, properties, "{type_name}");
        }
        let mut properties = json!({"VisibilityTimeout": "60"});
        coerce(&TypeSchema::default(), &mut properties);
        assert_eq!(properties, json!({"VisibilityTimeout": "60"}));
    }

    #[test]
    fn other_spellings_are_converted_too() {
        let mut properties =
            json!({"FifoQueue": "True", "SqsManagedSseEnabled": "FALSE", "DelaySeconds": "060"});
        coerce(&lookup("AWS::SQS::Queue").unwrap(), &mut properties);
        assert_eq!(properties, json!({"FifoQueue": true, "SqsManagedSseEnabled": false, "DelaySeconds": 60}));
    }

    #[test]
    fn a_value_of_another_type_is_found() {
        let block = |value: Value| json!({"PublicAccessBlockConfiguration": value});
        for (type_name, properties, path) in [
            ("AWS::SQS::Queue", json!({"FifoQueue": true, "DelaySeconds": 1, "QueueName": "a"}), None),
            ("AWS::SQS::Queue", json!({"RedrivePolicy": "{}", "Unknown": [], "FifoQueue": null}), None),
            ("AWS::SQS::Queue", json!({"FifoQueue": "Yes"}), Some("FifoQueue")),
            ("AWS::SQS::Queue", json!({"FifoQueue": 1}), Some("FifoQueue")),
            ("AWS::SQS::Queue", json!({"DelaySeconds": "soon"}), Some("DelaySeconds")),
            ("AWS::SQS::Queue", json!({"QueueName": ["a"]}), Some("QueueName")),
            ("AWS::IAM::Role", json!({"ManagedPolicyArns": "arn"}), Some("ManagedPolicyArns")),
            ("AWS::S3::Bucket", block(json!("on")), Some("PublicAccessBlockConfiguration")),
            (
                "AWS::S3::Bucket",
                block(json!({"BlockPublicAcls": "on"})),
                Some("PublicAccessBlockConfiguration.BlockPublicAcls"),
            ),
        ] {
            assert_eq!(
                find_misfit(&lookup(type_name).unwrap(), &properties).as_deref(),
                path,
                "{properties}"
            );
        }
    }

    /// Returns a value with one spelling for each boolean and each integer in a string.
    fn normalized(mut value: Value) -> Value {
        crate::json::edit_strings(&mut value, &mut |text| {
            if let Some(flag) = boolean(text) {
                *text = flag.to_string();
            } else if let Some(number) = parse_number(text) {
                *text = number.to_string();
            }
        });
        value
    }

    /// Creates a value of this shape. Its scalars come from the iterator, whatever types the shape wants.
    fn fill(
        object_shapes: &[&str],
        shape: &str,
        depth: usize,
        scalars: &mut dyn Iterator<Item = Value>,
    ) -> Value {
        match Shape::parse(shape) {
            Shape::List(items) if depth > 0 => {
                (0..2).map(|_| fill(object_shapes, items, depth - 1, scalars)).collect()
            }
            Shape::Object(position) if depth > 0 => members(object_shapes[position])
                .map(|(name, shape)| (name.to_owned(), fill(object_shapes, shape, depth - 1, scalars)))
                .collect::<Map<_, _>>()
                .into(),
            _ => scalars.next().unwrap_or_default(),
        }
    }

    const TEXTS: &[&str] =
        &["true", "false", "True", "-0", "007", "1.10", "1e400", "1E5", " 1", "{{resolve:ssm:/p}}"];

    fn scalar() -> impl Strategy<Value = Value> {
        prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            any::<f64>().prop_map(Value::from),
            any::<i64>().prop_map(|number| number.to_string().into()),
            any::<f64>().prop_map(|number| number.to_string().into()),
            "[0-9.eE+-]{0,8}".prop_map(Value::from),
            proptest::sample::select(TEXTS).prop_map(Value::from),
            proptest::sample::select(&["1.10", "1e400", "-0"][..]).prop_map(written),
        ]
    }

    proptest! {
        #[test]
        fn a_second_conversion_changes_nothing_and_values_stay_the_same_to_cloudformation(
            type_name in proptest::sample::select(type_names().collect::<Vec<_>>()),
            scalars in prop::collection::vec(scalar(), 1..40),
        ) {
            let schema = lookup(type_name).unwrap();
            let object_shapes = schema.shapes.objects();
            let before = fill(&object_shapes, ":0", 5, &mut scalars.into_iter().cycle());
            let mut once = before.clone();
            coerce(&schema, &mut once);
            prop_assert!(loosely_equal(&normalized(before.clone()), &normalized(once.clone())), "{before} {once}");
            let mut twice = once.clone();
            coerce(&schema, &mut twice);
            prop_assert_eq!(once, twice);
        }
    }
}
