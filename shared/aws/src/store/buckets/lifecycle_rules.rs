//! Writes the lifecycle rules by which S3 deletes the responses of custom resources and old versions of the state. Start at
//! `expire_after_a_day` and `expire_old_versions`.

use aws_sdk_s3::types::builders::LifecycleRuleBuilder;
use aws_sdk_s3::types::{
    BucketLifecycleConfiguration, ExpirationStatus, LifecycleExpiration, LifecycleRule, LifecycleRuleFilter,
    NoncurrentVersionExpiration,
};
use cdkd_core::{Code, Error, Result};

use super::Bucket;

/// How long a new state bucket keeps a version that has been replaced.
const DAYS_OF_OLD_VERSIONS: i32 = 90;
/// How many of the latest replaced versions it keeps however old they are.
const KEPT_OLD_VERSIONS: i32 = 10;

impl Bucket<'_> {
    /// Lets S3 delete every object after a day.
    pub(super) async fn expire_after_a_day(&self) -> Result<()> {
        let after_a_day = LifecycleExpiration::builder().days(1).build();

        self.set_lifecycle(LifecycleRule::builder().id("answers").expiration(after_a_day)).await
    }

    /// Lets S3 delete old versions, unless the bucket has rules of its own. Each deploy adds versions of its records.
    pub(super) async fn expire_old_versions(&self) -> Result<()> {
        let old_versions = NoncurrentVersionExpiration::builder()
            .noncurrent_days(DAYS_OF_OLD_VERSIONS)
            .newer_noncurrent_versions(KEPT_OLD_VERSIONS)
            .build();
        let rule = LifecycleRule::builder().id("old-versions").noncurrent_version_expiration(old_versions);

        match self.set_lifecycle_if_absent(rule).await {
            // The bucket works without the rule, so a service control policy must not keep it from being set up.
            Err(error) if error.code() == Code::AccessDenied => {
                tracing::warn!(
                    error = error.message(),
                    "cdkd may not set a lifecycle rule on the state bucket, so old versions of the \
                     state never expire, and keep using storage; deploys are not affected, and no \
                     action is needed"
                );
                Ok(())
            }
            result => result,
        }
    }

    /// Sets a lifecycle rule, unless the bucket already has one.
    async fn set_lifecycle_if_absent(&self, rule: LifecycleRuleBuilder) -> Result<()> {
        let request = self.s3.get_bucket_lifecycle_configuration().bucket(self.name);
        let response = request.expected_bucket_owner(self.account).send().await;
        let absent_code = "NoSuchLifecycleConfiguration";
        if self.none_if_absent(response, absent_code, "read the lifecycle rules of")?.is_some() {
            return Ok(());
        }
        self.set_lifecycle(rule).await
    }

    /// Makes this the only lifecycle rule of the bucket, for all objects.
    async fn set_lifecycle(&self, rule: LifecycleRuleBuilder) -> Result<()> {
        let build_error = |error| {
            Error::new(
                Code::InternalError,
                format!("cdkd could not build the lifecycle rule for one of its buckets: {error}"),
            )
        };
        let rule =
            rule.status(ExpirationStatus::Enabled).filter(LifecycleRuleFilter::builder().prefix("").build());
        let rules = BucketLifecycleConfiguration::builder().rules(rule.build().map_err(build_error)?);

        let request = self.s3.put_bucket_lifecycle_configuration().bucket(self.name);
        let request = request.lifecycle_configuration(rules.build().map_err(build_error)?);
        let response = request.expected_bucket_owner(self.account).send().await;
        self.or_bucket_error(response, "set the lifecycle rules of").map(drop)
    }
}
