//! Finds properties that still have the old value of a rotated secret. `reading` calls this for each resource.
//!
//! A *text* is a property value with a dynamic reference, such as `{{resolve:secretsmanager:db}}`. It is *outdated* if
//! the resource's live value differs from what the reference resolves to now.

use cdkd_core::drift::rotation::{
    OutdatedText, SecretComparison, SecretText, can_revert_update_secret, secret_texts,
};
use cdkd_core::stack_plan::live::compare::changed_properties;
use cdkd_core::stack_plan::live::resource::Resource;
use cdkd_core::state::ResourceState;
use serde_json::json;

use crate::findings::Findings;
use crate::reading::{PublishedVersion, StackReading};

/// The property of a function that its versions freeze, and that may have secrets.
const ENVIRONMENT: &str = "Environment";

impl StackReading<'_> {
    /// Adds the outdated texts of a resource to its findings. The secrets in `findings.model` must not be masked yet.
    pub async fn compare_secrets(&self, resource: &Resource, state: &ResourceState, findings: &mut Findings) {
        let texts = secret_texts(state);
        if texts.is_empty() {
            return;
        }
        let comparison = SecretComparison::new(state, resource, &findings.model);

        for text in self.outdated_texts(resource, &comparison, &texts, findings).await {
            // A revert can deliver the new value by an update, or by a replacement that is known to lose nothing.
            if can_revert_update_secret(state, &text.source) {
                findings.outdated.push(text);
            } else {
                findings.undeliverable.push(text);
            }
        }
    }

    /// Compares the environment variables of a Lambda version whose function is up to date. The two can differ, because
    /// a deploy that changes only a tag updates the function's variables but publishes no version. Returns `None` if
    /// there is nothing to compare.
    pub async fn compare_secrets_of_version(&self, published: &PublishedVersion<'_>) -> Option<Findings> {
        let version = published.version;

        let mut texts = secret_texts(published.function_state);
        texts.retain(|text| text.property() == ENVIRONMENT);
        if texts.is_empty() {
            return None;
        }
        // A function that is deleted or could not be read has no findings, and its version is not compared.
        let function_findings = published.function_findings?;
        let is_function_outdated = !function_findings.outdated.is_empty();
        if is_function_outdated {
            // Reverting the function's drift renews its version anyway.
            return None;
        }

        let mut findings = Findings::default();
        match self.function_code_client().describe(&version.identifier).await {
            Ok(response) => {
                let model = json!({ ENVIRONMENT: response["Configuration"][ENVIRONMENT] });
                let comparison = SecretComparison::new(published.function_state, published.function, &model);
                findings.outdated = self.outdated_texts(version, &comparison, &texts, &mut findings).await;
            }
            Err(error) => findings.add_not_compared_after_error(version, ENVIRONMENT, &error),
        }
        Some(findings)
    }

    /// Returns the texts whose live values are outdated. Adds the texts that cannot be compared to `findings`.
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
                // AWS does not return the value, so it cannot be compared. If somebody has removed it, the report
                // already shows that as drift, and needs no second entry.
                let has_drifted =
                    changed_properties(&findings.differences.deployed).any(|name| name == text.property());
                if !has_drifted {
                    findings.add_not_compared(resource, &text.location(), "AWS does not return it");
                }
                continue;
            }

            // The plaintexts stay inside `current_secrets`, which makes the comparison below.
            match self.current_secrets.read_secrets(text.text.secrets()).await {
                Ok(_) => readable.push(text),
                Err(error) => findings.add_not_compared_after_error(resource, &text.location(), &error),
            }
        }
        self.current_secrets.outdated_texts(comparison, &readable)
    }
}
