//! Reads and writes container images in ECR, so that `publish-assets` can publish and copy images without Docker.
//!
//! An image consists of *layers* and a *manifest* that lists them. Start with [`ImageRegistry`]. The parts are:
//!
//! - `layer_upload` uploads a layer.
//! - `layer_sharing` lets a repository share a layer of another one.
//!
//! Sources: Amazon ECR API Reference; Amazon ECR User Guide, "Blob mounting"; OCI Distribution Specification.

mod layer_sharing;
mod layer_upload;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use aws_config::SdkConfig;
use aws_sdk_ecr::Client;
use aws_sdk_ecr::operation::put_image::PutImageError;
use aws_sdk_ecr::types::{ImageFailureCode, ImageIdentifier, LayerAvailability};
use aws_smithy_types::error::ErrorMetadata;
use aws_smithy_types::error::metadata::ProvideErrorMetadata;
use cdkd_core::assets::image_archive::digest;
use cdkd_core::name::Region;
use cdkd_core::{Code, Error};
use cdkd_http as http;
use cdkd_http::Request;
use tokio::sync::OnceCell;

use self::layer_sharing::Login;
pub use self::layer_upload::LayerUpload;
use crate::Invocation;
use crate::clients;
use crate::clients::failure::{Failure, Refusal, SdkResult};

/// How many images or layers one request may name.
const ITEMS_PER_REQUEST: usize = 100;
/// All media types of manifests. Unless a request accepts all of them, ECR converts manifests, which changes their digests.
const MANIFEST_TYPES: [&str; 4] = [
    "application/vnd.oci.image.manifest.v1+json",
    "application/vnd.oci.image.index.v1+json",
    "application/vnd.docker.distribution.manifest.v2+json",
    "application/vnd.docker.distribution.manifest.list.v2+json",
];

type Result<T> = std::result::Result<T, Refusal>;

/// The images of an account in a region.
pub struct ImageRegistry {
    ecr: Client,
    config: SdkConfig,
    region: Region,
    account: String,
    login: OnceCell<Login>,
    /// Whether layers can be shared between repositories. This is assumed until an attempt fails.
    shares_layers: Cell<bool>,
}

/// A manifest as the registry has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredManifest {
    pub digest: String,
    pub media_type: String,
    pub text: String,
}

/// A layer in the registry, with a presigned URL to download it.
pub struct StoredLayer<'a> {
    registry: &'a ImageRegistry,
    url: String,
}

impl ImageRegistry {
    /// `account` is the one to which the registry belongs.
    pub fn new(invocation: &Invocation, region: &Region, account: &str) -> Self {
        Self::with_config(clients::retrying(&invocation.aws.config, region), region, account)
    }

    fn with_config(config: SdkConfig, region: &Region, account: &str) -> Self {
        Self {
            ecr: Client::new(&config),
            config,
            region: region.clone(),
            account: account.to_owned(),
            login: OnceCell::new(),
            shares_layers: Cell::new(true),
        }
    }

    /// Returns the manifests that the repository has under these tags or digests. Missing ones are left out. The keys
    /// of the result are the digest of each manifest, and also its tag if ECR returns one.
    pub async fn manifests(
        &self,
        repository: &str,
        ids: &[&str],
    ) -> Result<BTreeMap<String, StoredManifest>> {
        let mut manifests_by_id = BTreeMap::new();
        for ids_of_request in ids.chunks(ITEMS_PER_REQUEST) {
            let identifiers = ids_of_request.iter().copied().map(image_identifier);
            let response = self
                .ecr
                .batch_get_image()
                .registry_id(&self.account)
                .repository_name(repository)
                .set_image_ids(Some(identifiers.collect()))
                .set_accepted_media_types(Some(MANIFEST_TYPES.map(str::to_owned).to_vec()))
                .send()
                .await;
            let response = check(response, "ecr:BatchGetImage", "read images of", repository)?;

            let unreadable = response
                .failures()
                .iter()
                .find(|failure| failure.failure_code() != Some(&ImageFailureCode::ImageNotFound));
            if let Some(failure) = unreadable {
                let why = failure.failure_reason().unwrap_or("the registry does not say why");
                return Err(Refusal::Other(Error::new(
                    Code::ServiceUnavailable,
                    format!("could not read an image of the repository `{repository}`: {why}"),
                )));
            }

            for image in response.images.unwrap_or_default() {
                let (Some(id), Some(text)) = (image.image_id, image.image_manifest) else { continue };
                let digest = id.image_digest.unwrap_or_default();
                let media_type = image.image_manifest_media_type.unwrap_or_default();
                let manifest = StoredManifest { digest: digest.clone(), media_type, text };
                // The caller may have asked by tag or by digest, so the manifest is stored under both.
                if let Some(tag) = id.image_tag {
                    manifests_by_id.insert(tag, manifest.clone());
                }
                manifests_by_id.insert(digest, manifest);
            }
        }
        Ok(manifests_by_id)
    }

    /// Returns the digests of those layers that the repository already has.
    pub async fn existing_layers(&self, repository: &str, digests: &[&str]) -> Result<BTreeSet<String>> {
        let mut existing_digests = BTreeSet::new();
        for digests in digests.chunks(ITEMS_PER_REQUEST) {
            let response = self
                .ecr
                .batch_check_layer_availability()
                .registry_id(&self.account)
                .repository_name(repository)
                .set_layer_digests(Some(digests.iter().map(|digest| (*digest).to_owned()).collect()))
                .send()
                .await;
            let response =
                check(response, "ecr:BatchCheckLayerAvailability", "look for layers of", repository)?;
            let layers = response.layers.unwrap_or_default().into_iter();
            let available =
                layers.filter(|layer| layer.layer_availability() == Some(&LayerAvailability::Available));
            existing_digests.extend(available.filter_map(|layer| layer.layer_digest));
        }
        Ok(existing_digests)
    }

    /// Returns a layer that an image of the repository has.
    pub async fn layer(&self, repository: &str, digest: &str) -> Result<StoredLayer<'_>> {
        let request = self.ecr.get_download_url_for_layer().registry_id(&self.account);
        let response = request.repository_name(repository).layer_digest(digest).send().await;
        let response = check(response, "ecr:GetDownloadUrlForLayer", "read a layer of", repository)?;
        Ok(StoredLayer { registry: self, url: response.download_url.unwrap_or_default() })
    }

    /// Publishes a manifest. It gets the tag, if there is one. Returns the digest of the image that has the tag now.
    ///
    /// If the tag is immutable and another publisher was faster, its image stays, because the tag of an image asset is a hash
    /// of its source (requirement A20).
    pub async fn put_manifest(
        &self,
        repository: &str,
        tag: Option<&str>,
        media_type: &str,
        manifest: &str,
    ) -> Result<String> {
        let response = self
            .ecr
            .put_image()
            .registry_id(&self.account)
            .repository_name(repository)
            .set_image_tag(tag.map(str::to_owned))
            .image_manifest_media_type(media_type)
            .image_manifest(manifest)
            .send()
            .await;
        let Err(error) = response else { return Ok(digest(manifest.as_bytes())) };
        match (error.as_service_error(), tag) {
            // This very manifest has been published already.
            (Some(PutImageError::ImageAlreadyExistsException(_)), _) => Ok(digest(manifest.as_bytes())),
            // The tag is immutable, and another manifest has it.
            (Some(PutImageError::ImageTagAlreadyExistsException(_)), Some(tag)) => {
                let found = self.manifests(repository, &[tag]).await?;
                match found.get(tag) {
                    Some(tagged_image) => Ok(tagged_image.digest.clone()),
                    None => Ok(digest(manifest.as_bytes())),
                }
            }
            _ => Err(refusal(Failure::from_sdk(&error), "ecr:PutImage", "write an image to", repository)),
        }
    }
}

impl StoredLayer<'_> {
    /// Reads a part of the layer.
    pub async fn read(&self, range: Range<u64>) -> Result<Vec<u8>> {
        let range = format!("bytes={}-{}", range.start, range.end.saturating_sub(1));
        let request = Request { headers: vec![("range", range)], ..Request::new("GET", &self.url) };
        // The URL is presigned, so the request is not signed again.
        let signing_service = None;
        // The error body is ignored, because it may repeat the presigned URL.
        let response =
            http::send(&self.registry.config, signing_service, request, |_| ErrorMetadata::builder().build())
                .await;
        response.map(|response| response.body).map_err(|failure| {
            let region = &self.registry.region;
            let message = format!(
                "could not read an image layer from the ECR registry of {region}: {}",
                failure.message
            );
            Refusal::Other(Error::new(Code::ServiceUnavailable, message))
        })
    }
}

/// Returns the host of a registry.
pub fn registry_host(account: &str, region: &Region) -> String {
    format!("{account}.dkr.ecr.{region}.{}", region.partition().url_suffix)
}

/// Identifies an image by a digest, such as `sha256:…`, or by a tag, which cannot contain a colon.
fn image_identifier(tag_or_digest: &str) -> ImageIdentifier {
    if tag_or_digest.contains(':') {
        ImageIdentifier::builder().image_digest(tag_or_digest).build()
    } else {
        ImageIdentifier::builder().image_tag(tag_or_digest).build()
    }
}

/// Returns the response to a request that needs `permission`, or why the repository has refused it.
fn check<T>(
    response: SdkResult<T, impl ProvideErrorMetadata>,
    permission: &'static str,
    doing: &str,
    repository: &str,
) -> Result<T> {
    response.map_err(|error| refusal(Failure::from_sdk(&error), permission, doing, repository))
}

/// Tells a missing repository and a missing permission from other failures. `doing` completes the message "could
/// not … the repository".
fn refusal(failure: Failure, permission: &'static str, doing: &str, repository: &str) -> Refusal {
    match failure.code.as_str() {
        "RepositoryNotFoundException" => Refusal::NoStorage,
        "AccessDeniedException" => Refusal::Denied { permission, said: failure.message },
        _ => Refusal::Other(
            failure
                .into_error(&format!("{doing} the repository `{repository}`"))
                .detail("repository", repository),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::tests::scripted;

    #[tokio::test]
    async fn a20_two_publishers_of_one_immutable_tag_both_succeed() {
        let manifest = r#"{"schemaVersion": 2}"#;
        let there = Some((400, r#"{"__type": "ImageAlreadyExistsException", "message": "it is there"}"#));
        let taken =
            Some((400, r#"{"__type": "ImageTagAlreadyExistsException", "message": "the tag is taken"}"#));
        let theirs = Some((
            200,
            r#"{"images": [{"imageId": {"imageDigest": "sha256:theirs", "imageTag": "t"}, "imageManifest": "{}"}]}"#,
        ));
        let own = digest(manifest.as_bytes());
        let table = [
            (vec![Some((200, "{}"))], own.as_str()),
            (vec![there], &own),
            (vec![taken, theirs], "sha256:theirs"),
        ];
        for (responses, expected) in table {
            let (config, script) = scripted(responses.clone());
            let registry = ImageRegistry::with_config(config, &"eu-west-1".parse().unwrap(), "123456789012");
            let found = registry.put_manifest("images", Some("t"), MANIFEST_TYPES[0], manifest).await;
            assert_eq!(found.ok().as_deref(), Some(expected));
            assert_eq!(script.asked.lock().unwrap().len(), responses.len());
        }
    }
}
