//! Removes objects and their versions for good, many in one request and without a condition. Start at [`Store::purge`].

use cdkd_core::lifecycle::Pending;
use cdkd_core::{Code, Error, Result};

use super::{Store, bucket_error};
use crate::store::s3::{ObjectApi, Version};

/// The most keys that S3 accepts in one `DeleteObjects` request.
const MAX_KEYS_PER_DELETE: usize = 1000;

impl Store {
    /// Permanently removes single versions of objects, given as keys and ids.
    pub async fn remove_versions(&self, bucket: &str, versions: &[(String, String)]) -> Result<()> {
        for page in versions.chunks(MAX_KEYS_PER_DELETE) {
            let to_delete = page.iter().map(|(key, version)| (key.clone(), Some(version.clone())));
            self.delete_versions(bucket, "", to_delete.collect()).await?;
        }
        Ok(())
    }

    /// Deletes objects of a bucket without versioning. Unlike `delete_matching`, this has no condition.
    pub async fn remove_objects(&self, bucket: &str, keys: &[&str]) -> Result<()> {
        for page in keys.chunks(MAX_KEYS_PER_DELETE) {
            let to_delete = page.iter().map(|key| ((*key).to_owned(), None));
            self.delete_versions(bucket, "", to_delete.collect()).await?;
        }
        Ok(())
    }

    /// Permanently removes all versions and delete markers below a prefix, so that old documents do not pile up
    /// (requirement L10). `keep_current` keeps the current version of each object that exists.
    pub fn purge<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
        keep_current: bool,
    ) -> Pending<'a, Result<()>> {
        Box::pin(async move {
            let mut after = None;
            loop {
                let page = self.list_versions(bucket, prefix, after).await?;
                let mut to_delete = Vec::new();
                for object in page.versions {
                    let is_kept = keep_current && object.current;
                    if !is_kept {
                        to_delete.push((object.key, object.version));
                    }
                }
                to_delete.extend(page.markers.into_iter().map(|(marker, _is_current)| marker));

                self.delete_versions(bucket, prefix, to_delete).await?;
                after = page.next;
                if after.is_none() {
                    return Ok(());
                }
            }
        })
    }

    /// Deletes up to 1,000 versions, which is one page of a listing. `prefix` is used only in the error message.
    async fn delete_versions(&self, bucket: &str, prefix: &str, to_delete: Vec<Version>) -> Result<()> {
        if to_delete.is_empty() {
            return Ok(());
        }
        match request!(self.delete_all(bucket, to_delete)).await {
            Ok(None) => Ok(()),
            Ok(Some((key, why))) => {
                let message =
                    format!("could not delete a version of `{key}` in the bucket `{bucket}`: {why}");
                let hint = "remove what denies `s3:DeleteObjectVersion` to cdkd, such as a bucket policy or an object lock, and try again";
                Err(Error::new(Code::AccessDenied, message).hint(hint))
            }
            Err(failure) => Err(bucket_error(failure, &format!("delete versions of `{prefix}`"), bucket)),
        }
    }
}
