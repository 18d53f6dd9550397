//! Decides which settings a bucket lacks, and writes them. Start at `configure`.

use aws_sdk_s3::types::{
    BucketVersioningStatus, EventBridgeConfiguration, NotificationConfiguration,
    PublicAccessBlockConfiguration, ServerSideEncryption, ServerSideEncryptionByDefault,
    ServerSideEncryptionConfiguration, ServerSideEncryptionRule, VersioningConfiguration,
};
use cdkd_core::assets::bucket_policy::{own_account_only, policy, tls_only, with_tls_only};
use cdkd_core::{Code, Error, Result};
use serde_json::Value;

use super::current_settings::CurrentSettings;
use super::{Bucket, Purpose};

/// A setting that a bucket may lack.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Setting {
    /// The block of all public access.
    PublicAccessBlock,
    Versioning,
    Encryption,
    /// The whole bucket policy to write, which replaces any existing one.
    Policy(Value),
}

impl Bucket<'_> {
    /// Writes the settings that the bucket lacks, or all settings with `force`. Returns whether it has written any
    /// `Setting`. The tag, the lifecycle rules and EventBridge do not count for that.
    pub(super) async fn configure(&self, is_new: bool, force: bool) -> Result<bool> {
        if is_new && self.purpose == Purpose::Assets {
            self.tag_as_own().await?;
        }

        // The settings are read even for a new bucket. S3 gives it some by itself, and service control policies often deny writing those.
        let to_write = if force { self.wanted_settings() } else { self.missing_settings().await? };

        // `missing_settings` does not read the lifecycle rule. So the rule is written before the settings, and a later
        // run that finds no setting missing can assume that the rule exists.
        if self.purpose == Purpose::Responses && !to_write.is_empty() {
            self.expire_after_a_day().await?;
        }

        // cdkd lets old versions expire only if it is the first to enable versioning. With `force`, the settings were
        // not read, so that is certain only for a new bucket.
        let enables_versioning = to_write.contains(&Setting::Versioning);
        let may_have_had_versioning = force && !is_new;
        if enables_versioning && !may_have_had_versioning {
            self.expire_old_versions().await?;
        }

        for setting in &to_write {
            match setting {
                Setting::PublicAccessBlock => self.block_access().await?,
                Setting::Versioning => self.enable_versioning().await?,
                Setting::Encryption => self.enable_encryption().await?,
                Setting::Policy(policy) => self.set_policy(policy).await?,
            }
        }
        if self.purpose == Purpose::State {
            self.enable_event_bridge().await?;
        }
        Ok(!to_write.is_empty())
    }

    fn wanted_settings(&self) -> Vec<Setting> {
        let mut settings =
            vec![Setting::PublicAccessBlock, Setting::Encryption, Setting::Policy(self.wanted_policy())];
        if self.purpose == Purpose::State {
            settings.push(Setting::Versioning);
        }
        settings
    }

    /// Returns the settings to write: those that are not set, and the existing policy if it still has to require
    /// TLS.
    async fn missing_settings(&self) -> Result<Vec<Setting>> {
        let current = self.read_settings().await?;
        let mut missing = self.wanted_settings();
        // A setting that somebody has given another value is not missing, such as suspended versioning or a partial
        // public access block. The exception is encryption without the KMS key that the installation names.
        missing.retain(|setting| match setting {
            Setting::PublicAccessBlock => current.blocks_all_public_access.is_none(),
            Setting::Versioning => current.versioning.is_none(),
            Setting::Encryption => current.algorithm.is_none() || self.lacks_wanted_kms_key(&current),
            Setting::Policy(_) => current.policy.is_none(),
        });

        if let Some(existing_policy) = &current.policy
            && let Some(policy_with_tls) = with_tls_only(existing_policy, &self.arn())
        {
            missing.push(Setting::Policy(policy_with_tls));
        }
        Ok(missing)
    }

    /// Whether the installation names a KMS key with which the bucket does not encrypt yet.
    fn lacks_wanted_kms_key(&self, current: &CurrentSettings) -> bool {
        self.kms_key.is_some() && self.kms_key != current.kms_key.as_deref()
    }

    async fn block_access(&self) -> Result<()> {
        let block = PublicAccessBlockConfiguration::builder()
            .block_public_acls(true)
            .block_public_policy(true)
            .ignore_public_acls(true)
            .restrict_public_buckets(true)
            .build();
        let request = self.s3.put_public_access_block().bucket(self.name).expected_bucket_owner(self.account);
        let response = request.public_access_block_configuration(block).send().await;
        self.or_bucket_error(response, "block public access to").map(drop)
    }

    async fn enable_versioning(&self) -> Result<()> {
        let enabled = VersioningConfiguration::builder().status(BucketVersioningStatus::Enabled).build();
        let request = self.s3.put_bucket_versioning().bucket(self.name).expected_bucket_owner(self.account);
        let response = request.versioning_configuration(enabled).send().await;
        self.or_bucket_error(response, "enable versioning for").map(drop)
    }

    async fn set_policy(&self, policy: &Value) -> Result<()> {
        let request = self.s3.put_bucket_policy().bucket(self.name).expected_bucket_owner(self.account);
        let response = request.policy(policy.to_string()).send().await;
        self.or_bucket_error(response, "set the policy of").map(drop)
    }

    async fn enable_encryption(&self) -> Result<()> {
        let build_error = |error| {
            Error::new(
                Code::InternalError,
                format!("cdkd could not build the encryption setting for one of its buckets: {error}"),
            )
        };
        let algorithm =
            if self.kms_key.is_some() { ServerSideEncryption::AwsKms } else { ServerSideEncryption::Aes256 };
        let default = ServerSideEncryptionByDefault::builder()
            .sse_algorithm(algorithm)
            .set_kms_master_key_id(self.kms_key.map(str::to_owned))
            .build()
            .map_err(build_error)?;
        let rule = ServerSideEncryptionRule::builder()
            .apply_server_side_encryption_by_default(default)
            .bucket_key_enabled(true)
            .build();
        let configuration =
            ServerSideEncryptionConfiguration::builder().rules(rule).build().map_err(build_error)?;
        let request = self.s3.put_bucket_encryption().bucket(self.name).expected_bucket_owner(self.account);
        let response = request.server_side_encryption_configuration(configuration).send().await;
        self.or_bucket_error(response, "encrypt").map(drop)
    }

    fn wanted_policy(&self) -> Value {
        policy(&[own_account_only(&self.arn(), self.account), tls_only(&self.arn())])
    }

    /// Switches EventBridge on and leaves other notifications as they are.
    async fn enable_event_bridge(&self) -> Result<()> {
        let notifications = self.notifications().await?;
        if notifications.event_bridge_configuration.is_some() {
            return Ok(());
        }
        let configuration = NotificationConfiguration::builder()
            .set_topic_configurations(notifications.topic_configurations)
            .set_queue_configurations(notifications.queue_configurations)
            .set_lambda_function_configurations(notifications.lambda_function_configurations)
            .event_bridge_configuration(EventBridgeConfiguration::builder().build())
            .build();
        let request =
            self.s3.put_bucket_notification_configuration().notification_configuration(configuration);
        let response = request.bucket(self.name).expected_bucket_owner(self.account).send().await;
        self.or_bucket_error(response, "enable EventBridge notifications for").map(drop)
    }
}
