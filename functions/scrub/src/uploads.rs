//! Warns about uploaded cloud assemblies that contain secrets. If a scrub finds a secret in the template of a run, the
//! upload from which that template came has it too. Uploads are the user's files, so the scrub does not change them,
//! and only says how to delete them.
//!
//! The scrub removes the secret from the template, which was the only evidence. So it keeps a list of such uploads in the state
//! bucket, and each later scrub of all stacks repeats the warning until the upload is gone.

use std::collections::BTreeSet;

use cdkd_aws::Invocation;
use cdkd_core::Result;
use cdkd_core::scrub::inventory::StoredObject;
use cdkd_core::scrub::report::SECRET_IN_UPLOAD;
use cdkd_core::text::quoted;
use serde_json::{Value, json};

/// Returns a warning for each upload from which a template in `with_secrets` came, unless the upload is known to be
/// gone. `with_secrets` has the objects in which the scrub has found secrets, and only the templates of runs among them
/// count. A real scrub also adds the uploads to the list.
pub(crate) async fn warnings(
    invocation: &Invocation,
    with_secrets: &[StoredObject],
    is_dry_run: bool,
) -> Result<BTreeSet<String>> {
    let runs: BTreeSet<&str> =
        with_secrets.iter().filter_map(|object| run_of_template(&object.key)).collect();

    let mut addresses = BTreeSet::new();
    for run in runs {
        let address = read_upload_address(invocation, run).await?;
        if may_exist(invocation, &address).await {
            addresses.insert(address);
        }
    }

    if !is_dry_run && !addresses.is_empty() {
        change_list(invocation, |listed| listed.extend(addresses.iter().cloned())).await?;
    }
    Ok(addresses.iter().map(|address| warning(address)).collect())
}

/// Returns a warning for each listed upload that still exists. A real scrub removes the others from the list.
pub(crate) async fn earlier_warnings(invocation: &Invocation, is_dry_run: bool) -> Result<Vec<String>> {
    let stored = invocation.aws.store.get(&invocation.settings.state_bucket, &list_key(invocation)).await?;

    let mut warnings = Vec::new();
    let mut gone = BTreeSet::new();
    for address in stored.map_or_default(|stored| parse_list(&stored.body)) {
        if may_exist(invocation, &address).await {
            warnings.push(warning(&address));
        } else {
            gone.insert(address);
        }
    }

    if !is_dry_run && !gone.is_empty() {
        change_list(invocation, |listed| listed.retain(|address| !gone.contains(address))).await?;
    }
    Ok(warnings)
}

/// Returns the name of the run from a key of the form `runs/RUN/templates/...`.
fn run_of_template(object_key: &str) -> Option<&str> {
    let (run, _) = object_key.strip_prefix("runs/")?.split_once("/templates/")?;
    Some(run)
}

/// Returns the S3 address of the upload that a run has deployed. It is empty if the run's documents do not say.
async fn read_upload_address(invocation: &Invocation, run: &str) -> Result<String> {
    let key = format!("runs/{run}/assembly.json");
    let found = invocation.aws.store.get(&invocation.settings.runs_bucket, &key).await?;
    let assembly: Value =
        found.and_then(|found| serde_json::from_slice(&found.body).ok()).unwrap_or_default();
    Ok(assembly["upload"]["address"].as_str().unwrap_or_default().to_owned())
}

/// Whether there may be an upload at an address. An empty address counts as a no. A failed listing counts as a yes,
/// because this function's role may list only the installation's own buckets.
async fn may_exist(invocation: &Invocation, address: &str) -> bool {
    let Some((bucket, key)) = address.trim_start_matches("s3://").split_once('/') else { return false };
    // An upload is a zip or a folder, and a listing finds either.
    match invocation.aws.store.list(bucket, key).await {
        Ok(listed) => !listed.is_empty(),
        Err(_) => true,
    }
}

fn warning(address: &str) -> String {
    let recursive = if address.ends_with('/') { " --recursive" } else { "" };
    let expiry = if address.starts_with("s3://cdkd-uploads-") { "It expires after 14 days. " } else { "" };
    format!(
        "{SECRET_IN_UPLOAD}. Rotate the secret, which makes that copy harmless. {expiry}An \
         administrator can delete the upload now with `aws s3 rm {}{recursive}`",
        quoted(address)
    )
}

fn list_key(invocation: &Invocation) -> String {
    format!("cdkd-scrub/{}/uploads.json", invocation.settings.prefix)
}

/// Reads the addresses from `{"formatVersion": 1, "uploads": ["s3://bucket/app.zip"]}`. A damaged list counts as empty.
fn parse_list(body: &[u8]) -> BTreeSet<String> {
    let mut document: Value = serde_json::from_slice(body).unwrap_or_default();
    let uploads = document.get_mut("uploads").map_or_default(Value::take);
    serde_json::from_value(uploads).unwrap_or_default()
}

/// Applies a change to the stored list of uploads, and writes the list only if it differs.
async fn change_list(invocation: &Invocation, change: impl Fn(&mut BTreeSet<String>)) -> Result<()> {
    let changed_body = async |body: Option<&[u8]>| {
        let before = body.map_or_default(parse_list);
        let mut after = before.clone();
        change(&mut after);
        if after == before {
            return Ok(None);
        }
        Ok(Some(json!({ "formatVersion": 1, "uploads": after }).to_string().into_bytes()))
    };
    invocation.state.change_derived(&list_key(invocation), changed_body).await.map(drop)
}
