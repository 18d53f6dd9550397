//! The requests that create, read, update and delete the resources of stacks.
//!
//! A *provider* is one way to do that, and `cdkd_core` chooses it for each resource: [`cloud_control`] for most types, [`service_apis`]
//! for direct calls to a service, [`custom`] for custom resources, and [`single_resource_stacks`] for types that only CloudFormation
//! supports. [`adoption`] takes over whole stacks from CloudFormation.

pub mod adoption;
mod api_gateway;
pub mod call_rates;
pub mod cloud_control;
pub mod custom;
pub mod deletes;
mod foreign_readers;
pub mod function_code;
pub mod live;
pub mod macros;
pub mod schedules;
mod secret_identifiers;
pub mod service_apis;
mod shared_reads;
pub mod single_resource_stacks;
mod stack_role;
pub mod templates;
pub mod temporary_stacks;
