//! Reads what it takes to compare properties with the current values of their dynamic references.

use cdkd_core::drift::rotation::{
    OutdatedText, SecretComparison, SecretText, can_be_delivered, secret_texts,
};
use cdkd_core::stack_plan::changes::snapshots::published_function;
use cdkd_core::stack_plan::live::compare::changed_properties;
use cdkd_core::stack_plan::live::resource::Resource;
use cdkd_core::state::ResourceState;
use serde_json::json;

use crate::findings::{Findings, Seen};
use crate::reading::StackReading;

/// The property of a function that its versions freeze, and that may have secrets.
const ENVIRONMENT: &str = "Environment";

impl StackReading<'_> {
    /// Adds the outdated texts of a resource to its findings, whose model still has to have its plaintexts.
    pub async fn compare_secrets(&self, resource: &Resource, state: &ResourceState, findings: &mut Findings) {
        let texts = secret_texts(state);
        if texts.is_empty() {
            return;
        }
        let comparison = SecretComparison::new(state, resource, &findings.model);

        for text in self.outdated_texts(resource, &comparison, &texts, findings).await {
            if can_be_delivered(state, &text.source) {
                findings.outdated.push(text);
            } else {
                findings.undeliverable.push(text);
            }
        }
    }

    /// Compares the variables of a version whose function has the current values. A deploy that changes only a tag gives these to the
    /// function, and publishes no version. Returns `None` if there is nothing to compare.
    pub async fn compare_version(
        &self,
        version: &Resource,
        all: &[Resource],
        seen: &[Seen],
    ) -> Option<Findings> {
        let (address, state) = published_function(self.record, &version.address)?;
        let (function, seen) = all.iter().zip(seen).find(|(resource, _)| resource.address == *address)?;

        // The revert of an outdated function renews its version anyway.
        let mut texts = secret_texts(state);
        texts.retain(|text| text.property() == ENVIRONMENT);
        if texts.is_empty() || !matches!(seen, Seen::Exists(findings) if findings.outdated.is_empty()) {
            return None;
        }

        let mut findings = Findings::default();
        match self.functions().describe(&version.identifier).await {
            Ok(response) => {
                let model = json!({ ENVIRONMENT: response["Configuration"][ENVIRONMENT] });
                let comparison = SecretComparison::new(state, function, &model);
                findings.outdated = self.outdated_texts(version, &comparison, &texts, &mut findings).await;
            }
            Err(error) => findings.skip_after(version, ENVIRONMENT, &error),
        }
        Some(findings)
    }

    /// Returns the texts for which AWS has other values, and notes in the findings those that cannot be compared.
    async fn outdated_texts(
        &self,
        resource: &Resource,
        comparison: &SecretComparison<'_>,
        texts: &[SecretText],
        findings: &mut Findings,
    ) -> Vec<OutdatedText> {
        let mut readable = Vec::new();
        for text in texts {
            if !comparison.is_returned(text, texts) {
                // A value that somebody has removed is reported as drift.
                let has_drifted =
                    changed_properties(&findings.differences.deployed).any(|name| name == text.property());
                if !has_drifted {
                    findings.skip(resource, &text.location(), "AWS does not return it");
                }
                continue;
            }

            match self.current_secrets.read_secrets(text.text.secrets()).await {
                Ok(_) => readable.push(text),
                Err(error) => findings.skip_after(resource, &text.location(), &error),
            }
        }
        self.current_secrets.outdated_texts(comparison, &readable)
    }
}
