//! Checks whether a Lambda version has frozen a setting that was changed by hand. A version keeps the settings that its
//! function had when it was published, even after the function has been corrected. `reading` calls this for each version.

use cdkd_core::drift::versions::frozen_settings;
use cdkd_core::stack_plan::changes::snapshots::follows_code;

use crate::findings::Findings;
use crate::reading::{PublishedVersion, StackReading};

impl StackReading<'_> {
    /// Compares the settings of a function's current version. Returns `None` if the version may be pinned to earlier settings.
    pub async fn compare_settings_of_version(&self, published: &PublishedVersion<'_>) -> Option<Findings> {
        let version = published.version;
        let may_be_pinned = !follows_code(&version.address, self.record.view(&version.address)?);
        if may_be_pinned {
            return None;
        }

        let mut findings = Findings::default();
        match self.function_code_client().describe(&version.identifier).await {
            Ok(response) => {
                let mut differences = frozen_settings(published.function, &response);
                self.secrets.hide_in_differences(&mut differences);
                findings.frozen_settings = differences.deployed;
            }
            Err(error) => findings.add_not_compared_after_error(version, "Configuration", &error),
        }
        Some(findings)
    }
}
