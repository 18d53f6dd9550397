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
use cdkd_core::scrub::template::{self, Wanted};
use cdkd_core::scrub::{document, record, revision};
use cdkd_core::state::Record;
use cdkd_core::template::{Lookup, Lookups};
use cdkd_core::value::Secret;
use cdkd_core::{Result, format};

use crate::documents::{Body, Mentions, parsed};

/// Everything that is needed to clean the documents of a unit.
pub(crate) struct Knowledge {
    pub secrets: SearchedSecrets,
    /// The facts that tell a real leak from a value that equals a secret by chance.
    pub evidence: Evidence,
    /// For each record, the values that its template gives to the properties, with their dynamic references.
    wanted: BTreeMap<RecordKey, Wanted>,
}

impl Knowledge {
    /// Reads the values of the secrets, and evaluates the templates among `bodies`.
    pub async fn read(
        bodies: &[Body],
        mentions: &Mentions,
        region: &Region,
        values: &SecretValues,
        settings: &Settings,
    ) -> Result<Self> {
        let account = &settings.account;
        let records = current_records(bodies, &settings.prefix);
        let lookups = Lookups::default();
        let mut secrets = mentions.secrets.clone();
        let mut wanted = BTreeMap::new();

        // Up to three rounds are needed. Only evaluating a template reveals the references that it assembles from
        // parts, and only reading an `ssm` reference reveals whether it is a secret.
        for _ in 0..3 {
            wanted.clear();
            for (key, (record, template)) in &records {
                let evaluated = template::wanted(template, record, key, account, &lookups)?;
                secrets.extend(evaluated.secrets());
                wanted.insert(key.clone(), evaluated);

                // A deploy that failed may have sent secrets that the deployed template does not have.
                let attempted_key = key.attempted_template(&settings.prefix);
                let attempted =
                    bodies.iter().find(|(object, _)| object.current && object.key == attempted_key);
                if let Some((_, body)) = attempted
                    && let Ok(evaluated) = template::wanted(body, record, key, account, &lookups)
                {
                    secrets.extend(evaluated.secrets());
                }
            }

            // The evaluation has noted the lookups that it could not answer. A `Token` among them is a dynamic reference to `ssm`.
            let unanswered_lookups = lookups.take_asked();
            for lookup in &unanswered_lookups {
                if let Lookup::Token(token) = lookup {
                    secrets.insert(Secret::own(token));
                }
            }

            // This read only fills the cache from which `looked_up` answers.
            values.read_all(&secrets, region, &[]).await?;

            let answers = values.looked_up(&unanswered_lookups, region);
            if answers.is_empty() {
                break;
            }
            lookups.extend(answers);
        }

        let secrets = values.read_all(&secrets, region, &mentions.generated).await?;
        Ok(Self { secrets, evidence: Evidence::new(account, region), wanted })
    }

    /// Whether there is no secret to search for. The redactor has the values that were read, and `lost` has the secrets whose
    /// values cannot be read any more.
    pub fn is_empty(&self) -> bool {
        self.secrets.redactor.is_empty() && self.secrets.lost.is_empty()
    }

    /// Returns what could not be evaluated in the templates.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.wanted.values().flat_map(|wanted| wanted.warnings.clone())
    }

    /// Finds the secrets in an object. Returns the findings, and the cleaned content if it differs.
    ///
    /// Fails with `InvalidState` if a record cannot be parsed.
    pub fn clean(
        &self,
        kind: &Kind,
        object: &StoredObject,
        body: &[u8],
    ) -> Result<(Vec<Finding>, Option<Vec<u8>>)> {
        let SearchedSecrets { redactor, lost, .. } = &self.secrets;
        match kind {
            Kind::Record(_) | Kind::OldRecord(_) => {
                let no_template_values = Wanted::default();
                let wanted = if let Kind::Record(key) = kind { self.wanted.get(key) } else { None };
                let fields = parsed(object, serde_json::from_slice(body))?;
                let (findings, mut cleaned) = record::clean(
                    &fields,
                    wanted.unwrap_or(&no_template_values),
                    redactor,
                    lost,
                    &self.evidence,
                );
                if let (Kind::Record(key), Some(cleaned)) = (kind, &mut cleaned) {
                    revision::renew_checksum(key, body, cleaned);
                }
                Ok((findings, cleaned.map(|fields| serde_json::to_vec_pretty(&fields).unwrap_or_default())))
            }
            _ => Ok(document::clean(body, redactor, lost, &self.evidence)),
        }
    }
}

/// Returns the current records whose templates may refer to secrets, each with its template.
fn current_records(bodies: &[Body], prefix: &str) -> BTreeMap<RecordKey, (Record, Vec<u8>)> {
    // Iterates over the current versions of the objects, each with its kind and content.
    let current_objects = || {
        let of_current_version = bodies.iter().filter(|(object, _)| object.current);
        of_current_version.filter_map(|(object, body)| {
            Some((object, Kind::classify(&object.key, prefix)?, body.as_slice()))
        })
    };

    if !current_objects().any(|(_, _, body)| template::may_have_secrets(body)) {
        return BTreeMap::new();
    }
    // Choose the revision (the stored templates) that the record names, or else the newest. Plaintext comes from other
    // tools, and a record that they have rewritten may no longer name its revision.
    let revisions = current_objects().filter(|(_, kind, _)| matches!(kind, Kind::Revision(_)));
    let has_several_revisions = revisions.clone().nth(1).is_some();
    let named_revision = current_objects().find_map(|(_, kind, body)| match kind {
        Kind::Record(key) if has_several_revisions => {
            Some(key.revision(prefix, &Record::parse(body, &key).ok()?.deploy()?.revision?))
        }
        _ => None,
    });

    let chosen_object =
        revisions.max_by_key(|(object, ..)| (Some(&object.key) == named_revision.as_ref(), object.modified));
    let revision =
        chosen_object.and_then(|(_, _, body)| format::read::<Revision>(body).ok()).unwrap_or_default();
    let mut records = BTreeMap::new();
    for (_, kind, body) in current_objects() {
        let Kind::Record(key) = kind else { continue };
        let kept_template = current_objects().find(|(object, ..)| object.key == key.kept_template(prefix));

        // Versions of cdkd without revisions stored the deployed template as `template.json`. This *kept template* takes
        // precedence over the one in the revision.
        let template_in_revision =
            || revision.templates.get(&StackPath::below(&root_stack_of(&key), &key).unwrap_or_default());
        let template = kept_template.map(|(_, _, template)| template.to_vec());
        let Some(template) = template.or_else(|| Some(template_in_revision()?.to_string().into_bytes()))
        else {
            continue;
        };

        if !template::may_have_secrets(&template) && !template::may_have_secrets(body) {
            continue;
        }
        if let Ok(record) = Record::parse(body, &key) {
            records.insert(key, (record, template));
        }
    }
    records
}
