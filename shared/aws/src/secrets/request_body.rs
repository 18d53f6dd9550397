//! Puts the plaintexts of secrets that have been read into the body of a request. Start at [`SecretReader::body`].

use std::collections::BTreeMap;
use std::rc::Rc;

use cdkd_core::value::{Node, Piece, Text};
use cdkd_core::{Code, Error, Result};
use serde_json::{Map, Value};
use zeroize::Zeroize as _;

use super::{Fetched, RequestedSecret, SecretReader};
use crate::secrets::plaintext::{Plaintext, wipe};

impl SecretReader {
    /// Returns the JSON of a node with the plaintexts of its secrets. The caller must have read them with
    /// `read_secrets` or `read_versions`, and passes the `versions` of that read. `finish` can change the JSON before
    /// it becomes text.
    ///
    /// Fails with `InternalError` if a value is not known, or if a secret has not been read.
    pub fn body(
        &self,
        node: &Node,
        versions: &BTreeMap<String, String>,
        finish: impl FnOnce(&mut Value),
    ) -> Result<Plaintext> {
        let mut value = self.json_with_plaintexts(node, versions)?;
        finish(&mut value);
        let body_text = Plaintext::new(value.to_string());
        wipe(&mut value);
        Ok(body_text)
    }

    /// Converts a node to JSON with the plaintexts of its secrets. `AWS::NoValue` is left out.
    pub(super) fn json_with_plaintexts(
        &self,
        node: &Node,
        versions: &BTreeMap<String, String>,
    ) -> Result<Value> {
        Ok(match node {
            Node::Text(text) => Value::String(self.text_with_plaintexts(text, versions)?),
            Node::List(items) => Value::Array(
                items
                    .iter()
                    .filter(|item| **item != Node::NoValue)
                    .map(|item| self.json_with_plaintexts(item, versions))
                    .collect::<Result<_>>()?,
            ),
            Node::Map(map) => {
                let mut object = Map::new();
                for (key, item) in map.iter().filter(|(_, item)| **item != Node::NoValue) {
                    object.insert(key.clone(), self.json_with_plaintexts(item, versions)?);
                }
                Value::Object(object)
            }
            other => other.stored().map_err(unknown_value_error)?,
        })
    }

    /// Returns a text with the plaintexts of its secrets, in the given `versions` or else the current ones.
    pub(super) fn text_with_plaintexts(
        &self,
        text: &Text,
        versions: &BTreeMap<String, String>,
    ) -> Result<String> {
        let mut resolved_text = String::new();
        for piece in text.pieces() {
            match piece {
                Piece::Plain(plain) => resolved_text.push_str(plain),
                Piece::Secret(secret) => {
                    let Some(fetched) = self.cached_value(&RequestedSecret::new(secret, versions)) else {
                        resolved_text.zeroize();
                        return Err(Error::new(
                            Code::InternalError,
                            format!("cdkd needed the secret `{}` before it had read it", secret.token),
                        ));
                    };
                    resolved_text.push_str(fetched.plain.reveal());
                }
                Piece::Unknown(reason) => return Err(unknown_value_error(reason)),
            }
        }
        Ok(resolved_text)
    }

    /// Returns the value of a secret if it has been read in the requested version.
    fn cached_value(&self, requested: &RequestedSecret) -> Option<Rc<Fetched>> {
        let by_reference = self.by_reference.borrow();
        if let Some(fetched) = by_reference.get(requested) {
            return Some(Rc::clone(fetched));
        }
        // `read_secrets` caches a value under a key without a version, and returns the version that it has got. `body`
        // then asks for that version.
        let fetched = by_reference.get(&RequestedSecret::without_version(&requested.secret))?;
        if fetched.version == requested.version { Some(Rc::clone(fetched)) } else { None }
    }
}

fn unknown_value_error(reason: impl std::fmt::Display) -> Error {
    Error::new(Code::InternalError, format!("a value that the request to AWS needs is not known: {reason}"))
}
