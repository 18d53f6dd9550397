//! Empties and deletes a bucket. Start at [`Bucket::delete_all_objects`].

use aws_sdk_s3::types::{Delete, ObjectIdentifier};
use cdkd_core::{Code, Error, Result};

use super::Bucket;
use crate::clients::failure::Failure;

impl Bucket<'_> {
    /// Deletes all versions of all objects for as long as `should_continue` returns true. Returns whether the bucket is
    /// empty.
    pub async fn delete_all_objects(&self, should_continue: impl Fn() -> bool) -> Result<bool> {
        while should_continue() {
            let versions = self.first_page_of_versions().await?;
            if versions.is_empty() {
                return Ok(true);
            }
            self.delete_versions(versions).await?;
        }
        Ok(false)
    }

    /// Lists up to 1,000 versions of objects and delete markers.
    async fn first_page_of_versions(&self) -> Result<Vec<ObjectIdentifier>> {
        let request = self.s3.list_object_versions().bucket(self.name).expected_bucket_owner(self.account);
        let page = self.or_bucket_error(request.send().await, "list the objects of")?;

        let mut versions = Vec::new();
        for version in page.versions.unwrap_or_default() {
            versions.extend(object_identifier(version.key, version.version_id));
        }
        for marker in page.delete_markers.unwrap_or_default() {
            versions.extend(object_identifier(marker.key, marker.version_id));
        }
        Ok(versions)
    }

    async fn delete_versions(&self, versions: Vec<ObjectIdentifier>) -> Result<()> {
        let delete = Delete::builder().set_objects(Some(versions)).quiet(true).build();
        let delete = delete.map_err(|error| {
            Error::new(
                Code::InternalError,
                format!("cdkd could not build the request that empties one of its buckets: {error}"),
            )
        })?;
        let request = self.s3.delete_objects().bucket(self.name).expected_bucket_owner(self.account);
        let response = self.or_bucket_error(request.delete(delete).send().await, "empty")?;

        // The request succeeds even if S3 refuses to delete some of the versions.
        let Some(error) = response.errors.unwrap_or_default().into_iter().next() else { return Ok(()) };
        let key = error.key.unwrap_or_default();
        let reason = error.message.unwrap_or_default();
        let message = format!("`{key}` of {} could not be deleted: {reason}", self.description_for_errors());
        let hint = "remove what protects the object, such as a bucket policy or an object lock, and run the command again";
        Err(Error::new(Code::ProvisioningFailed, message)
            .hint(hint)
            .detail("bucket", self.name)
            .detail("awsCode", error.code.unwrap_or_default()))
    }

    /// Deletes the bucket unless it has objects. Returns true if it was deleted or did not exist.
    pub async fn delete_if_empty(&self) -> Result<bool> {
        let request = self.s3.delete_bucket().bucket(self.name).expected_bucket_owner(self.account);
        let Err(error) = request.send().await else { return Ok(true) };
        let failure = Failure::from_sdk(&error);
        if failure.status == Some(404) {
            return Ok(true);
        }

        // Another try helps only if there are objects to delete. Otherwise the error is returned, so that the caller does not
        // try for ever.
        if failure.code == "BucketNotEmpty" && !self.first_page_of_versions().await?.is_empty() {
            return Ok(false);
        }
        Err(self.error_for(failure, "delete"))
    }
}

fn object_identifier(key: Option<String>, version_id: Option<String>) -> Option<ObjectIdentifier> {
    ObjectIdentifier::builder().key(key?).set_version_id(version_id).build().ok()
}
