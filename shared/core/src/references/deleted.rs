//! The resources that a run replaces or deletes, with all that tells whether a value names one of them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::exports::{Why, Withdrawal};
use super::identities::{KeptResources, contains_name};
use crate::address::ResourceAddress;
use crate::name::{ExportName, StackName};
use crate::state::{Provenance, Provenances, Record, ResourceState};

#[derive(Clone, Debug, Default, PartialEq)]
pub struct DeletedResources {
    /// The logical ids of resource states whose resource is replaced or deleted.
    ids: BTreeSet<ResourceAddress>,
    /// The resources of those resource states, and earlier ones that still have to be deleted.
    resources: Vec<DeletedResource>,
    /// The stacks from which some of them have moved here.
    pub(super) former_stacks: BTreeSet<StackName>,
    /// The stack's own exports that name one of them now, each with its logical id.
    pub(super) exports: BTreeMap<ExportName, ResourceAddress>,
}

#[derive(Clone, Debug, PartialEq)]
struct DeletedResource {
    address: ResourceAddress,
    fingerprint: String,
    /// The texts that identify the resource.
    texts: Vec<String>,
}

impl DeletedResources {
    /// `ids` are the resource states of the record whose resources go. `deleted` are all resources that go,
    /// each with its logical id and its fingerprint.
    pub(crate) fn new(
        record: &Record,
        ids: BTreeSet<ResourceAddress>,
        deleted: &[(&ResourceAddress, String, &ResourceState)],
    ) -> Self {
        if deleted.is_empty() {
            return Self::default();
        }
        let kept = KeptResources::new(record, |id| ids.contains(id));
        let describe =
            |(logical_id, fingerprint, state): &(&ResourceAddress, String, &ResourceState)| DeletedResource {
                address: (*logical_id).to_owned(),
                fingerprint: fingerprint.clone(),
                texts: kept.identities(state),
            };
        Self {
            resources: deleted.iter().map(describe).collect(),
            former_stacks: deleted.iter().filter_map(|(.., state)| state.former_stack()).collect(),
            exports: BTreeMap::new(),
            ids,
        }
    }

    /// Adds what a plan knows of the stack's own exports, which may be more than its record says.
    #[must_use]
    pub fn named_by(mut self, withdrawals: &[Withdrawal]) -> Self {
        for Withdrawal { name, why } in withdrawals {
            if let Why::Names(id) = why {
                self.exports.insert(name.clone(), id.clone());
            }
        }
        self
    }

    /// Adds the exports that go to another stack of the tree, if they seem to come from these resources.
    #[must_use]
    pub fn inferred(mut self, withdrawals: &[Withdrawal], inferred: &Provenances) -> Self {
        for Withdrawal { name, .. } in withdrawals.iter().filter(|withdrawal| withdrawal.why == Why::Moves) {
            let named =
                inferred.get(name).into_iter().flatten().find_map(|provenance| self.among(provenance).next());
            if let Some(id) = named.map(|(id, _)| id.to_owned()) {
                self.exports.insert(name.clone(), id);
            }
        }
        self
    }

    pub fn is_empty(&self) -> bool {
        self.resources.is_empty()
    }

    /// Returns the texts that identify the resources.
    pub(crate) fn identities(&self) -> impl Iterator<Item = &str> {
        self.resources.iter().flat_map(|deleted| &deleted.texts).map(String::as_str)
    }

    pub(super) fn logical_ids(&self) -> impl Iterator<Item = &ResourceAddress> {
        self.resources.iter().map(|deleted| &deleted.address)
    }

    /// Returns the logical ids of those from which a value comes, each with the stacks through which it has come.
    pub(crate) fn among<'r>(
        &'r self,
        of: &'r Provenance,
    ) -> impl Iterator<Item = (&'r ResourceAddress, &'r [String])> {
        let found = |deleted: &'r DeletedResource| {
            Some((&deleted.address, of.resources.get(&deleted.fingerprint)?.as_slice()))
        };
        self.resources.iter().filter_map(found)
    }

    /// Returns the logical id of one of these resources that a value of the stack's own export names. If the record does not say where
    /// all of it comes from, the references of its expression count, and so do the physical ids and attributes in its text.
    pub(crate) fn named<'r>(
        &'r self,
        value: &Value,
        provenance: Option<&'r Provenance>,
        mut references: impl Iterator<Item = &'r ResourceAddress>,
    ) -> Option<&'r ResourceAddress> {
        let known = provenance.and_then(|provenance| self.among(provenance).next()).map(|(id, _)| id);
        if known.is_some() || provenance.is_some_and(|provenance| !provenance.is_partial) {
            return known;
        }
        references.find(|id| self.ids.contains(*id)).or_else(|| self.found_in(value).next())
    }

    /// Returns the logical ids of those resources whose physical ids or attributes a value contains.
    pub(crate) fn found_in<'r>(&'r self, value: &Value) -> impl Iterator<Item = &'r ResourceAddress> {
        let text = value.as_str().unwrap_or_default();
        let found = self
            .resources
            .iter()
            .filter(move |deleted| deleted.texts.iter().any(|name| contains_name(text, name)));
        found.map(|deleted| &deleted.address)
    }

    /// Returns the fingerprints of the resources with these logical ids.
    pub(crate) fn fingerprints<'r>(
        &'r self,
        ids: &'r BTreeSet<ResourceAddress>,
    ) -> impl Iterator<Item = &'r String> {
        self.resources
            .iter()
            .filter(|deleted| ids.contains(&deleted.address))
            .map(|deleted| &deleted.fingerprint)
    }
}
