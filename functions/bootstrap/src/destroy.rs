//! The action `destroy` removes the asset storage of a region (an S3 bucket and an ECR repository), and also the state
//! bucket if the input asks for that. It refuses while the state record of a stack refers, or may refer, to the storage
//! (requirement A18).
//!
//! The *marker*, an object in the state bucket, names the region's storage. It is deleted last, so an interrupted
//! destroy can be repeated until everything is gone. A bucket or repository that existed before cdkd used it stays,
//! with all its contents (requirement U2).

use std::time::Duration;

use cdkd_aws::Invocation;
use cdkd_aws::assets::asset_storage::MadeStorage;
use cdkd_aws::assets::registry::Repository;
use cdkd_aws::store::buckets::Bucket;
use cdkd_core::assets::marker;
use cdkd_core::assets::table::Storage;
use cdkd_core::name::Region;
use cdkd_core::text::several;
use cdkd_core::{Code, Error, NextCommand, Result};
use futures::stream::{self, StreamExt as _};
use serde_json::{Value, json};

use crate::Payload;
use crate::info::regions_with_markers;

/// The time that is kept free before the time limit, so that the function can still answer.
const TIME_MARGIN: Duration = Duration::from_secs(10);
/// How many records are read at once.
const MAX_CONCURRENT_READS: usize = 32;
/// How many locks, records or CloudFormation stacks a refusal names.
const MAX_NAMES_IN_REFUSAL: usize = 20;

/// Deletes the storage, or in a dry run only lists what would be deleted.
pub(crate) async fn destroy(payload: &Payload, invocation: &Invocation, region: &Region) -> Result<Value> {
    let state_bucket = Bucket::for_state(invocation).await?;
    if !state_bucket.exists().await? {
        return Ok(json!({ "message": "Nothing to destroy: there is no state bucket.", "done": true }));
    }
    let marker = invocation.assets.read_marker(region).await?;
    let storage = marker.as_ref().map(|marker| &marker.storage);
    refuse_if_used(invocation, region, storage, payload.include_state_bucket).await?;
    let mut to_delete = Vec::new();
    let created_by_cdkd = match storage {
        Some(storage) => invocation.assets.made_storage(region, storage).await?,
        None => MadeStorage::default(),
    };

    // A region may also have a bucket to which the handlers of custom resources send their responses.
    let responses_bucket_name =
        if storage.is_some() { invocation.settings.responses_bucket(region) } else { None };
    let responses_bucket =
        match responses_bucket_name.as_deref().map(|name| Bucket::for_responses(invocation, name, region)) {
            Some(bucket) if bucket.is_own().await? => Some(bucket),
            _ => None,
        };

    // Describe what has to be deleted.
    if let Some(storage) = storage {
        if responses_bucket.is_some() {
            to_delete.extend(responses_bucket_name.iter().map(|name| format!("the bucket {name}")));
        }

        if created_by_cdkd.bucket {
            to_delete.push(format!("the asset bucket {} with all its objects", storage.bucket));
        }
        if created_by_cdkd.repository {
            to_delete.push(format!("the repository {} with its images", storage.repository));
        }
        to_delete.push(format!("the marker that switches asset storage on for {region}"));
    }

    let kept_storage_sentence =
        storage.map(|storage| sentence_about_kept_storage(created_by_cdkd, storage)).unwrap_or_default();
    if payload.include_state_bucket {
        to_delete.push(format!("the state bucket {} with all versions", invocation.settings.state_bucket));
    }
    if payload.dry_run || to_delete.is_empty() {
        let message = match to_delete.as_slice() {
            [] => format!("Nothing to destroy: {region} has no asset storage of cdkd's own."),
            descriptions => format!(
                "Nothing was changed. Without the dry run, this would delete {}.{kept_storage_sentence}",
                descriptions.join(", ")
            ),
        };
        return Ok(
            json!({ "message": message, "done": to_delete.is_empty(), "dryRun": payload.dry_run, "would": to_delete }),
        );
    }

    // Emptying a large bucket may take several invocations.
    let has_time = || !invocation.time_left(TIME_MARGIN).is_zero();
    let unfinished_response = || {
        Ok(
            json!({ "message": "Not done yet: invoke the function again with the same payload.", "done": false, "would": to_delete }),
        )
    };

    if let Some(storage) = storage {
        let asset_bucket = invocation.assets.bucket(&storage.bucket, region);
        // The asset bucket is deleted only if cdkd has created it, and it still exists.
        let asset_bucket = (created_by_cdkd.bucket && asset_bucket.exists().await?).then_some(asset_bucket);
        for bucket in responses_bucket.into_iter().chain(asset_bucket) {
            // `empty` deletes the objects, and returns `false` if the time ran out first.
            if !bucket.empty(has_time).await? {
                return unfinished_response();
            }
            bucket.delete().await?;
        }

        if created_by_cdkd.repository {
            Repository::new(&invocation.assets, &storage.repository, region).delete().await?;
        }
        // Deletes all versions of the marker. `false` means that the current version is not kept either.
        invocation.aws.store.purge(&invocation.settings.state_bucket, &marker::key(region), false).await?;
    }

    if payload.include_state_bucket {
        if !state_bucket.empty(has_time).await? {
            return unfinished_response();
        }
        state_bucket.delete().await?;
    }
    Ok(
        json!({ "message": format!("Deleted: {}.{kept_storage_sentence}", to_delete.join(", ")), "done": true, "deleted": to_delete }),
    )
}

/// Returns the keys of the records that mention the storage, or that cannot be parsed.
async fn records_that_may_use(
    invocation: &Invocation,
    record_keys: &[String],
    storage: &Storage,
) -> Result<Vec<String>> {
    let bucket = &invocation.settings.state_bucket;
    let reads =
        record_keys.iter().map(|key| async move { (key, invocation.aws.store.get(bucket, key).await) });
    let mut reads = stream::iter(reads).buffered(MAX_CONCURRENT_READS);

    let mut keys_of_possible_users = Vec::new();
    while let Some((key, object)) = reads.next().await {
        let Some(object) = object? else { continue };
        let text = String::from_utf8_lossy(&object.body);
        let is_json_object = serde_json::from_str::<Value>(&text).is_ok_and(|record| record.is_object());
        if !is_json_object || text.contains(&storage.bucket) || text.contains(&storage.repository) {
            keys_of_possible_users.push(key.clone());
        }
    }
    Ok(keys_of_possible_users)
}

/// Returns a sentence that names the storage that is kept, or an empty text if there is none.
fn sentence_about_kept_storage(created_by_cdkd: MadeStorage, storage: &Storage) -> String {
    let bucket = (!created_by_cdkd.bucket).then(|| format!("the bucket {}", storage.bucket));
    let repository = (!created_by_cdkd.repository).then(|| format!("the repository {}", storage.repository));
    let kept: Vec<String> = bucket.into_iter().chain(repository).collect();
    match kept.as_slice() {
        [] => String::new(),
        kept => format!(
            " This storage is kept with all its contents, because cdkd did not create it: {}.",
            kept.join(", ")
        ),
    }
}

/// Fails while something may still need the storage: a record or a CloudFormation stack that names it, an unreadable
/// record, or a run in progress. With `deletes_state_bucket`, any record and any other region's asset storage also
/// prevent the delete.
async fn refuse_if_used(
    invocation: &Invocation,
    region: &Region,
    storage: Option<&Storage>,
    deletes_state_bucket: bool,
) -> Result<()> {
    let bucket = &invocation.settings.state_bucket;
    let refuse = |message: String, blockers: Vec<String>, hint: &str| {
        Err(Error::new(Code::AssetStorageInUse, message)
            .hint(hint)
            .detail("region", region.as_str())
            .detail("by", blockers))
    };

    // Records under every prefix count, because two installations may share the bucket and the storage.
    let all_objects = invocation.aws.store.list(bucket, "").await?;
    let keys_ending_with = |suffix: &str| -> Vec<String> {
        let keys = all_objects.iter().map(|object| object.key.as_str());
        keys.filter(|key| key.ends_with(suffix)).map(str::to_owned).collect()
    };

    let lock_keys = keys_ending_with("/lock.json");
    if !lock_keys.is_empty() {
        let shown_names = lock_keys.iter().take(MAX_NAMES_IN_REFUSAL).cloned().collect::<Vec<_>>();
        return refuse(
            format!(
                "the storage cannot be deleted while stacks are locked by a deploy or destroy: {}",
                shown_names.join(", ")
            ),
            shown_names,
            &format!(
                "wait until the stacks are unlocked, and run this command again; {} shows who has locked \
                them",
                NextCommand::status()
            ),
        );
    }

    let record_keys = keys_ending_with("/state.json");
    if deletes_state_bucket && !record_keys.is_empty() {
        let shown_names = record_keys.iter().take(MAX_NAMES_IN_REFUSAL).cloned().collect::<Vec<_>>();
        return refuse(
            format!(
                "the state bucket cannot be deleted, because it still holds the state of {}: {}",
                several(record_keys.len(), "stack"),
                shown_names.join(", ")
            ),
            shown_names,
            &format!("destroy these stacks first; {} lists them", NextCommand::status()),
        );
    }

    if deletes_state_bucket {
        let other_regions =
            regions_with_markers(invocation).await?.into_iter().filter(|other| other != region);
        let other_regions: Vec<String> = other_regions.map(|other| other.to_string()).collect();
        if let Some(first_region) = other_regions.first() {
            let hint = format!(
                "destroy the storage of each region first, beginning with {}",
                NextCommand::destroy_bootstrap(first_region)
            );
            return refuse(
                format!(
                    "the state bucket cannot be deleted while other regions still have asset storage: {}",
                    other_regions.join(", ")
                ),
                other_regions,
                &hint,
            );
        }
    }

    let Some(storage) = storage else { return Ok(()) };
    let records_using_storage = records_that_may_use(invocation, &record_keys, storage).await?;
    if records_using_storage.is_empty() {
        let cloudformation_stacks = invocation.cloudformation.users_of(region, storage).await?;
        let shown_names: Vec<String> = cloudformation_stacks.into_keys().take(MAX_NAMES_IN_REFUSAL).collect();
        if shown_names.is_empty() {
            return Ok(());
        }

        let message = format!(
            "nothing was deleted, because CloudFormation stacks still refer to the asset storage of {region}: {}",
            shown_names.join(", ")
        );
        return refuse(
            message,
            shown_names,
            "deploy these stacks with `cdk deploy`, which moves their assets to the storage of `cdk bootstrap`; then \
             run this command again",
        );
    }

    let shown_names = records_using_storage.iter().take(MAX_NAMES_IN_REFUSAL).cloned().collect::<Vec<_>>();
    refuse(
        format!(
            "nothing was deleted, because {} may still use the asset storage of {region}: {}",
            several(records_using_storage.len(), "stack"),
            shown_names.join(", ")
        ),
        shown_names,
        "deploy these stacks with `--use-cdk-bootstrap-assets` (`useCdkBootstrapAssets` in the input of the execution), which moves \
         their assets to the storage of `cdk bootstrap`; or destroy the stacks",
    )
}
