//! The AWS requests for *assets*, the files and container images that a CDK app needs in S3 and ECR.
//!
//! [`asset_storage`] and [`registry`] manage the bucket and the repository. [`uploaded_zip`] reads the uploaded cloud assembly,
//! [`images`] and [`image_builder`] publish and build images, and [`garbage`] finds the assets that are no longer used.

pub mod asset_storage;
mod foreign_users;
pub mod garbage;
pub mod image_builder;
pub mod images;
pub mod registry;
pub mod uploaded_zip;
