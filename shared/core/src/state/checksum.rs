//! Computes the checksum of a state record, which shows whether another tool has deployed the stack since cdkd did.
//!
//! cdkd renews the checksum with every write. Other tools and earlier versions of cdkd drop it or leave it unchanged. If it does not
//! match, the [revision](crate::revision) that the record names (the saved templates and settings) may no longer describe the stack.

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::Record;
use crate::digest::Digest;

impl Record {
    /// Whether the record has a checksum that matches its content.
    pub fn is_intact(&self) -> bool {
        self.checksum.get().is_some_and(|checksum| *checksum == self.expected_checksum())
    }

    pub(super) fn renew_checksum(&mut self) {
        self.checksum.set(Some(self.expected_checksum()));
    }

    /// Computes the checksum that fits the present resources, outputs and settings. It does not read the stored one. Do
    /// not change the choice of fields or their encoding: the checksums of existing records would no longer match.
    pub fn expected_checksum(&self) -> Digest {
        let mut hash = Sha256::new();
        let deploy = self.deploy().unwrap_or_default();
        let proxy = self.proxy();
        let mut states: Vec<_> = self.resource_states().collect();
        states.sort_by_key(|(logical_id, _)| *logical_id);
        for (logical_id, state) in states {
            let policies = [state.deletion_policy(), state.update_replace_policy()];
            add(&mut hash, &json!([logical_id, state.type_name(), state.id(), policies]));
            add(&mut hash, state.properties());
        }
        let flags = [deploy.termination_protection, proxy.exports, proxy.imports, proxy.outputs];
        add(&mut hash, &json!([self.outputs(), deploy.parameters, deploy.tags, deploy.role, flags]));
        hash.into()
    }
}

/// Adds a value in a form that does not depend on the order of keys.
fn add(hash: &mut Sha256, value: &Value) {
    match value {
        Value::Object(map) => {
            let mut fields: Vec<_> = map.iter().collect();
            fields.sort_by_key(|(name, _)| *name);
            hash.update(b"{");
            for (name, field) in fields {
                add_text(hash, name);
                add(hash, field);
            }
            hash.update(b"}");
        }
        Value::Array(items) => {
            hash.update(b"[");
            for item in items {
                add(hash, item);
            }
            hash.update(b"]");
        }
        Value::String(text) => add_text(hash, text),
        scalar => hash.update(format!("{scalar},")),
    }
}

/// Adds a string with its length, so that its end cannot be confused with what follows.
fn add_text(hash: &mut Sha256, text: &str) {
    hash.update(b"\"");
    hash.update((text.len() as u64).to_be_bytes());
    hash.update(text);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::RecordKey;

    /// With another checksum, all deployed stacks would lose their revisions.
    #[test]
    fn the_checksum_of_a_stored_record_never_changes() {
        let stored = r#"{"version": 9, "outputs": {"A": "a"}, "proxyStack": {"exports": true}, "resources": {"Q": {
            "physicalId": "q", "resourceType": "AWS::SQS::Queue", "deletionPolicy": "Retain", "properties": {"B": [1.10, null], "A": true}}},
            "deploy": {"stackId": "id", "parameters": {"P": "p"}, "tags": {"T": "t"}, "role": "arn:aws:iam::123456789012:role/r"}}"#;
        let record =
            Record::parse(stored.as_bytes(), &RecordKey::parse("Web", "eu-west-1").unwrap()).unwrap();
        assert_eq!(
            record.expected_checksum().to_string(),
            "8420e5a319991d3786296f005455d23e9945e4c44ae66e488d5e21913d6f459d"
        );
    }
}
