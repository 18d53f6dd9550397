//! The values that expressions of a template evaluate to.
//!
//! A value is a [`Node`]. It resembles JSON, but its strings consist of [`Piece`]s: plain text, references to
//! secrets, and unknown parts. A value can be written in three forms:
//!
//! - The *stored form* ([`Node::stored`]) is JSON that contains the dynamic reference of each secret,
//!   `{{resolve:…}}`. Records have this form.
//! - The *document form* ([`Node::to_document`]) is JSON that keeps the pieces apart. Plans and journals have
//!   this form.
//! - The *live form* contains the plaintexts of secrets. Only `provision` creates it, in memory and just
//!   before a call to AWS.
//!
//! A value with unknown parts has no stored form. Its *preview* (`Node::preview`) is the same JSON, with a text such
//! as ``(known after `Queue.Arn`)`` in the place of each unknown part.
//!
//! Only a [`Piece::Secret`] is replaced by a plaintext. Plain text that merely looks like a dynamic reference
//! is never resolved (requirement S15).

use std::fmt;

use indexmap::IndexMap;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Number, Value, json};

use crate::address::ResourceAddress;
use crate::error::{Code, Error, Result};

/// A reference to a secret. It does not contain the plaintext.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Secret {
    /// The dynamic reference `{{resolve:…}}`, or [`MASK`] for a secret that AWS has generated.
    pub token: String,
    /// The account in which the secret is read, if it is not the account of the stack.
    pub account: Option<String>,
    /// The region in which the secret is read, if it is not the region of the stack.
    pub region: Option<String>,
    /// Where to read a generated secret, such as the `SecretAccessKey` of an `AWS::IAM::AccessKey` (requirement S16).
    /// It is `None` for a secret that is read through its dynamic reference.
    pub minted: Option<GeneratedSecret>,
}

/// The text that is stored for a secret without a dynamic reference.
pub const MASK: &str = "***";

/// An attribute that contains a secret which AWS or the handler of a custom resource has generated. Only the
/// resource itself knows the plaintext, so it is read from there when a call needs it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GeneratedSecret {
    pub type_name: String,
    /// The identifier of the resource for Cloud Control. For a custom resource, it instead identifies the call of the
    /// handler whose response contained the secret. The record of that resource has it in `metadata.cdkd.answered`.
    pub identifier: String,
    /// The name of the attribute for `Fn::GetAtt`.
    pub attribute: String,
}

impl Secret {
    /// Creates a reference to a secret in the account and region of the stack.
    pub fn own(token: impl Into<String>) -> Self {
        Self { token: token.into(), ..Self::default() }
    }

    /// Returns a name for journals, which is unique among the secrets of a stack.
    ///
    /// The name begins with the dynamic reference. For a generated secret, it begins with the type, the identifier and
    /// the attribute of the resource instead. `account` and `region` follow if they are set.
    pub fn name(&self) -> String {
        let mut name = match &self.minted {
            Some(GeneratedSecret { type_name, identifier, attribute }) => {
                format!("{type_name} {identifier} {attribute}")
            }
            None => self.token.clone(),
        };
        for account_or_region in [&self.account, &self.region].into_iter().flatten() {
            name.push(' ');
            name.push_str(account_or_region);
        }
        name
    }

    /// Sets the account and the region in which the secret is read, unless they are set already.
    ///
    /// For example, a stack in `eu-west-1` has a dynamic reference as an output, and a stack in `us-east-1` reads that
    /// output. The secret must still be read in `eu-west-1`.
    #[must_use]
    pub fn located_in(mut self, account: Option<&str>, region: &str) -> Self {
        if self.account.is_none() {
            self.account = account.map(str::to_owned);
        }
        self.region.get_or_insert_with(|| region.to_owned());
        self
    }
}

/// The reason why a value is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The value belongs to a resource that this run creates or replaces. `attribute` is `None` for the id of
    /// the resource.
    Pending { address: ResourceAddress, attribute: Option<String> },
    /// The value is an attribute of a resource that this run updates, and the update may change the attribute. For
    /// example, the handler of a custom resource may return other `Data`.
    MayChange { address: ResourceAddress, attribute: String },
    /// The value is a dynamic reference such as `{{resolve:ssm:/app/size}}`, whose text is `token`. It is a secret if
    /// the SSM parameter is a `SecureString`, and the type has yet to be looked up (requirement S3).
    Parameter { token: String },
    /// The value comes from the SSM parameter `name`, which an earlier stack of the run may still write.
    Unwritten { name: String },
    /// Another reason, in words that can follow "it is", such as "known after the deploy".
    Other(String),
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::Pending { address, attribute: None } => write!(f, "known after `{address}`"),
            Reason::Pending { address, attribute: Some(name) } => {
                write!(f, "known after `{address}.{name}`")
            }
            Reason::MayChange { address, attribute } => {
                write!(f, "may change with `{address}.{attribute}`")
            }
            Reason::Parameter { token } => write!(f, "known after `{token}` is read"),
            Reason::Unwritten { name } => write!(f, "known after the SSM parameter `{name}` is written"),
            Reason::Other(text) => f.write_str(text),
        }
    }
}

/// A part of a string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Piece {
    Plain(String),
    Secret(Secret),
    Unknown(Reason),
}

/// A string that consists of pieces. Adjacent plain pieces are merged, and the empty string has no piece. So a string
/// without secrets and unknown parts has at most one piece.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Text(Vec<Piece>);

impl Text {
    pub fn plain(text: impl Into<String>) -> Self {
        // `push` would reserve memory for four pieces, and most strings have one.
        let text = text.into();
        Self(if text.is_empty() { Vec::new() } else { vec![Piece::Plain(text)] })
    }

    /// Creates a string of which nothing is known.
    pub fn from_unknown(reason: Reason) -> Self {
        Self(vec![Piece::Unknown(reason)])
    }

    pub fn pieces(&self) -> &[Piece] {
        &self.0
    }

    pub fn push(&mut self, piece: Piece) {
        match (self.0.last_mut(), piece) {
            (_, Piece::Plain(text)) if text.is_empty() => {}
            (Some(Piece::Plain(last)), Piece::Plain(text)) => last.push_str(&text),
            (_, piece) => self.0.push(piece),
        }
    }

    pub fn append(&mut self, other: Text) {
        for piece in other.0 {
            self.push(piece);
        }
    }

    /// Returns the text if it contains neither secrets nor unknown parts.
    pub fn as_plain(&self) -> Option<&str> {
        match self.0.as_slice() {
            [] => Some(""),
            [Piece::Plain(text)] => Some(text),
            _ => None,
        }
    }

    /// Splits the text at each delimiter in its plain pieces. A secret is never split, because its plaintext is not
    /// known here.
    pub fn split(&self, delimiter: &str) -> Vec<Self> {
        let mut parts = Vec::new();
        let mut current_part = Self::default();
        for piece in &self.0 {
            match piece {
                Piece::Plain(plain) => {
                    for (index, part) in plain.split(delimiter).enumerate() {
                        if index > 0 {
                            parts.push(std::mem::take(&mut current_part));
                        }
                        current_part.push(Piece::Plain(part.to_owned()));
                    }
                }
                other => current_part.push(other.clone()),
            }
        }
        parts.push(current_part);
        parts
    }

    /// Removes white space at the beginning and the end. An end that is a secret or unknown piece stays as it is.
    #[must_use]
    pub fn trimmed(&self) -> Self {
        let last_index = self.0.len().saturating_sub(1);
        let mut trimmed = Self::default();
        for (index, piece) in self.0.iter().enumerate() {
            trimmed.push(match piece {
                Piece::Plain(plain) => {
                    let plain = if index == 0 { plain.trim_start() } else { plain };
                    let plain = if index == last_index { plain.trim_end() } else { plain };
                    Piece::Plain(plain.to_owned())
                }
                other => other.clone(),
            });
        }
        trimmed
    }

    /// Returns the reason of the first unknown piece.
    pub fn unknown(&self) -> Option<&Reason> {
        self.0.iter().find_map(|piece| if let Piece::Unknown(reason) = piece { Some(reason) } else { None })
    }

    /// Replaces dynamic references to `ssm`, which are the unknown pieces with `Reason::Parameter`. `look_up` gets the
    /// text of a reference, and returns the piece that takes its place. If it returns `None`, the piece stays unknown.
    #[must_use]
    pub fn replace_ssm_references(self, look_up: &dyn Fn(&str) -> Option<Piece>) -> Self {
        let is_ssm_reference = |piece: &Piece| matches!(piece, Piece::Unknown(Reason::Parameter { .. }));
        if !self.0.iter().any(is_ssm_reference) {
            return self;
        }
        let mut replaced = Self::default();
        for piece in self.0 {
            let looked_up = match &piece {
                Piece::Unknown(Reason::Parameter { token }) => look_up(token),
                _ => None,
            };
            replaced.push(looked_up.unwrap_or(piece));
        }
        replaced
    }

    pub fn secrets(&self) -> impl Iterator<Item = &Secret> {
        self.0.iter().filter_map(|piece| if let Piece::Secret(secret) = piece { Some(secret) } else { None })
    }

    /// Returns the stored form, which contains the dynamic references of secrets. The result is `None` if a
    /// piece is unknown.
    pub fn stored(&self) -> Option<String> {
        let mut stored = String::new();
        for piece in &self.0 {
            match piece {
                Piece::Plain(text) => stored.push_str(text),
                Piece::Secret(secret) => stored.push_str(&secret.token),
                Piece::Unknown(_) => return None,
            }
        }
        Some(stored)
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Text::plain(text)
    }
}

/// An evaluated value.
#[derive(Clone, Debug, PartialEq)]
pub enum Node {
    Null,
    Bool(bool),
    Number(Number),
    Text(Text),
    List(Vec<Node>),
    Map(IndexMap<String, Node>),
    /// An unknown value that may be of any kind, such as an attribute that could be a list. An unknown string
    /// is a [`Node::Text`] with an unknown piece.
    Unknown(Reason),
    /// `AWS::NoValue`, which removes the property or the list element whose value it is.
    NoValue,
}

impl Node {
    pub fn text(text: impl Into<String>) -> Self {
        Node::Text(Text::plain(text))
    }

    /// Converts JSON to a value. Its strings become plain text, even if they look like dynamic references.
    pub fn literal(value: &Value) -> Self {
        match value {
            Value::Null => Node::Null,
            Value::Bool(flag) => Node::Bool(*flag),
            Value::Number(number) => Node::Number(number.clone()),
            Value::String(text) => Node::text(text.as_str()),
            Value::Array(items) => Node::List(items.iter().map(Node::literal).collect()),
            Value::Object(map) => {
                Node::Map(map.iter().map(|(key, value)| (key.clone(), Node::literal(value))).collect())
            }
        }
    }

    /// Returns the text of a string that contains neither secrets nor unknown parts.
    pub fn as_plain(&self) -> Option<&str> {
        if let Node::Text(text) = self { text.as_plain() } else { None }
    }

    /// Returns the part at a JSON pointer.
    pub(crate) fn pointer(&self, pointer: &str) -> Option<&Self> {
        crate::json::pointer_segments(pointer).try_fold(self, |node, segment| match node {
            Node::List(items) => items.get(segment.parse::<usize>().ok()?),
            Node::Map(map) => map.get(&segment),
            _ => None,
        })
    }

    pub(crate) fn pointer_mut(&mut self, pointer: &str) -> Option<&mut Self> {
        crate::json::pointer_segments(pointer).try_fold(self, |node, segment| match node {
            Node::List(items) => items.get_mut(segment.parse::<usize>().ok()?),
            Node::Map(map) => map.get_mut(&segment),
            _ => None,
        })
    }

    /// Converts a string, a number or a boolean to a string, as CloudFormation does (requirement T10).
    pub fn scalar_text(&self) -> Option<Text> {
        match self {
            Node::Text(text) => Some(text.clone()),
            Node::Bool(flag) => Some(Text::plain(flag.to_string())),
            Node::Number(number) => Some(Text::plain(number.to_string())),
            Node::Unknown(reason) => Some(Text::from_unknown(reason.clone())),
            Node::Null | Node::NoValue | Node::List(_) | Node::Map(_) => None,
        }
    }

    /// Returns the reason of the first unknown part.
    pub fn unknown(&self) -> Option<&Reason> {
        match self {
            Node::Unknown(reason) => Some(reason),
            Node::Text(text) => text.unknown(),
            Node::List(items) => items.iter().find_map(Node::unknown),
            Node::Map(map) => map.values().find_map(Node::unknown),
            Node::Null | Node::Bool(_) | Node::Number(_) | Node::NoValue => None,
        }
    }

    /// Replaces dynamic references to `ssm` in a string, or in the strings of a list, by their values
    /// ([`Text::replace_ssm_references`]).
    #[must_use]
    pub fn replace_ssm_references(self, look_up: &dyn Fn(&str) -> Option<Piece>) -> Self {
        match self {
            Node::Text(text) => Node::Text(text.replace_ssm_references(look_up)),
            Node::List(items) => {
                Node::List(items.into_iter().map(|item| item.replace_ssm_references(look_up)).collect())
            }
            other => other,
        }
    }

    /// Returns all secrets in this value, in order.
    pub fn secrets(&self) -> Vec<&Secret> {
        match self {
            Node::Text(text) => text.secrets().collect(),
            Node::List(items) => items.iter().flat_map(Node::secrets).collect(),
            Node::Map(map) => map.values().flat_map(Node::secrets).collect(),
            _ => Vec::new(),
        }
    }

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

    /// Returns the stored form. Elements that are [`Node::NoValue`] are left out.
    ///
    /// # Errors
    /// Returns the reason of the first unknown part.
    pub fn stored(&self) -> Result<Value, Reason> {
        match self.unknown() {
            Some(reason) => Err(reason.clone()),
            None => Ok(self.preview()),
        }
    }

    /// Returns the stored form, in which each unknown part is a text such as ``(known after `Queue.Arn`)``. Plans show
    /// and compare this preview.
    pub fn preview(&self) -> Value {
        // `Reason::mark` is in `preview.rs`. It puts the reason in parentheses.
        self.stored_with(&Reason::mark)
    }

    /// Like [`Node::preview`], but moves plain strings instead of copying them.
    pub fn into_preview(self) -> Value {
        match self {
            Node::Text(Text(mut pieces)) => match pieces.as_mut_slice() {
                [] => Value::String(String::new()),
                [Piece::Plain(text)] => Value::String(std::mem::take(text)),
                _ => Node::Text(Text(pieces)).preview(),
            },
            Node::List(items) => {
                let items = items.into_iter().filter(|item| *item != Node::NoValue);
                Value::Array(items.map(Node::into_preview).collect())
            }
            Node::Map(map) => Value::Object(
                map.into_iter()
                    .filter(|(_, item)| *item != Node::NoValue)
                    .map(|(key, item)| (key, item.into_preview()))
                    .collect(),
            ),
            Node::Number(number) => Value::Number(number),
            other => other.preview(),
        }
    }

    /// Returns the stored form with `_` in the place of each unknown part, for a caller that searches the value for
    /// whole names.
    ///
    /// For example, `my-bucket` followed by an unknown suffix is not the name `my-bucket`. In a preview, the `(` after
    /// `my-bucket` would look like the end of the name. In `my-bucket_`, the name goes on.
    pub fn with_underscores_for_unknowns(&self) -> Value {
        self.stored_with(&|_| "_".to_owned())
    }

    /// Returns the stored form. Each unknown part is replaced by the result of `text_for_unknown`.
    fn stored_with(&self, text_for_unknown: &dyn Fn(&Reason) -> String) -> Value {
        match self {
            Node::Text(text) => {
                let parts = text.0.iter().map(|piece| match piece {
                    Piece::Plain(text) => text.clone(),
                    Piece::Secret(secret) => secret.token.clone(),
                    Piece::Unknown(reason) => text_for_unknown(reason),
                });
                Value::String(parts.collect())
            }
            Node::List(items) => {
                let items = items.iter().filter(|item| **item != Node::NoValue);
                Value::Array(items.map(|item| item.stored_with(text_for_unknown)).collect())
            }
            Node::Map(map) => Value::Object(
                map.iter()
                    .filter(|(_, item)| **item != Node::NoValue)
                    .map(|(key, item)| (key.clone(), item.stored_with(text_for_unknown)))
                    .collect(),
            ),
            Node::Unknown(reason) => Value::String(text_for_unknown(reason)),
            Node::Null | Node::NoValue => Value::Null,
            Node::Bool(flag) => Value::Bool(*flag),
            Node::Number(number) => Value::Number(number.clone()),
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

/// Whether two stored values are equal. Numbers are compared by value, so `1` equals `1.0`, and the order of
/// keys does not matter (requirement E6).
///
/// `60` and `"60"` differ here. To compare properties as CloudFormation does, use [`changed`](crate::schema::changed).
pub fn strictly_equal(left: &Value, right: &Value) -> bool {
    match (left, right) {
        (Value::Number(a), Value::Number(b)) => numbers_equal(a, b),
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| strictly_equal(a, b))
        }
        (Value::Object(a), Value::Object(b)) => {
            a.len() == b.len() && a.iter().all(|(key, a)| b.get(key).is_some_and(|b| strictly_equal(a, b)))
        }
        (a, b) => a == b,
    }
}

fn numbers_equal(left: &Number, right: &Number) -> bool {
    // A `Number` keeps its digits as they were written, so `==` is false for `1` and `1.0`.
    if left == right {
        return true;
    }
    // Integers are not compared as floats, because different integers above 2^53 may become the same float.
    if is_integer(left) && is_integer(right) {
        return false;
    }
    left.as_f64().is_some() && left.as_f64() == right.as_f64()
}

fn is_integer(number: &Number) -> bool {
    number.is_i64() || number.is_u64()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn secret(token: &str) -> Piece {
        Piece::Secret(Secret::own(token).located_in(None, "eu-west-1"))
    }

    #[test]
    fn preview_and_into_preview_return_the_same() {
        let mut text = Text::plain("a");
        text.push(Piece::Secret(Secret::own("{{resolve:ssm-secure:x}}")));
        text.push(Piece::Unknown(Reason::Other("later".into())));
        let node = Node::Map(
            [
                ("Text".to_owned(), Node::Text(text)),
                ("Empty".to_owned(), Node::text("")),
                (
                    "List".to_owned(),
                    Node::List(vec![Node::text("x"), Node::NoValue, Node::Null, Node::Bool(true)]),
                ),
                ("Gone".to_owned(), Node::NoValue),
                ("Unknown".to_owned(), Node::Unknown(Reason::Other("later".into()))),
                ("Number".to_owned(), Node::Number(3.into())),
            ]
            .into_iter()
            .collect(),
        );
        assert_eq!(
            node.preview(),
            json!({
                "Text": "a{{resolve:ssm-secure:x}}(later)", "Empty": "", "List": ["x", null, true], "Unknown": "(later)", "Number": 3,
            })
        );
        assert_eq!(node.clone().into_preview(), node.preview());
    }

    #[test]
    fn the_stored_form_contains_dynamic_references_and_no_removed_values() {
        let mut text = Text::plain("password=");
        text.push(secret("{{resolve:secretsmanager:s}}"));
        let node = Node::Map(IndexMap::from([
            ("A".to_owned(), Node::Text(text)),
            ("B".to_owned(), Node::NoValue),
            ("C".to_owned(), Node::List(vec![Node::NoValue, Node::Bool(true)])),
        ]));
        assert_eq!(node.stored(), Ok(json!({"A": "password={{resolve:secretsmanager:s}}", "C": [true]})));
        assert_eq!(Node::from_document(&node.to_document()).unwrap(), node);
    }

    #[test]
    fn s15_text_that_looks_like_a_dynamic_reference_stays_text() {
        let node = Node::literal(&json!("{{resolve:ssm:/y}}"));
        assert!(node.secrets().is_empty());
        assert!(Node::from_document(&node.to_document()).unwrap().secrets().is_empty());
    }

    #[test]
    fn an_unknown_part_has_its_reason() {
        let reason = Reason::Pending { address: "Queue".into(), attribute: Some("Arn".into()) };
        let mut text = Text::plain("arn: ");
        text.push(Piece::Unknown(reason.clone()));
        let node = Node::List(vec![Node::Text(text)]);
        assert_eq!(node.stored(), Err(reason));
        assert_eq!(node.unknown().unwrap().to_string(), "known after `Queue.Arn`");
    }

    #[test]
    fn stored_values_are_compared_by_value() {
        let table = [
            (json!(1), json!(1.0), true),
            (json!({"a": 1, "b": 2}), json!({"b": 2, "a": 1}), true),
            (json!([1, 2]), json!([2, 1]), false),
            (json!("1"), json!(1), false),
            (json!(9_007_199_254_740_992_i64), json!(9_007_199_254_740_993_i64), false),
            (json!({"a": null}), json!({}), false),
        ];
        for (left, right, expected) in table {
            assert_eq!(strictly_equal(&left, &right), expected, "{left} {right}");
        }
    }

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
