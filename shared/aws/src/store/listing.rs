//! Lists the objects, folders and versions below a prefix. Start at [`Store::list`].

use cdkd_core::Result;
use cdkd_core::lifecycle::Pending;
use cdkd_core::scrub::inventory::StoredObject;

use super::{Listed, Store, bucket_error, object_error};
use crate::store::s3::{ObjectApi, Version, VersionPage};

impl Store {
    /// Lists all objects below a prefix in the order of their keys.
    pub fn list<'a>(&'a self, bucket: &'a str, prefix: &'a str) -> Pending<'a, Result<Vec<Listed>>> {
        Box::pin(async move {
            let mut found = Vec::new();
            let mut token = None;
            loop {
                let (page, next_token) = request!(self.list(bucket, prefix, None, token))
                    .await
                    .map_err(|failure| object_error(failure, "list", bucket, prefix))?;
                found.extend(page);
                token = next_token;
                if token.is_none() {
                    return Ok(found);
                }
            }
        })
    }

    /// Lists the names of the folders that are directly in a folder.
    pub(crate) async fn folders(&self, bucket: &str, folder: &str) -> Result<Vec<String>> {
        let mut names = Vec::new();
        let mut token = None;
        loop {
            let (page, next_token) = request!(self.list_folders(bucket, folder, token))
                .await
                .map_err(|failure| object_error(failure, "list", bucket, folder))?;
            for prefix in &page {
                if let Some(relative_path) = prefix.strip_prefix(folder)
                    && let Some(name) = relative_path.strip_suffix('/')
                {
                    names.push(name.to_owned());
                }
            }
            token = next_token;
            if token.is_none() {
                return Ok(names);
            }
        }
    }

    /// Lists one page of the versions below a prefix, starting after the version `after`.
    pub(super) async fn list_versions(
        &self,
        bucket: &str,
        prefix: &str,
        after: Option<Version>,
    ) -> Result<VersionPage> {
        let page = request!(self.list_versions(bucket, prefix, after)).await;
        page.map_err(|failure| bucket_error(failure, &format!("list versions of `{prefix}`"), bucket))
    }

    /// Lists the keys below a prefix whose current version is a delete marker.
    pub async fn list_deleted(&self, bucket: &str, prefix: &str) -> Result<Vec<String>> {
        let mut after = None;
        let mut found = Vec::new();
        loop {
            let page = self.list_versions(bucket, prefix, after).await?;
            for ((key, _version_id), is_current) in page.markers {
                if is_current {
                    found.push(key);
                }
            }
            after = page.next;
            if after.is_none() {
                return Ok(found);
            }
        }
    }

    /// Calls `visit` for every version of the objects below a prefix, including deleted objects. The versions of a key
    /// are consecutive, the newest first (AWS SDK documentation, `ListObjectVersions`). They are not collected, because
    /// there may be hundreds of thousands.
    pub async fn all_versions(
        &self,
        bucket: &str,
        prefix: &str,
        mut visit: impl FnMut(StoredObject),
    ) -> Result<()> {
        let mut after = None;
        loop {
            let page = self.list_versions(bucket, prefix, after).await?;
            page.versions.into_iter().for_each(&mut visit);
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }
}
