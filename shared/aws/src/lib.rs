//! This crate sends the requests to AWS that the domain in `cdkd_core` needs. Its functions use the types and
//! errors of the domain.
//!
//! Clients are created once per process from the environment ([`edge::settings`]).
//! The status codes of each service are translated into errors in one place.
//!
//! Methods that most functions call return a boxed future, because an `async fn` is compiled again in each crate that awaits it.

pub mod assets;
pub mod clients;
pub mod edge;
pub mod providers;
pub mod references;
pub mod secrets;
pub mod store;
pub mod tasks;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use cdkd_core::name::RoleArn;

/// The clients that a process uses for all of its invocations.
pub struct Aws {
    pub store: store::Store,
    /// The client for the region in which cdkd is installed.
    pub cloud_control: Rc<providers::cloud_control::CloudControl>,
    /// The APIs of the services whose resources cdkd makes itself. Only `provision` has them.
    pub services: Option<Rc<providers::service_apis::ServiceApis>>,
    pub executions: clients::executions::Executions,
    /// The credentials of the roles that this process has assumed to read records.
    roles: RefCell<BTreeMap<RoleArn, references::abroad::Assumed>>,
    /// The configuration for clients that only few functions need.
    config: aws_config::SdkConfig,
}
