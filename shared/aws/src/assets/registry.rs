//! Manages the ECR repository in which cdkd stores the Docker image assets of a region.
//!
//! The bootstrap creates and deletes the repository, and the garbage collection lists and deletes its images. `images/` publishes
//! images to it.
//!
//! Source: Amazon ECR API Reference.

use std::collections::BTreeMap;

use aws_sdk_ecr::Client;
use aws_sdk_ecr::config::{Builder, Region as AwsRegion};
use aws_sdk_ecr::types::{
    EncryptionConfiguration, EncryptionType, ImageDetail, ImageFailureCode, ImageIdentifier,
    ImageTagMutability, Tag,
};
use aws_smithy_types::error::metadata::ProvideErrorMetadata;
use cdkd_core::assets::marker::MADE_BY;
use cdkd_core::garbage::images::{INDEX_TYPES, Image, digests_in_index};
use cdkd_core::name::Region;
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, Error, Result};
use serde_json::json;

use crate::assets::asset_storage::AssetStorage;
use crate::clients::failure::{Failure, SdkResult};

/// How many images one request may name.
const IMAGES_PER_REQUEST: usize = 100;

const NOT_FOUND: &str = "RepositoryNotFoundException";

/// A repository of this account, which may not exist.
pub struct Repository<'a> {
    ecr: Client,
    name: &'a str,
    account: &'a str,
    arn: String,
    partition: &'static str,
    region: Region,
}

impl<'a> Repository<'a> {
    pub fn new(storage: &'a AssetStorage, name: &'a str, region: &Region) -> Self {
        let config = Builder::from(&storage.aws.config).region(AwsRegion::new(region.to_string()));
        let account = storage.settings.account.as_str();
        let partition = region.partition().name;
        let arn = format!("arn:{partition}:ecr:{region}:{account}:repository/{name}");
        Self { ecr: Client::from_conf(config.build()), name, account, arn, partition, region: region.clone() }
    }

    /// Returns an error that names the repository. `doing` completes the message "could not …".
    fn error_for(&self, failure: Failure, doing: &str) -> Error {
        failure.into_error(&format!("{doing} the repository `{}`", self.name)).detail("repository", self.name)
    }

    /// Returns the response to a request, or an error that names the repository.
    fn check<T>(&self, response: SdkResult<T, impl ProvideErrorMetadata>, doing: &str) -> Result<T> {
        response.map_err(|error| self.error_for(Failure::from_sdk(&error), doing))
    }

    /// Like [`Self::check`], but returns `None` if the request has failed with this code.
    fn none_if_code<T>(
        &self,
        response: SdkResult<T, impl ProvideErrorMetadata>,
        code: &str,
        doing: &str,
    ) -> Result<Option<T>> {
        match response {
            Err(error) if Failure::from_sdk(&error).code == code => Ok(None),
            response => self.check(response, doing).map(Some),
        }
    }

    pub async fn exists(&self) -> Result<bool> {
        let request = self.ecr.describe_repositories().registry_id(self.account).repository_names(self.name);
        let found = self.none_if_code(request.send().await, NOT_FOUND, "look for")?;
        Ok(found.is_some_and(|found| !found.repositories().is_empty()))
    }

    /// Whether the repository has the resource tag that says that cdkd has created it. Returns false if it does not
    /// exist. A repository with a name other than the default one counts as cdkd's own only if it has that tag.
    pub(crate) async fn is_tagged(&self) -> Result<bool> {
        let response = self.ecr.list_tags_for_resource().resource_arn(&self.arn).send().await;
        let tags = self.none_if_code(response, NOT_FOUND, "read the tags of")?.and_then(|found| found.tags);
        Ok(tags.iter().flatten().any(|tag| (tag.key(), tag.value()) == MADE_BY))
    }

    /// Creates the repository unless it exists, and returns whether this call has created it. A new repository has
    /// immutable image tags. An existing one gets them only with `force`.
    ///
    /// Image tags can be immutable, because each is a hash of the image's source.
    pub async fn ensure(&self, force: bool) -> Result<bool> {
        let encryption = default_encryption()?;
        let tag = made_by_tag()?;

        if !self.exists().await? {
            let response = self
                .ecr
                .create_repository()
                .registry_id(self.account)
                .repository_name(self.name)
                .image_tag_mutability(ImageTagMutability::Immutable)
                .encryption_configuration(encryption)
                .tags(tag)
                .send()
                .await;
            if self.none_if_code(response, "RepositoryAlreadyExistsException", "make")?.is_none() {
                // Another bootstrap has created it at the same time, and goes on to set its policy.
                return Ok(false);
            }
            self.let_services_pull().await?;
            return Ok(true);
        }

        self.let_services_pull().await?;
        if force {
            let request =
                self.ecr.put_image_tag_mutability().registry_id(self.account).repository_name(self.name);
            let response = request.image_tag_mutability(ImageTagMutability::Immutable).send().await;
            self.check(response, "set tag immutability for")?;
        }
        Ok(false)
    }

    /// Lets AWS Lambda and Amazon EMR Serverless pull images for this account. Lambda would add such a policy itself, but only for
    /// a caller with the permission to do so (AWS Lambda Developer Guide, "Amazon ECR permissions").
    /// A policy that the repository has already stays as it is.
    async fn let_services_pull(&self) -> Result<()> {
        let policy_request =
            self.ecr.get_repository_policy().registry_id(self.account).repository_name(self.name);
        let policy_response = policy_request.send().await;
        let existing_policy =
            self.none_if_code(policy_response, "RepositoryPolicyNotFoundException", "read the policy of")?;
        if existing_policy.is_some() {
            return Ok(());
        }

        let Self { partition, region, .. } = self;
        let statement = |service: &str, resources: &str| {
            let source = format!("arn:{partition}:{service}:{region}:{}:{resources}", self.account);
            json!({
                "Effect": "Allow",
                "Principal": { "Service": format!("{service}.amazonaws.com") },
                "Action": ["ecr:BatchGetImage", "ecr:DescribeImages", "ecr:GetDownloadUrlForLayer"],
                "Condition": { "StringLike": { "aws:SourceArn": source } },
            })
        };

        let statements = [statement("lambda", "function:*"), statement("emr-serverless", "/applications/*")];
        let policy = json!({ "Version": "2012-10-17", "Statement": statements });
        let request = self.ecr.set_repository_policy().registry_id(self.account).repository_name(self.name);
        self.check(request.policy_text(policy.to_string()).send().await, "set the policy of").map(drop)
    }

    /// Lets the repositories of the region share layers, so that copies of an image need no transfer. This is a setting of
    /// the registry of the account.
    pub async fn enable_blob_mounting(&self) -> Result<()> {
        let setting = self.ecr.put_account_setting().name("BLOB_MOUNTING").value("ENABLED");
        self.check(setting.send().await, "enable blob mounting for").map(drop)
    }

    /// Deletes the repository with its images. It is no error if it does not exist.
    pub async fn delete(&self) -> Result<()> {
        let request = self.ecr.delete_repository().registry_id(self.account).repository_name(self.name);
        self.none_if_code(request.force(true).send().await, NOT_FOUND, "delete").map(drop)
    }

    /// Lists all images. A multi-platform image (an *index*) has the digests of the images that it lists in `parts`.
    pub async fn images(&self) -> Result<Vec<Image>> {
        let mut images = Vec::new();
        let mut index_digests = Vec::new();
        let mut next_page_token = None;
        loop {
            let request = self.ecr.describe_images().registry_id(self.account).repository_name(self.name);
            let response = request.max_results(1000).set_next_token(next_page_token).send().await;
            let response = self.check(response, "list the images of")?;
            for detail in response.image_details.unwrap_or_default() {
                if is_index(&detail) {
                    index_digests.push(detail.image_digest.clone().unwrap_or_default());
                }
                images.push(image_without_parts(detail));
            }
            next_page_token = response.next_token;
            if next_page_token.is_none() {
                break;
            }
        }

        let mut parts_by_index = BTreeMap::new();
        for page in index_digests.chunks(IMAGES_PER_REQUEST) {
            self.read_indexes(page, &mut parts_by_index).await?;
        }
        for image in &mut images {
            image.parts = parts_by_index.remove(&image.digest).unwrap_or_default();
        }
        Ok(images)
    }

    /// Reads image indexes, and adds the digests of their parts to `parts_by_index`. Fails if ECR does not return one
    /// of the indexes, because its parts would then seem to belong to no index.
    async fn read_indexes(
        &self,
        digests: &[String],
        parts_by_index: &mut BTreeMap<String, Vec<String>>,
    ) -> Result<()> {
        let ids = digests.iter().map(|digest| ImageIdentifier::builder().image_digest(digest).build());
        let response = self
            .ecr
            .batch_get_image()
            .registry_id(self.account)
            .repository_name(self.name)
            .set_image_ids(Some(ids.collect()))
            .set_accepted_media_types(Some(INDEX_TYPES.map(str::to_owned).into()))
            .send()
            .await;
        let response = self.check(response, "read the image indexes of")?;
        for image in response.images.unwrap_or_default() {
            let digest = image.image_id.and_then(|id| id.image_digest).unwrap_or_default();
            parts_by_index.insert(digest, digests_in_index(&image.image_manifest.unwrap_or_default())?);
        }
        match digests.iter().find(|digest| !parts_by_index.contains_key(*digest)) {
            None => Ok(()),
            Some(digest) => Err(Error::new(
                Code::ServiceUnavailable,
                format!(
                    "the ECR repository `{}` did not return the multi-platform image `{digest}`",
                    self.name
                ),
            )),
        }
    }

    /// Deletes images by their names, `repository:tag` or `repository@digest`. An image with several tags stays until the
    /// last one is deleted. Returns the names of images that stay because an image index contains them.
    pub async fn delete_images(&self, names: &[&str]) -> Result<Vec<String>> {
        let mut kept_by_index = Vec::new();
        // An image cannot be deleted while an index lists it. Indexes mostly have tags and their images do not, so tagged ones go first.
        let (tagged, untagged): (Vec<&str>, Vec<&str>) = names.iter().partition(|name| !name.contains('@'));
        for page in tagged.chunks(IMAGES_PER_REQUEST).chain(untagged.chunks(IMAGES_PER_REQUEST)) {
            let ids = page.iter().copied().map(image_identifier);
            let request = self.ecr.batch_delete_image().registry_id(self.account).repository_name(self.name);
            let response = request.set_image_ids(Some(ids.collect())).send().await;
            let response = self.check(response, "delete images of")?;
            for failure in response.failures.unwrap_or_default() {
                let id = failure.image_id.unwrap_or_else(|| ImageIdentifier::builder().build());
                match failure.failure_code {
                    // The image is already gone, which is the goal.
                    Some(ImageFailureCode::ImageNotFound) => {}
                    Some(ImageFailureCode::ImageReferencedByManifestList) => {
                        kept_by_index.extend(id.image_digest.map(|digest| format!("{}@{digest}", self.name)));
                    }
                    code => {
                        let code = code.as_ref().map_or("", ImageFailureCode::as_str);
                        let failure = Failure::new(400, code, failure.failure_reason.unwrap_or_default());
                        return Err(self.error_for(failure, "delete an image of"));
                    }
                }
            }
        }
        Ok(kept_by_index)
    }
}

fn default_encryption() -> Result<EncryptionConfiguration> {
    let encryption = EncryptionConfiguration::builder().encryption_type(EncryptionType::Aes256).build();
    encryption.map_err(|error| {
        Error::new(
            Code::InternalError,
            format!("cdkd could not build the encryption setting for its ECR repository: {error}"),
        )
    })
}

/// Returns the tag that says that cdkd has created a repository.
fn made_by_tag() -> Result<Tag> {
    let (key, value) = MADE_BY;
    let tag = Tag::builder().key(key).value(value).build();
    tag.map_err(|error| {
        Error::new(
            Code::InternalError,
            format!("cdkd could not build the tag for its ECR repository: {error}"),
        )
    })
}

fn is_index(detail: &ImageDetail) -> bool {
    detail.image_manifest_media_type.as_deref().is_some_and(|media_type| INDEX_TYPES.contains(&media_type))
}

/// Converts an entry of `DescribeImages`, which does not say what the parts of an index are.
fn image_without_parts(detail: ImageDetail) -> Image {
    Image {
        digest: detail.image_digest.unwrap_or_default(),
        tags: detail.image_tags.unwrap_or_default(),
        bytes: detail.image_size_in_bytes.and_then(|size| u64::try_from(size).ok()).unwrap_or(0),
        // An image of unknown age counts as new.
        pushed: detail.image_pushed_at.map_or(Timestamp::MAX, |time| Timestamp::from_secs(time.secs())),
        parts: Vec::new(),
        subject: detail.subject_manifest_digest,
    }
}

/// Identifies an image by its name, `repository:tag` or `repository@digest`.
fn image_identifier(name: &str) -> ImageIdentifier {
    if let Some((_, digest)) = name.split_once('@') {
        return ImageIdentifier::builder().image_digest(digest).build();
    }
    let tag = name.rsplit_once(':').map(|(_, tag)| tag.to_owned());
    ImageIdentifier::builder().set_image_tag(tag).build()
}
