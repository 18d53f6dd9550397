//! Finds out which file assets can be skipped. An asset is skipped if the index of published assets knows it, and the
//! S3 object still has the `ETag` that the index recorded.
//!
//! For a few objects, each `ETag` is requested separately. For many, the bucket is listed, which returns a thousand
//! `ETag`s per request.

use std::collections::BTreeMap;

use cdkd_aws::clients::failure::Refusal;
use cdkd_aws::tasks::concurrently;

use crate::Publishing;
use crate::plan::{Job, address};

/// How many requests about single objects are under way at once.
const LOOKUPS_AT_ONCE: usize = 32;
/// From this number of objects in a bucket, a listing is cheaper than single requests.
const MIN_OBJECTS_FOR_LISTING: usize = 8;
/// A listing may read one page, and one more for every so many wanted objects.
const OBJECTS_PER_EXTRA_PAGE: usize = 100;

impl Publishing<'_> {
    /// Returns the jobs whose objects have to be written, in their original order. Jobs that have failed are left out.
    pub(crate) async fn missing_files<'j>(&self, jobs: Vec<Job<'j>>) -> Vec<Job<'j>> {
        let listings = self.list_buckets(&jobs).await;
        let lookups = jobs.into_iter().map(|job| {
            let listing = listings.get(&job.file.bucket);
            async move { if self.is_published(&job, listing).await { None } else { Some(job) } }
        });
        let unpublished_jobs = concurrently(LOOKUPS_AT_ONCE, lookups).await.into_iter().flatten();

        let failed = self.failed.borrow();
        unpublished_jobs.filter(|job| !failed.contains_key(&address(job.file))).collect()
    }

    /// Lists the buckets for which that is cheaper than single requests, and returns the listings by bucket.
    async fn list_buckets<'j>(&self, jobs: &[Job<'j>]) -> BTreeMap<String, Listing> {
        let mut jobs_by_bucket: BTreeMap<&str, Vec<&Job<'j>>> = BTreeMap::new();
        for job in jobs {
            jobs_by_bucket.entry(&job.file.bucket).or_default().push(job);
        }

        let mut listings = BTreeMap::new();
        for (bucket, bucket_jobs) in jobs_by_bucket {
            // If nothing was published there before, there is nothing to find.
            let has_published_objects =
                self.index.published_to(bucket).is_some_and(|published| !published.is_empty());
            if !has_published_objects || bucket_jobs.len() < MIN_OBJECTS_FOR_LISTING {
                continue;
            }

            match self.list_around_keys(bucket, &bucket_jobs).await {
                Ok(listing) => {
                    listings.insert(bucket.to_owned(), listing);
                }
                // Without a listing, `is_published` asks for each object. That may still be allowed, or else reports
                // the refusal.
                Err(Refusal::Denied { .. } | Refusal::NoStorage) => {}
                Err(Refusal::Other(error)) => {
                    for job in &bucket_jobs {
                        self.mark_failed(address(job.file), error.clone());
                    }
                }
            }
        }
        listings
    }

    /// Whether the job's object exists as cdkd published it. If S3 refuses the lookup, this returns `false` and marks
    /// the asset as failed, so that `missing_files` leaves it out.
    async fn is_published(&self, job: &Job<'_>, listing: Option<&Listing>) -> bool {
        let bucket = &job.file.bucket;
        let key = &job.file.key;
        let Some(bucket_index) = self.index.published_to(bucket) else { return false };
        // An object that `collect-garbage` is deleting has to be published again, even if it still exists.
        if !bucket_index.contains(key) || self.being_deleted.assets.contains(key) {
            return false;
        }

        let etag = match listing {
            Some(listing) if listing.covers(key) => listing.etags.get(key).cloned(),
            _ => match self.invocation.aws.store.etag_of(bucket, key).await {
                Ok(etag) => etag,
                Err(refusal) => {
                    self.mark_refused(address(job.file), job.file.destination(), refusal);
                    return false;
                }
            },
        };
        etag.is_some_and(|etag| bucket_index.is_unchanged(key, &etag, &job.wanted))
    }

    /// Lists the parts of a bucket that contain the jobs' keys, within a limited number of pages. `is_published` asks
    /// separately for each key that these pages do not reach.
    async fn list_around_keys(&self, bucket: &str, jobs: &[&Job<'_>]) -> Result<Listing, Refusal> {
        let mut wanted_keys: Vec<&str> = jobs.iter().map(|job| job.file.key.as_str()).collect();
        wanted_keys.sort_unstable();
        let mut listing =
            Listing { starts_after: key_before(wanted_keys.first().copied()), ..Listing::default() };
        let mut page_starts_after = listing.starts_after.clone();
        let max_extra_pages = jobs.len() / OBJECTS_PER_EXTRA_PAGE;
        for _ in 0..=max_extra_pages {
            let (page, has_more_pages) =
                self.invocation.aws.store.list_page(bucket, &page_starts_after).await?;
            let last_key_of_page = page.last().map(|object| object.key.clone());
            listing.etags.extend(page.into_iter().map(|object| (object.key, object.etag)));
            let continuation_key = if has_more_pages { last_key_of_page } else { None };
            let Some(continuation_key) = continuation_key else {
                listing.reaches_bucket_end = true;
                break;
            };
            listing.last_key.clone_from(&continuation_key);

            // The keys before the next wanted one can be skipped.
            let next_wanted_key = wanted_keys.iter().copied().find(|key| *key > continuation_key.as_str());
            if next_wanted_key.is_none() {
                break;
            }
            page_starts_after = continuation_key.max(key_before(next_wanted_key));
        }
        Ok(listing)
    }
}

/// The `ETag`s of a bucket's objects, by key. Ranges without any wanted key may be missing.
#[derive(Default)]
struct Listing {
    /// The listing begins after this key.
    starts_after: String,
    /// The last key of the listing.
    last_key: String,
    /// Whether it goes on to the end of the bucket.
    reaches_bucket_end: bool,
    etags: BTreeMap<String, String>,
}

impl Listing {
    /// Whether the listing is conclusive for a wanted key, so that a missing entry means a missing object.
    fn covers(&self, key: &str) -> bool {
        self.starts_after.as_str() < key && (self.reaches_bucket_end || key <= self.last_key.as_str())
    }
}

/// Returns a key that sorts before this one, so that a listing after it contains this one.
fn key_before(key: Option<&str>) -> String {
    let mut shortened = key.unwrap_or_default().to_owned();
    shortened.pop();
    shortened
}
