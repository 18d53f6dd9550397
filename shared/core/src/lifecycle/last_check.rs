//! The last check before a call: nothing that cdkd has put in the place of a value reaches a service as a text.
//!
//! A reference that a template has as a plain text is the user's own, and is sent as it is (requirement S15).

use crate::error::{Code, Error, Result};
use crate::protocol::call::Request;
use crate::provider::ProviderKind;
use crate::secrets::attribute_store::named_in;
use crate::secrets::placeholders::has_placeholder;
use crate::services::Operation;
use crate::value::{Node, Piece};

/// A delete writes nothing, and has to work for whatever is on record.
pub(super) fn check(provider: ProviderKind, request: &Request) -> Result<()> {
    let body = request.placeholders.node(&request.body);
    // The same holds for the old properties of a custom resource.
    let written = body.pointer("/ResourceProperties").unwrap_or(&body);
    if request.operation == Operation::Delete || !has_stand_in(written, provider) {
        return Ok(());
    }

    let id = &request.address;
    let message = format!("`{id}` would get a reference or a mask of cdkd in the place of a hidden value");
    Err(Error::new(Code::IntrinsicResolutionRefusalError, message)
        .hint("a secret cannot be part of a key, and CloudFormation needs it in Secrets Manager; pass it as a value, with a dynamic reference")
        .detail("logicalId", id))
}

fn has_stand_in(node: &Node, provider: ProviderKind) -> bool {
    match node {
        Node::Map(members) => members.iter().any(|(key, member)| {
            named_in(key).is_some() || has_placeholder(key) || has_stand_in(member, provider)
        }),
        Node::List(items) => items.iter().any(|item| has_stand_in(item, provider)),
        Node::Text(text) => text.pieces().iter().any(|piece| match piece {
            Piece::Plain(plain) => named_in(plain).is_some(),
            // A template has the stored form, which is a mask for such a secret.
            Piece::Secret(secret) => provider.has_own_stack() && secret.minted.is_some(),
            Piece::Unknown(_) => true,
        }),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::secrets::placeholders::lift;

    #[test]
    fn a_kept_attribute_is_sent_only_as_its_value() {
        let kept = "{{resolve:secretsmanager:cdkd-attributes/1:SecretString:1-part::}}";
        let table = [
            (lift(&json!({ "Value": kept }), None), false),
            (Node::literal(&json!({ "Value": "{{resolve:secretsmanager:own}} ***" })), false),
            (Node::literal(&json!({ "Value": [kept] })), true),
            (lift(&json!({ "Condition": { format!("{kept}:sub"): "pod" } }), None), true),
        ];
        for (body, is_refused) in table {
            assert_eq!(has_stand_in(&body, ProviderKind::CloudControl), is_refused, "{body:?}");
        }
    }
}
