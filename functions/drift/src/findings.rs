//! The result of a drift check for one resource. `reading` produces it, `check` turns it into an entry of the report,
//! and `accept` into changes of the state record.
//!
//! A *text* is a property value with a dynamic reference to a secret. It is *outdated* if the secret was rotated, and
//! the resource still has the old value.

use cdkd_core::drift::code::{self, CodeHash};
use cdkd_core::drift::not_compared::NotCompared;
use cdkd_core::drift::report::ChangedResource;
use cdkd_core::drift::rotation::OutdatedText;
use cdkd_core::stack_plan::live::compare::{Difference, Differences};
use cdkd_core::stack_plan::live::resource::Resource;
use cdkd_core::{Code, Error};
use serde_json::Value;

/// The result of reading a resource from AWS.
pub(crate) enum ReadOutcome {
    Deleted,
    Exists(Box<Findings>),
    NotCompared(NotCompared),
}

/// How a resource that exists compares with its record.
#[derive(Default)]
pub(crate) struct Findings {
    /// The resource's properties as AWS returned them.
    pub model: Value,
    /// The differences from the deployed properties, and other changes that do not count as drift.
    pub differences: Differences,
    /// The outdated texts that reverting the drift would update. For a Lambda version, these are texts of its function.
    pub outdated: Vec<OutdatedText>,
    /// The outdated texts that only a replacement could update, which might lose data.
    pub undeliverable: Vec<OutdatedText>,
    /// The values that AWS keeps although the template no longer sets them.
    pub kept: Vec<Difference>,
    pub not_compared: Vec<NotCompared>,
    /// The hash of a function's code, if the code is unchanged. It is stored in the observations, so that the next
    /// check need not download the code.
    pub code_hash: Option<CodeHash>,
    /// Whether the resource is a Lambda function whose code could be compared. If not, the code of its versions is not
    /// judged either.
    pub is_code_compared: bool,
    /// Whether the resource is a Lambda version that was published while its function had hand-patched code.
    pub has_frozen_patch: bool,
    /// For a Lambda version, the settings of its function that had been changed by hand when it was published.
    pub frozen_settings: Vec<Difference>,
}

impl Findings {
    /// Adds a property to `not_compared`, for a reason other than a failed read.
    pub fn add_not_compared(&mut self, resource: &Resource, property: &str, reason: &str) {
        let whole = NotCompared::new(resource.name(), resource.type_name.clone(), reason);
        self.not_compared.push(NotCompared { property: Some(property.to_owned()), ..whole });
    }

    /// Adds a property to `not_compared` because of an error. It counts as `unreadable` only if more permissions or a
    /// retry could help.
    pub fn add_not_compared_after_error(&mut self, resource: &Resource, property: &str, error: &Error) {
        // Neither more permissions nor a retry helps if the secret is gone or belongs to another account.
        let is_lasting =
            [Code::SecretNotFound, Code::IntrinsicResolutionRefusalError].contains(&error.code());
        let whole = unreadable(resource, error);
        self.not_compared.push(NotCompared {
            property: Some(property.to_owned()),
            unreadable: !is_lasting,
            ..whole
        });
    }

    /// Adds the result of a comparison that is made only for Lambda versions.
    pub fn add_version_findings(&mut self, version_findings: Self) {
        self.outdated.extend(version_findings.outdated);
        self.has_frozen_patch |= version_findings.has_frozen_patch;
        self.frozen_settings.extend(version_findings.frozen_settings);
        self.not_compared.extend(version_findings.not_compared);
    }

    /// Returns what the report says about the resource, if anything has changed.
    pub fn changes(&self, resource: &Resource) -> Option<ChangedResource> {
        let mut changed = unchanged(resource);
        changed.differences = self.differences.clone();
        changed.differences.deployed.extend(self.outdated.iter().map(OutdatedText::difference));
        if self.has_frozen_patch {
            changed.differences.deployed.push(code::code_difference());
        }
        changed.differences.deployed.extend(self.frozen_settings.iter().cloned());
        changed.undeliverable = self.undeliverable.iter().map(OutdatedText::difference).collect();
        changed.kept.clone_from(&self.kept);
        (changed != unchanged(resource)).then_some(changed)
    }
}

/// Returns the report entry for a resource that no longer exists.
pub(crate) fn deleted(resource: &Resource) -> ChangedResource {
    ChangedResource { deleted: true, ..unchanged(resource) }
}

/// Returns the report entry for a resource that could not be read.
pub(crate) fn unreadable(resource: &Resource, error: &Error) -> NotCompared {
    let reason = format!("reading the resource failed: {}", error.message());
    NotCompared { unreadable: true, ..NotCompared::new(resource.name(), resource.type_name.clone(), &reason) }
}

fn unchanged(resource: &Resource) -> ChangedResource {
    ChangedResource {
        resource: resource.name(),
        path: None,
        r#type: resource.type_name.clone(),
        identifier: resource.identifier.clone(),
        deleted: false,
        differences: Differences::default(),
        undeliverable: Vec::new(),
        kept: Vec::new(),
    }
}
