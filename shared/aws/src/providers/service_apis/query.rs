//! Sends requests with the protocol AWS Query, including its variants for EC2 and SNS. Start with `send_query`.

use aws_config::SdkConfig;
use cdkd_core::direct_calls::ServiceRequest;
use cdkd_core::name::Region;
use cdkd_core::resource_types::Service;
use cdkd_http as http;
use serde_json::Value;

use super::config_for;
use crate::clients::failure::Failure;

/// Sends a request with the protocol AWS Query.
pub(super) async fn send_query(
    config: &SdkConfig,
    region: &Region,
    service: &'static str,
    version: &str,
    request: &ServiceRequest,
) -> Result<Value, Failure> {
    let mut form = form_urlencoded::Serializer::new(String::new());
    form.append_pair("Action", request.action).append_pair("Version", version);
    flatten(&mut form, request.service, "", &request.input);
    let response = http::form(&config_for(request, config, region), region, service, form.finish()).await?;
    query_result(request, response.xml()?)
}

/// Takes the result out of a response of the protocol AWS Query.
fn query_result(request: &ServiceRequest, mut response: Value) -> Result<Value, Failure> {
    // EC2 does not wrap its result in an element `{action}Result`.
    if request.service == Service::Ec2 {
        return Ok(response);
    }
    match response.get_mut(format!("{}Result", request.action)) {
        Some(result) => Ok(result.take()),
        // A read without a result must not look as if nothing exists. A change may have no result.
        None if http::needs_result(request.action) => Err(Failure::unreadable()),
        None => Ok(Value::Null),
    }
}

/// The parameters of EC2 whose names in a request differ from those in the API model, as (model, request). A leading slash means
/// that only a top-level parameter is renamed.
const NAMES_OF_EC2: &[(&str, &str)] = &[
    ("/Description", "GroupDescription"),
    ("Filters", "Filter"),
    ("IcmpTypeCode", "Icmp"),
    ("NetworkAclIds", "NetworkAclId"),
    ("Resources", "ResourceId"),
    ("SnapshotIds", "SnapshotId"),
    ("TagSpecifications", "TagSpecification"),
    ("Tags", "Tag"),
    ("UserIdGroupPairs", "Groups"),
    ("Values", "Value"),
];

/// Returns the name that a field has in a request to EC2. `parent` is the name of the enclosing parameter, or empty.
fn ec2_wire_name<'k>(parent: &str, key: &'k str) -> &'k str {
    for &(model_name, wire_name) in NAMES_OF_EC2 {
        let applies = match model_name.strip_prefix('/') {
            Some(top_level_name) => top_level_name == key && parent.is_empty(),
            None => model_name == key,
        };
        if applies {
            return wire_name;
        }
    }
    key
}

/// Adds `value` to the form of an AWS Query request. `name` is the full name of the value, and is empty for the whole
/// input.
///
/// For example, `{"Tags": [{"Key": "a"}]}` becomes `Tags.member.1.Key=a`. For EC2, it becomes `Tag.1.Key=a`.
fn flatten(form: &mut form_urlencoded::Serializer<'_, String>, service: Service, name: &str, value: &Value) {
    let child_name = |key: &str| if name.is_empty() { key.to_owned() } else { format!("{name}.{key}") };
    match value {
        // The `Attributes` of SNS are a map with arbitrary keys, which is sent as `Attributes.entry.1.key=…`.
        Value::Object(fields) if service == Service::Sns && name == "Attributes" => {
            for (position, (key, value)) in fields.iter().enumerate() {
                form.append_pair(&child_name(&format!("entry.{}.key", position + 1)), key);
                flatten(form, service, &child_name(&format!("entry.{}.value", position + 1)), value);
            }
        }
        Value::Object(fields) => {
            for (key, value) in fields {
                let key = if service == Service::Ec2 { ec2_wire_name(name, key) } else { key.as_str() };
                flatten(form, service, &child_name(key), value);
            }
        }
        Value::Array(items) => {
            for (position, item) in items.iter().enumerate() {
                let item_prefix = if service == Service::Ec2 { "" } else { "member." };
                flatten(form, service, &child_name(&format!("{item_prefix}{}", position + 1)), item);
            }
        }
        Value::String(text) => drop(form.append_pair(name, text)),
        Value::Null => {}
        number_or_bool => drop(form.append_pair(name, &number_or_bool.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use cdkd_http::xml;

    use super::*;

    #[test]
    fn a_read_without_a_result_does_not_mean_that_nothing_exists() {
        let result = |action| {
            let request = Service::CloudFormation.idempotent(action).with(Value::Null);
            query_result(&request, xml::read(b"<html><body>Please sign in</body></html>").unwrap())
        };
        assert!(result("DescribeStacks").unwrap_err().unknown());
        assert_eq!(result("DeleteStack").unwrap(), Value::Null);
    }
}
