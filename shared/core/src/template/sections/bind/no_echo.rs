//! Refuses plain text as the value of a `NoEcho` parameter (requirement S17). Start at [`refuse_plaintext`].

use super::conversion::split_into_pieces;
use crate::error::{Code, Error, Result};
use crate::template::Parameter;
use crate::value::{Node, Piece};

/// Whether a run would refuse `value`, because the parameter is `NoEcho` and the value has plain text. `declaration` is
/// the parameter's entry in the section `Parameters`. The client asks this before it starts a run.
///
/// The run itself decides with `refuse_plaintext`. This function works on the unparsed declaration, and accepts a comma
/// between references even if the parameter is not a list.
pub fn is_plaintext_secret(declaration: &serde_json::Value, value: &str) -> bool {
    let is_no_echo =
        crate::json::scalar(&declaration["NoEcho"]).is_some_and(|flag| flag.eq_ignore_ascii_case("true"));
    let is_fetched =
        declaration["Type"].as_str().is_some_and(|name| name.starts_with("AWS::SSM::Parameter::Value"));
    if !is_no_echo || is_fetched {
        return false;
    }

    // A comma between two dynamic references only separates the items of a list.
    let is_plain = |piece: &Piece| matches!(piece, Piece::Plain(text) if text.trim() != ",");
    split_into_pieces(value, is_no_echo).pieces().iter().any(is_plain)
}

/// What the value of a `NoEcho` parameter has to consist of.
#[derive(Clone, Copy)]
pub(super) enum SecretRule {
    /// The value must consist of dynamic references alone.
    OnlyReferences,
    /// One dynamic reference is enough, as in `postgres://admin:{{resolve:…}}@host`. This rule is for a value that a
    /// parent stack passes, because the plain text around the reference is in the parent's template anyway.
    AnyReference,
}

impl SecretRule {
    /// Whether a value follows the rule. An empty string does. So does an unknown piece, which may still turn out to be
    /// a dynamic reference.
    fn allows(self, node: &Node) -> bool {
        match node {
            Node::Text(text) => {
                let is_secret_or_unknown = |piece: &Piece| !matches!(piece, Piece::Plain(_));
                let pieces = text.pieces();
                match self {
                    Self::OnlyReferences => pieces.iter().all(is_secret_or_unknown),
                    Self::AnyReference => pieces.is_empty() || pieces.iter().any(is_secret_or_unknown),
                }
            }
            Node::List(items) => items.iter().all(|item| self.allows(item)),
            Node::Unknown(_) => true,
            _ => false,
        }
    }
}

/// Refuses a plain text value for a `NoEcho` parameter. `word_for_value` is "value" or "default", for the message.
pub(super) fn refuse_plaintext(
    name: &str,
    parameter: &Parameter,
    node: &Node,
    rule: SecretRule,
    word_for_value: &str,
) -> Result<()> {
    // The value of a parameter of an SSM type is the name of an SSM parameter, which is not a secret.
    if !parameter.no_echo || parameter.is_fetched() || rule.allows(node) {
        return Ok(());
    }
    Err(Error::new(
        Code::PlaintextSecretError,
        format!("parameter `{name}` is `NoEcho`, but its {word_for_value} is given in plain text"),
    )
    .hint(
        "rotate this secret, because it was exposed; keep the new one in Secrets Manager and pass its dynamic \
         reference, `{{resolve:secretsmanager:…}}`",
    ))
}
