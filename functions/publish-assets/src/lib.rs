//! `cdkd-publish-assets` publishes files, folders and container images of the assembly, before the resources
//! that refer to them are touched.
//!
//! Each stack's `assets.json` lists its assets. An asset that cdkd has published before and that still exists is
//! skipped ([`cdkd_core::assets::published`]). The others are copied, or zipped while they are uploaded, with bounded
//! memory. Near its time limit the function starts no further asset, and the next invocation continues.
//!
//! An asset that cannot be published stops only the stacks that need it.
//!
//! Files pass through three modules, each of which adds a method to `Publishing`: `plan` has `plan_files`, `probe` has
//! `missing_files`, and `work` has `publish_files`. The module `images` does the same for container images. A *storage*
//! is a bucket or a repository.

mod archive;
mod builds;
mod images;
mod index;
mod plan;
mod probe;
mod sink;
mod source;
mod transcoder;
mod work;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use cdkd_aws::clients::failure::Refusal;
use cdkd_aws::edge::large_runs::with_wave_queue;
use cdkd_aws::edge::{parse_payload, respond};
use cdkd_aws::tasks::{UNLIMITED, try_concurrently};
use cdkd_aws::{Invocation, system};
use cdkd_core::assets::collect::{Destination, denied, missing_storage};
use cdkd_core::error::Kind;
use cdkd_core::garbage::marks::PublishAgain;
use cdkd_core::name::Region;
use cdkd_core::run::documents::assets::{Assets, StackAssets, UnpublishedAssets, merge_stack_assets};
use cdkd_core::run::{Run, StackRef};
use cdkd_core::{Code, Error, Result};
use images::Images;
use index::PublishedIndex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use source::OpenAssembly;

/// How many lists of assets are read at once.
const MAX_CONCURRENT_LIST_READS: usize = 16;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Payload {
    run: Run,
    /// The stacks of the run that have assets.
    stacks: Vec<StackRef>,
    /// Whether the run only publishes. Then an asset that cannot be published fails the run.
    #[serde(default)]
    publish_only: bool,
}

/// Returns `{done, published, skipped, left, stacks}`. Unless `done` is true, the function has to be invoked
/// again.
pub async fn handle(payload: Value, invocation: Invocation) -> Result<Value> {
    // A large run keeps its lists of stacks in a document, which `with_wave_queue` uses to complete the payload.
    with_wave_queue(payload, invocation, |payload, invocation| Box::pin(step(payload, invocation))).await
}

/// Publishes as many of the missing assets as the time allows.
async fn step(payload: Value, invocation: Invocation) -> Result<Value> {
    let payload: Payload = parse_payload(payload, "publish-assets")?;
    let run = &payload.run;
    check_not_dry_run(run)?;

    // Several stacks may need the same asset, and `merge_stack_assets` lists it only once. `needed_by_stack` remembers
    // who needs what, so that a failed asset stops only those stacks.
    let documents = &invocation.runs.documents(run);
    let reads = payload.stacks.iter().map(|stack| documents.read_of::<StackAssets>(stack));
    let lists = try_concurrently(MAX_CONCURRENT_LIST_READS, reads).await?;
    let needed_by_stack: Vec<BTreeSet<Address>> =
        lists.iter().map(|list| addresses(&invocation, &list.assets)).collect();
    let Some((upload, assets)) = merge_stack_assets(lists)? else {
        // The payload names no stacks.
        return respond(&Response { done: true, ..Response::default() });
    };

    let storages = needed_by_stack.iter().flatten().map(|address| address.storage.clone()).collect();
    let regions = payload.stacks.iter().map(|stack| &stack.region).collect();
    let (assembly, index, being_deleted) = futures::try_join!(
        OpenAssembly::open(&invocation, &upload, &assets),
        PublishedIndex::read(&invocation, storages),
        protect_from_garbage_collection(&invocation, regions, &assets),
    )?;
    let publishing = Publishing::new(&invocation, &assembly, index, being_deleted);

    // A publish-only run stops here if an asset is already known to fail, for example because the assembly lacks it.
    let jobs = publishing.plan_files(&assets.files, &run.execution);
    if payload.publish_only {
        publishing.check_no_failures()?;
    }

    // Find out which assets are missing, and publish them.
    let images = Images::new(&publishing, &assets.images, &run.execution);
    let (missing_files, missing_images) =
        futures::join!(publishing.missing_files(jobs), images.missing(&assets.images));
    let missing_count = missing_files.len() + missing_images.len();
    // The assets that have failed so far are not among the missing ones.
    let failed_before_publishing = publishing.failed.borrow().len();

    publishing.wait_for_deletions().await;
    futures::join!(publishing.publish_files(missing_files), images.publish(missing_images));
    let index_write_result = publishing.index.write().await;

    publishing.check_no_retryable_failure()?;
    if payload.publish_only {
        publishing.check_no_failures()?;
    }

    // Each asset is now skipped (it was there), failed, published, or left for the next invocation.
    let published = publishing.published.get();
    let failed_while_publishing = publishing.failed.borrow().len() - failed_before_publishing;
    let skipped = assets.len() - missing_count - failed_before_publishing;
    let left = missing_count - published - failed_while_publishing;
    if left > 0 {
        // Without the index, the next invocation would publish the same assets again, and never reach the assets that
        // are left. If no asset is left, a failed write only makes a later deploy publish some assets again.
        index_write_result?;

        // A large image may need several invocations. Its uploaded layers and its running build are progress too.
        let has_made_progress = published > 0
            || images.reusable_layer_uploads.get() > 0
            || images.builds.has_unfinished_build.get();
        if !has_made_progress {
            return Err(publishing.too_slow_error());
        }
        return respond(&Response { published, skipped, left, ..Response::default() });
    }

    // No asset is left, but some may have failed. A stack that needs a failed asset gets a document with the error, and
    // fails when its turn comes. The other stacks are deployed.
    let mut writes = Vec::new();
    for (stack, needed) in payload.stacks.iter().zip(&needed_by_stack) {
        let Err(error) = publishing.check_no_failures_among(needed) else { continue };
        let unpublished = UnpublishedAssets { execution: run.execution.clone(), error: error.cause() };
        writes.push(async move { documents.write_of(stack, &unpublished).await });
    }
    let stacks = try_concurrently(UNLIMITED, writes).await?;
    respond(&Response { done: true, published, skipped, left, stacks })
}

fn check_not_dry_run(run: &Run) -> Result<()> {
    if run.dry_run {
        return Err(Error::new(
            Code::InvalidInput,
            "the function that publishes assets was invoked by a dry run, which must not publish any",
        )
        .hint(
            "start the state machine `cdkd-deploy` \
            without `dryRun` to publish them",
        ));
    }
    Ok(())
}

/// The numbers of objects and images that were published, skipped, and left to the next invocation.
#[derive(Default, Serialize)]
struct Response {
    done: bool,
    published: usize,
    skipped: usize,
    left: usize,
    /// The stacks that need an asset which could not be published.
    stacks: Vec<StackRef>,
}

/// The destination of an asset: a bucket and a key, or a repository (with its registry) and a tag.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Address {
    pub storage: String,
    pub name: String,
}

/// Returns the destinations of all files and images.
fn addresses(invocation: &Invocation, assets: &Assets) -> BTreeSet<Address> {
    let files = assets.files.iter().map(plan::address);
    files.chain(assets.images.iter().map(|image| images::address(invocation, image))).collect()
}

/// Removes the marks with which `collect-garbage` would delete these assets as unused. Returns the assets that it is
/// already deleting, which have to be published again.
async fn protect_from_garbage_collection(
    invocation: &Invocation,
    regions: BTreeSet<&Region>,
    assets: &Assets,
) -> Result<PublishAgain> {
    let names = assets.names();
    let requests = regions.into_iter().map(|region| async {
        match invocation.garbage.unmark_needed_assets(region, &names).await {
            // An account in which cdkd only publishes assets has no state bucket, and nothing is marked there.
            Err(error) if error.code() == Code::BucketUnavailable => Ok(PublishAgain::default()),
            response => response,
        }
    });

    let mut being_deleted = PublishAgain::default();
    for of_region in try_concurrently(UNLIMITED, requests).await? {
        being_deleted.assets.extend(of_region.assets);
        // Publishing has to wait for the region whose deletes end last.
        being_deleted.after = being_deleted.after.max(of_region.after);
    }
    Ok(being_deleted)
}

/// Why the work on an asset has stopped before it was published.
pub(crate) enum Stop {
    /// The invocation is near its time limit. The asset has not failed, and is left to the next invocation.
    OutOfTime,
    /// The asset has failed. S3 or ECR has refused a request, or `Refusal::Other` has another error, such as a damaged
    /// file.
    Failed(Refusal),
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::Failed(refusal)
    }
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Failed(Refusal::Other(error))
    }
}

/// The state of one invocation.
pub(crate) struct Publishing<'a> {
    invocation: &'a Invocation,
    /// The uploaded cloud assembly, from which the assets are read.
    assembly: &'a OpenAssembly,
    /// cdkd's list of the assets that it has published before.
    index: PublishedIndex<'a>,
    /// The assets that `collect-garbage` is deleting, which have to be published again.
    being_deleted: PublishAgain,
    /// The part of the time limit that is kept free at its end: a fifth, but at most 15 seconds.
    margin: Duration,
    /// How many assets this invocation has published.
    published: Cell<usize>,
    /// Why assets could not be published. Assets that fail for their bucket or repository share one `Rc`, by which
    /// `distinct_errors` reports that error only once.
    failed: RefCell<BTreeMap<Address, Rc<Error>>>,
    /// The buckets and repositories that refuse every asset, each with its error.
    unusable_storages: RefCell<BTreeMap<String, Rc<Error>>>,
    /// The first asset for which the time was too short.
    first_out_of_time: RefCell<Option<String>>,
}

impl<'a> Publishing<'a> {
    fn new(
        invocation: &'a Invocation,
        assembly: &'a OpenAssembly,
        index: PublishedIndex<'a>,
        being_deleted: PublishAgain,
    ) -> Self {
        let limit = invocation.time_left(Duration::ZERO);
        Self {
            invocation,
            assembly,
            index,
            being_deleted,
            margin: (limit / 5).min(Duration::from_secs(15)),
            published: Cell::new(0),
            failed: RefCell::default(),
            unusable_storages: RefCell::default(),
            first_out_of_time: RefCell::default(),
        }
    }

    /// Returns `true` if the caller has to skip an asset, and records the reason.
    ///
    /// If the bucket or repository has already turned out to be missing or forbidden, the asset fails with the same
    /// error. If time is short, the asset is left to the next invocation.
    fn skip_if_blocked(&self, asset: &str, address: &Address) -> bool {
        let storage_error = self.unusable_storages.borrow().get(&address.storage).cloned();
        if let Some(error) = storage_error {
            self.failed.borrow_mut().insert(address.clone(), error);
            return true;
        }

        if self.is_out_of_time() {
            self.mark_out_of_time(asset);
        }
        self.is_out_of_time()
    }

    /// Remembers the first asset that is left to the next invocation, so that `too_slow_error` can name it.
    fn mark_out_of_time(&self, asset: &str) {
        self.first_out_of_time.borrow_mut().get_or_insert_with(|| asset.to_owned());
    }

    fn is_out_of_time(&self) -> bool {
        self.invocation.time_left(self.margin).is_zero()
    }

    /// Waits until `collect-garbage` has finished deleting the assets that have to be published again. This is very
    /// rare, and takes little more than a minute.
    async fn wait_for_deletions(&self) {
        let time_until_deleted = self.being_deleted.after.since(system::now());
        system::sleep(time_until_deleted.min(self.invocation.time_left(self.margin))).await;
    }

    /// Marks only this asset as failed. For an error of its bucket or repository, use `mark_refused`.
    fn mark_failed(&self, address: Address, error: Error) {
        self.failed.borrow_mut().insert(address, Rc::new(error));
    }

    /// Marks an asset as failed because of `refusal`. If access is denied, or the bucket or repository does not exist,
    /// the assets that have not started there yet fail with the same error.
    fn mark_refused(&self, address: Address, destination: Destination<'_>, refusal: Refusal) {
        let refuses_all = matches!(refusal, Refusal::Denied { .. } | Refusal::NoStorage);
        let error = Rc::new(self.refusal_error(destination, refusal));
        if refuses_all {
            self.unusable_storages.borrow_mut().insert(address.storage.clone(), Rc::clone(&error));
        }
        self.failed.borrow_mut().insert(address, error);
    }

    /// Fails with the errors of all assets that could not be published.
    fn check_no_failures(&self) -> Result<()> {
        let failed = self.failed.borrow();
        Error::all(distinct_errors(failed.values()))
    }

    /// Fails if any error is retryable, so that the state machine retries the whole step.
    fn check_no_retryable_failure(&self) -> Result<()> {
        let failed = self.failed.borrow();
        match failed.values().find(|error| error.kind() == Kind::Retryable) {
            Some(error) => Err(Error::clone(error)),
            None => Ok(()),
        }
    }

    /// Fails if any of the given assets could not be published.
    fn check_no_failures_among(&self, assets: &BTreeSet<Address>) -> Result<()> {
        let failed = self.failed.borrow();
        Error::all(distinct_errors(assets.iter().filter_map(|address| failed.get(address))))
    }

    /// Returns the error for a call that a destination has refused.
    fn refusal_error(&self, destination: Destination<'_>, refusal: Refusal) -> Error {
        let account = self.invocation.settings.account.as_str();
        match refusal {
            Refusal::Denied { permission, said } => denied(destination, permission, &said, account),
            Refusal::NoStorage => missing_storage(destination, account),
            Refusal::Other(error) => error.detail("asset", destination.asset),
        }
    }

    /// Returns the error for an invocation that has published nothing. The next one would not get further.
    fn too_slow_error(&self) -> Error {
        let name = self.first_out_of_time.borrow().clone().unwrap_or_default();
        Error::new(
            Code::AssetTooLarge,
            format!("asset `{name}` could not be published within the time limit of the Lambda function `cdkd-publish-assets`"),
        )
        .hint("raise the installation's parameters `FunctionTimeLimit` and `MemorySize` (CPU comes with memory), or make the asset smaller")
        .detail("asset", name)
    }
}

/// Returns each error once. For example, all assets of a missing bucket share the same error.
fn distinct_errors<'e>(errors: impl Iterator<Item = &'e Rc<Error>>) -> Vec<Error> {
    let mut unique: Vec<&Rc<Error>> = Vec::new();
    for error in errors {
        if !unique.iter().any(|earlier| Rc::ptr_eq(earlier, error)) {
            unique.push(error);
        }
    }
    unique.into_iter().map(|error| Error::clone(error)).collect()
}
