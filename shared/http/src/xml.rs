//! Converts between XML and JSON values for the AWS services that use XML, such as S3, EC2, IAM and CloudFormation.
//!
//! The rest of cdkd then handles all responses alike. For example, `<R><Ids><member>a</member></Ids></R>` becomes `{"Ids": ["a"]}`.

use roxmltree::{Document, Node};
use serde_json::{Map, Value};

/// The error for a response that is not well-formed XML.
pub type Unreadable = roxmltree::Error;

/// The names of the elements that AWS uses for the items of lists.
const LIST_ITEMS: [&str; 5] = ["HostedZone", "Tag", "entry", "item", "member"];

/// Returns the content of the root element. An element becomes a string if it has no children, an array if all of its
/// children are list items (such as `member`), and an object otherwise.
///
/// So an empty list becomes an empty string, and numbers and booleans stay strings. Of several children with the same
/// name that is not in `LIST_ITEMS`, only the last one is kept.
pub fn read(text: &[u8]) -> Result<Value, Unreadable> {
    // Invalid UTF-8 is treated as an empty text, which then fails to parse.
    let text = std::str::from_utf8(text).unwrap_or_default();
    Ok(element_to_json(Document::parse(text)?.root_element()))
}

fn element_to_json(node: Node<'_, '_>) -> Value {
    let children: Vec<Node<'_, '_>> = node.children().filter(Node::is_element).collect();
    if children.is_empty() {
        return Value::from(node.text().unwrap_or_default());
    }
    if children.iter().all(|child| LIST_ITEMS.contains(&child.tag_name().name())) {
        return children.into_iter().map(element_to_json).collect();
    }

    let fields =
        children.into_iter().map(|child| (child.tag_name().name().to_owned(), element_to_json(child)));
    Value::Object(fields.collect::<Map<_, _>>())
}

/// Returns the root element of a request to S3, with this name and content.
pub fn write(name: &str, value: &Value) -> String {
    let namespace = "http://s3.amazonaws.com/doc/2006-03-01/";
    let inner = content_of(value);
    format!("<{name} xmlns=\"{namespace}\">{inner}</{name}>")
}

fn element(name: &str, value: &Value) -> String {
    format!("<{name}>{}</{name}>", content_of(value))
}

fn content_of(value: &Value) -> String {
    let fields = match value {
        Value::Object(fields) => fields,
        Value::String(text) => return text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"),
        other => return other.to_string(),
    };

    let mut xml = Vec::new();
    for (name, value) in fields {
        match value.as_array() {
            // S3 has no element around a list of rules.
            Some(rules) if name == "Rules" => xml.extend(rules.iter().map(|rule| element("Rule", rule))),
            // The only other lists that cdkd sends are tags.
            Some(tags) => {
                let items: String = tags.iter().map(|tag| element("Tag", tag)).collect();
                xml.push(format!("<{name}>{items}</{name}>"));
            }
            None => xml.push(element(name, value)),
        }
    }
    xml.concat()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn elements_become_texts_objects_and_lists() {
        let text = br#"<?xml version="1.0"?>
            <R xmlns="https://iam.amazonaws.com/doc/2010-05-08/">
              <Role>
                <Tags><member><Key>a</Key><Value>b&amp;c</Value></member></Tags>
                <Names><member>one</member><member>two</member></Names>
                <Path/>
              </Role>
            </R>"#;
        let role = json!({"Tags": [{"Key": "a", "Value": "b&c"}], "Names": ["one", "two"], "Path": ""});
        assert_eq!(read(text).unwrap(), json!({ "Role": role }));
        for text in [&b""[..], b"no", b"<R><a></R>", b"<R>\xff</R>"] {
            assert!(read(text).is_err());
        }
    }
}
