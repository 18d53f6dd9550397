//! The state bucket. Other modules add the methods that return its records, revisions and log.
//!
//! This file writes the *derived* documents: caches such as `exports.json` and `references.json`, which all runs share
//! and which can be rebuilt from the state records. Only their latest version is kept.

use std::rc::Rc;

use cdkd_core::Result;

use crate::Aws;
use crate::settings::Settings;
use crate::store::{Condition, Written};

/// The bucket with the records of all stacks.
#[derive(Clone)]
pub struct StateBucket {
    pub(crate) aws: Rc<Aws>,
    pub(crate) settings: Rc<Settings>,
}

impl StateBucket {
    /// Writes a derived document if it still has the `ETag` in `earlier`, or does not exist if that is `None`. Returns `false` if
    /// another writer was faster.
    pub async fn replace_derived(&self, key: &str, body: Vec<u8>, earlier: Option<&str>) -> Result<bool> {
        let store = &self.aws.store;
        let bucket = &self.settings.state_bucket;
        let condition = earlier.map_or(Condition::Absent, Condition::Matches);
        let is_written = matches!(store.put(bucket, key, body, condition).await?, Written::Yes(_));
        if is_written && earlier.is_some() {
            self.remove_old_versions(key).await?;
        }
        Ok(is_written)
    }

    /// Changes a derived document, as [`Store::change`](crate::store::Store::change) does, and removes its old
    /// versions. Unlike `replace_derived`, it calls `change` again if another writer was faster. Returns `false` if
    /// `change` has returned `None`.
    pub async fn change_derived(
        &self,
        key: &str,
        mut change: impl AsyncFnMut(Option<&[u8]>) -> Result<Option<Vec<u8>>>,
    ) -> Result<bool> {
        let store = &self.aws.store;
        let bucket = &self.settings.state_bucket;
        let mut has_existed = false;
        let is_written = store
            .change(bucket, key, async |body| {
                has_existed = body.is_some();
                change(body).await
            })
            .await?;
        if is_written && has_existed {
            self.remove_old_versions(key).await?;
        }
        Ok(is_written)
    }

    /// Removes the old versions of a derived document, so that they do not pile up (requirement L10).
    async fn remove_old_versions(&self, key: &str) -> Result<()> {
        let keep_current = true;
        self.aws.store.purge(&self.settings.state_bucket, key, keep_current).await
    }
}
