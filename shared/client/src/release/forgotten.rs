//! Finds a stack whose state record an earlier `cdkdctl release` has already deleted.
//!
//! A release can fail after that point, and the user then repeats the command. Without a record, the stack's region has to be found from
//! old object versions in the state bucket, and from CloudFormation.

use std::collections::BTreeSet;

use cdkd_core::Code;
use cdkd_core::name::RecordKey;
use cdkd_http::Failure;

use super::InCloudFormation;
use crate::Client;
use crate::error::{Error, Result};

impl Client {
    /// Finds a stack without a record that a release has given to CloudFormation, or whose adoption is unfinished. `region` is
    /// needed if there are several.
    ///
    /// # Errors
    /// Fails with `AmbiguousStack`, or if AWS refuses to tell.
    pub async fn find_released(&self, name: &str, region: Option<&str>) -> Result<Option<RecordKey>> {
        let mut once_recorded = self.former_records(name).await?;
        once_recorded.retain(|key| region.is_none_or(|region| key.region.as_str() == region));
        let mut candidates = once_recorded.clone();
        candidates.insert(RecordKey::parse(name, region.unwrap_or(self.default_region.as_str()))?);

        let mut found = Vec::new();
        for key in candidates {
            let is_released = match self.in_cloudformation(&key).await? {
                InCloudFormation::Nothing => false,
                InCloudFormation::BeingAdopted => true,
                // The stack came from cdkd if it once had a record, or still has the temporary template of a release (`deployed_from_import_template`).
                InCloudFormation::Deployed => {
                    once_recorded.contains(&key)
                        || self
                            .released_stack(&key.region, name)
                            .deployed_from_import_template()
                            .await?
                            .is_some()
                }
            };
            if is_released {
                found.push(key);
            }
        }

        if found.len() > 1 {
            let regions: Vec<&str> = found.iter().map(|key| key.region.as_str()).collect();
            let message = format!(
                "stacks named `{name}` were returned to CloudFormation in several regions: {}",
                regions.join(", ")
            );
            return Err(Error::with_code(Code::AmbiguousStack, message).hint("add `--region`"));
        }
        Ok(found.pop())
    }

    /// Returns the stacks of this name that once had a state record, from old object versions. Returns none if the caller may not list
    /// those.
    async fn former_records(&self, name: &str) -> Result<BTreeSet<RecordKey>> {
        let storage = self.state_storage().await?;
        let prefix = format!("{}/{name}/", storage.prefix);
        let list = storage.s3.list_object_versions().bucket(&storage.bucket).prefix(&prefix).delimiter("/");
        let page = match list.expected_bucket_owner(&self.account).send().await {
            Ok(page) => page,
            Err(error) if Failure::from_sdk(&error).denied() => return Ok(BTreeSet::new()),
            Err(error) => return Err(Error::from_sdk(&error, &format!("list `{}`", storage.bucket))),
        };

        let mut keys = BTreeSet::new();
        for folder in page.common_prefixes() {
            let region =
                folder.prefix().unwrap_or_default().trim_start_matches(&prefix).trim_end_matches('/');
            keys.extend(RecordKey::parse(name, region).ok());
        }
        Ok(keys)
    }
}
