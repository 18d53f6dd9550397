//! Uploads a layer in parts with the API of ECR. Start with `ImageRegistry::begin_upload`.

use aws_sdk_ecr::operation::upload_layer_part::UploadLayerPartError;
use aws_sdk_ecr::primitives::Blob;
use cdkd_core::assets::image_archive::PublishedPart;
use cdkd_core::digest::Digest;
use cdkd_core::{Code, Error};
use sha2::{Digest as _, Sha256};
use tokio::task::JoinHandle;

use super::{ImageRegistry, Result, check, refusal};
use crate::clients::failure::{Failure, Refusal};

/// The size of a part of a layer, in bytes. ECR needs at least 5 MiB, and larger parts need more memory.
const PART_SIZE: usize = 5 << 20;
/// How many parts a layer may have.
const MAX_PARTS: u64 = 4_200;

impl ImageRegistry {
    /// Starts to upload a layer, or the configuration of an image, which ECR stores like a layer. `size` is the largest
    /// size that it may have, in bytes.
    pub async fn begin_upload<'a>(&'a self, repository: &'a str, size: u64) -> Result<LayerUpload<'a>> {
        let request = self.ecr.initiate_layer_upload().registry_id(&self.account).repository_name(repository);
        let response =
            check(request.send().await, "ecr:InitiateLayerUpload", "upload a layer to", repository)?;
        // A huge layer needs larger parts, because their number is limited.
        let min_part_size = usize::try_from(size.div_ceil(MAX_PARTS)).unwrap_or(usize::MAX);
        Ok(LayerUpload {
            registry: self,
            repository,
            id: response.upload_id.unwrap_or_default(),
            part_size: min_part_size.max(PART_SIZE),
            buffer: Vec::new(),
            in_flight: None,
            hasher: Sha256::new(),
            size: 0,
        })
    }
}

/// A streaming upload of a layer. The layer exists once [`finish`](Self::finish) has succeeded.
/// ECR forgets an upload that is not finished.
pub struct LayerUpload<'a> {
    registry: &'a ImageRegistry,
    repository: &'a str,
    id: String,
    /// The size of a part in bytes.
    part_size: usize,
    buffer: Vec<u8>,
    /// The part that is being uploaded while the next one is filled. ECR takes the parts of a layer only in order.
    in_flight: Option<JoinHandle<Result<()>>>,
    hasher: Sha256,
    /// How many bytes have been written.
    size: u64,
}

impl LayerUpload<'_> {
    /// Adds bytes to the layer. Each full part is uploaded in the background.
    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<()> {
        self.hasher.update(bytes);
        while !bytes.is_empty() {
            let free_space = self.part_size - self.buffer.len();
            let (fitting, rest) = bytes.split_at(bytes.len().min(free_space));
            self.buffer.extend_from_slice(fitting);
            self.size += fitting.len() as u64;
            bytes = rest;
            if self.buffer.len() == self.part_size {
                self.send_buffer().await?;
            }
        }
        Ok(())
    }

    /// Completes the layer.
    pub async fn finish(mut self) -> Result<PublishedPart> {
        if !self.buffer.is_empty() {
            self.send_buffer().await?;
        }
        self.wait_for_part().await?;
        let digest = format!("sha256:{}", Digest::from(self.hasher));
        let completed = self
            .registry
            .ecr
            .complete_layer_upload()
            .registry_id(&self.registry.account)
            .repository_name(self.repository)
            .upload_id(&self.id)
            .layer_digests(&digest)
            .send()
            .await;
        match completed.map_err(|error| Failure::from_sdk(&error)) {
            Err(failure) if failure.code != "LayerAlreadyExistsException" => {
                Err(refusal(failure, "ecr:CompleteLayerUpload", "upload a layer to", self.repository))
            }
            // A layer that exists already counts as uploaded: another publisher was faster, or the response to an
            // earlier attempt was lost.
            _ => Ok(PublishedPart { digest, size: self.size }),
        }
    }

    /// Waits for the previous part, and starts to upload the buffer in the background.
    async fn send_buffer(&mut self) -> Result<()> {
        self.wait_for_part().await?;
        let part = std::mem::take(&mut self.buffer);
        // `size` already counts the bytes of this part.
        let last_byte = i64::try_from(self.size).unwrap_or(i64::MAX) - 1;
        let first_byte = last_byte + 1 - i64::try_from(part.len()).unwrap_or(0);
        let request = self
            .registry
            .ecr
            .upload_layer_part()
            .registry_id(&self.registry.account)
            .repository_name(self.repository)
            .upload_id(&self.id)
            .part_first_byte(first_byte)
            .part_last_byte(last_byte)
            .layer_part_blob(Blob::new(part));
        let repository = self.repository.to_owned();
        self.in_flight = Some(tokio::spawn(async move {
            let Err(error) = request.send().await else { return Ok(()) };
            // The response to an earlier attempt was lost: ECR has the part, and expects the next one.
            if let Some(UploadLayerPartError::InvalidLayerPartException(invalid_part)) =
                error.as_service_error()
                && invalid_part.last_valid_byte_received() == Some(last_byte)
            {
                return Ok(());
            }
            Err(refusal(Failure::from_sdk(&error), "ecr:UploadLayerPart", "upload a layer to", &repository))
        }));
        Ok(())
    }

    /// Waits until the part in flight is uploaded.
    async fn wait_for_part(&mut self) -> Result<()> {
        match self.in_flight.take() {
            None => Ok(()),
            Some(part) => part.await.unwrap_or_else(|error| {
                let message =
                    format!("the upload of a part of an image layer to ECR stopped unexpectedly: {error}");
                Err(Refusal::Other(Error::new(Code::InternalError, message)))
            }),
        }
    }
}
