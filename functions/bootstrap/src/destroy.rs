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
const MARGIN: Duration = Duration::from_secs(10);
/// How many records are read at once.
const IN_FLIGHT: usize = 32;
/// How many records a refusal names.
const SHOWN: usize = 20;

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
    let responses_name = if storage.is_some() { invocation.settings.responses_bucket(region) } else { None };
    let responses =
        match responses_name.as_deref().map(|name| Bucket::for_responses(invocation, name, region)) {
            Some(bucket) if bucket.is_own().await? => Some(bucket),
            _ => None,
        };

    // Describe what has to be deleted.
    if let Some(storage) = storage {
        if responses.is_some() {
            to_delete.extend(responses_name.iter().map(|name| format!("the bucket {name}")));
        }

        if created_by_cdkd.bucket {
            to_delete.push(format!("the asset bucket {} with all its objects", storage.bucket));
        }
        if created_by_cdkd.repository {
            to_delete.push(format!("the repository {} with its images", storage.repository));
        }
        to_delete.push(format!("the marker that switches asset storage on for {region}"));
    }

    let kept =
        storage.map(|storage| sentence_about_kept_storage(created_by_cdkd, storage)).unwrap_or_default();
    if payload.include_state_bucket {
        to_delete.push(format!("the state bucket {} with all versions", invocation.settings.state_bucket));
    }
    if payload.dry_run || to_delete.is_empty() {
        let message = match to_delete.as_slice() {
            [] => format!("Nothing to destroy: {region} has no asset storage of cdkd's own."),
            all => format!(
                "Nothing was changed. Without the dry run, this would delete {}.{kept}",
                all.join(", ")
            ),
        };
        return Ok(
            json!({ "message": message, "done": to_delete.is_empty(), "dryRun": payload.dry_run, "would": to_delete }),
        );
    }

    // Emptying a large bucket may take several invocations.
    let has_time = || !invocation.time_left(MARGIN).is_zero();
    let unfinished_response = || {
        Ok(
            json!({ "message": "Not done yet: invoke the function again with the same payload.", "done": false, "would": to_delete }),
        )
    };

    if let Some(storage) = storage {
        let assets = invocation.assets.bucket(&storage.bucket, region);
        let assets = (created_by_cdkd.bucket && assets.exists().await?).then_some(assets);
        for bucket in responses.into_iter().chain(assets) {
            // `empty` deletes the objects, and returns `false` if the time ran out first.
            if !bucket.empty(has_time).await? {
                return unfinished_response();
            }
            bucket.delete().await?;
        }

        if created_by_cdkd.repository {
            Repository::new(&invocation.assets, &storage.repository, region).delete().await?;
        }
        invocation.aws.store.purge(&invocation.settings.state_bucket, &marker::key(region), false).await?;
    }

    if payload.include_state_bucket {
        if !state_bucket.empty(has_time).await? {
            return unfinished_response();
        }
        state_bucket.delete().await?;
    }
    Ok(
        json!({ "message": format!("Deleted: {}.{kept}", to_delete.join(", ")), "done": true, "deleted": to_delete }),
    )
}

/// Returns the keys of the records that mention the storage, or that cannot be parsed.
async fn records_that_may_use(
    invocation: &Invocation,
    object_keys: &[String],
    storage: &Storage,
) -> Result<Vec<String>> {
    let bucket = &invocation.settings.state_bucket;
    let reads =
        object_keys.iter().map(|key| async move { (key, invocation.aws.store.get(bucket, key).await) });
    let mut reads = stream::iter(reads).buffered(IN_FLIGHT);

    let mut users = Vec::new();
    while let Some((key, object)) = reads.next().await {
        let Some(object) = object? else { continue };
        let text = String::from_utf8_lossy(&object.body);
        let is_record = serde_json::from_str::<Value>(&text).is_ok_and(|record| record.is_object());
        if !is_record || text.contains(&storage.bucket) || text.contains(&storage.repository) {
            users.push(key.clone());
        }
    }
    Ok(users)
}

/// Returns a sentence that names the storage that is kept, or an empty text if there is none.
fn sentence_about_kept_storage(made: MadeStorage, storage: &Storage) -> String {
    let bucket = (!made.bucket).then(|| format!("the bucket {}", storage.bucket));
    let repository = (!made.repository).then(|| format!("the repository {}", storage.repository));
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
    let refuse = |message: String, names: Vec<String>, hint: &str| {
        Err(Error::new(Code::AssetStorageInUse, message)
            .hint(hint)
            .detail("region", region.as_str())
            .detail("by", names))
    };

    // Records under every prefix count, because two installations may share the bucket and the storage.
    let listed = invocation.aws.store.list(bucket, "").await?;
    let keys_ending_with = |name: &str| -> Vec<String> {
        let keys = listed.iter().map(|object| object.key.as_str());
        keys.filter(|key| key.ends_with(name)).map(str::to_owned).collect()
    };

    let locks = keys_ending_with("/lock.json");
    if !locks.is_empty() {
        let shown = locks.iter().take(SHOWN).cloned().collect::<Vec<_>>();
        return refuse(
            format!(
                "the storage cannot be deleted while stacks are locked by a deploy or destroy: {}",
                shown.join(", ")
            ),
            shown,
            &format!(
                "wait until the stacks are unlocked, and run this command again; {} shows who has locked \
                them",
                NextCommand::status()
            ),
        );
    }

    let records = keys_ending_with("/state.json");
    if deletes_state_bucket && !records.is_empty() {
        let shown = records.iter().take(SHOWN).cloned().collect::<Vec<_>>();
        return refuse(
            format!(
                "the state bucket cannot be deleted, because it still holds the state of {}: {}",
                several(records.len(), "stack"),
                shown.join(", ")
            ),
            shown,
            &format!("destroy these stacks first; {} lists them", NextCommand::status()),
        );
    }

    if deletes_state_bucket {
        let others = regions_with_markers(invocation).await?.into_iter().filter(|other| other != region);
        let others: Vec<String> = others.map(|other| other.to_string()).collect();
        if let Some(first) = others.first() {
            let hint = format!(
                "destroy the storage of each region first, beginning with {}",
                NextCommand::destroy_bootstrap(first)
            );
            return refuse(
                format!(
                    "the state bucket cannot be deleted while other regions still have asset storage: {}",
                    others.join(", ")
                ),
                others,
                &hint,
            );
        }
    }

    let Some(storage) = storage else { return Ok(()) };
    let users = records_that_may_use(invocation, &records, storage).await?;
    if users.is_empty() {
        let stacks = invocation.cloudformation.users_of(region, storage).await?;
        let shown: Vec<String> = stacks.into_keys().take(SHOWN).collect();
        if shown.is_empty() {
            return Ok(());
        }

        let message = format!(
            "nothing was deleted, because CloudFormation stacks still refer to the asset storage of {region}: {}",
            shown.join(", ")
        );
        return refuse(
            message,
            shown,
            "deploy these stacks with `cdk deploy`, which moves their assets to the storage of `cdk bootstrap`; then \
             run this command again",
        );
    }

    let shown = users.iter().take(SHOWN).cloned().collect::<Vec<_>>();
    refuse(
        format!(
            "nothing was deleted, because {} may still use the asset storage of {region}: {}",
            several(users.len(), "stack"),
            shown.join(", ")
        ),
        shown,
        "deploy these stacks with `--use-cdk-bootstrap-assets` (`useCdkBootstrapAssets` in the input of the execution), which moves \
         their assets to the storage of `cdk bootstrap`; or destroy the stacks",
    )
}
