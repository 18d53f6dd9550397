//! Fails a test in which IAM has denied a call to one of cdkd's own roles. cdkd goes on after many a denial, so a missing permission
//! would otherwise show only in a rare case.

use std::sync::PoisonError;

use serde_json::Value;

use crate::world::World;

/// Whether a call is one that cdkd tries in any function, and does without where the role lacks the permission on purpose.
/// `read-assembly` handles what users upload, so it may neither repair an index nor see earlier versions of the state.
fn is_by_design(role: &str, action: &str, resource: &str) -> bool {
    let is_repair = action == "s3:PutObject" && resource.contains("/_index/");
    role.starts_with("cdkd-ReadAssemblyRole") && (is_repair || action == "s3:ListBucketVersions")
}

impl World {
    /// Says that this test lets IAM deny the actions that begin with one of these texts, such as `s3:PutObject` or `kms:`.
    pub fn expect_denials(&self, actions: &[&'static str]) {
        self.expected_denials.lock().unwrap_or_else(PoisonError::into_inner).extend(actions);
    }

    /// Returns the denials since the last call that were not expected, and forgets what was expected.
    pub fn take_unexpected_denials(&self) -> Vec<String> {
        let expected =
            std::mem::take(&mut *self.expected_denials.lock().unwrap_or_else(PoisonError::into_inner));
        let response = self.aws.api().plain(http::Method::DELETE, "/_local/denials", &[]).unwrap();
        let denials: Vec<Value> = serde_json::from_slice(&response.body).unwrap();

        let mut unexpected = Vec::new();
        for denial in &denials {
            let [role, action, resource] =
                ["role", "action", "resource"].map(|name| denial[name].as_str().unwrap());
            if !is_by_design(role, action, resource)
                && !expected.iter().any(|start| action.starts_with(start))
            {
                unexpected.push(format!("{role} may not call {action} on {resource}"));
            }
        }
        unexpected.sort();
        unexpected.dedup();
        unexpected
    }

    pub(crate) fn check_denials(&self) {
        let unexpected = self.take_unexpected_denials();
        assert!(
            unexpected.is_empty(),
            "give the role the permission, or call `expect_denials`: {unexpected:#?}"
        );
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.check_denials();
        }
    }
}
