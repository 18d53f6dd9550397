//! Writes a value as the JSON that plans and journals have, and reads it back. [`Node::to_document`] describes the form.

use indexmap::IndexMap;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value, json};

use super::{GeneratedSecret, Node, Piece, Reason, Secret, Text};
use crate::error::{Code, Error, Result};

impl Node {
    /// Returns how deeply lists and maps are nested: 0 for a string, and 2 for `{"Tags": []}`. A map that
    /// [`Node::to_document`] wraps in `{"$map": …}` counts as two levels.
    ///
    /// A resource is refused if its evaluated properties are deeper than `json::MAX_DEPTH`.
    pub fn depth(&self) -> usize {
        match self {
            Node::List(items) => 1 + items.iter().map(Node::depth).max().unwrap_or(0),
            Node::Map(map) => {
                let deepest_member = map.values().map(Node::depth).max().unwrap_or(0);
                let own_levels = if needs_map_wrapper(map) { 2 } else { 1 };
                own_levels + deepest_member
            }
            _ => 0,
        }
    }

    /// Returns the document form, which is JSON with these special objects:
    ///
    /// - `{"$text": […]}` is a string with secrets or unknown parts.
    /// - `{"$unknown": …}` is an unknown value.
    /// - `{"$noValue": true}` is `AWS::NoValue`.
    /// - `{"$map": {…}}` is a map that has a key which begins with `$`. So no map of a template is mistaken
    ///   for a special object.
    ///
    /// For example, this string consists of plain text, a secret, and the ARN of a queue that is not created yet:
    ///
    /// ```text
    /// {"$text": ["a", {"secret": "{{resolve:ssm-secure:x}}"}, {"unknown": {"pending": "Queue", "attribute": "Arn"}}]}
    /// ```
    pub fn to_document(&self) -> Value {
        match self {
            Node::Null => Value::Null,
            Node::Bool(flag) => Value::Bool(*flag),
            Node::Number(number) => Value::Number(number.clone()),
            Node::Text(text) => match text.as_plain() {
                Some(plain) => Value::String(plain.to_owned()),
                None => json!({ "$text": text.0.iter().map(piece_to_document).collect::<Vec<_>>() }),
            },
            Node::List(items) => Value::Array(items.iter().map(Node::to_document).collect()),
            Node::Map(map) => {
                let member_documents: Map<String, Value> =
                    map.iter().map(|(key, item)| (key.clone(), item.to_document())).collect();
                if needs_map_wrapper(map) {
                    json!({ "$map": member_documents })
                } else {
                    Value::Object(member_documents)
                }
            }
            Node::Unknown(reason) => json!({ "$unknown": reason_to_document(reason) }),
            Node::NoValue => json!({ "$noValue": true }),
        }
    }

    /// Reads [`Node::to_document`] back.
    pub fn from_document(document: &Value) -> Result<Self> {
        match document {
            Value::Array(items) => {
                let nodes = items.iter().map(Node::from_document).collect::<Result<Vec<_>>>()?;
                Ok(Node::List(nodes))
            }
            Value::Object(object) => object_from_document(object),
            scalar => Ok(Node::literal(scalar)),
        }
    }
}

impl Serialize for Node {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.to_document().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let document = Value::deserialize(deserializer)?;
        Self::from_document(&document).map_err(|error| D::Error::custom(error.message()))
    }
}

/// Whether the document form wraps a map in `{"$map": …}`, because a key could be mistaken for that of a special
/// object.
fn needs_map_wrapper(map: &IndexMap<String, Node>) -> bool {
    map.keys().any(|key| key.starts_with('$'))
}

/// Reads one of the special objects of [`Node::to_document`], or else an ordinary map.
fn object_from_document(object: &Map<String, Value>) -> Result<Node> {
    let only_member = if object.len() == 1 { object.iter().next() } else { None };
    let Some((key, content)) = only_member else { return map_from_document(object) };

    match (key.as_str(), content) {
        ("$text", Value::Array(pieces)) => text_from_document(pieces),
        ("$unknown", reason) => {
            reason_from_document(reason).map(Node::Unknown).ok_or_else(unreadable_document)
        }
        ("$noValue", _) => Ok(Node::NoValue),
        ("$map", Value::Object(wrapped)) => map_from_document(wrapped),
        _ => map_from_document(object),
    }
}

fn text_from_document(pieces: &[Value]) -> Result<Node> {
    let mut text = Text::default();
    for piece in pieces {
        text.push(piece_from_document(piece).ok_or_else(unreadable_document)?);
    }
    Ok(Node::Text(text))
}

fn unreadable_document() -> Error {
    Error::new(Code::InvalidState, "cdkd cannot read a value that it stored during a deploy")
        .hint("try again, and report it as a bug if it repeats")
}

fn map_from_document(map: &Map<String, Value>) -> Result<Node> {
    let mut nodes_by_key = IndexMap::new();
    for (key, item) in map {
        nodes_by_key.insert(key.clone(), Node::from_document(item)?);
    }
    Ok(Node::Map(nodes_by_key))
}

fn piece_to_document(piece: &Piece) -> Value {
    match piece {
        Piece::Plain(text) => json!(text),
        Piece::Secret(secret) => secret_to_document(secret),
        Piece::Unknown(reason) => json!({ "unknown": reason_to_document(reason) }),
    }
}

fn piece_from_document(value: &Value) -> Option<Piece> {
    if let Some(text) = value.as_str() {
        Some(Piece::Plain(text.to_owned()))
    } else if value["secret"].is_string() {
        secret_from_document(value).map(Piece::Secret)
    } else {
        reason_from_document(&value["unknown"]).map(Piece::Unknown)
    }
}

fn secret_to_document(secret: &Secret) -> Value {
    let mut document = json!({ "secret": secret.token });
    if let Some(GeneratedSecret { type_name, identifier, attribute }) = &secret.minted {
        document["minted"] = json!({ "type": type_name, "identifier": identifier, "attribute": attribute });
    }
    if let Some(account) = &secret.account {
        document["account"] = json!(account);
    }
    if let Some(region) = &secret.region {
        document["region"] = json!(region);
    }
    document
}

fn secret_from_document(document: &Value) -> Option<Secret> {
    let minted = match &document["minted"] {
        Value::Null => None,
        generated => Some(GeneratedSecret {
            type_name: owned_string(&generated["type"])?,
            identifier: owned_string(&generated["identifier"])?,
            attribute: owned_string(&generated["attribute"])?,
        }),
    };
    Some(Secret {
        token: owned_string(&document["secret"])?,
        account: owned_string(&document["account"]),
        region: owned_string(&document["region"]),
        minted,
    })
}

fn owned_string(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}

fn reason_to_document(reason: &Reason) -> Value {
    match reason {
        Reason::Pending { address, attribute: None } => json!({ "pending": address }),
        Reason::Pending { address, attribute: Some(name) } => {
            json!({ "pending": address, "attribute": name })
        }
        Reason::MayChange { address, attribute } => {
            json!({ "mayChange": address, "attribute": attribute })
        }
        Reason::Parameter { token } => json!({ "parameter": token }),
        Reason::Unwritten { name } => json!({ "unwritten": name }),
        Reason::Other(text) => json!({ "other": text }),
    }
}

fn reason_from_document(value: &Value) -> Option<Reason> {
    let attribute = owned_string(&value["attribute"]);
    if let Some(address) = value["pending"].as_str() {
        Some(Reason::Pending { address: address.into(), attribute })
    } else if let Some(address) = value["mayChange"].as_str() {
        Some(Reason::MayChange { address: address.into(), attribute: attribute? })
    } else if let Some(token) = value["parameter"].as_str() {
        Some(Reason::Parameter { token: token.to_owned() })
    } else if let Some(name) = value["unwritten"].as_str() {
        Some(Reason::Unwritten { name: name.to_owned() })
    } else {
        value["other"].as_str().map(|text| Reason::Other(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn any_json() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            "(\\$text|\\$map|\\$unknown|\\$noValue|[a-z${}:]{0,8})".prop_map(Value::from),
        ];
        leaf.prop_recursive(4, 32, 4, |inner| {
            prop_oneof![
                proptest::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                proptest::collection::vec(("(\\$text|\\$map|\\$unknown|\\$noValue|[a-z]{0,3})", inner), 0..4)
                    .prop_map(|pairs| Value::Object(pairs.into_iter().collect())),
            ]
        })
    }

    proptest! {
        /// JSON of a template never becomes a secret, an unknown value or `AWS::NoValue` in the document
        /// form, even if it uses the same keys.
        #[test]
        fn any_literal_can_be_read_back_from_the_document_form(value in any_json()) {
            let node = Node::literal(&value);
            let back = Node::from_document(&node.to_document()).unwrap();
            prop_assert_eq!(back.stored().unwrap(), value);
        }
    }
}
