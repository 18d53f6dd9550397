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
//! A *minted* or *generated* secret is one that AWS or a handler has made, such as the key of an API.

use std::borrow::Cow;
use std::collections::BTreeSet;

use indexmap::IndexMap;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

use super::cleaner::{Cleaner, Field, Finding, Obstacle};
use super::evidence::Evidence;
use super::template::{TemplateValues, may_have_secrets};
use crate::json::strings;
use crate::name::{PhysicalId, RecordKey, Region};
use crate::references::extract::digest;
use crate::schema::secret_identifier::{SecretIdentifier, conceal_all, concealed};
use crate::schema::{self, TypeSchema};
use crate::secrets::dynamic_reference::find_all;
use crate::secrets::placeholders::{SecretNotes, SecretPlaceholders, lift};
use crate::secrets::redactor::Redactor;
use crate::state::ResourceState;
use crate::value::{GeneratedSecret, MASK, Node, Secret};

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

/// The fields of a resource state that say what the resource is. They are not cleaned.
const DESCRIPTIVE_FIELDS: [&str; 5] =
    ["resourceType", "dependencies", "deletionPolicy", "updateReplacePolicy", "provisionedBy"];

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
fn credential_in_identifier(type_name: &str, identifier: &str) -> Secret {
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

    /// Cleans a resource state. `in_template` are the properties that the template has for it.
    fn clean_resource(&mut self, value: &Value, in_template: Option<&IndexMap<String, Node>>) -> Value {
        let Some(fields) = value.as_object() else { return value.clone() };
        let mut state = fields.clone();
        let type_name = fields.get("resourceType").and_then(Value::as_str).unwrap_or_default();

        if let Some(id) = fields.get("physicalId").and_then(Value::as_str) {
            self.within("physicalId", |this| this.cleaner.report_name(id, Obstacle::Identifier));
        }

        // The properties are cleaned first. AWS often repeats a property in `attributes` and `observedProperties`, so
        // the cleaned properties then show which secret belongs there.
        let recorded_notes = value["metadata"]["cdkd"].get("texts");
        let recorded_properties = lift(&value["properties"], recorded_notes);
        let properties = self.clean_properties(type_name, recorded_properties.clone(), in_template);
        if properties != recorded_properties {
            store_properties(&mut state, &properties, recorded_notes);
        }
        self.clean_attempted_properties(&mut state);

        // An attribute normally gets the reference that the property in the same place has. For example, the attribute
        // `Value` of an SSM parameter repeats its property `Value`. In two cases, an attribute gets only a mask:
        // - The resource is a custom resource. A reference in its attributes would be passed on as literal text.
        // - cdkd has written the entry, and has then already masked every secret that is not visible anyway.
        let is_written_by_cdkd = value["metadata"]["cdkd"].is_object();
        let only_masks_attributes = schema::is_custom(type_name) || is_written_by_cdkd;

        for (name, field_value) in fields {
            let is_handled =
                name == "physicalId" || name == "properties" || DESCRIPTIVE_FIELDS.contains(&name.as_str());
            if is_handled {
                continue;
            }
            let cleaned = self.within(name, |this| match (name.as_str(), field_value) {
                ("attributes", _) if only_masks_attributes => {
                    this.clean_without_template(field_value, Field::FromAws)
                }
                ("attributes" | "observedProperties", _) => {
                    this.clean_value(field_value, Some(&properties), Field::FromAws)
                }
                ("metadata", Value::Object(metadata)) => this.clean_metadata(metadata),
                _ => this.clean_without_template(field_value, Field::Other),
            });
            if cleaned != *field_value {
                store_field(&mut state, name, cleaned);
            }
        }
        Value::Object(state)
    }

    fn clean_properties(
        &mut self,
        type_name: &str,
        properties: Node,
        in_template: Option<&IndexMap<String, Node>>,
    ) -> Node {
        let schema = schema::lookup(type_name).unwrap_or_else(|| {
            Cow::Owned(TypeSchema { type_name: type_name.into(), ..TypeSchema::default() })
        });
        let in_template = in_template.map(|in_template| Node::Map(in_template.clone()));
        self.within("properties", |this| {
            this.cleaner.clean_node(properties, in_template.as_ref(), Field::Property(&schema))
        })
    }

    /// Cleans the properties of an update that has failed, if the resource state has any.
    fn clean_attempted_properties(&mut self, state: &mut Map<String, Value>) {
        let Some(metadata) = state.get_mut("metadata") else { return };
        let Some(properties) = metadata.pointer_mut("/cdkd/attempted/properties") else { return };
        *properties = self.within("attempted", |this| this.clean_without_template(properties, Field::Other));
    }

    /// Cleans the metadata of a resource state, except for its member `cdkd`. That has identifiers and tokens, which
    /// must stay. `store_properties` renews its notes, and `clean_attempted_properties` cleans the properties in it.
    fn clean_metadata(&mut self, metadata: &Map<String, Value>) -> Value {
        let mut cleaned = metadata.clone();
        for (name, value) in &mut cleaned {
            if name != "cdkd" {
                *value = self.within(name, |this| this.clean_without_template(value, Field::Other));
            }
        }
        Value::Object(cleaned)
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

/// Writes cleaned properties into a resource state, and renews the notes about their secrets if these differ from `recorded_notes`.
fn store_properties(state: &mut Map<String, Value>, properties: &Node, recorded_notes: Option<&Value>) {
    let Ok((with_placeholders, placeholders)) = SecretPlaceholders::substitute(properties) else { return };
    state.insert("properties".into(), placeholders.stored(&with_placeholders));

    let notes = placeholders.notes(&with_placeholders);
    if recorded_notes.and_then(Value::as_object) == Some(&notes) {
        return;
    }
    // `ResourceState` knows how notes are stored. Only its `metadata` is taken, so that the other fields stay as they are written.
    let Some(mut with_new_notes) = ResourceState::from_value(&Value::Object(state.clone())) else { return };
    with_new_notes.set_notes(notes);
    if let Some(metadata) = with_new_notes.to_value().get("metadata") {
        state.insert("metadata".to_owned(), metadata.clone());
    }
}

/// Writes a cleaned field into a resource state.
///
/// For `metadata`, the member `cdkd` is taken from `state`. `cleaned` still has the original member, whereas
/// `store_properties` and `clean_attempted_properties` may already have changed the member in `state`.
fn store_field(state: &mut Map<String, Value>, name: &str, mut cleaned: Value) {
    if name == "metadata"
        && let Some(cdkd) = state.get(name).and_then(|metadata| metadata.get("cdkd"))
        && let Some(metadata) = cleaned.as_object_mut()
    {
        metadata.insert("cdkd".to_owned(), cdkd.clone());
    }
    state.insert(name.to_owned(), cleaned);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secrets::redactor::KnownSecret;

    const DB: &str = "{{resolve:secretsmanager:db}}";
    const API: &str = "{{resolve:secretsmanager:api}}";

    fn object(value: Value) -> Map<String, Value> {
        let Value::Object(map) = value else { panic!("an object") };
        map
    }

    /// Cleans a record with these secrets, each with one plaintext. Returns the places of the findings, with `!` behind
    /// those that stay, and the record.
    #[track_caller]
    fn cleaned(secrets: &[(&str, &str)], wanted: &TemplateValues, record: &Value) -> (Vec<String>, Value) {
        let all: Vec<(String, Secret)> =
            secrets.iter().map(|(plain, token)| ((*plain).to_owned(), Secret::own(*token))).collect();
        let redactor = Redactor::new(all.iter().map(|(plain, secret)| KnownSecret { plain, secret }));
        let record = object(record.clone());
        let (found, cleaned) = clean(&record, wanted, &redactor, &BTreeSet::new(), &Evidence::default());
        let location = |finding: &Finding| {
            format!("{}{}", finding.location, if finding.obstacle.is_some() { "!" } else { "" })
        };
        (found.iter().map(location).collect(), Value::Object(cleaned.unwrap_or(record)))
    }

    /// A record of an earlier tool in which two secrets stand in plain text in every place.
    fn leaky() -> Value {
        json!({
            "version": 8, "stackName": "Web", "region": "eu-west-1",
            "resources": {"Db": {
                "physicalId": "db-1", "resourceType": "AWS::RDS::DBInstance",
                "properties": {
                    "MasterUserPassword": "hunter2-db", "Engine": "postgres", "Port": "5432",
                    "Tags": [{"Key": "url", "Value": "x://u:hunter2-db@h"}],
                },
                "observedProperties": {"MasterUserPassword": "hunter2-db", "Other": "HUNTER2-DB"},
                "attributes": {"Echo": "is hunter2-db", "Arn": "arn:db-1"},
                "metadata": {"note": "hunter2-api"},
                "dependencies": ["Vpc"],
            }},
            "outputs": {"Password": "hunter2-api", "pre-hunter2-db": "v"},
            "outputReads": [{"sourceStack": "P", "sourceRegion": "eu-west-1", "outputName": "o-hunter2-db"}],
            "imports": [{"exportName": "e-hunter2-db", "sourceStack": "P", "sourceRegion": "eu-west-1"}],
            "deploy": {
                "stackId": "id", "parameters": {"Pw": "hunter2-db"},
                "builtOn": {"x": digest(&json!("hunter2-db")), "y": "00"},
            },
            "future": {"kept": [1.10, "hunter2-api"]}, "lastModified": 7,
        })
    }

    #[test]
    fn s9_s10_plaintexts_are_replaced_in_every_place_and_names_stay() {
        let secrets = [("hunter2-db", DB), ("hunter2-api", API)];
        let (found, record) = cleaned(&secrets, &TemplateValues::default(), &leaky());
        let expected = json!({
            "version": 8, "stackName": "Web", "region": "eu-west-1",
            "resources": {"Db": {
                "physicalId": "db-1", "resourceType": "AWS::RDS::DBInstance",
                "properties": {
                    "MasterUserPassword": DB, "Engine": "postgres", "Port": "5432",
                    "Tags": [{"Key": "url", "Value": format!("x://u:{DB}@h")}],
                },
                // What AWS returns gets a reference only where the property has one.
                "observedProperties": {"MasterUserPassword": DB, "Other": "***"},
                "attributes": {"Echo": "is ***", "Arn": "arn:db-1"},
                "metadata": {"note": API},
                "dependencies": ["Vpc"],
            }},
            "outputs": {"Password": API, "pre-hunter2-db": "v"},
            "outputReads": [{"sourceStack": "P", "sourceRegion": "eu-west-1", "outputName": "o-***"}],
            "imports": [{"exportName": "e-hunter2-db", "sourceStack": "P", "sourceRegion": "eu-west-1"}],
            "deploy": {"stackId": "id", "parameters": {"Pw": DB}, "builtOn": {"x": digest(&json!(DB)), "y": "00"}},
            "future": {"kept": [1.10, API]}, "lastModified": 7,
        });
        assert_eq!(record, expected);
        let stays: Vec<_> = found.iter().filter(|location| location.ends_with('!')).collect();
        assert_eq!(stays, [&format!("outputs.pre-{DB}!"), "imports!"]);
        assert_eq!(found.len(), 13, "{found:?}");
        // Nothing is left to do.
        let (again, same) = cleaned(&secrets, &TemplateValues::default(), &record);
        assert_eq!((again.len(), same), (2, record));
    }

    /// Returns copies of a value, each with a text added to another one of its strings or keys.
    fn planted(value: &Value, text: &str) -> Vec<Value> {
        let with = |pointer: String, parts: Vec<Value>| {
            parts.into_iter().map(move |part| {
                let mut copy = value.clone();
                *copy.pointer_mut(&pointer).unwrap() = part;
                copy
            })
        };
        match value {
            Value::String(own) => vec![json!(format!("{own}-{text}"))],
            Value::Array(items) => items
                .iter()
                .enumerate()
                .flat_map(|(at, item)| with(format!("/{at}"), planted(item, text)))
                .collect(),
            Value::Object(map) => {
                let renamed = |key: &String| {
                    let name = |own: &String| if own == key { format!("{own}-{text}") } else { own.clone() };
                    map.iter().map(|(own, item)| (name(own), item.clone())).collect()
                };
                let below = map.iter().flat_map(|(key, item)| with(format!("/{key}"), planted(item, text)));
                below.chain(map.keys().map(renamed)).collect()
            }
            _ => Vec::new(),
        }
    }

    #[test]
    fn s10_a_secret_in_any_string_or_key_is_removed_or_reported_and_never_copied() {
        let mut record = leaky();
        record["resources"]["Db"]["metadata"]["cdkd"] =
            json!({"identifier": "i", "attempted": {"properties": {"A": "a"}}});
        record["pendingDeletes"] =
            json!([{"logicalId": "Old", "physicalId": "o", "resourceType": "Custom::R"}]);
        record["cfnImports"] = json!([{"exportName": "c", "sourceRegion": "eu-west-1"}]);
        for (field, value) in
            [("exportNames", json!(["e"])), ("claims", json!(["c"])), ("parentStack", json!("P"))]
        {
            record[field] = value;
        }
        let records = planted(&record, "planted-7");
        assert!(records.len() > 70, "{}", records.len());
        for record in records {
            let (found, now) = cleaned(&[("planted-7", DB)], &TemplateValues::default(), &record);
            let is_reported = found.iter().any(|location| location.ends_with('!'));
            assert_eq!(now.to_string().contains("planted-7"), is_reported, "{found:?} in {record}");
            assert!(!found.is_empty() && !found.concat().contains("planted-7"), "{found:?} in {record}");
        }
    }

    #[test]
    fn s10_a_secret_of_three_characters_is_found_only_as_the_whole_text() {
        let record = json!({"version": 8, "outputs": {"abc": "v", "xabc": "abc", "y": "abcd"}});
        let (found, record) = cleaned(&[("abc", DB)], &TemplateValues::default(), &record);
        assert_eq!(found, ["outputs.abc!", "outputs.xabc"]);
        assert_eq!(record["outputs"], json!({"abc": "v", "xabc": DB, "y": "abcd"}));
    }

    fn wanted(properties: &Value, outputs: &Value) -> TemplateValues {
        let nodes = |values: &Value| {
            let Node::Map(map) = lift(values, None) else { panic!("an object") };
            map
        };
        TemplateValues {
            resources: [("R".to_owned(), nodes(properties))].into(),
            outputs: nodes(outputs).into_iter().collect(),
            warnings: Vec::new(),
        }
    }

    #[test]
    fn s1_s2_the_template_says_which_of_several_secrets_it_is() {
        // Two secrets have one value, and that of a third looks like a reference.
        let odd = "{{resolve:secretsmanager:odd}}";
        let secrets = [("same-value-1", DB), ("same-value-1", API), ("{{resolve:ssm:/y}}", odd)];
        let wanted =
            wanted(&json!({"A": DB, "B": API, "C": odd, "D": "{{resolve:ssm:/y}}"}), &json!({"O": API}));
        let record = json!({"version": 8, "outputs": {"O": "same-value-1"}, "resources": {"R": {
            "physicalId": "r", "resourceType": "Custom::R",
            "properties": {"A": "same-value-1", "B": "same-value-1", "C": "{{resolve:ssm:/y}}", "D": "{{resolve:ssm:/y}}"},
        }}});
        let (found, record) = cleaned(&secrets, &wanted, &record);
        assert_eq!(
            record["resources"]["R"]["properties"],
            json!({"A": DB, "B": API, "C": odd, "D": "{{resolve:ssm:/y}}"})
        );
        assert_eq!((record["outputs"]["O"].as_str(), found.len()), (Some(API), 4));
    }

    #[test]
    fn a_search_never_makes_the_next_deploy_replace_a_resource() {
        // Another secret has the value `postgres`, and the name of the cluster contains a password.
        let record = json!({"version": 8, "resources": {"R": {
            "physicalId": "r", "resourceType": "AWS::RDS::DBInstance",
            "properties": {"Engine": "postgres", "DBInstanceIdentifier": "db-hunter2-x", "MasterUserPassword": "postgres"},
        }}});
        let secrets = [("postgres", DB), ("hunter2-x", API)];
        let (found, same) = cleaned(&secrets, &TemplateValues::default(), &record);
        assert_eq!(
            (found, &same),
            (vec!["resources.R.properties.DBInstanceIdentifier!".to_owned()], &record)
        );
        // Where the template refers to the secret, the word is one.
        let (found, now) =
            cleaned(&secrets, &wanted(&json!({"MasterUserPassword": DB}), &json!({})), &record);
        assert_eq!(found.len(), 2);
        assert_eq!(now["resources"]["R"]["properties"]["MasterUserPassword"], DB);
        assert_eq!(now["resources"]["R"]["properties"]["Engine"], "postgres");
    }

    #[test]
    fn a_secret_of_only_letters_or_digits_is_removed_unless_it_looks_like_a_word() {
        let table = [
            ("correcthorsebatterystaple", true),
            ("kRmQzTxv", true),
            ("4111111111111111", true),
            ("Administrator", false),
            ("DISABLED", false),
            ("123456789012", false),
        ];
        for (plain, is_removed) in table {
            let state = json!({"physicalId": "p", "resourceType": "AWS::SSM::Parameter", "properties": {"Value": plain}});
            let (_, now) =
                cleaned(&[(plain, DB)], &TemplateValues::default(), &json!({"resources": {"P": state}}));
            assert_eq!(now["resources"]["P"]["properties"]["Value"], if is_removed { DB } else { plain });
        }
    }

    #[test]
    fn a_secret_that_cannot_be_read_any_more_is_found_by_its_place() {
        let lost = BTreeSet::from([Secret::own(DB)]);
        let record = json!({"version": 8, "resources": {"R": {
            "physicalId": "r", "resourceType": "Custom::R", "properties": {"Url": "x://old-value@host", "Host": "old-value"},
        }}});
        let wanted = wanted(&json!({"Url": format!("x://{DB}@host")}), &json!({}));
        let (found, now) = clean(&object(record), &wanted, &Redactor::default(), &lost, &Evidence::default());
        let now = Value::Object(now.unwrap());
        assert_eq!(
            now["resources"]["R"]["properties"],
            json!({"Url": format!("x://{DB}@host"), "Host": "old-value"})
        );
        assert_eq!((found.len(), found[0].plaintext_indexes.len()), (1, 0));
    }

    #[test]
    fn s16_secrets_that_aws_has_generated_are_known_by_their_attribute() {
        let record = object(json!({"version": 8, "outputs": {"Out": "minted-secret-1"}, "resources": {
            "Client": {
                "physicalId": "pool|client", "resourceType": "AWS::Cognito::UserPoolClient", "properties": {},
                "attributes": {"ClientSecret": "minted-secret-1", "ClientId": "client"},
            },
            "Shown": {
                "physicalId": "p", "resourceType": "AWS::SSM::Parameter",
                "properties": {"Value": "s=minted-secret-1", "Type": "String"},
            },
        }}));
        let generated = generated_secrets(&record);
        assert_eq!(generated.len(), 1);
        let redactor = Redactor::new(generated.iter().map(|(secret, plain)| KnownSecret { plain, secret }));
        let (found, now) =
            clean(&record, &TemplateValues::default(), &redactor, &BTreeSet::new(), &Evidence::default());
        let now = now.unwrap();
        assert_eq!(found.len(), 3);
        assert_eq!(now["resources"]["Client"]["attributes"]["ClientSecret"], "***");
        assert_eq!(now["outputs"]["Out"], "***");
        let shown = ResourceState::from_value(&now["resources"]["Shown"]).unwrap();
        assert_eq!(shown.properties()["Value"], "s=***");
        // The record still knows which secret it is, so the next deploy finds no change.
        assert_eq!(shown.parsed_properties().secrets()[0].minted, generated[0].0.minted);
        assert!(generated_secrets(&now).is_empty());
    }

    #[test]
    fn references_and_producers_are_collected() {
        let far = json!({"$text": [{"secret": API, "region": "us-east-1"}]});
        let record = object(json!({
            "resources": {"R": {"properties": {"A": format!("x{DB}")}, "metadata": {"cdkd": {"texts": {"/B": far}}}}},
            "imports": [{"exportName": "e", "sourceStack": "P", "sourceRegion": "eu-west-1"}, null],
            "outputReads": [{"sourceStack": "Q~N", "outputName": "o"}],
        }));
        let region = "eu-west-1".parse().unwrap();
        let names: Vec<String> = producers(&record, &region).iter().map(ToString::to_string).collect();
        assert_eq!(names, ["P (eu-west-1)", "Q~N (eu-west-1)"]);
        let far = Secret { region: Some("us-east-1".into()), ..Secret::own(API) };
        assert!(references(&record).is_superset(&BTreeSet::from([Secret::own(DB), far])));
    }
}
