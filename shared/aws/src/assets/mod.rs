//! The requests that store, build and collect the files and container images of apps.

pub mod asset_storage;
mod foreign_users;
pub mod garbage;
pub mod image_builder;
pub mod images;
pub mod registry;
pub mod uploaded_zip;
