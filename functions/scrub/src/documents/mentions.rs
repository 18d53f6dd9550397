//! Collects the secrets and the producers that stored documents mention. Start with `Mentions::add`.

use std::collections::BTreeSet;

use cdkd_core::Result;
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::references::export_state::root_stack_of;
use cdkd_core::scrub::clean::SecretVersions;
use cdkd_core::scrub::inventory::{Kind, StoredObject};
use cdkd_core::scrub::{record, template};
use cdkd_core::value::Secret;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use super::damaged_record::damaged_record_error;

/// What documents say about secrets.
#[derive(Clone, Default)]
pub(crate) struct Mentions {
    /// The references to secrets, each with the region in which it is read.
    pub secrets: BTreeSet<Secret>,
    /// The plaintexts of secrets that AWS or a custom resource has generated, such as the `SecretAccessKey` of an IAM
    /// access key. No dynamic reference leads to them, so they are taken from the records.
    pub generated: Vec<(Secret, Zeroizing<String>)>,
    /// The stacks from which secrets may come.
    pub producers: BTreeSet<RecordKey>,
}

impl Mentions {
    /// Adds what an object says. Returns whether any of that is new.
    ///
    /// Fails with `InvalidState` if a record cannot be parsed, because nobody knows which secrets it has.
    pub fn add(&mut self, object: &StoredObject, body: &[u8], prefix: &str, region: &Region) -> Result<bool> {
        let count_before = self.count();

        match Kind::classify(&object.key, prefix) {
            Some(Kind::Record(key)) => {
                self.add_record(&parse_record(object, body)?, region);
                // A stack does not count as its own producer.
                self.producers.remove(&root_stack_of(&key));
            }
            Some(Kind::OldRecord(_)) => self.add_record(&parse_record(object, body)?, region),
            Some(_) if template::may_have_secrets(body) => {
                self.secrets.extend(template::literal_references(body));
            }
            _ => {}
        }
        Ok(self.count() > count_before)
    }

    fn add_record(&mut self, fields: &Map<String, Value>, region: &Region) {
        self.secrets.extend(record::references(fields));
        self.producers.extend(record::producers(fields, region).iter().map(root_stack_of));
        for generated in record::generated_secrets(fields) {
            self.add_generated(generated);
        }
    }

    /// Adds a secret that AWS has generated, unless it is already there. It usually appears in many versions of a
    /// record.
    pub(super) fn add_generated(&mut self, generated: (Secret, Zeroizing<String>)) {
        if !self.generated.contains(&generated) {
            self.generated.push(generated);
        }
    }

    fn count(&self) -> usize {
        self.secrets.len() + self.generated.len() + self.producers.len()
    }

    /// Whether an earlier search has looked for all of these secrets. `region` is that of the stack.
    pub fn were_all_searched_for(&self, searched: &[SecretVersions], region: &Region) -> bool {
        let searched_secrets: BTreeSet<Secret> = searched.iter().map(SecretVersions::secret).collect();

        self.secrets.iter().all(|secret| searched_secrets.contains(&with_region(secret, region)))
    }
}

/// Returns a secret with the region in which it is read. That is `region`, unless the secret has one already.
pub(super) fn with_region(secret: &Secret, region: &Region) -> Secret {
    secret.clone().located_in(None, region.as_str())
}

fn parse_record(object: &StoredObject, body: &[u8]) -> Result<Map<String, Value>> {
    record::parse_for_discovery(body).map_err(|error| damaged_record_error(object, &error))
}
