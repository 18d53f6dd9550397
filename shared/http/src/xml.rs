//! Reads the XML with which services answer, and writes that of requests to S3.

use roxmltree::{Document, Node};
use serde_json::{Map, Value};

/// Why a text is not the XML that a service answers with.
pub type Unreadable = roxmltree::Error;

/// Returns what the root element contains: texts, objects, and lists, whose items are called `member`,
/// `item`, `entry`, `Tag` or `HostedZone`.
pub fn read(text: &[u8]) -> Result<Value, Unreadable> {
    // A text that is not UTF-8 becomes one that is no XML either.
    let text = std::str::from_utf8(text).unwrap_or_default();
    Ok(value(Document::parse(text)?.root_element()))
}

fn value(node: Node<'_, '_>) -> Value {
    let children: Vec<Node<'_, '_>> = node.children().filter(Node::is_element).collect();
    if children.is_empty() {
        return Value::from(node.text().unwrap_or_default());
    }
    if children
        .iter()
        .all(|child| ["HostedZone", "Tag", "entry", "item", "member"].contains(&child.tag_name().name()))
    {
        return children.into_iter().map(value).collect();
    }
    let fields = children.into_iter().map(|child| (child.tag_name().name().to_owned(), value(child)));
    Value::Object(fields.collect::<Map<_, _>>())
}

/// Returns an element of a request to S3 with this name and content.
pub fn write(name: &str, value: &Value) -> String {
    let namespace = "http://s3.amazonaws.com/doc/2006-03-01/";
    let inner = inside(value);
    format!("<{name} xmlns=\"{namespace}\">{inner}</{name}>")
}

fn inside(value: &Value) -> String {
    let fields = match value {
        Value::Object(fields) => fields,
        Value::String(text) => return text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"),
        other => return other.to_string(),
    };
    let element = |name: &str, value: &Value| format!("<{name}>{}</{name}>", inside(value));
    let field = |(name, value): (&String, &Value)| match value.as_array() {
        // Rules stand side by side, without an element around them.
        Some(items) if name == "Rules" => items.iter().map(|item| element("Rule", item)).collect(),
        Some(items) => {
            let items: String = items.iter().map(|item| element("Tag", item)).collect();
            format!("<{name}>{items}</{name}>")
        }
        None => element(name, value),
    };
    fields.iter().map(field).collect()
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
