//! Decides whether a text that equals a secret is a leak, so that the scrub does not change the meaning of an app
//! (requirement S26).
//!
//! Suppose that a secret has the field `"bucket": "acme-logs"`, and the template also has `acme-logs` as a literal. A dynamic
//! reference in its place would break the app as soon as the secret changes. So [`Evidence`] collects from the stored documents
//! where each text has come from.
//!
//! cdkd itself always writes references. A value in its own documents has therefore come from the app, from AWS or from the
//! handler of a custom resource. Only a record that another tool has written can have leaked it.
//!
//! The scrub first fills the evidence with [`Evidence::add_stack`] and [`Evidence::add_version`]. The cleaner then asks `obstacle` about
//! each match.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::cleaner::Obstacle;
use super::inventory::Kind;
use super::report::Examined;
use crate::assembly::manifests::automatic_output::is_automatic;
use crate::json;
use crate::name::{Account, RecordKey, Region};
use crate::provider::identifiers;
use crate::resource_types::facts;
use crate::schema::{self, PropertyPath};
use crate::secrets::attribute_store::is_kept;
use crate::secrets::chance::{KnownTexts, is_arn, is_common, names_credential};
use crate::secrets::dynamic_reference::find_all;
use crate::secrets::redactor::{Sensitivity, may_be_public, may_be_returned_id, may_be_setting};
use crate::state::{Record, ResourceState};
use crate::value::Secret;

/// The texts in the documents of a stack, and of the stacks that it reads from, grouped by their source.
#[derive(Clone, Default)]
pub struct Evidence {
    /// What AWS shows to everybody: the account, the region, and the identifiers and attributes that it has chosen.
    public_ids: KnownTexts,
    /// What a deploy of the same app starts from: its templates and parameters, and the attributes of handlers that they use.
    deploy_inputs: KnownTexts,
    /// The properties and outputs that the last deploy has computed.
    computed: KnownTexts,
    /// The values that the app shows in outputs on purpose. See [`declared_outputs`].
    declared_outputs: BTreeSet<String>,
    /// Every text that is known to have another source than a secret, including the texts of earlier deploys.
    explained: KnownTexts,
    /// The ids and the attributes that the handlers of custom resources have chosen themselves, and not taken from their properties.
    chosen_by_handlers: KnownTexts,
    /// What other tools have written into records.
    from_other_tools: KnownTexts,
    /// Whether any version of a record was written by another tool than cdkd.
    has_foreign_records: bool,
    /// The references in outputs. Before a scrub, their plaintexts may have been passed on to other stacks.
    references_in_outputs: BTreeSet<String>,
    /// When the documents of a run are examined, the results of the search in the stacks.
    pub in_stacks: StackVerdicts,
}

/// The dynamic references whose values were found in the documents of stacks.
#[derive(Clone, Default)]
pub struct StackVerdicts {
    /// The references whose values were judged to be leaks.
    pub leaked: BTreeSet<String>,
    /// The references whose values were judged to be ordinary settings.
    pub settings: BTreeSet<String>,
}

impl StackVerdicts {
    pub fn from_examined(examined: &[Examined]) -> Self {
        let found_secrets = examined.iter().flat_map(|result| &result.secrets);
        Self {
            leaked: found_secrets.map(|secret| secret.reference.clone()).collect(),
            settings: examined.iter().flat_map(|result| result.settings.iter().cloned()).collect(),
        }
    }
}

impl Evidence {
    pub fn new(account: &Account, region: &Region) -> Self {
        let mut evidence = Self::default();
        for text in [account.as_str(), region.as_str(), region.partition().url_suffix] {
            evidence.public_ids.add(text);
        }
        evidence
    }

    pub const fn has_foreign_records(&self) -> bool {
        self.has_foreign_records
    }

    /// Returns why a match has to stay, or `None` if it is a leak that can be removed. `matched_text` is the text that matches `secret`.
    ///
    /// `sensitivity` says what kind of value has matched: a `Credential`, a `Setting` that the app refers to, or a field of a JSON
    /// secret that the app does not refer to (`OtherSetting`, or `OtherRandomField` if it looks generated).
    pub(super) fn obstacle(
        &self,
        secret: &Secret,
        matched_text: &str,
        sensitivity: Sensitivity,
    ) -> Option<Obstacle> {
        if let Some(minted) = &secret.minted {
            // AWS or a handler has generated this secret. A handler's value cannot be read again, so it must not be masked while
            // a resource still uses it.
            let is_used_by_resource =
                schema::is_custom(&minted.type_name) && self.computed.contains(matched_text);
            return (is_used_by_resource || self.deploy_inputs.contains(matched_text))
                .then_some(Obstacle::InApp);
        }

        // The value is a setting in a JSON secret, and the app does not even refer to that field.
        if sensitivity == Sensitivity::OtherSetting {
            return Some(Obstacle::Chance);
        }

        // The value is a public id, which somebody has copied into the secret.
        if self.public_ids.contains(matched_text)
            || self.chosen_by_handlers.contains(matched_text) && may_be_returned_id(secret, matched_text)
        {
            return Some(Obstacle::Chance);
        }

        // The resource that a run names may since have been deleted or moved, so only the search of the stacks knows its id.
        let has_leaked = self.in_stacks.leaked.contains(&secret.token);
        if self.in_stacks.settings.contains(&secret.token)
            && !has_leaked
            && may_be_public(secret, matched_text)
        {
            return Some(Obstacle::Chance);
        }

        let is_from_other_tool_or_leaked = self.from_other_tools.contains(matched_text) || has_leaked;
        let is_credential = sensitivity == Sensitivity::Credential;

        // A setting or a plain word is a leak only if nothing else explains it.
        if sensitivity == Sensitivity::Setting || is_common(matched_text) {
            let may_have_leaked = is_credential || is_from_other_tool_or_leaked && !is_common(matched_text);
            return (!may_have_leaked || self.explained.contains(matched_text)).then_some(Obstacle::Chance);
        }

        // An app that shows a field in an output treats it as a setting, unless the value has come from another stack.
        let may_be_imported = self.from_other_tools.contains(matched_text)
            || self.references_in_outputs.contains(&secret.token);
        if self.declared_outputs.contains(matched_text)
            && may_be_setting(secret, matched_text)
            && !may_be_imported
            && !is_from_other_tool_or_leaked
        {
            return Some(Obstacle::InOutput);
        }

        if sensitivity == Sensitivity::OtherRandomField {
            return Some(Obstacle::OnlyLooksRandom);
        }

        // The deployed app may need the value in plain text. That does not apply to an attribute that cdkd keeps in Secrets
        // Manager: it never changes, so its reference always means the same.
        let is_computed = self.computed.contains(matched_text) && !may_be_imported && !is_kept(secret);
        let is_needed_by_app = self.deploy_inputs.contains(matched_text) || is_computed;
        is_needed_by_app.then_some(Obstacle::InApp)
    }

    /// Adds the texts of one version of a stored document. Only records and revisions give evidence.
    pub fn add_version(&mut self, kind: &Kind, body: &[u8]) {
        let parse_body = || serde_json::from_slice::<Value>(body).unwrap_or_default();
        let record = match kind {
            Kind::Revision(_) => return self.explained.add_all(&parse_body()),
            Kind::Record(key) => Record::parse(body, key).ok(),
            // Only other tools have written records in this location.
            Kind::OldRecord(_) => None,
            _ => return,
        };

        let document = parse_body();
        // The first versions of cdkd wrote no checksum.
        let is_written_by_cdkd = |record: &Record| {
            record.is_intact() || record.deploy().is_some() && document["checksum"].is_null()
        };
        let states = record.iter().flat_map(Record::resources).map(|(_, state)| state);
        if record.as_ref().is_some_and(is_written_by_cdkd) {
            self.explained.add_all(&document);
            self.public_ids.add_all(&document["stackName"]);
            for state in states {
                add_chosen_by_aws(&mut self.public_ids, state);
                add_chosen_by_handler(&mut self.chosen_by_handlers, state);
            }
            return;
        }

        // Another tool has written this record, so its texts may be leaks.
        self.has_foreign_records = true;
        self.from_other_tools.add_all(&document);
        self.explained.add_all(&document["stackName"]);
        for state in states {
            add_chosen_by_aws(&mut self.explained, state);
            add_fixed_properties(&mut self.explained, state);
        }
    }

    /// Adds what is deployed of a stack. `documents` are its current records, revisions and templates, with their keys.
    pub fn add_stack(&mut self, documents: &[(String, Vec<u8>)], prefix: &str) {
        let mut records: Vec<(RecordKey, Record)> = Vec::new();
        for (object_key, body) in documents {
            let Some(kind) = Kind::classify(object_key, prefix) else { continue };
            self.add_version(&kind, body);
            if let Kind::Record(key) = kind
                && let Ok(record) = Record::parse(body, &key)
            {
                records.push((key, record));
            }
        }

        // Each record names the document with its deployed templates.
        let mut template_keys = BTreeSet::new();
        let mut has_revision = false;
        for (key, record) in &records {
            let Some(deploy) = record.deploy() else { continue };
            has_revision |= deploy.revision.is_some();
            template_keys.insert(
                deploy
                    .revision
                    .map_or_else(|| key.kept_template(prefix), |digest| key.revision(prefix, &digest)),
            );
        }

        let deployed = documents.iter().filter(|(object_key, _)| template_keys.contains(object_key));
        let deployed: Value =
            deployed.filter_map(|(_, body)| serde_json::from_slice::<Value>(body).ok()).collect();
        self.add_input(&deployed);

        // Add what the deploy has computed from these templates.
        let templates_json = deployed.to_string();
        for (key, record) in &records {
            self.add_used_attributes(record, &templates_json);

            let outputs = Value::Object(record.outputs());
            self.references_in_outputs
                .extend(json::strings(&outputs).flat_map(find_all).map(|token| token.text.to_owned()));
            if has_revision && record.is_intact() {
                self.computed.add_all(&outputs);
                record.resource_states().for_each(|(_, state)| self.computed.add_all(state.properties()));
                self.declared_outputs.extend(declared_outputs(key, record));
            }
        }
    }

    fn add_input(&mut self, input: &Value) {
        self.deploy_inputs.add_all(input);
        self.explained.add_all(input);
    }

    /// Adds the attributes of custom resources that the templates use. They cannot be read again, and so must not be masked.
    fn add_used_attributes(&mut self, record: &Record, templates_json: &str) {
        for (id, state) in record.resource_states().filter(|(_, state)| schema::is_custom(state.type_name()))
        {
            for (_, credential) in state.exposed_credentials() {
                self.deploy_inputs.add(&credential);
            }
            for (name, value) in state.attributes() {
                // `templates_json` is compact JSON. An attribute is written as `["Id","Name"]` in `Fn::GetAtt`, or as `Id.Name`.
                if templates_json.contains(&format!("{},\"{name}", json!(id)))
                    || templates_json.contains(&format!("{id}.{name}"))
                {
                    self.add_input(&value);
                }
            }
        }
    }
}

/// Returns the values of the outputs that the author of the app has declared, and has not named like a credential. CloudFormation would
/// show them to everybody.
pub fn declared_outputs(key: &RecordKey, record: &Record) -> BTreeSet<String> {
    // CDK adds outputs of its own for references between stacks, and nested stacks have hardly any others.
    let is_declared = |name: &str| !key.stack.is_nested() && !is_automatic(name) && !names_credential(name);

    let outputs = record.outputs_of_template().into_iter().filter(|(name, _)| is_declared(name));
    outputs.filter_map(|(_, value)| value.as_str().map(str::to_owned)).collect()
}

/// Adds the texts that AWS has chosen for a resource: its ARNs, its identifiers and its read-only attributes.
fn add_chosen_by_aws(texts: &mut KnownTexts, state: &ResourceState) {
    for arn in state.stored_attributes().into_iter().flat_map(json::strings).filter(|text| is_arn(text)) {
        texts.add(arn);
    }
    if schema::is_custom(state.type_name()) {
        return;
    }

    texts.add(state.id());
    for (_, identifier) in identifiers(state) {
        texts.add(&identifier);
    }
    let Some(schema) = schema::lookup(state.type_name()) else { return };

    // The attributes of a resource that was given a secret may repeat that secret.
    if !state.lifted().secrets().is_empty() {
        return;
    }
    for (name, value) in state.attributes() {
        if schema.read_only.iter().any(|path| path.top() == name) {
            texts.add_all(&value);
        }
    }
}

/// Adds the physical id and the attributes of a custom resource, unless they only repeat its properties.
fn add_chosen_by_handler(texts: &mut KnownTexts, state: &ResourceState) {
    if !schema::is_custom(state.type_name()) {
        return;
    }

    let properties_json = state.properties().to_string();
    let returned = state.stored_attributes().into_iter().flat_map(json::strings).chain([state.id().as_str()]);
    returned.filter(|text| !properties_json.contains(text)).for_each(|text| texts.add(text));
}

/// Adds the properties whose change would make any tool replace the resource, or generate a new secret.
fn add_fixed_properties(texts: &mut KnownTexts, state: &ResourceState) {
    let schema = schema::lookup(state.type_name()).unwrap_or_default();
    let fixed = schema.create_only.iter().chain(&schema.conditional_create_only).map(PropertyPath::top);
    for name in fixed.chain(facts(state.type_name()).update.generator) {
        texts.add_all(&state.properties()[name]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::digest::Digest;

    #[test]
    fn s26_a_declared_output_is_a_setting_unless_a_name_says_otherwise() {
        let key = RecordKey::parse("Shop", "us-east-1").unwrap();
        let outputs = json!({
            "Shell": "aws ecs list-tasks --cluster $(cat name)", "Bus": "bus7f3a9c", "ApiKey": "named-so",
            "ExportsOutputRefLookup0A1B2C3D": "automatic",
        });
        let record = json!({
            "version": 9, "stackName": "Shop", "region": "us-east-1", "outputs": outputs, "lastModified": 1, "resources": {},
        });
        let record = Record::parse(record.to_string().as_bytes(), &key).unwrap();
        let evidence = Evidence { declared_outputs: declared_outputs(&key, &record), ..Evidence::default() };

        for (field, value, stays) in [
            ("shell", "aws ecs list-tasks --cluster $(cat name)", true),
            ("bus", "bus7f3a9c", true),
            ("bus", "7f3a9c", false),
            ("password", "bus7f3a9c", false),
            ("", "bus7f3a9c", false),
            ("stripe", "named-so", false),
            ("stripe", "automatic", false),
        ] {
            let secret =
                Secret::own(format!("{{{{resolve:secretsmanager:settings:SecretString:{field}::}}}}"));
            let obstacle = evidence.obstacle(&secret, value, Sensitivity::Credential);
            assert_eq!(obstacle == Some(Obstacle::InOutput), stays, "{field}: {value}");
        }
    }

    #[test]
    fn s26_only_what_the_app_does_not_deploy_is_a_leak() {
        let key = RecordKey::parse("Shop", "us-east-1").unwrap();
        let revision = |value: Value| {
            let body = json!({ "templates": { "": value } }).to_string().into_bytes();
            (key.revision("cdkd", &Digest::compute(&body)), body)
        };
        let earlier = revision(json!("typed-earlier"));
        let deployed = revision(json!(["typed-now", { "Fn::GetAtt": ["Lookup", "Used"] }]));
        let record = json!({
            "version": 9, "stackName": "Shop", "region": "us-east-1", "outputs": {}, "lastModified": 1,
            "deploy": { "stackId": "id", "revision": Digest::compute(&deployed.1) },
            "resources": {
                "Files": { "resourceType": "AWS::S3::Bucket", "physicalId": "shop-files-1", "properties": {} },
                "Lookup": {
                    "resourceType": "Custom::Lookup", "physicalId": "l", "properties": {},
                    "attributes": { "Used": "in-use", "Other": "not-needed" },
                },
            },
        });

        let mut evidence = Evidence::new(&"123456789012".parse().unwrap(), &key.region);
        evidence
            .add_stack(&[(key.state("cdkd"), record.to_string().into_bytes()), earlier, deployed], "cdkd");
        evidence.add_version(
            &Kind::Record(key),
            br#"{"version": 8, "outputs": {"A": "by-a-tool", "B": "typed-now"}}"#,
        );

        let chance = Some(Obstacle::Chance);
        let table = [
            ("us-east-1", chance, chance),
            ("shop-files-1", chance, chance),
            ("typed-now", chance, Some(Obstacle::InApp)),
            ("in-use", chance, Some(Obstacle::InApp)),
            ("typed-earlier", chance, None),
            ("not-needed", chance, None),
            ("by-a-tool", None, None),
        ];
        for (part, as_setting, as_credential) in table {
            let found = [Sensitivity::Setting, Sensitivity::Credential]
                .map(|sensitivity| evidence.obstacle(&Secret::own("s"), part, sensitivity));
            assert_eq!(found, [as_setting, as_credential], "{part}");
        }

        // Nothing is removed for a field to which the app does not refer, unless it is a credential.
        for part in ["typed-now", "typed-earlier", "by-a-tool"] {
            let found = [Sensitivity::OtherSetting, Sensitivity::OtherRandomField]
                .map(|sensitivity| evidence.obstacle(&Secret::own("s"), part, sensitivity));
            assert_eq!(found, [chance, Some(Obstacle::OnlyLooksRandom)], "{part}");
        }
    }
}
