//! Reads the settings that a bucket has. Start at `read_settings`, or at [`Bucket::describe`], which reports them.

use aws_sdk_s3::operation::get_bucket_notification_configuration::GetBucketNotificationConfigurationOutput;
use aws_sdk_s3::types::{BucketLocationConstraint, PublicAccessBlockConfiguration, ServerSideEncryptionRule};
use cdkd_core::Result;
use cdkd_core::assets::bucket_policy::{own_account_only, statements};
use serde_json::{Value, json};

use super::Bucket;
use crate::clients::failure::Failure;

/// The settings of an existing bucket.
#[derive(Debug, Default)]
pub(super) struct CurrentSettings {
    /// `Enabled` or `Suspended`, or `None` if versioning has never been enabled.
    pub(super) versioning: Option<String>,
    /// The algorithm of the default encryption, such as `AES256` or `aws:kms`.
    pub(super) algorithm: Option<String>,
    pub(super) kms_key: Option<String>,
    bucket_key: bool,
    /// `None` if the bucket has no public access block.
    pub(super) blocks_all_public_access: Option<bool>,
    pub(super) policy: Option<Value>,
}

impl Bucket<'_> {
    pub(super) async fn notifications(&self) -> Result<GetBucketNotificationConfigurationOutput> {
        let request = self.s3.get_bucket_notification_configuration().bucket(self.name);
        let response = request.expected_bucket_owner(self.account).send().await;
        self.or_bucket_error(response, "read the notifications of")
    }

    /// Reads the settings of the bucket. Those that are not set are `None`.
    pub(super) async fn read_settings(&self) -> Result<CurrentSettings> {
        let mut current =
            CurrentSettings { versioning: self.read_versioning().await?, ..CurrentSettings::default() };

        if let Some(rule) = self.read_encryption_rule().await? {
            current.bucket_key = rule.bucket_key_enabled.unwrap_or(false);
            if let Some(default) = rule.apply_server_side_encryption_by_default {
                current.algorithm = Some(default.sse_algorithm.as_str().to_owned());
                current.kms_key = default.kms_master_key_id;
            }
        }

        let public_access_block = self.read_public_access_block().await?;
        current.blocks_all_public_access = public_access_block.as_ref().map(blocks_all_public_access);
        current.policy = self.read_policy().await?;
        Ok(current)
    }

    async fn read_versioning(&self) -> Result<Option<String>> {
        let request = self.s3.get_bucket_versioning().bucket(self.name).expected_bucket_owner(self.account);
        let response = self.or_bucket_error(request.send().await, "read the versioning of")?;
        Ok(response.status.map(|status| status.as_str().to_owned()))
    }

    async fn read_encryption_rule(&self) -> Result<Option<ServerSideEncryptionRule>> {
        let request = self.s3.get_bucket_encryption().bucket(self.name).expected_bucket_owner(self.account);
        let absent_code = "ServerSideEncryptionConfigurationNotFoundError";
        let response = self.none_if_absent(request.send().await, absent_code, "read the encryption of")?;
        let configuration = response.and_then(|response| response.server_side_encryption_configuration);
        Ok(configuration.and_then(|configuration| configuration.rules.into_iter().next()))
    }

    async fn read_public_access_block(&self) -> Result<Option<PublicAccessBlockConfiguration>> {
        let request = self.s3.get_public_access_block().bucket(self.name).expected_bucket_owner(self.account);
        let absent_code = "NoSuchPublicAccessBlockConfiguration";
        let response =
            self.none_if_absent(request.send().await, absent_code, "read the public access block of")?;
        Ok(response.and_then(|response| response.public_access_block_configuration))
    }

    async fn read_policy(&self) -> Result<Option<Value>> {
        let request = self.s3.get_bucket_policy().bucket(self.name).expected_bucket_owner(self.account);
        let response =
            self.none_if_absent(request.send().await, "NoSuchBucketPolicy", "read the policy of")?;
        let Some(text) = response.and_then(|response| response.policy) else { return Ok(None) };

        let doing = format!("read the policy of the bucket `{}`", self.name);
        let policy = text.parse::<Value>().map_err(|_| Failure::unreadable().into_error(&doing))?;
        Ok(Some(policy))
    }

    /// Returns what S3 says about the bucket: its region, versioning, encryption, public access, policy and
    /// EventBridge. Returns `None` if the bucket does not exist.
    pub async fn describe(&self) -> Result<Option<Value>> {
        if !self.exists().await? {
            return Ok(None);
        }
        let request = self.s3.get_bucket_location().bucket(self.name).expected_bucket_owner(self.account);
        let location = self.or_bucket_error(request.send().await, "read the region of")?;
        let events = self.notifications().await?;
        let current = self.read_settings().await?;

        let region = match location.location_constraint.as_ref().map(BucketLocationConstraint::as_str) {
            None | Some("") => "us-east-1",
            Some(region) => region,
        };
        let own_account_statement = own_account_only(&self.arn(), self.account);
        let denies_other_accounts =
            current.policy.is_some_and(|policy| statements(&policy).contains(&own_account_statement));
        Ok(Some(json!({
            "region": region,
            "versioning": current.versioning,
            "encryption": current.algorithm,
            "bucketKey": current.bucket_key,
            "publicAccessBlocked": current.blocks_all_public_access.unwrap_or(false),
            "deniesOtherAccounts": denies_other_accounts,
            "eventBridge": events.event_bridge_configuration.is_some(),
        })))
    }
}

fn blocks_all_public_access(block: &PublicAccessBlockConfiguration) -> bool {
    let flags = [
        block.block_public_acls,
        block.block_public_policy,
        block.ignore_public_acls,
        block.restrict_public_buckets,
    ];
    flags == [Some(true); 4]
}
