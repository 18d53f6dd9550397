//! What a record says about the resources behind the values that its stack exports and imports (requirement E48).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Record;
use super::field::{Field, Verbatim};

/// The resources from which one value of an export comes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Provenance {
    /// The digest of the value. Without it, the value may be any that the export has had.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The resources by their fingerprints, each with the stacks through which it has come, the nearest first.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, Vec<String>>,
    /// Whether the value may also come from other resources, because a record or CloudFormation does not say.
    #[serde(rename = "partial", skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
    /// Whether AWS could not finish one of the resources after the value was published. No stack may build on it then.
    #[serde(rename = "failed", skip_serializing_if = "std::ops::Not::not")]
    pub has_failed: bool,
    /// In a consumer, the logical ids of the resources that were given the value, if these are known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub users: Option<BTreeSet<String>>,
}

/// The values by the names of their exports.
pub type Provenances = BTreeMap<String, Vec<Provenance>>;

impl Provenance {
    /// Returns a value whose resources are not known.
    pub fn unknown(value: Option<String>) -> Self {
        Self { value, is_partial: true, ..Self::default() }
    }
}

impl Record {
    /// Returns where the values of the exports come from. An entry counts only for the value with its digest, because other tools
    /// change values and keep this field.
    pub fn origins(&self) -> &Provenances {
        self.origins.get().map_or(const { &Provenances::new() }, |origins| origins)
    }

    /// Marks the exported values that come from a resource which AWS could not finish.
    pub(crate) fn mark_failed_origins(&mut self, fingerprint: &str) {
        let mut origins = self.origins().clone();
        for origin in origins.values_mut().flatten() {
            origin.has_failed |= origin.resources.contains_key(fingerprint);
        }
        self.set_origins(origins);
    }

    pub(crate) fn set_origins(&mut self, origins: Provenances) {
        replace(&mut self.origins, origins);
    }

    /// Returns the imported values that resources of the stack may have, as they are stored.
    pub(crate) fn holds(&self) -> Provenances {
        self.holds.cloned().unwrap_or_default()
    }

    pub(crate) fn set_holds(&mut self, holds: Provenances) {
        replace(&mut self.holds, holds);
    }

    /// Returns the fingerprints of the tree's resources that an export has ever named. Only the record of a root has them.
    pub fn exposed(&self) -> BTreeSet<String> {
        self.exposed.items().cloned().collect()
    }

    /// Notes that other stacks may hold these resources from now on.
    pub fn expose(&mut self, fingerprints: &BTreeSet<String>) {
        self.set_exposed(&self.exposed() | fingerprints);
    }

    pub(crate) fn set_exposed(&mut self, fingerprints: BTreeSet<String>) {
        self.exposed.set_items(fingerprints);
    }
}

/// Sets a field. One that says the same already keeps what later versions of cdkd have added to it.
fn replace(field: &mut Field<Verbatim<Provenances>>, values: Provenances) {
    if field.get().is_none_or(|known| **known != values) {
        field.set((!values.is_empty()).then(|| values.into()));
    }
}
