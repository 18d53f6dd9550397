//! Installs, upgrades and removes cdkd in an account, for `cdkdctl install` and `cdkdctl uninstall`.
//!
//! An installation is the CloudFormation stack `cdkd`. Its template and function code, the [`Package`], are uploaded to
//! an artifacts bucket first. These are the same calls that `docs/reference/installation.md` describes for installing
//! by hand.
//!
//! `Client::install` only deploys that stack. The command, in `command/set_up/installation.rs`, then calls
//! `finish_installation`, which creates the state bucket. That also creates asset storage if the command has called
//! `ask_for_asset_storage` before, as it does for a first installation.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use aws_sdk_cloudformation::types::{Stack, StackEvent};
use aws_sdk_s3::operation::list_object_versions::ListObjectVersionsOutput;
use aws_sdk_s3::primitives::ByteStream;
use aws_sdk_s3::types::{BucketLocationConstraint, CreateBucketConfiguration, Delete, ObjectIdentifier};
use cdkd_core::Code;
use cdkd_core::assets::bucket_policy::with_tls_only;
use cdkd_core::name::Region;
use cdkd_core::protocol::stack_events::StackOperation;
use cdkd_core::protocol::stack_status::is_busy;
use cdkd_core::text::several;
use cdkd_http::Failure;
use cdkd_http::stacks::{OnFailure, StackDriver, StackMessage, StackSettings, TemplateSource, UpdateOptions};
use cdkd_http::validation::FailedOperation;
use serde_json::{Value, json};

use crate::Client;
use crate::error::{Error, Result};
use crate::package::{DESCRIPTION, Package, parameter_defaults, unusable};
use crate::session::time_limits::for_upload;
use crate::stack_events::failure_reasons;

/// The name of the CloudFormation stack that contains cdkd.
const CDKD_STACK_NAME: &str = "cdkd";
/// The key of a marker in the artifacts bucket, which says that a first installation has not created its asset storage yet.
const ASSETS_PENDING_KEY: &str = "assets-pending";
/// The template parameter that decides whether bucket settings are written explicitly even though they are S3's defaults.
const BUCKET_DEFAULTS_PARAMETER: &str = "WriteBucketDefaults";

/// The time between the first two polls of the stack. Later polls are rarer.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(100);
const LONGEST_POLL_INTERVAL: Duration = Duration::from_secs(3);

/// The S3 location to which the files of a package are uploaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArtifactStorage {
    pub bucket: String,
    /// The prefix of the keys, with a slash at its end.
    pub prefix: String,
}

/// An installed cdkd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Installation {
    /// The status of the stack, such as `CREATE_COMPLETE`.
    pub status: String,
    pub parameters: BTreeMap<String, String>,
    pub outputs: BTreeMap<String, String>,
    stack_id: String,
    role: Option<String>,
    tags: BTreeMap<String, String>,
}

/// How to install cdkd. What an upgrade leaves out stays as it is.
#[derive(Clone, Debug, Default)]
pub struct InstallOptions {
    /// The parameters of the template.
    pub parameters: BTreeMap<String, String>,
    /// The ARN of the role with which CloudFormation creates the resources of cdkd.
    pub role: Option<String>,
    /// The tags of the stack, which CloudFormation gives to its resources.
    pub tags: BTreeMap<String, String>,
}

impl InstallOptions {
    /// Fills in the parameters, tags and role of the earlier installation. Parameters that the new template lacks are dropped.
    fn inherit(&mut self, earlier: &Installation, package: &Package) {
        for (name, value) in earlier.parameters.iter().filter(|(name, _)| package.has_parameter(name)) {
            self.parameters.entry(name.clone()).or_insert_with(|| value.clone());
        }
        for (key, value) in &earlier.tags {
            self.tags.entry(key.clone()).or_insert_with(|| value.clone());
        }
        if self.role.is_none() {
            self.role.clone_from(&earlier.role);
        }
    }

    /// Whether an installation already has these settings. The parameter `ArtifactPrefix` contains the fingerprint of
    /// the package, so equal parameters also mean equal code.
    fn are_applied_to(&self, installation: &Installation) -> bool {
        self.parameters == installation.parameters
            && self.role == installation.role
            && self.tags == installation.tags
    }
}

impl Installation {
    fn from_stack(stack: &Stack) -> Self {
        let parameters = stack.parameters().iter();
        let parameters = parameters.filter_map(|parameter| {
            Some((parameter.parameter_key.clone()?, parameter.parameter_value.clone()?))
        });
        let outputs = stack.outputs().iter();
        let outputs =
            outputs.filter_map(|output| Some((output.output_key.clone()?, output.output_value.clone()?)));
        Self {
            status: stack.stack_status().map_or("", |status| status.as_str()).to_owned(),
            parameters: parameters.collect(),
            outputs: outputs.collect(),
            stack_id: stack.stack_id().unwrap_or(CDKD_STACK_NAME).to_owned(),
            role: stack.role_arn.clone(),
            tags: stack.tags().iter().filter_map(|tag| tag.key.clone().zip(tag.value.clone())).collect(),
        }
    }

    /// Whether the stack is idle, and has all of its resources. This is also true after an upgrade that has failed and
    /// was rolled back.
    pub fn is_complete(&self) -> bool {
        ["CREATE_COMPLETE", "UPDATE_COMPLETE", "UPDATE_ROLLBACK_COMPLETE"].contains(&self.status.as_str())
    }

    fn is_in_progress(&self) -> bool {
        // `REVIEW_IN_PROGRESS` is not busy: such a stack only has a change set that nobody has executed.
        is_busy(&self.status)
    }

    fn is_deleted(&self) -> bool {
        self.status == "DELETE_COMPLETE"
    }

    fn has_last_operation_succeeded(&self) -> bool {
        ["CREATE_COMPLETE", "UPDATE_COMPLETE"].contains(&self.status.as_str())
    }

    /// Whether CloudFormation has never created all of the stack, or has failed to delete it. An interrupted `install`
    /// or `uninstall` can leave such a stack. CloudFormation cannot update it.
    pub fn is_fragment(&self) -> bool {
        ["CREATE_FAILED", "DELETE_FAILED", "REVIEW_IN_PROGRESS", "ROLLBACK_COMPLETE", "ROLLBACK_FAILED"]
            .contains(&self.status.as_str())
    }
}

impl Client {
    /// Returns the installation in this account and region, or `None` if there is none.
    ///
    /// # Errors
    /// Fails if CloudFormation refuses to describe it.
    pub async fn installation(&self) -> Result<Option<Installation>> {
        self.describe_stack(CDKD_STACK_NAME).await
    }

    /// Describes the stack by its name or its id. A deleted stack is returned only for its id.
    async fn describe_stack(&self, stack: &str) -> Result<Option<Installation>> {
        match self.cloudformation().describe_stacks().stack_name(stack).send().await {
            Ok(found) => {
                let found = found.stacks().first().map(Installation::from_stack);
                let is_asked_by_id = stack != CDKD_STACK_NAME;
                Ok(found.filter(|found| is_asked_by_id || !found.is_deleted()))
            }
            Err(error) => match Failure::from_sdk(&error) {
                // This is how CloudFormation says that the stack does not exist.
                failure if failure.code == "ValidationError" => Ok(None),
                failure => Err(Error::from_failure(failure, "describe the CloudFormation stack `cdkd`")),
            },
        }
    }

    /// Returns the parameters that a user has set: those that differ from their default, and that `install` does not
    /// set by itself. If the template with the defaults cannot be read, every default counts as empty.
    pub async fn chosen_parameters(&self, installation: &Installation) -> BTreeMap<String, String> {
        const SET_BY_INSTALL: [&str; 4] =
            ["ArtifactBucket", "ArtifactPrefix", "Architecture", BUCKET_DEFAULTS_PARAMETER];

        let template = self.cloudformation().get_template().stack_name(CDKD_STACK_NAME).send().await;
        let template = template.ok().and_then(|found| found.template_body).unwrap_or_default();
        let defaults = parameter_defaults(&template);

        let mut chosen = installation.parameters.clone();
        chosen.retain(|name, value| {
            let default = defaults.get(name.as_str()).copied().unwrap_or_default();
            value != default && !SET_BY_INSTALL.contains(&name.as_str())
        });
        chosen
    }

    fn cloudformation(&self) -> aws_sdk_cloudformation::Client {
        aws_sdk_cloudformation::Client::new(&self.config)
    }

    /// Returns the S3 location to which [`Client::install`] uploads a package.
    pub fn artifact_storage(&self, package: &Package) -> ArtifactStorage {
        ArtifactStorage {
            bucket: self.bucket("artifacts"),
            prefix: format!("{}/", package.description.fingerprint),
        }
    }

    /// Returns the parameters of the template that follow from the package.
    pub fn parameters_of(&self, package: &Package) -> BTreeMap<String, String> {
        let ArtifactStorage { bucket, prefix } = self.artifact_storage(package);
        let parameters = [
            ("ArtifactBucket", bucket),
            ("ArtifactPrefix", prefix),
            ("Architecture", package.description.architecture.clone()),
        ];
        parameters.map(|(name, value)| (name.to_owned(), value)).into()
    }

    /// Installs a package, or upgrades the installation to it. Parameters that are not given keep their values. `log` gets
    /// a line whenever there is something new.
    ///
    /// # Errors
    /// Fails with `UnknownParameter`, or with `InstallationFailed` and the reasons of CloudFormation, which rolls back its changes.
    pub async fn install(
        &self,
        package: &Package,
        parameters: &BTreeMap<String, String>,
        log: &dyn Fn(&str),
    ) -> Result<Installation> {
        let options = InstallOptions { parameters: parameters.clone(), ..InstallOptions::default() };
        self.install_with(package, options, log).await
    }

    /// Like [`Client::install`], with more options.
    ///
    /// # Errors
    /// Fails as [`Client::install`].
    pub async fn install_with(
        &self,
        package: &Package,
        mut options: InstallOptions,
        log: &dyn Fn(&str),
    ) -> Result<Installation> {
        package.check_parameters(options.parameters.keys())?;
        options.parameters.extend(self.parameters_of(package));

        // Bring the stack into a state that CloudFormation can update, or else delete it and start anew.
        let existing = match self.idle_installation(log).await? {
            Some(existing) if existing.is_fragment() => {
                self.empty_runs_and_uploads_buckets(log).await?;
                self.delete_stack(&existing, log).await?;
                // The new stack still gets the parameters, the tags and the role of the deleted one.
                options.inherit(&existing, package);
                None
            }
            Some(existing) if existing.status == "UPDATE_ROLLBACK_FAILED" => {
                Some(self.continue_rollback_of_upgrade(&existing.stack_id, log).await?)
            }
            existing => existing,
        };

        if let Some(existing) = &existing {
            options.inherit(existing, package);
            if options.are_applied_to(existing) {
                return Ok(existing.clone());
            }
        } else {
            options.parameters.extend(Self::parameters_of_new(package, &options.parameters));
        }

        let storage = self.artifact_storage(package);
        self.upload_package(package, &storage, log).await?;
        self.deploy_stack(existing, &storage, options, log).await
    }

    /// Like [`Client::installation`], but waits if CloudFormation is still working on the stack.
    async fn idle_installation(&self, log: &dyn Fn(&str)) -> Result<Option<Installation>> {
        let Some(installation) = self.installation().await? else { return Ok(None) };
        if !installation.is_in_progress() {
            return Ok(Some(installation));
        }

        log("waiting for CloudFormation, which is still working on the stack `cdkd`");
        // Nothing was noted before the operation began, so all events of the stack count as progress.
        let earlier_event_ids = BTreeSet::new();
        let idle = self.wait_for_stack(&installation.stack_id, &earlier_event_ids, log).await?;
        Ok(idle.filter(|stack| !stack.is_deleted()))
    }

    async fn continue_rollback_of_upgrade(&self, stack_id: &str, log: &dyn Fn(&str)) -> Result<Installation> {
        log("CloudFormation is continuing the rollback of the last upgrade");
        let earlier_event_ids = self.event_ids(stack_id).await?;
        let rollback = self.home_region_driver(stack_id).continue_rollback().await;
        rollback.map_err(|failure| Error::from_failure(failure, "roll back the stack `cdkd`"))?;

        match self.wait_for_stack(stack_id, &earlier_event_ids, log).await? {
            Some(rolled_back) if rolled_back.is_complete() => Ok(rolled_back),
            _ => Err(self.stack_failure(stack_id, &earlier_event_ids, "roll back").await),
        }
    }

    /// Returns `WriteBucketDefaults=off` for a first installation, unless the user has `given` that parameter.
    ///
    /// With `on`, the template writes settings that S3 gives new buckets anyway, such as encryption and the block of
    /// public access. Service control policies often deny these calls. An upgrade must not switch the parameter off,
    /// because CloudFormation would then delete the settings from the existing buckets.
    pub fn parameters_of_new(
        package: &Package,
        given: &BTreeMap<String, String>,
    ) -> Option<(String, String)> {
        if !package.has_parameter(BUCKET_DEFAULTS_PARAMETER) || given.contains_key(BUCKET_DEFAULTS_PARAMETER)
        {
            return None;
        }
        Some((BUCKET_DEFAULTS_PARAMETER.to_owned(), "off".to_owned()))
    }

    /// Records that [`Client::finish_installation`] has to create asset storage. A first installation calls this before
    /// it creates the stack. The request is a marker object in S3, so it still holds if the command is interrupted and
    /// run again, when the stack already exists.
    ///
    /// # Errors
    /// Fails if S3 refuses the bucket of the artifacts.
    pub async fn ask_for_asset_storage(&self) -> Result<()> {
        let bucket = self.bucket("artifacts");
        self.create_bucket(&bucket).await?;
        let put =
            self.s3.put_object().bucket(&bucket).key(ASSETS_PENDING_KEY).expected_bucket_owner(&self.account);
        put.send().await.map(drop).map_err(|error| Error::from_sdk(&error, &format!("write to `{bucket}`")))
    }

    /// Creates the state bucket, and asset storage if `ask_for_asset_storage` has asked for it. Returns the response of
    /// `cdkd-bootstrap`.
    ///
    /// With `declines_assets` (`--no-assets`), no asset storage is created even if it was asked for. A region without
    /// asset storage is then recorded as keeping the storage of `cdk bootstrap`.
    ///
    /// # Errors
    /// Returns the error of that function, or of S3.
    pub async fn finish_installation(&self, declines_assets: bool) -> Result<Value> {
        let bucket = self.bucket("artifacts");
        let is_pending = self.is_asset_storage_pending(&bucket).await?;

        let mut payload = json!({ "assets": is_pending && !declines_assets });
        if declines_assets {
            payload["useCdkBootstrapAssets"] = json!(true);
        }
        let response = self.invoke("cdkd-bootstrap", &payload).await?;

        if is_pending {
            let delete = self
                .s3
                .delete_object()
                .bucket(&bucket)
                .key(ASSETS_PENDING_KEY)
                .expected_bucket_owner(&self.account);
            delete.send().await.map_err(|error| Error::from_sdk(&error, &format!("write to `{bucket}`")))?;
        }
        Ok(response)
    }

    async fn is_asset_storage_pending(&self, bucket: &str) -> Result<bool> {
        let head = self.s3.head_object().bucket(bucket).key(ASSETS_PENDING_KEY);
        let response = head.expected_bucket_owner(&self.account).send().await;
        match response.map_err(|error| Failure::from_sdk(&error)) {
            Ok(_) => Ok(true),
            Err(failure) if failure.status == Some(404) => Ok(false),
            Err(failure) => Err(Error::from_failure(failure, &format!("read `{bucket}`"))),
        }
    }

    /// Uploads the files of a package, unless an earlier upload of the same package was completed.
    async fn upload_package(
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
    async fn create_bucket(&self, bucket: &str) -> Result<()> {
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

    /// Returns the address of an object, as CloudFormation reads it.
    pub(crate) fn object_url(&self, bucket: &str, key: &str) -> String {
        if let Some(endpoint) = self.config.endpoint_url() {
            return format!("{endpoint}/{bucket}/{key}");
        }
        format!("https://{bucket}.s3.{}.{}/{key}", self.region, self.region.partition().url_suffix)
    }

    /// Returns a driver for one operation on a stack, with a new client token. If the response to a request is lost,
    /// that token reveals whether CloudFormation has received the request.
    pub(crate) fn stack_driver(&self, region: &Region, stack: &str) -> StackDriver {
        StackDriver::new(&self.config, region, stack)
            .with_client_token(&format!("cdkd-{}", uuid::Uuid::new_v4()))
    }

    fn home_region_driver(&self, stack: &str) -> StackDriver {
        self.stack_driver(&self.region, stack)
    }

    /// Creates the stack `cdkd`, or updates the `existing` one, and waits for the end.
    async fn deploy_stack(
        &self,
        existing: Option<Installation>,
        ArtifactStorage { bucket, prefix }: &ArtifactStorage,
        InstallOptions { parameters, role, tags }: InstallOptions,
        log: &dyn Fn(&str),
    ) -> Result<Installation> {
        let driver = self.home_region_driver(CDKD_STACK_NAME).with_role(role);
        let template = TemplateSource::Url(self.object_url(bucket, &format!("{prefix}template.yaml")));
        let settings = StackSettings {
            parameters: parameters.into_iter().map(|(name, value)| (name, Some(value))).collect(),
            tags: if tags.is_empty() { None } else { Some(tags) },
            topics: Vec::new(),
        };

        let (stack_id, earlier_event_ids) = if let Some(existing) = existing {
            let earlier_event_ids = self.event_ids(&existing.stack_id).await?;
            match driver.update(template, &settings, UpdateOptions::default()).await {
                Ok(_) => (existing.stack_id, earlier_event_ids),
                Err(failure) if failure.stack_message() == StackMessage::NoUpdates => return Ok(existing),
                Err(failure) => return Err(Error::from_failure(failure, "update the stack `cdkd`")),
            }
        } else {
            let created = driver.create(template, &settings, OnFailure::Delete).await;
            let stack_id =
                created.map_err(|failure| Error::from_failure(failure, "create the stack `cdkd`"))?;
            (stack_id, BTreeSet::new())
        };

        match self.wait_for_stack(&stack_id, &earlier_event_ids, log).await? {
            Some(final_stack) if final_stack.has_last_operation_succeeded() => Ok(final_stack),
            _ => Err(self.stack_failure(&stack_id, &earlier_event_ids, "create or update").await),
        }
    }

    /// Waits until CloudFormation has finished its work on a stack, and returns the stack whether or not that work has
    /// succeeded. A deleted stack has the status `DELETE_COMPLETE`. `None` means that CloudFormation does not know it.
    ///
    /// `log` gets the number of finished resources. The events in `earlier_event_ids` belong to previous operations,
    /// and are not counted.
    async fn wait_for_stack(
        &self,
        stack_id: &str,
        earlier_event_ids: &BTreeSet<String>,
        log: &dyn Fn(&str),
    ) -> Result<Option<Installation>> {
        let mut poll_interval = FIRST_POLL_INTERVAL;
        let mut logged_count = 0;
        loop {
            let found = self.describe_stack(stack_id).await?;
            let is_in_progress = found.as_ref().is_some_and(Installation::is_in_progress);
            if !is_in_progress {
                return Ok(found);
            }
            // Events cost a request of their own, so they are read only during a long wait.
            if poll_interval > Duration::from_secs(1) {
                let events = self.events(stack_id).await?;
                let completed_count = count_completed_resources(&events, earlier_event_ids);
                if completed_count > logged_count {
                    logged_count = completed_count;
                    log(&format!("CloudFormation has finished {}", several(completed_count, "resource")));
                }
            }
            tokio::time::sleep(poll_interval).await;
            poll_interval = (poll_interval * 3 / 2).min(LONGEST_POLL_INTERVAL);
        }
    }

    /// Returns the ids of all events so far. Callers note them before an operation, to recognize its events later.
    async fn event_ids(&self, stack_id: &str) -> Result<BTreeSet<String>> {
        let events = self.events(stack_id).await?;
        Ok(events.iter().filter_map(|event| event.event_id().map(str::to_owned)).collect())
    }

    /// Returns the events of a stack, the newest first.
    async fn events(&self, stack_id: &str) -> Result<Vec<StackEvent>> {
        let mut pages =
            self.cloudformation().describe_stack_events().stack_name(stack_id).into_paginator().send();
        let mut events = Vec::new();
        while let Some(page) = pages.next().await {
            let page =
                page.map_err(|error| Error::from_sdk(&error, "read the events of the stack `cdkd`"))?;
            events.extend(page.stack_events.unwrap_or_default());
        }
        Ok(events)
    }

    /// Returns the error for a failed operation, with the reasons from its events. `verb` names the operation in the message.
    async fn stack_failure(&self, stack_id: &str, earlier_event_ids: &BTreeSet<String>, verb: &str) -> Error {
        let mut events = self.events(stack_id).await.unwrap_or_default();
        events.retain(|event| is_new_event(event, earlier_event_ids));

        let stack = FailedOperation { region: &self.region, stack: stack_id, change_set: None };
        let operation = if verb == "delete" { StackOperation::Delete } else { StackOperation::Change };
        let reasons: Vec<String> = failure_reasons(&self.config, stack, operation, &events)
            .await
            .iter()
            .map(|reason| format!("\n  {reason}"))
            .collect();
        let message = format!("CloudFormation could not {verb} the stack `cdkd`:{}", reasons.concat());
        Error::with_code(Code::InstallationFailed, message)
            .hint("correct the cause that CloudFormation gives, and run the command again")
    }

    /// Removes cdkd, with the results of its runs. State records, asset storage and all deployed stacks stay.
    ///
    /// # Errors
    /// Fails with `NotInstalled`, or with `InstallationFailed` if CloudFormation cannot delete a resource.
    pub async fn uninstall(&self, log: &dyn Fn(&str)) -> Result<()> {
        let installation = self.installation().await?.ok_or_else(|| self.not_installed())?;
        self.empty_runs_and_uploads_buckets(log).await?;
        self.delete_stack(&installation, log).await?;
        // Only cdkd's own artifacts bucket is deleted. A bucket that the user has chosen may contain other things.
        let own_bucket = self.bucket("artifacts");
        if installation.parameters.get("ArtifactBucket") == Some(&own_bucket) {
            self.empty_bucket(&own_bucket).await?;
            let deleted =
                self.s3.delete_bucket().bucket(&own_bucket).expected_bucket_owner(&self.account).send().await;
            deleted.map_err(|error| Error::from_sdk(&error, &format!("delete the bucket `{own_bucket}`")))?;
        }
        Ok(())
    }

    async fn delete_stack(&self, installation: &Installation, log: &dyn Fn(&str)) -> Result<()> {
        log("deleting the CloudFormation stack `cdkd`");
        let earlier_event_ids = self.event_ids(&installation.stack_id).await?;
        let deleted = self.home_region_driver(&installation.stack_id).delete().await;
        deleted.map_err(|failure| Error::from_failure(failure, "delete the stack `cdkd`"))?;
        match self.wait_for_stack(&installation.stack_id, &earlier_event_ids, log).await? {
            Some(remaining_stack) if !remaining_stack.is_deleted() => {
                Err(self.stack_failure(&installation.stack_id, &earlier_event_ids, "delete").await)
            }
            _ => Ok(()),
        }
    }

    /// Empties the buckets of the stack, because CloudFormation does not delete a bucket with objects.
    async fn empty_runs_and_uploads_buckets(&self, log: &dyn Fn(&str)) -> Result<()> {
        for purpose in ["runs", "uploads"] {
            log(&format!("emptying the bucket `{}`", self.bucket(purpose)));
            self.empty_bucket(&self.bucket(purpose)).await?;
        }
        Ok(())
    }

    async fn empty_bucket(&self, bucket: &str) -> Result<()> {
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

/// Counts the resources that CloudFormation has finished in the current operation.
fn count_completed_resources(events: &[StackEvent], earlier_event_ids: &BTreeSet<String>) -> usize {
    let completions =
        events.iter().filter(|event| is_new_event(event, earlier_event_ids) && is_complete_event(event));
    let logical_ids: BTreeSet<&str> = completions.filter_map(StackEvent::logical_resource_id).collect();
    logical_ids.len()
}

fn is_new_event(event: &StackEvent, earlier_event_ids: &BTreeSet<String>) -> bool {
    !event.event_id().is_some_and(|id| earlier_event_ids.contains(id))
}

fn is_complete_event(event: &StackEvent) -> bool {
    event.resource_status().is_some_and(|status| status.as_str().ends_with("_COMPLETE"))
}
