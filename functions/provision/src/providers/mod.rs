//! The implementations of [`cdkd_core::provider::Provider`]. Each creates, updates and deletes resources through one
//! kind of API. The core chooses the provider for each operation, and `cloud_control` is the default.

pub mod cloud_control;
pub mod custom;
pub mod service;
pub mod single_resource_stack;
pub mod temporary_stack;
