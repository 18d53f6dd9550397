//! Gathers what a scrub needs to recognize and replace the leaked secrets of one stack or run (a *unit*). That is the
//! values of the secrets that its documents refer to, and what its templates say each property should contain, so that
//! a plaintext can be replaced by the right dynamic reference.

use std::collections::BTreeMap;

use cdkd_aws::secrets::secret_values::{SearchedSecrets, SecretValues};
use cdkd_aws::settings::Settings;
use cdkd_core::address::StackPath;
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::references::export_state::root_stack_of;
use cdkd_core::revision::Revision;
use cdkd_core::scrub::cleaner::Finding;
use cdkd_core::scrub::evidence::Evidence;
use cdkd_core::scrub::inventory::{Kind, StoredObject};
use cdkd_core::scrub::template::{self, TemplateValues};
use cdkd_core::scrub::{document, record, revision};
use cdkd_core::state::Record;
use cdkd_core::template::{Lookup, Lookups};
use cdkd_core::value::Secret;
use cdkd_core::{Result, format};
use serde_json::{Map, Value};

use crate::documents::{Body, Mentions, damaged_record_error};

/// Everything that is needed to clean the documents of a unit.
pub(crate) struct Knowledge {
    pub secrets: SearchedSecrets,
    /// The facts that tell a real leak from a value that equals a secret by chance.
    pub evidence: Evidence,
    /// For each record, the values that its template gives to the properties, with their dynamic references.
    template_values: BTreeMap<RecordKey, TemplateValues>,
}

/// The result of [`Knowledge::clean`].
pub(crate) struct Cleaned {
    pub findings: Vec<Finding>,
    /// The content without the secrets, or `None` if nothing was replaced.
    pub new_body: Option<Vec<u8>>,
}

impl Knowledge {
    /// Reads the values of the secrets, and evaluates the templates among `bodies`.
    pub async fn read(
        bodies: &[Body],
        mentions: &Mentions,
        region: &Region,
        secret_values: &SecretValues,
        settings: &Settings,
    ) -> Result<Self> {
        let account = &settings.account;
        let records = current_records(bodies, &settings.prefix);
        let lookups = Lookups::default();
        let mut secrets = mentions.secrets.clone();
        let mut template_values = BTreeMap::new();

        // Evaluating the templates and reading the secrets depend on each other, so they alternate for up to three
        // rounds.
        // - A template may assemble a reference with `Fn::Join`. Only the evaluation reveals that reference.
        // - `{{resolve:ssm:name}}` may be a secret or an ordinary setting. Only the read reveals which, and the next
        //   evaluation gets that answer.
        for _ in 0..3 {
            template_values.clear();
            for (key, RecordWithTemplate { record, template }) in &records {
                let evaluated = template::template_values(template, record, key, account, &lookups)?;
                secrets.extend(evaluated.secrets());
                template_values.insert(key.clone(), evaluated);

                // A deploy that failed may have sent secrets that the deployed template does not have. Its template
                // only adds secrets to search for, and is passed over if it cannot be evaluated.
                let attempted_key = key.attempted_template(&settings.prefix);
                let attempted =
                    bodies.iter().find(|(object, _)| object.current && object.key == attempted_key);
                if let Some((_, body)) = attempted
                    && let Ok(evaluated) = template::template_values(body, record, key, account, &lookups)
                {
                    secrets.extend(evaluated.secrets());
                }
            }

            // `template::template_values` cannot call AWS, so it has noted in `lookups` what it could not answer. A
            // `Token` among these is a dynamic reference to `ssm`, which is read like a secret in the stack's `own`
            // account and region.
            let unanswered_lookups = lookups.take_unanswered();
            for lookup in &unanswered_lookups {
                if let Lookup::Token(token) = lookup {
                    secrets.insert(Secret::own(token));
                }
            }

            // This read only fills the cache from which `answer_ssm_lookups` answers.
            let no_generated_secrets = &[];
            secret_values.read_all(&secrets, region, no_generated_secrets).await?;

            let answers = secret_values.answer_ssm_lookups(&unanswered_lookups, region);
            if answers.is_empty() {
                break;
            }
            lookups.extend(answers);
        }

        let secrets = secret_values.read_all(&secrets, region, &mentions.generated).await?;
        Ok(Self { secrets, evidence: Evidence::new(account, region), template_values })
    }

    /// Whether there is no secret to search for. The redactor has the values that were read, and `lost` has the secrets
    /// whose values cannot be read any more.
    pub fn has_no_secrets(&self) -> bool {
        self.secrets.redactor.is_empty() && self.secrets.lost.is_empty()
    }

    /// Returns what could not be evaluated in the templates.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.template_values.values().flat_map(|values| values.warnings.clone())
    }

    /// Finds the secrets in an object, and replaces them in a copy of its content.
    ///
    /// Fails with `InvalidState` if a record cannot be parsed.
    pub fn clean(&self, kind: &Kind, object: &StoredObject, body: &[u8]) -> Result<Cleaned> {
        let SearchedSecrets { redactor, lost, .. } = &self.secrets;
        let record_key = match kind {
            Kind::Record(key) => Some(key),
            // This is a record in a location that only other tools have used. No template is known for it.
            Kind::OldRecord(_) => None,
            _ => {
                let (findings, new_body) = document::clean(body, redactor, lost, &self.evidence);
                return Ok(Cleaned { findings, new_body });
            }
        };

        let no_template_values = TemplateValues::default();
        let template_values =
            record_key.and_then(|key| self.template_values.get(key)).unwrap_or(&no_template_values);
        let fields: Map<String, Value> =
            serde_json::from_slice(body).map_err(|error| damaged_record_error(object, &error))?;
        let (findings, new_fields) = record::clean(&fields, template_values, redactor, lost, &self.evidence);
        let Some(mut new_fields) = new_fields else { return Ok(Cleaned { findings, new_body: None }) };

        // The record's checksum has to match its new content. `renew_checksum` leaves a checksum alone that was already
        // wrong.
        if let Some(key) = record_key {
            revision::renew_checksum(key, body, &mut new_fields);
        }
        let new_body = serde_json::to_vec_pretty(&new_fields).unwrap_or_default();
        Ok(Cleaned { findings, new_body: Some(new_body) })
    }
}

struct RecordWithTemplate {
    record: Record,
    template: Vec<u8>,
}

/// The current S3 version of an object.
struct CurrentObject<'b> {
    stored: &'b StoredObject,
    kind: Kind,
    body: &'b [u8],
}

/// Returns the current records that may refer to secrets, themselves or in their templates. A record is left out if it
/// cannot be parsed, or if its deployed template is not among `bodies`. `Knowledge::clean` then has no template values
/// for it.
fn current_records(bodies: &[Body], prefix: &str) -> BTreeMap<RecordKey, RecordWithTemplate> {
    let objects = current_objects(bodies, prefix);
    if !objects.iter().any(|object| template::may_have_secrets(object.body)) {
        return BTreeMap::new();
    }

    let revision = deployed_revision(&objects, prefix).unwrap_or_default();
    let mut records = BTreeMap::new();
    for object in &objects {
        let Kind::Record(key) = &object.kind else { continue };
        let Some(template) = deployed_template(key, &objects, &revision, prefix) else { continue };

        let may_have_secrets =
            template::may_have_secrets(&template) || template::may_have_secrets(object.body);
        if may_have_secrets && let Ok(record) = Record::parse(object.body, key) {
            records.insert(key.clone(), RecordWithTemplate { record, template });
        }
    }
    records
}

fn current_objects<'b>(bodies: &'b [Body], prefix: &str) -> Vec<CurrentObject<'b>> {
    let mut objects = Vec::new();
    for (stored, body) in bodies {
        if stored.current
            && let Some(kind) = Kind::classify(&stored.key, prefix)
        {
            objects.push(CurrentObject { stored, kind, body: body.as_slice() });
        }
    }
    objects
}

/// Returns the revision (the stored templates) that the record names, or else the newest revision. The fallback is for
/// a record that another tool has rewritten. Such a record is where plaintext comes from, and it may no longer name its
/// revision.
fn deployed_revision(objects: &[CurrentObject<'_>], prefix: &str) -> Option<Revision> {
    let revisions: Vec<_> =
        objects.iter().filter(|object| matches!(object.kind, Kind::Revision(_))).collect();
    // With a single revision there is no choice, so the records need not be parsed.
    let named_key = if revisions.len() > 1 {
        objects.iter().find_map(|object| key_of_named_revision(object, prefix))
    } else {
        None
    };

    let chosen = revisions.into_iter().max_by_key(|object| {
        let is_named = named_key.as_ref() == Some(&object.stored.key);
        (is_named, object.stored.modified)
    })?;
    format::read::<Revision>(chosen.body).ok()
}

/// If the object is a record that names a revision, returns the object key of that revision.
fn key_of_named_revision(object: &CurrentObject<'_>, prefix: &str) -> Option<String> {
    let Kind::Record(key) = &object.kind else { return None };
    let record = Record::parse(object.body, key).ok()?;
    let digest = record.deploy()?.revision?;
    Some(key.revision(prefix, &digest))
}

/// Returns the template from which a stack or nested stack was deployed.
fn deployed_template(
    key: &RecordKey,
    objects: &[CurrentObject<'_>],
    revision: &Revision,
    prefix: &str,
) -> Option<Vec<u8>> {
    // Versions of cdkd without revisions stored the deployed template as `template.json`. This *kept template* takes
    // precedence over the one in the revision.
    let kept_key = key.kept_template(prefix);
    if let Some(kept_template) = objects.iter().find(|object| object.stored.key == kept_key) {
        return Some(kept_template.body.to_vec());
    }

    let path = StackPath::below(&root_stack_of(key), key).unwrap_or_default();
    Some(revision.templates.get(&path)?.to_string().into_bytes())
}
