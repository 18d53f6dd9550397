//! The implementations of [`cdkd_core::provider::Provider`].

pub mod cloud_control;
pub mod custom;
pub mod service;
pub mod single_resource_stack;
pub mod temporary_stack;
