//! Creates the artifacts bucket, and uploads the template and the function code to it. Start with `upload_package`.

use std::fs;

use aws_sdk_s3::primitives::ByteStream;
use aws_sdk_s3::types::{BucketLocationConstraint, CreateBucketConfiguration};
use cdkd_core::Code;
use cdkd_core::assets::bucket_policy::with_tls_only;

use super::ArtifactStorage;
use crate::Client;
use crate::error::{Error, Result};
use crate::package::{DESCRIPTION, Package, unusable};
use crate::session::time_limits::for_upload;

impl Client {
    /// Uploads the files of a package, unless an earlier upload of the same package was completed.
    pub(super) async fn upload_package(
        &self,
        package: &Package,
        ArtifactStorage { bucket, prefix }: &ArtifactStorage,
        log: &dyn Fn(&str),
    ) -> Result<()> {
        self.create_bucket(bucket).await?;
        match self.require_tls(bucket).await {
            Err(error) if error.is(Code::AccessDenied) => log(&format!(
                "warning: the bucket `{bucket}` may accept requests without TLS; to enforce TLS, run this command again with the \
                 permissions `s3:GetBucketPolicy` and `s3:PutBucketPolicy`"
            )),
            required => required?,
        }

        // The description is uploaded last, so the upload is complete if it is there.
        let head = self.s3.head_object().bucket(bucket).key(format!("{prefix}{DESCRIPTION}"));
        if head.expected_bucket_owner(&self.account).send().await.is_ok() {
            return Ok(());
        }
        self.upload_package_files(package, bucket, prefix, log).await
    }

    async fn upload_package_files(
        &self,
        package: &Package,
        bucket: &str,
        prefix: &str,
        log: &dyn Fn(&str),
    ) -> Result<()> {
        let doing = format!("upload cdkd's functions and template to the bucket `{bucket}`");
        let mut last_upload: Option<(String, Vec<u8>)> = None;
        log(&format!("uploading the package to `{bucket}`"));
        for (name, path) in package.files()? {
            let content = fs::read(&path).map_err(|error| unusable(&path, &error))?;
            let key = format!("{prefix}{name}");

            // A package for tests has the same archive for all functions. S3 copies it, so that it is sent only once.
            if let Some((earlier_key, earlier_content)) = &last_upload
                && *earlier_content == content
            {
                let copy = self
                    .s3
                    .copy_object()
                    .bucket(bucket)
                    .key(&key)
                    .copy_source(format!("{bucket}/{earlier_key}"));
                copy.send().await.map_err(|error| Error::from_sdk(&error, &doing))?;
                continue;
            }

            let put = self.s3.put_object().bucket(bucket).key(&key).expected_bucket_owner(&self.account);
            let sent = put
                .body(ByteStream::from(content.clone()))
                .customize()
                .config_override(for_upload(content.len()))
                .send()
                .await;
            sent.map_err(|error| Error::from_sdk(&error, &doing))?;
            last_upload = Some((key, content));
        }
        Ok(())
    }

    /// Creates a bucket of this account, unless it exists. S3 encrypts it and closes it to the public by default.
    pub(super) async fn create_bucket(&self, bucket: &str) -> Result<()> {
        if self.s3.head_bucket().bucket(bucket).expected_bucket_owner(&self.account).send().await.is_ok() {
            return Ok(());
        }
        // A bucket in us-east-1 has no location.
        let location = if self.region.as_str() == "us-east-1" {
            None
        } else {
            let constraint = BucketLocationConstraint::from(self.region.as_str());
            Some(CreateBucketConfiguration::builder().location_constraint(constraint).build())
        };
        let created =
            self.s3.create_bucket().bucket(bucket).set_create_bucket_configuration(location).send().await;
        created.map(drop).map_err(|error| Error::from_sdk(&error, &format!("create the bucket `{bucket}`")))
    }

    /// Adds a statement that denies requests without TLS to the policy of a bucket.
    async fn require_tls(&self, bucket: &str) -> Result<()> {
        let doing = format!("set the policy of the bucket `{bucket}`");
        let existing_policy = match self.s3.get_bucket_policy().bucket(bucket).send().await {
            Err(error) if error.raw_response().is_some_and(|response| response.status().as_u16() == 404) => {
                None
            }
            existing_policy => existing_policy.map_err(|error| Error::from_sdk(&error, &doing))?.policy,
        };
        let existing_policy = existing_policy.and_then(|text| text.parse().ok()).unwrap_or_default();

        let bucket_arn = format!("arn:{}:s3:::{bucket}", self.region.partition().name);
        // `None` means that the policy needs no change.
        let Some(policy) = with_tls_only(&existing_policy, &bucket_arn) else { return Ok(()) };
        let written = self.s3.put_bucket_policy().bucket(bucket).policy(policy.to_string()).send().await;
        written.map(drop).map_err(|error| Error::from_sdk(&error, &doing))
    }
}
