//! Finds out which secrets a state record may have, so that the scrub can read them before it cleans the record. Start at
//! [`references`], [`generated_secrets`] and [`producers`].
//!
//! A *minted* or *generated* secret is one that AWS or a handler has made, such as the key of an API.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use crate::json::strings;
use crate::name::{PhysicalId, RecordKey, Region};
use crate::schema;
use crate::schema::secret_identifier::{SecretIdentifier, concealed};
use crate::scrub::template::may_have_secrets;
use crate::secrets::dynamic_reference::find_all;
use crate::state::ResourceState;
use crate::value::{GeneratedSecret, MASK, Node, Secret};

/// Parses a record, to find out which secrets it may have.
///
/// A scrub spends most of its time on parsing, and most records have no sign of a secret. For such a record, only the
/// fields that [`producers`] needs are returned. So the result must not be passed to `clean`, which needs the whole
/// record.
pub fn parse_for_discovery(body: &[u8]) -> serde_json::Result<Map<String, Value>> {
    #[derive(Deserialize)]
    struct StoredReads {
        #[serde(default)]
        imports: Value,
        #[serde(default, rename = "outputReads")]
        output_reads: Value,
    }

    if has_custom_resources(body) || may_have_secrets(body) || schema::mentions_type_with_minted_secrets(body)
    {
        return serde_json::from_slice(body);
    }
    let StoredReads { imports, output_reads } = serde_json::from_slice(body)?;
    Ok([("imports".to_owned(), imports), ("outputReads".to_owned(), output_reads)].into_iter().collect())
}

/// Whether the bytes of a record mention the type of a custom resource.
pub fn has_custom_resources(body: &[u8]) -> bool {
    ["Custom::", "::CustomResource"].iter().any(|mark| memchr::memmem::find(body, mark.as_bytes()).is_some())
}

/// Returns the secrets that AWS or a handler has generated and that a record has in plain text (requirement S16), each with its plaintext.
pub fn generated_secrets(record: &Map<String, Value>) -> Vec<(Secret, Zeroizing<String>)> {
    let mut found = Vec::new();
    for stored_state in resource_states(record) {
        let Some(type_name) = stored_state["resourceType"].as_str() else { continue };
        let secret_attributes = schema::minted_secrets(type_name);
        // Only few types have such secrets, and parsing a resource state copies it.
        if secret_attributes.is_empty() && !schema::is_custom(type_name) {
            continue;
        }
        let Some(state) = ResourceState::from_value(stored_state) else { continue };

        // A custom resource may have attributes that are named like credentials.
        for (name, plain) in state.exposed_credentials() {
            found.push((generated_attribute(state.type_name(), state.id(), &name), Zeroizing::new(plain)));
        }

        // The physical id of some types ends with a credential.
        let identifier = state.cloud_control_id().unwrap_or(PhysicalId::unknown());
        if let Some(plain) =
            SecretIdentifier::parse(state.type_name(), identifier).and_then(SecretIdentifier::credential)
        {
            found.push((
                credential_in_identifier(state.type_name(), identifier),
                Zeroizing::new(plain.to_owned()),
            ));
        }

        // AWS generates some attributes as secrets. Another tool may also have copied them to `observedProperties`.
        for attribute in secret_attributes {
            for field in ["attributes", "observedProperties"] {
                let returned = schema::attribute(state.type_name(), &stored_state[field], attribute);
                let Some(plain) = returned.and_then(Value::as_str) else { continue };
                if !is_plaintext(plain) {
                    continue;
                }
                let secret = generated_attribute(state.type_name(), identifier, attribute);
                found.push((secret, Zeroizing::new(plain.to_owned())));
            }
        }
    }
    found
}

/// Whether the stored value of a secret attribute is the secret itself, and was not masked or replaced by a reference.
fn is_plaintext(stored: &str) -> bool {
    !stored.is_empty() && !stored.contains(MASK) && find_all(stored).is_empty()
}

/// Describes a secret that is an attribute of a resource. No dynamic reference leads to it, so a mask takes its place.
fn generated_attribute(type_name: &str, identifier: &str, attribute: &str) -> Secret {
    let generated = GeneratedSecret {
        type_name: type_name.to_owned(),
        identifier: concealed(type_name, identifier),
        attribute: attribute.to_owned(),
    };
    Secret { token: MASK.to_owned(), minted: Some(generated), ..Secret::default() }
}

/// Describes the credential at the end of a resource's identifier, such as the key in the id of an
/// `AWS::AppSync::ApiKey`. The credential is named after the first attribute in the type's `minted_secrets`.
pub(super) fn credential_in_identifier(type_name: &str, identifier: &str) -> Secret {
    generated_attribute(type_name, identifier, schema::minted_secrets(type_name).first().unwrap_or(&""))
}

/// Returns the references to secrets in a record, which the caller has to read. Each is in the account and region of the
/// stack, unless a note in the record says otherwise.
pub fn references(record: &Map<String, Value>) -> BTreeSet<Secret> {
    let references_in_texts = record.values().flat_map(strings).flat_map(find_all);
    let mut found: BTreeSet<Secret> = references_in_texts.map(|reference| reference.secret()).collect();

    let resource_notes =
        resource_states(record).filter_map(|state| state["metadata"]["cdkd"]["texts"].as_object());
    let notes = resource_notes.chain(record.get("outputTexts").and_then(Value::as_object));
    for note in notes.flat_map(Map::values) {
        if let Ok(node) = Node::from_document(note) {
            // A generated secret has no reference that the caller could read.
            found.extend(node.secrets().into_iter().filter(|secret| secret.minted.is_none()).cloned());
        }
    }
    found
}

/// Returns the stacks from which a stack reads, and so may have got secrets. `region` is that of the stack.
pub fn producers(record: &Map<String, Value>, region: &Region) -> BTreeSet<RecordKey> {
    let mut producers = BTreeSet::new();
    for field in ["imports", "outputReads"] {
        let Some(Value::Array(reads)) = record.get(field) else { continue };
        for read in reads {
            let Some(source_stack) = read["sourceStack"].as_str() else { continue };
            let source_region = read["sourceRegion"].as_str().unwrap_or(region.as_str());
            if let Ok(key) = RecordKey::parse(source_stack, source_region) {
                producers.insert(key);
            }
        }
    }
    producers
}

/// Returns the entries of `resources`, and then those of `pendingDeletes`.
fn resource_states(record: &Map<String, Value>) -> impl Iterator<Item = &Value> {
    let resources = record.get("resources").and_then(Value::as_object).into_iter().flat_map(Map::values);
    resources.chain(record.get("pendingDeletes").and_then(Value::as_array).into_iter().flatten())
}
