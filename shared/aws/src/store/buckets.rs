//! Creates, configures, describes and deletes cdkd's own S3 buckets: for state, for assets, and for the responses of
//! custom resources. All are encrypted, private, and closed to other accounts and to requests without TLS. Only the
//! state bucket has versioning and sends its events to EventBridge.
//!
//! `docs/contributing/decisions/assets.md#assets-have-their-own-storage` says why assets are not in the state bucket.

use std::time::Duration;

use aws_sdk_s3::Client;
use aws_sdk_s3::operation::get_bucket_notification_configuration::GetBucketNotificationConfigurationOutput;
use aws_sdk_s3::types::builders::LifecycleRuleBuilder;
use aws_sdk_s3::types::{
    BucketLifecycleConfiguration, BucketLocationConstraint, BucketVersioningStatus,
    CreateBucketConfiguration, Delete, EventBridgeConfiguration, ExpirationStatus, LifecycleExpiration,
    LifecycleRule, LifecycleRuleFilter, NoncurrentVersionExpiration, NotificationConfiguration,
    ObjectIdentifier, PublicAccessBlockConfiguration, ServerSideEncryption, ServerSideEncryptionByDefault,
    ServerSideEncryptionConfiguration, ServerSideEncryptionRule, Tag, Tagging, VersioningConfiguration,
};
use aws_smithy_types::error::metadata::ProvideErrorMetadata;
use cdkd_core::assets::bucket_policy::{own_account_only, policy, statements, tls_only, with_tls_only};
use cdkd_core::assets::marker::MADE_BY;
use cdkd_core::name::Region;
use cdkd_core::{Code, Error, NextCommand, Result};
use serde_json::{Value, json};

use crate::clients::failure::{Failure, SdkResult};

use crate::{Aws, Invocation, system};

/// How many times the settings of a bucket are written again, after pauses of a second, if S3 does not find it.
const NO_SUCH_BUCKET_RETRIES: u32 = 20;
/// How long a new state bucket keeps a version that has been replaced.
const DAYS_OF_OLD_VERSIONS: i32 = 90;
/// How many of the latest replaced versions it keeps however old they are.
const KEPT_OLD_VERSIONS: i32 = 10;

/// What a bucket is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Records, locks and journals.
    State,
    /// Assets, which can be published again at any time.
    Assets,
    /// Responses of the handlers of custom resources, in a region other than that of the installation.
    Responses,
}

/// A bucket of this account, which may not exist.
pub struct Bucket<'a> {
    s3: Client,
    name: &'a str,
    account: &'a str,
    region: Region,
    purpose: Purpose,
    /// The ARN of the key with which it encrypts new objects, if that is not the key of S3.
    kms_key: Option<&'a str>,
}

/// What [`Bucket::ensure`] did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ensured {
    pub created: bool,
    /// Whether settings of an existing bucket were written, because some were missing or because of `force`.
    pub configured: bool,
}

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

impl<'a> Bucket<'a> {
    /// Returns the state bucket of this installation. If it does not exist yet, [`Self::ensure`] creates it
    /// in this region.
    pub async fn for_state(invocation: &'a Invocation) -> Result<Self> {
        let settings = &invocation.settings;
        Ok(Self {
            s3: invocation.aws.store.client(&settings.state_bucket).await?,
            name: &settings.state_bucket,
            account: settings.account.as_str(),
            region: settings.region.clone(),
            purpose: Purpose::State,
            kms_key: settings.state_key.as_deref(),
        })
    }

    /// Returns the bucket for the assets of a region.
    pub(crate) fn for_assets(aws: &Aws, account: &'a str, name: &'a str, region: &Region) -> Self {
        Self {
            s3: aws.store.client_in(region),
            name,
            account,
            region: region.clone(),
            purpose: Purpose::Assets,
            kms_key: None,
        }
    }

    /// Returns a bucket with the name of [`crate::settings::Settings::responses_bucket`].
    pub fn for_responses(invocation: &'a Invocation, name: &'a str, region: &Region) -> Self {
        let bucket = Self::for_assets(&invocation.aws, invocation.settings.account.as_str(), name, region);
        Self { purpose: Purpose::Responses, ..bucket }
    }

    fn description_for_errors(&self) -> String {
        match self.purpose {
            Purpose::State => format!("the state bucket `{}`", self.name),
            Purpose::Assets => format!("the asset bucket `{}`", self.name),
            Purpose::Responses => format!("the bucket for responses of custom resources `{}`", self.name),
        }
    }

    fn error_for(&self, failure: Failure, doing: &str) -> Error {
        failure.into_error(&format!("{doing} {}", self.description_for_errors())).detail("bucket", self.name)
    }

    /// Returns the response to a request, or an error that names the bucket.
    fn or_bucket_error<T>(
        &self,
        response: SdkResult<T, impl ProvideErrorMetadata>,
        doing: &str,
    ) -> Result<T> {
        response.map_err(|error| self.error_for(Failure::from_sdk(&error), doing))
    }

    /// Returns the response to a read of a setting, or `None` if S3 says with the code `absent_code` that it is not set.
    fn none_if_absent<T>(
        &self,
        response: SdkResult<T, impl ProvideErrorMetadata>,
        absent_code: &str,
        doing: &str,
    ) -> Result<Option<T>> {
        match response {
            Err(error) if Failure::from_sdk(&error).code == absent_code => Ok(None),
            response => self.or_bucket_error(response, doing).map(Some),
        }
    }

    /// Creates the bucket. An existing bucket gets the settings that it lacks, because another run may have
    /// died right after it had created the bucket. Settings that have another value stay, unless `force` is
    /// given.
    ///
    /// Fails with `BucketUnavailable` if another account owns the name. Such a bucket is never used.
    pub async fn ensure(&self, force: bool) -> Result<Ensured> {
        let created = !self.exists().await? && self.create().await?;
        let mut tries = 0;
        loop {
            match self.configure(created, force).await {
                Ok(has_written) => return Ok(Ensured { created, configured: has_written && !created }),
                // S3 may not know a new bucket everywhere yet (terraform-provider-aws issue 12907).
                Err(error) if is_no_such_bucket(&error) && tries < NO_SUCH_BUCKET_RETRIES => {
                    tries += 1;
                    system::sleep(Duration::from_secs(1)).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Writes the settings that the bucket lacks, or all settings with `force`. Returns whether it has written any
    /// `Setting`. The tag, the lifecycle rules and EventBridge do not count for that.
    async fn configure(&self, is_new: bool, force: bool) -> Result<bool> {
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

    /// Lets S3 delete every object after a day.
    async fn expire_after_a_day(&self) -> Result<()> {
        let after_a_day = LifecycleExpiration::builder().days(1).build();

        self.set_lifecycle(LifecycleRule::builder().id("answers").expiration(after_a_day)).await
    }

    /// Lets S3 delete old versions, unless the bucket has rules of its own. Each deploy adds versions of its records.
    async fn expire_old_versions(&self) -> Result<()> {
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

    /// Whether the bucket exists.
    ///
    /// Fails with `BucketUnavailable` if the bucket belongs to another account or is in another region.
    pub async fn exists(&self) -> Result<bool> {
        let request = self.s3.head_bucket().bucket(self.name).expected_bucket_owner(self.account);
        let Err(error) = request.send().await else { return Ok(true) };
        let failure = Failure::from_sdk(&error);
        match failure.status {
            Some(404) => Ok(false),
            // S3 gives the same answer for a bucket of this account if the role may not list it.
            Some(403) => Err(self.owned_by_other_account()),
            // A bucket with this name exists in another region.
            Some(301) => Err(self.in_other_region()),
            _ => Err(self.error_for(failure, "look for")),
        }
    }

    /// Whether the bucket exists, and belongs to this account and region.
    pub async fn is_own(&self) -> Result<bool> {
        match self.exists().await {
            Err(error) if error.code() == Code::BucketUnavailable => Ok(false),
            exists => exists,
        }
    }

    /// Creates the bucket. Returns `false` if this account already has it.
    async fn create(&self) -> Result<bool> {
        let mut request = self.s3.create_bucket().bucket(self.name);
        // us-east-1 is the only region that S3 does not accept as a location constraint.
        if self.region.as_str() != "us-east-1" {
            let constraint = BucketLocationConstraint::from(self.region.as_str());
            request = request.create_bucket_configuration(
                CreateBucketConfiguration::builder().location_constraint(constraint).build(),
            );
        }
        let Err(error) = request.send().await else { return Ok(true) };
        match Failure::from_sdk(&error) {
            failure if failure.code == "BucketAlreadyOwnedByYou" => Ok(false),
            failure if failure.code == "BucketAlreadyExists" => Err(self.owned_by_other_account()),
            failure => Err(self.error_for(failure, "create")),
        }
    }

    /// Tags the bucket as created by cdkd. cdkd deletes or cleans only asset buckets that it has created, and if the
    /// user has chosen the name, only this tag says so.
    async fn tag_as_own(&self) -> Result<()> {
        let build_error = |error| {
            Error::new(
                Code::InternalError,
                format!("cdkd could not build the tag for its asset bucket: {error}"),
            )
        };
        let (key, value) = MADE_BY;
        let tag = Tag::builder().key(key).value(value).build().map_err(build_error)?;
        let tagging = Tagging::builder().tag_set(tag).build().map_err(build_error)?;
        let request = self.s3.put_bucket_tagging().bucket(self.name).expected_bucket_owner(self.account);
        self.or_bucket_error(request.tagging(tagging).send().await, "tag").map(drop)
    }

    /// Whether this asset bucket has the tag that says that cdkd has created it.
    pub(crate) async fn is_tagged(&self) -> Result<bool> {
        let request = self.s3.get_bucket_tagging().bucket(self.name).expected_bucket_owner(self.account);
        match request.send().await.map_err(|error| Failure::from_sdk(&error)) {
            Ok(tagging) => Ok(tagging.tag_set.iter().any(|tag| (tag.key(), tag.value()) == MADE_BY)),
            Err(failure) if failure.status == Some(404) => Ok(false),
            Err(failure) => Err(self.error_for(failure, "read the tags of")),
        }
    }

    fn owned_by_other_account(&self) -> Error {
        let hint = match self.purpose {
            Purpose::State => {
                "install cdkd with another name for the state bucket (parameter `StateBucket`)".to_owned()
            }
            Purpose::Responses => {
                "nothing has to be done: custom resources in this region respond to a bucket in the region of the installation instead"
                    .to_owned()
            }
            Purpose::Assets => format!(
                "choose another name with `--asset-bucket`. If the region already has asset storage, \
                 first delete that storage with {}. If the bucket is yours after all, allow cdkd \
                 `s3:ListBucket` on it",
                NextCommand::destroy_bootstrap(self.region.as_str())
            ),
        };
        Error::new(
            Code::BucketUnavailable,
            format!("{} belongs to another account", self.description_for_errors()),
        )
        .hint(hint)
        .detail("bucket", self.name)
    }

    fn in_other_region(&self) -> Error {
        Error::new(
            Code::BucketUnavailable,
            format!("{} is in another region than {}", self.description_for_errors(), self.region),
        )
        .hint("choose another name for the bucket; Lambda needs its code in a bucket of the same region")
        .detail("bucket", self.name)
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

    fn arn(&self) -> String {
        format!("arn:{}:s3:::{}", self.region.partition().name, self.name)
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

    async fn notifications(&self) -> Result<GetBucketNotificationConfigurationOutput> {
        let request = self.s3.get_bucket_notification_configuration().bucket(self.name);
        let response = request.expected_bucket_owner(self.account).send().await;
        self.or_bucket_error(response, "read the notifications of")
    }

    /// Reads the settings of the bucket. Those that are not set are `None`.
    async fn read_settings(&self) -> Result<CurrentSettings> {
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

    /// Deletes the bucket, which has to be empty. It is no error if it does not exist.
    pub async fn delete(&self) -> Result<()> {
        let request = self.s3.delete_bucket().bucket(self.name).expected_bucket_owner(self.account);
        match request.send().await.map_err(|error| Failure::from_sdk(&error)) {
            Err(failure) if failure.status != Some(404) => Err(self.error_for(failure, "delete")),
            _ => Ok(()),
        }
    }
}

/// The settings of an existing bucket.
#[derive(Debug, Default)]
struct CurrentSettings {
    /// `Enabled` or `Suspended`, or `None` if versioning has never been enabled.
    versioning: Option<String>,
    /// The algorithm of the default encryption, such as `AES256` or `aws:kms`.
    algorithm: Option<String>,
    kms_key: Option<String>,
    bucket_key: bool,
    /// `None` if the bucket has no public access block.
    blocks_all_public_access: Option<bool>,
    policy: Option<Value>,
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

fn is_no_such_bucket(error: &Error) -> bool {
    error.details().get("awsCode") == Some(&json!("NoSuchBucket"))
}

fn object_identifier(key: Option<String>, version_id: Option<String>) -> Option<ObjectIdentifier> {
    ObjectIdentifier::builder().key(key?).set_version_id(version_id).build().ok()
}
