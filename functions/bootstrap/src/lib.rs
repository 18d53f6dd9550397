//! `cdkd-bootstrap` creates, describes and removes the state bucket and the asset storage of a region (an S3 bucket and
//! an ECR repository). The *marker*, an object in the state bucket, names that storage and tells deploys to use it.
//! Nothing else creates asset storage or a marker (requirement A21).
//!
//! The input is `{region?, action?: "create" | "info" | "destroy", assets?, useCdkBootstrapAssets?, assetBucket?,
//! containerRepo?, blobMounting?, force?, dryRun?, includeStateBucket?}`. `statemachine/contracts.md` describes the responses.
//!
//! A create can be repeated: it keeps what exists and adds what is missing. It writes the marker last, so the
//! next run continues the work of one that died.

mod destroy;
mod info;

use cdkd_aws::Invocation;
use cdkd_aws::assets::registry::Repository;
use cdkd_aws::edge::parse_payload;
use cdkd_aws::store::buckets::Bucket;
use cdkd_core::assets::marker::{Marker, check_not_reserved, choose_storage};
use cdkd_core::assets::table::Storage;
use cdkd_core::input::{check_fields, forms};
use cdkd_core::name::Region;
use cdkd_core::{Code, Error, Result};
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "these are independent options of the input")]
pub(crate) struct Payload {
    region: Option<String>,
    #[serde(default)]
    action: Action,
    /// With `false`, only the state bucket is set up. Existing asset storage stays in use.
    assets: Option<bool>,
    /// This has the effect of `assets: false`. In a region without asset storage, it also records that the choice is on
    /// purpose, so that runs give no notice about `cdk gc`.
    #[serde(default)]
    use_cdk_bootstrap_assets: bool,
    asset_bucket: Option<String>,
    container_repo: Option<String>,
    /// Whether the repositories of the region are to share layers.
    #[serde(default)]
    blob_mounting: bool,
    /// Whether existing buckets and repositories get cdkd's settings even where they have other values.
    #[serde(default)]
    force: bool,
    #[serde(default)]
    dry_run: bool,
    /// Whether `destroy` also deletes the state bucket.
    #[serde(default)]
    include_state_bucket: bool,
}

impl Payload {
    fn wants_asset_storage(&self) -> bool {
        self.assets != Some(false) && !self.use_cdk_bootstrap_assets
    }
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Action {
    #[default]
    Create,
    Info,
    Destroy,
}

/// Handles one request. The module documentation describes the input.
pub async fn handle(payload: Value, invocation: Invocation) -> Result<Value> {
    check_fields(&payload, &forms::BOOTSTRAP)?;
    let payload: Payload = parse_payload(payload, "bootstrap")
        .map_err(|error| error.hint("`action` is `create`, `info` or `destroy`"))?;

    let region = target_region(&payload, &invocation)?;

    match payload.action {
        Action::Create => create(&payload, &invocation, &region).await,
        Action::Info => info::info(&invocation).await,
        Action::Destroy => destroy::destroy(&payload, &invocation, &region).await,
    }
}

/// Returns the region that the payload names, or else the region of the installation.
fn target_region(payload: &Payload, invocation: &Invocation) -> Result<Region> {
    let region: Region = match &payload.region {
        Some(name) => name.parse()?,
        None => invocation.settings.region.clone(),
    };
    if region.partition() != invocation.settings.region.partition() {
        return Err(Error::new(
            Code::InvalidInput,
            format!(
                "{region} is in a different AWS partition than {}, where cdkd is installed",
                invocation.settings.region
            ),
        )
        .hint("install cdkd in that partition"));
    }
    Ok(region)
}

/// Creates the state bucket and, unless the payload switches it off, the asset storage.
async fn create(payload: &Payload, invocation: &Invocation, region: &Region) -> Result<Value> {
    let account = &invocation.settings.account;
    let requested_bucket = payload.asset_bucket.as_deref();
    let requested_repository = payload.container_repo.as_deref();
    // `choose_storage` is called twice. This call has no marker, and only refuses invalid names before any AWS call.
    // The second call also refuses names that contradict the marker, before anything is created.
    choose_storage(None, requested_bucket, requested_repository, account, region)?;
    refuse_contradicting_options(payload)?;

    let state_bucket = Bucket::for_state(invocation).await?;
    let has_state_bucket = state_bucket.exists().await?;
    let marker = if has_state_bucket { invocation.assets.read_marker(region).await? } else { None };
    let storage = choose_storage(marker.as_ref(), requested_bucket, requested_repository, account, region)?;
    if payload.wants_asset_storage() {
        check_not_reserved(&storage, &invocation.settings.reserved_buckets())?;
    }

    if payload.dry_run {
        return preview_create(payload, invocation, region, &storage, has_state_bucket, marker.is_some())
            .await;
    }
    let state_bucket_outcome = state_bucket.ensure(payload.force).await?;
    let bucket_settings = state_bucket.describe().await?.unwrap_or_default();
    // Both branches below fill in `message`.
    let mut response = json!({
        "message": "",
        "stateBucket": invocation.settings.state_bucket,
        "region": bucket_settings["region"],
        "created": state_bucket_outcome.created,
        "configured": state_bucket_outcome.configured,
        "settings": bucket_settings,
    });

    if !payload.wants_asset_storage() {
        if payload.use_cdk_bootstrap_assets && marker.is_none() {
            // Records that the region keeps the storage of `cdk bootstrap`.
            invocation.assets.opt_out(region).await?;
        }
        let storage_status = if marker.is_some() { "stays on" } else { "is off" };
        response["message"] = json!(format!(
            "Asset storage {storage_status} for {region}: only the state bucket was set up, as requested."
        ));
        return Ok(response);
    }
    response["assets"] = create_asset_storage(payload, invocation, region, &storage, marker).await?;
    response["message"] = json!(asset_storage_is_on_message(region, &storage));
    Ok(response)
}

fn refuse_contradicting_options(payload: &Payload) -> Result<()> {
    let has_asset_options =
        payload.asset_bucket.is_some() || payload.container_repo.is_some() || payload.blob_mounting;
    if !payload.wants_asset_storage() && has_asset_options {
        return Err(Error::new(
            Code::InvalidInput,
            "the payload switches asset storage off with `assets: false`, but also has a name or a setting for that storage",
        )
        .hint("remove `assetBucket`, `containerRepo` and `blobMounting` from the payload; or remove `assets` to create the storage"));
    }
    Ok(())
}

/// Creates the bucket and the repository, and then the marker that names them.
async fn create_asset_storage(
    payload: &Payload,
    invocation: &Invocation,
    region: &Region,
    storage: &Storage,
    marker: Option<Marker>,
) -> Result<Value> {
    let bucket = invocation.assets.bucket(&storage.bucket, region);
    let asset_bucket_outcome = bucket.ensure(payload.force).await?;
    let repository = Repository::new(&invocation.assets, &storage.repository, region);
    let has_created_repository = repository.ensure(payload.force).await?;
    if payload.blob_mounting {
        repository.enable_blob_mounting().await?;
    }

    // Each region except that of the installation also gets a bucket for the responses of custom resource handlers.
    if let Some(name) = invocation.settings.responses_bucket(region) {
        match Bucket::for_responses(invocation, &name, region).ensure(payload.force).await {
            // Another account may own a bucket of this name, which must not block the region. Custom resource handlers
            // then send their responses to the runs bucket.
            Err(error) if error.code() == Code::BucketUnavailable => {}
            result => drop(result?),
        }
    }

    let is_new_marker = marker.is_none();
    if is_new_marker {
        invocation
            .assets
            .write_marker(region, &Marker::new(storage.clone(), cdkd_aws::settings::timestamp()))
            .await?;
    }
    Ok(json!({
        "region": region.as_str(),
        "assetBucket": storage.bucket,
        "containerRepo": storage.repository,
        "created": { "assetBucket": asset_bucket_outcome.created, "containerRepo": has_created_repository, "marker": is_new_marker },
        "configured": asset_bucket_outcome.configured,
    }))
}

/// Returns what a create would do.
async fn preview_create(
    payload: &Payload,
    invocation: &Invocation,
    region: &Region,
    storage: &Storage,
    has_state_bucket: bool,
    has_marker: bool,
) -> Result<Value> {
    let mut planned_actions = Vec::new();
    if !has_state_bucket {
        planned_actions.push(format!("create the state bucket {}", invocation.settings.state_bucket));
    }
    if payload.wants_asset_storage() {
        if !invocation.assets.bucket(&storage.bucket, region).exists().await? {
            planned_actions.push(format!("create the asset bucket {}", storage.bucket));
        }

        if !Repository::new(&invocation.assets, &storage.repository, region).exists().await? {
            planned_actions.push(format!("create the repository {}", storage.repository));
        }
        // An error may mean that another account owns the bucket. A create then goes on without it.
        if let Some(name) = invocation.settings.responses_bucket(region)
            && Bucket::for_responses(invocation, &name, region).exists().await.is_ok_and(|exists| !exists)
        {
            planned_actions.push(format!("create the bucket {name} for responses of custom resources"));
        }

        if payload.blob_mounting {
            planned_actions.push(format!("enable blob mounting for the registry of {region}"));
        }
        if !has_marker {
            planned_actions.push(format!("switch asset storage on for {region}"));
        }
    }

    let message = match planned_actions.as_slice() {
        [] => "Nothing would be created: everything already exists.".to_owned(),
        actions => format!("Nothing was changed. Without the dry run, this would {}.", actions.join(", ")),
    };
    Ok(json!({ "message": message, "dryRun": true, "would": planned_actions }))
}

fn asset_storage_is_on_message(region: &Region, storage: &Storage) -> String {
    format!(
        "Asset storage is on for {region}: the next deploy of each stack publishes its assets to {} and {}, and updates the resources \
         that use these assets once, to the new location. Nothing else has to be done.",
        storage.bucket, storage.repository
    )
}
