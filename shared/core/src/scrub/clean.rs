//! Remembers in which stacks the scrub has found no leaked secrets, so that the next scrub reads only what has changed.
//!
//! There is one document per region. For each clean stack, it has the newest examined version of each S3 object, and the version
//! ids of the secrets that were searched for. It has nothing that is derived from the value of a secret.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::inventory::StoredObject;
use crate::name::{Region, StackName};
use crate::timestamp::Timestamp;
use crate::value::Secret;

/// The version of the examination. Increase it whenever a new version of cdkd finds plaintexts that the one before has missed, so
/// that everything is examined again.
pub(crate) const EXAMINATION_VERSION: u64 = 4;

/// Returns the key of the document in the state bucket: `cdkd-scrub/{prefix}/{region}.json`.
pub fn object_key(prefix: &str, region: &Region) -> String {
    format!("cdkd-scrub/{prefix}/{region}.json")
}

/// The ids of the versions of a secret whose values were searched.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SecretVersions {
    pub reference: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    pub region: String,
    /// The version ids. The list is empty if the secret did not exist. It is `None` if the reference leads to an
    /// ordinary SSM parameter, whose value is no secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub versions: Option<Vec<String>>,
}

impl SecretVersions {
    pub fn new(secret: &Secret, region: &Region, versions: Option<Vec<String>>) -> Self {
        Self {
            reference: secret.token.clone(),
            account: secret.account.clone(),
            region: secret.region.clone().unwrap_or_else(|| region.to_string()),
            versions,
        }
    }

    /// Returns the secret, always with its region.
    pub fn secret(&self) -> Secret {
        Secret {
            account: self.account.clone(),
            region: Some(self.region.clone()),
            ..Secret::own(&self.reference)
        }
    }
}

/// A stack in which no secret stood in plain text.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CleanStack {
    /// For each S3 key, the id of the newest examined version, or its `ETag`.
    pub objects: BTreeMap<String, String>,
    /// The secrets for which the objects were searched. If one gets a new value, they have to be searched again.
    pub secrets: Vec<SecretVersions>,
}

impl CleanStack {
    /// Remembers the objects of a stack. The versions of each object have to be ordered from newest to oldest. The
    /// documents of runs, which have no version, are left out, because `CleanStacks::runs_until` covers them.
    pub fn new<'o>(
        objects: impl IntoIterator<Item = &'o StoredObject>,
        secrets: Vec<SecretVersions>,
    ) -> Self {
        let mut newest = BTreeMap::new();
        for object in objects.into_iter().filter(|object| object.version.is_some()) {
            newest.entry(object.key.clone()).or_insert_with(|| object.version_or_etag().to_owned());
        }
        Self { objects: newest, secrets }
    }

    /// Sets `known` on the versions that were already examined: the remembered version of each object, and all older ones. The
    /// versions have to be ordered from newest to oldest.
    pub(crate) fn mark_known(&self, objects: &mut [StoredObject]) {
        // The key whose remembered version the loop has reached. All further versions of this key are older.
        let mut examined_key: Option<String> = None;
        for object in objects {
            if self.objects.get(&object.key).is_some_and(|newest| newest == object.version_or_etag()) {
                examined_key = Some(object.key.clone());
            }
            object.known = examined_key.as_ref() == Some(&object.key);
        }
    }
}

/// The clean stacks of a region.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CleanStacks {
    pub stacks: BTreeMap<StackName, CleanStack>,
    /// The time before which all documents of runs were examined.
    pub runs_until: Timestamp,
    /// The versions that the region's indexes, such as the index of exports, had when the scrub last corrected them.
    pub index: BTreeSet<String>,
}

/// The form in which the document is stored. Each secret stands in it once, and the stacks refer to it by position:
///
/// ```text
/// "secrets": [{ "reference": "{{resolve:secretsmanager:db}}", "region": "eu-west-1", "versions": ["a1b2"] }],
/// "stacks": { "Shop": { "objects": { "<S3 key>": "<version id>" }, "secrets": [0] } }
/// ```
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document {
    /// The `EXAMINATION_VERSION` of the scrub that has written the document.
    examiner: u64,
    region: Region,
    runs_until: Timestamp,
    index: BTreeSet<String>,
    secrets: Vec<SecretVersions>,
    stacks: BTreeMap<StackName, DocumentStack>,
}

#[derive(Serialize, Deserialize)]
struct DocumentStack {
    objects: BTreeMap<String, String>,
    /// Positions in the `secrets` of the [`Document`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    secrets: Vec<usize>,
}

impl CleanStacks {
    /// Reads the document. Returns `None` if it is invalid or from another `EXAMINATION_VERSION`. Then everything is examined.
    pub fn parse(body: &[u8], region: &Region) -> Option<Self> {
        let document: Document = serde_json::from_slice(body).ok()?;
        if document.examiner != EXAMINATION_VERSION || document.region != *region {
            return None;
        }

        let mut stacks = BTreeMap::new();
        for (name, stack) in document.stacks {
            let mut secrets = Vec::new();
            for position in stack.secrets {
                secrets.push(document.secrets.get(position)?.clone());
            }
            stacks.insert(name, CleanStack { objects: stack.objects, secrets });
        }
        Some(Self { stacks, runs_until: document.runs_until, index: document.index })
    }

    pub fn to_bytes(&self, region: &Region) -> Vec<u8> {
        let mut position_by_secret: BTreeMap<&SecretVersions, usize> = BTreeMap::new();
        let mut secrets = Vec::new();
        let mut stacks = BTreeMap::new();
        for (name, stack) in &self.stacks {
            let mut positions = Vec::with_capacity(stack.secrets.len());
            for secret in &stack.secrets {
                let position = *position_by_secret.entry(secret).or_insert_with(|| {
                    secrets.push(secret.clone());
                    secrets.len() - 1
                });
                positions.push(position);
            }
            stacks.insert(name.clone(), DocumentStack { objects: stack.objects.clone(), secrets: positions });
        }

        let document = Document {
            examiner: EXAMINATION_VERSION,
            region: region.clone(),
            runs_until: self.runs_until,
            index: self.index.clone(),
            secrets,
            stacks,
        };
        serde_json::to_vec(&document).unwrap_or_default()
    }
}
