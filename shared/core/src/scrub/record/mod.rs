//! Removes the values of secrets (*plaintexts*) from the state record of a stack.
//!
//! The scrub first calls [`references`], [`generated_secrets`] and [`producers`] to learn which secrets the record may have. It
//! reads those secrets, and then calls [`clean`].
//!
//! This works on the JSON and not on a [`Record`](crate::state::Record), because plaintexts may also be in fields that cdkd does
//! not know, and everything else has to stay as it is.
//!
//! Where the dynamic references in a stored string do not tell which of its parts are secrets, the record has a *note* about the
//! string: in `outputTexts` for outputs, and in `metadata.cdkd.texts` for the properties of a resource. [`lift`] turns stored
//! JSON and its notes into a [`Node`], in which secrets and text are apart.
//!
//! - `discovery.rs` finds out which secrets a record may have.
//! - `resource_state.rs` cleans the entry of one resource.

mod discovery;
mod resource_state;

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::cleaner::{Cleaner, Field, Finding, Obstacle};
use super::evidence::Evidence;
use super::template::TemplateValues;
use crate::references::extract::digest;
use crate::schema::secret_identifier::conceal_all;
use crate::secrets::placeholders::{SecretNotes, lift};
use crate::secrets::redactor::Redactor;
use crate::value::{Node, Secret};
use discovery::credential_in_identifier;

pub use discovery::{generated_secrets, has_custom_resources, parse_for_discovery, producers, references};

/// The fields that say which stack this is and in which version it was written. They are not cleaned.
const STRUCTURAL_FIELDS: [&str; 10] = [
    "checksum",
    "version",
    "stackName",
    "region",
    "parentStack",
    "parentLogicalId",
    "parentRegion",
    "lastModified",
    // The names of exports are keys of `outputs`, where they are examined.
    "exportNames",
    "claims",
];

/// Replaces the plaintexts in a record. `in_template` says where the template has which secret, and `unreadable_secrets` are the secrets of
/// which no value can be read.
///
/// Returns the findings, and the new record if anything has changed.
pub fn clean(
    record: &Map<String, Value>,
    in_template: &TemplateValues,
    redactor: &Redactor,
    unreadable_secrets: &BTreeSet<Secret>,
    evidence: &Evidence,
) -> (Vec<Finding>, Option<Map<String, Value>>) {
    let mut record_cleaner =
        RecordCleaner { cleaner: Cleaner::new(redactor, unreadable_secrets, evidence), in_template };
    let mut cleaned = Map::new();

    // A note about a generated secret names its resource, and the id of an `AWS::AppSync::ApiKey` ends with the key.
    // `conceal_all` removes such credentials. The notes only repeat the outputs, so no finding is reported for them.
    let mut output_notes = record.get("outputTexts").and_then(Value::as_object).cloned().unwrap_or_default();
    for note in output_notes.values_mut() {
        conceal_all(note, &mut |_, _| {});
    }

    for (name, value) in record {
        let mut value = value.clone();
        record_cleaner.remove_credentials_from_ids(name, &mut value);
        // The notes in `outputTexts` are renewed together with their outputs, and are stored after this loop.
        if !STRUCTURAL_FIELDS.contains(&name.as_str()) && name != "outputTexts" {
            value = record_cleaner.clean_field(name, &value, &mut output_notes);
        }
        cleaned.insert(name.clone(), value);
    }

    if output_notes.is_empty() {
        cleaned.shift_remove("outputTexts");
    } else if record.get("outputTexts").and_then(Value::as_object) != Some(&output_notes) {
        set_output_notes(&mut cleaned, output_notes);
    }

    // A last pass reports the plaintexts that remain in any field, including those that were not cleaned.
    for (name, value) in &cleaned {
        record_cleaner.cleaner.report_remaining(&Node::Map([(name.clone(), lift(value, None))].into()));
    }

    let changed = cleaned != *record;
    (record_cleaner.cleaner.findings, changed.then_some(cleaned))
}

fn set_output_notes(record: &mut Map<String, Value>, notes: SecretNotes) {
    // `lastModified` is taken out and added again, so that it stays the last field, as in every record.
    let last_modified = record.shift_remove("lastModified");
    record.insert("outputTexts".into(), Value::Object(notes));
    if let Some(time) = last_modified {
        record.insert("lastModified".to_owned(), time);
    }
}

/// Knows the fields of a record, and gives each to the [`Cleaner`] with what the template says about it.
struct RecordCleaner<'w> {
    cleaner: Cleaner<'w>,
    in_template: &'w TemplateValues,
}

impl RecordCleaner<'_> {
    /// Finds the physical ids that end with a credential, at any depth of the top-level field `name`. Replaces each
    /// credential with its digest, and reports it.
    fn remove_credentials_from_ids(&mut self, name: &str, value: &mut Value) {
        self.within(name, |this| {
            conceal_all(value, &mut |type_name, id| {
                this.cleaner.report_removed(&credential_in_identifier(type_name, id));
            });
        });
    }

    /// Cleans one of the top-level fields. `notes` are those about the secrets in the outputs.
    fn clean_field(&mut self, name: &str, value: &Value, notes: &mut SecretNotes) -> Value {
        self.within(name, |this| match (name, value) {
            ("resources", Value::Object(states)) => this.clean_resources(states),
            ("pendingDeletes", Value::Array(states)) => this.clean_pending_deletes(states),
            // `withdrawing` has the exports that a run is removing, in the same form as `outputs`.
            ("outputs" | "withdrawing", Value::Object(outputs)) => this.clean_outputs(outputs, notes),
            // Consumers find their producer by these names, so they are only reported.
            ("imports", Value::Array(imports)) => {
                for name in imports.iter().filter_map(|import| import["exportName"].as_str()) {
                    this.cleaner.report_name(name, Obstacle::Name);
                }
                value.clone()
            }
            ("outputReads" | "cfnOutputReads" | "cfnImports", Value::Array(reads)) => this.clean_reads(reads),
            ("deploy", Value::Object(deploy)) => this.clean_deploy(deploy),
            _ => this.clean_without_template(value, Field::Other),
        })
    }

    fn clean_resources(&mut self, states: &Map<String, Value>) -> Value {
        let mut cleaned = Map::new();
        for (address, state) in states {
            let in_template = self.in_template.resources.get(address);
            cleaned.insert(
                address.clone(),
                self.within(address, |this| this.clean_resource(state, in_template)),
            );
        }
        Value::Object(cleaned)
    }

    fn clean_pending_deletes(&mut self, states: &[Value]) -> Value {
        // A pending delete, such as the old resource of a replacement, is not described by the deployed template.
        let in_template = None;
        let mut cleaned = Vec::new();
        for (index, state) in states.iter().enumerate() {
            cleaned.push(self.within(&index.to_string(), |this| this.clean_resource(state, in_template)));
        }
        Value::Array(cleaned)
    }

    fn clean_outputs(&mut self, outputs: &Map<String, Value>, notes: &mut SecretNotes) -> Value {
        let mut cleaned = Map::new();
        for (key, value) in outputs {
            let in_template = self.in_template.outputs.get(key);
            let value = self.within(key, |this| {
                this.cleaner.report_output_key(key);
                this.clean_output(value, in_template, key, notes)
            });
            cleaned.insert(key.clone(), value);
        }
        Value::Object(cleaned)
    }

    /// Cleans a list of weak references to other stacks, such as `outputReads`. Unlike in `imports`, the names of
    /// outputs and exports may be masked here. The name of a stack cannot be masked, so an entry with a secret in that
    /// name is removed.
    fn clean_reads(&mut self, reads: &[Value]) -> Value {
        let mut cleaned = Vec::new();
        for read in reads {
            if self.cleaner.report_dropped_name(read["sourceStack"].as_str().unwrap_or_default()) {
                continue;
            }

            let mut read = read.clone();
            for name in ["outputName", "exportName"] {
                if let Some(text) = read.get_mut(name).filter(|text| text.is_string()) {
                    // `Field::FromAws` gives a mask instead of a reference.
                    *text = self.clean_without_template(text, Field::FromAws);
                }
            }
            cleaned.push(read);
        }
        Value::Array(cleaned)
    }

    /// Cleans what the record says about the last deploy, such as its parameters and tags.
    fn clean_deploy(&mut self, deploy: &Map<String, Value>) -> Value {
        let mut cleaned = Map::new();
        for (name, value) in deploy {
            let value = self.within(name, |this| match (name.as_str(), value) {
                // These fields have only an id, a digest and addresses, by which cdkd finds other things.
                ("stackId" | "revision" | "leftOver", _) => value.clone(),
                ("builtOn", Value::Object(digests)) => this.clean_built_on(digests),
                _ => this.clean_without_template(value, Field::Other),
            });
            cleaned.insert(name.clone(), value);
        }
        Value::Object(cleaned)
    }

    /// Does some work one step further down in the document. Findings get their path from these steps.
    fn within<T>(&mut self, segment: &str, work: impl FnOnce(&mut Self) -> T) -> T {
        self.cleaner.enter(segment);
        let result = work(self);
        self.cleaner.leave();
        result
    }

    /// Cleans a value that has no counterpart in the template, by searching it for the known plaintexts.
    fn clean_without_template(&mut self, value: &Value, field: Field<'_>) -> Value {
        let in_template = None;
        self.clean_value(value, in_template, field)
    }

    /// Cleans a value that has no notes about its secrets. `in_template` shows which secret belongs in which place.
    fn clean_value(&mut self, value: &Value, in_template: Option<&Node>, field: Field<'_>) -> Value {
        let node = match field {
            // What AWS returns has no references.
            Field::FromAws => Node::literal(value),
            _ => lift(value, None),
        };
        let cleaned = self.cleaner.clean_node(node.clone(), in_template, field);
        if cleaned == node { value.clone() } else { cleaned.preview() }
    }

    /// Cleans an output, and the note about its secrets.
    fn clean_output(
        &mut self,
        value: &Value,
        in_template: Option<&Node>,
        key: &str,
        notes: &mut SecretNotes,
    ) -> Value {
        // `lift` takes notes by JSON pointer, and the empty pointer stands for the whole value.
        let note_of_output = notes.get(key).map(|note| json!({ "": note }));
        let node = lift(value, note_of_output.as_ref());
        let cleaned = self.cleaner.clean_node(node.clone(), in_template, Field::Other);

        if cleaned == node {
            return value.clone();
        }
        if let Some(new_note) = crate::secrets::placeholders::note(&cleaned) {
            notes.insert(key.to_owned(), new_note);
        } else {
            notes.shift_remove(key);
        }
        cleaned.preview()
    }

    /// Cleans `builtOn`, which has a digest of each imported value. A short secret could be guessed from its digest. So
    /// the digest of a plaintext is replaced with the digest of its reference, which the producer now exports.
    fn clean_built_on(&mut self, digests: &Map<String, Value>) -> Value {
        let digest_text = |text: &str| digest(&Value::from(text));

        let mut cleaned = digests.clone();
        for (export, value) in &mut cleaned {
            let Some(stored) = value.as_str() else { continue };
            if let Some(secret) = self.within(export, |this| this.cleaner.report_digest(stored, digest_text))
            {
                *value = digest_text(&secret.token).into();
            }
        }
        Value::Object(cleaned)
    }
}

#[cfg(test)]
mod tests;
