//! Reads the names of the outputs and exports that CDK makes when a stack refers to a resource of another one.
//!
//! Such a name encodes its expression. `Data:ExportsOutputFnGetAttOrders4A7E3555Arn425E8BD3` consists of the stack, a prefix, the function
//! `FnGetAtt`, the logical id `Orders4A7E3555`, the attribute `Arn` and a hash. Messages call it "the ARN of Data/Orders".

use std::collections::BTreeMap;

use crate::address::ResourceAddress;
use crate::template::analysis::account_readers::PUBLISHED_OUTPUT_PREFIX;

/// The length of the hash at the end of a logical id.
const HASH_LENGTH: usize = 8;

/// Returns what follows the prefix in the name of an automatic output or export, such as `RefQueue4A7E3555425E8BD3`.
/// The prefix is `ExportsOutput` for `Fn::ImportValue`, and `PublishOutput` for `Fn::GetStackOutput`.
fn expression(name: &str) -> Option<&str> {
    let last_part = name.rsplit([':', '~', '.']).next()?;
    last_part.strip_prefix("ExportsOutput").or_else(|| last_part.strip_prefix(PUBLISHED_OUTPUT_PREFIX))
}

/// Whether CDK has made an output or export with this name.
pub fn is_automatic(name: &str) -> bool {
    expression(name).is_some()
}

/// Says what an automatic output or export holds, for example "the ARN of Data/Orders". Returns `None` if the name is
/// not one that CDK has made. `paths` has the construct paths of its stack by logical id, as far as they are known.
///
/// The result is only shown to people, so it may be a guess.
pub fn in_words(name: &str, paths: &BTreeMap<ResourceAddress, String>) -> Option<String> {
    let expression = expression(name)?;
    let call = without_hash(expression).unwrap_or(expression);

    let description = if let Some(logical_id) = call.strip_prefix("Ref") {
        describe_ref(logical_id, paths)
    } else if let Some((_, id_and_attribute)) = call.split_once("FnGetAtt") {
        describe_get_att(id_and_attribute, paths)
    } else {
        "a value".to_owned()
    };
    Some(description)
}

fn describe_ref(logical_id: &str, paths: &BTreeMap<ResourceAddress, String>) -> String {
    let resource = match paths.iter().find(|(id, _)| id.as_str() == logical_id) {
        Some((_, path)) => path.as_str(),
        None => without_hash(logical_id).unwrap_or(logical_id),
    };
    format!("the name or id of {resource}")
}

/// Describes the arguments of `Fn::GetAtt`, such as `Orders4A7E3555Arn`. Nothing separates the logical id from the attribute.
fn describe_get_att(id_and_attribute: &str, paths: &BTreeMap<ResourceAddress, String>) -> String {
    // One logical id may begin with another, as `QueuePolicy` does with `Queue`. The longest one that fits is taken.
    let fitting_ids = paths.iter().filter(|(id, _)| id_and_attribute.starts_with(id.as_str()));
    if let Some((longest_id, path)) = fitting_ids.max_by_key(|(id, _)| id.len())
        && let Some(attribute) = id_and_attribute.strip_prefix(longest_id.as_str())
    {
        return describe_attribute(path, attribute);
    }

    // No known id fits, so the end of the id has to be guessed.
    if let Some((resource, attribute)) = split_at_hash(id_and_attribute) {
        return describe_attribute(resource, attribute);
    }
    if let Some(resource) = id_and_attribute.strip_suffix("Arn") {
        return describe_attribute(resource, "Arn");
    }
    format!("an attribute of {id_and_attribute}")
}

fn describe_attribute(resource: &str, attribute: &str) -> String {
    match attribute {
        "" => format!("the name or id of {resource}"),
        "Arn" | "ARN" => format!("the ARN of {resource}"),
        _ if attribute.starts_with("Outputs") => format!("an output of {resource}"),
        _ => format!("the {attribute} of {resource}"),
    }
}

/// Returns an id without the hash at its end, or `None` if it has no hash.
fn without_hash(id: &str) -> Option<&str> {
    let (name, hash) = id.split_at_checked(id.len().checked_sub(HASH_LENGTH)?)?;
    let is_hash = hash.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'A'..=b'F'));
    if is_hash && !name.is_empty() { Some(name) } else { None }
}

/// Splits `Orders4A7E3555Arn` into `Orders` and `Arn`.
fn split_at_hash(id_and_attribute: &str) -> Option<(&str, &str)> {
    for id_length in HASH_LENGTH..id_and_attribute.len() {
        if let Some((id, attribute)) = id_and_attribute.split_at_checked(id_length)
            && looks_like_attribute(attribute)
            && let Some(resource) = without_hash(id)
        {
            return Some((resource, attribute));
        }
    }
    None
}

/// Whether a text may be the name of an attribute. Most names begin with a capital and a small letter, which tells them
/// from the digits of a hash. `ARN` and names such as `DNSName` are the exceptions.
fn looks_like_attribute(text: &str) -> bool {
    let is_capitalized = matches!(text.as_bytes(), [b'A'..=b'Z', b'a'..=b'z', ..]);
    is_capitalized || text.starts_with("ARN") || text.starts_with("DNS")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_automatic_export_is_called_by_its_resource_and_attribute() {
        let paths = BTreeMap::from([("OrdersA9B65338".into(), "Data/Orders".to_owned())]);
        let table = [
            ("Data:ExportsOutputFnGetAttOrdersA9B65338Arn0B2E8F1C", Some("the ARN of Data/Orders")),
            ("ExportsOutputRefOrdersA9B653381A2B3C4D", Some("the name or id of Data/Orders")),
            (
                "Data:ExportsOutputFnGetAttDb5D02A0A9EndpointAddress0B2E8F1C",
                Some("the EndpointAddress of Db"),
            ),
            ("Data:ExportsOutputFnGetAttCDNDEADBEEFArn0B2E8F1C", Some("the ARN of CDN")),
            ("PublishOutputRefQueue4A7E35551A2B3C4D", Some("the name or id of Queue")),
            ("Data:ExportsOutputFnGetAttPlainArn0B2E8F1C", Some("the ARN of Plain")),
            ("Data:ExportsOutputFnGetAttPlainId0B2E8F1C", Some("an attribute of PlainId")),
            ("Data:ExportsOutputü", Some("a value")),
            ("Net-VpcId", None),
        ];
        for (name, expected) in table {
            assert_eq!(in_words(name, &paths).as_deref(), expected, "{name}");
        }
    }
}
