//! Reads the names of the outputs and exports that CDK makes when a stack refers to a resource of another one.
//!
//! Such a name encodes its expression. `Data:ExportsOutputFnGetAttOrders4A7E3555Arn425E8BD3` consists of the stack, a prefix, the function
//! `FnGetAtt`, the logical id `Orders4A7E3555`, the attribute `Arn` and a hash. Messages call it "the ARN of Data/Orders".

use std::collections::BTreeMap;

use crate::address::ResourceAddress;
use crate::template::analysis::account_readers::READ_BY_OTHERS;

/// The length of the hash at the end of a logical id.
const HASH_LENGTH: usize = 8;

/// Returns what follows the prefix in the name of an automatic output or export, such as `RefQueue4A7E3555425E8BD3`.
fn expression(name: &str) -> Option<&str> {
    let last_part = name.rsplit([':', '~', '.']).next()?;
    last_part.strip_prefix("ExportsOutput").or_else(|| last_part.strip_prefix(READ_BY_OTHERS))
}

/// Whether CDK has made an output or export with this name.
pub fn is_automatic(name: &str) -> bool {
    expression(name).is_some()
}

/// Says what such an output or export holds, for example "the ARN of Data/Orders". `paths` has the construct paths of its
/// stack by logical id, as far as they are known.
pub fn in_words(name: &str, paths: &BTreeMap<ResourceAddress, String>) -> Option<String> {
    let expression = expression(name)?;
    let call = without_hash(expression).unwrap_or(expression);

    // `target` is the logical id, followed by the attribute if there is one.
    let Some(target) =
        call.strip_prefix("Ref").or_else(|| call.split_once("FnGetAtt").map(|(_, target)| target))
    else {
        return Some("a value".to_owned());
    };
    let is_reference = call.starts_with("Ref");

    // Nothing separates the logical id from the attribute. The longest known id that fits is taken, and otherwise the id is guessed.
    let candidates =
        paths.iter().filter(|(id, _)| target.starts_with(id.as_str()) && (!is_reference || target == *id));
    let (resource, attribute) = match candidates.max_by_key(|(id, _)| id.len()) {
        Some((id, path)) => (path.as_str(), target.get(id.len()..)?),
        None if is_reference => (without_hash(target).unwrap_or(target), ""),
        None => {
            split_at_hash(target).unwrap_or_else(|| (target.strip_suffix("Arn").unwrap_or(target), "Arn"))
        }
    };

    Some(match attribute {
        // The guess `Arn` was wrong.
        _ if !is_reference && !target.ends_with(attribute) => format!("an attribute of {resource}"),
        "" => format!("the name or id of {resource}"),
        "Arn" | "ARN" => format!("the ARN of {resource}"),
        nested if nested.starts_with("Outputs") => format!("an output of {resource}"),
        other => format!("the {other} of {resource}"),
    })
}

/// Returns an id without the hash at its end, or `None` if it has no hash.
fn without_hash(id: &str) -> Option<&str> {
    let (name, hash) = id.split_at_checked(id.len().checked_sub(HASH_LENGTH)?)?;
    let is_hash = hash.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'A'..=b'F'));
    if is_hash && !name.is_empty() { Some(name) } else { None }
}

/// Splits `Orders4A7E3555Arn` into `Orders` and `Arn`. An attribute begins with a capital and a small letter, or with `ARN` or `DNS`.
fn split_at_hash(target: &str) -> Option<(&str, &str)> {
    (HASH_LENGTH..target.len()).find_map(|end| {
        let (id, attribute) = target.split_at_checked(end)?;
        let mut letters = attribute.chars();
        let begins_word = letters.next()?.is_ascii_uppercase() && letters.next()?.is_ascii_lowercase();
        (begins_word || attribute.starts_with("ARN") || attribute.starts_with("DNS"))
            .then_some((without_hash(id)?, attribute))
    })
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
