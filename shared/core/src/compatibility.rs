//! Keeps old names working that a released version of the client library has in its signatures, so that programs built on it still
//! compile. Each forwards to today's name, and cdkd itself uses none. The modules that once defined them export them again.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::address::ResourceAddress;
use crate::assembly::input::DeployInput;
use crate::digest::Digest;
use crate::error::{Code, Error, TemplateLocation};
use crate::name::{PhysicalId, RecordKey};
use crate::release::Deployed;
use crate::revision::history::{EntryKey, RunKind};
use crate::run::rollback::target::NamedStacks;
use crate::state::{Deploy, Record, ResourceState};
use crate::timestamp::Timestamp;
use crate::value::Secret;

/// The earlier name of [`RunKind`].
pub type Occasion = RunKind;

#[deprecated = "use `ResourceState`"]
pub type Row = ResourceState;

/// The earlier path of the types of [`crate::release`], which the client has in the signatures of a release.
pub mod plan {
    pub use crate::release::{Deployed, HandBack, ImportedResource, InlinePolicy, MovedResource};
}

/// The earlier paths of [`crate::run::rollback`], which has the argument of `Client::before_last_deploy`.
pub mod planning {
    pub use crate::run::{rollback, rollback as going_back};
}

impl Digest {
    #[deprecated = "use `compute`"]
    pub fn of(bytes: &[u8]) -> Self {
        Self::compute(bytes)
    }
}

impl Deployed {
    #[deprecated = "use `from_template`"]
    pub fn of_template(template: &Value) -> Option<Self> {
        Self::from_template(template)
    }
}

impl NamedStacks {
    #[deprecated = "use `from_input`"]
    pub fn of(input: &DeployInput) -> Self {
        Self::from_input(input)
    }
}

impl Secret {
    #[deprecated = "use `located_in`"]
    #[must_use]
    pub fn of(self, account: Option<&str>, region: &str) -> Self {
        self.located_in(account, region)
    }
}

impl Error {
    #[deprecated = "use `location`"]
    #[must_use]
    pub fn place(self, location: &TemplateLocation) -> Self {
        self.location(location)
    }
}

impl EntryKey {
    #[deprecated = "use `object_key`"]
    pub fn place(&self, stack: &RecordKey, prefix: &str) -> String {
        self.object_key(stack, prefix)
    }
}

/// The types that the client's signatures name by their earlier path, [`crate::run::steps::finish`].
pub mod finish {
    pub use crate::run::documents::result::{Outcome, StackReport, StackResult, StackSummary};
}

/// The types in the fields of those in `finish`. Their earlier path is [`crate::run::steps::apply`].
pub mod apply {
    pub use crate::run::documents::done::{DoneStep, Work};
}

impl ResourceState {
    #[deprecated = "use `failed_rollback`"]
    pub fn failed_undo(&self) -> Option<&str> {
        self.failed_rollback()
    }

    #[deprecated = "use `note_failed_rollback`"]
    pub fn note_failed_undo(&mut self, nonce: &str) {
        self.note_failed_rollback(nonce);
    }

    /// Returns [`Self::id`] as a text.
    pub fn physical_id(&self) -> &str {
        self.id()
    }

    /// Returns [`Self::type_name`] as a text.
    pub fn resource_type(&self) -> &str {
        self.type_name()
    }

    /// Returns [`Self::cloud_control_id`] as a text, which is empty if there is none.
    pub fn identifier(&self) -> &str {
        self.cloud_control_id().map_or("", PhysicalId::as_str)
    }

    /// Returns [`Self::cloud_control_parts`] as texts.
    pub fn cloud_control_resources(&self) -> Vec<(String, String)> {
        self.cloud_control_parts().into_iter().map(|(type_name, id)| (type_name.into(), id.into())).collect()
    }

    /// Returns [`Self::depends_on`] as a list of owned texts.
    pub fn dependencies(&self) -> Vec<String> {
        self.depends_on().map(String::from).collect()
    }

    /// Returns [`Self::depends_on`] as borrowed texts.
    pub fn dependency_ids(&self) -> impl Iterator<Item = &str> {
        self.depends_on().map(ResourceAddress::as_str)
    }
}

fn texts<C: FromIterator<String>>(names: impl IntoIterator<Item = impl Into<String>>) -> C {
    names.into_iter().map(Into::into).collect()
}

impl Deploy {
    /// Returns [`ResourceAddress::all_pending_deletes`] as a text.
    pub fn pending_id(address: &str) -> String {
        ResourceAddress::from(address).all_pending_deletes().into()
    }
}

impl Record {
    /// Returns [`Self::exported_names`] as texts.
    pub fn export_names(&self) -> Vec<String> {
        texts(self.exported_names())
    }

    /// Returns [`Self::claimed_names`] as texts.
    pub fn claims(&self) -> Vec<String> {
        texts(self.claimed_names())
    }

    /// Returns [`Self::reserved_names`] as texts.
    pub fn owned_names(&self) -> Vec<String> {
        texts(self.reserved_names())
    }

    /// Returns [`Self::retired_exports`] as texts.
    pub fn retired(&self) -> BTreeMap<String, BTreeSet<String>> {
        self.retired_exports()
            .into_iter()
            .map(|(export, resources)| (export.into(), texts(resources)))
            .collect()
    }

    /// Returns [`Self::resource_states`] with the addresses as texts.
    pub fn resources(&self) -> impl Iterator<Item = (&str, &ResourceState)> {
        self.resource_states().map(|(address, state)| (address.as_str(), state))
    }

    /// Returns [`Self::addresses`] as texts.
    pub fn ids(&self) -> impl Iterator<Item = &str> {
        self.addresses().map(ResourceAddress::as_str)
    }

    /// Returns [`Self::pending_resources`] with the addresses as texts.
    pub fn pending_states(&self) -> impl Iterator<Item = (&str, &ResourceState)> {
        self.pending_resources().map(|(address, state)| (address.as_str(), state))
    }

    /// Returns [`Self::arrived_resources`] as texts.
    pub fn arrivals(&self) -> impl Iterator<Item = &str> {
        self.arrived_resources().map(ResourceAddress::as_str)
    }

    /// Returns [`Self::expiry`] in milliseconds since 1970.
    pub fn expires_at(&self) -> Option<i64> {
        self.expiry().map(Timestamp::as_millis)
    }

    /// Returns [`Self::written_at`] in milliseconds since 1970.
    pub fn last_modified(&self) -> Option<i64> {
        self.written_at().map(Timestamp::as_millis)
    }

    #[deprecated = "use `resources`"]
    pub fn rows(&self) -> impl Iterator<Item = (&str, &ResourceState)> {
        self.resources()
    }

    #[deprecated = "use `resource`"]
    pub fn row(&self, logical_id: &str) -> Option<ResourceState> {
        self.resource(logical_id)
    }
}

impl Code {
    /// Says where to find the page of the code. Only `cdkdctl` contains the pages.
    #[deprecated = "the pages are in `docs/reference/errors`, and in `cdkdctl`"]
    pub const fn page(self) -> &'static str {
        "The manual of cdkd has a page for each error code, in `docs/reference/errors`.\n"
    }
}
