//! `cdkd-collect-garbage` deletes assets that nobody uses any more from the storage that `cdkd-bootstrap` has created.
//!
//! An unused asset is first *marked*, and is deleted only if it is still unused a day later. [`cdkd_core::garbage`]
//! makes these decisions. This function lists the storage, carries out the decisions, and writes a report.
//!
//! Every asset gets one `Reason` for the report. For an asset that is kept, it says why. For an unused asset, it is a
//! *verdict*: `Marked`, `Due` (marked at least a day ago) or `Deleted`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cdkd_aws::assets::registry::Repository;
use cdkd_aws::edge::parse_payload;
use cdkd_aws::{Invocation, system};
use cdkd_core::assets::published::PublishedAssets;
use cdkd_core::assets::table::Storage;
use cdkd_core::garbage::{Count, Protection, Reason, StoredAsset, count, images, parse_age};
use cdkd_core::input::{check_fields, forms};
use cdkd_core::name::Region;
use cdkd_core::text::several;
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, Error, Result};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The time reserved at the end of an invocation to write the report and respond. At most half of the time limit is
/// reserved, so that every invocation makes progress.
const MARGIN: Duration = Duration::from_secs(20);
/// How many assets are deleted between two changes of the marks.
const ASSETS_PER_BATCH: usize = 10_000;
/// How long the deletion of a batch may take. A run that needs one of its assets waits that long.
const DELETE_TIMEOUT: Duration = Duration::from_mins(1);
/// How much longer than `DELETE_TIMEOUT` a batch counts as being deleted. S3 may still carry out a request for which
/// this function has stopped waiting.
const LATE_REQUEST_ALLOWANCE: Duration = Duration::from_secs(15);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Payload {
    region: String,
    /// An age such as `30d`. Assets that were published more recently are kept.
    older_than: String,
    #[serde(default)]
    dry_run: bool,
    /// Prefixes of the object keys and image tags to keep.
    #[serde(default)]
    keep: Vec<String>,
}

/// The report in the runs bucket, which lists every asset of the storage with its reason.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Report<'a> {
    region: &'a Region,
    dry_run: bool,
    counts: &'a BTreeMap<Reason, Count>,
    assets: Vec<ReportedAsset<'a>>,
}

/// An asset in the report.
#[derive(Serialize)]
struct ReportedAsset<'a> {
    name: &'a str,
    bytes: u64,
    published: Timestamp,
    reason: Reason,
}

/// See `statemachine/contracts.md` for payloads and responses.
pub async fn handle(payload: Value, invocation: Invocation) -> Result<Value> {
    check_fields(&payload, &forms::COLLECT_GARBAGE)?;
    let hint = "invoke the function with a payload such as `{\"region\": \"eu-west-1\", \"olderThan\": \"30d\"}`, with `\"dryRun\": \
        true` to change nothing";
    let payload: Payload = parse_payload(payload, "collect-garbage").map_err(|error| error.hint(hint))?;
    clean_region(payload, invocation).await
}

/// Collects the garbage of one region, and returns the response.
async fn clean_region(payload: Payload, invocation: Invocation) -> Result<Value> {
    let region: Region = payload.region.parse()?;
    let older_than = parse_age(&payload.older_than)?;
    let now = system::now();
    let margin = MARGIN.min(invocation.time_left(Duration::ZERO) / 2);
    let Some(bootstrap_marker) = invocation.assets.read_marker(&region).await? else {
        return Ok(json!({
            "message": format!("Nothing to do: {region} has no asset storage of cdkd's own."), "done": true,
        }));
    };

    let storage = &bootstrap_marker.storage;
    let checks_repository = true;
    invocation.assets.check_storage(&region, storage, checks_repository).await?;
    // `None` means that the time has run out. The hashes found so far are cached for the next invocation.
    let Some(mut used_hashes) = invocation.garbage.used_hashes(margin).await? else {
        return Ok(json!({
            "message": "Not done yet: invoke the function again with the same payload. It continues from here.",
            "done": false,
        }));
    };

    let assets = list_assets(&invocation, &region, storage).await?;
    // CloudFormation stacks may use these assets too. A release hands a stack back to CloudFormation: it first imports
    // the stack there, and then deletes cdkd's record. The records were read above, and CloudFormation is read only
    // now. So even during a release, at least one of the two shows the stack's assets.
    used_hashes.extend(invocation.cloudformation.users_of(&region, storage).await?.into_values().flatten());
    let protection = Protection { used: &used_hashes, prefixes_to_keep: &payload.keep, older_than, now };
    let reasons_to_keep: Vec<Option<Reason>> = assets.iter().map(|asset| protection.reason(asset)).collect();
    let mut unused = Vec::new();
    for (asset, reason_to_keep) in assets.iter().zip(&reasons_to_keep) {
        if reason_to_keep.is_none() {
            unused.push(asset);
        }
    }

    // A dry run updates only its copy of the marks, and does not store that copy.
    let verdicts = if payload.dry_run {
        invocation.garbage.read_marks(&region).await?.update(&names(&unused), now)
    } else {
        mark_and_delete(&invocation, &region, storage, &unused, now, margin).await?
    };

    // The verdicts are in the order of `unused`, so they fill the gaps in `reasons_to_keep` one by one.
    let mut verdicts = verdicts.into_iter();
    let reasons: Vec<Reason> =
        reasons_to_keep.into_iter().filter_map(|reason| reason.or_else(|| verdicts.next())).collect();
    write_report(&payload, &invocation, &region, &assets, &reasons).await
}

/// Lists the assets in the bucket and the repository, if cdkd created them. Storage that existed before is never
/// cleaned (requirement U2).
async fn list_assets(
    invocation: &Invocation,
    region: &Region,
    storage: &Storage,
) -> Result<Vec<StoredAsset>> {
    let created_by_cdkd = invocation.assets.parts_created_by_cdkd(region, storage).await?;
    let mut assets = Vec::new();
    if created_by_cdkd.bucket {
        let objects = invocation.aws.store.list(&storage.bucket, "").await?;
        assets.extend(objects.into_iter().map(|object| StoredAsset {
            name: object.key,
            bytes: object.size,
            published: object.modified,
            ..StoredAsset::default()
        }));
    }

    if created_by_cdkd.repository {
        let images = Repository::new(&invocation.assets, &storage.repository, region).images().await?;
        assets.extend(images::assets(&storage.repository, &images));
    }
    Ok(assets)
}

fn names<'a>(assets: &[&'a StoredAsset]) -> Vec<&'a str> {
    assets.iter().map(|asset| asset.name.as_str()).collect()
}

/// Marks the unused assets, and deletes the assets that have been marked for a day. Returns the verdict for each of
/// `unused`, in the same order.
async fn mark_and_delete(
    invocation: &Invocation,
    region: &Region,
    storage: &Storage,
    unused: &[&StoredAsset],
    now: Timestamp,
    margin: Duration,
) -> Result<Vec<Reason>> {
    let unused_names = names(unused);
    let mut undeleted_images: BTreeSet<String> = BTreeSet::new();
    loop {
        // Each round updates the marks, and deletes one batch of the assets that are due. The assets of earlier batches
        // are marked as being deleted, so their verdict is `Deleted` in later rounds. The loop ends with an empty
        // batch: either no asset is due any more, or the time is up.
        let is_out_of_time = invocation.time_left(margin).is_zero();
        let batch_limit = if is_out_of_time { 0 } else { ASSETS_PER_BATCH };
        let deletion_ends_by = system::now() + DELETE_TIMEOUT + LATE_REQUEST_ALLOWANCE;
        let mut verdicts = Vec::new();
        let mut batch = Vec::new();
        invocation
            .garbage
            .change_marks(region, |marks| {
                // This closure runs again if another writer has changed the marks, so it replaces both results.
                verdicts = marks.update(&unused_names, now);
                let due = unused.iter().zip(&verdicts).filter(|(_, verdict)| **verdict == Reason::Due);
                batch = due.map(|(asset, _)| *asset).take(batch_limit).collect();

                // A deploy may need one of these assets again right now. The mark makes that deploy wait until the
                // deletion is over.
                marks.mark_as_deleting(batch.iter().map(|asset| asset.name.as_str()), deletion_ends_by);
            })
            .await?;
        if batch.is_empty() {
            // ECR refuses to delete an image that an image index still contains. The report lists such an image as
            // `Marked` instead of `Deleted`, because the next invocation marks it again.
            for (name, verdict) in unused_names.iter().zip(&mut verdicts) {
                if undeleted_images.contains(*name) {
                    *verdict = Reason::Marked;
                }
            }
            return Ok(verdicts);
        }

        let deletion = delete_assets(invocation, region, storage, &batch);
        let Ok(outcome) = system::timeout(DELETE_TIMEOUT, deletion).await else {
            return Err(deletion_timeout_error(region, batch.len()));
        };
        undeleted_images.extend(outcome?);
    }
}

fn deletion_timeout_error(region: &Region, asset_count: usize) -> Error {
    let message = format!("the deletion of {asset_count} unused assets in {region} did not finish in time");
    Error::new(Code::ServiceUnavailable, message).hint(
        "no action is needed: the next garbage collection finds the remaining assets again, and \
         one that runs at least a day after that deletes them",
    )
}

/// Deletes assets. Returns the names of the images that ECR has refused to delete, because an image index still
/// contains them.
async fn delete_assets(
    invocation: &Invocation,
    region: &Region,
    storage: &Storage,
    assets: &[&StoredAsset],
) -> Result<Vec<String>> {
    let (images, objects): (Vec<&StoredAsset>, Vec<_>) = assets.iter().partition(|asset| asset.is_image);
    let objects = names(&objects);
    invocation.aws.store.remove_objects(&storage.bucket, &objects).await?;
    remove_from_published_index(invocation, storage, &objects).await?;
    Repository::new(&invocation.assets, &storage.repository, region).delete_images(&names(&images)).await
}

/// Removes deleted objects from the index of published assets, which would otherwise grow forever. Images are too few
/// to matter.
async fn remove_from_published_index(
    invocation: &Invocation,
    storage: &Storage,
    objects: &[&str],
) -> Result<()> {
    let index_key = PublishedAssets::object_key(&storage.bucket);
    let remove_from_index = async |index: Option<&[u8]>| {
        let Some(before) = index.map(PublishedAssets::parse) else { return Ok(None) };
        let mut after = before.clone();
        after.remove(objects.iter().copied());
        Ok((after != before).then(|| after.to_bytes()))
    };
    invocation.aws.store.change(&invocation.settings.runs_bucket, &index_key, remove_from_index).await?;
    Ok(())
}

/// Writes the report, and returns the response with its summary. `reasons` has one entry for each of the `assets`.
async fn write_report(
    payload: &Payload,
    invocation: &Invocation,
    region: &Region,
    assets: &[StoredAsset],
    reasons: &[Reason],
) -> Result<Value> {
    let counts = count(assets.iter().zip(reasons.iter().copied()));
    let count_with_reason = |reason: Reason| counts.get(&reason).map_or(0, |count| count.assets);
    let deleted = several(count_with_reason(Reason::Deleted), "asset");
    let due = count_with_reason(Reason::Due);
    let marked = count_with_reason(Reason::Marked);
    // Outside a dry run, an asset is still due only if the time has run out before its batch.
    let done = payload.dry_run || due == 0;
    let message = if payload.dry_run {
        let due = several(due, "asset");
        format!(
            "Nothing was changed. Without the dry run, this would delete {due} now. Unused assets that \
             a later garbage collection deletes, once they have been unused for a day: {marked}."
        )
    } else if done {
        format!(
            "Deleted {deleted}. Unused assets that a later garbage collection deletes, once they have been \
         unused for a day: {marked}."
        )
    } else {
        format!("Deleted {deleted}, with {due} left: invoke the function again with the same payload.")
    };

    let entries = assets.iter().zip(reasons).map(|(asset, reason)| ReportedAsset {
        name: &asset.name,
        bytes: asset.bytes,
        published: asset.published,
        reason: *reason,
    });

    let report = Report { region, dry_run: payload.dry_run, counts: &counts, assets: entries.collect() };
    let report_key = format!("garbage/{region}/{}.json", invocation.request_id);
    invocation.runs.write_json(&report_key, &report).await?;
    Ok(
        json!({ "message": message, "done": done, "dryRun": payload.dry_run, "counts": counts, "report": report_key }),
    )
}
