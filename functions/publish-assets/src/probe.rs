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
/// A listing may read one more page for each this many wanted objects.
const OBJECTS_PER_EXTRA_PAGE: usize = 100;

impl Publishing<'_> {
    /// Returns the objects that have to be written, in the order of the list.
    pub(crate) async fn missing<'j>(&self, jobs: Vec<Job<'j>>) -> Vec<Job<'j>> {
        let mut buckets: BTreeMap<&str, Vec<&Job<'j>>> = BTreeMap::new();
        for job in &jobs {
            buckets.entry(&job.file.bucket).or_default().push(job);
        }
        let mut listings = BTreeMap::new();
        for (bucket, jobs) in buckets {
            // If nothing was published there before, there is nothing to find.
            let is_known = self.index.published_to(bucket).is_some_and(|published| !published.is_empty());
            if is_known && jobs.len() >= MIN_OBJECTS_FOR_LISTING {
                match self.listing(bucket, &jobs).await {
                    Ok(listing) => drop(listings.insert(bucket.to_owned(), listing)),
                    // Requests for single objects may be allowed, or tell what is wrong.
                    Err(Refusal::Denied { .. } | Refusal::NoStorage) => {}
                    Err(Refusal::Other(error)) => {
                        for job in &jobs {
                            self.note_failure(address(job.file), error.clone());
                        }
                    }
                }
            }
        }

        let lookups = jobs.into_iter().map(|job| {
            let listing = listings.get(&job.file.bucket);
            async move { (!self.is_published(&job, listing).await).then_some(job) }
        });
        let missing = concurrently(LOOKUPS_AT_ONCE, lookups).await;
        let failed = self.failed.borrow();
        missing.into_iter().flatten().filter(|job| !failed.contains_key(&address(job.file))).collect()
    }

    /// Whether the job's object exists as cdkd published it. If S3 refuses the lookup, that is recorded as a
    /// failure.
    async fn is_published(&self, job: &Job<'_>, listing: Option<&Listing>) -> bool {
        let bucket = &job.file.bucket;
        let key = &job.file.key;
        let Some(published) = self.index.published_to(bucket).filter(|published| published.knows(key)) else {
            return false;
        };

        if self.being_deleted.assets.contains(key) {
            return false;
        }
        let etag = match listing.filter(|listing| listing.covers(key)) {
            Some(listing) => listing.etags.get(key).cloned(),
            None => match self.invocation.aws.store.etag_of(bucket, key).await {
                Ok(etag) => etag,
                Err(refusal) => {
                    self.note_refusal(address(job.file), job.file.destination(), refusal);
                    return false;
                }
            },
        };
        etag.is_some_and(|etag| published.has(key, &etag, &job.wanted))
    }

    /// Lists the parts of a bucket that contain the jobs' keys, within a limited number of pages.
    async fn listing(&self, bucket: &str, jobs: &[&Job<'_>]) -> Result<Listing, Refusal> {
        let mut keys: Vec<&str> = jobs.iter().map(|job| job.file.key.as_str()).collect();
        keys.sort_unstable();
        let mut listing = Listing { from: key_before(keys.first().copied()), ..Listing::default() };
        let mut after = listing.from.clone();
        for _ in 0..=jobs.len() / OBJECTS_PER_EXTRA_PAGE {
            let (page, more) = self.invocation.aws.store.list_page(bucket, &after).await?;
            let last = page.last().map(|object| object.key.clone());
            listing.etags.extend(page.into_iter().map(|object| (object.key, object.etag)));
            let last = if more { last } else { None };
            let Some(last) = last else {
                listing.ended = true;
                break;
            };
            listing.to.clone_from(&last);

            // The keys before the next wanted one can be skipped.
            let next = keys.iter().copied().find(|key| *key > last.as_str());
            if next.is_none() {
                break;
            }
            after = last.max(key_before(next));
        }
        Ok(listing)
    }
}

/// The `ETag`s of a bucket's objects, by key. Ranges without any wanted key may be missing.
#[derive(Default)]
struct Listing {
    /// The listing begins after this key.
    from: String,
    /// The last key of the listing.
    to: String,
    /// Whether it goes on to the end of the bucket.
    ended: bool,
    etags: BTreeMap<String, String>,
}

impl Listing {
    /// Whether the listing is conclusive for a wanted key, so that a missing entry means a missing object.
    fn covers(&self, key: &str) -> bool {
        self.from.as_str() < key && (self.ended || key <= self.to.as_str())
    }
}

/// Returns a key that sorts before this one, so that a listing after it contains this one.
fn key_before(key: Option<&str>) -> String {
    let mut shortened = key.unwrap_or_default().to_owned();
    shortened.pop();
    shortened
}
