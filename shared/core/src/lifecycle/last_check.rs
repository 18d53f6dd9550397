//! The last check before a call is sent: no placeholder for a secret or an unknown value may reach AWS as literal text.
//! That could happen if a template uses a secret as a JSON key, for example. `calls` runs the check for every call.
//!
//! Here a *placeholder* is anything that cdkd itself has put in place of a value: the numbered placeholder of a secret,
//! a reference to an attribute store (where cdkd keeps secret attributes), a mask, or an unknown value.
//!
//! A dynamic reference that a template has as plain text is the user's own, and is sent unchanged (requirement S15).

use crate::direct_calls::Operation;
use crate::error::{Code, Error, Result};
use crate::protocol::call::Request;
use crate::provider::ProviderKind;
use crate::secrets::attribute_store::store_named_in;
use crate::secrets::placeholders::{has_placeholder, lift};
use crate::stack_plan::changes::update_route::fits_template;
use crate::value::{Node, Piece};

/// Fails if the request would write a placeholder to AWS.
pub(super) fn check(provider: ProviderKind, request: &Request) -> Result<()> {
    // `node` turns the numbered placeholders in values back into secrets. Those in keys remain.
    let body = request.placeholders.node(&request.body);
    if !writes_placeholder(provider, request.operation, &body) {
        return Ok(());
    }

    let id = &request.address;
    let message = format!(
        "`{id}` uses a secret in a place where cdkd cannot fill in the secret's value, so the change was \
         not sent to AWS"
    );
    Err(Error::new(Code::IntrinsicResolutionRefusalError, message)
        .hint(
            "use the secret only as a property's value, not in a key, and as a dynamic reference to \
             Secrets Manager in this account and region",
        )
        .detail("logicalId", id))
}

/// Whether a call with this body would make a provider write a placeholder.
fn writes_placeholder(provider: ProviderKind, operation: Operation, body: &Node) -> bool {
    if provider == ProviderKind::TemporaryStack {
        return writes_placeholder_to_temporary_stack(body);
    }

    // Any other delete writes nothing, and has to work whatever the record contains.
    if operation == Operation::Delete {
        return false;
    }

    // Of the request for a custom resource, only the new properties are checked. The old ones come from the record.
    let written = body.pointer("/ResourceProperties").unwrap_or(body);
    contains_placeholder(written, provider)
}

/// Whether one of the two templates of a temporary stack would have a placeholder. The body has the properties for
/// them as `{"Before": …, "Desired": …}`. For a delete, `Desired` is null.
fn writes_placeholder_to_temporary_stack(body: &Node) -> bool {
    // The template that imports the resource may be written to AWS, even for a delete. It has the recorded properties
    // (`Before`), in which a secret is only the text of its reference. `lift` parses these references, and
    // `fits_template` says whether CloudFormation would resolve them to the right values.
    let imported = body.pointer("/Before").map_or_default(Node::preview);
    if !fits_template(&lift(&imported, None)) {
        return true;
    }

    let Some(desired) = body.pointer("/Desired") else { return false };
    contains_placeholder(desired, ProviderKind::TemporaryStack)
}

/// Whether a value has a placeholder that nothing will replace: in a key, in plain text, or for an unknown value.
/// `store_named_in` finds a reference to an attribute store.
fn contains_placeholder(node: &Node, provider: ProviderKind) -> bool {
    match node {
        Node::Map(members) => members.iter().any(|(key, member)| {
            store_named_in(key).is_some() || has_placeholder(key) || contains_placeholder(member, provider)
        }),
        Node::List(items) => items.iter().any(|item| contains_placeholder(item, provider)),
        Node::Text(text) => text.pieces().iter().any(|piece| match piece {
            Piece::Plain(plain) => store_named_in(plain).is_some(),
            // Only the provider that wraps a resource in a CloudFormation stack (`has_own_stack`) cannot fill in every
            // secret, because it puts the stored form into a template. For a secret that AWS has generated (`minted`),
            // that form is a mask, which CloudFormation cannot resolve.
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

    #[test]
    fn the_import_into_a_temporary_stack_has_references_but_no_mask() {
        for operation in [Operation::Update, Operation::Delete] {
            let is_refused = |value: &str| {
                let body = Node::literal(&json!({ "Before": { "Value": value } }));
                writes_placeholder(ProviderKind::TemporaryStack, operation, &body)
            };
            assert!(is_refused("***"));
            assert!(!is_refused("{{resolve:secretsmanager:cdkd-attributes/1:SecretString:1-part::}}"));
        }
    }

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
            assert_eq!(contains_placeholder(&body, ProviderKind::CloudControl), is_refused, "{body:?}");
        }
    }
}
