//! Deletes all objects of cdkd's buckets with their versions, so that the buckets can be deleted. Start with
//! `empty_bucket`.

use aws_sdk_s3::operation::list_object_versions::ListObjectVersionsOutput;
use aws_sdk_s3::types::{Delete, ObjectIdentifier};
use cdkd_core::Code;
use cdkd_http::Failure;

use crate::Client;
use crate::error::{Error, Result};

impl Client {
    /// Empties the buckets of the stack, because CloudFormation does not delete a bucket with objects.
    pub(super) async fn empty_runs_and_uploads_buckets(&self, log: &dyn Fn(&str)) -> Result<()> {
        for purpose in ["runs", "uploads"] {
            log(&format!("emptying the bucket `{}`", self.bucket(purpose)));
            self.empty_bucket(&self.bucket(purpose)).await?;
        }
        Ok(())
    }

    pub(super) async fn empty_bucket(&self, bucket: &str) -> Result<()> {
        let doing = format!("empty the bucket `{bucket}`");
        // Versions are listed instead of objects, because some organizations switch on versioning for all buckets.
        let list = self.s3.list_object_versions().bucket(bucket).expected_bucket_owner(&self.account);
        loop {
            // Each round deletes what it has listed, so the next round asks for the first page again.
            let page = match list.clone().send().await {
                Ok(page) => page,
                Err(error) => match Failure::from_sdk(&error) {
                    failure if failure.code == "NoSuchBucket" => return Ok(()),
                    failure => return Err(Error::from_failure(failure, &doing)),
                },
            };
            let objects = versions_and_delete_markers(&page);
            if objects.is_empty() {
                return Ok(());
            }

            let objects = Delete::builder().set_objects(Some(objects)).quiet(true).build();
            let objects =
                objects.map_err(|error| Error::with_code(Code::InternalError, error.to_string()))?;
            let delete = self.s3.delete_objects().bucket(bucket).delete(objects);
            let deleted = delete.expected_bucket_owner(&self.account).send().await;
            let deleted = deleted.map_err(|error| Error::from_sdk(&error, &doing))?;
            if let Some(refused) = deleted.errors().first() {
                let message = format!("could not {doing}: {}", refused.message().unwrap_or_default());
                return Err(Error::new(refused.code().unwrap_or_default(), message));
            }
        }
    }
}

fn versions_and_delete_markers(page: &ListObjectVersionsOutput) -> Vec<ObjectIdentifier> {
    let versions =
        page.versions().iter().filter_map(|version| object_identifier(version.key(), version.version_id()));
    let markers = page
        .delete_markers()
        .iter()
        .filter_map(|marker| object_identifier(marker.key(), marker.version_id()));
    versions.chain(markers).collect()
}

fn object_identifier(key: Option<&str>, version_id: Option<&str>) -> Option<ObjectIdentifier> {
    ObjectIdentifier::builder().key(key?).set_version_id(version_id.map(str::to_owned)).build().ok()
}
