//! This module decides which files a run publishes as assets, and which references in templates it redirects
//! to where they are published.
//!
//! No function here does I/O:
//!
//! - [`collect`] lists the files that a stack needs, and [`images`] the container images.
//! - [`image_archive`] finds the layers and manifests in an archive that `docker save` has written, and
//!   [`image_build`] says how an image is built from a `Dockerfile`.
//! - [`published`] remembers what cdkd has published, and decides whether an object is still the same.
//! - [`tree`] finds the files of a folder, [`archive`] writes the records of their zip, and [`spans`] groups
//!   the ranges that are fetched together.
//! - [`crate::garbage`] decides which published assets nobody uses any more.
//! - [`marker`] reads and writes the marker that gives a region its own asset storage, and [`mode`] decides
//!   whether an app uses it.
//! - [`table`] maps the names of the old storage to those of the new one, and [`rewrite`] applies it to a
//!   template.

pub mod archive;
pub mod bucket_policy;
pub mod collect;
pub mod image_archive;
pub mod image_build;
pub mod images;
pub mod info;
pub mod inner_templates;
pub mod marker;
mod matching;
pub mod mode;
pub mod own_storage;
pub mod published;
pub mod rewrite;
pub mod spans;
pub mod table;
#[cfg(test)]
pub(crate) mod testing;
pub mod tree;
