//! Warns about uploaded cloud assemblies that contain secrets. If a scrub finds a secret in the template of a run, the
//! upload from which that template came has it too. Uploads are the user's files, so the scrub does not change them,
//! and only says how to delete them.

use std::collections::BTreeSet;

use cdkd_aws::Invocation;
use cdkd_core::Result;
use cdkd_core::scrub::inventory::StoredObject;
use cdkd_core::scrub::report::SECRET_IN_UPLOAD;
use cdkd_core::text::quoted;
use serde_json::Value;

/// Returns a warning for each upload from which one of the objects came, unless the upload is known to be gone.
pub(crate) async fn warnings(
    invocation: &Invocation,
    with_secrets: &[StoredObject],
) -> Result<BTreeSet<String>> {
    let store = &invocation.aws.store;
    let runs: BTreeSet<&str> = with_secrets
        .iter()
        .filter_map(|object| Some(object.key.strip_prefix("runs/")?.split_once("/templates/")?.0))
        .collect();

    let mut warnings = BTreeSet::new();
    for run in runs {
        let found = store.get(&invocation.settings.runs_bucket, &format!("runs/{run}/assembly.json")).await?;
        let assembly: Value =
            found.and_then(|found| serde_json::from_slice(&found.body).ok()).unwrap_or_default();
        let address = assembly["upload"]["address"].as_str().unwrap_or_default();
        let Some((bucket, key)) = address.trim_start_matches("s3://").split_once('/') else { continue };

        // If the listing fails, warn anyway: this function's role may list only the installation's own buckets.
        if store.list(bucket, key).await.is_ok_and(|listed| listed.is_empty()) {
            continue;
        }
        let recursive = if address.ends_with('/') { " --recursive" } else { "" };
        let expiry = if bucket.starts_with("cdkd-uploads-") { "It expires after 14 days. " } else { "" };
        warnings.insert(format!(
            "{SECRET_IN_UPLOAD}. Rotate the secret, which makes that copy harmless. {expiry}An \
             administrator can delete the upload now with `aws s3 rm {}{recursive}`",
            quoted(address)
        ));
    }
    Ok(warnings)
}
